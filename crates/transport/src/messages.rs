//! The messages that transport sends to other crates: peers' requests, and changes of links.

use crate::error::Disconnect;
use bytes::Bytes;
use kula_actor::{Lost, Message, Reply};
use kula_types::{Mono, NodeId, limits::DEADLINE_MS_MAX};
use kula_wire::{
    Frame, Kind, MessageError, Verb, decode, encode_answer,
    verbs::link::{Fault, Introduction, Refusal},
};
use std::{collections::BTreeMap, time::Duration};

/// The frames of one socket read that belong to one crate.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct InboundBatch {
    pub frames: Vec<Inbound>,
}

/// A message from a peer.
#[derive(Debug)]
pub struct Inbound {
    pub from: NodeId,
    pub verb: u16,
    pub body: Bytes,
    /// The peer waits no longer than this.
    pub deadline: Mono,
    pub trace: u64,
    /// Takes the encoded answer; ignored for a one-way message. If the reply is dropped, the peer gets
    /// `TransportError::Lost`: the outcome is unknown.
    pub reply: Reply<Bytes>,
}

/// A verb that the crate does not know, because the sender runs a later version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("verb {0:#06x} is not known here")]
pub struct UnknownVerb(pub u16);

impl Inbound {
    /// Converts a frame that arrived at `now`. `respond` takes the answer, if the frame is a request.
    pub fn of_frame(
        from: NodeId,
        frame: Frame,
        now: Mono,
        respond: impl FnOnce(Result<Bytes, Fault>) + Send + 'static,
    ) -> Inbound {
        let Frame { kind, verb, deadline_ms, trace, body, .. } = frame;
        let reply = match kind {
            Kind::Request => Reply::new(move |answer: Result<Bytes, Lost>| respond(answer.map_err(|_| Fault::Lost))),
            Kind::OneWay | Kind::Response | Kind::Fault | Kind::Part => Reply::ignored(),
        };
        let wait_ms = if deadline_ms == 0 { DEADLINE_MS_MAX } else { u64::from(deadline_ms) };
        let deadline = now.after(Duration::from_millis(wait_ms));
        Inbound { from, verb, body, deadline, trace, reply }
    }

    /// Decodes the message as a `V`.
    pub fn read<V: Verb>(&self) -> Result<V, MessageError> {
        if self.verb == V::CODE { decode(&self.body) } else { Err(MessageError::Malformed) }
    }

    /// A reply that takes the answer of a `V` and encodes it.
    pub fn reply_of<V: Verb>(self) -> Reply<V::Answer>
    where
        V::Answer: Send + 'static,
    {
        let reply = self.reply;
        Reply::new(move |answer: Result<V::Answer, Lost>| {
            // An answer that is too large even for parts is dropped, and the peer gets `Lost`.
            if let Some(body) = answer.ok().and_then(|answer| encode_answer(&answer).ok()) {
                reply.send(body);
            }
        })
    }
}

/// A link came up or went down. These events are forced past the bounds of the subscribers' mailboxes, which is safe
/// because they are rare.
#[derive(Clone, Debug, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub enum LinkEvent {
    /// The link to the peer is up.
    Up { peer: Introduction },
    /// The link is down. The peer itself may be healthy.
    Lost { node: NodeId },
}

impl LinkEvent {
    pub fn node(&self) -> NodeId {
        match self {
            LinkEvent::Up { peer } => peer.node,
            LinkEvent::Lost { node } => *node,
        }
    }
}

/// The state of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// The address that the link connects to.
    pub address: String,
    /// The node that is expected there, or was found.
    pub node: Option<NodeId>,
    pub name: String,
    pub link: LinkState,
}

impl PeerState {
    /// Records that the node at the link's address accepted this one.
    pub fn welcomed(&mut self, peer: &Introduction, now: Mono) {
        (self.node, self.name) = (Some(peer.node), peer.name.clone());
        self.link = LinkState::Up { since: now };
    }

    /// The state of the link to a node. If there are several links, one that is up is preferred.
    pub fn link_to<'a>(node: NodeId, states: impl Iterator<Item = &'a PeerState> + Clone) -> Option<&'a LinkState> {
        let mut links = states.filter(|state| state.node == Some(node)).map(|state| &state.link);
        let first = links.clone().next();
        links.find(|link| matches!(link, LinkState::Up { .. })).or(first)
    }
}

/// The nodes found behind a seed that was dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedState {
    pub seed: String,
    /// The node that answers at each of the seed's addresses, this one included. Empty until the seed is resolved.
    pub answers: BTreeMap<String, Option<NodeId>>,
}

/// A node that connected to this one and was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedPeer {
    /// The peer's id; None if its hello could not be read, in which case the texts are empty.
    pub node: Option<NodeId>,
    pub name: String,
    pub address: String,
    /// The host it connected from.
    pub from: String,
    pub why: Refusal,
    /// Number of refusals since the node was added to the list.
    pub times: u64,
    pub last: Mono,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The first attempt to connect is still running.
    Connecting,
    Up {
        since: Mono,
    },
    /// One side refuses the other. The link tries again from time to time.
    Refused(Refusal),
    Down {
        why: String,
    },
}

impl LinkState {
    /// The state after a connection ended for this reason.
    pub fn after(why: &Disconnect) -> LinkState {
        match why {
            Disconnect::Refused(refusal) | Disconnect::Refusing(refusal) => LinkState::Refused(refusal.clone()),
            _ => LinkState::Down { why: why.to_string() },
        }
    }
}
