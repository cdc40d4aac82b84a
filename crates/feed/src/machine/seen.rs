//! The writes that a feed has sent lately. Each replica logs a write, and only its first copy is worth an event.
//!
//! A copy is known by its bytes, by the id that a restore has given it, or by its rows and tombstones. The last is needed because a
//! repair brings a late replica the same data in another mutation.

use super::{deleted_ranges::DeletedRanges, targets::spans};
use crate::{Form, limits};
use kula_lattice::{Mutation, Partition, RangeFloors, RestoredId, Row, Slice, codec::encode_row};
use kula_schema::Table;
use kula_types::{ClusteringKey, Key, Map, PartitionKey, Token};
use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};
use xxhash_rust::xxh3::xxh3_128;

/// The highest two bits of a hash tell what it stands for. Both are 0 for a whole write.
const OF_PART: u128 = 1 << 126;
const OF_RESTORED: u128 = 1 << 127;
/// A feed remembers one part and one restored group for this many writes.
const WRITES_FOR_ONE: usize = 4;
/// Memory for range tombstones, for each remembered write. With a full share that is about 4,000 ranges.
const RANGE_BYTES_FOR_A_WRITE: usize = 10;

#[derive(Default)]
pub struct Seen {
    writes: Generations<u128, ()>,
    parts: Generations<u128, ()>,
    /// A bit for each mutation of a restored group.
    restored: Generations<u64, u128>,
    ranges: DeletedRanges,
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
    pub fn sift(&self, table: &Table, form: Form, write: &mut Mutation, hashes: &mut BTreeSet<u128>) {
        if RestoredId::of(write).is_some_and(|whole| self.contains(hash_of_restored(whole))) {
            write.delta = Partition::default();
        }
        // A restore can bring back a row whose first write and delete a late feed has just sent. Only a read tells.
        let needs_read = form == Form::Rows && RestoredId::of(write).is_some();
        let (mut name, delta) = (Name::of_partition(table, &write.key, write.token), &mut write.delta);
        for (span, floor) in spans(&std::mem::take(&mut delta.ranges)) {
            let unshown = self.ranges.unshown(name.partition(), &span, floor);
            // The form `writes` shows a delete with the bounds that it was given.
            for span in if form == Form::Writes && !unshown.is_empty() { vec![span] } else { unshown } {
                let Slice { from, to } = span.slice();
                delta.ranges.cover(from, to, floor);
            }
        }
        let floor_was_read = delta.floor.is_some_and(|floor| self.contains(name.hash_of(Piece::ReadFloor(floor))));
        let mut is_new = |piece: Piece<'_>, needs_read: bool| {
            let hash = name.hash_of(piece);
            let is_new = needs_read || !self.contains(hash);
            hashes.extend(is_new.then_some(hash));
            is_new
        };
        delta.floor.take_if(|floor| !is_new(Piece::Floor(*floor), needs_read && !floor_was_read));
        delta.statics.take_if(|row| !is_new(Piece::Row(None, row), needs_read));
        delta.rows.retain(|clustering, row| is_new(Piece::Row(Some(clustering), row), needs_read));
    }

    /// Notes tombstones that events have shown, whichever write brings them later. `floor` is the partition's tombstone
    /// as a replacement of all its rows has read it.
    pub fn note_tombstones(
        &mut self,
        table: &Table,
        key: &PartitionKey,
        token: Token,
        floor: Option<Key>,
        ranges: &RangeFloors,
    ) {
        let name = || Name::of_partition(table, key, token);
        if let Some(floor) = floor {
            self.insert(name().hash_of(Piece::ReadFloor(floor)));
        }
        if !ranges.is_empty() {
            self.ranges.add(name().partition(), ranges);
        }
    }

    /// Makes generations of `count` writes, and frees the memory of much larger ones.
    pub fn keep_to(&mut self, count: usize) {
        self.writes.keep_to(count);
        self.parts.keep_to(count.div_ceil(WRITES_FOR_ONE));
        self.restored.keep_to(count.div_ceil(WRITES_FOR_ONE));
        if self.ranges.heap_bytes() > count * RANGE_BYTES_FOR_A_WRITE {
            self.ranges = DeletedRanges::default();
        }
    }

    pub fn heap_bytes(&self) -> usize {
        self.writes.heap_bytes() + self.parts.heap_bytes() + self.restored.heap_bytes() + self.ranges.heap_bytes()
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
#[derive(Clone, Copy)]
enum Piece<'a> {
    Floor(Key),
    /// A partition's tombstone that a read has found.
    ReadFloor(Key),
    /// The static row has no clustering key.
    Row(Option<&'a ClusteringKey>, &'a Row),
}

/// The bytes from which the hash of a piece is made.
struct Name {
    bytes: Vec<u8>,
    /// The number of leading bytes that name the partition.
    of_partition: usize,
}

impl Name {
    /// After a purge or a restore the same piece can be news again, so both change the name.
    fn of_partition(table: &Table, key: &PartitionKey, token: Token) -> Name {
        let mut name = Name { bytes: Vec::with_capacity(256), of_partition: 0 };
        let restored = table.restores().map(|(_, restore)| restore.began.micros()).max();
        (table.id.0, key.as_bytes(), table.purged_at(token), restored).hash(&mut name);
        Name { of_partition: name.bytes.len(), ..name }
    }

    fn partition(&self) -> u128 {
        xxh3_128(&self.bytes[..self.of_partition])
    }

    fn hash_of(&mut self, piece: Piece<'_>) -> u128 {
        self.bytes.truncate(self.of_partition);
        match piece {
            Piece::Floor(floor) => (0_u8, floor).hash(self),
            Piece::ReadFloor(floor) => (1_u8, floor).hash(self),
            Piece::Row(clustering, row) => {
                (2_u8, clustering).hash(self);
                encode_row(row, &mut self.bytes);
            }
        }
        OF_PART | xxh3_128(&self.bytes) >> 2
    }
}

impl Hasher for Name {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.bytes)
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
    use kula_schema::TableKind;
    use kula_types::{DecoratedKey, TableId, Timestamp};
    use std::ops::Bound;

    fn table() -> Table {
        Table::unnamed(TableId([1; 16]), TableKind::Lww)
    }

    fn key() -> PartitionKey {
        PartitionKey::copy_from(b"k")
    }

    /// Sends a restored piece, and returns its news.
    fn restore(seen: &mut Seen, form: Form, piece: &Partition) -> Partition {
        let (mut group, mut hashes) = (RestoredGroup::default(), BTreeSet::new());
        group.add(table().id, DecoratedKey::new(Token(0), key()), piece.clone());
        let mut write = Mutation::decode(&group.finish(1).next().unwrap()).unwrap();
        seen.sift(&table(), form, &mut write, &mut hashes);
        hashes.into_iter().for_each(|hash| seen.insert(hash));
        write.delta
    }

    #[test]
    fn a_restored_range_tombstone_is_news_only_where_it_was_not_shown_lately() {
        let deleted = |from: u8, to: u8| {
            let [from, to] = [from, to].map(|byte| ClusteringKey::copy_from(&[byte]));
            let ranges = RangeFloors::one(Bound::Included(from), Bound::Excluded(to), Key::delete_at(Timestamp::MAX));
            Partition { ranges, ..Partition::default() }
        };
        for (form, news) in [(Form::Rows, deleted(5, 9)), (Form::Writes, deleted(2, 9))] {
            let mut seen = Seen::default();
            seen.note_tombstones(&table(), &key(), Token(0), None, &deleted(1, 5).ranges);
            assert!(restore(&mut seen, form, &deleted(2, 5)).is_empty());
            assert_eq!(restore(&mut seen, form, &deleted(2, 9)), news);
            seen.keep_to(1);
            assert_eq!(restore(&mut seen, form, &deleted(2, 5)), deleted(2, 5));
        }
    }

    #[test]
    fn a_restored_tombstone_of_a_partition_replaces_its_rows_until_a_read_has_found_it() {
        let piece = Partition { floor: Some(Key::delete_at(Timestamp::MAX)), ..Partition::default() };
        let mut seen = Seen::default();
        let is_copy = [Form::Writes, Form::Writes, Form::Rows].map(|form| restore(&mut seen, form, &piece).is_empty());
        assert_eq!(is_copy, [false, true, false]);
        seen.note_tombstones(&table(), &key(), Token(0), piece.floor, &piece.ranges);
        assert!(restore(&mut seen, Form::Rows, &piece).is_empty());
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
