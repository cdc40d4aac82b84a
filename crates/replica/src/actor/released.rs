//! The requests of earlier releases, which added actors send. Each converts to a `ReplicaRequest` and decides nothing.

use crate::{
    Fence, Origin, RangePage, ReplicaActor, ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRead, ReplicaRequest,
    Replicas, Response, SearchSpan, Wanted,
};
use actix::Handler;
use bytes::Bytes;
use kula_actor::{Lost, MailboxError, Reply};
use kula_index::Search;
use kula_lattice::{Columns, Digest, Partition, Slice, SlicePage};
use kula_types::{DecoratedKey, Mono, NodeId, PartitionKey, TableId, Timestamp, Token};

/// One request. A reply that is dropped without an answer means *unknown*.
#[derive(Debug)]
pub struct Request {
    /// The peer whose coordinator sent the request; None for this node's own coordinators.
    pub from: Option<NodeId>,
    pub fence: Fence,
    /// Time from which the request is answered `Expired` instead of being served.
    pub deadline: Mono,
    pub op: Op,
    pub reply: OutcomeReply,
}

#[derive(Debug)]
pub enum Op {
    /// Join this mutation. Answered as `Outcome::Applied` once it is durable.
    Apply {
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
        origin: Origin,
    },
    /// Keep this mutation for an owner that is down, and show it to reads of its guests until the owner has it.
    /// Answered as `Outcome::Applied` once it is durable.
    KeepGuest {
        owner: NodeId,
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
    },
    Read {
        /// Whether this node is asked in the place of an owner: only what it keeps for the key's owners is read.
        of_guests: bool,
        table: TableId,
        key: PartitionKey,
        slice: Slice,
        wanted: Wanted,
        /// The coordinator's time for deciding visibility. A replica never uses its own clock for that.
        now: Timestamp,
    },
    /// A page of a table's partitions, in (token, key) order, from all shards of this replica's node.
    ReadRange {
        table: TableId,
        /// The page begins right after this key, which need not exist.
        after: DecoratedKey,
        /// Last token of the range.
        through: Token,
        /// Size of the page, at most `kula_storage::limits::RANGE_PARTITIONS_MAX` and `RANGE_BYTES_MAX`.
        partitions_max: usize,
        bytes_max: usize,
    },
    /// Candidates of an index, from all shards of this replica's node. Answered as `Outcome::Range`.
    Search(Box<(Search, SearchSpan)>),
}

/// Carries a replica's answer to the coordinator.
pub type OutcomeReply = Reply<Result<Outcome, ReplicaError>>;

/// Answer to a request that was served.
#[derive(Debug)]
pub enum Outcome {
    Applied,
    /// An outline or a part, as requested by `Wanted`.
    Data(Partition),
    /// Rows at one end of the slice. The replica may have more.
    Page(SlicePage),
    /// Digest of the normal form.
    Digest {
        digest: Digest,
    },
    Range(RangePage),
}

impl From<Op> for ReplicaOp {
    fn from(op: Op) -> Self {
        match op {
            Op::Apply { mutation, origin } => ReplicaOp::Apply { mutation, origin },
            Op::KeepGuest { owner, mutation } => ReplicaOp::KeepGuest { owner, mutation },
            Op::Read { of_guests, table, key, slice, wanted, now } => {
                ReplicaOp::Read(ReplicaRead { of_guests, ..ReplicaRead::new(table, key, slice, wanted, now) })
            }
            Op::ReadRange { table, after, through, partitions_max, bytes_max } => {
                ReplicaOp::ReadRange { table, after, through, partitions_max, bytes_max, seals: None }
            }
            Op::Search(search) => ReplicaOp::Search(Box::new((search.0.into(), search.1))),
        }
    }
}

impl From<Response> for Outcome {
    fn from(response: Response) -> Self {
        match response {
            Response::Applied => Outcome::Applied,
            Response::Data(partition) => Outcome::Data(partition),
            Response::Page(page) => Outcome::Page(page),
            Response::Digest { digest } => Outcome::Digest { digest },
            Response::Range(page) => Outcome::Range(page),
            Response::Candidates(page) => Outcome::Range(page.into()),
            Response::Aged(_, response) => (*response).into(),
            Response::Sealed(_) | Response::OtherSeals(_) => unreachable!("an `Op` names no seal"),
        }
    }
}

impl From<Request> for ReplicaRequest {
    fn from(Request { from, fence, deadline, op, reply }: Request) -> Self {
        let reply = Reply::new(move |answer: Result<Result<Response, ReplicaError>, Lost>| match answer {
            Ok(response) => reply.send(response.map(Outcome::from)),
            Err(Lost) => drop(reply),
        });
        ReplicaRequest { from, ..ReplicaRequest::new(fence, deadline, op.into(), reply) }
    }
}

/// The requests of `Replicas::send`. They are converted after the mailbox, because a refusal must hand them back.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
struct Requests(Vec<Request>);

impl Handler<Requests> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, Requests(requests): Requests, ctx: &mut Self::Context) {
        self.handle(ReplicaBatch { requests: requests.into_iter().map(ReplicaRequest::from).collect() }, ctx);
    }
}

impl Replicas {
    /// Sends a batch to the replica with this index. If its mailbox refuses, returns the requests and the reason.
    pub fn send(&self, index: usize, requests: Vec<Request>) -> Result<(), (Vec<Request>, MailboxError)> {
        self.handles[index].try_tell(Requests(requests)).map_err(|refused| (refused.message.0, refused.error))
    }

    /// Like `send`, but answers refused requests with `Overloaded` or `Closed`.
    pub fn send_or_refuse(&self, index: usize, requests: Vec<Request>) {
        self.submit(index, requests.into_iter().map(ReplicaRequest::from).collect());
    }

    /// As `send_or_refuse`, for reads whose large rows are narrowed to some columns.
    pub fn read_columns(&self, index: usize, requests: Vec<(Request, Columns)>) {
        let narrowed = |(request, columns): (Request, Columns)| {
            let mut request = ReplicaRequest::from(request);
            if let ReplicaOp::Read(read) = &mut request.op {
                read.columns = Some(columns);
            }
            request
        };
        self.submit(index, requests.into_iter().map(narrowed).collect());
    }
}
