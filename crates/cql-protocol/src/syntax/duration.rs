//! The forms of a duration constant: `1h30m`, and those of ISO 8601.

/// Whether a text is `(number unit)+`, such as `1y2mo3w4d5h6m7s8ms9us10ns`, in any letters.
pub(super) fn is_unit_duration(text: &str) -> bool {
    const UNITS: [&str; 11] = ["y", "mo", "w", "d", "h", "m", "s", "ms", "us", "µs", "ns"];
    let mut rest = text;
    while !rest.is_empty() {
        let unit = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let length = unit.find(|letter: char| letter.is_ascii_digit()).unwrap_or(unit.len());
        if unit.len() == rest.len() || !UNITS.iter().any(|known| known.eq_ignore_ascii_case(&unit[..length])) {
            return false;
        }
        rest = &unit[length..];
    }
    true
}

/// Whether a word may be a duration of ISO 8601: they begin with `P` and a digit, or with `PT`.
pub(super) fn is_iso_duration_start(rest: &[u8]) -> bool {
    matches!(rest, [b'P', b'0'..=b'9', ..] | [b'P', b'T', b'0'..=b'9', ..])
}

/// Length of the duration of ISO 8601 at the beginning of `bytes`: `P1Y2M3DT4H5M6S`, `P3W` or `P0001-02-03T04:05:06`.
/// None for a name that only begins like one, such as `P1`.
pub(super) fn iso_duration_length(bytes: &[u8]) -> Option<usize> {
    const ALTERNATIVE: &[u8] = b"Pnnnn-nn-nnTnn:nn:nn";
    let is_alternative = bytes.len() >= ALTERNATIVE.len()
        && ALTERNATIVE.iter().zip(bytes).all(|(form, byte)| match form {
            b'n' => byte.is_ascii_digit(),
            other => other == byte,
        });
    let length = match is_alternative {
        true => ALTERNATIVE.len(),
        false => bytes.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count(),
    };
    let ends = !bytes.get(length).is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    (ends && (is_alternative || std::str::from_utf8(&bytes[1..length]).is_ok_and(is_designated))).then_some(length)
}

/// Whether a text is `1Y2M3DT4H5M6S` or `3W`, of which parts may be missing but not all.
fn is_designated(text: &str) -> bool {
    let (date, time) = text.split_once('T').map_or((text, None), |(date, time)| (date, Some(time)));
    match time {
        None => is_series(date, "YMD") || is_series(date, "W"),
        Some(time) => (date.is_empty() || is_series(date, "YMD")) && is_series(time, "HMS"),
    }
}

/// Whether a text is a series of numbers with these letters, in their order, at least one.
fn is_series(text: &str, designators: &str) -> bool {
    let mut rest = text;
    for designator in designators.chars() {
        let letter = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
        if letter.len() < rest.len()
            && let Some(behind) = letter.strip_prefix(designator)
        {
            rest = behind;
        }
    }
    rest.is_empty() && !text.is_empty()
}
