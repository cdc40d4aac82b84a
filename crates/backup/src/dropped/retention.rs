//! The choice of the next snapshot of a dropped table to delete. Pure.

use crate::limits::AUTO_SNAPSHOTS_MAX;
use kula_storage::SnapshotId;
use kula_types::Timestamp;
use std::{collections::BTreeMap, time::Duration};

/// A snapshot that no unfinished restore needs.
pub(crate) struct Candidate<'a> {
    pub id: SnapshotId,
    pub name: &'a str,
    pub at: Timestamp,
    /// The time from the table's creation or previous truncate to `at`; the longest of several tables.
    pub lived: Duration,
    pub is_empty: bool,
    /// Whether somebody has tried to restore it, and that has not worked yet. It has no age then, and goes last.
    pub is_wanted: bool,
}

pub(crate) struct Circumstances {
    pub now: Timestamp,
    /// The setting `storage.auto_snapshot`.
    pub lifetime: Option<Duration>,
    pub is_disk_tight: bool,
    /// Whether a majority of the members has had the time to say which snapshots are wanted. Without one no restore can run.
    pub has_heard_majority: bool,
}

/// A snapshot that must go, with the reason.
pub(crate) fn next_to_go(all: &[Candidate<'_>], given: &Circumstances) -> Option<(SnapshotId, &'static str)> {
    let oldest = all.iter().min_by_key(|it| (it.is_wanted, it.at))?;
    if given.has_heard_majority
        && !oldest.is_wanted
        && oldest.at.saturating_add(given.lifetime.unwrap_or_default()) <= given.now
    {
        return Some((oldest.id, "its time is over"));
    }
    if given.is_disk_tight {
        return least_missed(all.iter().filter(|it| !it.is_empty), given.now).map(|id| (id, "the disk is filling up"));
    }
    if all.len() <= AUTO_SNAPSHOTS_MAX {
        return None;
    }
    least_missed(all.iter(), given.now).map(|id| (id, "there are too many"))
}

/// The snapshot that is the least likely to keep a mistake: the one with the highest age, times the number of snapshots with
/// like names, over the time that its table lived.
///
/// Scratch tables live briefly or come in series, and either trait is enough. The age lets a fresh mistake outlast old routine.
/// Sizes differ between nodes and so play no part: a restore needs the snapshot at most of them.
fn least_missed<'a>(all: impl Iterator<Item = &'a Candidate<'a>>, now: Timestamp) -> Option<SnapshotId> {
    let all = Vec::from_iter(all.map(|it| (it, series_of(it.name))));
    let mut counts = BTreeMap::<&str, u32>::new();
    all.iter().for_each(|(_, series)| *counts.entry(series).or_default() += 1);
    let weighed = all.iter().map(|(it, series)| {
        let (age, lived) = (between(it.at, now), it.lived.max(Duration::from_millis(1)));
        (it, age.saturating_mul(counts[series.as_str()]).div_duration_f64(lived))
    });
    let last = weighed.max_by(|(one, of_one), (other, of_other)| {
        other.is_wanted.cmp(&one.is_wanted).then(of_one.total_cmp(of_other)).then(other.at.cmp(&one.at))
    });
    last.map(|(it, _)| it.id)
}

/// The name without the numbers, dates and hashes by which jobs tell their tables apart: `etl.tmp` for `etl.tmp_2027_9f3a`.
fn series_of(name: &str) -> String {
    let stem = |word: &str| match word.find(|letter: char| letter.is_ascii_digit()) {
        Some(_) if word.chars().all(|letter| letter.is_ascii_hexdigit()) => String::new(),
        first_digit => word[..first_digit.unwrap_or(word.len())].to_owned(),
    };
    Vec::from_iter(name.split('.').map(|part| String::from_iter(part.split('_').map(stem)))).join(".")
}

/// Zero if a clock has gone back.
pub(super) fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::from_micros(later.micros().saturating_sub(earlier.micros()).try_into().unwrap_or(0))
}
