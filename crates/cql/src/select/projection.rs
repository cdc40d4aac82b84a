//! Copies the values of an encoded row straight into the page, for a statement that only names columns. Pure.
//!
//! The result equals that of `RowInputs::take_row` and the terms, which need a reference count for each value.

use super::{
    inputs::{RowInputs, damaged, is_no_content_type},
    selectors::Selection,
    sink::check_bytes,
};
use crate::{
    cells,
    definitions::{ColumnLocation, Table},
    protocol::RowsWriter,
    refusal::Refusal,
};
use bytes::Bytes;
use kula_lattice::codec::ShownCells;
use kula_types::ColumnId;
use kula_values::key::ClusteringValues;
use smallvec::SmallVec;

#[derive(Clone, Debug)]
pub(super) struct Projection {
    /// One for each column of the result.
    outputs: Vec<Output>,
    /// The regular columns, each once, with their positions in `Table::columns`; in the order of a row's cells.
    regulars: Vec<(ColumnId, usize)>,
    /// Position in `Table::columns` of a clustering column that is shown.
    clustering: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Output {
    /// Position among the inputs, which hold the partition key.
    Input(usize),
    Clustering(usize),
    /// Position in `Projection::regulars`.
    Regular(usize),
}

/// The parts of one row.
pub(super) struct EncodedRow<'a> {
    pub inputs: &'a [Option<Bytes>],
    pub key: &'a [u8],
    pub cells: ShownCells<'a>,
}

impl Projection {
    /// The projection of a statement whose selectors are all key columns, or regular columns other than counters.
    pub fn of(table: &Table, selection: &Selection, inputs: &RowInputs) -> Option<Projection> {
        if inputs.has_scaled() {
            return None;
        }
        let column_at = inputs.columns_by_position();
        let shown = selection.terms.iter().map(|term| term.input_position().and_then(|at| Some((at, column_at[at]?))));
        let shown: Vec<(usize, usize)> = shown.collect::<Option<_>>()?;
        let regular = |&(_, column): &(usize, usize)| match table.columns[column].location {
            ColumnLocation::Regular(id) if !table.columns[column].ty.is_counter() => Some((id, column)),
            _ => None,
        };
        let mut regulars: Vec<_> = shown.iter().filter_map(regular).collect();
        regulars.sort_unstable();
        regulars.dedup();
        let mut clustering = None;
        let output = |(position, column): (usize, usize)| match table.columns[column].location {
            ColumnLocation::PartitionKey(_) => Some(Output::Input(position)),
            ColumnLocation::Clustering(at) => {
                clustering = Some(column);
                Some(Output::Clustering(at))
            }
            ColumnLocation::Regular(id) => regulars.binary_search(&(id, column)).ok().map(Output::Regular),
            ColumnLocation::Static(_) | ColumnLocation::ContentType => None,
        };
        let outputs = shown.into_iter().map(output).collect::<Option<_>>()?;
        Some(Projection { outputs, regulars, clustering })
    }

    /// `key_values` is scratch memory.
    pub fn write(
        &self,
        table: &Table,
        row: EncodedRow,
        key_values: &mut ClusteringValues,
        page: &mut RowsWriter,
        bytes_max: usize,
    ) -> Result<(), Refusal> {
        if let Some(column) = self.clustering {
            key_values.read(&table.clustering, row.key).map_err(|error| damaged(&table.columns[column], error))?;
        }
        let (mut rest, mut values) = (row.cells, SmallVec::<[Option<&[u8]>; 16]>::new());
        // A cursor at the first element of each collection, with its position in `values`.
        let mut collections = SmallVec::<[(usize, ShownCells); 4]>::new();
        for &(id, column) in &self.regulars {
            rest.skip_to(id);
            if table.columns[column].ty.is_multi_cell() {
                collections.push((values.len(), rest.clone()));
                values.push(None);
            } else {
                values
                    .push(rest.next_of(id).map(|cell| cell.body).filter(|value| !is_no_content_type(table, id, value)));
            }
        }
        for output in &self.outputs {
            match *output {
                Output::Input(position) => page.push(row.inputs[position].as_deref()),
                Output::Clustering(at) => page.push(key_values.get(at)),
                Output::Regular(at) => match collections.binary_search_by_key(&at, |(at, _)| *at) {
                    Ok(found) => {
                        let ((id, column), mut rest) = (self.regulars[at], collections[found].1.clone());
                        let own = std::iter::from_fn(|| rest.next_of(id)).map(|cell| (cell.path, cell.body));
                        let column = &table.columns[column];
                        page.push_with(|out| cells::append_value(&column.ty, own, out))
                            .map_err(|error| damaged(column, error))?;
                    }
                    Err(_) => page.push(values[at]),
                },
            }
            check_bytes(page.bytes(), bytes_max)?;
        }
        Ok(())
    }
}
