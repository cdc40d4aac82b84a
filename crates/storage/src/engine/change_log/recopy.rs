//! Copies at a start the changes that the commit log has and the change log lacks.

use super::{super::commit_log, ChangeLog};
use crate::{
    engine::{Change, CommitLog},
    limits,
};
use bytes::Bytes;
use kula_disk::log::{LogError, Loss, Position, Replay};

/// The changes that a replay has found and not copied yet.
pub struct Recopy {
    from: Position,
    changes: Vec<Change>,
    bytes: usize,
}

/// The end of the pass over the records that the shards no longer need.
enum Stop {
    Reached,
    Damaged,
}

impl From<LogError> for Stop {
    fn from(_: LogError) -> Self {
        Stop::Damaged
    }
}

impl Recopy {
    /// Copies the changes before `replayed_from`, which the replay of the shards leaves out. If some may be lost, the
    /// change log starts anew, so that its readers learn of it.
    pub fn begin(
        log: &mut ChangeLog,
        commits: &CommitLog,
        replay: &Replay,
        replayed_from: Position,
        loss: Loss,
    ) -> Recopy {
        let is_out_of_reach =
            |copied: Position| copied > commits.end() || copied.segment.max(1) < commits.begin().segment;
        if log.was_begun() && (loss == Loss::Accept || log.copied().is_some_and(is_out_of_reach)) {
            log.start_anew("the commit log has lost records");
        }
        let from = log.copied().unwrap_or_else(|| commits.begin());
        let mut recopy = Recopy { from, changes: Vec::new(), bytes: 0 };
        if from < replayed_from {
            let passed = replay.run(from, Loss::Refuse, |position, record| {
                (position < replayed_from).then(|| recopy.take(log, position, record)).ok_or(Stop::Reached)
            });
            if matches!(passed, Err(Stop::Damaged)) && log.was_begun() {
                log.start_anew("the commit log is damaged");
            }
        }
        recopy
    }

    /// Takes the next record of the commit log.
    pub fn take(&mut self, log: &mut ChangeLog, position: Position, record: &[u8]) {
        let Some((change, kind)) = commit_log::change_of(record).filter(|_| position >= self.from) else { return };
        self.changes.push(Change::new(Bytes::copy_from_slice(change), kind));
        self.bytes += change.len();
        if self.bytes >= limits::CHANGE_BATCH_BYTES {
            log.append(std::mem::take(&mut self.changes), commit_log::after(position), None);
            self.bytes = 0;
        }
    }

    /// Makes the copies durable, and lets the commit log keep its records from there on.
    pub fn finish(self, log: &mut ChangeLog, commits: &mut CommitLog) {
        if self.changes.is_empty() && !log.was_begun() {
            return;
        }
        log.append(self.changes, commits.synced(), None);
        log.sync();
        commits.copied(commits.synced());
    }
}
