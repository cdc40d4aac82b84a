//! The metrics of tables as OpenMetrics text. They are not in the registry, whose series outlive a dropped table. Pure.
//!
//! Names of keyspaces and tables have only letters, digits and underscores, so a label needs no escapes.

use super::figures::{Load, TableFigures};
use std::collections::BTreeMap;

const END: &str = "# EOF\n";

/// A name, its help, and its value.
type Gauge = (&'static str, &'static str, fn(&TableFigures) -> f64);

const GAUGES: [Gauge; 7] = [
    ("kula_table_disk_bytes", "Size of the table's SSTables", |it| it.footprint.disk_bytes as f64),
    ("kula_table_sstables", "Live SSTables", |it| it.footprint.sstables as f64),
    ("kula_table_tombstones", "Tombstones and expired values in SSTables", |it| it.footprint.tombstones as f64),
    ("kula_table_compaction_backlog_bytes", "Input of the merges that are due", |it| {
        it.footprint.compaction_backlog_bytes as f64
    }),
    ("kula_table_largest_partition_bytes", "Estimate of the largest partition", |it| {
        it.large.values().max().map_or(0.0, |it| *it as f64)
    }),
    ("kula_table_sstables_per_read", "SSTables that a recent read had to consider", |it| {
        it.per_read(it.costs.sstables)
    }),
    ("kula_table_tombstones_per_read", "Tombstones in the page of a recent read", |it| {
        it.per_read(it.costs.tombstones)
    }),
];

/// `page` with the metrics of these tables before its end.
pub(super) fn inserted(page: &str, tables: &BTreeMap<String, TableFigures>) -> String {
    let mut page = page.strip_suffix(END).unwrap_or(page).to_owned();
    let mut family = |name: &str, kind: &str, help: &str, series: Vec<String>| {
        page.extend((!series.is_empty()).then(|| format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")));
        page.extend(series.iter().map(|rest| format!("{name}{rest}\n")));
    };
    for (name, help, value) in GAUGES {
        family(
            name,
            "gauge",
            help,
            tables.iter().map(|(table, it)| format!("{{table=\"{table}\"}} {}", value(it))).collect(),
        );
    }
    let loads: Vec<(String, &Load)> = tables
        .iter()
        .flat_map(|(table, it)| {
            [("read", &it.reads), ("write", &it.writes)]
                .map(|(operation, load)| (format!("table=\"{table}\",operation=\"{operation}\""), load))
        })
        .collect();
    let counts = loads.iter().map(|(labels, load)| format!("_total{{{labels}}} {}", load.all));
    family("kula_table_requests", "counter", "Requests that this node coordinated", counts.collect());
    let latencies = loads.iter().flat_map(|(labels, load)| {
        [("0.5", 50), ("0.99", 99)].into_iter().filter_map(move |(quantile, percent)| {
            Some(format!("{{{labels},quantile=\"{quantile}\"}} {}", load.timings.percentile_us(percent)? as f64 / 1e6))
        })
    });
    family("kula_table_latency_seconds", "gauge", "Latency of recent requests", latencies.collect());
    page + END
}
