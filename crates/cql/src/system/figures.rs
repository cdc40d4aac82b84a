//! The tables of `system_views` that show this node's settings and its figures of each table.

use super::{
    definitions::{SystemTable, VIEWS},
    row::{RowBuilder, SystemRow},
};
use kula_operator::usage::{LocalTable, RequestsView};
use serde_json::Value;

/// `config` is the answer of `/v1/config`, which has no secrets. The names are Kula's.
pub fn settings(config: &Value) -> Vec<SystemRow> {
    let row = |setting: &Value| {
        let value = &setting["value"];
        let text = value.as_str().map(str::to_owned).or_else(|| (!value.is_null()).then(|| value.to_string()));
        Some(
            RowBuilder::new(VIEWS, "settings")
                .text("name", setting["key"].as_str()?)
                .optional_text("value", text)
                .finish(),
        )
    };
    config.as_array().into_iter().flatten().filter_map(row).collect()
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
