//! The parts of a node that backups and restores use, as the node's wiring hands them over.

use kula_actor::{ActorRef, Registry};
use kula_catalog::{CatalogActor, SchemaHandle};
use kula_clock::ClusterClock;
use kula_disk::Disk;
use kula_gossip::Gossip;
use kula_handoff::Handoff;
use kula_operator::{Catalog, Operator};
use kula_repair::Repair;
use kula_replica::Replicas;
use kula_ring::RingHandle;
use kula_storage::StorageHandles;
use kula_transport::Peers;
use kula_types::NodeId;
use std::sync::Arc;

pub struct Node {
    pub me: NodeId,
    pub clock: Arc<ClusterClock>,
    pub disk: Arc<dyn Disk>,
    pub registry: Registry,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub peers: Peers,
    pub storage: StorageHandles,
    pub replicas: Replicas,
    pub handoff: Handoff,
    pub gossip: Gossip,
    pub repair: Repair,
    pub catalog: ActorRef<CatalogActor>,
    /// The operator lists jobs as tasks, and carries out their commands: flushes, snapshots, changes of ring and schema.
    pub operator: Operator,
    /// The sizes and threads with which a restore writes SSTables.
    pub piece_rules: kula_streaming::sstables::PieceRules,
}

impl Node {
    pub(crate) fn catalog(&self) -> Catalog {
        Catalog { schema: self.schema.load(), ring: self.ring.load() }
    }
}
