//! The contract between a node and the actors that are added to it.
//!
//! An added actor is a crate with one constant, its `Extension`, which `crates/node/src/extensions.rs` lists. The node supervises the
//! actor, delivers its peers' messages and answers `/v1/NAME` by it. A failure of an added actor never ends the node: it
//! restarts, later each time. How to write one: `docs/develop/new-actor.md`.

mod routes;

pub use kula_feed::{Feed, FeedError, FeedOptions, Feeds, Form};
pub use routes::{RouteError, RouteRequest, Routes};

use kula_actor::{ActorThread, ChildSpec, Registry, Subscriber};
use kula_catalog::SchemaHandle;
use kula_clock::{Clock, Entropy};
use kula_gossip::Gossip;
use kula_kv::KeyValues;
use kula_operator::Operator;
use kula_ring::RingHandle;
use kula_storage::StorageHandles;
use kula_transport::Peers;
use kula_types::NodeId;
use slog::Logger;
use std::sync::Arc;

/// Everything that an added actor may ask of its node. Cheap to clone; all handles stay valid across restarts.
#[derive(Clone)]
pub struct Node {
    pub id: NodeId,
    pub name: Arc<str>,
    /// The time of the cluster, and a monotonic clock for deadlines.
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    /// Meters the actor, and shows its own metrics.
    pub registry: Registry,
    /// A log whose lines carry the actor's name.
    pub log: Logger,
    /// Shared by all added actors: none of them may block it.
    pub thread: ActorThread,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    /// The known nodes and their liveness.
    pub gossip: Gossip,
    /// Messages to the same actor on other nodes.
    pub peers: Peers,
    /// This node's own data, without coordination.
    pub storage: StorageHandles,
    /// Keys and values of the whole cluster.
    pub keys: KeyValues,
    /// The operators' view of the node, and their commands.
    pub operator: Operator,
    /// The node's own change feeds, so that the status lists an added actor's feed and a leave waits for it.
    pub feeds: Feeds,
}

impl Node {
    /// The change feeds of the cluster's tables (`docs/develop/changes.md`).
    pub fn changes(&self) -> Feeds {
        self.feeds.clone()
    }
}

/// An actor that can be added to nodes. A constant in the actor's crate.
#[derive(Clone, Copy)]
pub struct Extension {
    /// The actor's path in `kula actors` and in the log, and its route.
    pub name: &'static str,
    /// Makes the actor. Called once, before anything of the node runs: messages to other actors wait until they do.
    pub connect: fn(&Node) -> Connected,
}

/// An added actor, ready to run.
pub struct Connected {
    /// From `kula_actor::child`.
    pub child: ChildSpec,
    /// Answers `/v1/NAME`; `None` for an actor without a route.
    pub route: Option<Subscriber<RouteRequest>>,
}
