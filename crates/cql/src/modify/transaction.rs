//! A statement or batch with conditions: the rows that it needs, whether it applies, and the rows of its answer.
//!
//! A refusal shows exactly what Cassandra reads for the conditions, because applications tell conflicts apart by it.

use super::{
    Lists, Plan, Writes,
    comparison::BoundComparison,
    keys::Extent,
    plan::{Guard, Step},
};
use crate::{
    cells::{self, Element},
    condition::in_key,
    definitions::{ColumnLocation, Table},
    protocol::{self, RowsMetadata, RowsWriter},
    refusal::{Reason, Refusal},
    term::Context,
};
use bytes::Bytes;
use kula_coordinator::{RowAction, RowChange};
use kula_kv::scales::{clustering_in, collection_in};
use kula_lattice::{CellRange, Columns, NamedCells, PartitionView, RowView, Slice};
use kula_paxos::{Rows, limits::RANGES_MAX};
use kula_types::{ClusteringKey, ColumnId, PartitionKey, Timestamp};
use kula_values::{Native, Type, key::partition_key_values};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

#[derive(Debug)]
pub struct Transaction {
    table: Arc<Table>,
    pub stored: Arc<kula_schema::Table>,
    pub key: PartitionKey,
    /// For each plan whose keys a function such as `uuid()` makes, the plan with the keys that it has made.
    fixed: Vec<Option<Plan>>,
    /// The rows that the statements name.
    slices: Vec<Slice>,
    /// By row; `None` is the static one.
    guards: BTreeMap<Option<ClusteringKey>, Guard<BoundComparison>>,
    /// The compared columns, in the order in which a refusal shows them.
    compared: Vec<usize>,
    /// Whether a refusal has the values of all static columns, and of all regular ones. Otherwise only compared ones have any.
    reads_statics: bool,
    reads_regulars: bool,
    /// The lists and single values that the statements read before they change them, and the other single values that they
    /// write. One of those usually shows that a row exists, so that its other columns need not be read.
    assigned: Vec<ColumnId>,
    is_batch: bool,
}

impl Transaction {
    /// `plans` has at least one statement.
    pub fn new(plans: &[(&Plan, Context)], is_batch: bool) -> Result<Transaction, Refusal> {
        let fixed =
            plans.iter().map(|(plan, context)| plan.with_fixed_keys(*context)).collect::<Result<Vec<_>, _>>()?;
        let (first, context) = (&fixed[0].as_ref().unwrap_or(plans[0].0).steps[0], plans[0].1);
        let mut transaction = Transaction {
            table: first.table.clone(),
            stored: first.stored.clone(),
            key: only(first.keys.partition_keys(context)?)?,
            fixed: Vec::new(),
            slices: Vec::new(),
            guards: BTreeMap::new(),
            compared: Vec::new(),
            reads_statics: false,
            reads_regulars: false,
            assigned: Vec::new(),
            is_batch,
        };
        for ((plan, context), fixed) in plans.iter().zip(&fixed) {
            fixed.as_ref().unwrap_or(plan).steps.iter().try_for_each(|step| transaction.add(step, *context))?;
        }
        Ok(Transaction { fixed, ..transaction })
    }

    fn add(&mut self, step: &Step, context: Context) -> Result<(), Refusal> {
        if step.stored.identity() != self.stored.identity() || only(step.keys.partition_keys(context)?)? != self.key {
            return Err(Reason::rule("a batch with conditions", "changes one partition of one table").into());
        }
        let extent = step.keys.extent(&step.table);
        let row = (extent == Extent::Rows).then(|| only(step.keys.rows(&step.table, context)?)).transpose()?;
        match &row {
            Some(row) => self.slices.push(Slice::row(row.clone())),
            None if step.assignments().is_empty() => self.slices.extend(step.keys.ranges(&step.table, context)?),
            None => {}
        }
        if self.slices.len() >= RANGES_MAX {
            return Err(Reason::TooMany {
                what: "rows and ranges of a batch with conditions",
                max: RANGES_MAX - 1,
                found: self.slices.len(),
            }
            .into());
        }
        self.assigned.extend(step.assignments().iter().filter(|it| it.may_read()).map(|it| it.column));
        self.reads_regulars |= extent != Extent::Partition;
        self.reads_statics |= step.guard.is_some() && step.assignments().iter().any(|assignment| assignment.is_static);
        match &step.guard {
            None => Ok(()),
            Some(Guard::Exists(is_wanted)) => self.guard(row, Guard::Exists(*is_wanted)),
            Some(Guard::All(comparisons)) => comparisons.iter().try_for_each(|comparison| {
                // The statements of a batch may be planned under different schemas.
                let column = &step.table.columns[comparison.column];
                let position = self.table.columns.iter().position(|known| known.location == column.location);
                let mut bound = comparison.bind(context)?;
                bound.column = position
                    .ok_or_else(|| Reason::rule(&*column.name, "has just been changed; send the batch again"))?;
                if !self.compared.contains(&bound.column) {
                    self.compared.push(bound.column);
                }
                self.guard(row.clone().filter(|_| !column.is_static()), Guard::All(vec![bound]))
            }),
        }
    }

    fn guard(&mut self, row: Option<ClusteringKey>, guard: Guard<BoundComparison>) -> Result<(), Refusal> {
        match self.guards.entry(row) {
            Entry::Vacant(entry) => drop(entry.insert(guard)),
            Entry::Occupied(entry) => match (entry.into_mut(), guard) {
                (Guard::All(known), Guard::All(further)) => known.extend(further),
                (Guard::Exists(known), Guard::Exists(is_wanted)) if *known == is_wanted => {}
                _ => {
                    return Err(
                        Reason::rule("one row", "takes either IF EXISTS, or IF NOT EXISTS, or comparisons").into()
                    );
                }
            },
        }
        Ok(())
    }

    /// Whether a refusal shows the partition's first row, because only static columns have conditions.
    pub fn shows_first_row(&self) -> bool {
        self.guards.keys().all(Option::is_none)
    }

    /// That row. Where Cassandra reads no regular column, it finds only rows that have the marker of an `INSERT`.
    pub fn first_row<'a>(&self, view: &'a PartitionView) -> Option<&'a ClusteringKey> {
        view.rows.iter().find(|(_, row)| self.reads_regulars || row.marker.is_some()).map(|(at, _)| at)
    }

    /// The view without the rows that have only dropped columns, which a `SELECT` hides too.
    pub fn known(&self, mut view: PartitionView) -> PartitionView {
        let is_known = |id| {
            self.table
                .columns
                .iter()
                .any(|it| [ColumnLocation::Static(id), ColumnLocation::Regular(id)].contains(&it.location))
        };
        view.statics.cells.retain(|(id, _)| is_known(id.column) || self.stored.keeps_scales_in(id.column));
        view.rows.retain(|(_, row)| row.marker.is_some() || row.cells.iter().any(|(id, _)| is_known(id.column)));
        view
    }

    /// The rows to read. They begin with the partition's first row if a refusal shows that.
    pub fn rows(&self) -> Vec<Rows> {
        let first = self.shows_first_row().then(|| Rows::first(Slice::all()));
        first.into_iter().chain(self.slices.iter().cloned().map(Rows::deleted)).collect()
    }

    /// The columns that the conditions, the changes and a refusal need of large rows, and whether it matters that the static
    /// row exists. `None` for whole rows.
    pub fn needed(&self) -> Option<(Columns, bool)> {
        // A single row that fails `IF EXISTS` has nothing to show.
        let shows_no_row =
            matches!(self.guards.first_key_value(), Some((Some(_), Guard::Exists(true))) if self.guards.len() == 1);
        let shows_all = self.guards.values().any(|guard| matches!(guard, Guard::Exists(_)));
        let has_static_guard = self.guards.contains_key(&None);
        let mut ids = self.assigned.clone();
        for (at, column) in self.table.columns.iter().enumerate() {
            let (id, is_shown) = match column.location {
                ColumnLocation::Static(id) => (id, self.reads_statics || has_static_guard),
                ColumnLocation::Regular(id) => (id, self.reads_regulars && !shows_no_row),
                _ => continue,
            };
            if self.compared.contains(&at) || (shows_all && is_shown) {
                ids.push(id);
                // The cells of scales cannot tell whether a row exists.
                kula_schema::scales::of_collection(id, &column.ty).is_none().then_some(())?;
            }
        }
        let columns = NamedCells::new(ids.into_iter().map(CellRange::column).collect()).into();
        (!self.table.has_scaled_key).then_some((columns, self.reads_statics || has_static_guard))
    }

    /// The changes of the statements; `None` if a condition does not hold. All conditions see the state before.
    pub fn changes(
        &self,
        plans: &[(&Plan, Context)],
        before: &PartitionView,
        decided: Timestamp,
    ) -> Result<Option<Vec<RowChange>>, Refusal> {
        for (at, guard) in &self.guards {
            if !self.holds(guard, row_at(before, at.as_ref()))? {
                return Ok(None);
            }
        }
        let mut writes = Writes::default();
        for ((plan, context), fixed) in plans.iter().zip(&self.fixed) {
            let (plan, mut lists) = (fixed.as_ref().unwrap_or(plan), Lists::default());
            let element = |(path, value): (&Bytes, &Bytes)| Element { path: path.clone(), value: value.clone() };
            // New elements need only the ends of a list.
            for list in plan.lists_where(*context, |it| it.extends_list())? {
                let mut cells = cells_of(row_at(before, list.row.as_ref()), list.column);
                lists.insert(list, [cells.next(), cells.next_back()].into_iter().flatten().map(element).collect());
            }
            for list in plan.lists(*context)? {
                let cells = cells_of(row_at(before, list.row.as_ref()), list.column);
                lists.insert(list, cells.map(element).collect());
            }
            writes.add(plan.writes(*context, &lists)?)?;
        }
        // As in Cassandra, all statements get the decision's timestamp, and wide tombstones the one before it. So a batch
        // can replace a partition or a range.
        let stamped = |change: RowChange| {
            let is_wide = matches!(change.action, RowAction::DeletePartition | RowAction::DeleteRange { .. });
            RowChange { timestamp: is_wide.then(|| decided.saturating_sub(Duration::from_micros(1))), ..change }
        };
        Ok(Some(writes.finish().into_iter().flat_map(|write| write.changes).map(stamped).collect()))
    }

    fn holds(&self, guard: &Guard<BoundComparison>, row: Option<&RowView>) -> Result<bool, Refusal> {
        match guard {
            Guard::Exists(is_wanted) => Ok(row.is_some() == *is_wanted),
            Guard::All(comparisons) => comparisons.iter().try_fold(true, |all_hold, comparison| {
                let ty = &self.table.columns[comparison.column].ty;
                Ok(all_hold && comparison.holds(ty, self.value(row, comparison.column)?.as_deref()))
            }),
        }
    }

    /// The answer that has only `[applied]`.
    pub fn verdict(&self, is_applied: bool) -> protocol::Rows {
        let mut answer = self.writer(&[]);
        answer.push(Some(&[u8::from(is_applied)]));
        answer.finish(None)
    }

    /// The answer if a condition does not hold.
    pub fn refusal(&self, before: &PartitionView, masks: bool) -> Result<protocol::Rows, Refusal> {
        let columns = &self.table.columns;
        let is_read = |at: usize| {
            self.compared.contains(&at)
                || if columns[at].is_static() { self.reads_statics } else { self.reads_regulars }
        };
        let value = |row: Option<&RowView>, at: usize| self.value(row.filter(|_| is_read(at)), at);
        let mut rows: Vec<Option<&ClusteringKey>> = match self.shows_first_row() {
            true => self.first_row(before).into_iter().map(Some).collect(),
            false => self.guards.keys().flatten().map(Some).filter(|at| row_at(before, *at).is_some()).collect(),
        };
        if rows.is_empty() {
            let mut statics = (0..columns.len()).filter(|at| columns[*at].is_static());
            if statics.all(|at| value(Some(&before.statics), at) == Ok(None)) {
                return Ok(self.verdict(false));
            }
            rows.push(None);
        }
        let shown = self.shown();
        let (key, mut answer) =
            (partition_key_values(self.table.partition_key().len(), &self.key).map_err(in_key)?, self.writer(&shown));
        for row in rows {
            let written =
                row.zip(row_at(before, row)).map(|(key, row)| clustering_in(row, &self.table.clustering, key));
            let clustering = written.transpose().map_err(in_key)?;
            answer.push(Some(&[0]));
            for &at in &shown {
                let clear = match columns[at].location {
                    ColumnLocation::PartitionKey(part) => Some(key[part].clone()),
                    ColumnLocation::Clustering(part) => clustering.as_ref().map(|values| values[part].clone().into()),
                    ColumnLocation::Static(_) => value(Some(&before.statics), at)?,
                    ColumnLocation::Regular(_) | ColumnLocation::ContentType => value(row_at(before, row), at)?,
                };
                match self.table.masks.get(&at).filter(|_| masks) {
                    Some(mask) => {
                        answer.push(mask.function.apply(&columns[at].ty, clear.as_deref(), &mask.arguments)?.as_deref())
                    }
                    None => answer.push(clear.as_deref()),
                }
            }
            let (max, found) = (protocol::limits::RESPONSE_BYTES_MAX - crate::limits::PAGE_BYTES, answer.bytes());
            if found > max {
                return Err(Reason::TooMany {
                    what: "a condition does not hold, and the bytes of its rows",
                    max,
                    found,
                }
                .into());
            }
        }
        Ok(answer.finish(None))
    }

    /// The columns of a refusal after `[applied]`.
    fn shown(&self) -> Vec<usize> {
        let all = 0..self.table.columns.len();
        if self.guards.values().any(|guard| matches!(guard, Guard::Exists(_))) {
            return all.collect();
        }
        all.filter(|at| self.is_batch && self.table.columns[*at].location.is_key())
            .chain(self.compared.iter().copied())
            .collect()
    }

    fn writer(&self, shown: &[usize]) -> RowsWriter {
        let Table { keyspace, name: table, columns, .. } = &*self.table;
        let column = |name: &str, ty: Type| protocol::Column {
            keyspace: keyspace.clone(),
            table: table.clone(),
            name: name.into(),
            ty,
        };
        let shown = shown.iter().map(|at| column(&columns[*at].name, columns[*at].ty.clone()));
        RowsWriter::new(RowsMetadata::new(
            [column("[applied]", Native::Boolean.into())].into_iter().chain(shown).collect(),
        ))
    }

    fn value(&self, row: Option<&RowView>, at: usize) -> Result<Option<Bytes>, Refusal> {
        let column = &self.table.columns[at];
        let (ColumnLocation::Static(id) | ColumnLocation::Regular(id)) = column.location else { return Ok(None) };
        if !column.ty.is_multi_cell() {
            return Ok(cells_of(row, id).next().map(|(_, value)| value.clone()));
        }
        let value = cells::value(&column.ty, cells_of(row, id));
        let value = value.map_err(|error| Reason::Value { name: column.name.to_string(), error })?;
        Ok(row.zip(value).map(|(row, value)| collection_in(row, id, &column.ty, value).into()))
    }
}

/// A row that exists. The static one exists while it has a value.
fn row_at<'a>(view: &'a PartitionView, at: Option<&ClusteringKey>) -> Option<&'a RowView> {
    let Some(at) = at else { return Some(&view.statics).filter(|statics| !statics.cells.is_empty()) };
    view.rows.binary_search_by(|(known, _)| known.cmp(at)).ok().map(|found| &view.rows[found].1)
}

/// The path and value of each visible cell of a column.
fn cells_of(row: Option<&RowView>, column: ColumnId) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
    let cells = row.into_iter().flat_map(|row| &row.cells).filter(move |(id, _)| id.column == column);
    cells.filter_map(|(id, cell)| Some((&id.path, cell.lww.as_ref()?.body.bytes()?)))
}

fn only<T>(mut keys: super::keys::Few<T>) -> Result<T, Refusal> {
    keys.pop().filter(|_| keys.is_empty()).ok_or_else(one_row)
}

pub(super) fn one_row() -> Refusal {
    Reason::rule("IN on a key column", "does not go with conditions; a batch may name several rows of one partition")
        .into()
}
