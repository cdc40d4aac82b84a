//! A sparse histogram of durations, which adds up across windows and nodes. Pure.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// Leading bits of a duration that its bucket keeps, so that a quantile is at most an eighth too high.
const KEPT_BITS: u32 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timings {
    /// Requests by the upper edge of their bucket, in µs.
    buckets: BTreeMap<u64, u64>,
    pub total_us: u64,
    pub max_us: u64,
}

impl Timings {
    pub fn record(&mut self, took: Duration, weight: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let edge = micros | ((1 << (u64::BITS - micros.leading_zeros()).saturating_sub(KEPT_BITS)) - 1);
        *self.buckets.entry(edge).or_default() += weight;
        self.total_us = self.total_us.saturating_add(micros.saturating_mul(weight));
        self.max_us = self.max_us.max(micros);
    }

    pub fn add(&mut self, other: &Timings) {
        other.buckets.iter().for_each(|(edge, count)| *self.buckets.entry(*edge).or_default() += count);
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.max_us = self.max_us.max(other.max_us);
    }

    pub fn count(&self) -> u64 {
        self.buckets.values().sum()
    }

    /// The duration that this share of the requests stays within; None without requests.
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100), 0);
        let reaches = |(_, count): &(&u64, &u64)| {
            seen += **count;
            seen >= rank
        };
        self.buckets.iter().find(reaches).map(|(edge, _)| self.max_us.min(*edge))
    }
}
