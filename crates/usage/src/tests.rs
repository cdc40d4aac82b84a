//! The accuracy of sampled figures, their end, and their bounds.

use crate::{limits::*, *};
use kula_types::{Mono, TableId};
use std::{sync::Arc, time::Duration};

fn meter() -> Arc<TableMeter> {
    TableMeters::new(Arc::default()).of(TableId([1; 16]), Mono::default()).clone()
}

fn read(meter: &TableMeter, key: u64, micros: u64, now: Mono) -> bool {
    let weight = meter.submitted(Access::Read, Some(&key.to_be_bytes()), now);
    weight.inspect(|weight| meter.answered(Access::Read, Duration::from_micros(micros), *weight, now)).is_some()
}

#[test]
fn a_sample_finds_the_rate_the_tail_and_a_key_that_comes_with_a_period() {
    let (meter, now) = (meter(), Mono::default());
    let is_hot = |number: u64| number % 4 == 1;
    let measured = (0..100_000)
        .filter(|n| read(&meter, if is_hot(*n) { 1 } else { *n }, if n % 32 == 5 { 9_000 } else { 100 }, now));
    assert!(measured.count() < 4_000);
    let Requests { timings, keys, .. } = meter.recent(Access::Read, now).summary;
    assert!((93_000..107_000).contains(&timings.count()) && meter.count(Access::Read) == 100_000);
    assert_eq!([50, 99].map(|percent| timings.percentile_us(percent)), [Some(103), Some(9_000)]);
    let [hot] = Vec::from_iter(keys.iter())[..] else { panic!("{keys:?}") };
    assert!(hot.start == 1_u64.to_be_bytes() && (15_000..27_000).contains(&hot.requests), "{hot:?}");
}

#[test]
fn few_requests_are_exact_and_last_for_two_windows() {
    let (meter, at) = (meter(), |seconds: u64| Mono::from_millis(seconds * 1_000));
    (0..10).for_each(|key| assert!(read(&meter, key, 5, at(100))));
    let seen = [110, 145, 160].map(|seconds| meter.recent(Access::Read, at(seconds)));
    assert_eq!(seen.map(|it| (it.summary.timings.count(), it.span.as_secs())), [(10, 10), (10, 45), (0, 30)]);
}

#[test]
fn a_few_requests_after_a_burst_and_a_pause_are_exact_too() {
    let (meter, later) = (meter(), Mono(4 * WINDOW));
    (0..1_000).for_each(|key| _ = read(&meter, key, 5, Mono::default()));
    (0..10).for_each(|key| _ = read(&meter, key, 5, later));
    assert_eq!(meter.recent(Access::Read, later).summary.timings.count(), 10);
}

#[test]
fn a_flood_of_statements_leaves_the_costly_one_and_every_slow_one_is_named() {
    let (meter, now) = (StatementMeter::default(), Mono::default());
    for number in 0..50_000 {
        assert_eq!(meter.record(Duration::from_micros(9), now, || number.to_string().into()), None);
        assert!(number % 1_000 != 0 || meter.record(SLOW_DEFAULT, now, || "slow".into()).is_some());
    }
    let all = meter.recent(now).summary;
    assert_eq!((all.len(), all["slow"].count()), (STATEMENTS_MAX, 50));
}

#[test]
fn a_table_has_only_its_own_statements() {
    let (meter, now) = (StatementMeter::default(), Mono::default());
    for (table, text) in [(1, "a"), (2, "b"), (1, "a")] {
        meter.record_on(Duration::from_micros(9), now, || (Some(TableId([table; 16])), text.into()));
    }
    let own = meter.recent_on(TableId([1; 16]), now).summary;
    assert_eq!((own.len(), own["a"].count(), meter.recent(now).summary.len()), (1, 2, 2));
}

#[test]
fn the_meters_of_dropped_tables_make_room() {
    let (usage, id) = (Arc::<Usage>::default(), |number: usize| TableId((number as u128).to_be_bytes()));
    let mut meters = TableMeters::new(usage.clone());
    (0..=TABLES_MAX).for_each(|number| _ = read(meters.of(id(number), Mono::default()), 1, 1, Mono::default()));
    assert!(usage.tables.get(id(TABLES_MAX)).is_none());
    meters.of(id(TABLES_MAX), Mono(2 * WINDOW));
    assert!(usage.tables.get(id(TABLES_MAX)).is_some() && usage.tables.get(id(0)).is_none());
}
