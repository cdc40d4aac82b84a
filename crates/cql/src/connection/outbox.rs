//! Answers and events on their way from any thread to the task of a connection, in the order in which they came.

use super::{
    limits::{EVENTS_WAITING_MAX, OPEN_REQUEST_BYTES},
    share::Share,
};
use crate::protocol::{ErrorKind, Event, EventKinds, Message, QueryResult, Response};
use futures::task::AtomicWaker;
use kula_actor::Lost;
use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

pub struct Outbox {
    queue: Mutex<Queue>,
    task: AtomicWaker,
    share: Arc<Share>,
    /// Whether an operator has closed the connection. It is no `OutboxState`, which a client that reads nothing never sees.
    is_closed: AtomicBool,
}

#[derive(Default)]
struct Queue {
    /// At most `STREAMS_MAX` answers, because no more requests are served, and `EVENTS_WAITING_MAX` events.
    waiting: VecDeque<Outgoing>,
    events_waiting: usize,
    /// The events that the client wants.
    wanted: EventKinds,
    state: OutboxState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutboxState {
    #[default]
    Open,
    /// An event found no room.
    MissedEvent,
    /// The connection ends once everything is answered.
    Stopping,
}

pub struct Outgoing {
    /// Stream of the request; `None` for an event.
    pub stream: Option<i16>,
    pub response: Response,
    /// Held until the response is sent.
    pub permit: Option<kula_resources::Grant>,
}

impl Outgoing {
    /// The encoded size, with an allowance for the header and for the names of the columns.
    pub fn estimated_bytes(&self) -> usize {
        match self.rows_bytes() {
            0 => 48,
            rows => rows + 256,
        }
    }

    pub fn rows_bytes(&self) -> usize {
        bytes(&self.response)
    }
}

impl Outbox {
    pub fn new(share: Arc<Share>) -> Self {
        Outbox { queue: Mutex::default(), task: AtomicWaker::new(), share, is_closed: AtomicBool::new(false) }
    }

    /// The task to wake when something comes.
    pub fn register(&self, task: &Waker) {
        self.task.register(task);
    }

    /// The memory of a small request stays with its answer, unless that is large enough for memory of its own.
    pub fn answer(&self, stream: i16, answer: Result<Response, Lost>, of_request: Option<kula_resources::Grant>) {
        let mut response = answer.unwrap_or_else(|lost| Response::error(ErrorKind::Server, lost.to_string()));
        let permit = self.share.take_for_answer(bytes(&response)).unwrap_or_else(|full| {
            let text = format!(
                "answers that are not read yet take all memory there is for them; ask for smaller pages: {full}"
            );
            response = crate::coded::error(ErrorKind::Overloaded, text, &kula_operator::codes::OVERLOADED).into();
            None
        });
        let permit = permit.or(of_request.filter(|grant| grant.bytes() <= 2 * OPEN_REQUEST_BYTES));
        self.queue().waiting.push_back(Outgoing { stream: Some(stream), response, permit });
        self.task.wake();
    }

    /// Queues an event, if the client wants such events.
    pub fn publish(&self, event: &Event) {
        let mut queue = self.queue();
        if !queue.wanted.contains(event.kind()) {
            return;
        }
        if queue.events_waiting == EVENTS_WAITING_MAX {
            queue.state = OutboxState::MissedEvent;
        } else {
            queue.events_waiting += 1;
            let response = Message::Event(event.clone()).into();
            queue.waiting.push_back(Outgoing { stream: None, response, permit: None });
        }
        drop(queue);
        self.task.wake();
    }

    pub fn want(&self, kinds: EventKinds) {
        let mut queue = self.queue();
        queue.wanted = queue.wanted.union(kinds);
    }

    pub fn stop(&self) {
        self.queue().state = OutboxState::Stopping;
        self.task.wake();
    }

    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.task.wake();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Number of messages that wait.
    pub fn depth(&self) -> usize {
        self.queue().waiting.len()
    }

    /// Exchanges the waiting messages for an empty queue.
    pub fn take(&self, empty: &mut VecDeque<Outgoing>) -> OutboxState {
        assert!(empty.is_empty());
        let mut queue = self.queue();
        mem::swap(&mut queue.waiting, empty);
        queue.events_waiting = 0;
        queue.state
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Bytes of the part of a response that can be large.
fn bytes(response: &Response) -> usize {
    match &response.message {
        Message::Result(QueryResult::Rows(rows)) => rows.bytes(),
        Message::Result(_)
        | Message::Error(_)
        | Message::Ready
        | Message::Authenticate(_)
        | Message::AuthSuccess
        | Message::Supported(_)
        | Message::Event(_) => 0,
    }
}
