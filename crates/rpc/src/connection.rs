//! One connection: reads requests while it has room for them, and writes their answers as they are finished.
//!
//! The socket is written only when no further answer or request is ready, so all answers of one turn leave in one write.
//! Values past `limits::OUTPUT_BYTES` need a part of the node's budget, which bounds the memory of clients that do not read.

use crate::{
    limits,
    login::Caller,
    request::{self, Finished},
};
use bytes::{Bytes, BytesMut};
use futures::stream::{FuturesUnordered, StreamExt};
use kula_http::common::{Applied, Grant, overloaded};
use kula_net::Socket;
use kula_wire::{
    FrameDecoder, FrameError, Kind, Verb, decode,
    limits::{FRAME_HEADER_BYTES, TEXT_BYTES_MAX},
    verbs::client::{Answer, Goodbye, Request, write_frame},
};
use std::{pin::pin, time::Duration};
use tokio::{
    io::{ReadHalf, WriteHalf},
    time::MissedTickBehavior,
};
use tokio_util::codec::FramedRead;

/// The reason why a connection ends.
#[derive(Clone, Copy)]
pub enum End {
    Closed,
    /// The connection made room for another one before its login.
    Crowded,
    /// The client sent something else than the expected verb.
    Garbage,
    Idle,
    /// The handshake was refused, or the login is no longer valid.
    Refused,
    /// The client reads nothing of its answers.
    Stalled,
    Stopping,
}

/// The two directions of a socket.
pub struct Frames {
    pub input: Input,
    pub writer: WriteHalf<Socket>,
}

pub struct Input(FramedRead<ReadHalf<Socket>, FrameDecoder>);

/// A decoded request, with the fields of its frame.
pub struct Received<V> {
    pub id: u64,
    pub deadline_ms: u32,
    pub body_bytes: usize,
    pub message: V,
}

/// The answers that the client has not been sent yet.
#[derive(Default)]
struct Output {
    bytes: BytesMut,
    /// Whether `bytes` or the buffer of TLS hold anything.
    is_pending: bool,
    reservations: Vec<Grant>,
    /// The length that `bytes` has if the socket has taken nothing since the last check.
    bytes_if_stalled: usize,
    stalled_for: Duration,
}

/// Serves requests until the connection ends.
pub async fn serve(caller: &Caller<'_>, mut frames: Frames) -> End {
    let (mut serving, mut serving_bytes, mut output) = (FuturesUnordered::new(), 0, Output::default());
    let mut stopping = pin!(caller.shared.config.http.endpoint.stopping.child_token().cancelled_owned());
    let mut checks = tokio::time::interval(limits::CHECK_EVERY);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut idle_for, mut ending) = (Duration::ZERO, None);
    let mut window = limits::WINDOW_MIN;
    let (memory, mut task_bytes) = (caller.slot.share().memory(), 0);
    let mut open_requests = memory.count_request(0);
    loop {
        open_requests.set(serving.len() * task_bytes + serving_bytes);
        if let Some(end) = ending.filter(|_| serving.is_empty() && !output.is_pending) {
            write_frame::<Goodbye>(Kind::OneWay, 0, 0, Bytes::new(), &mut output.bytes);
            frames.part(&output.bytes).await;
            return end;
        }
        let has_room = serving.len() < window && serving_bytes < limits::IN_FLIGHT_BYTES_MAX && output.has_room();
        let has_room = has_room && (serving.is_empty() || !memory.is_short());
        tokio::select! {
            biased;
            Some(finished) = serving.next() => {
                let finished: Finished = finished;
                window = next_window(window, finished.value_bytes);
                serving_bytes -= finished.request_bytes;
                ending = ending.or(finished.has_lost_login.then_some(End::Refused));
                output.push(caller, finished);
            }
            received = frames.input.next_request(), if has_room && ending.is_none() => match received {
                Ok(received) => {
                    idle_for = Duration::ZERO;
                    serving_bytes += received.body_bytes;
                    let task = request::serve(caller, received);
                    task_bytes = size_of_val(&task);
                    serving.push(task);
                }
                // Requests that still wait for their turn are not begun for a client that has gone.
                Err(End::Closed) => return End::Closed,
                Err(end) => ending = Some(end),
            },
            () = &mut stopping, if ending.is_none() => ending = Some(End::Stopping),
            sent = kula_net::send(&mut frames.writer, &mut output.bytes), if output.is_pending => match sent {
                Ok(()) => output.clear(),
                Err(_) => return End::Closed,
            },
            _ = checks.tick() => {
                if output.check_stalled() {
                    return End::Stalled;
                }
                idle_for += limits::CHECK_EVERY;
                ending = ending.or((idle_for > limits::IDLE_TIME_MAX).then_some(End::Idle));
                ending = ending.or(caller.has_lost_login().then_some(End::Refused));
            }
        }
    }
}

/// The number of requests that may be in flight after an answer. The size of a value is unknown until it is read, so the
/// window grows only while values are small, as in TCP's slow start.
fn next_window(window: usize, value_bytes: usize) -> usize {
    if value_bytes > limits::OUTPUT_BYTES { limits::WINDOW_MIN } else { (window + 1).min(limits::CLIENT_IN_FLIGHT_MAX) }
}

impl Frames {
    pub fn new(socket: Socket) -> Self {
        let (reader, writer) = tokio::io::split(socket);
        let decoder = FrameDecoder::new(FRAME_HEADER_BYTES + limits::CLIENT_BODY_BYTES_MAX);
        Frames { input: Input(FramedRead::with_capacity(reader, decoder, limits::READ_BYTES)), writer }
    }

    /// Sends the last bytes, and closes the connection so that the client can still read them.
    pub async fn part(self, last: &[u8]) {
        kula_tls::part(self.input.0.into_inner().unsplit(self.writer), last).await;
    }
}

impl Input {
    /// The next frame, which must be a request of verb `V`. A cancelled call loses nothing.
    pub async fn next<V: Verb>(&mut self) -> Result<Received<V>, End> {
        match self.0.next().await {
            Some(Ok((frame, _))) if frame.kind == Kind::Request && frame.verb == V::CODE => {
                let message = decode(&frame.body).map_err(|_| End::Garbage)?;
                Ok(Received {
                    id: frame.request,
                    deadline_ms: frame.deadline_ms,
                    body_bytes: frame.body.len(),
                    message,
                })
            }
            None | Some(Err(FrameError::Io(_))) => Err(End::Closed),
            Some(_) => Err(End::Garbage),
        }
    }

    /// Names are bounded here, because problems and the audit repeat them.
    async fn next_request(&mut self) -> Result<Received<Request>, End> {
        let received = self.next::<Request>().await?;
        let Request { keyspace, table, .. } = &received.message;
        if keyspace.len().max(table.len()) <= TEXT_BYTES_MAX { Ok(received) } else { Err(End::Garbage) }
    }
}

impl Output {
    /// No request is read while a reservation is held, so that the output runs empty and returns it.
    fn has_room(&self) -> bool {
        self.bytes.len() < limits::OUTPUT_BYTES && self.reservations.is_empty()
    }

    fn push(&mut self, caller: &Caller<'_>, Finished { id, mut body, has_values, .. }: Finished) {
        let before = self.bytes.len();
        if has_values && before + body.len() > limits::OUTPUT_BYTES {
            match caller.slot.share().answer(body.len()) {
                Ok(reservation) => self.reservations.push(reservation),
                Err(full) => {
                    body = request::body_of(&Answer::Problem(caller.report(&overloaded(&full, Applied::No), "get")))
                }
            }
        }
        write_frame::<Request>(Kind::Response, id, 0, body, &mut self.bytes);
        self.bytes_if_stalled += self.bytes.len() - before;
        self.is_pending = true;
    }

    /// Starts anew after everything was sent. A buffer that has grown under the budget is freed with its reservations.
    fn clear(&mut self) {
        let bytes = if self.reservations.is_empty() { std::mem::take(&mut self.bytes) } else { BytesMut::new() };
        *self = Output { bytes, ..Output::default() };
    }

    /// Whether the socket has taken nothing for `limits::ANSWER_GAP_MAX`. Called once in `limits::CHECK_EVERY`.
    fn check_stalled(&mut self) -> bool {
        let is_stalled = self.is_pending && self.bytes.len() == self.bytes_if_stalled;
        self.stalled_for = if is_stalled { self.stalled_for + limits::CHECK_EVERY } else { Duration::ZERO };
        self.bytes_if_stalled = self.bytes.len();
        self.stalled_for >= limits::ANSWER_GAP_MAX
    }
}

impl End {
    /// The value of a metric's label.
    pub const fn word(self) -> &'static str {
        match self {
            End::Closed => "closed",
            End::Crowded => "crowded",
            End::Garbage => "garbage",
            End::Idle => "idle",
            End::Refused => "refused",
            End::Stalled => "stalled",
            End::Stopping => "stopping",
        }
    }
}
