//! Dates, times of day and timestamps as text. Timestamps without a zone are UTC.
//!
//! Text has years of four digits. A date or timestamp outside of them is written as the number that it is stored as,
//! which is read too.

use time::{Date, Month, Time};

/// The stored number of 1970-01-01.
const EPOCH_DAY: i64 = 1 << 31;
const EPOCH_JULIAN_DAY: i64 = 2_440_588;
const DAY_MS: i64 = 86_400_000;

/// `2024-02-29`, from the number of days that is stored.
pub(crate) fn date_text(stored: u32) -> String {
    day_text(i64::from(stored) - EPOCH_DAY).unwrap_or_else(|| stored.to_string())
}

/// The number of days to store.
pub(crate) fn parse_date(text: &str) -> Option<u32> {
    match text.parse::<u32>() {
        Ok(stored) => Some(stored),
        Err(_) => u32::try_from(parse_day(text)? + EPOCH_DAY).ok(),
    }
}

/// `13:30:54.234000000`, from nanoseconds since midnight.
pub(crate) fn time_text(nanos: i64) -> String {
    let seconds = nanos / 1_000_000_000;
    format!("{:02}:{:02}:{:02}.{:09}", seconds / 3_600, seconds / 60 % 60, seconds % 60, nanos % 1_000_000_000)
}

/// Nanoseconds since midnight, from `13:30`, `13:30:54` or `13:30:54.234`.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    let (clock, fraction) = text.split_once('.').map_or((text, None), |(clock, fraction)| (clock, Some(fraction)));
    if clock.split_once(':').is_some_and(|(_, minutes)| minutes.len() == 1) {
        return None;
    }
    let mut numbers = clock.split(':').map(|number| (number.len() <= 2).then(|| digits(number))?);
    let (hour, minute, second) = (numbers.next()??, numbers.next()??, numbers.next());
    let is_formed = numbers.next().is_none() && (fraction.is_none() || second.is_some());
    let second = second.unwrap_or(Some(0))?;
    let nanos = match fraction {
        None => 0,
        Some(fraction) if (1..=9).contains(&fraction.len()) => digits(&format!("{fraction:0<9}"))?,
        Some(_) => return None,
    };
    let [hour, minute, second] = [hour, minute, second].map(u8::try_from);
    let time = Time::from_hms_nano(hour.ok()?, minute.ok()?, second.ok()?, nanos).ok()?;
    is_formed.then(|| i64::try_from(time.duration_since(Time::MIDNIGHT).whole_nanoseconds()).ok())?
}

/// `2024-02-29T13:30:54.234Z`, from milliseconds since 1970.
pub(crate) fn timestamp_text(millis: i64) -> String {
    let clock = time_text(millis.rem_euclid(DAY_MS) * 1_000_000);
    match day_text(millis.div_euclid(DAY_MS)) {
        Some(day) => format!("{day}T{}Z", &clock[.."00:00:00.000".len()]),
        None => millis.to_string(),
    }
}

/// Milliseconds since 1970: from their number, or from a date, then `T` or a blank and a time, then a zone such as `Z`,
/// `+01`, `+0100`, `+01:00`, `CET` or `Europe/Berlin`; time and zone may be missing.
pub(crate) fn parse_timestamp(text: &str) -> Option<i64> {
    if let Ok(millis) = text.parse::<i64>() {
        return Some(millis);
    }
    let (day, rest) = match with_two_digits(text) {
        Some(padded) => return parse_timestamp(&padded),
        None => text.split_at_checked("2024-02-29".len())?,
    };
    let (clock, zone) = match rest.rsplit_once(' ') {
        Some((clock, name)) if name.starts_with(char::is_alphabetic) => (clock, name),
        _ => rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len())),
    };
    let nanos = match clock.trim_end().strip_prefix(['T', 't', ' ']) {
        Some(clock) => parse_time(clock)?,
        None if clock.is_empty() || (clock == " " && !zone.is_empty()) => 0,
        None => return None,
    };
    let local = parse_day(day)? * DAY_MS + nanos / 1_000_000;
    let offset = ["GMT", "UTC"].iter().find_map(|name| zone.strip_prefix(name)).filter(|offset| offset.contains(':'));
    match zone_minutes(offset.unwrap_or(zone)) {
        Some(minutes) => Some(local - minutes * 60_000),
        None => crate::zone::to_utc(local, zone),
    }
}

/// `2024-01-05 03:04:5` for `2024-1-5 3:4:5`. None if month, day and minute have two digits, or the text has no time of day.
fn with_two_digits(text: &str) -> Option<String> {
    let (day, rest) = text.split_once([' ', 'T', 't'])?;
    let (hour, rest) = rest.split_once(':')?;
    let (minute, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    let ((year, day), is_one_digit) = (day.split_once('-')?, |text: &str| text.len() == 1 && digits(text).is_some());
    let (month, day) = day.split_once('-')?;
    let is_short = digits(hour).is_some() && [month, day, minute].into_iter().any(is_one_digit);
    let is_whole = ![month, day, minute].contains(&"");
    (is_short && is_whole).then(|| format!("{year}-{month:0>2}-{day:0>2} {hour}:{minute:0>2}{rest}"))
}

/// Minutes ahead of UTC.
fn zone_minutes(zone: &str) -> Option<i64> {
    if matches!(zone, "" | "Z" | "z") {
        return Some(0);
    }
    let (sign, zone) = zone.split_at_checked(1).filter(|(sign, _)| matches!(*sign, "+" | "-"))?;
    let (hours, minutes) = match zone.len() {
        2 => (zone, "00"),
        4 => zone.split_at_checked(2)?,
        5 => zone.split_once(':').filter(|(hours, _)| hours.len() == 2)?,
        _ => return None,
    };
    let (hours, minutes) = (i64::from(digits(hours)?), i64::from(digits(minutes)?));
    let is_formed = hours <= 18 && minutes < 60;
    is_formed.then_some((hours * 60 + minutes) * if sign == "-" { -1 } else { 1 })
}

/// `2024-02-29`, from days since 1970; None if the year does not have four digits.
fn day_text(days: i64) -> Option<String> {
    let julian = i32::try_from(days + EPOCH_JULIAN_DAY).ok()?;
    let (year, month, day) = Date::from_julian_day(julian).ok()?.to_calendar_date();
    (0..=9999).contains(&year).then(|| format!("{year:04}-{:02}-{day:02}", u8::from(month)))
}

/// Days since 1970, from `2024-02-29`.
fn parse_day(text: &str) -> Option<i64> {
    let mut numbers =
        text.split('-').zip([4, 2, 2]).map(|(number, len)| (number.len() == len).then(|| digits(number))?);
    let (year, month, day) = (numbers.next()??, numbers.next()??, numbers.next()??);
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(i32::try_from(year).ok()?, month, u8::try_from(day).ok()?).ok()?;
    (text.len() == "2024-02-29".len()).then(|| i64::from(date.to_julian_day()) - EPOCH_JULIAN_DAY)
}

/// A number of digits alone: no sign.
fn digits(text: &str) -> Option<u32> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_is_written_is_read(stored: u32, millis: i64, near in 0i64..4_000_000_000_000) {
            prop_assert_eq!(parse_date(&date_text(stored)), Some(stored));
            prop_assert_eq!(parse_timestamp(&timestamp_text(millis)), Some(millis));
            prop_assert_eq!(parse_timestamp(&timestamp_text(near)), Some(near));
            prop_assert_eq!(parse_time(&time_text(near)), Some(near));
        }

        #[test]
        fn any_text_is_read_or_refused(text in "[-0-9T:Z+. é]{0,30}") {
            let _ = (parse_date(&text), parse_time(&text), parse_timestamp(&text));
        }
    }

    #[test]
    fn timestamps_are_read_in_all_forms_of_cql() {
        for text in [
            "1299038700000",
            "2011-03-02 04:05",
            "2011-03-02T04:05Z",
            "2011-03-02 04:05:00+0000",
            "2011-03-02 05:05:00.000+01",
            "2011-03-02T03:35:00.0-00:30",
            "2011-03-02 04:05 +0000",
            "2011-3-2 04:05:00",
            "2011-3-02T4:5:0.0Z",
            "2011-03-2 5:5+01:00",
        ] {
            assert_eq!(parse_timestamp(text), Some(1_299_038_700_000), "{text}");
        }
        assert_eq!(timestamp_text(1_299_038_700_000), "2011-03-02T04:05:00.000Z");
        assert_eq!(parse_timestamp("1970-01-02+0000"), Some(DAY_MS));
        assert_eq!((parse_date("1970-01-01"), parse_date("2024-02-29")), (Some(1 << 31), Some((1 << 31) + 19_782)));
        for bad in
            ["", "2011-02-29", "2011-03-02X", "2011-03-02 25:00", "2011-03-02 04", "2011-3-2", "2011-03-02+1:000"]
        {
            assert_eq!(parse_timestamp(bad), None, "{bad}");
        }
        for bad in ["", "1:2", "24:00:00", "10:00.5", "10:00:00.", "10:00:00:00", "+1:00:00"] {
            assert_eq!(parse_time(bad), None, "{bad}");
        }
    }

    #[test]
    fn zone_names_give_the_times_of_cassandra() {
        for (text, utc) in [
            ("2024-03-05 10:20:30 UTC", "2024-03-05 10:20:30"),
            ("2024-03-05 10:20:30 CET", "2024-03-05 09:20:30"),
            ("2024-03-05 10:20:30 PST", "2024-03-05 18:20:30"),
            ("2024-07-05 10:20:30 PST", "2024-07-05 17:20:30"),
            ("2024-03-31 02:30 Europe/Berlin", "2024-03-31 01:30"),
            ("2024-10-27 02:30 Europe/Berlin", "2024-10-27 00:30"),
            ("2024-03-05 9:20 GMT+02:00", "2024-03-05 07:20"),
            ("2024-03-05 +0100", "2024-03-04 23:00"),
        ] {
            assert_eq!(parse_timestamp(text), Some(parse_timestamp(utc).unwrap()), "{text}");
        }
        for zone in ["Z01", " IST", " utc", " Mars/Base", " é"] {
            assert_eq!(parse_timestamp(&format!("2024-03-05 10:20{zone}")), None, "{zone}");
        }
    }
}
