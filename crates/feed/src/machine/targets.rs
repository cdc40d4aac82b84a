//! The rows that some writes name. No two targets share a row, so their reads may finish in any order.

use kula_lattice::{
    Cell, CellId, Mutation, RangeFloors, RestoredId, Row, Slice,
    entry::{Entry, EntryCell},
};
use kula_schema::{ColumnKind, Table};
use kula_types::{ClusteringKey, Key, PartitionKey, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub key: PartitionKey,
    pub part: Part,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// One row. In a table without clustering columns it is the whole value of the key.
    Row(ClusteringKey),
    Range(Span),
    Statics,
}

/// The positions from `from` up to `to`, which is not included. The default is the whole partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    pub from: ClusteringKey,
    pub to: Option<ClusteringKey>,
}

impl Target {
    /// The same target with keys of its own. Those of a decoded write can keep all of its bytes in memory.
    pub fn detached(self) -> Target {
        let copy = |key: ClusteringKey| ClusteringKey::copy_from(key.as_bytes());
        let part = match self.part {
            Part::Row(row) => Part::Row(copy(row)),
            Part::Range(Span { from, to }) => Part::Range(Span { from: copy(from), to: to.map(copy) }),
            Part::Statics => Part::Statics,
        };
        Target { key: PartitionKey::copy_from(self.key.as_bytes()), part }
    }
}

impl Span {
    pub fn slice(&self) -> Slice {
        let from = Some(self.from.clone()).filter(|from| !from.as_bytes().is_empty());
        Slice {
            from: from.map_or(Bound::Unbounded, Bound::Included),
            to: self.to.clone().map_or(Bound::Unbounded, Bound::Excluded),
        }
    }
}

/// The ranges that have a floor, in order.
pub fn spans(ranges: &RangeFloors) -> impl Iterator<Item = (Span, Key)> {
    let ends = ranges.iter().skip(1).map(|(start, _)| Some(ClusteringKey(start.clone()))).chain([None]);
    ranges
        .iter()
        .zip(ends)
        .filter_map(|((start, floor), to)| Some((Span { from: ClusteringKey(start.clone()), to }, floor?)))
}

/// The parts of one partition that writes have touched.
#[derive(Default)]
struct Touched {
    rows: BTreeSet<ClusteringKey>,
    /// All have the same floor, so that ranges which meet become one.
    ranges: RangeFloors,
    has_statics: bool,
}

/// A write without the rows that change nothing that a reader sees; None if nothing else is left.
fn without_bookkeeping(mut write: Mutation) -> Option<Mutation> {
    // A restored total has additions that no log has named.
    let skips_folds = RestoredId::of(&write).is_none();
    let is_void = |row: &Row| {
        row.floor.is_none()
            && row.collections.is_empty()
            && row.cells.iter().all(|(id, it)| skips_folds && is_fold(id, it))
    };
    // The marker of the static row only carries the id of an operation.
    write.delta.statics.take_if(|row| is_void(row));
    write.delta.rows.retain(|_, row| row.marker.is_some() || !is_void(row));
    (!write.delta.is_empty()).then_some(write)
}

/// Whether a cell has only the steps of a counter's fold. A fold first writes its additions to a quorum, whose logs name them.
fn is_fold(id: &CellId, cell: &Cell) -> bool {
    let is_step = |entry| matches!(entry, Ok(Entry::Proposal { .. } | Entry::Folded(_) | Entry::Released { .. }));
    EntryCell::of(id) == Some(EntryCell::Counter)
        && cell
            .dots
            .as_ref()
            .is_some_and(|dots| !dots.live.is_empty() && dots.live.values().all(|it| is_step(it.entry())))
}

/// The targets of some writes, partition by partition in the order of their first writes.
pub fn targets(table: &Table, writes: impl IntoIterator<Item = Mutation>) -> Vec<Target> {
    let has_statics = table.columns.iter().any(|column| column.kind == ColumnKind::Static);
    let (mut indexes, mut partitions) = (BTreeMap::new(), Vec::<(PartitionKey, Touched)>::new());
    for Mutation { key, delta, .. } in writes.into_iter().filter_map(without_bookkeeping) {
        let index = *indexes.entry(key.clone()).or_insert(partitions.len());
        if index == partitions.len() {
            partitions.push((key, Touched::default()));
        }
        let touched = &mut partitions[index].1;
        if table.clustering.is_empty() {
            touched.rows.insert(ClusteringKey::default());
            continue;
        }
        let whole = delta.floor.map(|_| Span::default());
        for span in whole.into_iter().chain(spans(&delta.ranges).map(|(span, _)| span)) {
            let Slice { from, to } = span.slice();
            touched.ranges.cover(from, to, Key::delete_at(Timestamp::MAX));
        }
        touched.rows.extend(delta.rows.keys().cloned());
        touched.has_statics |= has_statics && (delta.statics.is_some() || delta.floor.is_some());
    }
    let mut targets = Vec::new();
    for (key, Touched { rows, ranges, has_statics }) in partitions {
        let rows = rows.into_iter().filter(|row| ranges.at(row).is_none()).map(Part::Row);
        let parts =
            has_statics.then_some(Part::Statics).into_iter().chain(spans(&ranges).map(|(span, _)| Part::Range(span)));
        targets.extend(parts.chain(rows).map(|part| Target { key: key.clone(), part }));
    }
    targets
}
