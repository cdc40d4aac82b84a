//! Random keys, slices and changes of rows. There are few of each, so that they meet.

use crate::{
    plan::Plan,
    time::{SECOND, stamp},
};
use bytes::Bytes;
use kula_clock::Random;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_lattice::{CellId, Slice};
use kula_schema::Table;
use kula_types::{ClusteringKey, ColumnId, PartitionKey};
use kula_values::{KeyColumn, Order, Type, key::clustering_key};
use std::{collections::BTreeSet, ops::Bound, time::Duration};

/// Partitions that fill several blocks, and become too wide for a page of a simulated shard.
const WIDE_PARTITIONS: usize = 2;
const WIDE_ROWS: usize = 48;
const NARROW_PARTITIONS: usize = 6;
const NARROW_ROWS: usize = 3;
const COLUMNS: [ColumnId; 2] = [ColumnId(1), ColumnId(2)];
const COLLECTION: ColumnId = ColumnId(9);
pub(super) const ELEMENTS: [&str; 2] = ["a", "b"];
pub const REGULAR_NAMES: [&str; 3] = ["first", "second", "map"];
pub const STATIC_NAMES: [&str; 3] = ["static_first", "static_second", "static_map"];

/// The columns that writes change: two simple ones and a collection.
#[derive(Clone, Copy)]
struct Columns {
    simple: [ColumnId; 2],
    collection: ColumnId,
}

impl Columns {
    /// The table's columns of these names. Only plans with indexes, views or options declare them.
    fn of(table: &Table, [first, second, collection]: [&str; 3]) -> Columns {
        let id = |name: &str, undeclared| {
            table.columns.iter().find(|column| column.name.as_str() == name).map_or(undeclared, |column| column.id)
        };
        Columns { simple: [id(first, COLUMNS[0]), id(second, COLUMNS[1])], collection: id(collection, COLLECTION) }
    }
}

/// A partition, and the number of rows that it may have.
pub struct Target {
    pub key: PartitionKey,
    rows: usize,
    /// Whether clustering keys have the form that CQL gives them. Only views take them apart.
    has_encoded_keys: bool,
}

impl Target {
    pub fn any(random: &mut Random) -> Target {
        let (name, rows) = if random.percent(70) {
            (format!("wide{}", random.below(WIDE_PARTITIONS)), WIDE_ROWS)
        } else {
            (format!("narrow{}", random.below(NARROW_PARTITIONS)), NARROW_ROWS)
        };
        Target { key: PartitionKey::copy_from(name.as_bytes()), rows, has_encoded_keys: false }
    }

    pub fn first_narrow() -> Target {
        Target { key: PartitionKey::copy_from(b"narrow0"), rows: NARROW_ROWS, has_encoded_keys: false }
    }

    pub fn of(self, plan: &Plan) -> Target {
        Target { has_encoded_keys: plan.has_views(), ..self }
    }

    pub fn row(&self, random: &mut Random) -> ClusteringKey {
        self.key_of_row(random.below(self.rows))
    }

    /// Up to three slices in clustering order that have no row in common: all rows, ranges, single rows, or none.
    pub fn slices(&self, random: &mut Random) -> Vec<Slice> {
        let count = match random.below(20) {
            0 => 0,
            1..6 => return vec![Slice::all()],
            6..14 => 1,
            _ => 2 + random.below(2),
        };
        let ends: BTreeSet<usize> = (0..2 * count).map(|_| random.below(self.rows)).collect();
        let slice = |ends: &[usize]| match ends {
            [from, to] if random.percent(80) => Slice { from: self.bound(*from, random), to: self.bound(*to, random) },
            _ => Slice::row(self.key_of_row(ends[0])),
        };
        Vec::from_iter(ends).chunks(2).map(slice).collect()
    }

    /// The changes of one write. No two are of the same cell. `wall` is the time, in microseconds, near which some of them
    /// are dated; None if the client dates none.
    pub fn changes(&self, table: &Table, operation: usize, wall: Option<i64>, random: &mut Random) -> Vec<RowChange> {
        let (regular, statics) = (Columns::of(table, REGULAR_NAMES), Columns::of(table, STATIC_NAMES));
        let count = [1, 1, 1, 1, 2, 3, 4, 12][random.below(8)];
        let rows: BTreeSet<ClusteringKey> = (0..count).map(|_| self.row(random)).collect();
        let mut actions: Vec<RowAction> = Vec::new();
        for clustering in rows {
            let is_static = |action: &RowAction| matches!(action, RowAction::UpdateStatics { .. });
            actions.push(match random.below(if count > 4 { 75 } else { 100 }) {
                0..45 => RowAction::Insert { clustering, cells: cells(regular, operation, random) },
                45..65 => RowAction::Update { clustering, cells: cells(regular, operation, random) },
                80..90 if !actions.iter().any(is_static) => {
                    RowAction::UpdateStatics { cells: cells(statics, operation, random) }
                }
                90..98 => RowAction::DeleteRange { range: self.range(random) },
                98 if self.rows == NARROW_ROWS || random.percent(30) => RowAction::DeletePartition,
                _ => RowAction::DeleteRow { clustering },
            });
        }
        let change = |action| {
            let offset = i64::try_from(random.next() % (8 * SECOND)).unwrap_or(0) - 4_000_000;
            let timestamp = wall.filter(|_| random.percent(50)).map(|wall| stamp(wall + offset));
            RowChange { timestamp, ttl: lifetime(random), action }
        };
        actions.into_iter().map(change).collect()
    }

    fn key_of_row(&self, number: usize) -> ClusteringKey {
        let value = format!("{number:02}");
        if !self.has_encoded_keys {
            return ClusteringKey::copy_from(value.as_bytes());
        }
        let column = KeyColumn { ty: Type::BLOB, order: Order::Ascending };
        clustering_key(&[column], &[value]).unwrap_or_else(|error| unreachable!("{error}"))
    }

    fn bound(&self, number: usize, random: &mut Random) -> Bound<ClusteringKey> {
        let row = self.key_of_row(number);
        if random.percent(60) { Bound::Included(row) } else { Bound::Excluded(row) }
    }

    /// A few rows, or all at one end.
    fn range(&self, random: &mut Random) -> Slice {
        let (first, length) = (random.below(self.rows), 1 + random.below(8));
        match random.below(8) {
            0 => Slice { from: Bound::Unbounded, to: self.bound(length, random) },
            1 => Slice { from: self.bound(self.rows.saturating_sub(length), random), to: Bound::Unbounded },
            _ => Slice { from: self.bound(first, random), to: self.bound(first + length, random) },
        }
    }
}

/// Seconds, for one write in ten.
pub fn lifetime(random: &mut Random) -> Option<Duration> {
    random.percent(10).then(|| Duration::from_micros(SECOND + random.next() % (20 * SECOND)))
}

/// The put of a value that names its operation.
pub fn put(id: CellId, operation: usize) -> CellChange {
    CellChange::Put { id, value: value_of(operation) }
}

/// The values ascend with the operations.
pub fn value_of(operation: usize) -> Bytes {
    Bytes::from(format!("op{operation:06}"))
}

pub fn first_column() -> CellId {
    CellId::simple(COLUMNS[0])
}

/// At least one change of a cell.
fn cells(Columns { simple, collection }: Columns, operation: usize, random: &mut Random) -> Vec<CellChange> {
    let mut cells = Vec::new();
    match random.below(12) {
        0 => cells.push(CellChange::DeleteElements { column: collection }),
        1 | 2 => cells.push(CellChange::ReplaceElements { column: collection }),
        _ => {}
    }
    let elements = ELEMENTS.map(|path| CellId::element(collection, Bytes::from_static(path.as_bytes())));
    for id in simple.map(CellId::simple).into_iter().chain(elements) {
        match random.below(10) {
            0..4 => cells.push(put(id, operation)),
            4 => cells.push(CellChange::Delete { id }),
            _ => {}
        }
    }
    if cells.is_empty() {
        cells.push(put(CellId::simple(simple[0]), operation));
    }
    cells
}
