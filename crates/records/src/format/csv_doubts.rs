//! The signs that a csv has another dialect than RFC 4180. Pure.
//!
//! A row that reads as well in another dialect stops the import, unless the file may be one of `kula export`: commas, and lines
//! that end in a line feed alone. Such a file must come back as it was, so it gets a note.

use super::csv_row::{Escapes, Row, without_backslashes};
use crate::Conventions;

const CQLSH: &str =
    "its backslashes look like those of cqlsh's COPY TO; --format cqlsh decodes them, and --escapes none keeps them";
const TEXT_FORMAT: &str = "its backslashes look like the escapes of PostgreSQL or MySQL; --escapes backslash decodes them, and --escapes none keeps them";
const STORED: &str = "backslashes are stored as they are, which --escapes none confirms; the output of cqlsh needs --format cqlsh, and that of PostgreSQL or MySQL --escapes backslash, with --quote double if its cells are in quotes";
const SWALLOWS: &str = "a quote encloses lines that look like records; --quote none reads quotes as text, and --quote double as the ends of a cell";
const STRIPPED: &str =
    "the quotes around a cell are not stored, which --quote double confirms; --quote none keeps them";
const KEPT: &str = "the quotes around a cell are stored, which --quote none confirms; --quote double removes them";
const UNMARKED: &str =
    "the apostrophe that marks a formula as text for spreadsheets is not stored; --keep-apostrophes keeps it";

#[derive(Default)]
pub struct Doubts {
    /// Whether the first line ends as cqlsh ends them.
    has_returns: bool,
    /// Whether the file's writer is known to put quotes around cells.
    is_quoting: bool,
    /// Whether a backslash has occurred that no dialect writes.
    is_plain: bool,
}

impl Doubts {
    /// `text` is the first row as the file has it.
    pub fn new(first: &Row, text: &[u8], given: &Conventions) -> Doubts {
        let is_quoting = given.names.is_empty() && first.quoted.contains(&true);
        Doubts { has_returns: text.ends_with(b"\r\n"), is_quoting, is_plain: false }
    }

    /// The notes on a row of a file with this number of columns, or the reason to refuse the file.
    pub fn of(
        &mut self,
        row: &Row,
        text: &[u8],
        columns: usize,
        given: &Conventions,
    ) -> Result<[Option<&'static str>; 4], &'static str> {
        let may_be_escaped = row.syntax.escapes == Escapes::Unknown && text.contains(&b'\\');
        let may_be_bare =
            given.has_quotes.is_none() && row.syntax.escapes != Escapes::Cqlsh && row.quoted.contains(&true);
        let may_be_enclosed = given.has_quotes.is_none() && row.syntax.escapes == Escapes::Backslash;
        let is_enclosed = |cell: &str| cell.len() > 1 && cell.starts_with('"') && cell.ends_with('"');
        Ok([
            (may_be_enclosed && row.filled().any(is_enclosed)).then_some(KEPT),
            if may_be_escaped { self.of_backslashes(row)? } else { None },
            if may_be_bare && !self.is_quoting { self.of_quotes(row, text, columns)? } else { None },
            row.is_unmarked.then_some(UNMARKED),
        ])
    }

    fn of_backslashes(&mut self, row: &Row) -> Result<Option<&'static str>, &'static str> {
        let cells =
            row.cells.iter().zip(&row.quoted).filter_map(|(cell, is_quoted)| Some((cell.as_deref()?, *is_quoted)));
        let (mut fits_any, mut refusal) = (false, None);
        for (cell, is_quoted) in cells.filter(|(cell, _)| cell.contains('\\') && *cell != "\\N") {
            let of_cqlsh = is_of_cqlsh(cell, is_quoted);
            // MySQL escapes a delimiter or a line break, which ends the cell here.
            let of_database =
                without_backslashes(cell).or_else(|| without_backslashes(cell.strip_suffix('\\')?)).is_some();
            // A quoted cell with single backslashes is most likely JSON.
            let of_database = of_database && (!is_quoted || cell.contains("\\\\"));
            self.is_plain |= !of_cqlsh && !of_database;
            fits_any |= of_cqlsh || of_database;
            refusal = refusal.or(match row.syntax.delimiter {
                b',' => (of_cqlsh && self.has_returns).then_some(CQLSH),
                _ => (of_database && !is_quoted).then_some(TEXT_FORMAT),
            });
        }
        refusal.filter(|_| !self.is_plain).map_or(Ok(fits_any.then_some(STORED)), Err)
    }

    fn of_quotes(&self, row: &Row, text: &[u8], columns: usize) -> Result<Option<&'static str>, &'static str> {
        let delimiter = row.syntax.delimiter;
        let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
        let is_record = |line: &[u8]| line.split(|byte| *byte == delimiter).count() == columns;
        let swallows =
            columns > 1 && lines.clone().count() > 1 && lines.filter(|it| !it.trim_ascii().is_empty()).all(is_record);
        match (swallows, delimiter) {
            (true, b',') => Ok(Some(SWALLOWS)),
            (true, _) => Err(SWALLOWS),
            // Most writers of tabs never quote.
            (false, _) => Ok((delimiter == b'\t').then_some(STRIPPED)),
        }
    }
}

/// cqlsh spells out backslashes and control characters, and its csv writer then escapes each backslash again.
fn is_of_cqlsh(mut rest: &str, is_quoted: bool) -> bool {
    const ESCAPES: [&str; 5] = ["\\\\\\\\", "\\\\n", "\\\\r", "\\\\t", "\\\\x"];
    while let Some(at) = rest.find('\\') {
        let mut escapes = ESCAPES.into_iter().chain((!is_quoted).then_some("\\\""));
        let Some(after) = escapes.find_map(|escape| rest[at..].strip_prefix(escape)) else { return false };
        rest = after;
    }
    true
}
