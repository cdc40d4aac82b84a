//! jsonl: one JSON object per line. The line itself is the value and is stored without any change.
//!
//! ```text
//! {"_key":"0ad","Package":"0ad","Version":"0.0.26"}               a record; the value is what follows the key
//! {"_key":"note","_type":"text/plain","_text":"a\nb"}             any other text
//! {"_key_base64url":"_wA","_type":"image/png","_base64":"iVBO"}   anything
//! {"_key":"a","_expires":"2027-01-01T00:00:00.000000Z","n":1}     a value with a lifetime
//! {"_key":"a","_siblings":[{"n":2},{"_text":"x"}],"n":1}          three values that nobody has merged
//! ```

use super::{
    NOT_UTF8, ReadError, Record, Sibling, Stored,
    limits::{RECORD_BYTES_MAX, TEXT_BYTES_MAX},
    lines::Next,
    record_source::{RecordSource, too_large},
    value::{self, BASE64, EXPIRES, JSON, KEY, KEY_BASE64URL, SIBLINGS, TEXT, TYPE, Unrepresentable},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use kula_types::Timestamp;
use serde_json::value::RawValue;
use std::{borrow::Cow, io::BufRead, time::UNIX_EPOCH};

/// The record of the next non-empty line.
pub fn next<R: BufRead>(source: &mut RecordSource<R>) -> Result<Option<Record>, ReadError> {
    loop {
        let next = source.first_line()?;
        let line = source.number();
        match next {
            Next::End => return Ok(None),
            Next::TooLong => return Err(too_large(line, "the line")),
            Next::Line => {}
        }
        let text =
            std::str::from_utf8(source.text()).map_err(|_| ReadError::Malformed { line, what: NOT_UTF8.into() })?;
        let text = text.trim_ascii();
        if text.starts_with('[') && (text == "[" || text.contains('{')) {
            return Err(ReadError::Header {
                line,
                what: "the records are in an array; --format json reads that".into(),
            });
        } else if !text.is_empty() {
            return if source.is_of_rows { row(text, line) } else { record(text, source.key(), line) }.map(Some);
        }
    }
}

/// The record of a row, in which no member has a meaning of its own.
pub(super) fn row(text: &str, line: u64) -> Result<Record, ReadError> {
    value::walk(text, |_, _| {}).map_err(|error| ReadError::Malformed { line, what: complaint(&error, text) })?;
    Ok(Record::new(line, Vec::new(), text.into(), Cow::Borrowed(JSON)))
}

/// The members that stand before a value and are no part of it, such as `_key`.
#[derive(Default)]
struct Before<'a> {
    key: Option<Vec<u8>>,
    content_type: Option<Cow<'a, str>>,
    expires: Option<Timestamp>,
    siblings: Option<Vec<Sibling>>,
    value: Option<Vec<u8>>,
    /// Offset of the text behind the last of these members.
    rest: usize,
    /// The defect of one of these members; None if all are valid.
    fault: Option<&'static str>,
}

pub(super) fn record(text: &str, key: Option<&str>, line: u64) -> Result<Record, ReadError> {
    let malformed = |what: String| ReadError::Malformed { line, what };
    let mut before = Before::default();
    let (mut is_before, mut named) = (true, Vec::new());
    let mut names: Vec<String> = Vec::new();
    let walked = value::walk(text, |name, member| {
        is_before = is_before && key != Some(KEY) && before.take(text, &name, member);
        if !is_before && key == Some(&*name) && named.len() < 2 {
            named.push(member);
        }
        if !is_before && names.len() < 16 {
            names.push(value::shortened(&name));
        }
    });
    walked.map_err(|error| malformed(complaint(&error, text)))?;
    if let Some(fault) = before.fault {
        return Err(malformed(fault.into()));
    }
    let found = match key {
        Some(_) if before.value.is_some() => before.key.clone(),
        Some(field) if named.len() > 1 => return Err(malformed(format!("two fields {}", value::shortened(field)))),
        Some(field) => match named.first().map(|member| key_of(member)) {
            Some(None) => {
                return Err(malformed(format!("the key {} is neither text nor a number", value::shortened(field))));
            }
            found => found.flatten(),
        },
        None => before.key.clone(),
    };
    let key = found.ok_or_else(|| value::no_key(line, key, names.iter().map(String::as_str)))?;
    let content_type = type_of(before.content_type);
    let value = match before.value {
        Some(_) if !names.is_empty() => return Err(malformed(format!("a field follows {TEXT} or {BASE64}"))),
        Some(value) => value,
        None if before.key.is_some() => [b"{", &text.as_bytes()[before.rest..]].concat(),
        None => text.as_bytes().to_vec(),
    };
    let siblings = before.siblings.unwrap_or_default();
    Ok(Record { line, key, value, content_type, expires: before.expires, siblings })
}

fn type_of(written: Option<Cow<'_, str>>) -> Cow<'static, str> {
    written.map_or(Cow::Borrowed(JSON), |text| Cow::Owned(text.into_owned()))
}

/// Values beside another one, from a list of objects that are written like records without keys. None if it is no such
/// list.
fn siblings_of(member: &RawValue) -> Option<Vec<Sibling>> {
    serde_json::from_str::<Vec<&RawValue>>(member.get()).ok()?.into_iter().map(sibling).collect()
}

fn sibling(member: &RawValue) -> Option<Sibling> {
    let text = member.get();
    // The key is that of the record.
    let mut before = Before { key: Some(Vec::new()), siblings: Some(Vec::new()), ..Before::default() };
    let (mut is_before, mut fields) = (true, 0);
    let walked = value::walk(text, |name, member| {
        is_before = is_before && before.take(text, &name, member);
        fields += usize::from(!is_before);
    });
    walked.ok().filter(|()| before.fault.is_none())?;
    let value = match before.value {
        Some(_) if fields > 0 => return None,
        Some(value) => value,
        None if before.rest > 0 => [b"{", &text.as_bytes()[before.rest..]].concat(),
        None => text.as_bytes().to_vec(),
    };
    Some(Sibling { value, content_type: type_of(before.content_type), expires: before.expires })
}

/// A date as `Timestamp::to_rfc3339` writes it.
pub fn date(text: &str) -> Option<Timestamp> {
    let since = humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Timestamp::from_micros(i64::try_from(since.as_micros()).ok()?).ok()
}

/// The key from a string, or from a number as written.
fn key_of(member: &RawValue) -> Option<Vec<u8>> {
    let is_fit = member.get().starts_with(|first: char| first == '"' || first == '-' || first.is_ascii_digit());
    value::text_of(member).filter(|_| is_fit).map(|text| text.into_owned().into_bytes())
}

/// The parser's message without its line number, which counts within this line only.
fn complaint(error: &serde_json::Error, text: &str) -> String {
    let message = error.to_string();
    let what = message.split(" at line ").next().unwrap_or(&message);
    // Python writes these words unless it is told `allow_nan=False`.
    let rest = text.get(error.column().saturating_sub(1)..).unwrap_or_default();
    let word = ["NaN", "Infinity"].into_iter().find(|word| rest.starts_with(word));
    let advice = word.map(|word| format!("; JSON has no {word}, so write null, or the word in quotes"));
    format!("not a JSON object: {what}, column {}{}", error.column(), advice.unwrap_or_default())
}

impl<'a> Before<'a> {
    /// Takes a member if it belongs to those before the value. Returns whether it does.
    fn take(&mut self, text: &str, name: &str, member: &'a RawValue) -> bool {
        match name {
            KEY | KEY_BASE64URL if self.key.is_none() => {
                let written = value::text_of(member);
                self.key = match written {
                    Some(key) if name == KEY => Some(key.into_owned().into_bytes()),
                    Some(key) => URL_SAFE_NO_PAD.decode(key.as_bytes()).ok(),
                    None => None,
                };
                if self.key.is_none() {
                    self.fault = Some("its key cannot be decoded");
                }
            }
            TYPE if self.key.is_some() && self.content_type.is_none() && self.value.is_none() => {
                self.content_type = value::text_of(member);
            }
            EXPIRES if self.key.is_some() && self.expires.is_none() && self.value.is_none() => {
                self.expires = value::text_of(member).and_then(|text| date(&text));
                if self.expires.is_none() {
                    self.fault = Some("its time of expiry is no date such as 2027-01-01T00:00:00Z");
                }
            }
            SIBLINGS if self.key.is_some() && self.siblings.is_none() && self.value.is_none() => {
                self.siblings = siblings_of(member);
                if self.siblings.is_none() {
                    self.fault = Some("its siblings are no list of values");
                }
            }
            TEXT if self.key.is_some() && self.value.is_none() => {
                self.value = value::text_of(member).map(|text| text.into_owned().into_bytes());
            }
            BASE64 if self.key.is_some() && self.value.is_none() => {
                self.value = value::text_of(member).and_then(|text| STANDARD.decode(text.as_bytes()).ok());
                if self.value.is_none() {
                    self.fault = Some("its value is not base64");
                }
            }
            _ => return false,
        }
        self.rest = behind(text, member);
        true
    }
}

/// The offset of the text after a member and its comma.
fn behind(text: &str, member: &RawValue) -> usize {
    let end = member.get().as_ptr().addr() - text.as_ptr().addr() + member.get().len();
    let spaces = text[end..].len() - text[end..].trim_ascii_start().len();
    if text[end + spaces..].starts_with(',') { end + spaces + 1 } else { end }
}

/// Appends one line with the key in a member of its own, or nothing.
pub fn write(stored: Stored<'_>, out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
    let Stored { key, value, content_type, expires, siblings } = stored;
    let begin = out.len();
    out.push(b'{');
    match std::str::from_utf8(key) {
        Ok(key) => push_member(out, KEY, key),
        Err(_) => push_member(out, KEY_BASE64URL, &URL_SAFE_NO_PAD.encode(key)),
    }
    if !siblings.is_empty() {
        push_name(out, SIBLINGS);
        out.push(b'[');
        for (index, sibling) in siblings.iter().enumerate() {
            out.extend_from_slice(if index > 0 { b",{" } else { b"{" });
            write_value(&sibling.value, &sibling.content_type, sibling.expires, out);
        }
        out.push(b']');
    }
    write_value(value, content_type, expires, out);
    out.push(b'\n');
    if !siblings.is_empty() && out.len() - begin > RECORD_BYTES_MAX {
        out.truncate(begin);
        return Err(Unrepresentable::SiblingsTooLarge);
    }
    Ok(())
}

/// Appends the value alone, which holds its key in `field`, or nothing.
pub fn write_plain(stored: Stored<'_>, field: &str, out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
    if stored.content_type != JSON {
        return Err(Unrepresentable::OtherType(stored.content_type.to_string()));
    }
    let key = std::str::from_utf8(stored.key).map_err(|_| Unrepresentable::KeyNotText)?;
    let mut held = None;
    let walked = line_of(stored.value).map(|text| {
        value::walk(text, |name, member| {
            if name == field {
                held = value::text_of(member);
            }
        })
    });
    match walked {
        Some(Ok(())) => value::is_key(held.as_deref(), field, key)?,
        None if stored.value.contains(&b'\n') || stored.value.contains(&b'\r') => return Err(Unrepresentable::Lines),
        Some(Err(_)) | None => return Err(Unrepresentable::NotAnObject),
    }
    out.extend_from_slice(stored.value);
    out.push(b'\n');
    Ok(())
}

/// Appends a value to an object that is open, and closes it.
fn write_value(value: &[u8], content_type: &str, expires: Option<Timestamp>, out: &mut Vec<u8>) {
    if content_type != JSON {
        push_member(out, TYPE, content_type);
    }
    if let Some(expires) = expires {
        push_member(out, EXPIRES, &expires.to_rfc3339());
    }
    if let Some(rest) = line_of(value).filter(|text| is_plain_object(text)).map(|_| &value[1..]) {
        if rest.trim_ascii_start() != b"}" {
            push_comma(out);
        }
        out.extend_from_slice(rest);
        return;
    }
    match std::str::from_utf8(value) {
        Ok(text) if text.len() <= TEXT_BYTES_MAX || is_short_as_text(value) => push_member(out, TEXT, text),
        Ok(_) | Err(_) => push_member(out, BASE64, &STANDARD.encode(value)),
    }
    out.push(b'}');
}

/// Appends a comma, unless the object has no member yet.
fn push_comma(out: &mut Vec<u8>) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
}

fn push_name(out: &mut Vec<u8>, name: &str) {
    push_comma(out);
    value::push_string(out, name);
    out.push(b':');
}

fn push_member(out: &mut Vec<u8>, name: &str, text: &str) {
    push_name(out, name);
    value::push_string(out, text);
}

/// Whether a text is at most as long as a JSON string as in base64, which always fits a line. Control characters take
/// up to six bytes each as a string.
fn is_short_as_text(text: &[u8]) -> bool {
    let escaped = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0C => 2,
        0..0x20 => 6,
        _ => 1,
    };
    text.iter().map(escaped).sum::<usize>() <= text.len().div_ceil(3) * 4
}

/// A value that may be a JSON object on one line, which reading does not trim.
fn line_of(value: &[u8]) -> Option<&str> {
    let is_a_line = |text: &&str| text.starts_with('{') && text.ends_with('}') && !text.contains(['\n', '\r']);
    std::str::from_utf8(value).ok().filter(is_a_line)
}

/// Whether a text is an object whose first members cannot be confused with those before a value.
fn is_plain_object(text: &str) -> bool {
    let mut first = None;
    let walked = value::walk(text, |name, _| {
        first.get_or_insert(name);
    });
    walked.is_ok() && !first.is_some_and(|name| [TYPE, EXPIRES, SIBLINGS, TEXT, BASE64].contains(&&*name))
}
