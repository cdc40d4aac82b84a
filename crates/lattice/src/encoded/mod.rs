//! Rows that stay in the bytes of a mutation while nobody needs their structs (ADR 0030).
//!
//! An *entry* is a clustering key with its row, as a mutation has them. Only *plain* rows stay encoded: they are small and
//! valid, have no dots, and their own floors hide nothing in them. So decoding them cannot fail, and changes no result.

mod builder;
mod packed;
mod plain;
mod renamed;
mod row;

pub use builder::RowsBuilder;
pub use packed::PackedRows;
pub use plain::PlainRow;
pub use row::EncodedRow;

use crate::{
    Cell, CellId, Row, Slice, SortedMap,
    codec::{Input, RowCursor, UniformRow, ValueRef, compare_paths, decode_row, split_clustering},
    heap::value_heap_bytes,
    limits::{ENCODED_ROWS_BYTES_MAX, encoded_bytes_max},
};
use bytes::Bytes;
use kula_types::{ClusteringKey, ColumnId, Key, Timestamp};
use smallvec::SmallVec;
use std::{
    cmp::Ordering,
    ops::{Bound, Range},
};

/// Invariant: at least one entry, all plain, in strictly ascending order.
#[derive(Clone)]
pub struct EncodedRows {
    bytes: Bytes,
    index: Index,
    facts: Facts,
}

type Index = SmallVec<[Extent; 2]>;

#[derive(Clone, Copy)]
struct Extent {
    /// Offset of the entry's end.
    end: u32,
    /// `SliceLimit::bytes_of` the decoded row, so that a page ends at the same row in both forms.
    page_bytes: u32,
}

/// Properties that some row may have. A part of the rows inherits them from the whole.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Facts {
    floors: Floors,
    has_marker_bodies: bool,
    /// The first time at which a value or a row is not shown.
    first_end: Option<Timestamp>,
    written: Written,
}

/// The kinds of floors in rows. Every `INSERT` of a collection leaves a floor, which does not count as a tombstone.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Floors {
    #[default]
    None,
    OfCollections,
    Any,
}

/// The timestamp and epoch of all values and floors. The rows of most mutations have one, so their checks read no row.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Written {
    #[default]
    Never,
    At(Timestamp, u32),
    /// The timestamps or epochs differ, or are unknown.
    Anytime,
}

/// One value or floor of a row.
#[derive(Clone, Copy, Debug)]
pub struct RowPart {
    pub slot: Slot,
    pub key: Key,
    /// The value's expiry and form; None if the part is a floor.
    pub value: Option<PartValue>,
    /// Whether this is the first part of a cell.
    pub begins_cell: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct PartValue {
    pub exp: Option<Timestamp>,
    pub is_stub: bool,
}

/// The place of a value or floor in a partition, by which a newer row hides it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Slot {
    /// A place outside the rows, which no row hides.
    Head,
    RowFloor,
    Marker,
    /// The floor of a collection, and its elements.
    Collection(ColumnId),
    Value(ColumnId),
    CellFloor(ColumnId),
}

impl Facts {
    fn add(&mut self, other: Facts) {
        self.floors = self.floors.max(other.floors);
        self.has_marker_bodies |= other.has_marker_bodies;
        other.first_end.into_iter().for_each(|end| self.ends_at(end));
        self.note(other.written);
    }

    #[inline]
    fn note(&mut self, written: Written) {
        if self.written != written && written != Written::Never {
            self.written = if self.written == Written::Never { written } else { Written::Anytime };
        }
    }

    #[inline]
    fn note_key(&mut self, key: Key) {
        self.note(Written::At(key.ts(), key.epoch()));
    }

    fn ends_at(&mut self, end: Timestamp) {
        self.first_end = Some(self.first_end.map_or(end, |first| first.min(end)));
    }

    /// Notes a value, and returns the heap bytes of its body. None if a floor hides it.
    #[inline(always)]
    fn value(&mut self, value: ValueRef<'_>, floor: Option<Key>) -> Option<usize> {
        self.note_key(value.key);
        match (value.body, value.exp) {
            (None, _) => self.ends_at(Timestamp::MIN),
            (Some(_), Some(exp)) => self.ends_at(exp),
            (Some(_), None) => {}
        }
        floor.is_none_or(|floor| floor < value.key).then(|| value_heap_bytes(value.body.map_or(0, <[u8]>::len)))
    }

    /// Notes the row at the start of `bytes`, and returns its length and the heap bytes of its structs. None unless it is plain.
    fn inspect(&mut self, bytes: &[u8]) -> Option<(usize, usize)> {
        let mut heap = 0;
        let Some(row) = UniformRow::read(bytes, |_, body| heap += value_heap_bytes(body.len())) else {
            return self.inspect_part_by_part(bytes);
        };
        self.note_key(row.key);
        row.exp.into_iter().for_each(|exp| self.ends_at(exp));
        (row.len <= encoded_bytes_max(row.cells)).then_some((row.len, heap + row.cells * size_of::<(CellId, Cell)>()))
    }

    fn inspect_part_by_part(&mut self, bytes: &[u8]) -> Option<(usize, usize)> {
        let mut row = RowCursor::open(bytes)?;
        let (mut heap, mut has_values, bytes_max) = (0, row.marker.is_some(), encoded_bytes_max(row.cells_left()));
        let mut floors = if row.floor.is_some() { Floors::Any } else { Floors::None };
        row.floor.into_iter().for_each(|floor| self.note_key(floor));
        if let Some(marker) = row.marker {
            heap += self.value(marker, row.floor)?;
            self.has_marker_bodies |= heap > 0;
        }
        let mut last = None;
        for (column, floor) in row.collections() {
            if last.replace(column) >= Some(column) || Some(floor) <= row.floor {
                return None;
            }
            self.note_key(floor);
            (heap, floors) = (heap + size_of::<(ColumnId, Key)>(), floors.max(Floors::OfCollections));
        }
        let (mut last, mut enclosing): (Option<(ColumnId, &[u8])>, _) = (None, None);
        while let Some(cell) = row.next() {
            match last.replace((cell.column, cell.path)) {
                Some((column, path)) if column == cell.column => compare_paths(path, cell.path).is_lt().then_some(())?,
                _ if floors != Floors::None => enclosing = row.floor_over(cell.column),
                _ => {}
            }
            heap += size_of::<(CellId, Cell)>() + cell.path.len();
            if let Some(floor) = cell.floor {
                self.note_key(floor);
                (cell.floor > enclosing).then_some(())?;
                floors = Floors::Any;
            }
            if let Some(value) = cell.value {
                heap += self.value(value, cell.floor.or(enclosing))?;
                has_values = true;
            }
            // The other elements of the same write have the timestamp that has just been checked.
            let mut path = cell.path;
            while let Some((next, body)) = cell.floor.is_none().then(|| row.next_of_same_write()).flatten() {
                (path < next).then_some(())?;
                heap += size_of::<(CellId, Cell)>() + next.len() + value_heap_bytes(body.len());
                (path, last) = (next, Some((cell.column, next)));
            }
        }
        if !has_values {
            self.ends_at(Timestamp::MIN);
        }
        self.floors = self.floors.max(floors);
        let len = bytes.len() - row.rest()?.len();
        ((floors != Floors::None || has_values) && len <= bytes_max).then_some((len, heap))
    }
}

impl Extent {
    fn new(end: usize, page_bytes: usize) -> Option<Extent> {
        let end = u32::try_from(end).ok().filter(|_| end <= ENCODED_ROWS_BYTES_MAX)?;
        Some(Extent { end, page_bytes: page_bytes.try_into().ok()? })
    }
}

/// The key and the row of an entry that was checked before.
#[inline]
fn split(entry: &[u8]) -> (&[u8], &[u8]) {
    split_clustering(entry).unwrap_or_else(|| unreachable!("the entry is plain"))
}

#[inline]
fn open(row: &[u8]) -> RowCursor<'_> {
    RowCursor::open(row).unwrap_or_else(|| unreachable!("the entry is plain"))
}

fn entry_at<'a>(bytes: &'a [u8], index: &[Extent], at: usize) -> &'a [u8] {
    &bytes[start_of(index, at)..index[at].end as usize]
}

fn start_of(index: &[Extent], at: usize) -> usize {
    at.checked_sub(1).map_or(0, |before| index[before].end as usize)
}

impl EncodedRows {
    /// The first `count` entries of `bytes`, without a copy. None unless all are plain.
    pub(crate) fn parse(bytes: &Bytes, count: usize) -> Option<EncodedRows> {
        let (mut index, mut facts, mut end, mut last) = (Index::new(), Facts::default(), 0, None);
        // The count is untrusted, so the index takes no more than the bytes do.
        index.reserve_exact(count.min(bytes.len() / size_of::<Extent>()));
        for _ in 0..count {
            let (clustering, row) = split_clustering(&bytes[end..])?;
            if last.replace(clustering).is_some_and(|last| last >= clustering) {
                return None;
            }
            let (len, heap) = facts.inspect(row)?;
            end = bytes.len() - row.len() + len;
            index.push(Extent::new(end, clustering.len() + heap)?);
        }
        (count > 0).then(|| EncodedRows { bytes: bytes.slice(..end), index, facts })
    }

    /// A copy of each row.
    pub fn copies(&self) -> impl Iterator<Item = EncodedRow> {
        self.plain_rows().map(|row| row.copy())
    }

    pub fn plain_rows(&self) -> impl ExactSizeIterator<Item = PlainRow<'_>> {
        // A deleted row must not make its neighbours look deleted to the pages that lack it.
        let are_alike = self.len() == 1 || self.facts.first_end != Some(Timestamp::MIN);
        self.entries().zip(&self.index).map(move |(entry, extent)| match are_alike {
            true => PlainRow { entry, page_bytes: extent.page_bytes, facts: self.facts },
            false => PlainRow::of(entry).unwrap_or_else(|| unreachable!("the entry is plain")),
        })
    }

    /// A key with the timestamp and epoch that all values and floors are known to have.
    pub(crate) fn written(&self) -> Option<Key> {
        if let Written::At(timestamp, epoch) = self.facts.written {
            Some(Key::delete_in(timestamp, epoch))
        } else {
            None
        }
    }

    /// All entries. The keys, paths and bodies that the iterators return are parts of this buffer.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    fn entries(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        (0..self.len()).map(|at| entry_at(&self.bytes, &self.index, at))
    }

    /// The clustering key and the bytes of each row.
    pub fn rows(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + ExactSizeIterator {
        self.entries().map(split)
    }

    pub(crate) fn cursors(&self) -> impl Iterator<Item = (&[u8], RowCursor<'_>)> {
        self.rows().map(|(clustering, row)| (clustering, open(row)))
    }

    /// The clustering key of each row, and its `SliceLimit::bytes_of`.
    pub(crate) fn sizes(&self) -> impl DoubleEndedIterator<Item = (&[u8], usize)> {
        self.rows().zip(&self.index).map(|((clustering, _), extent)| (clustering, extent.page_bytes as usize))
    }

    pub(crate) fn page_bytes(&self) -> usize {
        self.index.iter().map(|extent| extent.page_bytes as usize).sum()
    }

    pub(crate) fn key(&self, at: usize) -> &[u8] {
        split(entry_at(&self.bytes, &self.index, at)).0
    }

    /// Calls `visit` with each value and floor.
    #[inline]
    pub fn for_each_part(&self, mut visit: impl FnMut(RowPart)) {
        self.cursors().for_each(|(_, row)| visit_parts(row, &mut visit));
    }

    /// As `for_each_part`, but a row from one `INSERT` gives only its marker if the row before has given the same slots. The
    /// number is that of the cells that are left out, which have the marker's key and expiry.
    #[inline]
    pub fn for_each_new_part(&self, mut visit: impl FnMut(RowPart, usize)) {
        let mut columns = SmallVec::<[ColumnId; 32]>::new();
        for (_, row) in self.rows() {
            let (mut known, mut is_known) = (columns.iter(), !columns.is_empty());
            let uniform =
                is_known.then(|| UniformRow::read(row, |column, _| is_known &= known.next() == Some(&column)));
            if let Some(UniformRow { key, exp, cells, .. }) = uniform.flatten().filter(|_| is_known) {
                let value = Some(PartValue { exp, is_stub: false });
                visit(RowPart { slot: Slot::Marker, key, value, begins_cell: false }, cells);
                continue;
            }
            columns.clear();
            visit_parts(open(row), |part| {
                if let Slot::Value(column) = part.slot {
                    columns.push(column);
                }
                visit(part, 0);
            });
        }
    }

    /// Calls `visit` with the timestamp and expiry of each value and floor. Repetitions within a row may be left out.
    #[inline]
    pub(crate) fn for_each_time(&self, mut visit: impl FnMut(Timestamp, Option<Timestamp>)) {
        for (_, row) in self.rows() {
            match UniformRow::read(row, |_, _| ()) {
                Some(row) => visit(row.key.ts(), row.exp),
                None => visit_parts(open(row), |part| visit(part.key.ts(), part.value.and_then(|value| value.exp))),
            }
        }
    }

    /// The number of deleted rows and cells, without the tombstones of whole collections.
    pub fn tombstones(&self) -> usize {
        if self.facts.floors != Floors::Any {
            return 0;
        }
        let of_row =
            |row: RowCursor<'_>| usize::from(row.floor.is_some()) + row.filter(|cell| cell.floor.is_some()).count();
        self.cursors().map(|(_, row)| of_row(row)).sum()
    }

    pub fn any_part(&self, holds: impl Fn(&RowPart) -> bool) -> bool {
        self.cursors().any(|(_, row)| {
            let mut is_found = false;
            visit_parts(row, |part| is_found |= holds(&part));
            is_found
        })
    }

    /// Whether a floor over all rows hides nothing.
    pub(crate) fn is_above(&self, floor: Option<Key>) -> bool {
        floor.is_none_or(|floor| !self.any_part(|part| part.key <= floor))
    }

    /// False only if there is no floor, no stub and no value that expires.
    pub(crate) fn may_have_garbage(&self) -> bool {
        self.facts.floors != Floors::None || self.facts.first_end.is_some()
    }

    pub(crate) fn may_have_marker_bodies(&self) -> bool {
        self.facts.has_marker_bodies
    }

    /// A time before which all rows exist and all values are shown; None if that is for ever.
    pub(crate) fn first_end(&self) -> Option<Timestamp> {
        self.facts.first_end
    }

    /// The positions of the rows between two bounds.
    pub(crate) fn range_of(&self, Slice { from, to }: &Slice) -> Range<usize> {
        let start = match from {
            Bound::Unbounded => 0,
            Bound::Included(from) => self.partition_point(from, Ordering::is_lt),
            Bound::Excluded(from) => self.partition_point(from, Ordering::is_le),
        };
        let end = match to {
            Bound::Unbounded => self.len(),
            Bound::Included(to) => self.partition_point(to, Ordering::is_le),
            Bound::Excluded(to) => self.partition_point(to, Ordering::is_lt),
        };
        start..end.max(start)
    }

    fn partition_point(&self, bound: &ClusteringKey, is_before: fn(Ordering) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if is_before(compare_paths(self.key(middle), bound.as_bytes())) { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub(crate) fn part(&self, range: Range<usize>) -> SortedMap<ClusteringKey, Row> {
        if range.is_empty() {
            return SortedMap::new();
        }
        let bytes = self.bytes.slice(start_of(&self.index, range.start)..start_of(&self.index, range.end));
        let start = range.start.checked_sub(1).map_or(0, |before| self.index[before].end);
        let index = self.index[range].iter().map(|extent| Extent { end: extent.end - start, ..*extent }).collect();
        EncodedRows { bytes, index, facts: self.facts }.into()
    }

    /// The join without what it hides. None if two versions of a row each have a part that the other does not replace.
    pub(crate) fn join(&self, other: &EncodedRows) -> Option<EncodedRows> {
        if self.bytes == other.bytes {
            return Some(self.clone());
        }
        let mut picks: SmallVec<[(&EncodedRows, usize); 2]> = SmallVec::new();
        let (mut mine, mut theirs) = (0, 0);
        while mine < self.len() && theirs < other.len() {
            let (key, row) = split(entry_at(&self.bytes, &self.index, mine));
            let (other_key, other_row) = split(entry_at(&other.bytes, &other.index, theirs));
            let order = compare_paths(key, other_key);
            picks.push(match order {
                Ordering::Less => (self, mine),
                Ordering::Greater => (other, theirs),
                Ordering::Equal if row == other_row || open(row).supersedes(open(other_row)) => (self, mine),
                Ordering::Equal if open(other_row).supersedes(open(row)) => (other, theirs),
                Ordering::Equal => return None,
            });
            (mine, theirs) = (mine + usize::from(order.is_le()), theirs + usize::from(order.is_ge()));
        }
        picks.extend((mine..self.len()).map(|at| (self, at)).chain((theirs..other.len()).map(|at| (other, at))));
        if let Some(only) = [self, other].into_iter().find(|it| picks.iter().all(|(of, _)| std::ptr::eq(*of, *it))) {
            return Some(only.clone());
        }
        let mut joined = RowsBuilder::with_capacity(self.bytes.len() + other.bytes.len());
        for (rows, at) in picks {
            joined.copy(rows, at)?;
        }
        joined.take_encoded()
    }

    pub(crate) fn decode_at(&self, at: usize) -> (ClusteringKey, Row) {
        decode_entry(&self.bytes, split(entry_at(&self.bytes, &self.index, at)))
    }

    pub(crate) fn decode(&self) -> Vec<(ClusteringKey, Row)> {
        self.rows().map(|entry| decode_entry(&self.bytes, entry)).collect()
    }
}

#[inline]
fn visit_parts(row: RowCursor<'_>, mut visit: impl FnMut(RowPart)) {
    let mut floor = |slot, key| visit(RowPart { slot, key, value: None, begins_cell: false });
    row.floor.into_iter().for_each(|key| floor(Slot::RowFloor, key));
    row.collections().for_each(|(column, key)| floor(Slot::Collection(column), key));
    let of_value = |slot, ValueRef { key, exp, body }, begins_cell| RowPart {
        slot,
        key,
        value: Some(PartValue { exp, is_stub: body.is_none() }),
        begins_cell,
    };
    row.marker.into_iter().for_each(|marker| visit(of_value(Slot::Marker, marker, false)));
    for cell in row {
        let (value_slot, floor_slot) = Slot::of_cell(cell.column, cell.path);
        if let Some(value) = cell.value {
            visit(of_value(value_slot, value, true));
        }
        if let Some(key) = cell.floor {
            visit(RowPart { slot: floor_slot, key, value: None, begins_cell: cell.value.is_none() });
        }
    }
}

fn decode_entry(buffer: &Bytes, (clustering, row): (&[u8], &[u8])) -> (ClusteringKey, Row) {
    let row = decode_row(&mut Input::new(&buffer.slice_ref(row)));
    let row = row.unwrap_or_else(|error| unreachable!("the entry is valid: {error}"));
    (ClusteringKey(buffer.slice_ref(clustering)), row)
}

impl Slot {
    /// The slots of a cell's value and of its floor.
    #[inline]
    pub fn of_cell(column: ColumnId, path: &[u8]) -> (Slot, Slot) {
        match path {
            [] => (Slot::Value(column), Slot::CellFloor(column)),
            _ => (Slot::Collection(column), Slot::Collection(column)),
        }
    }

    pub fn column(self) -> Option<ColumnId> {
        match self {
            Slot::Head | Slot::RowFloor | Slot::Marker => None,
            Slot::Collection(column) | Slot::Value(column) | Slot::CellFloor(column) => Some(column),
        }
    }
}
