//! Collects the rows of a page or of a join, encoded where that is possible.

use super::{EncodedRows, Extent, Facts, Index, entry_at, split};
use crate::{
    Cell, CellId, Lww, Row, SortedMap,
    codec::{CellRef, RowHead, ValueRef, put_bytes},
    limits::{ENCODED_CELLS_BYTES_MAX, ENCODED_ROWS_BYTES_MAX},
};
use kula_types::ClusteringKey;

/// Collects rows in ascending order, and keeps them encoded while all are plain.
#[derive(Default)]
pub struct RowsBuilder {
    bytes: Vec<u8>,
    index: Index,
    facts: Facts,
    /// Invariant: either this or `index` is empty.
    decoded: Vec<(ClusteringKey, Row)>,
    page_bytes: usize,
}

impl RowsBuilder {
    pub fn with_capacity(bytes: usize) -> Self {
        RowsBuilder { bytes: Vec::with_capacity(bytes), ..RowsBuilder::default() }
    }

    pub fn reserve_rows(&mut self, rows: usize) {
        self.index.reserve(rows);
    }

    /// Copies an encoded row in. Returns false if it must be decoded and passed to `push` instead.
    pub fn try_push(&mut self, clustering: &[u8], row: &[u8]) -> bool {
        let is_next = row.len() <= ENCODED_CELLS_BYTES_MAX && self.has_room_for(clustering);
        let Some((_, heap)) = is_next.then(|| self.facts.inspect(row)).flatten().filter(|(len, _)| *len == row.len())
        else {
            return false;
        };
        // Two bytes are enough for the length of most keys.
        self.bytes.reserve(2 + clustering.len() + row.len());
        put_bytes(clustering, &mut self.bytes);
        self.bytes.extend_from_slice(row);
        self.end_entry(clustering.len() + heap);
        true
    }

    /// As `try_push`, for a row of `head` with `count` cells that have no dots, and about `bytes` when encoded.
    pub fn try_encode<'a>(
        &mut self,
        clustering: &[u8],
        head: &Row,
        mut cells: impl Iterator<Item = &'a (CellId, Cell)>,
        (count, bytes): (usize, usize),
    ) -> bool {
        fn value(lww: &Lww) -> ValueRef<'_> {
            ValueRef { key: lww.key, exp: lww.exp, body: lww.body.bytes().map(|body| &body[..]) }
        }
        if !self.has_room_for(clustering) {
            return false;
        }
        let cells = (0..count).map(|_| {
            let Some((id, cell)) = cells.next() else { unreachable!("the cells were counted") };
            CellRef { column: id.column, path: &id.path, value: cell.lww.as_ref().map(value), floor: cell.floor }
        });
        let (start, collections) = (self.bytes.len(), head.collections.as_slice());
        self.bytes.reserve(clustering.len() + bytes);
        put_bytes(clustering, &mut self.bytes);
        let row_start = self.bytes.len();
        RowHead { floor: head.floor, marker: head.marker.as_ref().map(value), collections }
            .encode_with(cells, &mut self.bytes);
        match self.facts.inspect(&self.bytes[row_start..]) {
            Some((_, heap)) => self.end_entry(clustering.len() + heap),
            None => self.bytes.truncate(start),
        }
        self.bytes.len() > start
    }

    /// Whether a plain row with this key can follow in the buffer.
    pub(super) fn has_room_for(&self, clustering: &[u8]) -> bool {
        self.decoded.is_empty()
            && self.bytes.len() < ENCODED_ROWS_BYTES_MAX / 2
            && self.last_key().is_none_or(|last| last < clustering)
    }

    /// Copies the entry of a plain row with these facts.
    pub(super) fn push_entry(&mut self, entry: &[u8], page_bytes: usize, facts: Facts) {
        self.facts.add(facts);
        self.bytes.extend_from_slice(entry);
        self.end_entry(page_bytes);
    }

    /// As `push_entry`, for neighbouring entries, each with its end in `entries` and its page bytes.
    pub(super) fn push_entries(&mut self, entries: &[u8], each: impl Iterator<Item = (usize, usize, Facts)>) {
        for (end, page_bytes, facts) in each {
            let extent = Extent::new(self.bytes.len() + end, page_bytes);
            self.index.push(extent.unwrap_or_else(|| unreachable!("the rows and those before them are bounded")));
            self.page_bytes += page_bytes;
            self.facts.add(facts);
        }
        self.bytes.extend_from_slice(entries);
    }

    fn end_entry(&mut self, page_bytes: usize) {
        let extent = Extent::new(self.bytes.len(), page_bytes);
        self.index.push(extent.unwrap_or_else(|| unreachable!("the row and those before it are bounded")));
        self.page_bytes += page_bytes;
    }

    pub fn push(&mut self, clustering: ClusteringKey, row: Row) {
        if let Some(encoded) = self.take_encoded() {
            self.decoded = encoded.decode();
        }
        self.page_bytes += crate::SliceLimit::bytes_of(&clustering, &row);
        self.decoded.push((clustering, row));
    }

    /// Adds the rows of a builder whose keys are all higher.
    pub fn append(&mut self, mut other: RowsBuilder) {
        let Some(encoded) = other.take_encoded() else {
            return other.decoded.into_iter().for_each(|(clustering, row)| self.push(clustering, row));
        };
        let is_next = self.decoded.is_empty() && self.last_key().is_none_or(|last| last < encoded.key(0));
        let copied = (0..encoded.len()).take_while(|at| is_next && self.copy(&encoded, *at).is_some()).count();
        encoded.part(copied..encoded.len()).into_iter().for_each(|(clustering, row)| self.push(clustering, row));
    }

    pub(super) fn copy(&mut self, rows: &EncodedRows, at: usize) -> Option<()> {
        let (entry, page_bytes) = (entry_at(&rows.bytes, &rows.index, at), rows.index[at].page_bytes as usize);
        self.index.push(Extent::new(self.bytes.len() + entry.len(), page_bytes)?);
        self.bytes.extend_from_slice(entry);
        self.facts.add(rows.facts);
        self.page_bytes += page_bytes;
        Some(())
    }

    pub fn len(&self) -> usize {
        self.index.len() + self.decoded.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The sum of `SliceLimit::bytes_of` the rows.
    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    pub fn first_key(&self) -> Option<&[u8]> {
        self.key(0)
    }

    pub fn last_key(&self) -> Option<&[u8]> {
        self.key(self.len().checked_sub(1)?)
    }

    fn key(&self, at: usize) -> Option<&[u8]> {
        match at < self.index.len() {
            true => Some(split(entry_at(&self.bytes, &self.index, at)).0),
            false => self.decoded.get(at).map(|(clustering, _)| clustering.as_bytes()),
        }
    }

    pub(super) fn take_encoded(&mut self) -> Option<EncodedRows> {
        (!self.index.is_empty()).then(|| EncodedRows {
            bytes: std::mem::take(&mut self.bytes).into(),
            index: std::mem::take(&mut self.index),
            facts: self.facts,
        })
    }

    /// The collected rows; None if their keys do not strictly ascend.
    pub fn finish(mut self) -> Option<SortedMap<ClusteringKey, Row>> {
        match self.take_encoded() {
            Some(encoded) => Some(encoded.into()),
            None => SortedMap::from_sorted(self.decoded),
        }
    }
}
