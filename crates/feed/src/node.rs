//! The parts of a node that its feeds use, as the node's wiring hands them over.

use kula_actor::Registry;
use kula_catalog::SchemaHandle;
use kula_clock::ClusterClock;
use kula_disk::Disk;
use kula_handoff::Handoff;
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
}
