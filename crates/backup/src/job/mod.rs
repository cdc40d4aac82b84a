//! One node's part of a backup (`snapshot`, `send`) or of a restore (`restore`, `assignment`, `apply`). Each may be repeated.

mod apply;
mod assignment;
pub(crate) mod restore;
pub(crate) mod send;
pub(crate) mod snapshot;

pub use snapshot::remove as remove_snapshot;

use crate::{
    AnyOrder, BackupError, Job, JobKind, Order, Repository, Spawn, dropped::Kept, limits, newest::NewestBackup,
};
use kula_clock::Clock;
use kula_operator::{Operator, TaskControl};
use kula_streaming::Throttle;
use kula_wire::verbs::{backup::BackupState, streaming::Foreground, tasks::TaskId};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The surroundings of a backup, or of the restore of a cluster.
struct Context {
    operator: Operator,
    job: Job,
    repository: Repository,
    pacer: Pacer,
}

/// The pauses of a job: those that an operator asks for, and those that spare the clients. Clones share their state.
#[derive(Clone)]
pub struct Pacer {
    pub control: TaskControl,
    clock: Arc<dyn Clock>,
    throttle: Arc<Mutex<Throttle>>,
}

/// Carries out an order. Returns the note for the task.
pub async fn run(
    parts: Spawn,
    kept: Kept,
    newest: NewestBackup,
    order: AnyOrder,
    pacer: Pacer,
) -> Result<String, BackupError> {
    let progress = pacer.control.progress.clone();
    let end = match order {
        AnyOrder::Whole(order) => run_whole(parts, &newest, order, pacer).await,
        AnyOrder::Assignment(assignment) => assignment::run(&parts, &kept, assignment, &pacer).await,
    };
    progress.wait_for(None);
    end
}

async fn run_whole(
    parts: Spawn,
    newest: &NewestBackup,
    Order { store, job }: Order,
    pacer: Pacer,
) -> Result<String, BackupError> {
    let Spawn { operator, roles, entropy, .. } = parts;
    let repository = Repository::of_job(store, pacer.control.clone(), entropy)?;
    let context = Context { operator, job, repository, pacer };
    match context.job.kind {
        JobKind::Backup => send::run(&context, newest).await,
        JobKind::Restore => restore::run(&context, &roles).await,
    }
}

/// This node's answer to the member that wants to start a job.
pub async fn state(operator: &Operator, running: Option<TaskId>) -> BackupState {
    let (guests, restore) = (snapshot::guests(operator.parts()), restore::load_state(&*operator.parts().disk));
    BackupState { running, guests, restore, is_new: restore::is_new(operator).await }
}

impl Pacer {
    pub fn new(clock: Arc<dyn Clock>) -> Pacer {
        Pacer { control: TaskControl::default(), clock, throttle: Arc::default() }
    }

    /// Adjusts the rate to the requests of all members in the last tick.
    pub fn adjust(&self, foreground: Foreground) {
        self.throttle().adjust(foreground);
    }

    /// Waits while the task is paused; fails once it is cancelled.
    async fn proceed(&self) -> Result<(), BackupError> {
        while !self.control.is_cancelled() {
            if !self.control.is_paused() {
                return Ok(());
            }
            tokio::time::sleep(limits::POLL).await;
        }
        Err(BackupError::Cancelled)
    }

    /// As `proceed`, and waits until the rate allows this many bytes.
    async fn admit(&self, bytes: u64) -> Result<(), BackupError> {
        loop {
            self.proceed().await?;
            let (now, is_yielding) = (self.clock.mono(), self.throttle().is_yielding());
            self.control.progress.wait_for(is_yielding.then_some("yields to the requests of clients"));
            let wait = self.throttle().opens_at().since(now);
            if wait.is_zero() {
                self.throttle().begun(now, bytes);
                return Ok(());
            }
            tokio::time::sleep(wait.min(limits::POLL)).await;
        }
    }

    /// A short pause before the next look at a condition, which the task shows as its cause.
    async fn wait_for(&self, cause: &str) -> Result<(), BackupError> {
        self.control.progress.wait_for(Some(cause));
        tokio::time::sleep(limits::POLL).await;
        self.control.progress.wait_for(None);
        self.proceed().await
    }

    fn throttle(&self) -> MutexGuard<'_, Throttle> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
