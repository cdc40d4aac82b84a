//! From a node's own counters to its last minute. Pure: the counters are read from the text of its metrics.

use crate::decide::Minute;
use std::{collections::BTreeMap, time::Duration};

/// A node's counters since its start, and its present use of the disk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counters {
    requests: f64,
    /// For each bound in µs: the number of requests that took at most that long.
    within_us: BTreeMap<u64, f64>,
    /// Bytes that the node's tables take on disk.
    data_bytes: f64,
    /// CPU time of the process.
    pub cpu: Duration,
    /// Free space of the data directory's file system.
    pub free_bytes: u64,
}

impl Counters {
    /// Reads the counters from a page of metrics. A scan takes as long as its page is large, so it is no part of the
    /// p99.
    pub fn of_metrics(page: &str) -> Counters {
        let mut counters = Counters::default();
        for line in page.lines() {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            match name {
                "kula_requests_total" => counters.requests += value,
                "kula_storage_sstable_bytes" => counters.data_bytes += value,
                "kula_request_seconds_bucket" if !labels.contains("operation=\"scan\"") => {
                    let bound = labels.split("le=\"").nth(1).and_then(|bound| bound.split('"').next());
                    if let Some(Ok(seconds)) = bound.map(str::parse::<f64>) {
                        *counters.within_us.entry(micros(seconds)).or_default() += value;
                    }
                }
                _ => {}
            }
        }
        counters
    }

    /// The minute between `earlier` and these counters, which took `span`.
    pub fn minute_since(&self, earlier: &Counters, span: Duration, cores: usize) -> Minute {
        let seconds = span.as_secs_f64().max(f64::EPSILON);
        let busy = self.cpu.saturating_sub(earlier.cpu).as_secs_f64();
        let disk = self.data_bytes + self.free_bytes as f64;
        Minute {
            operations: (self.requests - earlier.requests).max(0.0) / seconds,
            cpu: (busy / seconds / cores.max(1) as f64).min(1.0),
            p99_us: self.p99_us_since(earlier),
            disk: if disk > 0.0 { self.data_bytes / disk } else { 0.0 },
        }
    }

    /// The p99, placed evenly within its bucket: the buckets' bounds double, which is too coarse for a target.
    fn p99_us_since(&self, earlier: &Counters) -> f64 {
        let new = |(bound, count): (&u64, &f64)| (*bound, count - earlier.within_us.get(bound).copied().unwrap_or(0.0));
        let Some((_, all)) = self.within_us.iter().next_back().map(new).filter(|(_, all)| *all > 0.0) else {
            return 0.0;
        };
        let wanted = all * 0.99;
        let (mut from_us, mut below) = (0, 0.0);
        for (bound, count) in self.within_us.iter().map(new) {
            if count >= wanted {
                // The last bucket has no upper bound, so its lower bound is the estimate.
                let width = if bound == u64::MAX { 0 } else { bound - from_us };
                return from_us as f64 + width as f64 * (wanted - below) / (count - below).max(1.0);
            }
            (from_us, below) = (bound, count);
        }
        from_us as f64
    }
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "casts from f64 saturate, as +Inf must")]
fn micros(seconds: f64) -> u64 {
    (seconds * 1e6).round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: &str = "\
# TYPE kula_requests counter
kula_requests_total{operation=\"get\",outcome=\"ok\"} 1000
kula_requests_total{operation=\"put\",outcome=\"timeout\"} 0
kula_request_seconds_bucket{le=\"0.0001\",operation=\"get\"} 900
kula_request_seconds_bucket{le=\"0.0002\",operation=\"get\"} 1000
kula_request_seconds_bucket{le=\"+Inf\",operation=\"get\"} 1000
kula_storage_sstable_bytes{shard=\"0\"} 100
";
    const LATER: &str = "\
kula_requests_total{operation=\"get\",outcome=\"ok\"} 6900
kula_requests_total{operation=\"put\",outcome=\"timeout\"} 100
kula_request_seconds_bucket{le=\"0.0001\",operation=\"get\"} 900
kula_request_seconds_bucket{le=\"0.0002\",operation=\"get\"} 7000
kula_request_seconds_bucket{le=\"+Inf\",operation=\"get\"} 7000
kula_request_seconds_bucket{le=\"13.1072\",operation=\"scan\"} 9
kula_storage_sstable_bytes{shard=\"0\"} 100
kula_storage_sstable_bytes{shard=\"1\"} 200
";

    #[test]
    fn a_minute_is_what_came_between_two_pages_of_metrics() {
        let earlier = Counters { cpu: Duration::from_secs(5), ..Counters::of_metrics(EARLIER) };
        let later = Counters { cpu: Duration::from_secs(65), free_bytes: 700, ..Counters::of_metrics(LATER) };
        let minute = later.minute_since(&earlier, Duration::from_secs(60), 2);
        assert_eq!(minute, Minute { operations: 100.0, cpu: 0.5, p99_us: 199.0, disk: 0.3 });
    }

    #[test]
    fn a_quiet_minute_has_no_p99_and_an_endless_one_has_the_last_bound() {
        let page = Counters::of_metrics(EARLIER);
        let quiet = page.minute_since(&page, Duration::from_secs(60), 2);
        assert_eq!(quiet, Minute { disk: 1.0, ..Minute::default() }, "and nothing is free");
        let slow = "kula_request_seconds_bucket{le=\"13.1072\",operation=\"get\"} 0\n\
            kula_request_seconds_bucket{le=\"+Inf\",operation=\"get\"} 5\n";
        let minute = Counters::of_metrics(slow).minute_since(&Counters::default(), Duration::from_secs(60), 2);
        assert_eq!(minute.p99_us, 13_107_200.0);
    }
}
