//! The reads of one turn, and what their results prove.
//!
//! A read in which a node takes part shows every write that its log had before. So a write needs no read of rows that were
//! read with its node since the feed learned of a head after that write.

use super::{Merge, Page, Write};
use crate::{
    limits,
    machine::{
        Part, Seen, Span, Target, Trouble, partition_hash,
        trail::{Partial, SentRange},
    },
};
use bytes::Bytes;
use kula_storage::engine::LogPlace;
use kula_types::{ClusteringKey, NodeId, PartitionKey};
use kula_wire::Blob;
use std::collections::{BTreeMap, BTreeSet};

/// The rows that one write names.
pub struct Named {
    /// Invariant: the static columns come first, and the rest is in the order of the rows.
    targets: Vec<Target>,
    heap_bytes: usize,
    /// Further hashes that count as seen with the write's own.
    pub(super) hashes: BTreeSet<u128>,
}

/// The reads of a turn, in the order of their events. Only a range can share a row with an earlier job, so ranges must be
/// read after the single rows.
pub struct Plan {
    pub node: NodeId,
    pub jobs: Vec<Job>,
    /// The number of the page's writes that are sent once all jobs are.
    pub end: usize,
}

pub struct Job {
    pub target: Target,
    pub partition: u128,
    /// Whether the target is the rest of a range whose first rows were sent.
    pub is_rest: bool,
    /// The write's index in its page, and its hash.
    index: usize,
    hash: u128,
    ends_write: bool,
}

/// The result of a job whose events were sent.
pub struct Outcome {
    /// The position at which a range goes on, if the read did not reach its end.
    pub rest: Option<ClusteringKey>,
    /// The nodes whose data the read is known to include.
    pub witnesses: Vec<NodeId>,
    pub events: usize,
}

impl Named {
    pub fn new(targets: Vec<Target>, hashes: BTreeSet<u128>) -> Named {
        // All targets of a write share one copy of its key.
        let key = targets.first().map_or(PartitionKey::EMPTY, |target| PartitionKey::copy_from(target.key.as_bytes()));
        let detached =
            |Target { part, .. }| Target { key: key.clone(), ..Target { key: PartitionKey::EMPTY, part }.detached() };
        let mut targets = Vec::from_iter(targets.into_iter().map(detached));
        targets.sort_by(|one, other| one.part.start().cmp(&other.part.start()));
        let positions: usize = targets.iter().filter_map(|it| it.part.start()).map(|it| it.as_bytes().len()).sum();
        let heap_bytes = size_of_val(&targets[..]) + positions + 2 * size_of::<u128>() * hashes.len();
        Named { targets, heap_bytes, hashes }
    }
}

impl SentRange {
    fn span(&self) -> Span {
        Span { from: ClusteringKey(self.from.0.clone()), to: self.to.clone().map(|to| ClusteringKey(to.0)) }
    }
}

impl Merge {
    /// Plans about `window` reads for the next writes of a page. `name` decodes a write.
    pub fn plan(
        &mut self,
        node: NodeId,
        window: usize,
        mut name: impl FnMut(&Bytes, &Seen) -> Result<Named, Trouble>,
    ) -> Result<Plan, Trouble> {
        let passed = self.passed(node);
        let mut plan = Plan { node, jobs: Vec::new(), end: passed };
        while plan.jobs.len() < window {
            let at = plan.end - passed;
            let Some(write) = self.pages.get_mut(&node).and_then(|page| page.writes.get_mut(at)) else { break };
            if !self.seen.contains(write.hash) {
                if write.named.is_none() {
                    match name(&write.encoded.0, &self.seen) {
                        Ok(named) => (write.named, write.encoded) = (Some(named), Blob::default()),
                        Err(trouble) if at == 0 => return Err(trouble),
                        Err(_) => break,
                    }
                }
                if !self.plan_write(&mut plan, at, window) {
                    break;
                }
            }
            plan.end += 1;
        }
        Ok(plan)
    }

    /// Adds the jobs of a write, and returns whether all of them fit. Only the first write of a turn is divided.
    fn plan_write(&self, plan: &mut Plan, at: usize, window: usize) -> bool {
        let write = &self.pages[&plan.node].writes[at];
        let (hash, before) = (write.hash, plan.jobs.len());
        let mut targets = write.named.as_ref().map_or(&[][..], |named| &named.targets);
        let Some(partition) = targets.first().map(|target| partition_hash(&target.key)) else { return true };
        let mut covered = Vec::new();
        let next = self.partial(plan.node, hash).map(|partial| ClusteringKey(partial.next.0.clone()));
        if let Some(next) = &next {
            targets = &targets[targets.partition_point(|target| target.part.end().is_some_and(|end| end <= *next))..];
            covered.push(Part::Range(Span { from: ClusteringKey::default(), to: Some(next.clone()) }));
        }
        let ranges = self.trail.ranges.iter().filter(|range| range.partition == partition);
        let ranges = ranges.filter(|range| range.heads.iter().any(|(node, head)| self.is_logged(hash, *node, *head)));
        covered.extend(ranges.map(|range| Part::Range(range.span())));

        for Target { key, part: whole } in targets {
            let read_with = self.rows.page_of(partition, whole).and_then(|page| self.heads.get(&page));
            if read_with.is_some_and(|(node, head)| self.is_logged(hash, *node, *head)) {
                continue;
            }
            let planned = plan.jobs[..before].iter().filter(|job| job.partition == partition);
            for part in whole.without(covered.iter().chain(planned.map(|job| &job.target.part))) {
                if plan.jobs.len() >= window {
                    plan.jobs.truncate(if before == 0 { window } else { before });
                    return false;
                }
                let is_rest = part.start() != whole.start() && part.start() == next.as_ref();
                let target = Target { key: key.clone(), part };
                plan.jobs.push(Job { target, partition, is_rest, index: plan.end, hash, ends_write: false });
            }
        }
        if let Some(last) = plan.jobs[before..].last_mut() {
            last.ends_write = true;
        }
        true
    }

    /// Whether a node's log is known to have a write at or before `head`. A log of another run may have been rolled back.
    fn is_logged(&self, hash: u128, node: NodeId, head: LogPlace) -> bool {
        let page = self.pages.get(&node);
        page.is_some_and(|page| page.last <= head && page.last.run() == head.run() && page.hashes.contains(&hash))
    }

    pub(super) fn partial(&self, node: NodeId, hash: u128) -> Option<&Partial> {
        self.trail.partials.iter().find(|it| it.hash == hash && it.only.is_none_or(|only| only == node))
    }

    /// Notes that the events of a job were sent, after those of all earlier jobs. No page may have been taken since the plan.
    pub fn sent(&mut self, node: NodeId, job: &Job, outcome: &Outcome) {
        self.pass_to(node, job.index);
        let log = self.trail.logs.entry(node).or_default();
        log.is_unwitnessed |= !outcome.witnesses.contains(&node);
        let only = log.is_unwitnessed.then_some(node);
        let end = outcome.rest.clone().or_else(|| job.target.part.end()).map(|end| Blob(end.0));
        if let Part::Range(span) = &job.target.part {
            let head = |of: &NodeId| self.heads.values().rev().find(|(node, _)| node == of).copied();
            let heads = BTreeMap::from_iter(outcome.witnesses.iter().filter_map(head));
            let (from, is_wide) = (Blob(span.from.0.clone()), job.is_rest || outcome.rest.is_some());
            self.note_range(SentRange { partition: job.partition, from, to: end.clone(), heads, is_wide }, job.is_rest);
        }
        let events = self.partial(node, job.hash).map_or(0, |partial| partial.events).saturating_add(outcome.events);
        self.trail.partials.retain(|partial| partial.hash != job.hash);
        self.trail.partials.insert(0, Partial { hash: job.hash, next: end.unwrap_or_default(), events, only });
        if job.ends_write && outcome.rest.is_none() {
            self.pass_to(node, job.index + 1);
        }
        self.trail.partials.truncate(limits::PARTIALS_MAX);
    }

    /// Keeps the newest range first. A continued range keeps its earlier heads, which hold for both parts.
    fn note_range(&mut self, range: SentRange, is_rest: bool) {
        let ranges = &mut self.trail.ranges;
        let adjoins = |it: &&mut SentRange| {
            is_rest
                && (it.partition, it.to.as_ref()) == (range.partition, Some(&range.from))
                && it.heads.keys().eq(range.heads.keys())
                && it.heads.values().zip(range.heads.values()).all(|(one, other)| one.run() == other.run())
        };
        match ranges.iter_mut().find(adjoins) {
            Some(earlier) => earlier.to = range.to,
            None => ranges.insert(0, range),
        }
        if ranges.len() > limits::RANGES_MAX {
            let oldest = ranges.iter().rposition(|range| !range.is_wide).unwrap_or(limits::RANGES_MAX);
            ranges.remove(oldest);
        }
    }

    /// The memory of the merge, without the pages' mutations, which `PageRoom` counts.
    pub fn heap_bytes(&self) -> usize {
        let bounds = self.trail.ranges.iter().flat_map(|range| range.to.iter().chain([&range.from]));
        let of_page = |page: &Page| {
            let named = page.writes.iter().take(limits::WINDOW_MAX).filter_map(|write| write.named.as_ref());
            page.writes.capacity() * (size_of::<Write>() + size_of::<u128>())
                + named.map(|it| it.heap_bytes).sum::<usize>()
        };
        let pages: usize = self.pages.values().map(of_page).sum();
        pages + self.seen.heap_bytes() + self.rows.heap_bytes() + bounds.map(|bound| bound.0.len()).sum::<usize>()
    }
}
