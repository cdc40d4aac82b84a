//! Keeps the answers of a read on one side of each seal (`docs/mechanism/read.md`, "A read that meets a seal").
//!
//! A seal follows its round's comparison. So replicas that were asked after some node had the seal hold no value whose
//! tombstone is purged under it.

use super::Reading;
use crate::{
    events::{Effect, Tag},
    report::ReplicaOutcome,
    seal_mutant::SealMutant,
    turn::{Pending, Turn},
};
use kula_types::Horizon;

impl Reading {
    /// The key's latest seal from before any owner was asked.
    fn began_under(&self) -> Option<Horizon> {
        self.seal.sealed.max(self.plan.told_seal)
    }

    /// Whether replicas answer a stale read with their seal. One such answer proves it, whatever this node's ring says.
    fn is_told(&self, turn: &Turn<'_, '_>) -> bool {
        turn.view.ring.forgets_history() || self.plan.told_seal.is_some()
    }

    /// The value of `ReplicaRead::sealed`.
    pub(super) fn claimed_epoch(&self, turn: &Turn<'_, '_>) -> u32 {
        if SealMutant::ReadIsNotTold.is_planted() {
            return u32::MAX;
        }
        self.began_under().filter(|_| self.is_told(turn)).map_or(0, |sealed| sealed.epoch)
    }

    /// The seal below which every answer lacks nothing. Before cluster format 6 a round waits for all earlier reads.
    pub(super) fn complete_below(&self, turn: &Turn<'_, '_>) -> Option<Horizon> {
        if self.is_told(turn) { self.began_under() } else { turn.seal(&self.plan).sealed }
    }

    /// Drops all answers, and begins again under the seal that an owner has told.
    pub(super) fn begin_under(
        mut self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        tag: Tag,
        sealed: Horizon,
    ) -> Option<Pending> {
        if !self.plan.answered(turn.view, tag, ReplicaOutcome::Lost) {
            turn.effects.push(Effect::Late);
            return Some(self);
        }
        if turn.seal(&self.plan).sealed < Some(sealed) {
            turn.pull_schema(self.plan.owners[tag.owner].node);
        }
        self.plan.told_seal = Some(sealed);
        self.again(turn)
    }
}
