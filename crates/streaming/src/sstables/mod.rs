//! Moves bulk data as SSTables: compressed, written once, and adopted by a manifest edit
//! (`docs/mechanism/moving-sstables.md`).
//!
//! The unit is a *piece*: some token ranges of one table. `schedule` cuts a transfer into pieces by the rules of `sizes`, and `copy` carries one
//! out: `sources` reads the other nodes' bytes, `inputs` decides which SSTables are merged, and `rows` writes what
//! a healing needs beside them. `offers` is the other node's side. All are async functions or pure, and reach the node only through `Host`.

mod actor;
mod copy;
mod inputs;
mod mutant;
mod offers;
mod rows;
pub(crate) mod schedule;
mod sizes;
mod sources;
#[cfg(test)]
mod tests;

pub(crate) use actor::NodeHost;
pub use actor::{CompareCopy, Movers, spawn_movers};
pub use copy::copy;
pub use offers::Offers;
pub use sizes::{PieceRules, bytes_within, divide};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kula_actor::Reply;
use kula_disk::Disk;
use kula_placement::Ring;
use kula_replica::{Adopt, ReplicaRequest, Restoring};
use kula_resources::Buffer;
use kula_schema::Schema;
use kula_storage::{Flush, MoveRequest, engine::Sharding};
use kula_types::{Mono, NodeId, TableId, Timestamp, TokenSet, TokenSpan};
use kula_wire::{Lane, Verb};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The node around a piece or an offer. The actors and the simulator each provide one.
pub trait Host {
    fn me(&self) -> NodeId;
    fn now(&self) -> Mono;
    fn sleep(&self, time: Duration) -> LocalBoxFuture<'static, ()>;
    fn ring(&self) -> Arc<Ring>;
    fn schema(&self) -> Arc<Schema>;
    fn restoring(&self) -> Arc<Restoring>;
    fn disk(&self) -> Arc<dyn Disk>;
    fn sharding(&self) -> Sharding;
    /// Sends an encoded verb to a peer. The reply is dropped if there is no answer in time.
    fn request(&self, to: NodeId, verb: (Lane, u16), body: Bytes, timeout: Duration, reply: Reply<Bytes>);
    fn tell_shard(&self, shard: u16, request: MoveRequest);
    fn flush(&self, shard: u16, flush: Flush);
    /// As `Replicas::settle`.
    fn settle(&self, reply: Reply<bool>);
    fn adopt(&self, adopt: Adopt);
    /// As `Replicas::submit`.
    fn submit(&self, shard: u16, requests: Vec<ReplicaRequest>);
    /// Charges bytes that are about to be asked for. The error is the time until the rates may allow them.
    fn admit(&self, bytes: u64) -> Result<(), Duration>;
    /// Whether the pacer limits the rate, because the cluster has clients.
    fn is_paced(&self) -> bool;
    /// Memory for bytes that were read ahead.
    fn buffer(&self) -> Buffer;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub table: TableId,
    /// A ring under which this node wants the data.
    pub ring_version: u64,
    pub writes: Writes,
    /// Ascending and disjoint.
    pub ranges: Vec<SourcedRange>,
    /// Size from which an SSTable may be copied without a merge.
    pub whole_bytes_min: u64,
}

/// The writes of its sources that a piece must bring. The others reach this node by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    /// In a transfer: those that were planned under a ring before this version.
    OfRingsBefore(u64),
    /// In a healing: those that were acknowledged before this time, by the node's own clock and by the cluster's.
    Before { time: Mono, wall: Timestamp },
}

/// Tokens, and the nodes that are all read for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcedRange {
    pub tokens: TokenSpan,
    /// The list has at least one node, and only the first node is read below the seal.
    pub sources: Vec<NodeId>,
}

/// The link between a running piece and the one that waits for it.
#[derive(Debug, Default)]
pub struct Control {
    is_cancelled: AtomicBool,
    received_bytes: Arc<AtomicU64>,
}

/// The data of a piece that this node has adopted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    pub partitions: u64,
    /// Bytes that were received of SSTables that stayed whole, and of those that were merged.
    pub whole_bytes: u64,
    pub merged_bytes: u64,
}

/// The reason why a piece has ended early. Some shards may have adopted their part, which a repetition does not harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A later attempt may succeed. The text is for operators, and empty if they need not know.
    Later(String),
    /// This source has kept the piece waiting for too long.
    Unanswered(NodeId),
    /// These tokens must be read as rows, which also finds out exactly what is damaged.
    NeedsRows(TokenSet),
    /// This node's disk has failed, so the node must stop.
    Disk(String),
}

impl Piece {
    pub fn is_transfer(&self) -> bool {
        matches!(self.writes, Writes::OfRingsBefore(_))
    }

    pub fn tokens(&self) -> TokenSet {
        self.ranges.iter().map(|range| range.tokens).collect()
    }

    /// The tokens whose sealed data was read from one of several sources, by that source.
    pub fn read_alone(&self) -> BTreeMap<NodeId, TokenSet> {
        let mut spans = BTreeMap::<NodeId, Vec<TokenSpan>>::new();
        for range in self.ranges.iter().filter(|range| range.sources.len() > 1) {
            spans.entry(range.sources[0]).or_default().push(range.tokens);
        }
        spans.into_iter().map(|(source, spans)| (source, spans.into_iter().collect())).collect()
    }

    /// Takes out the ring partitions that have any of these tokens; everything if that leaves the piece as it is.
    pub fn leave_out(&mut self, ring: &Ring, tokens: &TokenSet) {
        let partitions = tokens.spans().iter().flat_map(|span| ring.partition(span.first)..=ring.partition(span.last));
        let spans = partitions.flat_map(|partition| ring.segments(partition)).flat_map(|segment| segment.spans());
        let unfit = TokenSet::from_iter(spans.map(|span| TokenSpan { first: *span.start(), last: *span.end() }));
        let unfit = if unfit.intersection(&self.tokens()).is_empty() { TokenSet::all() } else { unfit };
        let left = |range: &SourcedRange| {
            let spans = TokenSet::from(range.tokens).without(&unfit).spans().to_vec();
            let sources = range.sources.clone();
            spans.into_iter().map(move |tokens| SourcedRange { tokens, sources: sources.clone() })
        };
        self.ranges = self.ranges.iter().flat_map(left).collect();
    }
}

impl Control {
    /// The link to a further piece, whose bytes count together with this one's.
    pub fn sibling(&self) -> Control {
        Control { is_cancelled: AtomicBool::new(false), received_bytes: self.received_bytes.clone() }
    }

    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Relaxed)
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }

    fn check(&self) -> Result<(), Failure> {
        if self.is_cancelled() { Err(Failure::silent()) } else { Ok(()) }
    }
}

impl Failure {
    /// A failure that passes by itself, such as a change of the ring.
    pub fn silent() -> Failure {
        Failure::Later(String::new())
    }
}

/// Sends a verb now, and keeps `token` until it is answered. The future gives the answer; None if there is no readable one.
fn ask<V: Verb>(host: &dyn Host, to: NodeId, verb: &V, token: Arc<()>) -> LocalBoxFuture<'static, Option<V::Answer>> {
    let (reply, answer) = Reply::<Bytes>::pair();
    if let Ok(body) = kula_wire::encode(verb) {
        let reply = reply.inspect(move |_| drop(token));
        host.request(to, (V::LANE, V::CODE), body, crate::limits::FETCH_TIMEOUT, reply);
    }
    Box::pin(async move { kula_wire::decode(&answer.await.ok()?).ok() })
}

/// Asks each shard, and waits for all. None if one has not answered.
async fn ask_shards<T: Send + 'static>(host: &dyn Host, tell: impl Fn(u16, Reply<T>)) -> Option<Vec<T>> {
    let ask = |shard| {
        let (reply, answer) = Reply::pair();
        tell(shard, reply);
        answer
    };
    futures::future::try_join_all((0..host.sharding().shards()).map(ask)).await.ok()
}
