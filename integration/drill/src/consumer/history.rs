//! The states that a followed table has had, and the judgement of a mirror at a mark. Pure.
//!
//! A mark's time names a *floor*: the last version that was acknowledged before it. Each row of the mirror must be as in the
//! floor, or as in a later version that had begun when the mark arrived. So after the last write the mirror equals the model.

use super::{
    mirror::{Mirror, RowKey, Shape, Values, ttl_class},
    stream::Micros,
};
use crate::model::{
    joined,
    keyspace::Table,
    rows::{Change, Key, Log, SHORT_TTL, Write},
    schema::Definition,
    value::Value,
};
use std::collections::{BTreeMap, BTreeSet};

type Rows = BTreeMap<RowKey, Values>;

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
    /// The forms that its rows may have. They differ in writes that timed out or have expired.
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
        let keys = window.iter().flat_map(|version| &version.forms).flat_map(Rows::keys).chain(mirror.rows.keys());
        for key in BTreeSet::from_iter(keys) {
            let found = mirror.rows.get(key);
            let is_restored = |(index, it): (usize, &Version)| (index > 0 || !it.is_whole) && it.restores(key);
            if (found.is_none() && self.complete_until.is_none()) || window.iter().enumerate().any(is_restored) {
                continue;
            }
            // The end of a row that only a dropped column kept alive is no event.
            let is_empty_absent = !unsettled.is_empty() || found.is_some_and(|row| row.has_lost_column);
            let settled = |values: Option<&Values>| {
                let mut values = values?.clone();
                values.retain(|name, _| !unsettled.contains(name));
                (!values.is_empty() || !is_empty_absent).then_some(values)
            };
            let shown = settled(found.map(|row| &row.values));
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

/// The model's rows first. The end of a TTL is no event, so a mirror may also keep the cells of an expired write.
fn forms(table: &Table) -> Vec<Rows> {
    let mut logs = vec![table.log.clone()];
    for lasting in table.log.writes().filter_map(before_expiry) {
        logs.push(table.log.clone());
        logs.last_mut().unwrap().push(lasting);
    }
    let has_uncertain = table.log.writes().any(|write| !write.is_certain || !write.doubtful.is_empty());
    let choices = if has_uncertain { &[false, true][..] } else { &[false] };
    logs.iter().flat_map(|log| choices.iter().map(|choice| rows(log, &table.definition, *choice))).collect()
}

/// A write with a short TTL, as it was while its cells lived.
fn before_expiry(write: &Write) -> Option<Write> {
    let (mut lasting, mut is_short) = (write.clone(), false);
    for change in &mut lasting.changes {
        if let Change::Put { cell, .. } = change
            && cell.ttl == SHORT_TTL
        {
            (cell.ttl, is_short) = (0, true);
        }
    }
    is_short.then_some(lasting)
}

fn rows(log: &Log, definition: &Definition, with_uncertain: bool) -> Rows {
    let mut rows = Rows::new();
    for row in log.rows(definition, with_uncertain) {
        let (partition, clustering) = row.key.split_at(definition.partition_columns);
        let [statics, regular] = [true, false].map(|is_static| {
            let cells = definition.columns.iter().zip(&row.cells);
            let cells = cells.filter(|(column, cell)| column.is_static == is_static && cell.value != Value::Null);
            Values::from_iter(
                cells.map(|(it, cell)| (it.name.clone(), (cell.value.clone(), ttl_class(cell.ttl.into())))),
            )
        });
        if !statics.is_empty() {
            rows.insert(RowKey { partition: partition.to_vec(), clustering: None }, statics);
        }
        if !clustering.contains(&Value::Null) {
            rows.insert(RowKey { partition: partition.to_vec(), clustering: Some(clustering.to_vec()) }, regular);
        }
    }
    rows
}
