//! The answer of `GET /v1/usage`, a contract with clients. Pure.

use super::figures::{Figures, Load, TableFigures};
use crate::limits::{USAGE_KEYS_MAX, USAGE_STATEMENTS_MAX};
use kula_storage::engine::Footprint;
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageView {
    /// The table whose requests take the most time first.
    pub tables: Vec<TableUsageView>,
    /// The statements with the most time in all, and those with the longest execution.
    pub costliest: Vec<StatementView>,
    pub slowest: Vec<StatementView>,
    /// Names of the members whose figures are missing.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableUsageView {
    pub table: String,
    pub reads: RequestsView,
    pub writes: RequestsView,
    /// Means over the pages that replicas have read.
    pub sstables_per_read: f64,
    pub tombstones_per_read: f64,
    /// The sum over all replicas.
    pub stored: Footprint,
    /// Partitions with their share of the table's requests in percent, and with their bytes.
    pub hottest: Vec<KeyView<f64>>,
    pub largest: Vec<KeyView<u64>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestsView {
    pub per_second: f64,
    /// The mean number of requests under way: their rate times their mean latency.
    pub concurrency: f64,
    /// Latencies; None without recent requests.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    pub max_us: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyView<T> {
    /// As in a `WHERE` clause; None for a role that may not read the table.
    pub key: Option<String>,
    pub amount: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatementView {
    pub text: String,
    pub executions: RequestsView,
}

/// The answer to `GET /v1/usage`. `kula top` records only its `UsageView`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct UsageReport {
    #[serde(flatten)]
    pub usage: UsageView,
    /// The statements that were warned of their tombstones, the one with the most first.
    pub most_tombstones: Vec<TombstonesView>,
    /// Present if one table was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<TableDetails>,
    /// Present unless one table was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<crate::load::LoadReport>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TableDetails {
    /// The statements on the table with the most time in all.
    pub statements: Vec<StatementView>,
    /// The part of each member that has answered.
    pub nodes: Vec<NodeTableView>,
    /// The tokens of the hottest and largest partitions, by the texts of their keys. They are texts, because JSON loses digits.
    pub tokens: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeTableView {
    pub name: String,
    pub reads: RequestsView,
    pub writes: RequestsView,
    pub stored: Footprint,
    /// The disk space of indexes and materialized views, which `stored` lacks; None if the node did not tell it.
    pub index_bytes: Option<u64>,
}

impl TableDetails {
    pub(super) fn of(sum: &Figures, mut nodes: Vec<NodeTableView>) -> TableDetails {
        let mut all = Vec::from_iter(sum.table_statements.iter().flatten());
        all.sort_by_key(|(_, load)| Reverse(load.timings.total_us));
        let first = all.into_iter().take(USAGE_STATEMENTS_MAX);
        let statements = first.map(|(text, load)| StatementView { text: text.clone(), executions: load.into() });
        nodes.sort_by_cached_key(|node| crate::by_number(&node.name));
        TableDetails { statements: statements.collect(), nodes, tokens: BTreeMap::new() }
    }
}

impl NodeTableView {
    /// `figures` are one node's, of one table.
    pub(super) fn of(name: String, figures: &Figures) -> NodeTableView {
        let none = TableFigures::default();
        let TableFigures { reads, writes, footprint, .. } = figures.tables.values().next().unwrap_or(&none);
        NodeTableView {
            name,
            reads: reads.into(),
            writes: writes.into(),
            stored: *footprint,
            index_bytes: figures.index_bytes,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TombstonesView {
    pub table: String,
    pub text: String,
    /// The most that one page of the statement has passed.
    pub tombstones: u64,
}

/// One table as this node alone sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LocalTable {
    pub keyspace: String,
    pub name: String,
    pub usage: TableUsageView,
    /// Requests since the start of the process.
    pub read_count: u64,
    pub write_count: u64,
    /// Recent pages that this node has read as a replica, and the median, 99th percentile and maximum of their tombstones.
    pub pages: u64,
    pub tombstones: [u64; 3],
}

impl UsageReport {
    pub(super) fn of(figures: Figures, silent: Vec<String>, may_read: impl Fn(&str, &str) -> bool) -> UsageReport {
        let mut most_tombstones = Vec::new();
        for (table, of_table) in &figures.tables {
            let view = |(text, count): (&String, &u64)| TombstonesView {
                table: table.clone(),
                text: text.clone(),
                tombstones: *count,
            };
            most_tombstones.extend(of_table.tombstones.iter().map(view));
        }
        most_tombstones.sort_by_key(|it| Reverse(it.tombstones));
        most_tombstones.truncate(USAGE_STATEMENTS_MAX);
        UsageReport { usage: UsageView::of(figures, silent, may_read), most_tombstones, details: None, load: None }
    }
}

impl UsageView {
    pub(super) fn of(figures: Figures, silent: Vec<String>, may_read: impl Fn(&str, &str) -> bool) -> UsageView {
        let shows_keys = |name: &str| name.split_once('.').is_some_and(|(keyspace, table)| may_read(keyspace, table));
        let mut tables =
            Vec::from_iter(figures.tables.iter().map(|(name, it)| TableUsageView::of(name, it, shows_keys(name))));
        let time = |table: &TableUsageView| table.reads.concurrency + table.writes.concurrency;
        tables.sort_by(|one, other| {
            time(other).total_cmp(&time(one)).then(other.stored.disk_bytes.cmp(&one.stored.disk_bytes))
        });
        let first_by = |rank: fn(&Load) -> u64| {
            let mut all = Vec::from_iter(&figures.statements);
            all.sort_by_key(|(_, load)| Reverse(rank(load)));
            let first = all.into_iter().take(USAGE_STATEMENTS_MAX);
            first.map(|(text, load)| StatementView { text: text.clone(), executions: load.into() }).collect()
        };
        UsageView {
            tables,
            costliest: first_by(|it| it.timings.total_us),
            slowest: first_by(|it| it.timings.max_us),
            silent,
        }
    }
}

impl TableUsageView {
    pub(super) fn of(name: &str, figures: &TableFigures, shows_keys: bool) -> TableUsageView {
        let (key, all) = (|text: &String| shows_keys.then(|| text.clone()), figures.submitted);
        let shares =
            figures.hot.iter().map(|(text, rate)| KeyView { key: key(text), amount: 100.0 * rate / all.max(*rate) });
        let mut hottest = Vec::from_iter(shares.filter(|it| it.amount >= 1.0));
        hottest.sort_by(|one, other| other.amount.total_cmp(&one.amount));
        hottest.truncate(USAGE_KEYS_MAX);
        let mut largest =
            Vec::from_iter(figures.large.iter().map(|(text, bytes)| KeyView { key: key(text), amount: *bytes }));
        largest.sort_by_key(|it| Reverse(it.amount));
        largest.truncate(USAGE_KEYS_MAX);
        TableUsageView {
            table: name.into(),
            reads: (&figures.reads).into(),
            writes: (&figures.writes).into(),
            sstables_per_read: figures.per_read(figures.costs.sstables),
            tombstones_per_read: figures.per_read(figures.costs.tombstones),
            stored: figures.footprint,
            hottest,
            largest,
        }
    }
}

impl From<&Load> for RequestsView {
    fn from(&Load { ref timings, per_second, concurrency, .. }: &Load) -> RequestsView {
        let [p50_us, p99_us, max_us] = [50, 99, 100].map(|percent| timings.percentile_us(percent));
        RequestsView { per_second, concurrency, p50_us, p99_us, max_us }
    }
}
