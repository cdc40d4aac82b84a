//! Kula's functions and operators: their signatures and their evaluation.
//!
//! Values are in their normal form, and never null. An empty value of a type that is no text counts as null.

mod collection;
pub(crate) mod json;
mod logarithm;
mod mask;
mod number;
pub(crate) mod old_names;
mod resolve;
mod similarity;
mod text;
mod time;

use crate::{moment::Moment, refusal::Reason, syntax::ArithmeticOperator};
use bytes::Bytes;
use kula_values::{Native, Type, key::partition_key, normal};

pub use mask::Masking;
pub(crate) use number::{Number, is_number};
pub use resolve::{Signature, arithmetic, resolve};

/// A function of CQL. `resolve` chooses the types of its arguments and result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Function {
    /// A new UUID of version 1.
    Now,
    /// A new UUID of version 4.
    Uuid,
    /// The request's time as a timestamp, a date or a time of day.
    CurrentTime,
    /// The least UUID of version 1 with this time.
    MinTimeuuid,
    /// The greatest one.
    MaxTimeuuid,
    /// Another type for the same point in time; as a `bigint` the milliseconds since 1970.
    ConvertTime,
    /// The token of a partition key.
    Token,
    /// The argument's bytes as a value of another type.
    Reinterpret,
    /// `CAST(a AS type)`.
    Cast,
    Arithmetic(ArithmeticOperator),
    /// A date or timestamp and a duration: their sum, or their difference.
    Shift {
        is_back: bool,
    },
    Negate,
    Absolute,
    Exponential,
    Logarithm,
    Logarithm10,
    Round,
    MapKeys,
    MapValues,
    Count,
    Least,
    Greatest,
    Sum,
    Average,
    /// A field of a user type, by its position.
    Field(usize),
    /// The value of a map's key, an element of a set, or that at a position of a list.
    Element,
    /// The elements of a set, or the entries of a map, between two keys, both included. One of the keys may be left out.
    Slice {
        has_from: bool,
    },
    /// The start of the interval of time that contains a point in time.
    Floor,
    Similarity(kula_index::Similarity),
    /// Masks and `ToJson` are the only functions that make a value of null.
    Mask(Masking),
    ToJson,
    FromJson,
    /// The first argument, unless the second is null.
    IfPresent,
    /// The UTF-16 units of a text, as Java counts its length.
    Length,
    /// The bytes of any value.
    OctetLength,
}

/// An argument that is not null.
#[derive(Clone, Debug)]
pub struct Argument<'a> {
    pub ty: &'a Type,
    pub value: Bytes,
}

impl Function {
    /// Whether equal arguments always give an equal result.
    pub fn is_pure(self) -> bool {
        !matches!(self, Function::Now | Function::Uuid | Function::CurrentTime | Function::Token)
    }

    /// The result; none if it is null. `returns` is its type.
    pub fn call(self, arguments: &[Argument], returns: &Type, moment: &Moment) -> Result<Option<Bytes>, Reason> {
        let Some(first) = arguments.first() else { return self.without_arguments(returns, moment) };
        let value = match self {
            Function::Now | Function::Uuid | Function::CurrentTime => return self.without_arguments(returns, moment),
            // No row has the empty key, and programs begin a scan at its token.
            Function::Token if arguments.len() == 1 && first.value.is_empty() => Some(i64::MIN.to_be_bytes().to_vec()),
            Function::Token => {
                let values: Vec<&Bytes> = arguments.iter().map(|argument| &argument.value).collect();
                let key = partition_key(&values).map_err(|error| Reason::Value { name: "token".into(), error })?;
                Some(moment.partitioner.token(&key).0.to_be_bytes().to_vec())
            }
            Function::Mask(masking) => {
                return masking.apply(
                    first.ty,
                    Some(&first.value),
                    &Vec::from_iter(arguments[1..].iter().map(|it| Some(&it.value))),
                );
            }
            Function::IfPresent => return Ok(Some(first.value.clone())),
            Function::Length => Some(count(String::from_utf8_lossy(&first.value).encode_utf16().count())),
            Function::OctetLength => Some(count(first.value.len())),
            Function::Reinterpret => {
                let checked = normal(returns, &first.value);
                let error = |error| Reason::Value { name: "a blob".into(), error };
                Some(checked.map_err(error)?.into_owned())
            }
            Function::Field(_) | Function::Element => collection::part(self, arguments)?,
            Function::Slice { has_from } => collection::slice(first, &arguments[1..], has_from)?,
            Function::MapKeys | Function::MapValues | Function::Count | Function::Least | Function::Greatest => {
                collection::summary(self, first, returns)?
            }
            Function::Sum | Function::Average => collection::total(self, first, returns)?,
            Function::ToJson => {
                let mut text = String::new();
                json::put_value(first.ty, Some(&first.value), &mut text)
                    .map_err(|error| Reason::Function { name: "tojson", problem: error.to_string() })?;
                Some(text.into_bytes())
            }
            Function::FromJson => json::from_json(returns, &first.value, &mut json::Room::default())
                .map_err(|problem| Reason::Function { name: "fromjson", problem })?,
            _ if first.value.is_empty() && !is_text(first.ty) => None,
            Function::Floor => match arguments.get(1) {
                Some(duration) => time::floor(first, duration, arguments.get(2), returns)?,
                None => None,
            },
            Function::Similarity(kind) => match arguments.get(1) {
                Some(second) => similarity::of(kind, &first.value, &second.value)?,
                None => None,
            },
            Function::MinTimeuuid | Function::MaxTimeuuid => time::bound(self, first),
            Function::ConvertTime => time::convert(first, returns)?,
            Function::Shift { is_back } => match arguments.get(1) {
                Some(duration) => time::shift(first, duration, is_back)?,
                None => None,
            },
            Function::Cast => cast(first, returns)?,
            Function::Arithmetic(operator) => match arguments.get(1) {
                Some(second) => number::arithmetic(operator, first, second, returns)?,
                None => None,
            },
            Function::Negate | Function::Absolute | Function::Exponential | Function::Logarithm => {
                number::of_one(self, first, returns)?
            }
            Function::Logarithm10 | Function::Round => number::of_one(self, first, returns)?,
        };
        Ok(value.map(Bytes::from))
    }

    fn without_arguments(self, returns: &Type, moment: &Moment) -> Result<Option<Bytes>, Reason> {
        Ok(match self {
            Function::Now => Some(Bytes::copy_from_slice(moment.timeuuid().as_bytes())),
            Function::Uuid => Some(Bytes::copy_from_slice(moment.uuid().as_bytes())),
            Function::CurrentTime => time::from_millis(moment.millis(), returns)?.map(Bytes::from),
            _ => None,
        })
    }

    /// The function of `CAST`, if values of `from` can be converted.
    pub fn cast(from: &Type, to: &Type) -> Result<Function, Reason> {
        use Native::{Ascii, Blob, Date, Duration, Text, Time, Timestamp, Timeuuid};
        let can = match (from.thawed(), to.thawed()) {
            (from, to) if from == to => true,
            (Type::Native(from), Type::Native(to)) => match (from, to) {
                (Blob | Duration, _) | (Text, Ascii) => false,
                (_, Text | Ascii) => true,
                (Timeuuid, Timestamp | Date)
                | (Timestamp, Date | Native::Bigint | Native::Varint)
                | (Date, Timestamp) => true,
                (Time, _) | (_, Native::Counter) => false,
                (from, to) => number::is_number(*from) && number::is_number(*to),
            },
            _ => false,
        };
        match can {
            true => Ok(Function::Cast),
            false => Err(Reason::rule(format!("a value of type {from}"), "cannot be cast to that type")),
        }
    }

    /// The function of a minus sign.
    pub fn negation(of: &Type) -> Result<Function, Reason> {
        match of {
            Type::Native(native) if number::is_number(*native) => Ok(Function::Negate),
            _ => Err(Reason::rule(format!("a value of type {of}"), "has no negative")),
        }
    }
}

/// `0024-1-5 03:04` for `24-1-5 03:04`, as Cassandra reads it. Files do not pass here, because they mean another year by it.
pub(crate) fn with_whole_year(timestamp: &str) -> std::borrow::Cow<'_, str> {
    let digits = timestamp.bytes().take_while(u8::is_ascii_digit).count();
    match (1..4).contains(&digits) && timestamp[digits..].starts_with('-') && timestamp.contains(':') {
        true => format!("{}{timestamp}", "0".repeat(4 - digits)).into(),
        false => timestamp.into(),
    }
}

/// The bytes of an `int`. No value is as long as the greatest one.
fn count(count: usize) -> Vec<u8> {
    i32::try_from(count).unwrap_or(i32::MAX).to_be_bytes().into()
}

fn is_text(ty: &Type) -> bool {
    matches!(ty.thawed(), Type::Native(Native::Ascii | Native::Text | Native::Blob))
}

fn cast(from: &Argument, to: &Type) -> Result<Option<Vec<u8>>, Reason> {
    if from.ty.thawed() == to.thawed() {
        return Ok(Some(from.value.to_vec()));
    }
    let text = || text::cast_text(from.ty, &from.value).map_err(|error| Reason::Value { name: "cast".into(), error });
    match to.thawed() {
        Type::Native(Native::Text | Native::Ascii) => Ok(Some(text()?.into_bytes())),
        // The shortest digits: the float 0.1 is the decimal 0.1, not 0.10000000149011612.
        Type::Native(Native::Decimal) if matches!(from.ty, Type::Native(Native::Float | Native::Double)) => {
            let no_number = Reason::Arithmetic { operation: "cast", problem: "the result is no number" };
            Ok(Some(text()?.parse::<kula_values::Decimal>().map_err(|_| no_number)?.to_bytes()))
        }
        Type::Native(Native::Timestamp | Native::Date) => time::convert(from, to),
        _ if *from.ty == Native::Timestamp.into() => {
            cast(&Argument { ty: &Native::Bigint.into(), value: from.value.clone() }, to)
        }
        _ => Number::read(from).map(|number| number.write(to, "cast")).transpose(),
    }
}
