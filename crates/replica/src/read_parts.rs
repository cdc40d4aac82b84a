//! The wire form of the parts that a read names: its slices, its snapshot, and the cells that it needs of large rows.

use crate::AsOf;
use kula_lattice::{CellId, CellRange, Columns, NamedCells, Slice, Slices};
use kula_types::ClusteringKey;
use kula_wire::{Blob, verbs::replica as verbs};
use std::ops::Bound;

pub fn cells_sent(columns: &Columns) -> verbs::NamedCells {
    let NamedCells { ranges, whole_bytes_max, other_cells_max, since } = columns.named();
    let range = |it: &CellRange| (it.first.column, Blob(it.first.path.clone()), it.last_path.clone().map(Blob));
    let [whole_bytes_max, other_cells_max] = [*whole_bytes_max as u64, *other_cells_max as u64];
    verbs::NamedCells { ranges: ranges.iter().map(range).collect(), whole_bytes_max, other_cells_max, since: *since }
}

pub fn cells_of(verbs::NamedCells { ranges, whole_bytes_max, other_cells_max, since }: verbs::NamedCells) -> Columns {
    let range = |(column, first, last): (_, Blob, Option<Blob>)| CellRange {
        first: CellId::element(column, first.0),
        last_path: last.map(|last| last.0),
    };
    let [whole_bytes_max, other_cells_max] =
        [whole_bytes_max, other_cells_max].map(|max| usize::try_from(max).unwrap_or(usize::MAX));
    NamedCells { ranges: ranges.into_iter().map(range).collect(), whole_bytes_max, other_cells_max, since }.into()
}

pub(crate) fn slices_sent(slices: &Slices) -> Vec<(Bound<Blob>, Bound<Blob>)> {
    slices.as_slice().iter().map(|slice| (bound(&slice.from), bound(&slice.to))).collect()
}

/// The slices of a request; None if the list is empty or out of order.
pub(crate) fn slices_of(sent: Vec<(Bound<Blob>, Bound<Blob>)>) -> Option<Slices> {
    Slices::new(sent.into_iter().map(|(from, to)| slice_of(from, to)).collect())
}

pub(crate) fn bound(bound: &Bound<ClusteringKey>) -> Bound<Blob> {
    bound.as_ref().map(|key| Blob(key.0.clone()))
}

pub(crate) fn slice_of(from: Bound<Blob>, to: Bound<Blob>) -> Slice {
    let key_of = |bound: Bound<Blob>| bound.map(|blob| ClusteringKey(blob.0));
    Slice { from: key_of(from), to: key_of(to) }
}

pub(crate) fn as_of_sent(as_of: AsOf) -> verbs::AsOf {
    match as_of {
        AsOf::SnapshotIfCut(number) => verbs::AsOf::SnapshotIfCut(number),
        AsOf::NewSnapshot(number) => verbs::AsOf::NewSnapshot(number),
        AsOf::Snapshot(number) => verbs::AsOf::Snapshot(number),
    }
}

pub(crate) fn as_of_received(as_of: verbs::AsOf) -> AsOf {
    match as_of {
        verbs::AsOf::SnapshotIfCut(number) => AsOf::SnapshotIfCut(number),
        verbs::AsOf::NewSnapshot(number) => AsOf::NewSnapshot(number),
        verbs::AsOf::Snapshot(number) => AsOf::Snapshot(number),
    }
}
