//! The keys and values of a load. A request depends on nothing but its number and the seed.

use super::{connection::Request, zipf::Zipf};
use crate::cli::LoadOperation;
use anyhow::ensure;
use bytes::Bytes;
use kula_clock::Random;

/// Values are slices of a text of this length: far more than a block, so that no store compresses one value by another.
const TEXT_BYTES: usize = 1 << 20;
/// Bound of the generator's memory.
pub const VALUE_BYTES_MAX: usize = 8 << 20;

pub struct Requests {
    pub first_key: u64,
    pub keys: u64,
    pub zipf: Option<Zipf>,
    text: Bytes,
    value_bytes: usize,
}

impl Requests {
    /// Uniform keys from 0 on.
    pub fn new(keys: u64, value_bytes: usize) -> anyhow::Result<Self> {
        ensure!(keys > 0, "--keys is at least 1");
        ensure!(value_bytes <= VALUE_BYTES_MAX, "--value-bytes is at most {VALUE_BYTES_MAX}");
        Ok(Requests { first_key: 0, keys, zipf: None, text: value(TEXT_BYTES + value_bytes).into(), value_bytes })
    }

    /// Makes the values of random letters from an alphabet of 16, which LZ4 hardly shortens.
    pub fn use_letters(&mut self) {
        let mut random = Random::new(1);
        self.text = self.text.iter().map(|_| b"abcdefghijklmnop"[random.below(16)]).collect();
    }

    pub fn request(&self, operation: LoadOperation, seed: u64, number: u64) -> Request {
        let mut random = Random::new(Random::new(seed).next() ^ number);
        let key = self.first_key.wrapping_add(match &self.zipf {
            _ if operation == LoadOperation::Load => number,
            Some(zipf) => zipf.pick(&mut random),
            None => random.next() % self.keys,
        });
        if operation == LoadOperation::Scan {
            return Request::Scan { token: random.next().cast_signed() };
        }
        if operation == LoadOperation::Get || (operation == LoadOperation::Mixed && random.percent(50)) {
            return Request::Get { key };
        }
        let start = random.below(TEXT_BYTES);
        let value = self.text.slice(start..start + self.value_bytes);
        match operation {
            LoadOperation::Conditional => Request::Conditional { key, value },
            LoadOperation::Serial => Request::Serial { key },
            _ => Request::Put { key, value },
        }
    }
}

/// A value that compresses as text does: half of it repeats.
pub fn value(bytes: usize) -> Vec<u8> {
    use rand::{RngExt as _, SeedableRng as _};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    (0..bytes).map(|index| if index % 2 == 0 { b'k' } else { random.random_range(b'a'..=b'z') }).collect()
}
