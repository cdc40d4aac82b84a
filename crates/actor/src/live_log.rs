//! `LiveLog`: the part of a node's log that operators reach at run time: levels by actor, and the latest lines.

use crate::{backlog::Backlog, limits};
use slog::Level;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;

/// Path of the root supervisor. Every actor is below it, although no path begins with it.
const ROOT: &str = "node";

/// Shared by the log's drain and the front end.
#[derive(Debug)]
pub struct LiveLog {
    configured: Level,
    /// The level of actors without an override, as `Level::as_usize` has it.
    base: AtomicUsize,
    /// False while `overrides` is empty, so that the usual line needs no lock.
    has_overrides: AtomicBool,
    overrides: Mutex<BTreeMap<String, LevelOverride>>,
    lines: Mutex<Backlog<Arc<str>>>,
}

/// A level that holds for an actor and those below it, for a time.
#[derive(Clone, Copy, Debug)]
pub struct LevelOverride {
    pub level: Level,
    pub until: Instant,
}

/// The refusal of an override. No level was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    #[error("a level holds for more than 0 s and at most {} h", limits::LEVEL_SPAN_MAX.as_secs() / 3_600)]
    Span,
    #[error("{} actors have a level of their own already", limits::LEVEL_OVERRIDES_MAX)]
    TooMany,
}

impl LiveLog {
    /// `configured` is the level of actors without an override.
    pub fn new(configured: Level) -> Self {
        let lines = Mutex::new(Backlog::new(limits::LOG_LINES_KEPT));
        let base = AtomicUsize::new(configured.as_usize());
        LiveLog { configured, base, has_overrides: AtomicBool::new(false), overrides: Mutex::default(), lines }
    }

    /// The level with which the node was started. The audit keeps it, whatever an operator sets later.
    pub const fn configured(&self) -> Level {
        self.configured
    }

    /// The level of actors without an override.
    pub fn base(&self) -> Level {
        Level::from_usize(self.base.load(Relaxed)).unwrap_or(self.configured)
    }

    /// Replaces `base`, and ends the override of the whole node, which would hide the new level.
    pub fn set_base(&self, level: Level) {
        self.base.store(level.as_usize(), Relaxed);
        self.reset_level(ROOT);
    }

    /// The level of an actor: that of its nearest ancestor with an override. `path` is called only if overrides exist.
    pub fn level<P: AsRef<str>>(&self, path: impl FnOnce() -> P) -> Level {
        if !self.has_overrides.load(Relaxed) {
            return self.base();
        }
        let path = path();
        let ancestors = std::iter::successors(Some(path.as_ref()), |path| Some(path.rsplit_once('/')?.0));
        let overrides = self.unexpired();
        ancestors.chain([ROOT]).find_map(|path| overrides.get(path)).map_or(self.base(), |found| found.level)
    }

    /// Sets the level of the actor at `path` and of those below it for `span`, in place of its earlier override.
    pub fn set_level(&self, path: &str, level: Level, span: Duration) -> Result<(), LevelError> {
        if span.is_zero() || span > limits::LEVEL_SPAN_MAX {
            return Err(LevelError::Span);
        }
        let mut overrides = self.unexpired();
        if overrides.len() >= limits::LEVEL_OVERRIDES_MAX && !overrides.contains_key(path) {
            return Err(LevelError::TooMany);
        }
        overrides.insert(path.to_owned(), LevelOverride { level, until: Instant::now() + span });
        self.has_overrides.store(true, Relaxed);
        Ok(())
    }

    /// Ends the override of exactly this path, if there is one.
    pub fn reset_level(&self, path: &str) {
        self.unexpired().remove(path);
    }

    /// The overrides in force, by path.
    pub fn overrides(&self) -> BTreeMap<String, LevelOverride> {
        self.unexpired().clone()
    }

    /// The last `limits::LOG_LINES_KEPT` lines, each a JSON object without a line break. The holder must not log.
    pub fn lines(&self) -> MutexGuard<'_, Backlog<Arc<str>>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unexpired(&self) -> MutexGuard<'_, BTreeMap<String, LevelOverride>> {
        let mut overrides = self.overrides.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        overrides.retain(|_, set| now < set.until);
        self.has_overrides.store(!overrides.is_empty(), Relaxed);
        overrides
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Level::{Debug, Error, Info, Warning};

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn the_nearest_override_holds_until_its_time_is_over() {
        let log = LiveLog::new(Info);
        let levels = || ["storage", "storage/shard/1", "storage/shard/10", "ring"].map(|path| log.level(|| path));
        log.set_level("storage", Debug, 2 * MINUTE).unwrap();
        log.set_level("storage/shard/1", Error, MINUTE).unwrap();
        assert_eq!(levels(), [Debug, Error, Debug, Info]);
        tokio::time::advance(MINUTE).await;
        log.set_level("node", Warning, 9 * MINUTE).unwrap();
        assert_eq!(levels(), [Debug, Debug, Debug, Warning]);
        tokio::time::advance(MINUTE).await;
        log.reset_level("node");
        assert_eq!(levels(), [Info; 4]);
        assert_eq!(log.level(|| -> &str { panic!("no path is needed without overrides") }), Info);
    }

    #[test]
    fn overrides_are_bounded_in_number_and_time() {
        let log = LiveLog::new(Info);
        assert_eq!(log.set_level("a", Debug, Duration::MAX), Err(LevelError::Span));
        (0..limits::LEVEL_OVERRIDES_MAX).for_each(|path| log.set_level(&path.to_string(), Debug, MINUTE).unwrap());
        assert_eq!(log.set_level("a", Debug, MINUTE), Err(LevelError::TooMany));
        assert_eq!(log.set_level("0", Error, MINUTE), Ok(()));
    }
}
