//! One row of a csv as cells, in the syntax that the file's header shows.

use super::{
    Dialect, ReadError, formula,
    limits::FIELDS_MAX,
    lines::Next,
    record_source::{RecordSource, too_large},
    value,
};
use std::io::BufRead;

/// A cell; None if it is empty and has no quotes.
pub type Cell = Option<String>;

#[derive(Clone, Copy, Default)]
pub struct Syntax {
    delimiter: u8,
    /// Whether spaces around cells are layout, as in `id, name`.
    pub is_padded: bool,
    /// Whether a backslash escapes the next byte, as in cqlsh.
    has_escapes: bool,
}

impl Syntax {
    /// The delimiter is the most frequent candidate outside quotes, and of equally frequent ones the comma.
    fn of(header: &[u8], dialect: Dialect) -> Syntax {
        if dialect == Dialect::Cqlsh {
            return Syntax { delimiter: b',', is_padded: false, has_escapes: true };
        }
        let unquoted: Vec<u8> = Vec::from_iter(header.split(|byte| *byte == b'"').step_by(2)).join(&b'"');
        let count = |delimiter: &u8| unquoted.split(|byte| byte == delimiter).count();
        let delimiter =
            b"|;\t,".iter().copied().max_by_key(count).filter(|_| !header.starts_with(b"_key,")).unwrap_or(b',');
        let mut later = unquoted.split(|byte| *byte == delimiter).skip(1).peekable();
        let is_padded = later.peek().is_some() && later.all(|name| name.starts_with(b" "));
        Syntax { delimiter, is_padded: is_padded && !header.starts_with(value::KEY.as_bytes()), has_escapes: false }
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

#[derive(Default)]
pub struct Row {
    /// The line on which the row begins.
    pub line: u64,
    pub cells: Vec<Cell>,
    pub syntax: Syntax,
    /// A doubt about the meaning of a cell, for the user.
    pub remark: Option<&'static str>,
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
            let syntax = syntax.unwrap_or_else(|| Syntax::of(source.text(), source.dialect));
            let mut row = Row { line, syntax, ..Row::default() };
            let malformed = |what: &str| ReadError::Malformed { line, what: what.into() };
            row.take(source.text()).map_err(malformed)?;
            // A stray quote swallows the following records, so skipping this row would lose them in silence.
            let broken = |what: &str| ReadError::Header { line, what: format!("a quote that is opened here {what}") };
            while row.at == At::Quoted {
                let from = source.text().len();
                if source.next_line()? != Next::Line {
                    return Err(broken("never closes"));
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
        let Syntax { delimiter, is_padded, has_escapes } = self.syntax;
        for &byte in line {
            self.at = match (self.at, byte) {
                _ if std::mem::take(&mut self.is_escaped) => self.push(byte, self.at),
                (At::Start | At::Plain | At::Quoted, b'\\') if has_escapes => {
                    self.is_escaped = true;
                    if self.at == At::Start { At::Plain } else { self.at }
                }
                (At::Quoted, b'"') => At::Quote,
                (At::Quoted, _) | (At::Plain, b'"') => self.push(byte, self.at),
                (At::Quote, b'"') => self.push(byte, At::Quoted),
                (At::Start, b'"') => {
                    self.is_quoted = true;
                    At::Quoted
                }
                (At::Start | At::Plain | At::Quote, _) if byte == delimiter => {
                    self.close()?;
                    At::Start
                }
                (At::Start | At::Quote, b' ') if is_padded => self.at,
                (_, b'\n') => At::Over,
                (_, b'\r') => At::Return,
                (At::Start | At::Plain, _) => self.push(byte, At::Plain),
                (At::Quote, _) if self.cell.ends_with(b"\\") => {
                    return Err("a backslash before a quote needs --format cqlsh");
                }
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
        let mut text = String::from_utf8(std::mem::take(&mut self.cell)).map_err(|_| "it is not UTF-8")?;
        let is_quoted = std::mem::take(&mut self.is_quoted);
        if self.syntax.has_escapes {
            text = unescaped(&text);
        } else if let Some(formula) = formula::unmarked(&text).filter(|_| is_quoted) {
            text = formula.into();
            self.remark = Some("the apostrophe that marks a formula as text for spreadsheets is not stored");
        } else if !is_quoted && text.contains("\\\"") {
            self.remark =
                Some("a backslash before a quote is stored as it is; the output of cqlsh needs --format cqlsh");
        }
        if self.syntax.is_padded && !is_quoted {
            text.truncate(text.trim_end_matches(' ').len());
        }
        self.cells.push((is_quoted || !text.is_empty()).then_some(text));
        if self.cells.len() > FIELDS_MAX { Err("more than 1024 cells") } else { Ok(()) }
    }
}
const _: () = assert!(FIELDS_MAX == 1_024);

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
