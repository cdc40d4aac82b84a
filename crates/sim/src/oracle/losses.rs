//! The promises that outlive a loss of data: those of every key that a quorum of its replicas still holds.

use super::{KeyId, Oracle};
use crate::world::World;
use kula_lattice::Partition;
use std::collections::BTreeMap;

impl World {
    pub(crate) fn void_lost_promises(&mut self) {
        let newest = self.running().max_by_key(|(_, process)| process.ring.version).map(|(machine, _)| machine);
        let owners_of = |key: &KeyId| Some((key.clone(), self.owners(newest?, key.0, &key.1)));
        let owners = self.oracle.keys.keys().filter_map(owners_of).collect();
        for _ in 0..self.oracle.void_below_quorum(&owners) {
            self.trace.count("forgiven: order of keys that lost their quorum");
        }
    }
}

impl Oracle {
    /// Voids the promises of all keys, for a caller that does not know their owners.
    pub fn void_promises(&mut self) {
        self.void_below_quorum(&BTreeMap::new());
    }

    /// Voids the promises of one key, whose loss the operator has accepted.
    pub(crate) fn forfeit(&mut self, key: &KeyId) {
        self.acknowledged.remove(key);
        if let Some(state) = self.keys.get_mut(key) {
            (state.promised, state.acknowledged) = (Partition::default(), Partition::default());
        }
    }

    /// Returns the number of keys whose promises were voided.
    fn void_below_quorum(&mut self, owners: &BTreeMap<KeyId, Vec<usize>>) -> usize {
        let mut voided = 0;
        for (key, state) in &mut self.keys {
            let owners = owners.get(key).map_or(&[][..], Vec::as_slice);
            let has_all =
                |held: &&Partition| state.includes(held, &state.promised) && state.includes(held, &state.acknowledged);
            let holders = owners.iter().filter_map(|owner| state.ledgers.get(owner)).filter(has_all).count();
            let earlier = self.acknowledged.entry(key.clone()).or_default();
            if 2 * holders > owners.len() {
                earlier.retain(|write| !self.acknowledged_across_loss.contains(&write.operation));
                earlier.iter_mut().for_each(|write| write.by.need = write.by.need.min(holders));
            } else {
                voided += usize::from(!state.promised.is_empty() || !state.acknowledged.is_empty());
                let ledgers = owners.iter().filter_map(|owner| state.ledgers.get(owner));
                if 2 * ledgers.filter(|held| state.includes(held, &state.promised)).count() <= owners.len() {
                    state.promised = Partition::default();
                }
                state.acknowledged = state.promised.clone();
                earlier.clear();
            }
        }
        self.sent_before_loss = self.sends.keys().copied().collect();
        self.done_once.clear();
        voided
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::stamp;
    use kula_types::{Key, PartitionKey};

    #[test]
    fn a_promise_outlives_the_loss_of_one_copy_in_three_and_not_of_two() {
        let key = (kula_lattice::idempotency::TABLE, PartitionKey("k".into()));
        let delete = Partition { floor: Some(Key::delete_at(stamp(1))), ..Partition::default() };
        let (mut oracle, owners) = (Oracle::default(), BTreeMap::from([(key.clone(), vec![0, 1, 2])]));
        let state = oracle.keys.entry(key.clone()).or_default();
        state.ledgers.extend((0..3).map(|machine| (machine, delete.clone())));
        state.promised = delete.clone();
        oracle.destroyed(0);
        assert_eq!((oracle.void_below_quorum(&owners), &oracle.keys[&key].promised), (0, &delete));
        oracle.destroyed(1);
        assert_eq!((oracle.void_below_quorum(&owners), oracle.keys[&key].promised.is_empty()), (1, true));
    }
}
