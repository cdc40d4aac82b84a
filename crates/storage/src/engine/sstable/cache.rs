//! A cache of uncompressed blocks, bounded in bytes and shared by all tables of a node.
//!
//! Eviction is CLOCK (second chance). Blocks never change, so none is ever invalidated; those of closed tables are removed
//! together. Point reads and short scans fill the cache, long scans only use it. The filters and indexes that
//! open tables keep in memory count too: blocks get the rest.

use super::{
    name::{Component, FileId},
    outline::Outline,
};
use crate::engine::secondary::CandidateMemory;
use bytes::Bytes;
use kula_fault::{Site, buggify};
use kula_resources::{Account, Memory};
use kula_types::{Map, Token};
use std::collections::{BTreeSet, VecDeque, hash_map::Entry};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicUsize, Ordering},
};

pub(super) type BlockKey = (FileId, Component, u64);

/// Memory that a cached block takes besides its bytes: slot, map entry and allocator overhead.
const SLOT_BYTES: usize = 160;
/// A block larger than this share (1/8) of the cache is not cached, because it would evict too much.
const BLOCK_SHARE: usize = 8;

/// Bytes of the cache for each lock, so that shards on different threads seldom wait for one another.
const STRIPE_BYTES: usize = 4 << 20;
const STRIPES_MAX: usize = 16;
/// Blocks keep at least this share (1/4) of the cache, however much memory open tables take.
const BLOCKS_SHARE_MIN: usize = 4;
/// Blocks of closed tables are removed once they may be this share (1/8) of all, because that walks the whole cache.
const CLOSED_SHARE_MAX: usize = 8;
/// Part (1/8) of the memory for filters that is kept for small ones. Those of new SSTables save the most reads for their size.
const SMALL_FILTERS_SHARE: usize = 8;
const SMALL_FILTER_BYTES: usize = 256 << 10;

/// Whether a scan adds blocks to the cache. Every scan reads from the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Caching {
    /// Adds its blocks: somebody may read the same rows again.
    Fills,
    /// Adds nothing: a scan of a whole table must not push out what others read again and again.
    Leaves,
}

/// A cache of uncompressed blocks.
#[derive(Debug)]
pub struct BlockCache {
    bytes_max: usize,
    /// Bytes that open tables keep in memory.
    pinned_bytes: AtomicUsize,
    /// The part of `pinned_bytes` that directories of indexes, views and paged filters take. It displaces blocks, but no filter.
    directory_bytes: AtomicUsize,
    /// Bound for those bytes. Further filters are cached in pages, as blocks are.
    pinned_bytes_max: usize,
    /// Bytes of the open tables' data on disk.
    data_bytes: AtomicUsize,
    closed: Mutex<Closed>,
    /// The account of large blocks that reads are using. It is empty until the node's actors are made.
    reads: OnceLock<Account>,
    /// The same for the candidates of searches.
    pub(in crate::engine) candidates: OnceLock<Arc<CandidateMemory>>,
    /// Each block belongs to one stripe, by its file and place.
    stripes: Vec<Mutex<Slots>>,
}

/// An open table's use of the cache: its own memory counts, and its blocks may stay, until this is dropped.
#[derive(Debug)]
pub(super) struct CacheShare {
    pub cache: Arc<BlockCache>,
    file: FileId,
    pinned_bytes: usize,
    directory_bytes: usize,
    data_bytes: usize,
    /// Blocks that were added, some of them several times.
    added: AtomicUsize,
}

/// The closed tables whose blocks may still be in the cache.
#[derive(Debug, Default)]
struct Closed {
    files: BTreeSet<FileId>,
    blocks_max: usize,
}

/// Counts since the cache was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CacheStatistics {
    pub hits: u64,
    pub misses: u64,
    pub bytes: usize,
    pub blocks: usize,
}

#[derive(Debug, Default)]
struct Slots {
    /// Invariant: `clock` has each key of `blocks` once, the next to be evicted first; `bytes` is the sum of their costs.
    blocks: Map<BlockKey, Slot>,
    clock: VecDeque<BlockKey>,
    bytes: usize,
    hits: u64,
    misses: u64,
}

#[derive(Debug)]
struct Slot {
    content: Content,
    used: bool,
}

#[derive(Debug)]
enum Content {
    Block(Bytes),
    /// An outline, with its `heap_bytes`.
    Outline(Arc<Outline>, usize),
}

/// The key of a data block's outline. No block of `Statistics.db` is ever cached, so its keys are free.
fn key_of_outline(file: FileId, offset: u64) -> BlockKey {
    (file, Component::Statistics, offset)
}

/// The key of a partition. No block of `Summary.db` is ever cached, so its keys are free.
fn key_of_partition(file: FileId, token: Token) -> BlockKey {
    (file, Component::Summary, token.0.cast_unsigned())
}

impl BlockCache {
    /// `bytes_max` bounds the blocks with their overhead, and the memory of open tables.
    pub fn new(bytes_max: usize) -> Self {
        let stripes = (bytes_max / STRIPE_BYTES).clamp(1, STRIPES_MAX);
        let stripes = (0..stripes).map(|_| Mutex::default()).collect();
        let (pinned_bytes, closed) = (AtomicUsize::new(0), Mutex::default());
        let (reads, candidates) = Default::default();
        BlockCache {
            bytes_max,
            pinned_bytes,
            directory_bytes: AtomicUsize::new(0),
            pinned_bytes_max: usize::MAX,
            data_bytes: AtomicUsize::new(0),
            closed,
            reads,
            candidates,
            stripes,
        }
    }

    /// Bounds the memory of the open tables' filters.
    #[must_use]
    pub fn with_filters_up_to(self, pinned_bytes_max: usize) -> Self {
        BlockCache { pinned_bytes_max, ..self }
    }

    /// Makes the cache a part of a node's memory.
    pub fn count_in(self: &Arc<Self>, memory: &Memory) {
        self.reads.get_or_init(|| memory.reads.clone());
        self.candidates.get_or_init(|| Arc::new(CandidateMemory::new(memory)));
        let (cache, blocks_min) = (Arc::downgrade(self), self.bytes_max / BLOCKS_SHARE_MIN);
        let held =
            move || cache.upgrade().map_or(0, |it| it.statistics().bytes + it.pinned_bytes.load(Ordering::Relaxed));
        memory.show("storage/cache", self.bytes_max.max(self.pinned_bytes_max.saturating_add(blocks_min)), held);
    }

    pub(super) fn reads(&self) -> Option<&Account> {
        self.reads.get()
    }

    pub(super) fn has_room_for_filter(&self, bytes: usize) -> bool {
        let kept = if bytes > SMALL_FILTER_BYTES { self.pinned_bytes_max / SMALL_FILTERS_SHARE } else { 0 };
        let [pinned, directories] = [&self.pinned_bytes, &self.directory_bytes].map(|it| it.load(Ordering::Relaxed));
        pinned.saturating_sub(directories).saturating_add(bytes) <= self.pinned_bytes_max - kept
    }

    /// Notes a closed table that has added so many blocks. Such blocks would otherwise fill the whole cache, however small
    /// the data is.
    fn close(&self, file: FileId, added: usize) {
        let mut closed = lock(&self.closed);
        closed.files.insert(file);
        closed.blocks_max += added;
        if closed.blocks_max.saturating_mul(CLOSED_SHARE_MAX) >= self.statistics().blocks {
            let Closed { files, .. } = std::mem::take(&mut *closed);
            drop(closed);
            self.stripes.iter().for_each(|stripe| lock(stripe).remove_files(&files));
        }
    }

    /// The bytes that open tables keep in memory, which no eviction frees.
    pub fn pinned_bytes(&self) -> usize {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    pub fn statistics(&self) -> CacheStatistics {
        let mut sum = CacheStatistics::default();
        for stripe in &self.stripes {
            let slots = lock(stripe);
            sum.hits += slots.hits;
            sum.misses += slots.misses;
            sum.bytes += slots.bytes;
            sum.blocks += slots.clock.len();
        }
        sum
    }

    /// Counts `pinned_bytes` of a table's memory as part of the cache.
    pub(super) fn share(self: &Arc<Self>, file: FileId, pinned_bytes: usize) -> CacheShare {
        self.pinned_bytes.fetch_add(pinned_bytes, Ordering::Relaxed);
        CacheShare {
            cache: Arc::clone(self),
            file,
            pinned_bytes,
            directory_bytes: 0,
            data_bytes: 0,
            added: AtomicUsize::new(0),
        }
    }

    pub(super) fn share_directory(self: &Arc<Self>, file: FileId, bytes: usize) -> CacheShare {
        let mut share = self.share(file, bytes);
        share.directory_bytes = bytes;
        self.directory_bytes.fetch_add(bytes, Ordering::Relaxed);
        share
    }

    /// Bytes that the blocks of one stripe may take now.
    fn stripe_bytes_max(&self) -> usize {
        let left = self.bytes_max.saturating_sub(self.pinned_bytes.load(Ordering::Relaxed));
        left.max(self.bytes_max / BLOCKS_SHARE_MIN) / self.stripes.len()
    }

    fn stripe(&self, key: &BlockKey) -> MutexGuard<'_, Slots> {
        let (FileId([first, ..]), _, offset) = key;
        // Neighbouring blocks are some KiB apart.
        let spread = usize::try_from(offset >> 12).unwrap_or(0).wrapping_add(usize::from(*first));
        lock(&self.stripes[spread % self.stripes.len()])
    }

    pub(super) fn get(&self, key: &BlockKey) -> Option<Bytes> {
        let mut slots = self.stripe(key);
        let slot = slots.blocks.get_mut(key).filter(|_| !buggify(Site::CacheMissed));
        let Some(Slot { content: Content::Block(block), used }) = slot else {
            slots.misses += 1;
            return None;
        };
        *used = true;
        let block = block.clone();
        slots.hits += 1;
        Some(block)
    }

    /// Whether most blocks can never be in the cache, so that it serves better with single partitions.
    pub(super) fn is_far_exceeded(&self) -> bool {
        self.data_bytes.load(Ordering::Relaxed) / super::limits::PARTITIONS_CACHED_FROM > self.bytes_max
    }

    /// A block with only a partition of this token. Its absence is no miss, because the read then asks for the stored block.
    pub(super) fn partition(&self, file: FileId, token: Token) -> Option<Bytes> {
        let key = key_of_partition(file, token);
        let slots = &mut *self.stripe(&key);
        let Slot { content: Content::Block(block), used } = slots.blocks.get_mut(&key)? else { return None };
        *used = true;
        slots.hits += 1;
        Some(block.clone())
    }

    /// The outline of the data block at an offset. Most blocks have none, so its absence is no miss.
    pub(super) fn outline(&self, file: FileId, offset: u64) -> Option<Arc<Outline>> {
        let key = key_of_outline(file, offset);
        let mut slots = self.stripe(&key);
        let Slot { content: Content::Outline(outline, _), used } = slots.blocks.get_mut(&key)? else { return None };
        *used = true;
        Some(Arc::clone(outline))
    }

    pub(super) fn insert(&self, key: BlockKey, block: Bytes) {
        self.put(key, Content::Block(block));
    }

    fn put(&self, key: BlockKey, content: Content) {
        let (added, bytes_max) = (cost(&content), self.stripe_bytes_max());
        if added > bytes_max / BLOCK_SHARE {
            return;
        }
        let slots = &mut *self.stripe(&key);
        // A block never changes, but an outline may have gained pieces.
        if let Some(slot) = slots.blocks.get_mut(&key) {
            if matches!(content, Content::Outline(..)) {
                slots.bytes = slots.bytes + added - cost(&std::mem::replace(&mut slot.content, content));
                slots.make_room(0, bytes_max);
            }
            return;
        }
        slots.make_room(added, bytes_max);
        slots.bytes += added;
        slots.blocks.insert(key, Slot { content, used: false });
        slots.clock.push_back(key);
    }
}

/// A poisoned lock is harmless, because no code under it can panic halfway through a change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CacheShare {
    /// Counts the table's bytes on disk.
    pub fn of_data(mut self, bytes: u64) -> Self {
        self.data_bytes = usize::try_from(bytes).unwrap_or(0);
        self.cache.data_bytes.fetch_add(self.data_bytes, Ordering::Relaxed);
        self
    }

    pub fn insert_partition(&self, token: Token, block: Bytes) {
        self.insert(key_of_partition(self.file, token), block);
    }

    pub fn insert(&self, key: BlockKey, block: Bytes) {
        self.added.fetch_add(1, Ordering::Relaxed);
        self.cache.insert(key, block);
    }

    pub fn put_outline(&self, offset: u64, outline: Arc<Outline>) {
        self.added.fetch_add(1, Ordering::Relaxed);
        let bytes = outline.heap_bytes();
        self.cache.put(key_of_outline(self.file, offset), Content::Outline(outline, bytes));
    }
}

impl Drop for CacheShare {
    fn drop(&mut self) {
        self.cache.data_bytes.fetch_sub(self.data_bytes, Ordering::Relaxed);
        self.cache.directory_bytes.fetch_sub(self.directory_bytes, Ordering::Relaxed);
        self.cache.pinned_bytes.fetch_sub(self.pinned_bytes, Ordering::Relaxed);
        if let added @ 1.. = *self.added.get_mut() {
            self.cache.close(self.file, added);
        }
    }
}

impl Slots {
    fn make_room(&mut self, bytes: usize, bytes_max: usize) {
        while self.bytes + bytes > bytes_max {
            self.evict_one();
        }
    }

    /// Evicts the oldest block that was not read since its last turn. Goes round at most twice.
    fn evict_one(&mut self) {
        loop {
            let Some(key) = self.clock.pop_front() else { unreachable!("bytes are those of the blocks") };
            let Entry::Occupied(mut slot) = self.blocks.entry(key) else { unreachable!("each key has its block") };
            if !std::mem::take(&mut slot.get_mut().used) {
                self.bytes -= cost(&slot.remove().content);
                return;
            }
            self.clock.push_back(key);
        }
    }

    fn remove_files(&mut self, files: &BTreeSet<FileId>) {
        self.clock.retain(|(file, ..)| !files.contains(file));
        let removed = self.blocks.extract_if(|(file, ..), _| files.contains(file));
        self.bytes -= removed.map(|(_, slot)| cost(&slot.content)).sum::<usize>();
    }
}

fn cost(content: &Content) -> usize {
    match content {
        Content::Block(block) => SLOT_BYTES + block.len(),
        Content::Outline(_, bytes) => SLOT_BYTES + bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn key(number: u64) -> BlockKey {
        (FileId([1; 16]), Component::Data, number)
    }

    proptest! {
        #[test]
        fn a_cache_stays_bounded_and_gives_back_only_what_was_put(steps in vec((0u64..40, 0usize..300, any::<bool>()), 1..300)) {
            let cache = BlockCache::new(4000);
            for (number, length, put) in steps {
                let [byte, ..] = number.to_le_bytes();
                if put {
                    cache.insert(key(number), Bytes::from(vec![byte; length]));
                } else if let Some(block) = cache.get(&key(number)) {
                    prop_assert!(block.iter().all(|found| *found == byte));
                }
                let slots = lock(&cache.stripes[0]);
                prop_assert!(slots.bytes <= 4000);
                prop_assert_eq!(slots.bytes, slots.blocks.values().map(|slot| cost(&slot.content)).sum::<usize>());
                prop_assert_eq!(slots.blocks.len(), slots.clock.len());
                prop_assert!(slots.blocks.keys().all(|key| slots.clock.contains(key)));
            }
        }
    }

    #[test]
    fn the_memory_of_open_tables_counts_until_they_are_closed() {
        let cache = Arc::new(BlockCache::new(STRIPES_MAX * STRIPE_BYTES));
        let bytes_max = || cache.stripe_bytes_max() * cache.stripes.len();
        assert_eq!(cache.stripes.len(), STRIPES_MAX);
        let share = cache.share(FileId([1; 16]), STRIPE_BYTES);
        assert_eq!(bytes_max(), (STRIPES_MAX - 1) * STRIPE_BYTES);
        let all = cache.share(FileId([2; 16]), 1 << 40);
        assert_eq!(bytes_max(), STRIPES_MAX * STRIPE_BYTES / BLOCKS_SHARE_MIN);
        drop((share, all));
        assert_eq!(bytes_max(), STRIPES_MAX * STRIPE_BYTES);
    }

    #[test]
    fn a_closed_table_leaves_no_block_and_takes_none_of_another() {
        let cache = Arc::new(BlockCache::new(STRIPES_MAX * STRIPE_BYTES));
        let (closed, open) = (FileId([1; 16]), FileId([2; 16]));
        let key = |file, number: u8| (file, Component::Data, u64::from(number) << 12);
        let share = cache.share(closed, 0);
        for number in 0..100 {
            share.insert(key(closed, number), Bytes::from(vec![0; 50]));
            cache.insert(key(open, number), Bytes::from(vec![number]));
        }
        drop(share);
        assert_eq!(cache.statistics().bytes, 100 * (1 + SLOT_BYTES));
        for number in 0..100 {
            assert_eq!(cache.get(&key(open, number)), Some(Bytes::from(vec![number])));
        }
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        /// Whatever filled the cache before: blocks that were read once or often, or more than fit.
        #[test]
        fn blocks_that_fit_half_of_the_cache_are_missed_at_most_twice_each(
            earlier in vec(0u64..300, 0..600),
            wanted in 1u64..=50,
        ) {
            let cache = BlockCache::new(100 * (100 + SLOT_BYTES));
            let is_missed = |number: &u64| {
                let is_missed = cache.get(&key(*number)).is_none();
                cache.insert(key(*number), Bytes::from(vec![0; 100]));
                is_missed
            };
            let _ = earlier.into_iter().filter(is_missed).count();
            let misses = (0..10).flat_map(|_| 1_000..1_000 + wanted).filter(is_missed).count();
            prop_assert!(misses as u64 <= 2 * wanted, "{misses} misses");
        }
    }

    #[test]
    fn what_is_read_again_outlives_what_is_not() {
        let cache = BlockCache::new(10 * (100 + SLOT_BYTES));
        cache.insert(key(0), Bytes::from(vec![0; 100]));
        for number in 1..100 {
            assert!(cache.get(&key(0)).is_some(), "{number}");
            cache.insert(key(number), Bytes::from(vec![1; 100]));
        }
        assert!(cache.get(&key(1)).is_none());
        cache.insert(key(200), Bytes::from(vec![0; 100 + 10 * (100 + SLOT_BYTES) / BLOCK_SHARE]));
        assert!(cache.get(&key(200)).is_none(), "too large to keep");
    }
}
