//! Sets of rows as fingerprints, by which a filter narrows a search for vectors (`docs/mechanism/indexes.md`).
//!
//! A fingerprint has the upper half of a row's token and a hash of its clustering key, so every replica computes the same one,
//! and fingerprints sort by token. Rows that share one only make a set larger than it must be.

use crate::limits::FINGERPRINTS_MAX;
use kula_types::{DecoratedKey, PartitionKey, Token};
use std::{
    fmt,
    ops::RangeInclusive,
    sync::{Arc, OnceLock},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The bits with the hash. Zeros there stand for all rows of the partition.
const OF_ROW: u64 = 0xffff_ffff;

/// The fingerprint of a row, or with None that of its whole partition.
#[inline]
pub fn fingerprint(token: Token, row: Option<&[u8]>) -> u64 {
    let token = (token.0 ^ i64::MIN).cast_unsigned();
    token & !OF_ROW | row.map_or(0, |row| (xxh3_64_with_seed(row, token) & OF_ROW).max(1))
}

/// Whether a fingerprint stands for the rows of another.
fn covers(one: u64, other: u64) -> bool {
    one == other || one == other & !OF_ROW
}

fn normalize(prints: &mut Vec<u64>) {
    // The stable sort merges the ascending runs that SSTables and replicas give.
    prints.sort();
    prints.dedup_by(|next, kept| covers(*kept, *next));
}

fn decoded(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes))
}

/// A set of rows. Its copies share their memory.
#[derive(Clone)]
pub struct RowSet(Arc<Shared>);

struct Shared {
    /// Invariant: ascending, and none covers another.
    prints: Vec<u64>,
    has_partitions: bool,
    /// A Bloom filter, which spares most rows outside the set a bisection.
    bloom: OnceLock<Vec<u64>>,
}

/// The word and the bits of a fingerprint in a Bloom filter whose length is a power of two.
#[inline]
fn bloom_place(print: u64, words: usize) -> (usize, u64) {
    let hash = (print ^ print >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((hash >> 32) as usize & (words - 1), 1 << (hash >> 58) | 1 << (hash >> 52 & 63))
}

impl FromIterator<u64> for RowSet {
    fn from_iter<I: IntoIterator<Item = u64>>(prints: I) -> RowSet {
        let mut prints = Vec::from_iter(prints);
        normalize(&mut prints);
        let has_partitions = prints.iter().any(|print| print & OF_ROW == 0);
        RowSet(Arc::new(Shared { prints, has_partitions, bloom: OnceLock::new() }))
    }
}

impl RowSet {
    pub fn from_bytes(bytes: &[u8]) -> RowSet {
        decoded(bytes).collect()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        Vec::from_iter(self.0.prints.iter().map(|print| print.to_le_bytes())).into_flattened()
    }

    pub fn heap_bytes(&self) -> usize {
        size_of_val(&self.0.prints[..])
    }

    /// Whether the set is known to have at most so many rows. A whole partition may have any number.
    pub fn has_at_most(&self, rows: usize) -> bool {
        !self.0.has_partitions && self.0.prints.len() <= rows
    }

    #[inline]
    pub fn contains(&self, print: u64) -> bool {
        let Shared { prints, has_partitions, bloom } = &*self.0;
        let bloom = bloom.get_or_init(|| {
            let words = (prints.len() / 4).max(256).next_power_of_two();
            let mut bloom = vec![0; words];
            prints.iter().map(|print| bloom_place(*print, words)).for_each(|(word, bits)| bloom[word] |= bits);
            bloom
        });
        let has = |print: u64| {
            let (word, bits) = bloom_place(print, bloom.len());
            bloom[word] & bits == bits && prints.binary_search(&print).is_ok()
        };
        has(print) || (*has_partitions && has(print & !OF_ROW))
    }

    #[must_use]
    pub fn intersection(&self, other: &RowSet) -> RowSet {
        let (mut left, mut right, mut both) = (&self.0.prints[..], &other.0.prints[..], Vec::new());
        while let (Some(one), Some(other)) = (left.first().copied(), right.first().copied()) {
            let is_common = covers(one.min(other), one.max(other));
            both.extend(is_common.then_some(one.max(other)));
            // A whole partition stays, because it covers the next rows of the other side too.
            if (one < other) == is_common {
                right = &right[1..];
            } else {
                left = &left[1..];
            }
        }
        RowSet::from_iter(both)
    }

    /// The part that has all rows with these tokens.
    #[must_use]
    pub fn within(&self, spans: impl Iterator<Item = RangeInclusive<Token>>) -> RowSet {
        let part = |tokens: RangeInclusive<Token>| {
            let (first, last) = (fingerprint(*tokens.start(), None), fingerprint(*tokens.end(), None) | OF_ROW);
            let rest = &self.0.prints[self.0.prints.partition_point(|print| *print < first)..];
            &rest[..rest.partition_point(|print| *print <= last)]
        };
        spans.flat_map(part).copied().collect()
    }
}

impl PartialEq for RowSet {
    fn eq(&self, other: &RowSet) -> bool {
        self.0.prints == other.0.prints
    }
}

impl Eq for RowSet {}

impl fmt::Debug for RowSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} fingerprints", self.0.prints.len())
    }
}

/// The first fingerprints of a union, and the token up to which they are complete. One rule joins SSTables, shards and replicas.
#[derive(Debug)]
pub struct RowList {
    count_max: usize,
    prints: Vec<u64>,
    /// The greatest fingerprint up to which none is missing; None if some part could not list its rows.
    end: Option<u64>,
}

impl RowList {
    pub fn new(count_max: usize) -> RowList {
        RowList { count_max: count_max.clamp(1, FINGERPRINTS_MAX), prints: Vec::new(), end: Some(u64::MAX) }
    }

    pub fn heap_bytes(&self) -> usize {
        size_of_val(&self.prints[..])
    }

    /// Adds a row. False if the list ends before its token.
    #[inline]
    pub fn add(&mut self, print: u64) -> bool {
        if self.prints.len() >= 2 * self.count_max {
            self.cut();
        }
        let is_within = Some(print) <= self.end;
        if is_within {
            self.prints.push(print);
        }
        is_within
    }

    /// Notes a part that cannot list its rows, which makes the list worthless.
    pub fn give_up(&mut self) {
        self.end = None;
    }

    /// Adds a list in the form of `into_key`.
    pub fn add_key(&mut self, key: &DecoratedKey) {
        let mut numbers = decoded(key.key.as_bytes());
        self.end = self.end.min(numbers.next().map(|end| end | OF_ROW));
        self.prints.extend(numbers);
        if self.prints.len() > self.count_max {
            self.cut();
        }
    }

    /// Ends the list with a whole partition. A first partition that has too many rows stands for all of them.
    fn cut(&mut self) {
        normalize(&mut self.prints);
        if let Some(partition) = self.prints.get(self.count_max).map(|print| print & !OF_ROW) {
            if covers(partition, self.prints[0]) {
                self.prints[0] = partition;
                return self.cut();
            }
            self.end = self.end.min(Some(partition - 1));
        }
        self.prints.truncate(self.prints.partition_point(|print| Some(*print) <= self.end));
    }

    /// The list as one candidate under a token of its search: the end and the fingerprints, or a single byte if it is worthless.
    pub fn into_key(mut self, token: Token) -> DecoratedKey {
        self.cut();
        let bytes = |end: u64| Vec::from_iter([end].into_iter().chain(self.prints).map(u64::to_le_bytes));
        DecoratedKey::new(token, PartitionKey(self.end.map(bytes).map_or(vec![0], Vec::into_flattened).into()))
    }

    /// The rows, and the last token that they cover; None if the list is worthless.
    pub fn finish(self) -> Option<(RowSet, Token)> {
        Some((RowSet::from_iter(self.prints), Token(self.end?.cast_signed() ^ i64::MIN)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, option, prelude::*};

    type Row = (i64, Option<u8>);

    fn print((partition, row): Row) -> u64 {
        fingerprint(Token(partition << 61), row.as_ref().map(std::slice::from_ref))
    }

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        vec((-4..4_i64, option::weighted(0.9, 0..6_u8)), 0..30)
    }

    proptest! {
        #[test]
        fn a_union_of_cut_lists_lacks_no_row_up_to_its_end(parts in vec((rows(), 1..20_usize), 1..4), count_max in 1..40_usize) {
            let mut union = RowList::new(count_max);
            for (rows, count_max) in &parts {
                let mut list = RowList::new(*count_max);
                rows.iter().for_each(|row| _ = list.add(print(*row)));
                union.add_key(&list.into_key(Token::MIN));
            }
            let ((set, through), rows) = (union.finish().unwrap(), parts.iter().flat_map(|(rows, _)| rows));
            prop_assert!(set.heap_bytes() <= 8 * count_max);
            prop_assert!(rows.clone().min().is_none_or(|first| Token(first.0 << 61) <= through), "no progress");
            prop_assert!(rows.filter(|row| Token(row.0 << 61) <= through).all(|row| set.contains(print(*row))));
        }

        #[test]
        fn an_intersection_has_exactly_the_rows_of_both_sets(one in rows(), other in rows()) {
            let set = |rows: &[Row]| RowSet::from_iter(rows.iter().copied().map(print));
            let both = RowSet::from_bytes(&set(&one).intersection(&set(&other)).to_bytes());
            let part = both.within([Token(0)..=Token(1 << 61)].into_iter());
            for row in (-4..4).flat_map(|partition| (0..6).map(move |row| (partition, Some(row)))) {
                let is_in_both = [&one, &other].iter().all(|rows| rows.contains(&row) || rows.contains(&(row.0, None)));
                prop_assert_eq!(both.contains(print(row)), is_in_both);
                prop_assert_eq!(part.contains(print(row)), is_in_both && (0..=1).contains(&row.0));
            }
        }
    }

    #[test]
    fn one_part_without_a_list_makes_the_union_worthless() {
        let (mut part, mut union) = (RowList::new(9), RowList::new(9));
        part.give_up();
        [part, RowList::new(9)].into_iter().for_each(|list| union.add_key(&list.into_key(Token::MIN)));
        assert_eq!(union.finish(), None);
    }

    #[test]
    fn the_bytes_of_a_list_are_those_of_format_6() {
        let mut list = RowList::new(2);
        [(-4, Some(b'a')), (0, None), (1, None)].into_iter().for_each(|row| _ = list.add(print(row)));
        let expected = [0x9fff_ffff_ffff_ffff, 0x1e96_4e1f, 1 << 63].map(u64::to_le_bytes);
        assert_eq!(list.into_key(Token::MIN).key.as_bytes(), expected.as_flattened());
    }
}
