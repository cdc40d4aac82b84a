//! Group commit without a timer (Gray & Reuter §9; DeWitt et al. 1984): the writes that arrive while one batch is
//! synced form the next batch. A batch takes one write call and one sync, and each shard gets its answers in the order
//! of its appends.
//!
//! A failed write or sync is never retried: the node is fenced, and nothing of the batch is acknowledged. The
//! exceptions are a full disk and a lack of file descriptors. They leave the log intact, so only the batch is refused.

use crate::{
    StorageError, SyncMode,
    engine::{Change, CommitLog, Records, SpaceStatus},
    limits,
};
use kula_actor::Reply;
use kula_disk::log::{LogError, Position};
use kula_fault::{Mutant, planted};
use kula_types::{Mono, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

#[derive(Debug)]
pub enum CommitLogEvent {
    /// A shard has started. Precedes the shard's first append.
    Attached { shard: u16 },
    /// Appends of a shard, answered by `Logged`.
    Append { records: Records },
    /// A reader has come: pass on all changes that were acknowledged. Begins a change log if there is none.
    PassOnChanges,
    /// The change log has durable copies of its records before `until`.
    Copied { until: Position },
    /// The mailbox is empty: write the batch that was gathered.
    Write,
    /// Sync what was written.
    Sync,
    /// The log is idle: mark the last batch as durable and prepare a spare segment.
    Settle,
    /// All records of this shard before `until` are in SSTables.
    Flushed { shard: u16, until: Position },
    /// The node stops: write and sync everything that was gathered, then answer.
    Drain { reply: Reply<()> },
}

#[derive(Debug)]
pub enum CommitLogEffect {
    /// Send `Write` once the mailbox is empty.
    Write,
    /// Send `Sync` now, because a batch waits for it.
    Sync,
    /// Answer to the shard's oldest `appends` appends. `Ok` means that they are as durable as the log's mode promises.
    /// All records of the shard that were answered so far are before the position.
    Logged {
        shard: u16,
        appends: usize,
        outcome: Result<Position, StorageError>,
    },
    /// Free disk space, for all shards. Sent when a shard attaches, and repeatedly while space is tight.
    SpaceMeasured {
        space: SpaceStatus,
    },
    /// Asks the shard to flush, because the log is too long and its oldest segment has records of this shard.
    AskToFlush {
        shard: u16,
    },
    /// Size of a batch that was written.
    Appended {
        records: usize,
        bytes: usize,
    },
    /// Durable mutations for the change log: with those of before, all that lie before `until`. Answered by `Copied`.
    Copy {
        changes: Vec<Change>,
        until: Position,
    },
    /// All that was written is durable.
    Synced,
    /// The disk has no room for a spare segment.
    NoSpare {
        cause: LogError,
    },
    Drained {
        reply: Reply<()>,
    },
    /// The log failed, so the node must stop. The outcome of unanswered writes is *unknown*.
    Fence {
        cause: String,
    },
}

pub struct CommitLogMachine {
    log: CommitLog,
    sync: SyncMode,
    shards: BTreeMap<u16, Gathered>,
    /// The batch that is being gathered. The shards bound it by limiting what they have in flight.
    batch: Vec<Records>,
    gathered_bytes: usize,
    is_write_due: bool,
    /// The batch that was written and is not answered yet.
    written: Option<Written>,
    has_unsynced: bool,
    /// Mutations for the change log that are written and not passed on, and their bytes.
    changes: Vec<Change>,
    change_bytes: usize,
    changed_tables: BTreeSet<TableId>,
    /// Bytes written since the free disk space was last measured.
    unseen_bytes: u64,
    last_sync: Mono,
    last_write: Mono,
    /// Nothing was written since the last `Settle`.
    is_settled: bool,
    /// A write or sync failed. The contents of the log are unknown since, so every event is ignored.
    has_failed: bool,
}

#[derive(Default)]
struct Gathered {
    appends: usize,
    /// The shard was asked to flush and has not finished doing so.
    is_asked_to_flush: bool,
}

struct Written {
    /// Number of appends by shard.
    appends: Vec<(u16, usize)>,
    records: usize,
    bytes: usize,
    outcome: Result<Position, StorageError>,
}

impl CommitLogMachine {
    pub fn new(mut log: CommitLog, sync: SyncMode, now: Mono) -> Self {
        match sync {
            SyncMode::Group {} => log.append_directly(),
            // These writers must not wait for the device.
            SyncMode::Periodic { .. } => {}
        }
        CommitLogMachine {
            log,
            sync,
            shards: BTreeMap::new(),
            batch: Vec::new(),
            gathered_bytes: 0,
            is_write_due: false,
            written: None,
            has_unsynced: false,
            changes: Vec::new(),
            change_bytes: 0,
            changed_tables: BTreeSet::new(),
            unseen_bytes: 0,
            last_sync: now,
            last_write: now,
            is_settled: false,
            has_failed: false,
        }
    }

    pub fn step(&mut self, now: Mono, event: CommitLogEvent, effects: &mut Vec<CommitLogEffect>) {
        if self.has_failed {
            return;
        }
        let done = match event {
            CommitLogEvent::Attached { shard } => {
                self.shards.insert(shard, Gathered::default());
                effects.push(CommitLogEffect::SpaceMeasured { space: self.log.space() });
                // The replayed log may already be too long, and perhaps no write will come that would trigger the
                // check.
                self.ask_to_flush(effects);
                Ok(())
            }
            CommitLogEvent::Append { records } => self.append(now, records, effects),
            CommitLogEvent::PassOnChanges => self.pass_on_changes(now, effects),
            CommitLogEvent::Copied { until } => {
                self.log.copied(until);
                self.release()
            }
            CommitLogEvent::Write => self.write(now, effects),
            CommitLogEvent::Sync => self.sync(now, effects),
            CommitLogEvent::Settle => self.settle(now, effects),
            CommitLogEvent::Flushed { shard, until } => self.flushed(shard, until, effects),
            CommitLogEvent::Drain { reply } => self.drain(now, reply, effects),
        };
        if let Err(error) = done {
            self.has_failed = true;
            effects.push(CommitLogEffect::Fence { cause: format!("the commit log failed: {error}") });
        }
    }

    /// Interval at which an idle log is synced and settled.
    pub fn settle_every(&self) -> Duration {
        match self.sync {
            SyncMode::Group {} => limits::LOG_SETTLE,
            SyncMode::Periodic { ms } => Duration::from_millis(ms),
        }
    }

    /// Whether the change log has got every acknowledged change of a table, so that its reader needs no `PassOnChanges`.
    pub fn has_passed_on(&self, table: TableId) -> bool {
        self.log.copied_until().is_some() && !self.changed_tables.contains(&table)
    }

    /// Whether the batch that is being gathered has a change of this table.
    pub fn gathers_change_of(&self, table: TableId) -> bool {
        self.batch.iter().flat_map(|records| &records.changes).any(|change| change.table == table)
    }

    pub fn log(&self) -> &CommitLog {
        &self.log
    }

    fn append(&mut self, now: Mono, records: Records, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        let Some(gathered) = self.shards.get_mut(&records.shard) else {
            unreachable!("a shard attaches before it appends");
        };
        self.gathered_bytes += records.bytes;
        gathered.appends += records.appends;
        self.batch.push(records);
        if self.gathered_bytes >= limits::LOG_BATCH_BYTES_MAX && self.written.is_none() {
            return self.write(now, effects);
        }
        if !mem::replace(&mut self.is_write_due, true) {
            effects.push(CommitLogEffect::Write);
        }
        Ok(())
    }

    fn write(&mut self, now: Mono, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        assert!(self.written.is_none(), "one batch is answered before the next is written");
        self.is_write_due = false;
        if self.gathered_bytes == 0 {
            return Ok(());
        }
        self.last_write = now;
        // Changes wait in memory until they are synced.
        let has_many_changes = self.change_bytes >= limits::LOG_PENDING_BYTES_MAX;
        let is_sync_due = self.is_sync_due(now) || self.has_gathered_votes() || has_many_changes;
        let outcome = self.write_gathered()?;
        let is_written = outcome.is_ok();
        self.unseen_bytes += u64::try_from(self.gathered_bytes).unwrap_or(u64::MAX);
        let reserve_bytes = self.log.space().reserve_bytes;
        if reserve_bytes > 0 && self.unseen_bytes > reserve_bytes / limits::SPACE_LOOKS_PER_RESERVE {
            self.look_at_disk(effects);
        }
        let mut written =
            Written { appends: Vec::new(), records: 0, bytes: mem::take(&mut self.gathered_bytes), outcome };
        for (shard, gathered) in self.shards.iter_mut().filter(|(_, gathered)| gathered.appends > 0) {
            written.appends.push((*shard, mem::take(&mut gathered.appends)));
        }
        for records in self.batch.drain(..) {
            written.records += records.payloads().len();
            if is_written {
                self.change_bytes += Change::bytes_of(&records.changes);
                self.changed_tables.extend(records.changes.iter().map(|change| change.table));
                self.changes.extend(records.changes);
            }
        }
        self.written = Some(written);
        if is_written && is_sync_due {
            effects.push(CommitLogEffect::Sync);
            if planted(Mutant::AckBeforeSync) {
                self.answer(effects);
            }
        } else {
            self.answer(effects);
        }
        Ok(())
    }

    /// Writes the batch of all shards with one call. The inner error is a refusal that leaves the log unchanged.
    fn write_gathered(&mut self) -> Result<Result<Position, StorageError>, LogError> {
        if let Err(full) = self.log.check_not_full() {
            return Ok(Err(full));
        }
        // The sort is stable, so the records of each shard keep their order.
        self.batch.sort_by_key(|records| records.shard);
        match self.log.append(&self.batch) {
            Ok(until) => {
                self.has_unsynced = true;
                self.is_settled = false;
                Ok(Ok(until))
            }
            Err(error @ LogError::Full { .. }) => Ok(Err(StorageError::from(error))),
            Err(error) => Err(error),
        }
    }

    /// Promises and votes are synced in every mode, because a forgotten one lets two conditional writes win.
    fn has_gathered_votes(&self) -> bool {
        self.batch.iter().any(|records| records.has_votes)
    }

    /// Whether a batch that is written now must be synced before it is acknowledged.
    fn is_sync_due(&self, now: Mono) -> bool {
        match self.sync {
            SyncMode::Group {} => true,
            // The periodic sync is overdue, so writers wait for it. Otherwise a power loss could take more than one
            // period.
            SyncMode::Periodic { ms } => now.since(self.last_sync) >= Duration::from_millis(ms).saturating_mul(3) / 2,
        }
    }

    fn sync(&mut self, now: Mono, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        if mem::take(&mut self.has_unsynced) {
            self.log.sync()?;
            effects.push(CommitLogEffect::Synced);
        }
        self.last_sync = now;
        self.answer(effects);
        // The change log must follow into each new segment, or the older ones could not be retired.
        let is_in_new_segment =
            self.log.copied_until().is_some_and(|copied| copied.segment < self.log.synced().segment);
        if self.change_bytes >= limits::CHANGE_BATCH_BYTES || is_in_new_segment {
            self.copy(effects);
        }
        Ok(())
    }

    /// Whether changes are written and not passed on.
    pub(crate) fn holds_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    fn pass_on_changes(&mut self, now: Mono, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        if !self.changes.is_empty() {
            self.sync(now, effects)?;
        }
        if self.log.copied_until().is_none() {
            self.log.copied(self.log.synced());
        }
        self.copy(effects);
        Ok(())
    }

    /// Passes the changes on, which must be synced. Their shards have been answered, so a reader finds them there.
    fn copy(&mut self, effects: &mut Vec<CommitLogEffect>) {
        self.change_bytes = 0;
        self.changed_tables.clear();
        effects.push(CommitLogEffect::Copy { changes: mem::take(&mut self.changes), until: self.log.synced() });
    }

    /// Answers the batch that was written, if one waits.
    fn answer(&mut self, effects: &mut Vec<CommitLogEffect>) {
        let Some(Written { appends, records, bytes, outcome }) = self.written.take() else { return };
        if outcome.is_ok() {
            effects.push(CommitLogEffect::Appended { records, bytes });
        }
        for (shard, appends) in appends {
            effects.push(CommitLogEffect::Logged { shard, appends, outcome: outcome.clone() });
        }
        self.ask_to_flush(effects);
    }

    fn settle(&mut self, now: Mono, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        self.look_at_disk(effects);
        if !self.changes.is_empty() && !self.has_unsynced {
            self.copy(effects);
        }
        let settled = if !mem::replace(&mut self.is_settled, true) {
            self.log.settle()
        } else if now.since(self.last_write) >= limits::LOG_IDLE || self.log.space().is_tight {
            self.log.drop_spares(1)
        } else {
            Ok(())
        };
        match settled {
            Err(cause @ LogError::Full { .. }) => effects.push(CommitLogEffect::NoSpare { cause }),
            settled => settled?,
        }
        Ok(())
    }

    fn look_at_disk(&mut self, effects: &mut Vec<CommitLogEffect>) {
        self.unseen_bytes = 0;
        let was_tight = self.log.space().is_tight;
        let space = self.log.look_at_disk();
        if space.is_tight || was_tight {
            effects.push(CommitLogEffect::SpaceMeasured { space });
        }
        self.ask_to_flush(effects);
    }

    fn drain(&mut self, now: Mono, reply: Reply<()>, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        self.write(now, effects)?;
        self.sync(now, effects)?;
        self.settle(now, effects)?;
        self.log.drop_spares(usize::MAX)?;
        effects.push(CommitLogEffect::Drained { reply });
        Ok(())
    }

    fn flushed(&mut self, shard: u16, until: Position, effects: &mut Vec<CommitLogEffect>) -> Result<(), LogError> {
        if let Some(gathered) = self.shards.get_mut(&shard) {
            gathered.is_asked_to_flush = false;
        }
        self.log.flushed(shard, until);
        self.release()?;
        self.ask_to_flush(effects);
        Ok(())
    }

    fn release(&mut self) -> Result<(), LogError> {
        match self.log.release() {
            // The next flush deletes the segments that remain.
            Err(LogError::Full { .. }) => Ok(()),
            released => released,
        }
    }

    /// Once the log passes half of its bound, asks the shards with records in its oldest segment to flush, each of them
    /// once.
    fn ask_to_flush(&mut self, effects: &mut Vec<CommitLogEffect>) {
        for shard in self.log.shards_to_flush() {
            let Some(gathered) = self.shards.get_mut(&shard) else { continue };
            if !mem::replace(&mut gathered.is_asked_to_flush, true) {
                effects.push(CommitLogEffect::AskToFlush { shard });
            }
        }
    }
}
