//! Timestamps as files write them. Pure.
//!
//! CQL takes an abbreviation for a region, as Cassandra does. The writer of a file meant one offset: `01:30 EDT` and
//! `01:30 EST` are an hour apart.

use crate::Conventions;
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};
use kula_values::{Native, from_text};
use std::time::Duration;

/// Milliseconds from 1973 to 5138. Seconds and microseconds of our time lie outside.
const LIKELY_MILLIS: std::ops::Range<u64> = 100_000_000_000..100_000_000_000_000;
const HOUR_MILLIS: i64 = 3_600_000;
/// The abbreviations that CQL takes, with their hours ahead of UTC. Moscow's has changed, so its region decides.
#[rustfmt::skip]
const ABBREVIATIONS: [(&str, i64); 28] = [
    ("UT", 0), ("UTC", 0), ("GMT", 0), ("EST", -5), ("EDT", -4), ("CST", -6), ("CDT", -5), ("MST", -7), ("MDT", -6), ("PST", -8),
    ("PDT", -7), ("AKST", -9), ("AKDT", -8), ("HST", -10), ("WET", 0), ("WEST", 1), ("CET", 1), ("CEST", 2), ("EET", 2), ("EEST", 3),
    ("SGT", 8), ("HKT", 8), ("JST", 9), ("KST", 9), ("AEST", 10), ("AEDT", 11), ("NZST", 12), ("NZDT", 13),
];
/// The abbreviations that China, Cuba and the Philippines use too.
const SHARED: [&str; 3] = ["CST", "CDT", "PST"];

const CUT: &str = "a timestamp has milliseconds, so further digits are cut off; a bigint or text column keeps them";
const NO_ZONE: &str = "a timestamp without a time zone is read as UTC; --time-zone names the zone";
const AMERICAN: &str = "CST, CDT and PST are read as the zones of North America; --time-zone names the zone that has this abbreviation, such as Asia/Shanghai, or its offset";
const TWICE: &str = "the clocks of the zone show this time twice or never, and the offset before their change is taken; only an offset in the file settles it";
const OTHER_UNIT: &str =
    "a number is read as milliseconds since 1970, but looks like seconds or another unit; --epoch names the unit";
const FAR: &str = "in the unit of --epoch, a number lies thousands of years from now";
const DIGITS: &str = "a number is read as milliseconds since 1970, which --epoch ms confirms, but looks like a date and a time; write that as 2024-02-29 13:30";

/// Milliseconds since 1970 of a timestamp as CQL reads it.
pub(crate) fn local_millis(text: &str) -> Option<i64> {
    Some(i64::from_be_bytes(from_text(&Native::Timestamp.into(), text).ok()?.try_into().ok()?))
}

/// Milliseconds since 1970, or else the form that was expected. `doubt` gets what the user must be told.
pub fn read(text: &str, given: &Conventions, doubt: &mut dyn FnMut(&'static str)) -> Result<i64, &'static str> {
    const EXPECTED: &str = "a timestamp such as 2024-02-29T13:30:54.234Z, or a number in the unit of --epoch";
    if let Some(unit) = given.epoch_unit.filter(|_| text.parse::<f64>().is_ok()) {
        let millis = of_epoch(text, unit, doubt).ok_or(EXPECTED)?;
        if millis.unsigned_abs() >= LIKELY_MILLIS.end {
            doubt(FAR);
        }
        return Ok(millis);
    }
    if let Ok(millis) = text.parse::<i64>() {
        if matches!(text.len(), 8 | 12 | 14) && matches!(&text[..2], "19" | "20") {
            doubt(DIGITS);
        } else if !LIKELY_MILLIS.contains(&millis.unsigned_abs()) {
            doubt(OTHER_UNIT);
        }
        return Ok(millis);
    }
    let fraction = text.split_once('.').map_or("", |(_, after)| after).bytes().take_while(u8::is_ascii_digit);
    if fraction.skip(3).any(|digit| digit != b'0') {
        doubt(CUT);
    }
    let is_name = |name: &str| name.len() > 1 && name.starts_with(char::is_alphabetic) && !name.contains(':');
    let (clock, name) =
        text.rsplit_once(' ').filter(|(_, name)| is_name(name)).map_or((text, None), |it| (it.0, Some(it.1)));
    if clock.get("2024-02-29".len()..).is_some_and(|time| time.contains(['Z', 'z', '+', '-'])) {
        // Go prints an offset, and then its abbreviation.
        let is_abbreviation =
            |name: &str| (3..=5).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_uppercase());
        return local_millis(clock).filter(|_| name.is_none_or(is_abbreviation)).ok_or(EXPECTED);
    }
    let (local, zone) = (local_millis(clock).ok_or(EXPECTED)?, given.time_zone.as_ref().map(|zone| &zone.0));
    if name.is_some_and(|name| ["AM", "PM"].iter().any(|half| half.eq_ignore_ascii_case(name))) {
        return Err(EXPECTED);
    }
    let Some(name) = name else {
        let Some(zone) = zone else {
            doubt(NO_ZONE);
            return Ok(local);
        };
        return in_zone(local, zone, None, doubt).ok_or(EXPECTED);
    };
    if let Some(millis) = zone.and_then(|zone| in_zone(local, zone, Some(name), doubt)) {
        return Ok(millis);
    }
    let known = ABBREVIATIONS.iter().find(|(known, _)| *known == name);
    let is_ambiguous = SHARED.contains(&name)
        || (known.is_none() && name != "MSK" && name.bytes().all(|it| it.is_ascii_uppercase()) && name.len() > 2);
    if let Some(offset) =
        zone.filter(|zone| is_ambiguous && *zone != &TimeZone::UTC).and_then(|zone| zone.to_fixed_offset().ok())
    {
        return Ok(local - i64::from(offset.seconds()) * 1_000);
    }
    if let Some((_, hours)) = known {
        if SHARED.contains(&name) {
            doubt(AMERICAN);
        }
        return Ok(local - hours * HOUR_MILLIS);
    }
    let region = if name == "MSK" { "Europe/Moscow" } else { name };
    let region = TimeZoneDatabase::bundled().get(region).ok().filter(|zone| zone.iana_name() == Some(region));
    let millis = region.and_then(|region| in_zone(local, &region, None, doubt));
    millis.ok_or("an offset, a zone's full name, or an abbreviation that the zone of --time-zone has at that time")
}

/// The instant at which a zone's clocks show `local`, and this abbreviation if one is given.
fn in_zone(
    local: i64,
    zone: &TimeZone,
    abbreviation: Option<&str>,
    doubt: &mut dyn FnMut(&'static str),
) -> Option<i64> {
    // The library's range ends before the last day of 9999, which applications use for "never".
    let instant = |millis: i64| Timestamp::from_millisecond(millis.min(Timestamp::MAX.as_millisecond())).ok();
    let offsets = match zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(instant(local)?)).offset() {
        AmbiguousOffset::Unambiguous { offset } => [offset; 2],
        AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after } => [before, after],
    };
    let has_name = |millis: &i64| {
        abbreviation
            .is_none_or(|name| instant(*millis).is_some_and(|at| zone.to_offset_info(at).abbreviation() == name))
    };
    let mut fitting = offsets.map(|offset| local - i64::from(offset.seconds()) * 1_000).into_iter().filter(has_name);
    let first = fitting.next()?;
    if fitting.any(|other| other != first) {
        doubt(TWICE);
    }
    Some(first)
}

/// A number of units since 1970, with up to nine digits after its point.
fn of_epoch(text: &str, unit: Duration, doubt: &mut dyn FnMut(&'static str)) -> Option<i64> {
    const PER_MILLI: i128 = 1_000_000 * 1_000_000_000;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let billionths: i128 = format!("{whole}{fraction:0<9}").parse().ok().filter(|_| fraction.len() <= 9)?;
    let exact = billionths.checked_mul(unit.as_nanos().try_into().ok()?)?;
    if exact % PER_MILLI != 0 {
        doubt(CUT);
    }
    exact.div_euclid(PER_MILLI).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn with(text: &str, zone: Option<&str>, unit: Option<Duration>) -> (Option<i64>, Vec<&'static str>) {
        let given = Conventions {
            time_zone: zone.map(|zone| zone.parse().unwrap()),
            epoch_unit: unit,
            ..Conventions::default()
        };
        let mut doubts = Vec::new();
        (read(text, &given, &mut |doubt| doubts.push(doubt)).ok(), doubts)
    }

    #[test]
    fn an_abbreviation_is_its_own_offset_and_a_guess_is_told() {
        for (text, zone, utc, doubts) in [
            ("2024-11-03 01:30:00 EDT", None, "2024-11-03 05:30", &[][..]),
            ("2024-11-03 01:30:00 EST", None, "2024-11-03 06:30", &[]),
            ("2024-07-04 10:15:00 CET", None, "2024-07-04 09:15", &[]),
            ("2012-07-04 10:15:00 MSK", None, "2012-07-04 06:15", &[]),
            ("2024-07-04 10:15:00 CST", None, "2024-07-04 16:15", &[AMERICAN]),
            ("2024-07-04 10:15:00 CST", Some("Asia/Shanghai"), "2024-07-04 02:15", &[]),
            ("2024-07-04 10:15:00 IST", Some("Asia/Kolkata"), "2024-07-04 04:45", &[]),
            ("2024-07-04 10:15:00 CST", Some("+08:00"), "2024-07-04 02:15", &[]),
            ("2024-07-04 10:15:00 +0800 CST", None, "2024-07-04 02:15", &[]),
            ("2024-07-04 10:15 GMT+02:00", Some("Asia/Tokyo"), "2024-07-04 08:15", &[]),
            ("2024-07-04 10:15", None, "2024-07-04 10:15", &[NO_ZONE]),
            ("2024-07-04", Some("-03:30"), "2024-07-04 03:30", &[]),
            ("9999-12-31 23:59", Some("Europe/Berlin"), "9999-12-31 22:59", &[]),
            ("2024-10-27 02:30 Europe/Berlin", None, "2024-10-27 00:30", &[TWICE]),
            ("2024-03-31 02:30", Some("Europe/Berlin"), "2024-03-31 01:30", &[TWICE]),
            ("2024-07-04T10:15:00.123000Z", None, "2024-07-04 10:15:00.123", &[]),
            ("2024-07-04T10:15:00.123456Z", None, "2024-07-04 10:15:00.123", &[CUT]),
        ] {
            assert_eq!(with(text, zone, None), (local_millis(utc), doubts.to_vec()), "{text}");
        }
        for refused in ["2024-07-04 10:15:00 IST", "0044-03-15 00:00:00+00 BC", "2024-03-04 10:15:00+00 PM"] {
            assert_eq!(with(refused, None, None).0, None, "{refused}");
        }
        assert_eq!(with("-1.25", None, Some(Duration::from_secs(1))), (Some(-1_250), vec![]));
        assert_eq!(
            with("1709547300000001", None, Some(Duration::from_micros(1))),
            (Some(1_709_547_300_000), vec![CUT])
        );
    }

    proptest! {
        /// Each instant around a change of the clocks, as `date` prints it.
        #[test]
        fn what_a_zone_prints_is_read_as_its_instant_or_with_a_note(
            name in prop::sample::select(vec![
                "America/New_York", "America/Chicago", "America/Havana", "America/Los_Angeles", "Europe/Dublin", "Europe/London",
                "Europe/Berlin", "Europe/Moscow", "Asia/Shanghai", "Asia/Manila", "Asia/Jerusalem", "Australia/Sydney",
            ]),
            since in 1_200_000_000..1_800_000_000_i64,
            minutes in -90..90_i64,
        ) {
            let zone = TimeZoneDatabase::bundled().get(name).unwrap();
            let since = Timestamp::from_second(since).unwrap();
            let change = zone.following(since).next().map_or(since, |change| change.timestamp());
            let at = Timestamp::from_second(change.as_second() + minutes * 60).unwrap();
            let text = format!("{} {}", zone.to_datetime(at), zone.to_offset_info(at).abbreviation());
            for given in [None, Some(name)] {
                let (millis, doubts) = with(&text, given, None);
                let is_refused = millis.is_none() && given.is_none();
                prop_assert!(millis == Some(at.as_millisecond()) || is_refused || !doubts.is_empty(), "{text} {given:?}");
            }
        }
    }
}
