//! The open feeds of this node, for the status. A feed owns its report, so one that is dropped leaves the list.

use kula_operator::FeedReport;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

#[derive(Clone, Default)]
pub(crate) struct Roster(Arc<Mutex<Vec<Weak<Mutex<FeedReport>>>>>);

pub(crate) struct Entry(Arc<Mutex<FeedReport>>);

impl Roster {
    pub fn enter(&self, report: FeedReport) -> Entry {
        let (report, mut all) = (Arc::new(Mutex::new(report)), locked(&self.0));
        all.retain(|report| report.strong_count() > 0);
        all.push(Arc::downgrade(&report));
        Entry(report)
    }

    pub fn reports(&self) -> Vec<FeedReport> {
        locked(&self.0).iter().filter_map(Weak::upgrade).map(|report| locked(&report).clone()).collect()
    }
}

impl Entry {
    pub fn change(&self, change: impl FnOnce(&mut FeedReport)) {
        change(&mut locked(&self.0));
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
