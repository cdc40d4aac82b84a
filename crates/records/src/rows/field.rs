//! Reads the fields of a file in their spellings. A field with two readings gets the one that its column shows. Pure.

use super::{
    Columns,
    columns::Column,
    date_format::{self, Dated},
    instants::{self, MILLIS_END},
    json::part,
    spelling,
};
use crate::{
    Conventions, Dialect, Format, ReadError, Source,
    format::text_of,
    shortened,
    signs::{FILE, Sign, Signs},
};
use kula_values::{Native, Quotes, Type, ValueError, from_text, normal, scale::has_scales};
use serde_json::value::RawValue;
use std::{borrow::Cow, ops::Range, rc::Rc};

const MARK: &str =
    "a point or a comma may separate the fraction or the thousands; --decimal-mark names the one before a fraction";
const ORDER: &str = "the column has the day before the month, and also behind it; --date-format names the form";
const TWO_FORMS: &str = "it fits two patterns of --date-format with different results";
const UNIT: &str =
    "the number may be no milliseconds since 1970; --epoch names its unit, and --date-format the form of a date";
const WORD: &str = r#"the word may be null or text; --null WORD makes it null, --null '"WORD"' does so in quotes, and --null '' stores it"#;
const PYTHON: &str = r"an element may be in the spelling of Python; --literals python reads None and escapes such as \n, and --literals cql stores them";
const OBJECT_KEY: &str =
    r#"an object or array of JSON, such as {"S":"a"}, is no key; unwrap the value within, or write it as a string"#;

/// The numbers that are milliseconds from April 1970 on, and the seconds from 2001 to 2096.
const MILLIS: Range<u64> = 10_000_000_000..MILLIS_END;
const SECONDS: Range<u64> = 1_000_000_000..4_000_000_000;

/// The reason why a field gives no value.
pub(super) enum Fault {
    /// Only the field's record is faulty.
    Unreadable(String),
    /// The field has two readings, and a later record may show which one is meant.
    Doubt(String),
    /// The field has two readings, and only the user can choose.
    Stop(&'static str),
}

impl Fault {
    pub fn unreadable(native: Native, expected: &'static str, text: &str) -> Fault {
        ValueError::Text { ty: native.to_string(), expected, text: shortened(text) }.into()
    }

    pub fn at(self, line: u64, field: &str, json: &RawValue) -> ReadError {
        let (field, text) = (shortened(field), shortened(json.get()));
        match self {
            Fault::Unreadable(why) => ReadError::Malformed { line, what: format!("{field}: {why}") },
            Fault::Doubt(why) => ReadError::Doubt { line, what: format!("{field} is {text}: {why}") },
            Fault::Stop(why) => ReadError::Header { line, what: format!("{field} is {text}: {why}") },
        }
    }
}

impl From<ValueError> for Fault {
    fn from(error: ValueError) -> Fault {
        Fault::Unreadable(error.to_string())
    }
}

/// The facts about a file by which its fields are read.
pub(crate) struct FieldReader {
    is_json: bool,
    pub(super) conventions: Conventions,
    signs: Rc<Signs>,
    /// Positions of the columns of a csv's header; None before it is read, and for other formats.
    pub(super) header: Option<Vec<usize>>,
    /// The names after `--skip-field` that no field has had.
    pub unseen: Vec<String>,
    /// Whether only signs are sought, so that a fault of one field does not end its record.
    pub is_searching: bool,
}

impl FieldReader {
    pub fn new(format: Format, source: &Source) -> FieldReader {
        let (mut conventions, signs) = (source.conventions.clone(), source.signs.clone());
        conventions.has_python_literals =
            conventions.has_python_literals.or((source.dialect == Dialect::Cqlsh).then_some(false));
        let unseen = conventions.skipped_fields.clone();
        FieldReader { is_json: format == Format::Jsonl, conventions, signs, header: None, unseen, is_searching: false }
    }

    pub fn take_header(&mut self, columns: &Columns, names: &[String]) {
        if self.header.is_none() {
            self.header =
                Some(names.iter().filter(|name| !self.skips(name)).filter_map(|it| columns.position(it)).collect());
        }
    }

    /// Whether a field goes into no column.
    pub(super) fn skips(&mut self, field: &str) -> bool {
        self.conventions.skipping(field).inspect(|name| self.unseen.retain(|it| it != *name)).is_some()
    }

    /// The value for the column at this position, as a read gives it back; None for null.
    pub(super) fn value(&self, at: usize, column: &Column, json: &RawValue) -> Result<Option<Vec<u8>>, Fault> {
        let value = match (&column.ty, text_of(json).filter(|_| json.get() != "null")) {
            (Type::Native(Native::Text | Native::Ascii), _)
                if column.is_key() && json.get().starts_with(['{', '[']) =>
            {
                return Err(Fault::Unreadable(OBJECT_KEY.into()));
            }
            (Type::Native(native @ (Native::Text | Native::Ascii)), Some(text)) => {
                self.check_word(&text, column.is_key())?;
                Some(from_text(&(*native).into(), &text)?)
            }
            (Type::Native(native), Some(text)) => {
                self.spelt(*native, &text, at, column.is_key(), !json.get().starts_with('"'))?
            }
            (_, Some(text)) if text.is_empty() || spelling::null_word(text.trim()).is_some() => self.null(&text)?,
            (ty, _) => self.compound(ty, json, at)?,
        };
        Ok(value.map(|value| column.as_stored(&value).filter(|_| !has_scales(&column.ty)).unwrap_or(value)))
    }

    /// Refuses a text that the file uses for null elsewhere.
    fn check_word(&self, text: &str, is_key: bool) -> Result<(), Fault> {
        let is_stated = is_key || self.is_json || !self.conventions.nulls.is_empty();
        let Some(word) = spelling::null_word(text).filter(|_| !is_stated && !self.signs.has(FILE, Sign::Export)) else {
            return Ok(());
        };
        let is_of_dump = text == "\\N" && self.conventions.has_escapes.is_none();
        if is_of_dump || !self.signs.note(FILE, Sign::Null(word), false) { Err(Fault::Stop(WORD)) } else { Ok(()) }
    }

    fn null(&self, text: &str) -> Result<Option<Vec<u8>>, Fault> {
        let is_text_too = spelling::null_word(text).is_some_and(|word| !self.signs.note(FILE, Sign::Null(word), true));
        if is_text_too { Err(Fault::Stop(WORD)) } else { Ok(None) }
    }

    /// A collection, tuple or user type, whose parts have the spellings of cells.
    fn compound(&self, ty: &Type, json: &RawValue, at: usize) -> Result<Option<Vec<u8>>, Fault> {
        let (given, mut fault) = (self.conventions.has_python_literals, None);
        let read = part(ty, json, given == Some(true), &mut |ty, text, quotes| {
            let is_python = (quotes == Quotes::Plain && text.contains('\\'))
                || (quotes == Quotes::None && ["None", "nan"].contains(&text));
            let value = match ty {
                Type::Native(Native::Text | Native::Ascii) if is_python && given.is_none() => Err(Fault::Stop(PYTHON)),
                // Like a key, an element has no empty text that stands for null.
                Type::Native(native) => self.spelt(*native, text, at, true, true),
                ty => return from_text(ty, text).map(Some),
            };
            Ok(value.map_err(|why| fault = fault.take().or(Some(why))).unwrap_or_default())
        });
        let read = match (read, fault) {
            (_, Some(fault)) => Err(fault),
            (Err(_), _) if given.is_none() && json.get().contains(r"\\'") => Err(Fault::Stop(PYTHON)),
            (read, None) => read.map_err(|why| Fault::Unreadable(format!("{why}{}", form_of(ty)))),
        };
        let Some(written) = read? else { return Ok(None) };
        let sorted = normal(ty, &written)?;
        if sorted.len() < written.len() && ty.to_string().contains("map<") {
            return Err(Fault::Unreadable("a map has a key twice".into()));
        }
        Ok(Some(sorted.into_owned()))
    }

    /// A native value in any of its spellings; None for null. A literal's number has a point in any country.
    fn spelt(
        &self,
        native: Native,
        written: &str,
        at: usize,
        is_key: bool,
        is_literal: bool,
    ) -> Result<Option<Vec<u8>>, Fault> {
        use Native::{Bigint, Date, Decimal, Double, Float, Int, Smallint, Timestamp, Tinyint, Varint};
        let Some(text) = spelling::read(native, written, is_key) else { return self.null(written) };
        let value = |text: &str| match native {
            Date | Timestamp if !text.is_empty() => self.dated(native, written.trim(), text, at),
            Bigint | Int | Smallint | Tinyint | Varint => {
                let number = self.number(text, at, is_literal, true)?;
                let whole = number
                    .split_once('.')
                    .filter(|(whole, zeros)| !whole.is_empty() && zeros.bytes().all(|it| it == b'0'));
                Ok(from_text(&native.into(), whole.map_or(&number, |(whole, _)| whole))?)
            }
            Decimal | Double | Float => fraction(native, &self.number(text, at, is_literal, false)?),
            _ => Ok(from_text(&native.into(), text)?),
        };
        value(&text).map(Some)
    }

    /// The number with a point before its fraction, and without other separators.
    fn number<'t>(&self, text: &'t str, at: usize, is_literal: bool, is_integer: bool) -> Result<Cow<'t, str>, Fault> {
        let (signs, has_comma) = (&self.signs, text.contains(','));
        if (is_literal && !has_comma) || !text.contains(['.', ',', ' ', '\u{a0}', '\u{202f}', '\'']) {
            return Ok(text.into());
        }
        if let Some(mark) = self.conventions.decimal_mark {
            let refusal = || Fault::Unreadable("its separators do not fit --decimal-mark".into());
            return spelling::with_mark(text, mark).ok_or_else(refusal);
        }
        let shown = |mark, number| {
            signs.note(FILE, Sign::DecimalMark(mark), true);
            if signs.note(at, Sign::DecimalMark(mark), true) { Ok(number) } else { Err(Fault::Stop(MARK)) }
        };
        match (spelling::with_mark(text, '.'), spelling::with_mark(text, ',')) {
            // Chinese groups have four digits.
            _ if is_integer && text.ends_with(",0000") => Err(Fault::Stop(MARK)),
            (Some(number), None) => shown('.', number),
            (None, Some(number)) => shown(',', number),
            (Some(point), Some(comma)) if point != comma => {
                let may_be_foreign = signs.has(FILE, Sign::Semicolons) || signs.has(FILE, Sign::DecimalMark(','));
                let is_usual = !is_integer && !has_comma && !may_be_foreign && signs.has(FILE, Sign::Far);
                let usual = || (is_usual && signs.note(at, Sign::DecimalMark(','), false)).then_some('.');
                let mark = signs.choose(at, Sign::DecimalMark, ['.', ',']).or_else(usual);
                mark.map(|mark| if mark == '.' { point } else { comma }).ok_or_else(|| Fault::Doubt(MARK.into()))
            }
            (number, _) => Ok(number.unwrap_or(text.into())),
        }
    }

    /// A date or a timestamp. `text` is what `spelling` has made of `written`.
    fn dated(&self, native: Native, written: &str, text: &str, at: usize) -> Result<Vec<u8>, Fault> {
        let (given, is_date) = (&self.conventions, native == Native::Date);
        let of_text = |text: &str| match is_date {
            true => Ok(from_text(&native.into(), text)?),
            false => instants::read(text, given).map(|millis| millis.to_be_bytes().to_vec()),
        };
        let of_parts = |dated: &Dated| of_text(&if is_date { dated.date.to_string() } else { dated.timestamp() });
        let mut fitting = given.date_formats.iter().filter_map(|format| format.read(written));
        if let Some(dated) = fitting.next() {
            return if fitting.all(|other| other == dated) { of_parts(&dated) } else { Err(Fault::Stop(TWO_FORMS)) };
        }
        match text.parse::<i64>().map(i64::unsigned_abs) {
            Ok(_) if is_date => {
                return Err(Fault::unreadable(native, "a date such as 2024-02-29; a number is no date", text));
            }
            Ok(size @ 1..) if given.epoch_unit.is_none() => self.check_unit(size, text, at)?,
            _ => {}
        }
        let why = match of_text(text) {
            Err(Fault::Unreadable(why)) => why,
            read => return read,
        };
        // A year of two digits may be of any century.
        let is_clear = |(pattern, dated): &(String, Dated)| {
            given.date_formats.is_empty()
                && !pattern.contains("%y")
                && !(is_date && dated.time != jiff::civil::Time::midnight())
        };
        let found = Vec::from_iter(date_format::usual(written).into_iter().filter(is_clear));
        let order = |pattern: &str| {
            pattern.contains("%m").then(|| pattern.starts_with("%d")).filter(|_| !pattern.starts_with("%Y"))
        };
        match &found[..] {
            [] => Err(Fault::Unreadable(why + &date_format::advice(written))),
            [(only, _)] if order(only).is_some_and(|it| !self.signs.note(at, Sign::DayFirst(it), true)) => {
                Err(Fault::Stop(ORDER))
            }
            [(_, first), others @ ..] if others.iter().all(|(_, other)| other == first) => of_parts(first),
            _ => {
                let shown = self.signs.choose(at, Sign::DayFirst, [true, false]);
                let chosen = found.iter().find(|(pattern, _)| shown.is_some() && order(pattern) == shown);
                let doubt =
                    || Fault::Doubt(format!("the day may come first or second{}", date_format::advice(written)));
                of_parts(&chosen.ok_or_else(doubt)?.1)
            }
        }
    }

    /// Refuses a number that may be no milliseconds.
    fn check_unit(&self, size: u64, text: &str, at: usize) -> Result<(), Fault> {
        let is_like_date = matches!(text.len(), 8 | 12 | 14) && matches!(&text[..2], "19" | "20");
        if SECONDS.contains(&size) || size >= MILLIS_END || !self.conventions.date_formats.is_empty() {
            return Err(Fault::Stop(UNIT));
        }
        let is_clear = MILLIS.contains(&size) && !is_like_date && self.signs.note(at, Sign::Millis, true);
        if is_clear || self.signs.has(at, Sign::Millis) { Ok(()) } else { Err(Fault::Doubt(UNIT.into())) }
    }
}

fn fraction(native: Native, text: &str) -> Result<Vec<u8>, Fault> {
    let value = from_text(&native.into(), text)?;
    let is_infinite = match (native, value[..].try_into(), value[..].try_into()) {
        (Native::Float, Ok(bytes), _) => f32::from_be_bytes(bytes).is_infinite(),
        (Native::Double, _, Ok(bytes)) => f64::from_be_bytes(bytes).is_infinite(),
        _ => false,
    };
    // SQLite, and JSON writers that lack a word for it, spell infinity as 1e999 or 9.0e+999.
    if is_infinite
        && text.contains(|letter: char| letter.is_ascii_digit())
        && !text.ends_with("e999")
        && !text.ends_with("e+999")
    {
        return Err(Fault::unreadable(native, "a number within the range of that type", text));
    }
    Ok(value)
}

/// The forms that a column of this type takes, as the end of a refusal.
fn form_of(ty: &Type) -> String {
    use Native::{Bigint, Decimal, Double, Float, Int, Smallint, Tinyint, Varint};
    let is_number =
        |ty: &Type| matches!(ty, Type::Native(Bigint | Decimal | Double | Float | Int | Smallint | Tinyint | Varint));
    let form = match ty.thawed() {
        Type::List(of) | Type::Set(of) | Type::Vector(of, _) if is_number(of) => "[1, 2, 3] or [1 2 3]",
        Type::List(_) | Type::Set(_) | Type::Vector(..) => "[element, element] or {element, element}",
        Type::Map(..) => "{key: value, key: value}",
        Type::Tuple(_) => "[value, value] or (value, value)",
        Type::User(_) => "{field: value, field: value}",
        Type::Native(_) | Type::Frozen(_) => return String::new(),
    };
    format!("; the column is a {ty}, which is written in the form {form}, as JSON or as a literal of CQL")
}
