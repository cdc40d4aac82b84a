//! `trait Entropy`: the only source of random numbers. `SystemEntropy` uses the operating system's generator;
//! `SeededEntropy` repeats the numbers of a seed.

use crate::Random;
use std::sync::{Mutex, PoisonError};

/// A source of random numbers for ids, secrets and jitter.
pub trait Entropy: Send + Sync + 'static {
    /// Fills all of `bytes`. After an error they must not be used.
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError>;

    fn draw(&self) -> Result<u64, EntropyError> {
        let mut bytes = [0; 8];
        self.fill(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// A number from 0 to below 1, for jitter. 0.5 if there is no randomness.
    #[allow(clippy::cast_precision_loss, reason = "53 bits are what a f64 holds")]
    fn roll(&self) -> f64 {
        self.draw().map_or(0.5, |drawn| (drawn >> 11) as f64 / (1u64 << 53) as f64)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the operating system gives no random numbers")]
pub struct EntropyError;

/// The operating system's random numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        getrandom::fill(bytes).map_err(|_| EntropyError)
    }
}

/// Random numbers from a seed, for simulations and tests. They can be guessed.
pub struct SeededEntropy {
    random: Mutex<Random>,
}

impl SeededEntropy {
    pub fn new(seed: u64) -> Self {
        SeededEntropy { random: Mutex::new(Random::new(seed)) }
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        let mut random = self.random.lock().unwrap_or_else(PoisonError::into_inner);
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&random.next().to_le_bytes()[..part.len()]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_makes_the_same_throws_and_fills_every_length() {
        let (one, other) = (SeededEntropy::new(7), SeededEntropy::new(7));
        let drawn: Vec<u64> = (0..100).map(|_| one.draw().unwrap()).collect();
        assert_eq!(drawn, (0..100).map(|_| other.draw().unwrap()).collect::<Vec<_>>());
        assert_eq!(drawn.iter().collect::<std::collections::BTreeSet<_>>().len(), 100);
        let mut bytes = [0; 13];
        one.fill(&mut bytes).unwrap();
        assert_ne!(bytes[8..], [0; 5]);
    }

    #[test]
    fn a_throw_lies_between_0_and_1_and_the_system_never_draws_twice() {
        let seeded = SeededEntropy::new(1);
        let mean =
            (0..1_000).map(|_| seeded.roll()).inspect(|roll| assert!((0.0..1.0).contains(roll))).sum::<f64>() / 1_000.0;
        assert!((0.45..0.55).contains(&mean), "{mean}");
        assert_ne!(SystemEntropy.draw(), SystemEntropy.draw());
    }
}
