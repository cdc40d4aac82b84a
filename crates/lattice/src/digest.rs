//! The digest of a partition: XXH3-128 over its normal form (`docs/mechanism/cell.md`), without values' bodies and
//! clocks.
//!
//! The digest is computed without building the normal form: the rules of `compact` are applied on the way, and a
//! property test compares the two. The hashed stream consists of records with a tag and either a fixed length or a
//! length prefix, so different normal forms give different streams. Only the hash leaves the process, and only nodes of
//! the same protocol version compare hashes, so a new version may change the layout.

use crate::{
    Cell, CellId, Dots, Partition, RangeFloors, Row, Slice, SlicePage,
    codec::{RowCursor, ValueRef},
};
use kula_fault::{Mutant, planted};
use kula_types::{ClusteringKey, ColumnId, Key, Timestamp};
use std::{fmt, ops::Bound};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// Equal digests mean equal normal forms, except for a collision of 128-bit hashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub u128);

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Tag of a record in the hashed stream.
#[derive(Clone, Copy)]
enum Tag {
    PartitionFloor = 1,
    Statics,
    RangeStart,
    RangeEnd,
    Row,
    RowFloor,
    Marker,
    Collection,
    Cell,
    Value,
    CellFloor,
    Live,
    Seen,
}

impl Partition {
    /// The digest of `normal(table_floor)`.
    pub fn digest(&self, table_floor: Option<Key>) -> Digest {
        let mut walk = Walk { hash: Hasher::default(), position: Position::Nowhere };
        if self.floor > table_floor {
            walk.floor(Tag::PartitionFloor, self.floor);
        }
        let over_all = self.floor_over_all(table_floor);
        if let Some(statics) = &self.statics {
            walk.position = Position::Statics;
            walk.row(statics, over_all);
        }
        walk.position = Position::Nowhere;
        walk.ranges(&self.ranges, over_all);
        if let Some(rows) = self.unhidden_rows(over_all) {
            rows.cursors().for_each(|(clustering, row)| walk.plain_row(clustering, row));
            return Digest(walk.hash.digest128());
        }
        for (clustering, row) in self.rows.iter() {
            walk.position = Position::Row(clustering.as_bytes());
            walk.row(row, self.floor_over(clustering, over_all));
        }
        Digest(walk.hash.digest128())
    }
}

impl SlicePage {
    /// The digest of the rows and of the slice that they cover. A page that ends earlier says nothing about the rest.
    pub fn digest(&self) -> Digest {
        let mut walk = Walk { hash: Hasher::default(), position: Position::Nowhere };
        walk.bytes(&self.partition.digest(None).0.to_le_bytes());
        for bound in [&self.covers.from, &self.covers.to] {
            let (kind, key) = match bound {
                Bound::Unbounded => (0, &[][..]),
                Bound::Included(key) => (1, key.as_bytes()),
                Bound::Excluded(key) => (2, key.as_bytes()),
            };
            walk.number(kind);
            walk.bytes(key);
        }
        Digest(walk.hash.digest128())
    }
}

/// Digest of one row, or of one step of the range floors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowDigest {
    pub position: ClusteringKey,
    pub digest: Digest,
    /// Size of the row in memory.
    pub bytes: usize,
}

/// Digests a partition row by row, so that a wide one can be read in parts. The digests do not depend on where the parts
/// end. Together with `Partition::head_digest` they are equal if and only if the normal forms are.
#[derive(Clone, Debug)]
pub struct RowDigests {
    table_floor: Option<Key>,
    /// The range floor at the end of the last part.
    range_floor: Option<Key>,
}

impl RowDigests {
    pub fn new(table_floor: Option<Key>) -> RowDigests {
        RowDigests { table_floor, range_floor: None }
    }

    /// The digests within `slice`, in the order of their positions. `part` has everything of the slice, which begins where
    /// the last one ended.
    pub fn next(&mut self, part: &Partition, slice: &Slice) -> Vec<RowDigest> {
        let over_all = part.floor_over_all(self.table_floor);
        let mut digests = self.steps(&part.ranges, slice, over_all);
        let has_steps = !digests.is_empty();
        if let Some(rows) = part.unhidden_rows(over_all).filter(|_| part.ranges.is_empty() && !has_steps) {
            let range = rows.range_of(slice);
            let digest = |((clustering, row), (_, bytes))| {
                let mut walk = Walk { hash: Hasher::default(), position: Position::Nowhere };
                walk.plain_row(clustering, row);
                walk.optional_key(None);
                let position = ClusteringKey(rows.bytes().slice_ref(clustering));
                RowDigest { position, digest: Digest(walk.hash.digest128()), bytes }
            };
            return rows.cursors().zip(rows.sizes()).skip(range.start).take(range.len()).map(digest).collect();
        }
        for (clustering, row) in part.rows.iter().filter(|(clustering, _)| slice.contains(clustering)) {
            let mut walk = Walk { hash: Hasher::default(), position: Position::Row(clustering.as_bytes()) };
            let enclosing = part.floor_over(clustering, over_all);
            walk.row(row, enclosing);
            if matches!(walk.position, Position::Nowhere) {
                // A range delete that one replica lacks thus shows in each row below it, and not only at its ends.
                walk.optional_key(enclosing.filter(|floor| Some(*floor) > over_all));
                let (digest, bytes) = (Digest(walk.hash.digest128()), clustering.0.len() + row.heap_bytes());
                digests.push(RowDigest { position: clustering.clone(), digest, bytes });
            }
        }
        if has_steps {
            digests.sort_by(|one, other| one.position.cmp(&other.position));
        }
        digests
    }

    /// The sum of the digests that `next` returns, modulo 2^128; None if it returns none.
    pub fn next_sum(&mut self, part: &Partition, slice: &Slice) -> Option<u128> {
        let over_all = part.floor_over_all(self.table_floor);
        let plain = part.unhidden_rows(over_all).filter(|_| part.ranges.is_empty() && self.range_floor.is_none());
        let Some(rows) = plain else {
            return self.next(part, slice).iter().map(|row| row.digest.0).reduce(u128::wrapping_add);
        };
        let (range, mut walk) = (rows.range_of(slice), Walk { hash: Hasher::default(), position: Position::Nowhere });
        let digest = |(clustering, row)| {
            (walk.hash.len, walk.hash.earlier) = (0, None);
            walk.plain_row(clustering, row);
            walk.optional_key(None);
            walk.hash.digest128()
        };
        rows.cursors().skip(range.start).take(range.len()).map(digest).reduce(u128::wrapping_add)
    }

    fn steps(&mut self, ranges: &RangeFloors, slice: &Slice, over_all: Option<Key>) -> Vec<RowDigest> {
        let start = slice.start();
        let first = (start.clone(), ranges.at(&start));
        let later = ranges.iter().map(|(position, floor)| (ClusteringKey(position.clone()), floor));
        let steps = std::iter::once(first).chain(later.filter(|(position, _)| *position > start));
        let mut digests = Vec::new();
        for (position, floor) in steps.filter(|(position, _)| slice.contains(position)) {
            let floor = floor.filter(|floor| Some(*floor) > over_all);
            if floor != self.range_floor {
                let mut walk = Walk { hash: Hasher::default(), position: Position::Nowhere };
                walk.tag(Tag::RangeStart);
                walk.bytes(&position.0);
                walk.optional_key(self.range_floor);
                walk.optional_key(floor);
                let bytes = size_of::<RowDigest>() + position.0.len();
                digests.push(RowDigest { position, digest: Digest(walk.hash.digest128()), bytes });
                self.range_floor = floor;
            }
        }
        digests
    }
}

impl Partition {
    /// Digest of the partition's floor and its static row. None if the normal form has neither.
    pub fn head_digest(&self, table_floor: Option<Key>) -> Option<Digest> {
        if self.floor.is_none() && self.statics.is_none() {
            return None;
        }
        let head = Partition { floor: self.floor, statics: self.statics.clone(), ..Partition::default() };
        let head = head.normal(table_floor);
        (!head.is_empty()).then(|| head.digest(table_floor))
    }
}

/// Writes a position only before the first fact about it, so that positions without facts do not change the digest.
enum Position<'a> {
    Nowhere,
    Statics,
    Row(&'a [u8]),
}

struct Walk<'a> {
    hash: Hasher,
    position: Position<'a>,
}

/// XXH3 of a stream. Most streams are short, and hashing them at once is much faster than in small pieces.
struct Hasher {
    buffer: [u8; 1_024],
    len: usize,
    earlier: Option<Box<Xxh3>>,
}

impl Default for Hasher {
    fn default() -> Self {
        Hasher { buffer: [0; _], len: 0, earlier: None }
    }
}

impl Hasher {
    #[inline]
    fn update(&mut self, bytes: &[u8]) {
        match self.buffer.get_mut(self.len..self.len + bytes.len()) {
            Some(room) => {
                room.copy_from_slice(bytes);
                self.len += bytes.len();
            }
            None => self.spill().update(bytes),
        }
    }

    /// Appends fields of fixed lengths, with one check of the room for all.
    #[inline(always)]
    fn fields(&mut self, write: impl FnOnce(&mut Fields<'_>)) {
        if self.len > self.buffer.len() - FIELDS_BYTES_MAX {
            self.spill();
        }
        let Some(room) = self.buffer[self.len..].first_chunk_mut() else { unreachable!("room was made") };
        let mut fields = Fields { room, len: 0 };
        write(&mut fields);
        self.len += fields.len;
    }

    #[cold]
    fn spill(&mut self) -> &mut Xxh3 {
        let earlier = self.earlier.get_or_insert_default();
        earlier.update(&self.buffer[..std::mem::take(&mut self.len)]);
        earlier
    }

    fn digest128(&mut self) -> u128 {
        if self.earlier.is_some() { self.spill().digest128() } else { xxh3_128(&self.buffer[..self.len]) }
    }
}

/// A tag, a key and an expiry.
const FIELDS_BYTES_MAX: usize = 1 + 33 + 8;

/// Fields that are written straight into a `Hasher`. The methods are inlined, so that their offsets are constants.
struct Fields<'a> {
    room: &'a mut [u8; FIELDS_BYTES_MAX],
    len: usize,
}

impl Fields<'_> {
    #[inline(always)]
    fn put<const BYTES: usize>(&mut self, bytes: [u8; BYTES]) {
        self.room[self.len..self.len + BYTES].copy_from_slice(&bytes);
        self.len += BYTES;
    }

    #[inline(always)]
    fn key(&mut self, key: Key) {
        let (ts, mid) = key.parts();
        self.put(ts.micros().to_le_bytes());
        self.put([u8::from(mid.is_none())]);
        if let Some((actor, epoch, seq)) = mid {
            self.put(actor.0.to_le_bytes());
            self.put(u64::from(epoch).to_le_bytes());
            self.put(seq.to_le_bytes());
        }
    }

    #[inline(always)]
    fn value(&mut self, tag: Tag, key: Key, exp: Option<Timestamp>) {
        self.put([tag as u8]);
        self.key(key);
        self.expiry(exp);
    }

    #[inline(always)]
    fn expiry(&mut self, exp: Option<Timestamp>) {
        // i64::MIN is not a valid timestamp, so it stands for None.
        self.put(exp.map_or(i64::MIN, Timestamp::micros).to_le_bytes());
    }
}

impl<'a> Walk<'a> {
    /// As `row`, for a row of which nothing is hidden.
    #[inline]
    fn plain_row(&mut self, clustering: &'a [u8], mut row: RowCursor<'_>) {
        self.position = Position::Row(clustering);
        self.floor(Tag::RowFloor, row.floor);
        if let Some(marker) = row.marker {
            self.value(Tag::Marker, marker.key, marker.exp);
            if row.collections().next().is_none() {
                self.cells_like(marker, &mut row);
            }
        }
        for (column, floor) in row.collections() {
            self.floor(Tag::Collection, Some(floor));
            self.column(column);
        }
        while let Some(cell) = row.next() {
            self.cell_id(cell.column, cell.path);
            if let Some(value) = cell.value {
                self.value(Tag::Value, value.key, value.exp);
                if cell.floor.is_none() {
                    self.cells_like(value, &mut row);
                }
            }
            self.floor(Tag::CellFloor, cell.floor);
        }
    }

    /// Adds the next cells while they have the key and the expiry of `last`, which must be the last key that the cursor has read.
    /// Most cells do, and their records are copies of one.
    #[inline(always)]
    fn cells_like(&mut self, last: ValueRef<'_>, row: &mut RowCursor<'_>) {
        let mut record = [0; FIELDS_BYTES_MAX];
        let mut fields = Fields { room: &mut record, len: 0 };
        fields.value(Tag::Value, last.key, last.exp);
        let len = fields.len;
        while let Some((column, path)) = row.next_with_same_key(last.exp) {
            self.cell_id(column, path);
            self.hash.fields(|fields| (*fields.room, fields.len) = (record, len));
        }
    }

    fn ranges(&mut self, ranges: &RangeFloors, enclosing: Option<Key>) {
        let mut last = None;
        for (start, floor) in ranges.iter() {
            let floor = floor.filter(|floor| Some(*floor) > enclosing);
            if floor != last {
                match floor {
                    Some(_) => self.floor(Tag::RangeStart, floor),
                    None => self.tag(Tag::RangeEnd),
                }
                self.bytes(start);
                last = floor;
            }
        }
    }

    fn row(&mut self, row: &Row, enclosing: Option<Key>) {
        if row.floor > enclosing {
            self.floor(Tag::RowFloor, row.floor);
        }
        let here = row.floor_here(enclosing);
        if let Some(marker) = row.marker.as_ref().filter(|marker| Some(marker.key) > here) {
            self.value(Tag::Marker, marker.key, marker.exp);
        }
        for (column, floor) in row.collections.iter().filter(|(_, floor)| Some(**floor) > here) {
            self.floor(Tag::Collection, Some(*floor));
            self.column(*column);
        }
        for (id, cell) in row.cells.iter() {
            self.cell(id, cell, row.floor_over(id.column, here));
        }
    }

    fn cell(&mut self, id: &CellId, cell: &Cell, enclosing: Option<Key>) {
        let mut own_floor = cell.floor.filter(|floor| Some(*floor) > enclosing);
        let floor = own_floor.max(enclosing);
        let mut value = cell.lww.as_ref().filter(|lww| Some(lww.key) > floor);
        if planted(Mutant::DigestUncompacted) {
            (own_floor, value) = (cell.floor, cell.lww.as_ref());
        }
        let dots = cell.dots.as_ref().filter(|dots| !dots.is_empty());
        if own_floor.is_none() && value.is_none() && dots.is_none() {
            return;
        }
        self.cell_id(id.column, &id.path);
        if let Some(value) = value {
            self.value(Tag::Value, value.key, value.exp);
        }
        if own_floor.is_some() {
            self.floor(Tag::CellFloor, own_floor);
        }
        if let Some(dots) = dots {
            self.dots(dots, enclosing);
        }
    }

    fn dots(&mut self, dots: &Dots, enclosing: Option<Key>) {
        for (dot, live) in dots.live.iter().filter(|(dot, live)| Some(live.key(**dot)) > enclosing) {
            self.tag(Tag::Live);
            self.number(dot.actor().0);
            self.number(u64::from(dot.epoch()));
            self.number(dot.seq());
            self.hash.fields(|fields| fields.expiry(live.exp));
        }
        for run in dots.seen.iter() {
            self.tag(Tag::Seen);
            self.number(run.actor.0);
            self.number(u64::from(run.epoch));
            self.number(run.prev);
            self.number(run.seq);
        }
    }

    #[inline(always)]
    fn cell_id(&mut self, column: ColumnId, path: &[u8]) {
        self.record().fields(|fields| {
            fields.put([Tag::Cell as u8]);
            fields.put(column.0.to_le_bytes());
            fields.put((path.len() as u64).to_le_bytes());
        });
        if !path.is_empty() {
            self.hash.update(path);
        }
    }

    #[inline(always)]
    fn value(&mut self, tag: Tag, key: Key, exp: Option<Timestamp>) {
        self.record().fields(
            #[inline(always)]
            |fields| fields.value(tag, key, exp),
        );
    }

    #[inline(always)]
    fn floor(&mut self, tag: Tag, floor: Option<Key>) {
        if planted(Mutant::DigestOfVisible) {
            return;
        }
        if let Some(floor) = floor {
            self.tag(tag);
            self.hash.fields(|fields| fields.key(floor));
        }
    }

    fn tag(&mut self, tag: Tag) {
        self.record().update(&[tag as u8]);
    }

    /// Begins a record, after the pending position that it belongs to.
    #[inline(always)]
    fn record(&mut self) -> &mut Hasher {
        if !matches!(self.position, Position::Nowhere) {
            self.pending_position();
        }
        &mut self.hash
    }

    #[inline]
    fn pending_position(&mut self) {
        match std::mem::replace(&mut self.position, Position::Nowhere) {
            Position::Nowhere => {}
            Position::Statics => self.hash.update(&[Tag::Statics as u8]),
            Position::Row(clustering) => {
                self.hash.update(&[Tag::Row as u8]);
                self.bytes(clustering);
            }
        }
    }

    fn optional_key(&mut self, key: Option<Key>) {
        self.hash.fields(|fields| {
            fields.put([u8::from(key.is_some())]);
            key.into_iter().for_each(|key| fields.key(key));
        });
    }

    fn column(&mut self, column: ColumnId) {
        self.number(column.0);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.hash.update(&(bytes.len() as u64).to_le_bytes());
        self.hash.update(bytes);
    }

    fn number(&mut self, number: u64) {
        self.hash.update(&number.to_le_bytes());
    }
}
