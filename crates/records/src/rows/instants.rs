//! Timestamps as files write them. Pure.
//!
//! CQL takes an abbreviation for a region, as Cassandra does. The writer of a file meant one offset: `01:30 EDT` and
//! `01:30 EST` are an hour apart.

use super::field::Fault;
use crate::Conventions;
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};
use kula_values::{Native, from_text};
use std::time::Duration;

/// The first millisecond of the year 10000.
pub const MILLIS_END: u64 = 253_402_300_800_000;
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

const SHARED_NAME: &str = "several zones have this abbreviation; --time-zone names the one that is meant, such as America/Chicago or Asia/Shanghai";
const TWICE: &str = "the clocks of the zone show this time twice or never; --ambiguous-time earlier or later chooses";
const FAR: &str = "in the unit of --epoch, the number lies thousands of years from now";

/// Milliseconds since 1970 of a timestamp as CQL reads it.
pub(crate) fn local_millis(text: &str) -> Option<i64> {
    Some(i64::from_be_bytes(from_text(&Native::Timestamp.into(), text).ok()?.try_into().ok()?))
}

/// Milliseconds since 1970. Further digits are cut off.
pub(super) fn read(text: &str, given: &Conventions) -> Result<i64, Fault> {
    let unreadable = |expected| Fault::unreadable(Native::Timestamp, expected, text);
    let other_form = || unreadable("a timestamp such as 2024-02-29T13:30:54.234Z, or a number in the unit of --epoch");
    if let Some(unit) = given.epoch_unit.filter(|_| text.parse::<f64>().is_ok()) {
        let millis = of_epoch(text, unit).ok_or_else(other_form)?;
        return if millis.unsigned_abs() < MILLIS_END { Ok(millis) } else { Err(Fault::Stop(FAR)) };
    }
    if let Ok(millis) = text.parse() {
        return Ok(millis);
    }
    let is_name = |name: &str| name.len() > 1 && name.starts_with(char::is_alphabetic) && !name.contains(':');
    let (clock, name) =
        text.rsplit_once(' ').filter(|(_, name)| is_name(name)).map_or((text, None), |it| (it.0, Some(it.1)));
    if clock.get("2024-02-29".len()..).is_some_and(|time| time.contains(['Z', 'z', '+', '-'])) {
        // Go prints an offset, and then its abbreviation.
        let is_abbreviation =
            |name: &str| (3..=5).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_uppercase());
        return local_millis(clock).filter(|_| name.is_none_or(is_abbreviation)).ok_or_else(other_form);
    }
    let (local, zone) = (local_millis(clock).ok_or_else(other_form)?, given.time_zone.as_ref().map(|zone| &zone.0));
    if name.is_some_and(|name| ["AM", "PM"].iter().any(|half| half.eq_ignore_ascii_case(name))) {
        return Err(other_form());
    }
    let in_zone = |zone, name| in_zone(local, zone, name, given.takes_later_time);
    let Some(name) = name else {
        return zone.map_or(Ok(local), |zone| in_zone(zone, None).unwrap_or_else(|| Err(other_form())));
    };
    if let Some(millis) = zone.and_then(|zone| in_zone(zone, Some(name))) {
        return millis;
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
        let is_american = zone.and_then(TimeZone::iana_name).is_some_and(|zone| zone.starts_with("America/"));
        return if is_ambiguous && !is_american {
            Err(Fault::Stop(SHARED_NAME))
        } else {
            Ok(local - hours * HOUR_MILLIS)
        };
    }
    let region = if name == "MSK" { "Europe/Moscow" } else { name };
    let region = TimeZoneDatabase::bundled().get(region).ok().filter(|zone| zone.iana_name() == Some(region));
    let expected = "an offset, a zone's full name, or an abbreviation that the zone of --time-zone has at that time";
    region.as_ref().and_then(|region| in_zone(region, None)).unwrap_or_else(|| Err(unreadable(expected)))
}

/// The instant at which a zone's clocks show `local`, and this abbreviation if one is given.
fn in_zone(
    local: i64,
    zone: &TimeZone,
    abbreviation: Option<&str>,
    takes_later: Option<bool>,
) -> Option<Result<i64, Fault>> {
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
    let fitting = offsets.map(|offset| local - i64::from(offset.seconds()) * 1_000).into_iter().filter(has_name);
    let (earlier, later) = (fitting.clone().min()?, fitting.max()?);
    let takes_later = takes_later.or((earlier == later).then_some(true)).ok_or(Fault::Stop(TWICE));
    Some(takes_later.map(|takes_later| if takes_later { later } else { earlier }))
}

/// A number of units since 1970, with up to nine digits after its point.
fn of_epoch(text: &str, unit: Duration) -> Option<i64> {
    const PER_MILLI: i128 = 1_000_000 * 1_000_000_000;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let billionths: i128 = format!("{whole}{fraction:0<9}").parse().ok().filter(|_| fraction.len() <= 9)?;
    let exact = billionths.checked_mul(unit.as_nanos().try_into().ok()?)?;
    exact.div_euclid(PER_MILLI).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn with(text: &str, zone: Option<&str>, unit: Option<Duration>) -> Option<i64> {
        let time_zone = zone.map(|zone| zone.parse().unwrap());
        read(text, &Conventions { time_zone, epoch_unit: unit, ..Conventions::default() }).ok()
    }

    #[test]
    fn an_abbreviation_is_its_own_offset_and_a_guess_is_refused() {
        for (text, zone, utc) in [
            ("2024-11-03 01:30:00 EDT", None, "2024-11-03 05:30"),
            ("2024-11-03 01:30:00 EST", None, "2024-11-03 06:30"),
            ("2024-07-04 10:15:00 CET", None, "2024-07-04 09:15"),
            ("2012-07-04 10:15:00 MSK", None, "2012-07-04 06:15"),
            ("2024-07-04 10:15:00 CST", None, "refused"),
            ("2024-07-04 10:15:00 CST", Some("America/Denver"), "2024-07-04 16:15"),
            ("2024-07-04 10:15:00 CST", Some("Asia/Shanghai"), "2024-07-04 02:15"),
            ("2024-07-04 10:15:00 IST", Some("Asia/Kolkata"), "2024-07-04 04:45"),
            ("2024-07-04 10:15:00 CST", Some("+08:00"), "2024-07-04 02:15"),
            ("2024-07-04 10:15:00 +0800 CST", None, "2024-07-04 02:15"),
            ("2024-07-04 10:15 GMT+02:00", Some("Asia/Tokyo"), "2024-07-04 08:15"),
            ("2024-07-04 10:15", None, "2024-07-04 10:15"),
            ("2024-07-04", Some("-03:30"), "2024-07-04 03:30"),
            ("9999-12-31 23:59", Some("Europe/Berlin"), "9999-12-31 22:59"),
            ("2024-10-27 02:30 Europe/Berlin", None, "refused"),
            ("2024-03-31 02:30", Some("Europe/Berlin"), "refused"),
            ("2024-07-04T10:15:00.123456Z", None, "2024-07-04 10:15:00.123"),
            ("2024-07-04 10:15:00 IST", None, "refused"),
            ("0044-03-15 00:00:00+00 BC", None, "refused"),
            ("2024-03-04 10:15:00+00 PM", None, "refused"),
        ] {
            assert_eq!(with(text, zone, None), local_millis(utc), "{text}");
        }
        assert_eq!(with("-1.25", None, Some(Duration::from_secs(1))), Some(-1_250));
        assert_eq!(with("1709547300000001", None, Some(Duration::from_micros(1))), Some(1_709_547_300_000));
    }

    proptest! {
        /// Each instant around a change of the clocks, as `date` prints it.
        #[test]
        fn what_a_zone_prints_is_read_as_its_instant_or_refused(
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
                let millis = with(&text, given, None);
                // Moscow's clocks went back once within one abbreviation.
                let is_refused = millis.is_none() && (given.is_none() || name == "Europe/Moscow");
                prop_assert!(millis == Some(at.as_millisecond()) || is_refused, "{text} {given:?}");
            }
        }
    }
}
