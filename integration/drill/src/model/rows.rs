//! A table's rows, as the log of its changes. A restore is the union of two logs, and the rows are the log's replay.

use super::{
    Known,
    schema::{Column, Definition},
    value::{Type, Value},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeBounds},
};

/// A TTL that has run out before anything is read.
pub const SHORT_TTL: u32 = 1;
/// The longest TTL that the model takes for a deletion. A story waits for its end before it compares rows with the model.
pub const SHORT_TTL_MAX: u32 = 4;
/// The column of the cell by which an `INSERT` keeps its row alive.
pub const MARKER: &str = "";

pub type Key = Vec<Value>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// `None` for the static row.
    pub clustering: Option<Key>,
    pub column: String,
}

#[derive(Clone, Debug)]
pub enum Change {
    /// One cell; a null value deletes it. The path is an element, a field's position, or the number of an addition.
    Put {
        place: Place,
        path: Value,
        cell: Cell,
    },
    /// All cells of a column in a row.
    Clear(Place),
    DeleteRows {
        prefix: Key,
        next: (Bound<Value>, Bound<Value>),
    },
    DeletePartition,
    /// A change of a column that was dropped. Its bytes may still be on disk.
    Void,
}

#[derive(Clone, Debug)]
pub struct Cell {
    pub value: Value,
    /// Seconds; 0 for none.
    pub ttl: u32,
}

/// The effect of one statement on one partition.
#[derive(Clone, Debug)]
pub struct Write {
    /// The position among all writes of the seed, which is the order of their timestamps.
    pub serial: u64,
    pub partition: Key,
    pub changes: Vec<Change>,
    /// False after a timeout. Invariant: a partition has at most one such write.
    pub is_certain: bool,
    /// Whether it raced with the end of its table. No other write goes to its partition.
    pub is_racing: bool,
    /// The serial of the first part of its logged batch, if a restore must bring that batch whole or not at all.
    pub batch: Option<u64>,
    /// Positions of the changes that only an uncertain copy of the write has.
    pub doubtful: Vec<usize>,
}

#[derive(Clone, Debug, Default)]
pub struct Log(BTreeMap<u64, Write>);

/// The live cells of a column in a row, by path.
pub type Cells = BTreeMap<Value, Cell>;
/// Invariant: no entry is empty.
pub type Partition = BTreeMap<Place, Cells>;

/// A row as `SELECT` shows it.
pub struct Row {
    /// Nulls stand for the clustering of a partition that has only static cells.
    pub key: Key,
    /// One for each column of the definition.
    pub cells: Vec<Cell>,
}

impl Log {
    pub fn push(&mut self, write: Write) {
        self.0.insert(write.serial, write);
    }

    pub fn writes(&self) -> impl Iterator<Item = &Write> {
        self.0.values()
    }

    pub fn join(&mut self, other: &Log) {
        for write in other.writes() {
            let own = self.0.entry(write.serial).or_insert_with(|| write.clone());
            own.is_certain |= write.is_certain;
            // A restore goes by names, so it fills a column that was dropped and added again since the own copy was written.
            for (position, (mine, theirs)) in own.changes.iter_mut().zip(&write.changes).enumerate() {
                if matches!(mine, Change::Void) {
                    *mine = theirs.clone();
                    own.doubtful.extend((!write.is_certain || write.doubtful.contains(&position)).then_some(position));
                }
            }
        }
    }

    pub fn drop_column(&mut self, name: &str) {
        for change in self.0.values_mut().flat_map(|write| &mut write.changes) {
            if matches!(change, Change::Put { place, .. } | Change::Clear(place) if place.column == name) {
                *change = Change::Void;
            }
        }
    }

    /// Tombstones count as data until they are purged, so only live rows make it certain.
    pub fn has_data(&self) -> Known {
        Known::of(!self.0.is_empty(), !self.replay(false).is_empty())
    }

    pub fn shares_writes(&self, other: &Log) -> bool {
        self.0.keys().any(|serial| other.0.contains_key(serial))
    }

    /// Whether a tombstone of one log hides a live cell of the other, so that their union depends on purges.
    pub fn hides_across(&self, other: &Log) -> bool {
        let mut both = self.clone();
        both.join(other);
        let both = both.replay(true);
        let is_hidden = |key: &Key, place: &Place, path: &Value| {
            !both.get(key).and_then(|partition| partition.get(place)).is_some_and(|cells| cells.contains_key(path))
        };
        [self, other].into_iter().flat_map(|log| log.replay(true)).any(|(key, partition)| {
            partition.iter().any(|(place, cells)| cells.keys().any(|path| is_hidden(&key, place, path)))
        })
    }

    pub fn replay(&self, with_uncertain: bool) -> BTreeMap<Key, Partition> {
        let mut partitions = BTreeMap::<Key, Partition>::new();
        for write in self.writes().filter(|write| write.is_certain || with_uncertain) {
            let partition = partitions.entry(write.partition.clone()).or_default();
            let changes =
                write.changes.iter().enumerate().filter(|(at, _)| with_uncertain || !write.doubtful.contains(at));
            changes.for_each(|(_, change)| apply(partition, change));
        }
        partitions.retain(|_, partition| !partition.is_empty());
        partitions
    }

    /// The rows, those of each partition in their clustering order.
    pub fn rows(&self, definition: &Definition, with_uncertain: bool) -> Vec<Row> {
        self.replay(with_uncertain).iter().flat_map(|(key, partition)| rows_of(definition, key, partition)).collect()
    }
}

fn apply(partition: &mut Partition, change: &Change) {
    match change {
        Change::Put { place, path, cell } => {
            let cells = partition.entry(place.clone()).or_default();
            if cell.value == Value::Null || (SHORT_TTL..=SHORT_TTL_MAX).contains(&cell.ttl) {
                cells.remove(path);
            } else {
                cells.insert(path.clone(), cell.clone());
            }
            if cells.is_empty() {
                partition.remove(place);
            }
        }
        Change::Clear(place) => drop(partition.remove(place)),
        Change::DeleteRows { prefix, next } => {
            let is_hit =
                |key: &Key| key.starts_with(prefix) && key.get(prefix.len()).is_none_or(|it| next.contains(it));
            partition.retain(|place, _| !place.clustering.as_ref().is_some_and(is_hit));
        }
        Change::DeletePartition => partition.clear(),
        Change::Void => {}
    }
}

pub fn rows_of(definition: &Definition, key: &Key, partition: &Partition) -> Vec<Row> {
    let clusterings: BTreeSet<Key> = partition.keys().filter_map(|place| place.clustering.clone()).collect();
    let mut clusterings = Vec::from_iter(clusterings);
    clusterings.sort_by(|left, right| {
        let columns = definition.clustering().iter().zip(left.iter().zip(right));
        let mut orders =
            columns.map(|(it, (left, right))| if it.is_descending { right.cmp(left) } else { left.cmp(right) });
        orders.find(|order| order.is_ne()).unwrap_or(std::cmp::Ordering::Equal)
    });
    if clusterings.is_empty() {
        clusterings.push(vec![Value::Null; definition.clustering().len()]);
    }
    let row = |clustering: Key| {
        let cell = |column: &Column| {
            let place =
                Place { clustering: (!column.is_static).then(|| clustering.clone()), column: column.name.clone() };
            partition.get(&place).map_or(Cell { value: Value::Null, ttl: 0 }, |cells| assembled(column, cells))
        };
        Row { cells: definition.columns.iter().map(cell).collect(), key: [&key[..], &clustering].concat() }
    };
    clusterings.into_iter().map(row).collect()
}

pub fn assembled(column: &Column, cells: &Cells) -> Cell {
    if column.is_single() {
        return cells[&Value::Null].clone();
    }
    let values = cells.values().map(|cell| cell.value.clone());
    let value = match &column.ty {
        Type::Counter => Value::Int(values.map(|value| if let Value::Int(amount) = value { amount } else { 0 }).sum()),
        Type::List(_) | Type::Set(_) => Value::Items(values.collect()),
        Type::Map(..) => Value::Pairs(cells.keys().cloned().zip(values).collect()),
        Type::User(user) => {
            let field = |position| cells.get(&Value::Int(position)).map_or(Value::Null, |cell| cell.value.clone());
            Value::fields((0..).take(user.fields.len()).map(field).collect())
        }
        Type::Int | Type::BigInt | Type::Text | Type::Tuple(_) => panic!("{} has one cell", column.name),
    };
    Cell { value, ttl: 0 }
}
