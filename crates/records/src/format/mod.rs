//! The formats of records in files: jsonl, csv and Debian's deb822. Each is read as a stream, and written so that
//! reading it gives the same records.
//!
//! Every record becomes one JSON object, so a file of one format can be exported in any other. `limits` bounds the
//! memory for any input: a line without end is skipped, not held.

mod csv;
mod csv_delimiter;
mod csv_doubts;
mod csv_row;
mod deb822;
mod formula;
mod json;
mod jsonl;
mod lines;
mod record_source;
mod value;

#[cfg(test)]
mod tests;

pub(crate) use jsonl::date;
pub(crate) use value::{JSON, Text, no_key_column, text_of, walk};
pub use value::{Unrepresentable, shortened};

use crate::{Source, digest::record_hash, limits, signs::FILE};
use kula_types::Timestamp;
use record_source::RecordSource;
use std::{
    borrow::Cow,
    fmt,
    io::{self, BufRead},
    path::Path,
};

const NOT_UTF8: &str = "it is not UTF-8";
const ENCODINGS: &str =
    "--encoding names the file's encoding, such as windows-1252 or utf-16le; save a workbook as CSV";

/// The form of the records in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object a line
    Jsonl,
    /// A line of column names, then a line a record (RFC 4180)
    Csv,
    /// Stanzas of `Field: value`, as Debian's package index has them
    Deb822,
}

/// A variety of a format that is read and never written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Plain,
    /// Of jsonl: objects with any line breaks, in an array or one after another.
    Json,
    /// Of csv: the output of cqlsh's `COPY TO`, with backslash escapes and perhaps without a header.
    Cqlsh,
    /// Of csv: a file that is called a TSV, so that the tab is its delimiter where several fit.
    Tabs,
}

impl Format {
    /// As `of`, with the names of files that are only read.
    pub fn of_input(file: &Path) -> Option<(Format, Dialect)> {
        let name = file.file_name()?.to_str()?.to_ascii_lowercase();
        let name = name.strip_suffix(".gz").unwrap_or(&name);
        match name.rsplit('.').next()? {
            "tsv" | "tab" => Some((Format::Csv, Dialect::Tabs)),
            "json" => Some((Format::Jsonl, Dialect::Json)),
            _ => Some((Format::of(Path::new(name))?, Dialect::Plain)),
        }
    }

    /// The format that a file's name suggests.
    pub fn of(file: &Path) -> Option<Format> {
        let name = file.file_name()?.to_str()?.to_ascii_lowercase();
        let ends = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        if ends(&[".jsonl", ".ndjson"]) {
            Some(Format::Jsonl)
        } else if ends(&[".csv"]) {
            Some(Format::Csv)
        } else if name == "packages" || ends(&[".deb822", "_packages", ".packages"]) {
            Some(Format::Deb822)
        } else {
            None
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Format::Jsonl => "jsonl",
            Format::Csv => "csv",
            Format::Deb822 => "deb822",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One record of a file, in the form in which it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The line on which the record begins; the first line is 1.
    pub line: u64,
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub content_type: Cow<'static, str>,
    /// Expiry of the value. Only jsonl has a field for it.
    pub expires: Option<Timestamp>,
    /// Older values that were written concurrently with this one and stand beside it, the newest last. Only jsonl can
    /// hold them.
    pub siblings: Vec<Sibling>,
}

impl Record {
    /// A record with one value, which never expires.
    pub fn new(line: u64, key: Vec<u8>, value: Vec<u8>, content_type: Cow<'static, str>) -> Self {
        Record { line, key, value, content_type, expires: None, siblings: Vec::new() }
    }

    pub fn stored(&self) -> Stored<'_> {
        let Record { line: _, key, value, content_type, expires, siblings } = self;
        Stored { key, value, content_type, expires: *expires, siblings }
    }
}

/// One of several values of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    pub value: Vec<u8>,
    pub content_type: Cow<'static, str>,
    pub expires: Option<Timestamp>,
}

/// Errors of reading a record or a whole file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The header or the end of a record cannot be found, so the rest of the file has no meaning.
    #[error("line {line}: {what}")]
    Header { line: u64, what: String },
    /// The record has two readings. A later record may show which one is meant.
    #[error("line {line}: {what}")]
    Doubt { line: u64, what: String },
    /// No column holds the key. `field` is a column that could.
    #[error("line {line}: {what}")]
    NoKeyColumn { line: u64, what: String, field: String },
    #[error("line {line}: {what}")]
    Malformed { line: u64, what: String },
    #[error("line {line}: {what}")]
    NoKey { line: u64, what: String, field: String },
    #[error("line {line}: the table has no column for the field {field}")]
    NoColumn { line: u64, field: String },
    /// The field for the key is empty.
    #[error("line {line}: the key is empty")]
    EmptyKey { line: u64 },
    #[error("line {line}: {what} is more than {most} bytes")]
    TooLarge { line: u64, what: &'static str, most: usize },
}

impl ReadError {
    /// Whether the error concerns one record only, so that the next one can be read.
    pub fn is_of_one_record(&self) -> bool {
        use ReadError::{Doubt, Header, Io, NoKeyColumn};
        !matches!(self, Io(_) | Header { .. } | Doubt { .. } | NoKeyColumn { .. })
    }
}

/// Reads records one by one. After an invalid record the next call continues with the one behind it.
pub struct Reader<R> {
    source: RecordSource<R>,
    form: Form,
}

/// A format, with the state that its reader keeps between records.
enum Form {
    Jsonl,
    Json(json::Splitter),
    /// The header; None until the first line was read.
    Csv(Option<csv::Header>),
    Deb822 {
        is_in_bad_stanza: bool,
    },
}

impl<R: BufRead> Reader<R> {
    /// `key` names the field that holds the key. If None, the first field must be `_key`, which is removed from the
    /// record.
    pub fn new(source: R, format: Format, key: Option<&str>) -> Self {
        let form = match format {
            Format::Jsonl => Form::Jsonl,
            Format::Csv => Form::Csv(None),
            Format::Deb822 => Form::Deb822 { is_in_bad_stanza: false },
        };
        let mut source = RecordSource::new(source, key);
        source.lines.ends_at_return = format != Format::Deb822;
        Reader { source, form }
    }

    /// Reads records for a table with columns. Their keys are empty, and their values have all fields.
    pub fn of_rows(source: R, format: Format) -> Self {
        let mut reader = Reader::new(source, format, None);
        reader.source.is_of_rows = true;
        reader
    }

    /// `columns` are those of the table in the order of `SELECT *`. They tell a header from a title.
    pub(crate) fn expecting(mut self, of: &Source, columns: Vec<String>) -> Self {
        if of.dialect == Dialect::Json {
            self.form = Form::Json(json::Splitter::default());
        }
        (self.source.conventions, self.source.signs) = (of.conventions.clone(), of.signs.clone());
        (self.source.dialect, self.source.columns, self.source.adds_columns) = (of.dialect, columns, of.adds_columns);
        self
    }

    /// The next record; `None` at the end of the file.
    pub fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        self.next_in_form().map_err(|error| match error {
            ReadError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
                ReadError::Header { line: self.source.number() + 1, what: format!("it is {error}; {ENCODINGS}") }
            }
            error => error,
        })
    }

    fn next_in_form(&mut self) -> Result<Option<Record>, ReadError> {
        // UTF-16 without a byte order mark can be valid UTF-8.
        if self.offset() == 0 && self.source.conventions.encoding.is_none() && self.source.lines.has_early_nul()? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "not UTF-8").into());
        }
        while self.source.number() < self.source.conventions.skipped_lines
            && self.source.first_line()? != lines::Next::End
        {}
        let read = match &mut self.form {
            Form::Jsonl => jsonl::next(&mut self.source),
            Form::Json(splitter) => splitter.next(&mut self.source),
            Form::Csv(header) => csv::next(&mut self.source, header),
            Form::Deb822 { is_in_bad_stanza } => deb822::next(&mut self.source, is_in_bad_stanza),
        };
        if self.source.is_of_rows { read } else { read.and_then(|record| record.map(fits).transpose()) }
    }

    /// The refusal of the last record, if its reading needs a sign that the file has not shown.
    pub(crate) fn doubt(&self) -> Option<&'static str> {
        self.source.needs.iter().find(|(sign, _)| !self.source.signs.has(FILE, *sign)).map(|(_, why)| *why)
    }

    /// The fields of all records, if the file names them at its start, and its delimiter.
    pub(crate) fn header(&self) -> Option<(&[String], u8)> {
        if let Form::Csv(Some(header)) = &self.form { Some((header.names(), header.delimiter())) } else { None }
    }

    /// Number of bytes read for the records so far.
    pub fn offset(&self) -> u64 {
        self.source.offset()
    }
}

/// Refuses a record that a node would refuse, because only here its line is known.
fn fits(record: Record) -> Result<Record, ReadError> {
    let line = record.line;
    if record.key.is_empty() {
        return Err(ReadError::EmptyKey { line });
    }
    let siblings = &record.siblings;
    let value_bytes = siblings.iter().map(|sibling| sibling.value.len()).fold(record.value.len(), usize::max);
    let type_bytes =
        siblings.iter().map(|sibling| sibling.content_type.len()).fold(record.content_type.len(), usize::max);
    for (what, bytes, most) in [
        ("the key", record.key.len(), limits::KEY_BYTES_MAX),
        ("the record", value_bytes, limits::VALUE_BYTES_MAX),
        ("the content type", type_bytes, limits::CONTENT_TYPE_BYTES_MAX),
    ] {
        if bytes > most {
            return Err(ReadError::TooLarge { line, what, most });
        }
    }
    Ok(record)
}

/// A key of a table with its value, or with one of its values and the siblings beside that.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub content_type: &'a str,
    pub expires: Option<Timestamp>,
    pub siblings: &'a [Sibling],
}

impl Stored<'_> {
    /// Hash for a digest, in which the order of siblings does not count.
    pub(crate) fn hash(&self) -> u128 {
        let own = record_hash(self.key, self.content_type, self.value);
        let of_sibling = |sibling: &Sibling| record_hash(self.key, &sibling.content_type, &sibling.value);
        self.siblings.iter().map(of_sibling).fold(own, u128::wrapping_add)
    }

    /// Bytes of all values.
    pub(crate) fn bytes(&self) -> usize {
        self.siblings.iter().map(|sibling| sibling.value.len()).sum::<usize>() + self.value.len()
    }
}

/// Writes records so that reading them gives the same. A csv needs all columns before the first record (`look_at`).
pub struct Writer {
    format: Format,
    key: Option<String>,
    /// Whether the values are rows, which hold their keys in their own fields.
    is_of_rows: bool,
    pub(crate) columns: Option<csv::Columns>,
    /// Number of fields that were not text and would be text after reading.
    pub turned_to_text: u64,
    /// Number of records that expire, written in a form that does not say so.
    pub without_expiry: u64,
}

impl Writer {
    /// `key` names the field that holds the key; without one, a field `_key` is written first.
    pub fn new(format: Format, key: Option<&str>) -> Self {
        let columns = (format == Format::Csv).then(csv::Columns::default);
        Writer {
            format,
            key: key.map(str::to_string),
            is_of_rows: false,
            columns,
            turned_to_text: 0,
            without_expiry: 0,
        }
    }

    /// Writes the rows of a table with columns. Each value must be a JSON object on one line.
    pub fn of_rows(format: Format) -> Self {
        Writer { is_of_rows: true, ..Writer::new(format, None) }
    }

    fn fields<'a>(&self, stored: Stored<'a>) -> Result<Vec<value::Field<'a>>, Unrepresentable> {
        match self.is_of_rows {
            true => value::fields_of(None, stored.value),
            false => value::fields_to_write(stored, self.key.as_deref()),
        }
    }

    /// Collects the columns of a record, which only a csv needs.
    pub fn look_at(&mut self, stored: Stored<'_>) -> Result<(), Unrepresentable> {
        if self.columns.is_none() {
            return Ok(());
        }
        if !stored.siblings.is_empty() {
            return Err(Unrepresentable::Siblings);
        }
        let fields = self.fields(stored)?;
        self.columns.as_mut().map_or(Ok(()), |columns| columns.take(&fields))
    }

    /// Appends the column names, if the format is csv.
    pub fn head(&mut self, out: &mut Vec<u8>) {
        if let Some(columns) = &mut self.columns {
            columns.write_head(out);
        }
    }

    /// Appends one record to `out`, or nothing if the record is refused.
    pub fn write(&mut self, stored: Stored<'_>, out: &mut Vec<u8>) -> Result<(), Unrepresentable> {
        if self.format == Format::Jsonl && self.is_of_rows {
            out.extend_from_slice(stored.value);
            out.push(b'\n');
            return Ok(());
        }
        if self.format == Format::Jsonl && self.key.is_none() {
            return jsonl::write(stored, out);
        }
        if !stored.siblings.is_empty() {
            return Err(Unrepresentable::Siblings);
        }
        if let (Format::Jsonl, Some(key)) = (self.format, &self.key) {
            jsonl::write_plain(stored, key, out)?;
            self.without_expiry += u64::from(stored.expires.is_some());
            return Ok(());
        }
        let fields = self.fields(stored)?;
        match &mut self.columns {
            Some(columns) => columns.write(&fields, out)?,
            None => deb822::write(&fields, out)?,
        }
        self.without_expiry += u64::from(stored.expires.is_some());
        // The type of a column turns its text into a value again.
        if !self.is_of_rows {
            self.turned_to_text += fields.iter().map(|field| u64::from(field.turned)).sum::<u64>();
        }
        Ok(())
    }
}
