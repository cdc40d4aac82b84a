//! `ActorRef`: the handle through which messages are sent to an actor. Its bound holds over all clones, its mailbox is
//! metered, and it stays valid across restarts.
//!
//! actix's own bound is off, because it holds for each clone of an address separately, and `do_send` ignores it. An
//! `ActorRef` counts a message in before it is sent, and the actor counts it out before the handler runs. So the depth
//! stays right after a panic and after a mailbox was closed. A full mailbox refuses the message, and the error names
//! the actor.

use crate::{
    context::KulaContext,
    stats::{self, Stats},
};
use actix::{
    dev::channel::AddressSender,
    prelude::{Actor, Handler, Message, SendError},
};
use kula_types::Overload;
use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::sync::oneshot;

/// The reason why a message was not delivered or not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MailboxError {
    /// The mailbox is full: nothing was sent. Try later, or elsewhere.
    #[error(transparent)]
    Overloaded(Overload),
    /// From `tell`: the actor has ended, and nothing was sent. From an awaited `ask`: the actor stopped or panicked
    /// before it answered, and whether it did the work is unknown.
    #[error("{path} is closed")]
    Closed { path: Arc<str> },
}

impl MailboxError {
    /// Path of the actor.
    pub fn path(&self) -> &Arc<str> {
        match self {
            MailboxError::Overloaded(Overload { what: path, .. }) | MailboxError::Closed { path } => path,
        }
    }
}

/// A refused message, with the reason.
#[derive(Debug)]
pub struct Refused<M> {
    pub message: M,
    pub error: MailboxError,
}

/// A handle to an actor. Cheap to clone, usable from any thread, valid across restarts.
pub struct ActorRef<A: Actor> {
    shared: Arc<Shared<A>>,
}

struct Shared<A: Actor> {
    sender: AddressSender<A>,
    stats: Arc<Stats>,
}

impl<A: Actor<Context = KulaContext<A>>> ActorRef<A> {
    pub(crate) fn new(sender: AddressSender<A>, stats: Arc<Stats>) -> Self {
        ActorRef { shared: Arc::new(Shared { sender, stats }) }
    }

    /// Sends a message, unless the mailbox is full. The message is dropped if it is refused; `try_tell` hands it back.
    #[inline]
    pub fn tell<M>(&self, message: M) -> Result<(), MailboxError>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        self.try_tell(message).map_err(|refused| refused.error)
    }

    /// As `tell`, but returns a refused message, which may carry a `Reply`.
    #[inline]
    pub fn try_tell<M>(&self, message: M) -> Result<(), Refused<M>>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        match self.shared.stats.admit() {
            Ok(()) => self.post(message),
            Err(depth) => Err(Refused { message, error: self.overloaded(depth) }),
        }
    }

    /// Sends a message past the bound. For control messages and answers, which must not wait behind the requests that
    /// they end. Fails only if the actor has ended.
    pub fn tell_forced<M>(&self, message: M) -> Result<(), MailboxError>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        self.try_tell_forced(message).map_err(|refused| refused.error)
    }

    /// As `tell_forced`, but returns a refused message, which may carry a `Reply`.
    pub fn try_tell_forced<M>(&self, message: M) -> Result<(), Refused<M>>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        self.shared.stats.admit_forced();
        self.post(message)
    }

    /// Sends a message at once, unless the mailbox is full, and returns a future of its answer. If the future is
    /// dropped before the message is handled, the message is skipped.
    #[inline]
    pub fn ask<M>(&self, message: M) -> Ask<M::Result>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        match self.shared.stats.admit() {
            Ok(()) => self.request(message),
            Err(depth) => Ask { answer: Err(Some(self.overloaded(depth))), stats: Arc::clone(&self.shared.stats) },
        }
    }

    /// As `ask`, past the bound.
    pub fn ask_forced<M>(&self, message: M) -> Ask<M::Result>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        self.shared.stats.admit_forced();
        self.request(message)
    }

    /// False once the actor has ended. While it waits for a restart, messages queue.
    pub fn connected(&self) -> bool {
        self.shared.sender.connected()
    }

    /// Path of the actor in the supervisor tree.
    pub fn path(&self) -> &Arc<str> {
        self.shared.stats.path()
    }

    /// The meter of this mailbox.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.shared.stats
    }

    #[inline]
    fn post<M>(&self, message: M) -> Result<(), Refused<M>>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        // `do_send` ignores actix's bound, which `ActorRef` replaces. The sender's `do_send`, unlike that of `Addr`,
        // reports a closed mailbox.
        stats::admitted(self.stats(), || self.shared.sender.do_send(message)).map_err(|refused| {
            self.shared.stats.leave(1);
            Refused { message: message_of(refused), error: self.closed() }
        })
    }

    #[inline]
    fn request<M>(&self, message: M) -> Ask<M::Result>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        let answer = stats::admitted(self.stats(), || self.shared.sender.send(message)).map_err(|_| {
            self.shared.stats.leave(1);
            Some(self.closed())
        });
        Ask { answer, stats: Arc::clone(&self.shared.stats) }
    }

    #[cold]
    fn overloaded(&self, depth: usize) -> MailboxError {
        MailboxError::Overloaded(Overload::count(self.path(), depth, self.shared.stats.cap()))
    }

    #[cold]
    fn closed(&self) -> MailboxError {
        MailboxError::Closed { path: Arc::clone(self.path()) }
    }
}

fn message_of<M>(refused: SendError<M>) -> M {
    match refused {
        SendError::Full(message) | SendError::Closed(message) => message,
    }
}

impl<A: Actor> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        ActorRef { shared: Arc::clone(&self.shared) }
    }
}

impl<A: Actor> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef({})", self.shared.stats.path())
    }
}

/// The future of an answer. The message is sent already.
#[must_use = "an ask whose future is dropped may be skipped"]
pub struct Ask<T> {
    answer: Result<oneshot::Receiver<T>, Option<MailboxError>>,
    stats: Arc<Stats>,
}

impl<T> Future for Ask<T> {
    type Output = Result<T, MailboxError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = match &mut self.answer {
            Ok(answer) => ready!(Pin::new(answer).poll(cx)).map_err(|_| None),
            Err(refused) => Err(refused.take()),
        };
        let closed = || MailboxError::Closed { path: Arc::clone(self.stats.path()) };
        Poll::Ready(answer.map_err(|refused| refused.unwrap_or_else(closed)))
    }
}
