//! A state machine's message to a peer: the encoded body, and a function that turns the answer into an event for the
//! machine.
//!
//! The crate of the machine builds the message in one place. Its actor sends the message with `Peers::send_message`; a
//! simulation sends the same message over its own network.

use crate::{error::TransportError, link::machine::Outbound};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_types::{Mono, NodeId};
use kula_wire::{Lane, MessageError, Verb, decode, encode};
use std::time::Duration;

/// Takes the body of a peer's answer, or the reason why there is none.
pub type BodyReply = Reply<Result<Bytes, TransportError>>;

/// `E` is the event of the machine.
pub struct EncodedMessage<E> {
    pub to: NodeId,
    lane: Lane,
    verb: u16,
    body: Result<Bytes, TransportError>,
    /// The awaited answer; None for a one-way message.
    awaited: Option<Awaited<E>>,
}

/// The answer to a request.
struct Awaited<E> {
    within: Duration,
    event: Box<dyn FnOnce(Result<Bytes, TransportError>) -> Option<E> + Send>,
}

impl<E: 'static> EncodedMessage<E> {
    /// A request. `event` turns its answer, or the reason why there is none, into an event.
    pub fn request<V: Verb>(
        to: NodeId,
        verb: &V,
        within: Duration,
        event: impl FnOnce(Result<V::Answer, TransportError>) -> Option<E> + Send + 'static,
    ) -> Self {
        let event = move |body: Result<Bytes, TransportError>| event(body.and_then(|body| answer_in::<V>(&body)));
        let awaited = Some(Awaited { within, event: Box::new(event) });
        EncodedMessage { to, lane: V::LANE, verb: V::CODE, body: body_of(verb), awaited }
    }

    pub fn one_way<V: Verb>(to: NodeId, verb: &V) -> Self {
        EncodedMessage { to, lane: V::LANE, verb: V::CODE, body: body_of(verb), awaited: None }
    }

    /// Length of the body.
    pub fn bytes(&self) -> usize {
        self.body.as_ref().map_or(0, Bytes::len)
    }

    /// Converts the message for a link. `deliver` passes the event to the machine when the answer comes. None if the
    /// message could not be encoded; then the event of a request is delivered at once, with the error.
    pub fn outbound(self, now: Mono, deliver: impl FnOnce(E) + Send + 'static) -> Option<Outbound<BodyReply>> {
        let EncodedMessage { to: _, lane, verb, body, awaited } = self;
        let deadline = awaited.as_ref().map(|awaited| now.after(awaited.within));
        let reply = awaited.map(|Awaited { event, .. }| {
            Reply::new(move |answer: Result<Result<Bytes, TransportError>, Lost>| {
                if let Some(event) = event(answer.unwrap_or(Err(TransportError::Lost))) {
                    deliver(event);
                }
            })
        });
        match (body, reply) {
            (Ok(body), reply) => Some(Outbound { lane, verb, body, deadline, trace: 0, reply }),
            (Err(error), Some(reply)) => {
                reply.send(Err(error));
                None
            }
            (Err(_), None) => None,
        }
    }
}

pub(crate) fn body_of<V: Verb>(verb: &V) -> Result<Bytes, TransportError> {
    encode(verb).map_err(|error| match error {
        MessageError::TooLarge { bytes, max } => TransportError::TooLarge { bytes, max },
        // Does not happen when encoding.
        MessageError::Malformed | MessageError::Trailing { .. } => TransportError::Malformed,
    })
}

pub(crate) fn answer_in<V: Verb>(body: &[u8]) -> Result<V::Answer, TransportError> {
    decode(body).map_err(|_| TransportError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::DirectoryAge;
    use kula_wire::verbs::{gossip::IndirectProbe, link::Ping};
    use std::sync::mpsc;

    const TO: NodeId = NodeId(uuid::Uuid::from_u128(1));

    fn asked() -> (Outbound<BodyReply>, mpsc::Receiver<Result<bool, TransportError>>) {
        let (sender, events) = mpsc::channel();
        let message = EncodedMessage::request(TO, &IndirectProbe { target: TO }, Duration::from_millis(5), Some);
        let outbound = message.outbound(Mono::from_millis(2), move |event| sender.send(event).unwrap()).unwrap();
        (outbound, events)
    }

    #[test]
    fn an_answer_becomes_one_event_and_so_does_its_absence() {
        let (outbound, events) = asked();
        assert_eq!(outbound.deadline, Some(Mono::from_millis(7)));
        outbound.reply.unwrap().send(Ok(encode(&true).unwrap()));
        assert_eq!(events.iter().collect::<Vec<_>>(), [Ok(true)]);

        let (outbound, events) = asked();
        outbound.reply.unwrap().send(Ok(Bytes::from_static(b"neither true nor false")));
        assert_eq!(events.iter().collect::<Vec<_>>(), [Err(TransportError::Malformed)]);

        let (outbound, events) = asked();
        drop(outbound);
        assert_eq!(events.iter().collect::<Vec<_>>(), [Err(TransportError::Lost)]);
    }

    #[test]
    fn a_one_way_message_awaits_nothing() {
        let message = EncodedMessage::<()>::one_way(TO, &Ping { directory_age: DirectoryAge::default() });
        let outbound = message.outbound(Mono::default(), drop).unwrap();
        assert!(outbound.deadline.is_none() && outbound.reply.is_none());
    }
}
