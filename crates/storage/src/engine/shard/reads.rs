//! The reads of a shard: of a slice of one partition, and of a page of partitions.

use super::Shard;
use crate::{
    RangePage, StorageError,
    engine::{
        damaged_range::DamagedRange,
        incomplete::IncompleteReads,
        reading::{PartRead, RangeRead, ReadStep, SliceRead, finish_page, join_sstables},
        scan::{PageBudget, Scan, ScanOptions},
        settings::ReadPurge,
        sstable::{BlockTerms, Sstable, TokenSpan},
    },
    limits,
};
use kula_lattice::{Partition, Slice, SliceLimit, SlicePage};
use kula_types::{ClusteringKey, DecoratedKey, TableId, Token};
use std::{ops::Bound, sync::Arc};

impl Shard {
    /// Reads a slice of a partition from the memtables and SSTables.
    pub fn read(&self, table: TableId, key: &DecoratedKey, slice: &Slice) -> Result<Partition, StorageError> {
        Ok(self.read_page(table, key, slice, SliceLimit::NONE)?.partition)
    }

    /// Reads one page of a slice from the memtables and SSTables.
    pub fn read_page(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
    ) -> Result<SlicePage, StorageError> {
        self.begin_read(table, key, slice, limit)?.finish()
    }

    /// Like `read_page`, but hands back the rest of the read if a block must be fetched from the device.
    pub fn begin_read(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
    ) -> Result<ReadStep, StorageError> {
        self.begin_read_on(table, key, slice, limit, BlockTerms::default())
    }

    /// As `begin_read`, on the terms of a client's read.
    pub fn begin_read_on(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
        terms: BlockTerms,
    ) -> Result<ReadStep, StorageError> {
        if let Some(unknown) = self.first_unknown(table, TokenSpan { first: key.token, last: key.token }) {
            return Err(unknown.error);
        }
        let found = self.in_memory_on(table, key, slice, limit, &terms);
        self.join_cached((table, key), found, limit, (self.sstables(table), self.settings.read_purge(table)), terms)
    }

    /// Goes on with a read that has the rows of the memtables.
    #[inline(always)]
    pub(super) fn join_cached(
        &self,
        (table, key): (TableId, &DecoratedKey),
        mut found: SlicePage,
        limit: SliceLimit,
        (sstables, purge): (&[Arc<Sstable>], Option<ReadPurge>),
        terms: BlockTerms,
    ) -> Result<ReadStep, StorageError> {
        let sstables = join_sstables(&mut found, sstables, key, limit, false, &terms)
            .map_err(|error| StorageError::of_sstable(self.index, table, error))?;
        if sstables.is_empty() {
            return Ok(ReadStep::Done(finish_page(key.token, found, limit, purge, &terms)));
        }
        let (shard, sstables, key) = (self.index, sstables.to_vec(), key.clone());
        Ok(ReadStep::Waits(SliceRead { shard, table, key, limit, found, sstables, purge, terms, snapshot: None }))
    }

    /// Damaged ranges that contain the token.
    pub(super) fn damaged_at(&self, table: TableId, token: Token) -> impl Iterator<Item = &DamagedRange> {
        self.manifest.damaged.iter().filter(move |range| range.table == table && range.tokens.contains(token))
    }

    /// Reads a page of whole partitions: those after the key `after`, up to the token `through` or to a wide partition.
    pub fn read_range(
        &self,
        table: TableId,
        after: DecoratedKey,
        through: Token,
        budget: PageBudget,
    ) -> Result<RangePage, StorageError> {
        self.begin_read_range(table, after, through, budget, IncompleteReads::Refused)?.run()
    }

    /// The part of `read_range` that needs no disk: the memtables are read, and the SSTables are left to
    /// `RangeRead::run`.
    pub fn begin_read_range(
        &self,
        table: TableId,
        after: DecoratedKey,
        through: Token,
        budget: PageBudget,
        incomplete: IncompleteReads,
    ) -> Result<RangeRead, StorageError> {
        self.begin_read_range_in(None, table, after, through, budget, incomplete)
    }

    /// As `begin_read_range`. With `only`, these SSTables take the place of the live ones and of the memtables.
    pub(super) fn begin_read_range_in(
        &self,
        only: Option<&[Arc<Sstable>]>,
        table: TableId,
        after: DecoratedKey,
        through: Token,
        budget: PageBudget,
        incomplete: IncompleteReads,
    ) -> Result<RangeRead, StorageError> {
        let unknown = self.first_unknown(table, TokenSpan { first: after.token, last: through });
        let (through, damage) = match unknown.filter(|_| incomplete == IncompleteReads::Refused) {
            Some(unknown) if unknown.tokens.first <= after.token => return Err(unknown.error),
            Some(unknown) => (Token(unknown.tokens.first.0 - 1), Some(unknown.error)),
            None => (through, None),
        };
        let from = Bound::Excluded(after.clone());
        let wide_bytes = self.wide_bytes();
        let options = ScanOptions { wide_bytes, ..ScanOptions::default() };
        let mut scan = Scan::new(options, self.index, table, from.clone(), through, std::iter::empty());
        scan.add_memtables(self.memtables().filter(|_| only.is_none()), table, &from, self.settings.floor(table));
        let memory = scan.page(budget)?;
        let tokens = TokenSpan { first: after.token, last: through };
        let is_within =
            |sstable: &&Arc<Sstable>| sstable.meta().tokens().overlaps(tokens) && !self.is_truncated(sstable);
        let sstables = only.unwrap_or_else(|| self.sstables(table)).iter().filter(is_within).cloned().collect();
        let purge = self.settings.read_purge(table);
        Ok(RangeRead { shard: self.index, table, after, through, damage, budget, wide_bytes, memory, sstables, purge })
    }

    /// Begins to read the part of a wide partition that starts at the position `from`.
    pub fn begin_read_part(
        &self,
        table: TableId,
        key: DecoratedKey,
        from: ClusteringKey,
        incomplete: IncompleteReads,
    ) -> Result<PartRead, StorageError> {
        let slice = Slice { from: Bound::Included(from), to: Bound::Unbounded };
        self.begin_read_rows(None, table, key, (slice, limits::WIDE_BYTES), incomplete)
    }

    /// As `begin_read_part`, for the first bytes of any slice, with `only` as in `begin_read_range_in`.
    pub(super) fn begin_read_rows(
        &self,
        only: Option<&[Arc<Sstable>]>,
        table: TableId,
        key: DecoratedKey,
        (slice, bytes_max): (Slice, usize),
        incomplete: IncompleteReads,
    ) -> Result<PartRead, StorageError> {
        let bytes = bytes_max.min(self.budget.heap_max / 4);
        let limit = SliceLimit { rows: limits::SLICE_ROWS_MAX, bytes, is_reverse: false };
        let unknown = self.first_unknown(table, TokenSpan { first: key.token, last: key.token });
        if let Some(unknown) = unknown.filter(|_| matches!(incomplete, IncompleteReads::Refused)) {
            return Err(unknown.error);
        }
        // Even cached SSTables are left to a reader: decoding a part from each of many would hold up the shard's thread.
        let (found, sstables) = match only {
            Some(only) => (SlicePage::empty(slice.clone()), only.to_vec()),
            None => (self.in_memory(table, &key, &slice, limit), self.sstables(table).to_vec()),
        };
        let purge = self.settings.read_purge(table);
        Ok(PartRead {
            slice,
            read: SliceRead {
                shard: self.index,
                table,
                key,
                limit,
                found,
                sstables,
                purge,
                terms: BlockTerms::default(),
                snapshot: None,
            },
        })
    }

    pub(super) fn wide_bytes(&self) -> usize {
        limits::WIDE_BYTES.min(self.budget.heap_max / 4)
    }
}
