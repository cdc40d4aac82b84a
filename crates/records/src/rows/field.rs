//! Reads one field of a file in its spellings, and names the doubts about it. Pure.

use super::{
    columns::Column,
    date_format, instants,
    json::{JsonError, part},
    spelling::{self, Reading},
};
use crate::{Conventions, Format, format::text_of, shortened};
use kula_values::{Native, Quotes, Type, ValueError, from_text, normal};
use serde_json::value::RawValue;

const COMMA: &str =
    "the comma is read as the decimal point, as is a lone point: 2.500 is not 2500; --decimal-mark names one";
const POINT: &str = "a lone point is read as the decimal point: 2.500 is not 2500; --decimal-mark names the mark";
const ROUNDED: &str = "a number has more digits than its type holds, and is rounded; a decimal column keeps them";
const INFINITE: &str = "a number such as 1e999 is read as Infinity";
const MERGED: &str = "a set or map has an element or key twice, and the last one is stored";
const BACKSLASH: &str = r"a backslash within an element's single quotes is stored as it is; --literals python reads escapes such as \n and \xa0, and --literals cql confirms";
const ESCAPES: &str =
    "a collection that is no literal of CQL is read with the escapes of Python, which --literals python confirms";
const WORD: &str = "an element such as None or nan is stored as text; with --literals python, None is null, which only a tuple or user type holds";
const NULL_FIELD: &str = "a word such as None or N/A within a tuple or user type is read as null";
const OTHER_FORM: &str = "a date that does not fit --date-format is read in a form that needs no option";
const TWO_FORMS: &str = "a date fits two patterns of --date-format with different results, and the first is taken";
const CENTURY: &str = "a year of two digits is read as one from 1969 to 2068";
const CLOCK: &str = "a date has no time of day, so that is cut off; a timestamp column keeps it";
const OBJECT_KEY: &str = r#"an object or array of JSON is stored as its text in the key, such as {"S":"a"}; if a value within it is meant, unwrap that in the file"#;

/// The facts about a file by which its fields are read.
pub(super) struct Field<'a> {
    pub format: Format,
    pub conventions: &'a Conventions,
    /// Whether the delimiter is that of countries with a decimal comma.
    pub has_semicolons: bool,
}

impl Field<'_> {
    /// The value in its normal form; None for null.
    pub fn read(
        &self,
        column: &Column,
        json: &RawValue,
        doubts: &mut Vec<&'static str>,
    ) -> Result<Option<Vec<u8>>, String> {
        let (ty, is_json) = (&column.ty, self.format == Format::Jsonl);
        match (ty, text_of(json).filter(|_| json.get() != "null")) {
            (Type::Native(native), Some(text)) => {
                let is_text_key = column.is_key() && matches!(native, Native::Text | Native::Ascii);
                doubts.extend((is_text_key && json.get().starts_with(['{', '['])).then_some(OBJECT_KEY));
                let mark = self.conventions.decimal_mark;
                let is_fraction = matches!(native, Native::Decimal | Native::Double | Native::Float);
                doubts.extend((is_fraction && mark.is_none() && text.rfind(',') > text.rfind('.')).then_some(COMMA));
                let may_be_grouped = is_fraction && mark.is_none() && self.has_semicolons;
                doubts.extend((may_be_grouped && spelling::has_thousands(text.trim(), &['.'])).then_some(POINT));
                // A number of JSON has a point in any country.
                let mark = mark.filter(|_| json.get().starts_with('"'));
                self.spelt(*native, &text, (column.is_key(), mark), doubts).map_err(|fault| match fault {
                    Fault::Spelling(why) => why.into(),
                    Fault::Value(why)
                        if (is_fraction && text.contains(',')) || spelling::has_thousands(text.trim(), &['.', ',']) =>
                    {
                        format!("{why}; --decimal-mark says what its separators mean")
                    }
                    Fault::Value(why) => format!("{why}{}", date_advice(&why).unwrap_or_default()),
                })
            }
            _ if json.get() == "\"\"" && !is_json => Ok(None),
            (_, Some(text)) if spelling::is_null(text.trim()) => {
                doubts.push(spelling::WORD_IS_NULL);
                Ok(None)
            }
            _ => self.compound(ty, json, doubts),
        }
    }

    /// A collection, tuple or user type, whose parts have the spellings of cells.
    fn compound(&self, ty: &Type, json: &RawValue, doubts: &mut Vec<&'static str>) -> Result<Option<Vec<u8>>, String> {
        let given = self.conventions.has_python_literals;
        let mut read_as = |is_python: bool| {
            doubts.clear();
            part(ty, json, is_python, &mut |ty, text, quotes| self.element(ty, text, quotes, doubts))
        };
        let read = match read_as(given == Some(true)) {
            // Python escapes a quote that CQL would double.
            Err(_)
                if given.is_none()
                    && json.get().contains(r"\\'")
                    && let Ok(read) = read_as(true) =>
            {
                doubts.push(ESCAPES);
                Ok(read)
            }
            read => read,
        };
        let refusal = |why: JsonError| {
            let of_date = if let JsonError::Value(why) = &why { date_advice(why) } else { None };
            format!("{why}{}", of_date.unwrap_or_else(|| form_of(ty)))
        };
        let Some(written) = read.map_err(refusal)? else { return Ok(None) };
        let sorted = normal(ty, &written).map_err(|why| why.to_string())?;
        doubts.extend((sorted.len() < written.len()).then_some(MERGED));
        Ok(Some(sorted.into_owned()))
    }

    fn element(
        &self,
        ty: &Type,
        text: &str,
        quotes: Quotes,
        doubts: &mut Vec<&'static str>,
    ) -> Result<Option<Vec<u8>>, ValueError> {
        let Type::Native(native) = ty else { return from_text(ty, text).map(Some) };
        let given = self.conventions.has_python_literals;
        match native {
            Native::Text | Native::Ascii => {
                doubts.extend((quotes == Quotes::Plain && given.is_none() && text.contains('\\')).then_some(BACKSLASH));
                doubts.extend((quotes == Quotes::None && spelling::is_null(text)).then_some(WORD));
            }
            Native::Decimal | Native::Double | Native::Float if text.contains(',') => {
                // Commas separate elements, so the mark of the file's cells says nothing about them.
                doubts.extend((text.rfind(',') > text.rfind('.')).then_some(COMMA));
            }
            _ => {}
        }
        let before = doubts.len();
        // Like a key, an element has no empty text that stands for null.
        match self.spelt(*native, text, (true, None), doubts) {
            Ok(None) => {
                doubts.truncate(before);
                doubts.push(NULL_FIELD);
                Ok(None)
            }
            Ok(value) => Ok(value),
            Err(Fault::Value(why)) => Err(why),
            Err(Fault::Spelling(_)) => Err(ValueError::Text {
                ty: ty.to_string(),
                expected: "a date such as 2024-02-29",
                text: shortened(text),
            }),
        }
    }

    /// A native value in any of its spellings; None for null.
    fn spelt(
        &self,
        native: Native,
        text: &str,
        (is_key, mark): (bool, Option<char>),
        doubts: &mut Vec<&'static str>,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let has_form = !self.conventions.date_formats.is_empty() && matches!(native, Native::Date | Native::Timestamp);
        if has_form && let Some(respelt) = self.by_date_format(native, text.trim(), doubts) {
            return self.native(&native.into(), &respelt, doubts).map(Some).map_err(|why| match why {
                ValueError::Text { ty, expected, .. } => {
                    Fault::Value(ValueError::Text { ty, expected, text: shortened(text) })
                }
                why => Fault::Value(why),
            });
        }
        if has_form && self.conventions.epoch_unit.is_none() && text.trim().parse::<u64>().is_ok() {
            return Err(Fault::Spelling("a number that does not fit --date-format is a timestamp only with --epoch"));
        }
        let text = match spelling::read(native, text, self.format == Format::Jsonl, is_key, mark) {
            Reading::Null(doubt) => {
                doubts.extend(doubt);
                return Ok(None);
            }
            Reading::Value(text) => text,
            Reading::Doubtful(doubt) => {
                doubts.push(doubt);
                text.into()
            }
            Reading::Refused(why) => return Err(Fault::Spelling(why)),
        };
        doubts.extend(has_form.then_some(OTHER_FORM));
        self.native(&native.into(), &text, doubts).map(Some).map_err(Fault::Value)
    }

    /// The usual form of a date or a timestamp that fits `--date-format`.
    fn by_date_format(&self, native: Native, text: &str, doubts: &mut Vec<&'static str>) -> Option<String> {
        let mut fitting = self.conventions.date_formats.iter().filter_map(|format| Some((format, format.read(text)?)));
        let (format, dated) = fitting.next()?;
        doubts.extend(fitting.any(|(_, other)| other != dated).then_some(TWO_FORMS));
        doubts.extend(format.has_short_year().then_some(CENTURY));
        if native == Native::Timestamp {
            return Some(dated.timestamp());
        }
        doubts.extend((dated.time != jiff::civil::Time::midnight()).then_some(CLOCK));
        Some(dated.date.to_string())
    }

    /// A value of a column, an element or a field, in the usual form of its type.
    fn native(&self, ty: &Type, text: &str, doubts: &mut Vec<&'static str>) -> Result<Vec<u8>, ValueError> {
        let refused = |expected| ValueError::Text { ty: ty.to_string(), expected, text: shortened(text) };
        if *ty == Native::Timestamp.into() && !text.is_empty() {
            let millis = instants::read(text, self.conventions, &mut |doubt| doubts.push(doubt));
            return millis.map(|millis| millis.to_be_bytes().into()).map_err(refused);
        }
        let value = from_text(ty, text)?;
        let number = match (ty, value[..].try_into(), value[..].try_into()) {
            (Type::Native(Native::Float), Ok(bytes), _) => f32::from_be_bytes(bytes).into(),
            (Type::Native(Native::Double), _, Ok(bytes)) => f64::from_be_bytes(bytes),
            _ => return Ok(value),
        };
        if number.is_infinite() && text.contains(|letter: char| letter.is_ascii_digit()) {
            // SQLite, and JSON writers that lack a word for it, spell infinity as 1e999 or 9.0e+999.
            let exponent = text.rsplit_once(['e', 'E']).and_then(|(_, exponent)| exponent.parse::<u32>().ok());
            if exponent.is_none_or(|exponent| exponent < 999) {
                return Err(refused("a number within the range of that type"));
            }
            doubts.push(INFINITE);
            return Ok(value);
        }
        let is_short = text.len() <= 6 && !text.contains(['e', 'E']);
        let shortest = || kula_values::to_text(ty, &value).unwrap_or_default();
        doubts.extend((!is_short && spelling::is_rounded(text, number, shortest)).then_some(ROUNDED));
        Ok(value)
    }
}

/// The reason why a text is no value.
enum Fault {
    Spelling(&'static str),
    Value(ValueError),
}

/// The end of the refusal of a date or a timestamp; None for another type.
fn date_advice(why: &ValueError) -> Option<String> {
    let ValueError::Text { ty, text, .. } = why else { return None };
    matches!(ty.as_str(), "date" | "timestamp").then(|| date_format::advice(text))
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
