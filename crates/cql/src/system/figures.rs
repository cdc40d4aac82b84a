//! The tables of `system_views` that show this node's settings and its figures of each table.

use super::{
    definitions::{SystemTable, VIEWS},
    row::{RowBuilder, SystemRow},
};
use kula_operator::{
    ClusterSettings, ComparedSetting,
    usage::{LocalTable, RequestsView},
};
use std::collections::BTreeMap;

/// The names are Kula's, and no value is a secret. A member whose settings are unknown has `?` in `values_elsewhere`.
pub fn settings(all: &ClusterSettings) -> Vec<SystemRow> {
    let row = |ComparedSetting { here, elsewhere, .. }: &ComparedSetting| {
        let others = elsewhere.iter().flat_map(|other| other.nodes.iter().map(|node| (node.as_str(), &*other.value)));
        let by_node = BTreeMap::from_iter(others.chain(all.missing().map(|node| (node, "?"))));
        RowBuilder::new(VIEWS, "settings")
            .text("name", &here.key)
            .text("value", &here.value)
            .text("value_origin", &here.origin)
            .texts("values_elsewhere", by_node.into_iter().flat_map(|(node, value)| [node, value]))
            .finish()
    };
    all.settings.iter().map(row).collect()
}

/// The rows of a view that has one for each table.
pub fn table_figures(view: &SystemTable, tables: &[LocalTable]) -> Vec<SystemRow> {
    let row = |table: &LocalTable| {
        let row =
            RowBuilder::new(VIEWS, view.name).text("keyspace_name", &table.keyspace).text("table_name", &table.name);
        let mebibytes = |row: RowBuilder, bytes: u64| row.count("mebibytes", bytes.div_ceil(1 << 20));
        match view.name {
            "coordinator_read_latency" => latencies(row, table.read_count, &table.usage.reads),
            "coordinator_write_latency" => latencies(row, table.write_count, &table.usage.writes),
            "disk_usage" => mebibytes(row, table.usage.stored.disk_bytes),
            "max_partition_size" => mebibytes(row, table.usage.largest.first().map_or(0, |largest| largest.amount)),
            "tombstones_per_read" => {
                let [median, high, most] = table.tombstones.map(|count| count as f64);
                row.count("count", table.pages).double("p50th", median).double("p99th", high).double("max", most)
            }
            other => unreachable!("{other} has no row for each table"),
        }
    };
    tables.iter().map(row).map(RowBuilder::finish).collect()
}

fn latencies(row: RowBuilder, count: u64, recent: &RequestsView) -> RowBuilder {
    let millis = |micros: Option<u64>| micros.unwrap_or(0) as f64 / 1_000.0;
    row.count("count", count)
        .double("p50th_ms", millis(recent.p50_us))
        .double("p99th_ms", millis(recent.p99_us))
        .double("max_ms", millis(recent.max_us))
        .double("per_second", recent.per_second)
}
