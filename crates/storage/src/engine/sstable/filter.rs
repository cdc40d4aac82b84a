//! The filter tells which partition keys a table certainly does not have.
#![doc = include_str!("../../../../../docs/format/sstable-filter.md")]

use super::{error::DamageKind, limits::FILTER_PART_KEYS};
use bytes::Bytes;
use kula_types::{Cursor, Token};
use xorf::BinaryFuse8;
use xxhash_rust::xxh3::xxh3_64;

const KIND_ALL: u8 = 0;
const KIND_FUSE8: u8 = 1;
/// Length of the longest segment that the builder makes. It also keeps every sum below 2^32.
const SEGMENT_LENGTH_MAX: u32 = 1 << 18;
const FINGERPRINTS_MAX: usize = 16 << 20;

/// The hash of a key, fixed by the format: XXH3, 64 bits, seed 0.
pub(super) fn hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// Collects the keys of one part. `FILTER_PART_KEYS` bounds its memory.
#[derive(Default)]
pub(super) struct FilterBuilder {
    hashes: Vec<u64>,
    last: Option<Token>,
}

impl FilterBuilder {
    /// Adds a key. Returns the part before this key if it has enough keys. A part ends only between two tokens, so all
    /// keys of a token are in one part.
    pub fn add(&mut self, token: Token, key: &[u8]) -> Option<Vec<u8>> {
        let full = self.hashes.len() >= FILTER_PART_KEYS && self.last != Some(token);
        let part = if full { self.finish() } else { None };
        self.hashes.push(hash(key));
        self.last = Some(token);
        part
    }

    /// The last part, if keys are left.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        let last = self.last.take()?;
        self.hashes.sort_unstable();
        self.hashes.dedup();
        let mut out = last.to_ordered_bytes().to_vec();
        // The builder tries several seeds. If none works, the part gets no filter and reports every key as possible.
        match BinaryFuse8::try_from(self.hashes.as_slice()) {
            Ok(filter) => {
                out.push(KIND_FUSE8);
                out.extend_from_slice(&filter.descriptor.seed.to_le_bytes());
                out.extend_from_slice(&filter.descriptor.segment_length.to_le_bytes());
                out.extend_from_slice(&filter.descriptor.segment_count_length.to_le_bytes());
                out.extend_from_slice(&filter.fingerprints);
            }
            Err(_) => out.push(KIND_ALL),
        }
        self.hashes.clear();
        Some(out)
    }
}

/// The parts of a table's filter, in token order.
#[derive(Debug, Default)]
pub(super) struct Filter {
    pub parts: Vec<Part>,
}

#[derive(Debug)]
pub(super) struct Part {
    pub last: Token,
    pub fuse: Option<Fuse>,
}

/// A binary fuse filter with 8-bit fingerprints (Graf & Lemire 2022). It is read without the crate that builds it, so
/// that the format does not depend on that crate's internals.
#[derive(Debug)]
pub(super) struct Fuse {
    pub shape: Shape,
    pub fingerprints: Bytes,
}

/// The numbers that say which fingerprints a key has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    seed: u64,
    segment_length: u32,
    segment_count_length: u32,
}

impl Filter {
    /// Appends the next part.
    pub fn push(&mut self, bytes: &Bytes) -> Result<(), DamageKind> {
        let part = Part::parse(bytes)?;
        if self.parts.last().is_some_and(|before| before.last >= part.last) {
            return Err(DamageKind::Order);
        }
        self.parts.push(part);
        Ok(())
    }

    /// Returns false only if the table does not have the key.
    pub fn may_contain(&self, token: Token, key: &[u8]) -> bool {
        let number = self.parts.partition_point(|part| part.last < token);
        self.parts.get(number).is_some_and(|part| part.fuse.as_ref().is_none_or(|fuse| fuse.may_contain(hash(key))))
    }

    pub fn last(&self) -> Option<Token> {
        self.parts.last().map(|part| part.last)
    }

    /// Bytes held in memory.
    pub fn heap_bytes(&self) -> usize {
        self.parts.iter().filter_map(|part| part.fuse.as_ref()).map(|fuse| fuse.fingerprints.len()).sum()
    }
}

impl Part {
    fn parse(bytes: &Bytes) -> Result<Self, DamageKind> {
        let mut fields = Cursor::new(bytes);
        let last = Token::from_ordered_bytes(fields.array()?);
        let fuse = match fields.u8()? {
            KIND_ALL if fields.is_at_end() => None,
            KIND_ALL => return Err(DamageKind::LeftOver),
            KIND_FUSE8 => {
                let (seed, segment_length, segment_count_length) = (fields.u64()?, fields.u32()?, fields.u32()?);
                let fingerprints = bytes.slice(fields.position()..);
                let fuse = Fuse { shape: Shape { seed, segment_length, segment_count_length }, fingerprints };
                Some(fuse.checked()?)
            }
            _ => return Err(DamageKind::Unsupported),
        };
        Ok(Part { last, fuse })
    }
}

impl Fuse {
    /// Checks that the three positions of any hash are within the fingerprints.
    fn checked(self) -> Result<Self, DamageKind> {
        let (segment, count) = (self.shape.segment_length, self.shape.segment_count_length);
        let sane =
            segment.is_power_of_two() && segment <= SEGMENT_LENGTH_MAX && count > 0 && count.is_multiple_of(segment);
        let fits = self.fingerprints.len() <= FINGERPRINTS_MAX
            && u64::from(count) + 2 * u64::from(segment) == self.fingerprints.len() as u64;
        if sane && fits { Ok(self) } else { Err(DamageKind::Contradiction) }
    }

    fn may_contain(&self, key: u64) -> bool {
        let (fingerprint, [first, second, third]) = self.shape.places(key);
        let at = |index: u64| {
            usize::try_from(index).ok().and_then(|index| self.fingerprints.get(index)).copied().unwrap_or(0)
        };
        fingerprint ^ at(first) ^ at(second) ^ at(third) == 0
    }
}

impl Shape {
    /// The fingerprint of a key's hash, and the three ascending places whose bytes must cancel it.
    #[inline]
    pub fn places(self, key: u64) -> (u8, [u64; 3]) {
        let hash = mix(key.wrapping_add(self.seed));
        let mask = u64::from(self.segment_length) - 1;
        // Below segment_count_length, hence below 2^32.
        let first = u64::try_from((u128::from(hash) * u128::from(self.segment_count_length)) >> 64).unwrap_or(0);
        let second = (first + u64::from(self.segment_length)) ^ ((hash >> 18) & mask);
        let third = (first + 2 * u64::from(self.segment_length)) ^ (hash & mask);
        let [fingerprint, ..] = (hash ^ (hash >> 32)).to_le_bytes();
        (fingerprint, [first, second, third])
    }
}

/// Murmur3's 64-bit finaliser.
fn mix(mut hash: u64) -> u64 {
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn token(number: u64) -> Token {
        Token::from_unsigned(number << 20)
    }

    fn key(number: u64) -> [u8; 8] {
        number.to_be_bytes()
    }

    fn build(count: u64) -> Filter {
        let (mut builder, mut filter) = (FilterBuilder::default(), Filter::default());
        let mut push =
            |part: Option<Vec<u8>>| part.into_iter().for_each(|part| filter.push(&Bytes::from(part)).unwrap());
        (0..count).for_each(|number| push(builder.add(token(number), &key(number))));
        push(builder.finish());
        filter
    }

    #[test]
    fn no_key_is_ever_denied_whatever_their_number() {
        for count in (1..130).chain([1000, 4097]) {
            let filter = build(count);
            assert!((0..count).all(|number| filter.may_contain(token(number), &key(number))), "{count}");
        }
    }

    #[test]
    fn few_strangers_pass() {
        let count = 20_000;
        let filter = build(count);
        assert_eq!(filter.parts.len(), 1);
        // Same tokens, other keys: what gets past the bounds is for the fingerprints to stop.
        let passed = (0..count).filter(|number| filter.may_contain(token(*number), &key(number + (1 << 40)))).count();
        assert!(passed < 120, "{passed} of {count}: 0.6 % is far past the expected 0.4 %");
        assert!(filter.heap_bytes() * 8 < 20_000 * 11, "more than 11 bits a key");
    }

    #[test]
    fn a_part_ends_between_tokens_and_equal_hashes_are_one() {
        let (mut builder, mut filter) = (FilterBuilder::default(), Filter::default());
        let count = FILTER_PART_KEYS as u64 + 10;
        // The last tokens before the limit and a few after it are equal, and a key comes twice.
        let token =
            |number: u64| if number > count - 15 && number < count - 5 { token(count - 15) } else { token(number) };
        let mut parts = Vec::new();
        for number in 0..count {
            parts.extend(builder.add(token(number), &key(number.saturating_sub(1))));
        }
        parts.extend(builder.finish());
        assert_eq!(parts.len(), 2);
        for part in parts {
            filter.push(&Bytes::from(part)).unwrap();
        }
        assert!((0..count).all(|number| filter.may_contain(token(number), &key(number.saturating_sub(1)))));
        assert!(!filter.may_contain(Token::MAX, b"past the last part"));
    }

    proptest! {
        #[test]
        fn any_bytes_do_not_panic(mut bytes in vec(any::<u8>(), 0..80), shape in 0u32..4, probe: u64) {
            if bytes.len() > 25 {
                bytes[8] = 1;
                let length = u32::try_from(bytes.len() - 25).unwrap();
                bytes[17..21].copy_from_slice(&(1u32 << shape).to_le_bytes());
                bytes[21..25].copy_from_slice(&length.saturating_sub(2 << shape).to_le_bytes());
            }
            let mut filter = Filter::default();
            if filter.push(&Bytes::from(bytes)).is_ok() {
                let token = filter.last().unwrap();
                prop_assert!(filter.may_contain(token, &probe.to_le_bytes()) || filter.heap_bytes() > 0);
            }
        }
    }
}
