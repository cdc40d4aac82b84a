//! The choice of the next snapshot of a dropped table to delete. Pure.

use crate::limits::AUTO_SNAPSHOTS_MAX;
use kula_storage::SnapshotId;
use kula_types::Timestamp;
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

/// A snapshot that no unfinished restore needs.
pub(crate) struct Candidate<'a> {
    pub id: SnapshotId,
    pub name: &'a str,
    pub at: Timestamp,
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
        return all
            .iter()
            .filter(|it| !it.is_empty)
            .min_by_key(|it| (it.is_wanted, it.at))
            .map(|it| (it.id, "the disk is filling up"));
    }
    if all.len() <= AUTO_SNAPSHOTS_MAX {
        return None;
    }
    // A table that is truncated every minute must not push out the snapshot of a mistake.
    let mut counts = BTreeMap::<&str, usize>::new();
    all.iter().for_each(|it| *counts.entry(it.name).or_default() += 1);
    all.iter()
        .max_by_key(|it| (!it.is_wanted, counts[it.name], it.is_empty, Reverse(it.at)))
        .map(|it| (it.id, "there are too many"))
}
