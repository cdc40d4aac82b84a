//! The latest term of each row in one memtable's view, by which a write finds the term that it overwrites without a read.
//!
//! The memtable's join drops such a version for good, so the term is one that a flush would leave out too. Equal timestamps, writes
//! that arrive late and range deletes are left to the checks of a search.

use super::file::count;
use crate::limits::DELETED_TERMS_MAX;
use kula_index::Cells;
use kula_lattice::{CellId, codec::RowCursor};
use kula_types::{ColumnId, Key, Timestamp, Token};
use smallvec::SmallVec;
use std::collections::{BTreeMap, btree_map::Entry};

/// A term by the number of its run, and by its number in the order of that run's writes.
#[derive(Clone, Copy)]
pub(super) struct TermId {
    pub run: u32,
    pub arrival: u32,
}

/// The token, and then the partition key with its length and the clustering key.
type RowKey = (Token, SmallVec<[u8; 24]>);

#[derive(Clone, Default)]
pub(super) struct LatestTerms {
    rows: BTreeMap<RowKey, (Timestamp, TermId)>,
    pub heap_bytes: usize,
}

fn row_key((token, key): (Token, &[u8]), row: &[u8]) -> RowKey {
    let mut bytes = SmallVec::with_capacity(4 + key.len() + row.len());
    [&count(key.len()).to_le_bytes()[..], key, row].into_iter().for_each(|part| bytes.extend_from_slice(part));
    (token, bytes)
}

/// The memory of a row, if the nodes of the tree are half full.
fn bytes_of((_, key): &RowKey) -> usize {
    2 * size_of::<(RowKey, Timestamp, TermId)>() + if key.spilled() { key.len() } else { 0 }
}

/// The latest time at which a version of a row writes or deletes a column.
fn changed_at(cells: Cells, column: ColumnId) -> Option<Timestamp> {
    let (of_row, of_cell) = match cells {
        Cells::None => return None,
        Cells::Encoded(row) => {
            let mut row = RowCursor::open(row)?;
            let cell = row.find(|cell| cell.column == column && cell.path.is_empty());
            (row.floor, cell.and_then(|cell| cell.floor.max(cell.value.map(|value| value.key))))
        }
        Cells::Decoded(row) => {
            let cell = row.cells.get(&CellId::simple(column));
            (row.floor, cell.and_then(|cell| cell.floor.max(cell.lww.as_ref().map(|value| value.key))))
        }
    };
    of_row.max(of_cell).map(Key::ts)
}

impl LatestTerms {
    /// Notes a version of a row and its term, if it has one. Returns the term that this version hides.
    pub fn write(
        &mut self,
        token: Token,
        version: kula_index::Entry,
        column: ColumnId,
        term: Option<TermId>,
    ) -> Option<TermId> {
        let (row, at) = (version.row?, changed_at(version.cells, column)?);
        match (self.rows.entry(row_key((token, version.key), row)), term) {
            (Entry::Occupied(known), _) if known.get().0 >= at => None,
            (Entry::Occupied(mut known), Some(term)) => Some(known.insert((at, term)).1),
            (Entry::Occupied(known), None) => {
                self.heap_bytes -= bytes_of(known.key());
                Some(known.remove().1)
            }
            (Entry::Vacant(new), Some(term)) => {
                self.heap_bytes += bytes_of(new.key());
                new.insert((at, term));
                None
            }
            (Entry::Vacant(_), None) => None,
        }
    }

    /// The terms that the delete of a partition hides. The list ends at a row that survives, so that no delete visits many in vain.
    pub fn delete(&mut self, partition: (Token, &[u8]), at: Timestamp) -> Vec<TermId> {
        let (first, mut hidden) = (row_key(partition, &[]), Vec::new());
        while hidden.len() < DELETED_TERMS_MAX
            && let Some((key, &(written, term))) = self.rows.range(&first..).next()
            && key.1.starts_with(&first.1)
            && written < at
        {
            let key = key.clone();
            self.heap_bytes -= bytes_of(&key);
            self.rows.remove(&key);
            hidden.push(term);
        }
        hidden
    }
}
