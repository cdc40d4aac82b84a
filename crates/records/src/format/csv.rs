//! csv as in RFC 4180: a line of column names, then one line per record. A cell in quotes may contain any text.
//!
//! This reader exists because no library distinguishes a missing field (an empty cell) from an empty one (`""`), which
//! is needed to read back what was written. Also, a quote that is never closed must not load the rest of the file into
//! memory.

use super::{
    Dialect, ReadError, Record,
    csv_delimiter::shown,
    csv_doubts,
    csv_row::{Cell, Escapes, Row, Syntax},
    formula,
    limits::{FIELDS_MAX, TITLE_ROWS_MAX},
    record_source::RecordSource,
    value::{self, Field, Unrepresentable, shortened},
};
use crate::{
    rows::column_name,
    signs::{FILE, Sign},
};
use kula_types::{Map, Set};
use std::io::BufRead;

/// The columns' names. A column without a name, such as the row numbers of pandas and R, is named after its position. A
/// second column with the same name is called `name.1`, as in pandas and R.
#[derive(Default)]
pub struct Header {
    names: Vec<String>,
    /// Positions of the columns that `--names` leaves out.
    ignored: Vec<usize>,
    /// Number of columns up to the last one with a name in the file.
    named: usize,
    syntax: Syntax,
    /// The header's text, which stands again in files that were joined.
    text: Vec<u8>,
    /// Number of cells of the first record, or of columns if that is more.
    width: Option<usize>,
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
    // Commas at the end of a line only add empty cells. Those of a single line show a comma that lacks its quotes.
    let filled = cells.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    let is_fit = cells.len() >= header.named && filled <= header.names.len();
    let width = cells.len().max(header.names.len());
    let first = if is_fit { *header.width.get_or_insert(width) } else { width };
    if first > width {
        return Err(ReadError::Header {
            line,
            what: format!("cells: {}, and {first} in the first record", cells.len()),
        });
    } else if !is_fit || first < width {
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
        let (header, line) = if has_default_order || !names.is_empty() {
            let mut header =
                Header::new((if has_default_order { columns } else { names }).iter().cloned().map(Some).collect());
            header.ignored.extend((0..names.len()).filter(|at| names[*at].is_empty()));
            let repeats =
                first.filled().map(|name| column_name(name.trim())).eq(names.iter().map(|name| column_name(name)));
            let line = first.line;
            (Header { syntax: first.syntax, unread: (!repeats).then_some(first), ..header }, line)
        } else {
            let mut row = below_titles(source, first)?;
            let mut plain = row.cells.iter().zip(&row.quoted).filter(|it| it.0.as_deref().is_some_and(is_plain));
            let is_export = plain.next_back().is_some_and(|it| *it.1) && plain.map(|it| !*it.1).min() == Some(true);
            let is_export = is_export || (source.text().ends_with(b"\r\n") && source.lines.is_next(b'\n')?);
            source.signs.note(FILE, Sign::Export, is_export && row.syntax.delimiter == b',');
            row.quoted.contains(&true).then(|| source.signs.note(FILE, Sign::Quoting, true));
            unmark(&mut row, source);
            (
                Header { syntax: row.syntax, text: source.text().trim_ascii_end().into(), ..Header::new(row.cells) },
                row.line,
            )
        };
        source.signs.note(FILE, Sign::Semicolons, header.delimiter() == b';');
        if source.is_of_rows { Ok(Some(header)) } else { header.with_key(source.key(), line).map(Some) }
    }

    fn next_row<R: BufRead>(&mut self, source: &mut RecordSource<R>) -> Result<Option<Row>, ReadError> {
        while let Some(mut row) =
            self.unread.take().map_or_else(|| Row::read(source, Some(self.syntax)), |row| Ok(Some(row)))?
        {
            // A line of spaces, the end mark of DOS, or the header once more, is a value only if the file has a single column.
            let is_blank = row.cells.len() < self.named && row.filled().all(|text| matches!(text.trim(), "" | "\x1a"));
            if is_blank || (self.named > 1 && source.text().trim_ascii_end() == self.text) {
                continue;
            }
            if !source.signs.has(FILE, Sign::Export) {
                csv_doubts::judge(&row, source)
                    .map_err(|why| ReadError::Header { line: row.line, what: why.into() })?;
            }
            unmark(&mut row, source);
            let given = &source.conventions;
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
            let plain = name.is_empty().then(|| format!("column_{number}"));
            let stem = plain.clone().unwrap_or(name);
            let mut names = plain.into_iter().chain((1..).map(|count| format!("{stem}.{count}")));
            // There are more candidates than columns, so one is free.
            header.names.extend(names.find(|free| taken.insert(free.clone())));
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

/// Whether no writer has a reason to quote this name alone. An export shows itself by quotes around the last such name. If it
/// has fewer than two, its header ends with CR LF and an empty line with LF.
fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && name.bytes().any(|byte| byte.is_ascii_alphabetic())
}

fn unmark<R: BufRead>(row: &mut Row, source: &RecordSource<R>) {
    if !source.conventions.keeps_apostrophes.unwrap_or_else(|| !source.signs.has(FILE, Sign::Export)) {
        row.cells
            .iter_mut()
            .flatten()
            .for_each(|cell| formula::unmarked(cell).into_iter().for_each(|text| *cell = text));
    }
}

/// The header. Narrower rows that name neither the key nor a column are titles, if a row with such a name follows.
fn below_titles<R: BufRead>(source: &mut RecordSource<R>, first: Row) -> Result<Row, ReadError> {
    let key = (!source.is_of_rows).then(|| source.key().unwrap_or(value::KEY));
    let known: Set<String> = source.columns.iter().map(String::as_str).chain(key).map(column_name).collect();
    let is_header = |row: &Row| row.filled().any(|name| known.contains(&column_name(name.trim())));
    let has_unnamed_column = || Header::new(first.cells.clone()).names.iter().any(|name| known.contains(name));
    let mut widest = first.filled().count();
    let lacks_header = source.columns.len() > 1 && widest > 1 && !has_unnamed_column();
    if known.is_empty() || is_header(&first) || (widest > 1 && !lacks_header) {
        return Ok(first);
    }
    let is_column = |name: &str| known.contains(&column_name(name.trim()));
    for _ in 0..TITLE_ROWS_MAX {
        match Row::read(source, None) {
            Ok(Some(row)) if row.filled().count() == 1 || !is_header(&row) => widest = widest.max(row.filled().count()),
            // Wider rows may be records, one of which has a column's name as a value.
            Ok(Some(row)) if widest == 1 || (widest < row.filled().count() && row.filled().all(is_column)) => {
                return Ok(row);
            }
            _ => break,
        }
    }
    if lacks_header {
        let what = format!(
            "it names no column of the table; --skip-lines passes a title, and a file without a header needs --names, as in --names {}",
            source.columns.join(",")
        );
        return Err(ReadError::Header { line: first.line, what });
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
    pub keeps_formulas: bool,
    /// Number of cells that have got a mark against formulas.
    pub marked: u64,
    /// Whether an import must know the file for an export, because it would otherwise doubt a cell.
    has_doubtful: bool,
}

impl Columns {
    pub fn take(&mut self, fields: &[Field<'_>]) -> Result<(), Unrepresentable> {
        let is_doubtful = |text: &str| {
            text.contains('\\')
                || (text.contains(['\n', '\r']) && text.contains(','))
                || formula::marked(text).is_some()
        };
        for field in fields {
            self.has_doubtful = self.has_doubtful || is_doubtful(&field.text);
            if self.indices.contains_key(&*field.name) {
                continue;
            }
            if field.name.is_empty() {
                return Err(Unrepresentable::Name(String::new()));
            }
            if self.names.len() >= FIELDS_MAX {
                return Err(Unrepresentable::TooManyFields);
            }
            self.has_doubtful |= is_doubtful(&field.name);
            self.indices.insert(field.name.to_string(), self.names.len());
            self.names.push(field.name.to_string());
        }
        Ok(())
    }

    pub fn write_head(&mut self, out: &mut Vec<u8>) {
        let needs_sign = self.has_doubtful && !self.keeps_formulas;
        let plain = Vec::from_iter((0..self.names.len()).filter(|at| is_plain(&self.names[*at])));
        let sign = plain.last().copied().filter(|_| needs_sign && plain.len() > 1);
        // The reader takes its delimiter and padding from the header.
        let needs_quotes =
            |at, name: &str| sign == Some(at) || name.starts_with(' ') || name.contains(['\t', ';', '|']);
        if !self.names.is_empty() {
            self.marked += self.write_row(self.names.iter().map(|name| Some(name.as_str())), needs_quotes, out);
        }
        if needs_sign && sign.is_none() {
            out.splice(out.len() - 1.., *b"\r\n\n");
        }
    }

    /// Appends one row, or nothing.
    pub fn write(&mut self, fields: &[Field<'_>], out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
        let mut cells: Vec<Option<&str>> = vec![None; self.names.len()];
        for field in fields {
            // `look_at` has seen every column before.
            let index = self.indices.get(&*field.name).ok_or_else(|| Unrepresentable::Name(shortened(&field.name)))?;
            cells[*index] = Some(&field.text);
        }
        // The reader skips a line that equals the header.
        self.marked += self.write_row(cells.into_iter(), |at, text| text == self.names[at], out);
        Ok(())
    }

    /// Returns the number of cells with marks.
    fn write_row<'a>(
        &self,
        cells: impl Iterator<Item = Option<&'a str>>,
        needs_quotes: impl Fn(usize, &str) -> bool,
        out: &mut Vec<u8>,
    ) -> u64 {
        let mut count = 0;
        for (at, cell) in cells.enumerate() {
            out.extend((at > 0).then_some(b','));
            let Some(text) = cell else { continue };
            let marked = formula::marked(text).filter(|_| !self.keeps_formulas);
            count += u64::from(marked.is_some());
            if text.is_empty() || text.contains(['"', ',', '\n', '\r']) || needs_quotes(at, text) || marked.is_some() {
                out.extend(format!("\"{}\"", marked.as_deref().unwrap_or(text).replace('"', "\"\"")).bytes());
            } else {
                out.extend_from_slice(text.as_bytes());
            }
        }
        out.push(b'\n');
        count
    }
}
