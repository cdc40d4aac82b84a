//! The messages between gossip machines: encoded on their way to a peer, events when they arrive.

use crate::{
    limits,
    machine::{Event, PeerMessage, PeerReply, RequestId},
};
use kula_actor::Reply;
use kula_transport::{EncodedMessage, Inbound, LinkEvent, TransportError};
use kula_types::NodeId;
use kula_wire::{
    Verb,
    verbs::gossip::{Ack, IndirectProbe, Probe, Push, Summary, Syn},
};
use std::collections::BTreeMap;

/// Peers' requests that wait for an answer. Bounded: a `Syn` is answered in the same step, and the machine limits
/// indirect probes.
#[derive(Default)]
pub struct PeerRequests {
    replies: BTreeMap<RequestId, PendingReply>,
    next: u64,
}

enum PendingReply {
    Ack(Reply<Ack>),
    Summary(Reply<bool>),
    IndirectProbe(Reply<bool>),
}

impl PeerRequests {
    /// Decodes a peer's message into an event, and keeps its reply until the machine answers. None if the message is
    /// too long or cannot be read; its reply is dropped then, which tells the sender.
    pub fn receive(&mut self, inbound: Inbound) -> Option<Event> {
        if inbound.body.len() > limits::BODY_BYTES_MAX {
            return None;
        }
        let from = inbound.from;
        match inbound.verb {
            Syn::CODE => {
                let Syn { digests } = inbound.read().ok()?;
                let ask = self.keep(PendingReply::Ack(inbound.reply_of::<Syn>()));
                Some(Event::Syn { from, ask, digests })
            }
            Push::CODE => {
                let Push { deltas } = inbound.read().ok()?;
                Some(Event::Push { from, deltas })
            }
            Summary::CODE => {
                let Summary { hash } = inbound.read().ok()?;
                let ask = self.keep(PendingReply::Summary(inbound.reply_of::<Summary>()));
                Some(Event::Summary { from, ask, hash })
            }
            Probe::CODE => {
                inbound.reply_of::<Probe>().send(());
                Some(Event::Probed { from })
            }
            IndirectProbe::CODE => {
                let IndirectProbe { target } = inbound.read().ok()?;
                let ask = self.keep(PendingReply::IndirectProbe(inbound.reply_of::<IndirectProbe>()));
                Some(Event::IndirectProbe { from, target, ask })
            }
            _ => None,
        }
    }

    pub fn reply(&mut self, ask: RequestId, reply: PeerReply) {
        match (self.replies.remove(&ask), reply) {
            (Some(PendingReply::Ack(pending)), PeerReply::Ack(ack)) => pending.send(ack),
            (Some(PendingReply::IndirectProbe(pending)), PeerReply::IndirectProbe(heard)) => pending.send(heard),
            (Some(PendingReply::Summary(pending)), PeerReply::Summary(is_same)) => pending.send(is_same),
            // The request is not waiting any more.
            (_, PeerReply::Ack(_) | PeerReply::Summary(_) | PeerReply::IndirectProbe(_)) => {}
        }
    }

    fn keep(&mut self, reply: PendingReply) -> RequestId {
        let ask = RequestId(self.next);
        self.next += 1;
        self.replies.insert(ask, reply);
        ask
    }
}

impl PeerMessage {
    pub fn encode(self, to: NodeId) -> EncodedMessage<Event> {
        match self {
            PeerMessage::Syn(syn) => EncodedMessage::request(to, &syn, limits::EXCHANGE_TIMEOUT, move |answer| {
                Some(Event::Acked { to, ack: answer.ok() })
            }),
            PeerMessage::Summary(summary) => {
                EncodedMessage::request(to, &summary, limits::EXCHANGE_TIMEOUT, move |answer| {
                    Some(Event::SummaryAnswered { by: to, is_same: answer.ok()? })
                })
            }
            PeerMessage::Push(push) => EncodedMessage::one_way(to, &push),
            PeerMessage::Probe { id, within } => EncodedMessage::request(to, &Probe, within, move |answer| {
                Some(Event::ProbeEnded { id, alive: is_alive(&answer) })
            }),
            PeerMessage::IndirectProbe { id, target } => {
                let within = limits::INDIRECT_PROBE_TIMEOUT;
                EncodedMessage::request(to, &IndirectProbe { target }, within, move |answer| {
                    Some(Event::IndirectProbeEnded { id, helper: to, heard: answer.unwrap_or(false) })
                })
            }
        }
    }
}

/// Whether the result of a probe is a sign of life. An unreadable answer is one too, because only a live peer sends it.
fn is_alive(answer: &Result<(), TransportError>) -> bool {
    matches!(answer, Ok(()) | Err(TransportError::UnknownVerb { .. } | TransportError::Malformed))
}

impl From<&LinkEvent> for Event {
    fn from(event: &LinkEvent) -> Event {
        match event {
            LinkEvent::Up { peer } => Event::Linked { node: peer.node },
            LinkEvent::Lost { node } => Event::Unlinked { node: *node },
        }
    }
}
