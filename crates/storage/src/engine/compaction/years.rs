//! The plans over years of hourly windows, without a disk: how many SSTables stay, how often a byte is rewritten, and how
//! long expired data waits for the rest of its SSTable.

use super::{Candidate, Lifetime, MergeBounds, SmallRule, plans};
use crate::{
    engine::sstable::{FileId, TimestampSpan},
    limits,
};
use kula_testkit::Random;
use kula_types::{TableId, TableSettings, Timestamp, Token};

const YEAR: i64 = 365 * 24;

fn hour(number: i64) -> Timestamp {
    Timestamp::from_micros(number * 3_600_000_000).unwrap()
}

struct Table {
    random: Random,
    settings: TableSettings,
    share: Option<usize>,
    /// Each SSTable, with the hour in which its first value expires.
    live: Vec<(Candidate, Option<i64>)>,
    flushed: u64,
    merged: u64,
}

impl Table {
    fn new(window: &str) -> Table {
        let settings = TableSettings { window: window.parse().unwrap(), ..TableSettings::default() };
        Table { random: Random::new(7), settings, share: None, live: Vec::new(), flushed: 0, merged: 0 }
    }

    fn flush(&mut self, written: i64, partitions: u64, about_bytes: u64, expires: Option<i64>) {
        let tokens = Vec::from_iter((0..partitions).map(|_| Token(self.random.next().cast_signed())));
        let candidate = Candidate {
            file: FileId(u128::from(self.random.next()).to_le_bytes()),
            table: TableId([7; 16]),
            bytes: about_bytes / 2 + self.random.next() % about_bytes,
            partitions,
            first: *tokens.iter().min().unwrap(),
            last: *tokens.iter().max().unwrap(),
            highest: Some(hour(written)),
            lifetime: expires.map_or(Lifetime::Unlimited, |at| {
                Lifetime::Until(TimestampSpan { lowest: hour(at), highest: hour(at) })
            }),
        };
        self.flushed += candidate.bytes;
        self.live.push((candidate, expires));
    }

    /// Merges until nothing is due.
    fn settle(&mut self) {
        let small = SmallRule { bytes: limits::SMALL_SSTABLE_BYTES, share: self.share };
        loop {
            let all = Vec::from_iter(self.live.iter().map(|(candidate, _)| *candidate));
            let Some(plan) = plans(&all, 1 << 20, small, MergeBounds::ANY, |_| self.settings, |_| false).pop() else {
                return;
            };
            assert!((2..=limits::MERGE_INPUTS_MAX).contains(&plan.inputs.len()));
            let inputs = self.live.extract_if(.., |(candidate, _)| plan.inputs.contains(&candidate.file));
            let output = inputs.reduce(|(one, expires), (other, also)| {
                let lifetime = match (one.lifetime, other.lifetime) {
                    (Lifetime::Until(one), Lifetime::Until(other)) => Lifetime::Until(TimestampSpan {
                        lowest: one.lowest.min(other.lowest),
                        highest: one.highest.max(other.highest),
                    }),
                    _ => Lifetime::Unlimited,
                };
                let (first, last, highest) =
                    (one.first.min(other.first), one.last.max(other.last), one.highest.max(other.highest));
                (
                    Candidate { bytes: plan.bytes, first, last, highest, lifetime, ..one },
                    expires.into_iter().chain(also).min(),
                )
            });
            self.live.extend(output);
            self.merged += plan.bytes;
        }
    }

    /// Drops the SSTables that have expired as a whole. Returns the hours since the oldest remaining value expired.
    fn expire(&mut self, now: i64) -> i64 {
        self.live
            .retain(|(candidate, _)| !matches!(candidate.lifetime, Lifetime::Until(at) if at.highest <= hour(now)));
        self.live.iter().filter_map(|(_, expires)| Some(now - (*expires)?)).fold(0, i64::max)
    }

    fn assert_cheap(&self, case: &str, sstables_max: usize) {
        let (sstables, rewrites) = (self.live.len(), self.merged.div_ceil(self.flushed));
        assert!(sstables <= sstables_max && rewrites <= 10, "{case}: {sstables} SSTables, {rewrites} rewrites");
    }
}

#[test]
fn five_years_of_hourly_windows_leave_28_sstables_and_rewrite_a_byte_at_most_ten_times() {
    let mut table = Table::new("1h");
    for now in 0..5 * YEAR {
        table.flush(now, 1, 1_000, None);
        table.settle();
    }
    table.assert_cheap("five years", 28);
}

#[test]
fn so_it_is_with_many_partitions_with_larger_flushes_and_without_windows() {
    for (window, partitions, bytes, sstables_max) in
        [("1h", 5, 1_000, 28), ("1h", 50, 30 << 20, 56), ("1h", 1, 3 << 20, 200), ("none", 1, 3 << 20, 200)]
    {
        let mut table = Table::new(window);
        for now in 0..2_000 {
            table.flush(now, partitions, bytes, None);
            table.settle();
        }
        table.assert_cheap(&format!("{window}, {partitions} partitions, {bytes} bytes"), sstables_max);
    }
}

#[test]
fn so_it_is_with_a_backfill_in_any_order_and_with_a_backlog() {
    for (step, settles_every) in [(-1, 1), (7_919, 1), (1, 2_000)] {
        let mut table = Table::new("1h");
        for number in 1..=2_000_i64 {
            table.flush((number * step).rem_euclid(YEAR), 1, 1_000, None);
            if number % settles_every == 0 {
                table.settle();
            }
        }
        table.assert_cheap(&format!("steps of {step}"), 28);
    }
}

#[test]
fn expired_windows_go_whole_and_at_most_half_of_their_ttl_late() {
    let cases: [(&[Option<i64>], i64); 4] = [
        (&[Some(27)], 0),
        (&[Some(700)], 350),
        (&[Some(200), None], 100),
        (&[Some(200), Some(YEAR), Some(20 * YEAR)], 100),
    ];
    for (ttls, late_max) in cases {
        let mut table = Table::new("1h");
        for (now, ttl) in (0..2_000).zip(ttls.iter().cycle()) {
            table.flush(now, 3, 1_000, ttl.map(|ttl| now + ttl));
            table.settle();
            let late = table.expire(now);
            assert!(late <= late_max, "{ttls:?}: {late} hours late in hour {now}");
        }
        table.assert_cheap(&format!("{ttls:?}"), 28);
    }
}

#[test]
fn among_very_many_tables_each_keeps_only_its_share() {
    for (window, share) in [("1h", 1), ("1h", 2), ("none", 2), ("1h", 9)] {
        let mut table = Table { share: Some(share), ..Table::new(window) };
        for now in 0..50 {
            table.flush(now, 1, 1_000, None);
            table.settle();
            assert!(table.live.len() <= share, "{window}: {} of {share}", table.live.len());
        }
    }
}
