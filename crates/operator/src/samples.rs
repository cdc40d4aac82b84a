//! This node's figures of the last hour, in memory, and the loop that takes them, also for `crate::series`.
//!
//! `SampleLog` is pure: it turns successive readings of counters into rates and percentiles, and keeps the latest
//! `limits::SAMPLES_MAX` of them.

use crate::{Operator, limits, series, view::load_bytes};
use kula_actor::HistogramCounts;
use kula_clock::Clock;
use kula_coordinator::RequestCounts;
use kula_types::{Mono, span::millis};
use serde::Serialize;
use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

/// The answer of `GET /v1/samples`.
#[derive(Clone, Debug, Serialize)]
pub struct Samples {
    pub node: Arc<str>,
    /// The cluster's time, in ms since 1970.
    pub now_ms: i64,
    /// Usual distance between two samples, in ms.
    pub every_ms: u64,
    /// At most `limits::SAMPLES_MAX`, the oldest first.
    pub samples: Vec<Sample>,
}

/// One interval. Rates are per second, and count the requests that this node coordinated.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Sample {
    /// End of the interval by the cluster's time, in ms since 1970.
    pub at_ms: i64,
    pub reads_s: f64,
    pub writes_s: f64,
    pub failed_s: f64,
    pub refused_s: f64,
    /// Latency without scans, at most an eighth too high; None if there was no such request.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    #[serde(flatten)]
    pub gauges: Gauges,
}

/// The figures that describe a moment, not an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Gauges {
    /// Bytes of data in memory and in tables; None if a shard did not answer.
    pub load_bytes: Option<u64>,
    /// Free bytes on the disk of the data directory; None if unknown.
    pub free_bytes: Option<u64>,
    /// Number of hints that this node keeps for others.
    pub hints: u64,
}

/// The counters at one moment, counted from the start of the process.
struct Reading {
    at: Mono,
    requests: RequestCounts,
    latencies: HistogramCounts,
}

#[derive(Default)]
pub(crate) struct SampleLog {
    previous: Option<Reading>,
    /// Invariant: `at_ms` rises.
    samples: VecDeque<Sample>,
}

impl SampleLog {
    /// Adds the interval since the previous reading. The first sample has an empty interval, so its rates are zero.
    fn record(&mut self, at_ms: i64, now: Reading, gauges: Gauges) {
        let then = self.previous.as_ref().unwrap_or(&now);
        let seconds = now.at.since(then.at).as_secs_f64().max(1e-3);
        let rate = |now: u64, then: u64| (now.saturating_sub(then) as f64 / seconds * 100.0).round() / 100.0;
        let latencies = now.latencies.since(&then.latencies);
        let micros = |quantile| (latencies.total() > 0).then(|| latencies.quantile(quantile).div_ceil(1_000));
        let sample = Sample {
            at_ms,
            reads_s: rate(now.requests.reads, then.requests.reads),
            writes_s: rate(now.requests.writes, then.requests.writes),
            failed_s: rate(now.requests.failed, then.requests.failed),
            refused_s: rate(now.requests.refused, then.requests.refused),
            p50_us: micros(0.5),
            p99_us: micros(0.99),
            gauges,
        };
        // A clock that was set back has left samples in the future.
        self.samples.retain(|earlier| earlier.at_ms < at_ms);
        if self.samples.len() == limits::SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.previous = Some(now);
    }

    fn after(&self, after_ms: i64) -> Vec<Sample> {
        self.samples.iter().filter(|sample| sample.at_ms > after_ms).copied().collect()
    }
}

/// The time until the next sample. All nodes take theirs at the same cluster time, so that they can be added up.
fn pause_after(at_ms: i64) -> Duration {
    let late = Duration::from_millis(at_ms.unsigned_abs() % millis(limits::SAMPLE_EVERY));
    let pause = limits::SAMPLE_EVERY - late;
    if pause < limits::SAMPLE_PAUSE_MIN { pause + limits::SAMPLE_EVERY } else { pause }
}

impl Operator {
    /// The samples that were taken later than `after_ms`, in ms since 1970.
    pub fn samples(&self, after_ms: i64) -> Samples {
        let (node, every_ms) = (self.parts().name.clone(), millis(limits::SAMPLE_EVERY));
        let samples = self.sample_log().after(after_ms);
        Samples { node, now_ms: self.now_ms(), every_ms, samples }
    }

    /// Takes a sample now and then at each multiple of `limits::SAMPLE_EVERY`, until the future is dropped.
    pub async fn take_samples(&self) -> Infallible {
        let parts = self.parts();
        loop {
            let load_bytes = load_bytes(&parts.shard_statistics(limits::PART_TIMEOUT).await);
            let hints = parts.handoff.counts().load().total();
            let gauges = Gauges { load_bytes, free_bytes: parts.disk.free_bytes().ok(), hints };
            let requests = RequestCounts::of(&parts.registry);
            let reading = Reading { at: parts.clock.mono(), requests, latencies: parts.latencies.counts() };
            let (at_ms, process) = (self.now_ms(), self.sources.process());
            let of_series = series::Reading {
                at: reading.at,
                at_ms,
                requests,
                latencies: reading.latencies.clone(),
                cpu: process.map(|process| process.cpu),
                memory_bytes: process.and_then(|process| process.resident_bytes),
                cql_connections: self.sources.cql_connections(),
                gauges,
            };
            self.series_log().record(of_series);
            self.sample_log().record(at_ms, reading, gauges);
            self.forget_dropped_tables();
            tokio::time::sleep(pause_after(at_ms)).await;
        }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.clock().wall().micros() / 1_000
    }

    fn sample_log(&self) -> MutexGuard<'_, SampleLog> {
        self.sample_log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_actor::Latencies;

    fn reading(second: u64, requests: RequestCounts, latencies: &Latencies) -> Reading {
        Reading { at: Mono(Duration::from_secs(second)), requests, latencies: latencies.counts() }
    }

    /// The times that an idle node keeps of samples at these times.
    fn kept(times_ms: impl IntoIterator<Item = i64>, after_ms: i64) -> Vec<i64> {
        let mut log = SampleLog::default();
        for (second, at_ms) in (0..).zip(times_ms) {
            log.record(at_ms, reading(second, RequestCounts::default(), &Latencies::default()), Gauges::default());
        }
        log.after(after_ms).iter().map(|sample| sample.at_ms).collect()
    }

    #[test]
    fn a_sample_describes_only_its_own_interval() {
        let (mut log, latencies) = (SampleLog::default(), Latencies::default());
        (0..100).for_each(|_| latencies.record(Duration::from_secs(1)));
        log.record(1, reading(5, RequestCounts { reads: 100, ..Default::default() }, &latencies), Gauges::default());
        (0..100).for_each(|at| latencies.record(Duration::from_millis(if at < 5 { 50 } else { 1 })));
        let requests = RequestCounts { reads: 160, writes: 40, failed: 1, refused: 4 };
        log.record(2, reading(25, requests, &latencies), Gauges::default());
        log.record(3, reading(35, requests, &latencies), Gauges::default());

        let [first, busy, idle] = log.after(0)[..] else { panic!("three samples") };
        assert_eq!([busy.reads_s, busy.writes_s, busy.failed_s, busy.refused_s], [3.0, 2.0, 0.05, 0.2]);
        assert!(matches!((busy.p50_us, busy.p99_us), (Some(1_000..=1_125), Some(50_000..=56_250))), "{busy:?}");
        assert_eq!([first, idle].map(|sample| (sample.reads_s, sample.p99_us)), [(0.0, None); 2]);
    }

    #[test]
    fn samples_fall_on_multiples_of_their_interval_also_if_a_timer_is_early() {
        assert_eq!([50_004, 53_000, 59_998].map(|at_ms| millis(pause_after(at_ms))), [9_996, 7_000, 10_002]);
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        assert_eq!(kept(1..=1_000, 0), (641..=1_000).collect::<Vec<_>>());
        assert_eq!(kept(1..=1_000, 998), [999, 1_000]);
    }

    #[test]
    fn times_rise_even_if_the_clock_goes_back() {
        assert_eq!(kept([10, 20, 30, 15, 25], 0), [10, 15, 25]);
    }
}
