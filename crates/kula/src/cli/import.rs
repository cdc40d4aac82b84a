//! The words of `kula import` and `kula export`.

use clap::{Args, ValueEnum};
use kula_records::{Conventions, DateFormat, Dialect, Format, TextEncoding, Zone};
use std::{path::PathBuf, time::Duration};

/// How a file holds its records
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum FormatName {
    /// One JSON object a line
    Jsonl,
    /// A line of column names, then a line a record (RFC 4180)
    Csv,
    /// Stanzas of `Field: value`, as Debian's package index has them
    Deb822,
}

impl From<FormatName> for Format {
    fn from(name: FormatName) -> Self {
        match name {
            FormatName::Jsonl => Format::Jsonl,
            FormatName::Csv => Format::Csv,
            FormatName::Deb822 => Format::Deb822,
        }
    }
}

/// How a file to import holds its records
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum InputFormat {
    /// One JSON object a line
    Jsonl,
    /// An array of JSON objects
    Json,
    /// A line of column names, then a line a record; separated by commas, tabs, semicolons or bars
    Csv,
    /// As csv, with tabs where several delimiters fit
    Tsv,
    /// The output of cqlsh's COPY TO
    Cqlsh,
    /// Stanzas of `Field: value`, as Debian's package index has them
    Deb822,
}

impl From<InputFormat> for (Format, Dialect) {
    fn from(name: InputFormat) -> Self {
        match name {
            InputFormat::Jsonl => (Format::Jsonl, Dialect::Plain),
            InputFormat::Json => (Format::Jsonl, Dialect::Json),
            InputFormat::Csv => (Format::Csv, Dialect::Plain),
            InputFormat::Tsv => (Format::Csv, Dialect::Tabs),
            InputFormat::Cqlsh => (Format::Csv, Dialect::Cqlsh),
            InputFormat::Deb822 => (Format::Deb822, Dialect::Plain),
        }
    }
}

/// Put every record of a file (jsonl, json, csv, tsv, cqlsh, deb822) into a table
///
/// A record becomes one JSON object, stored as application/json under its key, so that `kula get` shows it and any
/// format may be exported as any other. In a table with columns it becomes a row instead, which CQL reads. Records go to all nodes of the cluster in batches, each at QUORUM; if a node
/// dies, the others take its share. Memory is bounded however large the file is.
///
/// An import that is interrupted, by Ctrl-C, kill -9 or a lost cluster, goes on where it was when the same command is
/// given again: FILE.kula-import says how far everything is stored, until the import is complete.
#[derive(Args, Debug)]
#[command(after_help = "Formats:\n  \
    jsonl    one JSON object a line; the line is the value, character for character\n  \
    json     an array of JSON objects, with any line breaks\n  \
    csv      a line of column names, then a line a record; an empty cell is no field\n  \
    tsv      as csv, with tabs where several delimiters fit\n  \
    cqlsh    the output of cqlsh's COPY TO, with or without a header\n  \
    deb822   Debian's package index: stanzas of `Field: value` lines\n\n\
    Examples:\n  \
    kula import packages.deb822 --key Package --verify     into demo.packages, made if it is not there\n  \
    kula import packages.deb822 --key Package --columns    a text column of each field: kula cql reads them\n  \
    apt-cache dumpavail | kula import - --format deb822 --key Package\n  \
    kula import orders.csv --key order_id -t shop.orders   (kula table create shop.orders)\n  \
    kula import backup.jsonl -t shop.orders                what kula export wrote needs no --key\n\n\
    A file with two readings is refused, and the error names the option that decides. More: docs/develop/import.md")]
pub struct Import {
    /// The file; - reads standard input, which cannot be resumed
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
    /// Keyspace and table [default: demo.packages, which is made if it is not there]
    #[arg(short, long, value_name = "KEYSPACE.TABLE")]
    pub table: Option<String>,
    /// How the file holds its records [default: what its name ends in]
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<InputFormat>,
    /// The field that holds the key [default: a field _key that comes first, as kula export writes it]
    #[arg(long, value_name = "FIELD")]
    pub key: Option<String>,
    /// Give the table a text column for each field; a table that is not there is made, with --key as its primary key
    #[arg(long)]
    pub columns: bool,
    /// Consistency of every put, and of the read-back
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    /// Then read every record back through every node, and compare
    #[arg(long)]
    pub verify: bool,
    /// Begin at the beginning, whatever an earlier import left
    #[arg(long)]
    pub restart: bool,
    /// Leave out up to N records that cannot be read, and say which
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub skip_bad: u64,
    /// In a bucket: do not read first; every record becomes one more sibling
    #[arg(long)]
    pub blind: bool,
    /// The address for CQL, which a table with columns needs; only it and --at are then used [default: the nodes' own]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub cql: Option<String>,
    #[command(flatten)]
    pub conventions: FileConventions,
}

#[derive(Args, Debug)]
pub struct FileConventions {
    /// Replace whole rows, so that the columns which a record lacks become null [default: they keep their values]
    #[arg(long, conflicts_with = "update")]
    replace: bool,
    /// In a compact table, also take a record that has only a key: it clears the file's columns
    #[arg(long)]
    update: bool,
    /// Of two records with one key and other values, let the later one win
    #[arg(long)]
    allow_duplicates: bool,
    /// The file's encoding, such as windows-1252 or shift_jis [default: what its byte order mark says, or UTF-8]
    #[arg(long, value_name = "NAME")]
    encoding: Option<TextEncoding>,
    /// The columns of a csv that has no header; an empty name leaves its column out
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    names: Vec<String>,
    /// Lines at the start that are not read, such as a header that --names replaces
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip_lines: u64,
    /// The character between cells, or tab [default: what the first line shows]
    #[arg(long, value_name = "CHAR", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Whether double quotes enclose cells [default: double, and none with --escapes backslash]
    #[arg(long, value_name = "KIND", value_parser = ["double", "none"])]
    quote: Option<String>,
    /// backslash: \t, \n, \\ and \N as PostgreSQL and MySQL write them; none: a backslash is an ordinary character
    #[arg(long, value_name = "KIND", value_parser = ["backslash", "none"])]
    escapes: Option<String>,
    /// Store the apostrophe in a cell such as "'=1+1", which an export writes so that spreadsheets do not compute it
    #[arg(long)]
    keep_apostrophes: bool,
    /// Remove that apostrophe, also if the file does not show that an export has written it
    #[arg(long, conflicts_with = "keep_apostrophes")]
    remove_apostrophes: bool,
    /// A cell that stands for null, such as NA, in place of the empty one; with its quotes if it has any. May be given several times
    #[arg(long = "null", value_name = "TEXT", allow_hyphen_values = true)]
    nulls: Vec<String>,
    /// The zone of timestamps that name none or only an abbreviation, such as Europe/Berlin or +05:30 [default: UTC]
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<Zone>,
    /// The instant of a time that the zone's clocks show twice or skip when they change
    #[arg(long, value_name = "WHICH", value_parser = ["earlier", "later"])]
    ambiguous_time: Option<String>,
    /// The unit of timestamps that are numbers [default: ms]
    #[arg(long, value_name = "UNIT", value_parser = ["s", "ms", "us", "ns"])]
    epoch: Option<String>,
    /// The character before a number's fraction; the other one then separates thousands
    #[arg(long, value_name = "CHAR", value_parser = [".", ","])]
    decimal_mark: Option<String>,
    /// The form of dates and timestamps in the letters of strptime, such as '%d/%m/%Y %H:%M'. May be given several times
    #[arg(long = "date-format", value_name = "PATTERN")]
    date_formats: Vec<DateFormat>,
    /// python: text within a collection has escapes such as \n, and None is null; cql: a backslash is an ordinary character
    #[arg(long, value_name = "KIND", value_parser = ["python", "cql"])]
    literals: Option<String>,
    /// A field that goes into no column. May be given several times
    #[arg(long = "skip-field", value_name = "FIELD")]
    skipped_fields: Vec<String>,
}

impl FileConventions {
    pub fn apply_to(&self, conventions: &mut Conventions) {
        let unit = |unit: &String| -> Option<Duration> { humantime::parse_duration(&format!("1{unit}")).ok() };
        conventions.replaces = (self.replace || self.update).then_some(self.replace);
        conventions.allows_duplicates = self.allow_duplicates;
        conventions.takes_later_time = self.ambiguous_time.as_ref().map(|which| which == "later");
        conventions.encoding = self.encoding;
        conventions.names = self.names.iter().map(|name| name.trim().to_owned()).collect();
        conventions.skipped_lines = self.skip_lines;
        conventions.delimiter = self.delimiter;
        conventions.has_quotes = self.quote.as_ref().map(|kind| kind != "none");
        conventions.has_escapes = self.escapes.as_ref().map(|kind| kind != "none");
        conventions.keeps_apostrophes =
            (self.keep_apostrophes || self.remove_apostrophes).then_some(self.keep_apostrophes);
        conventions.nulls.clone_from(&self.nulls);
        conventions.time_zone.clone_from(&self.time_zone);
        conventions.epoch_unit = self.epoch.as_ref().and_then(unit);
        conventions.decimal_mark = self.decimal_mark.as_ref().and_then(|mark| mark.chars().next());
        conventions.date_formats.clone_from(&self.date_formats);
        conventions.has_python_literals = self.literals.as_ref().map(|kind| kind == "python");
        conventions.skipped_fields.clone_from(&self.skipped_fields);
    }
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\\\r\n".contains(byte) => Ok(*byte),
        _ => Err("a delimiter is tab or one ASCII character, and no quote, backslash or line break"),
    }
}

/// Write every record of a table to a file (jsonl, csv, deb822)
///
/// Records come in the ring's order. The file appears when it is whole, or not at all. Importing an export changes
/// nothing. Without --key the key stands first, in a field of its own called _key, which an import takes out again; so
/// any table can be written as jsonl, whatever its values are. With --key FIELD nothing is added, and every record must
/// hold its key in that field. Of a table with columns each row is a record, with a field _cells if it has TTLs.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    kula export packages.jsonl                                     the table demo.packages\n  \
    kula export packages.deb822 --key Package                      one stanza a record\n  \
    kula export - -t shop.orders --format csv --key order_id | head\n\n\
    The export stops at a record that an import would not give back. More: docs/develop/export.md")]
pub struct Export {
    /// The file; - writes to standard output
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
    /// Keyspace and table
    #[arg(short, long, value_name = "KEYSPACE.TABLE", default_value = "demo.packages")]
    pub table: String,
    /// How the file holds the records [default: what its name ends in, and jsonl without an extension]
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<FormatName>,
    /// The field that holds the key already; without it a field _key is written first
    #[arg(long, value_name = "FIELD")]
    pub key: Option<String>,
    /// Consistency of every read
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    /// Of several siblings the newest alone; without it jsonl holds all of them, and other formats refuse such a key
    #[arg(long)]
    pub newest: bool,
    /// Write the timestamp of each cell too, which an import then keeps; for tables with columns
    #[arg(long)]
    pub timestamps: bool,
    /// In a csv, write text such as =1+1 as it is stored, so that a spreadsheet computes it [default: behind an apostrophe]
    #[arg(long)]
    pub keep_formulas: bool,
    /// Go on at records that would lose their expiry or the types of their JSON, or are too large for an import
    #[arg(long)]
    pub accept_loss: bool,
    /// The address for CQL, which a table with columns needs; only it and --at are then used [default: the nodes' own]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub cql: Option<String>,
}
