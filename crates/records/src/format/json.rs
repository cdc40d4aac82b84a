//! JSON with any line breaks: an array of objects, or objects one after another. Only one object is in memory.

use super::{NOT_UTF8, ReadError, Record, jsonl, limits::RECORD_BYTES_MAX, record_source::RecordSource};
use std::io::BufRead;

/// Finds the ends of objects; `jsonl` parses them.
#[derive(Default)]
pub struct Splitter {
    is_in_array: bool,
}

impl Splitter {
    pub fn next<R: BufRead>(&mut self, source: &mut RecordSource<R>) -> Result<Option<Record>, ReadError> {
        loop {
            let line = source.number() + 1;
            match (source.next_byte()?, self.is_in_array) {
                (None, false) => return Ok(None),
                (None, true) => return Err(broken(line, "the file ends inside its array")),
                (Some(b'['), false) | (Some(b']'), true) => self.is_in_array = !self.is_in_array,
                (Some(b' ' | b'\t' | b'\r' | b'\n'), _) | (Some(b','), true) => {}
                (Some(b'{'), _) => {
                    let text = String::from_utf8(object(source, line)?);
                    let text = text.map_err(|_| ReadError::Malformed { line, what: NOT_UTF8.into() })?;
                    return if source.is_of_rows {
                        jsonl::row(&text, line)
                    } else {
                        jsonl::record(&text, source.key(), line)
                    }
                    .map(Some);
                }
                (Some(_), _) => return Err(broken(line, "a record is a JSON object, which begins with {")),
            }
        }
    }
}

/// The object whose opening brace was just read, on one line.
fn object<R: BufRead>(source: &mut RecordSource<R>, line: u64) -> Result<Vec<u8>, ReadError> {
    let (mut text, mut depth, mut is_in_string, mut is_escaped) = (vec![b'{'], 1_usize, false, false);
    while depth > 0 {
        let mut byte = source.next_byte()?.ok_or_else(|| broken(line, "the object that begins here never closes"))?;
        match (byte, is_in_string) {
            _ if std::mem::take(&mut is_escaped) => {}
            (b'\\', true) => is_escaped = true,
            (b'"', _) => is_in_string = !is_in_string,
            (b'\n', true) => return Err(broken(source.number(), "a quote that is opened here never closes")),
            (b'{', false) => depth += 1,
            (b'}', false) => depth -= 1,
            (b'\n' | b'\r', false) => byte = b' ',
            _ => {}
        }
        text.push(byte);
        if text.len() > RECORD_BYTES_MAX {
            return Err(broken(line, &format!("the object is more than {RECORD_BYTES_MAX} bytes")));
        }
    }
    Ok(text)
}

fn broken(line: u64, what: &str) -> ReadError {
    ReadError::Header { line, what: what.into() }
}
