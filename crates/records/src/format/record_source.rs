//! The input of all formats' readers: the lines of a file, and the name of the field that holds the key.

use super::{
    Dialect, ReadError, Record,
    limits::RECORD_BYTES_MAX,
    lines::{Lines, Next},
    value::{self, JSON},
};
use crate::{
    Conventions,
    signs::{Sign, Signs},
};
use std::{
    io::{self, BufRead},
    rc::Rc,
};

pub struct RecordSource<R> {
    pub lines: Lines<R>,
    key: Option<String>,
    /// Whether records are rows: all their fields are columns, and the table knows which are the key.
    pub is_of_rows: bool,
    /// Whether the table gets a column for each field that has none.
    pub adds_columns: bool,
    pub dialect: Dialect,
    pub conventions: Conventions,
    /// As in `Reader::expecting`; empty if they are unknown.
    pub columns: Vec<String>,
    pub signs: Rc<Signs>,
    /// The signs that the file must show for the reading of the current record, each with the refusal if it does not.
    pub needs: Vec<(Sign, &'static str)>,
    /// The lines of the current record.
    buffer: Vec<u8>,
}

impl<R: BufRead> RecordSource<R> {
    pub fn new(source: R, key: Option<&str>) -> Self {
        RecordSource {
            lines: Lines::new(source),
            key: key.map(str::to_string),
            is_of_rows: false,
            adds_columns: false,
            dialect: Dialect::Plain,
            conventions: Conventions::default(),
            columns: Vec::new(),
            signs: Rc::default(),
            needs: Vec::new(),
            buffer: Vec::new(),
        }
    }

    /// The field that holds the key, if the caller named one.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// The record with these fields. `same` compares field names, with or without case.
    pub fn record(
        &self,
        fields: Vec<(String, String)>,
        same: fn(&str, &str) -> bool,
        line: u64,
    ) -> Result<Record, ReadError> {
        match self.is_of_rows {
            true => Ok(Record::new(line, Vec::new(), value::object(&fields), JSON.into())),
            false => value::record(fields, self.key(), same, line),
        }
    }

    /// Replaces the buffer's content with the next line.
    pub fn first_line(&mut self) -> io::Result<Next> {
        self.buffer.clear();
        self.next_line()
    }

    /// Appends the next line to the buffer.
    pub fn next_line(&mut self) -> io::Result<Next> {
        self.lines.next(&mut self.buffer, RECORD_BYTES_MAX)
    }

    pub fn next_byte(&mut self) -> io::Result<Option<u8>> {
        self.lines.next_byte()
    }

    /// The lines in the buffer, with their ends.
    pub fn text(&self) -> &[u8] {
        &self.buffer
    }

    /// Number of the line that was read last; the first is 1.
    pub fn number(&self) -> u64 {
        self.lines.number()
    }

    /// Number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.lines.offset()
    }
}

/// The error of a record, called `what`, that does not fit the buffer.
pub fn too_large(line: u64, what: &'static str) -> ReadError {
    ReadError::TooLarge { line, what, most: RECORD_BYTES_MAX }
}
