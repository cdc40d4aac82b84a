//! The terms on which several reads make one page of a partition, which shows each write whole or not at all
//! (`docs/mechanism/read.md`).

use kula_types::{NodeId, Seal, Timestamp};
use std::sync::Arc;

/// The needs of a reader whose page may take several answers. By default each answer is a page.
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    /// Rows that the reader may take before its page ends. An answer with fewer that is cut within a partition has a snapshot.
    pub rows_wanted: usize,
    /// The snapshot of the answer before, from which this one goes on.
    pub snapshot: Option<Arc<Snapshot>>,
    /// Whether the reader may come back to any row of the partition, so that every answer needs a snapshot.
    pub reads_again: bool,
    /// Whether the reader has begun again before, so that a slow replica of the snapshot is awaited until the deadline.
    pub is_patient: bool,
    /// Whether the answer needs `Counted::last_write`.
    pub wants_last_write: bool,
}

/// The state of one partition that some replicas keep for a reader.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The replicas, each with the number of its snapshot. No other can serve, because it may have other writes.
    pub replicas: Vec<(NodeId, u64)>,
    /// The key's seal from before any of them was asked.
    pub seal: Seal,
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
}
