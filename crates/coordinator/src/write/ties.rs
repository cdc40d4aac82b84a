//! Chooses the keys of a write's values, which say how a tie with another write of the same timestamp is decided (ADR 0091).

use crate::row_change::{CellChange, RowAction};
use kula_fault::{Mutant, planted};
use kula_lattice::CellId;
use kula_schema::Table;
use kula_types::{ColumnId, Dot, Key, Timestamp};
use kula_values::Type;
use smallvec::SmallVec;

/// The rule for the ties of one write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ties {
    /// The write with the higher id wins in all cells.
    ById,
    /// The values decide cell by cell, except in the changes with this timestamp of the cluster.
    ByValue { except: Option<Timestamp> },
}

/// The keys of the values that one change writes, and of the tombstones of the collections that it assigns.
pub(super) struct ValueKeys {
    /// The key of the marker, and of all cells outside `lists`.
    pub usual: Key,
    mid: Dot,
    /// The lists to which the change assigns elements. A retry gives those other paths, so it must replace them or be replaced.
    lists: SmallVec<[ColumnId; 2]>,
}

impl ValueKeys {
    #[inline]
    pub fn new(ties: Ties, table: &Table, action: &RowAction, timestamp: Timestamp, mid: Dot) -> ValueKeys {
        let mut keys = ValueKeys { usual: Key::of(timestamp, mid), mid, lists: SmallVec::new() };
        if let Ties::ByValue { except } = ties
            && except != Some(timestamp)
            && let RowAction::Insert { cells, .. }
            | RowAction::Update { cells, .. }
            | RowAction::UpdateStatics { cells } = action
        {
            keys.usual = Key::of_client(timestamp, mid, content_type_hash(table, cells));
            for cell in cells {
                if let CellChange::ReplaceElements { column } = cell
                    && table.columns.iter().any(|it| it.id == *column && matches!(it.ty, Type::List(_)))
                    && cells.iter().any(|it| matches!(it, CellChange::Put { id, .. } if id.column == *column))
                {
                    keys.lists.push(*column);
                }
            }
        }
        keys
    }

    #[inline]
    pub fn of(&self, column: ColumnId) -> Key {
        if self.lists.contains(&column) { Key::of(self.usual.ts(), self.mid) } else { self.usual }
    }

    /// The tombstone of an assigned collection, which spares its new elements.
    #[inline]
    pub fn floor_of(&self, column: ColumnId) -> Key {
        let (timestamp, epoch) = (self.usual.ts(), self.mid.epoch());
        if planted(Mutant::ReplacementDeletesItself) {
            return Key::delete_in(timestamp, epoch);
        }
        if self.of(column).is_of_client() {
            Key::below_writes(timestamp, epoch)
        } else {
            Key::before(timestamp, self.mid)
        }
    }
}

/// The hash of the content type that the changes give to a key's value, unless that is empty.
#[inline]
fn content_type_hash(table: &Table, cells: &[CellChange]) -> Option<u64> {
    let wanted = CellId::simple(table.is_simple().then(|| table.content_type_column())??);
    cells.iter().find_map(|cell| match cell {
        CellChange::Put { id, value } if *id == wanted && !value.is_empty() => Some(xxhash_rust::xxh3::xxh3_64(value)),
        _ => None,
    })
}
