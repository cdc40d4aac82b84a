//! One shard of the store: an active memtable, at most one frozen memtable that is being flushed, and the live
//! SSTables.
//!
//! One thread owns a shard, so nothing here is locked. A write enters the memtable only after the commit log has taken
//! it, and in the order of the log. So everything that a read returns is in the log or in SSTables, and a replay of the
//! log rebuilds the same shard.

mod entries;
mod footprint;
mod future;
mod indexes;
pub(super) mod lacking;
mod merges;
mod moves;
mod outranking;
mod purge;
mod reads;
mod repair;
mod snapshots;
mod survey;
mod totals;
mod unsealed;

pub use footprint::{Footprint, TableFootprint};
pub use future::HiddenBy;
pub(crate) use survey::Circumstances;

use super::{
    closed::Pinned,
    compaction::{MergeSpace, MergeSpaceShare, Piece, SmallRule},
    damaged_range::{DamageChange, DamagedRange},
    edit::{EditJob, Edited},
    flush::{FlushJob, Flushed},
    hash_tree::HashTrees,
    incomplete::Incomplete,
    last_writes::LastWrites,
    layout,
    link::LinkJob,
    loss::{self, LossSearch, LossStep},
    manifest_log::{LiveManifest, ManifestWriter},
    memtable::Memtable,
    owned::OwnedTokens,
    read_snapshots::ReadSnapshots,
    reading::SliceRead,
    scrub::{BlockId, ScrubJob},
    settings::{HorizonsByTable, SchemaSettings, Seals, SettingsByTable},
    siblings::{self, Siblings},
    sstable::{BlockCache, BlockTerms, FileId, Sstable, SstableMeta},
    tables::{ShardStart, ShardTables, TableFinding},
};
use crate::{ShardStatistics, SnapshotId, StorageError, limits};
use kula_disk::log::{Loss, Position};
use kula_fault::{Mutant, Site, buggify, planted};
use kula_lattice::{Basis, Join, Mutation, Partition, Slice, SliceLimit, SlicePage, idempotency};
use kula_resources::{Account, Grant, Memory, Size};
use kula_types::{DecoratedKey, Mono, Overload, TableId, Timestamp, Token};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// Memory bounds of a shard, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct ShardBudget {
    /// Size from which the active memtable may be flushed: a fraction of this shard's equal share of the memory.
    pub flush_at: usize,
    /// Size of all shards' memtables together from which every memtable above `flush_at` is flushed.
    pub flush_all_at: usize,
    /// Upper bound for the sum of the active memtable, the frozen memtable and the writes that wait for the log.
    pub heap_max: usize,
}

/// Memory and disk space that the shards of a node share.
#[derive(Clone, Copy)]
pub struct Shared<'a> {
    pub cache: &'a Arc<BlockCache>,
    /// The account of all memtables.
    pub pool: &'a Account,
    pub merge_space: &'a Arc<MergeSpace>,
}

pub struct Shard {
    index: u16,
    budget: ShardBudget,
    settings: SettingsByTable,
    /// The seals under which merges purge. Invariant: no memtable and no replay has a write from before one of them.
    flushed_seals: HorizonsByTable,
    active: Memtable,
    /// The memtable that is being flushed. Invariant: its records are older than those in `active`.
    frozen: Option<Arc<Memtable>>,
    /// The flush of `frozen`, if it found no room on the disk. Until it resumes, merges may change the manifest, because
    /// they free space.
    flush_aside: Option<FlushJob>,
    /// Live SSTables of each table of the schema, sorted by their highest timestamp, newest first.
    tables: BTreeMap<TableId, Vec<Arc<Sstable>>>,
    totals: totals::Totals,
    /// The rule of the last plan, and the last table that it looked at.
    small_rule: SmallRule,
    last_planned: TableId,
    /// Largest number of live SSTables that share a token, over all tables of the schema.
    overlap: usize,
    /// Upper bound for the siblings that a cell has in all live SSTables together.
    siblings_max: Siblings,
    /// The counters and quantities whose entries were counted lately.
    counted: RefCell<entries::Counted>,
    cache: Arc<BlockCache>,
    /// Memory of the memtables and of the writes that wait for the log, as the other shards see it.
    memory: Grant,
    /// Disk space that merges take beside their inputs, as the other shards see it.
    merge_space: MergeSpaceShare,
    /// Size at which the active memtable is flushed even if there is memory left: a small disk needs small SSTables.
    flush_at_most: usize,
    manifest: LiveManifest,
    /// The generation of `manifest`, for the identity file.
    shared_generation: Arc<AtomicU64>,
    writer: ManifestWriter,
    owned: OwnedTokens,
    trees: HashTrees,
    /// The horizons below which all owners hold the same, as repair last told them.
    agreed_seals: Arc<Seals>,
    /// The closed sets that rounds are comparing.
    pinned: Vec<Pinned>,
    snapshots: ReadSnapshots,
    last_writes: LastWrites,
    indexes: indexes::ShardIndexes,
    incomplete: Arc<Incomplete>,
    /// A job other than a flush holds the manifest (an edit, or hard links for a snapshot), so no flush may begin.
    is_editing: bool,
}

/// A write that the shard has neither accepted nor refused yet.
#[derive(Clone, Copy, Debug)]
pub struct Incoming<'a> {
    pub mutation: &'a Mutation,
    /// Length of the encoded mutation.
    pub bytes: usize,
    /// Start of a client's write. None for a write that must be accepted whatever its timestamp, such as a repair.
    pub began: Option<Mono>,
}

impl Shard {
    /// Opens the shard's SSTables. In a new data directory (`is_new`) the shard's directory may be missing.
    pub fn open(
        start: ShardStart<'_>,
        budget: ShardBudget,
        shared: Shared<'_>,
        is_new: bool,
    ) -> Result<(Self, Vec<TableFinding>), StorageError> {
        let ShardStart { disk, shard: index, compression, .. } = start;
        let directory = layout::shard_dir(index);
        if (is_new || start.loss == Loss::Accept) && !disk.exists(&directory)? {
            disk.create_dir(&directory)?;
            disk.sync_dir("")?;
        }
        let ShardTables { manifest, stored_generation, tables, findings } = start.run_with(shared.cache)?;
        let manifest = LiveManifest::new(manifest);
        let mut shard = Shard {
            index,
            budget,
            settings: SettingsByTable::new(compression),
            flushed_seals: HorizonsByTable::new(),
            active: Memtable::default(),
            frozen: None,
            flush_aside: None,
            tables: BTreeMap::new(),
            totals: totals::Totals::default(),
            small_rule: SmallRule::default(),
            last_planned: TableId([0; 16]),
            overlap: 0,
            siblings_max: Siblings::default(),
            counted: RefCell::default(),
            cache: Arc::clone(shared.cache),
            memory: shared.pool.empty_grant(Size::Small),
            merge_space: MergeSpaceShare::new(shared.merge_space),
            flush_at_most: usize::MAX,
            writer: ManifestWriter::new(&manifest),
            shared_generation: Arc::new(stored_generation.into()),
            manifest,
            owned: OwnedTokens::default(),
            trees: HashTrees::default(),
            agreed_seals: Arc::default(),
            pinned: Vec::new(),
            snapshots: ReadSnapshots::default(),
            last_writes: LastWrites::default(),
            indexes: indexes::ShardIndexes::default(),
            incomplete: Arc::default(),
            is_editing: false,
        };
        let mut by_table: BTreeMap<TableId, Vec<Arc<Sstable>>> = BTreeMap::new();
        for sstable in tables {
            by_table.entry(sstable.meta().table).or_default().push(Arc::new(sstable));
        }
        for (table, opened) in by_table {
            shard.change_sstables(table, |sstables| *sstables = opened);
        }
        Ok((shard, findings))
    }

    /// Joins a write that is durable in the log. `until` is a position after it, before which no record of this shard
    /// remains to be joined. `encoded_bytes` is the length of the buffer that the mutation's keys and bodies are slices
    /// of, and `now` the time when the write became durable.
    pub fn join(&mut self, until: Position, mutation: Mutation, encoded_bytes: usize, now: Mono) {
        assert!(until >= self.manifest.flushed, "a record that is in tables is not joined again");
        self.trees.mark(mutation.table, mutation.token);
        self.index_write(&mutation);
        if !self.settings.indexes(mutation.table).is_empty() {
            self.last_writes.note(mutation.table, mutation.token, now);
        }
        self.counted.get_mut().joined(&mutation);
        if let Some(records) = mutation.records() {
            // The bodies have buffers of their own.
            self.active.join(until, records, 0, now);
        }
        self.active.join(until, mutation, encoded_bytes, now);
    }

    /// Publishes the shard's memory use to the other shards. `pending_bytes` are those of writes that wait for the log.
    pub fn count_memory(&mut self, pending_bytes: usize) {
        self.memory.set(self.heap_bytes().saturating_add(pending_bytes));
    }

    /// Memory use of all shards if this one used `bytes`.
    fn memtable_bytes_with(&self, bytes: usize) -> usize {
        self.memory.account().held().saturating_sub(self.memory.bytes()).saturating_add(bytes)
    }

    /// Makes the memtables and the cache, which all shards share, parts of a node's memory.
    pub fn count_in(&self, memory: &Memory) {
        let memtables = self.memory.account().clone();
        memory.show("storage/memtables", memtables.bytes_max(), move || memtables.held());
        self.cache.count_in(memory);
    }

    /// Live SSTables of a table of the schema, newest first.
    fn sstables(&self, table: TableId) -> &[Arc<Sstable>] {
        self.tables.get(&table).map_or(&[], Vec::as_slice)
    }

    fn in_memory(&self, table: TableId, key: &DecoratedKey, slice: &Slice, limit: SliceLimit) -> SlicePage {
        self.in_memory_on(table, key, slice, limit, &BlockTerms::default())
    }

    /// As `in_memory`, for the slices of the terms. Large rows may be narrowed to their columns already.
    fn in_memory_on(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
        terms: &BlockTerms,
    ) -> SlicePage {
        let mut found = SlicePage::empty(slice.clone());
        for memtable in self.memtables() {
            if let Some(page) = memtable.page_on(table, key, &found.covers, limit, terms) {
                found.join(page);
            }
        }
        found
    }

    fn memtables(&self) -> impl Iterator<Item = &Memtable> {
        let mut frozen = self.frozen.as_deref();
        if planted(Mutant::FrozenNotRead) {
            frozen = None;
        }
        std::iter::once(&self.active).chain(frozen)
    }

    /// The siblings that are in the way of a client's put: their cell has too many, and the put replaces none of them.
    /// Returns None if there is room. `waiting` are writes to the same partition that were accepted and are not joined
    /// yet, and `waiting_max` is an upper bound for the siblings that they add to a cell.
    ///
    /// In ordinary use this compares a few numbers. If some cell of the shard has many siblings, it looks at the put's
    /// own cell in memory, and reads SSTables if that cell may have too many siblings and the put replaces none of those
    /// in memory.
    pub fn crowded<'a>(
        &self,
        put: &Mutation,
        waiting_max: Siblings,
        waiting: impl Iterator<Item = &'a Mutation> + Clone,
    ) -> Option<Siblings> {
        let in_memory = self.memtables().map(Memtable::siblings_max).fold(waiting_max, Siblings::plus);
        let is_crowded = in_memory.plus(self.siblings_max).are_too_many();
        if put.delta.has_entries() {
            let may_be_refused = is_crowded || Siblings::most_in(&put.delta).are_too_many();
            return may_be_refused.then(|| self.full_entry_cell(put, waiting)).flatten();
        }
        if !is_crowded {
            return None;
        }
        let key = DecoratedKey::new(put.token, put.key.clone());
        for (clustering, row) in put.delta.rows.iter() {
            let slice = Slice::row(clustering.clone());
            for (id, cell) in row.cells.iter() {
                let Some(adds) = cell.dots.as_deref().filter(|dots| !dots.live.is_empty()) else { continue };
                let held_by = |mut partition: Partition| {
                    waiting.clone().for_each(|write| partition.join(write.delta.clone().clip(&slice)));
                    partition.compact(None, None);
                    let cell = partition.cell(clustering, id).and_then(|cell| cell.dots.as_deref());
                    let mut held = cell.cloned().unwrap_or_default();
                    // Expired siblings leave no client anything to resolve. The put's timestamp stands for the present.
                    let now = adds.live.values().map(|live| live.hlc).max();
                    held.live.retain(|_, live| live.exp.is_none() || live.exp > now);
                    held
                };
                let in_memory = held_by(self.in_memory(put.table, &key, &slice, SliceLimit::NONE).partition);
                let sstables = self.sstables(put.table).iter().filter(|sstable| sstable.may_contain(&key));
                let most = sstables.map(|sstable| sstable.statistics().siblings_max());
                if siblings::adds_none(adds, &in_memory)
                    || !most.fold(Siblings::of(&in_memory), Siblings::plus).are_too_many()
                {
                    continue;
                }
                // The cap protects readers, not data: a put is accepted if a damaged block may hold its siblings.
                let Ok(held) = self.read(put.table, &key, &slice).map(held_by) else { continue };
                let siblings = Siblings::of(&held);
                if siblings.are_too_many() && !siblings::adds_none(adds, &held) {
                    return Some(siblings);
                }
            }
        }
        None
    }

    /// Looks for a write that is lost to this one, which is about to be joined. SSTables are needed only if they may have a
    /// later version of the key than the memtables.
    pub fn search_loss(&self, write: &Mutation, basis: Basis) -> LossStep {
        let key = DecoratedKey::new(write.token, write.key.clone());
        if basis == Basis::Nothing
            && !self.memtables().any(|memtable| memtable.contains(write.table, &key))
            && !self.sstables(write.table).iter().any(|sstable| sstable.may_contain(&key))
        {
            return LossStep::Done(None);
        }
        let limit = SliceLimit { rows: 1, ..SliceLimit::NONE };
        let terms = loss::terms(write);
        let found = self.in_memory_on(write.table, &key, &write.delta.touches(), limit, &terms);
        let newest = match found.partition.is_narrowed() {
            true => found.partition.clone().untraced().highest_timestamp(),
            false => found.partition.highest_timestamp(),
        };
        let may_be_later = |sstable: &&Arc<Sstable>| {
            (newest.is_none() || sstable.highest_timestamp() >= newest) && sstable.may_contain(&key)
        };
        let sstables: Vec<Arc<Sstable>> = self.sstables(write.table).iter().filter(may_be_later).cloned().collect();
        if sstables.is_empty() {
            return LossStep::Done(loss::finding(&found.partition, write, basis));
        }
        let read = SliceRead {
            shard: self.index,
            table: write.table,
            key,
            limit,
            found,
            sstables,
            purge: None,
            terms,
            snapshot: None,
        };
        LossStep::Waits(Box::new(LossSearch { read, write: write.clone(), basis }))
    }

    /// The error with which to refuse a write; None to accept it. `pending_bytes` are those of writes that wait for
    /// the log, `path` names the shard in the refusal, and `flush_waits` is the error that holds up the running flush.
    pub fn refuses(
        &self,
        write: &Incoming<'_>,
        bytes_max: usize,
        pending_bytes: usize,
        why: (&Arc<str>, Option<&StorageError>),
    ) -> Option<StorageError> {
        self.refuses_beyond(0, write, bytes_max, pending_bytes, why)
    }

    /// As `refuses`, for a write that may exceed the bounds of memory by `spare` bytes.
    pub(crate) fn refuses_beyond(
        &self,
        spare: usize,
        write: &Incoming<'_>,
        bytes_max: usize,
        pending_bytes: usize,
        (path, flush_waits): (&Arc<str>, Option<&StorageError>),
    ) -> Option<StorageError> {
        let Incoming { mutation, bytes, began } = *write;
        if bytes > bytes_max {
            return Some(StorageError::TooLarge { bytes, bytes_max });
        }
        let pending_bytes = pending_bytes + bytes;
        let full = if pending_bytes > limits::LOG_PENDING_BYTES_MAX + spare {
            Some(Overload::bytes(path, pending_bytes, limits::LOG_PENDING_BYTES_MAX))
        } else if self.is_full_beyond(spare, pending_bytes) {
            let bytes = self.memtable_bytes_with(self.heap_bytes().saturating_add(pending_bytes));
            Some(Overload::bytes(path, bytes, self.memory.account().bytes_max()))
        } else {
            None
        };
        if let Some(full) = full {
            // A flush that waits for the disk is the cause of the full memory, so the writer learns the state of the
            // disk.
            return Some(flush_waits.cloned().unwrap_or(StorageError::Overloaded(full)));
        }
        self.outranks(mutation, began?).or_else(|| self.has_other_try(mutation).then_some(StorageError::TriedBefore))
    }

    /// Whether the write is a new sibling, and another try of the same request is here. A node that stood still may send it
    /// after a retry through another node was acknowledged, and perhaps replaced. Only the memtables are searched, because
    /// the coordinator has searched everything just before.
    fn has_other_try(&self, mutation: &Mutation) -> bool {
        mutation.sibling_operations().any(|id| {
            let key = DecoratedKey::new(mutation.token, mutation.key.clone());
            let slice = Slice::row(idempotency::row(id));
            let records = self.in_memory(idempotency::TABLE, &key, &slice, SliceLimit::NONE).partition;
            idempotency::find(&records, id).is_some_and(|recorded| recorded.mid != mutation.mid)
        })
    }

    /// Whether a flush is due and can begin.
    pub fn wants_flush(&self) -> bool {
        let ShardBudget { flush_at, flush_all_at, heap_max } = self.budget;
        let active_bytes = self.active.heap_bytes() + self.indexes.active.heap_bytes();
        // While other shards leave memory unused, a busy shard lets its memtable grow: fewer and larger SSTables.
        let is_due = active_bytes >= self.flush_at_most
            || (active_bytes >= flush_at
                && (active_bytes >= heap_max / 2 || self.memtable_bytes_with(self.heap_bytes()) >= flush_all_at));
        self.may_freeze() && (is_due || (!self.active.is_empty() && buggify(Site::FlushEarly)))
    }

    /// Whether writes may soon need the memory that the running flush frees.
    pub(crate) fn is_flush_urgent(&self) -> bool {
        let frozen_bytes = self.frozen.as_ref().map(|frozen| frozen.heap_bytes());
        frozen_bytes.is_some_and(|bytes| {
            let of_all = self.memory.account();
            self.active.heap_bytes() > bytes / crate::limits::FLUSH_URGENT_SHARE
                || self.is_full(bytes / 2)
                || of_all.held() > of_all.bytes_max() / 2
        })
    }

    /// Whether no other job holds the manifest, so that a flush can begin.
    fn may_freeze(&self) -> bool {
        if planted(Mutant::ManifestOverwritten) {
            return self.frozen.is_none();
        }
        self.frozen.is_none() && !self.is_editing
    }

    /// Sets the size at which the active memtable is flushed even if there is memory left.
    pub fn flush_at_most(&mut self, bytes: usize) {
        self.flush_at_most = bytes;
    }

    /// Whether a flush is due during a replay. The threshold is higher, because no client waits for memory.
    pub fn wants_flush_in_replay(&self) -> bool {
        self.active.heap_bytes() >= self.budget.flush_at * 2
    }

    /// Size from which the active memtable may be flushed, in bytes.
    pub fn flush_bytes(&self) -> usize {
        self.budget.flush_at
    }

    /// Whether `bytes` more would exceed this shard's memory bound or that of all shards.
    pub fn is_full(&self, bytes: usize) -> bool {
        self.is_full_beyond(0, bytes)
    }

    fn is_full_beyond(&self, spare: usize, bytes: usize) -> bool {
        let bytes = self.heap_bytes().saturating_add(bytes);
        bytes.saturating_sub(spare) > self.budget.heap_max
            || self.memtable_bytes_with(bytes).saturating_sub(spare) > self.memory.account().bytes_max()
    }

    /// Memory of the active and the frozen memtable, with their indexes.
    fn heap_bytes(&self) -> usize {
        let of_indexes = self.indexes.active.heap_bytes() + self.indexes.frozen.heap_bytes();
        of_indexes + self.active.heap_bytes() + self.frozen.as_ref().map_or(0, |frozen| frozen.heap_bytes())
    }

    /// Freezes the active memtable and returns the job that flushes it. None if the memtable is empty or another job
    /// holds the manifest.
    pub fn freeze(&mut self) -> Option<FlushJob> {
        if !self.may_freeze() || self.active.is_empty() {
            return None;
        }
        let memtable = Arc::new(mem::take(&mut self.active));
        self.frozen = Some(memtable.clone());
        self.indexes.frozen = Arc::new(mem::take(&mut self.indexes.active));
        let flush = FlushJob::new(memtable, &self.manifest, self.writer.clone(), self.settings.clone());
        Some(flush.holding(self.indexes.frozen.clone()))
    }

    /// Undoes the last `freeze`, whose job was dropped. No write may have arrived since.
    pub fn thaw(&mut self) {
        let memtable = self.frozen.take().and_then(Arc::into_inner);
        let memtable = memtable.unwrap_or_else(|| unreachable!("its job is gone"));
        assert!(self.active.is_empty(), "records are joined in the log's order");
        self.active = memtable;
        self.indexes.active = Arc::unwrap_or_clone(mem::take(&mut self.indexes.frozen));
    }

    /// Makes the flushed SSTables live. Returns the log position before which this shard needs no record.
    pub fn install(&mut self, flushed: Flushed) -> Position {
        let Flushed { edit, tables, .. } = flushed;
        assert!(self.frozen.is_some(), "one flush at a time");
        self.frozen = None;
        self.indexes.frozen = Arc::default();
        self.apply_to_manifest(&edit);
        for sstable in tables {
            let sstable = Arc::new(sstable.with_cache(&self.cache));
            self.change_sstables(sstable.meta().table, |sstables| sstables.push(sstable));
        }
        self.manifest.flushed
    }

    /// Lets merges drop the data of ranges that this node gave up.
    pub fn keep_owned(&mut self, owned: OwnedTokens) {
        self.owned = owned;
    }

    /// SSTables that may hold data of ranges that this node gave up.
    pub fn not_covered(&self) -> BTreeSet<FileId> {
        let is_one = |meta: &&SstableMeta| self.owned.of(meta).is_some_and(|owned| !owned.covers(meta.tokens()));
        self.live().iter().filter(is_one).map(|meta| meta.file).collect()
    }

    /// Manifest change that removes the SSTables in which everything was given up; None if there are none.
    pub fn piece_without_given_up(&self) -> Option<Piece> {
        let is_one = |meta: &&SstableMeta| self.owned.of(meta).is_some_and(|owned| !owned.overlaps(meta.tokens()));
        let used_up: Vec<FileId> =
            self.live().iter().filter(is_one).map(|meta| meta.file).take(limits::EDIT_SSTABLES_MAX).collect();
        (!used_up.is_empty()).then(|| Piece { used_up, ..Piece::of_nothing(self.index) })
    }

    /// Job that verifies a live SSTable. If the file must be rewritten, the blocks in `given_up` may be missing from
    /// it.
    pub fn scrub(&self, file: FileId, given_up: BTreeSet<BlockId>) -> Option<ScrubJob> {
        let meta = *self.manifest.get(file)?;
        let (generation, compression) = (self.next_generation(), self.settings.compression(meta.table));
        Some(ScrubJob { shard: self.index, meta, generation, compression, given_up, isolates: false })
    }

    pub fn live(&self) -> &[SstableMeta] {
        &self.manifest.tables
    }

    pub(crate) fn is_live(&self, file: FileId) -> bool {
        self.manifest.get(file).is_some()
    }

    /// Replaces the settings of all tables of the schema; a missing table has the defaults. Existing files keep their
    /// format until they are merged.
    pub fn set_tables(&mut self, settings: impl Into<SchemaSettings>) {
        let settings = settings.into();
        let is_changed =
            |table: &TableId| settings.tables.get(table).copied().unwrap_or_default() != self.settings.of(*table);
        let changed = Vec::from_iter(self.tables.keys().copied().filter(is_changed));
        self.settings.set(settings);
        changed.into_iter().for_each(|table| self.change_sstables(table, |_| ()));
        self.trees.set_seals(|table| self.settings.purged(table));
    }

    /// Number of live SSTables whose filter is damaged.
    pub fn sstables_without_filter(&self) -> usize {
        usize::try_from(self.totals.without_filter).unwrap_or(usize::MAX)
    }

    /// Number of live SSTables whose filter is read through the cache.
    pub fn sstables_with_paged_filter(&self) -> usize {
        usize::try_from(self.totals.paged_filters).unwrap_or(usize::MAX)
    }

    /// Largest number of live SSTables that share a token.
    pub fn overlap(&self) -> usize {
        self.overlap
    }

    /// Whether a truncate hides everything in the SSTable. The dots of siblings outlive every delete.
    fn is_truncated(&self, sstable: &Sstable) -> bool {
        let truncated = self.settings.of(sstable.meta().table).truncated;
        truncated.is_some() && sstable.highest_timestamp() <= truncated && !sstable.has_causal()
    }

    /// The SSTables whose filters say that they may have the key.
    pub fn sstables_with(&self, table: TableId, key: &DecoratedKey) -> Vec<super::sstable::FileId> {
        self.sstables(table).iter().filter(|sstable| sstable.may_contain(key)).map(|it| it.meta().file).collect()
    }

    /// The highest timestamp of a table's data. Looks at each of the table's partitions in memory.
    pub fn newest(&self, table: TableId) -> Option<Timestamp> {
        let on_disk = self.sstables(table).iter().map(|sstable| sstable.highest_timestamp());
        self.memtables().map(|memtable| memtable.newest(table)).chain(on_disk).max().flatten()
    }

    /// Manifest change that removes SSTables and damaged ranges of dropped tables, and SSTables that a truncate
    /// hides; None if there are none.
    pub fn piece_without(&self, dropped: &BTreeSet<TableId>) -> Option<Piece> {
        let gone = dropped.iter().flat_map(|table| self.sstables(*table)).map(|sstable| sstable.meta());
        let truncated = self.totals.truncated.iter().flat_map(|table| self.sstables(*table));
        let truncated = truncated.filter(|sstable| self.is_truncated(sstable));
        let truncated = truncated.map(|sstable| sstable.meta()).filter(|meta| !dropped.contains(&meta.table));
        let used_up: Vec<FileId> =
            gone.chain(truncated).map(|meta| meta.file).take(limits::EDIT_SSTABLES_MAX).collect();
        let ranges = self.manifest.damaged.iter().filter(|range| dropped.contains(&range.table));
        let damage: Vec<DamageChange> = ranges.map(|range| DamageChange::GivenUp(range.block)).collect();
        let has_any = !used_up.is_empty() || !damage.is_empty();
        has_any.then_some(Piece { used_up, damage, ..Piece::of_nothing(self.index) })
    }

    /// Manifest change that forgets damaged ranges, because an operator accepted their loss.
    pub fn piece_giving_up(&self, given_up: Vec<BlockId>) -> Piece {
        Piece { damage: given_up.into_iter().map(DamageChange::GivenUp).collect(), ..Piece::of_nothing(self.index) }
    }

    /// Token ranges whose data was lost with a damaged block.
    pub fn damaged_ranges(&self) -> &[DamagedRange] {
        &self.manifest.damaged
    }

    /// The edit must be durable, because a start refuses a shard that is behind the identity file.
    fn apply_to_manifest(&mut self, edit: &super::manifest_log::ManifestEdit) {
        self.manifest.apply(edit);
        self.shared_generation.store(self.manifest.generation, Relaxed);
    }

    /// A value that follows `generation`.
    pub(crate) fn shared_generation(&self) -> Arc<AtomicU64> {
        self.shared_generation.clone()
    }

    /// Highest generation of an SSTable whose data is all here by now. A later SSTable gets a higher one.
    pub fn generation(&self) -> u64 {
        self.manifest.generation
    }

    /// Generation of the next manifest, which an SSTable written now belongs to.
    pub fn next_generation(&self) -> u64 {
        self.manifest.generation + 1
    }

    /// Keeps a flush that found no room on the disk, and releases the manifest to other jobs.
    pub fn set_flush_aside(&mut self, flush: FlushJob) {
        assert!(self.frozen.is_some(), "a flush was begun");
        self.flush_aside = Some(flush);
    }

    /// The flush that was set aside, to run again on top of the current manifest. None while another job holds the
    /// manifest.
    pub fn resume_flush(&mut self) -> Option<FlushJob> {
        let mut flush = self.flush_aside.take_if(|_| !self.is_editing)?;
        flush.rebase(&self.manifest);
        Some(flush)
    }

    /// Whether a job that changes the manifest is running.
    fn is_manifest_held(&self) -> bool {
        self.is_editing || (self.frozen.is_some() && self.flush_aside.is_none())
    }

    /// Starts the manifest change that makes a piece of a merge live. None while another job holds the manifest.
    pub fn edit(&mut self, piece: &Piece) -> Option<EditJob> {
        if self.is_manifest_held() {
            return None;
        }
        self.is_editing = true;
        let edit = EditJob::new(&self.manifest, self.writer.clone(), piece, self.settings.has_seals());
        Some(edit.with_indexes(self.indexes.were_any))
    }

    /// Adopts the manifest and the SSTables that the last `edit` made durable.
    pub fn install_edit(&mut self, edited: Edited) {
        drop(self.replace_sstables(edited));
    }

    /// As `install_edit`. Returns the SSTables that were removed, which are still open.
    pub(crate) fn replace_sstables(&mut self, edited: Edited) -> Vec<Arc<Sstable>> {
        let Edited { edit, added, also_added, partly_merged, has_given_up, purged } = edited;
        assert!(self.is_editing, "an edit was begun");
        self.is_editing = false;
        self.mark_dropped(&edit, has_given_up || purged > 0);
        let removed = BTreeSet::from_iter(&edit.removed);
        let changed = removed.iter().filter_map(|file| self.manifest.get(**file)).chain(&edit.put);
        let changed: BTreeSet<TableId> = changed.map(|meta| meta.table).collect();
        self.apply_to_manifest(&edit);
        let added = added.into_iter().chain(also_added).map(|sstable| Arc::new(sstable.with_cache(&self.cache)));
        let (mut added, mut gone) = (Vec::from_iter(added), Vec::new());
        for table in changed {
            let is_changed = |it: &&Arc<Sstable>| {
                removed.contains(&it.meta().file) || edit.put.iter().any(|meta| meta.file == it.meta().file)
            };
            let changed_in = |shard: &Shard| {
                let all = if shard.pinned.is_empty() { &[] } else { shard.sstables(table) };
                Vec::from_iter(all.iter().filter(is_changed).cloned())
            };
            let inputs = changed_in(self);
            self.change_sstables(table, |sstables| {
                gone.extend(sstables.extract_if(.., |sstable| removed.contains(&sstable.meta().file)));
                for sstable in sstables.iter_mut() {
                    if let Some(meta) = partly_merged.iter().find(|meta| meta.file == sstable.meta().file) {
                        *sstable = Arc::new(sstable.with_meta(meta));
                    }
                }
                sstables.extend(added.extract_if(.., |sstable| sstable.meta().table == table));
            });
            let outputs = changed_in(self);
            self.pinned.iter_mut().for_each(|pinned| pinned.follow(table, &inputs, &outputs));
        }
        self.indexes
            .needless
            .extend(gone.iter().filter(|sstable| sstable.secondary.is_some()).map(|it| it.meta().file));
        gone
    }

    /// Starts to hard-link the live SSTables into a snapshot: all of them, or those of one table of the schema. None
    /// while another job holds the manifest.
    pub fn link(&mut self, snapshot: SnapshotId, table: Option<TableId>) -> Option<LinkJob> {
        self.link_tables(snapshot, table.map(|table| [table].into()).as_ref())
    }

    /// As `link`, for any set of tables.
    pub fn link_tables(&mut self, snapshot: SnapshotId, tables: Option<&BTreeSet<TableId>>) -> Option<LinkJob> {
        if self.frozen.is_some() || self.is_editing {
            return None;
        }
        self.is_editing = true;
        Some(LinkJob::new(&self.manifest, snapshot, tables))
    }

    /// Ends the last `link` and releases the manifest.
    pub fn linked(&mut self) {
        assert!(self.is_editing, "a link was begun");
        self.is_editing = false;
    }

    pub fn index(&self) -> u16 {
        self.index
    }

    /// Log position before which all records of this shard are in SSTables.
    pub fn flushed(&self) -> Position {
        self.manifest.flushed
    }

    pub fn is_flushing(&self) -> bool {
        self.frozen.is_some()
    }

    /// Whether the active memtable is empty. A frozen memtable may still be on its way to the disk.
    pub fn is_active_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// Whether both memtables are empty.
    pub fn is_clean(&self) -> bool {
        self.frozen.is_none() && self.active.is_empty()
    }

    /// Sizes of the shard. `pending_bytes` is left at 0, because only the machine knows it.
    pub fn statistics(&self) -> ShardStatistics {
        let bytes = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let in_memory = self.active.tables().chain(self.frozen.iter().flat_map(|frozen| frozen.tables()));
        let only_in_memory: BTreeSet<TableId> = in_memory.filter(|table| !self.tables.contains_key(table)).collect();
        ShardStatistics {
            memtable_bytes: bytes(self.active.heap_bytes()),
            frozen_bytes: bytes(self.frozen.as_ref().map_or(0, |frozen| frozen.heap_bytes())),
            pending_bytes: 0,
            sstables: self.manifest.tables.len(),
            sstable_bytes: self.totals.bytes,
            tables: self.tables.len() + only_in_memory.len(),
            damaged_sstables: self.manifest.damaged.iter().map(|range| range.block.file).collect::<BTreeSet<_>>().len(),
        }
    }
}

/// Largest number of spans that share a token. Each span is given by its first and its last token.
fn largest_overlap(spans: impl Iterator<Item = (Token, Token)>) -> usize {
    let (mut firsts, mut lasts): (Vec<Token>, Vec<Token>) = spans.unzip();
    firsts.sort_unstable();
    lasts.sort_unstable();
    // The largest overlap includes the first token of some span. The spans over that token are those that begin at or
    // before it, minus those that end before it.
    let ended = |token: Token| lasts.partition_point(|last| *last < token);
    (1..).zip(&firsts).map(|(begun, first)| begun - ended(*first)).max().unwrap_or(0)
}
