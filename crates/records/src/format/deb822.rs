//! deb822, the format of Debian's package indexes: stanzas of `Field: value`, separated by empty lines.
//!
//! A line that begins with a space or tab continues the field above: a line break and the rest of the line, without
//! that first character, are added to the value. A line that begins with `#` is a comment. Field names are compared
//! without case, and a name may occur only once in a stanza (Debian policy 5.1).

use super::{
    NOT_UTF8, ReadError, Record,
    limits::{FIELDS_MAX, RECORD_BYTES_MAX},
    lines::Next,
    record_source::{RecordSource, too_large},
    value::{Field, Unrepresentable, shortened},
};
use std::io::BufRead;

/// The record of the next stanza. An invalid stanza is refused at once, and the next call skips its rest.
pub fn next<R: BufRead>(
    source: &mut RecordSource<R>,
    is_in_bad_stanza: &mut bool,
) -> Result<Option<Record>, ReadError> {
    let mut fields: Vec<(String, String)> = Vec::new();
    let (mut first, mut bytes) = (None, 0);
    loop {
        let next = source.first_line()?;
        let line = source.number();
        let text = line_of(source.text());
        match next {
            Next::End => break,
            Next::Line if line == 1 && text.contains(&b'\r') => {
                return Err(ReadError::Header { line, what: "the lines of deb822 end with a line feed".into() });
            }
            Next::Line if text.iter().all(|byte| matches!(byte, b' ' | b'\t')) => {
                *is_in_bad_stanza = false;
                if first.is_some() {
                    break;
                }
                continue;
            }
            Next::Line if text.starts_with(b"#") => continue,
            Next::Line | Next::TooLong if *is_in_bad_stanza => continue,
            Next::Line | Next::TooLong => {}
        }
        let began = *first.get_or_insert(line);
        bytes += text.len();
        let taken = match next == Next::TooLong || bytes > RECORD_BYTES_MAX {
            true => Err(too_large(began, "the stanza")),
            false => take(&mut fields, text).map_err(|what| ReadError::Malformed { line, what }),
        };
        taken.inspect_err(|_| *is_in_bad_stanza = true)?;
    }
    fields.retain(|(_, text)| !source.conventions.nulls.contains(text));
    first.map(|line| source.record(fields, str::eq_ignore_ascii_case, line)).transpose()
}

/// A line without its end. All carriage returns before the line break are removed too, so that no value has a line that
/// ends with one.
fn line_of(mut line: &[u8]) -> &[u8] {
    line = line.strip_suffix(b"\n").unwrap_or(line);
    while let Some(shorter) = line.strip_suffix(b"\r") {
        line = shorter;
    }
    line
}

/// Adds one line of a stanza to its fields.
fn take(fields: &mut Vec<(String, String)>, line: &[u8]) -> Result<(), String> {
    let text = std::str::from_utf8(line).map_err(|_| NOT_UTF8.to_string())?;
    if let Some(more) = text.strip_prefix([' ', '\t']) {
        let (_, value) = fields.last_mut().ok_or("a line that continues nothing")?;
        value.push('\n');
        value.push_str(more);
        return Ok(());
    }
    let (name, value) =
        text.split_once(':').ok_or_else(|| format!("no field, and no continuation of one: {:?}", shortened(text)))?;
    if !is_name(name) {
        return Err(format!("{:?} is no name of a field", shortened(name)));
    }
    if fields.len() >= FIELDS_MAX {
        return Err(format!("more than {FIELDS_MAX} fields"));
    }
    if fields.iter().any(|(other, _)| other.eq_ignore_ascii_case(name)) {
        return Err(format!("two fields {}", shortened(name)));
    }
    fields.push((name.to_string(), value.trim_start_matches([' ', '\t']).to_string()));
    Ok(())
}

/// Whether a text can be a field name: printable ASCII without space and colon, not beginning like a comment or an
/// option.
fn is_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(['#', '-'])
        && name.bytes().all(|byte| matches!(byte, b'!'..=b'~') && byte != b':')
}

/// Appends one stanza and the empty line behind it, or nothing.
pub fn write(fields: &[Field<'_>], out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
    for (index, Field { name, text, .. }) in fields.iter().enumerate() {
        if !is_name(name) {
            return Err(Unrepresentable::Name(shortened(name)));
        }
        if fields[..index].iter().any(|other| other.name.eq_ignore_ascii_case(name)) {
            return Err(Unrepresentable::Twice(shortened(name)));
        }
        if let Some(what) = why_not(text) {
            return Err(Unrepresentable::Text { field: shortened(name), what });
        }
    }
    for Field { name, text, .. } in fields {
        out.extend_from_slice(name.as_bytes());
        out.push(b':');
        for line in text.split('\n').enumerate() {
            match line {
                (0, "") => {}
                (0, line) => out.extend([b" ", line.as_bytes()].concat()),
                (_, line) => out.extend([b"\n ", line.as_bytes()].concat()),
            }
        }
        out.push(b'\n');
    }
    out.push(b'\n');
    Ok(())
}

/// The reason why a text would read back differently; None if it would read back the same.
fn why_not(text: &str) -> Option<&'static str> {
    let mut lines = text.split('\n');
    if lines.next().is_some_and(|first| first.starts_with([' ', '\t'])) {
        return Some("begins with a space");
    }
    if lines.any(|line| line.trim_matches([' ', '\t', '\r']).is_empty()) {
        return Some("has an empty line, which ends a stanza");
    }
    text.split('\n').any(|line| line.ends_with('\r')).then_some("has a carriage return at the end of a line")
}
