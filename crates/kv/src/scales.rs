//! The hidden cells that let a decimal in a clustering key, a set or a map's key come back as it was written.
#![doc = include_str!("../../../docs/format/scales.md")]

use bytes::Bytes;
use kula_lattice::{CellId, RowView};
use kula_schema::scales::{OF_CLUSTERING, of_collection};
use kula_types::{ClusteringKey, ColumnId};
use kula_values::{
    KeyColumn, Type, ValueError, assemble,
    key::{clustering_values, element_path},
    parts,
    scale::{scales_of, with_scales},
};
use std::time::Duration;

/// The cell that a write adds for its row's key.
pub fn of_clustering(
    columns: &[KeyColumn],
    written: &[&[u8]],
    is_insert: bool,
    ttl: Option<Duration>,
) -> Option<(CellId, Bytes)> {
    let mut body = Vec::new();
    for (KeyColumn { ty, .. }, value) in columns.iter().zip(written) {
        let scales = scales_of(ty, value);
        body.extend(u32::try_from(scales.len()).ok()?.to_be_bytes());
        body.extend(scales);
    }
    // Each TTL has a cell of its own, or a write with a short one would take the scales from those that outlive it.
    let seconds = ttl.map_or(u32::MAX, |ttl| u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX));
    let path = [&[u8::from(!is_insert)][..], &(!seconds).to_be_bytes()].concat();
    Some((CellId::element(OF_CLUSTERING, path.into()), body.into()))
}

/// The value of the clustering column at `position` as it was written. `cell` is the first visible one of `OF_CLUSTERING`.
pub fn clustering_value(ty: &Type, value: &[u8], position: usize, mut cell: &[u8]) -> Option<Vec<u8>> {
    let mut next = || {
        let length = u32::from_be_bytes(cell.split_off(..4)?.try_into().ok()?);
        cell.split_off(..usize::try_from(length).ok()?)
    };
    with_scales(ty, value, std::iter::from_fn(&mut next).nth(position)?)
}

/// A set or map with its elements or keys as they were written. `cells` has the paths and bodies of its hidden column, in
/// their order.
pub fn collection_value(ty: &Type, value: &[u8], cells: &[(&[u8], &[u8])]) -> Option<Vec<u8>> {
    let step = if matches!(ty, Type::Map(..)) { 2 } else { 1 };
    let written = |ty: &Type, key: &[u8]| {
        let path = element_path(ty, key).ok()?;
        with_scales(ty, key, cells[cells.binary_search_by_key(&&path[..], |(path, _)| path).ok()?].1)
    };
    let all = parts(ty, value).ok().filter(|_| !cells.is_empty())?.enumerate().map(|(at, part)| {
        let (ty, value) = part.ok().and_then(|part| Some((part.ty, part.value?)))?;
        Some((at % step == 0).then(|| written(ty, value)).flatten().unwrap_or_else(|| value.to_vec()))
    });
    assemble(ty, all).ok()
}

/// The values of a row's clustering columns as they were written.
pub fn clustering_in(row: &RowView, columns: &[KeyColumn], key: &ClusteringKey) -> Result<Vec<Vec<u8>>, ValueError> {
    let mut values = clustering_values(columns, key)?;
    if let Some((_, cell)) = cells_in(row, OF_CLUSTERING).next() {
        for (position, (KeyColumn { ty, .. }, value)) in columns.iter().zip(&mut values).enumerate() {
            if let Some(written) = clustering_value(ty, value, position, cell) {
                *value = written;
            }
        }
    }
    Ok(values)
}

/// The value of any column that is not frozen, as it was written.
pub fn collection_in(row: &RowView, column: ColumnId, ty: &Type, value: Vec<u8>) -> Vec<u8> {
    let cells = of_collection(column, ty).map(|hidden| Vec::from_iter(cells_in(row, hidden)));
    cells.and_then(|cells| collection_value(ty, &value, &cells)).unwrap_or(value)
}

fn cells_in(row: &RowView, column: ColumnId) -> impl Iterator<Item = (&[u8], &[u8])> {
    let cells = row.cells[row.cells.partition_point(|(id, _)| id.column < column)..].iter();
    let own = cells.take_while(move |(id, _)| id.column == column);
    own.filter_map(|(id, cell)| Some((&id.path[..], &cell.lww.as_ref()?.body.bytes()?[..])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_values::{Native, Order, from_text};

    #[test]
    fn the_cell_of_a_key_keeps_its_bytes() {
        let types = [Native::Int, Native::Decimal].map(Type::from);
        let columns = types.clone().map(|ty| KeyColumn { ty, order: Order::Descending });
        let cell = |price, is_insert, ttl: Option<u64>| {
            let written = [from_text(&types[0], "7"), from_text(&types[1], price)].map(Result::unwrap);
            let (id, body) =
                of_clustering(&columns, &[&written[0], &written[1]], is_insert, ttl.map(Duration::from_secs))?;
            Some((id.column.0, id.path.to_vec(), body.to_vec()))
        };
        let body = |scale| vec![0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, scale];
        assert_eq!(cell("1.5", true, None), Some((2, vec![0, 0, 0, 0, 0], body(1))));
        assert_eq!(cell("1.50", false, Some(1)), Some((2, vec![1, 0xff, 0xff, 0xff, 0xfe], body(2))));
        assert_eq!(cell("1.5", false, None), Some((2, vec![1, 0, 0, 0, 0], body(1))));
    }
}
