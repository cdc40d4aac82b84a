//! The pauses of a job: those that an operator asks for, and those that spare the clients.

use crate::{BackupError, limits};
use kula_clock::Clock;
use kula_operator::TaskControl;
use kula_resources::{Work, courtesy};
use std::{sync::Arc, thread::sleep};

/// Clones share their state. The waits block.
#[derive(Clone)]
pub struct Pacer {
    pub control: TaskControl,
    clock: Arc<dyn Clock>,
    of_node: kula_resources::Pacer,
}

impl Pacer {
    pub fn new(clock: Arc<dyn Clock>, of_node: kula_resources::Pacer) -> Pacer {
        Pacer { control: TaskControl::default(), clock, of_node }
    }

    /// Waits while the task is paused; fails once it is cancelled.
    pub fn proceed(&self) -> Result<(), BackupError> {
        while !self.control.is_cancelled() {
            if !self.control.is_paused() {
                return Ok(());
            }
            sleep(limits::POLL);
        }
        Err(BackupError::Cancelled)
    }

    /// As `proceed`, and waits until the rate allows this many bytes.
    pub fn admit(&self, bytes: u64) -> Result<(), BackupError> {
        loop {
            self.proceed()?;
            self.control.progress.wait_for(self.of_node.is_yielding().then_some("yields to the requests of clients"));
            let Err(wait) = self.of_node.admit(Work::Backup, self.clock.mono(), bytes) else { return Ok(()) };
            sleep(wait.min(limits::POLL));
        }
    }

    /// Lets this thread and its calls sleep between their steps while the rate is low. An object is hashed, encrypted and
    /// written only once it is full, which would be a burst at any rate.
    pub(super) fn rest(&self) -> courtesy::Resting {
        let pacer = self.of_node.clone();
        courtesy::rest_while(move || pacer.rate(Work::Backup).is_some_and(|rate| rate < limits::RESTS_BELOW_RATE))
    }

    /// A short pause before the next look at a condition, which the task shows as its cause.
    pub fn wait_for(&self, cause: &str) -> Result<(), BackupError> {
        self.control.progress.wait_for(Some(cause));
        sleep(limits::POLL);
        self.control.progress.wait_for(None);
        self.proceed()
    }
}
