//! The writes that a feed has sent lately. Each replica logs a write, and only its first copy is worth an event.
//!
//! A copy is known by its bytes, by the id that a restore has given it, or by its rows and tombstones. The last is needed because a
//! repair brings a late replica the same data in another mutation.

use super::targets::{Span, spans};
use crate::limits;
use kula_lattice::{Mutation, Partition, RangeFloors, RestoredId, Row, Slice, codec::encode_row};
use kula_schema::Table;
use kula_types::{ClusteringKey, Key, Map};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::{Mutex, PoisonError},
};
use xxhash_rust::xxh3::xxh3_128;

/// The highest two bits of a hash tell what it stands for. Both are 0 for a whole write.
const OF_PART: u128 = 1 << 126;
const OF_RESTORED: u128 = 1 << 127;
/// A feed remembers one part and one restored group for this many writes.
const WRITES_FOR_ONE: usize = 4;
/// Deleted ranges whose bounds a feed remembers, and the bytes of both bounds.
const RANGES_MAX: usize = 256;
const RANGE_BYTES_MAX: usize = 256;

#[derive(Default)]
pub struct Seen {
    writes: Generations<u128, ()>,
    parts: Generations<u128, ()>,
    /// A bit for each mutation of a restored group.
    restored: Generations<u64, u128>,
    /// An index into `parts`, which `sift` fills before it is known whether a range will be sent.
    ranges: Mutex<DeletedRanges>,
}

/// The end and the hash of deleted ranges, by partition, tombstone and start. A repair has a range only as far as its page reaches.
#[derive(Default)]
struct DeletedRanges(BTreeMap<(u128, Key, ClusteringKey), (Option<ClusteringKey>, u128)>);

impl DeletedRanges {
    /// The hash of a range with the same tombstone that encloses this one.
    fn enclosing(&self, partition: u128, floor: Key, span: &Span) -> Option<u128> {
        let before = (partition, floor, ClusteringKey::default())..=(partition, floor, span.from.clone());
        let reaches = |end: &ClusteringKey| span.to.as_ref().is_some_and(|to| to <= end);
        self.0.range(before).find(|(_, (end, _))| end.as_ref().is_none_or(reaches)).map(|(_, (_, hash))| *hash)
    }

    fn add(&mut self, partition: u128, floor: Key, Span { from, to }: &Span, hash: u128) {
        if self.0.len() >= RANGES_MAX {
            self.0.clear();
        }
        let copy = |key: &ClusteringKey| ClusteringKey::copy_from(key.as_bytes());
        if to.iter().chain([from]).map(|key| key.as_bytes().len()).sum::<usize>() <= RANGE_BYTES_MAX {
            self.0.insert((partition, floor, copy(from)), (to.as_ref().map(copy), hash));
        }
    }
}

/// Two generations, so that the older can be forgotten at once.
#[derive(Default)]
struct Generations<K, V> {
    newer: Map<K, V>,
    older: Map<K, V>,
}

impl Seen {
    /// Repairs may share an id, so the bytes identify all writes but restored ones.
    pub fn hash(mutation: &[u8]) -> u128 {
        match RestoredId::of_encoded(mutation) {
            Some(id) => hash_of_restored(id),
            None => xxh3_128(mutation) >> 2,
        }
    }

    pub fn contains(&self, hash: u128) -> bool {
        match group_and_bit(hash) {
            Some((group, bit)) => self.restored.get(&group).any(|bits| bits & bit != 0),
            None if hash & OF_PART != 0 => self.parts.get(&hash).next().is_some(),
            None => self.writes.get(&hash).next().is_some(),
        }
    }

    pub fn insert(&mut self, hash: u128) {
        match group_and_bit(hash) {
            Some((group, bit)) => *self.restored.entry(group, limits::SEEN_MAX / WRITES_FOR_ONE) |= bit,
            None if hash & OF_PART != 0 => _ = self.parts.entry(hash, limits::SEEN_MAX / WRITES_FOR_ONE),
            None => _ = self.writes.entry(hash, limits::SEEN_MAX),
        }
    }

    /// Removes from a write the rows and tombstones that were sent, and adds the hashes of the others to `hashes`.
    pub fn sift(&self, table: &Table, write: &mut Mutation, hashes: &mut BTreeSet<u128>) {
        if RestoredId::of(write).is_some_and(|whole| self.contains(hash_of_restored(whole))) {
            write.delta = Partition::default();
        }
        // A restore can bring back a row that was sent before its delete. So can an accepted loss, after a purge.
        let (is_restored, mut name) = (RestoredId::of(write).is_some(), Name::default());
        (write.table.0, write.key.as_bytes(), table.purged_at(write.token)).hash(&mut name);
        let (of_partition, partition) = (name.0.len(), xxh3_128(&name.0));
        let mut if_new = |piece: Piece<'_>| {
            name.0.truncate(of_partition);
            match piece {
                Piece::Floor(floor) => (0_u8, floor).hash(&mut name),
                Piece::Range(Slice { from, to }, floor) => (1_u8, from, to, floor).hash(&mut name),
                Piece::Row(clustering, row) => {
                    (2_u8, clustering).hash(&mut name);
                    encode_row(row, &mut name.0);
                }
            }
            let hash = OF_PART | xxh3_128(&name.0) >> 2;
            (is_restored || !self.contains(hash)).then_some(hash).inspect(|hash| _ = hashes.insert(*hash))
        };
        let (delta, mut ranges) = (&mut write.delta, RangeFloors::new());
        delta.floor.take_if(|floor| if_new(Piece::Floor(*floor)).is_none());
        for (span, floor) in spans(&delta.ranges) {
            let (mut known, slice) = (self.ranges.lock().unwrap_or_else(PoisonError::into_inner), span.slice());
            let enclosing = known.enclosing(partition, floor, &span);
            if (is_restored || !enclosing.is_some_and(|hash| self.contains(hash)))
                && let Some(hash) = if_new(Piece::Range(&slice, floor))
            {
                if enclosing.is_none() {
                    known.add(partition, floor, &span, hash);
                }
                ranges.cover(slice.from, slice.to, floor);
            }
        }
        delta.ranges = ranges;
        delta.statics.take_if(|row| if_new(Piece::Row(None, row)).is_none());
        delta.rows.retain(|clustering, row| if_new(Piece::Row(Some(clustering), row)).is_some());
    }

    /// Makes generations of `count` writes, and frees the memory of much larger ones.
    pub fn keep_to(&mut self, count: usize) {
        self.writes.keep_to(count);
        self.parts.keep_to(count.div_ceil(WRITES_FOR_ONE));
        self.restored.keep_to(count.div_ceil(WRITES_FOR_ONE));
    }

    pub fn heap_bytes(&self) -> usize {
        self.writes.heap_bytes() + self.parts.heap_bytes() + self.restored.heap_bytes()
    }

    /// Forgets the older generation of whole writes. Restored ones stay, because the replicas of a restore can be minutes apart.
    /// No replay needs their later copies: a backup has all rows of a finished restore, and is incomplete for the table before.
    pub fn forget_older(&mut self) {
        self.writes.forget_older();
    }
}

fn hash_of_restored(RestoredId { group, index }: RestoredId) -> u128 {
    OF_RESTORED | u128::from(group) << 8 | u128::from(index)
}

fn group_and_bit(hash: u128) -> Option<(u64, u128)> {
    let id = hash.checked_sub(OF_RESTORED)?;
    Some((u64::try_from(id >> 8).ok()?, 1 << (id % 128)))
}

/// A part of a write that another mutation may bring too.
enum Piece<'a> {
    Floor(Key),
    Range(&'a Slice, Key),
    /// The static row has no clustering key.
    Row(Option<&'a ClusteringKey>, &'a Row),
}

/// The bytes from which the hash of a piece is made.
#[derive(Default)]
struct Name(Vec<u8>);

impl Hasher for Name {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.0)
    }
}

impl<K: Hash + Eq, V: Default> Generations<K, V> {
    fn get(&self, key: &K) -> impl Iterator<Item = &V> {
        [&self.newer, &self.older].into_iter().filter_map(move |generation| generation.get(key))
    }

    fn entry(&mut self, key: K, count_max: usize) -> &mut V {
        if self.newer.len() >= count_max {
            self.forget_older();
        }
        self.newer.entry(key).or_default()
    }

    fn keep_to(&mut self, count: usize) {
        if self.newer.len() >= count {
            self.forget_older();
        }
        if self.newer.capacity() > 4 * count {
            self.newer.shrink_to(count);
        }
        if self.older.len() > 4 * count {
            self.older = Map::default();
        }
    }

    fn heap_bytes(&self) -> usize {
        // A hash table has a byte of control for each slot, and keeps an eighth of them empty.
        (self.newer.capacity() + self.older.capacity()) * (size_of::<(K, V)>() + 1) * 8 / 7
    }

    fn forget_older(&mut self) {
        std::mem::swap(&mut self.newer, &mut self.older);
        self.newer.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::RestoredGroup;
    use kula_types::{DecoratedKey, TableId, Token};

    #[test]
    fn a_range_is_known_only_within_one_of_the_same_partition_and_tombstone() {
        let key = |byte: u8| ClusteringKey::copy_from(&[byte]);
        let span = |from, to: Option<u8>| Span { from: key(from), to: to.map(key) };
        let [floor, other] = [kula_types::Timestamp::MIN, kula_types::Timestamp::MAX].map(Key::delete_at);
        let mut known = DeletedRanges::default();
        known.add(1, floor, &span(2, Some(5)), 7);
        known.add(1, floor, &span(8, None), 9);
        let asked =
            [span(2, Some(5)), span(3, Some(4)), span(9, None), span(1, Some(4)), span(3, Some(6)), span(3, None)];
        assert_eq!(asked.map(|it| known.enclosing(1, floor, &it)), [Some(7), Some(7), Some(9), None, None, None]);
        assert_eq!([(2, floor), (1, other)].map(|(key, floor)| known.enclosing(key, floor, &span(9, None))), [None; 2]);
    }

    #[test]
    fn the_copies_of_a_restore_are_known_long_after_those_of_writes_are_forgotten() {
        let group = |attempt| {
            let mut group = RestoredGroup::default();
            for token in 0..128 {
                group.add(TableId([1; 16]), DecoratedKey::before(Token(token)), Partition::default());
            }
            group.finish(attempt).map(|mutation| Seen::hash(&mutation))
        };
        let mut seen = Seen::default();
        seen.insert(Seen::hash(b"write"));
        for hash in (0..20).flat_map(group) {
            assert!(!seen.contains(hash));
            seen.insert(hash);
            seen.keep_to(100);
            seen.forget_older();
        }
        assert!((0..20).flat_map(group).all(|hash| seen.contains(hash)) && !seen.contains(Seen::hash(b"write")));
    }
}
