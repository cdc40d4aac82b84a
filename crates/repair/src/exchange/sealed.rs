//! Judges the sealed values in which a pull finds this node and its peer to differ (`docs/mechanism/seal.md`, rule 6).
//!
//! A seal says that all owners held the same, but a bug, a disk or an operator can make that false. So every other owner is
//! asked for those rows. A value was deleted only if all whole owners lack it, and one that only some of them lack stays.

use super::{Exchange, rows::Pair};
use crate::{
    CompareError, limits,
    local::{Data, Part},
};
use kula_fault::{DrillMutant, Mutant, planted};
use kula_lattice::{Join, Partition};
use kula_types::{Horizon, NodeId, TokenSpan};

/// The part that the other owners of a range have in a pull.
#[derive(Clone, Copy, Default)]
pub struct OtherOwners<'a> {
    /// The owners within reach, with or without the peer.
    pub up: &'a [NodeId],
    /// Whether this node has the data of one of them already, so that a sealed value which it lacks is missing there too.
    pub has_read_one: bool,
    /// The number of whole owners, with the peer, that must lack a value before it is deleted; None if no value is.
    pub deletes_from: Option<usize>,
}

/// A pair with a sealed difference, and the same rows at each other owner that is whole there.
struct Doubt {
    pair: usize,
    answers: Vec<(NodeId, Part)>,
}

impl Exchange<'_> {
    /// Fills `Pair::of_other_owners`. Shortens the pairs to the rows for which all owners have answered.
    pub(super) async fn judge_sealed(&mut self, sealed: Horizon, pairs: &mut Vec<Pair>) -> Result<(), CompareError> {
        let doubted = pairs.iter().enumerate().filter(|(_, pair)| self.differs_below(sealed, pair));
        let mut doubts = Vec::from_iter(doubted.map(|(pair, _)| Doubt { pair, answers: Vec::new() }));
        let OtherOwners { mut up, mut deletes_from, .. } = self.other_owners;
        if planted(Mutant::OneSourceProvesDelete) || DrillMutant::OneSourceProvesDelete.is_planted() {
            (up, deletes_from) = (&[], deletes_from.and(Some(1)));
        }
        let peer = self.peer;
        for owner in up.iter().filter(|owner| **owner != peer) {
            match self.ask_about(*owner, &mut doubts, pairs).await {
                // One owner was to be believed only while no second could be waited for.
                Err(CompareError::Unreachable) => deletes_from = deletes_from.map(|needed| needed.max(2)),
                asked => asked?,
            }
        }
        let mut undecided = Vec::new();
        for Doubt { pair, answers } in doubts {
            let (pair, whole_owners) = (&mut pairs[pair], 1 + answers.len());
            pair.of_other_owners = self.join_of_owners(sealed, pair, answers);
            let stale =
                self.joined(&pair.mine, &pair.of_other_owners).tombstones_for_stale(&pair.of_other_owners, sealed);
            match deletes_from.filter(|_| !stale.is_empty()) {
                Some(needed) if whole_owners >= needed => pair.of_other_owners.join(stale),
                Some(_) => undecided.push(pair.rows.key.token),
                None => {}
            }
        }
        // One span for each step keeps the set of skipped tokens small.
        if let Some((&first, &last)) = undecided.iter().min().zip(undecided.iter().max()) {
            self.findings.skip(&TokenSpan { first, last }.into(), CompareError::Unknown);
        }
        Ok(())
    }

    fn differs_below(&self, sealed: Horizon, Pair { mine, theirs, .. }: &Pair) -> bool {
        let has_read_one = self.other_owners.has_read_one;
        if mine.is_empty() && !has_read_one {
            return false;
        }
        let both = self.joined(mine, theirs);
        lacks_sealed(theirs, &both, sealed) || (has_read_one && lacks_sealed(mine, &both, sealed))
    }

    /// Adds an owner's answers to the doubts, except where it is not whole. Cuts off the pairs for which memory is lacking.
    async fn ask_about(
        &mut self,
        owner: NodeId,
        doubts: &mut Vec<Doubt>,
        pairs: &mut Vec<Pair>,
    ) -> Result<(), CompareError> {
        let (mut done, mut batch, mut bytes) = (0, doubts.len(), 0);
        while done < doubts.len() && bytes < limits::ROWS_BYTES {
            let next = doubts[done..].iter().take(batch).map(|doubt| &pairs[doubt.pair]);
            let asked = Vec::from_iter(next.map(|pair| pair.rows.before(pair.rest.as_ref())));
            match self.fetch_parts(owner, Data::All, &asked).await {
                Ok(parts) => {
                    for part in parts {
                        bytes += part.partition.heap_bytes();
                        doubts[done].answers.push((owner, part));
                        done += 1;
                    }
                }
                // The owner may be whole in some of these ranges.
                Err(CompareError::Unknown) if asked.len() > 1 => batch = 1,
                Err(CompareError::Unknown) => done += 1,
                Err(failure) => return Err(failure),
            }
        }
        doubts.get(done).into_iter().for_each(|first_left| pairs.truncate(first_left.pair));
        doubts.truncate(done);
        Ok(())
    }

    /// The join of the peer's rows and of the answers. Narrows the pair to the rows that all of them cover, and notes each owner
    /// that lacks a sealed value of that join.
    fn join_of_owners(&mut self, sealed: Horizon, pair: &mut Pair, answers: Vec<(NodeId, Part)>) -> Partition {
        pair.rest = answers.iter().filter_map(|(_, part)| part.rest.clone()).chain(pair.rest.take()).min();
        let (slice, floor) = (pair.rows.slice_before(pair.rest.as_ref()), self.local.floor());
        let narrowed = |partition: Partition| partition.clip(&slice).normal(floor);
        pair.mine = narrowed(std::mem::take(&mut pair.mine));
        pair.theirs = narrowed(std::mem::take(&mut pair.theirs));
        let mut held = Vec::from_iter(answers.into_iter().map(|(owner, part)| (owner, narrowed(part.partition))));
        held.push((self.peer, pair.theirs.clone()));
        let all = held.iter().fold(Partition::default(), |all, (_, rows)| self.joined(&all, rows));
        // Compaction drops expired values at each owner in its own time.
        let mut shown = all.clone();
        let table = self.local.node.schema().table(self.local.scope.table).cloned();
        table
            .and_then(|it| it.purged_at(pair.rows.key.token))
            .into_iter()
            .for_each(|purged| shown.purge(floor, purged));
        let short = held.iter().filter(|(_, rows)| lacks_sealed(rows, &shown, sealed));
        self.findings.short.extend(short.map(|(owner, _)| *owner));
        all
    }

    fn joined(&self, one: &Partition, other: &Partition) -> Partition {
        let mut joined = one.clone();
        joined.join(other.clone());
        joined.normal(self.local.floor())
    }
}

/// Whether `held` lacks a sealed value of `joined`. A value that a later write hides is not in a join with that write.
fn lacks_sealed(held: &Partition, joined: &Partition, sealed: Horizon) -> bool {
    !joined.tombstones_for_stale(held, sealed).is_empty()
}
