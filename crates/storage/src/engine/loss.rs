//! Looks for writes that last-writer-wins destroys: what a client's write finds at its key just before it is joined.

use super::reading::SliceRead;
use kula_lattice::{Basis, Finding, Mutation, Partition, SlicePage};
use kula_types::{PartitionKey, TableId};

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

pub(super) fn finding(held: &Partition, write: &Mutation, basis: Basis) -> Option<KeyFinding> {
    let finding = held.finding(&write.delta, basis)?;
    Some(KeyFinding { table: write.table, key: PartitionKey::copy_from(write.key.as_bytes()), finding })
}
