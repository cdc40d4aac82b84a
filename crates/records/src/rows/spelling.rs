//! The ways in which files spell null, booleans, numbers and dates.

use kula_values::Native;
use std::borrow::Cow;

const NULLS: [&str; 9] = ["null", "\\N", "NA", "N/A", "#N/A", "None", "NaT", "<NA>", "NaN"];
const BOOLEANS: [(&str, [&str; 5]); 2] =
    [("true", ["t", "y", "yes", "on", "1"]), ("false", ["f", "n", "no", "off", "0"])];

/// The text as `kula_values::from_text` takes it, but for the separators of a number; None for null.
pub fn read(native: Native, written: &str, is_key: bool) -> Option<Cow<'_, str>> {
    use Native::{
        Ascii, Bigint, Blob, Boolean, Date, Decimal, Double, Float, Int, Smallint, Text, Time, Timestamp, Tinyint,
        Varint,
    };
    let text = written.trim();
    let is_one_of = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    Some(match native {
        Ascii | Text => written.into(),
        _ if written.is_empty() && (is_key || native == Blob) => written.into(),
        Double | Float if is_one_of(&["NaN"]) => text.into(),
        _ if text.is_empty() || is_one_of(&NULLS) => return None,
        // PostgreSQL's form of bytes.
        Blob if let Some(digits) = text.strip_prefix("\\x") => format!("0x{digits}").into(),
        Boolean => BOOLEANS.iter().find(|(_, words)| is_one_of(words)).map_or(text, |(value, _)| value).into(),
        Date if text.len() == 8 && matches!(text.parse(), Ok(10_000_101..=99_991_231_u32)) => {
            format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..]).into()
        }
        Date => {
            let is_midnight = |time: &str| {
                time.starts_with("00:00") && time.trim_end_matches('Z').trim_matches(['0', ':', '.']).is_empty()
            };
            year_first(text.split_once([' ', 'T']).filter(|(_, time)| is_midnight(time)).map_or(text, |(day, _)| day))
        }
        Timestamp | Time if let Some(at) = comma_of_seconds(text) => {
            year_first(&format!("{}.{}", &text[..at], &text[at + 1..])).into_owned().into()
        }
        // Java adds the region to an offset.
        Timestamp => year_first(
            text.split_once('[')
                .filter(|(at, _)| at.get(10..).is_some_and(|time| time.contains(['+', '-', 'Z'])))
                .map_or(text, |(at, _)| at),
        ),
        Bigint | Decimal | Double | Float | Int | Smallint | Tinyint | Varint => signed(text),
        _ => text.into(),
    })
}

/// A number with ASCII digits, and with a hyphen before it in place of `(5)`, `5-` or the minus sign of typesetters.
fn signed(text: &str) -> Cow<'_, str> {
    if text.is_ascii() && !text.ends_with([')', '-']) {
        return text.into();
    }
    let narrow = |letter: char| match letter {
        '\u{ff0b}'..='\u{ff19}' => char::from_u32(u32::from(letter) - 0xfee0).unwrap_or(letter),
        _ => {
            if letter == '\u{2212}' {
                '-'
            } else {
                letter
            }
        }
    };
    let text = String::from_iter(text.chars().map(narrow));
    let negative = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).or(text.strip_suffix('-'));
    negative.map_or_else(|| text.clone(), |size| format!("-{size}")).into()
}

/// The usual spelling of a word that stands for null where no text is meant.
pub fn null_word(word: &str) -> Option<&'static str> {
    NULLS.into_iter().find(|null| null.eq_ignore_ascii_case(word))
}

/// Whether the text is a whole number with separators between its thousands.
fn has_thousands(text: &str, separators: &[char]) -> bool {
    let mut groups = text.strip_prefix(['-', '+']).unwrap_or(text).split(separators);
    let is_digits = |group: &str| group.bytes().all(|digit| digit.is_ascii_digit());
    groups.next().is_some_and(|first| (1..=3).contains(&first.len()) && is_digits(first) && !first.starts_with('0'))
        && text.contains(separators)
        && groups.all(|group| group.len() == 3 && is_digits(group))
}

/// A number without the separators of its thousands, and with a point for `mark`. None if it is no number with that mark.
pub fn with_mark(text: &str, mark: char) -> Option<Cow<'_, str>> {
    let separators = [if mark == ',' { '.' } else { ',' }, ' ', '\u{a0}', '\u{202f}', '\''];
    let is_plain = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'e' | b'E'));
    let (whole, fraction) = text.split_once(mark).unwrap_or((text, ""));
    if mark == '.' && is_plain(whole) && is_plain(fraction) {
        return Some(text.into());
    }
    let is_even = (is_plain(whole) || has_thousands(whole, &separators)) && is_plain(fraction);
    is_even.then(|| text.replace(separators, "").replace(mark, ".").into())
}

/// The position of the comma in `17:41:44,747`, which ISO 8601 allows and log4j writes.
fn comma_of_seconds(text: &str) -> Option<usize> {
    let is_it = |part: &[u8]| matches!(part, [b':', _, _, b':', _, _, b',', b'0'..=b'9']);
    text.as_bytes().windows(":41:44,7".len()).position(is_it).map(|at| at + ":41:44".len())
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
    fn a_spelling_with_one_meaning_becomes_the_usual_one() {
        let cases = [
            (Native::Time, "17:41:44,747", "17:41:44.747"),
            (Native::Timestamp, "2024/03/04 17:41:44,747", "2024-03-04 17:41:44.747"),
            (Native::Timestamp, "2024-03-04T17:41:44,7+01:00", "2024-03-04T17:41:44.7+01:00"),
            (Native::Time, "17:41,5", "17:41,5"),
            (Native::Date, "2024-03-25T00:00:00.000Z", "2024-03-25"),
            (Native::Date, "2024-03-25T00:00:01", "2024-03-25T00:00:01"),
            (Native::Timestamp, "2024-03-24T10:15+01:00[Europe/Berlin]", "2024-03-24T10:15+01:00"),
            (Native::Int, "(12)", "-12"),
            (Native::Int, "12-", "-12"),
            (Native::Double, "\u{2212}\u{ff13}.5", "-3.5"),
            (Native::Text, "17:41:44,747", "17:41:44,747"),
        ];
        for (native, written, meant) in cases {
            assert_eq!(read(native, written, false).as_deref(), Some(meant));
        }
    }

    #[test]
    fn a_number_is_respelt_only_if_its_separators_have_one_meaning() {
        let meanings = |text| Vec::from_iter(['.', ','].into_iter().filter_map(|mark| with_mark(text, mark)));
        for text in ["1234,5", "1,234.5", "1.234,5", "1 234,5", "1'234.5"] {
            assert_eq!(meanings(text), ["1234.5"]);
        }
        assert_eq!(meanings("1,234"), ["1234", "1.234"]);
        for text in ["1,23.5", "1,2,3", "a, b"] {
            assert!(meanings(text).is_empty(), "{text}");
        }
    }
}
