//! Reads that must wait for the device. Such a read owns its result from memory and references to the SSTables that
//! were live when it began. So it runs on any thread without the shard. An SSTable that is replaced meanwhile stays
//! readable while it is open.

use super::{
    read_snapshots::PendingSnapshot,
    scan::{PageBudget, Scan, ScanOptions},
    settings::ReadPurge,
    sstable::{BlockTerms, Contents, Fetched, Glance, ScanLimits, Sstable, SstableError},
};
use crate::{RangePage, StorageError, limits};
use kula_fault::{Mutant, planted};
use kula_lattice::{Partition, Slice, SliceLimit, SlicePage, Slot};
use kula_types::{ClusteringKey, DecoratedKey, Key, TableId, Timestamp, Token};
use std::{
    ops::{Bound, RangeBounds},
    sync::Arc,
};

/// Result of a read as far as it is possible without waiting for the device.
#[allow(clippy::large_enum_variant, reason = "a box would cost every read an allocation")]
pub enum ReadStep {
    Done(SlicePage),
    Waits(SliceRead),
}

/// A read of a slice of a partition.
pub struct SliceRead {
    pub(super) shard: u16,
    pub(super) table: TableId,
    pub(super) key: DecoratedKey,
    pub(super) limit: SliceLimit,
    /// Result from memory and from the SSTables that were already read.
    pub(super) found: SlicePage,
    pub(super) sstables: Vec<Arc<Sstable>>,
    /// Purge of the answer; None if the table has no seal, or if the read lacks some of the SSTables.
    pub(crate) purge: Option<ReadPurge>,
    pub(super) terms: BlockTerms,
    pub(super) snapshot: Option<PendingSnapshot>,
}

/// A read of a page of a table's partitions, after one key and up to a token.
pub struct RangeRead {
    pub(super) shard: u16,
    pub(super) table: TableId,
    pub(super) after: DecoratedKey,
    pub(super) through: Token,
    /// Error to report for tokens after `through`.
    pub(super) damage: Option<StorageError>,
    pub(super) budget: PageBudget,
    /// As in `ScanOptions`.
    pub(super) wide_bytes: usize,
    /// The page as far as the memtables have it.
    pub(super) memory: RangePage,
    pub(super) sstables: Vec<Arc<Sstable>>,
    pub(crate) purge: Option<ReadPurge>,
}

/// A read of the next part of a wide partition.
pub struct PartRead {
    /// The rest of the partition.
    pub(super) slice: Slice,
    pub(crate) read: SliceRead,
}

/// A read that answers a `ReadRange`.
#[allow(clippy::large_enum_variant, reason = "it is moved once, to a reader")]
pub enum PageRead {
    Whole(RangeRead),
    Part(PartRead),
}

impl PageRead {
    pub(crate) fn table(&self) -> TableId {
        match self {
            PageRead::Whole(read) => read.table,
            PageRead::Part(part) => part.read.table,
        }
    }

    /// Reads the page. May wait for the device.
    pub fn run(self) -> Result<RangePage, StorageError> {
        match self {
            PageRead::Whole(read) => read.run(),
            PageRead::Part(read) => read.run(),
        }
    }
}

impl PartRead {
    /// Reads the part. May wait for the device.
    pub fn run(self) -> Result<RangePage, StorageError> {
        Ok(RangePage::of_part(self.read.key.clone(), &self.slice, self.read.run()?))
    }
}

impl ReadStep {
    /// Finishes the read. May wait for the device.
    pub fn finish(self) -> Result<SlicePage, StorageError> {
        match self {
            ReadStep::Done(page) => Ok(page),
            ReadStep::Waits(read) => read.run(),
        }
    }
}

impl SliceRead {
    /// Finishes the read. May wait for the device.
    pub fn run(mut self) -> Result<SlicePage, StorageError> {
        join_sstables(&mut self.found, &self.sstables, &self.key, self.limit, true, &self.terms)
            .map_err(|error| StorageError::of_sstable(self.shard, self.table, error))?;
        Ok(self.page())
    }

    /// Whether the read has stopped at a block that `fetch` can ask for. Any other read needs a thread that may wait.
    pub fn wants_block(&self) -> bool {
        self.terms.wants_block()
    }

    /// Asks the device for the wanted block; None if that cannot be done now.
    pub fn fetch(&self) -> Option<kula_disk::LaterRead> {
        self.terms.fetch(&self.sstables)
    }

    /// Goes on after `fetch`, as far as that is possible without waiting for the device.
    pub fn resume(mut self, fetched: Fetched) -> Result<ReadStep, StorageError> {
        let failed = |error| StorageError::of_sstable(self.shard, self.table, error);
        self.terms.arrived(fetched).map_err(failed)?;
        match join_sstables(&mut self.found, &self.sstables, &self.key, self.limit, false, &self.terms)
            .map_err(failed)?
        {
            [] => Ok(ReadStep::Done(self.page())),
            left => {
                self.terms.keep_blocks_of(left);
                self.sstables = left.to_vec();
                Ok(ReadStep::Waits(self))
            }
        }
    }

    fn page(self) -> SlicePage {
        let page = finish_page(self.key.token, self.found, self.limit, self.purge, &self.terms);
        self.snapshot.into_iter().for_each(|snapshot| snapshot.keep_if_cut(&page.covers));
        page
    }
}

impl RangeRead {
    /// The page, if it is cheap to tell that it has no rows: the range is empty, or begins with a wide partition. A scan of
    /// wide partitions asks for several such pages between any two. Never waits for the device, and leaves errors to `run`.
    pub fn page_without_rows(&self) -> Option<RangePage> {
        let in_memory = match self.memory.rows.first() {
            Some((key, partition)) => Some((key, if partition.rows.len() > 1 { partition.heap_bytes() } else { 0 })),
            None => {
                self.memory.resume.as_ref().map(|key| (key, if self.memory.rest.is_some() { usize::MAX } else { 0 }))
            }
        };
        let is_likely = self.sstables.is_empty()
            || in_memory.is_some_and(|(_, bytes)| bytes > self.wide_bytes)
            || self.sstables.iter().any(|it| it.statistics().blocks > it.statistics().partitions);
        if !is_likely || self.damage.is_some() || self.sstables.len() > limits::GLANCED_SSTABLES_MAX {
            return None;
        }
        let mut firsts = Vec::from_iter(in_memory.map(|(key, heap_bytes)| Glance { key: key.clone(), heap_bytes }));
        for sstable in &self.sstables {
            let scan = sstable.scan(Bound::Excluded(self.after.clone()), ScanLimits::all());
            firsts.extend(scan.glance(self.through, self.wide_bytes).ok()?);
        }
        let Some(key) = firsts.iter().map(|first| &first.key).min() else { return Some(RangePage::default()) };
        let parts = firsts.iter().filter(|first| first.key == *key).map(|first| first.heap_bytes);
        let is_wide = parts.fold(0, usize::saturating_add) > self.wide_bytes;
        is_wide.then(|| RangePage { rows: Vec::new(), resume: Some(key.clone()), rest: Some(ClusteringKey::default()) })
    }

    /// Reads the page. May wait for the device.
    pub fn run(self) -> Result<RangePage, StorageError> {
        let RangeRead { shard, table, after, through, damage, budget, wide_bytes, memory, sstables, purge } = self;
        let mut page = if sstables.is_empty() {
            memory
        } else {
            let options = ScanOptions { caching: budget.caching(), wide_bytes, ..ScanOptions::default() };
            let sstables = sstables.iter().map(|sstable| &**sstable);
            let mut scan = Scan::new(options, shard, table, Bound::Excluded(after), through, sstables);
            let wide = memory.resume.clone().filter(|_| memory.rest.is_some()).map(|key| (key, None));
            scan.add(memory.rows.into_iter().map(|(key, partition)| (key, Some(partition))).chain(wide).map(Ok));
            let mut page = scan.page(budget)?;
            // The memtables may have more after the end of their page, so the joined page ends there too.
            if let Some(end) = memory.resume.filter(|end| page.resume.as_ref().is_none_or(|resume| end < resume)) {
                page.rows.retain(|(key, _)| *key <= end);
                (page.resume, page.rest) = (Some(end), None);
            }
            page
        };
        if let Some(damage) = damage.filter(|_| page.resume.is_none()) {
            // The page ends before the damage. The next page has no rows before it and returns the error.
            page.resume = Some(page.rows.last().ok_or(damage)?.0.clone());
        }
        if let Some(purge) = purge {
            // Purged partitions have used up the budget like the others, so a page without rows still has its `resume`.
            page.rows.retain_mut(|(key, partition)| {
                purge.apply(key.token, partition);
                !partition.is_empty()
            });
        }
        if planted(Mutant::PageTooShort) {
            page.rows.pop();
        }
        Ok(page)
    }
}

/// An upper bound for the timestamps of the floors and of the values that expire.
pub(super) fn highest_tombstone(sstable: &Sstable) -> Option<Timestamp> {
    let statistics = sstable.statistics();
    let has_expiries = statistics.contents().is_some_and(|it| it.expiries.is_some() || it.stubs > 0);
    statistics.floors.into_iter().chain(statistics.values.filter(|_| has_expiries)).map(|span| span.highest).max()
}

/// The answer to a read that has joined all sources of `found.covers`. The purge comes first, so that purged rows take no
/// room in the page.
pub(super) fn finish_page(
    token: Token,
    mut found: SlicePage,
    limit: SliceLimit,
    purge: Option<ReadPurge>,
    terms: &BlockTerms,
) -> SlicePage {
    if let Some(purge) = purge {
        purge.apply(token, &mut found.partition);
    }
    if let Some(columns) = &terms.columns {
        found.partition.narrow(columns);
    }
    found.trim(limit);
    found
}

/// Joins the SSTables' rows of the slice that `found` covers. Unless `may_wait` is set, stops at the first SSTable with
/// a block that must be read from the device. Returns the SSTables that remain.
///
/// Rows often arrive in the order of their keys. Asked in the order of their age, each SSTable could then fill the page
/// with rows that the next one displaces. So each SSTable that shortens the page is followed by the other end of the list.
pub(super) fn join_sstables<'a>(
    found: &mut SlicePage,
    mut sstables: &'a [Arc<Sstable>],
    key: &DecoratedKey,
    limit: SliceLimit,
    may_wait: bool,
    terms: &BlockTerms,
) -> Result<&'a [Arc<Sstable>], SstableError> {
    let mut is_newest_next = !sstables.last().is_some_and(|oldest| terms.has_stopped_at(oldest));
    while let Some((sstable, others)) = next_sstable(sstables, is_newest_next) {
        if sstable.may_contain(key) && !is_covered(&found.partition, sstable) && !is_superseded(found, sstable) {
            let rest = undeleted(found, sstable);
            match sstable.page_on(key, rest.as_ref().unwrap_or(&found.covers), limit, may_wait, terms) {
                Ok(Some(mut page)) => {
                    if rest.as_ref().is_some_and(|rest| rest.from == page.covers.from) {
                        page.covers.from = found.covers.from.clone();
                    }
                    if rest.is_some_and(|rest| rest.to == page.covers.to) {
                        page.covers.to = found.covers.to.clone();
                    }
                    is_newest_next ^= page.covers != found.covers;
                    found.join(page);
                }
                Ok(None) => {}
                Err(SstableError::WouldWait) => return Ok(sstables),
                Err(error) => return Err(error),
            }
        }
        sstables = others;
    }
    Ok(&[])
}

/// The newest or the oldest SSTable, and the others. The oldest waits while another may have a delete of the partition
/// that covers it, because its deleted rows would fill the page.
fn next_sstable(sstables: &[Arc<Sstable>], is_newest_next: bool) -> Option<(&Arc<Sstable>, &[Arc<Sstable>])> {
    let (oldest, newer) = sstables.split_last()?;
    let may_cover =
        |newer: &Arc<Sstable>| newer.statistics().floors.map(|span| span.highest) > oldest.highest_timestamp();
    if is_newest_next || newer.iter().any(may_cover) { sstables.split_first() } else { Some((oldest, newer)) }
}

/// Whether the SSTable cannot change the result (`docs/mechanism/cell.md`). That is so if a delete of the whole
/// partition is later than everything in it, and it has no siblings, whose dots outlive deletes.
fn is_covered(found: &Partition, sstable: &Sstable) -> bool {
    if planted(Mutant::SkipsNoNewerTable) && found.highest_timestamp() >= sstable.highest_timestamp() {
        return true;
    }
    let is_below = |floor: Key| sstable.highest_timestamp().is_none_or(|highest| highest < floor.ts());
    !sstable.has_causal() && found.floor.is_some_and(is_below)
}

/// Whether the SSTable has nothing but rows, and of those either none in the slice, or only an older version of the row that was
/// found, all of which that one hides.
fn is_superseded(found: &SlicePage, sstable: &Sstable) -> bool {
    let Some(Contents { slots: Some(slots), clustering: Some(span), .. }) = sstable.statistics().contents() else {
        return false;
    };
    if sstable.has_causal() || slots.first() == Some(&Slot::Head) {
        return false;
    }
    let rows = &found.partition.rows;
    let is_only_row = |only: &ClusteringKey| {
        rows.sizes().next().is_some_and(|(key, _)| key.iter().eq(only.as_bytes()))
            && sstable.highest_timestamp().is_some_and(|highest| rows.hides(slots, highest))
    };
    let Slice { from, to } = &found.covers;
    match from {
        _ if span.highest.as_bytes().is_empty() && is_only_row(&span.highest) => true,
        Bound::Included(only) if found.covers.is_row() && is_only_row(only) => true,
        _ => {
            !(from.as_ref(), Bound::Unbounded).contains(&span.highest)
                || !(Bound::Unbounded, to.as_ref()).contains(&span.lowest)
        }
    }
}

/// The slice without its ends that range tombstones have deleted from the SSTable; None if none can have.
fn undeleted(found: &SlicePage, sstable: &Sstable) -> Option<Slice> {
    let ranges = &found.partition.ranges;
    if ranges.is_empty() || sstable.has_causal() {
        return None;
    }
    let starts = || ranges.iter().map(|(start, _)| ClusteringKey(start.clone()));
    let from = [Bound::Unbounded].into_iter().chain(starts().map(Bound::Included));
    let to = starts().map(Bound::Excluded).chain([Bound::Unbounded]);
    let floors = [None].into_iter().chain(ranges.iter().map(|(_, floor)| floor));
    let spared = from.zip(to).zip(floors).filter(|(_, floor)| floor.map(Key::ts) <= sstable.highest_timestamp());
    let parts = spared.map(|((from, to), _)| found.covers.common(&Slice { from, to }));
    let hull = parts.filter(|part| part.contains(&part.start())).reduce(|first, last| Slice { to: last.to, ..first });
    Some(hull.unwrap_or_else(Slice::void))
}
