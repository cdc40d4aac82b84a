//! csv as in RFC 4180: a line of column names, then one line per record. A cell in quotes may contain any text.
//!
//! This reader exists because no library distinguishes a missing field (an empty cell) from an empty one (`""`), which
//! is needed to read back what was written. Also, a quote that is never closed must not load the rest of the file into
//! memory.

use super::{
    ReadError, Record,
    limits::FIELDS_MAX,
    lines::Next,
    record_source::{RecordSource, too_large},
    value::{self, Field, Unrepresentable, shortened},
};
use kula_types::{Map, Set};
use std::io::BufRead;

/// A cell; None if it is empty and has no quotes.
type Cell = Option<String>;

/// The columns' names. A column without a name, such as the row numbers of pandas and R, is named after its position. A
/// second column with the same name is called `name.1`, as in pandas and R.
pub struct Header {
    names: Vec<String>,
    /// Number of columns up to the last one with a name in the file.
    named: usize,
    /// Remarks about names that were invented.
    notes: Vec<String>,
}

/// The record of the next row. The first row of a file becomes its header.
pub fn next<R: BufRead>(
    source: &mut RecordSource<R>,
    header: &mut Option<Header>,
) -> Result<Option<Record>, ReadError> {
    let header = match header {
        Some(header) => header,
        None => match Header::read(source)? {
            Some(read) => header.insert(read),
            None => return Ok(None),
        },
    };
    let Some((line, cells)) = row(source)? else { return Ok(None) };
    // Commas at the end of a line only add empty cells.
    let filled = cells.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    if cells.len() < header.named || filled > header.names.len() {
        let what = format!("cells: {}, columns: {}", cells.len(), header.names.len());
        return Err(ReadError::Malformed { line, what });
    }
    let fields = header.names.iter().zip(cells).filter_map(|(name, cell)| Some((name.clone(), cell?))).collect();
    let record = source.record(fields, |name, key| name == key, line);
    record.map(Some).map_err(|fault| match fault {
        // The header has a column for the key, so the cell in this row is empty.
        ReadError::NoKey { line, .. } => ReadError::EmptyKey { line },
        other => other,
    })
}

/// The next non-empty row, and the line on which it begins.
fn row<R: BufRead>(source: &mut RecordSource<R>) -> Result<Option<(u64, Vec<Cell>)>, ReadError> {
    loop {
        let began = source.number() + 1;
        let malformed = |what: &str| ReadError::Malformed { line: began, what: what.into() };
        let mut row = Row::default();
        let (mut next, mut from) = (source.first_line()?, 0);
        loop {
            match next {
                Next::End if from == 0 => return Ok(None),
                Next::End => return Err(malformed("a quote that is opened here never closes")),
                Next::TooLong => return Err(too_large(began, "the row")),
                Next::Line => {}
            }
            row.take(&source.text()[from..]).map_err(malformed)?;
            if row.at != At::Quoted {
                break;
            }
            from = source.text().len();
            next = source.next_line()?;
        }
        let cells = row.end().map_err(malformed)?;
        if cells.iter().any(Option::is_some) || cells.len() > 1 {
            return Ok(Some((began, cells)));
        }
    }
}

impl Header {
    /// Reads the header; None if the file is empty. An invalid header is an error of the whole file, because the cells
    /// have no meaning without names.
    fn read<R: BufRead>(source: &mut RecordSource<R>) -> Result<Option<Header>, ReadError> {
        let unusable = |fault| match fault {
            ReadError::Malformed { line, what } | ReadError::NoKey { line, what, .. } => {
                ReadError::Header { line, what }
            }
            ReadError::TooLarge { line, what, most } => {
                ReadError::Header { line, what: format!("{what} is more than {most} bytes") }
            }
            other => other,
        };
        let Some((line, cells)) = row(source).map_err(unusable)? else { return Ok(None) };
        let header = Header::new(cells);
        if source.is_of_rows { Ok(Some(header)) } else { header.with_key(source.key(), line).map(Some) }
    }

    /// Remarks about columns whose names were invented.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    fn new(cells: Vec<Cell>) -> Self {
        let given: Vec<String> = cells.into_iter().map(Option::unwrap_or_default).collect();
        let mut taken: Set<String> = given.iter().cloned().collect();
        let mut header = Header { names: Vec::new(), named: 0, notes: Vec::new() };
        for (index, name) in given.into_iter().enumerate() {
            let number = index + 1;
            if !name.is_empty() {
                header.named = number;
            }
            if !name.is_empty() && !header.names.contains(&name) {
                header.names.push(name);
                continue;
            }
            let (plain, why) = match name.is_empty() {
                true => (Some(format!("column_{number}")), "has no name".to_string()),
                false => (None, format!("is another {}", shortened(&name))),
            };
            let stem = plain.clone().unwrap_or(name);
            let mut names = plain.into_iter().chain((1..).map(|count| format!("{stem}.{count}")));
            // There are more candidates than columns, so one is free.
            let free = names.find(|free| taken.insert(free.clone())).unwrap_or_default();
            header.notes.push(format!("column {number} {why}: what stands in it is stored as {}", shortened(&free)));
            header.names.push(free);
        }
        header
    }

    /// Finds the column that holds the key, or fails if there is none.
    fn with_key(self, key: Option<&str>, line: u64) -> Result<Self, ReadError> {
        let has_key = match key {
            None => self.names.first().is_some_and(|name| name == value::KEY),
            Some(key) => self.names.iter().any(|name| name == key),
        };
        if has_key { Ok(self) } else { Err(value::no_key_column(line, key, &self.names)) }
    }
}

/// The position of the next byte in a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum At {
    /// At the beginning of a cell.
    #[default]
    Start,
    Plain,
    Quoted,
    /// After a quote in a quoted cell: the end of the cell, or the first of two quotes.
    Quote,
    /// After a carriage return outside quotes.
    Return,
    /// After the end of the row.
    Over,
}

/// The part of a row that was read so far.
#[derive(Default)]
struct Row {
    at: At,
    cells: Vec<Cell>,
    cell: Vec<u8>,
    /// The cell has quotes.
    is_quoted: bool,
}

impl Row {
    fn take(&mut self, line: &[u8]) -> Result<(), &'static str> {
        for &byte in line {
            self.at = match (self.at, byte) {
                (At::Quoted, b'"') => At::Quote,
                (At::Quoted, _) | (At::Plain, b'"') => self.push(byte, self.at),
                (At::Quote, b'"') => self.push(byte, At::Quoted),
                (At::Start, b'"') => {
                    self.is_quoted = true;
                    At::Quoted
                }
                (At::Start | At::Plain | At::Quote, b',') => {
                    self.close()?;
                    At::Start
                }
                (_, b'\n') => At::Over,
                (At::Start | At::Plain | At::Quote, b'\r') => At::Return,
                (At::Start | At::Plain, _) => self.push(byte, At::Plain),
                (At::Quote, _) => return Err("characters behind a closing quote"),
                (At::Return | At::Over, _) => return Err("a carriage return outside of quotes"),
            };
        }
        Ok(())
    }

    fn push(&mut self, byte: u8, at: At) -> At {
        self.cell.push(byte);
        at
    }

    fn close(&mut self) -> Result<(), &'static str> {
        let text = String::from_utf8(std::mem::take(&mut self.cell)).map_err(|_| "it is not UTF-8")?;
        let is_there = std::mem::take(&mut self.is_quoted) || !text.is_empty();
        self.cells.push(is_there.then_some(text));
        if self.cells.len() > FIELDS_MAX { Err("more than 1024 cells") } else { Ok(()) }
    }

    fn end(mut self) -> Result<Vec<Cell>, &'static str> {
        self.close()?;
        Ok(self.cells)
    }
}
const _: () = assert!(FIELDS_MAX == 1_024);

/// The columns of a table, in the order in which they were first seen.
#[derive(Debug, Default)]
pub struct Columns {
    names: Vec<String>,
    indices: Map<String, usize>,
}

impl Columns {
    pub fn take(&mut self, fields: &[Field<'_>]) -> Result<(), Unrepresentable> {
        for field in fields {
            if self.indices.contains_key(&*field.name) {
                continue;
            }
            if field.name.is_empty() {
                return Err(Unrepresentable::Name(String::new()));
            }
            if self.names.len() >= FIELDS_MAX {
                return Err(Unrepresentable::TooManyFields);
            }
            self.indices.insert(field.name.to_string(), self.names.len());
            self.names.push(field.name.to_string());
        }
        Ok(())
    }

    pub fn write_head(&self, out: &mut Vec<u8>) {
        if !self.names.is_empty() {
            write_row(self.names.iter().map(|name| Some(name.as_str())), out);
        }
    }

    /// Appends one row, or nothing.
    pub fn write(&self, fields: &[Field<'_>], out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
        let mut cells: Vec<Option<&str>> = vec![None; self.names.len()];
        for field in fields {
            // `look_at` has seen every column before.
            let index = self.indices.get(&*field.name).ok_or_else(|| Unrepresentable::Name(shortened(&field.name)))?;
            cells[*index] = Some(&field.text);
        }
        write_row(cells.into_iter(), out);
        Ok(())
    }
}

fn write_row<'a>(cells: impl Iterator<Item = Option<&'a str>>, out: &mut Vec<u8>) {
    for (index, cell) in cells.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        match cell {
            None => {}
            Some(text) if text.is_empty() || text.contains(['"', ',', '\n', '\r']) => {
                out.push(b'"');
                out.extend_from_slice(text.replace('"', "\"\"").as_bytes());
                out.push(b'"');
            }
            Some(text) => out.extend_from_slice(text.as_bytes()),
        }
    }
    out.push(b'\n');
}
