//! The stored data that a conditional write must win against: what it replaces or deletes, and the tombstones over that.
//!
//! The write's timestamp rises above this data and no further. A timestamp from a wrong clock or in another unit would
//! otherwise spread to every column that a decision touches, and hide later ordinary writes there.

use super::rows::part;
use kula_coordinator::{CellChange, RowAction};
use kula_lattice::{Cell, Partition, Row, Slice};
use kula_types::{Key, Timestamp};

/// The highest timestamp among the data that this action contests.
pub fn highest(stored: &Partition, action: &RowAction) -> Option<Timestamp> {
    let of_rows = |slice: &Slice| Partition { statics: None, ..part(stored, slice) }.clip(slice).highest_timestamp();
    let (clustering, cells) = match action {
        RowAction::DeletePartition => return stored.highest_timestamp(),
        RowAction::DeleteRange { range } => return of_rows(range),
        RowAction::DeleteRow { clustering } => return of_rows(&Slice::row(clustering.clone())),
        RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells } => (Some(clustering), cells),
        RowAction::UpdateStatics { cells } => (None, cells),
    };
    let mut keys = vec![stored.floor, clustering.and_then(|at| stored.ranges.at(at))];
    if let Some(row) = stored.row(clustering) {
        let marker = row.marker.as_ref().filter(|_| matches!(action, RowAction::Insert { .. }));
        keys.extend([row.floor, marker.map(|marker| marker.key)]);
        cells.iter().for_each(|change| add_keys(row, change, &mut keys));
    }
    keys.into_iter().flatten().map(|key| key.ts()).max()
}

fn add_keys(row: &Row, change: &CellChange, keys: &mut Vec<Option<Key>>) {
    let of_cell = |cell: &Cell| [cell.lww.as_ref().map(|value| value.key), cell.floor];
    let column = match change {
        CellChange::Put { id, .. } | CellChange::Delete { id } => {
            keys.extend(row.cells.get(id).into_iter().flat_map(of_cell));
            id.column
        }
        CellChange::DeleteElements { column } | CellChange::ReplaceElements { column } => {
            keys.extend(row.cells.iter().filter(|(id, _)| id.column == *column).flat_map(|(_, cell)| of_cell(cell)));
            *column
        }
    };
    keys.push(row.collections.get(&column).copied());
}
