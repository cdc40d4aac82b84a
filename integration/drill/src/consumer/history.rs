//! The states that a followed table has had, and the judgement of a mirror at a mark. Pure.
//!
//! A mark's time names a *floor*: the last version that was acknowledged before it. Each row of the mirror must be as in the
//! floor, or as in a later version that had begun when the mark arrived. So after the last write the mirror equals the model.
//!
//! Rows are compared with the TTL of each cell and element, so an equal mirror also predicts what they show at any later time.

use super::{
    mirror::{Mirror, RowKey, Shape},
    stream::{Form, Micros},
};
use crate::model::{
    joined,
    keyspace::Table,
    rows::{Cell, Key, Log, MARKER, Partition, assembled},
    value::Value,
};
use std::collections::{BTreeMap, BTreeSet};

/// Seconds to which TTLs are rounded. It is much longer than any seed, and less than two drawn TTLs differ.
const TTL_STEP: u32 = 20_000;
/// The time after a mark for which the mirror's prediction is judged. The model has no cells with short TTLs.
const SHORT_TTLS_END_WITHIN: Micros = 10_000_000;

/// The columns that are not null, each with its value and the lives of its cells. `MARKER` has the life of the row.
type Values = BTreeMap<String, (Value, Vec<Life>)>;
type Rows = BTreeMap<RowKey, Values>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Life {
    Seconds(u32),
    Endless,
}

/// The way from one version to the next.
#[derive(Clone, Copy)]
pub enum Passage<'a> {
    /// Each row changed at once.
    Direct,
    /// A truncate or a drop. The table had these writes at its end, among them those in flight.
    End(&'a Table),
    /// A restore of these writes, which brings a row in parts. Unless `is_whole`, parts stay missing.
    Restore { source: &'a Log, is_whole: bool },
}

struct Version {
    /// A time after its acknowledgement, and before the next version was begun.
    noted: Micros,
    shape: Shape,
    /// The forms that its rows may have. They differ in writes that timed out.
    forms: Vec<Rows>,
    /// Forms that rows had only on the way to it.
    passing: Vec<Rows>,
    /// Partitions whose rows are unknown on the way to it, and unless `is_whole` in it too.
    restored: BTreeSet<Key>,
    is_whole: bool,
}

#[derive(Default)]
pub struct History {
    versions: Vec<Version>,
    /// The earliest version that each row of the mirror can be from. A row never goes back.
    reached: BTreeMap<RowKey, usize>,
    /// The latest time of the marks so far; `None` until the snapshot is complete.
    complete_until: Option<Micros>,
    is_dropped: bool,
}

impl History {
    pub fn is_dropped(&self) -> bool {
        self.is_dropped
    }

    pub fn complete_until(&self) -> Option<Micros> {
        self.complete_until
    }

    /// Adds the table's present state, if it is new. `None` stands for a dropped table.
    pub fn note(&mut self, table: Option<&Table>, passage: Passage, now: Micros) {
        let shape = table.map(|it| Shape::of(&it.definition)).or(self.versions.last().map(|it| it.shape.clone()));
        let Some(shape) = shape.filter(|_| !self.is_dropped) else { return };
        self.is_dropped = table.is_none();
        let mut version = Version {
            // A drop is no write, so no mark's time covers it.
            noted: if self.is_dropped { Micros::MAX } else { now },
            shape,
            forms: table.map_or_else(|| vec![Rows::new()], forms),
            passing: Vec::new(),
            restored: BTreeSet::new(),
            is_whole: true,
        };
        match passage {
            Passage::Direct => {
                if self.versions.last().is_some_and(|last| last.shape == version.shape && last.forms == version.forms) {
                    return;
                }
            }
            Passage::End(old) => version.passing = forms(old),
            Passage::Restore { source, is_whole } => {
                version.restored = source.writes().map(|write| write.partition.clone()).collect();
                version.is_whole = is_whole;
            }
        }
        self.versions.push(version);
    }

    /// Judges the mirror at a mark. Returns whether it had to equal one version, because no later one had begun.
    pub fn judge(&mut self, mirror: &Mirror, complete_until: Option<Micros>, arrived: Micros) -> Result<bool, String> {
        let noted_before = |time: Micros| self.versions.partition_point(|version| version.noted < time);
        self.complete_until = self.complete_until.max(complete_until);
        let floor = self.complete_until.map_or(0, |time| noted_before(time).saturating_sub(1));
        let last = noted_before(arrived).clamp(floor, self.versions.len() - 1);
        let window = &self.versions[floor..=last];
        if !window.iter().any(|version| version.shape == mirror.shape) {
            return Err(format!("the columns differ\n    model: {:?}\n    found: {:?}", window[0].shape, mirror.shape));
        }
        // A row may have been read before or after a column came or went.
        let names = window.iter().flat_map(|version| version.shape.columns.keys());
        let unsettled = BTreeSet::from_iter(names.filter(|name| !window.iter().all(|it| it.shape.has(name))));
        let mirrored = rows(mirror.at(arrived + SHORT_TTLS_END_WITHIN, |_| true), &mirror.shape);
        let keys = window.iter().flat_map(|version| &version.forms).flat_map(Rows::keys).chain(mirrored.keys());
        for key in BTreeSet::from_iter(keys) {
            let found = mirrored.get(key);
            let is_restored = |(index, it): (usize, &Version)| (index > 0 || !it.is_whole) && it.restores(key);
            if (found.is_none() && self.complete_until.is_none()) || window.iter().enumerate().any(is_restored) {
                continue;
            }
            // Writes come in no order, so a row may show any part of those that the mark does not cover.
            let is_changing = || {
                let mut later = window[1..].iter().flat_map(|it| it.forms.iter().chain(&it.passing));
                self.complete_until.is_none() || later.any(|rows| rows.get(key) != window[0].forms[0].get(key))
            };
            if mirror.form == Form::Writes && is_changing() {
                continue;
            }
            // The life of a row may depend on a column that comes or goes.
            let settled = |values: Option<&Values>| {
                let mut values = values?.clone();
                values.retain(|name, _| unsettled.is_empty() || (name != MARKER && !unsettled.contains(name)));
                (!values.is_empty()).then_some(values)
            };
            let shown = settled(found);
            let fits = |index: &usize| {
                let Version { forms, passing, .. } = &self.versions[*index];
                let passing = passing.iter().filter(|_| *index > floor);
                forms.iter().chain(passing).any(|rows| settled(rows.get(key)) == shown)
            };
            let first = self.reached.get(key).map_or(floor, |reached| floor.max(*reached));
            let Some(index) = (first..=last).find(fits) else {
                let state = |index: usize| {
                    let Version { noted, forms, .. } = &self.versions[index];
                    format!("\n    model at {noted}: {:?}", forms[0].get(key))
                };
                let why = if (floor..first).any(|index| fits(&index)) { "has gone back" } else { "differs" };
                return Err(format!("{key:?} {why}{}\n    found: {found:?}", joined((floor..=last).map(state), "")));
            };
            self.reached.insert(key.clone(), index);
        }
        Ok(self.complete_until.is_some() && floor == last)
    }
}

impl Version {
    fn restores(&self, key: &RowKey) -> bool {
        self.restored.contains(&key.partition)
    }
}

/// The rows without the writes that timed out come first.
fn forms(table: &Table) -> Vec<Rows> {
    let has_uncertain = table.log.writes().any(|write| !write.is_certain || !write.doubtful.is_empty());
    let choices = if has_uncertain { &[false, true][..] } else { &[false] };
    choices.iter().map(|choice| rows(table.log.replay(*choice), &Shape::of(&table.definition))).collect()
}

fn rows(partitions: BTreeMap<Key, Partition>, shape: &Shape) -> Rows {
    let mut rows = Rows::new();
    for (key, partition) in partitions {
        for (place, cells) in partition {
            let values = rows.entry(RowKey { partition: key.clone(), clustering: place.clustering }).or_default();
            let mut lives = Vec::from_iter(cells.values().map(life));
            let (_, of_row) = values.entry(MARKER.into()).or_insert((Value::Null, Vec::new()));
            *of_row = Vec::from_iter(of_row.iter().chain(&lives).max().copied());
            if let Some(column) = shape.columns.get(&place.column) {
                // The model has a cell for each addition to a counter.
                lives.truncate(if column.is_unfrozen { lives.len() } else { 1 });
                values.insert(place.column, (assembled(column, &cells).value, lives));
            }
        }
    }
    rows
}

fn life(cell: &Cell) -> Life {
    if cell.ttl == 0 { Life::Endless } else { Life::Seconds((cell.ttl + TTL_STEP / 2) / TTL_STEP * TTL_STEP) }
}
