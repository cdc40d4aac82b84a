//! Decides from when on merges may purge under a seal, and which SSTables are merged for that alone.
//!
//! A write from before the seal may be hidden by a sealed tombstone. While such a write waits for the log, is in a memtable or
//! can be replayed, no merge sees it, and the tombstone must stay. So a new seal waits for a flush. Nothing of this is stored:
//! after a start every seal is new.

use super::{ShardMachine, effect::Effect};
use crate::{
    StorageError,
    engine::{
        HorizonsByTable,
        compaction::{Merge, Piece, has_new_garbage},
        sstable::FileId,
    },
};
use kula_disk::log::Position;
use kula_types::{Horizons, Map};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct SealState {
    /// The seals of the latest `ConfigureTables`.
    known: HorizonsByTable,
    /// The wait until merges may purge under `known`; None once it is over.
    wait: Option<Wait>,
    /// The last append failed, and a restart may find it. Only the flush of a later one ends that.
    has_failed_append: bool,
    /// SSTables that have caused a merge for their tombstones, or come from such a merge. Their remaining tombstones
    /// wait for higher horizons.
    examined: BTreeMap<FileId, Examined>,
}

struct Examined {
    under: Horizons,
    /// Whether sealed tombstones may be left, so that any new epoch is a reason to try again.
    is_obstructed: bool,
}

/// The writes that were accepted before the seals came, and that are in no SSTable yet.
#[derive(Clone, Copy)]
enum Wait {
    /// This number of the oldest appends is still unanswered.
    Log {
        appends: usize,
    },
    Flush {
        until: Position,
    },
}

impl SealState {
    /// The log has answered the oldest appends.
    pub fn logged(&mut self, answered: usize, outcome: &Result<Position, StorageError>) {
        match outcome {
            Ok(_) => self.has_failed_append = false,
            Err(StorageError::DiskFull { wrote: true }) => self.has_failed_append = true,
            Err(_) => {}
        }
        if let Some(Wait::Log { appends }) = &mut self.wait {
            *appends = appends.saturating_sub(answered);
        }
    }

    /// The newest append was taken back, and `left` are unanswered.
    pub fn append_refused(&mut self, left: usize) {
        if let Some(Wait::Log { appends }) = &mut self.wait {
            *appends = left.min(*appends);
        }
    }

    /// Each SSTable causes at most one merge for its tombstones under a seal, and the output causes none, so these merges
    /// end even if nothing can be dropped.
    pub fn is_examined(&self, file: FileId) -> bool {
        self.examined.contains_key(&file)
    }

    /// Whether merges purge under the latest seals.
    pub fn are_flushed(&self) -> bool {
        self.wait.is_none()
    }

    pub fn forget(&mut self, file: FileId) {
        self.examined.remove(&file);
    }

    /// A piece of a merge is written.
    pub fn written(&mut self, piece: &Piece, merge: &Merge) {
        if let Some((added, (_, horizons))) = piece.added.zip(merge.purge_cause()) {
            self.examined.insert(added.file, Examined { under: horizons.clone(), is_obstructed: piece.is_obstructed });
        }
    }
}

impl ShardMachine {
    /// Begins to wait for earlier writes, if the seal in the shard's settings has changed at any token.
    pub(super) fn notice_seals(&mut self) {
        let seals = self.shard.purge_horizons();
        if seals != self.seals.known {
            self.future.keep_tables(|table| seals.contains_key(table));
            self.seals.known = seals;
            self.seals.wait = Some(Wait::Log { appends: self.writes.open_appends() });
        }
    }

    /// Flushes the writes from before the seals, and then lets merges purge.
    pub(super) fn advance_seals(&mut self, effects: &mut Vec<Effect>) {
        let until = match self.seals.wait {
            Some(Wait::Log { appends: 0 }) if !self.seals.has_failed_append => self.shard.joined(),
            Some(Wait::Flush { until }) => until,
            Some(Wait::Log { .. }) | None => return,
        };
        if self.shard.flushed() < until {
            self.seals.wait = Some(Wait::Flush { until });
            return self.begin_flush(effects);
        }
        self.seals.wait = None;
        self.shard.purge_under(self.seals.known.clone());
        // Many files share their horizons, and a comparison walks all borders.
        let (mut compared, epochs) = (Map::default(), |horizons: &Horizons| horizons.map(|it| it.map(|it| it.epoch)));
        self.seals.examined.retain(|file, Examined { under, is_obstructed }| {
            let Some((sstable, now)) = self.shard.with_flushed_seals(*file) else { return true };
            let has_risen = *compared.entry((under.clone(), now)).or_insert_with(|| epochs(under) != epochs(now));
            !(has_risen && (*is_obstructed || has_new_garbage(sstable, under, now)))
        });
    }

    /// Records that a merge begins which is run for its tombstones alone.
    pub(super) fn begin_purge(&mut self, merge: &Merge) {
        // The SSTable that caused the merge remains only if the merge is skipped or fails.
        let cause = merge.purge_cause().cloned();
        self.seals.examined.extend(cause.map(|(file, under)| (file, Examined { under, is_obstructed: true })));
    }
}
