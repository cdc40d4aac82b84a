//! An actor's memory of the last dot that it minted for each key, which gives the next dot its `prev` (ADR 0047).
//!
//! A `prev` may be too high but never too low, so forgetting is safe: it only begins a new interval in the key's `seen`.
//! The chains that were idle longest go first, so no key is another's victim.

use kula_types::{Dot, Map};

/// Parts of the memory. Each grows and forgets by itself, so no mint moves more than a few thousand chains.
const PARTS: usize = 256;

pub struct Chains {
    /// Empty until the first dot.
    parts: Vec<Part>,
    chains_max: usize,
}

#[derive(Default)]
struct Part {
    chains: Map<u64, Last>,
    /// Invariant: no chain that is missing from `chains` has a higher sequence.
    forgotten_through: u64,
    /// The highest epoch of a dot so far.
    epoch: u32,
}

/// The epoch and the sequence of a dot in one word, which saves a third of the memory.
#[derive(Clone, Copy)]
struct Last(u64);

impl Last {
    const SEQ_BITS: u32 = Dot::SEQ_MAX.count_ones();

    fn of(dot: Dot) -> Last {
        Last(u64::from(dot.epoch()) << Self::SEQ_BITS | dot.seq())
    }

    fn seq(self) -> u64 {
        self.0 & Dot::SEQ_MAX
    }

    fn is_in(self, epoch: u32) -> bool {
        self.0 >> Self::SEQ_BITS == u64::from(epoch)
    }
}

impl Chains {
    /// A full memory takes 20 bytes for each chain if `chains_max` is 7/8 of a power of two.
    pub const fn new(chains_max: usize) -> Chains {
        Chains { parts: Vec::new(), chains_max }
    }

    /// Appends the actor's latest dot to the chain with this hash, and returns the dot's `prev`.
    pub fn link(&mut self, chain: u64, dot: Dot) -> u64 {
        self.parts.resize_with(PARTS, Part::default);
        // The keys of one actor may have their low or their high bits in common.
        let [index, ..] = chain.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let part = &mut self.parts[usize::from(index)];
        if dot.epoch() > part.epoch {
            // Intervals end with their epoch anyway. Tables that are in no round keep their chains.
            let ended = std::mem::replace(&mut part.epoch, dot.epoch());
            part.forget(|last| last.is_in(ended));
        }
        let prev = part.chains.insert(chain, Last::of(dot)).map_or(part.forgotten_through, Last::seq);
        if part.chains.len() >= self.chains_max / PARTS {
            part.forget_idler_half();
        }
        // One dot may be in many chains, of which some were forgotten just now.
        prev.min(dot.seq() - 1)
    }
}

impl Part {
    fn forget_idler_half(&mut self) {
        let mut sequences: Vec<u64> = self.chains.values().map(|last| last.seq()).collect();
        let median = *sequences.select_nth_unstable((self.chains.len() - 1) / 2).1;
        self.forget(|last| last.seq() <= median);
    }

    fn forget(&mut self, is_forgotten: impl Fn(Last) -> bool) {
        for (chain, last) in std::mem::take(&mut self.chains) {
            if is_forgotten(last) {
                self.forgotten_through = self.forgotten_through.max(last.seq());
            } else {
                self.chains.insert(chain, last);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::Actor;
    use proptest::prelude::*;

    fn dot(epoch: u32, seq: u64) -> Dot {
        Dot::new(Actor(1), epoch, seq).unwrap()
    }

    fn count(chains: &Chains) -> usize {
        chains.parts.iter().map(|part| part.chains.len()).sum()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn an_interval_holds_no_other_dot_of_its_chain_whatever_was_forgotten(
            steps in prop::collection::vec((0..1_000u64, 0..3u32), 4_000),
        ) {
            let (mut chains, mut exact) = (Chains::new(3 * PARTS), Map::default());
            for (seq, (chain, epoch)) in (1..).zip(steps) {
                let prev = chains.link(chain, dot(epoch, seq));
                prop_assert!((exact.insert(chain, seq).unwrap_or(0)..seq).contains(&prev));
            }
        }
    }

    #[test]
    fn a_busy_chain_stays_whole_among_more_keys_than_the_memory_holds() {
        let (mut chains, mut last) = (Chains::new(16 * PARTS), 0);
        for seq in 1..50_000 {
            if seq % 100 == 0 {
                assert_eq!(chains.link(0, dot(0, seq)), std::mem::replace(&mut last, seq));
            } else {
                chains.link(seq, dot(0, seq));
            }
        }
        assert!(count(&chains) <= 16 * PARTS);
    }

    #[test]
    fn a_round_frees_the_chains_of_the_one_before() {
        let mut chains = Chains::new(1 << 20);
        for number in 1..20_000u32 {
            chains.link(number.into(), dot(number / 2_000, number.into()));
        }
        assert_eq!(count(&chains), 2_000);
    }
}
