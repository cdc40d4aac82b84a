//! Whether bytes are a value of a type, and the one form of values that can be written in several ways.

use crate::{Native, Part, Type, ValueError, assemble, compare, duration::Duration, limits, parts};
use std::borrow::Cow;

/// Nanoseconds of a day.
pub(crate) const DAY_NS: i64 = 86_400_000_000_000;

/// Checks that these bytes are a value of the type. An empty one is fine for most types, and is not null.
pub fn check(ty: &Type, value: &[u8]) -> Result<(), ValueError> {
    match ty.thawed() {
        Type::Native(native) => check_native(*native, value),
        compound => parts(compound, value)?.try_for_each(|part| match part? {
            Part { ty, value: Some(value) } => check(ty, value),
            Part { value: None, .. } => Ok(()),
        }),
    }
}

fn check_native(native: Native, value: &[u8]) -> Result<(), ValueError> {
    let length = |expected| ValueError::length(&native.into(), expected, value);
    let bytes = |expected| ValueError::bytes(&native.into(), expected, value);
    let needs_bytes =
        matches!(native, Native::Date | Native::Duration | Native::Smallint | Native::Time | Native::Tinyint);
    if value.is_empty() && !needs_bytes {
        return Ok(());
    }
    if native.value_len().is_some_and(|len| len != value.len()) {
        return Err(length(match native.value_len() {
            Some(1) => "1 byte",
            Some(2) => "2 bytes",
            Some(4) => "4 bytes",
            Some(8) => "8 bytes",
            _ => "16 bytes",
        }));
    }
    match native {
        Native::Ascii if !value.is_ascii() => Err(bytes("ASCII has no byte above 127")),
        Native::Text if std::str::from_utf8(value).is_err() => Err(bytes("text is UTF-8")),
        Native::Inet if !matches!(value.len(), 4 | 16) => Err(length("4 or 16 bytes")),
        Native::Decimal if value.len() < 5 => Err(length("a scale of 4 bytes, and a number")),
        Native::Decimal if value.len() - 4 > limits::NUMBER_BYTES_MAX => Err(length("at most 4,100 bytes")),
        Native::Varint if value.len() > limits::NUMBER_BYTES_MAX => Err(length("at most 4,096 bytes")),
        Native::Time if !(0..DAY_NS).contains(&signed(value)) => Err(bytes("a time is below 24 hours")),
        Native::Timeuuid if value[6] >> 4 != 1 => Err(bytes("a timeuuid is a UUID of version 1")),
        Native::Duration => Duration::from_bytes(value).map(drop),
        _ => Ok(()),
    }
}

/// A big-endian integer of at most 8 bytes.
pub(crate) fn signed(value: &[u8]) -> i64 {
    let sign = if value.first().is_some_and(|first| *first >= 0x80) { -1 } else { 0 };
    value.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte))
}

/// Checks a value, and puts the elements of its sets and the keys of its maps in order, each once: among equal ones the
/// last stays. Clients may send them in any order, and stored values are compared by their bytes.
pub fn normal<'a>(ty: &Type, value: &'a [u8]) -> Result<Cow<'a, [u8]>, ValueError> {
    if let Type::Native(native) = ty {
        return check_native(*native, value).map(|()| Cow::Borrowed(value));
    }
    check(ty, value)?;
    if !has_order_within(ty) || value.is_empty() {
        return Ok(Cow::Borrowed(value));
    }
    let ty = ty.thawed();
    if is_flat_and_sorted(ty, value)? {
        return Ok(Cow::Borrowed(value));
    }
    let mut normal_parts = Vec::new();
    for part in parts(ty, value)? {
        let Part { ty, value } = part?;
        normal_parts.push(value.map(|value| normal(ty, value)).transpose()?);
    }
    let assembled = match ty {
        Type::Set(element) => assemble(ty, sorted(element, 1, &normal_parts)),
        Type::Map(key, _) => assemble(ty, sorted(key, 2, &normal_parts)),
        _ => assemble(ty, normal_parts),
    };
    assembled.map(Cow::Owned)
}

/// Whether a checked set or map has no other within, and its elements or keys strictly ascend, as most drivers send them.
fn is_flat_and_sorted(ty: &Type, value: &[u8]) -> Result<bool, ValueError> {
    let (key, group_len) = match ty {
        Type::Set(element) => (element, 1),
        Type::Map(key, _) => (key, 2),
        _ => return Ok(false),
    };
    let keys = parts(ty, value)?.step_by(group_len).filter_map(|part| part.ok()?.value);
    Ok(!ty.parts().any(has_order_within) && keys.is_sorted_by(|a, b| compare(key, a, b).is_lt()))
}

/// Whether there is a set or a map within.
fn has_order_within(ty: &Type) -> bool {
    matches!(ty, Type::Set(_) | Type::Map(..)) || ty.parts().any(has_order_within)
}

/// Sorts groups of parts by the first of each.
fn sorted<'a>(
    first: &Type,
    group_len: usize,
    parts: &'a [Option<Cow<'a, [u8]>>],
) -> impl Iterator<Item = Option<&'a [u8]>> {
    let order = |a: &[Option<Cow<[u8]>>], b: &[Option<Cow<[u8]>>]| match (&a[0], &b[0]) {
        (Some(a), Some(b)) => compare(first, a, b),
        (a, b) => a.is_some().cmp(&b.is_some()),
    };
    let mut groups: Vec<_> = parts.chunks(group_len).collect();
    groups.sort_by(|a, b| order(a, b));
    // The sort is stable, so that the last of equals is the last that was sent.
    groups.reverse();
    groups.dedup_by(|later, kept| order(later, kept).is_eq());
    groups.into_iter().rev().flatten().map(Option::as_deref)
}
