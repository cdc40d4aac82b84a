//! A handshake without a link, by which `kula doctor` learns whether a peer would accept this node.
//!
//! The peer applies its usual rules. The connection ends after the answer, so neither gossip nor the ring hear of it.

use crate::{Admission, Disconnect, LocalNode, framed_socket::FramedSocket, handshake::hello};
use kula_clock::Clock;
use kula_net::Socket;
use kula_types::Timestamp;
use kula_wire::{
    Frame, Kind, Verb, decode,
    verbs::link::{Hello, Refusal, Welcome},
};
use std::future::poll_fn;

/// The boot id that marks a dry run. A peer answers, logs at a bounded rate, and closes the connection.
pub const BOOT: u64 = u64::from_le_bytes(*b"dry run\0");

pub struct Answer {
    /// The peer's refusal; None if the node would be welcome.
    pub refusal: Option<Refusal>,
    /// The peer's own clock when it answered.
    pub clock: Timestamp,
}

/// Sends the hello of `me`, whose boot id should be `BOOT`, and reads the answer. The caller bounds the time.
pub async fn handshake(
    socket: Socket,
    me: &LocalNode,
    admission: &Admission,
    clock: &dyn Clock,
) -> Result<Answer, Disconnect> {
    let (mut socket, body) = (FramedSocket::new(socket), hello(me, admission));
    let frame =
        Frame { kind: Kind::Request, lane: Hello::LANE, verb: Hello::CODE, request: 1, deadline_ms: 0, trace: 0, body };
    socket.push(&frame, clock.wall());
    poll_fn(|cx| socket.poll_write(cx)).await?;
    loop {
        poll_fn(|cx| socket.poll_read(cx)).await?;
        if let Some((frame, clock)) = socket.next_frame()? {
            let answer = decode::<Result<Welcome, Refusal>>(&frame.body);
            let answer = answer.map_err(|error| Disconnect::Garbage(error.to_string()))?;
            return Ok(Answer { refusal: answer.err(), clock });
        }
    }
}
