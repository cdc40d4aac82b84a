//! Spans of time: in whole units, in words, and as people write them in configuration: "10s", "500ms", "2m".
//!
//! ```text
//! #[serde(with = "kula_types::span")]
//! interval: Duration,
//! ```

use serde::{Deserialize, Deserializer, Serializer, de::Error};
use std::time::Duration;

pub fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// Microseconds for sums with timestamps; at most `i64::MAX`.
pub fn signed_micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(i64::MAX)
}

/// A span of milliseconds in its largest whole unit, with `between` before the unit: 14 s, 3min.
pub fn in_words(millis: u64, between: &str) -> String {
    let seconds = millis / 1000;
    let (number, unit) = match seconds {
        0 => (millis, "ms"),
        1..120 => (seconds, "s"),
        120..7_200 => (seconds / 60, "min"),
        7_200..172_800 => (seconds / 3_600, "h"),
        _ => (seconds / 86_400, "d"),
    };
    format!("{number}{between}{unit}")
}

/// A span in its largest whole unit, as in a sentence: 14 s, 3 min.
pub fn text(span: Duration) -> String {
    in_words(millis(span), " ")
}

/// A measured span of microseconds, cut to a tenth of its unit: 7 µs, 1.1 ms, 61.0 s.
pub fn micros_text(count: u64) -> String {
    match count {
        0..1_000 => format!("{count} µs"),
        1_000..1_000_000 => format!("{}.{} ms", count / 1_000, count % 1_000 / 100),
        _ => format!("{}.{} s", count / 1_000_000, count % 1_000_000 / 100_000),
    }
}

/// A span in seconds, rounded to a tenth: 0.3 s.
pub fn seconds_text(span: Duration) -> String {
    format!("{:.1} s", span.as_secs_f64())
}

pub fn serialize<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&humantime::format_duration(*span))
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(from)?;
    humantime::parse_duration(&text)
        .map_err(|error| D::Error::custom(format!("{text:?} is not a span of time like \"10s\": {error}")))
}

/// A span that may be "off": `#[serde(with = "kula_types::span::or_off")]`.
pub mod or_off {
    use serde::{Deserialize, Deserializer, Serializer, de::IntoDeserializer};
    use std::time::Duration;

    pub fn serialize<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match span {
            Some(span) => super::serialize(span, to),
            None => to.serialize_str("off"),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        let text = String::deserialize(from)?;
        if text == "off" { Ok(None) } else { super::deserialize(text.into_deserializer()).map(Some) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_reads_as_people_say_it() {
        let spans = [0, 14_200, 119_999, 150_000, 7_200_000, 172_800_000].map(|millis| in_words(millis, " "));
        assert_eq!(spans, ["0 ms", "14 s", "119 s", "2 min", "2 h", "2 d"]);
        assert_eq!([7, 1_100, 61_000_000].map(micros_text), ["7 µs", "1.1 ms", "61.0 s"]);
        assert_eq!(seconds_text(Duration::from_millis(280)), "0.3 s");
    }
}
