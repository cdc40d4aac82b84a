//! The statements that give the target the cells of a row (`docs/mechanism/migrate.md`). Pure.
//!
//! Cells with one stamp share a statement. Elements of sets and maps are added and not assigned, because an assignment
//! would hide an older element that an application has just written to the target.

use super::{
    Cell, Column, Row, Shape, Stamp,
    compare::{Likeness, compare_column},
    shape::Form,
};
use crate::limits::{REQUEST_BYTES, TTL_MAX};
use kula_cql_protocol::protocol::{BoundValue, Values};
use kula_values::Type;
use std::{borrow::Cow, collections::BTreeMap};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Nothing is removed but the older elements of a list.
    Add,
    /// As `Add`, and a counter without a value is not set to 0.
    Update,
    /// Elements that are older than all of the source's collection are removed too.
    Replace,
}

/// One statement. Statements must be carried out in their order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Write<'a> {
    pub form: Form,
    pub stamp: Stamp,
    /// The values by the position of their column, and of their field in `Form::Add`. A null clears a collection.
    pub values: BTreeMap<(usize, usize), Option<Cow<'a, [u8]>>>,
}

struct Writes<'a> {
    all: Vec<Write<'a>>,
    /// The statement that takes further cells of each form and stamp, with its bytes so far.
    open: BTreeMap<(Form, Stamp), (usize, usize)>,
    guess: Stamp,
    mode: Mode,
    now: i64,
}

/// The writes for `row`. `target` is the target's row, of which only lists and counters matter.
pub(super) fn plan<'a>(shape: &Shape, row: &'a Row, target: Option<&Row>, mode: Mode, now: i64) -> Vec<Write<'a>> {
    let (is_static, marker) = (row.is_static(shape), row.marker(shape, now));
    let mut writes = Writes { all: Vec::new(), open: BTreeMap::new(), guess: row.guess(shape, now), mode, now };
    if row.has_marker(shape) {
        writes.open.insert((Form::Set, marker), (0, 0));
        writes.all.push(Write { form: Form::Insert, stamp: marker, values: BTreeMap::new() });
    }
    for (at, column) in shape.columns_of(is_static) {
        let (cells, held) = (&row.cells[at][..], target.map_or(&[][..], |target| &target.cells[at]));
        match &column.ty {
            _ if cells.is_empty() && mode == Mode::Update => {}
            ty if ty.is_counter() => writes.counter(at, cells, held),
            _ if cells.is_empty() => {}
            Type::List(_) => writes.list(at, column, cells, held),
            ty if ty.is_multi_cell() => writes.elements(at, ty, cells),
            _ => writes.put(Form::Set, writes.stamp_of(&cells[0]), (at, 0), Some(cells[0].value[..].into())),
        }
    }
    writes.all.retain(|write| write.stamp.ttl(now).is_some());
    writes.all
}

impl<'a> Writes<'a> {
    fn stamp_of(&self, cell: &Cell) -> Stamp {
        cell.stamp.unwrap_or(self.guess)
    }

    fn put(&mut self, form: Form, stamp: Stamp, marker: (usize, usize), value: Option<Cow<'a, [u8]>>) {
        let bytes = value.as_ref().map_or(0, |value| value.len());
        let has_room = |(index, held): &&mut (usize, usize)| {
            held + bytes <= REQUEST_BYTES && !self.all[*index].values.contains_key(&marker)
        };
        if let Some((index, held)) = self.open.get_mut(&(form, stamp)).filter(has_room) {
            *held += bytes;
            self.all[*index].values.insert(marker, value);
        } else {
            self.open.insert((form, stamp), (self.all.len(), bytes));
            self.all.push(Write { form, stamp, values: [(marker, value)].into() });
        }
    }

    /// Removes a collection's elements below `timestamp`. At that timestamp itself, two writes to Kula would compete.
    fn clear_below(&mut self, at: usize, timestamp: i64) {
        let stamp = Stamp { timestamp: timestamp.saturating_sub(1).max(i64::MIN + 1), expires: None };
        self.all.push(Write { form: Form::Set, stamp, values: [((at, 0), None)].into() });
    }

    /// Adds the difference. One beyond 64 bits takes several statements.
    fn counter(&mut self, at: usize, cells: &[Cell], held: &[Cell]) {
        let value =
            |cells: &[Cell]| cells.first().and_then(|cell| cell.value[..].try_into().ok()).map(i64::from_be_bytes);
        let mut rest = i128::from(value(cells).unwrap_or(0)) - i128::from(value(held).unwrap_or(0));
        let mut is_missing = held.is_empty() && !cells.is_empty();
        while rest != 0 || is_missing {
            let amount = i64::try_from(rest).unwrap_or(if rest < 0 { i64::MIN } else { i64::MAX });
            self.put(Form::Add, Stamp::default(), (at, 0), Some(amount.to_be_bytes().to_vec().into()));
            (rest, is_missing) = (rest - i128::from(amount), false);
        }
    }

    fn elements(&mut self, at: usize, ty: &Type, cells: &'a [Cell]) {
        let mut sorted = Vec::from_iter(cells.iter().map(|cell| (self.stamp_of(cell), cell)));
        sorted.sort_by_key(|(stamp, _)| *stamp);
        if self.mode == Mode::Replace {
            self.clear_below(at, sorted[0].0.timestamp);
        }
        if let Type::User(_) = ty {
            sorted
                .iter()
                .for_each(|(stamp, cell)| self.put(Form::Add, *stamp, (at, cell.field), Some(cell.value[..].into())));
        } else {
            runs(ty, &sorted).for_each(|(stamp, value)| self.put(Form::Add, stamp, (at, 0), Some(value.into())));
        }
    }

    /// CQL hides the ids of a list's elements, so a second write would add them again. The target's list decides instead.
    fn list(&mut self, at: usize, column: &Column, cells: &[Cell], held: &[Cell]) {
        let mut stamped = Vec::from_iter(cells.iter().map(|cell| (self.stamp_of(cell), cell)));
        let timestamps = || stamped.iter().map(|(stamp, _)| stamp.timestamp);
        let held_newest = held.iter().map(|cell| cell.stamp.map_or(self.now, |stamp| stamp.timestamp)).max();
        // A guessed timestamp does not prove that the target's list is the newer one. A copy still leaves it to `--fix`.
        let trusts_source = self.mode != Mode::Replace || cells.iter().all(|cell| cell.stamp.is_some());
        let is_newer =
            held_newest > timestamps().max() && trusts_source && held.iter().all(|cell| cell.stamp.is_some());
        let is_start =
            cells.get(..held.len()).is_some_and(|start| compare_column(column, start, held) <= Likeness::Later);
        if is_newer || (is_start && held.len() == cells.len()) {
            return;
        }
        if is_start && !held.is_empty() {
            stamped.drain(..held.len());
        } else {
            // The target's elements can be removed only by a later timestamp, which the new ones must then pass.
            let least = held_newest
                .filter(|held| Some(*held) >= timestamps().min())
                .map_or(i64::MIN, |held| held.saturating_add(3));
            stamped.iter_mut().for_each(|(stamp, _)| stamp.timestamp = stamp.timestamp.max(least));
            let mut first_two = Vec::from_iter(runs(&column.ty, &stamped).take(2));
            // An assignment competes with an application's at the same timestamp, where an append would double the list.
            if let (Some((stamp, value)), true) = (first_two.pop(), first_two.is_empty()) {
                return self.put(Form::Set, stamp, (at, 0), Some(value.into()));
            }
            self.clear_below(at, stamped.iter().map(|(stamp, _)| stamp.timestamp).min().unwrap_or(least));
        }
        let appends = runs(&column.ty, &stamped).map(|(stamp, value)| Write {
            form: Form::Add,
            stamp,
            values: [((at, 0), Some(value.into()))].into(),
        });
        self.all.extend(appends);
    }
}

/// The collections of the neighbours that have one stamp, each of about `REQUEST_BYTES` at most.
fn runs(ty: &Type, mut cells: &[(Stamp, &Cell)]) -> impl Iterator<Item = (Stamp, Vec<u8>)> {
    let is_map = matches!(ty, Type::Map(..));
    std::iter::from_fn(move || {
        let (stamp, mut value, mut count) = (cells.first()?.0, vec![0; 4], 0_i32);
        while let Some(((_, cell), rest)) =
            cells.split_first().filter(|(next, _)| next.0 == stamp && value.len() < REQUEST_BYTES)
        {
            for part in [&cell.key, &cell.value].into_iter().skip(usize::from(!is_map)) {
                value.extend_from_slice(&i32::try_from(part.len()).unwrap_or(i32::MAX).to_be_bytes());
                value.extend_from_slice(part);
            }
            (cells, count) = (rest, count + 1);
        }
        value[..4].copy_from_slice(&count.to_be_bytes());
        Some((stamp, value))
    })
}

impl Stamp {
    /// The TTL that gives this expiry, 0 for none; None once it has passed.
    pub(super) fn ttl(self, now: i64) -> Option<i32> {
        let Some(expires) = self.expires else { return Some(0) };
        let seconds = expires.saturating_sub(now).saturating_add(500_000) / 1_000_000;
        // The rounding must not pass the longest TTL.
        (seconds > 0).then(|| i32::try_from(seconds.min(TTL_MAX.into())).unwrap_or(i32::MAX))
    }
}

impl Write<'_> {
    /// The values for the markers of `Shape::statement`.
    pub fn bind(&self, shape: &Shape, key: &[Vec<u8>], now: i64) -> Values {
        let (timestamp, ttl) = (self.stamp.timestamp.to_be_bytes(), self.stamp.ttl(now).unwrap_or(1).to_be_bytes());
        let using = [BoundValue::Bytes(&timestamp), BoundValue::Bytes(&ttl)];
        let using = &using[..if shape.has_counters() { 0 } else { 2 - usize::from(self.form == Form::Delete) }];
        let markers = |column: &Column| match (self.form, &column.ty) {
            (Form::Insert | Form::Set, _) => 1,
            (Form::Add, Type::User(user)) => user.fields.len(),
            (Form::Add, ty) => usize::from(ty.is_multi_cell() || ty.is_counter()),
            (Form::Delete, _) => 0,
        };
        let columns = shape.columns_of(key.len() < shape.key.len());
        let values =
            columns.flat_map(|(at, column)| (0..markers(column)).map(move |field| (at, field))).map(|marker| {
                // Cassandra fails at an unset value in `list = list + ?`, and appends nothing for a null.
                let is_append = self.form == Form::Add && matches!(shape.columns[marker.0].ty, Type::List(_));
                self.values.get(&marker).map_or(if is_append { BoundValue::Null } else { BoundValue::Unset }, |value| {
                    value.as_deref().map_or(BoundValue::Null, BoundValue::Bytes)
                })
            });
        let (before, after) = if self.form == Form::Insert { (&[][..], using) } else { (using, &[][..]) };
        let key = key.iter().map(|value| BoundValue::Bytes(value));
        Values::of(before.iter().copied().chain(values).chain(key).chain(after.iter().copied()))
    }
}
