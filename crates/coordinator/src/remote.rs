//! Requests to replicas on other nodes: each becomes a verb on the node's link, and the verb's answer becomes an
//! outcome.
//!
//! A request that certainly did not start is refused with the reason. After any other loss the reply is dropped, which
//! means *unknown*. A turn's requests for a near node reach its link as one message. Writes for another
//! data centre go through one node there (`forward`).

use crate::{
    forward::{Addressed, Awaited, Group, Routes, conclude, route},
    peers::PeerSender,
};
use kula_actor::{Reply, Snapshot};
use kula_clock::Clock;
use kula_gossip::{GossipEvent, Membership, PeerView, State};
use kula_replica::{
    ReplicaRequest,
    forward::{self, Delivery, Position},
    verbs,
};
use kula_transport::{LinkState, Peers};
use kula_types::{Map, NodeId, Token};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The replicas of all other nodes.
#[derive(Clone)]
pub struct RemoteReplicas {
    peers: Peers,
    membership: Snapshot<Membership>,
    clock: Arc<dyn Clock>,
    awaited: Arc<Mutex<Awaited>>,
}

impl RemoteReplicas {
    pub fn new(peers: Peers, membership: Snapshot<Membership>, clock: Arc<dyn Clock>) -> Self {
        let awaited = Arc::new(Mutex::new(Awaited::new(peers.me().boot)));
        RemoteReplicas { peers, membership, clock, awaited }
    }

    fn send_directly(&self, Addressed { owner, token, request }: Addressed) {
        self.send(owner, vec![(token, request)]);
    }

    /// Never held while a request is sent or answered, because an answer may come at once and needs the lock.
    fn awaited(&self) -> MutexGuard<'_, Awaited> {
        self.awaited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forward(&self, Group { forwarder, requests }: Group) {
        let (write, now, count) = (self.awaited().number(), self.clock.mono(), requests.len());
        for (index, addressed) in requests.into_iter().enumerate() {
            let following = u8::try_from(count - 1 - index).unwrap_or(u8::MAX);
            let position = Position { write, is_first: index == 0, following };
            let Some(verb) = forward::verb(&addressed.request, addressed.token, addressed.owner, position, now) else {
                self.send_directly(addressed);
                continue;
            };
            let (name, deadline) = (self.membership.peek().name_of(addressed.owner), addressed.request.deadline);
            let (number, remote) = (self.awaited().insert(forwarder, addressed), self.clone());
            let reply = Reply::new(move |answer| {
                let addressed = remote.awaited().take(number);
                remote.conclude(addressed, forward::delivery(&name, answer));
            });
            self.peers.ask(forwarder, &verb, deadline, reply);
        }
    }

    fn conclude(&self, addressed: Option<Addressed>, delivery: Delivery) {
        if let Some(again) = addressed.and_then(|addressed| conclude(addressed, delivery)) {
            self.send_directly(again);
        }
    }
}

/// Whether a request may reach the node: its link is up, this node does not suspect it, and gossip has not declared it
/// DOWN.
pub fn reaches(membership: &Membership, node: NodeId, link: Option<&LinkState>) -> bool {
    let well = |peer: &PeerView| !peer.suspected_here && peer.state != State::Down;
    membership.nodes.get(&node).is_none_or(well) && matches!(link, Some(LinkState::Up { .. }))
}

/// The node whose answers may not come, if that is what the event says.
pub fn suspect_of(event: &GossipEvent) -> Option<NodeId> {
    match event {
        GossipEvent::PeerSuspected { node } | GossipEvent::PeerDown { node } => Some(*node),
        GossipEvent::Discovered { .. } | GossipEvent::PeerUp { .. } | GossipEvent::FactChanged { .. } => None,
    }
}

impl PeerSender for RemoteReplicas {
    fn reaches(&self, node: NodeId) -> bool {
        self.peers.with_link_state(node, |link| reaches(&self.membership.peek(), node, link))
    }

    fn send(&self, node: NodeId, requests: Vec<(Token, ReplicaRequest)>) {
        // The other node's name, for paths in its refusals.
        let name: Arc<str> = self.membership.peek().name_of(node).into();
        let now = self.clock.mono();
        let Some(&(first, _)) = requests.first() else { return };
        let encoded = |(token, request)| verbs::outbound(request, token, Arc::clone(&name), now);
        self.peers.send_together(node, first, requests.into_iter().filter_map(encoded));
    }

    fn send_all(&self, requests: &mut Map<NodeId, Vec<(Token, ReplicaRequest)>>) {
        if requests.is_empty() {
            return;
        }
        let membership = self.membership.peek();
        let dc_of = |node: NodeId| membership.get(node).map(|view| view.about.dc.as_str());
        let mut far = Vec::new();
        for (owner, requests) in requests.drain() {
            match dc_of(owner).filter(|dc| dc_of(membership.me).is_some_and(|own| own != *dc)) {
                Some(dc) => {
                    far.extend(requests.into_iter().map(|(token, request)| (dc, Addressed { owner, token, request })));
                }
                None => self.send(owner, requests),
            }
        }
        if far.is_empty() {
            return;
        }
        let Routes { direct, forwarded } = route(far);
        direct.into_iter().for_each(|addressed| self.send_directly(addressed));
        forwarded.into_iter().for_each(|group| self.forward(group));
    }

    fn suspected(&self, node: NodeId) {
        let requests = self.awaited().take_through(node);
        requests.into_iter().for_each(|addressed| self.conclude(Some(addressed), Delivery::Unknown));
    }
}
