//! Sums and extremes over a shard's SSTables, and the tables that may have work for a job.
//!
//! All of it is updated table by table, so a flush or a merge never visits the SSTables of other tables.

use super::{Shard, largest_overlap};
use crate::{
    engine::{
        compaction::Lifetime,
        siblings::Siblings,
        sstable::{FileId, Sstable},
    },
    limits,
};
use kula_types::{TableId, Timestamp};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

#[derive(Default)]
pub(super) struct Totals {
    pub bytes: u64,
    pub without_filter: u64,
    pub paged_filters: u64,
    /// Each table's largest number of SSTables that share a token.
    pub overlaps: BTreeSet<(usize, TableId)>,
    /// Each table's most siblings of a cell in one SSTable, by number and by size.
    sibling_counts: BTreeSet<(usize, TableId)>,
    sibling_bytes: BTreeSet<(usize, TableId)>,
    /// The SSTables in which every value expires, with the time of the last one.
    pub expiries: BTreeSet<(Timestamp, FileId)>,
    /// The SSTables of which merges have used up a part, with its estimated size.
    pub used_up: BTreeSet<(FileId, u64)>,
    /// The tables with an SSTable that a truncate hides.
    pub truncated: BTreeSet<TableId>,
    /// The tables with more overlap than merges that keep up would leave.
    pub behind: BTreeSet<TableId>,
    /// Invariant: no table outside of these is due for a merge, for a purge, or for the build of an index.
    pub unplanned: BTreeSet<TableId>,
    pub unpurged: BTreeSet<TableId>,
    pub unindexed: BTreeSet<TableId>,
}

fn set<T: Ord>(members: &mut BTreeSet<T>, member: T, is_in: bool) {
    if is_in {
        members.insert(member);
    } else {
        members.remove(&member);
    }
}

fn overlap_of(sstables: &[Arc<Sstable>]) -> usize {
    largest_overlap(sstables.iter().map(|sstable| (sstable.meta().first, sstable.meta().last)))
}

impl Totals {
    /// Counts all SSTables of a table in, or out again.
    fn count(&mut self, table: TableId, sstables: &[Arc<Sstable>], is_in: bool) {
        let add = |sum: &mut u64, part: u64| *sum = if is_in { *sum + part } else { *sum - part };
        let mut siblings = Siblings::default();
        for sstable in sstables {
            let (file, bytes) = (sstable.meta().file, sstable.meta().bytes());
            add(&mut self.bytes, bytes);
            add(&mut self.without_filter, (!sstable.has_filter()).into());
            add(&mut self.paged_filters, sstable.has_paged_filter().into());
            siblings = siblings.max(sstable.statistics().siblings_max());
            if let Lifetime::Until(expiry) = Lifetime::of(sstable) {
                set(&mut self.expiries, (expiry.highest, file), is_in);
            }
            if let used_up @ 1.. = bytes - sstable.unmerged(bytes) {
                set(&mut self.used_up, (file, used_up), is_in);
            }
        }
        set(&mut self.overlaps, (overlap_of(sstables), table), is_in);
        set(&mut self.sibling_counts, (siblings.count, table), is_in);
        set(&mut self.sibling_bytes, (siblings.bytes, table), is_in);
        for pending in [&mut self.unplanned, &mut self.unpurged, &mut self.unindexed] {
            set(pending, table, is_in);
        }
    }
}

impl Shard {
    /// Changes the live SSTables of a table, and all that follows from them and from the table's settings.
    pub(super) fn change_sstables(&mut self, table: TableId, change: impl FnOnce(&mut Vec<Arc<Sstable>>)) {
        let mut sstables = self.tables.remove(&table).unwrap_or_default();
        self.totals.count(table, &sstables, false);
        change(&mut sstables);
        sstables.sort_by_key(|sstable| Reverse(sstable.highest_timestamp()));
        let is_truncated = sstables.iter().any(|sstable| self.is_truncated(sstable));
        let is_behind = self.has_backlog(table, &sstables);
        set(&mut self.totals.truncated, table, is_truncated);
        set(&mut self.totals.behind, table, is_behind);
        if !sstables.is_empty() {
            self.totals.count(table, &sstables, true);
            self.tables.insert(table, sstables);
        }
        let most = |ranked: &BTreeSet<(usize, TableId)>| ranked.last().map_or(0, |(most, _)| *most);
        let siblings = Siblings { count: most(&self.totals.sibling_counts), bytes: most(&self.totals.sibling_bytes) };
        self.overlap = most(&self.totals.overlaps);
        self.siblings_max = siblings.times(self.overlap);
        self.merge_space.set_data(self.totals.bytes);
    }

    /// Past windows overlap by design, so up to the bound of a read they are no backlog.
    fn has_backlog(&self, table: TableId, sorted: &[Arc<Sstable>]) -> bool {
        let window = self.settings.of(table).window;
        let number = |sstable: &Sstable| window.number_of(sstable.highest_timestamp().unwrap_or(Timestamp::MIN));
        let exceeds = |sstables: &[Arc<Sstable>], max| sstables.len() > max && overlap_of(sstables) > max;
        let max = crate::engine::compaction::overlap_max(sorted.iter().map(super::merges::candidate));
        let mut windows = sorted.chunk_by(|one, other| number(one) == number(other));
        exceeds(sorted, limits::OVERLAP_MAX) || windows.any(|window| exceeds(window, max))
    }

    /// Whether some table has more overlapping SSTables than merges that keep up would leave.
    pub(crate) fn is_behind(&self) -> bool {
        !self.totals.behind.is_empty()
    }
}
