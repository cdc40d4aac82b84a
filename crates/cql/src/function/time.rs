//! Functions of points in time. All are UTC.

use super::{Argument, Function};
use crate::{
    moment::{ticks_of, timeuuid},
    refusal::Reason,
};
use kula_values::{Duration, Native, Type};
use time::{Date, Month, util::days_in_month};

const DAY_MS: i64 = 86_400_000;
/// The stored number of 1970-01-01.
const EPOCH_DAY: i64 = 1 << 31;
const TICKS_OF_MS: i128 = 10_000;

const OUT_OF_RANGE: Reason = Reason::Arithmetic { operation: "a point in time", problem: "the result is out of range" };

/// Milliseconds since 1970. None if the value is no point in time.
fn epoch_millis(argument: &Argument) -> Option<i64> {
    let value = &argument.value[..];
    match argument.ty.thawed() {
        Type::Native(Native::Timestamp) => Some(i64::from_be_bytes(value.try_into().ok()?)),
        Type::Native(Native::Date) => {
            Some((i64::from(u32::from_be_bytes(value.try_into().ok()?)) - EPOCH_DAY) * DAY_MS)
        }
        Type::Native(Native::Timeuuid) => i64::try_from(ticks_of(value.try_into().ok()?).div_euclid(TICKS_OF_MS)).ok(),
        _ => None,
    }
}

/// The value of a type of time, or the milliseconds themselves as a `bigint`.
pub(super) fn from_millis(millis: i64, ty: &Type) -> Result<Option<Vec<u8>>, Reason> {
    Ok(match ty.thawed() {
        Type::Native(Native::Timestamp | Native::Bigint) => Some(millis.to_be_bytes().to_vec()),
        Type::Native(Native::Date) => {
            let day = u32::try_from(millis.div_euclid(DAY_MS) + EPOCH_DAY).map_err(|_| OUT_OF_RANGE)?;
            Some(day.to_be_bytes().to_vec())
        }
        Type::Native(Native::Time) => Some((millis.rem_euclid(DAY_MS) * 1_000_000).to_be_bytes().to_vec()),
        _ => None,
    })
}

pub(super) fn convert(argument: &Argument, to: &Type) -> Result<Option<Vec<u8>>, Reason> {
    epoch_millis(argument).map_or(Ok(None), |millis| from_millis(millis, to))
}

/// The least or the greatest UUID of a millisecond, in the order of Cassandra, which compares the last 8 bytes as signed.
pub(super) fn bound(function: Function, timestamp: &Argument) -> Option<Vec<u8>> {
    let ticks = i128::from(epoch_millis(timestamp)?) * TICKS_OF_MS;
    let uuid = match function {
        Function::MaxTimeuuid => timeuuid(ticks + TICKS_OF_MS - 1, [0x7F; 8]),
        _ => timeuuid(ticks, [0x80; 8]),
    };
    Some(uuid.as_bytes().to_vec())
}

/// A date or timestamp plus a duration, or minus it. Months are added first: a day that the month does not have becomes
/// its last one.
pub(super) fn shift(start: &Argument, duration: &Argument, is_back: bool) -> Result<Option<Vec<u8>>, Reason> {
    let error = |error| Reason::Value { name: "a duration".into(), error };
    let Duration { months, days, nanos } = Duration::from_bytes(&duration.value).map_err(error)?;
    if nanos != 0 && matches!(start.ty, Type::Native(Native::Date)) {
        return Err(Reason::Undefined {
            operation: "a date and a duration",
            problem: "the duration must have only months and days",
        });
    }
    let Some(millis) = epoch_millis(start) else { return Ok(None) };
    let sign = if is_back { -1 } else { 1 };
    let day = add_months(millis.div_euclid(DAY_MS), i64::from(months) * sign).ok_or(OUT_OF_RANGE)?;
    let sum = (day + i64::from(days) * sign)
        .checked_mul(DAY_MS)
        .and_then(|sum| sum.checked_add(millis.rem_euclid(DAY_MS))?.checked_add(nanos / 1_000_000 * sign));
    from_millis(sum.ok_or(OUT_OF_RANGE)?, start.ty)
}

/// The latest time that is a whole number of durations after `start`, or after 1970, and not after `time`.
pub(super) fn floor(
    time: &Argument,
    duration: &Argument,
    start: Option<&Argument>,
    to: &Type,
) -> Result<Option<Vec<u8>>, Reason> {
    let refused = |rule| Err(Reason::rule("floor(..)", rule));
    let error = |error| Reason::Value { name: "a duration".into(), error };
    let Duration { months, days, nanos } = Duration::from_bytes(&duration.value).map_err(error)?;
    match to {
        _ if months < 0 || days < 0 || nanos < 0 => return refused("takes no negative duration"),
        Type::Native(Native::Time) if months > 0 || days > 0 || nanos > DAY_MS * 1_000_000 => {
            return refused("of a time of day takes a duration of less than a day");
        }
        Type::Native(Native::Time) => {
            let of_day = time.value[..].try_into().ok().map(i64::from_be_bytes);
            return Ok(of_day.map(|time| (time - time.checked_rem(nanos).unwrap_or(0)).to_be_bytes().into()));
        }
        Type::Native(Native::Date) if nanos != 0 => return refused("of a date takes whole days"),
        _ if nanos % 1_000_000 != 0 => return refused("takes whole milliseconds"),
        _ => {}
    }
    let (Some(time), Some(start)) = (epoch_millis(time), start.map_or(Some(0), epoch_millis)) else { return Ok(None) };
    if start > time {
        return refused("takes no time before its start, which by default is 1970");
    }
    let step = i64::from(days) * DAY_MS + nanos / 1_000_000;
    let floor = match months {
        0 => time.checked_sub(start).map(|span| time - span.checked_rem(step).unwrap_or(0)),
        _ => floor_by_months(time, start, months.into(), step),
    };
    from_millis(floor.ok_or(OUT_OF_RANGE)?, to)
}

/// Cassandra counts the months of the calendar, so a step of whole months may end after `time` in the same month.
fn floor_by_months(time: i64, start: i64, months: i64, step: i64) -> Option<i64> {
    let month_of = |millis: i64| date_of(millis.div_euclid(DAY_MS)).map(month_number);
    let mut count = (month_of(time)? - month_of(start)?) / months;
    let mut day = add_months(start.div_euclid(DAY_MS), count * months)?;
    loop {
        let floor = (day * DAY_MS + start.rem_euclid(DAY_MS)).saturating_add(count.saturating_mul(step));
        if step == 0 || floor <= time {
            return Some(floor.max(start));
        }
        (count, day) = (count - 1, add_months(day, -months)?);
    }
}

const EPOCH_JULIAN_DAY: i64 = 2_440_588;
const CYCLE_DAYS: i64 = 146_097;
const CYCLE_MONTHS: i64 = 4_800;

fn date_of(day: i64) -> Option<Date> {
    Date::from_julian_day(i32::try_from(day.checked_add(EPOCH_JULIAN_DAY)?).ok()?).ok()
}

fn month_number(date: Date) -> i64 {
    i64::from(date.year()) * 12 + i64::from(u8::from(date.month())) - 1
}

/// Days count from 1970.
fn add_months(day: i64, months: i64) -> Option<i64> {
    if months == 0 {
        return Some(day);
    }
    // The calendar repeats after 400 years, so the library needs only the days of two such cycles.
    let (cycles, date) =
        (day.div_euclid(CYCLE_DAYS) + months.div_euclid(CYCLE_MONTHS), date_of(day.rem_euclid(CYCLE_DAYS))?);
    let month = month_number(date) + months.rem_euclid(CYCLE_MONTHS);
    let year = i32::try_from(month.div_euclid(12)).ok()?;
    let month = Month::try_from(u8::try_from(month.rem_euclid(12) + 1).ok()?).ok()?;
    let date = Date::from_calendar_date(year, month, date.day().min(days_in_month(month, year))).ok()?;
    Some(i64::from(date.to_julian_day()) - EPOCH_JULIAN_DAY + cycles * CYCLE_DAYS)
}
