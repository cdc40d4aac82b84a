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
    /// The key's latest seal from before any owner was asked. Below it, no answer lacks anything.
    pub(super) fn began_under(&self) -> Option<Horizon> {
        self.seal.sealed.max(self.plan.told_seal)
    }

    /// The value of `ReplicaRead::sealed`.
    pub(super) fn claimed_epoch(&self) -> u32 {
        if SealMutant::ReadIsNotTold.is_planted() {
            return u32::MAX;
        }
        self.began_under().map_or(0, |sealed| sealed.epoch)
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
