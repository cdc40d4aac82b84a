//! The text of `kula table stats` (`docs/operate/hot-partitions.md`). Pure.

use super::top::sample::rounded;
use crate::print;
use kula_operator::usage::{
    KeyView, RequestsView, StatementView, TableDetails, TableUsageView, TombstonesView, UsageReport, UsageView,
};
use kula_types::span::micros_text;

/// Statements of each list that are printed.
const STATEMENTS_MAX: usize = 5;

pub fn page(UsageReport { usage, most_tombstones, details: of_table, .. }: &UsageReport, is_detailed: bool) -> String {
    let index_bytes: u64 = of_table.iter().flat_map(|it| &it.nodes).filter_map(|node| node.index_bytes).sum();
    let mut parts = if is_detailed {
        usage.tables.iter().map(|it| details(it, index_bytes, of_table.as_ref())).collect()
    } else {
        overview(usage)
    };
    parts.extend((!most_tombstones.is_empty()).then(|| tombstones(most_tombstones)));
    parts.extend(
        (!usage.silent.is_empty())
            .then(|| format!("the figures lack {}, which gave no answer", usage.silent.join(", "))),
    );
    let untold = of_table.iter().flat_map(|it| &it.nodes).filter(|node| index_bytes > 0 && node.index_bytes.is_none());
    parts.extend(untold.map(|node| format!("indexes on {} are not counted", node.name)));
    parts.join("\n\n")
}

fn overview(usage: &UsageView) -> Vec<String> {
    if usage.tables.is_empty() {
        return vec!["no table has data or requests".into()];
    }
    let row = |it: &TableUsageView| {
        vec![
            it.table.clone(),
            number(it.reads.per_second),
            latency(it.reads.p99_us),
            number(it.writes.per_second),
            latency(it.writes.p99_us),
            print::bytes(it.stored.disk_bytes),
            number(it.tombstones_per_read),
            it.hottest.first().map_or("-".into(), |key| percent(key.amount)),
            it.largest.first().map_or("-".into(), |key| print::bytes(key.amount)),
        ]
    };
    let titles = ["TABLE", "READS/S", "P99", "WRITES/S", "P99", "DISK", "TOMBSTONES/READ", "HOTTEST", "LARGEST"];
    let mut parts = vec![print::table(&titles, usage.tables.iter().map(row).collect())];
    let lists = [("costliest statements", &usage.costliest), ("slowest statements", &usage.slowest)];
    parts.extend(lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(title, list)| statements(title, list)));
    parts.push("kula table stats KEYSPACE.TABLE names the hottest and largest partitions".into());
    parts
}

fn statements(title: &str, list: &[StatementView]) -> String {
    let lines = list.iter().take(STATEMENTS_MAX).map(|it| format!("\n  {}\n    {}", it.text, requests(&it.executions)));
    format!("{title}:{}", lines.collect::<String>())
}

fn tombstones(list: &[TombstonesView]) -> String {
    let line =
        |it: &TombstonesView| format!("\n  {}\n    {} tombstones in one page", it.text, print::count(it.tombstones));
    format!(
        "statements that pass the most tombstones:{}",
        list.iter().take(STATEMENTS_MAX).map(line).collect::<String>()
    )
}

fn details(it: &TableUsageView, index_bytes: u64, of_table: Option<&TableDetails>) -> String {
    let (stored, bytes) = (&it.stored, print::bytes);
    let mut lines = vec![
        ("reads", requests(&it.reads)),
        ("writes", requests(&it.writes)),
        (
            "each read",
            format!(
                "{} SSTables, {} tombstones in a replica's page",
                number(it.sstables_per_read),
                number(it.tombstones_per_read)
            ),
        ),
        (
            "all replicas",
            format!(
                "{} in {} SSTables, roughly {} in memtables",
                bytes(stored.disk_bytes),
                stored.sstables,
                bytes(stored.memtable_bytes)
            ),
        ),
        ("on disk", format!("{} rows, {} tombstones", print::count(stored.rows), print::count(stored.tombstones))),
        (
            "compaction",
            format!("{} due; up to {} SSTables overlap", bytes(stored.compaction_backlog_bytes), stored.overlap),
        ),
    ];
    if index_bytes > 0 {
        let all = bytes(stored.disk_bytes + index_bytes);
        lines.push(("with indexes", format!("{all} on disk, of which indexes and views take {}", bytes(index_bytes))));
    }
    lines.extend(
        it.hottest.iter().map(|key| ("hot", format!("{} of the requests: {}", percent(key.amount), named(key)))),
    );
    lines.extend(it.largest.iter().map(|key| ("large", format!("about {}: {}", bytes(key.amount), named(key)))));
    lines.extend(of_table.iter().flat_map(|it| &it.tokens).map(|(key, token)| ("token", format!("{token}: {key}"))));
    it.table.clone() + &lines.iter().map(|(title, text)| format!("\n  {title:<14}{text}")).collect::<String>()
}

fn named<T>(key: &KeyView<T>) -> &str {
    key.key.as_deref().unwrap_or("the key needs SELECT on the table")
}

fn requests(it: &RequestsView) -> String {
    let [p50, p99, max] = [it.p50_us, it.p99_us, it.max_us].map(latency);
    format!("{}/s, p50 {p50}, p99 {p99}, longest {max}", number(it.per_second))
}

fn latency(micros: Option<u64>) -> String {
    micros.map_or("-".into(), micros_text)
}

fn number(value: f64) -> String {
    if value > 0.0 && value < 10.0 { format!("{value:.1}") } else { print::count(rounded(value)) }
}

fn percent(value: f64) -> String {
    format!("{value:.0}%")
}
