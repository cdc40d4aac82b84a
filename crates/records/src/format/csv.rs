//! csv as in RFC 4180: a line of column names, then one line per record. A cell in quotes may contain any text.
//!
//! This reader exists because no library distinguishes a missing field (an empty cell) from an empty one (`""`), which
//! is needed to read back what was written. Also, a quote that is never closed must not load the rest of the file into
//! memory.

use super::{
    Dialect, ReadError, Record,
    csv_delimiter::shown,
    csv_doubts::Doubts,
    csv_row::{Cell, Escapes, Row, Syntax},
    formula,
    limits::{FIELDS_MAX, TITLE_ROWS_MAX},
    record_source::RecordSource,
    value::{self, Field, Unrepresentable, shortened},
};
use crate::rows::column_name;
use kula_types::{Map, Set};
use std::io::BufRead;

const NO_NAME: &str = "has no name";

/// The columns' names. A column without a name, such as the row numbers of pandas and R, is named after its position. A
/// second column with the same name is called `name.1`, as in pandas and R.
#[derive(Default)]
pub struct Header {
    names: Vec<String>,
    /// Positions of the columns that `--names` leaves out.
    ignored: Vec<usize>,
    /// Number of columns up to the last one with a name in the file.
    named: usize,
    /// Remarks about names that were invented, and about doubtful rows.
    notes: Vec<String>,
    syntax: Syntax,
    doubts: Doubts,
    /// The first record of a file without a header.
    unread: Option<Row>,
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
    let Some(Row { line, mut cells, .. }) = header.next_row(source)? else { return Ok(None) };
    header.ignored.iter().for_each(|at| drop(cells.get_mut(*at).map(Option::take)));
    // Commas at the end of a line only add empty cells.
    let filled = cells.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    if cells.len() < header.named || filled > header.names.len() {
        let what = format!(
            "cells: {}, columns: {}, delimiter: {}",
            cells.len(),
            header.names.len(),
            shown(header.delimiter())
        );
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
        let Some(first) = Row::read(source, None).map_err(unusable)? else { return Ok(None) };
        let (columns, names) = (&source.columns, &source.conventions.names);
        let is_column = |cell: &&str| columns.contains(&cell.to_string()) || columns.contains(&column_name(cell));
        // Where columns are added, half of the names may be new.
        let is_header =
            2 * first.filled().filter(is_column).count() + usize::from(source.adds_columns) > first.cells.len();
        let has_default_order =
            names.is_empty() && source.dialect == Dialect::Cqlsh && !columns.is_empty() && !is_header;
        let (mut header, line) = if has_default_order || !names.is_empty() {
            let mut header =
                Header::new((if has_default_order { columns } else { names }).iter().cloned().map(Some).collect());
            header.ignored.extend((0..names.len()).filter(|at| names[*at].is_empty()));
            header.notes.retain(|note| !note.contains(NO_NAME));
            let note = format!(
                "the file has no header, so its columns are taken to be {}; --names gives others",
                columns.join(",")
            );
            header.notes.extend(has_default_order.then_some(note));
            let repeats =
                first.filled().map(|name| column_name(name.trim())).eq(names.iter().map(|name| column_name(name)));
            let (line, doubts) = (first.line, Doubts::new(&first, &source.conventions));
            header.notes.extend(repeats.then(|| format!("line {line} has the names of --names, and is not imported")));
            (Header { syntax: first.syntax, doubts, unread: (!repeats).then_some(first), ..header }, line)
        } else {
            let title = first.line;
            let row = below_titles(source, first)?;
            let (line, syntax, doubts) = (row.line, row.syntax, Doubts::new(&row, &source.conventions));
            let mut header = Header { syntax, doubts, ..Header::new(row.cells) };
            header.notes.extend(syntax.is_padded.then(|| {
                "the header has spaces behind its delimiters, so those around cells are not stored; --delimiter keeps them".into()
            }));
            let above = format!(
                "the header is in line {line}; the lines above it are not imported, which --skip-lines {} confirms",
                line - 1
            );
            header.notes.extend((line > title).then_some(above));
            (header, line)
        };
        if let Some(other) = header.syntax.other_delimiter.map(shown) {
            let taken = shown(header.delimiter());
            header.notes.push(format!(
                "line {line}: the delimiter is taken to be {taken}, which --delimiter {taken} confirms; --delimiter {other} may fit too"
            ));
        }
        if source.is_of_rows { Ok(Some(header)) } else { header.with_key(source.key(), line).map(Some) }
    }

    fn next_row<R: BufRead>(&mut self, source: &mut RecordSource<R>) -> Result<Option<Row>, ReadError> {
        while let Some(mut row) =
            self.unread.take().map_or_else(|| Row::read(source, Some(self.syntax)), |row| Ok(Some(row)))?
        {
            // A line of spaces is a value only if the file has a single column.
            if row.cells.len() < self.named && row.filled().all(|text| text.trim().is_empty()) {
                continue;
            }
            let repeats =
                row.filled().eq(&self.names).then_some("the header stands here again, and is read as a record");
            let (line, given) = (row.line, &source.conventions);
            let doubts = self.doubts.of(&row, source.text(), self.named, given);
            for remark in doubts.into_iter().chain([repeats]).flatten() {
                if !self.notes.iter().any(|note| note.ends_with(remark)) {
                    self.notes.push(format!("line {line}: {remark}"));
                }
            }
            for (at, (cell, is_quoted)) in
                row.cells.iter_mut().zip(&row.quoted).enumerate().filter(|_| !given.nulls.is_empty())
            {
                // A writer with a word for null means text by an empty cell.
                if self.syntax.escapes != Escapes::Backslash && at < self.named {
                    cell.get_or_insert_default();
                }
                cell.take_if(|text| {
                    given.nulls.contains(&if *is_quoted { format!("\"{text}\"") } else { text.clone() })
                });
            }
            return Ok(Some(row));
        }
        Ok(None)
    }

    pub fn delimiter(&self) -> u8 {
        self.syntax.delimiter
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Remarks about columns whose names were invented.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    fn new(cells: Vec<Cell>) -> Self {
        let given: Vec<String> = cells.into_iter().map(Option::unwrap_or_default).collect();
        let mut taken: Set<String> = given.iter().cloned().collect();
        let mut header = Header::default();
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
                true => (Some(format!("column_{number}")), NO_NAME.to_string()),
                false => (None, format!("is another {}", shortened(&name))),
            };
            let stem = plain.clone().unwrap_or(name);
            let mut names = plain.into_iter().chain((1..).map(|count| format!("{stem}.{count}")));
            // There are more candidates than columns, so one is free.
            let free = names.find(|free| taken.insert(free.clone())).unwrap_or_default();
            header.notes.push(format!(
                "column {number} {why}: what stands in it is stored as {}; --skip-lines 1 --names gives other names, and leaves out a column for an empty one",
                shortened(&free)
            ));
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
        if has_key { Ok(self) } else { Err(value::no_key_column(line, key, &self.names, Some(self.delimiter()))) }
    }
}

/// The header. Rows of one cell that is neither the key nor a column are titles, if a row with such a name follows.
fn below_titles<R: BufRead>(source: &mut RecordSource<R>, first: Row) -> Result<Row, ReadError> {
    let key = (!source.is_of_rows).then(|| source.key().unwrap_or(value::KEY));
    let known: Set<String> = source.columns.iter().map(String::as_str).chain(key).map(column_name).collect();
    let is_header = |row: &Row| row.filled().any(|name| known.contains(&column_name(name.trim())));
    let has_unnamed_column = || Header::new(first.cells.clone()).names.iter().any(|name| known.contains(name));
    if source.columns.len() > 1 && first.filled().count() > 1 && !is_header(&first) && !has_unnamed_column() {
        let what = format!(
            "it names no column of the table; a file without a header needs --names, as in --names {}",
            source.columns.join(",")
        );
        return Err(ReadError::Header { line: first.line, what });
    }
    if known.is_empty() || is_header(&first) || first.filled().count() > 1 {
        return Ok(first);
    }
    for _ in 0..TITLE_ROWS_MAX {
        match Row::read(source, None) {
            Ok(Some(row)) if row.filled().count() == 1 => {}
            Ok(Some(row)) if is_header(&row) => return Ok(row),
            _ => break,
        }
    }
    let names = Vec::from_iter(first.filled().map(String::from));
    Err(match source.is_of_rows {
        true => {
            let what = format!(
                "the header {} names no column; commas, tabs, ; or | separate names, or --delimiter does; a file without a header needs --names",
                shortened(&names[0])
            );
            ReadError::Header { line: first.line, what }
        }
        false => value::no_key_column(first.line, source.key(), &names, Some(first.syntax.delimiter)),
    })
}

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
        // The reader takes its delimiter and padding from the header.
        let could_mislead = |name: &str| name.starts_with(' ') || name.contains(['\t', ';', '|']);
        if !self.names.is_empty() {
            write_row(self.names.iter().map(|name| Some(name.as_str())), could_mislead, out);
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
        write_row(cells.into_iter(), |_| false, out);
        Ok(())
    }
}

fn write_row<'a>(cells: impl Iterator<Item = Option<&'a str>>, needs_quotes: fn(&str) -> bool, out: &mut Vec<u8>) {
    for (index, cell) in cells.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        match cell {
            None => {}
            Some(text)
                if text.is_empty()
                    || text.contains(['"', ',', '\n', '\r'])
                    || needs_quotes(text)
                    || formula::needs_mark(text) =>
            {
                out.push(b'"');
                out.extend(formula::needs_mark(text).then_some(b'\''));
                out.extend_from_slice(text.replace('"', "\"\"").as_bytes());
                out.push(b'"');
            }
            Some(text) => out.extend_from_slice(text.as_bytes()),
        }
    }
    out.push(b'\n');
}
