//! The request that a proposer takes, and its answer.

use crate::limits;
use kula_actor::Reply;
use kula_coordinator::{Change, CoordinatorError, ReadAnswer, ReplicaReport, Timing};
use kula_lattice::{Columns, Partition, Slice};
use kula_schema::Table;
use kula_types::{Consistency, Mono, PartitionKey, Timestamp};
use std::{sync::Arc, time::Duration};

/// The replicas of which a majority decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serial {
    Global,
    /// The replicas in the data centre of the node that is asked.
    Local,
}

/// Reads rows of one partition and perhaps changes it, as one linearizable step.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct Decide {
    /// A bucket, or a last-writer-wins table without counters.
    pub table: Arc<Table>,
    pub key: PartitionKey,
    pub serial: Serial,
    /// All that the request reads or changes: 1 to `limits::RANGES_MAX`. The static row comes with any.
    pub rows: Vec<Rows>,
    /// `None` for a read.
    pub condition: Option<Condition>,
    pub deadline: Mono,
    pub reply: Reply<Result<Decided, CoordinatorError>>,
}

/// A request with the cells that it needs of large rows.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct Asked {
    pub request: Decide,
    /// The cells that `State` must have, beside telling which rows exist; None for whole rows.
    pub columns: Option<Columns>,
    /// Whether `State` must also tell whether the static row exists.
    pub has_statics: bool,
}

impl From<Decide> for Asked {
    fn from(request: Decide) -> Asked {
        Asked { request, columns: None, has_statics: true }
    }
}

/// The rows at one end of a slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    pub slice: Slice,
    /// Deleted rows count too.
    pub rows_max: usize,
    /// Memory of the rows. The first one is read at any size.
    pub bytes_max: usize,
    pub is_reverse: bool,
}

type Evaluate = Box<dyn Fn(&State) -> Option<Update> + Send>;

pub struct Condition {
    /// Returns the update if the condition holds. Each round calls it anew.
    pub evaluate: Evaluate,
    /// Approximate size of the update and of the values that `evaluate` holds.
    pub bytes: usize,
    /// The level that the update reaches before it is reported, besides the serial quorum.
    pub commit: Consistency,
}

pub struct Update {
    /// A change without timestamps of its own.
    pub change: Change,
    pub ttl: Option<Duration>,
}

/// The partition just before a request.
#[derive(Clone, Debug)]
pub struct State {
    /// Rows outside of `covers` may be incomplete.
    pub partition: Arc<Partition>,
    /// For each of the request's `rows`, the part of its slice that was read.
    pub covers: Vec<Slice>,
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    /// The timestamp that an update gets.
    pub timestamp: Timestamp,
}

#[derive(Debug)]
pub struct Decided {
    pub before: State,
    /// The delta of the update; `None` after a read or an unmet condition.
    pub applied: Option<Partition>,
    pub report: Report,
}

/// The work that a decision took.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub phases: Vec<Phase>,
    /// The voters' answers in the last phase.
    pub replicas: Vec<ReplicaReport>,
    pub acked: u32,
    pub rf: u32,
    pub timing: Timing,
}

/// One round trip.
#[derive(Clone, Copy, Debug)]
pub struct Phase {
    pub name: &'static str,
    pub took: Duration,
}

impl From<Decided> for ReadAnswer {
    /// The state before the request, as an ordinary read would give it.
    fn from(Decided { before, report, .. }: Decided) -> ReadAnswer {
        let Report { replicas, acked, rf, timing, .. } = report;
        let (partition, visible_at) = (Arc::unwrap_or_clone(before.partition), before.visible_at);
        ReadAnswer { partition, visible_at, acked, guests: 0, rf, replicas, timing }
    }
}

impl Serial {
    /// The ordinary level with the same quorum.
    pub const fn quorum(self) -> Consistency {
        match self {
            Serial::Global => Consistency::Quorum,
            Serial::Local => Consistency::LocalQuorum,
        }
    }
}

impl Rows {
    /// The first row of a slice, or its only one.
    pub const fn first(slice: Slice) -> Rows {
        Rows { slice, rows_max: 1, bytes_max: usize::MAX, is_reverse: false }
    }

    /// The rows whose timestamps a delete of the slice exceeds.
    pub fn deleted(slice: Slice) -> Rows {
        if slice.is_row() {
            return Rows::first(slice);
        }
        Rows { slice, rows_max: limits::ROWS_MAX, bytes_max: limits::DELETED_BYTES_MAX, is_reverse: false }
    }
}
