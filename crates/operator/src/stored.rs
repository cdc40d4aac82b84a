//! A stored partition of any kind of table, as operators are shown it.

use kula_kv::{Found, Presented, Value, present_key};
use kula_lattice::{Context, Partition};
use kula_schema::Table;
use kula_types::{PartitionKey, Timestamp};

/// The values of a key at `now`; a typed value as JSON. None if the data does not fit the table.
pub fn shown_cell(
    key: &PartitionKey,
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    resolve_lww: bool,
) -> Option<Presented> {
    if !table.kind.is_typed() {
        return present_key(key, partition, table, now, resolve_lww).ok();
    }
    let value =
        kula_crdt::value(table, &partition.clone().normal(table.floor())).ok()?.zip(partition.highest_timestamp());
    let values = u64::from(value.is_some());
    let found = value.map_or(Found::Nothing, |(json, written)| {
        let content_type = Some("application/json".into());
        Found::One(Value { value: json.to_string().into(), content_type, written, expires: None })
    });
    Some(Presented { found, context: Context::default(), values, lacking: Vec::new() })
}
