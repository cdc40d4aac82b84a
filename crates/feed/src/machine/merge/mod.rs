//! Merges the pages of a table's logs into one order of events, in which a cursor can stand after any event.
//!
//! Each page is sent write by write, and each write in the order of its rows. The logs take short turns, so that no log is
//! far ahead of the others when its node fails. `plan.rs` chooses the reads of a turn.

mod plan;
#[cfg(test)]
mod tests;

pub use plan::{Named, Outcome, Plan};

use super::{Seen, SentRows, Tally, Trail};
use crate::{limits, verbs::PageFacts};
use kula_storage::engine::{ChangesFrom, LogPlace};
use kula_types::{NodeId, Set};
use kula_wire::Blob;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

#[derive(Default)]
pub struct Merge {
    pub seen: Seen,
    pub rows: SentRows,
    trail: Trail,
    pages: BTreeMap<NodeId, Page>,
    /// The node and the log's head for each of the latest pages, by the page's number.
    heads: BTreeMap<u64, (NodeId, LogPlace)>,
    turns: usize,
    last_turn: Option<NodeId>,
}

struct Page {
    /// The number of the page's request.
    number: u64,
    from: ChangesFrom,
    last: LogPlace,
    /// The writes that are not sent yet, and the hashes of all.
    writes: VecDeque<Write>,
    hashes: Set<u128>,
}

struct Write {
    hash: u128,
    bytes: usize,
    /// The mutation, until it is decoded for `named`. Most copies never are.
    encoded: Blob,
    named: Option<Named>,
}

impl Merge {
    pub fn resume(trail: Trail) -> Merge {
        let mut seen = Seen::default();
        trail.large.iter().for_each(|hash| seen.insert(*hash));
        Merge { seen, trail, ..Merge::default() }
    }

    /// The trail for a cursor.
    pub fn trail(&mut self) -> Trail {
        self.pass_copies();
        let Trail { logs, partials, large, ranges, .. } = &self.trail;
        let wide = ranges.iter().filter(|range| range.is_wide);
        let ranges = wide.take(limits::RANGES_IN_CURSOR).cloned().collect();
        Trail { logs: logs.clone(), partials: partials.clone(), large: large.clone(), ranges, snapshot: None }
    }

    /// Forgets which rows are up to date, because their events lacked the columns that the table has gained.
    pub fn forget_rows(&mut self) {
        (self.rows, self.trail.ranges) = Default::default();
    }

    /// Drops the state of the logs that are no longer followed.
    pub fn retain(&mut self, is_followed: impl Fn(NodeId) -> bool) {
        self.pages.retain(|node, _| is_followed(*node));
        self.trail.logs.retain(|node, _| is_followed(*node));
    }

    /// The size that pages need after a resume, so that they have all writes that the cursor counts as sent.
    pub fn resumed_bytes(&self) -> usize {
        let awaited = self.trail.logs.iter().filter(|(node, _)| !self.pages.contains_key(node));
        awaited.map(|(_, log)| log.begun.bytes).max().unwrap_or(0)
    }

    pub fn page_number(&self, node: NodeId) -> Option<u64> {
        self.pages.get(&node).map(|page| page.number)
    }

    /// Takes the page at a log's place, and passes the writes that were sent before a resume.
    pub fn take_page(&mut self, node: NodeId, number: u64, from: ChangesFrom, about: &PageFacts, changes: Vec<Blob>) {
        let write =
            |encoded: Blob| Write { hash: Seen::hash(&encoded.0), bytes: encoded.0.len(), encoded, named: None };
        let writes = VecDeque::from_iter(changes.into_iter().map(write));
        let log = self.trail.logs.entry(node).or_default();
        let claimed = std::mem::take(&mut log.begun);
        let found = writes.iter().take(claimed.count).map(Write::tally).fold(Tally::default(), Tally::plus);
        if !writes.is_empty() {
            self.heads.insert(number, (node, about.head));
        }
        if self.heads.len() > limits::HEADS_MAX {
            self.heads.pop_first();
        }
        let hashes = writes.iter().map(|write| write.hash).collect();
        self.pages.insert(node, Page { number, from, last: about.last, writes, hashes });
        if found == claimed {
            self.pass_to(node, claimed.count);
        }
    }

    /// Ends the pages that have nothing left to send, and returns their nodes. A resume will recall about `recalled` writes.
    pub fn end_pages(&mut self, recalled: usize) -> Vec<NodeId> {
        self.pass_copies();
        // Each log has two stretches, and most writes have three copies.
        let count_max = recalled * 3 / (2 * self.trail.logs.len().max(3));
        let ended = Vec::from_iter(self.pages.iter().filter(|(_, page)| page.writes.is_empty()).map(|(node, _)| *node));
        for (node, page) in ended.iter().filter_map(|node| self.pages.remove_entry(node)) {
            let after = if let ChangesFrom::After(place) = page.from { Some(place) } else { None };
            self.trail.logs.entry(node).or_default().end_page(after, count_max);
            self.trail.ranges.retain_mut(|range| {
                range.heads.retain(|of, head| *of != node || page.last < *head);
                !range.heads.is_empty()
            });
        }
        ended
    }

    /// The log that has the next turn. `ready` has the oldest page first.
    ///
    /// A log whose next writes include many that were sent is behind the others, so it goes first. The oldest page gets a
    /// turn now and then, because it may share no write with the others.
    pub fn next_lane(&self, ready: &[NodeId]) -> Option<NodeId> {
        let writes = |node: NodeId| self.pages.get(&node).into_iter().flat_map(|page| &page.writes);
        let is_begun = |node| writes(node).next().is_some_and(|write| self.partial(node, write.hash).is_some());
        let lag = |node| writes(node).take(4 * limits::WINDOW_MAX).filter(|it| self.seen.contains(it.hash)).count();
        match self.last_turn.filter(|node| ready.contains(node) && is_begun(*node)) {
            Some(node) => Some(node),
            None if ready.len() < 2 || (self.turns + 1).is_multiple_of(4 * ready.len()) => ready.first().copied(),
            None => ready.iter().copied().min_by_key(|node| Reverse((is_begun(*node), lag(*node)))),
        }
    }

    /// The number of writes in this node's page that were sent.
    pub fn passed(&self, node: NodeId) -> usize {
        self.trail.logs.get(&node).map_or(0, |log| log.begun.count)
    }

    /// Whether a page's last write is decoded, so that its bytes are freed. Only that write can exceed the page's size.
    pub fn is_decoded(&self, node: NodeId) -> bool {
        self.pages.get(&node).and_then(|page| page.writes.back()).is_none_or(|write| write.named.is_some())
    }

    /// Begins a turn of this node's log.
    pub fn begin_turn(&mut self, node: NodeId) {
        (self.turns, self.last_turn) = (self.turns + 1, Some(node));
    }

    /// The first write of a page that was not sent. The form `writes` sends it as it is, and calls `sent_write`.
    pub fn next_write(&mut self, node: NodeId) -> Option<Blob> {
        self.pass_copies_of(node);
        Some(self.pages.get(&node)?.writes.front()?.encoded.clone())
    }

    pub fn sent_write(&mut self, node: NodeId) {
        self.pass_to(node, self.passed(node) + 1);
    }

    /// Notes that the first `count` writes of a page were sent.
    pub fn pass_to(&mut self, node: NodeId, count: usize) {
        let Trail { logs, partials, large, .. } = &mut self.trail;
        let Some((page, log)) = self.pages.get_mut(&node).zip(logs.get_mut(&node)) else { return };
        for write in page.writes.drain(..count.saturating_sub(log.begun.count)) {
            log.begun = log.begun.plus(write.tally());
            let partial = partials.iter().position(|it| it.hash == write.hash).map(|at| partials.remove(at));
            if log.is_unwitnessed {
                continue;
            }
            self.seen.insert(write.hash);
            write.named.into_iter().flat_map(|named| named.hashes).for_each(|hash| self.seen.insert(hash));
            if partial.is_some_and(|partial| partial.events >= limits::WINDOW_MAX) {
                large.insert(0, write.hash);
                large.truncate(limits::LARGE_WRITES_MAX);
            }
        }
    }

    fn pass_copies(&mut self) {
        for node in Vec::from_iter(self.pages.keys().copied()) {
            self.pass_copies_of(node);
        }
    }

    fn pass_copies_of(&mut self, node: NodeId) {
        let writes = self.pages.get(&node).into_iter().flat_map(|page| &page.writes);
        let copies = writes.take_while(|write| self.seen.contains(write.hash)).count();
        self.pass_to(node, self.passed(node) + copies);
    }
}

impl Write {
    fn tally(&self) -> Tally {
        Tally::of_write(self.hash, self.bytes)
    }
}
