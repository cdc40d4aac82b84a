//! The form `writes`: a mirror merges changes by their timestamps, so their order and their repeats do not matter. Pure.

use super::{
    cells::{Held, expiry},
    mirror::{Mirror, RowKey, Shape, value},
    stream::Micros,
};
use crate::model::{
    rows::{Key, MARKER},
    schema::Column,
    value::{Type, Value},
};
use serde_json::Value as Json;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// The deletions of more than one element, with their timestamps.
#[derive(Default)]
pub struct Tombstones {
    partitions: BTreeMap<Key, Micros>,
    ranges: BTreeMap<Key, BTreeSet<Range>>,
    rows: BTreeMap<RowKey, Micros>,
    columns: BTreeMap<String, BTreeMap<RowKey, Micros>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Range {
    from: Edge,
    to: Edge,
    timestamp: Micros,
}

/// An open bound has no columns, and is inclusive.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    prefix: Key,
    is_inclusive: bool,
}

impl Tombstones {
    /// The latest deletion that covers a column of a row.
    pub fn latest(&self, shape: &Shape, key: &RowKey, column: &str) -> Option<Micros> {
        let covers = |range: &&Range| {
            let admits = |edge: &Edge, side| key.clustering.as_ref().is_some_and(|row| edge.admits(shape, row, side));
            admits(&range.from, Ordering::Greater) && admits(&range.to, Ordering::Less)
        };
        let ranges = self.ranges.get(&key.partition).into_iter().flatten().filter(covers).map(|it| &it.timestamp);
        let of_column = self.columns.get(column).and_then(|rows| rows.get(key));
        ranges.chain(self.partitions.get(&key.partition)).chain(self.rows.get(key)).chain(of_column).max().copied()
    }

    pub fn retain_columns(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.columns.retain(|name, _| is_kept(name));
    }
}

impl Edge {
    fn read(shape: &Shape, bound: &Json) -> Option<Edge> {
        let is_inclusive = bound.is_null() || bound["inclusive"].as_bool()?;
        Some(Edge { prefix: prefix(shape, &bound["clustering"])?, is_inclusive })
    }

    /// Whether a row lies on this side of the bound, in the table's clustering order.
    fn admits(&self, shape: &Shape, row: &Key, side: Ordering) -> bool {
        let columns = shape.clustering().iter().zip(row.iter().zip(&self.prefix));
        let mut orders = columns.map(|(it, (row, edge))| if it.is_descending { edge.cmp(row) } else { row.cmp(edge) });
        orders.find(|order| order.is_ne()).map_or(self.is_inclusive, |order| order == side)
    }
}

impl Mirror {
    pub(super) fn take_write(&mut self, event: &Json) -> Option<()> {
        let partition = self.key(&event["key"], false)?.partition;
        event["changes"].as_array()?.iter().try_for_each(|change| self.take_change(partition.clone(), change))
    }

    fn take_change(&mut self, partition: Key, change: &Json) -> Option<()> {
        let (timestamp, expiry) = (change["timestamp"].as_i64()?, expiry(&change["expires"])?);
        let Mirror { shape, rows, tombstones, .. } = self;
        let clustering = change["clustering"].is_object().then_some(prefix(shape, &change["clustering"])?);
        let (key, column) =
            (RowKey { partition, clustering }, change["column"].as_str().and_then(|it| shape.columns.get(it)));
        let mut put = |name: &str, (path, value): (Value, Value)| {
            let (cells, place) = (&mut rows.entry(key.clone()).or_default().cells, (name.to_owned(), path));
            // A deletion wins a tie.
            let rank = |held: &Held| (held.timestamp, held.value == Value::Null);
            let new = Held { value, expiry, timestamp };
            if cells.get(&place).is_none_or(|old| rank(old) < rank(&new)) {
                cells.insert(place, new);
            }
        };
        match change["do"].as_str()? {
            "insert" => put(MARKER, (Value::Null, Value::Int(0))),
            "set" => put(&column?.name, cell(column?, change)?),
            "delete" if !change["element"].is_null() => put(&column?.name, (cell(column?, change)?.0, Value::Null)),
            "delete" => raise(tombstones.columns.entry(column?.name.clone()).or_default(), key, timestamp),
            "delete_row" => raise(&mut tombstones.rows, key, timestamp),
            "delete_partition" => raise(&mut tombstones.partitions, key.partition, timestamp),
            "delete_range" => {
                let (from, to) = (Edge::read(shape, &change["from"])?, Edge::read(shape, &change["to"])?);
                tombstones.ranges.entry(key.partition).or_default().insert(Range { from, to, timestamp });
            }
            _ => return None,
        }
        Some(())
    }
}

fn raise<K: Ord>(deletions: &mut BTreeMap<K, Micros>, key: K, timestamp: Micros) {
    deletions.entry(key).and_modify(|latest| *latest = timestamp.max(*latest)).or_insert(timestamp);
}

/// The leading clustering columns that an object has.
fn prefix(shape: &Shape, object: &Json) -> Option<Key> {
    shape.clustering().iter().map_while(|column| object.get(&column.name).map(|it| value(&column.ty, it))).collect()
}

/// The path and the value of a change.
fn cell(column: &Column, change: &Json) -> Option<(Value, Value)> {
    let (element, json) = (&change["element"], &change["value"]);
    Some(match &column.ty {
        ty if !column.is_unfrozen => (Value::Null, value(ty, json)?),
        Type::Set(item) => (value(item, element)?, value(item, element)?),
        Type::Map(keys, values) => (value(keys, element)?, value(values, json)?),
        Type::List(item) => {
            // The first three groups of a `timeuuid` are its time, the lowest first.
            let mut groups = Vec::from_iter(element.as_str()?.split('-'));
            groups.get_mut(..3)?.reverse();
            (Value::Text(groups.concat()), value(item, json)?)
        }
        Type::User(user) => {
            let (position, field) = (0..).zip(&user.fields).find(|(_, field)| *element == field.name)?;
            (Value::Int(position), value(&field.ty, json)?)
        }
        Type::Int | Type::BigInt | Type::Text | Type::Counter | Type::Tuple(_) => return None,
    })
}
