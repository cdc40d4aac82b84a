//! The signs that a csv has another dialect than RFC 4180. Pure.

use super::{
    csv_row::{Escapes, Row, without_backslashes},
    formula,
    record_source::RecordSource,
};
use crate::signs::{FILE, Sign};
use std::io::BufRead;

const ESCAPED: &str = "a backslash may begin an escape; --escapes none stores it, --format cqlsh reads the output of cqlsh, and --escapes backslash that of PostgreSQL or MySQL";
const SWALLOWS: &str = "a quote encloses lines that look like records; --quote none reads quotes as text, and --quote double as the ends of a cell";
const QUOTES: &str =
    "the quotes around a cell may be its text; --quote none keeps them, and --quote double removes them";
const PADDED: &str =
    "a space stands before the quote of a cell; remove it, or --quote double stores the space and the quotes";
const MARKED: &str = "an apostrophe before a formula may be the mark of an export; --remove-apostrophes removes it, and --keep-apostrophes stores it";
const DELIMITER: &str = "another delimiter fits every line too; --delimiter names the right one";

/// Notes the signs that the source's current row shows, and those that its reading needs. Fails if no sign can settle a doubt.
pub fn judge<R: BufRead>(row: &Row, source: &mut RecordSource<R>) -> Result<(), &'static str> {
    let (text, given, syntax, mut signs) = (source.text(), &source.conventions, row.syntax, Vec::new());
    let cells =
        || row.cells.iter().zip(&row.quoted).filter_map(|(cell, is_quoted)| Some((cell.as_deref()?, *is_quoted)));
    let count = |line: &[u8], delimiter: u8| line.split(|byte| *byte == delimiter).count();
    if syntax.escapes == Escapes::Unknown && text.contains(&b'\\') {
        let is_dump = syntax.delimiter == b'\t' || cells().any(|(cell, _)| cell == "\\N");
        let escaped = cells().filter(|(cell, _)| cell.contains('\\') && *cell != "\\N");
        signs.extend(
            escaped.map(|(cell, is_quoted)| (Sign::PlainBackslash, !looks_escaped(cell, is_quoted, is_dump), ESCAPED)),
        );
    }
    signs.extend(
        syntax.other_delimiter.map(|other| (Sign::Delimiter, count(text, other) != row.cells.len(), DELIMITER)),
    );
    if syntax.escapes != Escapes::Cqlsh && text.contains(&b'"') {
        let is_enclosed = |cell: &str| cell.len() > 1 && cell.starts_with('"') && cell.ends_with('"');
        for (cell, is_quoted) in cells() {
            if is_quoted
                && syntax.escapes != Escapes::Backslash
                && given.keeps_apostrophes.is_none()
                && formula::unmarked(cell).is_some()
            {
                return Err(MARKED);
            } else if !is_quoted && given.has_quotes.is_none() && is_enclosed(cell.trim_matches(' ')) {
                return Err(if syntax.escapes == Escapes::Backslash { QUOTES } else { PADDED });
            }
        }
        if given.has_quotes.is_none() && row.quoted.contains(&true) {
            let mut lines = text.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.trim_ascii().is_empty());
            let swallows = row.cells.len() > 1
                && lines.clone().count() > 1
                && lines.all(|line| count(line, syntax.delimiter) == row.cells.len());
            // Most writers of tabs never quote, and the others do so always or for a reason.
            let has_reason = cells().any(|(cell, is_quoted)| is_quoted && cell.contains(['"', ',', '\t', '\n', '\r']));
            let is_shown = syntax.delimiter != b'\t' || has_reason || !row.quoted.contains(&false);
            signs.push((Sign::Quoting, is_shown && !swallows, if swallows { SWALLOWS } else { QUOTES }));
        }
    }
    signs.retain(|(sign, is_shown, _)| !(*is_shown && source.signs.note(FILE, *sign, true)));
    source.needs = signs.into_iter().map(|(sign, _, why)| (sign, why)).collect();
    Ok(())
}

fn looks_escaped(cell: &str, is_quoted: bool, is_dump: bool) -> bool {
    // MySQL escapes a delimiter or a line break, which ends the cell here.
    let of_database = without_backslashes(cell).or_else(|| without_backslashes(cell.strip_suffix('\\')?)).is_some();
    // A quoted cell with single backslashes is most likely JSON.
    is_of_cqlsh(cell, is_quoted) || (of_database && is_dump && (!is_quoted || cell.contains("\\\\")))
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
