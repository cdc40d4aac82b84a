//! The runs into which a restore writes a table with time windows.

use super::*;
use crate::job::windows::Runs;
use kula_lattice::Join;
use kula_storage::engine::sstable::TimestampSpan;
use std::collections::BTreeSet;

const HOUR: i64 = 3_600_000_000;

fn runs(hours: impl Iterator<Item = (i64, i64)>) -> Runs {
    let spans = hours.map(|(first, last)| TimestampSpan { lowest: at(first * HOUR + 1), highest: at(last * HOUR + 9) });
    Runs::new("1h".parse().unwrap(), &Vec::from_iter(spans), 24)
}

/// A partition with a row for each hour, and a tombstone below all.
fn series(hours: std::ops::Range<u32>) -> Partition {
    let mut all = Partition { floor: Some(Key::delete_at(at(i64::from(hours.start) * HOUR))), ..Partition::default() };
    hours.for_each(|hour| all.join(row(hour, value(i64::from(hour) * HOUR + 5, 1))));
    all
}

/// The rows of each run, after a check that the runs have all data and do not overlap in time.
fn rows_by_run(runs: &Runs, whole: &Partition) -> Vec<usize> {
    let (parts, mut joined) = (Vec::from_iter(runs.split(whole.clone()).into_values()), Partition::default());
    parts.iter().for_each(|part| joined.join(part.clone()));
    assert_eq!(&joined, whole);
    assert!(parts.is_sorted_by(|one, next| one.extent().highest < next.extent().lowest));
    parts.iter().map(|part| part.rows.len()).collect()
}

#[test]
fn each_window_gets_a_run_whether_the_sources_had_them_apart_or_not() {
    let apart = runs((100..112).map(|hour| (hour, hour)));
    assert_eq!(rows_by_run(&apart, &series(100..112)), [1; 12]);
    assert_eq!(rows_by_run(&runs([(100, 111)].into_iter()), &series(100..112)), [1; 12]);
    assert_eq!(rows_by_run(&runs(std::iter::empty()), &series(100..112)), [12]);
}

#[test]
fn many_windows_share_the_runs_evenly_and_one_ancient_timestamp_takes_none_from_them() {
    let many = runs((1_000..1_096).map(|hour| (hour, hour)).chain([(0, 1_050)]));
    assert_eq!(BTreeSet::from_iter(rows_by_run(&many, &series(1_000..1_096))), [4].into());
}
