//! Conditional writes in the ledgers. Replicas may store only what a proposer has committed, and must keep what it has answered.

use super::{KeyId, Oracle, SentMutation};
use bytes::Bytes;
use kula_lattice::{Join, Mutation, Partition};
use kula_placement::Mode;
use kula_types::Consistency;

impl Oracle {
    /// A proposer sends the commit of this mutation, perhaps not for the first time.
    pub(crate) fn committed(&mut self, bytes: &Bytes) {
        match Mutation::decode(bytes) {
            // Several requests may share a decision, so it gets a number that no request has.
            Ok(mutation) => self.mutation_sent(None, usize::MAX - self.sends.len(), &mutation),
            Err(error) => self.violated(format!("a proposer commits what is no mutation: {error}")),
        }
    }

    /// A client was told that its update is committed at `need` replicas. An outbid proposer may learn so after the key has
    /// moved, so former owners count too.
    pub(crate) fn decided(&mut self, operation: usize, key: &KeyId, update: &Partition, need: usize) {
        let state = self.keys.entry(key.clone()).or_default();
        let has_update = |sent: &&SentMutation| {
            let mut both = sent.delta.clone();
            both.join(update.clone());
            both == sent.delta
        };
        let Some(decision) = state.mutations.iter().find(has_update).map(|sent| sent.operation) else {
            return self.violated(format!("condition {operation} was answered as applied, and never committed"));
        };
        let replicas = Vec::from_iter(state.ever.keys().copied());
        self.acked_at(decision, key, &replicas, need, (Mode::Strict, Consistency::Quorum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::stamp;
    use kula_types::{Actor, Dot, Key, PartitionKey, TableId, Token};

    #[test]
    fn an_applied_condition_is_committed_at_a_quorum_and_in_the_end_at_each_owner() {
        let key = (TableId([7; 16]), PartitionKey::copy_from(b"k"));
        let delta = Partition { floor: Some(Key::delete_in(stamp(20), 1)), ..Partition::default() };
        let mid = Dot::new(Actor(1), 1, 1).unwrap();
        let bytes =
            Mutation { table: key.0, key: key.1.clone(), token: Token::MAX, mid, previous: 0, delta: delta.clone() }
                .encode();
        let is_right = |(commits, holders, at_third): (usize, usize, &Partition)| {
            let mut oracle = Oracle::default();
            (0..commits).for_each(|_| oracle.committed(&bytes));
            (0..holders).for_each(|machine| oracle.applied(machine, &bytes, false));
            oracle.decided(1, &key, &delta, 2);
            oracle.end(&key, &[(2, at_third.clone())]);
            oracle.violations.is_empty()
        };
        let cases = [(2, 2, &delta), (0, 2, &delta), (1, 1, &delta), (1, 2, &Partition::default())];
        assert_eq!(cases.map(is_right), [true, false, false, false]);
    }
}
