//! Saves the state of an import beside its file, as long as that file can be written.

use super::{
    Source,
    state::{self, State, Subject},
    window::Checkpoint,
};
use crate::{Notice, Observer};
use std::{
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

pub struct StateFile<'a> {
    path: Option<PathBuf>,
    subject: Subject,
    begun_at: i64,
    modified: Option<SystemTime>,
    observer: &'a dyn Observer,
    last: Mutex<Last>,
}

/// The last write.
#[derive(Default)]
struct Last {
    state: Option<State>,
    failed: bool,
}

impl<'a> StateFile<'a> {
    /// Nothing is saved for a source that cannot be read twice.
    pub fn new(source: &Source, subject: Subject, begun_at: i64, observer: &'a dyn Observer) -> Self {
        let (path, modified) = (source.state(), source.modified());
        StateFile { path, subject, begun_at, modified, observer, last: Mutex::new(Last::default()) }
    }

    /// Whether the import can be resumed from the saved state.
    pub fn works(&self) -> bool {
        self.path.is_some() && !self.last().failed
    }

    /// Saves the checkpoint. Returns whether it was new.
    pub fn keep(&self, checkpoint: &Checkpoint) -> bool {
        let Some(path) = &self.path else { return false };
        let mut last = self.last();
        let mut state = State::new(&self.subject, self.begun_at, checkpoint);
        state.modified = self.modified;
        if last.failed || checkpoint.digest.records == 0 || last.state.as_ref() == Some(&state) {
            return false;
        }
        match state::save(path, &state) {
            Ok(()) => last.state = Some(state),
            Err(error) => {
                last.failed = true;
                self.observer.notice(Notice::NotResumable { state: path, error: &error });
            }
        }
        true
    }

    /// Deletes the state, because the import is complete.
    pub fn forget(&self) {
        let Some(path) = &self.path else { return };
        if let Err(error) = state::forget(path) {
            self.observer.notice(Notice::StateRemains { state: path, error: &error });
        }
    }

    fn last(&self) -> MutexGuard<'_, Last> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
