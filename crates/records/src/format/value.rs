//! The stored form of a record: one JSON object on one line, with its fields in the file's order. Files have additional
//! fields, so that a table with any values can be exported and imported again.
//!
//! The additional fields come first and begin with an underscore. `_key` holds the key. A value that is no JSON object
//! needs further ones: `_type` for its content type, and `_text` or `_base64` for the value itself. `_expires` and
//! `_siblings` hold what stands beside the value in the table.

use super::{
    ReadError, Record, Stored,
    limits::{FIELDS_MAX, RECORD_BYTES_MAX},
};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, MapAccess, Visitor},
};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt};

/// The content type of a record.
pub const JSON: &str = "application/json";
/// Field that holds the key if no field of the record does.
pub const KEY: &str = "_key";
/// Field that holds a binary key.
pub const KEY_BASE64URL: &str = "_key_base64url";
/// Field that holds the content type if it is not `JSON`.
pub const TYPE: &str = "_type";
/// Field that holds the time at which the value expires.
pub const EXPIRES: &str = "_expires";
/// Field that holds the values beside this one, each an object like a record without its key.
pub const SIBLINGS: &str = "_siblings";
/// Field that holds a value which is text and no JSON object.
pub const TEXT: &str = "_text";
/// Field that holds a binary value.
pub const BASE64: &str = "_base64";

/// Most names that an error message lists.
const NAMES_SHOWN_MAX: usize = 12;

/// The reason why a value cannot be written in this format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrepresentable {
    #[error("its value is no JSON object")]
    NotAnObject,
    #[error("its content type is {0}, not {JSON}")]
    OtherType(String),
    #[error("its value is not on one line")]
    Lines,
    #[error("the key is no text")]
    KeyNotText,
    #[error("it has no field {0}")]
    NoKeyField(String),
    #[error("its field {field} holds {found:?}, not the key")]
    OtherKey { field: String, found: String },
    #[error("{0:?} cannot be the name of a field")]
    Name(String),
    #[error("it has two fields {0}")]
    Twice(String),
    #[error("its field {field} {what}")]
    Text { field: String, what: &'static str },
    #[error("there are more than {FIELDS_MAX} fields")]
    TooManyFields,
    #[error("it has siblings: concurrent writes that nobody has merged")]
    Siblings,
    #[error("its siblings take more than {RECORD_BYTES_MAX} bytes")]
    SiblingsTooLarge,
    #[error("an import would {0}")]
    Loss(&'static str),
}

impl Unrepresentable {
    /// Whether the value could be written as jsonl.
    pub fn fits_jsonl(&self) -> bool {
        !matches!(
            self,
            Unrepresentable::NoKeyField(_) | Unrepresentable::OtherKey { .. } | Unrepresentable::SiblingsTooLarge
        )
    }
}

/// Calls `each` with every member of the JSON object in `text`, after checking the whole text.
pub fn walk<'a>(text: &'a str, each: impl FnMut(Cow<'a, str>, &'a RawValue)) -> serde_json::Result<()> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    Walk(each).deserialize(&mut deserializer)?;
    deserializer.end()
}

struct Walk<F>(F);

/// A JSON string, which is copied only if it contains escapes.
#[derive(Deserialize)]
pub struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

impl<'de, F: FnMut(Cow<'de, str>, &'de RawValue)> DeserializeSeed<'de> for Walk<F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de, F: FnMut(Cow<'de, str>, &'de RawValue)> Visitor<'de> for Walk<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut members: M) -> Result<(), M::Error> {
        while let Some(Text(name)) = members.next_key()? {
            (self.0)(name, members.next_value()?);
        }
        Ok(())
    }
}

/// A value as text: the content of a string, or the JSON of any other value. None if the escapes of a string are
/// invalid.
pub fn text_of(value: &RawValue) -> Option<Cow<'_, str>> {
    let written = value.get();
    if written.starts_with('"') {
        serde_json::from_str::<Text<'_>>(written).ok().map(|text| text.0)
    } else {
        Some(Cow::Borrowed(written))
    }
}

/// The JSON object with these fields, on one line.
pub fn object(fields: &[(String, String)]) -> Vec<u8> {
    let room = fields.iter().map(|(name, text)| name.len() + text.len() + 8).sum();
    let mut object = Vec::with_capacity(room);
    object.push(b'{');
    for (index, (name, text)) in fields.iter().enumerate() {
        if index > 0 {
            object.push(b',');
        }
        push_string(&mut object, name);
        object.push(b':');
        push_string(&mut object, text);
    }
    object.push(b'}');
    object
}

/// Appends a JSON string.
pub fn push_string(out: &mut Vec<u8>, text: &str) {
    // Cannot fail: every text has a JSON form, and a vector grows as needed.
    let written = serde_json::to_writer(&mut *out, text);
    debug_assert!(written.is_ok());
}

/// The record with these fields. `same` compares field names, with or without case.
pub fn record(
    mut fields: Vec<(String, String)>,
    key: Option<&str>,
    same: fn(&str, &str) -> bool,
    line: u64,
) -> Result<Record, ReadError> {
    let has_own = fields.first().is_some_and(|(name, _)| name == KEY) && key != Some(KEY);
    let own = has_own.then(|| fields.remove(0).1);
    let found = match key {
        None => own,
        Some(field) => fields.iter().find(|(name, _)| same(name, field)).map(|(_, text)| text.clone()),
    };
    let names = fields.iter().map(|(name, _)| name.as_str());
    let key = found.ok_or_else(|| no_key(line, key, names))?;
    Ok(Record::new(line, key.into_bytes(), object(&fields), Cow::Borrowed(JSON)))
}

/// The error of a record without a key.
pub fn no_key<'a>(line: u64, key: Option<&str>, names: impl Iterator<Item = &'a str>) -> ReadError {
    let names: Vec<&str> = names.take(NAMES_SHOWN_MAX + 1).collect();
    let shown = names.iter().take(NAMES_SHOWN_MAX).map(|name| shortened(name)).collect::<Vec<_>>().join(", ");
    let more = if names.len() > NAMES_SHOWN_MAX { ", .." } else { "" };
    let what = match key {
        Some(field) => format!("the record has no field {}; it has {shown}{more}", shortened(field)),
        None => format!("which field is the key? --key names one of {shown}{more}"),
    };
    ReadError::NoKey { line, what, field: names.first().copied().unwrap_or("FIELD").to_string() }
}

/// The error of a file in which no record can have a key.
pub fn no_key_column(line: u64, key: Option<&str>, names: &[String], delimiter: Option<u8>) -> ReadError {
    let doubt = delimiter.and_then(|taken| super::csv_delimiter::doubt(taken, names)).unwrap_or_default();
    match no_key(line, key, names.iter().map(String::as_str)) {
        ReadError::NoKey { line, what, field } => {
            ReadError::NoKeyColumn { line, what: what.replacen("the record", "the file", 1) + &doubt, field }
        }
        other => other,
    }
}

/// A name for error messages, cut if it is long.
pub fn shortened(name: &str) -> String {
    let cut: String = name.chars().take(64).collect();
    if cut.len() < name.len() { format!("{cut}..") } else { cut }
}

/// A field as csv and deb822 hold it.
#[derive(Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub name: Cow<'a, str>,
    pub text: Cow<'a, str>,
    /// Whether the value was a number, boolean or other JSON, and is text after reading.
    pub turned: bool,
}

/// The fields of a stored value. `_key` comes first, unless `key` names the field that holds the key.
pub fn fields_to_write<'a>(stored: Stored<'a>, key: Option<&str>) -> Result<Vec<Field<'a>>, Unrepresentable> {
    if stored.content_type != JSON {
        return Err(Unrepresentable::OtherType(stored.content_type.to_string()));
    }
    let key_text = std::str::from_utf8(stored.key).map_err(|_| Unrepresentable::KeyNotText)?;
    let own = Field { name: Cow::Borrowed(KEY), text: Cow::Borrowed(key_text), turned: false };
    let fields = fields_of(key.is_none().then_some(own), stored.value)?;
    if let Some(key) = key {
        let held = fields.iter().find(|field| field.name == key);
        is_key(held.map(|field| &*field.text), key, key_text)?;
    }
    Ok(fields)
}

/// The members of a JSON object as fields, behind `first`.
pub fn fields_of<'a>(first: Option<Field<'a>>, object: &'a [u8]) -> Result<Vec<Field<'a>>, Unrepresentable> {
    let text = std::str::from_utf8(object).map_err(|_| Unrepresentable::NotAnObject)?;
    let mut fields = Vec::from_iter(first);
    let mut fits = true;
    let walked = walk(text, |name, value| {
        let turned = !value.get().starts_with('"');
        match text_of(value) {
            Some(text) if fields.len() < FIELDS_MAX => fields.push(Field { name, text, turned }),
            _ => fits = false,
        }
    });
    walked.map_err(|_| Unrepresentable::NotAnObject)?;
    if !fits {
        return Err(Unrepresentable::TooManyFields);
    }
    let twice = fields.iter().enumerate().find(|(index, field)| fields[..*index].iter().any(|f| f.name == field.name));
    if let Some((_, field)) = twice {
        return Err(Unrepresentable::Twice(field.name.to_string()));
    }
    Ok(fields)
}

/// Checks that the field for the key really holds the key.
pub fn is_key(held: Option<&str>, field: &str, key: &str) -> Result<(), Unrepresentable> {
    match held {
        None => Err(Unrepresentable::NoKeyField(field.to_string())),
        Some(held) if held != key => {
            Err(Unrepresentable::OtherKey { field: field.to_string(), found: shortened(held) })
        }
        Some(_) => Ok(()),
    }
}
