//! Plans of writing statements, and the changes that they make from a request's values.

use super::{
    assignment::Assignment,
    changed_list::ChangedList,
    comparison::Comparison,
    keys::{Extent, Few, Keys},
};
use crate::{
    cells::Element,
    condition::check_count,
    definitions::{Source, Table},
    limits::TTL_SECONDS_MAX,
    markers::{Datum, Markers},
    refusal::{Reason, Refusal},
    syntax::BatchKind,
    term::{Context, Term},
};
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_kv::scales::of_clustering;
use kula_types::{ClusteringKey, ColumnId, Map, PartitionKey, TableId, Timestamp, limits::MUTATION_BYTES_MAX};
use std::{sync::Arc, time::Duration};

/// A statement, ready to be carried out any number of times.
#[derive(Clone, Debug)]
pub struct Plan {
    pub markers: Markers,
    /// The kind of batch; None for a single statement. A logged batch over several partitions is carried out by
    /// `crate::batch_log`.
    pub batch: Option<BatchKind>,
    /// The date that a batch gives to all its statements.
    pub(super) timestamp: Option<Box<Term>>,
    pub(super) steps: Vec<Step>,
    /// The durations of `USING TIMEOUT`, of the batch and of its statements.
    pub timeouts: Vec<Term>,
}

/// An `INSERT`, `UPDATE` or `DELETE`.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub table: Arc<Table>,
    pub stored: Arc<kula_schema::Table>,
    pub keys: Keys,
    pub timestamp: Option<Box<Term>>,
    pub ttl: Option<Box<Term>>,
    pub action: Action,
    pub guard: Option<Guard<Comparison>>,
    /// Number of the assignments to static columns.
    pub statics: usize,
    /// Whether an assignment needs its list.
    pub reads_lists: bool,
}

/// The clause after `IF`.
#[derive(Clone, Debug)]
pub(super) enum Guard<C> {
    /// `EXISTS`, or with `false` `NOT EXISTS`.
    Exists(bool),
    All(Vec<C>),
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    Insert(Vec<Assignment>),
    /// An update, or a delete of parts of rows.
    Update(Vec<Assignment>),
    /// Rows, a range of rows, or a partition, as the key says.
    Delete,
}

/// The changes of one partition, which become one mutation.
#[derive(Clone, Debug)]
pub struct PartitionWrite {
    pub table: Arc<kula_schema::Table>,
    pub key: PartitionKey,
    pub changes: Vec<RowChange>,
}

impl PartitionWrite {
    pub(crate) fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.changes.iter().map(|change| size(&change.action)).sum::<usize>()
    }
}

/// A list whose elements a plan must know.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ListOf {
    pub table: TableId,
    pub key: PartitionKey,
    /// The row; None for a static column.
    pub row: Option<ClusteringKey>,
    pub column: ColumnId,
}

/// The elements of lists, as they were read, in their order.
pub type Lists = Map<ListOf, Vec<Element>>;

impl Plan {
    /// The table of each statement.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.steps.iter().map(|step| &*step.table)
    }

    /// Whether a statement has an `IF`, so that the plan is carried out as a `Transaction`.
    pub fn is_conditional(&self) -> bool {
        self.steps.iter().any(|step| step.guard.is_some())
    }

    /// Whether the outcome of a conditional statement tells something about the clear value of a masked column.
    pub fn tests_masked(&self) -> bool {
        self.steps.iter().any(|Step { table, guard, .. }| match guard {
            Some(Guard::All(tests)) if tests.iter().any(|test| table.masks.contains_key(&test.column)) => true,
            guard => guard.is_some() && table.has_masked_key(),
        })
    }

    /// Whether a statement names list elements by position or value.
    pub fn reads_lists(&self) -> bool {
        self.steps.iter().any(|step| step.reads_lists)
    }

    /// The most combinations that the `IN` lists of one statement make.
    pub(crate) fn combination_count(&self, context: Context) -> usize {
        let keys = self.steps.iter().map(|step| &step.keys).filter(|keys| keys.has_in());
        keys.map(|keys| keys.combination_count(context)).max().unwrap_or(1)
    }

    /// The lists to read before `writes`. Nearly always there are none.
    pub fn lists(&self, context: Context) -> Result<Vec<ListOf>, Refusal> {
        self.lists_where(context, Assignment::needs_list)
    }

    /// The same plan with the present values of its keys, if a function such as `uuid()` would give others next time.
    pub(super) fn with_fixed_keys(&self, context: Context) -> Result<Option<Plan>, Refusal> {
        if self.steps.iter().all(|step| step.keys.is_repeatable()) {
            return Ok(None);
        }
        let mut fixed = self.clone();
        fixed.steps.iter_mut().try_for_each(|step| step.keys.fix(context))?;
        Ok(Some(fixed))
    }

    pub(super) fn lists_where(
        &self,
        context: Context,
        is_read: fn(&Assignment) -> bool,
    ) -> Result<Vec<ListOf>, Refusal> {
        let mut lists = Vec::new();
        for step in self.steps.iter().filter(|step| step.assignments().iter().any(is_read)) {
            for key in step.keys.partition_keys(context)? {
                let rows = step.rows(context)?;
                for assignment in step.assignments().iter().filter(|assignment| is_read(assignment)) {
                    let list = |row: Option<&ClusteringKey>| step.list(&key, row, assignment);
                    match assignment.is_static {
                        true => lists.push(list(None)),
                        false => lists.extend(rows.iter().map(|row| list(Some(row)))),
                    }
                }
                check_count(lists.len())?;
            }
        }
        Ok(lists)
    }

    /// The changes of each partition, each once. There may be none.
    pub fn writes(&self, context: Context, lists: &Lists) -> Result<Vec<PartitionWrite>, Refusal> {
        let mut writes = Writes::of_statements(self.steps.len());
        self.add_writes(context, lists, &mut writes).map(|()| writes.finish())
    }

    /// As `writes`, after those of the request's earlier statements.
    pub(crate) fn add_writes(&self, context: Context, lists: &Lists, writes: &mut Writes) -> Result<(), Refusal> {
        let date = self.timestamp.as_ref().map(|term| timestamp(term, context)).transpose()?.flatten();
        let mut bytes = 0;
        self.steps.iter().try_for_each(|step| step.write(context, lists, date, &mut bytes, writes))
    }
}

/// Partitions of a request that are searched one by one, which needs no map.
const SEARCHED_PARTITIONS: usize = 8;
/// Most changes for which a partition gets room in advance.
const EXPECTED_CHANGES_MAX: usize = 256;

/// Collects the changes of a request's statements, and joins those of the same partition in their order.
#[derive(Debug, Default)]
pub struct Writes {
    partitions: Vec<PartitionWrite>,
    /// Position of each partition after the first `SEARCHED_PARTITIONS`.
    positions: Map<(TableId, PartitionKey), usize>,
    bytes: usize,
    /// Changes for which the next partition gets room. Most batches have one partition.
    expected: usize,
}

impl Writes {
    pub(crate) fn of_statements(count: usize) -> Writes {
        Writes { expected: count, ..Writes::default() }
    }

    /// Refuses changes that make the request larger than one mutation may be.
    pub fn add(&mut self, writes: Vec<PartitionWrite>) -> Result<(), Refusal> {
        for write in writes {
            count_bytes(&mut self.bytes, write.bytes())?;
            self.join(write);
        }
        Ok(())
    }

    fn join(&mut self, write: PartitionWrite) {
        let (count, mut searched) = (self.partitions.len(), self.partitions.iter().take(SEARCHED_PARTITIONS));
        let position = match searched.position(|known| (known.table.id, &known.key) == (write.table.id, &write.key)) {
            Some(position) => position,
            None if count < SEARCHED_PARTITIONS => count,
            None => *self.positions.entry((write.table.id, write.key.clone())).or_insert(count),
        };
        match self.partitions.get_mut(position) {
            Some(known) => known.changes.extend(write.changes),
            None => self.partitions.push(write),
        }
    }

    pub fn finish(self) -> Vec<PartitionWrite> {
        self.partitions
    }
}

/// Adds to a sum, which one mutation must be able to hold.
fn count_bytes(sum: &mut usize, bytes: usize) -> Result<(), Refusal> {
    *sum += bytes;
    match *sum {
        ..=MUTATION_BYTES_MAX => Ok(()),
        found => Err(Reason::TooMany { what: "bytes of a write", max: MUTATION_BYTES_MAX, found }.into()),
    }
}

impl Action {
    pub fn assignments(&self) -> &[Assignment] {
        match self {
            Action::Insert(assignments) | Action::Update(assignments) => assignments,
            Action::Delete => &[],
        }
    }
}

impl Step {
    pub fn assignments(&self) -> &[Assignment] {
        self.action.assignments()
    }

    /// The keys of the rows; none if the statement is about static columns alone.
    fn rows(&self, context: Context) -> Result<Few<ClusteringKey>, Refusal> {
        match self.keys.extent(&self.table) {
            Extent::Rows => self.keys.rows(&self.table, context),
            Extent::Partition | Extent::Range => Ok(Few::new()),
        }
    }

    fn list(&self, key: &PartitionKey, row: Option<&ClusteringKey>, assignment: &Assignment) -> ListOf {
        ListOf { table: self.stored.id, key: key.clone(), row: row.cloned(), column: assignment.column }
    }

    /// `plan_bytes` has the bytes of the plan's changes so far, each with its partition key.
    fn write(
        &self,
        context: Context,
        lists: &Lists,
        date: Option<Timestamp>,
        plan_bytes: &mut usize,
        writes: &mut Writes,
    ) -> Result<(), Refusal> {
        let own = self.timestamp.as_ref().map(|term| timestamp(term, context)).transpose()?.flatten();
        let (timestamp, ttl) = (own.or(date), self.ttl(context)?);
        // Appends the changes of one of the statement's partitions, and returns their bytes with the key's.
        let mut append = |key: &PartitionKey, key_count: usize, changes: &mut Vec<RowChange>| {
            let first = changes.len();
            let push = |action| changes.push(RowChange { timestamp, ttl, action });
            match &self.action {
                Action::Delete => self.deletes(context)?.into_iter().for_each(push),
                Action::Insert(_) | Action::Update(_) => self.changes(context, lists, (key, ttl), push)?,
            }
            check_count(key_count.saturating_mul(changes.len() - first))?;
            let mut bytes = if changes.len() > first { key.as_bytes().len() } else { 0 };
            for RowChange { action, .. } in &changes[first..] {
                super::indexed::check(&self.table, key, action)?;
                let size = size(action);
                count_bytes(plan_bytes, size + key.as_bytes().len())?;
                bytes += size;
            }
            Ok::<_, Refusal>(bytes)
        };
        if let Some(last) = writes.partitions.last_mut()
            && last.table.id == self.stored.id
            && self.keys.name_only(&last.key, context)
        {
            return count_bytes(&mut writes.bytes, append(&last.key, 1, &mut last.changes)?);
        }
        let keys = self.keys.partition_keys(context)?;
        let key_count = keys.len();
        for key in keys {
            let mut changes = Vec::with_capacity(std::mem::take(&mut writes.expected).clamp(1, EXPECTED_CHANGES_MAX));
            count_bytes(&mut writes.bytes, append(&key, key_count, &mut changes)?)?;
            if !changes.is_empty() {
                writes.join(PartitionWrite { table: self.stored.clone(), key, changes });
            }
        }
        Ok(())
    }

    fn deletes(&self, context: Context) -> Result<Few<RowAction>, Refusal> {
        Ok(match self.keys.extent(&self.table) {
            Extent::Rows if !self.table.clustering.is_empty() => {
                let rows = self.keys.rows(&self.table, context)?;
                rows.into_iter().map(|clustering| RowAction::DeleteRow { clustering }).collect()
            }
            Extent::Range => {
                let ranges = self.keys.ranges(&self.table, context)?;
                ranges.into_iter().map(|range| RowAction::DeleteRange { range }).collect()
            }
            Extent::Rows | Extent::Partition => Few::from_buf([RowAction::DeletePartition]),
        })
    }

    /// Changes of static cells come first.
    fn changes(
        &self,
        context: Context,
        lists: &Lists,
        (key, ttl): (&PartitionKey, Option<Duration>),
        mut push: impl FnMut(RowAction),
    ) -> Result<(), Refusal> {
        let is_insert = matches!(self.action, Action::Insert(_));
        let (rows, mut scales): (Few<_>, Vec<_>) = match self.table.has_scaled_key {
            true if self.keys.extent(&self.table) == Extent::Rows => {
                let cell = |written: &[&[u8]]| of_clustering(&self.table.clustering, written, is_insert, ttl);
                self.keys.rows_with(&self.table, context, cell)?.into_iter().unzip()
            }
            _ => (self.rows(context)?, Vec::new()),
        };
        // `IN ()` names no row, and then the statement leaves the static columns alone too.
        if rows.is_empty() && self.keys.extent(&self.table) == Extent::Rows {
            return Ok(());
        }
        let cells = if self.statics == 0 { Vec::new() } else { self.cells(context, lists, key, None)? };
        if !cells.is_empty() {
            push(RowAction::UpdateStatics { cells });
        }
        for (at, clustering) in rows.into_iter().enumerate() {
            let mut cells = self.cells(context, lists, key, Some(&clustering))?;
            if let Some((id, value)) = scales.get_mut(at).and_then(Option::take)
                && (is_insert || cells.iter().any(|cell| matches!(cell, CellChange::Put { .. })))
            {
                cells.push(CellChange::Put { id, value });
            }
            match self.action {
                Action::Insert(_) => push(RowAction::Insert { clustering, cells }),
                _ if cells.is_empty() => {}
                _ => push(RowAction::Update { clustering, cells }),
            }
        }
        Ok(())
    }

    /// The changes of a row's cells, or of the static ones.
    fn cells(
        &self,
        context: Context,
        lists: &Lists,
        key: &PartitionKey,
        row: Option<&ClusteringKey>,
    ) -> Result<Vec<CellChange>, Refusal> {
        let assignments = || self.assignments().iter().filter(|assignment| assignment.is_static == row.is_none());
        let mut cells = Vec::with_capacity(row.map_or(self.statics, |_| self.assignments().len() - self.statics));
        if !self.reads_lists && lists.is_empty() {
            assignments().try_for_each(|assignment| assignment.changes(context, &[], &mut cells))?;
            return Ok(cells);
        }
        let mut changed: Map<ColumnId, ChangedList> = Map::default();
        for assignment in assignments().filter(|assignment| assignment.needs_list()) {
            let read = || ChangedList::new(lists.get(&self.list(key, row, assignment)).cloned().unwrap_or_default());
            changed.entry(assignment.column).or_insert_with(read);
        }
        for assignment in assignments() {
            let (list, first) = (changed.get_mut(&assignment.column), cells.len());
            // New elements go beyond the list as it was read, so that those of all statements of a batch keep their order.
            let elements = match assignment.extends_list() && !lists.is_empty() {
                true => lists.get(&self.list(key, row, assignment)),
                false => list.as_ref().map(|list| &list.elements),
            };
            assignment.changes(context, elements.map_or(&[], Vec::as_slice), &mut cells)?;
            if let Some(list) = list {
                list.apply(&cells[first..]);
            }
        }
        Ok(cells)
    }

    /// The time to live; None if the values never expire.
    fn ttl(&self, context: Context) -> Result<Option<Duration>, Refusal> {
        if matches!(self.action, Action::Delete) {
            return Ok(None);
        }
        let Some(term) = &self.ttl else { return Ok(self.table.default_ttl) };
        // A constant is borrowed, because all threads would share its reference count.
        let evaluated;
        let datum = match term.constant_value() {
            Some(constant) => constant,
            None => {
                evaluated = term.evaluate(context)?;
                &evaluated
            }
        };
        let value = match datum {
            Datum::Unset => return Ok(self.table.default_ttl),
            Datum::Value(value) if !value.is_empty() => value,
            Datum::Null | Datum::Value(_) => return Ok(None),
        };
        match value[..].try_into().map(i32::from_be_bytes) {
            Ok(0) => Ok(None),
            Ok(seconds @ 1..=TTL_SECONDS_MAX) => Ok(Some(Duration::from_secs(seconds.unsigned_abs().into()))),
            _ => Err(Reason::rule("a TTL", "has 0 to 630720000 seconds, which are 20 years").into()),
        }
    }
}

/// The client's timestamp; None if the value is unset.
fn timestamp(term: &Term, context: Context) -> Result<Option<Timestamp>, Refusal> {
    let micros = match term.evaluate(context)? {
        Datum::Unset => return Ok(None),
        Datum::Null => None,
        Datum::Value(value) => value[..].try_into().ok().map(i64::from_be_bytes),
    };
    let timestamp = micros.and_then(|micros| Timestamp::from_micros(micros).ok());
    let error = || Reason::rule("a timestamp", "is a bigint above -9223372036854775808, and not null");
    Ok(Some(timestamp.ok_or_else(error)?))
}

/// Bytes that the keys, paths and values of a change have, and a little for each of them.
fn size(action: &RowAction) -> usize {
    const EACH: usize = 16;
    let of_cell = |cell: &CellChange| match cell {
        CellChange::Put { id, value } => EACH + id.path.len() + value.len(),
        CellChange::Delete { id } => EACH + id.path.len(),
        CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => EACH,
    };
    let of_cells = |cells: &[CellChange]| cells.iter().map(of_cell).sum::<usize>();
    EACH + match action {
        RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells } => {
            clustering.as_bytes().len() + of_cells(cells)
        }
        RowAction::UpdateStatics { cells } => of_cells(cells),
        RowAction::DeleteRow { clustering } => clustering.as_bytes().len(),
        RowAction::DeleteRange { .. } | RowAction::DeletePartition => 0,
    }
}

impl Step {
    /// The table in storage, if CQL may write to it.
    pub fn stored(table: &Table) -> Result<Arc<kula_schema::Table>, Reason> {
        match &table.source {
            Source::Rows(stored) | Source::Typed(stored) => Ok(stored.clone()),
            Source::Bucket(_) => {
                Err(Reason::rule(&*table.name, "keeps concurrent writes as siblings, and is written over HTTP alone"))
            }
            Source::View(_) => Err(Reason::rule(&*table.name, "is a materialized view; write to its table")),
            Source::Virtual => Err(Reason::rule(&*table.name, "shows the state of the node, and can only be read")),
        }
    }
}
