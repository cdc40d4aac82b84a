//! One row of a csv as cells, in the syntax that the file's header shows or its user names.

use super::{
    Dialect, NOT_UTF8, ReadError, csv_delimiter,
    limits::{FIELDS_MAX, RECORD_BYTES_MAX},
    lines::Next,
    record_source::{RecordSource, too_large},
    value,
};
use crate::Conventions;
use std::io::BufRead;

/// A cell; None if it is empty and has no quotes, or is the `\N` of a database's text format.
pub type Cell = Option<String>;

#[derive(Clone, Copy, Default)]
pub struct Syntax {
    pub delimiter: u8,
    /// Another delimiter that fits the first line, if neither a header nor the name of a TSV decides.
    pub other_delimiter: Option<u8>,
    /// Whether spaces around cells are layout, as in `id, name`.
    pub is_padded: bool,
    has_quotes: bool,
    pub escapes: Escapes,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Escapes {
    /// Nobody has said what a backslash means. It is stored, unless all look like escapes.
    #[default]
    Unknown,
    None,
    Cqlsh,
    /// The text format of PostgreSQL and MySQL.
    Backslash,
}

impl Syntax {
    fn of(first: &[u8], dialect: Dialect, given: &Conventions) -> Syntax {
        let escapes = match (given.has_escapes, dialect) {
            (Some(true), _) => Escapes::Backslash,
            (Some(false), _) => Escapes::None,
            (None, Dialect::Cqlsh) => Escapes::Cqlsh,
            (None, Dialect::Plain | Dialect::Json | Dialect::Tabs) => Escapes::Unknown,
        };
        let has_quotes = given.has_quotes.unwrap_or(escapes != Escapes::Backslash);
        let unquoted = if has_quotes { csv_delimiter::outside_quotes(first) } else { first.to_vec() };
        let is_known = dialect == Dialect::Cqlsh || first.starts_with(b"_key,");
        let (delimiter, other_delimiter) = match given.delimiter.or(is_known.then_some(b',')) {
            Some(delimiter) => (delimiter, None),
            None => csv_delimiter::choose(&unquoted, given.names.len(), dialect == Dialect::Tabs),
        };
        let mut later = unquoted.split(|byte| *byte == delimiter).skip(1).peekable();
        let is_padded = later.peek().is_some() && later.all(|name| name.starts_with(b" "));
        let is_exact = is_known || given.delimiter.is_some() || !given.names.is_empty();
        let is_padded = is_padded && !is_exact && !first.starts_with(value::KEY.as_bytes());
        let is_decided = given.names.is_empty() || (dialect == Dialect::Tabs && delimiter == b'\t');
        Syntax { delimiter, other_delimiter: other_delimiter.filter(|_| !is_decided), is_padded, has_quotes, escapes }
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
    /// After the end of the row.
    Over,
}

#[derive(Default)]
pub struct Row {
    /// The line on which the row begins.
    pub line: u64,
    pub cells: Vec<Cell>,
    /// For each cell, whether it stands in quotes.
    pub quoted: Vec<bool>,
    pub syntax: Syntax,
    at: At,
    cell: Vec<u8>,
    is_quoted: bool,
    is_escaped: bool,
}

impl Row {
    /// The next row that is not empty. Without a syntax, the row's own first line decides.
    pub fn read<R: BufRead>(source: &mut RecordSource<R>, syntax: Option<Syntax>) -> Result<Option<Row>, ReadError> {
        let is_header = syntax.is_none();
        loop {
            let line = source.number() + 1;
            match source.first_line()? {
                Next::End => return Ok(None),
                Next::TooLong => return Err(too_large(line, "the row")),
                Next::Line => {}
            }
            let syntax = syntax.unwrap_or_else(|| Syntax::of(source.text(), source.dialect, &source.conventions));
            // PostgreSQL ends the data of a dump with this line.
            if syntax.escapes == Escapes::Backslash && source.text().trim_ascii_end() == b"\\." {
                continue;
            }
            let mut row = Row { line, syntax, ..Row::default() };
            let malformed = |what: &str| ReadError::Malformed { line, what: what.into() };
            row.take(source.text()).map_err(malformed)?;
            // A stray quote swallows the following records, so skipping this row would lose them in silence.
            let (is_quoted, cause) =
                (row.at == At::Quoted, ["a row that is continued here", "a quote that is opened here"]);
            let broken =
                |what: &str| ReadError::Header { line, what: format!("{} {what}", cause[usize::from(is_quoted)]) };
            // An escaped line break leaves a row unfinished, as an open quote does.
            while row.at == At::Quoted || (row.at != At::Over && matches!(source.text().last(), Some(b'\n' | b'\r'))) {
                let from = source.text().len();
                match source.next_line()? {
                    Next::Line => {}
                    Next::TooLong => {
                        return Err(broken(&format!("never closes within the {RECORD_BYTES_MAX} bytes of a record")));
                    }
                    Next::End => return Err(broken("never closes; --quote none reads quotes as text")),
                }
                row.take(&source.text()[from..])
                    .map_err(|what| broken(&format!("reaches line {}: {what}", source.number())))?;
            }
            row.close().map_err(malformed)?;
            if row.cells.iter().flatten().any(|text| !is_header || !text.is_empty()) {
                return Ok(Some(row));
            }
        }
    }

    /// The texts that are not empty.
    pub fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().flatten().map(String::as_str).filter(|text| !text.is_empty())
    }

    fn take(&mut self, line: &[u8]) -> Result<(), &'static str> {
        let Syntax { delimiter, is_padded, has_quotes, escapes, .. } = self.syntax;
        for &byte in line {
            self.at = match (self.at, byte) {
                _ if std::mem::take(&mut self.is_escaped) => self.push(byte, self.at),
                (At::Start | At::Plain | At::Quoted, b'\\')
                    if matches!(escapes, Escapes::Cqlsh | Escapes::Backslash) =>
                {
                    self.cell.extend((escapes == Escapes::Backslash).then_some(byte));
                    self.is_escaped = true;
                    if self.at == At::Start { At::Plain } else { self.at }
                }
                (At::Quoted, b'"') => At::Quote,
                (At::Quoted, _) | (At::Plain, b'"') => self.push(byte, self.at),
                (At::Quote, b'"') => self.push(byte, At::Quoted),
                (At::Start, b'"') if has_quotes => {
                    self.is_quoted = true;
                    At::Quoted
                }
                (At::Start | At::Plain | At::Quote, _) if byte == delimiter => {
                    self.close()?;
                    At::Start
                }
                (At::Start | At::Quote, b' ') if is_padded => self.at,
                (_, b'\n' | b'\r') | (At::Over, _) => At::Over,
                (At::Start | At::Plain, _) => self.push(byte, At::Plain),
                (At::Quote, _) if self.cell.ends_with(b"\\") => {
                    return Err(
                        "a backslash before a quote needs --format cqlsh, or --escapes backslash --quote double",
                    );
                }
                (At::Quote, _) => return Err("characters behind a closing quote; --quote none reads quotes as text"),
            };
        }
        Ok(())
    }

    fn push(&mut self, byte: u8, at: At) -> At {
        self.cell.push(byte);
        at
    }

    fn close(&mut self) -> Result<(), &'static str> {
        let mut text = String::from_utf8(std::mem::take(&mut self.cell)).map_err(|_| NOT_UTF8)?;
        let is_quoted = std::mem::take(&mut self.is_quoted);
        let is_null = !is_quoted && text == if self.syntax.escapes == Escapes::Backslash { "\\N" } else { "" };
        match self.syntax.escapes {
            _ if is_null => {}
            Escapes::Cqlsh => text = unescaped(&text),
            Escapes::Backslash => text = without_backslashes(&text).ok_or(UNKNOWN_ESCAPE)?,
            Escapes::Unknown | Escapes::None => {}
        }
        self.quoted.push(is_quoted);
        if self.syntax.is_padded && !is_quoted {
            text.truncate(text.trim_end_matches(' ').len());
        }
        self.cells.push((!is_null).then_some(text));
        if self.cells.len() > FIELDS_MAX { Err("more than 1024 cells") } else { Ok(()) }
    }
}
const _: () = assert!(FIELDS_MAX == 1_024);

const UNKNOWN_ESCAPE: &str = "a backslash begins no escape of PostgreSQL or MySQL; --escapes none stores backslashes";

/// Undoes the escapes that PostgreSQL and MySQL write; None if the text has another one.
pub fn without_backslashes(escaped: &str) -> Option<String> {
    let (mut text, mut letters) = (String::with_capacity(escaped.len()), escaped.chars());
    while let Some(letter) = letters.next() {
        text.push(match if letter == '\\' { Some(letters.next()?) } else { None } {
            None => letter,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('b') => '\x08',
            Some('f') => '\x0c',
            Some('v') => '\x0b',
            Some('0') => '\0',
            Some(itself @ ('\\' | '"' | '\t' | '\n' | '\r' | ',' | ';' | '|')) => itself,
            Some(_) => return None,
        });
    }
    Some(text)
}

/// Undoes cqlsh's display of text, which doubles backslashes and spells out control characters before the csv is written.
fn unescaped(mut rest: &str) -> String {
    let mut text = String::with_capacity(rest.len());
    while let Some((before, after)) = rest.split_once('\\') {
        let code = after.strip_prefix('x').and_then(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok());
        let (letter, length) = match after.as_bytes().first() {
            Some(b'\\') => ('\\', 1),
            Some(b'n') => ('\n', 1),
            Some(b'r') => ('\r', 1),
            Some(b't') => ('\t', 1),
            _ => code.map_or(('\\', 0), |code| (char::from(code), 3)),
        };
        text.push_str(before);
        text.push(letter);
        rest = &after[length..];
    }
    text + rest
}
