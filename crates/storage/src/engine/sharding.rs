//! The map from tokens to shards. Fixed when the data directory is made.
//!
//! The ring is cut into 2^k equal *stripes*, and each stripe into one *slot* for each shard, as ScyllaDB does. So a node
//! that owns few ring partitions uses all its shards. Directories of earlier releases have 2^k slots, dealt out to the shards.

use crate::limits;
use kula_types::Token;
use std::collections::BTreeSet;

/// The flag in `bits` of a directory with stripes.
const STRIPED: u8 = 0x80;

/// The map from tokens to shards of one data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sharding {
    shards: u16,
    bits: u8,
}

impl Sharding {
    /// `shards` from 1 to `SHARDS_MAX`, `bits` from `striped_bits`, or enough for them and at most 16. None otherwise.
    pub fn new(shards: u16, bits: u8) -> Option<Self> {
        let has_slots = || bits == Sharding::striped_bits(shards) || (bits <= 16 && u32::from(shards) <= 1 << bits);
        ((1..=limits::SHARDS_MAX).contains(&shards) && has_slots()).then_some(Sharding { shards, bits })
    }

    /// The `bits` of a new directory: 256 to 4,096 stripes. Few shards get few, because a scan asks a shard for each slot.
    pub fn striped_bits(shards: u16) -> u8 {
        match shards {
            ..=1 => limits::SHARD_BITS,
            2 => STRIPED | 8,
            3..=4 => STRIPED | 9,
            5..=8 => STRIPED | 10,
            9..=16 => STRIPED | 11,
            17.. => STRIPED | 12,
        }
    }

    /// Whether the directory has stripes. One from before cluster format 4 has none.
    fn is_striped(self) -> bool {
        self.bits & STRIPED != 0
    }

    pub fn shards(self) -> u16 {
        self.shards
    }

    pub fn bits(self) -> u8 {
        self.bits
    }

    pub fn shard_of(self, token: Token) -> u16 {
        let (slot, shards) = (self.slot_of(token), u64::from(self.shards));
        let shard = if self.is_striped() {
            // Each stripe begins with another shard, or partitions narrower than a stripe could all miss the same one.
            let stripe = token.to_unsigned() >> (64 - (self.bits & !STRIPED));
            (slot + (stripe.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40)) % shards
        } else {
            (u64::from(self.mix(slot)) * shards) >> self.bits
        };
        u16::try_from(shard)
            .unwrap_or_else(|_| unreachable!("a mixed slot is below 2^bits, so its shard is below shards"))
    }

    /// The shards that may hold a token of `from..=through`, ascending.
    pub fn shards_of(self, from: Token, through: Token) -> Vec<u16> {
        // So many slots contain a whole stripe.
        let enough = if self.is_striped() { 2 * usize::from(self.shards) } else { usize::MAX };
        let slots = self.slots(from, through).take(enough);
        let shards: BTreeSet<u16> = slots.map(|slot| self.shard_of(self.first_of(slot))).collect();
        shards.into_iter().collect()
    }

    /// The last token of the `slots` slots that begin with the slot of `from`. Each slot is in one shard.
    pub fn end_of(self, from: Token, slots: u64) -> Token {
        let last = self.slot_of(from).saturating_add(slots.max(1) - 1);
        if last < self.slot_count() - 1 { Token(self.first_of(last + 1).0 - 1) } else { Token::MAX }
    }

    fn slots(self, from: Token, through: Token) -> std::ops::RangeInclusive<u64> {
        self.slot_of(from)..=self.slot_of(through)
    }

    fn slot_of(self, token: Token) -> u64 {
        u64::try_from((u128::from(token.to_unsigned()) * u128::from(self.slot_count())) >> 64).unwrap_or(0)
    }

    fn first_of(self, slot: u64) -> Token {
        let first = (u128::from(slot) << 64).div_ceil(self.slot_count().into());
        Token::from_unsigned(u64::try_from(first).unwrap_or(u64::MAX))
    }

    fn slot_count(self) -> u64 {
        if self.is_striped() { u64::from(self.shards) << (self.bits & !STRIPED) } else { 1 << self.bits }
    }

    /// A permutation of the slots, which spreads them evenly over the shards, whichever part of the ring this node
    /// owns.
    fn mix(self, slot: u64) -> u32 {
        let mask = (1u64 << self.bits) - 1;
        let half = u32::from(self.bits).div_ceil(2);
        let mut mixed = slot & mask;
        for odd in [0x9e37_79b1, 0x85eb_ca6b] {
            mixed ^= mixed >> half;
            mixed = mixed.wrapping_mul(odd) & mask;
        }
        mixed ^= mixed >> half;
        u32::try_from(mixed).unwrap_or_else(|_| unreachable!("at most 16 bits"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(bits: u8) -> impl Iterator<Item = Token> {
        (0..1u64 << bits).map(move |slot| Token::from_unsigned(slot << (64 - u32::from(bits))))
    }

    #[test]
    fn slots_spread_evenly_and_stay_put() {
        for shards in 1..=limits::SHARDS_MAX {
            let sharding = Sharding::new(shards, limits::SHARD_BITS).unwrap();
            let mut owned = vec![0u32; usize::from(shards)];
            for token in tokens(limits::SHARD_BITS) {
                owned[usize::from(sharding.shard_of(token))] += 1;
            }
            let (least, most) = (owned.iter().min().unwrap(), owned.iter().max().unwrap());
            assert!(most - least <= 1, "{shards} shards: {owned:?}");
        }
        // A data directory depends on these for ever.
        let sharding = Sharding::new(4, 8).unwrap();
        let first: Vec<u16> = tokens(8).take(16).map(|token| sharding.shard_of(token)).collect();
        assert_eq!(first, [0, 2, 3, 2, 2, 2, 0, 0, 2, 0, 1, 0, 0, 0, 2, 2]);
    }

    #[test]
    fn the_shards_of_a_range_are_those_of_its_tokens() {
        for (shards, bits) in [(1, 0), (1, 8), (4, 8), (64, 8)] {
            let sharding = Sharding::new(shards, bits).unwrap();
            assert_eq!(sharding.end_of(Token::MIN, 1 << bits), Token::MAX);
            assert_eq!(sharding.end_of(Token::MAX, u64::MAX), Token::MAX);
            assert_eq!(sharding.shards_of(Token::MIN, Token::MAX), (0..shards).collect::<Vec<_>>());
            let mut from = Token::MIN;
            loop {
                // One slot: one shard, and the next slot begins right behind it.
                let end = sharding.end_of(from, 1);
                assert_eq!(sharding.shards_of(from, end), [sharding.shard_of(from)]);
                assert_eq!(sharding.shard_of(from), sharding.shard_of(end));
                if end == Token::MAX {
                    break;
                }
                from = Token(end.0 + 1);
                let two: BTreeSet<u16> = [end, from].map(|token| sharding.shard_of(token)).into();
                assert_eq!(sharding.shards_of(end, from), two.into_iter().collect::<Vec<_>>());
            }
        }
    }

    fn striped(shards: u16) -> Sharding {
        Sharding::new(shards, Sharding::striped_bits(shards)).unwrap()
    }

    #[test]
    fn stripes_stay_put() {
        let of = |shards| {
            [1u64, 1 << 55, 1 << 56, 3 << 60, u64::MAX].map(|it| striped(shards).shard_of(Token::from_unsigned(it)))
        };
        insta::assert_snapshot!(format!("{:?}", [2, 3, 8, 16, 48, 64].map(of)));
    }

    #[test]
    fn each_slot_of_a_stripe_is_in_one_shard_and_each_stripe_in_all() {
        for shards in [2, 3, 7, 48] {
            let sharding = striped(shards);
            assert_eq!(sharding.shards_of(Token::MIN, Token::MAX), (0..shards).collect::<Vec<_>>());
            assert_eq!(sharding.end_of(Token::MIN, u64::MAX), Token::MAX);
            let mut from = Token::MIN;
            for _ in 0..20 {
                let mut seen = BTreeSet::new();
                for _ in 0..shards {
                    let end = sharding.end_of(from, 1);
                    assert_eq!(sharding.shards_of(from, end), [sharding.shard_of(end)]);
                    seen.insert(sharding.shard_of(from));
                    from = Token(end.0 + 1);
                }
                assert_eq!(seen.len(), usize::from(shards));
            }
        }
    }

    #[test]
    fn every_second_slot_still_uses_every_shard() {
        let sharding = Sharding::new(2, 8).unwrap();
        let owned = tokens(8).step_by(2).filter(|token| sharding.shard_of(*token) == 0).count();
        assert!((48..=80).contains(&owned), "{owned} of 128");
    }
}
