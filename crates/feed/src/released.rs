//! The released constructor of `Feeds`, with which an added actor gets feeds from its operator.

use crate::{Feeds, Node};
use kula_coordinator::Coordinators;
use kula_operator::Operator;

impl Feeds {
    pub fn new(operator: Operator, coordinators: Coordinators) -> Feeds {
        let parts = operator.parts();
        let node = Node {
            me: parts.me,
            clock: parts.clock.clone(),
            disk: parts.disk.clone(),
            registry: parts.registry.clone(),
            ring: parts.ring.clone(),
            schema: parts.schema.clone(),
            peers: parts.peers.clone(),
            storage: parts.storage.clone(),
            replicas: parts.replicas.clone(),
            handoff: parts.handoff.clone(),
        };
        Feeds::of_node(node, coordinators)
    }
}
