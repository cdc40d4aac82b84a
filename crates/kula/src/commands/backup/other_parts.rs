//! The newest time that the other parts of a divided archive have, which the follower of the first part looks up.

use kula_backup::{BackupError, Repository, Stored};
use kula_clock::stopwatch::now;
use kula_types::Timestamp;
use std::time::{Duration, Instant};

/// Pause between two looks, each of which lists a volume of each part.
const LOOKED_EVERY: Duration = Duration::from_secs(2);
/// Time for which a chain that follows a backup is taken to do so.
const BASE_TRUSTED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct OtherParts {
    looked: Option<Instant>,
    until: Option<Timestamp>,
    /// Chunks that follow a backup, each with the time of that check.
    based: Vec<(Stored, Instant)>,
}

impl OtherParts {
    /// None if a part has no restorable time, or the store does not answer.
    pub fn restorable_until(&mut self, repository: &Repository, own: Stored) -> Option<Timestamp> {
        if self.looked.is_none_or(|looked| looked.elapsed() >= LOOKED_EVERY) {
            (self.until, self.looked) = (self.look(repository, own).ok().flatten(), Some(now()));
        }
        self.until
    }

    fn look(&mut self, repository: &Repository, own: Stored) -> Result<Option<Timestamp>, BackupError> {
        self.based.retain(|(_, checked)| checked.elapsed() < BASE_TRUSTED_FOR);
        let Some(newest) = repository.newest_beside(own)? else { return Ok(None) };
        for chunk in &newest {
            if !self.based.iter().any(|(known, _)| chunk.is_of_chain_of(*known)) {
                if !repository.has_base(*chunk)? {
                    return Ok(None);
                }
                self.based.push((*chunk, now()));
            }
        }
        Ok(newest.iter().map(Stored::complete_until).min().flatten())
    }
}
