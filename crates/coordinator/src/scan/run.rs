//! A run: neighbouring ring partitions with the same owners, read page by page from R of them.
//!
//! The pages of several owners are joined up to the key that all of them have reached. Up to there each of the R owners
//! has told all it knows, so with R + W > N no acknowledged write is missing. Keys after that are read again in the
//! next round.

use crate::{
    error::CoordinatorError,
    level::{Level, LevelRule},
};
use kula_fault::{Mutant, planted};
use kula_index::CandidatePage;
use kula_lattice::{Digest, Join, Partition};
use kula_placement::Ring;
use kula_replica::{RangePage, ReplicaError};
use kula_types::{DecoratedKey, Mono, NodeId, Token};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// One partition, joined from its owners' pages.
pub(super) type Row = (DecoratedKey, Partition);

/// A range of tokens with the same owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnerRange {
    pub through: Token,
    /// The owners, in the order of preference for the first token.
    pub owners: Vec<NodeId>,
    /// Number of owners that must be read.
    pub need: u32,
}

/// The longest range from `from` on with the same set of owners, at most `partitions_max` ring partitions.
pub(super) fn owner_range(
    rule: LevelRule<'_>,
    from: Token,
    partitions_max: usize,
) -> Result<OwnerRange, CoordinatorError> {
    let (owners, need) = owners(rule, from)?;
    let sorted = |mut owners: Vec<NodeId>| {
        owners.sort_unstable();
        owners
    };
    let set = (sorted(owners.clone()), need);
    let mut through = division(rule.ring, from);
    for _ in 1..partitions_max {
        let Some(next) = through.0.checked_add(1).map(Token) else { break };
        let (others, need) = self::owners(rule, next)?;
        if (sorted(others), need) != set {
            break;
        }
        through = division(rule.ring, next);
    }
    Ok(OwnerRange { through, owners, need })
}

/// The owners of a token that count for the level, and how many of them must be read, whichever they are.
fn owners(rule: LevelRule<'_>, token: Token) -> Result<(Vec<NodeId>, u32), CoordinatorError> {
    let list = rule.ring.preference_list(rule.settings, token);
    let level = Level::new(rule, &list)?;
    let owners: Vec<NodeId> = list.owners.into_iter().filter(|owner| level.counts(*owner)).collect();
    let need = level.need_of_any(u32::try_from(owners.len()).unwrap_or(u32::MAX));
    Ok((owners, need))
}

/// The last token that lies in the same partition as `from` in every data centre.
fn division(ring: &Ring, from: Token) -> Token {
    let end = |ordinal: usize| {
        let through = ring.range_in(ordinal, ring.partition_in(ordinal, from)).through;
        // A partition may span the end of the circle; this part of it ends with the last token.
        if through < from { Token::MAX } else { through }
    };
    (0..ring.datacentres.len()).map(end).min().unwrap_or(Token::MAX)
}

#[derive(Debug)]
pub(super) struct Run {
    /// Every key up to this one has been joined.
    pub after: DecoratedKey,
    pub through: Token,
    /// Number of owners that must be read.
    pub need: u32,
    /// Whether the run has been read to its end.
    pub complete: bool,
    pub parts: Vec<Part>,
    pub ready: VecDeque<Row>,
    /// As `ready`, for a search.
    pub candidates: VecDeque<DecoratedKey>,
    /// Keys of `ready`, in order, that must be read by themselves: their owners hold different states, or one of them has
    /// left the partition out because it is wide.
    pub apart: VecDeque<DecoratedKey>,
    /// Number of completed rounds.
    pub rounds: u32,
    /// Time at which another owner is asked as well in this round.
    pub hedge_at: Option<Mono>,
}

/// The state of one owner in a run.
#[derive(Debug)]
pub(super) struct Part {
    pub node: NodeId,
    pub state: State,
    /// Number of the last request sent to the owner.
    pub question: usize,
    /// Time of the first request.
    pub asked_at: Option<Mono>,
}

#[derive(Debug)]
pub(super) enum State {
    NotAsked,
    Unreachable,
    Waiting,
    /// The owner has sent its page of this round.
    Page(OwnerPage),
    /// The owner has answered in an earlier round.
    Served,
    Refused(ReplicaError),
    Lost,
}

/// The answer of one owner. All pages of a run are of one kind.
#[derive(Debug)]
pub(super) enum OwnerPage {
    Partitions(RangePage),
    Candidates(CandidatePage),
}

impl Run {
    /// `owners` in the order in which they are asked, each with whether it is within reach.
    pub fn new(
        after: DecoratedKey,
        through: Token,
        need: u32,
        owners: impl IntoIterator<Item = (NodeId, bool)>,
    ) -> Self {
        let part = |(node, reached): (NodeId, bool)| Part {
            node,
            state: if reached { State::NotAsked } else { State::Unreachable },
            question: 0,
            asked_at: None,
        };
        let parts = owners.into_iter().map(part).collect();
        Run {
            after,
            through,
            need,
            complete: false,
            parts,
            ready: VecDeque::new(),
            candidates: VecDeque::new(),
            apart: VecDeque::new(),
            rounds: 0,
            hedge_at: None,
        }
    }

    pub fn count(&self, of: impl Fn(&State) -> bool) -> u32 {
        u32::try_from(self.parts.iter().filter(|part| of(&part.state)).count()).unwrap_or(u32::MAX)
    }

    /// Whether the result of a round waits to be shown.
    pub fn has_ready(&self) -> bool {
        !(self.ready.is_empty() && self.candidates.is_empty())
    }

    pub fn pages(&self) -> u32 {
        self.count(|state| matches!(state, State::Page(_)))
    }

    /// Number of answers of this round that are here or may still come.
    pub fn answers(&self) -> u32 {
        self.count(|state| matches!(state, State::Page(_) | State::Waiting))
    }

    pub fn waits_for(&self, node: NodeId) -> bool {
        self.parts.iter().any(|part| part.node == node && matches!(part.state, State::Waiting))
    }

    /// Index of the owner whose answer to this request is awaited.
    pub fn asked(&self, question: usize) -> Option<usize> {
        self.parts.iter().position(|part| part.question == question && matches!(part.state, State::Waiting))
    }

    /// Orders the owners for the next round: those that answered first, those that did not last.
    fn end_round(&mut self) {
        self.rounds += 1;
        self.hedge_at = None;
        self.parts.sort_by_key(|part| match part.state {
            State::Page(_) | State::Served => 0,
            State::NotAsked | State::Unreachable | State::Refused(_) | State::Lost => 1,
            State::Waiting => 2,
        });
        for part in &mut self.parts {
            match part.state {
                State::Page(_) => part.state = State::Served,
                State::Waiting => part.state = State::NotAsked,
                State::NotAsked | State::Served | State::Unreachable | State::Refused(_) | State::Lost => {}
            }
        }
    }

    pub fn spares(&self) -> u32 {
        self.count(|state| matches!(state, State::NotAsked | State::Served))
    }

    /// Allows owners whose refusal `passes` to be asked again. Returns whether there are any.
    pub fn forgive(&mut self, passes: impl Fn(&ReplicaError) -> bool) -> bool {
        let mut are_any = false;
        for part in &mut self.parts {
            if matches!(&part.state, State::Refused(error) if passes(error)) {
                (part.state, are_any) = (State::NotAsked, true);
            }
        }
        are_any
    }

    /// Index of an owner that can still be asked in this round.
    pub fn spare(&self) -> Option<usize> {
        self.parts.iter().position(|part| matches!(part.state, State::NotAsked | State::Served))
    }

    /// Whether a page matches its request. Protects the scan from a faulty peer whose pages never end or go back.
    pub fn is_sound<'a>(
        &'a self,
        keys: impl DoubleEndedIterator<Item = &'a DecoratedKey> + Clone,
        resume: Option<&DecoratedKey>,
    ) -> bool {
        let (after, last) = (&self.after, keys.clone().next_back());
        let (is_empty, last) = (last.is_none(), last.unwrap_or(after));
        if !std::iter::once(after).chain(keys).is_sorted_by(|left, right| left < right) || last.token > self.through {
            return is_empty;
        }
        match resume {
            None => true,
            Some(resume) => after < resume && last <= resume && resume.token <= self.through,
        }
    }

    /// Ignores open requests, so that their owners can be asked again.
    pub fn forget_questions(&mut self) {
        for part in &mut self.parts {
            if matches!(part.state, State::Waiting) {
                part.state = State::NotAsked;
            }
        }
    }

    /// Joins the pages of this round once there are enough. With `is_compared`, records the keys in which they differ.
    pub fn join(&mut self, is_compared: bool) {
        let (mut partitions, mut candidates) = (Vec::new(), Vec::new());
        for part in &mut self.parts {
            match &mut part.state {
                State::Page(OwnerPage::Partitions(page)) => partitions.push(std::mem::take(page)),
                State::Page(OwnerPage::Candidates(page)) => candidates.push(std::mem::take(page)),
                _ => {}
            }
        }
        let resume = if candidates.is_empty() {
            self.join_partitions(partitions, is_compared)
        } else {
            let CandidatePage { keys, resume, .. } = CandidatePage::union(candidates);
            self.candidates.extend(keys);
            resume
        };
        match resume {
            Some(resume) => self.after = resume,
            None => self.complete = true,
        }
        self.end_round();
    }

    /// Returns the last key that all pages cover; None at the end of the run.
    fn join_partitions(&mut self, pages: Vec<RangePage>, is_compared: bool) -> Option<DecoratedKey> {
        let mut apart = if is_compared { differing(&pages) } else { BTreeSet::new() };
        let mut joined = join_pages(pages);
        if planted(Mutant::ScanSkipsWidePartition) {
            joined.rest = None;
        }
        if let Some(wide) = joined.resume.clone().filter(|_| joined.rest.is_some()) {
            joined.rows.retain(|(key, _)| *key != wide);
            joined.rows.push((wide.clone(), Partition::default()));
            apart.insert(wide);
        }
        self.apart.extend(joined.rows.iter().map(|(key, _)| key).filter(|key| apart.contains(*key)).cloned());
        self.ready.extend(joined.rows);
        joined.resume
    }
}

impl Part {
    pub fn ask(&mut self, question: usize, now: Mono) {
        self.question = question;
        self.asked_at.get_or_insert(now);
        self.state = State::Waiting;
    }
}

/// Keys whose partitions differ between the pages.
fn differing(pages: &[RangePage]) -> BTreeSet<DecoratedKey> {
    let mut digests: BTreeMap<DecoratedKey, Vec<Digest>> = BTreeMap::new();
    for (key, partition) in pages.iter().flat_map(|page| &page.rows) {
        digests.entry(key.clone()).or_default().push(partition.digest(None));
    }
    let is_same = |of: &Vec<Digest>| of.len() == pages.len() && of.iter().all(|digest| *digest == of[0]);
    digests.into_iter().filter(|(_, of)| !is_same(of)).map(|(key, _)| key).collect()
}

/// Joins the pages of several owners for the same range into one.
pub(super) fn join_pages(pages: Vec<RangePage>) -> RangePage {
    let mut resume = pages.iter().filter_map(|page| page.resume.clone()).min();
    if planted(Mutant::PageBelievedPastLeast) {
        resume = pages.iter().filter_map(|page| page.resume.clone()).max();
    }
    let rest = pages.iter().filter(|page| page.resume == resume).find_map(|page| page.rest.clone());
    let rows = pages.into_iter().flat_map(|page| page.rows);
    let mut rows: Vec<Row> = rows.filter(|(key, _)| resume.as_ref().is_none_or(|end| key <= end)).collect();
    rows.sort_by(|(key, _), (other, _)| key.cmp(other));
    let mut joined: Vec<Row> = Vec::with_capacity(rows.len());
    for (key, partition) in rows {
        match joined.last_mut() {
            Some((last, known)) if *last == key => known.join(partition),
            _ => joined.push((key, partition)),
        }
    }
    RangePage { rows: joined, resume, rest }
}
