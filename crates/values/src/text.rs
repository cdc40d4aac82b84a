//! Values as text and as JSON.
//!
//! A *literal* is what a CQL statement has: `'it''s'`, `0x0a`, `{1: [2, 3]}`, `(1, null)`. The *text* of a native value
//! is its literal without quotes, as shells and exports show it, and as `CAST(.. AS text)` gives it.

use crate::{
    Duration, Native, Part, Type, ValueError, calendar,
    check::{check, signed},
    number::Decimal,
    parts,
};
use core::net::{Ipv4Addr, Ipv6Addr};
use data_encoding::HEXLOWER_PERMISSIVE;
use num_bigint::BigInt;
use serde_json::{Map, Value};
use uuid::Uuid;

/// The text of a value. An empty one is an empty text, whatever its type.
pub fn to_text(ty: &Type, value: &[u8]) -> Result<String, ValueError> {
    check(ty, value)?;
    match ty.thawed() {
        Type::Native(native) => Ok(native_text(*native, value)),
        _ => to_literal(ty, value),
    }
}

/// The literal of a value, which [`crate::from_literal`] reads.
pub fn to_literal(ty: &Type, value: &[u8]) -> Result<String, ValueError> {
    check(ty, value)?;
    let mut literal = String::new();
    write_literal(ty.thawed(), value, &mut literal)?;
    Ok(literal)
}

fn write_literal(ty: &Type, value: &[u8], out: &mut String) -> Result<(), ValueError> {
    if let Type::Native(native) = ty {
        let text = native_text(*native, value);
        match has_quotes(*native) || text.is_empty() {
            true => out.extend(["'", &text.replace('\'', "''"), "'"]),
            false => out.push_str(&text),
        }
        return Ok(());
    }
    let (open, close) = match ty {
        Type::List(_) | Type::Vector(..) => ('[', ']'),
        Type::Tuple(_) => ('(', ')'),
        _ => ('{', '}'),
    };
    out.push(open);
    for (index, part) in parts(ty, value)?.enumerate() {
        let Part { ty: part, value } = part?;
        let is_value_of_entry = matches!(ty, Type::Map(..)) && !index.is_multiple_of(2);
        out.push_str(if is_value_of_entry {
            ": "
        } else if index == 0 {
            ""
        } else {
            ", "
        });
        if let Type::User(user) = ty {
            out.extend([&user.fields[index].name.to_string(), ": "]);
        }
        match value {
            Some(value) => write_literal(part.thawed(), value, out)?,
            None => out.push_str("null"),
        }
    }
    out.push(close);
    Ok(())
}

fn has_quotes(native: Native) -> bool {
    use Native::*;
    matches!(native, Ascii | Text | Inet | Date | Time | Timestamp)
}

/// The text of a value that was checked.
fn native_text(native: Native, value: &[u8]) -> String {
    if value.is_empty() && native != Native::Blob {
        return String::new();
    }
    match native {
        Native::Ascii | Native::Text => String::from_utf8_lossy(value).into_owned(),
        Native::Bigint | Native::Counter | Native::Int | Native::Smallint | Native::Tinyint => {
            signed(value).to_string()
        }
        Native::Blob => to_hex(value),
        Native::Boolean => (value != [0]).to_string(),
        Native::Date => calendar::date_text(value.iter().fold(0, |days, byte| days << 8 | u32::from(*byte))),
        Native::Decimal => Decimal::from_bytes(value).map_or_else(String::new, |decimal| decimal.to_string()),
        Native::Double | Native::Float => float_text(value),
        Native::Duration => Duration::from_bytes(value).unwrap_or_default().to_string(),
        Native::Inet => match (<[u8; 4]>::try_from(value), <[u8; 16]>::try_from(value)) {
            (Ok(v4), _) => Ipv4Addr::from(v4).to_string(),
            (_, v6) => Ipv6Addr::from(v6.unwrap_or_default()).to_string(),
        },
        Native::Time => calendar::time_text(signed(value)),
        Native::Timestamp => calendar::timestamp_text(signed(value)),
        Native::Timeuuid | Native::Uuid => Uuid::from_slice(value).unwrap_or_default().to_string(),
        Native::Varint => BigInt::from_signed_bytes_be(value).to_string(),
    }
}

pub(crate) fn to_hex(value: &[u8]) -> String {
    let mut text = String::with_capacity(2 + 2 * value.len());
    text.push_str("0x");
    HEXLOWER_PERMISSIVE.encode_append(value, &mut text);
    text
}

/// The shortest text that gives the same number, with the names that CQL has for NaN and the infinities.
fn float_text(value: &[u8]) -> String {
    let text = match (<[u8; 4]>::try_from(value), <[u8; 8]>::try_from(value)) {
        (Ok(single), _) => format!("{:?}", f32::from_be_bytes(single)),
        (_, double) => format!("{:?}", f64::from_be_bytes(double.unwrap_or_default())),
    };
    text.replace("inf", "Infinity")
}

/// A value as JSON. Numbers of any length (`varint`, `decimal`) are texts, because readers would round them; so are NaN
/// and the infinities. The entries of a map are the members of an object, named by the texts of their keys.
pub fn to_json(ty: &Type, value: &[u8]) -> Result<Value, ValueError> {
    check(ty, value)?;
    json(ty.thawed(), value)
}

fn json(ty: &Type, value: &[u8]) -> Result<Value, ValueError> {
    let part_json = |part: Part| part.value.map_or(Ok(Value::Null), |value| json(part.ty.thawed(), value));
    Ok(match ty {
        Type::Native(native) => native_json(*native, value),
        Type::Map(..) => {
            let (mut members, mut parts) = (Map::new(), parts(ty, value)?);
            while let (Some(key), Some(entry)) = (parts.next().transpose()?, parts.next().transpose()?) {
                members.insert(to_text(key.ty, key.value.unwrap_or_default())?, part_json(entry)?);
            }
            Value::Object(members)
        }
        Type::User(user) => {
            let member = |(part, field): (Result<Part, ValueError>, &crate::Field)| {
                Ok((field.name.as_str().to_string(), part_json(part?)?))
            };
            Value::Object(parts(ty, value)?.zip(&user.fields).map(member).collect::<Result<_, ValueError>>()?)
        }
        _ => Value::Array(parts(ty, value)?.map(|part| part_json(part?)).collect::<Result<_, _>>()?),
    })
}

fn native_json(native: Native, value: &[u8]) -> Value {
    let text = || Value::String(native_text(native, value));
    match native {
        _ if value.is_empty() => text(),
        Native::Bigint | Native::Counter | Native::Int | Native::Smallint | Native::Tinyint => signed(value).into(),
        Native::Boolean => (value != [0]).into(),
        // By way of the text, because a float that becomes a double gets more digits.
        Native::Double | Native::Float => float_text(value)
            .parse::<f64>()
            .map_or(Value::Null, |number| if number.is_finite() { number.into() } else { text() }),
        _ => text(),
    }
}

/// A native value from its text, or a compound one from its literal. An empty text is an empty value.
pub fn from_text(ty: &Type, text: &str) -> Result<Vec<u8>, ValueError> {
    let Type::Native(native) = ty.thawed() else { return crate::from_literal(ty, text) };
    let (bytes, expected) = native_bytes(*native, text);
    let value = bytes.ok_or_else(|| ValueError::text(ty, expected, text))?;
    check(ty, &value)?;
    Ok(value)
}

fn native_bytes(native: Native, text: &str) -> (Option<Vec<u8>>, &'static str) {
    fn integer<const N: usize>(text: &str) -> Option<Vec<u8>> {
        let number = text.parse::<i64>().ok()?.to_be_bytes();
        let value = &number[8 - N..];
        (signed(value).to_be_bytes() == number).then(|| value.to_vec())
    }
    if text.is_empty() {
        return (Some(Vec::new()), "a value");
    }
    match native {
        Native::Ascii | Native::Text => (Some(text.into()), "text"),
        Native::Bigint | Native::Counter => (integer::<8>(text), "an integer of 64 bits"),
        Native::Int => (integer::<4>(text), "an integer of 32 bits"),
        Native::Smallint => (integer::<2>(text), "an integer of 16 bits"),
        Native::Tinyint => (integer::<1>(text), "an integer of 8 bits"),
        Native::Blob => (from_hex(text), "0x and an even number of hexadecimal digits"),
        Native::Boolean => {
            let value = [("true", 1), ("false", 0)].into_iter().find(|(word, _)| text.eq_ignore_ascii_case(word));
            (value.map(|(_, byte)| vec![byte]), "true or false")
        }
        Native::Date => (calendar::parse_date(text).map(|days| days.to_be_bytes().into()), "a date such as 2024-02-29"),
        Native::Decimal => {
            (text.parse::<Decimal>().ok().map(|decimal| decimal.to_bytes()), "a decimal such as 1.5 or 2e-3")
        }
        Native::Double => (text.parse::<f64>().ok().map(|number| number.to_be_bytes().into()), "a number"),
        Native::Float => (text.parse::<f32>().ok().map(|number| number.to_be_bytes().into()), "a number"),
        Native::Duration => {
            (Duration::parse(text).ok().map(Duration::to_bytes), "a duration such as 1h30m, 2mo10d or P1Y2M3DT4H")
        }
        Native::Inet => {
            let v4 = text.parse::<Ipv4Addr>().map(|address| address.octets().to_vec());
            (v4.or_else(|_| text.parse::<Ipv6Addr>().map(|address| address.octets().to_vec())).ok(), "an IP address")
        }
        Native::Time => {
            (calendar::parse_time(text).map(|nanos| nanos.to_be_bytes().into()), "a time such as 13:30:54.234")
        }
        Native::Timestamp => {
            let millis = calendar::parse_timestamp(text).map(|millis| millis.to_be_bytes().into());
            (millis, "a timestamp such as 2024-02-29T13:30:54.234Z, or milliseconds since 1970")
        }
        Native::Timeuuid | Native::Uuid => {
            let uuid = Uuid::try_parse(text).ok().filter(|_| text.len() == 36);
            (uuid.map(|uuid| uuid.into_bytes().into()), "a UUID")
        }
        Native::Varint => (crate::number::integer(text).map(|number| number.to_signed_bytes_be()), "an integer"),
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"))?.as_bytes();
    HEXLOWER_PERMISSIVE.decode(digits).ok()
}
