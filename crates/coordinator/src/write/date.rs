//! The bounds on a date that a client gives to its write.

use crate::error::CoordinatorError;
use kula_clock::limits::CLIENT_AHEAD_MAX;
use kula_fault::{Mutant, planted};
use kula_schema::Table;
use kula_types::{Seal, Timestamp};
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

/// The earliest date from `date` on that is above the truncates and the seals of these tables. For changes that must have their final date before
/// they are sent, as those of a logged batch do.
pub fn above_truncates<'a>(date: Timestamp, tables: impl IntoIterator<Item = &'a Table>) -> Timestamp {
    let too_old = tables.into_iter().filter_map(|table| too_old(table.truncated, table.seal));
    too_old.map(Timestamp::next).fold(date, Timestamp::max)
}

/// The latest date with which a write would be hidden by a truncate, or refused by a round.
pub(super) fn too_old(truncated: Option<Timestamp>, seal: Seal) -> Option<Timestamp> {
    truncated.max(seal.opened.map(|opened| opened.date))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{self, Coordinator, Double, WALL_START, answered, replied},
        machine::Effect,
        messages::{ClientDate, Write},
    };
    use kula_lattice::Mutation;
    use kula_replica::Op;
    use kula_types::Consistency;
    use std::sync::Arc;

    /// Ahead of the cluster's time, as after a write of a client whose clock is fast.
    const TRUNCATED: i64 = WALL_START + 500;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    /// The date with which a put reaches the owners. One double stands for all of them, and refuses no date.
    fn date_of_put(owners: &mut Double, truncated: Option<i64>, mut write: Write) -> i64 {
        let mut coordinator = Coordinator::new(1, 1, 0, fixture::ring(1, 3, 3, Default::default()));
        Arc::make_mut(&mut write.table).truncated = truncated.map(at);
        let (mut effects, mut date) = (coordinator.write(write).1, None);
        while let Some(effect) = effects.pop() {
            let Effect::Send { tag, fence, op, .. } = effect else { continue };
            if let Op::Apply { mutation, .. } = &op {
                date = Mutation::decode(mutation).unwrap().delta.date();
            }
            effects.extend(coordinator.step(replied(tag, answered(owners.serve(fence, &op)))));
        }
        date.unwrap().micros()
    }

    fn put(timestamp: Option<ClientDate>, consistency: Consistency) -> Write {
        Write { timestamp, consistency, ..fixture::put("lww", "k", "v") }
    }

    #[test]
    fn a_write_is_dated_above_a_truncate_at_every_level_unless_its_client_chose_the_date() {
        for level in [Consistency::One, Consistency::Quorum] {
            let date = |timestamp| date_of_put(&mut Double::default(), Some(TRUNCATED), put(timestamp, level));
            assert_eq!(date(None), TRUNCATED + 1);
            assert_eq!(date(Some(ClientDate::OfRequest(at(TRUNCATED)))), TRUNCATED + 1);
            assert_eq!(date(Some(ClientDate::OfRequest(at(TRUNCATED + 9)))), TRUNCATED + 9);
            assert_eq!(date(Some(ClientDate::Fixed(at(WALL_START)))), WALL_START);
        }
    }

    #[test]
    fn a_retry_of_a_write_from_before_a_truncate_stays_below_it() {
        let mut owners = Double::default();
        for truncated in [None, Some(TRUNCATED)] {
            let write = put(Some(ClientDate::OfRequest(at(WALL_START))), Consistency::Quorum);
            assert_eq!(date_of_put(&mut owners, truncated, write), WALL_START);
        }
    }
}
