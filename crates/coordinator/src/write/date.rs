//! The bound on a date that a client gives to its write.

use crate::error::CoordinatorError;
use kula_clock::limits::CLIENT_AHEAD_MAX;
use kula_fault::{Mutant, planted};
use kula_types::Timestamp;
use std::time::Duration;

/// Refuses a client's date too far in the future, because it would win over all other writes until then. `now` is the
/// cluster's time.
pub(super) fn check_date(given: Timestamp, now: Timestamp) -> Result<Timestamp, CoordinatorError> {
    if planted(Mutant::FarFutureTaken) {
        return Ok(given);
    }
    let by = Duration::from_micros(given.micros().saturating_sub(now.micros()).max(0).unsigned_abs());
    if by > CLIENT_AHEAD_MAX {
        return Err(CoordinatorError::ClockAhead { by });
    }
    Ok(given)
}
