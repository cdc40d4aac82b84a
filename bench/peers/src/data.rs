//! Keys and values, the same for every engine.

#[path = "../../../crates/kula/src/commands/bench/generator/zipf.rs"]
mod zipf;

pub use zipf::Zipf;

use kula_clock::Random;
use std::fmt::Write;

pub type Key = [u8; 16];

/// Different values. They repeat further apart than any engine's block, so that none compresses better for it.
const VALUES: usize = 4_096;
const WORDS: [&str; 16] = [
    "alpha", "river", "order", "paid", "shipped", "north", "copper", "garden", "market", "signal", "candle", "forest",
    "silver", "engine", "harbor", "lantern",
];

/// Records by number.
pub struct Records {
    pub count: u64,
    pub value_bytes: usize,
    values: Vec<Vec<u8>>,
}

impl Records {
    pub fn new(count: u64, value_bytes: usize) -> Records {
        let mut random = Random::new(42);
        let values = (0..VALUES).map(|_| value(&mut random, value_bytes)).collect();
        Records { count, value_bytes, values }
    }

    /// Numbers in ascending order have keys in random order, and a number from `count` on has a key that was not loaded.
    pub fn key(number: u64) -> Key {
        let mixed = Random::new(number).next();
        let mut key = [0; 16];
        key[..8].copy_from_slice(&mixed.to_be_bytes());
        key[8..].copy_from_slice(&number.to_be_bytes());
        key
    }

    pub fn value(&self, number: u64) -> &[u8] {
        let place = usize::try_from(number % VALUES as u64).unwrap_or_default();
        &self.values[place]
    }

    pub fn any(&self, random: &mut Random) -> u64 {
        random.next() % self.count
    }
}

/// Text like that of a JSON document: words, numbers and hexadecimal digits.
fn value(random: &mut Random, bytes: usize) -> Vec<u8> {
    let mut text = format!("{{\"id\":\"{:016x}\",\"note\":\"", random.next());
    while text.len() < bytes {
        // Writing to a string cannot fail.
        let written = match random.below(8) {
            0 => write!(text, "{:08x} ", random.next() >> 32),
            1 => write!(text, "{} ", random.below(100_000)),
            _ => write!(text, "{} ", WORDS[random.below(WORDS.len())]),
        };
        debug_assert!(written.is_ok());
    }
    text.truncate(bytes);
    text.into_bytes()
}
