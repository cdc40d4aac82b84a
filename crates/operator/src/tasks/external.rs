//! Tasks that a higher crate runs. They are listed, measured and steered like the others.

use super::{
    actor::{Track, flush},
    machine::Outcome,
    snapshots::NewSnapshot,
};
use crate::Operator;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_storage::{Progress, SnapshotId};
use kula_wire::verbs::tasks::{Steer, TaskId, TaskKind};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// The state that a job shares with the list of tasks. Clones share it too.
#[derive(Clone, Debug, Default)]
pub struct TaskControl {
    pub progress: Progress,
    is_paused: Arc<AtomicBool>,
    is_cancelled: Arc<AtomicBool>,
}

impl TaskControl {
    /// A cancellation is final.
    pub fn steer(&self, steer: Steer) {
        self.is_cancelled.fetch_or(steer == Steer::Cancel, Ordering::Relaxed);
        self.is_paused.store(steer == Steer::Pause, Ordering::Relaxed);
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }
}

impl Operator {
    /// Lists a job on `target` as a task of this node, until the returned reply ends it. A full list cancels the job.
    pub fn track_task_on(&self, id: TaskId, kind: TaskKind, target: String, control: TaskControl) -> Reply<Outcome> {
        let (reply, end) = Reply::pair();
        drop(self.tasks_actor().tell_forced(Track { id, kind, target, control, end }));
        reply
    }

    /// Flushes this node alone. The error is the cause for a task.
    pub async fn flush_own(&self) -> Result<(), String> {
        flush(self.parts().storage.clone(), Progress::default()).await
    }

    /// Flushes this node, and makes a snapshot of all its tables. Blocks on the disk.
    pub async fn snapshot_own(&self, id: SnapshotId) -> Result<(), String> {
        self.flush_own().await?;
        let parts = self.parts();
        let new = NewSnapshot { id: TaskId(id.0), table: None, target: String::new(), made: parts.clock.wall() };
        new.make(parts.storage.clone(), parts.disk.clone(), Progress::default()).await
    }
}
