//! The inputs that a statement takes from rows: values of columns, their dates and their lifetimes.
//!
//! Each is an input of the statement's terms (`Context::inputs`). Columns that a statement does not name are never decoded.

use super::scales::Scales;
use crate::{
    cells,
    definitions::{Column, ColumnLocation, Source, Table},
    markers::Datum,
    refusal::{Reason, Refusal},
    system::SystemRow,
    term::{Context, Term},
};
use bytes::Bytes;
use kula_lattice::{
    Lww, Row,
    codec::{CellRef, RowCursor, ShownCells},
};
use kula_types::{ColumnId, Map, PartitionKey, Timestamp};
use kula_values::{
    Type, ValueError, assemble,
    key::{ClusteringValues, partition_key_values},
};

/// The inputs of a statement, each with its position among `Context::inputs`.
#[derive(Clone, Debug, Default)]
pub(super) struct RowInputs {
    /// Inputs from the partition key and from static columns.
    of_partition: Vec<Input>,
    of_row: Vec<Input>,
    /// Position of the input that is a column's value, by the column's position.
    values: Map<usize, usize>,
    count: usize,
    /// The values that get their scales after they were taken, each with its position and its column's.
    scaled: Vec<(usize, usize, Scales)>,
}

#[derive(Clone, Debug)]
struct Input {
    position: usize,
    /// Position in `Table::columns`.
    column: usize,
    /// The date or lifetime that is read; None for the column's value.
    stamp: Option<(Stamp, Part)>,
}

/// A property of a cell that is shown instead of its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stamp {
    /// Microseconds since 1970.
    WriteTime,
    /// The latest date of several cells.
    LatestWriteTime,
    /// Seconds left, rounded up; null if the value lives for ever.
    Ttl,
}

/// The cells of a column that a `Stamp` is about.
#[derive(Clone, Debug)]
pub(super) enum Part {
    Whole,
    /// The cell of a set's element, or of a map's key.
    Element(Box<Term>),
    /// A part of the cells of a set or a map between two keys, both included.
    Slice(Box<[Option<Term>; 2]>, Box<Part>),
    /// The cell of a user type's field, by its position.
    Field(usize),
    /// The row's marker, which belongs to no column.
    Marker,
}

/// The newest value of a key in a bucket.
#[derive(Debug)]
pub(super) struct Sibling {
    pub value: Bytes,
    pub content_type: Option<Bytes>,
    pub times: Times,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub written: Timestamp,
    pub expires: Option<Timestamp>,
}

/// The columns of a row beside its key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cells<'a> {
    /// All are null.
    Absent,
    /// In normal form (`Partition::visible`): no floor hides a cell, though cells may have expired at `visible_at`.
    Stored {
        row: &'a Row,
        visible_at: Timestamp,
    },
    /// As `Stored`, for a row that is a part of `buffer`.
    Encoded {
        row: &'a [u8],
        buffer: &'a Bytes,
        visible_at: Timestamp,
    },
    Sibling {
        sibling: &'a Sibling,
        visible_at: Timestamp,
    },
    Computed(&'a SystemRow),
}

impl RowInputs {
    /// The position of the input that is a column's value.
    pub fn value(&mut self, table: &Table, column: usize) -> usize {
        if let Some(position) = self.values.get(&column) {
            return *position;
        }
        let position = self.add(table, column, None);
        self.values.insert(column, position);
        self.scaled.extend(Scales::of(table, column).map(|scales| (position, column, scales)));
        position
    }

    /// The position of a new input that is a date or a lifetime.
    pub fn stamp(&mut self, table: &Table, column: usize, stamp: Stamp, part: Part) -> usize {
        self.add(table, column, Some((stamp, part)))
    }

    /// The position of a new input that is the timestamp or the TTL of the row's marker.
    pub fn marker(&mut self, stamp: Stamp) -> usize {
        let position = self.reserve();
        self.of_row.insert(0, Input { position, column: 0, stamp: Some((stamp, Part::Marker)) });
        position
    }

    /// The position of a new input that is not taken from a row.
    pub fn reserve(&mut self) -> usize {
        self.count += 1;
        self.count - 1
    }

    fn add(&mut self, table: &Table, column: usize, stamp: Option<(Stamp, Part)>) -> usize {
        let input = Input { position: self.reserve(), column, stamp };
        let id_of = |input: &Input| match table.columns[input.column].location {
            ColumnLocation::Regular(id) => Some(id),
            _ => None,
        };
        match table.columns[column].location {
            ColumnLocation::PartitionKey(_) | ColumnLocation::Static(_) => self.of_partition.push(input),
            ColumnLocation::Clustering(_) | ColumnLocation::Regular(_) | ColumnLocation::ContentType => {
                self.of_row.insert(self.of_row.partition_point(|other| id_of(other) <= id_of(&input)), input)
            }
        }
        self.count - 1
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Positions of the columns that are used, those of the partition as a whole first.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.of_partition.iter().chain(&self.of_row).map(|input| input.column)
    }

    /// Positions of the columns whose timestamps or TTLs are read.
    pub fn stamped_columns(&self) -> impl Iterator<Item = usize> {
        self.of_partition.iter().chain(&self.of_row).filter(|input| input.stamp.is_some()).map(|input| input.column)
    }

    /// Each input from a row: its position, that of its column, and for a timestamp or a TTL the cells that it is about.
    pub fn sources(&self) -> impl Iterator<Item = (usize, usize, Option<&Part>)> {
        let all = self.of_partition.iter().chain(&self.of_row);
        all.map(|input| (input.position, input.column, input.stamp.as_ref().map(|(_, part)| part)))
    }

    /// For each input, the column whose value it is.
    pub fn columns_by_position(&self) -> Vec<Option<usize>> {
        let mut columns = vec![None; self.count];
        self.values.iter().for_each(|(column, position)| columns[*position] = Some(*column));
        columns
    }

    /// The inputs of a row that `is_chosen` by their position, and the others. Both serve `take_row` alone.
    pub fn parted(&self, is_chosen: impl Fn(usize) -> bool) -> [RowInputs; 2] {
        let (chosen, others) = self.of_row.iter().cloned().partition(|input| is_chosen(input.position));
        let (chosen_scaled, other_scaled) = self.scaled.iter().partition(|(position, ..)| is_chosen(*position));
        [(chosen, chosen_scaled), (others, other_scaled)].map(|(of_row, scaled)| RowInputs {
            of_row,
            scaled,
            ..RowInputs::default()
        })
    }

    /// Whether a value differs from the bytes that its key or its cells have.
    pub fn has_scaled(&self) -> bool {
        !self.scaled.is_empty()
    }

    /// Gives the values of static columns, or those of the others, their scales.
    fn rescale(&self, table: &Table, are_static: bool, cells: Cells, values: &mut [Option<Bytes>]) {
        for &(position, column, scales) in &self.scaled {
            if table.columns[column].is_static() == are_static
                && let Some(value) = &mut values[position]
                && let Some(written) = scales.written(table, column, value, cells)
            {
                *value = written.into();
            }
        }
    }

    pub fn has_statics(&self, table: &Table) -> bool {
        self.columns().any(|column| matches!(table.columns[column].location, ColumnLocation::Static(_)))
    }

    /// Sets the inputs that are the same for all rows of a partition.
    pub fn take_partition(
        &self,
        table: &Table,
        key: &PartitionKey,
        statics: Cells,
        context: Context,
        values: &mut [Option<Bytes>],
    ) -> Result<(), Refusal> {
        let mut key_values = Vec::new();
        for input in &self.of_partition {
            let column = &table.columns[input.column];
            values[input.position] = match (column.location, table.partition_key().len()) {
                (ColumnLocation::PartitionKey(_), 1) => Some(key.0.clone()),
                (ColumnLocation::PartitionKey(at), columns) => {
                    if key_values.is_empty() {
                        key_values = partition_key_values(columns, key).map_err(|error| damaged(column, error))?;
                    }
                    key_values.get(at).cloned()
                }
                _ => input.of(table, statics, context)?,
            };
        }
        if self.has_scaled() {
            self.rescale(table, true, statics, values);
        }
        Ok(())
    }

    /// Sets the inputs that belong to a row. A partition with static cells alone is shown as a row without a key.
    pub fn take_row(
        &self,
        table: &Table,
        key: Option<&[u8]>,
        key_values: &mut ClusteringValues,
        cells: Cells,
        context: Context,
        values: &mut [Option<Bytes>],
    ) -> Result<(), Refusal> {
        let mut is_key_read = false;
        // The inputs are in the order of their column ids, so one pass over an encoded row serves them all.
        let (mut cursor, mut stamps_cursor) = (None, None);
        for input in &self.of_row {
            let column = &table.columns[input.column];
            if let (Cells::Encoded { row, buffer, visible_at }, ColumnLocation::Regular(id), None) =
                (cells, column.location, &input.stamp)
                && !column.ty.is_counter()
            {
                let rest = cursor.get_or_insert_with(|| ShownCells::open(row, visible_at).peekable());
                while rest.next_if(|cell| cell.column < id).is_some() {}
                let mut own = std::iter::from_fn(|| rest.next_if(|cell| cell.column == id));
                let found = if column.ty.is_multi_cell() {
                    collection(column, own.map(|cell| (buffer.slice_ref(cell.path), buffer.slice_ref(cell.body))))?
                } else {
                    own.next().map(|cell| buffer.slice_ref(cell.body))
                };
                values[input.position] = found.filter(|value| !is_no_content_type(table, id, value));
                continue;
            }
            if let (Cells::Encoded { row, buffer, visible_at }, ColumnLocation::Regular(id), Some((stamp, part))) =
                (cells, column.location, &input.stamp)
            {
                let rest = stamps_cursor.get_or_insert_with(|| RowCursor::open(row).into_iter().flatten().peekable());
                while rest.next_if(|cell| cell.column < id).is_some() {}
                // A column can have several stamps, so each reads a copy of the cursor.
                let own = rest.clone().take_while(|cell| cell.column == id);
                let own = own.filter_map(|cell| VisibleCell::of_encoded(cell, buffer, visible_at));
                values[input.position] = stamp.of_cells(column, part, own, (visible_at, context))?;
                continue;
            }
            values[input.position] = match (column.location, key) {
                (ColumnLocation::Clustering(at), Some(key)) => {
                    if !std::mem::replace(&mut is_key_read, true) {
                        key_values.read(&table.clustering, key).map_err(|error| damaged(column, error))?;
                    }
                    key_values.get(at).map(Bytes::copy_from_slice)
                }
                _ => input.of(table, cells, context)?,
            };
        }
        if self.has_scaled() {
            self.rescale(table, false, cells, values);
        }
        Ok(())
    }
}

pub(super) fn damaged(column: &Column, error: ValueError) -> Refusal {
    Reason::Value { name: format!("the stored value of {}", column.name), error }.into()
}

impl Input {
    fn of(&self, table: &Table, cells: Cells, context: Context) -> Result<Option<Bytes>, Refusal> {
        let column = &table.columns[self.column];
        match (cells, column.location, &self.stamp) {
            (_, _, Some((stamp, Part::Marker))) => {
                Ok(cells.marker().and_then(|(times, now)| stamp.of_times(times, now)))
            }
            (Cells::Stored { row, .. }, ColumnLocation::Static(id) | ColumnLocation::Regular(id), None)
                if column.ty.is_counter() =>
            {
                let refused = |error| {
                    let code = kula_operator::codes::of_crdt(&kula_crdt::CrdtError::Stored(error));
                    Reason::Typed { problem: format!("{}: {error}", column.name), code }
                };
                Ok(cells::counter(row, id).map_err(refused)?.map(|sum| Bytes::copy_from_slice(&sum.to_be_bytes())))
            }
            (Cells::Stored { row, visible_at }, ColumnLocation::Static(id) | ColumnLocation::Regular(id), stamp) => {
                let cells = visible_cells(row, id, visible_at);
                match stamp {
                    None => Ok(value(column, cells)?.filter(|value| !is_no_content_type(table, id, value))),
                    Some((stamp, part)) => stamp.of_cells(column, part, cells, (visible_at, context)),
                }
            }
            (Cells::Sibling { sibling, visible_at }, location, stamp) => {
                let value = if location == ColumnLocation::ContentType {
                    sibling.content_type.as_ref()
                } else {
                    Some(&sibling.value)
                };
                Ok(match stamp {
                    None => value.cloned(),
                    Some((stamp, _)) => value.and_then(|_| stamp.of_times(sibling.times, visible_at)),
                })
            }
            (Cells::Computed(row), _, None) => Ok(row.0.get(self.column).cloned().flatten()),
            // `take_row` has the values and stamps of an encoded row. Such a row has no dots, so its counters are null.
            (Cells::Absent | Cells::Stored { .. } | Cells::Encoded { .. } | Cells::Computed(_), ..) => Ok(None),
        }
    }
}

/// Whether the value is how a simple table stores that a value has no content type (`docs/format/value.md`).
pub(super) fn is_no_content_type(table: &Table, id: ColumnId, value: &[u8]) -> bool {
    value.is_empty()
        && match &table.source {
            Source::Rows(stored) => stored.is_simple() && stored.content_type_column() == Some(id),
            Source::View(view) => is_no_content_type(&view.table, id, value),
            _ => false,
        }
}

/// A cell that shows a value.
struct VisibleCell {
    path: Bytes,
    value: Bytes,
    times: Times,
}

impl VisibleCell {
    #[inline]
    fn of_encoded(cell: CellRef<'_>, buffer: &Bytes, visible_at: Timestamp) -> Option<VisibleCell> {
        let stored = cell.value?;
        let value = stored.body.filter(|_| stored.exp.is_none_or(|expires| expires > visible_at))?;
        let times = Times { written: stored.key.ts(), expires: stored.exp };
        Some(VisibleCell { path: buffer.slice_ref(cell.path), value: buffer.slice_ref(value), times })
    }
}

/// The cells of a column that show a value, by path.
fn visible_cells(row: &Row, column: ColumnId, visible_at: Timestamp) -> impl Iterator<Item = VisibleCell> {
    let cells = row.cells.as_slice();
    let cells = cells[cells.partition_point(|(id, _)| id.column < column)..].iter();
    cells.take_while(move |(id, _)| id.column == column).filter_map(move |(id, cell)| {
        let lww = cell.lww.as_ref()?;
        let times = Times { written: lww.key.ts(), expires: lww.exp };
        Some(VisibleCell { path: id.path.clone(), value: visible_value(lww, visible_at)?.clone(), times })
    })
}

impl Cells<'_> {
    /// The times of the row's marker if that is alive, and the time of the read.
    fn marker(self) -> Option<(Times, Timestamp)> {
        let (written, expires, now) = match self {
            Cells::Stored { row, visible_at } => row
                .marker
                .as_ref()
                .filter(|it| it.body.bytes().is_some())
                .map(|it| (it.key.ts(), it.exp, visible_at))?,
            Cells::Encoded { row, visible_at, .. } => RowCursor::open(row)?
                .marker
                .filter(|it| it.body.is_some())
                .map(|it| (it.key.ts(), it.exp, visible_at))?,
            Cells::Sibling { sibling, visible_at } => return Some((sibling.times, visible_at)),
            Cells::Absent | Cells::Computed(_) => return None,
        };
        expires.is_none_or(|expires| expires > now).then_some((Times { written, expires }, now))
    }

    /// Whether a row shows anything. Storage knows no schema, so a stored row may live on cells of dropped columns alone.
    pub fn exist_in(self, table: &Table) -> bool {
        // The row of a view exists with that of its table, also by columns that the view lacks.
        let table = if let Source::View(view) = &table.source { &view.table } else { table };
        let is_known = |id| {
            table
                .columns
                .iter()
                .any(|column| [ColumnLocation::Static(id), ColumnLocation::Regular(id)].contains(&column.location))
        };
        if let Cells::Encoded { row, visible_at, .. } = self {
            let mut cells = ShownCells::open(row, visible_at);
            return cells.has_marker || cells.any(|cell| is_known(cell.column));
        }
        let Cells::Stored { row, visible_at } = self else { return !matches!(self, Cells::Absent) };
        let is_visible = |lww: &Lww| visible_value(lww, visible_at).is_some();
        row.marker.as_ref().is_some_and(is_visible)
            || row.cells.iter().any(|(id, cell)| {
                let has_additions = cell.dots.as_ref().is_some_and(|dots| !dots.live.is_empty());
                (has_additions || cell.lww.as_ref().is_some_and(is_visible)) && is_known(id.column)
            })
    }
}

pub(super) fn visible_value(lww: &Lww, visible_at: Timestamp) -> Option<&Bytes> {
    lww.body.bytes().filter(|_| lww.exp.is_none_or(|expires| expires > visible_at))
}

fn value(column: &Column, mut cells: impl Iterator<Item = VisibleCell>) -> Result<Option<Bytes>, Refusal> {
    if !column.ty.is_multi_cell() {
        return Ok(cells.next().map(|cell| cell.value));
    }
    collection(column, cells.map(|cell| (cell.path, cell.value)))
}

/// The value of a column with a cell for each element or field, from their paths and values.
fn collection(column: &Column, cells: impl Iterator<Item = (Bytes, Bytes)>) -> Result<Option<Bytes>, Refusal> {
    let cells: Vec<(Bytes, Bytes)> = cells.collect();
    let value = cells::value(&column.ty, cells.iter().map(|(path, value)| (path, value)));
    Ok(value.map_err(|error| damaged(column, error))?.map(Bytes::from))
}

impl Stamp {
    fn of_times(self, times: Times, now: Timestamp) -> Option<Bytes> {
        Some(match self {
            Stamp::WriteTime | Stamp::LatestWriteTime => Bytes::copy_from_slice(&times.written.micros().to_be_bytes()),
            Stamp::Ttl => {
                let seconds = times.expires?.micros().abs_diff(now.micros()).div_ceil(1_000_000);
                Bytes::copy_from_slice(&i32::try_from(seconds).unwrap_or(i32::MAX).to_be_bytes())
            }
        })
    }

    /// Selects from a column's cells. A whole column with a cell for each element or field gives a list with an entry
    /// for each of them.
    fn of_cells(
        self,
        column: &Column,
        part: &Part,
        mut cells: impl Iterator<Item = VisibleCell>,
        (now, context): (Timestamp, Context),
    ) -> Result<Option<Bytes>, Refusal> {
        let of = |cell: &VisibleCell| self.of_times(cell.times, now);
        let path = match (part, &column.ty) {
            (Part::Whole, ty) if self == Stamp::LatestWriteTime || !ty.is_multi_cell() => {
                return Ok(cells.max_by_key(|cell| cell.times.written).as_ref().and_then(of));
            }
            (Part::Whole, ty) => {
                let cells: Vec<_> = cells.collect();
                let of_field = |at| cells.iter().find(|cell| cell.path == cells::field_path(at)).and_then(of);
                return match ty {
                    _ if cells.is_empty() => Ok(None),
                    Type::User(user) => list(column, (0..user.fields.len()).map(of_field)),
                    _ => list(column, cells.iter().map(of)),
                };
            }
            (Part::Slice(bounds, part), _) => {
                let path = |bound: &Option<Term>| match bound
                    .as_ref()
                    .map(|it| Ok::<_, Refusal>((it, it.evaluate(context)?)))
                    .transpose()?
                {
                    Some((term, Datum::Value(key))) => {
                        Ok(Some(cells::key_path(&term.ty, &key).map_err(|error| damaged(column, error))?))
                    }
                    _ => Ok::<_, Refusal>(None),
                };
                let (from, to) = (path(&bounds[0])?, path(&bounds[1])?);
                let is_within = |cell: &VisibleCell| {
                    from.iter().all(|from| *from <= cell.path) && to.iter().all(|to| cell.path <= *to)
                };
                return self.of_cells(
                    column,
                    part,
                    Vec::from_iter(cells.filter(is_within)).into_iter(),
                    (now, context),
                );
            }
            (Part::Marker, _) => return Ok(None),
            (Part::Field(position), _) => cells::field_path(*position),
            (Part::Element(key), _) => match key.evaluate(context)? {
                Datum::Value(value) => cells::key_path(&key.ty, &value).map_err(|error| damaged(column, error))?,
                Datum::Null | Datum::Unset => return Ok(None),
            },
        };
        Ok(cells.find(|cell| cell.path == path).as_ref().and_then(of))
    }
}

/// A list of numbers, in which a missing one is an empty value. Cassandra sends a null there, at which the Python driver
/// gives up its connection; drivers show an empty number as null.
fn list(column: &Column, numbers: impl Iterator<Item = Option<Bytes>>) -> Result<Option<Bytes>, Refusal> {
    let list = assemble(&Type::List(Type::BLOB.into()), numbers.map(|number| Some(number.unwrap_or_default())));
    Ok(Some(list.map_err(|error| damaged(column, error))?.into()))
}
