//! The events that the coordinator's machine takes and the effects that it returns.

use crate::{
    error::CoordinatorError,
    limits,
    messages::{
        Change, Counted, IndexSearch, KeyRead, KeyWrite, KeysScan, ReadAnswer, ReadForm, RowsAnswer, RowsScan,
        ScanAnswer, ScanRowsAnswer, SearchAnswer, Timing, WriteAnswer,
    },
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_handoff::{HandoffError, Kept};
use kula_placement::Ring;
use kula_replica::{Fence, ReplicaError, ReplicaOp, Response};
use kula_schema::{Schema, Table};
use kula_types::{Mono, NodeId, PartitionKey, Timestamp, Token};
use std::{sync::Arc, time::Duration};

/// The surroundings of one step. The machine itself reads no clock.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub now: Mono,
    /// The cluster's time, which decides what is visible and what has expired.
    pub wall: Timestamp,
    pub me: NodeId,
    pub ring: &'a Ring,
    pub schema: &'a Schema,
    /// Whether a request can be sent to another node now: its link is up, and it is neither suspected nor down.
    pub reaches: &'a dyn Fn(NodeId) -> bool,
}

impl View<'_> {
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        node == self.me || (self.reaches)(node)
    }
}

/// Identifies the answer to one send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tag {
    pub request: u64,
    /// Index into the plan's owners; for a scan, the number of its request.
    pub owner: usize,
    pub attempt: u16,
}

/// An owner's answer to one send.
#[derive(Debug)]
pub enum ReplicaAnswer {
    Served(Response),
    Refused(ReplicaError),
    /// No answer came, so whether the request was served is unknown.
    Lost,
}

impl ReplicaAnswer {
    /// Bytes of the data of one partition, or 0 if they are too few to be refused. Scans have their own bounds.
    pub(crate) fn counted_bytes(&self) -> usize {
        let bytes = match self {
            ReplicaAnswer::Served(Response::Data(partition)) => partition.heap_bytes(),
            ReplicaAnswer::Served(Response::Page(page)) => page.partition.heap_bytes(),
            ReplicaAnswer::Served(_) | ReplicaAnswer::Refused(_) | ReplicaAnswer::Lost => 0,
        };
        if bytes > kula_replica::limits::UNCOUNTED_ANSWER_BYTES { bytes } else { 0 }
    }
}

impl From<kula_types::Overload> for ReplicaAnswer {
    fn from(overload: kula_types::Overload) -> Self {
        ReplicaAnswer::Refused(ReplicaError::Overloaded(overload))
    }
}

impl From<Result<Result<Response, ReplicaError>, Lost>> for ReplicaAnswer {
    fn from(answer: Result<Result<Response, ReplicaError>, Lost>) -> Self {
        match answer {
            Ok(Ok(outcome)) => ReplicaAnswer::Served(outcome),
            Ok(Err(error)) => ReplicaAnswer::Refused(error),
            Err(Lost) => ReplicaAnswer::Lost,
        }
    }
}

/// Hand-off's answer to one hint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HintAnswer {
    /// The hint is durable on this node.
    Kept,
    /// Hand-off was overloaded; a later attempt may succeed.
    Busy,
    NotKept,
}

impl From<Result<Result<Kept, HandoffError>, Lost>> for HintAnswer {
    fn from(answer: Result<Result<Kept, HandoffError>, Lost>) -> Self {
        match answer {
            Ok(Ok(_)) => HintAnswer::Kept,
            Ok(Err(HandoffError::Overloaded { .. })) => HintAnswer::Busy,
            Ok(Err(_)) | Err(Lost) => HintAnswer::NotKept,
        }
    }
}

#[derive(Debug)]
pub enum Event {
    Write {
        write: Box<KeyWrite>,
        submitted: Mono,
    },
    Read {
        read: Box<KeyRead>,
        submitted: Mono,
    },
    Scan {
        scan: KeysScan,
        submitted: Mono,
    },
    ScanRows {
        scan: RowsScan,
        submitted: Mono,
    },
    SearchRows {
        search: IndexSearch,
        submitted: Mono,
    },
    Replied {
        tag: Tag,
        answer: ReplicaAnswer,
    },
    Hinted {
        request: u64,
        target: NodeId,
        answer: HintAnswer,
    },
    /// This node suspects another one, whose answers may not come.
    Suspected {
        node: NodeId,
    },
    /// Answer by `Effect::BarrierPassed` once all requests that are open now have ended.
    Barrier {
        reply: Reply<()>,
    },
    /// The coordinator is about to stop. Writes that some owner still lacks become hints.
    Draining,
    /// The time of `Machine::wake_at` has come.
    Woken,
}

/// A client's operation, as the metrics count it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    Put,
    Delete,
    Get,
    Scan,
}

#[derive(Debug)]
pub enum Effect {
    BarrierPassed {
        reply: Reply<()>,
    },
    Send {
        to: NodeId,
        token: Token,
        tag: Tag,
        fence: Fence,
        deadline: Mono,
        op: ReplicaOp,
    },
    AnswerWrite {
        operation: Operation,
        timing: Timing,
        reply: Reply<Result<WriteAnswer, CoordinatorError>>,
        answer: Result<WriteAnswer, CoordinatorError>,
    },
    AnswerRead {
        timing: Timing,
        reply: Reply<Result<ReadAnswer, CoordinatorError>>,
        answer: Result<ReadAnswer, CoordinatorError>,
    },
    AnswerRows {
        timing: Timing,
        reply: Reply<Result<Counted<RowsAnswer>, CoordinatorError>>,
        answer: Result<Counted<RowsAnswer>, CoordinatorError>,
    },
    AnswerScan {
        timing: Timing,
        reply: Reply<Result<ScanAnswer, CoordinatorError>>,
        answer: Result<ScanAnswer, CoordinatorError>,
    },
    AnswerScanRows {
        timing: Timing,
        reply: Reply<Result<Counted<ScanRowsAnswer>, CoordinatorError>>,
        answer: Result<Counted<ScanRowsAnswer>, CoordinatorError>,
    },
    AnswerSearch {
        timing: Timing,
        reply: Reply<Result<SearchAnswer, CoordinatorError>>,
        answer: Result<SearchAnswer, CoordinatorError>,
    },
    /// A key has so many siblings that some client must be writing without reading. `say`: a log line is due.
    ManySiblings {
        table: Arc<Table>,
        key: PartitionKey,
        values: u64,
        say: bool,
    },
    /// An owner lacks an accepted write, and hand-off must keep a hint for it.
    StoreHint {
        request: u64,
        target: NodeId,
        token: Token,
        mutation: Bytes,
    },
    /// Hand-off answered.
    Hinted(HintAnswer),
    /// An owner knows a newer ring, which must be fetched from it.
    PullRing {
        from: NodeId,
    },
    /// An owner knows a newer seal, so its schema must be fetched.
    PullSchema {
        from: NodeId,
    },
    /// An owner refused because its ring differs from this node's.
    OtherRing,
    /// A write got a later date, because an owner held something later that was there before the write began.
    Redated,
    /// A write was sent again under its old id, because an earlier try of the same operation is recorded.
    Repeated,
    /// A put past the sibling cap replaced siblings that nobody had merged (`lww_collapse`).
    SiblingsGivenUp {
        siblings: u64,
    },
    /// Another owner was asked as well, because one is slow.
    Hedged,
    /// An answered write ended early to make room. Owners that have not acknowledged it get hints.
    CrowdedOut,
    /// A client's read found an owner that lacks a write of this age: the newest one that it lacks.
    OwnerBehind {
        table: Arc<Table>,
        age: Duration,
    },
    /// A replica acknowledged a read repair.
    Repaired,
    /// An answer came that no request waits for.
    Late,
}

/// The times at which a request was submitted, was started, and must end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub submitted: Mono,
    pub started: Mono,
    pub deadline: Mono,
}

impl Times {
    pub fn new(now: Mono, submitted: Mono, deadline: Mono) -> Self {
        Times { submitted, started: now, deadline: deadline.min(now.after(limits::DEADLINE_MAX)) }
    }

    pub fn timing(&self, now: Mono) -> Timing {
        let queue = self.started.since(self.submitted);
        Timing { queue, replicas: now.since(self.started), total: now.since(self.submitted) }
    }
}

impl Effect {
    pub(crate) fn refuse_read(form: ReadForm, timing: Timing, error: CoordinatorError) -> Effect {
        match form {
            ReadForm::Whole(reply) => Effect::AnswerRead { timing, reply, answer: Err(error) },
            ReadForm::Rows(_, reply) => Effect::AnswerRows { timing, reply, answer: Err(error) },
        }
    }

    pub(crate) fn refuse_write(
        operation: Operation,
        now: Mono,
        times: Times,
        reply: Reply<Result<WriteAnswer, CoordinatorError>>,
        error: CoordinatorError,
    ) -> Effect {
        Effect::AnswerWrite { operation, timing: times.timing(now), reply, answer: Err(error) }
    }
}

impl Operation {
    pub fn of(change: &Change) -> Self {
        if change.is_delete() { Operation::Delete } else { Operation::Put }
    }
}
