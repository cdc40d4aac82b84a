//! The receiver of the rows that pass the filters. Rows are written to the page, or sorted first.

use super::plan::Plan;
use crate::{
    limits::{PAGE_BYTES, RESULT_BYTES_MAX},
    markers::Datum,
    protocol::RowsWriter,
    refusal::{Reason, Refusal},
    term::{Context, Term},
};
use bytes::Bytes;
use kula_values::{Type, compare};
use std::cmp::Ordering;

/// A column after `ORDER BY`.
#[derive(Clone, Debug)]
pub(super) struct SortColumn {
    /// Position among the inputs.
    pub position: usize,
    pub ty: Type,
    pub is_descending: bool,
    /// Whether that is against the table's order.
    pub is_reverse: bool,
}

/// The inputs of one row.
type Inputs = Vec<Option<Bytes>>;

pub(super) enum Sink {
    /// Rows are shown in the order in which they are read.
    Direct,
    /// Rows of several partitions are shown in the order of `Order::columns`; equal ones in the order of reading.
    Sorted(Sorted),
}

pub(super) struct Sorted {
    rows: Vec<Inputs>,
    /// Approximate memory of `rows`.
    bytes: usize,
    /// The statement's `LIMIT`.
    pub rows_max: usize,
}

impl Sink {
    pub fn sorted(rows_max: usize) -> Sink {
        Sink::Sorted(Sorted { rows: Vec::new(), bytes: 0, rows_max })
    }

    /// Approximate memory of the rows that wait for the end.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Sink::Sorted(sorted) => sorted.bytes,
            Sink::Direct => 0,
        }
    }

    /// Takes the row whose inputs `context` has.
    pub fn add(
        &mut self,
        plan: &Plan,
        context: Context,
        page: &mut RowsWriter,
        bytes_max: usize,
    ) -> Result<(), Refusal> {
        match self {
            Sink::Direct => write(&plan.selection.terms, context, page, bytes_max),
            Sink::Sorted(sorted) => sorted.add(plan.order.columns(), context.inputs, bytes_max),
        }
    }

    /// Writes the rows that had to wait for the end.
    pub fn finish(self, plan: &Plan, context: Context, page: &mut RowsWriter, bytes_max: usize) -> Result<(), Refusal> {
        let write =
            |inputs: Inputs| write(&plan.selection.terms, Context { inputs: &inputs, ..context }, page, bytes_max);
        match self {
            Sink::Direct => Ok(()),
            Sink::Sorted(mut sorted) => {
                sorted.keep_first(plan.order.columns());
                sorted.rows.into_iter().try_for_each(write)
            }
        }
    }
}

fn write(terms: &[Term], context: Context, page: &mut RowsWriter, bytes_max: usize) -> Result<(), Refusal> {
    for term in terms {
        match term.input_position() {
            Some(position) => page.push(context.inputs[position].as_deref()),
            None => match term.evaluate(context)? {
                Datum::Value(value) => page.push(Some(&value)),
                Datum::Null | Datum::Unset => page.push(None),
            },
        }
        // A statement may name one large value many times.
        check_bytes(page.bytes(), bytes_max)
            .or_else(|refusal| fits_large_row(page, context).then_some(()).ok_or(refusal))?;
    }
    Ok(())
}

/// Whether the page has only passed its bound by one very large row, which no smaller page would avoid.
fn fits_large_row(page: &RowsWriter, context: Context) -> bool {
    let row_bytes: usize = context.inputs.iter().flatten().map(Bytes::len).sum();
    page.bytes() <= (row_bytes + 2 * PAGE_BYTES).min(RESULT_BYTES_MAX)
}

#[inline]
pub(super) fn check_bytes(found: usize, max: usize) -> Result<(), Refusal> {
    if found <= max { Ok(()) } else { Err(too_large(max)) }
}

#[cold]
fn too_large(max: usize) -> Refusal {
    let bound = if max < RESULT_BYTES_MAX { "a quarter of node.memory" } else { "the protocol's bound" };
    let problem = format!(
        "the page would have more than {} MiB, which is {bound}; lower the page size (fetch size) or the LIMIT, \
         or let pages end early with the setting cql.short_pages",
        max >> 20
    );
    Reason::Typed { problem, code: &kula_operator::codes::STATEMENT_TOO_LARGE }.into()
}

impl Sorted {
    /// The last row of the result so far; None while it has room for more.
    pub fn last(&mut self, columns: &[SortColumn]) -> Option<&Inputs> {
        self.keep_first(columns);
        self.rows.get(self.rows_max - 1)
    }

    fn add(&mut self, columns: &[SortColumn], inputs: &[Option<Bytes>], bytes_max: usize) -> Result<(), Refusal> {
        // Copies, because a value may share the memory of a whole answer.
        let row: Inputs = inputs.iter().map(|input| input.as_deref().map(Bytes::copy_from_slice)).collect();
        self.bytes += memory(&row);
        self.rows.push(row);
        if self.rows.len() >= self.rows_max.saturating_mul(2) || self.bytes > bytes_max + bytes_max / 4 {
            self.keep_first(columns);
            check_bytes(self.bytes, bytes_max)?;
        }
        Ok(())
    }

    fn keep_first(&mut self, columns: &[SortColumn]) {
        self.rows.sort_by(|a, b| {
            let mut orders = columns.iter().map(|column| column.compare(a, b));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        self.rows.truncate(self.rows_max);
        self.bytes = self.rows.iter().map(memory).sum();
    }
}

fn memory(row: &Inputs) -> usize {
    size_of_val(&row[..]) + row.iter().flatten().map(Bytes::len).sum::<usize>()
}

impl SortColumn {
    /// Null, which a partition with static cells alone has here, comes first in the table's order.
    fn compare(&self, a: &Inputs, b: &Inputs) -> Ordering {
        let (order, is_turned) = match (&a[self.position], &b[self.position]) {
            (Some(a), Some(b)) => (compare(&self.ty, a, b), self.is_descending),
            (a, b) => (a.is_some().cmp(&b.is_some()), self.is_reverse),
        };
        if is_turned { order.reverse() } else { order }
    }
}
