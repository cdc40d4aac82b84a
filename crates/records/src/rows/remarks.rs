//! Reads the fields of a file in their spellings, and collects the doubts about them. Pure.

use super::{
    Columns,
    columns::{Column, Kind},
    json::value_of,
    spelling::{self, Reading},
};
use crate::{Format, format::text_of};
use kula_values::{Native, Type, from_text};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// The doubts about a file's rows, which its user is told in the end.
pub struct Remarks {
    format: Format,
    /// The first line of each doubt, by the position of its column.
    doubts: BTreeMap<(usize, &'static str), u64>,
    /// Positions of the columns for which some record has a field.
    given: BTreeSet<usize>,
    /// Whether some record has no stamps, and so replaces its row.
    pub(super) replaces_rows: bool,
}

impl Remarks {
    pub fn new(format: Format) -> Remarks {
        Remarks { format, doubts: BTreeMap::new(), given: BTreeSet::new(), replaces_rows: false }
    }

    pub fn notes(&self, columns: &Columns) -> Vec<String> {
        let doubts =
            self.doubts.iter().map(|((at, doubt), line)| format!("line {line}: {}: {doubt}", columns.all[*at].name));
        let absent = columns
            .all
            .iter()
            .enumerate()
            .filter(|(at, column)| column.kind == Kind::Regular && !self.given.contains(at));
        let absent = Vec::from_iter(absent.map(|(_, column)| column.name.as_str()));
        let erased =
            format!("a record replaces its row, so these columns are null in all imported rows: {}", absent.join(", "));
        doubts.chain((!absent.is_empty() && !self.given.is_empty() && self.replaces_rows).then_some(erased)).collect()
    }

    /// The value of a field as files spell it.
    pub(super) fn value(
        &mut self,
        line: u64,
        at: usize,
        column: &Column,
        json: &RawValue,
    ) -> Result<Option<Vec<u8>>, String> {
        self.given.insert(at);
        if let (Type::Native(native), Some(text)) = (&column.ty, text_of(json).filter(|_| json.get() != "null")) {
            let is_fraction = matches!(native, Native::Decimal | Native::Double | Native::Float);
            if is_fraction && text.rfind(',') > text.rfind('.') {
                let doubt = "the comma is read as the decimal point, as is a lone point: 2.500 is not 2500";
                self.doubts.entry((at, doubt)).or_insert(line);
            }
            match spelling::read(*native, &text, self.format == Format::Jsonl, column.is_key()) {
                Reading::Null => {
                    if text.is_empty() {
                        self.doubts.entry((at, "\"\" is read as null")).or_insert(line);
                    }
                    return Ok(None);
                }
                Reading::Value(text) => return from_text(&column.ty, &text).map(Some).map_err(|why| why.to_string()),
                Reading::Doubtful(doubt) => drop(self.doubts.entry((at, doubt)).or_insert(line)),
                Reading::Refused(why) => return Err(why.into()),
            }
        } else if json.get() == "\"\"" && self.format != Format::Jsonl {
            return Ok(None);
        }
        value_of(&column.ty, json).map_err(|why| why.to_string())
    }
}
