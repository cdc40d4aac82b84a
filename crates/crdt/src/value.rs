//! The rows of a typed value as JSON, page by page.

use crate::{
    cluster::{CellAt, cells},
    context::Context,
    error::CrdtError,
    limits,
    operation::type_of,
    path::{self, Type},
};
use kula_coordinator::RowSelection;
use kula_kv::{Coordinators, cells::narrow_sum};
use kula_lattice::{
    Dots, Partition, Slice, Tally, UnreadableEntry,
    entry::{Effect, Entry},
};
use kula_schema::Table;
use kula_types::ClusteringKey;
use serde_json::{Map, Value, json};
use std::ops::Bound;

/// A value, or as many of its elements as one answer has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// A key that was never written has the empty value of its type: 0, `[]`, false or `{}`.
    pub value: Value,
    /// Whether the page shows nothing that was written.
    pub is_empty: bool,
    pub context: Context,
    /// `after` of the next page, which may turn out to be empty. None if there are no more elements.
    pub next: Option<String>,
}

/// The read of a page with at most `limit` elements.
pub fn selection(after: Option<&str>, limit: usize) -> RowSelection {
    RowSelection {
        slices: vec![Slice::all()],
        is_reverse: false,
        from: after.map(|after| Bound::Excluded(path::row(after))),
        rows_max: limit,
        bytes_max: limits::PAGE_BYTES_MAX,
        has_statics: false,
    }
}

/// The page of rows in normal form, which are followed by those from `rest` on. A page ends early where its context is full,
/// so that the context covers all that the page shows.
pub fn page(table: &Table, rows: &Partition, rest: Option<&Bound<ClusteringKey>>) -> Result<Page, CrdtError> {
    let ty = type_of(table)?;
    let all: Vec<(CellAt, &Dots)> = cells(rows).collect();
    let (mut shown, mut context) = (&all[..], context_of(&all)?);
    while shown.len() > 1 && !context.fits() {
        shown = &shown[..shown.len() * 3 / 4];
        context = context_of(shown)?;
    }
    if let [(at, dots)] = shown
        && !context.fits()
    {
        context = Context::of_large_cell(at, dots)?;
    }
    let value = value_of(ty, shown)?;
    let (is_empty, value) = (value.is_none(), value.unwrap_or_else(|| empty(ty)));
    let last = match rest {
        _ if shown.len() < all.len() => shown.last().and_then(|(at, _)| at.row.as_ref()),
        Some(Bound::Excluded(last) | Bound::Included(last)) => Some(last),
        Some(Bound::Unbounded) | None => None,
    };
    Ok(Page { value, is_empty, context, next: last.map(text_of).transpose()?.map(str::to_string) })
}

/// The value that rows in normal form show; None if they show nothing that was written.
pub fn value(table: &Table, rows: &Partition) -> Result<Option<Value>, CrdtError> {
    value_of(type_of(table)?, &cells(rows).collect::<Vec<_>>())
}

fn value_of(ty: Type, cells: &[(CellAt, &Dots)]) -> Result<Option<Value>, CrdtError> {
    let mut value = None;
    for (at, dots) in cells {
        let path = text_of(at.row.as_ref().ok_or(UnreadableEntry)?)?;
        if let Some(leaf) = leaf_of(ty, path, &Tally::of(dots)?)? {
            insert(value.get_or_insert_with(|| empty(ty)), ty, path, leaf).ok_or(UnreadableEntry)?;
        }
    }
    Ok(value)
}

fn context_of(cells: &[(CellAt, &Dots)]) -> Result<Context, UnreadableEntry> {
    let mut context = Context::default();
    cells.iter().try_for_each(|(at, dots)| context.cover(at, dots))?;
    Ok(context)
}

fn text_of(row: &ClusteringKey) -> Result<&str, UnreadableEntry> {
    str::from_utf8(row.as_bytes()).map_err(|_| UnreadableEntry)
}

fn empty(ty: Type) -> Value {
    match ty {
        Type::Counter => json!(0),
        Type::Set => json!([]),
        Type::Flag => json!(false),
        Type::Map | Type::Cart => json!({}),
        Type::Register => json!(""),
    }
}

/// The value that one row shows; None if the row was removed, or if no quantity is left of an item.
fn leaf_of(mut ty: Type, mut path: &str, tally: &Tally) -> Result<Option<Value>, CrdtError> {
    while ty == Type::Map {
        (_, ty, path) = path::split_field(path).ok_or(UnreadableEntry)?;
    }
    Ok(match ty {
        Type::Counter => narrow_sum(tally)?.map(Value::from),
        Type::Cart => narrow_sum(tally)?.filter(|quantity| *quantity > 0).map(Value::from),
        Type::Set => tally.put.as_ref().map(|_| path.into()),
        Type::Flag | Type::Map => tally.put.as_ref().map(|_| true.into()),
        Type::Register => tally.put.as_ref().map(|text| String::from_utf8_lossy(text).into()),
    })
}

fn insert(value: &mut Value, ty: Type, path: &str, leaf: Value) -> Option<()> {
    match ty {
        Type::Counter | Type::Flag | Type::Register => *value = leaf,
        Type::Set => value.as_array_mut()?.push(leaf),
        Type::Cart => drop(value.as_object_mut()?.insert(path.to_string(), leaf)),
        Type::Map => {
            let (name, ty, rest) = path::split_field(path)?;
            let by_type = value.as_object_mut()?.entry(name).or_insert_with(|| Map::new().into());
            insert(by_type.as_object_mut()?.entry(ty.name()).or_insert_with(|| empty(ty)), ty, rest, leaf)?;
        }
    }
    Some(())
}

/// The stored entries of rows, for a key's history: the element of each, who wrote it and when, and what it says.
pub fn entries(table: &Table, rows: &Partition, nodes: &Coordinators) -> Result<Vec<Value>, CrdtError> {
    let (ty, mut entries) = (type_of(table)?, Vec::new());
    for (at, dots) in cells(rows) {
        let element = element_name(ty, text_of(at.row.as_ref().ok_or(UnreadableEntry)?)?);
        for (dot, live) in dots.live.iter() {
            entries.push(json!({
                "element": element,
                "node": nodes.name(dot.actor()),
                "counter": dot.seq(),
                "written": live.hlc.to_rfc3339(),
                "entry": describe(&live.entry()?),
            }));
        }
    }
    Ok(entries)
}

/// The names of a row's fields and its element, separated by dots.
fn element_name(mut ty: Type, mut path: &str) -> String {
    let mut names = Vec::new();
    while let Some((name, inner, rest)) = path::split_field(path).filter(|_| ty == Type::Map) {
        names.push(name);
        (ty, path) = (inner, rest);
    }
    names.extend((!path.is_empty()).then(|| path.to_string()));
    names.join(".")
}

fn describe(entry: &Entry) -> String {
    let of_effect = |effect: &Effect| match effect {
        Effect::Add(amount) => format!("add {amount}"),
        Effect::Put(text) if text.is_empty() => "add".into(),
        Effect::Put(text) => format!("set {:?}", String::from_utf8_lossy(text)),
    };
    match entry {
        Entry::Sole(effect) => of_effect(effect),
        Entry::Retry { effect, .. } => format!("{}, unless another try counts", of_effect(effect)),
        Entry::Proposal { .. } | Entry::Released { .. } => "a fold has begun".into(),
        Entry::Folded(total) | Entry::Subtotal(total) => format!("{} additions, together {}", total.count, total.sum),
        Entry::Reset(total) => format!("remove {} additions, together {}", total.count, total.sum),
    }
}
