//! The times for which a follower waits: for a store that fails, and between its checks of one that works. Pure.

use kula_backup::BackupError;
use std::time::Duration;

/// Time for which a refusal may pass. An exit after it lets a supervisor start the follower with new keys.
const DENIED_FOR: Duration = Duration::from_secs(15 * 60);
/// Time for which a store may be absent, as while its folder is mounted anew.
const ABSENT_FOR: Duration = Duration::from_secs(60);
const CHECK_PAUSE_MIN: Duration = Duration::from_secs(1);
pub const CHECK_PAUSE_MAX: Duration = Duration::from_secs(60);

pub fn is_absence(error: &BackupError) -> bool {
    matches!(error, BackupError::Missing { .. } | BackupError::NotFound { .. })
}

/// The time for which a follower repeats a request that fails so. A store that has never taken a chunk from this process is
/// more likely set up wrongly, and the operator is still watching.
pub fn with(error: &BackupError, has_worked: bool) -> Duration {
    match error {
        BackupError::Silent { .. } | BackupError::Full { .. } => Duration::MAX,
        _ if !has_worked => Duration::ZERO,
        _ if is_absence(error) => ABSENT_FOR,
        _ => DENIED_FOR,
    }
}

/// The pause before the next check for something that has been awaited for this long. S3 charges for each list.
pub fn pause_after(waited: Duration) -> Duration {
    (waited / 4).clamp(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checks_for_a_first_backup_thin_out_to_one_a_minute() {
        let times = std::iter::successors(Some(Duration::ZERO), |waited| Some(*waited + pause_after(*waited)));
        let in_minute = |minute| times.clone().take(99).filter(|time| time.as_secs() / 60 == minute).count();
        assert_eq!([0, 1, 5, 60].map(in_minute), [17, 3, 1, 1]);
    }
}
