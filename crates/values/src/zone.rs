//! Time zones by name. The database is compiled in, so a node's own files cannot change a timestamp.

use jiff::{
    Timestamp,
    tz::{Offset, TimeZoneDatabase},
};

/// Abbreviations stand for a region, as in Cassandra, so `PST` in July is daylight time. Ambiguous ones such as `IST` are left out.
const REGIONS: [(&[&str], &str); 17] = [
    (&["UT", "UTC", "GMT"], "UTC"),
    (&["EST", "EDT"], "America/New_York"),
    (&["CST", "CDT"], "America/Chicago"),
    (&["MST", "MDT"], "America/Denver"),
    (&["PST", "PDT"], "America/Los_Angeles"),
    (&["AKST", "AKDT"], "America/Juneau"),
    (&["HST"], "Pacific/Honolulu"),
    (&["WET", "WEST"], "Atlantic/Canary"),
    (&["CET", "CEST"], "Europe/Paris"),
    (&["EET", "EEST"], "Europe/Bucharest"),
    (&["MSK"], "Europe/Moscow"),
    (&["SGT"], "Asia/Singapore"),
    (&["HKT"], "Asia/Hong_Kong"),
    (&["JST"], "Asia/Tokyo"),
    (&["KST"], "Asia/Seoul"),
    (&["AEST", "AEDT"], "Australia/Sydney"),
    (&["NZST", "NZDT"], "Pacific/Auckland"),
];

/// Milliseconds since 1970 at which the zone's clocks show `local_millis`. A repeated hour means its first occurrence.
pub(crate) fn to_utc(local_millis: i64, name: &str) -> Option<i64> {
    let region = REGIONS.iter().find(|(names, _)| names.contains(&name)).map_or(name, |(_, region)| region);
    // The library's range ends before the last day of 9999, which applications use for "never".
    if region == "UTC" {
        return Some(local_millis);
    }
    let zone = TimeZoneDatabase::bundled().get(region).ok().filter(|zone| zone.iana_name() == Some(region))?;
    let local = Offset::UTC.to_datetime(Timestamp::from_millisecond(local_millis).ok()?);
    Some(zone.to_timestamp(local).ok()?.as_millisecond())
}
