//! Latencies as counts in the buckets of `kula_actor::Latencies`. Counts add up across times and nodes, which
//! percentiles do not. Pure.

use kula_actor::HistogramCounts;
use serde::{Deserialize, Serialize};

/// The buckets in use: the upper edge in µs, and the number of requests. Invariant: the edges rise.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Buckets(Vec<(u64, u64)>);

impl Buckets {
    pub fn of(counts: &HistogramCounts) -> Buckets {
        let (total, mut seen, mut found) = (counts.total(), 0, Vec::new());
        while seen < total {
            // The quantile of the next request is the edge of the next bucket in use.
            let edge_ns = counts.quantile((seen as f64 + 0.5) / total as f64);
            let within = total - counts.above(edge_ns - 1);
            assert!(within > seen, "a quantile's bucket holds a request");
            found.push((edge_ns.div_ceil(1_000), within - seen));
            seen = within;
        }
        Buckets(found)
    }

    pub fn add(&mut self, other: &Buckets) {
        self.0.extend(&other.0);
        self.0.sort_by_key(|(edge, _)| *edge);
        self.0.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                earlier.1 = earlier.1.saturating_add(later.1);
            }
            is_same
        });
        self.0.shrink_to_fit();
    }

    /// The time that this share of the requests stays within; None without requests.
    pub fn percentile_us(&self, percent: u8) -> Option<u64> {
        let total: u128 = self.0.iter().map(|(_, count)| u128::from(*count)).sum();
        let (rank, mut seen) = ((total * u128::from(percent)).div_ceil(100), 0);
        let reaches = |(_, count): &&(u64, u64)| {
            seen += u128::from(*count);
            seen >= rank
        };
        self.0.iter().find(reaches).map(|(edge, _)| *edge)
    }
}
