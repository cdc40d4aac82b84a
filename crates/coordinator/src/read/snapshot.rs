//! The part of a read that begins a snapshot, or goes on in one (`docs/mechanism/read.md`).
//!
//! A write that is under way is in the snapshot of one replica and not in that of another. So all parts of a page must join
//! the same replicas: each of them is awaited, and no other is asked.

use super::{Found, Held, Purpose, Reading, Source, Stage};
use crate::{
    error::CoordinatorError,
    isolation::Snapshot,
    limits,
    plan::{ByOwner, Owner},
    report::ReplicaOutcome,
    turn::{Pending, Turn},
};
use kula_replica::AsOf;
use kula_types::Mono;
use std::{sync::Arc, time::Duration};

/// The snapshots that a read has asked its replicas to begin.
#[derive(Default)]
pub(super) struct Begun {
    /// By owner: the number in its last request. An answer to an earlier one may be of another moment.
    numbers: ByOwner<u64>,
    /// Whether some replica has sent its whole slice, and so keeps nothing for `Source::SnapshotIfCut`.
    pub has_whole_answer: bool,
    pub snapshot: Option<Arc<Snapshot>>,
}

impl Reading {
    /// The snapshot whose replicas this stage needs. A repair may go to any owner.
    pub(super) fn bound_to(&self) -> Option<&Snapshot> {
        self.purpose.snapshot().filter(|_| matches!(self.stage, Stage::Asking | Stage::Widened))
    }

    /// As `Plan::tally`, but 0 unless `of` holds for all replicas of the snapshot.
    #[inline]
    pub(super) fn tally(&self, of: impl Fn(&Owner) -> bool) -> u32 {
        let holds = |node| self.plan.owners.iter().any(|owner| owner.node == node && of(owner));
        if self.bound_to().is_some_and(|it| !it.replicas.iter().all(|(node, _)| holds(*node))) {
            return 0;
        }
        self.plan.tally(of)
    }

    /// The value of `ReplicaRead::as_of` for a new request to an owner.
    pub(super) fn as_of(&mut self, turn: &mut Turn<'_, '_>, owner: usize) -> Option<AsOf> {
        let begin = match self.purpose.source() {
            Source::Present => return None,
            // A replica outside the snapshot, which only a witness can be, refuses the number 0.
            Source::Snapshot(snapshot) => {
                let node = self.plan.owners[owner].node;
                return Some(AsOf::Snapshot(snapshot.replicas.iter().find(|it| it.0 == node).map_or(0, |it| it.1)));
            }
            // A fallback reads several tables, of which only some may be cut.
            Source::SnapshotIfCut if !self.plan.has_fallbacks() => AsOf::SnapshotIfCut,
            Source::SnapshotIfCut | Source::NewSnapshot => AsOf::NewSnapshot,
        };
        self.begun.numbers.resize(self.plan.owners.len(), 0);
        self.begun.numbers[owner] = turn.minter.mint_snapshot();
        Some(begin(self.begun.numbers[owner]))
    }

    /// Notes the snapshot of the replicas whose answers make the result.
    pub(super) fn note_snapshot(&mut self, counts: impl Fn(&Held) -> bool) {
        match self.purpose.source() {
            Source::SnapshotIfCut if !self.begun.has_whole_answer => {}
            Source::NewSnapshot => {}
            Source::Present | Source::SnapshotIfCut | Source::Snapshot(_) => return,
        }
        let owners = (0..self.held.len()).filter(|owner| self.held[*owner].as_ref().is_some_and(&counts));
        let replicas = owners.map(|owner| (self.plan.owners[owner].node, self.begun.numbers[owner])).collect();
        self.begun.snapshot = Some(Arc::new(Snapshot { replicas, seal: self.seal, visible_at: self.visible_at }));
    }

    /// Ends a read that has too few answers. If those are of a snapshot, other replicas may serve a new one.
    pub(super) fn give_up(mut self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        match std::mem::replace(&mut self.purpose, Purpose::Rest) {
            Purpose::Rows { page, then } if page.may_begin_again && matches!(page.source, Source::Snapshot(_)) => {
                then(turn, Ok(Found { is_lost: true, ..self.found() }))
            }
            purpose => purpose.fail(turn, self.times, error),
        }
    }

    /// Whether a slow replica ends the snapshot. That takes the place of a hedge, so another replica must be within reach.
    pub(super) fn is_impatient(&self) -> bool {
        let reached = || self.plan.count(|owner| !matches!(owner.outcome, ReplicaOutcome::Unreachable)) as usize;
        self.bound_to().is_some_and(|snapshot| reached() > snapshot.replicas.len())
            && matches!(&self.purpose, Purpose::Rows { page, .. } if !page.is_patient)
    }

    /// Notes the age of the last write that an owner has told.
    pub(super) fn note_age(&mut self, turn: &Turn<'_, '_>, owner: usize, mut age: Duration) {
        // A search prefers this node, and otherwise may have asked a replica that the write had not reached yet.
        if !self.plan.meets_itself() && self.plan.owners.get(owner).is_none_or(|owner| owner.node != turn.view.me) {
            age = age.saturating_sub(limits::WRITE_SPREADS_WITHIN);
        }
        // The time of the answer's way makes the write seem later than it was, and never earlier.
        self.last_write = self.last_write.max(Some(Mono(turn.view.now.0.saturating_sub(age))));
    }

    pub(super) fn lose_snapshot(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        self.note_slow_owners(turn);
        let error = self.timeout(turn);
        self.give_up(turn, error)
    }
}
