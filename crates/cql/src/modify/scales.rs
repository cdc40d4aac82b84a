//! The changes of the hidden column that keeps the scales of a set's elements or a map's keys (`docs/format/scales.md`).

use crate::cells::key_path;
use kula_coordinator::CellChange;
use kula_lattice::CellId;
use kula_types::ColumnId;
use kula_values::{Type, ValueError, parts, scale::scales_of};

/// The cell for an element or a key of type `ty`.
pub(super) fn of_key(hidden: ColumnId, ty: &Type, key: &[u8]) -> Result<CellChange, ValueError> {
    Ok(CellChange::Put { id: CellId::element(hidden, key_path(ty, key)?), value: scales_of(ty, key).into() })
}

/// The cells for all elements of a set or all keys of a map.
pub(super) fn of_keys(hidden: ColumnId, ty: &Type, value: &[u8]) -> Result<Vec<CellChange>, ValueError> {
    let keys = parts(ty, value)?.step_by(if matches!(ty, Type::Map(..)) { 2 } else { 1 });
    keys.map(|key| key.and_then(|key| of_key(hidden, key.ty, key.value.unwrap_or_default()))).collect()
}

/// The same deletes for the hidden column.
pub(super) fn of_deletes(column: ColumnId, changes: &[CellChange]) -> Vec<CellChange> {
    let mirrored = changes.iter().filter_map(|change| match change {
        CellChange::Put { .. } => None,
        CellChange::Delete { id } => Some(CellChange::Delete { id: CellId::element(column, id.path.clone()) }),
        CellChange::DeleteElements { .. } => Some(CellChange::DeleteElements { column }),
        CellChange::ReplaceElements { .. } => Some(CellChange::ReplaceElements { column }),
    });
    mirrored.collect()
}
