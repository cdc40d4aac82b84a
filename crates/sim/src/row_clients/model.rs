//! The visible content of a row and the required content of a write, as `docs/mechanism/cell.md` says it.
//!
//! The rules are written down a second time here, value by value, and use neither the lattice's view nor its normal form. So
//! a mistake in those, or in the coordinator's deltas, is not repeated by the judge.

use crate::{oracle::SentMutation, subsets::subsets};
use bytes::Bytes;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_lattice::{Body, Cell, CellId, Columns, Join, Lww, Partition, RangeFloors, Row, SortedMap};
use kula_types::{ClusteringKey, Dot, Key, Timestamp};
use std::collections::BTreeSet;

/// A row of a partition.
#[derive(Clone, Copy, Debug)]
pub enum At<'a> {
    Statics,
    Row(&'a ClusteringKey),
}

/// A register of a row: a cell, or None for the row's marker.
type Register<'a> = Option<&'a CellId>;

/// Whether a read owes its reader this cell.
fn is_named(columns: &Columns, id: &CellId) -> bool {
    columns.named().ranges.iter().any(|range| {
        range.first.column == id.column
            && range.first.path <= id.path
            && range.last_path.as_ref().is_none_or(|last| id.path <= *last)
    })
}

/// The deletes over a register, by their reach.
struct Floors {
    /// The delete of the partition, of a range or of the row.
    row: Option<Key>,
    collection: Option<Key>,
    cell: Option<Key>,
}

impl Floors {
    fn highest(&self) -> Option<Key> {
        self.row.max(self.collection).max(self.cell)
    }
}

impl At<'_> {
    fn of(self, partition: &Partition) -> Option<&Row> {
        match self {
            At::Statics => partition.statics.as_deref(),
            At::Row(clustering) => partition.rows.get(clustering),
        }
    }

    /// The values of the row, hidden ones too. The marker of the static row is none.
    fn values(self, partition: &Partition) -> Vec<(Register<'_>, &Lww)> {
        let Some(row) = self.of(partition) else { return Vec::new() };
        let marker = row.marker.iter().filter(|_| matches!(self, At::Row(_))).map(|marker| (None, marker));
        marker.chain(row.cells.iter().filter_map(|(id, cell)| Some((Some(id), cell.lww.as_ref()?)))).collect()
    }

    fn value<'p>(self, partition: &'p Partition, register: Register<'_>) -> Option<&'p Lww> {
        let row = self.of(partition)?;
        register.map_or(row.marker.as_ref(), |id| row.cells.get(id)?.lww.as_ref())
    }

    fn floors(self, partition: &Partition, register: Register<'_>) -> Floors {
        let range = if let At::Row(clustering) = self { partition.ranges.at(clustering) } else { None };
        let row = self.of(partition);
        Floors {
            row: partition.floor.max(range).max(row.and_then(|row| row.floor)),
            collection: row.zip(register).and_then(|(row, id)| row.collections.get(&id.column).copied()),
            cell: row.zip(register).and_then(|(row, id)| row.cells.get(id)?.floor),
        }
    }

    /// Whether a delete or a later value of `partition` hides this value.
    fn hides(self, partition: &Partition, register: Register<'_>, value: &Lww) -> bool {
        self.floors(partition, register).highest() >= Some(value.key)
            || self.value(partition, register).is_some_and(|other| wins(other, value))
    }

    /// The values that the row shows at `now` if it holds all of `parts`. Each may be listed several times.
    fn shown<'p>(self, parts: &[&'p Partition], now: Timestamp) -> Vec<(Register<'p>, &'p Lww)> {
        let mut values: Vec<_> = parts.iter().flat_map(|part| self.values(part)).collect();
        values.retain(|(register, value)| {
            !has_expired(value, now) && !parts.iter().any(|part| self.hides(part, *register, value))
        });
        values
    }
}

/// Whether a value wins against that of another write. Cassandra's rule decides if clients gave both the same timestamp.
fn wins(value: &Lww, other: &Lww) -> bool {
    if value.key == other.key
        || value.key.ts() != other.key.ts()
        || !(value.key.is_of_client() && other.key.is_of_client())
    {
        return value.key > other.key;
    }
    let order = |it: &Lww| (it.exp.is_some(), it.exp.map(|exp| exp.micros() / 1_000_000), it.body.clone(), it.key);
    order(value) > order(other)
}

fn has_expired(value: &Lww, now: Timestamp) -> bool {
    value.body == Body::STUB || value.exp.is_some_and(|ends| ends <= now)
}

/// One partition of an answer, with the part that it speaks of.
pub struct Page<'a> {
    pub answer: &'a Partition,
    pub has_row: &'a dyn Fn(&ClusteringKey) -> bool,
    pub has_statics: bool,
    pub columns: Option<&'a Columns>,
    /// As in `KeyState`.
    pub split: &'a BTreeSet<Dot>,
    /// The operations that were answered as not applied.
    pub denied: &'a BTreeSet<usize>,
}

/// Length up to which chains of writes that hide each other's values are followed.
const HIDING_WRITES_MAX: usize = 3;

/// The judge's knowledge of a partition that was read.
pub struct KnownState<'a> {
    /// By owner: the state that it had reported as durable when the read began.
    pub ledgers: &'a [(usize, Partition)],
    /// The tombstones that a seal had passed when the read began. They hide for every owner.
    pub sealed_tombstones: &'a Partition,
    /// The content that earlier quorums acknowledged or showed. It counts for every owner.
    pub promised: &'a Partition,
    /// The ledger of the read's witness, which takes part beside any owners.
    pub witness: &'a Partition,
    /// The writes of which other rows of the answer show a part, and that must be seen whole.
    pub seen: Vec<&'a Partition>,
    /// The page, if it must show each write whole or not at all.
    pub page: Option<Page<'a>>,
    /// The writes that came after a tombstone's grace.
    pub late: &'a BTreeSet<Key>,
    /// Owners that took part for certain.
    pub need: usize,
    /// All mutations of the partition so far.
    pub sent: &'a [SentMutation],
    pub now: Timestamp,
    /// The highest time that most clocks have shown. A value that has expired by then may be gone for good.
    pub latest: Timestamp,
}

impl<'a> KnownState<'a> {
    /// Demands that a page shows each write whole or not at all, except those that a repair has split.
    pub fn demand_whole_writes(&mut self, page: Page<'a>) {
        let rows = page.answer.rows.keys().map(At::Row).chain([At::Statics]);
        let values = rows.flat_map(|at| at.shown(&[page.answer], self.now).into_iter().map(move |value| (at, value)));
        let values = Vec::from_iter(values);
        let is_seen =
            |write: &&Partition| values.iter().any(|(at, (register, value))| at.value(write, *register) == Some(value));
        let whole = self.sent.iter().filter(|sent| !page.split.contains(&sent.mid)).map(|sent| &sent.delta);
        (self.seen, self.page) = (whole.filter(|write| has_several_parts(write)).filter(is_seen).collect(), Some(page));
    }

    /// Whether the page can be of a state that has this write. Only such a write explains a value that the page lacks.
    fn may_be_applied(&self, write: &SentMutation, depth: usize) -> bool {
        let Some(page) = &self.page else { return true };
        if page.denied.contains(&write.operation) {
            return false;
        }
        if depth == 0 || page.split.contains(&write.mid) {
            return true;
        }
        let rows = page.answer.rows.keys().chain(write.delta.rows.keys()).filter(|row| (page.has_row)(row));
        rows.map(At::Row).chain(page.has_statics.then_some(At::Statics)).all(|at| {
            let shown = at.shown(&[page.answer], self.now);
            let is_spared = |(register, value): &(Register<'_>, &Lww)| {
                self.late.contains(&value.key) || !at.hides(&write.delta, *register, value)
            };
            let is_explained = |(register, value): (Register<'_>, &Lww)| {
                let hides = |other: &SentMutation| {
                    at.hides(&other.delta, register, value) && self.may_be_applied(other, depth - 1)
                };
                shown.iter().any(|(other, _)| *other == register)
                    || page.columns.zip(register).is_some_and(|(columns, id)| !is_named(columns, id))
                    || has_expired(value, self.latest)
                    || self.sent.iter().any(hides)
            };
            shown.iter().all(is_spared) && at.values(&write.delta).into_iter().all(is_explained)
        })
    }

    /// Judges one row of an answer, or its absence. Answers the operations whose values it shows.
    ///
    /// There must be `need` owners whose ledgers, together with the whole writes of the values that are shown, hide none of
    /// those, and show nothing else that no delete on its way may have hidden. Each row may come from other owners.
    /// With `columns`, the values of other columns may be missing.
    pub fn judge(&self, answer: &Partition, at: At<'_>, columns: Option<&Columns>) -> Result<Vec<usize>, String> {
        let shown = at.shown(&[answer], self.now);
        if shown.is_empty() && at.of(answer).is_some() {
            return Err(format!("{at:?} is listed, and does not exist"));
        }
        let mut writes = Vec::new();
        for (register, value) in &shown {
            // A marker may have lost its op-id in a hint.
            let is_it =
                |sent: &Lww| sent == *value || (register.is_none() && (sent.key, sent.exp) == (value.key, value.exp));
            let write = self.sent.iter().find(|sent| at.value(&sent.delta, *register).is_some_and(is_it));
            writes.push(write.ok_or_else(|| format!("{at:?} shows {value:?}, which nobody wrote"))?);
        }
        let mut whys = Vec::new();
        for subset in subsets(self.ledgers.len(), self.need) {
            let ledgers = subset.iter().map(|index| &self.ledgers[*index].1).chain([
                self.sealed_tombstones,
                self.promised,
                self.witness,
            ]);
            let least: Vec<&Partition> =
                ledgers.chain(writes.iter().map(|write| &write.delta)).chain(self.seen.iter().copied()).collect();
            match self.explain(at, &shown, &least, columns) {
                Ok(()) => return Ok(writes.iter().map(|write| write.operation).collect()),
                Err(why) => whys.push(why),
            }
        }
        Err(format!("no {} owners may have answered so of {at:?}:\n  {}", self.need, whys.join("\n  ")))
    }

    /// Whether every read of the row would show a value that `matches`: whichever `need` owners answer, they have one
    /// that no write so far deletes or replaces. With `may_change`, a write of another value that matches does not count.
    pub fn must_match(&self, at: At<'_>, matches: &dyn Fn(&CellId, &[u8]) -> bool, may_change: bool) -> bool {
        let is_match = |register: Register<'_>, value: &Lww| matches!((register, &value.body), (Some(id), Body::Full(bytes)) if matches(id, bytes));
        let keeps = |write: &Partition, register: Register<'_>| {
            let is_kept = |(other, value): (Register<'_>, &Lww)| other == register && is_match(register, value);
            may_change && at.shown(&[write], self.latest).into_iter().any(is_kept)
        };
        let is_certain = |(register, value): (Register<'_>, &Lww)| {
            is_match(register, value)
                && !self.sent.iter().any(|sent| at.hides(&sent.delta, register, value) && !keeps(&sent.delta, register))
        };
        subsets(self.ledgers.len(), self.need).into_iter().all(|subset| {
            let ledgers = subset.iter().map(|index| &self.ledgers[*index].1);
            let least: Vec<&Partition> = ledgers.chain([self.sealed_tombstones, self.promised]).collect();
            at.shown(&least, self.latest).into_iter().any(is_certain)
        })
    }

    fn explain(
        &self,
        at: At<'_>,
        shown: &[(Register<'_>, &Lww)],
        least: &[&Partition],
        columns: Option<&Columns>,
    ) -> Result<(), String> {
        let is_hidden =
            |(register, value): &&(Register<'_>, &Lww)| least.iter().any(|part| at.hides(part, *register, value));
        // A late write may outlive a purged tombstone, but never a newer value.
        let is_replaced = |register: Register<'_>, value: &Lww| {
            at.shown(least, self.latest).into_iter().any(|(other, newer)| {
                other == register
                    && wins(newer, value)
                    && !self.sent.iter().any(|sent| self.may_hide(&sent.delta, at, (other, newer), &[]))
            })
        };
        if let Some((register, value)) = shown
            .iter()
            .filter(|(register, value)| !self.late.contains(&value.key) || is_replaced(*register, value))
            .find(is_hidden)
        {
            return Err(format!("{value:?} in {register:?} was replaced or deleted"));
        }
        for (register, value) in at.shown(least, self.latest) {
            let is_shown = shown.iter().any(|(other, _)| *other == register);
            let is_wanted = columns.zip(register).is_none_or(|(columns, id)| is_named(columns, id));
            let explains = |sent: &SentMutation| {
                self.may_hide(&sent.delta, at, (register, value), shown) && self.may_be_applied(sent, HIDING_WRITES_MAX)
            };
            if is_wanted && !is_shown && !self.sent.iter().any(explains) {
                return Err(format!("{value:?} in {register:?} is missing"));
            }
        }
        Ok(())
    }

    /// Whether a write leaves nothing to show in place of a value, by a delete that spares what is shown, or by a value that
    /// has expired.
    fn may_hide(
        &self,
        write: &Partition,
        at: At<'_>,
        (register, value): (Register<'_>, &Lww),
        shown: &[(Register<'_>, &Lww)],
    ) -> bool {
        let (key, Floors { row, collection, cell }) = (value.key, at.floors(write, register));
        let column = |register: Register<'_>| register.map(|id| id.column);
        let lowest = shown.iter().map(|(_, value)| value.key).min();
        let elements = shown.iter().filter(|(other, _)| column(*other) == column(register));
        let lowest_element = elements.map(|(_, value)| value.key).min();
        let hides_only =
            |floor: Option<Key>, spared: Option<Key>| floor >= Some(key) && (spared.is_none() || spared > floor);
        hides_only(row, lowest)
            || hides_only(collection, lowest_element)
            || cell >= Some(key)
            || at.value(write, register).is_some_and(|other| !wins(value, other) && has_expired(other, self.latest))
    }
}

fn has_several_parts(write: &Partition) -> bool {
    write.rows.len() + usize::from(write.statics.is_some()) > 1 || write.floor.is_some() || !write.ranges.is_empty()
}

/// The writes of which `copy` may have a part, and of which a replica that has taken it and now holds `held` lacks another.
pub fn split_by<'a>(
    sent: &'a [SentMutation],
    copy: &'a Partition,
    held: &'a Partition,
) -> impl Iterator<Item = Dot> + use<'a> {
    let copied = BTreeSet::from_iter(keys(copy));
    let is_split = move |write: &Partition| {
        let lacking_in = |other: &Partition| write.clone().lacking_in(other);
        // Deletes with one timestamp have one key, so only their place tells whose they are.
        keys(write).any(|key| copied.contains(&key))
            && lacking_in(copy) != lacking_in(&Partition::default())
            && !lacking_in(held).is_empty()
    };
    sent.iter().filter(move |sent| has_several_parts(&sent.delta) && is_split(&sent.delta)).map(|sent| sent.mid)
}

/// The keys of the values of `write` that `other` hides.
pub fn hidden_by(write: &Partition, other: &Partition) -> Vec<Key> {
    let rows = write.rows.keys().map(At::Row).chain([At::Statics]);
    let values = rows.flat_map(|at| at.values(write).into_iter().map(move |(register, value)| (at, register, value)));
    values.filter(|(at, register, value)| at.hides(other, *register, value)).map(|(.., value)| value.key).collect()
}

/// A part of the write `later` that has no effect because of `earlier`, if there is one.
pub fn lost_to(later: &Partition, earlier: &Partition) -> Option<String> {
    let rows = later.rows.keys().chain(earlier.rows.keys()).map(At::Row);
    rows.chain([At::Statics]).find_map(|at| {
        let hidden = at.values(later).into_iter().find(|(register, value)| at.hides(earlier, *register, value));
        let survives = |(register, value): &(Register<'_>, &Lww)| {
            at.floors(later, *register).highest().is_some_and(|floor| floor < value.key)
        };
        let hidden = hidden.map(|(register, _)| format!("its value in {register:?} of {at:?} is hidden"));
        hidden.or_else(|| {
            let (register, _) = at.values(earlier).into_iter().find(survives)?;
            Some(format!("its delete spares {register:?} of {at:?}"))
        })
    })
}

/// The terms of a write beside its changes.
#[derive(Clone, Copy)]
pub struct Asked {
    /// The client's timestamp for the whole write.
    pub given: Option<Timestamp>,
    /// The cluster's timestamp that a logged batch has put into its changes.
    pub of_batch: Option<Timestamp>,
    pub has_ttl: bool,
    /// Whether values decide between writes with one client timestamp. They do once the upgrade is finalized.
    pub has_ties_by_value: bool,
}

/// Whether a mutation brings these changes and nothing else, all without a date of their own under one date. Lifetimes
/// are compared only by their presence.
pub fn brings(sent: &SentMutation, changes: &[RowChange], asked: Asked) -> bool {
    let brought = comparable(sent.delta.clone());
    asked.given.map_or_else(|| dates(&brought), |given| vec![given]).into_iter().any(|date| {
        let mut wanted = Partition::default();
        changes.iter().for_each(|change| wanted.join(delta_of(change, date, sent.mid, asked)));
        comparable(wanted) == brought
    })
}

/// The keys of all values and deletes.
fn keys(delta: &Partition) -> impl Iterator<Item = Key> {
    let rows = delta.rows.values().chain(delta.statics.as_deref());
    let of_rows = rows.flat_map(|row| {
        let cells =
            row.cells.values().flat_map(|cell| cell.floor.into_iter().chain(cell.lww.iter().map(|lww| lww.key)));
        cells.chain(row.floor).chain(row.marker.iter().map(|lww| lww.key)).chain(row.collections.values().copied())
    });
    of_rows.chain(delta.floor).chain(delta.ranges.iter().filter_map(|(_, floor)| floor))
}

/// The timestamps in a delta, and one more in case that later changes of the same write cover all of the write's own date.
fn dates(delta: &Partition) -> Vec<Timestamp> {
    let mut dates: Vec<Timestamp> = keys(delta).map(Key::ts).chain([crate::time::stamp(0)]).collect();
    dates.sort_unstable();
    dates.dedup();
    dates
}

/// The delta without op-ids, and with the same expiry for all values that have one.
fn comparable(mut delta: Partition) -> Partition {
    delta.statics.iter_mut().for_each(|row| row.marker = None);
    for row in delta.rows.iter_mut().map(|(_, row)| row).chain(delta.statics.as_deref_mut()) {
        row.marker.iter_mut().for_each(|marker| marker.body = Body::Full(Bytes::new()));
        let cells = row.cells.iter_mut().filter_map(|(_, cell)| cell.lww.as_mut());
        cells.chain(&mut row.marker).for_each(|value| value.exp = value.exp.map(|_| Timestamp::MAX));
    }
    delta.pruned()
}

fn delta_of(change: &RowChange, date: Timestamp, mid: Dot, asked: Asked) -> Partition {
    let is_of_client =
        asked.has_ties_by_value && change.timestamp.or(asked.given).is_some_and(|given| Some(given) != asked.of_batch);
    let date = change.timestamp.unwrap_or(date);
    let key = if is_of_client { Key::of_client(date, mid, None) } else { Key::of(date, mid) };
    let delete = Key::delete_in(date, mid.epoch());
    let replaced = if is_of_client { Key::below_writes(date, mid.epoch()) } else { Key::before(date, mid) };
    let exp = (asked.has_ttl || change.ttl.is_some()).then_some(Timestamp::MAX);
    let row_of = |cells: &[CellChange]| {
        let collection = |column, floor| Row { collections: SortedMap::one(column, floor), ..Row::default() };
        let mut row = Row::default();
        for cell in cells.iter().cloned() {
            row.join(match cell {
                CellChange::Put { id, value } => Row::of_cell(id, Cell::put(key, exp, value)),
                CellChange::Delete { id } => Row::of_cell(id, Cell { floor: Some(delete), ..Cell::default() }),
                CellChange::DeleteElements { column } => collection(column, delete),
                CellChange::ReplaceElements { column } => collection(column, replaced),
            });
        }
        row
    };
    let none = Partition::default();
    match &change.action {
        RowAction::Insert { clustering, cells } => {
            let marker = Some(Lww { key, exp, body: Body::Full(Bytes::new()) });
            Partition::of_row(clustering.clone(), Row { marker, ..row_of(cells) })
        }
        RowAction::Update { clustering, cells } => Partition::of_row(clustering.clone(), row_of(cells)),
        RowAction::UpdateStatics { cells } => Partition { statics: Some(Box::new(row_of(cells))), ..none },
        RowAction::DeleteRow { clustering } => {
            Partition::of_row(clustering.clone(), Row { floor: Some(delete), ..Row::default() })
        }
        RowAction::DeleteRange { range } => {
            Partition { ranges: RangeFloors::one(range.from.clone(), range.to.clone(), delete), ..none }
        }
        RowAction::DeletePartition => Partition { floor: Some(delete), ..none },
    }
}
