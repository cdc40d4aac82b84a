//! Reads values from JSON. The type leads the way down, so recursion is as deep as the type, however deep the text is.
//! Numbers stay text until their type is known, and lose no digit.

use crate::{
    function::text::far_date,
    limits::{JSON_BYTES_MAX, JSON_ELEMENTS_MAX},
    markers::Datum,
    refusal::Reason,
};
use kula_values::{Native, Type, assemble, check, from_text, normal};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt, net::Ipv6Addr, sync::Arc};

/// The fault of a text, for its author.
type Problem = String;

/// The bytes that were read and made so far. A short text can make a large value, since each omitted field takes room.
#[derive(Default)]
pub(crate) struct Room(usize);

impl Room {
    fn take(&mut self, bytes: usize) -> Result<(), Problem> {
        self.0 += bytes;
        if self.0 > JSON_BYTES_MAX {
            Err(format!("JSON and its values take at most {JSON_BYTES_MAX} bytes together"))
        } else {
            Ok(())
        }
    }
}

/// The value of `fromJson`; None for null.
pub(crate) fn from_json(ty: &Type, text: &[u8], room: &mut Room) -> Result<Option<Vec<u8>>, Problem> {
    let read = value(ty, serde_json::from_slice(text).map_err(|error| format!("the text is no JSON: {error}"))?, room)?;
    read.map(|read| normal(ty, &read).map(Cow::into_owned).map_err(|error| error.to_string())).transpose()
}

/// The columns that the text of an `INSERT JSON` can give values to.
#[derive(Clone, Debug)]
pub(crate) struct Document {
    pub columns: Vec<(Arc<str>, Type)>,
    /// The value of a column that the text does not name.
    pub default: Datum,
}

impl Document {
    /// A value for each column.
    pub fn read(&self, text: &Datum, room: &mut Room) -> Result<Vec<Datum>, Reason> {
        let refused = |problem| Reason::Typed {
            problem: format!("INSERT JSON: {problem}"),
            code: &kula_operator::codes::STATEMENT_VALUE,
        };
        let Datum::Value(text) = text else { return Err(refused("the text cannot be null or unset".into())) };
        room.take(text.len() + self.columns.len() * size_of::<Datum>()).map_err(refused)?;
        let mut values = vec![self.default.clone(); self.columns.len()];
        for (name, member) in members(&String::from_utf8_lossy(text)).map_err(refused)? {
            let name = folded(name.unwrap_or_default());
            let unknown = || Reason::unknown("column", &name, self.columns.iter().map(|(name, _)| &**name));
            let position = self.columns.iter().position(|(known, _)| **known == name).ok_or_else(unknown)?;
            let read = from_json(&self.columns[position].1, member.get().as_bytes(), room);
            let read = read.map_err(|problem| refused(format!("column {name}: {problem}")))?;
            values[position] = read.map_or(Datum::Null, |value| Datum::Value(value.into()));
        }
        Ok(values)
    }
}

/// A name in lower case, unless it has quotes of its own.
fn folded(name: String) -> String {
    name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).map_or_else(|| name.to_lowercase(), str::to_owned)
}

fn value(ty: &Type, json: &RawValue, room: &mut Room) -> Result<Option<Vec<u8>>, Problem> {
    let json = json.get();
    match json.as_bytes().first() {
        Some(b'n') => Ok(None),
        // Cassandra stores an empty value, which it takes from no driver for these types, and which drivers read as null.
        _ if json == r#""""# && matches!(ty, Type::Native(Native::Duration | Native::Smallint | Native::Tinyint)) => {
            Ok(None)
        }
        Some(b'"') => {
            of_string(ty, &serde_json::from_str::<String>(json).map_err(|error| error.to_string())?, room).map(Some)
        }
        _ => of_other(ty, json, room).map(Some),
    }
}

/// Any value may stand in a string: a native one as its text, a compound one as JSON again.
fn of_string(ty: &Type, text: &str, room: &mut Room) -> Result<Vec<u8>, Problem> {
    room.take(text.len())?;
    let read = match ty.thawed() {
        Type::Native(Native::Blob) if !text.starts_with("0x") => return Err("a blob begins with 0x".into()),
        Type::Native(Native::Varint) if text.is_empty() => return Err("an empty text is no varint".into()),
        Type::Native(Native::Time) if text.parse::<u64>().is_ok() => {
            from_text(&Native::Bigint.into(), text).and_then(|nanos| check(ty, &nanos).map(|()| nanos))
        }
        Type::Native(Native::Inet) if let Ok(address) = text.parse::<Ipv6Addr>() => {
            from_text(ty, &address.to_canonical().to_string())
        }
        Type::Native(Native::Date) if let Some(stored) = far_date(text) => Ok(stored.to_be_bytes().into()),
        Type::Native(Native::Timestamp) => from_text(ty, &crate::function::with_whole_year(text)),
        Type::Native(_) => from_text(ty, text),
        _ => return of_other(ty, text.trim_start(), room),
    };
    read.map_err(|error| error.to_string())
}

fn of_other(ty: &Type, json: &str, room: &mut Room) -> Result<Vec<u8>, Problem> {
    use Native::{Bigint, Boolean, Counter, Decimal, Double, Float, Int, Smallint, Timestamp, Tinyint, Varint};
    let mut parts = Vec::new();
    match (ty.thawed(), json.as_bytes().first()) {
        (Type::Native(Boolean), Some(b't' | b'f'))
        | (
            Type::Native(Bigint | Counter | Decimal | Double | Float | Int | Smallint | Timestamp | Tinyint | Varint),
            Some(b'-' | b'0'..=b'9'),
        ) => {
            return from_text(ty, json).map_err(|error| error.to_string());
        }
        (Type::Vector(element, dimension), Some(b'[')) => {
            let found = elements(json)?;
            if found.len() != *dimension as usize || found.iter().any(|(_, json)| json.get() == "null") {
                return Err(format!("a value of type {ty} has {dimension} elements and no null, unlike {json:.40}"));
            }
            parts = found.into_iter().map(|(_, json)| value(element, json, room)).collect::<Result<_, _>>()?;
        }
        (Type::List(element) | Type::Set(element), Some(b'[')) => {
            parts =
                elements(json)?.into_iter().map(|(_, json)| value(element, json, room)).collect::<Result<_, _>>()?;
        }
        (Type::Tuple(types), Some(b'[')) => {
            let found = elements(json)?;
            if found.len() != types.len() {
                return Err(format!("a value of type {ty} has {} fields, not {}", types.len(), found.len()));
            }
            parts = types.iter().zip(found).map(|(ty, (_, json))| value(ty, json, room)).collect::<Result<_, _>>()?;
        }
        (Type::Map(key, element), Some(b'{')) => {
            for (name, json) in members(json)? {
                parts.extend([Some(of_string(key, &name.unwrap_or_default(), room)?), value(element, json, room)?]);
            }
        }
        (Type::User(user), Some(b'{')) => {
            parts.resize(user.fields.len(), None);
            for (name, json) in members(json)? {
                let name = folded(name.unwrap_or_default());
                let position = user.position(&name).ok_or_else(|| format!("type {ty} has no field {name:.64}"))?;
                parts[position] = value(&user.fields[position].ty, json, room)?;
            }
        }
        _ => return Err(format!("{json:.40} is no value of type {ty}")),
    }
    // Each part has a length, and a number has up to eight bytes.
    room.take(12 * parts.len())?;
    assemble(ty, parts).map_err(|error| error.to_string())
}

/// The parts of an array or object, still as text. Those of an object have names.
type Parts<'a> = Vec<(Option<String>, &'a RawValue)>;

fn elements(json: &str) -> Result<Parts<'_>, Problem> {
    whole(json, |text| text.deserialize_seq(Splitter("an array")))
}

fn members(json: &str) -> Result<Parts<'_>, Problem> {
    whole(json, |text| text.deserialize_map(Splitter("an object")))
}

type Text<'a> = serde_json::Deserializer<serde_json::de::StrRead<'a>>;

fn whole<'a>(
    json: &'a str,
    read: impl FnOnce(&mut Text<'a>) -> serde_json::Result<Parts<'a>>,
) -> Result<Parts<'a>, Problem> {
    let mut text = serde_json::Deserializer::from_str(json);
    read(&mut text).and_then(|parts| text.end().map(|()| parts)).map_err(|error| format!("{:.200}", error.to_string()))
}

/// Has the kind of text that is expected.
struct Splitter(&'static str);

fn gathered<'a, E: de::Error>(
    mut next: impl FnMut() -> Result<Option<(Option<String>, &'a RawValue)>, E>,
) -> Result<Parts<'a>, E> {
    let mut parts = Vec::new();
    while let Some(part) = next()? {
        if parts.len() == JSON_ELEMENTS_MAX {
            return Err(E::custom(format_args!("an array or object has at most {JSON_ELEMENTS_MAX} elements")));
        }
        parts.push(part);
    }
    Ok(parts)
}

impl<'a> Visitor<'a> for Splitter {
    type Value = Parts<'a>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<Parts<'a>, A::Error> {
        gathered(|| Ok(array.next_element()?.map(|element| (None, element))))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<Parts<'a>, A::Error> {
        gathered(|| Ok(object.next_entry()?.map(|(name, member)| (Some(name), member))))
    }
}
