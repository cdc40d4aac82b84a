//! The fault of a disk, and the healing of an incomplete replica, whether a fault or a restore has made it so.

use super::{
    replica::{Health, REPLICA_COUNT, Row, Schema, others},
    scenario::{Rule, Setup},
    world::World,
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A damaged block held the restored row. The schema and the ledger stay.
    RowDamaged,
    /// A damaged block held other data of the range, so the replica heals with its row in hand.
    RangeDamaged,
    /// The directory is a copy from before the restore and the delete.
    RolledBack,
}

impl World {
    pub(super) fn fail(&mut self, setup: &Setup, replica: usize, fault: Fault) -> Option<()> {
        require(!self.has_had_fault)?;
        self.has_had_fault = true;
        let failed = &mut self.replicas[replica];
        failed.health = Health::Incomplete;
        match fault {
            Fault::RowDamaged => failed.restored = Row::Nothing,
            Fault::RangeDamaged => {}
            Fault::RolledBack => {
                failed.restored = Row::Nothing;
                failed.deleted = if setup.scenario.has_deleted_row { Row::Value } else { Row::Nothing };
                (failed.schema, failed.ledger, failed.health) = (Schema::default(), None, Health::Unconfirmed);
            }
        }
        self.pulled[replica] = [false; REPLICA_COUNT];
        self.count_loss(replica);
        Some(())
    }

    pub(super) fn confirm_schema(&mut self, replica: usize) -> Option<()> {
        require(self.replicas[replica].health == Health::Unconfirmed)?;
        require(self.replicas.iter().all(|other| other.schema == self.replicas[replica].schema))?;
        self.replicas[replica].health = Health::Incomplete;
        Some(())
    }

    pub(super) fn pull(&mut self, setup: &Setup, replica: usize, from: usize) -> Option<()> {
        let (source, healing) = (self.replicas[from], &mut self.replicas[replica]);
        let seal = healing.schema.seal;
        require(healing.health == Health::Incomplete && source.is_whole() && seal.matches(setup, source.schema.seal))?;
        let is_restoring = healing.schema.attempt > 0 && !healing.schema.is_finished;
        require(!is_restoring || !setup.obeys(Rule::HealingWaitsForFinish))?;
        let trusts_seal = seal.is_agreed() || !setup.obeys(Rule::NoTombstonesUnlessAgreed);
        healing.restored = healed(healing.restored, source.restored, trusts_seal);
        healing.deleted = healed(healing.deleted, source.deleted, trusts_seal && seal.covers_delete());
        healing.purge();
        self.pulled[replica][from] = true;
        Some(())
    }

    pub(super) fn become_whole(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        require(self.pulled[replica].contains(&true))?;
        require(self.has_pulled_both(replica) || !setup.obeys(Rule::TwoSources))?;
        self.replicas[replica].health = Health::Whole;
        self.pulled[replica] = [false; REPLICA_COUNT];
        Some(())
    }

    pub(super) fn has_pulled_both(&self, replica: usize) -> bool {
        others(replica).iter().all(|source| self.pulled[replica][*source])
    }
}

/// A sealed value that a whole source lacks was deleted, so it gets a tombstone (rule 6 of `docs/mechanism/seal.md`).
fn healed(own: Row, source: Row, is_sealed: bool) -> Row {
    if is_sealed && own == Row::Value && source == Row::Nothing { Row::Tombstone } else { own.max(source) }
}
