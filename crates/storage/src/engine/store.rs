//! The whole engine as one value: the commit log and all shards, driven by a single thread.
//!
//! Tests and simulations use the engine as it is; a node distributes its parts to actors. A replay joins every record
//! that is not in an SSTable yet, in log order. Joins are idempotent, so a crash during a replay is harmless.

use super::{
    change_log::{ChangeLog, Recopy},
    commit_log::{self, CommitLog, CommitLogConfig, LogExtent, Unflushed},
    compaction::{Merge, MergeBounds, MergeError},
    edit::EditJob,
    flush::{FlushError, FlushJob, Flushed},
    incomplete::Incomplete,
    layout,
    records::Records,
    replay_meter::ReplayMeter,
    shard::{Shard, ShardBudget, Shared},
    sharding::Sharding,
    sstable::{self, BlockCache},
    tables::{ShardStart, TableFinding},
};
use crate::{FlushReport, Progress, StorageConfig, StorageError, limits};
use bytes::Bytes;
use kula_disk::{
    Disk,
    log::{LogError, Loss, Position, Replayed},
};
use kula_fault::{Mutant, planted};
use kula_lattice::{Mutation, Partition, Slice};
use kula_types::{DecoratedKey, Mono, TableId, limits::MUTATION_BYTES_MAX};
use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

pub struct Engine {
    pub disk: Arc<dyn Disk>,
    pub sharding: Sharding,
    pub shards: Vec<Shard>,
    pub commit_log: CommitLog,
    pub change_log: ChangeLog,
    /// Failed flushes by shard, to be repeated.
    unfinished: BTreeMap<u16, FlushJob>,
    /// Failed manifest changes by shard. They must be repeated before any other job changes the manifest.
    unfinished_edits: BTreeMap<u16, EditJob>,
}

/// Facts about the directory's past, from its identity file.
#[derive(Clone, Copy, Debug)]
pub struct Used<'a> {
    /// Whether this node's clock has ever given timestamps to writes.
    pub has_stamped: bool,
    /// The extent of its commit log.
    pub log: LogExtent,
    /// The generation that each shard's manifest has reached; empty before cluster format 8.
    pub generations: &'a [u64],
}

/// Findings of a start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayReport {
    /// Number of records read, and the bytes of their payloads.
    pub records: u64,
    pub bytes: u64,
    /// Number of records that were not in an SSTable yet.
    pub joined: u64,
    /// Number of damaged places in the log whose loss was accepted.
    pub damaged_places: u64,
    /// Whether damaged records of the log are all that was lost, so that everything flushed is still here.
    pub has_lost_only_records: bool,
    /// SSTables that were damaged or not named by the manifest.
    pub tables: Vec<TableFinding>,
}

/// Opens the SSTables of all shards side by side. `start` is that of any shard.
fn open_shards(
    start: ShardStart<'_>,
    count: u16,
    budget: ShardBudget,
    shared: Shared<'_>,
) -> Result<(Vec<Shard>, Vec<TableFinding>), StorageError> {
    let mut opened = Vec::from_iter((0..count).map(|_| None));
    let open = |shard| {
        let (mut shard, findings) = Shard::open(ShardStart { shard, ..start }, budget, shared, !start.has_log)?;
        shard.open_trees(start.disk, limits::TREE_LEAVES_MAX / usize::from(count));
        shard.set_shard_count(count.into());
        Ok::<_, StorageError>((shard, findings))
    };
    // A start that is refused changes no more shards than it must.
    let has_failed = &AtomicBool::new(false);
    let mut tasks = Vec::from_iter((0..).zip(&mut opened).map(|(shard, result)| {
        move || {
            *result = (!has_failed.load(Relaxed)).then(|| open(shard).inspect_err(|_| has_failed.store(true, Relaxed)));
        }
    }));
    start.disk.run_all(&mut Vec::from_iter(tasks.iter_mut().map(|task| task as &mut (dyn FnMut() + Send))));
    let (shards, findings): (Vec<_>, Vec<_>) = opened.into_iter().flatten().collect::<Result<_, _>>()?;
    Ok((shards, findings.concat()))
}

impl Engine {
    /// Opens the engine and replays the log. `used` shows what the log must contain, so that a missing part is noticed.
    /// `loss` says whether such a loss, or damage in the log, is accepted. `progress` counts the bytes of the replay.
    pub fn open(
        disk: Arc<dyn Disk>,
        config: &StorageConfig,
        sharding: Sharding,
        loss: Loss,
        used: Used<'_>,
        progress: &Progress,
    ) -> Result<(Self, ReplayReport), StorageError> {
        let shard_count = u64::from(sharding.shards());
        // All data in a memtable may be in one row, which must fit an entry of an SSTable.
        let row_max = sstable::limits::ENTRY_BYTES_MAX - MUTATION_BYTES_MAX;
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let share = bytes(config.memtable_heap / shard_count).min(row_max);
        let budget = ShardBudget {
            flush_at: fraction(share, config.memtable_cleanup_threshold),
            flush_all_at: fraction(bytes(config.memtable_heap), config.memtable_cleanup_threshold),
            heap_max: bytes(config.memtable_heap).min(row_max),
        };
        let pool = kula_resources::Account::pool("storage/memtables", bytes(config.memtable_heap));
        let merge_space = Arc::default();
        let cache = BlockCache::new(bytes(config.cache)).with_filters_up_to(config.filters.map_or(usize::MAX, bytes));
        let cache = Arc::new(cache);
        // A new directory gets its manifests first, then the log, then its first write. So a log without manifests
        // means damage.
        let is_new = !disk.exists(layout::COMMIT_LOG)?;
        if is_new && used.has_stamped && loss == Loss::Refuse {
            return Err(StorageError::LogMissing);
        }
        let is_whole = |shard| matches!(super::Manifest::read(&*disk, shard), Ok(Some(_)));
        let had_manifests = loss == Loss::Accept && !is_new && (0..sharding.shards()).all(is_whole);
        let start = ShardStart { disk: &*disk, shard: 0, compression: config.compression, loss, has_log: !is_new };
        let shared = Shared { cache: &cache, pool: &pool, merge_space: &merge_space };
        let (shards, tables) = open_shards(start, sharding.shards(), budget, shared)?;
        // The replay flushes, which would raise the generations.
        let went_back = shards.iter().zip(used.generations).find(|(shard, stored)| shard.generation() < **stored);
        if let (Some((shard, &stored)), Loss::Refuse) = (went_back, loss) {
            let folder = layout::shard_dir(shard.index()).into();
            return Err(StorageError::ShardWentBack { folder, found: shard.generation(), stored });
        }
        let has_all_sstables = had_manifests && tables.is_empty() && went_back.is_none();
        let flushed: Vec<Position> = shards.iter().map(Shard::flushed).collect();
        // A shard with SSTables but without a flushed position has lost its manifest. The write may then be in the
        // SSTables.
        let is_missed = |oldest: &Unflushed| {
            let shard = shards.get(usize::from(oldest.shard));
            shard.is_some_and(|shard| shard.flushed() > Position::START || shard.live().is_empty())
        };
        let log_config = CommitLogConfig {
            total: config.commitlog_total,
            segment: CommitLogConfig::segment_for(&*disk, config.commitlog_segment),
            extent: LogExtent { oldest: used.log.oldest.filter(is_missed), ..used.log },
            reserve: config.reserve,
        };
        let (commit_log, replay) = CommitLog::open(disk.clone(), log_config, &flushed)?;
        let is_cut = commit_log.end().segment < used.log.synced.segment;
        if is_cut && loss == Loss::Refuse {
            return Err(StorageError::LogMissing);
        }
        let change_log = ChangeLog::open(disk.clone(), &commit_log, config.reserve);
        let mut engine = Engine {
            change_log,
            disk,
            sharding,
            shards,
            commit_log,
            unfinished: BTreeMap::new(),
            unfinished_edits: BTreeMap::new(),
        };
        let from = flushed.iter().copied().min().unwrap_or(Position::START);
        let (mut joined, mut unreadable, mut may_flush) = (0, 0, true);
        let mut meter = ReplayMeter::new(&replay, from, progress);
        let mut recopy = Recopy::begin(&mut engine.change_log, &engine.commit_log, &replay, from, loss);
        let mut replayed = replay.run(from, loss, |position, record| {
            meter.reached(position);
            recopy.take(&mut engine.change_log, position, record);
            match engine.replay_record(position, record, &mut may_flush) {
                Ok(is_new) => joined += u64::from(is_new),
                Err(StorageError::LogRecord { .. }) if loss == Loss::Accept => unreadable += 1,
                Err(error) => return Err(error),
            }
            Ok::<_, StorageError>(())
        });
        if planted(Mutant::ReplayErrorsIgnored) {
            replayed = Ok(replayed.unwrap_or_default());
        }
        let Replayed { records, payload_bytes, damage, damage_count } = replayed?;
        meter.finish();
        let are_records = damage.len() as u64 == damage_count
            && damage.iter().all(|it| it.kind == kula_disk::log::DamageKind::Records);
        let damage_count = damage_count + unreadable;
        let has_lost_only_records = has_all_sstables && damage_count > 0 && are_records && !is_cut;
        if damage_count > 0 || is_cut {
            engine.leave_damage_behind()?;
        } else if engine.commit_log.is_full() {
            engine.shrink_log()?;
        }
        recopy.finish(&mut engine.change_log, &mut engine.commit_log);
        match engine.commit_log.release() {
            // The next flush tries again.
            Ok(()) | Err(LogError::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let (bytes, damaged_places) = (payload_bytes, damage_count);
        Ok((engine, ReplayReport { records, bytes, joined, damaged_places, has_lost_only_records, tables }))
    }

    /// Joins a record of the log. Returns whether its shard needed it.
    fn replay_record(&mut self, position: Position, record: &[u8], may_flush: &mut bool) -> Result<bool, StorageError> {
        let unreadable = |what: String| StorageError::LogRecord { what: what.into() };
        let record =
            commit_log::parse_record(record, self.sharding.shards()).map_err(|error| unreadable(error.to_string()))?;
        let Some((index, encoded)) = record else { return Ok(false) };
        let shard = &mut self.shards[usize::from(index)];
        if position < shard.flushed() {
            return Ok(false);
        }
        // The record is copied, so that its values do not keep the whole read buffer in memory.
        let encoded = Bytes::copy_from_slice(encoded);
        let mutation = Mutation::decode_lazily(&encoded).map_err(|error| unreadable(error.to_string()))?;
        if self.sharding.shard_of(mutation.token) != index {
            return Err(unreadable(format!("shard {index} does not own token {}", mutation.token)));
        }
        self.commit_log.replayed(index, position);
        shard.join(commit_log::after(position), mutation, encoded.len(), Mono::default());
        if *may_flush && shard.wants_flush_in_replay() {
            // Flushing bounds the memory however long the log is. Its segments are deleted after the replay.
            *may_flush = self.flush_in_replay(index)?;
        }
        Ok(true)
    }

    /// Flushes a shard during a replay. Returns false if there is no disk space or no file descriptor left. The rest of
    /// the log then stays in memory, as it did in the process that wrote it.
    fn flush_in_replay(&mut self, index: u16) -> Result<bool, StorageError> {
        match self.flush_shard(index) {
            Ok(_) => Ok(true),
            Err(StorageError::DiskFull { .. } | StorageError::Overloaded(_)) => {
                // The job will not be repeated, and later flushes need the space that its files take.
                if let Some(job) = self.unfinished.remove(&index) {
                    job.abandon(&*self.disk);
                }
                self.shards[usize::from(index)].thaw();
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Flushes all data after an accepted loss, and retires the damaged segments, so that the next start does not find
    /// them again.
    fn leave_damage_behind(&mut self) -> Result<(), StorageError> {
        for index in 0..self.sharding.shards() {
            self.flush_shard(index)?;
        }
        self.commit_log.start_segment()?;
        Ok(())
    }

    /// Flushes all data and begins a new segment, for a log that exceeds its bound because the bound was lowered.
    /// Otherwise the newest segment alone could keep the log full for ever. On a full disk the next start tries again.
    fn shrink_log(&mut self) -> Result<(), StorageError> {
        for index in 0..self.sharding.shards() {
            if !self.flush_in_replay(index)? {
                return Ok(());
            }
        }
        match self.commit_log.start_segment() {
            Ok(()) | Err(LogError::Full { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Appends the mutations, syncs once and joins them. They are durable when this returns.
    pub fn apply(&mut self, batch: Vec<(Mutation, Bytes)>) -> Result<(), StorageError> {
        let mut of_shard: Vec<(Vec<Mutation>, Vec<Bytes>)> = Vec::new();
        of_shard.resize_with(self.shards.len(), Default::default);
        for (mutation, encoded) in batch {
            let (mutations, records) = &mut of_shard[usize::from(self.sharding.shard_of(mutation.token))];
            mutations.push(mutation);
            records.push(encoded);
        }
        let records: Vec<Records> = (0..)
            .zip(&of_shard)
            .filter(|(_, (_, encoded))| !encoded.is_empty())
            .map(|(shard, (_, encoded))| Records::new(shard, encoded, &[]))
            .collect();
        let until = self.commit_log.append(&records)?;
        self.commit_log.sync()?;
        for (shard, (mutations, encoded)) in self.shards.iter_mut().zip(of_shard) {
            for (mutation, encoded) in mutations.into_iter().zip(encoded) {
                shard.join(until, mutation, encoded.len(), Mono::default());
            }
        }
        Ok(())
    }

    /// Flushes the shards that are over their budget, or that hold the oldest segment of a log that is too long.
    pub fn flush_due(&mut self) -> Result<FlushReport, StorageError> {
        let mut due = self.commit_log.shards_to_flush();
        due.extend(self.shards.iter().filter(|shard| shard.wants_flush()).map(Shard::index));
        due.sort_unstable();
        due.dedup();
        let mut report = FlushReport::default();
        for index in due {
            let one = self.flush(index)?;
            report = FlushReport { tables: report.tables + one.tables, bytes: report.bytes + one.bytes, ..one };
        }
        Ok(report)
    }

    /// Flushes a shard's memtable and deletes log segments that are no longer needed.
    pub fn flush(&mut self, index: u16) -> Result<FlushReport, StorageError> {
        let report = self.flush_shard(index)?;
        self.commit_log.release()?;
        Ok(report)
    }

    fn flush_shard(&mut self, index: u16) -> Result<FlushReport, StorageError> {
        if let Some(job) = self.unfinished_edits.remove(&index) {
            self.run_edit(job)?;
        }
        let shard = &mut self.shards[usize::from(index)];
        let Some(mut job) = self.unfinished.remove(&index).or_else(|| shard.freeze()) else {
            return Ok(FlushReport { generation: shard.generation(), ..FlushReport::default() });
        };
        match job.run(&*self.disk) {
            Ok(flushed) => Ok(self.take_over(flushed)),
            Err(error) => {
                self.unfinished.insert(index, job);
                Err(error.into())
            }
        }
    }

    /// Adopts the result of a flush and deletes log segments that are no longer needed.
    pub fn install(&mut self, flushed: Flushed) -> Result<FlushReport, StorageError> {
        let report = self.take_over(flushed);
        self.commit_log.release()?;
        Ok(report)
    }

    /// Sets the settings of the schema's tables. Must be called before the shards run, so that the first merge obeys
    /// them.
    pub fn set_tables(&mut self, settings: impl Into<super::SchemaSettings>) {
        let settings = settings.into();
        self.shards.iter_mut().for_each(|shard| shard.set_tables(settings.clone()));
    }

    /// Sets the ranges that count for no read. Must be called before the shards run.
    pub fn set_incomplete(&mut self, incomplete: &Arc<Incomplete>) {
        self.shards.iter_mut().for_each(|shard| shard.set_incomplete(incomplete.clone()));
    }

    /// Runs all merges of a shard that are due, unless a flush is running. `level_bytes` is the size of the lowest
    /// level. Returns the number of pieces written.
    pub fn merge_due(&mut self, index: u16, level_bytes: u64, piece_bytes: u64) -> Result<usize, StorageError> {
        if let Some(job) = self.unfinished_edits.remove(&index) {
            self.run_edit(job)?;
        }
        let mut pieces = 0;
        while !self.shards[usize::from(index)].is_flushing()
            && let Some(merge) = self.shards[usize::from(index)].plan_merge(level_bytes, MergeBounds::ANY, |_| true)
        {
            pieces += self.merge(merge.in_pieces_of(piece_bytes))?;
        }
        Ok(pieces)
    }

    fn merge(&mut self, mut merge: Merge) -> Result<usize, StorageError> {
        let index = usize::from(merge.shard);
        let mut pieces = 0;
        loop {
            self.shards[index].begin_piece(&mut merge, None);
            let piece = merge.next_piece(&*self.disk, &mut |_| ControlFlow::Continue(()))?;
            let job = self.shards[index].edit(&piece);
            let Some(job) = job else { unreachable!("nobody else changes the manifest meanwhile") };
            self.run_edit(job)?;
            pieces += 1;
            if piece.is_last {
                return Ok(pieces);
            }
        }
    }

    fn run_edit(&mut self, job: EditJob) -> Result<(), StorageError> {
        match job.run(&*self.disk) {
            Ok(edited) => {
                self.shards[usize::from(job.shard())].install_edit(edited);
                Ok(())
            }
            Err(error) => {
                self.unfinished_edits.insert(job.shard(), job);
                Err(error.into())
            }
        }
    }

    fn take_over(&mut self, flushed: Flushed) -> FlushReport {
        let (index, report) = (flushed.shard, flushed.report);
        let until = self.shards[usize::from(index)].install(flushed);
        self.commit_log.flushed(index, until);
        report
    }

    pub fn read(&self, table: TableId, key: &DecoratedKey, slice: &Slice) -> Result<Partition, StorageError> {
        self.shards[usize::from(self.sharding.shard_of(key.token))].read(table, key, slice)
    }
}

impl From<MergeError> for StorageError {
    fn from(error: MergeError) -> Self {
        match error {
            MergeError::Full(error) => StorageError::refused(&error, "storage/compaction"),
            MergeError::Scarce { .. } => StorageError::DiskFull { wrote: false },
            MergeError::Damaged { error, .. } => error,
            MergeError::Stopped => StorageError::ShuttingDown,
            MergeError::Failed(_) => StorageError::Fenced { cause: error.to_string().into() },
        }
    }
}

impl From<FlushError> for StorageError {
    fn from(error: FlushError) -> Self {
        match error {
            FlushError::Full(error) => StorageError::refused(&error, "storage/flush"),
            FlushError::Failed(_) => StorageError::Fenced { cause: error.to_string().into() },
        }
    }
}

/// A fraction, between 0 and 1, of a number of bytes.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "a budget: some bytes more or less do not matter"
)]
fn fraction(bytes: usize, of_one: f64) -> usize {
    (bytes as f64 * of_one) as usize
}
