//! The facts that a file cannot state about itself, and that its user gives as options (`docs/reference/file-formats.md`).

use crate::{DateFormat, Format};
use encoding_rs::Encoding;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use std::{str::FromStr, time::Duration};

/// Where a field is None, the reader follows the standard of the format, and refuses a file that points to another reading.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Conventions {
    pub encoding: Option<TextEncoding>,
    /// Lines at the start of the file that are not read.
    pub skipped_lines: u64,
    /// The columns of a csv without a header. One with an empty name is left out.
    pub names: Vec<String>,
    pub delimiter: Option<u8>,
    /// Whether a double quote encloses a cell, and is no ordinary character.
    pub has_quotes: Option<bool>,
    /// Whether a backslash escapes, as in the text format of PostgreSQL and MySQL.
    pub has_escapes: Option<bool>,
    /// Whether an apostrophe before a formula is text, and not the mark that an export writes.
    pub keeps_apostrophes: Option<bool>,
    /// The cells that stand for null, as the file has them: with their quotes, if they have any. An empty cell is then text.
    pub nulls: Vec<String>,
    /// The zone of timestamps that name none, and of its own abbreviations.
    pub time_zone: Option<Zone>,
    /// Whether a time that the zone's clocks show twice, or skip, is the later of its two instants.
    pub takes_later_time: Option<bool>,
    /// The unit of timestamps that are numbers.
    pub epoch_unit: Option<Duration>,
    /// The point or the comma before a number's fraction. The other one separates thousands.
    pub decimal_mark: Option<char>,
    /// Whether a record replaces its row. Otherwise the columns that the file lacks keep their values.
    pub replaces: Option<bool>,
    /// Whether the later one wins of two records with one key and other values.
    pub allows_duplicates: bool,
    /// The forms of dates and timestamps.
    pub date_formats: Vec<DateFormat>,
    /// Whether collections are written as by Python, and not as in CQL.
    pub has_python_literals: Option<bool>,
    /// The fields that go into no column.
    pub skipped_fields: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TextEncoding(pub(crate) &'static Encoding);

#[derive(Clone, Debug, PartialEq)]
pub struct Zone(pub(crate) TimeZone);

impl Conventions {
    /// The name after `--skip-field` that is a field's own, or that of its column.
    pub(crate) fn skipping(&self, field: &str) -> Option<&String> {
        let is_named =
            |name: &&String| [field, field.trim(), &crate::rows::column_name(field.trim())].contains(&name.as_str());
        self.skipped_fields.iter().find(is_named)
    }

    /// The first option that has no effect on this format, or on a table without columns, and the reason.
    pub fn misfit(&self, format: Format, has_columns: bool) -> Option<String> {
        let of_csv = [
            (!self.names.is_empty(), "--names"),
            (self.delimiter.is_some(), "--delimiter"),
            (self.has_quotes.is_some(), "--quote"),
            (self.has_escapes.is_some(), "--escapes"),
            (self.keeps_apostrophes.is_some(), "an option for apostrophes"),
            (!self.nulls.is_empty() && format == Format::Jsonl, "--null"),
        ];
        let of_rows = [
            (self.time_zone.is_some(), "--time-zone"),
            (self.epoch_unit.is_some(), "--epoch"),
            (self.decimal_mark.is_some(), "--decimal-mark"),
            (self.replaces == Some(false), "--update"),
            (self.takes_later_time.is_some(), "--ambiguous-time"),
            (!self.date_formats.is_empty(), "--date-format"),
            (self.has_python_literals.is_some(), "--literals"),
            (!self.skipped_fields.is_empty(), "--skip-field"),
        ];
        let given = |options: &[(bool, &'static str)]| options.iter().find(|(is_given, _)| *is_given).map(|it| it.1);
        let of_csv =
            given(&of_csv).filter(|_| format != Format::Csv).map(|option| format!("{option} is not for {format}"));
        of_csv.or_else(|| {
            given(&of_rows).filter(|_| !has_columns).map(|option| format!("{option} needs a table with columns"))
        })
    }
}

impl FromStr for TextEncoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<Self, Self::Err> {
        let encoding = Encoding::for_label_no_replacement(label.as_bytes()).map(TextEncoding);
        encoding.ok_or("an encoding has a name such as windows-1252, iso-8859-15, shift_jis, gbk or utf-16le")
    }
}

impl FromStr for Zone {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let fixed = || {
            let millis = crate::rows::local_millis(&format!("1970-01-01 00:00{name}"))
                .filter(|_| name.starts_with(['+', '-']))?;
            Offset::from_seconds(i32::try_from(-millis / 1_000).ok()?).ok().map(Offset::to_time_zone)
        };
        let zone = fixed().or_else(|| TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown()));
        zone.map(Zone).ok_or("a time zone is a name such as Europe/Berlin or UTC, or an offset such as +05:30")
    }
}
