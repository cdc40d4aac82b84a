//! The task that owns a client's socket: requests get streams, and responses find their callers by them.
//!
//! A stream is free again only when its response has come, so the late answer to a request that timed out never reaches
//! another caller. Reading goes on while a write waits, because a node stops reading until its answers are taken.

use super::{
    error::{ClientError, expect_ready},
    limits::{EVENTS_MAX, QUEUED_MAX, READ_BYTES, STREAMS_MAX, UNSENT_BYTES_MAX},
};
use crate::protocol::{
    Decoded, EnvelopeDecoder, EnvelopeEncoder, ErrorKind, ErrorMessage, Event, Framing, Message, Request, Response,
    Version,
};
use bytes::{Bytes, BytesMut};
use kula_net::Socket;
use kula_tls::Login;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, WriteHalf},
    sync::{Mutex, mpsc, oneshot},
    task::JoinSet,
};

type Caller = oneshot::Sender<Result<Response, ClientError>>;

struct Call {
    request: Request,
    caller: Caller,
}

pub struct Connection {
    calls: mpsc::Sender<Call>,
    events: Mutex<mpsc::Receiver<Event>>,
    /// Ends the task when it is dropped.
    _task: JoinSet<()>,
}

impl Connection {
    /// Sends STARTUP, logs in if the node asks for it, and leaves the socket to a task.
    pub async fn start(
        mut socket: Socket,
        version: Version,
        login: Option<&Login>,
        response_bytes_max: usize,
        driver_name: &str,
    ) -> Result<Self, ClientError> {
        let (events, received_events) = mpsc::channel(EVENTS_MAX);
        let mut streams = Streams::new(version, events, response_bytes_max);
        let options =
            [("CQL_VERSION", "3.4.7"), ("DRIVER_NAME", driver_name), ("DRIVER_VERSION", env!("CARGO_PKG_VERSION"))];
        let request = Request::Startup(options.map(|(key, value)| (key.into(), value.into())).into());
        let mut buffer = vec![0; READ_BYTES];
        let mut response = exchange_alone(&mut socket, &mut buffer, &mut streams, request).await?;
        streams.encoder.set_framing(Framing::agreed(version, None));
        streams.decoder.set_framing(Framing::agreed(version, None));
        if let Message::Authenticate(_) = response.message {
            let text = "the node asks for a login: give --user NAME, or --certs DIR with a client's certificate";
            let login = login.ok_or_else(|| ClientError::Node(ErrorMessage::new(ErrorKind::BadCredentials, text)))?;
            let request = Request::AuthResponse(Some(Bytes::from(login.sasl_plain()).into()));
            response = exchange_alone(&mut socket, &mut buffer, &mut streams, request).await?;
        }
        expect_ready(response)?;

        let (calls, mut queued) = mpsc::channel(QUEUED_MAX);
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = converse(socket, buffer, &mut streams, &mut queued).await {
                queued.close();
                streams.fail(&error);
            }
        });
        Ok(Connection { calls, events: Mutex::new(received_events), _task: task })
    }

    pub fn is_closed(&self) -> bool {
        self.calls.is_closed()
    }

    pub async fn exchange(&self, request: Request) -> Result<Response, ClientError> {
        let (caller, answer) = oneshot::channel();
        self.calls.send(Call { request, caller }).await.map_err(|_| ClientError::Closed)?;
        // The task answers every request that it sent; the others are dropped with its queue.
        answer.await.unwrap_or(Err(ClientError::Closed))
    }

    pub async fn next_event(&self) -> Result<Event, ClientError> {
        self.events.lock().await.recv().await.ok_or(ClientError::Closed)
    }
}

/// Sends one request while no other is in flight, and awaits its response.
async fn exchange_alone(
    socket: &mut Socket,
    buffer: &mut [u8],
    streams: &mut Streams,
    request: Request,
) -> Result<Response, ClientError> {
    let (caller, mut answer) = oneshot::channel();
    streams.send(Call { request, caller });
    socket.write_all(&streams.encoder.take()).await.map_err(ClientError::lost)?;
    socket.flush().await.map_err(ClientError::lost)?;
    loop {
        let count = socket.read(buffer).await.map_err(ClientError::lost)?;
        streams.receive(&buffer[..count])?;
        if let Ok(response) = answer.try_recv() {
            return response;
        }
    }
}

/// Writes some of `unsent`; flushes if nothing is left. False once the socket holds no more bytes. Safe to cancel.
async fn write_some(writer: &mut WriteHalf<Socket>, unsent: &mut BytesMut) -> Result<bool, ClientError> {
    if unsent.is_empty() {
        return writer.flush().await.map(|()| false).map_err(ClientError::lost);
    }
    match writer.write_buf(unsent).await.map_err(ClientError::lost)? {
        0 => Err(ClientError::lost("the socket takes no bytes")),
        _ => Ok(true),
    }
}

/// Writes and reads until the connection breaks or the client is gone.
async fn converse(
    socket: Socket,
    mut buffer: Vec<u8>,
    streams: &mut Streams,
    queued: &mut mpsc::Receiver<Call>,
) -> Result<(), ClientError> {
    let (mut reader, mut writer) = tokio::io::split(socket);
    let (mut unsent, mut is_writing) = (BytesMut::new(), false);
    loop {
        tokio::select! {
            // Reading comes first, so that the end of a connection is noticed before a request is sent into it.
            biased;
            count = reader.read(&mut buffer) => streams.receive(&buffer[..count.map_err(ClientError::lost)?])?,
            more = write_some(&mut writer, &mut unsent), if is_writing => is_writing = more?,
            call = queued.recv(), if unsent.is_empty() && streams.has_room() => {
                let Some(call) = call else { return Ok(()) };
                streams.send(call);
                while streams.has_room() && let Ok(call) = queued.try_recv() {
                    streams.send(call);
                }
                (unsent, is_writing) = (streams.encoder.take(), true);
            }
        }
    }
}

/// The requests in flight, and the bytes in both directions.
struct Streams {
    version: Version,
    encoder: EnvelopeEncoder,
    decoder: EnvelopeDecoder,
    /// The caller of each stream; `None` for a free one.
    callers: Vec<Option<Caller>>,
    /// Indexes of the free entries of `callers`.
    free: Vec<usize>,
    events: mpsc::Sender<Event>,
}

impl Streams {
    fn new(version: Version, events: mpsc::Sender<Event>, response_bytes_max: usize) -> Self {
        let decoder = EnvelopeDecoder::of_responses(response_bytes_max);
        Streams { version, encoder: EnvelopeEncoder::default(), decoder, callers: Vec::new(), free: Vec::new(), events }
    }

    fn has_room(&self) -> bool {
        self.callers.len() - self.free.len() < STREAMS_MAX && self.encoder.len() < UNSENT_BYTES_MAX
    }

    /// Encodes a request, unless its caller has given up already.
    fn send(&mut self, Call { request, caller }: Call) {
        if caller.is_closed() {
            return;
        }
        let index = self.free.pop().unwrap_or_else(|| {
            self.callers.push(None);
            self.callers.len() - 1
        });
        let Ok(stream) = i16::try_from(index) else { unreachable!("`has_room` bounds the streams") };
        self.callers[index] = Some(caller);
        request.put(self.version, stream, &mut self.encoder);
    }

    /// Takes the bytes of one read; no bytes are the end of the connection.
    fn receive(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        if bytes.is_empty() {
            return Err(ClientError::lost("the node closed the connection"));
        }
        self.decoder.extend(bytes);
        while let Some(decoded) = self.decoder.next_envelope().map_err(ClientError::protocol)? {
            match decoded {
                Decoded::Envelope(envelope) => {
                    self.deliver(envelope.stream, Response::read(envelope).map_err(ClientError::protocol))?;
                }
                Decoded::Unreadable { stream, error, .. } => {
                    self.deliver(stream, Err(ClientError::unreadable(&error)))?
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, stream: i16, response: Result<Response, ClientError>) -> Result<(), ClientError> {
        if let Ok(index) = usize::try_from(stream)
            && let Some(caller) = self.callers.get_mut(index).and_then(Option::take)
        {
            self.free.push(index);
            // A caller whose time is over has gone.
            drop(caller.send(response));
            return Ok(());
        }
        match response?.message {
            Message::Event(event) => {
                drop(self.events.try_send(event));
                Ok(())
            }
            // A node says why it ends a connection.
            Message::Error(error) => Err(ClientError::lost(error.text)),
            Message::Ready
            | Message::Authenticate(_)
            | Message::AuthSuccess
            | Message::Supported(_)
            | Message::Result(_) => Err(ClientError::protocol(format!("no request has stream {stream}"))),
        }
    }

    fn fail(&mut self, error: &ClientError) {
        for caller in self.callers.drain(..).flatten() {
            drop(caller.send(Err(error.clone())));
        }
    }
}
