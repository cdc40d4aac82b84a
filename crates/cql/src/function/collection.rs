//! Functions of collections, and of the parts of compound values.

use super::{Argument, Function, Number};
use crate::{refusal::Reason, syntax::ArithmeticOperator};
use kula_values::{Type, ValueError, assemble, compare, normal, parts};
use num_bigint::BigInt;

fn broken(error: ValueError) -> Reason {
    Reason::Value { name: "a collection".into(), error }
}

/// The parts of a value. A map gives each key, followed by its value.
fn all<'a>(argument: &'a Argument) -> Result<Vec<Option<&'a [u8]>>, Reason> {
    let parts = parts(argument.ty, &argument.value).map_err(broken)?;
    parts.map(|part| Ok(part.map_err(broken)?.value)).collect()
}

/// A field or an element; none if it is not there.
pub(super) fn part(function: Function, arguments: &[Argument]) -> Result<Option<Vec<u8>>, Reason> {
    let (Some(of), key) = (arguments.first(), arguments.get(1)) else { return Ok(None) };
    let parts = all(of)?;
    let is_key = |ty: &Type, part: &Option<&[u8]>| {
        part.zip(key).is_some_and(|(part, key)| compare(ty, part, &key.value).is_eq())
    };
    let found = match (function, of.ty.thawed()) {
        (Function::Field(position), _) => parts.get(position).copied(),
        (_, Type::Map(ty, _)) => parts.chunks(2).find(|entry| is_key(ty, &entry[0])).map(|entry| entry[1]),
        (_, Type::Set(ty)) => parts.into_iter().find(|part| is_key(ty, part)),
        _ => {
            let index = key.and_then(|key| Some(i32::from_be_bytes(key.value[..].try_into().ok()?)));
            index.and_then(|index| parts.get(usize::try_from(index).ok()?).copied())
        }
    };
    Ok(found.flatten().map(<[u8]>::to_vec))
}

/// The part of a set or map between `bounds`. An empty part of a collection that is not frozen is null.
pub(super) fn slice(of: &Argument, bounds: &[Argument], has_from: bool) -> Result<Option<Vec<u8>>, Reason> {
    let (key, parts_each) = match of.ty.thawed() {
        Type::Set(key) => (key, 1),
        Type::Map(key, _) => (key, 2),
        _ => return Ok(None),
    };
    let (from, to) = (bounds.first().filter(|_| has_from), bounds.get(usize::from(has_from)));
    let is_within = |entry: &&[Option<&[u8]>]| {
        let order = |bound: &Argument| compare(key, entry[0].unwrap_or_default(), &bound.value);
        from.is_none_or(|from| order(from).is_ge()) && to.is_none_or(|to| order(to).is_le())
    };
    let chosen: Vec<_> = all(of)?.chunks(parts_each).filter(is_within).flatten().copied().collect();
    if chosen.is_empty() && of.ty.is_multi_cell() {
        return Ok(None);
    }
    assemble(of.ty, chosen).map(Some).map_err(broken)
}

pub(super) fn summary(function: Function, of: &Argument, returns: &Type) -> Result<Option<Vec<u8>>, Reason> {
    let parts = all(of)?;
    let is_map = matches!(of.ty.thawed(), Type::Map(..));
    let every_second = |first: usize| {
        let chosen = parts.iter().skip(first).step_by(2).copied();
        let value = assemble(returns, chosen).map_err(broken)?;
        Ok(Some(normal(returns, &value).map_err(broken)?.into_owned()))
    };
    let values = parts.iter().flatten();
    let least = |a: &&&[u8], b: &&&[u8]| compare(returns, a, b);
    match function {
        Function::MapKeys => every_second(0),
        Function::MapValues => every_second(1),
        Function::Least => Ok(values.min_by(least).map(|value| value.to_vec())),
        Function::Greatest => Ok(values.max_by(least).map(|value| value.to_vec())),
        _ => {
            let count = Number::Integer(BigInt::from(if is_map { parts.len() / 2 } else { parts.len() }));
            count.write(returns, "a count").map(Some)
        }
    }
}

/// The sum or the average of numbers; 0 if there are none.
pub(super) fn total(function: Function, of: &Argument, returns: &Type) -> Result<Option<Vec<u8>>, Reason> {
    let (mut sum, mut count) = (Number::Integer(BigInt::ZERO), 0);
    for value in all(of)?.into_iter().flatten() {
        if let Some(number) = Number::read(&Argument { ty: returns, value: value.to_vec().into() }) {
            sum = sum.compute(ArithmeticOperator::Add, &number, returns)?;
            count += 1;
        }
    }
    if function == Function::Average && count > 0 {
        sum = sum.compute(ArithmeticOperator::Divide, &Number::Integer(count.into()), returns)?;
    }
    sum.write(returns, "a sum").map(Some)
}
