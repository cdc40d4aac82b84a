//! The change log's thread: it syncs copies and reads pages, and no write waits for either.

use super::{CommitLogActor, commit_log::Copied};
use crate::{
    engine::{Change, ChangeLog, ChangeLogStatus, ChangePage, ChangeQuery},
    limits,
};
use actix::{Actor, AsyncContext, Handler, Message};
use kula_actor::{ActorRef, Counter, Gauge, KulaContext, Registry, Reply, Snapshot, Tunables};
use kula_clock::Clock;
use kula_disk::log::Position;
use kula_types::{Mono, TableId, Timestamp};
use slog::Logger;
use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

pub(super) struct ChangeLogActor {
    log: ChangeLog,
    clock: Arc<dyn Clock>,
    backlog: Arc<Backlog>,
    /// The position to confirm after the next sync, and to whom.
    unconfirmed: Option<(Position, ActorRef<CommitLogActor>)>,
    /// Reads that wait for that sync.
    reads: Vec<ReadChanges>,
    status: Snapshot<ChangeLogStatus>,
    metrics: Metrics,
    tunables: Arc<Tunables>,
    logger: Logger,
}

/// Reads a page. It passes through the commit log, so the change log has every write that was acknowledged before. The
/// reply is dropped if the log is busy or cannot be read.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadChanges {
    pub query: ChangeQuery,
    pub reply: Reply<ChangePage>,
}

/// The changes that the commit log has before `until`.
#[derive(Message)]
#[rtype(result = "()")]
struct CopyChanges {
    changes: Vec<Change>,
    until: Position,
    since: Mono,
    /// Whether changes before these were dropped.
    follows_loss: bool,
    from: ActorRef<CommitLogActor>,
}

/// The commit log's end of the queue to the change log.
pub(super) struct Copier {
    to: ActorRef<ChangeLogActor>,
    backlog: Arc<Backlog>,
    /// Segment of the last position that was passed on.
    segment: Option<u64>,
    has_dropped: bool,
    /// A time before any of the next changes was acknowledged.
    pub since: Mono,
}

struct Metrics {
    bytes: Gauge,
    seconds: Gauge,
    trimmed: Counter,
    breaks: Counter,
}

/// The work that the change log and its readers have not done yet.
#[derive(Default)]
pub(super) struct Backlog {
    /// Bytes of the changes in the mailbox.
    queued: AtomicUsize,
    /// As `ChangeLog::lagging_tables`.
    lagging: Mutex<Vec<TableId>>,
    /// The tables that `ChangeLog::unfollowed_tables` has named lately, and when. A trim removes the evidence before a restore asks.
    unfollowed: Mutex<BTreeMap<TableId, Mono>>,
}

impl Backlog {
    pub fn outruns_archive(&self, table: TableId) -> bool {
        self.unfollowed.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&table)
    }

    pub fn holds_restore_of(&self, table: TableId) -> bool {
        self.queued.load(Ordering::Relaxed) > limits::CHANGE_QUEUE_BYTES_OF_RESTORE
            || self.lagging.lock().unwrap_or_else(PoisonError::into_inner).contains(&table)
    }
}

impl Copier {
    pub fn new(to: ActorRef<ChangeLogActor>, backlog: Arc<Backlog>) -> Self {
        Copier { to, backlog, segment: None, has_dropped: false, since: Mono::default() }
    }

    pub fn copy(&mut self, changes: Vec<Change>, until: Position, from: &ActorRef<CommitLogActor>) {
        let is_in_same_segment = self.segment.replace(until.segment) == Some(until.segment);
        if changes.is_empty() && is_in_same_segment && !self.has_dropped {
            return;
        }
        if self.backlog.queued.load(Ordering::Relaxed) > limits::CHANGE_QUEUE_BYTES_MAX {
            // The commit log keeps its segments until the change log has heard of the loss.
            (self.has_dropped, self.segment) = (self.has_dropped || !changes.is_empty(), None);
            return;
        }
        self.backlog.queued.fetch_add(Change::bytes_of(&changes), Ordering::Relaxed);
        let copy = CopyChanges {
            changes,
            until,
            since: self.since,
            follows_loss: mem::take(&mut self.has_dropped),
            from: from.clone(),
        };
        // Their bytes bound these messages. If the actor is gone, the node is stopping, and its next start copies them.
        drop(self.to.tell_forced(copy));
    }

    pub fn has_dropped(&self) -> bool {
        self.has_dropped
    }

    pub fn read(&self, read: ReadChanges) {
        if !self.has_dropped {
            drop(self.to.tell(read));
        }
    }
}

impl ChangeLogActor {
    pub(super) fn new(
        log: ChangeLog,
        clock: Arc<dyn Clock>,
        backlog: Arc<Backlog>,
        status: Snapshot<ChangeLogStatus>,
        registry: &Registry,
        logger: Logger,
    ) -> Self {
        let metrics = Metrics {
            bytes: registry.gauge("kula_change_log_bytes", "Disk that the change log takes.", &[]),
            seconds: registry.gauge("kula_change_log_seconds", "Age of the change log's oldest record.", &[]),
            trimmed: registry.counter(
                "kula_change_log_trimmed",
                "Segments deleted before changes.keep, for space.",
                &[],
            ),
            breaks: registry.counter("kula_change_log_breaks", "Times that the change log began anew.", &[]),
        };
        let tunables = registry.tunables().clone();
        ChangeLogActor { log, clock, backlog, unconfirmed: None, reads: Vec::new(), status, metrics, tunables, logger }
    }

    /// Trims the log by the retention in force.
    fn trim(&mut self, now: Timestamp) {
        let mut config = self.log.config();
        config.keep = self.tunables.changes_keep.get().unwrap_or(config.keep);
        config.total = self.tunables.changes_total.get().unwrap_or(config.total);
        self.log.configure(config);
        self.log.trim(now);
    }

    /// Syncs once for all that the mailbox had, and answers.
    fn finish(&mut self, _: &mut KulaContext<Self>) {
        self.log.sync();
        if let Some((until, commit_log)) = self.unconfirmed.take() {
            drop(commit_log.tell_forced(Copied { until }));
            self.trim(self.clock.wall());
        }
        for ReadChanges { query, reply } in mem::take(&mut self.reads) {
            self.log.heard(&query, self.clock.mono());
            match self.log.read(&query) {
                Ok(Some(page)) => reply.send(page),
                // The last attempt to begin a log has failed, and no write may come that would make another.
                Ok(None) => self.log.append(Vec::new(), Position::START, Some(self.clock.wall())),
                Err(error) => {
                    slog::warn!(self.logger, "the change log cannot be read: {error}"; "event" => "change_log_unread")
                }
            }
        }
        self.publish_lagging();
    }

    fn publish_lagging(&self) {
        let (now, lagging) = (self.clock.mono(), self.log.lagging_tables());
        let mut unfollowed = self.backlog.unfollowed.lock().unwrap_or_else(PoisonError::into_inner);
        unfollowed.retain(|_, named| now.since(*named) < limits::CHANGE_READER_PATIENCE);
        unfollowed.extend(self.log.unfollowed_tables().into_iter().map(|table| (table, now)));
        *self.backlog.lagging.lock().unwrap_or_else(PoisonError::into_inner) = lagging;
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        let now = self.clock.wall();
        self.log.age_readers(self.clock.mono());
        // The trim may delete all rows that a reader has just ceased to hold.
        self.publish_lagging();
        self.trim(now);
        self.publish_lagging();
        if let Some(cause) = self.log.take_break() {
            slog::warn!(self.logger, "the change log begins anew: {cause}"; "event" => "change_log_broken");
        }
        let (before, status) = (self.status.load(), self.log.status());
        self.metrics.bytes.set(i64::try_from(status.bytes).unwrap_or(i64::MAX));
        self.metrics.seconds.set(status.since.map_or(0, |since| (now.micros() - since.micros()).max(0) / 1_000_000));
        self.metrics.trimmed.inc_by(status.trimmed - before.trimmed);
        self.metrics.breaks.inc_by(status.breaks - before.breaks);
        if *before != status {
            self.status.store(Arc::new(status));
        }
        ctx.run_later(limits::CHANGE_TRIM_EVERY, Self::tick);
    }
}

impl Actor for ChangeLogActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

kula_actor::supervised!(ChangeLogActor);

impl Handler<CopyChanges> for ChangeLogActor {
    type Result = ();

    fn handle(
        &mut self,
        CopyChanges { changes, until, since, follows_loss, from }: CopyChanges,
        ctx: &mut Self::Context,
    ) {
        if follows_loss {
            self.log.start_anew("the disk did not keep up with the writes");
        }
        if !changes.is_empty() {
            self.log.announce_batch(self.clock.wall().saturating_sub(self.clock.mono().since(since)));
        }
        let bytes = Change::bytes_of(&changes);
        self.log.append(changes, until, Some(self.clock.wall()));
        self.backlog.queued.fetch_sub(bytes, Ordering::Relaxed);
        // The mailbox may not become empty while a restore runs.
        self.publish_lagging();
        self.unconfirmed = Some((until, from));
        ctx.after_drain(Self::finish);
    }
}

impl Handler<ReadChanges> for ChangeLogActor {
    type Result = ();

    fn handle(&mut self, read: ReadChanges, ctx: &mut Self::Context) {
        self.reads.push(read);
        ctx.after_drain(Self::finish);
    }
}
