//! The parts of a shard that keep its secondary indexes complete, and search them.

use super::Shard;
use crate::{
    IndexSize, StorageError, TableSize,
    engine::{
        reading::{ReadStep, SliceRead},
        secondary::{
            IndexJob, IndexRead, Indexed, MemoryIndexes, SearchSpan, SecondariesByTable, StaleEntries, Suspect,
            with_fingerprints,
        },
        sstable::{BlockTerms, FileId, Sstable, TokenSpan},
    },
    limits,
};
use kula_index::{
    IndexId, IndexQuery, SearchMode, Secondary,
    limits::{APPROXIMATE_VECTORS_MIN, EXACT_AMONG_MAX},
};
use kula_lattice::{Mutation, SliceLimit};
use kula_types::TableId;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Bound,
    sync::Arc,
};

/// Invariant: `active` and `frozen` have each index of `SettingsByTable::indexes` for all of their memtable.
#[derive(Default)]
pub(super) struct ShardIndexes {
    pub active: MemoryIndexes,
    /// Shared with the flush, so that it is freed on another thread.
    pub frozen: Arc<MemoryIndexes>,
    /// Whether the schema's indexes are known. Before that no file is needless.
    is_told: bool,
    /// Whether there have been indexes since the start, so that a piece of a merge may come with an index file.
    pub were_any: bool,
    /// This shard's share of `APPROXIMATE_VECTORS_MIN`.
    approximate_from: usize,
    /// SSTables whose index files are to be deleted.
    pub needless: Vec<FileId>,
    /// The last error of each SSTable whose build has failed, and the ticks until it is tried again.
    failed: BTreeMap<FileId, (StorageError, u32)>,
    /// The findings of searches and writes, for each table with indexes.
    stale: BTreeMap<TableId, StaleEntries>,
}

impl ShardIndexes {
    /// Forgets a table's stale entries, because what hid them may be gone. Searches under way add theirs to the old set.
    pub fn forget_stale(&mut self, table: TableId) {
        self.stale.entry(table).and_modify(|stale| *stale = StaleEntries::default());
    }
}

fn has(sstable: &Sstable, index: IndexId) -> bool {
    sstable.secondary.as_ref().is_some_and(|file| file.has(index))
}

fn live_bytes(sstable: &Sstable) -> u64 {
    sstable.unmerged(sstable.statistics().plain_bytes)
}

impl Shard {
    /// Tells the shard among how many the node's vectors are divided.
    pub(in crate::engine) fn set_shard_count(&mut self, shards: usize) {
        self.indexes.approximate_from = APPROXIMATE_VECTORS_MIN / shards;
    }

    /// Replaces the indexes of all tables. A new one reads the memtables at once, and SSTables by `next_index_job`.
    pub fn set_indexes(&mut self, wanted: Arc<SecondariesByTable>) {
        self.indexes.is_told = true;
        let wanted = Arc::new(with_fingerprints(&wanted));
        self.indexes.were_any |= !wanted.is_empty();
        if wanted == self.settings.indexes {
            return;
        }
        let known = mem::replace(&mut self.settings.indexes, Arc::clone(&wanted));
        self.totals.unindexed.extend(self.tables.keys().filter(|table| known.get(table) != wanted.get(table)));
        self.indexes.stale =
            wanted.keys().map(|table| (*table, self.indexes.stale.remove(table).unwrap_or_default())).collect();
        let is_in = |all: &SecondariesByTable, table, id| {
            all.get(&table).is_some_and(|of| of.iter().any(|index| index.id() == id))
        };
        let frozen = self.frozen.as_deref().map(|frozen| (frozen, Arc::make_mut(&mut self.indexes.frozen)));
        for (memtable, indexes) in [(&self.active, &mut self.indexes.active)].into_iter().chain(frozen) {
            indexes.retain(|table, id| is_in(&wanted, table, id));
            for (table, index) in wanted.iter().flat_map(|(table, of)| of.iter().map(|index| (*table, index))) {
                if !is_in(&known, table, index.id()) {
                    let (partitions, stale) = (memtable.scan(table, Bound::Unbounded), &self.indexes.stale[&table]);
                    partitions.for_each(|(key, partition)| {
                        indexes.add(table, index, (key.token, &key.key), &partition, stale)
                    });
                }
            }
        }
    }

    /// Whether SSTables have index files although the schema is not known yet. A merge would replace them without any.
    pub(crate) fn awaits_indexes(&self) -> bool {
        !self.indexes.is_told && self.tables.values().flatten().any(|sstable| sstable.secondary.is_some())
    }

    pub(super) fn index_write(&mut self, Mutation { table, token, key, delta, .. }: &Mutation) {
        for index in self.settings.indexes(*table) {
            self.indexes.active.add(*table, index, (*token, key), delta, self.indexes.stale.entry(*table).or_default());
        }
    }

    /// The job for the next SSTable that lacks an index, or else for one that has a dropped index; None if all is in order.
    pub fn next_index_job(&mut self) -> Option<IndexJob> {
        let mut outdated: Vec<(bool, Arc<Sstable>)> = Vec::new();
        let unindexed = if self.indexes.is_told { mem::take(&mut self.totals.unindexed) } else { BTreeSet::new() };
        for table in &unindexed {
            let sstables = self.sstables(*table);
            let wanted = || self.settings.indexes(*table).iter().map(|index| index.id());
            let differs = |it: &&Arc<Sstable>| !it.secondary.iter().flat_map(|file| file.ids()).eq(wanted());
            outdated.extend(sstables.iter().filter(differs).map(|it| (wanted().all(|id| has(it, id)), it.clone())));
        }
        for (_, sstable) in
            outdated.extract_if(.., |(_, it)| !self.settings.indexes.contains_key(&it.meta().table)).collect::<Vec<_>>()
        {
            self.detach_index(sstable.meta().file);
        }
        self.totals.unindexed.extend(outdated.iter().map(|(_, sstable)| sstable.meta().table));
        outdated.retain(|(_, sstable)| !self.indexes.failed.contains_key(&sstable.meta().file));
        // Small SSTables come first, so that a small table does not wait for a large one.
        let next = outdated.into_iter().min_by_key(|(is_complete, sstable)| (*is_complete, sstable.meta().bytes()));
        let build = next.and_then(|(_, sstable)| {
            Some((sstable.clone(), self.settings.indexes.get(&sstable.meta().table)?.clone()))
        });
        let needless = mem::take(&mut self.indexes.needless);
        (build.is_some() || !needless.is_empty()).then_some(IndexJob { shard: self.index, needless, build })
    }

    /// Attaches the file that a job has built. An error is returned for the log, and the build is tried again later.
    pub fn install_indexed(&mut self, Indexed(built): Indexed) -> Result<(), StorageError> {
        let Some((file, built)) = built else { return Ok(()) };
        let built = built.inspect_err(|error| {
            let is_lasting = matches!(error, StorageError::Damaged { .. });
            let ticks = if is_lasting { limits::INDEX_DAMAGE_RETRY_TICKS } else { limits::INDEX_RETRY_TICKS };
            self.indexes.failed.insert(file, (error.clone(), ticks));
        })?;
        // The new file has taken the name of a needless one.
        self.indexes.needless.retain(|needless| *needless != file);
        match self.sstable_to_reindex(file) {
            Some(sstable) => Arc::make_mut(sstable).set_secondary(Some(built)),
            None => self.indexes.needless.push(file),
        }
        Ok(())
    }

    /// A live SSTable whose index file is about to change.
    fn sstable_to_reindex(&mut self, file: FileId) -> Option<&mut Arc<Sstable>> {
        let table = self.manifest.get(file)?.table;
        self.totals.unindexed.insert(table);
        self.tables.get_mut(&table)?.iter_mut().find(|sstable| sstable.meta().file == file)
    }

    /// Gives up an SSTable's index file, because it is damaged or needless.
    pub fn detach_index(&mut self, file: FileId) {
        let sstable = self.sstable_to_reindex(file);
        if let Some(sstable) = sstable.filter(|sstable| sstable.secondary.is_some()) {
            Arc::make_mut(sstable).set_secondary(None);
            self.indexes.needless.push(file);
        }
    }

    /// Brings failed builds nearer to their next try. The caller repeats this every `limits::SURVEY_EVERY`.
    pub fn tick_indexes(&mut self) {
        self.indexes.stale.values().for_each(StaleEntries::prune);
        self.indexes.failed.retain(|_, (_, ticks)| ticks.checked_sub(1).map(|left| *ticks = left).is_some());
    }

    /// The index of a search, unless the shard lacks it or some data of the span.
    pub(in crate::engine) fn searched_index(&self, id: IndexId, span: &SearchSpan) -> Result<&Secondary, StorageError> {
        if let Some(unknown) = self.first_unknown(span.table, TokenSpan { first: span.after.token, last: span.through })
        {
            return Err(unknown.error);
        }
        // An unknown index is on its way here with the schema.
        let index =
            self.settings.indexes(span.table).iter().find(|it| it.id() == id && **it != Secondary::Fingerprints);
        index.ok_or(StorageError::IndexBuilding { left_bytes: 0, total_bytes: 0 })
    }

    /// Begins to read the rows of the first candidates. If these are many, even cached SSTables are left to a reader.
    pub(in crate::engine) fn begin_checks(&self, table: TableId, suspects: Vec<Suspect>) -> Vec<(Suspect, ReadStep)> {
        let (are_few, limit) = (suspects.len() <= limits::CHECKED_INLINE_MAX, SliceLimit::NONE);
        let (mut reads, mut bytes) = (Vec::with_capacity(suspects.len()), 0);
        for suspect in suspects {
            let (key, slice) = (&suspect.key, suspect.slice());
            let read = if are_few {
                let Ok(read) = self.begin_read(table, key, &slice, limit) else { continue };
                read
            } else {
                let sstables = self.sstables(table).iter().filter(|it| it.may_contain(key)).cloned().collect();
                let (found, purge) = (self.in_memory(table, key, &slice, limit), self.settings.read_purge(table));
                let (shard, key, terms) = (self.index, key.clone(), BlockTerms::default());
                ReadStep::Waits(SliceRead { shard, table, key, limit, found, sstables, purge, snapshot: None, terms })
            };
            let (ReadStep::Done(found) | ReadStep::Waits(SliceRead { found, .. })) = &read;
            bytes += found.partition.heap_bytes() + key.key.as_bytes().len() + slice.start().as_bytes().len();
            reads.push((suspect, read));
            if bytes >= limits::CHECKED_BYTES_MAX {
                break;
            }
        }
        reads
    }

    /// The part of a search that needs no disk. It is refused unless the index covers all data of the span.
    pub fn begin_search(&self, query: IndexQuery, span: SearchSpan) -> Result<IndexRead, StorageError> {
        let tokens = TokenSpan { first: span.after.token, last: span.through };
        let index = self.searched_index(query.index, &span)?;
        let is_within = |it: &&Arc<Sstable>| it.meta().tokens().overlaps(tokens) && !self.is_truncated(it);
        let sstables: Vec<Arc<Sstable>> = self.sstables(span.table).iter().filter(is_within).cloned().collect();
        let mut lacking = sstables.iter().filter(|sstable| !has(sstable, index.id())).peekable();
        if lacking.peek().is_some() {
            let mut errors = lacking.filter_map(|sstable| self.indexes.failed.get(&sstable.meta().file));
            let damage =
                errors.find_map(|(error, _)| matches!(error, StorageError::Damaged { .. }).then(|| error.clone()));
            let IndexSize { left_bytes, total_bytes, .. } = self.index_size(span.table, index);
            return Err(damage.unwrap_or(StorageError::IndexBuilding { left_bytes, total_bytes }));
        }
        let is_approximate = match index {
            _ if query.among.as_ref().is_some_and(|among| among.has_at_most(EXACT_AMONG_MAX)) => false,
            Secondary::Coded(_, SearchMode::Auto) => {
                self.coded_vectors(span.table, index) >= self.indexes.approximate_from
            }
            index => index.codes().is_some(),
        };
        let memtables = [&self.indexes.active, &*self.indexes.frozen];
        let stale = self.indexes.stale.get(&span.table).cloned().unwrap_or_default();
        let mut read = IndexRead::begin((self.index, index), query, span, memtables, sstables, stale);
        read.is_approximate = is_approximate;
        read.memory = self.cache.candidates.get().cloned();
        Ok(read)
    }

    /// The vectors of an index in the whole shard, with the versions that compaction has not removed yet.
    fn coded_vectors(&self, table: TableId, index: &Secondary) -> usize {
        let (id, vector_bytes) = (index.id(), index.vector_bytes().unwrap_or_default());
        let live = self.sstables(table).iter().filter(|it| !self.is_truncated(it));
        let of = |it: &Arc<Sstable>| Some(it.unmerged(it.secondary.as_ref()?.coded_vectors(id, vector_bytes) as u64));
        let on_disk = usize::try_from(live.filter_map(of).sum::<u64>()).unwrap_or(usize::MAX);
        on_disk + self.indexes.active.len_of(table, id) + self.indexes.frozen.len_of(table, id)
    }

    fn index_size(&self, table: TableId, index: &Secondary) -> IndexSize {
        let in_memory =
            self.indexes.active.bytes_of(table, index.id()) + self.indexes.frozen.bytes_of(table, index.id());
        let mut size = IndexSize { memory_bytes: in_memory as u64, ..IndexSize::default() };
        for sstable in self.sstables(table) {
            size.total_bytes += live_bytes(sstable);
            match sstable.secondary.as_ref().and_then(|file| file.bytes_of(index.id())) {
                Some(bytes) => size.disk_bytes += bytes,
                None => size.left_bytes += live_bytes(sstable).max(1),
            }
        }
        size
    }

    /// Estimates for each table that has data or indexes here.
    pub fn table_sizes(&self) -> BTreeMap<TableId, TableSize> {
        let mut sizes: BTreeMap<TableId, TableSize> = BTreeMap::new();
        for sstable in self.tables.values().flatten().filter(|sstable| !self.is_truncated(sstable)) {
            let size = sizes.entry(sstable.meta().table).or_default();
            size.partitions += sstable.unmerged(sstable.statistics().partitions);
            size.plain_bytes += live_bytes(sstable);
        }
        for (table, partitions, bytes) in self.memtables().flat_map(|memtable| memtable.sizes()) {
            let size = sizes.entry(table).or_default();
            (size.partitions, size.plain_bytes) = (size.partitions + partitions, size.plain_bytes + bytes);
        }
        for (table, indexes) in self.settings.indexes.iter() {
            sizes.entry(*table).or_default().indexes = indexes
                .iter()
                .filter(|it| **it != Secondary::Fingerprints)
                .map(|it| (it.id(), self.index_size(*table, it)))
                .collect();
        }
        sizes
    }
}
