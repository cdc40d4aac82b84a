//! Looks for writes that last-writer-wins destroys: what a client's write finds at its key just before it is joined.

use super::{reading::SliceRead, sstable::BlockTerms};
use kula_lattice::{
    Basis, Cell, CellId, Columns, Finding, Mutation, NamedCells, Partition, SlicePage, limits::OTHER_CELLS_MAX,
};
use kula_types::{PartitionKey, TableId};
use std::sync::LazyLock;

/// The result of the check for lost writes at one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyFinding {
    pub table: TableId,
    pub key: PartitionKey,
    pub finding: Finding,
}

/// The result of a search as far as it is possible without SSTables.
pub enum LossStep {
    Done(Option<KeyFinding>),
    Waits(Box<LossSearch>),
}

/// A search that must read SSTables. It owns what it needs, so the write is joined meanwhile.
pub struct LossSearch {
    pub(super) read: SliceRead,
    pub(super) write: Mutation,
    pub(super) basis: Basis,
}

impl LossSearch {
    /// Separates the read from the judgement of its result.
    pub fn split(self) -> (SliceRead, impl FnOnce(&SlicePage) -> Option<KeyFinding> + Send) {
        let LossSearch { read, write, basis } = self;
        (read, move |page| finding(&page.partition, &write, basis))
    }
}

/// The terms of the search. It needs a row's cells only to tell whether they equal the write's, which more of them cannot.
pub(super) fn terms(write: &Mutation) -> BlockTerms {
    static NO_CELLS: LazyLock<Columns> =
        LazyLock::new(|| NamedCells { whole_bytes_max: usize::MAX, ..NamedCells::new(Vec::new()) }.into());
    let has_few_cells = write.delta.rows.page_bytes() <= OTHER_CELLS_MAX * size_of::<(CellId, Cell)>();
    BlockTerms::of_columns(has_few_cells.then(|| NO_CELLS.clone()))
}

pub(super) fn finding(held: &Partition, write: &Mutation, basis: Basis) -> Option<KeyFinding> {
    let finding = held.finding(&write.delta, basis)?;
    Some(KeyFinding { table: write.table, key: PartitionKey::copy_from(write.key.as_bytes()), finding })
}
