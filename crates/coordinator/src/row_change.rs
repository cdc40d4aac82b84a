//! The changes that one write makes to the rows of a partition of a last-writer-wins table.
//!
//! The changes become one mutation, so readers see all of them or none. CQL's operations map to changes as follows:
//!
//! | statement | change |
//! |---|---|
//! | `INSERT` | `Insert`: the row exists from now on, even if all its cells are deleted later |
//! | `UPDATE` | `Update`, or `UpdateStatics` for static columns |
//! | `SET c = null`, `DELETE c` | `CellChange::Delete`; of a collection `CellChange::DeleteElements` |
//! | `SET c = {..}` | `CellChange::ReplaceElements`, and a `Put` for each new element |
//! | `c + {..}`, `c[k] = v`, `c - {..}` | `Put` and `Delete` of elements (`CellId::element`) |
//! | `DELETE`, by the whole key, by a part of it, by the partition key | `DeleteRow`, `DeleteRange`, `DeletePartition` |
//!
//! The later dated of two changes of one cell wins, in whatever order they are listed. At equal dates a delete wins,
//! then a value that expires, then the later expiry, then the greater bytes (Cassandra's `Cells.reconcile`).

use bytes::Bytes;
use kula_lattice::{CellId, Slice};
use kula_types::{ClusteringKey, ColumnId, Timestamp};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowChange {
    /// The client's own date of this change, which stays as given. None for the date of the write.
    pub timestamp: Option<Timestamp>,
    /// Lifetime of the values, the row's existence included. None for that of the write.
    pub ttl: Option<Duration>,
    pub action: RowAction,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowAction {
    /// Makes a row exist, and changes cells of it.
    Insert {
        clustering: ClusteringKey,
        cells: Vec<CellChange>,
    },
    /// Changes cells of a row. The row exists as long as one of its cells has a value.
    Update {
        clustering: ClusteringKey,
        cells: Vec<CellChange>,
    },
    /// Changes static cells, which belong to the partition as a whole.
    UpdateStatics {
        cells: Vec<CellChange>,
    },
    DeleteRow {
        clustering: ClusteringKey,
    },
    /// Deletes the rows between two bounds, the static cells excepted.
    DeleteRange {
        range: Slice,
    },
    /// Deletes all rows and the static cells.
    DeletePartition,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CellChange {
    Put {
        id: CellId,
        value: Bytes,
    },
    Delete {
        id: CellId,
    },
    /// Deletes all elements of a collection.
    DeleteElements {
        column: ColumnId,
    },
    /// Deletes the elements that a collection has, but not those that this write puts into it.
    ReplaceElements {
        column: ColumnId,
    },
}

impl RowChange {
    /// A change with the date and lifetime of the write.
    pub const fn new(action: RowAction) -> Self {
        RowChange { timestamp: None, ttl: None, action }
    }
}

impl RowAction {
    /// The rows that the action changes.
    pub fn slice(&self) -> Slice {
        match self {
            RowAction::Insert { clustering, .. }
            | RowAction::Update { clustering, .. }
            | RowAction::DeleteRow { clustering } => Slice::row(clustering.clone()),
            RowAction::UpdateStatics { .. } => Slice::void(),
            RowAction::DeleteRange { range } => range.clone(),
            RowAction::DeletePartition => Slice::all(),
        }
    }

    pub const fn is_delete(&self) -> bool {
        match self {
            RowAction::Insert { .. } | RowAction::Update { .. } | RowAction::UpdateStatics { .. } => false,
            RowAction::DeleteRow { .. } | RowAction::DeleteRange { .. } | RowAction::DeletePartition => true,
        }
    }
}
