//! Dates and timestamps in a pattern of `strptime`, and the usual patterns. Pure.

use jiff::{
    civil::{Date, Time},
    fmt::strtime,
    tz::{Offset, TimeZone},
};
use std::str::FromStr;

#[rustfmt::skip]
const DAYS: [&str; 23] = [
    "%Y-%m-%d", "%Y/%m/%d", "%Y%m%d", "%m/%d/%Y", "%d/%m/%Y", "%m/%d/%y", "%d/%m/%y", "%d.%m.%Y", "%d.%m.%y", "%d-%m-%Y",
    "%m-%d-%Y", "%b %d %Y", "%b %d, %Y", "%B %d %Y", "%B %d, %Y", "%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%d-%b-%y", "%d/%b/%Y",
    "%a, %d %b %Y", "%a %b %d %Y", "%A, %B %d, %Y",
];
const CLOCKS: [&str; 9] =
    ["", " %H:%M", " %H:%M:%S", " %H:%M:%S.%f", " %I:%M %p", " %I:%M:%S %p", "T%H:%M:%S", ":%H:%M:%S", "T%H%M%S"];
const ZONES: [&str; 3] = ["", " %z", " %Z"];
/// The form of C's `ctime`, in which the year follows the time.
const CTIME: &str = "%a %b %d %H:%M:%S %Y";
/// The form of the command `date`.
const UNIX_DATE: &str = "%a %b %d %H:%M:%S %Z %Y";

/// A pattern of `strptime` that names a day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DateFormat(String);

/// The parts of a text that fits a pattern.
#[derive(Debug, PartialEq)]
pub(super) struct Dated {
    pub date: Date,
    pub time: Time,
    /// An offset, or a blank and the zone's name. Empty if the text has neither.
    zone: String,
}

impl Dated {
    /// The text as `instants::read` takes it.
    pub fn timestamp(&self) -> String {
        format!("{} {}{}", self.date, self.time, self.zone)
    }
}

impl FromStr for DateFormat {
    type Err = &'static str;

    fn from_str(pattern: &str) -> Result<Self, Self::Err> {
        let sample = jiff::civil::date(2024, 2, 29).at(13, 30, 54, 250_000_000).to_zoned_datetime(TimeZone::UTC).ok();
        let read = sample.and_then(|sample| parse(pattern, &strtime::format(pattern, &sample).ok()?));
        // With %I and no %p, the afternoon would be read as the morning.
        let is_right =
            |read: &Dated| read.date == jiff::civil::date(2024, 2, 29) && [0, 13].contains(&read.time.hour());
        // `%H:%m` for `%H:%M` would take the minute for the month.
        let fields = Vec::from_iter(
            pattern
                .split("%%")
                .flat_map(|part| part.split('%').skip(1))
                .filter_map(|field| field.chars().find(char::is_ascii_alphabetic)),
        );
        let is_repeated = fields.iter().enumerate().any(|(at, field)| fields[..at].contains(field));
        let is_clear = !(is_repeated || fields.contains(&'H') && fields.contains(&'p'));
        read.filter(|read| is_clear && is_right(read)).map(|_| DateFormat(pattern.into())).ok_or(
            "a pattern has a year, a month and a day in the letters of strptime, such as '%d/%m/%Y %H:%M'; no letter stands twice, %p goes with %I, and %Z stands last or before a last %Y",
        )
    }
}

impl DateFormat {
    pub(super) fn read(&self, text: &str) -> Option<Dated> {
        parse(&self.0, text)
    }
}

fn parse(pattern: &str, text: &str) -> Option<Dated> {
    // Java and browsers put a narrow space before PM.
    if text.contains('\u{202f}') {
        return parse(&pattern.replace('\u{202f}', " "), &text.replace('\u{202f}', " "));
    }
    // The command `date` puts the zone's name before the year.
    if let Some(start) = pattern.strip_suffix(" %Z %Y") {
        let (rest, year) = text.rsplit_once(' ')?;
        return parse(&format!("%Y {start} %Z"), &format!("{year} {rest}"));
    }
    // The library reads no abbreviation of a zone.
    if let Some(pattern) = pattern.strip_suffix("%Z") {
        let clock = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic() || "/_".contains(letter));
        let name = Some(&text[clock.len()..]).filter(|name| !["", "AM", "PM"].contains(&&*name.to_uppercase()))?;
        let dated = parse(pattern.trim_end(), clock.trim_end())?;
        let zone = if name == "Z" { name.into() } else { format!("{} {name}", dated.zone) };
        return Some(Dated { zone, ..dated });
    }
    // As in Python, %z also takes an offset with a colon, and Z.
    let read = strtime::parse(pattern, text).ok().or_else(|| {
        let pattern = pattern.contains("%z").then(|| pattern.replace("%z", "%:z"))?;
        strtime::parse(pattern, text.strip_suffix('Z').map_or(text.into(), |clock| format!("{clock}+00:00"))).ok()
    })?;
    let (moment, offset) = match read.timestamp() {
        Some(instant) => (Offset::UTC.to_datetime(instant), Some(Offset::UTC)),
        None => {
            let is_utc = ["Z", "UTC", "GMT"].iter().any(|word| pattern.ends_with(word));
            (read.to_datetime().ok()?, read.offset().or(is_utc.then_some(Offset::UTC)))
        }
    };
    // The library takes a leap second for the one before it.
    if moment.second() == 59 && text.contains(":60") {
        return None;
    }
    // The library takes 24 for a year of %Y.
    if moment.year() < 100 && !text.contains(&format!("{:04}", moment.year())) {
        return None;
    }
    let zone = match (offset.map(|offset| offset.seconds() / 60), read.iana_time_zone()) {
        (Some(minutes), _) => {
            format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60)
        }
        (None, name) => name.map(|name| format!(" {name}")).unwrap_or_default(),
    };
    Some(Dated { date: moment.date(), time: moment.time(), zone })
}

/// The usual patterns that read this text, each with its reading.
pub(super) fn usual(text: &str) -> Vec<(String, Dated)> {
    let days = DAYS.iter().filter(|day| strtime::BrokenDownTime::parse_prefix(day, text).is_ok());
    let with_clock = |day| CLOCKS.iter().flat_map(move |clock| ZONES.map(|zone| format!("{day}{clock}{zone}")));
    let fitting = |day| with_clock(day).find_map(|pattern| parse(&pattern, text).map(|dated| (pattern, dated)));
    days.chain([&CTIME, &UNIX_DATE]).filter_map(fitting).collect()
}

/// The end of a refusal of this text.
pub(super) fn advice(text: &str) -> String {
    let mut found = Vec::from_iter(usual(text).into_iter().map(|(pattern, _)| pattern));
    // May is its own abbreviation.
    found.dedup_by(|later, first| later.replace("%B", "%b") == *first);
    match &found[..] {
        [] => "; if there is such a day, --date-format names its form in the letters of strptime".into(),
        [only] => format!("; --date-format '{only}' reads it"),
        [first, second, ..] => format!("; --date-format '{first}' reads it, and so does '{second}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_date_proposes_a_pattern_that_reads_it() {
        for (text, pattern, read) in [
            ("Jan 1 2000", "%b %d %Y", "2000-01-01 00:00:00"),
            ("01-Jan-1995", "%d-%b-%Y", "1995-01-01 00:00:00"),
            ("6/1/1930 22:00", "%m/%d/%Y %H:%M", "1930-06-01 22:00:00"),
            ("31/12/99", "%d/%m/%y", "1999-12-31 00:00:00"),
            ("2024-03-04 01:30:00 PM", "%Y-%m-%d %I:%M:%S %p", "2024-03-04 13:30:00"),
            ("10/Oct/2000:13:55:36 -0700", "%d/%b/%Y:%H:%M:%S %z", "2000-10-10 13:55:36-07:00"),
            ("Mon, 04 Mar 2024 10:15:00 EST", "%a, %d %b %Y %H:%M:%S %Z", "2024-03-04 10:15:00 EST"),
            ("Mon Mar  4 10:15:00 2024", CTIME, "2024-03-04 10:15:00"),
            ("Mon Mar  4 10:15:00 UTC 2024", UNIX_DATE, "2024-03-04 10:15:00 UTC"),
        ] {
            assert!(advice(text).starts_with(&format!("; --date-format '{pattern}' reads it")), "{}", advice(text));
            assert_eq!(pattern.parse::<DateFormat>().unwrap().read(text).unwrap().timestamp(), read);
        }
        let in_utc: DateFormat = "%Y-%m-%dT%H:%M:%SZ".parse().unwrap();
        assert_eq!(in_utc.read("2024-02-01T01:30:00Z").unwrap().timestamp(), "2024-02-01 01:30:00+00:00");
        assert_eq!(in_utc.read("2016-12-31T23:59:60Z"), None);
        assert!(advice("6/1/1930").ends_with("and so does '%d/%m/%Y'"));
    }

    #[test]
    fn a_pattern_that_would_lose_a_part_of_the_date_is_refused() {
        for pattern in [
            "",
            "%d/%m/%Y %H:%m",
            "%F %H:%M %p",
            "yyyy-MM-dd",
            "%m/%d",
            "%Y-%m",
            "%Y-%M-%d",
            "%Y-%m-%d %I:%M",
            "%Y-%m-%d %",
            "%Y-%m-%d %J",
        ] {
            assert!(pattern.parse::<DateFormat>().is_err(), "{pattern}");
        }
    }
}
