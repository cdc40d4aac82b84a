//! The pauses of a job: those that an operator asks for, and those that spare the clients.

use crate::{BackupError, limits};
use kula_clock::Clock;
use kula_operator::TaskControl;
use kula_streaming::Throttle;
use kula_wire::verbs::streaming::Foreground;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::sleep,
};

/// Clones share their state. The waits block.
#[derive(Clone)]
pub struct Pacer {
    pub control: TaskControl,
    clock: Arc<dyn Clock>,
    throttle: Arc<Mutex<Throttle>>,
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
            let (now, is_yielding) = (self.clock.mono(), self.throttle().is_yielding());
            self.control.progress.wait_for(is_yielding.then_some("yields to the requests of clients"));
            let wait = self.throttle().opens_at().since(now);
            if wait.is_zero() {
                self.throttle().begun(now, bytes);
                return Ok(());
            }
            sleep(wait.min(limits::POLL));
        }
    }

    /// A short pause before the next look at a condition, which the task shows as its cause.
    pub fn wait_for(&self, cause: &str) -> Result<(), BackupError> {
        self.control.progress.wait_for(Some(cause));
        sleep(limits::POLL);
        self.control.progress.wait_for(None);
        self.proceed()
    }

    fn throttle(&self) -> MutexGuard<'_, Throttle> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
