//! The rule of `eras` for the tombstones within a table: dropped columns, indexes and views, and ended generations.
//!
//! A delta contains its table whole, so each table records for itself which eras it has forgotten.

use crate::{
    IndexedColumn, Table,
    eras::{era_in, era_of, with_era},
};
use kula_lattice::ColumnSet;
use kula_types::ColumnId;
use serde::{Deserialize, Serialize};

/// Invariant: no field falls when `era` rises, so the join is the maximum.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Forgotten {
    /// The first era in which absence proves no drop.
    pub era: u32,
    /// Number of forgotten columns, which keeps `Table::columns_revision` rising.
    pub columns: u32,
}

impl Table {
    /// The highest count of one kind of tombstone that `forget` can remove.
    pub(crate) fn tombstones(&self) -> usize {
        let indexes = self.indexes.values().filter(|it| it.definition.is_none()).count();
        let views = self.views.values().filter(|it| it.view.is_none()).count();
        let generations = self.truncation.iter().flat_map(|it| it.generations()).skip(1).count();
        self.column_tombstones().max(indexes).max(views).max(generations)
    }

    /// Number of dropped columns that can be forgotten. Storage recognises those of era 0 only by their listed ids.
    fn column_tombstones(&self) -> usize {
        self.dropped_columns.values().filter(|it| era_of(it.generation) > 0).count()
    }

    /// Number of columns that count against `limits::COLUMN_FACTS_MAX` in an era.
    pub(crate) fn column_facts(&self, era: u32) -> usize {
        self.columns.len() + if era == 0 { self.dropped_columns.len() } else { self.column_tombstones() }
    }

    /// The table without its tombstones from before `era`. CQL shows dropped columns, so fewer than `threshold` stay.
    pub(crate) fn forget(&self, era: u32, threshold: usize) -> Table {
        let mut table = self.clone();
        table.indexes.retain(|_, it| it.definition.is_some() || it.era >= era);
        table.views.retain(|_, it| it.view.is_some() || era_of(it.generation) >= era);
        if self.column_tombstones() >= threshold {
            table.dropped_columns.retain(|_, it| !(1..era).contains(&era_of(it.generation)));
        }
        let columns = u32::try_from(self.dropped_columns.len() - table.dropped_columns.len()).unwrap_or(u32::MAX);
        let columns = self.forgotten.columns.saturating_add(columns);
        table.forgotten = Forgotten { era, columns };
        table.truncation.iter_mut().for_each(|it| it.forget_ended());
        // The masks of the columns must go by the rule of the join, or a join with this table would change it.
        table.remove_forgotten_by(&table.clone());
        table
    }

    /// Removes the parts that another version of the table has forgotten.
    pub(crate) fn remove_forgotten_by(&mut self, other: &Table) {
        let era = other.forgotten.era;
        self.indexes.retain(|name, it| it.era >= era || other.indexes.contains_key(name));
        self.views.retain(|name, it| era_of(it.generation) >= era || other.views.contains_key(name));
        self.columns.retain(|column| !other.has_forgotten(column.id));
        self.dropped_columns.retain(|id, _| !other.has_forgotten(*id));
        self.masks.retain(|column, _| !matches!(column, IndexedColumn::Cell(id) if other.has_forgotten(ColumnId(*id))));
    }

    pub(crate) fn knows(&self, id: ColumnId) -> bool {
        self.dropped_columns.contains_key(&id) || self.columns.binary_search_by_key(&id, |column| column.id).is_ok()
    }

    pub(crate) fn has_forgotten(&self, id: ColumnId) -> bool {
        (1..self.forgotten.era).contains(&era_in(id.0)) && !self.knows(id) && !self.keeps_scales_in(id)
    }

    /// The ids for which `has_dropped` holds.
    pub(crate) fn dropped_ids(&self) -> ColumnSet {
        let mut ranges = Vec::from_iter(
            self.dropped_columns.keys().copied().chain(self.dropped_scale_columns()).map(|id| id.0..=id.0),
        );
        if self.forgotten.era > 1 {
            let closed = with_era(0, 1)..with_era(0, self.forgotten.era);
            let mut first = closed.start;
            let live =
                std::collections::BTreeSet::from_iter(self.columns.iter().map(|it| it.id).chain(self.scale_columns()));
            for live in live.iter().map(|id| id.0).filter(|id| closed.contains(id)).chain([closed.end]) {
                ranges.push(first..=live.saturating_sub(1));
                first = live + 1;
            }
        }
        ColumnSet::of_ranges(ranges)
    }
}
