//! Values as a terminal shows them; files and pipes get them as they are stored.

use crate::{cli::Keyed, next, print};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

/// Bytes that are shown of a binary value, and bytes in one line.
const BYTES_SHOWN_MAX: usize = 128;
const BYTES_OF_A_LINE: usize = 16;
/// Placeholder for the merged value in the command that merges siblings.
const MERGED: &str = "MERGED VALUE";

/// Text as it is; of anything else, which might disturb the terminal, its type, size and first bytes.
pub fn readable(value: &[u8], content_type: &str) -> String {
    let is_plain = |character: char| !character.is_control() || matches!(character, '\n' | '\t');
    if let Ok(text) = std::str::from_utf8(value)
        && text.replace("\r\n", "\n").chars().all(is_plain)
    {
        return text.to_string();
    }
    let size = print::bytes(u64::try_from(value.len()).unwrap_or(u64::MAX));
    let mut shown = format!("no plain text: {size} of {}", content_type.escape_debug());
    for line in value[..value.len().min(BYTES_SHOWN_MAX)].chunks(BYTES_OF_A_LINE) {
        let hex: String = line.iter().map(|byte| format!("{byte:02x} ")).collect();
        let text: String =
            line.iter().map(|&byte| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '.' }).collect();
        shown.push_str(&format!("\n  {hex:<width$} {text}", width = BYTES_OF_A_LINE * 3));
    }
    if value.len() > BYTES_SHOWN_MAX {
        shown.push_str("\n  ..");
    }
    shown
}

/// The siblings or versions of an answer, the oldest first: so people number them, and `kula resolve --pick` too.
pub fn by_age(siblings: &Value) -> Vec<&Value> {
    let mut siblings: Vec<&Value> = siblings.as_array().into_iter().flatten().collect();
    let text = |value: &Value| value.as_str().unwrap_or_default().trim_end_matches('Z').to_string();
    siblings.sort_by_key(|sibling| (text(&sibling["written"]), text(&sibling["dot"])));
    siblings
}

/// The bytes of a sibling.
pub fn value(sibling: &Value) -> Vec<u8> {
    STANDARD.decode(sibling["value"].as_str().unwrap_or_default()).unwrap_or_default()
}

/// Each sibling with its time, from the answer that holds them.
pub fn siblings(answer: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let one = |(index, sibling): (usize, &Value)| {
        let value = value(sibling);
        let number = index + 1;
        let expires = sibling["expires"].as_str().map(|time| format!(", expires {}", moment(time)));
        let written = moment(&text(&sibling["written"]));
        let shown = readable(&value, &text(&sibling["content_type"]));
        format!("-- {number}, written {written}{}\n{shown}", expires.unwrap_or_default())
    };
    let mut shown: Vec<String> = by_age(&answer["siblings"]).into_iter().enumerate().map(one).collect();
    if let Some(more) = answer["more"].as_u64().filter(|&more| more > 0) {
        shown.push(format!("-- and {more} more, which are shown once these are merged"));
    }
    shown.join("\n")
}

/// `2026-11-03 07:40:12.345 UTC` of `2026-11-03T07:40:12.345678Z`.
pub fn moment(rfc3339: &str) -> String {
    let (date, time) = rfc3339.split_once('T').unwrap_or((rfc3339, ""));
    let millis: String = time.trim_end_matches('Z').chars().take("07:40:12.345".len()).collect();
    format!("{date} {millis} UTC")
}

/// The command that replaces exactly the siblings that were shown.
pub fn merge(keyed: &Keyed, context: &str) -> String {
    next::on_key("put", &[&keyed.key, MERGED], &keyed.table, &["--context", context])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn siblings_are_text_with_their_times() {
        let sibling = |value: &[u8], content_type: &str, written: &str| json!({ "value": STANDARD.encode(value), "content_type": content_type, "dot": "ab:1", "written": written });
        let mut last = sibling(b"\x89PNG\r\n\x1a\n", "image/png", "2026-11-03T07:40:13.000001Z");
        last["expires"] = "2026-11-04T00:00:00Z".into();
        let answer = json!({ "context": "AQOx", "more": 2, "siblings": [
            sibling(b"{\"milk\":1}", "application/json", "2026-11-03T07:40:12.345678Z"),
            sibling("eggs\n\u{e9}t\u{e9}".as_bytes(), "text/plain", "2026-11-03T07:40:12.9Z"),
            last,
        ]});
        insta::assert_snapshot!(siblings(&answer));
    }

    #[test]
    fn what_is_no_text_disturbs_no_terminal() {
        for text in ["", "a b\tc\r\nd\n", "\u{1f95b} milk"] {
            assert_eq!(readable(text.as_bytes(), "text/plain"), text);
        }
        let long: Vec<u8> = (0..=255).collect();
        insta::assert_snapshot!([readable(b"\x1b[2Jgone", "text/plain"), readable(&long, "x/\u{1b}y")].join("\n"));
    }
}
