//! Opens a table and reads partitions or slices of them.
//!
//! An open table keeps in memory the statistics, the filter (nine bits for each partition) and the summary (about ten
//! bytes for 2 MiB of data). Other blocks are read when they are needed, through the cache if there is one.
//!
//! Only the data and index files stay open, and that of a filter which has no room in memory (`paged_filter`).
//!
//! Returned rows are slices of their block only if they are at least half of it; smaller results are copied. So an
//! answer for a slow client keeps at most twice its own size in memory.

use super::{
    block::{Block, Rows, Segment},
    cache::{BlockCache, CacheShare},
    component::ComponentReader,
    error::{DamageKind, SstableError, TokenSpan},
    filter::Filter,
    frame::{Extent, FILE_HEADER_BYTES},
    index::IndexBlock,
    large::{BlockTerms, unpacks_large},
    limits::{BLOCK_BYTES_ZSTD, FILTER_PAGE_BYTES, STATISTICS_BYTES_MAX},
    name::Component,
    one_file::ComponentFiles,
    outline::Sought,
    paged_filter::{PagedFilter, read_filter},
    position::{put_partition, put_slice_end, put_slice_start},
    ranges::{self, just_after},
    statistics::{Format, SstableMeta, Statistics},
    walk::Walk,
};
use crate::{engine::page_parts::side, limits::steps_of_page};
use bytes::Bytes;
use crc32c::crc32c;
use kula_disk::Disk;
use kula_lattice::{Join, Partition, RangeFloors, Row, RowsBuilder, Slice, SliceLimit, SlicePage, codec};
use kula_types::{ClusteringKey, DecoratedKey, Horizon, Timestamp};
use std::{
    cmp::Ordering,
    ops::{Bound, Range},
    sync::Arc,
};

/// An open table. It is immutable, and several threads may read it. A copy shares the open files.
#[derive(Clone, Debug)]
pub struct Sstable {
    pub(super) meta: SstableMeta,
    pub(super) statistics: Arc<Statistics>,
    pub(super) data: Arc<ComponentReader>,
    pub(super) index: Arc<ComponentReader>,
    pub(super) top: Top,
    /// The Bloom filter; None if it is damaged or has no room in memory.
    filter: Option<Arc<Filter>>,
    /// The filter's file, which takes the place of `filter` if that has no room. Without either, any key may be in the table.
    paged_filter: Option<Arc<PagedFilter>>,
    filter_damage: Option<SstableError>,
    /// Damage to the header of `Data.db`, which no read needs.
    pub(super) header_damage: Option<SstableError>,
    pub(super) is_one_file: bool,
    pub(super) cache: Option<Arc<CacheShare>>,
    /// The file with the table's secondary indexes; None if it has none, or lacks them so far.
    pub(in crate::engine) secondary: Option<Arc<crate::engine::secondary::IndexFile>>,
    /// The part of the cache that the directory of that file takes.
    _directory: Option<Arc<CacheShare>>,
}

/// The upper level of the index: `Summary.db`, or the last block of the `Index.db` of format 1.
#[derive(Clone, Debug)]
pub(super) struct Top {
    pub block: IndexBlock,
    component: Component,
    /// Offset in the component's file.
    offset: u64,
}

impl Top {
    /// Reads the block at `extent` of a file. It must cover all index blocks, which end at `index_end`.
    fn read(file: &ComponentReader, extent: Extent, index_end: u64) -> Result<Self, SstableError> {
        let block = file.read_index(extent, file.tokens)?;
        let header = FILE_HEADER_BYTES as u64;
        if block.covers() != (Extent { offset: header, bytes: index_end.saturating_sub(header) }) {
            return Err(file.damaged(extent.offset, file.tokens, DamageKind::Contradiction));
        }
        Ok(Top { block, component: file.component, offset: extent.offset })
    }
}

impl Sstable {
    /// Opens the table that `meta` describes, in the directory `prefix`. Fails if the statistics or the summary are
    /// damaged. A table with a damaged filter works without it (see `filter_damage`).
    pub fn open(disk: &dyn Disk, prefix: &str, meta: &SstableMeta) -> Result<Self, SstableError> {
        Sstable::open_for(disk, prefix, meta, None)
    }

    /// As `open`, for a table that will use this cache. A filter that has no room there is not read.
    pub(in crate::engine) fn open_for(
        disk: &dyn Disk,
        prefix: &str,
        meta: &SstableMeta,
        cache: Option<&BlockCache>,
    ) -> Result<Self, SstableError> {
        let files = ComponentFiles::find(disk, prefix, meta.file)?;
        let open = |component, bytes| ComponentReader::open(&files, meta, component, bytes);
        let statistics_file = open(Component::Statistics, meta.statistics_bytes)?;
        let statistics = read_statistics(&statistics_file, meta)?;
        let (data, header_damage) = ComponentReader::open_data(&files, meta, statistics_file.version)?;
        let index = open(Component::Index, meta.index_bytes)?;
        let filter_file = open(Component::Filter, meta.filter_bytes)?;
        let top = match &statistics.format {
            Format::V1 { index_top } => {
                let extent = Extent { offset: *index_top, bytes: meta.index_bytes.saturating_sub(*index_top) };
                Top::read(&index, extent, *index_top)?
            }
            Format::V2 { summary, .. } => {
                let summary = open(Component::Summary, summary.bytes)?;
                Top::read(&summary, summary.body(), meta.index_bytes)?
            }
        };
        let filter_bytes = usize::try_from(meta.filter_bytes).unwrap_or(usize::MAX);
        let has_pages = filter_bytes > FILTER_PAGE_BYTES;
        let is_read = !has_pages || cache.is_none_or(|cache| cache.has_room_for_filter(filter_bytes));
        let (filter, filter_damage) = match is_read.then(|| read_filter(&filter_file, meta.last)).transpose() {
            Ok(read) => (read.map(|(filter, _)| Arc::new(filter)), None),
            Err(damage @ SstableError::Damaged { .. }) => (None, Some(damage)),
            Err(error) => return Err(error),
        };
        let paged_filter = (has_pages && filter_damage.is_none())
            .then(|| Arc::new(PagedFilter::new(filter_file, meta.file, meta.last)));
        let (statistics, data, index) = (Arc::new(statistics), Arc::new(data), Arc::new(index));
        Ok(Sstable {
            meta: *meta,
            statistics,
            data,
            index,
            top,
            filter,
            paged_filter,
            filter_damage,
            header_damage,
            is_one_file: files.is_one_file(),
            cache: None,
            secondary: None,
            _directory: None,
        })
    }

    /// This table with another entry in the manifest, after a merge has used up more of it.
    #[must_use]
    pub fn with_meta(&self, meta: &SstableMeta) -> Self {
        assert_eq!(self.meta.file, meta.file, "the entry is of this table");
        Sstable { meta: *meta, ..self.clone() }
    }

    /// Estimates how much of `whole`, a size or count of the table, is in the part that no merge has used up.
    pub fn unmerged(&self, whole: u64) -> u64 {
        let Statistics { first, last, .. } = &*self.statistics;
        TokenSpan { first: first.token, last: last.token }.share(whole, self.meta.tokens())
    }

    /// The highest timestamp in a table of which perhaps only the statistics can be read. None if they cannot.
    pub fn highest_timestamp_of(disk: &dyn Disk, prefix: &str, meta: &SstableMeta) -> Option<Timestamp> {
        let files = ComponentFiles::find(disk, prefix, meta.file).ok()?;
        let file = ComponentReader::open(&files, meta, Component::Statistics, meta.statistics_bytes).ok()?;
        read_statistics(&file, meta).ok()?.highest_timestamp()
    }

    /// Reads blocks through `cache`, which several tables may share. A filter that has no room is read through it too.
    #[must_use]
    pub fn with_cache(mut self, cache: &Arc<BlockCache>) -> Self {
        self.filter.take_if(|filter| self.paged_filter.is_some() && !cache.has_room_for_filter(filter.heap_bytes()));
        self.paged_filter.take_if(|_| self.filter.is_some());
        self.cache = Some(Arc::new(cache.share(self.meta.file, self.heap_bytes()).of_data(self.meta.data_bytes)));
        self.count_directory();
        self
    }

    pub(in crate::engine) fn set_secondary(&mut self, file: Option<crate::engine::secondary::IndexFile>) {
        self.secondary = file.map(Arc::new);
        self.count_directory();
    }

    fn count_directory(&mut self) {
        let both = self.cache.as_ref().zip(self.secondary.as_ref());
        self._directory =
            both.map(|(own, file)| Arc::new(own.cache.share_directory(self.meta.file, file.heap_bytes())));
    }

    pub fn meta(&self) -> &SstableMeta {
        &self.meta
    }

    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// The damage to the filter, if it is damaged. Reads are then slower until the table is rewritten.
    pub fn filter_damage(&self) -> Option<&SstableError> {
        self.filter_damage.as_ref()
    }

    /// Whether reads can tell without the index and the data that a key is absent.
    pub fn has_filter(&self) -> bool {
        self.filter.is_some() || self.paged_filter.is_some()
    }

    /// Whether the filter is read through the cache.
    pub fn has_paged_filter(&self) -> bool {
        self.filter.is_none() && self.paged_filter.is_some()
    }

    /// Whether all data is below the horizon. False for an SSTable that does not say, as those before format 3.
    pub fn is_below(&self, horizon: Horizon) -> bool {
        let ceiling = self.statistics.contents().and_then(|contents| contents.ceiling);
        ceiling.is_some_and(|ceiling| horizon.covers(ceiling))
    }

    /// Bytes of memory that an open table takes, without the cache.
    pub fn heap_bytes(&self) -> usize {
        self.filter.as_ref().map_or(0, |filter| filter.heap_bytes()) + self.top.block.heap_bytes()
    }

    /// The highest timestamp in the table, of values and floors. A read may skip the table only if this is below the
    /// timestamp that it found and the table has no causal cell (`docs/mechanism/cell.md`, "What may be dropped").
    pub fn highest_timestamp(&self) -> Option<Timestamp> {
        self.statistics.highest_timestamp()
    }

    pub fn has_causal(&self) -> bool {
        self.statistics.has_causal || self.statistics.has_counters
    }

    /// False only if the table does not hold the key, or if a merge has used up that part of it.
    #[inline]
    pub fn may_contain(&self, key: &DecoratedKey) -> bool {
        self.meta.tokens().contains(key.token) && self.passes_filter(key, false) != Some(false)
    }

    /// As `may_contain`, but waits for the device if the filter's pages are not in memory.
    pub fn may_contain_waiting(&self, key: &DecoratedKey) -> bool {
        self.meta.first <= key.token && self.was_written_with(key)
    }

    /// As `may_contain_waiting`, for the whole table.
    pub(super) fn was_written_with(&self, key: &DecoratedKey) -> bool {
        self.passes_filter(key, true) != Some(false)
    }

    /// None if the answer would have to wait for the device.
    fn passes_filter(&self, key: &DecoratedKey, may_wait: bool) -> Option<bool> {
        // The statistics are seldom in the processor's cache, and only a token at an end needs their keys.
        let is_within = self.meta.first < key.token && key.token < self.meta.last;
        match (&self.filter, &self.paged_filter, &self.cache) {
            _ if !is_within && (*key < self.statistics.first || self.statistics.last < *key) => Some(false),
            (Some(filter), ..) => Some(filter.may_contain(key.token, key.key.as_bytes())),
            (None, Some(paged), Some(share)) => paged.may_contain(key, share, may_wait).ok(),
            (None, ..) => Some(true),
        }
    }

    /// The bytes on disk of the blocks with a partition, by the index. May wait for the device.
    pub(in crate::engine) fn stored_bytes_of(&self, key: &DecoratedKey) -> Result<u64, SstableError> {
        if !self.may_contain_waiting(key) {
            return Ok(0);
        }
        let mut position = Vec::new();
        put_partition(&mut position, key.token, key.key.as_bytes());
        let first = Walk::seek(self, &position, true)?.extent();
        let last = Walk::seek_below(self, &slice_end(&position, &Slice::all()), true)?.extent();
        Ok(last.end().saturating_sub(first.offset))
    }

    /// Reads a slice of a partition. Returns None if the table does not have the partition, and a partition without
    /// rows if none is in the slice.
    pub fn get(&self, key: &DecoratedKey, slice: &Slice) -> Result<Option<Partition>, SstableError> {
        Ok(self.page(key, slice, SliceLimit::NONE, true)?.map(|page| page.partition))
    }

    /// As `get`, but ends at the first block after the limit, so the page may have more rows. Reads the blocks that
    /// these rows fill, the one with the partition's beginning, and those of the index. Unless it `may_wait`, fails with
    /// `WouldWait` when one of them has to be read from the device.
    pub fn page(
        &self,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
        may_wait: bool,
    ) -> Result<Option<SlicePage>, SstableError> {
        self.page_on(key, slice, limit, may_wait, &BlockTerms::default())
    }

    /// As `page`, on the terms of a client's read.
    pub fn page_on(
        &self,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
        may_wait: bool,
        terms: &BlockTerms,
    ) -> Result<Option<SlicePage>, SstableError> {
        if key.token < self.meta.first || !self.passes_filter(key, may_wait).ok_or(SstableError::WouldWait)? {
            return Ok(None);
        }
        let is_cached_alone = terms.slices.is_none() && !self.decodes_few(limit) && self.caches_partitions(terms);
        // One row beyond the limit shows `SlicePage::trim` that the slice goes on.
        let rows_max = if limit.is_reverse { usize::MAX } else { limit.rows.saturating_add(1) };
        if is_cached_alone && let Some(page) = self.page_of_cached(key, slice, rows_max) {
            return Ok(Some(page));
        }
        let (token, key_bytes) = (key.token, key.key.as_bytes());
        let mut position = Vec::with_capacity(key_bytes.len() + 10);
        put_partition(&mut position, token, key_bytes);
        let mut walk = Walk::seek(self, &position, may_wait)?;
        let sought = Sought { key, slice, terms, is_cached_alone };
        let mut block = walk.block_for(sought)?;
        let segment = Block::parse(&block).and_then(|block| block.find(token, key_bytes));
        let Some(segment) = segment.map_err(|why| walk.damaged(why))? else { return Ok(None) };
        if !segment.start {
            // The seek finds the block that would have the header, so a partition that began earlier is out of order.
            return Err(walk.damaged(DamageKind::Order));
        }
        let mut partition = read_header(&block, &segment).map_err(|why| walk.damaged(why))?;
        if terms.slices.is_some() || (limit.is_reverse && segment.continues) || self.decodes_few(limit) {
            return self.page_by_seeks(walk, sought, &position, limit, partition).map(Some);
        }
        let (end, mut covers) = (slice_end(&position, slice), slice.clone());
        // The next block may have more of the slice.
        let reaches_on = |walk: &Walk| walk.below().is_none_or(|below| below < end.as_slice());
        let mut rows = RowsBuilder::default();
        let mut rest = take_rows(&block, &segment, slice, rows_max, &mut rows).map_err(|why| walk.damaged(why))?;
        if rest == Rest::InNextBlock && slice.from != Bound::Unbounded {
            let mut start = Vec::new();
            put_slice_start(&mut start, &position, &slice.from);
            // The slice begins in a later block than the header: skip the blocks between them.
            if walk.below().is_some_and(|below| below <= start.as_slice()) {
                walk = Walk::seek(self, &start, may_wait)?;
                block = walk.block_for(sought)?;
                rest = take_continued(&block, key, slice, rows_max, &mut partition.ranges, &mut rows)
                    .map_err(|why| walk.damaged(why))?;
            }
        }
        let mut size = PageSize::default();
        while rest == Rest::InNextBlock && reaches_on(&walk) {
            size = PageSize {
                rows: rows.len(),
                row_bytes: rows.page_bytes(),
                block_bytes: size.block_bytes + block.len(),
                steps: partition.ranges.iter().len(),
            };
            if size.reaches(limit)
                && let Some(end) = end_of(&rows, &partition.ranges)
            {
                // Range deletes of the first block may end before the slice begins.
                let read = Slice { from: slice.from.clone(), to: Bound::Excluded(end) };
                if !read.is_void() {
                    covers = read;
                    break;
                }
            }
            walk.advance_within_partition()?;
            block = walk.block_for(sought)?;
            rest = take_continued(&block, key, slice, rows_max, &mut partition.ranges, &mut rows)
                .map_err(|why| walk.damaged(why))?;
        }
        page_of(partition, rows, rest, covers).map(Some).ok_or_else(|| walk.damaged(DamageKind::Order))
    }
}

/// The page of a partition's header and of the rows that were taken. None if those are out of order.
pub(super) fn page_of(mut partition: Partition, rows: RowsBuilder, rest: Rest, mut covers: Slice) -> Option<SlicePage> {
    if let (Rest::InThisBlock, Some(last)) = (rest, rows.last_key()) {
        covers.to = Bound::Included(ClusteringKey::copy_from(last));
    }
    partition.rows = rows.finish()?;
    partition.ranges = partition.ranges.clip(&covers);
    Some(SlicePage { partition, covers })
}

/// The size of a page so far.
#[derive(Default)]
struct PageSize {
    rows: usize,
    /// Memory of the rows, which for small ones is several times their size in a block.
    row_bytes: usize,
    /// The size of the blocks bounds a page of range deletes, which may have no rows.
    block_bytes: usize,
    steps: usize,
}

impl PageSize {
    fn reaches(&self, limit: SliceLimit) -> bool {
        let is_long = self.block_bytes >= limit.bytes || self.steps >= steps_of_page(limit);
        self.rows >= limit.rows || self.row_bytes > limit.bytes || is_long
    }
}

/// The lowest position above a slice of the partition at `position`.
fn slice_end(position: &[u8], slice: &Slice) -> Vec<u8> {
    let mut end = Vec::new();
    put_slice_end(&mut end, position, &slice.to);
    end
}

/// The lowest position that the block after these rows and range floors may have. None if there are none.
fn end_of(rows: &RowsBuilder, ranges: &RangeFloors) -> Option<ClusteringKey> {
    let after_rows = rows.last_key().map(|clustering| ClusteringKey(just_after(clustering)));
    // The floors of a block end where the next one begins.
    after_rows.max(ranges.iter().last().map(|(end, _)| ClusteringKey(end.clone())))
}

/// Reads what a segment has of its partition beside rows.
pub(super) fn read_header(block: &Bytes, segment: &Segment) -> Result<Partition, DamageKind> {
    let part = |part_extent| {
        let bytes = own(block, part_extent);
        let mut input = codec::Input::new(&bytes);
        let partition = codec::decode_partition(&mut input).map_err(|_| DamageKind::Entry)?;
        input.finish().map_err(|_| DamageKind::Entry)?;
        if partition.rows.is_empty() { Ok(partition) } else { Err(DamageKind::Contradiction) }
    };
    let mut partition = segment.header.clone().map_or(Ok(Partition::default()), part)?;
    if let Some(part_extent) = segment.ranges.clone() {
        let Partition { floor: None, statics: None, ranges, rows: _ } = part(part_extent)? else {
            return Err(DamageKind::Contradiction);
        };
        ranges::check(&ranges, segment.continues)?;
        partition.ranges.join(ranges);
    }
    Ok(partition)
}

/// The place of a slice's further rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    None,
    InThisBlock,
    InNextBlock,
}

/// Adds the rows of the segment that are in the slice, until `rows` has `rows_max`.
pub(super) fn take_rows(
    block: &Bytes,
    segment: &Segment,
    slice: &Slice,
    rows_max: usize,
    rows: &mut RowsBuilder,
) -> Result<Rest, DamageKind> {
    let (mut found, mut taken, mut room) = (segment.rows(), None::<Range<usize>>, rows_max.saturating_sub(rows.len()));
    let mut rest = if segment.continues { Rest::InNextBlock } else { Rest::None };
    // `RowsBuilder::finish` refuses taken rows that are out of order.
    while let Some(row) = found.next_in_any_order() {
        let row = row?;
        match side(slice, row.clustering) {
            Ordering::Less => continue,
            Ordering::Greater => rest = Rest::None,
            Ordering::Equal if room == 0 => rest = Rest::InThisBlock,
            // A row has at least one byte, so all others fit.
            Ordering::Equal if taken.is_none() && slice.to == Bound::Unbounded && room >= block.len() => {
                taken = Some(row.whole.start..segment.rows_extent().end);
            }
            Ordering::Equal => {
                (taken, room) = (Some(taken.map_or(row.whole.start, |taken| taken.start)..row.whole.end), room - 1);
                continue;
            }
        }
        break;
    }
    if let Some(taken) = taken {
        copy_rows(block, taken, own, rows)?;
    }
    Ok(rest)
}

/// Like `take_rows`, for a block that must begin with the continuation of the partition. Adds its range floors too.
fn take_continued(
    block: &Bytes,
    key: &DecoratedKey,
    slice: &Slice,
    rows_max: usize,
    ranges: &mut RangeFloors,
    rows: &mut RowsBuilder,
) -> Result<Rest, DamageKind> {
    let segment = Block::parse(block)?.segment(0)?;
    if (segment.token, segment.key, segment.start) != (key.token, key.key.as_bytes(), false) {
        return Err(DamageKind::Order);
    }
    ranges.join(read_header(block, &segment)?.ranges);
    take_rows(block, &segment, slice, rows_max, rows)
}

/// Adds the successive rows in a part of a block. Those that cannot stay encoded are decoded from what `keep` makes of their part.
pub(super) fn copy_rows(
    block: &Bytes,
    part: Range<usize>,
    keep: impl FnOnce(&Bytes, Range<usize>) -> Bytes,
    rows: &mut RowsBuilder,
) -> Result<(), DamageKind> {
    let bytes = &block[part.clone()];
    if rows.is_empty() && bytes.len() <= BLOCK_BYTES_ZSTD {
        *rows = RowsBuilder::with_capacity(bytes.len());
    }
    // `RowsBuilder::finish` refuses rows that are out of order.
    let mut found = Rows::of(bytes);
    while let Some(row) = found.next_in_any_order() {
        let row = row?;
        if !rows.try_push(row.clustering, &bytes[row.row]) {
            let mut decoded = Vec::new();
            decode_rows(&keep(block, part.start + row.whole.start..part.end), &mut decoded)?;
            decoded.into_iter().for_each(|(clustering, row)| rows.push(clustering, row));
            break;
        }
    }
    Ok(())
}

/// Decodes successive rows. Their keys and values are slices of `bytes`.
pub(super) fn decode_rows(bytes: &Bytes, rows: &mut Vec<(ClusteringKey, Row)>) -> Result<(), DamageKind> {
    for part_extent in Rows::of(bytes) {
        let part_extent = part_extent?;
        let encoded = bytes.slice(part_extent.row);
        let mut input = codec::Input::new(&encoded);
        let row = codec::decode_row(&mut input).map_err(|_| DamageKind::Entry)?;
        input.finish().map_err(|_| DamageKind::Entry)?;
        rows.push((ClusteringKey(bytes.slice(part_extent.clustering_extent)), row));
    }
    Ok(())
}

/// A part of a block for the result: shared if it is at least half of the block, otherwise copied.
pub(super) fn own(block: &Bytes, part: Range<usize>) -> Bytes {
    if part.len() * 2 >= block.len() { block.slice(part) } else { Bytes::copy_from_slice(&block[part]) }
}

impl Sstable {
    pub(super) fn top_damaged(&self, why: DamageKind) -> SstableError {
        let Top { component, offset, .. } = self.top;
        SstableError::Damaged { file: self.meta.file, component, block: offset, tokens: self.index.tokens, why }
    }

    /// The data block at an extent, if the cache has it.
    pub(super) fn cached_block(&self, extent: Extent) -> Option<Bytes> {
        let CacheShare { cache, .. } = self.cache.as_deref()?;
        cache.get(&(self.meta.file, Component::Data, extent.offset))
    }

    pub(super) fn cache_block(&self, extent: Extent, block: &Bytes) {
        if let Some(share) = &self.cache {
            share.insert((self.meta.file, Component::Data, extent.offset), block.clone());
        }
    }

    /// As `uncached_block`, through the cache.
    pub(super) fn data_block(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
        terms: &BlockTerms,
    ) -> Result<Bytes, SstableError> {
        self.cached_block(extent).map_or_else(|| self.uncached_block(extent, tokens, may_wait, (terms, None)), Ok)
    }

    /// Unless it `may_wait`, fails with `WouldWait` if the block has to be read from the device.
    /// A large block is refused in the same way, because it would hold up a request thread. `only` is as in `cache_for`.
    pub(super) fn uncached_block(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
        (terms, only): (&BlockTerms, Option<&DecoratedKey>),
    ) -> Result<Bytes, SstableError> {
        if extent.bytes <= super::limits::LARGE_BLOCK_BYTES as u64 {
            let stored = self.stored_block(extent, tokens, may_wait, terms)?;
            if !unpacks_large(&stored) {
                return self.data.unpack(extent, tokens, stored).inspect(|block| self.cache_for(only, extent, block));
            }
        }
        if !may_wait {
            return Err(SstableError::WouldWait);
        }
        self.large_block(extent, tokens, terms, true)
    }

    /// As `data_block`.
    pub(super) fn index_block(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
    ) -> Result<IndexBlock, SstableError> {
        let bytes = self.cached(&self.index, extent, tokens, may_wait)?;
        let block = IndexBlock::parse(bytes).map_err(|why| self.index.damaged(extent.offset, tokens, why))?;
        let data = Extent { offset: FILE_HEADER_BYTES as u64, bytes: self.meta.data_bytes - FILE_HEADER_BYTES as u64 };
        if block.covers().offset < data.offset || block.covers().end() > data.end() {
            return Err(self.index.damaged(extent.offset, tokens, DamageKind::Contradiction));
        }
        Ok(block)
    }

    fn cached(
        &self,
        from: &ComponentReader,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
    ) -> Result<Bytes, SstableError> {
        let read = || from.unpack(extent, tokens, from.stored(extent, tokens, may_wait)?);
        let Some(share) = &self.cache else { return read() };
        let key = (self.meta.file, from.component, extent.offset);
        if let Some(block) = share.cache.get(&key) {
            return Ok(block);
        }
        let block = read()?;
        share.insert(key, block.clone());
        Ok(block)
    }
}

fn read_statistics(file: &ComponentReader, meta: &SstableMeta) -> Result<Statistics, SstableError> {
    let damaged = |why| file.damaged(0, file.tokens, why);
    if file.bytes > STATISTICS_BYTES_MAX {
        return Err(damaged(DamageKind::FileLength { expected: STATISTICS_BYTES_MAX, actual: file.bytes }));
    }
    let whole = Bytes::from(file.raw(Extent { offset: 0, bytes: file.bytes }, file.tokens)?);
    if crc32c(&whole) != meta.statistics_crc {
        return Err(damaged(DamageKind::Checksum));
    }
    let plain = file.open_run(FILE_HEADER_BYTES as u64, whole.slice(FILE_HEADER_BYTES..)).map_err(damaged)?;
    let statistics = Statistics::decode(file.version, &plain).map_err(damaged)?;
    let lengths = [statistics.data.bytes, statistics.index.bytes, statistics.filter.bytes];
    let agrees = statistics.table == meta.table
        && lengths == [meta.data_bytes, meta.index_bytes, meta.filter_bytes]
        // A merge may have used up the table's beginning.
        && statistics.first.token <= meta.first
        && statistics.last.token == meta.last;
    if agrees { Ok(statistics) } else { Err(damaged(DamageKind::Contradiction)) }
}
