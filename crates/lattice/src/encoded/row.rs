//! One encoded row in a buffer of its own, as a memtable keeps it.

use super::{Facts, Floors, PlainRow, RowsBuilder, Written, decode_entry, split};
use crate::{
    Columns, Row,
    codec::{RowCursor, encode_row, put_bytes},
    columns::narrowed_row,
};
use bytes::Bytes;
use kula_types::{ClusteringKey, Timestamp};
use std::num::NonZeroU16;

/// Any row with its clustering key, in one buffer of its own, and with what a page needs to know about it.
#[derive(Clone)]
pub struct EncodedRow {
    pub(super) entry: Box<[u8]>,
    pub(super) page_bytes: u32,
    pub(super) known: Known,
}

/// The `Facts` of a row, if a page can take the row without reading it.
#[derive(Clone, Copy)]
pub(super) enum Known {
    Nothing,
    /// `first_end_at` is the offset of `Facts::first_end` in the entry. The time itself would enlarge every row of a memtable.
    Plain {
        floors: Floors,
        first_end_at: Option<NonZeroU16>,
    },
}

/// Bytes of a row in which its first expiry is looked for. They cover the marker, or the first cell of an `UPDATE`.
const EXPIRY_WITHIN_BYTES: usize = 64;

impl EncodedRow {
    pub fn of(clustering: &[u8], row: &Row) -> EncodedRow {
        let mut entry = Vec::with_capacity(clustering.len() + row.heap_bytes() + 64);
        put_bytes(clustering, &mut entry);
        encode_row(row, &mut entry);
        // The copy has no spare capacity.
        let mut encoded = EncodedRow { entry: entry[..].into(), page_bytes: 0, known: Known::Nothing };
        let mut facts = Facts::default();
        let plain = facts.inspect(split(&entry).1).map(|(_, heap)| heap);
        let heap = plain.unwrap_or_else(|| row.heap_bytes());
        encoded.page_bytes = (clustering.len() + heap).try_into().unwrap_or(u32::MAX);
        encoded.known = plain.map_or(Known::Nothing, |_| Known::of(facts, &entry));
        encoded
    }

    /// The row, if it is plain.
    pub fn plain(&self) -> Option<PlainRow<'_>> {
        match self.known.facts(&self.entry) {
            Some(facts) => Some(PlainRow { entry: &self.entry, page_bytes: self.page_bytes, facts }),
            None => PlainRow::of(&self.entry),
        }
    }

    /// Becomes a copy of `row`, in the same buffer if that has its length.
    pub fn overwrite(&mut self, row: &PlainRow<'_>) {
        if self.entry.len() == row.entry.len() {
            self.entry.copy_from_slice(row.entry);
            (self.page_bytes, self.known) = (row.page_bytes, Known::of(row.facts, row.entry));
        } else {
            *self = row.copy();
        }
    }

    #[inline]
    pub fn clustering(&self) -> &[u8] {
        split(&self.entry).0
    }

    pub fn encoded_bytes(&self) -> usize {
        self.entry.len()
    }

    /// As `SliceLimit::bytes_of`.
    pub fn page_bytes(&self) -> usize {
        self.page_bytes as usize
    }

    /// Whether the join with `old` has the same normal form as this row, which must be plain.
    pub fn supersedes(&self, old: &EncodedRow) -> bool {
        let cursors = RowCursor::open(split(&self.entry).1).zip(RowCursor::open(split(&old.entry).1));
        cursors.is_some_and(|(new, old)| new.supersedes(old))
    }

    /// The key, the paths and the bodies are slices of one copy of the buffer.
    pub fn decode(&self) -> (ClusteringKey, Row) {
        let entry = Bytes::copy_from_slice(&self.entry);
        decode_entry(&entry, split(&entry))
    }

    /// The row with the cells that a read needs; None if it stays whole.
    pub fn narrowed(&self, columns: &Columns) -> Option<Row> {
        let is_candidate = self.page_bytes() > columns.page_bytes_never_narrowed() && self.plain().is_some();
        is_candidate.then(|| narrowed_row(split(&self.entry).1, columns, Bytes::copy_from_slice))?
    }

    pub fn copy_to(&self, rows: &mut RowsBuilder) {
        let (clustering, row) = split(&self.entry);
        if let Some(facts) = self.known.facts(&self.entry)
            && rows.has_room_for(clustering)
        {
            rows.push_entry(&self.entry, self.page_bytes(), facts);
        } else if !rows.try_push(clustering, row) {
            let (clustering, row) = self.decode();
            rows.push(clustering, row);
        }
    }
}

impl Known {
    pub fn of(Facts { floors, has_marker_bodies, first_end, written: _ }: Facts, entry: &[u8]) -> Known {
        // Any eight bytes that spell the time will do, whichever field they belong to.
        let offset_of = |end: Timestamp| {
            let (row, wanted) = (split(entry).1, end.micros().to_le_bytes());
            let at = row.windows(wanted.len()).take(EXPIRY_WITHIN_BYTES).position(|bytes| bytes == wanted)?;
            NonZeroU16::new(u16::try_from(entry.len() - row.len() + at).ok()?)
        };
        match first_end.map(offset_of) {
            _ if has_marker_bodies => Known::Nothing,
            Some(None) => Known::Nothing,
            first_end_at => Known::Plain { floors, first_end_at: first_end_at.flatten() },
        }
    }

    #[inline]
    fn facts(self, entry: &[u8]) -> Option<Facts> {
        let Known::Plain { floors, first_end_at } = self else { return None };
        let first_end = match first_end_at {
            Some(at) => {
                let micros = entry.get(usize::from(at.get())..)?.first_chunk()?;
                Some(Timestamp::from_micros(i64::from_le_bytes(*micros)).ok()?)
            }
            None => None,
        };
        Some(Facts { floors, has_marker_bodies: false, first_end, written: Written::Anytime })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cell, CellId, codec::UniformRow, idempotency};
    use kula_types::{Actor, ColumnId, Dot, Key};

    #[test]
    fn the_row_of_an_insert_with_a_ttl_is_uniform_and_a_page_need_not_inspect_it() {
        let at = |micros| Timestamp::from_micros(micros).unwrap();
        let key = Key::of(at(1_800_000_000_000_000), Dot::new(Actor(7), 3, 1 << 30).unwrap());
        for exp in [None, Some(at(1_800_000_086_400_000))] {
            let cells = (1..4).map(|id| (CellId::simple(ColumnId(id)), Cell::put(key, exp, "value".into()))).collect();
            let row = Row { marker: Some(idempotency::marker(key, exp, None)), cells, ..Row::default() };
            let encoded = EncodedRow::of(&[1; 200], &row);
            assert_eq!(encoded.known.facts(&encoded.entry).map(|facts| facts.first_end), Some(exp));
            assert_eq!(UniformRow::read(split(&encoded.entry).1, |_, _| ()).map(|row| row.cells), Some(3));
        }
    }
}
