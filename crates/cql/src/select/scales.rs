//! Gives the decimals in keys the digits with which they were written (`docs/format/scales.md`). Pure.

use super::{
    inputs::{Cells, visible_value},
    resorted::key_cell,
};
use crate::definitions::{ColumnLocation, Source, Table, View};
use bytes::Bytes;
use kula_index::view::KeyPart;
use kula_kv::scales::{clustering_value, collection_value};
use kula_lattice::{Cell, CellId, Row, codec::ShownCells};
use kula_schema::scales::{OF_CLUSTERING, of_collection};
use kula_types::{ColumnId, PartitionKey};
use kula_values::{
    key::partition_key_values,
    scale::{has_scales, scales_of, with_fewest_digits, with_scales},
};

/// The column in which the row of a view carries its table's partition key. It is never stored.
const OF_TABLE_KEY: ColumnId = ColumnId(3);

/// The place from which a column's value gets its scales.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scales {
    /// The hidden column of a set or a map.
    Collection(ColumnId),
    /// The hidden cell of the row, for this position in the clustering key of the table that stores it.
    Clustering(usize),
    /// The cell that a view has in its clustering key.
    KeyCell,
    /// The partition key of a view's table, at this position.
    TableKey(usize),
}

impl Scales {
    /// The source of a column's scales; None for a column whose stored bytes are the written ones.
    pub fn of(table: &Table, column: usize) -> Option<Scales> {
        let column = Some(&table.columns[column]).filter(|column| has_scales(&column.ty))?;
        match (column.location, &table.source) {
            (ColumnLocation::Regular(id) | ColumnLocation::Static(id), _) => {
                of_collection(id, &column.ty).map(Scales::Collection)
            }
            (ColumnLocation::Clustering(at), Source::View(view)) => Some(match view.key.clustering[at] {
                KeyPart::PartitionKey(at) => Scales::TableKey(at),
                KeyPart::Clustering(at) => Scales::Clustering(at),
                _ => Scales::KeyCell,
            }),
            (ColumnLocation::Clustering(at), _) => Some(Scales::Clustering(at)),
            (ColumnLocation::PartitionKey(at), Source::View(view))
                if let KeyPart::Clustering(at) = view.key.partition_key[at] =>
            {
                Some(Scales::Clustering(at))
            }
            (ColumnLocation::PartitionKey(_) | ColumnLocation::ContentType, _) => None,
        }
    }

    /// The value as it was written; None if it stays as it is.
    pub fn written(self, table: &Table, column: usize, value: &[u8], cells: Cells) -> Option<Vec<u8>> {
        let (ty, first) = (&table.columns[column].ty, |id| hidden(cells, id).first().map(|(_, body)| *body));
        let view = if let Source::View(view) = &table.source { Some(&**view) } else { None };
        match self {
            Scales::Collection(id) => collection_value(ty, value, &hidden(cells, id)),
            // The input of a view's partition key still has the digits of the row before.
            Scales::Clustering(at) => first(OF_CLUSTERING)
                .and_then(|cell| clustering_value(ty, value, at, cell))
                .or_else(|| view.and_then(|_| with_fewest_digits(ty, value))),
            Scales::KeyCell => with_scales(ty, value, &scales_of(ty, key_cell(view?, cells)?)),
            Scales::TableKey(at) => {
                let key = PartitionKey::copy_from(first(OF_TABLE_KEY)?);
                let values = partition_key_values(view?.table.partition_key().len(), &key).ok()?;
                with_scales(ty, value, &scales_of(ty, values.get(at)?))
            }
        }
    }
}

/// The path and body of each visible cell of a hidden column.
fn hidden(cells: Cells<'_>, column: ColumnId) -> Vec<(&[u8], &[u8])> {
    match cells {
        Cells::Encoded { row, visible_at, .. } => {
            let all = ShownCells::open(row, visible_at).skip_while(|cell| cell.column < column);
            all.take_while(|cell| cell.column == column).map(|cell| (cell.path, cell.body)).collect()
        }
        Cells::Stored { row, visible_at } => {
            let own = row.cells.iter().filter(|(id, _)| id.column == column);
            own.filter_map(|(id, cell)| Some((&id.path[..], &visible_value(cell.lww.as_ref()?, visible_at)?[..])))
                .collect()
        }
        Cells::Absent | Cells::Sibling { .. } | Cells::Computed(_) => Vec::new(),
    }
}

/// Adds the table's partition key to a row of a view that has decimals of that key among its clustering columns.
pub(super) fn add_table_key(view: &View, key: &PartitionKey, row: &mut Row) {
    let mut parts = view.key.clustering.iter().zip(&view.key.clustering_columns);
    if !parts.any(|(part, column)| matches!(part, KeyPart::PartitionKey(_)) && has_scales(&column.ty)) {
        return;
    }
    let written =
        row.marker.iter().chain(row.cells.values().filter_map(|cell| cell.lww.as_ref())).map(|lww| lww.key).next();
    if let Some(written) = written {
        row.cells.insert(CellId::simple(OF_TABLE_KEY), Cell::put(written, None, key.0.clone()));
    }
}

/// Whether a view takes a decimal of its partition key from its table's clustering key, which has the fewest digits.
pub(super) fn has_respelt_key(table: &Table) -> bool {
    matches!(table.source, Source::View(_))
        && (0..table.partition_key().len()).any(|at| Scales::of(table, at).is_some())
}

/// Gives the values of such a partition key the digits under which the view has them.
pub(super) fn respell_key(table: &Table, values: &mut [Bytes]) {
    for (at, value) in values.iter_mut().enumerate() {
        if let Some(stored) = Scales::of(table, at).and_then(|_| with_fewest_digits(&table.columns[at].ty, value)) {
            *value = stored.into();
        }
    }
}
