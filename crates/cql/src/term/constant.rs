//! The constants that each native type accepts.

use crate::{
    function,
    syntax::{Constant, ConstantKind},
};
use kula_values::{Native, Type, compare, from_text};
use std::{borrow::Cow, net::Ipv6Addr};

const DECIMAL: Type = Type::Native(Native::Decimal);

/// Whether a constant of this kind can be a value of the type.
pub(super) fn fits(kind: ConstantKind, native: Native) -> bool {
    use Native::{
        Ascii, Bigint, Blob, Boolean, Counter, Date, Decimal, Double, Duration, Float, Inet, Int, Smallint, Text, Time,
        Timestamp, Timeuuid, Tinyint, Uuid, Varint,
    };
    match kind {
        ConstantKind::String => matches!(native, Ascii | Text | Inet | Date | Time | Timestamp),
        ConstantKind::Integer => matches!(
            native,
            Bigint | Counter | Date | Decimal | Double | Float | Int | Smallint | Time | Timestamp | Tinyint | Varint
        ),
        ConstantKind::Float => matches!(native, Decimal | Double | Float),
        ConstantKind::Boolean => native == Boolean,
        ConstantKind::Duration => native == Duration,
        ConstantKind::Uuid => matches!(native, Uuid | Timeuuid),
        ConstantKind::Blob => native == Blob,
    }
}

/// The text of a constant. As in Java, an IPv6 address may stand in brackets, and one that maps an IPv4 address is that address.
pub(super) fn canonical<'a>(constant: &'a Constant, native: Native) -> Cow<'a, str> {
    let text: &str = &constant.text;
    if native == Native::Timestamp {
        return function::with_whole_year(text);
    }
    let address =
        || text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).parse::<Ipv6Addr>().ok();
    (native == Native::Inet)
        .then(address)
        .flatten()
        .map_or(text.into(), |address| address.to_canonical().to_string().into())
}

/// The type of a constant that stands where any type may: the smallest of `int`, `bigint` and `varint` for integers.
pub(super) fn natural_type(constant: &Constant) -> Type {
    Type::Native(match constant.kind {
        ConstantKind::String => Native::Text,
        ConstantKind::Integer if constant.text.parse::<i32>().is_ok() => Native::Int,
        ConstantKind::Integer if constant.text.parse::<i64>().is_ok() => Native::Bigint,
        ConstantKind::Integer => Native::Varint,
        ConstantKind::Float => Native::Double,
        ConstantKind::Boolean => Native::Boolean,
        ConstantKind::Duration => Native::Duration,
        ConstantKind::Uuid => Native::Uuid,
        ConstantKind::Blob => Native::Blob,
    })
}

/// The type that a constant matches exactly when Cassandra chooses among functions.
pub(super) fn preferred_type(constant: &Constant) -> Native {
    let is_rounded = || {
        let double = constant.text.parse::<f64>().ok().filter(|double| double.is_finite())?;
        let [exact, rounded] = [&*constant.text, &format!("{double:e}")].map(|text| from_text(&DECIMAL, text).ok());
        Some(compare(&DECIMAL, &exact?, &rounded?).is_ne())
    };
    match (constant.kind, natural_type(constant)) {
        (ConstantKind::String, _) if constant.text.is_ascii() => Native::Ascii,
        (ConstantKind::Float, _) if is_rounded() == Some(true) => Native::Decimal,
        (ConstantKind::Uuid, _) if constant.text.as_bytes().get(14) == Some(&b'1') => Native::Timeuuid,
        (_, Type::Native(native)) => native,
        (_, other) => unreachable!("no constant has the type {other}"),
    }
}

/// Whether each value of type `given` is, byte for byte, a value of type `wanted`.
pub(crate) fn takes(wanted: &Type, given: &Type) -> bool {
    let (wanted, given) = (wanted.thawed(), given.thawed());
    if wanted == given || *wanted == Type::BLOB {
        return true;
    }
    match (wanted, given) {
        (Type::Native(wanted), Type::Native(given)) => matches!(
            (wanted, given),
            (Native::Text, Native::Ascii)
                | (Native::Uuid, Native::Timeuuid)
                | (Native::Varint, Native::Tinyint | Native::Smallint | Native::Int | Native::Bigint)
        ),
        (Type::List(wanted), Type::List(given)) => takes(wanted, given),
        _ => false,
    }
}

/// As `takes`, with the pairs of a number and a point in time that have the same bytes.
pub(super) fn is_assignable(wanted: &Type, given: &Type) -> bool {
    use Native::{Bigint, Counter, Date, Int, Timestamp, Varint};
    let (Type::Native(to), Type::Native(from)) = (wanted, given) else { return takes(wanted, given) };
    matches!((to, from), (Timestamp | Counter, Bigint) | (Bigint | Varint, Timestamp) | (Date, Int))
        || takes(wanted, given)
}
