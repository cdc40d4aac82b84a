//! Decides when the secondary indexes of SSTables are built, and begins searches.

use super::{ShardMachine, WaitingRead, effect::Effect};
use crate::{
    ShardSearch, StorageError,
    engine::{Indexed, Job, SearchStep, SecondariesByTable},
};
use kula_types::Mono;
use std::{ops::ControlFlow, sync::Arc, time::Duration};

/// A step of a search on its way to a thread that may wait for the device.
pub struct WaitingSearch {
    step: SearchStep,
    search: ShardSearch,
    back: Box<dyn FnOnce(ShardSearch) + Send>,
}

impl WaitingSearch {
    /// Whether the step reads a whole index.
    pub fn is_linear(&self) -> bool {
        self.step.is_linear()
    }

    /// Lets the step keep to the search's deadline.
    pub fn set_clock(&mut self, now: impl Fn() -> Mono + Send + 'static) {
        if let Some(deadline) = self.search.deadline {
            self.step.set_deadline(deadline, now);
        }
    }

    /// Answers the search and returns the number of its candidates, or hands it back to its shard.
    pub(super) fn run(self) -> Result<Option<usize>, StorageError> {
        Ok(advance(self.step, self.search)?.map_continue(self.back).break_value())
    }

    pub(super) fn refuse(self, error: StorageError) {
        self.search.reply.send(Err(error));
    }
}

/// Runs a step, and answers the search unless it needs another.
fn advance(step: SearchStep, search: ShardSearch) -> Result<ControlFlow<usize, ShardSearch>, StorageError> {
    let answer = match step.run(&search.query, search.span.count_max) {
        Ok(ControlFlow::Continue(rounds)) => return Ok(ControlFlow::Continue(ShardSearch { rounds, ..search })),
        Ok(ControlFlow::Break(page)) => Ok(page),
        Err(error) => Err(error),
    };
    let ended = answer.as_ref().map(|page| ControlFlow::Break(page.keys.len())).map_err(Clone::clone);
    search.reply.send(answer);
    ended
}

impl ShardMachine {
    pub fn set_secondaries(&mut self, secondaries: Arc<SecondariesByTable>, effects: &mut Vec<Effect>) {
        self.shard.set_indexes(secondaries);
        self.shard.count_memory(self.writes.pending_bytes);
        self.begin_indexing(effects);
    }

    /// Takes a search as far as memory goes. Returns a step that needs another thread, which passes the search to `back` if it
    /// must come here again.
    pub fn search(
        &self,
        mut search: ShardSearch,
        back: impl FnOnce(ShardSearch) + Send + 'static,
    ) -> Option<WaitingRead> {
        loop {
            match std::mem::take(&mut search.rounds).begin(&self.shard, &search.query, &search.span) {
                Ok(step) if step.is_quick() => search = advance(step, search).ok()?.continue_value()?,
                Ok(step) => {
                    return Some(WaitingRead::Search(Box::new(WaitingSearch { step, search, back: Box::new(back) })));
                }
                Err(error) => {
                    search.reply.send(Err(error));
                    return None;
                }
            }
        }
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
