//! One node's figures of use, as it sends them to another, and their sum. Pure.

use kula_storage::engine::Footprint;
use kula_usage::{ReadCosts, Timings};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    /// By `keyspace.table`.
    pub(super) tables: BTreeMap<String, TableFigures>,
    pub(super) statements: BTreeMap<String, Load>,
    /// The statements on the one table that was asked for. None for all tables, and from earlier releases.
    pub(super) table_statements: Option<BTreeMap<String, Load>>,
    /// The disk space of that table's indexes and views.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) index_bytes: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TableFigures {
    pub reads: Load,
    pub writes: Load,
    /// Requests a second that have begun, of which `hot` is a part.
    pub submitted: f64,
    pub costs: ReadCosts,
    pub footprint: Footprint,
    /// Requests a second, and bytes, by the text of a key.
    pub hot: BTreeMap<String, f64>,
    pub large: BTreeMap<String, u64>,
    pub tokens: BTreeMap<String, i64>,
    /// The most tombstones in one page, by the text of a statement.
    pub tombstones: BTreeMap<String, u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Load {
    pub timings: Timings,
    pub per_second: f64,
    /// The mean number of requests under way.
    pub concurrency: f64,
    /// Requests since the start of the process; only for tables.
    pub all: u64,
}

impl Figures {
    pub(super) fn add(&mut self, other: Figures) {
        other.statements.into_iter().for_each(|(text, load)| self.statements.entry(text).or_default().add(&load));
        for (text, load) in other.table_statements.into_iter().flatten() {
            self.table_statements.get_or_insert_default().entry(text).or_default().add(&load);
        }
        for (name, theirs) in other.tables {
            let own = self.tables.entry(name).or_default();
            own.reads.add(&theirs.reads);
            own.writes.add(&theirs.writes);
            own.costs.add(&theirs.costs);
            own.submitted += theirs.submitted;
            own.tokens.extend(theirs.tokens);
            own.footprint.add(&theirs.footprint);
            theirs.hot.into_iter().for_each(|(key, rate)| *own.hot.entry(key).or_default() += rate);
            for (text, count) in theirs.tombstones {
                own.tombstones.entry(text).and_modify(|it| *it = count.max(*it)).or_insert(count);
            }
            // Each replica reports the same partition.
            theirs.large.into_iter().for_each(|(key, bytes)| {
                _ = own.large.entry(key).and_modify(|it| *it = bytes.max(*it)).or_insert(bytes)
            });
        }
    }
}

impl TableFigures {
    /// The mean of a sum in `costs`; 0 without reads.
    pub fn per_read(&self, sum: u64) -> f64 {
        sum as f64 / self.costs.pages.max(1) as f64
    }
}

impl Load {
    pub fn of(timings: Timings, span: Duration) -> Load {
        let (per_second, concurrency) =
            (timings.count() as f64 / span.as_secs_f64(), timings.total_us as f64 / span.as_micros() as f64);
        Load { timings, per_second, concurrency, all: 0 }
    }

    fn add(&mut self, other: &Load) {
        self.timings.add(&other.timings);
        self.per_second += other.per_second;
        self.concurrency += other.concurrency;
        self.all += other.all;
    }
}
