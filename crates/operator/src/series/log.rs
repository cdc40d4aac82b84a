//! One node's figures for each range of time. Every reading goes into the newest slot of each range, so a long range
//! has the same requests as a short one, in wider slots. Pure.

use super::{Range, buckets::Buckets};
use crate::samples::Gauges;
use kula_actor::HistogramCounts;
use kula_coordinator::RequestCounts;
use kula_types::{Mono, span::millis};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The counters since the start of the process, and the gauges, at one moment.
pub(crate) struct Reading {
    pub at: Mono,
    /// The cluster's time, in ms since 1970.
    pub at_ms: i64,
    pub requests: RequestCounts,
    pub latencies: HistogramCounts,
    pub cpu: Option<Duration>,
    pub memory_bytes: Option<u64>,
    pub cql_connections: Option<u64>,
    pub gauges: Gauges,
}

/// The measurements of one node for one point of a plot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Slot {
    pub end_ms: i64,
    /// The time that the counts cover. It is less than the slot's width in a node's first and in its newest slot.
    pub span_ms: u64,
    pub reads: u64,
    pub writes: u64,
    pub failed: u64,
    pub refused: u64,
    pub latencies: Buckets,
    pub cpu_us: Option<u64>,
    /// The highest readings, so that a wide slot does not hide a peak.
    pub memory_bytes: Option<u64>,
    pub hints: u64,
    pub cql_connections: Option<u64>,
    /// The last readings.
    pub load_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}

impl Slot {
    fn between(then: &Reading, now: &Reading) -> Slot {
        let cpu = now.cpu.zip(then.cpu).map(|(now, then)| kula_types::span::micros(now.saturating_sub(then)));
        Slot {
            end_ms: now.at_ms,
            span_ms: millis(now.at.since(then.at)),
            reads: now.requests.reads.saturating_sub(then.requests.reads),
            writes: now.requests.writes.saturating_sub(then.requests.writes),
            failed: now.requests.failed.saturating_sub(then.requests.failed),
            refused: now.requests.refused.saturating_sub(then.requests.refused),
            latencies: Buckets::of(&now.latencies.since(&then.latencies)),
            cpu_us: cpu,
            memory_bytes: now.memory_bytes,
            hints: now.gauges.hints,
            cql_connections: now.cql_connections,
            load_bytes: now.gauges.load_bytes,
            free_bytes: now.gauges.free_bytes,
        }
    }

    fn extend(&mut self, later: &Slot) {
        self.span_ms += later.span_ms;
        self.reads += later.reads;
        self.writes += later.writes;
        self.failed += later.failed;
        self.refused += later.refused;
        self.latencies.add(&later.latencies);
        self.cpu_us = self.cpu_us.into_iter().chain(later.cpu_us).reduce(u64::saturating_add);
        self.memory_bytes = self.memory_bytes.max(later.memory_bytes);
        self.hints = self.hints.max(later.hints);
        self.cql_connections = self.cql_connections.max(later.cql_connections);
        self.load_bytes = later.load_bytes.or(self.load_bytes);
        self.free_bytes = later.free_bytes.or(self.free_bytes);
    }

    /// The rate of a count. None if the slot covers no time.
    pub fn per_second(&self, count: u64) -> Option<f64> {
        (self.span_ms > 0).then(|| count as f64 * 1e3 / self.span_ms as f64)
    }

    pub fn cpu_cores(&self) -> Option<f64> {
        Some(self.per_second(self.cpu_us?)? / 1e6)
    }
}

#[derive(Default)]
pub(crate) struct SeriesLog {
    previous: Option<Reading>,
    since_ms: Option<i64>,
    cpu_cores: Option<f64>,
    /// By the width of their slots. Invariant: `end_ms` rises.
    ranges: BTreeMap<i64, VecDeque<Slot>>,
}

impl SeriesLog {
    pub fn record(&mut self, now: Reading) {
        let interval = Slot::between(self.previous.as_ref().unwrap_or(&now), &now);
        // A reading comes a little after the end of its slot, so the middle of its interval says where it belongs.
        let middle_ms = now.at_ms - (interval.span_ms / 2).cast_signed();
        for range in Range::all() {
            let (end_ms, slots) = (range.end_of(middle_ms), self.ranges.entry(range.step_ms).or_default());
            // A clock that was set back has left slots in the future.
            slots.truncate(slots.partition_point(|slot| slot.end_ms <= end_ms));
            match slots.back_mut().filter(|slot| slot.end_ms == end_ms) {
                Some(slot) => slot.extend(&interval),
                None => slots.push_back(Slot { end_ms, ..interval.clone() }),
            }
            // One slot more than is shown, because the newest may not have settled.
            slots.drain(..slots.len().saturating_sub(range.points + 1));
        }
        self.since_ms.get_or_insert(now.at_ms);
        self.cpu_cores = interval.cpu_cores();
        self.previous = Some(now);
    }

    pub(super) fn after(&self, step_ms: i64, after_ms: i64) -> Vec<Slot> {
        self.ranges.get(&step_ms).into_iter().flatten().filter(|slot| slot.end_ms > after_ms).cloned().collect()
    }

    pub(super) fn since_ms(&self) -> Option<i64> {
        self.since_ms
    }

    pub(super) fn cpu_cores(&self) -> Option<f64> {
        self.cpu_cores
    }
}
