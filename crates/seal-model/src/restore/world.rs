//! The state of the model, and the ways in which schemas and rows spread.

use super::{
    command::Command,
    replica::{Health, REPLICA_COUNT, Replica, Row, Schema, Seal, others},
    round::Round,
    scenario::{Rule, Setup},
};
use crate::search::require;
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(super) replicas: [Replica; REPLICA_COUNT],
    /// For each healing replica, the sources that it has pulled from. Invariant: no other field names a replica.
    pub(super) pulled: [[bool; REPLICA_COUNT]; REPLICA_COUNT],
    /// The join of all changes of the schema, which no replica needs to have yet.
    pub(super) published: Schema,
    pub(super) command: Command,
    pub(super) round: Round,
    pub(super) has_had_fault: bool,
}

impl World {
    /// The phases of rounds and the restore's record come from different nodes, so either may arrive first.
    pub(super) fn learn_round(&mut self, replica: usize) {
        let Seal { fenced, sealed, .. } = self.published.seal;
        self.set_seal(replica, Seal { fenced, sealed, ..self.replicas[replica].schema.seal });
    }

    pub(super) fn learn_restore(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        let (known, Schema { seal, attempt, is_finished }) = (self.replicas[replica].schema, self.published);
        require((known.attempt, known.is_finished) != (attempt, is_finished))?;
        self.set_seal(replica, Seal { given_up: seal.given_up, ..known.seal });
        let learner = &mut self.replicas[replica];
        learner.schema = Schema { attempt, is_finished, ..learner.schema };
        if learner.is_listed {
            // The record of a later attempt stays, because that attempt has yet to write.
            learner.ledger = learner.ledger.filter(|record| record.attempt > attempt);
            if setup.obeys(Rule::ListedIsIncomplete) {
                learner.health = learner.health.max(Health::Incomplete);
                self.count_loss(replica);
            }
            if setup.obeys(Rule::ListingRestartsHealing) {
                self.pulled[replica] = [false; REPLICA_COUNT];
            }
        }
        self.note_schema(replica);
        Some(())
    }

    /// The pulls of one healing share a seal. After the last of them only a flush is left, which no new seal stops.
    fn set_seal(&mut self, replica: usize, seal: Seal) {
        if self.replicas[replica].schema.seal != seal && !self.has_pulled_both(replica) {
            self.pulled[replica] = [false; REPLICA_COUNT];
        }
        self.replicas[replica].schema.seal = seal;
        self.replicas[replica].purge();
    }

    /// Anti-entropy, or with `skips_sealed` a round's comparison of the unsealed data.
    pub(super) fn exchange(&mut self, setup: &Setup, without: usize, skips_sealed: bool) -> Option<()> {
        let [one, other] = others(without).map(|replica| self.replicas[replica]);
        require(one.is_whole() && other.is_whole() && one.schema.seal.matches(setup, other.schema.seal))?;
        for replica in others(without) {
            let replica = &mut self.replicas[replica];
            if !skips_sealed {
                replica.restored = one.restored.max(other.restored);
            }
            if !skips_sealed || !replica.schema.seal.covers_delete() {
                replica.deleted = one.deleted.max(other.deleted);
            }
        }
        Some(())
    }

    /// Read repair carries the seal's version, which `given_up` is no part of.
    pub(super) fn repair_read(&mut self, from: usize, to: usize) -> Option<()> {
        let (sender, receiver) = (self.replicas[from], &mut self.replicas[to]);
        let version = |replica: &Replica| replica.schema.seal.fenced + replica.schema.seal.sealed;
        require(sender.is_whole() && sender.restored == Row::Value)?;
        require(receiver.is_whole() && version(receiver) <= version(&sender))?;
        receiver.restored = receiver.restored.max(Row::Value);
        Some(())
    }

    /// The same state with its replicas in order, since their names mean nothing.
    pub(super) fn sorted(self) -> World {
        let mut order: [usize; REPLICA_COUNT] = std::array::from_fn(|replica| replica);
        order.sort_unstable_by(|one, other| self.replicas[*one].cmp(&self.replicas[*other]));
        World {
            replicas: order.map(|replica| self.replicas[replica]),
            pulled: order.map(|replica| order.map(|source| self.pulled[replica][source])),
            ..self
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}", self.published.seal)?;
        self.replicas.iter().try_for_each(|replica| write!(f, " | {replica}"))
    }
}
