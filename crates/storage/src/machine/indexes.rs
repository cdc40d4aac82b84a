//! Decides when the secondary indexes of SSTables are built, and begins searches.

use super::{ShardMachine, WaitingRead, effect::Effect};
use crate::{
    ShardSearch, StorageError,
    engine::{Indexed, Job, SecondariesByTable},
};
use std::{sync::Arc, time::Duration};

impl ShardMachine {
    pub fn set_secondaries(&mut self, secondaries: Arc<SecondariesByTable>, effects: &mut Vec<Effect>) {
        self.shard.set_indexes(secondaries);
        self.shard.count_memory(self.writes.pending_bytes);
        self.begin_indexing(effects);
    }

    /// Answers a search from memory. Returns it if it needs a thread that may wait for the device.
    pub fn search(&self, ShardSearch { query, span, reply, .. }: ShardSearch) -> Option<WaitingRead> {
        match self.shard.begin_search(query, span) {
            Ok(read) if read.is_quick() => reply.send(read.run()),
            Ok(read) => return Some(WaitingRead::Search { read, reply }),
            Err(error) => reply.send(Err(error)),
        }
        None
    }

    /// Begins the next build, unless one is running. It changes no manifest, so it runs beside flushes and merges.
    pub fn begin_indexing(&mut self, effects: &mut Vec<Effect>) {
        if !(self.jobs.is_indexing || self.is_stopping || self.jobs.merges_end)
            && let Some(job) = self.shard.next_index_job()
        {
            self.jobs.is_indexing = true;
            effects.push(Effect::Run { job: Job::Index(job), after: Duration::ZERO });
        }
    }

    pub(super) fn indexed(&mut self, indexed: Indexed, effects: &mut Vec<Effect>) {
        self.jobs.is_indexing = false;
        match self.shard.install_indexed(indexed) {
            Ok(()) | Err(StorageError::ShuttingDown) => {}
            Err(error) => {
                if matches!(error, StorageError::Damaged { .. }) {
                    self.met(&error);
                }
                effects.push(Effect::IndexFailed { error });
            }
        }
    }
}
