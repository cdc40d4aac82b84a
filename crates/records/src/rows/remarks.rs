//! Reads the fields of a file in their spellings, and collects the doubts about them. Pure.

use super::{
    Columns,
    columns::{Column, Kind},
    instants,
    json::part,
    spelling::{self, Reading},
};
use crate::{Conventions, Format, format::text_of, shortened};
use kula_values::{
    Native, Type, ValueError, assemble, from_text,
    key::{element_path, element_value},
    normal, parts,
};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

const ERASED: &str = "a record replaces its whole row, so the columns that no record has had so far become null";
const COMMA: &str =
    "the comma is read as the decimal point, as is a lone point: 2.500 is not 2500; --decimal-mark names one";
const POINT: &str = "a lone point is read as the decimal point: 2.500 is not 2500; --decimal-mark names the mark";
const ROUNDED: &str = "a number has more digits than its type holds, and is rounded; a decimal column keeps them";
const INFINITE: &str = "a number such as 1e999 is read as Infinity";
const MERGED: &str = "a set or map has an element or key twice, and the last one is stored";
const ZEROS: &str = "a decimal in a key or set is stored without its trailing zeros";

/// The doubts about a file's rows.
pub struct Remarks {
    format: Format,
    pub(super) conventions: Conventions,
    /// The first line of each doubt, and the positions of its columns.
    doubts: BTreeMap<&'static str, (u64, BTreeSet<usize>)>,
    /// Number of fields with a doubt.
    pub doubtful: u64,
    /// Positions of the columns for which the header or some record has a field.
    given: BTreeSet<usize>,
    /// Positions of the columns of a csv's header; None before it is read, and for other formats.
    pub(super) header: Option<Vec<usize>>,
    /// Whether the delimiter is that of countries with a decimal comma.
    has_semicolons: bool,
    /// Whether some record has no stamps, and so replaces its row.
    pub(super) replaces_rows: bool,
}

impl Remarks {
    pub fn new(format: Format, conventions: &Conventions) -> Remarks {
        let (conventions, doubts, given) = (conventions.clone(), BTreeMap::new(), BTreeSet::new());
        Remarks {
            format,
            conventions,
            doubts,
            doubtful: 0,
            given,
            header: None,
            has_semicolons: false,
            replaces_rows: false,
        }
    }

    pub fn take_header(&mut self, columns: &Columns, header: Option<(&[String], u8)>) {
        if let (None, Some((names, delimiter))) = (&self.header, header) {
            self.has_semicolons = delimiter == b';';
            self.given
                .extend(self.header.insert(names.iter().filter_map(|name| columns.position(name)).collect()).iter());
        }
    }

    /// A number that grows whenever `notes` has a new kind.
    pub fn count(&self) -> usize {
        self.doubts.len() + usize::from(self.replaces_rows)
    }

    /// Each note with its kind. Without a header, the absent columns are named only if `names_absent`.
    pub fn notes(&self, columns: &Columns, names_absent: bool) -> Vec<(&'static str, String)> {
        let names = |positions: &mut dyn Iterator<Item = usize>| {
            Vec::from_iter(positions.map(|at| columns.all[at].name.as_str())).join(", ")
        };
        let doubts = self.doubts.iter().map(|(doubt, (line, positions))| {
            (*doubt, format!("line {line}: {}: {doubt}", names(&mut positions.iter().copied())))
        });
        let is_absent = |at: &usize| columns.all[*at].kind == Kind::Regular && !self.given.contains(at);
        let absent = names(&mut (0..columns.all.len()).filter(is_absent));
        let is_erased = !absent.is_empty() && self.replaces_rows && (names_absent || self.header.is_some());
        let zero = if columns.has_counters() { ", or 0 if they have a count" } else { "" };
        let erased =
            is_erased.then(|| (ERASED, format!("{ERASED}{zero}: {absent}; --update writes only the file's columns")));
        erased.into_iter().chain(doubts).collect()
    }

    /// The value of a field as files spell it, in the form in which it is read back.
    pub(super) fn value(
        &mut self,
        line: u64,
        at: usize,
        column: &Column,
        json: &RawValue,
    ) -> Result<Option<Vec<u8>>, String> {
        self.given.insert(at);
        let mut doubts = Vec::new();
        let value = self.read(column, json, &mut doubts)?;
        self.doubtful += u64::from(!doubts.is_empty());
        for doubt in doubts {
            self.doubts.entry(doubt).or_insert_with(|| (line, BTreeSet::new())).1.insert(at);
        }
        Ok(value)
    }

    fn read(
        &self,
        column: &Column,
        json: &RawValue,
        doubts: &mut Vec<&'static str>,
    ) -> Result<Option<Vec<u8>>, String> {
        let (ty, mark, is_json) = (&column.ty, self.conventions.decimal_mark, self.format == Format::Jsonl);
        let written = match (ty, text_of(json).filter(|_| json.get() != "null")) {
            (Type::Native(native), Some(text)) => {
                let is_fraction = matches!(native, Native::Decimal | Native::Double | Native::Float);
                doubts.extend((is_fraction && mark.is_none() && text.rfind(',') > text.rfind('.')).then_some(COMMA));
                let may_be_grouped = is_fraction && mark.is_none() && self.has_semicolons;
                doubts.extend((may_be_grouped && spelling::has_thousands(text.trim(), &['.'])).then_some(POINT));
                // A number of JSON has a point in any country.
                let mark = mark.filter(|_| json.get().starts_with('"'));
                let text = match spelling::read(*native, &text, is_json, column.is_key(), mark) {
                    Reading::Null(doubt) => {
                        doubts.extend(doubt);
                        return Ok(None);
                    }
                    Reading::Value(text) => text,
                    Reading::Doubtful(doubt) => {
                        doubts.push(doubt);
                        text.as_ref().into()
                    }
                    Reading::Refused(why) => return Err(why.into()),
                };
                self.native(ty, &text, doubts).map_err(|why| {
                    match (is_fraction && text.contains(',')) || spelling::has_thousands(&text, &['.', ',']) {
                        true => format!("{why}; --decimal-mark says what its separators mean"),
                        false => why.to_string(),
                    }
                })?
            }
            _ if json.get() == "\"\"" && !is_json => return Ok(None),
            _ => {
                let read = part(ty, json, &mut |ty, text| self.native(ty, text, doubts));
                let Some(written) = read.map_err(|why| format!("{why}{}", form_of(ty)))? else { return Ok(None) };
                let sorted = normal(ty, &written).map_err(|why| why.to_string())?;
                doubts.extend((sorted.len() < written.len()).then_some(MERGED));
                sorted.into_owned()
            }
        };
        let stored = as_stored(column, &written).filter(|stored| *stored != written);
        doubts.extend(stored.is_some().then_some(ZEROS));
        Ok(Some(stored.unwrap_or(written)))
    }

    /// A value of a column, an element or a field.
    fn native(&self, ty: &Type, text: &str, doubts: &mut Vec<&'static str>) -> Result<Vec<u8>, ValueError> {
        let refused = |expected| ValueError::Text { ty: ty.to_string(), expected, text: shortened(text) };
        if *ty == Native::Timestamp.into() && !text.is_empty() {
            let millis = instants::read(text, &self.conventions, &mut |doubt| doubts.push(doubt));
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

/// The value as a table returns it, if the table stores decimals of it by their magnitude alone.
fn as_stored(column: &Column, value: &[u8]) -> Option<Vec<u8>> {
    let again = |ty: &Type, value: &[u8]| element_value(ty, &element_path(ty, value).ok()?).ok();
    let is_exact = |ty: &Type| matches!(ty, Type::Native(native) if *native != Native::Decimal);
    match &column.ty {
        ty if column.kind == Kind::Clustering && !is_exact(ty) => again(ty, value),
        ty @ (Type::Set(key) | Type::Map(key, _)) if !is_exact(key) => {
            let step = if let Type::Set(_) = ty { 1 } else { 2 };
            let stored = parts(ty, value).ok()?.enumerate().map(|(at, part)| {
                let part = part.ok()?.value?;
                if at % step == 0 { again(key, part) } else { Some(part.to_vec()) }
            });
            assemble(ty, stored).ok()
        }
        _ => None,
    }
}

/// The forms that a column of this type takes, as the end of a refusal.
fn form_of(ty: &Type) -> String {
    let form = match ty.thawed() {
        Type::List(_) | Type::Set(_) | Type::Vector(..) => r#"["a", "b"] or {'a', 'b'}"#,
        Type::Map(..) => r#"{"a": 1} or {'a': 1}"#,
        Type::Tuple(_) => r#"[1, "a"] or (1, 'a')"#,
        Type::User(_) => r#"{"field": "a"} or {field: 'a'}"#,
        Type::Native(_) | Type::Frozen(_) => return String::new(),
    };
    format!("; the column is a {ty}, which is written in the form {form}")
}
