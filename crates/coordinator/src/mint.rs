//! The minter gives mutations their ids: dots of one actor, each with the sequence of the one before it
//! (`docs/mechanism/cell.md`).
//!
//! A dot claims that its actor minted no other dot of the same key in the interval (prev, seq]. Only the dots of
//! siblings are kept in such intervals, so only the keys of buckets are remembered.

use crate::limits::{REMEMBERED_KEYS, SEQUENCES_SPARE};
use kula_fault::{Mutant, Site, buggify, planted};
use kula_lattice::Chains;
use kula_schema::{Table, TableKind};
use kula_types::{Actor, Dot, Token};

pub(crate) struct Minter {
    actor: Actor,
    /// The last sequence minted. Invariant: no remembered sequence is higher.
    last: u64,
    /// By ring partition: the last sequence minted for it.
    partitions: Vec<u64>,
    keys: Chains,
    snapshots: u64,
}

/// A new mutation id, with links to earlier ones of the same actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Minted {
    pub mid: Dot,
    /// The last sequence before it in the same ring partition.
    pub previous: u64,
    /// Upper bound of the key's previous sequence number. It is higher if the key is not remembered.
    pub key_previous: u64,
}

impl Minter {
    pub fn new(actor: Actor) -> Self {
        Minter { actor, last: 0, partitions: Vec::new(), keys: Chains::new(REMEMBERED_KEYS), snapshots: 0 }
    }

    /// Whether a new actor is needed, because the 40 bits of sequences are nearly used up.
    pub fn is_spent(&self) -> bool {
        self.last >= Dot::SEQ_MAX - SEQUENCES_SPARE
    }

    /// Mints the id of a client's mutation. The token lies in ring partition `partition`, and the ring has `partitions`
    /// of them.
    pub fn mint(&mut self, table: &Table, epoch: u32, token: Token, partition: u32, partitions: u32) -> Minted {
        let before = self.last;
        let mid = self.next(epoch);
        if self.partitions.len() != partitions as usize {
            // The number of ring partitions changed, so each one's last mutation is only known to be at most the last
            // of all.
            self.partitions.clear();
            self.partitions.resize(partitions as usize, before);
        }
        let previous = std::mem::replace(&mut self.partitions[partition as usize], mid.seq());
        let mut key_previous =
            if table.kind == TableKind::Causal { self.keys.link(chain(table, token), mid) } else { before };
        if planted(Mutant::PrevTooLow) {
            return Minted { mid, previous, key_previous: 0 };
        }
        if buggify(Site::MinterForgets) {
            key_previous = mid.seq() - 1;
        }
        assert!(previous < mid.seq() && key_previous < mid.seq(), "chains point back");
        Minted { mid, previous, key_previous }
    }

    /// Mints the id of a repair, which is in no chain: a repair goes only to replicas that lack something, and contains
    /// only mutations that are in a chain already.
    pub fn mint_repair(&mut self) -> (Dot, u64) {
        let before = self.last;
        (self.next(0), before)
    }

    /// The number of a replica's snapshot. The odd factor keeps the numbers of different actors far apart.
    pub fn mint_snapshot(&mut self) -> u64 {
        self.snapshots += 1;
        self.actor.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(self.snapshots)
    }

    fn next(&mut self, epoch: u32) -> Dot {
        self.last += 1;
        // The shell replaces a spent minter long before the last sequence, and a schema's epochs are valid.
        Dot::new(self.actor, epoch, self.last).unwrap_or_else(|error| unreachable!("{error}"))
    }
}

/// Hash of a key's chain. Token and table id are hashes already.
fn chain(table: &Table, token: Token) -> u64 {
    let id = table.identity().0;
    id.as_chunks::<8>().0.iter().fold(token.to_unsigned(), |hash, half| hash.wrapping_add(u64::from_le_bytes(*half)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn bucket() -> Table {
        Table::unnamed(kula_types::TableId([7; 16]), TableKind::Causal)
    }

    proptest! {
        /// The interval of a dot holds no other dot of its key or of its partition, in any order of minting. Some keys
        /// lie in held ranges, and keep their epoch.
        #[test]
        fn intervals_hold_no_other_dot(steps in prop::collection::vec((0i64..8, 0u8..8), 1..100)) {
            let mut minter = Minter::new(Actor(1));
            let (mut of_key, mut of_partition) = (BTreeMap::<i64, u64>::new(), BTreeMap::<u32, u64>::new());
            let mut partitions = 4u32;
            for (step, (key, action)) in (0..).zip(steps) {
                match action {
                    0 => drop(minter.mint_repair()),
                    1 => {
                        // Doubling Q renames the partitions.
                        partitions = if partitions == 4 { 8 } else { 4 };
                        of_partition.clear();
                    }
                    _ => {
                        let token = Token(key);
                        let partition = u32::try_from(key.unsigned_abs()).unwrap() % partitions;
                        let minted = minter.mint(&bucket(), if key < 3 { step / 40 * 8 } else { step / 5 }, token, partition, partitions);
                        let seq = minted.mid.seq();
                        prop_assert!(of_key.insert(key, seq).unwrap_or(0) <= minted.key_previous);
                        prop_assert!(of_partition.insert(partition, seq).unwrap_or(0) <= minted.previous);
                        prop_assert!(minted.key_previous < seq && minted.previous < seq);
                    }
                }
            }
        }
    }

    #[test]
    fn a_key_of_a_held_range_keeps_one_chain_while_the_others_change_their_epoch() {
        let (mut minter, table, mut last, mut breaks) = (Minter::new(Actor(1)), bucket(), 0, 0);
        for epoch in 1..20 {
            let held = minter.mint(&table, 1, Token(0), 0, 2);
            breaks += usize::from(held.key_previous != std::mem::replace(&mut last, held.mid.seq()));
            (1..2_000).for_each(|token| _ = minter.mint(&table, epoch, Token(token), 1, 2));
        }
        assert!(breaks <= 1, "{breaks}");
    }

    #[test]
    fn each_of_many_keys_that_are_written_in_turn_has_one_chain() {
        let (mut minter, table, keys) = (Minter::new(Actor(1)), bucket(), 70_000);
        for seq in 1..=2 * keys {
            let minted = minter.mint(&table, 0, Token::from_unsigned(seq % keys), 0, 1);
            assert_eq!(minted.key_previous, seq.saturating_sub(keys));
        }
    }
}
