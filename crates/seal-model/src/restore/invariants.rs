//! The promises that the search checks in every state.

use super::{
    replica::{REPLICA_COUNT, Replica, Row, others},
    scenario::{Promise, Setup},
    world::World,
};
use crate::invariants::{Violation, ensure};

impl World {
    pub(super) fn check(&self, setup: &Setup) -> Result<(), Violation> {
        match setup.scenario.promise {
            Promise::Safety => self.check_no_loss().and_then(|()| self.check_whole_replicas()),
            Promise::NoLoss => self.check_no_loss(),
            Promise::HealsUnaided => self.check_sources(),
        }
    }

    fn check_no_loss(&self) -> Result<(), Violation> {
        let has_tombstone = self.replicas.iter().any(|replica| replica.restored == Row::Tombstone);
        let has_copy = self.replicas.iter().any(|replica| replica.restored == Row::Value);
        // Any two whole replicas are a quorum.
        let lacking_count = self.whole().filter(|replica| replica.restored != Row::Value).count();
        ensure(!self.command.has_finished || (has_copy && !has_tombstone && lacking_count < 2), Violation::Lost)
    }

    fn check_whole_replicas(&self) -> Result<(), Violation> {
        let seal = self.published.seal;
        for replica in self.whole() {
            let is_promised = replica.schema.is_finished && replica.schema.attempt == self.command.finished;
            ensure(!is_promised || replica.restored == Row::Value, Violation::FalselyWhole)?;
            ensure(!seal.covers_delete() || replica.deleted != Row::Value, Violation::Resurrected)?;
            let is_alike = self.whole().all(|other| other.restored == replica.restored);
            ensure(!seal.is_agreed() || is_alike, Violation::Diverged)?;
        }
        Ok(())
    }

    fn check_sources(&self) -> Result<(), Violation> {
        let needs = |replica: usize, source: usize| !self.replicas[replica].is_whole() && !self.pulled[replica][source];
        let is_stuck = (0..REPLICA_COUNT).map(others).any(|[one, other]| needs(one, other) && needs(other, one));
        ensure(!is_stuck, Violation::Stuck)
    }

    /// Whether all that the scenario allows has happened and is mended. A model that blocks would be safe for no merit.
    pub(super) fn has_recovered(&self, setup: &Setup) -> bool {
        let (scenario, seal) = (setup.scenario, self.published.seal);
        let is_settled =
            |replica: &Replica| replica.is_whole() && replica.ledger.is_none() && replica.schema == self.published;
        self.replicas.iter().all(is_settled)
            && (self.published.attempt, seal.sealed) == (scenario.attempts, scenario.rounds)
            && (self.published.is_finished || scenario.attempts == 0)
            && (seal.is_agreed() || scenario.rounds == 0)
            && self.has_had_fault == scenario.has_fault
    }

    fn whole(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.is_whole())
    }
}
