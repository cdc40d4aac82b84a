//! The comparison of a row in the source with that in the target. Pure.

use super::{Cell, Column, Row, Shape};
use crate::limits::EXPIRY_TOLERANCE_MICROS;
use kula_values::{Type, normal};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Likeness {
    Same,
    /// The same values and expiries, some with a later timestamp in the target. No application can tell by its reads.
    Later,
    Differs(String),
}

pub(crate) fn compare(shape: &Shape, source: Option<&Row>, target: Option<&Row>) -> Likeness {
    match (source, target) {
        (None, None) => Likeness::Same,
        (Some(_), None) => Likeness::Differs("missing in the target".into()),
        (None, Some(_)) => Likeness::Differs("only in the target".into()),
        (Some(source), Some(target)) => {
            let columns = shape.columns.iter().zip(source.cells.iter().zip(&target.cells));
            columns
                .map(|(column, (source, target))| compare_column(column, source, target))
                .max()
                .unwrap_or(Likeness::Same)
        }
    }
}

pub(super) fn compare_column(column: &Column, source: &[Cell], target: &[Cell]) -> Likeness {
    let differs = |what: String| Likeness::Differs(format!("{}: {what}", column.name));
    // Cassandra cannot count on after a counter was deleted, so a correction leaves 0 in place of null.
    if column.ty.is_counter() && source.is_empty() && target.iter().all(|cell| cell.value == [0; 8]) {
        return Likeness::Same;
    }
    if source.len() != target.len()
        || !source.iter().zip(target).all(|(one, other)| has_same_value(&column.ty, one, other))
    {
        return differs("another value".into());
    }
    let stamps = source.iter().zip(target).filter_map(|(one, other)| one.stamp.zip(other.stamp));
    let likeness = stamps.map(|(source, target)| match (source.expires, target.expires) {
        _ if target.timestamp < source.timestamp => {
            differs(format!("write time {} in the target, not {}", target.timestamp, source.timestamp))
        }
        (Some(one), Some(other)) if one.abs_diff(other) > EXPIRY_TOLERANCE_MICROS => {
            differs(format!("the expiry in the target is off by {} s", other.saturating_sub(one) / 1_000_000))
        }
        (Some(_), None) => differs("no TTL in the target".into()),
        (None, Some(_)) => differs("a TTL only in the target".into()),
        _ if target.timestamp > source.timestamp => Likeness::Later,
        _ => Likeness::Same,
    });
    likeness.max().unwrap_or(Likeness::Same)
}

fn has_same_value(ty: &Type, one: &Cell, other: &Cell) -> bool {
    // Before cluster format 6, Kula returns the keys of a collection by their value, so 1.50 as 1.5.
    let is_same_key = |ty, one: &[u8], other: &[u8]| one == other || kula_values::compare(ty, one, other).is_eq();
    let is_same = |ty| {
        one.value == other.value
            || matches!((normal(ty, &one.value), normal(ty, &other.value)), (Ok(a), Ok(b)) if a == b)
    };
    match ty {
        Type::Set(element) => is_same_key(element, &one.value, &other.value),
        Type::Map(key, value) => is_same_key(key, &one.key, &other.key) && is_same(value),
        Type::List(element) => is_same(element),
        Type::User(user) => one.field == other.field && is_same(&user.fields[one.field].ty),
        ty => is_same(ty),
    }
}
