//! The timestamps of an import's records: its start plus the record's number in microseconds.
//!
//! So a record that is sent twice is the same write, and of two with the same key the later one in the file wins, whatever
//! the order in which answers, retries and hints arrive. The start is the cluster's time, which a node provides. With the
//! importing machine's own clock, the records could lose to older values or win over later writes.

use super::lifetimes::Lifetimes;
use kula_types::Timestamp;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

pub struct Dates {
    /// The timestamp of number 0. It only rises.
    first_us: AtomicI64,
    /// Carries the cluster's time on.
    lifetimes: Lifetimes,
}

impl Dates {
    /// `now_us` is the cluster's time, which is later than `first_us` in a resumed import.
    pub fn new(first_us: i64, now_us: i64) -> Dates {
        Dates { first_us: AtomicI64::new(first_us), lifetimes: Lifetimes::new(now_us) }
    }

    pub fn of(&self, number: u64) -> Timestamp {
        Timestamp::from_micros(self.first_us.load(Relaxed).saturating_add_unsigned(number)).unwrap_or(Timestamp::MIN)
    }

    /// Moves all dates up, so that `number` is dated now. An import that outlasts a round of the seal needs this.
    /// The new start goes to `save` before any record uses it.
    pub fn raise(&self, number: u64, save: impl FnOnce(i64)) {
        let first_us = self.lifetimes.now_us().saturating_sub_unsigned(number);
        save(first_us);
        self.first_us.fetch_max(first_us, Relaxed);
    }
}
