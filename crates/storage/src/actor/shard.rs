//! The shard actor: passes messages to the `ShardMachine` and carries out its effects.
//!
//! A write is appended to the log, synced, joined into the memtable and acknowledged, in this order. The log answers
//! in the order of the appends, so the shard joins in the order of the log.

use super::{
    CommitLogActor, Losses, WorkerActor,
    appends::NewestAppend,
    commit_log::{Attach, ShardFlushed},
    fetching::{self, ReadPanicked, ReadWaits},
    losses::NextReport,
    read_costs::{watch_range, watch_read},
    worker::{Free, JobEnded, ReadEnded, RunJob, RunRead},
};
use crate::engine::sstable::BlockTerms;
use crate::{
    CleanUp, ClosedRequest, CompareCopies, ConfigureTables, Drain, DropTables, FindSstables, Flush, GetFootprints,
    GetLarge, GetNewest, GetTableSizes, ReadRange, RepairRequest, RunCommand, SetDropped, Settle, ShardReads,
    ShardSearch, ShardWrites, SnapshotTables, Statistics, SteerCommand, StorageError, WritesChecked,
    engine::{ChangeKind, Job, LossSearch, SpaceStatus},
    limits,
    machine::{Effect, ShardMachine, WaitingRead},
    metrics::ShardMetrics,
};
use actix::{Actor, AsyncContext, Handler, Message};
use bytes::Bytes;
use kula_actor::{ActorRef, KulaContext, Lost, Reply};
use kula_clock::Clock;
use kula_disk::{Disk, log::Position};
use kula_lattice::SlicePage;
use kula_usage::{TableMeters, Usage};
use slog::Logger;
use std::{
    collections::BTreeSet,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

pub struct ShardActor {
    pub(super) machine: ShardMachine,
    clock: Arc<dyn Clock>,
    actors: Actors,
    newest_append: NewestAppend,
    next_report: NextReport,
    /// Each read that fetches its blocks holds a clone.
    fetching: Arc<()>,
    /// Set when the node stops: replies that wait until all writes are answered.
    draining: Option<Vec<Reply<()>>>,
    /// Damage that was logged already.
    damage_said: BTreeSet<Arc<str>>,
    metrics: ShardMetrics,
    meters: TableMeters,
    is_disk_tight: bool,
    /// Whether the last count of SSTables was above `limits::SSTABLES_WARNS`.
    has_many_sstables: bool,
    /// Whether the pacer counts this shard among those whose compaction is behind.
    is_behind: bool,
    is_flush_urgent: bool,
    logger: Logger,
}

/// The actors that a shard uses.
#[derive(Clone)]
pub(super) struct Actors {
    pub log: ActorRef<CommitLogActor>,
    /// Runs flushes, edits of the manifest and links for snapshots.
    pub flush: ActorRef<WorkerActor>,
    /// Runs merges and scrubs.
    pub compaction: ActorRef<WorkerActor>,
    pub index: ActorRef<WorkerActor>,
    /// Runs the merges of all shards while the disk is tight, because merges at once would count on the same free space.
    pub shared_compaction: ActorRef<WorkerActor>,
    /// Run reads that wait for the device.
    pub readers: Vec<Reader>,
    pub losses: Losses,
    pub usage: Arc<Usage>,
    pub pacer: kula_resources::Pacer,
    /// Names tables for the log.
    pub registry: kula_actor::Registry,
    /// Takes the hash trees when the node stops.
    pub disk: Arc<dyn Disk>,
    /// Makes the running merge stop.
    pub is_stopping: Arc<AtomicBool>,
}

/// A thread for reads that wait for the device.
#[derive(Clone)]
pub(super) struct Reader {
    pub worker: ActorRef<WorkerActor>,
    /// Reads of all shards that were given to it and have not ended.
    pub unfinished: Arc<AtomicUsize>,
}

/// The result of the shard's oldest `appends` appends. `Ok` means that they are as durable as the mode promises. All of
/// the shard's records before the position have been answered by now.
pub(super) struct Logged {
    pub appends: usize,
    pub outcome: Result<Position, StorageError>,
}

/// Asks for a flush, because the log is too long and this shard holds its oldest segment.
pub(super) struct FlushForLog;

/// The refusal of a commit log that is nearly full; None once it has room again.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct LogNearlyFull(pub Option<kula_types::Overload>);

/// The free disk space, when it becomes scarce or ceases to be, and repeatedly while it is.
pub(super) struct SpaceChanged {
    pub space: SpaceStatus,
}

/// The names of a flush's tables, of which there may be thousands.
fn in_words(names: BTreeSet<String>) -> String {
    let more = names.len().checked_sub(limits::FLUSHED_NAMES_MAX).filter(|more| *more > 0);
    let words = names.into_iter().take(limits::FLUSHED_NAMES_MAX).chain(more.map(|more| format!("{more} more")));
    Some(Vec::from_iter(words).join(", ")).filter(|text| !text.is_empty()).unwrap_or_else(|| "no user's table".into())
}

impl Message for ReadRange {
    type Result = ();
}

impl Message for Settle {
    type Result = ();
}

impl Message for Flush {
    type Result = ();
}

impl Message for DropTables {
    type Result = ();
}

impl Message for CleanUp {
    type Result = ();
}

impl Message for RunCommand {
    type Result = ();
}

impl Message for SteerCommand {
    type Result = ();
}

impl Message for GetFootprints {
    type Result = ();
}

impl Message for GetNewest {
    type Result = ();
}

impl Message for Statistics {
    type Result = ();
}

impl Message for Logged {
    type Result = ();
}

impl Message for FlushForLog {
    type Result = ();
}

impl Message for SpaceChanged {
    type Result = ();
}

impl ShardActor {
    pub(super) fn new(
        machine: ShardMachine,
        clock: Arc<dyn Clock>,
        actors: Actors,
        metrics: ShardMetrics,
        logger: Logger,
    ) -> Self {
        let meters = TableMeters::new(actors.usage.clone());
        ShardActor {
            machine,
            meters,
            is_disk_tight: false,
            has_many_sstables: false,
            is_behind: false,
            is_flush_urgent: false,
            clock,
            actors,
            newest_append: NewestAppend::default(),
            next_report: NextReport::default(),
            fetching: Arc::default(),
            draining: None,
            damage_said: BTreeSet::new(),
            metrics,
            logger,
        }
    }

    /// Runs a step of the machine and carries out its effects.
    fn step<T>(
        &mut self,
        ctx: &mut KulaContext<Self>,
        event: impl FnOnce(&mut ShardMachine, &mut Vec<Effect>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let answer = event(&mut self.machine, &mut effects);
        if self.machine.is_behind() != self.is_behind {
            self.is_behind = !self.is_behind;
            self.actors.pacer.set_behind(self.is_behind);
        }
        if self.machine.is_flush_urgent() != self.is_flush_urgent {
            self.is_flush_urgent = !self.is_flush_urgent;
            self.actors.pacer.set_flush_urgent(self.is_flush_urgent);
        }
        effects.into_iter().for_each(|effect| self.run(effect, ctx));
        answer
    }

    fn run(&mut self, effect: Effect, ctx: &mut KulaContext<Self>) {
        match effect {
            Effect::Append { encoded, changes } => self.append(encoded, changes),
            Effect::Run { job, after } if after.is_zero() => self.hand_over(job, ctx),
            Effect::Run { job, after } => {
                ctx.run_later(after, |actor, ctx| actor.hand_over(job, ctx));
            }
            Effect::Wake { wake, after } => {
                ctx.run_later(after, move |actor, ctx| {
                    let lowest_clock = actor.clock.lowest();
                    actor.step(ctx, |machine, effects| machine.woken(wake, lowest_clock, effects));
                    actor.answer_drain();
                });
            }
            Effect::Flushed { until, report, tables } => {
                let shard = self.machine.shard().index();
                drop(self.actors.log.tell_forced(ShardFlushed { shard, until }));
                self.metrics.flushed(report.bytes);
                self.watch_sstables();
                let names =
                    BTreeSet::from_iter(tables.into_iter().filter_map(|id| self.actors.registry.table_name(id)));
                slog::info!(self.logger, "flushed {}", in_words(names); "event" => "flushed", "tables" => report.tables, "bytes" => report.bytes);
            }
            Effect::Checked { checked } => match self.next_report.add(self.clock.mono(), checked) {
                Some(wait) if wait.is_zero() => self.report_losses(ctx),
                Some(wait) => drop(ctx.run_later(wait, Self::report_losses)),
                None => {}
            },
            Effect::SearchLoss { search } => self.search_loss(*search, ctx),
            Effect::Free { flushed } => drop(self.actors.flush.tell_forced(Free { flushed })),
            Effect::Merged { tables, bytes, purged } => {
                self.metrics.merged(bytes, purged);
                self.watch_sstables();
                slog::debug!(self.logger, "merged"; "event" => "merged", "tables" => tables, "bytes" => bytes);
            }
            Effect::Adopted { bytes } => {
                self.watch_sstables();
                slog::debug!(self.logger, "adopted"; "event" => "adopted", "bytes" => bytes);
            }
            Effect::CleanUpBegan => {
                slog::info!(self.logger, "drops the data of ranges that other nodes own now"; "event" => "cleanup_begun");
            }
            Effect::CleanUpEnded { freed_bytes } => {
                slog::info!(self.logger, "the data of ranges that other nodes own is dropped"; "event" => "cleanup_ended",
                    "bytes" => freed_bytes);
            }
            Effect::Scrubbed { found } => {
                slog::warn!(self.logger, "{found}"; "event" => "scrubbed");
            }
            Effect::Waits { what, cause, retry } => {
                slog::warn!(self.logger, "{what} waits: {cause}"; "event" => "flush_waits", "cause" => &cause,
                    "retry_ms" => retry.as_millis());
            }
            Effect::IndexFailed { error } => self.say_index_unusable(&error),
            Effect::Fence { why } => ctx.fence(why),
        }
    }

    fn report_losses(&mut self, _: &mut KulaContext<Self>) {
        self.actors.losses.publish(self.next_report.take());
    }

    fn append(&mut self, encoded: Vec<Bytes>, changes: Vec<(usize, ChangeKind)>) {
        let Some(append) = self.newest_append.add(self.machine.shard().index(), &encoded, &changes) else { return };
        if let Err(error) = self.actors.log.tell(append) {
            self.metrics.refused(self.machine.append_refused(&StorageError::from(&error)));
        }
    }

    fn hand_over(&self, job: Job, ctx: &KulaContext<Self>) {
        let worker = match job {
            Job::Merge(_) | Job::Scrub(_) if self.is_disk_tight => &self.actors.shared_compaction,
            Job::Index(_) => &self.actors.index,
            _ if job.is_background() => &self.actors.compaction,
            _ => &self.actors.flush,
        };
        // Past the bound: a shard has few jobs at a time. A worker that is gone means the node is ending.
        drop(worker.tell_forced(RunJob { job, shard: ctx.actor_ref().clone() }));
    }

    /// Gives a read to the reader with the least to do, so that no read waits behind one that hangs while another reader
    /// is free.
    fn read_elsewhere(&mut self, read: WaitingRead, ctx: &KulaContext<Self>) {
        let unfinished = |reader: &&Reader| reader.unfinished.load(Ordering::Relaxed);
        let is_linear = matches!(&read, WaitingRead::Search(search) if search.is_linear());
        // A scan cannot know the size of its rows beforehand, so those that may meet a large one take turns at one thread.
        let may_be_large = read.scanned_table().is_some_and(|table| self.machine.has_large_rows(table));
        let readers = self.actors.readers.iter().rev().take(if may_be_large {
            1
        } else if is_linear {
            limits::VECTOR_READERS.max(self.actors.readers.len() / limits::LINEAR_READERS_SHARE)
        } else {
            usize::MAX
        });
        let Some(reader) = readers.rev().min_by_key(unfinished) else { unreachable!("storage has a reader") };
        reader.unfinished.fetch_add(1, Ordering::Relaxed);
        let run = RunRead { read, shard: ctx.actor_ref().clone(), unfinished: reader.unfinished.clone() };
        if let Err(refused) = reader.worker.try_tell(run) {
            reader.unfinished.fetch_sub(1, Ordering::Relaxed);
            refused.message.read.refuse(&refused.error);
        }
    }

    /// Leaves the search out while clients' reads keep all readers busy, or as many are fetching their blocks.
    fn search_loss(&mut self, search: LossSearch, ctx: &KulaContext<Self>) {
        let is_free = |reader: &Reader| reader.unfinished.load(Ordering::Relaxed) < limits::LOSS_READS_BESIDE;
        let is_fetching = Arc::strong_count(&self.fetching) > limits::LOSS_READS_BESIDE * limits::READERS_PER_THREAD;
        if is_fetching || !self.actors.readers.iter().any(is_free) {
            return self.actors.losses.publish(WritesChecked { findings: Vec::new(), unchecked: 1 });
        }
        let (read, judge) = search.split();
        let losses = self.actors.losses.clone();
        let reply = Reply::new(move |page: Result<Result<SlicePage, StorageError>, Lost>| {
            losses.publish(match page {
                Ok(Ok(page)) => WritesChecked { findings: judge(&page).into_iter().collect(), unchecked: 0 },
                Ok(Err(_)) | Err(Lost) => WritesChecked { findings: Vec::new(), unchecked: 1 },
            });
        });
        self.read_elsewhere(WaitingRead::Slice { read, reply }, ctx);
    }

    /// Logs damage once, so that an operator can restore the file.
    fn say_damage(&mut self, error: &StorageError) {
        let StorageError::Damaged { what, .. } = error else { return };
        if self.damage_said.len() < limits::DAMAGE_SAID_MAX && self.damage_said.insert(what.clone()) {
            slog::warn!(self.logger, "some keys cannot be read here: {what}"; "event" => "damaged");
        }
    }

    /// Updates metrics and warnings after the set of SSTables has changed.
    fn watch_sstables(&mut self) {
        self.watch_filters();
        let statistics = self.machine.statistics();
        self.metrics.holds(&statistics);
        let has_many = statistics.sstables > limits::SSTABLES_WARNS;
        if !mem::replace(&mut self.has_many_sstables, has_many) && has_many {
            slog::warn!(self.logger, "this shard has very many SSTables; `kula explain K0628` says what to do";
                "event" => "many_sstables", "sstables" => statistics.sstables, "max" => limits::SSTABLES_REFUSES);
        }
        if statistics.damaged_sstables == 0 && self.damage_said.len() >= limits::DAMAGE_SAID_MAX {
            self.damage_said.clear();
        }
    }

    /// Warns of the first filter that has no room in memory.
    fn watch_filters(&self) {
        let (shard, gauged) = (self.machine.shard(), |count: usize| i64::try_from(count).unwrap_or(i64::MAX));
        self.metrics.without_filter.set(gauged(shard.sstables_without_filter()));
        let count = gauged(shard.sstables_with_paged_filter());
        if self.metrics.paged_filters.set(count) == 0 && count > 0 {
            slog::warn!(self.logger, "Bloom filters have outgrown storage.filters, so further ones are read through the block cache";
                "event" => "filters_full", "sstables" => count);
        }
    }

    fn say_index_unusable(&self, error: &StorageError) {
        slog::warn!(self.logger, "an index will be built again: {error}"; "event" => "index_unusable");
    }

    fn answer_drain(&mut self) {
        if self.machine.is_drained() && self.draining.as_ref().is_some_and(|replies| !replies.is_empty()) {
            if let Err(error) = self.machine.store_trees(&*self.actors.disk) {
                slog::warn!(self.logger, "the hash trees are not stored, so the next start reads all data again: {error}";
                    "event" => "trees_not_stored");
            }
            for reply in self.draining.iter_mut().flat_map(mem::take) {
                reply.send(());
            }
        }
    }
}

impl Actor for ShardActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.count_as::<ShardWrites>(|batch| match batch.writes.first() {
            Some(write) if write.is_change => "ApplyChanges",
            _ => "Apply",
        });
        ctx.count_as::<ShardReads>(|batch| match batch.reads.first() {
            _ if batch.are_together => "ReadTogether",
            Some(read) if read.columns.is_some() => "ReadColumns",
            _ => "Read",
        });
        ctx.count_as::<ConfigureTables>(|_| "SetTables");
        ctx.count_as::<ShardSearch>(|_| "SearchUntil");
        let attach = Attach { shard: self.machine.shard().index(), handle: ctx.actor_ref().clone() };
        if self.actors.log.tell_forced(attach).is_err() {
            return ctx.fence("the commit log is gone");
        }
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.start(lowest_clock, effects));
        self.watch_sstables();
        ctx.run_interval(limits::SURVEY_EVERY, |actor, ctx| {
            let (now, lowest_clock) = (actor.clock.mono(), actor.clock.lowest());
            actor.machine.shard().trim_snapshots(now);
            actor.step(ctx, |machine, effects| machine.survey(now, lowest_clock, effects));
        });
    }
}

kula_actor::supervised!(ShardActor);

impl Handler<ShardWrites> for ShardActor {
    type Result = ();

    fn handle(&mut self, ShardWrites { writes }: ShardWrites, ctx: &mut Self::Context) {
        let now = self.clock.mono();
        let refused = self.step(ctx, |machine, effects| machine.apply(writes, now, effects));
        self.metrics.refused(refused);
    }
}

impl Handler<CompareCopies> for ShardActor {
    type Result = ();

    fn handle(&mut self, copies: CompareCopies, ctx: &mut Self::Context) {
        if let Some(read) = self.machine.compare(copies) {
            self.read_elsewhere(read, ctx);
        }
    }
}

impl Handler<Settle> for ShardActor {
    type Result = ();

    fn handle(&mut self, Settle { reply }: Settle, _: &mut Self::Context) {
        self.machine.settle(reply);
    }
}

impl Handler<Logged> for ShardActor {
    type Result = ();

    fn handle(&mut self, Logged { appends, outcome }: Logged, ctx: &mut Self::Context) {
        let now = self.clock.mono();
        let writes = self.step(ctx, |machine, effects| machine.logged(appends, &outcome, now, effects));
        match outcome {
            Ok(_) => self.metrics.wrote(writes),
            Err(_) => self.metrics.refused(writes),
        }
        self.answer_drain();
    }
}

impl Handler<ShardReads> for ShardActor {
    type Result = ();

    fn handle(&mut self, ShardReads { reads, are_together }: ShardReads, ctx: &mut Self::Context) {
        let terms = if are_together && reads.len() > 1 { BlockTerms::shared() } else { BlockTerms::counted(None) };
        let (now, terms) = (self.clock.mono(), terms.fetching(self.actors.disk.reads_later()));
        for read in reads {
            self.metrics.read();
            let read = watch_read(&mut self.meters, self.machine.shard(), read, now);
            match self.machine.read(read, Some(&terms), now) {
                Ok(None) => {}
                Ok(Some(WaitingRead::Slice { read, reply })) if read.wants_block() => {
                    actix::spawn(fetching::finish(read, reply, ctx.actor_ref().clone(), self.fetching.clone()));
                }
                Ok(Some(read)) => self.read_elsewhere(read, ctx),
                Err(error) => self.say_damage(&error),
            }
        }
    }
}

impl Handler<ReadWaits> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReadWaits(read): ReadWaits, ctx: &mut Self::Context) {
        self.read_elsewhere(read, ctx);
    }
}

impl Handler<ReadPanicked> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: ReadPanicked, ctx: &mut Self::Context) {
        ctx.fence("a read has panicked");
    }
}

impl Handler<ReadRange> for ShardActor {
    type Result = ();

    fn handle(&mut self, read: ReadRange, ctx: &mut Self::Context) {
        let read = watch_range(&mut self.meters, self.machine.shard(), read, self.clock.mono());
        let Some(read) = self.machine.read_range(read) else { return };
        match read.unless_without_rows() {
            Some(read) => self.read_elsewhere(read, ctx),
            None => self.metrics.read_range(0),
        }
    }
}

impl Handler<RepairRequest> for ShardActor {
    type Result = ();

    fn handle(&mut self, request: RepairRequest, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        if let Some(read) = self.step(ctx, |machine, effects| machine.repair(request, lowest_clock, effects)) {
            self.read_elsewhere(read, ctx);
        }
    }
}

impl Handler<ClosedRequest> for ShardActor {
    type Result = ();

    fn handle(&mut self, request: ClosedRequest, ctx: &mut Self::Context) {
        if let Some(read) = self.step(ctx, |machine, _| machine.closed(request)) {
            self.read_elsewhere(read, ctx);
        }
    }
}

impl Handler<crate::MoveRequest> for ShardActor {
    type Result = ();

    fn handle(&mut self, request: crate::MoveRequest, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        if let Some(read) = self.step(ctx, |machine, effects| machine.serve_move(request, lowest_clock, effects)) {
            self.read_elsewhere(read, ctx);
        }
    }
}

impl Handler<ReadEnded> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReadEnded { outcome }: ReadEnded, ctx: &mut Self::Context) {
        match outcome {
            Ok(partitions) => partitions.into_iter().for_each(|partitions| self.metrics.read_range(partitions)),
            Err(error @ StorageError::IndexUnusable { .. }) => {
                self.say_index_unusable(&error);
                self.machine.met(&error);
                self.step(ctx, ShardMachine::begin_indexing);
            }
            Err(error) => {
                self.machine.met(&error);
                self.say_damage(&error);
            }
        }
    }
}

impl Handler<Flush> for ShardActor {
    type Result = ();

    fn handle(&mut self, Flush { reply }: Flush, ctx: &mut Self::Context) {
        self.step(ctx, |machine, effects| machine.flush(reply, effects));
    }
}

impl Handler<FlushForLog> for ShardActor {
    type Result = ();

    fn handle(&mut self, FlushForLog: FlushForLog, ctx: &mut Self::Context) {
        self.step(ctx, ShardMachine::flush_for_log);
    }
}

impl Handler<LogNearlyFull> for ShardActor {
    type Result = ();

    fn handle(&mut self, LogNearlyFull(refusal): LogNearlyFull, ctx: &mut Self::Context) {
        self.step(ctx, |machine, _| machine.log_is(refusal));
    }
}

impl Handler<SpaceChanged> for ShardActor {
    type Result = ();

    fn handle(&mut self, SpaceChanged { space }: SpaceChanged, ctx: &mut Self::Context) {
        let (now, lowest_clock) = (self.clock.mono(), self.clock.lowest());
        self.is_disk_tight = space.is_tight;
        self.step(ctx, |machine, effects| machine.disk_has(space, now, lowest_clock, effects));
    }
}

impl Handler<JobEnded> for ShardActor {
    type Result = ();

    fn handle(&mut self, JobEnded { job, outcome }: JobEnded, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.ended(job, outcome, lowest_clock, effects));
    }
}

impl Handler<ConfigureTables> for ShardActor {
    type Result = ();

    fn handle(&mut self, ConfigureTables { settings }: ConfigureTables, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.set_tables(settings, lowest_clock, effects));
    }
}

impl Handler<crate::SetSecondaries> for ShardActor {
    type Result = ();

    fn handle(&mut self, set: crate::SetSecondaries, ctx: &mut Self::Context) {
        self.step(ctx, |machine, effects| machine.set_secondaries(set.secondaries, effects));
    }
}

impl Handler<ShardSearch> for ShardActor {
    type Result = ();

    fn handle(&mut self, search: ShardSearch, ctx: &mut Self::Context) {
        let shard = ctx.actor_ref().clone();
        // Past the bound: the search was admitted when it first came.
        let Some(mut waiting) = self.machine.search(search, move |search| drop(shard.tell_forced(search))) else {
            return;
        };
        if let WaitingRead::Search(search) = &mut waiting {
            let clock = self.clock.clone();
            search.set_clock(move || clock.mono());
        }
        self.read_elsewhere(waiting, ctx);
    }
}

impl Handler<GetTableSizes> for ShardActor {
    type Result = ();

    fn handle(&mut self, GetTableSizes { reply }: GetTableSizes, _: &mut Self::Context) {
        reply.send(self.machine.shard().table_sizes());
    }
}

impl Handler<GetFootprints> for ShardActor {
    type Result = ();

    fn handle(&mut self, GetFootprints { reply }: GetFootprints, _: &mut Self::Context) {
        reply.send(self.machine.footprints());
    }
}

impl Handler<GetLarge> for ShardActor {
    type Result = ();

    fn handle(&mut self, GetLarge { reply }: GetLarge, _: &mut Self::Context) {
        reply.send(self.machine.large());
    }
}

impl Handler<DropTables> for ShardActor {
    type Result = ();

    fn handle(&mut self, DropTables { tables }: DropTables, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.drop_tables(tables, lowest_clock, effects));
    }
}

impl Handler<SetDropped> for ShardActor {
    type Result = ();

    fn handle(&mut self, dropped: SetDropped, _: &mut Self::Context) {
        self.machine.set_dropped(dropped);
    }
}

impl Handler<CleanUp> for ShardActor {
    type Result = ();

    fn handle(&mut self, CleanUp { owned }: CleanUp, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.clean_up(owned, lowest_clock, effects));
    }
}

impl Handler<RunCommand> for ShardActor {
    type Result = ();

    fn handle(&mut self, run: RunCommand, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.run_command(run, lowest_clock, effects));
    }
}

impl Handler<SteerCommand> for ShardActor {
    type Result = ();

    fn handle(&mut self, SteerCommand { steer }: SteerCommand, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.steer_command(steer, lowest_clock, effects));
    }
}

impl Handler<SnapshotTables> for ShardActor {
    type Result = ();

    fn handle(&mut self, take: SnapshotTables, ctx: &mut Self::Context) {
        let lowest_clock = self.clock.lowest();
        self.step(ctx, |machine, effects| machine.take_snapshot(take, lowest_clock, effects));
    }
}

impl Handler<GetNewest> for ShardActor {
    type Result = ();

    fn handle(&mut self, GetNewest { table, reply }: GetNewest, _ctx: &mut Self::Context) {
        reply.send(self.machine.newest(table));
    }
}

impl Handler<FindSstables> for ShardActor {
    type Result = ();

    fn handle(&mut self, FindSstables { table, key, reply }: FindSstables, _ctx: &mut Self::Context) {
        reply.send(self.machine.shard().sstables_with(table, &key));
    }
}

impl Handler<Statistics> for ShardActor {
    type Result = ();

    fn handle(&mut self, message: Statistics, _ctx: &mut Self::Context) {
        let statistics = self.machine.statistics();
        self.metrics.holds(&statistics);
        message.reply.send(statistics);
    }
}

impl Handler<Drain> for ShardActor {
    type Result = ();

    fn handle(&mut self, Drain { reply }: Drain, _ctx: &mut Self::Context) {
        self.machine.stop();
        self.actors.is_stopping.store(true, Ordering::Relaxed);
        self.draining.get_or_insert_default().push(reply);
        self.answer_drain();
    }
}
