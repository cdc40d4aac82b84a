//! The output of the machine and of its tasks: instructions to the actor, and facts for the log.

use crate::{CompareError, Totals};
use bytes::Bytes;
use kula_actor::Reply;
use kula_catalog::Submit;
use kula_replica::ReplicaRequest;
use kula_storage::{
    ClosedRequest, RepairRequest,
    engine::{DamagedRange, Incomplete, TokenSet, sstable::SstableMeta},
};
use kula_streaming::sstables::{Control, Copied, Failure, Piece};
use kula_transport::TransportError;
use kula_types::{Horizon, Mono, NodeId, TableId, TableRanges};
use kula_wire::verbs::{round::Cause, seal::Blocked, status::IncompleteRanges};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

#[derive(Debug)]
pub enum Effect {
    /// Send a request to a peer, on the bulk lane.
    Ask {
        to: NodeId,
        verb: u16,
        body: Bytes,
        deadline: Mono,
        reply: Reply<Result<Bytes, TransportError>>,
    },
    /// Send a request to a shard of storage, past the bound of its mailbox: each task has one under way at most.
    Shard {
        shard: u16,
        request: RepairRequest,
    },
    /// A request to a shard about a closed set.
    Closed {
        shard: u16,
        request: ClosedRequest,
    },
    /// As `MoveRequest::List`.
    ListSstables {
        shard: u16,
        reply: Reply<Vec<SstableMeta>>,
    },
    /// A call of `DamagedRange::ceiling`.
    FindCeiling {
        shard: u16,
        range: DamagedRange,
        reply: Reply<Option<Horizon>>,
    },
    /// Run a piece on a mover.
    Copy {
        piece: Piece,
        control: Arc<Control>,
        reply: Reply<Result<Copied, Failure>>,
    },
    /// Send writes to the replica of a shard.
    Apply {
        shard: u16,
        requests: Vec<ReplicaRequest>,
    },
    /// Answer after this time.
    Wake {
        after: Duration,
        reply: Reply<()>,
    },
    /// Write `incomplete.state`.
    Store(Arc<Incomplete>),
    /// Write `round.state`, or remove it. A removal that fails must end the process.
    StoreProgress(Option<Box<crate::progress::Progress>>),
    /// Write `seal.state`, and answer whether it is durable.
    StorePledges {
        pledges: Box<crate::progress::Pledges>,
        reply: Reply<bool>,
    },
    /// Show these ranges to operators.
    Publish(IncompleteRanges),
    /// Tell hand-off that a node has the writes for which no hints were kept.
    CaughtUp {
        target: NodeId,
    },
    /// Answer `true` once the requests that this node's coordinators have now are over.
    DrainRequests {
        reply: Reply<bool>,
    },
    /// Answer with the tables of the restores that this node has begun and that are not finished; None for all tables.
    FindRestores {
        reply: Reply<Option<BTreeSet<TableId>>>,
    },
    /// As `Replicas::settle`.
    SettleReplicas {
        reply: Reply<bool>,
    },
    /// A call of `Votes::settle_within`.
    SettleVotes {
        horizon: Horizon,
        scope: Vec<TableRanges>,
        reply: Reply<Vec<TableRanges>>,
    },
    /// As `Votes::mark_lost`.
    MarkVotesLost {
        reply: Reply<bool>,
    },
    /// A call of `Handoff::find_hinted`.
    FindHinted {
        reply: Reply<Vec<kula_handoff::Hinted>>,
    },
    /// Ask streaming to drop all keys outside of this node's ranges.
    CleanUp,
    /// Send this to the catalogue.
    AdvanceSeals(Box<Submit>),
    Note(Note),
}

/// A fact for the log and the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// A pass has ended or was put off. `failure` says why something is not compared.
    Compared {
        peer: NodeId,
        totals: Totals,
        failure: Option<CompareError>,
    },
    /// Ranges that are not whole were compared with one owner, or large partitions had a turn without a difference.
    Pulled {
        totals: Totals,
    },
    /// These ranges count for reads again.
    Whole {
        table: TableId,
        tokens: TokenSet,
        is_given_up: bool,
    },
    /// These owners lacked sealed values of the table that another owner has, so the seal of their ranges is void.
    Voided {
        table: TableId,
        short: BTreeSet<NodeId>,
    },
    /// This replica was behind in the restore of a table, and now has all rows of a whole owner.
    Restored {
        table: TableId,
    },
    Trees {
        leaves: usize,
    },
    /// Bytes that were read since the last such note, as they are on disk: by rounds, by passes of recent data, and by others.
    Read {
        unsealed_bytes: u64,
        recent_bytes: u64,
        other_bytes: u64,
    },
    /// A round that this node led is complete.
    Sealed {
        horizon: Horizon,
    },
    /// A round that this node leads waits, or was given up.
    SealBlocked(Blocked),
    /// Ranges are held for a cause that `SealBlocked` cannot name.
    Held {
        member: NodeId,
        cause: Cause,
    },
}
