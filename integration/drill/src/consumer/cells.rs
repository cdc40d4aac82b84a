//! The cells of a mirrored row, each with its own expiry, and how an `upsert` or `static` event gives them. Pure.

use super::{
    mirror::{Shape, map_key, value},
    stream::{Micros, time},
};
use crate::model::{
    rows::{Cell, MARKER},
    schema::Column,
    value::{Type, Value},
};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The cells by column and path, as in the model.
pub type Cells = BTreeMap<(String, Value), Held>;

#[derive(Debug)]
pub struct Held {
    /// Null for a deleted element.
    pub value: Value,
    /// `Micros::MAX` without a TTL.
    pub expiry: Micros,
    /// The time of the write. Only the form `writes` needs it.
    pub timestamp: Micros,
}

impl Held {
    /// The cell with the TTL that is left at a time, if it lives then.
    pub fn at(&self, time: Micros) -> Option<Cell> {
        let left = if self.expiry == Micros::MAX { 0 } else { self.expiry.abs_diff(time).div_ceil(1_000_000) };
        let is_alive = self.value != Value::Null && time < self.expiry;
        is_alive.then(|| Cell { value: self.value.clone(), ttl: u32::try_from(left).unwrap_or(u32::MAX) })
    }
}

/// Reads a member that is absent without a TTL.
pub fn expiry(member: &Json) -> Option<Micros> {
    if member.is_null() { Some(Micros::MAX) } else { time(member) }
}

/// Returns `None` if the event is malformed, or if its times contradict each other.
pub fn of_event(shape: &Shape, event: &Json) -> Option<Cells> {
    let (mut cells, members) = (Cells::new(), event["row"].as_object()?);
    for (name, json) in members.iter().filter(|(name, _)| shape.key.iter().all(|column| column.name != **name)) {
        let (first, each) = (expiry(&event["expiries"][name])?, &event["element_expiries"][name]);
        let mut expiries = Vec::new();
        for Element { path, value, expires } in elements(shape.columns.get(name)?, json, each)? {
            let expiry = if each.is_null() { first } else { expiry(expires)? };
            expiries.push(expiry);
            cells.insert((name.clone(), path), Held { value, expiry, timestamp: 0 });
        }
        (expiries.into_iter().min() == Some(first)).then_some(())?;
    }
    let last = expiry(&event["expires"])?;
    let marker = match event["marker"].as_bool() {
        Some(has_marker) => has_marker.then_some(expiry(&event["marker_expires"])?),
        // Kula 0.3.0 says only when the row ends.
        None => (event["op"] == "upsert").then_some(last),
    };
    cells.extend(
        marker.map(|expiry| ((MARKER.into(), Value::Null), Held { value: Value::Int(0), expiry, timestamp: 0 })),
    );
    (event["op"] == "static" || cells.values().map(|held| held.expiry).max() == Some(last)).then_some(cells)
}

struct Element<'a> {
    path: Value,
    value: Value,
    /// Its entry in `element_expiries`.
    expires: &'a Json,
}

fn elements<'a>(column: &Column, json: &Json, each: &'a Json) -> Option<Vec<Element<'a>>> {
    let element = |path, value, expires| Element { path, value, expires };
    let mut elements = match (&column.ty, value(&column.ty, json)?) {
        (_, whole) if !column.is_unfrozen => vec![element(Value::Null, whole, each)],
        (Type::Map(keys, values), _) => {
            let entry =
                |(key, it): (&String, &Json)| Some(element(map_key(keys, key)?, value(values, it)?, &each[key]));
            json.as_object()?.iter().map(entry).collect::<Option<_>>()?
        }
        (Type::User(user), Value::Fields(values)) => {
            let fields = (0..).zip(values).zip(&user.fields);
            fields.map(|((path, it), field)| element(Value::Int(path), it, &each[&field.name])).collect()
        }
        (_, Value::Items(items)) if each.as_array().is_none_or(|each| each.len() == items.len()) => (0..)
            .zip(items)
            .enumerate()
            .map(|(index, (path, it))| element(Value::Int(path), it, &each[index]))
            .collect(),
        _ => return None,
    };
    elements.retain(|element| element.value != Value::Null);
    Some(elements)
}
