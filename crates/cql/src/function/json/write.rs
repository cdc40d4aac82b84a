//! Writes values as JSON. Applications compare these texts, so blanks and numbers are spelled as Cassandra spells them.

use crate::{function::text::cast_text, limits::JSON_BYTES_MAX};
use kula_values::{Duration, Native, Part, Type, ValueError, parts};
use std::fmt::Write;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Value(#[from] ValueError),
    /// Each `toJson` of JSON doubles its backslashes, so a short statement can ask for any size.
    #[error("JSON has at most {JSON_BYTES_MAX} bytes")]
    TooLong,
}

/// Appends a value; None stands for null.
pub(crate) fn put_value(ty: &Type, value: Option<&[u8]>, out: &mut String) -> Result<(), WriteError> {
    put_unchecked(ty, value, out)?;
    if out.len() > JSON_BYTES_MAX { Err(WriteError::TooLong) } else { Ok(()) }
}

fn put_unchecked(ty: &Type, value: Option<&[u8]>, out: &mut String) -> Result<(), WriteError> {
    let (Some(value), ty) = (value, ty.thawed()) else { return Ok(put_null(out)?) };
    if let Type::Native(native) = ty {
        return Ok(put_native(*native, value, out)?);
    }
    let is_object = matches!(ty, Type::Map(..) | Type::User(_));
    out.push(if is_object { '{' } else { '[' });
    for (position, part) in parts(ty, value)?.enumerate() {
        let Part { ty: part, value } = part?;
        let is_key = matches!(ty, Type::Map(..)) && position.is_multiple_of(2);
        if position > 0 {
            out.push_str(if is_key || !matches!(ty, Type::Map(..)) { ", " } else { ": " });
        }
        if let Type::User(user) = ty {
            put_name(user.fields[position].name.as_str(), out);
        }
        let start = out.len();
        put_value(part, value, out)?;
        if is_key && !out[start..].starts_with('"') {
            put_string(&out.split_off(start), out);
        }
    }
    out.push(if is_object { '}' } else { ']' });
    Ok(())
}

fn put_null(out: &mut String) -> Result<(), ValueError> {
    out.push_str("null");
    Ok(())
}

fn put_native(native: Native, value: &[u8], out: &mut String) -> Result<(), ValueError> {
    let text = cast_text(&native.into(), value)?;
    match native {
        Native::Ascii | Native::Text | Native::Blob => put_string(&text, out),
        _ if value.is_empty() => return put_null(out),
        Native::Float | Native::Double if text == "NaN" || text.ends_with("Infinity") => return put_null(out),
        Native::Timestamp => put_string(&text.replace('T', " "), out),
        Native::Duration if Duration::from_bytes(value)? == Duration::default() => put_string("", out),
        Native::Date | Native::Duration | Native::Inet | Native::Time | Native::Timeuuid | Native::Uuid => {
            put_string(&text, out)
        }
        Native::Bigint | Native::Boolean | Native::Counter | Native::Decimal | Native::Double | Native::Float => {
            out.push_str(&text)
        }
        Native::Int | Native::Smallint | Native::Tinyint | Native::Varint => out.push_str(&text),
    }
    Ok(())
}

/// Appends the name of a column or field, and the colon. A name with capitals has quotes of its own, as in a statement.
pub(crate) fn put_name(name: &str, out: &mut String) {
    put_string(&if name == name.to_lowercase() { name.into() } else { format!("\"{name}\"") }, out);
    out.push_str(": ");
}

fn put_string(text: &str, out: &mut String) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            // Writing to a string does not fail.
            ..' ' => write!(out, "\\u{:04X}", u32::from(letter)).unwrap_or(()),
            _ => out.push(letter),
        }
        if out.len() > JSON_BYTES_MAX {
            return;
        }
    }
    out.push('"');
}
