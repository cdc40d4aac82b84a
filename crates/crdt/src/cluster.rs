//! The cluster as operations and folds see it: rows to read, deltas to write, and dots to mint.

use crate::{limits, mint::Minter};
use kula_coordinator::{CoordinatorError, Delta, RowSelection, RowsAnswer, WriteAnswer, above_seal};
use kula_lattice::{Cell, CellId, Dots, Partition, Row, Slice, entry::EntryCell};
use kula_schema::Table;
use kula_types::{ClusteringKey, Consistency, PartitionKey, Seal, Timestamp, Token};
use std::sync::Arc;

/// A partition of a table whose cells hold entries.
#[derive(Clone, Debug)]
pub struct Target {
    pub table: Arc<Table>,
    pub key: PartitionKey,
}

/// A key's table and seal, as this node knew them at one moment.
pub(crate) struct Known {
    pub table: Arc<Table>,
    pub seal: Seal,
    /// The value of `Table::prior_seal_at` for the key.
    pub prior_seal: Option<u32>,
}

impl Known {
    pub fn now(cluster: &impl Cluster, target: &Target) -> Known {
        let (table, token) = (cluster.current(&target.table), cluster.token(&target.key));
        Known { seal: table.seal_at(token), prior_seal: table.prior_seal_at(token), table }
    }

    /// The earliest date from `date` on that no truncate or round has passed.
    pub fn date_from(&self, date: Timestamp) -> Timestamp {
        above_seal(date, &self.table, self.seal)
    }
}

/// The place of a cell in its partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CellAt {
    /// The key of the cell's row; None for the static row.
    pub row: Option<ClusteringKey>,
    pub id: CellId,
}

/// Each read and write is one request to a coordinator.
pub trait Cluster {
    fn read(
        &self,
        target: &Target,
        selection: RowSelection,
        level: Consistency,
    ) -> impl Future<Output = Result<RowsAnswer, CoordinatorError>>;

    fn write(
        &self,
        target: &Target,
        delta: Delta,
        level: Consistency,
    ) -> impl Future<Output = Result<WriteAnswer, CoordinatorError>>;

    /// The table with the seal and the truncate that this node knows now.
    fn current(&self, table: &Arc<Table>) -> Arc<Table>;

    fn token(&self, key: &PartitionKey) -> Token;

    /// Whether a fold of the key could reach its quorum now. A wrong answer only delays folds.
    fn reaches_quorum(&self, _target: &Target) -> bool {
        true
    }

    /// The cluster's time.
    fn now(&self) -> Timestamp;

    /// Calls `mint` with this process's minter, which nobody else uses meanwhile.
    fn with_minter<T>(&self, mint: impl FnOnce(&mut Minter) -> T) -> T;
}

impl CellAt {
    pub(crate) fn kind(&self) -> Option<EntryCell> {
        EntryCell::of(&self.id)
    }

    pub(crate) fn dots_in<'p>(&self, partition: &'p Partition) -> Option<&'p Dots> {
        partition.dots(self.row.as_ref(), &self.id)
    }

    /// The read of this cell's row.
    pub(crate) fn selection(&self) -> RowSelection {
        RowSelection {
            slices: self.row.iter().cloned().map(Slice::row).collect(),
            is_reverse: false,
            from: None,
            rows_max: 1,
            bytes_max: limits::PAGE_BYTES_MAX,
            has_statics: self.row.is_none(),
        }
    }

    /// Puts the cell into a delta that does not have it yet. Cheap if cells come in their order.
    pub(crate) fn put(self, dots: Dots, delta: &mut Partition) {
        let row: &mut Row = match self.row {
            Some(row) => delta.rows.get_or_default(row),
            None => delta.statics.get_or_insert_default(),
        };
        row.cells.insert(self.id, Cell { dots: Some(Box::new(dots)), ..Cell::default() });
    }
}

/// The cells of a partition that hold entries.
pub(crate) fn cells(partition: &Partition) -> impl Iterator<Item = (CellAt, &Dots)> {
    let statics = partition.statics.as_deref().map(|row| (None, row));
    let rows = statics.into_iter().chain(partition.rows.iter().map(|(clustering, row)| (Some(clustering), row)));
    rows.flat_map(|(clustering, row)| {
        let cells = row.cells.iter().filter(|(id, _)| EntryCell::of(id).is_some());
        cells.filter_map(move |(id, cell)| {
            Some((CellAt { row: clustering.cloned(), id: id.clone() }, cell.dots.as_deref()?))
        })
    })
}
