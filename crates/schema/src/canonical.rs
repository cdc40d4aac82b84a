//! The canonical bytes from which ids and digests are hashed. Every field is preceded by its length, so different
//! definitions have different bytes. Tests pin some ids, because a change of this encoding would change every table's
//! id, and its data would no longer be found.

use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

pub(crate) struct Canonical(SmallVec<[u8; 128]>);

impl Canonical {
    /// `domain` names the kind of object, so that a keyspace and a table never get the same id.
    pub(crate) fn of(domain: &str) -> Self {
        Canonical(SmallVec::new()).text(domain)
    }

    pub(crate) fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let mut longer = self.number(bytes.len() as u64);
        longer.0.extend_from_slice(bytes);
        longer
    }

    pub(crate) fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    pub(crate) fn hash_128(&self) -> u128 {
        xxh3_128(&self.0)
    }

    pub(crate) fn hash_64(&self) -> u64 {
        xxh3_64(&self.0)
    }
}
