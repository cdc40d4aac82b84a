//! The progress of a long command, shared between the shards that work and the task that shows it.

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// Bytes done and to be done. Clones share the numbers.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    done: AtomicU64,
    total: AtomicU64,
    waits_for: Mutex<Option<Arc<str>>>,
}

/// The numbers at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressReport {
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// The reason why the command cannot go on, such as a full disk.
    pub waits_for: Option<Arc<str>>,
}

impl Progress {
    /// Adds work that is to be done.
    pub fn expect(&self, bytes: u64) {
        self.shared.total.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds work that is done.
    pub fn advance(&self, bytes: u64) {
        self.shared.done.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn wait_for(&self, cause: Option<&str>) {
        *self.waits_for() = cause.map(Into::into);
    }

    pub fn report(&self) -> ProgressReport {
        let bytes_total = self.shared.total.load(Ordering::Relaxed);
        // The two numbers are not read at once, and a reader must not see more done than there is.
        let bytes_done = self.shared.done.load(Ordering::Relaxed).min(bytes_total);
        ProgressReport { bytes_done, bytes_total, waits_for: self.waits_for().clone() }
    }

    fn waits_for(&self) -> MutexGuard<'_, Option<Arc<str>>> {
        self.shared.waits_for.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
