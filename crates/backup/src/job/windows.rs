//! The runs of SSTables into which a restore writes a table with time windows. Pure.
//!
//! The join of all copies knows no SSTables, so each row goes to the run of its newest timestamp. Old data can then still leave
//! the disk as whole files.

use kula_lattice::Partition;
use kula_storage::engine::sstable::TimestampSpan;
use kula_types::{Timestamp, Window};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Runs {
    window: Window,
    /// The last window of each run, ascending. The last run also takes all later ones.
    ends: Vec<i64>,
}

impl Runs {
    /// At most `runs_max` runs for SSTables with these timestamps. Their own windows come first, and then those that they span,
    /// because a flush or a sort may have mixed several.
    pub fn new(window: Window, sstables: &[TimestampSpan], runs_max: usize) -> Runs {
        let (mut own, mut spanned) = (BTreeSet::new(), BTreeSet::new());
        for span in sstables {
            let (first, last) = (window.number_of(span.lowest), window.number_of(span.highest));
            let step = usize::try_from(last.abs_diff(first)).unwrap_or(usize::MAX).div_ceil(runs_max).max(1);
            own.insert(last);
            spanned.extend((first..last).step_by(step));
        }
        let mut ends = evenly(&own, runs_max);
        ends.extend(evenly(&(&spanned - &own), runs_max - ends.len()));
        ends.sort_unstable();
        Runs { window, ends }
    }

    pub fn count(&self) -> usize {
        self.ends.len().max(1)
    }

    fn of(&self, highest: Option<Timestamp>) -> usize {
        let window = self.window.number_of(highest.unwrap_or(Timestamp::MIN));
        self.ends.partition_point(|end| *end < window).min(self.count() - 1)
    }

    /// The parts of a piece by their runs. It must be in normal form, so that no tombstone of one part hides a value of another.
    pub fn split(&self, mut piece: Partition) -> BTreeMap<usize, Partition> {
        let extent = piece.extent();
        if self.of(extent.lowest) == self.of(extent.highest) {
            return [(self.of(extent.highest), piece)].into();
        }
        let mut rows = BTreeMap::<usize, Vec<_>>::new();
        for (clustering, row) in std::mem::take(&mut piece.rows) {
            rows.entry(self.of(row.extent().highest)).or_default().push((clustering, row));
        }
        let mut parts = BTreeMap::from([(self.of(piece.highest_timestamp()), piece)]);
        rows.into_iter().for_each(|(run, rows)| parts.entry(run).or_default().rows = rows.into_iter().collect());
        parts
    }
}

/// Up to `count` of these windows at equal steps, the last among them.
fn evenly(windows: &BTreeSet<i64>, count: usize) -> Vec<i64> {
    let (all, count) = (Vec::from_iter(windows), count.min(windows.len()));
    (1..=count).map(|number| *all[number * all.len() / count - 1]).collect()
}
