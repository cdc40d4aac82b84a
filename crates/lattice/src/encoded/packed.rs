//! Small neighbouring rows in one buffer that can be changed, as a memtable keeps the rows of a wide partition.
//!
//! A row costs no allocation here, and a page takes many rows with one copy.

use super::{Facts, Floors, PlainRow, RowsBuilder, Written, split};
use crate::limits::{PACKED_BYTES_MAX, PACKED_ROW_BYTES_MAX};
use kula_types::Timestamp;
use std::ops::Range;

/// The caller keeps the rows in the order of their keys, and splits them once they are full.
#[derive(Clone, Default)]
pub struct PackedRows {
    /// Invariant: the entries of all rows, without gaps.
    bytes: Vec<u8>,
    places: Vec<Place>,
}

/// The end of an entry, and its `Facts` in half their size.
#[derive(Clone, Copy)]
struct Place {
    end: u16,
    page_bytes: u32,
    floors: Floors,
    has_first_end: bool,
    first_end: Timestamp,
}

impl Place {
    #[inline]
    fn facts(self) -> Facts {
        let first_end = self.has_first_end.then_some(self.first_end);
        Facts { floors: self.floors, has_marker_bodies: false, first_end, written: Written::Anytime }
    }
}

impl PackedRows {
    /// Room for so many rows of about this length, as far as one buffer goes.
    pub fn with_capacity(rows: usize, row_bytes: usize) -> Self {
        let rows = rows.min(PACKED_BYTES_MAX / row_bytes.max(1));
        PackedRows { bytes: Vec::with_capacity(rows * row_bytes), places: Vec::with_capacity(rows) }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Whether one more row might take the buffer past `PACKED_BYTES_MAX`.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.bytes.len() > PACKED_BYTES_MAX - PACKED_ROW_BYTES_MAX
    }

    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.places.capacity() * size_of::<Place>()
    }

    #[inline]
    fn start(&self, at: usize) -> u16 {
        at.checked_sub(1).map_or(0, |before| self.places[before].end)
    }

    #[inline]
    pub fn entries(&self, rows: Range<usize>) -> &[u8] {
        &self.bytes[usize::from(self.start(rows.start))..usize::from(self.start(rows.end))]
    }

    #[inline]
    pub fn clustering(&self, at: usize) -> &[u8] {
        split(&self.bytes[usize::from(self.start(at))..]).0
    }

    /// As `SliceLimit::bytes_of`.
    #[inline]
    pub fn page_bytes(&self, at: usize) -> usize {
        self.places[at].page_bytes as usize
    }

    #[inline]
    pub fn row(&self, at: usize) -> PlainRow<'_> {
        let place = self.places[at];
        PlainRow { entry: self.entries(at..at + 1), page_bytes: place.page_bytes, facts: place.facts() }
    }

    /// Puts a row at the result of a search: in place of the row at `Ok`, or before that at `Err`. Returns false, and
    /// changes nothing, if the row needs a buffer of its own.
    pub fn try_put(&mut self, found: Result<usize, usize>, row: &PlainRow<'_>) -> bool {
        let fits = row.entry.len() <= PACKED_ROW_BYTES_MAX && self.bytes.len() < 2 * PACKED_BYTES_MAX;
        let Some(len) = u16::try_from(row.entry.len()).ok().filter(|_| fits && !row.facts.has_marker_bodies) else {
            return false;
        };
        let (Ok(at) | Err(at)) = found;
        let start = self.start(at);
        let place = Place {
            end: start + len,
            page_bytes: row.page_bytes,
            floors: row.facts.floors,
            has_first_end: row.facts.first_end.is_some(),
            first_end: row.facts.first_end.unwrap_or(Timestamp::MAX),
        };
        let old_end = if found.is_ok() {
            std::mem::replace(&mut self.places[at], place).end
        } else {
            self.places.insert(at, place);
            start
        };
        let (before, is_last) = (self.bytes.len(), at + 1 == self.places.len());
        let after = before + usize::from(place.end) - usize::from(old_end);
        if after > self.bytes.capacity() {
            self.bytes.reserve_exact((after + after / 2).min(PACKED_BYTES_MAX).max(after) - before);
        }
        if is_last {
            self.bytes.truncate(start.into());
            self.bytes.extend_from_slice(row.entry);
            return true;
        }
        if after != before {
            self.bytes.resize(before.max(after), 0);
            self.bytes.copy_within(usize::from(old_end)..before, place.end.into());
            self.bytes.truncate(after);
            self.places[at + 1..].iter_mut().for_each(|later| later.end = later.end - old_end + place.end);
        }
        self.bytes[usize::from(start)..usize::from(place.end)].copy_from_slice(row.entry);
        true
    }

    pub fn remove(&mut self, rows: Range<usize>) {
        let (start, end) = (self.start(rows.start), self.start(rows.end));
        self.places[rows.end..].iter_mut().for_each(|later| later.end -= end - start);
        self.places.drain(rows);
        self.bytes.drain(usize::from(start)..usize::from(end));
    }

    /// Moves some rows to a buffer without spare room.
    pub fn take(&mut self, rows: Range<usize>) -> PackedRows {
        let (start, bytes) = (self.start(rows.start), self.entries(rows.clone()).to_vec());
        let places = self.places[rows.clone()].iter().map(|place| Place { end: place.end - start, ..*place }).collect();
        self.remove(rows);
        PackedRows { bytes, places }
    }

    pub fn copy_to(&self, rows: Range<usize>, page: &mut RowsBuilder) {
        if rows.is_empty() {
            return;
        }
        if page.has_room_for(self.clustering(rows.start)) {
            let start = self.start(rows.start);
            let each = |place: &Place| (usize::from(place.end - start), place.page_bytes as usize, place.facts());
            page.push_entries(self.entries(rows.clone()), self.places[rows].iter().map(each));
        } else {
            rows.map(|at| self.row(at).decode()).for_each(|(clustering, row)| page.push(clustering, row));
        }
    }
}
