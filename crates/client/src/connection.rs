//! One connection in the binary protocol (`docs/format/client-protocol.md`), which many requests share.
//!
//! A task owns the socket, and writes all requests that were made since its last turn at once.

use crate::{
    Applied, ClientError, Credentials,
    answer::problem,
    limits::{CHECK_EVERY, CONNECT_WITH_LOGIN_MAX, OVERDUE_MAX, READ_BYTES, TIMEOUT_MAX},
};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use kula_clock::stopwatch::now;
use kula_net::{Net, OsNet, Socket};
use kula_types::{ClusterId, Map};
use kula_wire::{
    FrameDecoder, Kind, Verb, decode, encode,
    limits::{CLIENT_BODY_BYTES_MAX, CLIENT_IN_FLIGHT_MAX, FRAME_BYTES_MAX},
    verbs::client::{Answer, Goodbye, Hello, Login, PREFACE, Request, write_frame},
};
use std::{
    fmt::Display,
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncWriteExt, ReadHalf, WriteHalf},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
};
use tokio_util::codec::FramedRead;

/// A connection to the peer port of one node, without routing or retries; [`Client`](crate::Client) has those. Clones
/// share the connection, which ends with the last of them.
#[derive(Clone)]
pub struct Connection {
    /// The cluster that the node belongs to.
    pub cluster: ClusterId,
    address: Arc<str>,
    queue: mpsc::Sender<Queued>,
    in_flight: Arc<Semaphore>,
}

struct Queued {
    body: Bytes,
    deadline_ms: u32,
    waiter: Waiter,
}

/// A request without an answer. If this is dropped, the outcome is unknown.
struct Waiter {
    /// Takes `None` if the request was not carried out.
    reply: oneshot::Sender<Option<Answer>>,
    overdue_at: Instant,
    permit: OwnedSemaphorePermit,
}

struct Driver {
    frames: FramedRead<ReadHalf<Socket>, FrameDecoder>,
    writer: WriteHalf<Socket>,
}

impl Connection {
    /// Connects to `address` (`host:port`) and logs in, within `limits::CONNECT_WITH_LOGIN_MAX`.
    ///
    /// # Errors
    /// `Problem` if the node refuses the client; `Unanswered` if it cannot be reached or does not know the protocol.
    pub async fn open(address: &str, credentials: &Credentials) -> Result<Connection, ClientError> {
        let unsent = |why: &dyn Display| unanswered(address, why, Applied::No);
        let opened = tokio::time::timeout(CONNECT_WITH_LOGIN_MAX, Driver::open(address, credentials)).await;
        let (driver, answer) = opened.map_err(|_| unsent(&"no connection in time"))?.map_err(|error| unsent(&error))?;
        let cluster = answer.map_err(|refusal| match problem(&refusal.into()) {
            Some(problem) => ClientError::Problem(Box::new(problem)),
            None => unsent(&"refused without a reason"),
        })?;
        let (queue, queued) = mpsc::channel(CLIENT_IN_FLIGHT_MAX);
        #[allow(clippy::disallowed_methods, reason = "a client has no supervisor; the task ends with the connection")]
        drop(tokio::spawn(driver.run(queued)));
        Ok(Connection {
            cluster,
            address: address.into(),
            queue,
            in_flight: Arc::new(Semaphore::new(CLIENT_IN_FLIGHT_MAX)),
        })
    }

    pub fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Sends a request with `timeout` (1 ms to 60 s) as its deadline. A node that has not answered `limits::OVERDUE_MAX`
    /// later loses the connection.
    ///
    /// # Errors
    /// `Unanswered`. It says `Applied::No` for a request of more than 80 KiB, with 256 others in flight, and if the
    /// connection ended before the node began the request.
    pub async fn ask(&self, request: &Request, timeout: Duration) -> Result<Answer, ClientError> {
        let unsent = |why: &str| unanswered(&self.address, &why, Applied::No);
        let permit = self.in_flight.clone().try_acquire_owned().map_err(|_| unsent("too many requests in flight"))?;
        let body = encode(request).ok().filter(|body| body.len() <= CLIENT_BODY_BYTES_MAX);
        let body = body.ok_or_else(|| unsent("the request is too large for the binary protocol"))?;
        let timeout = timeout.clamp(Duration::from_millis(1), TIMEOUT_MAX);
        let deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let (reply, answer) = oneshot::channel();
        let waiter = Waiter { reply, overdue_at: now() + timeout + OVERDUE_MAX, permit };
        self.queue.try_send(Queued { body, deadline_ms, waiter }).map_err(|_| unsent("the connection has ended"))?;
        let answer = answer.await.map_err(|_| unanswered(&self.address, &"the connection broke", Applied::Unknown))?;
        answer.ok_or_else(|| unsent("the connection has ended"))
    }
}

impl Driver {
    async fn open(address: &str, credentials: &Credentials) -> io::Result<(Driver, <Hello as Verb>::Answer)> {
        let mut socket = OsNet.connect(address).await?;
        socket.write_all(&PREFACE).await?;
        let (reader, mut writer) = tokio::io::split(credentials.secure(address, socket).await?);
        let login = credentials.login.clone();
        let login = login.map(|login| Login { role: login.user, password: Bytes::from(login.password).into() });
        let mut hello = BytesMut::new();
        write_frame::<Hello>(Kind::Request, 1, 0, encode(&Hello { login }).map_err(io::Error::other)?, &mut hello);
        kula_net::send(&mut writer, &mut hello).await?;
        let mut frames = FramedRead::with_capacity(reader, FrameDecoder::new(FRAME_BYTES_MAX), READ_BYTES);
        let (answer, _) = frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)?.map_err(io::Error::other)?;
        Ok((Driver { frames, writer }, decode(&answer.body).map_err(io::Error::other)?))
    }

    async fn run(mut self, mut queue: mpsc::Receiver<Queued>) {
        let mut waiting = Map::default();
        let has_goodbye = self.exchange(&mut queue, &mut waiting).await;
        queue.close();
        let unsent = std::iter::from_fn(|| queue.try_recv().ok()).map(|queued| queued.waiter);
        waiting.into_values().filter(|_| has_goodbye).chain(unsent).for_each(|waiter| waiter.finish(None));
    }

    /// Sends requests and delivers answers until the connection ends. True if it ended with `Goodbye`.
    async fn exchange(&mut self, queue: &mut mpsc::Receiver<Queued>, waiting: &mut Map<u64, Waiter>) -> bool {
        let (mut output, mut has_output, mut id) = (BytesMut::new(), false, 0);
        let mut checks = tokio::time::interval(CHECK_EVERY);
        loop {
            // A server that answers without reading must not make the output grow.
            let has_room = output.len() < CLIENT_IN_FLIGHT_MAX * CLIENT_BODY_BYTES_MAX;
            tokio::select! {
                biased;
                frame = self.frames.next() => {
                    let Some(Ok((frame, _))) = frame else { return false };
                    if frame.kind != Kind::Response {
                        return frame.verb == Goodbye::CODE;
                    }
                    let (Some(waiter), Ok(answer)) = (waiting.remove(&frame.request), decode(&frame.body)) else {
                        return false;
                    };
                    waiter.finish(Some(answer));
                }
                queued = queue.recv() => {
                    let Some(Queued { body, deadline_ms, waiter }) = queued.filter(|_| has_room) else { return false };
                    id += 1;
                    waiting.insert(id, waiter);
                    write_frame::<Request>(Kind::Request, id, deadline_ms, body, &mut output);
                    has_output = true;
                }
                sent = kula_net::send(&mut self.writer, &mut output), if has_output => match sent {
                    Ok(()) => has_output = false,
                    Err(_) => return false,
                },
                at = checks.tick() => if waiting.values().any(|waiter| waiter.overdue_at < at.into_std()) {
                    return false;
                },
            }
        }
    }
}

impl Waiter {
    fn finish(self, answer: Option<Answer>) {
        // The permit goes first, because the caller's next request may need it.
        drop(self.permit);
        // Fails if the caller no longer waits.
        drop(self.reply.send(answer));
    }
}

fn unanswered(address: &str, why: &dyn Display, applied: Applied) -> ClientError {
    ClientError::Unanswered { why: format!("{address}: {why}"), applied }
}
