//! The most frequent keys of a stream, by the algorithm of Misra and Gries. It can only understate a count. Pure.

use crate::limits::{HOT_KEYS_MAX, HOT_SAMPLES_MIN, KEY_BYTES_MAX};
use std::hash::{DefaultHasher, Hasher};

#[derive(Clone, Debug, Default)]
pub struct HotKeys(Vec<HotKey>);

#[derive(Clone, Debug)]
pub struct HotKey {
    /// At most `KEY_BYTES_MAX` of the key's `bytes`.
    pub start: Vec<u8>,
    pub bytes: usize,
    pub requests: u64,
    samples: u64,
    /// `HotKey::hash_of` the whole key.
    pub hash: u64,
}

impl HotKey {
    pub fn hash_of(key: &[u8]) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        hasher.finish()
    }
}

impl HotKeys {
    pub fn record(&mut self, key: &[u8], mut weight: u64) {
        let hash = HotKey::hash_of(key);
        if let Some(known) = self.0.iter_mut().find(|known| known.hash == hash) {
            (known.requests, known.samples) = (known.requests + weight, known.samples + 1);
            return;
        }
        if self.0.len() >= HOT_KEYS_MAX {
            let least = self.0.iter().map(|known| known.requests).fold(weight, u64::min);
            self.0.iter_mut().for_each(|known| known.requests -= least);
            self.0.retain(|known| known.requests > 0);
            weight -= least;
        }
        if weight > 0 {
            let start = key[..key.len().min(KEY_BYTES_MAX)].to_vec();
            self.0.push(HotKey { start, bytes: key.len(), requests: weight, samples: 1, hash });
        }
    }

    pub fn add(&mut self, other: &HotKeys) {
        for theirs in &other.0 {
            match self.0.iter_mut().find(|own| own.hash == theirs.hash) {
                Some(own) => {
                    (own.requests, own.samples) = (own.requests + theirs.requests, own.samples + theirs.samples)
                }
                None => self.0.push(theirs.clone()),
            }
        }
    }

    /// The keys that were sampled too often for chance.
    pub fn iter(&self) -> impl Iterator<Item = &HotKey> {
        self.0.iter().filter(|key| key.samples >= HOT_SAMPLES_MIN)
    }
}
