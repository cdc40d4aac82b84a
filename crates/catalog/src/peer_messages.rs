//! The messages between catalogue machines: encoded on their way to a peer, answered and events when they arrive. Also
//! the events that gossip and the ring bring.

use crate::{CatalogError, Event, Machine, PeerMessage, Pull, limits};
use kula_actor::Lost;
use kula_gossip::{FactKey, GossipEvent};
use kula_placement::Ring;
use kula_ring::RingError;
use kula_transport::{EncodedMessage, Inbound, UnknownVerb};
use kula_types::NodeId;
use kula_wire::{
    Verb,
    verbs::catalog::{PullChanges, SchemaStatus},
};
use std::sync::Arc;

/// The reason why a peer's message gets no answer. The dropped reply tells the peer.
#[derive(Debug, thiserror::Error)]
pub enum Unanswered {
    #[error(transparent)]
    UnknownVerb(#[from] UnknownVerb),
    /// The schema in force cannot be sent.
    #[error(transparent)]
    Schema(CatalogError),
}

impl Machine {
    /// Answers a peer's message, and returns the event for the machine, if there is one. A message that cannot be read
    /// is dropped with its reply, which tells the peer that there will be no answer.
    pub fn receive(&mut self, ring_version: u64, inbound: Inbound) -> Result<Option<Event>, Unanswered> {
        let from = inbound.from;
        match inbound.verb {
            SchemaStatus::CODE => {
                let Ok(status) = inbound.read::<SchemaStatus>() else { return Ok(None) };
                inbound.reply_of::<SchemaStatus>().send(SchemaStatus { digest: self.digest().0, ring_version });
                Ok(Some(Event::Status { from, status }))
            }
            PullChanges::CODE => {
                if let Ok(pull) = inbound.read::<PullChanges>() {
                    let answer = self.changes_for(&pull).map_err(Unanswered::Schema)?;
                    inbound.reply_of::<PullChanges>().send(answer);
                }
                Ok(None)
            }
            verb => Err(UnknownVerb(verb).into()),
        }
    }
}

impl PeerMessage {
    pub fn encode(self, to: NodeId) -> EncodedMessage<Event> {
        let within = limits::REQUEST_TIMEOUT;
        match self {
            PeerMessage::Status(status) => EncodedMessage::request(to, &status, within, move |answer| {
                Some(Event::Status { from: to, status: answer.ok()? })
            }),
            PeerMessage::PullChanges(pull) => EncodedMessage::request(to, &pull, within, move |answer| {
                Some(Event::PulledChanges { from: to, answer: answer.ok() })
            }),
        }
    }
}

impl From<Pull> for Event {
    fn from(Pull { from }: Pull) -> Event {
        Event::Differs { from }
    }
}

impl Event {
    /// The ring actor's answer to an `Effect::Commit`.
    pub fn committed(answer: Result<Result<Arc<Ring>, RingError>, Lost>) -> Event {
        Event::Committed { outcome: answer.unwrap_or(Err(RingError::Closed)).map(drop) }
    }

    pub fn of_gossip(event: &GossipEvent) -> Option<Event> {
        match event {
            GossipEvent::FactChanged { key: FactKey::SCHEMA, .. } => Some(Event::Tick),
            // Changes do not wait for a peer that is suspected or down, so some may be answered now.
            GossipEvent::PeerSuspected { .. } | GossipEvent::PeerDown { .. } => Some(Event::Woken),
            GossipEvent::FactChanged { .. } | GossipEvent::Discovered { .. } | GossipEvent::PeerUp { .. } => None,
        }
    }
}
