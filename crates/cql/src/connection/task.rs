//! One connection as a task of its worker: moves bytes between the socket, the machine and the outbox.
//!
//! Nothing is read while the client does not take its answers, so a client that only sends fills its own socket's
//! buffers. Small requests are read through the stack, and the buffers of a silent connection are freed.

use super::{
    disconnect::Disconnect,
    limits,
    machine::{Machine, Reaction},
    outbox::{Outbox, OutboxState, Outgoing},
    service::{RequestHandler, Service, Session},
    share::Share,
};
use crate::protocol::{
    Decoded, EnvelopeDecoder, EnvelopeEncoder, ErrorKind, Message, Response, StatementRequest,
    limits::REQUEST_BYTES_MAX,
};
use futures::future::{BoxFuture, MaybeDone};
use kula_actor::Reply;
use kula_net::{Output, Socket};
use kula_resources::{Full, Grant, Slot};
use kula_tls::ClientCertificate;
use smallvec::SmallVec;
use std::{
    collections::VecDeque,
    mem::{self, MaybeUninit},
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    task::yield_now,
    time::{Instant, Sleep, sleep_until},
};

pub struct ConnectionTask {
    socket: Socket,
    decoder: EnvelopeDecoder,
    encoder: EnvelopeEncoder,
    /// Encoded bytes that the socket has not taken yet.
    output: Output,
    /// Whether `output` and the encoder have grown for large answers.
    has_large_buffers: bool,
    /// Memory of the answers in `output`, and of those in `encoder`.
    sending: SmallVec<[Grant; 2]>,
    encoded: SmallVec<[Grant; 2]>,
    machine: Machine,
    service: Arc<dyn Service>,
    /// Made at STARTUP.
    handler: Option<Box<dyn RequestHandler>>,
    outbox: Arc<Outbox>,
    /// Taken from the outbox, and not encoded yet.
    answers: VecDeque<Outgoing>,
    slot: Slot<Share>,
    /// Requests without an answer.
    serving: usize,
    upload: Upload,
    /// The reason to end the connection once its last messages are sent.
    parting: Option<Disconnect>,
    /// `Share::is_short` at the last look. Other threads change it, which would lose a wake-up within a poll.
    is_short: bool,
    /// Set once the node stops.
    farewell: Option<Farewell>,
    /// Whether the last poll only let the other tasks of the thread run.
    has_yielded: bool,
    times: Times,
    timer: Pin<Box<Sleep>>,
}

/// The requests that have come since the node began to stop. Their errors wait until the client is silent: it would answer each
/// with a new request, and the connection's end would meet one of those.
struct Farewell {
    began: Instant,
    /// The last answer to a request from before the stop, which its client may follow with another.
    last_answer: Instant,
    streams: Vec<i16>,
}

/// Memory for a large request that is being received.
type Upload = MaybeDone<BoxFuture<'static, Grant>>;

/// The starts of the connection's timeouts.
struct Times {
    opened: Instant,
    last_read: Instant,
    /// Start of the message of which a part has arrived.
    message_began: Option<Instant>,
    /// Since when the socket takes no output.
    stalled: Option<Instant>,
    parted: Option<Instant>,
}

/// The parts of a new connection.
pub struct Accepted {
    pub socket: Socket,
    pub client: SocketAddr,
    pub certificate: Option<ClientCertificate>,
    pub is_encrypted: bool,
    /// The byte that was read to tell a plain client from one with TLS.
    pub first: Option<u8>,
    pub slot: Slot<Share>,
    pub outbox: Arc<Outbox>,
    pub service: Arc<dyn Service>,
}

impl ConnectionTask {
    pub fn new(accepted: Accepted) -> Self {
        let Accepted { socket, client, certificate, is_encrypted, first, slot, outbox, service } = accepted;
        let now = Instant::now();
        // A client that has not logged in must not make the node keep or decompress large requests.
        let mut decoder = EnvelopeDecoder::of_requests(limits::SMALL_BYTES);
        first.into_iter().for_each(|byte| decoder.extend(&[byte]));
        ConnectionTask {
            socket,
            decoder,
            encoder: EnvelopeEncoder::default(),
            output: Output::default(),
            has_large_buffers: false,
            sending: SmallVec::new(),
            encoded: SmallVec::new(),
            machine: Machine::new(Session { certificate, is_encrypted, ..Session::new(client) }),
            service,
            handler: None,
            outbox,
            answers: VecDeque::new(),
            upload: MaybeDone::Gone,
            slot,
            serving: 0,
            parting: None,
            is_short: false,
            farewell: None,
            has_yielded: false,
            times: Times { opened: now, last_read: now, message_began: None, stalled: None, parted: None },
            timer: Box::pin(sleep_until(now + limits::STARTUP_TIME_MAX)),
        }
    }

    fn drive(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        // Registered before the outbox is looked into, so that nothing is missed.
        self.outbox.register(cx.waker());
        if self.outbox.is_closed() {
            return Err(Disconnect::Operator);
        }
        if !self.may_read() {
            self.times.forgive_wait();
        }
        self.write(cx)?;
        self.is_short = self.slot.share().is_short();
        self.read(cx)?;
        self.bid_farewell();
        let was_paused = !self.may_read();
        self.write(cx)?;
        if was_paused && self.may_read() {
            // Nothing else would wake this task: the socket was not asked for more.
            cx.waker().wake_by_ref();
        }
        self.check_end(cx)?;
        self.release_buffers();
        self.keep_time(cx)
    }

    /// Whether the client takes its answers, and few enough of them are due.
    fn may_read(&self) -> bool {
        let requests_max = if self.is_short { 1 } else { self.service.requests_max() };
        self.output_bytes() < limits::OUTPUT_BYTES && self.serving < requests_max
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        for _ in 0..limits::READS_PER_POLL {
            if self.parting.is_none() {
                self.take_messages();
            }
            // A connection that does not poll its wait for memory would hold up the line of all clients.
            if !self.may_read() && matches!(self.upload, MaybeDone::Future(_)) {
                self.upload = MaybeDone::Gone;
            }
            if !self.may_read() || !self.has_memory(cx) {
                return Ok(());
            }
            match self.receive(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(error)) => return Err(Disconnect::Broken(error.to_string())),
                Poll::Ready(Ok(0)) => return Err(self.parting.take().unwrap_or(Disconnect::Closed)),
                Poll::Ready(Ok(_)) => self.times.last_read = Instant::now(),
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// One read of the socket, and the number of its bytes.
    fn receive(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        // After an error the remaining input is read and dropped, because the client might not see the error otherwise.
        let is_kept = self.parting.is_none();
        if is_kept && let Some(mut room) = self.decoder.room() {
            return pin!(self.socket.read_buf(&mut room)).poll(cx);
        }
        let mut space = [MaybeUninit::uninit(); limits::READ_BYTES];
        let is_short = self.is_short && self.decoder.awaited_bytes() <= limits::SHORT_READ_BYTES;
        let mut read =
            ReadBuf::uninit(&mut space[..if is_short { limits::SHORT_READ_BYTES } else { limits::READ_BYTES }]);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut read))?;
        if is_kept {
            self.decoder.extend(read.filled());
        }
        Poll::Ready(Ok(read.filled().len()))
    }

    /// Whether there is memory for the request that is being received. Small ones need none.
    fn has_memory(&mut self, cx: &mut Context<'_>) -> bool {
        let bytes = self.decoder.awaited_bytes();
        if bytes <= limits::SMALL_BYTES {
            return true;
        }
        if matches!(self.upload, MaybeDone::Gone) {
            self.upload = MaybeDone::Future(Box::pin(self.slot.share().wait_for_request(bytes)));
        }
        let has_memory = Pin::new(&mut self.upload).poll(cx).is_ready();
        if !has_memory {
            self.times.forgive_wait();
        }
        has_memory
    }

    fn take_messages(&mut self) {
        while self.may_read() && self.parting.is_none() {
            if self.machine.is_ready() {
                self.decoder.raise_bound(REQUEST_BYTES_MAX);
            }
            match self.decoder.next_envelope() {
                Ok(Some(decoded)) => {
                    self.times.message_began = None;
                    let permit = Pin::new(&mut mem::replace(&mut self.upload, MaybeDone::Gone)).take_output();
                    self.hear(decoded, permit);
                }
                Ok(None) => break,
                Err(error) => {
                    let (stream, response) = self.machine.fail(&error);
                    self.respond(stream, &response);
                    self.part(Disconnect::Garbage(error));
                }
            }
        }
        if self.decoder.is_between() {
            self.times.message_began = None;
        } else {
            self.times.message_began.get_or_insert(self.times.last_read);
        }
    }

    fn hear(&mut self, decoded: Decoded, permit: Option<Grant>) {
        let bytes = match &decoded {
            Decoded::Envelope(envelope) => envelope.body.len(),
            Decoded::Unreadable { .. } => 0,
        };
        let (stream, reaction) = self.machine.hear(decoded);
        // At a node with roles a login may still get a slot.
        if let Some(full) = self.slot.admit(false).err().filter(|_| !self.service.has_logins()) {
            return self.refuse(stream, full);
        }
        match reaction {
            // Statements are refused by the handler. Heartbeats would keep the connection's slot for ever.
            Reaction::Respond(_) | Reaction::Register(_) if self.has_lost_login() => {
                let text = "the role of this connection cannot log in any more";
                self.respond(stream, &Response::error(ErrorKind::Unauthorized, text));
                self.part(Disconnect::LoginLost);
            }
            Reaction::Respond(response) => self.respond(stream, &response),
            Reaction::Start(framing) => {
                let handler = self.handler.insert(self.service.open());
                if let Some(refusal) = handler.refuses(self.machine.session()) {
                    self.respond(stream, &refusal);
                    return self.part(Disconnect::Refused);
                }
                let needs_password = handler.needs_password(self.machine.session());
                if let Some(Err(full)) = (!needs_password).then(|| self.slot.log_in()) {
                    return self.refuse(stream, full);
                }
                let answer = if needs_password { self.machine.ask_for_password() } else { Message::Ready };
                self.respond(stream, &answer.into());
                // This answer still travels as everything before it.
                self.encoder.take_pieces(&mut self.output);
                self.encoder.set_framing(framing);
                self.decoder.set_framing(framing);
            }
            Reaction::Register(kinds) => {
                self.outbox.want(kinds);
                self.respond(stream, &Message::Ready.into());
            }
            Reaction::LogIn(token) => {
                let (Some(handler), outbox) = (&mut self.handler, self.outbox.clone()) else {
                    unreachable!("logins follow STARTUP")
                };
                self.serving += 1;
                let reply = Reply::new(move |answer| outbox.answer(stream, answer, None));
                handler.log_in(token.expose().clone(), self.machine.session(), reply);
            }
            Reaction::Serve(_) if let Some(farewell) = &mut self.farewell => {
                farewell.streams.push(stream);
                // More requests than there are streams come from no driver.
                if farewell.streams.len() > limits::STREAMS_MAX {
                    self.part(Disconnect::Stopping);
                }
            }
            Reaction::Serve(request) => self.serve(stream, request, bytes, permit),
            Reaction::Part(response) => {
                self.respond(stream, &response);
                self.part(Disconnect::Refused);
            }
        }
    }

    /// The time at which the requests that came during the stop are refused. None before a stop, and while a slow client takes
    /// its answers, because parting would leave it little time for those.
    fn farewell_due(&self) -> Option<Instant> {
        let farewell = self.farewell.as_ref().filter(|it| self.serving == 0 || !it.streams.is_empty())?;
        if self.output_bytes() > 0 || self.times.stalled.is_some() {
            return None;
        }
        let silent = self.times.last_read.max(farewell.last_answer) + limits::STOP_SILENCE;
        let latest = farewell.began + limits::STOP_REFUSALS_WAIT_MAX;
        Some(if self.serving == 0 { silent.min(latest) } else { latest })
    }

    /// Refuses those requests with the error that drivers retry at another node, and ends the connection if none is open.
    fn bid_farewell(&mut self) {
        if self.parting.is_some() || self.farewell_due().is_none_or(|due| Instant::now() < due) {
            return;
        }
        let code = &kula_operator::codes::SHUTTING_DOWN;
        let error =
            crate::coded::error(ErrorKind::Bootstrapping, "this node is stopping; ask another one", code).into();
        for stream in self.farewell.as_mut().map(|it| mem::take(&mut it.streams)).unwrap_or_default() {
            self.respond(stream, &error);
        }
        if self.serving == 0 {
            self.part(Disconnect::Stopping);
        }
    }

    /// Tells a client for which there is no slot why, and ends its connection.
    fn refuse(&mut self, stream: i16, full: Full) {
        let text = match full {
            Full::Client { max } => format!(
                "your address has {max} connections to this node, and may not have more; close some, or raise listen.connections_per_client"
            ),
            Full::All { max } => format!("this node has {max} connections, and takes no more; connect to another node"),
        };
        let code = &kula_operator::codes::TOO_MANY_CONNECTIONS;
        let response = crate::coded::error(ErrorKind::Overloaded, text, code).into();
        if !self.machine.withholds(&response) {
            self.respond(stream, &response);
        }
        self.part(Disconnect::Crowded);
    }

    fn has_lost_login(&self) -> bool {
        self.handler.as_ref().is_some_and(|handler| handler.has_lost_login())
    }

    fn serve(&mut self, stream: i16, request: StatementRequest, bytes: usize, permit: Option<Grant>) {
        let memory = match self.slot.share().take_for_request(bytes, permit) {
            Ok(memory) => memory,
            Err(full) => {
                let text = format!("requests that are not answered yet take all memory there is for them: {full}");
                let error = crate::coded::error(ErrorKind::Overloaded, text, &kula_operator::codes::OVERLOADED);
                return self.respond(stream, &error.into());
            }
        };
        self.is_short |= self.slot.share().is_short();
        let Some(handler) = &mut self.handler else { unreachable!("statements are served after STARTUP") };
        self.serving += 1;
        let outbox = self.outbox.clone();
        let reply = Reply::new(move |answer| outbox.answer(stream, answer, Some(memory)));
        handler.answer(request, self.machine.session(), reply);
    }

    fn respond(&mut self, stream: i16, response: &Response) {
        response.put(self.machine.session().version, stream, &mut self.encoder);
    }

    fn part(&mut self, why: Disconnect) {
        self.parting = Some(why);
        self.times.parted = Some(Instant::now());
    }

    /// Encodes and writes the waiting messages, until the socket takes no more.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        loop {
            if self.parting.is_none() {
                self.encode_answers()?;
            }
            if self.output.is_empty() {
                self.encoder.take_pieces(&mut self.output);
                self.sending = mem::take(&mut self.encoded);
                self.has_large_buffers |= self.output.len() > limits::SMALL_BYTES;
                if self.output.is_empty() && mem::take(&mut self.has_large_buffers) {
                    // No permit covers the buffers any more.
                    self.encoder.release();
                    self.output = Output::default();
                }
            }
            if self.output.is_empty() {
                return self.flush(cx);
            }
            match self.output.poll_write(&mut self.socket, cx) {
                Poll::Pending => {
                    self.times.stalled.get_or_insert_with(Instant::now);
                    return Ok(());
                }
                Poll::Ready(Ok(0)) => return Err(Disconnect::Closed),
                Poll::Ready(Ok(_)) => self.times.stalled = None,
                Poll::Ready(Err(error)) => return Err(Disconnect::Broken(error.to_string())),
            }
        }
    }

    /// Sends the bytes that the socket itself still holds, as TLS does.
    fn flush(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        match Pin::new(&mut self.socket).poll_flush(cx) {
            Poll::Pending => {
                self.times.stalled.get_or_insert_with(Instant::now);
            }
            Poll::Ready(Ok(())) => self.times.stalled = None,
            Poll::Ready(Err(error)) => return Err(Disconnect::Broken(error.to_string())),
        }
        Ok(())
    }

    fn encode_answers(&mut self) -> Result<(), Disconnect> {
        while self.output_bytes() < limits::OUTPUT_BYTES {
            if self.answers.is_empty() {
                match self.outbox.take(&mut self.answers) {
                    OutboxState::Open => {}
                    OutboxState::MissedEvent => return Err(Disconnect::Deaf),
                    OutboxState::Stopping => {
                        let (began, streams) = (Instant::now(), Vec::new());
                        self.farewell.get_or_insert(Farewell { began, last_answer: self.times.last_read, streams });
                    }
                }
            }
            if self.encoder.is_empty() {
                self.encoder.reserve(self.next_output_bytes());
            }
            let Some(Outgoing { stream, response, permit }) = self.answers.pop_front() else { break };
            // An event names keyspaces, tables and nodes.
            if stream.is_none() && self.has_lost_login() {
                return Err(Disconnect::LoginLost);
            }
            self.serving -= usize::from(stream.is_some());
            if let Some(farewell) = self.farewell.as_mut().filter(|_| stream.is_some()) {
                farewell.last_answer = Instant::now();
            }
            if let Some(Err(full)) = matches!(response.message, Message::AuthSuccess).then(|| self.slot.log_in()) {
                self.refuse(stream.unwrap_or_default(), full);
                break;
            }
            if let (true, Message::Error(error)) = (self.machine.withholds(&response), &response.message) {
                self.part(Disconnect::LoginUnchecked(error.text.clone()));
                break;
            }
            self.machine.answered(&response);
            self.respond(stream.unwrap_or_default(), &response);
            self.encoded.extend(permit);
            // Drivers send no heartbeats on a busy connection, and log in again only on a new one.
            if self.serving == 0 && matches!(response.message, Message::Error(_)) && self.has_lost_login() {
                self.part(Disconnect::LoginLost);
                break;
            }
        }
        Ok(())
    }

    /// Estimated bytes that the encoder will copy before the next write.
    fn next_output_bytes(&self) -> usize {
        let (mut answers, mut bytes, mut shared_bytes) = (self.answers.iter(), 0, 0);
        while self.output_bytes() + bytes < limits::OUTPUT_BYTES
            && let Some(answer) = answers.next()
        {
            bytes += answer.estimated_bytes();
            shared_bytes += Some(answer.rows_bytes()).filter(|bytes| self.encoder.shares(*bytes)).unwrap_or(0);
        }
        bytes - shared_bytes
    }

    /// Encoded bytes that are not sent yet.
    fn output_bytes(&self) -> usize {
        self.output.len() + self.encoder.len()
    }

    /// Ends the connection once everything is said.
    fn check_end(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        if self.output_bytes() > 0 || self.times.stalled.is_some() {
            return Ok(());
        }
        if self.parting.is_some() {
            // The client sees the end after the error, and closes its side. Until then its bytes are read and dropped:
            // closing a socket with unread bytes would take the error back.
            return match Pin::new(&mut self.socket).poll_shutdown(cx) {
                Poll::Ready(Err(error)) => Err(Disconnect::Broken(error.to_string())),
                Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
            };
        }
        Ok(())
    }

    fn release_buffers(&mut self) {
        self.decoder.release();
        if self.serving == 0 && self.output_bytes() == 0 {
            self.encoder.release();
            self.answers = VecDeque::new();
        }
    }

    /// Ends the connection if the client's time is up, and sets the timer otherwise.
    fn keep_time(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        loop {
            let (due, why) = self.due();
            if due <= Instant::now() {
                return Err(why);
            }
            let farewell = self.farewell_due().filter(|_| self.parting.is_none());
            if farewell.is_some_and(|due| due <= Instant::now()) {
                cx.waker().wake_by_ref();
                return Ok(());
            }
            let due = farewell.map_or(due, |farewell| farewell.min(due));
            // Nothing wakes this task when other connections return their memory.
            let due = if self.is_short && self.serving > 0 {
                due.min(Instant::now() + limits::SHORT_LOOK_EVERY)
            } else {
                due
            };
            // A timer that is too early costs one look at the clock; moving it for each message costs more.
            if due < self.timer.deadline() || self.timer.is_elapsed() {
                self.timer.as_mut().reset(due);
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
        }
    }

    /// The connection's next timeout, and the reason to disconnect then.
    fn due(&self) -> (Instant, Disconnect) {
        let Times { opened, last_read, message_began, stalled, parted } = self.times;
        if let (Some(parted), Some(why)) = (parted, &self.parting) {
            return (parted + limits::PARTING_TIME_MAX, why.clone());
        }
        if !self.machine.is_ready() {
            return (opened + limits::STARTUP_TIME_MAX, Disconnect::StartupLate);
        }
        if let Some(stalled) = stalled {
            return (stalled + limits::ANSWER_GAP_MAX, Disconnect::Deaf);
        }
        match message_began {
            Some(began) if self.may_read() => {
                let due = (began + limits::MESSAGE_TIME_MAX).min(last_read + limits::MESSAGE_GAP_MAX);
                (due, Disconnect::MessageLate)
            }
            _ if self.serving > 0 => (Instant::now() + limits::IDLE_TIME_MAX, Disconnect::Idle),
            _ => (last_read + limits::IDLE_TIME_MAX, Disconnect::Idle),
        }
    }
}

impl Times {
    /// Restarts the client's timeouts after a pause in reading that the client did not cause.
    fn forgive_wait(&mut self) {
        let now = Instant::now();
        self.last_read = now;
        self.message_began = self.message_began.map(|_| now);
    }
}

impl Future for ConnectionTask {
    type Output = Disconnect;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Disconnect> {
        let task = self.get_mut();
        // The runtime runs a task that its own thread woke before those that other threads woke. Without the yield, each answer
        // from another thread would get a system call of its own. The yield costs one too, so it needs answers both here and to come.
        let may_gather = task.serving > 1 && !task.has_yielded && (1..task.serving).contains(&task.outbox.depth());
        task.has_yielded = may_gather && pin!(yield_now()).poll(cx).is_pending();
        if task.has_yielded {
            return Poll::Pending;
        }
        match task.drive(cx) {
            Ok(()) => Poll::Pending,
            Err(why) => Poll::Ready(why),
        }
    }
}
