//! The minter gives mutations their ids: dots of one actor, each with the sequence of the one before it
//! (`docs/mechanism/cell.md`).
//!
//! A dot claims that its actor minted no other dot of the same key in the interval (prev, seq]. A remembered `prev` may
//! therefore be too high, never too low. So a table of fixed size without keys is enough: a slot holds the last
//! sequence minted for *any* key that hashes to it, and a collision only shortens an interval. 0 stands for no earlier
//! dot.

use crate::limits::{REMEMBERED_KEYS, SEQUENCES_SPARE};
use kula_fault::{Mutant, Site, buggify, planted};
use kula_types::{Actor, Dot, TableId, Token};

pub(crate) struct Minter {
    actor: Actor,
    /// The last sequence minted. Invariant: no remembered sequence is higher.
    last: u64,
    /// By ring partition: the last sequence minted for it.
    partitions: Vec<u64>,
    /// By slot: the last sequence minted for any of its keys. Allocated at the first mint.
    keys: Vec<u64>,
}

/// A new mutation id, with links to earlier ones of the same actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Minted {
    pub mid: Dot,
    /// The last sequence before it in the same ring partition.
    pub previous: u64,
    /// Upper bound of the key's previous sequence number. It is higher if another key shares the slot.
    pub key_previous: u64,
}

impl Minted {
    /// Moves this id into an epoch of its table's seal.
    pub fn in_epoch(self, epoch: u32) -> Minted {
        let mid = Dot::new(self.mid.actor(), epoch, self.mid.seq());
        Minted { mid: mid.unwrap_or_else(|error| unreachable!("a schema's epochs are valid: {error}")), ..self }
    }
}

impl Minter {
    pub fn new(actor: Actor) -> Self {
        Minter { actor, last: 0, partitions: Vec::new(), keys: Vec::new() }
    }

    /// Whether a new actor is needed, because the 40 bits of sequences are nearly used up.
    pub fn is_spent(&self) -> bool {
        self.last >= Dot::SEQ_MAX - SEQUENCES_SPARE
    }

    /// Mints the id of a client's mutation. The token lies in ring partition `partition`, and the ring has `partitions`
    /// of them.
    pub fn mint(&mut self, table: TableId, token: Token, partition: u32, partitions: u32) -> Minted {
        let before = self.last;
        let mid = self.next();
        if self.partitions.len() != partitions as usize {
            // The number of ring partitions changed, so each one's last mutation is only known to be at most the last
            // of all.
            self.partitions.clear();
            self.partitions.resize(partitions as usize, before);
        }
        if self.keys.is_empty() {
            self.keys.resize(REMEMBERED_KEYS, 0);
        }
        let previous = std::mem::replace(&mut self.partitions[partition as usize], mid.seq());
        let mut key_previous = std::mem::replace(&mut self.keys[slot(table, token)], mid.seq());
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
        (self.next(), before)
    }

    fn next(&mut self) -> Dot {
        self.last += 1;
        // The shell replaces a spent minter long before the last sequence.
        Dot::new(self.actor, 0, self.last).unwrap_or_else(|error| unreachable!("{error}"))
    }
}

/// Slot of a key. Token and table id are hashes already.
fn slot(table: TableId, token: Token) -> usize {
    let table = u128::from_le_bytes(table.0);
    let mixed = (u128::from(token.to_unsigned()) ^ (table >> 64)) % REMEMBERED_KEYS as u128;
    usize::try_from(mixed).unwrap_or_else(|_| unreachable!("below the number of slots"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const TABLE: TableId = TableId([7; 16]);

    proptest! {
        /// The interval of a dot holds no other dot of its key or of its partition, in any order of minting.
        #[test]
        fn intervals_hold_no_other_dot(steps in prop::collection::vec((0i64..8, 0u8..8), 1..100)) {
            let mut minter = Minter::new(Actor(1));
            let (mut of_key, mut of_partition) = (BTreeMap::<i64, u64>::new(), BTreeMap::<u32, u64>::new());
            let mut partitions = 4u32;
            for (key, action) in steps {
                match action {
                    0 => drop(minter.mint_repair()),
                    1 => {
                        // Doubling Q renames the partitions.
                        partitions = if partitions == 4 { 8 } else { 4 };
                        of_partition.clear();
                    }
                    _ => {
                        // Keys 0 and 4 share a slot.
                        let token = Token::from_unsigned((key.unsigned_abs() % 4) + (key.unsigned_abs() / 4) * REMEMBERED_KEYS as u64);
                        let partition = u32::try_from(key.unsigned_abs()).unwrap() % partitions;
                        let minted = minter.mint(TABLE, token, partition, partitions);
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
    fn a_key_written_alone_has_one_chain() {
        let mut minter = Minter::new(Actor(1));
        let mut mint = |token| minter.mint(TABLE, Token(token), 0, 1);
        assert_eq!(
            (mint(5).key_previous, mint(9).key_previous, mint(5).key_previous, mint(9).key_previous),
            (0, 0, 1, 2)
        );
    }
}
