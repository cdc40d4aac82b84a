//! The value of a column from JSON: the reverse of `kula_values::to_json`. Pure.
//!
//! csv and deb822 have only text, so a string may stand for any value: a number's digits, or the JSON or CQL literal of
//! a collection.

use crate::format::{text_of, walk};
use kula_values::{Quotes, ReadWord, Type, UserType, ValueError, assemble_text, from_file_literal, from_text, normal};
use serde_json::value::RawValue;

/// One part of a compound value; `None` is null.
type Part = Option<Vec<u8>>;

#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("a value of type {ty} is {expected}")]
    Shape { ty: Type, expected: &'static str },
}

/// The value in its normal form; `None` for null.
pub fn value_of(ty: &Type, json: &RawValue) -> Result<Option<Vec<u8>>, JsonError> {
    let Some(value) = part(ty, json, false, &mut |ty, text, _| from_text(ty, text).map(Some))? else { return Ok(None) };
    Ok(Some(if matches!(ty, Type::Native(_)) { value } else { normal(ty, &value)?.into_owned() }))
}

/// The value as it is written, with each native one from `native`. The depth of the recursion is that of the type.
pub fn part(ty: &Type, json: &RawValue, is_python: bool, native: &mut ReadWord<'_>) -> Result<Part, JsonError> {
    if json.get() == "null" {
        return Ok(None);
    }
    let text =
        text_of(json).ok_or_else(|| JsonError::Shape { ty: ty.clone(), expected: "a string with valid escapes" })?;
    let is_literal = || json.get().starts_with('"') && serde_json::from_str::<&RawValue>(&text).is_err();
    // `{}` is JSON too, and PostgreSQL's empty array.
    let is_braces = || json.get() == "\"{}\"";
    let shape = |expected| JsonError::Shape { ty: ty.clone(), expected };
    let elements = || serde_json::from_str::<Vec<&RawValue>>(&text).map_err(|_| shape("an array"));
    let members = || {
        let mut members = Vec::new();
        walk(&text, |name, value| members.push((name, value))).map(|()| members).map_err(|_| shape("an object"))
    };
    let parts: Vec<Part> = match ty.thawed() {
        Type::Native(_) | Type::Frozen(_) => return Ok(native(ty, &text, Quotes::Escaping)?),
        _ if is_literal() || is_braces() => return Ok(Some(from_file_literal(ty, &text, is_python, native)?)),
        Type::List(element) | Type::Set(element) | Type::Vector(element, _) => {
            elements()?.into_iter().map(|json| part(element, json, is_python, native)).collect::<Result<_, _>>()?
        }
        Type::Tuple(fields) => {
            let elements = elements()?;
            if elements.len() > fields.len() {
                return Err(shape("an array of no more elements than it has fields"));
            }
            fields
                .iter()
                .zip(elements)
                .map(|(field, json)| part(field, json, is_python, native))
                .collect::<Result<_, _>>()?
        }
        Type::Map(key, value) => {
            let mut entries = Vec::new();
            for (name, json) in members()? {
                let key = match key.thawed() {
                    Type::Native(_) => native(key, &name, Quotes::Escaping)?,
                    _ => Some(from_file_literal(key, &name, is_python, native)?),
                };
                entries.extend([key, part(value, json, is_python, native)?]);
            }
            entries
        }
        Type::User(user) => {
            let UserType { fields, .. } = &**user;
            let mut parts = vec![None; fields.len()];
            for (name, json) in members()? {
                let at = fields.iter().position(|field| field.name.as_str() == name);
                let at = at.ok_or_else(|| shape("an object of its fields"))?;
                parts[at] = part(&fields[at].ty, json, is_python, native)?;
            }
            parts
        }
    };
    Ok(Some(assemble_text(ty, parts, &text)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_values::{Field, Native, to_json};

    fn again(ty: &Type, json: &str) -> Result<String, String> {
        let value = value_of(ty, serde_json::from_str(json).unwrap()).map_err(|error| error.to_string())?;
        Ok(to_json(ty, &value.unwrap()).unwrap().to_string())
    }

    #[test]
    fn what_is_exported_reads_back_as_json_and_as_the_text_of_a_cell() {
        let pair = Type::tuple(vec![Native::Double.into(), Type::BLOB]).unwrap();
        let fields = vec![
            Field::new("at".parse().unwrap(), Native::Timestamp.into()),
            Field::new("pair".parse().unwrap(), pair.clone()),
        ];
        let user = UserType { keyspace: "k".parse().unwrap(), name: "u".parse().unwrap(), fields };
        let by_number = Type::map(Native::Int.into(), Type::list(Type::TEXT).unwrap().freeze()).unwrap();
        for (ty, json) in [
            (&Native::Bigint.into(), "-9223372036854775808"),
            (&Native::Varint.into(), r#""123456789012345678901234567890""#),
            (&Native::Boolean.into(), "true"),
            (&pair, r#"["NaN",null]"#),
            (&by_number, r#"{"1":["null","it's"],"2":[]}"#),
            (&Type::user(user).unwrap(), r#"{"at":null,"pair":[0.1,"0xff"]}"#),
        ] {
            assert_eq!(again(ty, json).as_deref(), Ok(json));
            if !json.starts_with('"') {
                assert_eq!(again(ty, &serde_json::Value::from(json).to_string()).as_deref(), Ok(json));
            }
        }
        assert_eq!(again(&by_number, r#""{1: ['a']}""#).as_deref(), Ok(r#"{"1":["a"]}"#));
        assert!(again(&pair, "[1,\"0x\",3]").is_err() && again(&by_number, "[]").is_err());
    }
}
