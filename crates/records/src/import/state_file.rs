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
    modified: Option<SystemTime>,
    observer: &'a dyn Observer,
    last: Mutex<Last>,
}

/// The last write.
#[derive(Default)]
struct Last {
    begun_at: i64,
    state: Option<State>,
    failed: bool,
}

impl<'a> StateFile<'a> {
    /// Nothing is saved for a source that cannot be read twice.
    pub fn new(source: &Source, subject: Subject, begun_at: i64, observer: &'a dyn Observer) -> Self {
        let (path, modified) = (source.state(), source.modified());
        StateFile { path, subject, modified, observer, last: Mutex::new(Last { begun_at, ..Last::default() }) }
    }

    /// Whether the import can be resumed from the saved state.
    pub fn works(&self) -> bool {
        self.path.is_some() && !self.last().failed
    }

    /// Saves the checkpoint. Returns whether it was new.
    pub fn keep(&self, checkpoint: &Checkpoint) -> bool {
        let mut last = self.last();
        let mut state = State::new(&self.subject, last.begun_at, checkpoint);
        state.modified = self.modified;
        self.save(&mut last, state)
    }

    /// Saves a later start, so that a resumed import stays above the records that are stored.
    pub fn raise(&self, begun_at: i64) {
        let mut last = self.last();
        last.begun_at = last.begun_at.max(begun_at);
        if let Some(mut state) = last.state.clone() {
            state.begun_at = last.begun_at;
            self.save(&mut last, state);
        }
    }

    fn save(&self, last: &mut Last, state: State) -> bool {
        let Some(path) = &self.path else { return false };
        if last.failed || state.records == 0 || last.state.as_ref() == Some(&state) {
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
