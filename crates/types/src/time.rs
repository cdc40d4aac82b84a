//! Two kinds of time: the timestamps of writes, and the monotonic time of deadlines.

use crate::span::signed_micros;
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// Microseconds since the Unix epoch: the cluster's time according to the coordinator, or a client's own timestamp.
/// `i64::MIN` is not valid: it stands for "before everything".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "i64", into = "i64")]
pub struct Timestamp(i64);

/// An invalid timestamp. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("i64::MIN is not a timestamp")]
pub struct TimestampError;

/// A client's timestamp seems to be in another unit than microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{given} is a date of this century in {unit}; in microseconds it is {micros}")]
pub struct UnitError {
    pub given: i64,
    pub unit: &'static str,
    /// The time in microseconds.
    pub micros: i64,
}

/// 1 January 2000 and 2100 in seconds since the Unix epoch.
const CENTURY: std::ops::Range<i64> = 946_684_800..4_102_444_800;

/// The last microsecond of the year 9999: RFC 3339 has four digits for a year.
const RFC3339_MICROS_MAX: u64 = 253_402_300_799_999_999;

impl Timestamp {
    pub const MIN: Timestamp = Timestamp(i64::MIN + 1);
    pub const MAX: Timestamp = Timestamp(i64::MAX);

    pub const fn from_micros(micros: i64) -> Result<Self, TimestampError> {
        if micros == i64::MIN { Err(TimestampError) } else { Ok(Timestamp(micros)) }
    }

    pub const fn micros(self) -> i64 {
        self.0
    }

    /// Refuses a client's timestamp in another unit. Read as microseconds, seconds and milliseconds of this century
    /// would be in 1970 and lose to every write, and nanoseconds would be far in the future.
    pub fn check_unit(self) -> Result<(), UnitError> {
        let given = self.0;
        let (unit, micros) = if CENTURY.contains(&given) {
            ("seconds", given * 1_000_000)
        } else if CENTURY.contains(&(given / 1_000)) {
            ("milliseconds", given * 1_000)
        } else if CENTURY.contains(&(given / 1_000_000_000)) {
            ("nanoseconds", given / 1_000)
        } else {
            return Ok(());
        };
        Err(UnitError { given, unit, micros })
    }

    /// The next later timestamp; stays at `MAX`.
    #[must_use]
    pub const fn next(self) -> Self {
        Timestamp(self.0.saturating_add(1))
    }

    /// Formats the time by RFC 3339, with microseconds. Times before 1970 and after 9999 are replaced by the nearest
    /// one that can be formatted.
    pub fn to_rfc3339(self) -> String {
        let micros = u64::try_from(self.0).unwrap_or(0).min(RFC3339_MICROS_MAX);
        humantime::format_rfc3339_micros(std::time::UNIX_EPOCH + Duration::from_micros(micros)).to_string()
    }

    #[must_use]
    pub fn saturating_add(self, span: Duration) -> Self {
        let micros = signed_micros(span);
        Timestamp(self.0.saturating_add(micros))
    }

    #[must_use]
    pub fn saturating_sub(self, span: Duration) -> Self {
        let micros = signed_micros(span);
        Timestamp(self.0.saturating_sub(micros)).max(Timestamp::MIN)
    }
}

impl TryFrom<i64> for Timestamp {
    type Error = TimestampError;

    fn try_from(micros: i64) -> Result<Self, TimestampError> {
        Timestamp::from_micros(micros)
    }
}

impl From<Timestamp> for i64 {
    fn from(timestamp: Timestamp) -> i64 {
        timestamp.0
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A reading of this process's monotonic clock: the span since its own start. Never sent, never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Mono(pub Duration);

impl Mono {
    pub const fn from_millis(millis: u64) -> Self {
        Mono(Duration::from_millis(millis))
    }

    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        Mono(self.0.saturating_add(span))
    }

    /// The span since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Mono) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The wait until the next multiple of `period` that is over half a period away. Periodic timers that wait so fire together, and
    /// an idle node wakes once for all of them.
    pub fn until_tick(self, period: Duration) -> Duration {
        let past = Duration::from_nanos_u128(self.0.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0));
        if past < period / 2 { period - past } else { 2 * period - past }
    }
}

impl fmt::Debug for Mono {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_that_began_apart_tick_together_and_never_twice_in_a_row() {
        let next = |now| Mono::from_millis(now).after(Mono::from_millis(now).until_tick(Duration::from_millis(250)));
        assert_eq!([0, 1, 124, 125, 249, 251].map(next), [250, 250, 250, 500, 500, 500].map(Mono::from_millis));
    }

    #[test]
    fn any_timestamp_has_a_date() {
        let date = |micros| Timestamp::from_micros(micros).unwrap().to_rfc3339();
        assert_eq!(Timestamp::MIN.to_rfc3339(), "1970-01-01T00:00:00.000000Z");
        assert_eq!(Timestamp::MAX.to_rfc3339(), "9999-12-31T23:59:59.999999Z");
        assert_eq!(date(1), "1970-01-01T00:00:00.000001Z");
    }

    fn refused(micros: i64) -> Option<(&'static str, i64)> {
        Timestamp(micros).check_unit().err().map(|error| (error.unit, error.micros))
    }

    #[test]
    fn a_date_of_this_century_in_another_unit_is_refused_with_the_right_number() {
        // 17 December 2026 in each unit.
        assert_eq!(refused(1_797_500_000), Some(("seconds", 1_797_500_000_000_000)));
        assert_eq!(refused(1_797_500_000_123), Some(("milliseconds", 1_797_500_000_123_000)));
        assert_eq!(refused(1_797_500_000_123_456), None);
        assert_eq!(refused(1_797_500_000_123_456_789), Some(("nanoseconds", 1_797_500_000_123_456)));
        for (first, last) in [(946_684_800, 4_102_444_799), (946_684_800_000, 4_102_444_799_999)] {
            assert!(refused(first).is_some() && refused(last).is_some());
            assert!(refused(first - 1).is_none() && refused(last + 1).is_none());
        }
    }

    #[test]
    fn any_other_date_is_the_clients_wish() {
        // 1970, 1969, 1987, and far from both ends.
        for micros in [0, 1, 5, 86_400_000_000, -5, 536_457_600_000_000, i64::MIN + 1, i64::MAX] {
            assert_eq!(refused(micros), None, "{micros}");
        }
    }
}
