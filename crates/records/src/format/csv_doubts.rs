//! The signs that a csv has another dialect than RFC 4180. Pure.
//!
//! Doubts give notes and no refusals: the plain reading may be the right one, and a nightly job must not fail by one night's data.

use super::csv_row::{Escapes, Row, without_backslashes};
use crate::Conventions;

const STORED: &str = "backslashes are stored as they are, which --escapes none confirms; the output of cqlsh needs --format cqlsh, and that of PostgreSQL or MySQL --escapes backslash, with --quote double if its cells are in quotes";
const SWALLOWS: &str = "a quote encloses lines that look like records; --quote none reads quotes as text, and --quote double as the ends of a cell";
const STRIPPED: &str =
    "the quotes around a cell are not stored, which --quote double confirms; --quote none keeps them";
const KEPT: &str = "the quotes around a cell are stored, which --quote none confirms; --quote double removes them";
const UNMARKED: &str =
    "the apostrophe that marks a formula as text for spreadsheets is not stored; --keep-apostrophes keeps it";

#[derive(Default)]
pub struct Doubts {
    /// Whether the file's writer is known to put quotes around cells.
    is_quoting: bool,
}

impl Doubts {
    pub fn new(first: &Row, given: &Conventions) -> Doubts {
        let is_quoting = given.names.is_empty() && first.quoted.contains(&true);
        Doubts { is_quoting }
    }

    /// The notes on a row of a file with this number of columns.
    pub fn of(&self, row: &Row, text: &[u8], columns: usize, given: &Conventions) -> [Option<&'static str>; 4] {
        let may_be_escaped = row.syntax.escapes == Escapes::Unknown && text.contains(&b'\\');
        let may_be_bare =
            given.has_quotes.is_none() && row.syntax.escapes != Escapes::Cqlsh && row.quoted.contains(&true);
        let may_be_enclosed = given.has_quotes.is_none() && row.syntax.escapes == Escapes::Backslash;
        let is_enclosed = |cell: &str| cell.len() > 1 && cell.starts_with('"') && cell.ends_with('"');
        [
            (may_be_enclosed && row.filled().any(is_enclosed)).then_some(KEPT),
            (may_be_escaped && looks_escaped(row)).then_some(STORED),
            if may_be_bare && !self.is_quoting { of_quotes(row, text, columns) } else { None },
            row.is_unmarked.then_some(UNMARKED),
        ]
    }
}

fn looks_escaped(row: &Row) -> bool {
    let cells = row.cells.iter().zip(&row.quoted).filter_map(|(cell, is_quoted)| Some((cell.as_deref()?, *is_quoted)));
    cells.filter(|(cell, _)| cell.contains('\\') && *cell != "\\N").any(|(cell, is_quoted)| {
        // MySQL escapes a delimiter or a line break, which ends the cell here.
        let of_database = without_backslashes(cell).or_else(|| without_backslashes(cell.strip_suffix('\\')?)).is_some();
        // A quoted cell with single backslashes is most likely JSON.
        is_of_cqlsh(cell, is_quoted) || (of_database && (!is_quoted || cell.contains("\\\\")))
    })
}

fn of_quotes(row: &Row, text: &[u8], columns: usize) -> Option<&'static str> {
    let delimiter = row.syntax.delimiter;
    let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    let is_record = |line: &[u8]| line.split(|byte| *byte == delimiter).count() == columns;
    let swallows =
        columns > 1 && lines.clone().count() > 1 && lines.filter(|it| !it.trim_ascii().is_empty()).all(is_record);
    // Most writers of tabs never quote.
    swallows.then_some(SWALLOWS).or((delimiter == b'\t').then_some(STRIPPED))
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
