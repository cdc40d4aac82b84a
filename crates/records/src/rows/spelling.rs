//! The ways in which files spell null, booleans, numbers and dates. An ambiguous spelling stays as it is, and is refused.

use kula_values::Native;
use std::borrow::Cow;

const NULLS: [&str; 8] = ["null", "\\N", "NA", "N/A", "#N/A", "None", "NaT", "<NA>"];
const BOOLEANS: [(&str, [&str; 5]); 2] =
    [("true", ["t", "y", "yes", "on", "1"]), ("false", ["f", "n", "no", "off", "0"])];
/// Milliseconds from 1973 to 5138. Seconds and microseconds of our time lie outside.
const LIKELY_MILLIS: std::ops::Range<u64> = 100_000_000_000..100_000_000_000_000;
/// A spreadsheet's numbers of the days from 1900 to 9999.
const SPREADSHEET_DAYS: std::ops::RangeInclusive<u32> = 1..=2_958_465;

pub enum Reading<'a> {
    Null,
    /// The text as `kula_values::from_text` takes it.
    Value(Cow<'a, str>),
    /// The text is taken as it is, and the user gets this remark.
    Doubtful(&'static str),
    Refused(&'static str),
}

/// `is_json` holds for formats with a null of their own, in which any exported value must come back as it was.
pub fn read(native: Native, written: &str, is_json: bool, is_key: bool) -> Reading<'_> {
    use Native::{
        Ascii, Bigint, Boolean, Date, Decimal, Double, Float, Int, Smallint, Text, Timestamp, Tinyint, Varint,
    };
    let (text, is_empty_null) = (written.trim(), !is_json && !is_key && native != Native::Blob);
    let is_one_of = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    Reading::Value(match native {
        Ascii | Text if is_empty_null && is_one_of(&NULLS) => {
            return Reading::Doubtful("a word such as NULL or N/A is stored as text; only an empty cell is null");
        }
        Ascii | Text => written.into(),
        _ if written.is_empty() && !is_empty_null => {
            return Reading::Doubtful("\"\" is stored as an empty value, not as null");
        }
        _ if text.is_empty() || is_one_of(&NULLS) => return Reading::Null,
        Double | Float => number(text),
        _ if is_one_of(&["NaN"]) => return Reading::Null,
        Decimal => number(text),
        Bigint | Int | Smallint | Tinyint | Varint => match text.split_once(['.', ',']) {
            // Three zeros may be a group of thousands.
            Some((whole, zeros))
                if !whole.is_empty() && zeros.len() != 3 && zeros.bytes().all(|digit| digit == b'0') =>
            {
                whole.into()
            }
            _ => text.into(),
        },
        Boolean => BOOLEANS.iter().find(|(_, words)| is_one_of(words)).map_or(text, |(value, _)| value).into(),
        Date => match text.parse::<u32>() {
            Ok(10_000_101..=99_991_231) if text.len() == 8 && !is_json => {
                format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..]).into()
            }
            Ok(days) if !is_json && SPREADSHEET_DAYS.contains(&days) => {
                return Reading::Refused("a number is no date; write it as 2024-02-29");
            }
            Ok(_) => return Reading::Doubtful("a date that is a number counts days, with 1970-01-01 at 2147483648"),
            Err(_) => year_first(text.strip_suffix(" 00:00:00").or(text.strip_suffix("T00:00:00")).unwrap_or(text)),
        },
        Timestamp if text.parse::<i64>().is_ok_and(|millis| !LIKELY_MILLIS.contains(&millis.unsigned_abs())) => {
            return Reading::Doubtful(
                "a number is read as milliseconds since 1970, but looks like seconds or another unit",
            );
        }
        Timestamp
            if matches!(text.len(), 12 | 14) && text.parse::<u64>().is_ok() && matches!(&text[..2], "19" | "20") =>
        {
            return Reading::Doubtful("a number is read as milliseconds since 1970, but looks like a date and a time");
        }
        Timestamp => year_first(text),
        _ => text.into(),
    })
}

/// `1234.5` for `1234,5`, `1,234.5` or `1.234,5`.
fn number(text: &str) -> Cow<'_, str> {
    let Some(at) = text.rfind(['.', ',']).filter(|_| text.contains(',')) else { return text.into() };
    let (whole, fraction) = (&text[..at], &text[at + 1..]);
    let separator = if text[at..].starts_with(',') { '.' } else { ',' };
    let is_certain = match whole.split_once(separator) {
        Some((_, groups)) => groups.split(separator).all(|group| group.len() == 3),
        None => fraction.len() != 3,
    };
    if is_certain { format!("{}.{fraction}", whole.replace(separator, "")).into() } else { text.into() }
}

/// `2024-03-04` for `2024/03/04` or `2024.03.04`.
fn year_first(text: &str) -> Cow<'_, str> {
    match text.as_bytes() {
        [_, _, _, _, first @ (b'/' | b'.'), _, _, second, ..] if first == second => {
            text.replacen(char::from(*first), "-", 2).into()
        }
        _ => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_respelt_only_if_its_separators_have_one_meaning() {
        for text in ["1234,5", "1,234.5", "1.234,5"] {
            assert_eq!(number(text), "1234.5");
        }
        for text in ["1,234", "1,23.5", "1,234,567", "1,2,3"] {
            assert!(number(text).parse::<f64>().is_err(), "{text}");
        }
    }
}
