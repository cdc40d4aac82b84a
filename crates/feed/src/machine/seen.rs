//! The writes that a feed has sent lately. Each replica logs a write, and only its first copy is worth an event.

use crate::limits;
use kula_types::Set;

/// Hashes of mutations in two generations, so that the older can be forgotten at once.
#[derive(Default)]
pub struct Seen {
    newer: Set<u128>,
    older: Set<u128>,
}

impl Seen {
    /// Repairs may share an id, so the bytes identify a write.
    pub fn hash(mutation: &[u8]) -> u128 {
        xxhash_rust::xxh3::xxh3_128(mutation)
    }

    pub fn contains(&self, hash: u128) -> bool {
        self.newer.contains(&hash) || self.older.contains(&hash)
    }

    pub fn insert(&mut self, hash: u128) {
        if self.newer.len() >= limits::SEEN_MAX {
            self.forget_older();
        }
        self.newer.insert(hash);
    }

    /// Makes generations of `count` writes, and frees the memory of much larger ones.
    pub fn keep_to(&mut self, count: usize) {
        if self.newer.len() >= count {
            self.forget_older();
        }
        if self.newer.capacity() > 4 * count {
            self.newer.shrink_to(count);
        }
        if self.older.len() > 4 * count {
            self.older = Set::default();
        }
    }

    pub fn heap_bytes(&self) -> usize {
        // A hash table has a byte of control for each slot, and keeps an eighth of them empty.
        (self.newer.capacity() + self.older.capacity()) * (size_of::<u128>() + 1) * 8 / 7
    }

    /// Forgets the older generation, and begins a new one.
    pub fn forget_older(&mut self) {
        std::mem::swap(&mut self.newer, &mut self.older);
        self.newer.clear();
    }
}
