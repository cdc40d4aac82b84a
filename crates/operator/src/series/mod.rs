//! The figures of all members over a range of time, for the plots of the operations page
//! (`docs/mechanism/monitoring.md`). Each node keeps its own in memory, and the node that is asked gathers them.

mod buckets;
mod log;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use log::{Reading, SeriesLog};
pub use view::ClusterSeries;

use crate::{Operator, limits};
use kula_types::span::millis;
use kula_wire::verbs::status::AskSeries;
use log::Slot;
use serde::{Deserialize, Serialize};
use std::sync::{MutexGuard, PoisonError};

/// A range of time that ends now, with the width of its points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    name: &'static str,
    step_ms: i64,
    points: usize,
}

impl Range {
    /// The range of this name, such as `1h`.
    pub fn named(name: &str) -> Option<Range> {
        Range::all().find(|range| range.name == name)
    }

    fn all() -> impl Iterator<Item = Range> {
        limits::SERIES_RANGES.into_iter().map(|(name, step_s, points)| Range { name, step_ms: step_s * 1_000, points })
    }

    /// The end of the point that covers this moment. Points end at multiples of their width, so all nodes agree on them.
    fn end_of(self, at_ms: i64) -> i64 {
        (at_ms - 1).div_euclid(self.step_ms) * self.step_ms + self.step_ms
    }

    /// The ends of the points after `after_ms`, up to the last sample that every node has had time to take.
    fn times(self, now_ms: i64, after_ms: i64) -> Vec<i64> {
        let settled_ms = now_ms - millis(limits::SAMPLE_SETTLES).cast_signed();
        let last = self.end_of(settled_ms - settled_ms.rem_euclid(millis(limits::SAMPLE_EVERY).cast_signed()));
        let ends = (0..).take(self.points).map(|back| last - back * self.step_ms);
        let mut times = Vec::from_iter(ends.take_while(|end| *end > after_ms));
        times.reverse();
        times
    }
}

/// One node's answer to `AskSeries`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeFigures {
    slots: Vec<Slot>,
    latest: Latest,
}

/// The present state of a node, whatever the range.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Latest {
    /// Host and port at which the node serves HTTP.
    http_address: Option<String>,
    /// The cluster's time at the node's first sample, in ms since 1970.
    since_ms: Option<i64>,
    /// Cores that the process kept busy between the last two samples, and those that it may use.
    cpu_cores: Option<f64>,
    cores: Option<usize>,
    /// Resident memory, and the setting `node.memory`.
    memory_bytes: Option<u64>,
    memory_max_bytes: usize,
    cql_connections: Option<u64>,
    /// Start of the newest backup to which the node has sent all of its data, in ms since 1970.
    backup_ms: Option<i64>,
}

impl Operator {
    /// The points of `range` that end after `after_ms`, for the cluster and for each member.
    pub async fn cluster_series(&self, range: Range, after_ms: i64) -> ClusterSeries {
        let _turn = self.sources.series_turn.lock().await;
        let now_ms = self.now_ms();
        let ask = AskSeries { step_ms: range.step_ms, after_ms };
        let members = self.gather(self.own_series(ask), &ask).await;
        ClusterSeries::of(self.node_name(), range, now_ms, range.times(now_ms, after_ms), members)
    }

    pub(crate) fn own_series(&self, AskSeries { step_ms, after_ms }: AskSeries) -> NodeFigures {
        let (process, backup_ms) = (self.sources.process(), self.sources.backup_ms());
        let cql_connections = self.sources.cql_connections();
        let membership = self.parts().gossip.membership().load();
        let log = self.series_log();
        let latest = Latest {
            http_address: membership.get(membership.me).map(|view| view.about.http_address.clone()),
            since_ms: log.since_ms(),
            cpu_cores: log.cpu_cores(),
            cores: process.map(|process| process.cores),
            memory_bytes: process.and_then(|process| process.resident_bytes),
            memory_max_bytes: self.parts().registry.memory().total(),
            cql_connections,
            backup_ms,
        };
        NodeFigures { slots: log.after(step_ms, after_ms), latest }
    }

    pub(crate) fn series_log(&self) -> MutexGuard<'_, SeriesLog> {
        self.series_log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
