//! The newest restorable time, which a follower tells the cluster for its metrics.
//!
//! The follower of the first part reports for a whole divided archive, so the time stops if any follower does.

use kula_backup::{ArchivePart, BackupError, Repository, Stored};
use kula_clock::stopwatch::now;
use kula_types::Timestamp;
use serde::Serialize;
use std::time::{Duration, Instant};

/// Bounds of the pause between two checks of the other parts. A check lists one volume of each part, so the pause grows.
const LOOK_PAUSE_MIN: Duration = Duration::from_secs(2);
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Time for which a finding about the backups is trusted.
const BASE_TRUSTED_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Restorable {
    time: Timestamp,
    /// Whether a keyspace in use lacks that time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    partial: bool,
}

/// The cached results of reading the store, each with the time of the read.
#[derive(Default)]
pub struct NewestTime {
    /// The newest chunks of the other parts, if each follows a backup.
    others: Option<(Option<Vec<Stored>>, Instant)>,
    first_look: Option<Instant>,
    /// Chunks that follow a backup.
    based: Vec<(Stored, Instant)>,
    latest_base: Option<(Option<Timestamp>, Instant)>,
}

impl NewestTime {
    /// The time to report; None if another part's follower reports it, or if a part has no restorable time. The chunk
    /// `own` must follow a backup.
    pub fn find(&mut self, repository: &Repository, part: ArchivePart, own: Stored) -> Option<Restorable> {
        let mut chunks = (part == part.first()).then(|| vec![own])?;
        if !part.is_whole() {
            let pause = (self.first_look.get_or_insert_with(now).elapsed() / 32).clamp(LOOK_PAUSE_MIN, LOOK_PAUSE_MAX);
            if self.others.as_ref().is_none_or(|(_, looked)| looked.elapsed() >= pause) {
                self.others = Some((self.look_beside(repository, own).ok().flatten(), now()));
            }
            chunks.extend(self.others.as_ref()?.0.as_ref()?);
        }
        self.latest_base.take_if(|(_, checked)| checked.elapsed() >= BASE_TRUSTED_FOR);
        let partial = chunks.iter().filter_map(Stored::short_until).max().is_some_and(|short_until| {
            let (began, _) =
                self.latest_base.get_or_insert_with(|| (repository.latest_base(own).ok().flatten(), now()));
            *began <= Some(short_until)
        });
        Some(Restorable { time: chunks.iter().map(Stored::complete_until).min()??, partial })
    }

    fn look_beside(&mut self, repository: &Repository, own: Stored) -> Result<Option<Vec<Stored>>, BackupError> {
        self.based.retain(|(_, checked)| checked.elapsed() < BASE_TRUSTED_FOR);
        let newest = repository.newest_beside(own)?;
        for chunk in newest.iter().flatten() {
            if !self.based.iter().any(|(known, _)| chunk.is_of_chain_of(*known)) {
                if !repository.has_base(*chunk)? {
                    return Ok(None);
                }
                self.based.push((*chunk, now()));
            }
        }
        Ok(newest)
    }
}
