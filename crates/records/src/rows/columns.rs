//! The columns of a table, and which field of a record goes into which. Pure.

use super::{
    FieldReader,
    field::Fault,
    json::value_of,
    stamps::{self, Stamps},
};
use crate::{
    ReadError, Record,
    digest::{key_hash, record_hash},
    format::{JSON, walk},
    shortened,
};
use kula_kv::row::{Member, object};
use kula_types::Map;
use kula_values::{
    Native, Quoted, Type, ValueError, assemble, parts,
    scale::{has_scales, with_fewest_digits},
};
use serde_json::value::RawValue;

/// A value for each column; `None` is null.
pub type Row = Vec<Option<Vec<u8>>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub ty: Type,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    PartitionKey,
    Clustering,
    Static,
    Regular,
}

/// The fields of a record.
pub(super) struct Fields {
    pub row: Row,
    pub stamps: Option<Stamps>,
    /// Positions of the columns whose field is null.
    pub nulls: Vec<usize>,
}

/// The columns of a table in the order of `SELECT *`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Columns {
    pub(super) all: Vec<Column>,
    positions: Map<String, usize>,
    /// Whether a key, a set or a map's key has a decimal, which is one element in all its spellings.
    has_scaled: bool,
    /// The table's `default_time_to_live` in seconds.
    pub(super) default_ttl: u32,
    /// Whether a row exists only through its values, as in a compact table that has more than a key.
    pub(super) needs_value: bool,
}

/// The column that `--columns` makes of a field: `installed_size` of `Installed-Size`.
pub fn column_name(field: &str) -> String {
    field
        .chars()
        .flat_map(char::to_lowercase)
        .map(|letter| if letter.is_alphanumeric() { letter } else { '_' })
        .collect()
}

impl Column {
    pub fn is_key(&self) -> bool {
        self.kind <= Kind::Clustering
    }

    pub fn quoted(&self) -> String {
        Quoted(&self.name).to_string()
    }

    /// The value as its key form gives it back; None if the column is not stored in that form.
    pub(super) fn as_stored(&self, value: &[u8]) -> Option<Vec<u8>> {
        let is_exact = |ty: &Type| matches!(ty, Type::Native(native) if *native != Native::Decimal);
        match &self.ty {
            ty if self.kind == Kind::Clustering && !is_exact(ty) => with_fewest_digits(ty, value),
            ty @ (Type::Set(key) | Type::Map(key, _)) if !is_exact(key) => {
                let step = if let Type::Set(_) = ty { 1 } else { 2 };
                let stored = parts(ty, value).ok()?.enumerate().map(|(at, part)| {
                    let part = part.ok()?.value?;
                    if at % step == 0 { with_fewest_digits(key, part) } else { Some(part.to_vec()) }
                });
                assemble(ty, stored).ok()
            }
            _ => None,
        }
    }

    /// The JSON of `as_stored`; None where that is sure to be the same.
    fn with_fewest_digits(&self, json: &RawValue) -> Option<String> {
        // Most prices end in no zero, and their import must not pay for a conversion.
        let digits = json.get().trim_matches('"');
        if self.ty == Native::Decimal.into() && !digits.ends_with('0') && !digits.contains(['e', 'E']) {
            return None;
        }
        let stored = self.as_stored(&value_of(&self.ty, json).ok()??)?;
        Some(kula_values::to_json(&self.ty, &stored).ok()?.to_string())
    }

    fn is_scaled(&self) -> bool {
        let keys = if let Type::Set(key) | Type::Map(key, _) = &self.ty { Some(&**key) } else { None };
        keys.or((self.kind == Kind::Clustering).then_some(&self.ty)).is_some_and(has_scales)
    }
}

impl Columns {
    pub(super) fn new(all: Vec<Column>) -> Self {
        let positions = all.iter().enumerate().map(|(at, column)| (column.name.clone(), at)).collect();
        Columns { has_scaled: all.iter().any(Column::is_scaled), default_ttl: 0, needs_value: false, all, positions }
    }

    /// The names of the primary key's columns.
    pub fn key(&self) -> Vec<&str> {
        self.all.iter().filter(|column| column.is_key()).map(|column| column.name.as_str()).collect()
    }

    /// Whether a field goes into a column of the primary key.
    pub fn is_key(&self, field: &str) -> bool {
        self.position(field).is_some_and(|at| self.all[at].is_key())
    }

    /// The column with the field's own name, or else with the name that `column_name` makes of it.
    pub(super) fn position(&self, field: &str) -> Option<usize> {
        let named = |field: &str| self.positions.get(field).or_else(|| self.positions.get(&column_name(field)));
        named(field).or_else(|| named(field.trim())).copied()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.all.iter().map(|column| column.name.clone()).collect()
    }

    /// A record of a file as the row that it becomes. The columns that it clears follow as nulls, and then its stamps.
    pub(crate) fn normal(&self, record: &Record, file: &mut FieldReader) -> Result<Record, ReadError> {
        let (line, Fields { row, stamps, nulls }) = (record.line, self.row(record.line, &record.value, Some(file))?);
        let malformed = |what| ReadError::Malformed { line, what };
        let has_value = || self.all.iter().zip(&row).any(|(column, value)| !column.is_key() && value.is_some());
        if self.needs_value && file.conventions.replaces != Some(false) && !has_value() {
            let why = "a compact table has no row without a value; with --update such a record only clears its columns";
            return Err(malformed(why.into()));
        }
        let record = self.record(line, &row.iter().map(Option::as_deref).collect::<Vec<_>>());
        let mut record = record.map_err(|error| malformed(error.to_string()))?;
        if file.conventions.replaces != Some(true)
            && !self.has_counters()
            && !stamps.as_ref().is_some_and(stamps::has_timestamps)
        {
            let named = |at: &usize| nulls.contains(at) || file.header.iter().flatten().any(|it| it == at);
            record.value.pop();
            for at in (0..row.len()).filter(|at| row[*at].is_none() && !self.all[*at].is_key()).filter(named) {
                record.value.extend(format!(",{}:null", serde_json::Value::from(&*self.all[at].name)).bytes());
            }
            record.value.push(b'}');
        }
        if let Some(stamps) = stamps {
            self.cells(&row, &stamps, 0).map_err(malformed)?;
            stamps::append(&mut record.value, &stamps);
        }
        Ok(record)
    }

    /// The object of `normal` as a read gives it back and as digests cover it; None if it has that form already.
    pub(crate) fn plain(&self, json: &[u8]) -> Option<Vec<u8>> {
        let mut open = self.split_stamps(json).map_or(json.strip_suffix(b"}")?, |(values, _)| values);
        while let Some(rest) = open.strip_suffix(b"\":null") {
            open = &rest[..memchr::memmem::rfind(rest, b",\"")?];
        }
        let plain = (open.len() + 1 < json.len()).then(|| [open, b"}"].concat());
        self.without_scales(plain.as_deref().unwrap_or(json)).or(plain)
    }

    pub(crate) fn has_statics(&self) -> bool {
        self.all.iter().any(|column| column.kind == Kind::Static)
    }

    /// A row's object with a null for each regular column that it lacks, as a record that replaces its row leaves them.
    pub(crate) fn with_nulls(&self, json: &[u8]) -> Vec<u8> {
        let mut names = Vec::new();
        walk(std::str::from_utf8(json).unwrap_or_default(), |name, _| names.push(name)).ok();
        let is_lacked = |column: &&Column| column.kind == Kind::Regular && !names.iter().any(|it| *it == column.name);
        let null = |column: &Column| format!("{}:null,", serde_json::Value::from(&*column.name));
        let nulls: String = self.all.iter().filter(is_lacked).map(null).collect();
        [b"{", nulls.as_bytes(), json.get(1..).unwrap_or_default()].concat()
    }

    /// The ledger's entries for the static values in a row's object. With `is_partial` there is also one for each other value,
    /// and one for the row itself. A null has the hash 0.
    pub(crate) fn cell_hashes(&self, json: &[u8], is_partial: bool) -> Vec<(u128, u128)> {
        if !is_partial && !self.has_statics() {
            return Vec::new();
        }
        let (mut members, mut entries, plain) = (Vec::new(), Vec::new(), self.without_scales(json));
        let json = plain.as_deref().unwrap_or(json);
        walk(std::str::from_utf8(json).unwrap_or_default(), |name, value| members.push((name, value.get()))).ok();
        let of_kind = |name: &str| self.positions.get(name).map(|at| self.all[*at].kind);
        let key = |last| {
            Vec::from_iter(members.iter().filter(|it| of_kind(&it.0).is_some_and(|kind| kind <= last)).map(|it| it.1))
        };
        let (partition, row) = (key(Kind::PartitionKey), key(Kind::Clustering));
        let place = |key: &[&str], name: &str| key_hash(format!("{}\n{name}", key.join(",")).as_bytes());
        entries.extend((is_partial && row.len() == self.key().len()).then(|| (place(&row, ""), 1)));
        for (name, value) in &members {
            let key = match of_kind(name) {
                Some(Kind::Static) => &partition,
                Some(Kind::Regular) if is_partial => &row,
                _ => continue,
            };
            entries.push((place(key, name), if *value == "null" { 0 } else { record_hash(&[], "", value.as_bytes()) }));
        }
        entries
    }

    /// A row's object with the fewest digits in keys and sets; None if it has them already. Digests cover this form,
    /// because a cluster of an earlier format returns no other.
    fn without_scales(&self, json: &[u8]) -> Option<Vec<u8>> {
        let text = self.has_scaled.then(|| std::str::from_utf8(json).ok())??;
        let (mut plain, mut copied) = (Vec::new(), 0);
        let walked = walk(text, |name, value| {
            let column = self.positions.get(&*name).map(|at| &self.all[*at]).filter(|column| column.is_scaled());
            if let Some(shorter) = column.and_then(|column| column.with_fewest_digits(value)) {
                let start = value.get().as_ptr().addr() - text.as_ptr().addr();
                plain.extend([&json[copied..start], shorter.as_bytes()].into_iter().flatten());
                copied = start + value.get().len();
            }
        });
        (walked.is_ok() && copied > 0).then(|| [&plain, &json[copied..]].concat())
    }

    /// The record of a row. Its key is the object of the primary key's columns.
    pub(super) fn record(&self, line: u64, row: &[Option<&[u8]>]) -> Result<Record, ValueError> {
        let members = |count: usize| {
            let present = self.all.iter().zip(row).take(count).filter_map(|(column, value)| Some((column, (*value)?)));
            object(present.map(|(column, value)| Member { name: &column.name, ty: &column.ty, value }))
        };
        let key_columns = self.all.partition_point(Column::is_key);
        let key = members(key_columns)?;
        Ok(Record::new(line, self.without_scales(&key).unwrap_or(key), members(row.len())?, JSON.into()))
    }

    /// The values of a JSON object's members, and its stamps. Without `file` the object is one that `normal` has made.
    pub(super) fn row(&self, line: u64, json: &[u8], mut file: Option<&mut FieldReader>) -> Result<Fields, ReadError> {
        let malformed = |what: String| ReadError::Malformed { line, what };
        let mut members = Vec::new();
        let text = std::str::from_utf8(json).map_err(|_| malformed("it is not UTF-8".into()))?;
        walk(text, |name, value| members.push((name, value))).map_err(|error| malformed(error.to_string()))?;
        let mut row: Row = vec![None; self.all.len()];
        members.retain(|(field, _)| !file.as_mut().is_some_and(|file| file.skips(field)));
        let stamps = members.iter().position(|(field, _)| field == stamps::MEMBER && self.takes_stamps()).map(|at| {
            let given = crate::format::text_of(members.remove(at).1).and_then(|text| serde_json::from_str(&text).ok());
            given.ok_or_else(|| malformed(format!("{} is not as kula export writes it", stamps::MEMBER)))
        });
        let (stamps, mut nulls): (Option<Stamps>, _) = (stamps.transpose()?, Vec::new());
        for (field, json) in members {
            let at = self.position(&field).ok_or_else(|| ReadError::NoColumn { line, field: shortened(&field) })?;
            let column @ Column { name, ty, .. } = &self.all[at];
            let value = match &file {
                Some(file) if file.is_searching => Ok(file.value(at, column, json).unwrap_or_default()),
                // Only an export writes stamps, and its values have no other spellings.
                Some(file) if stamps.is_none() => file.value(at, column, json),
                _ => value_of(ty, json).map_err(|why| Fault::Unreadable(why.to_string())),
            };
            let value = value.map_err(|fault| fault.at(line, &field, json))?.filter(|it| !is_stored_as_null(ty, it));
            nulls.extend(value.is_none().then_some(at));
            if value.is_some() && std::mem::replace(&mut row[at], value).is_some() {
                return Err(malformed(format!("two fields go into the column {name}")));
            }
        }
        self.check_key(line, &row)?;
        Ok(Fields { row, stamps, nulls })
    }

    /// Whether a row is a partition with static columns and no rows, as `SELECT` shows one.
    pub(super) fn is_static_only(&self, row: &Row) -> bool {
        let mut present = self.all.iter().zip(row).filter(|(_, value)| value.is_some()).map(|(column, _)| column.kind);
        present.clone().any(|kind| kind == Kind::Static)
            && present.all(|kind| matches!(kind, Kind::PartitionKey | Kind::Static))
    }

    fn check_key(&self, line: u64, row: &Row) -> Result<(), ReadError> {
        let last = if self.is_static_only(row) { Kind::PartitionKey } else { Kind::Clustering };
        let mut needed = self.all.iter().zip(row).filter(|(column, _)| column.kind <= last);
        if let Some((column, _)) = needed.find(|(_, value)| value.is_none()) {
            let what = format!("the record has no field for {}, a column of the key", column.name);
            return Err(ReadError::Malformed { line, what });
        }
        let has_one_part = self.all.get(1).is_none_or(|second| second.kind != Kind::PartitionKey);
        let is_empty = has_one_part && row.first().is_some_and(|value| value.as_deref() == Some(&[]));
        if is_empty { Err(ReadError::EmptyKey { line }) } else { Ok(()) }
    }
}

/// A collection or user type that is not frozen is null if nothing is in it.
fn is_stored_as_null(ty: &Type, value: &[u8]) -> bool {
    ty.is_multi_cell()
        && parts(ty, value).is_ok_and(|mut parts| parts.all(|part| part.is_ok_and(|part| part.value.is_none())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns() -> Columns {
        let column = |name: &str, ty, kind| Column { name: name.into(), ty, kind };
        Columns::new(vec![
            column("customer", Type::TEXT, Kind::PartitionKey),
            column("order_id", Native::Int.into(), Kind::Clustering),
            column("owner", Type::TEXT, Kind::Static),
            column("Note", Type::TEXT, Kind::Regular),
            column("tags", Type::set(Type::TEXT).unwrap(), Kind::Regular),
        ])
    }

    #[test]
    fn a_replaced_row_is_verified_in_the_regular_columns_that_its_record_lacks() {
        let entries = |json: &[u8]| std::collections::BTreeMap::from_iter(columns().cell_hashes(json, true));
        let wanted = entries(&columns().with_nulls(br#"{"customer":"ann","order_id":7,"tags":["a"]}"#));
        let differs = |row: &[u8]| wanted.iter().any(|(at, hash)| entries(row).get(at).unwrap_or(&0) != hash);
        assert!(!differs(br#"{"customer":"ann","order_id":7,"owner":"bo","tags":["a"]}"#));
        assert!(differs(br#"{"customer":"ann","order_id":7,"owner":"bo","Note":"old","tags":["a"]}"#));
    }

    fn normal(json: &str) -> String {
        let mut file = FieldReader::new(crate::Format::Jsonl, &crate::Source::standard_input());
        file.conventions.replaces = Some(true);
        match columns().normal(&Record::new(3, Vec::new(), json.into(), JSON.into()), &mut file) {
            Ok(record) => {
                format!("{} {}", String::from_utf8(record.key).unwrap(), String::from_utf8(record.value).unwrap())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_record_becomes_the_row_that_is_read_back() {
        assert_eq!(
            normal(r#"{"tags":["b","a","b"],"Note":1.50,"Order-ID":"7","customer":"ann","owner":null}"#),
            r#"{"customer":"ann","order_id":7} {"customer":"ann","order_id":7,"Note":"1.50","tags":["a","b"]}"#
        );
        assert_eq!(
            normal(r#"{"customer":"ann","owner":"bo","tags":[]}"#),
            r#"{"customer":"ann"} {"customer":"ann","owner":"bo"}"#
        );
    }

    #[test]
    fn a_record_that_is_no_row_is_refused_with_its_line() {
        let refusals = [
            (r#"{"customer":"ann","Note":"x"}"#, "line 3: the record has no field for order_id, a column of the key"),
            (r#"{"customer":"","order_id":1}"#, "line 3: the key is empty"),
            (r#"{"customer":"ann","order_id":1,"note":""}"#, "line 3: the table has no column for the field note"),
            (r#"{"customer":"ann","order_id":1,"Customer":"bo"}"#, "line 3: two fields go into the column customer"),
            (
                r#"{"order_id":1.5}"#,
                "line 3: order_id: \"1.5\" is no value of type int: expected an integer of 32 bits",
            ),
        ];
        for (json, refusal) in refusals {
            assert_eq!(normal(json), refusal);
        }
    }
}
