//! `KulaContext`: the actix context of every actor. It meters messages, lets other actors of the thread run, and can
//! fence the node.
//!
//! The context hooks into actix through `ToEnvelope`, which wraps each message in a `Metered` envelope. So actors
//! implement plain `Handler<M>` and only write `type Context = KulaContext<Self>`.

use crate::{
    actor_ref::ActorRef,
    limits,
    stats::{self, MessageCount, Stats},
    tap::TappedMessage,
};
use actix::{
    dev::{AsyncContextParts, ContextParts, Envelope, EnvelopeProxy, Mailbox, MessageResponse, ToEnvelope},
    prelude::{Actor, ActorContext, ActorFuture, ActorState, Addr, AsyncContext, Handler, Message, SpawnHandle},
};
use std::{
    any::{Any, TypeId, type_name},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::{sync::oneshot, time::Instant};

/// Builds an actor, for its first start and for every restart.
pub(crate) type Factory<A> = Arc<dyn Fn() -> A + Send + Sync>;

/// The context of an actor behind an `ActorRef`.
pub struct KulaContext<A: Actor<Context = KulaContext<A>>> {
    parts: ContextParts<A>,
    handle: ActorRef<A>,
    factory: Factory<A>,
    /// Number of messages that may still be handled in this poll.
    turns_left: u32,
    /// Start of this poll.
    turn_began: Instant,
    after_drain: Option<DrainHook<A>>,
    fenced: Option<String>,
    /// A counter for each label. They are few, so a scan is faster than a map.
    counts: Vec<(&'static str, Arc<MessageCount>)>,
    /// The message types whose label is not the name of the type.
    labels: Vec<(TypeId, LabelOf)>,
}

type LabelOf = Box<dyn Fn(&dyn Any) -> Option<&'static str>>;

type DrainHook<A> = fn(&mut A, &mut KulaContext<A>);

impl<A: Actor<Context = KulaContext<A>>> KulaContext<A> {
    pub(crate) fn new(mailbox: &Mailbox<A>, handle: ActorRef<A>, factory: Factory<A>) -> Self {
        KulaContext {
            parts: ContextParts::new(mailbox.sender_producer()),
            handle,
            factory,
            turns_left: limits::HANDLED_PER_POLL,
            turn_began: Instant::now(),
            after_drain: None,
            fenced: None,
            counts: Vec::new(),
            labels: Vec::new(),
        }
    }

    /// The actor's own handle. `address()` is actix's and bypasses bound and meter.
    pub fn actor_ref(&self) -> &ActorRef<A> {
        &self.handle
    }

    /// Path of the actor in the supervisor tree.
    pub fn path(&self) -> &Arc<str> {
        self.handle.path()
    }

    /// Fences the node, because its data can no longer be trusted. All actors end without a drain, and
    /// `Supervisor::run` returns `Escalation::Fenced` with the first reason that was given.
    pub fn fence(&mut self, reason: impl Into<String>) {
        self.fenced.get_or_insert_with(|| reason.into());
        self.parts.terminate();
    }

    /// Runs `hook` once at the end of the current batch: when no message waits any more, or after
    /// `limits::HANDLED_PER_POLL` messages or `limits::TURN_MAX`. Useful for a group commit. A second call in the same batch replaces the
    /// hook. The hook must not register itself again, and does not run if the actor stops, fences or restarts first.
    pub fn after_drain(&mut self, hook: fn(&mut A, &mut KulaContext<A>)) {
        if self.after_drain.replace(hook).is_none() {
            self.parts.spawn(AfterDrain);
        }
    }

    /// A new actor from the factory. Used by `supervised!`.
    #[doc(hidden)]
    pub fn rebuild(&self) -> A {
        (self.factory)()
    }

    pub(crate) fn begin_turn(&mut self, now: Instant) {
        self.turn_began = now;
    }

    /// Resets the number of messages for the next poll. Returns whether the last poll used up its number or its time.
    pub(crate) fn refill(&mut self) -> bool {
        std::mem::replace(&mut self.turns_left, limits::HANDLED_PER_POLL) == 0
    }

    pub(crate) fn take_fence(&mut self) -> Option<String> {
        self.fenced.take()
    }

    /// Resets the state of the generation that ended. Its futures were dropped.
    pub(crate) fn forget_generation(&mut self) {
        self.after_drain = None;
        self.fenced = None;
    }

    fn stats(&self) -> &Stats {
        self.handle.stats()
    }

    /// Records a handled message for the taps.
    #[cold]
    fn record(&self, counter: usize, sent: Option<Instant>, began: Instant) {
        let (_, count) = &self.counts[counter];
        let (kind, wait) = (Arc::clone(&count.name), sent.map(|sent| began - sent));
        let tapped = TappedMessage { kind, began, wait, took: began.elapsed(), depth: self.stats().depth() };
        self.stats().taps.messages().push(tapped);
    }

    /// Labels the messages of type `M` in metrics and logs, so that each kind of request keeps the label of an earlier release.
    pub fn count_as<M: 'static>(&mut self, label_of: fn(&M) -> &'static str) {
        self.labels.retain(|(known, _)| *known != TypeId::of::<M>());
        self.labels.push((TypeId::of::<M>(), Box::new(move |message| message.downcast_ref().map(label_of))));
    }

    /// Counts a message, and returns the index of its counter.
    fn count(&mut self, message: &dyn Any, id: TypeId, type_name: &'static str) -> usize {
        self.turns_left = self.turns_left.saturating_sub(1);
        self.stats().count_taken();
        let label_of = self.labels.iter().find(|(known, _)| *known == id);
        let label = label_of.and_then(|(_, label_of)| label_of(message)).unwrap_or(type_name);
        // Equal labels at two addresses get two entries, which share one counter.
        let index = self.counts.iter().position(|(known, _)| std::ptr::eq(*known, label)).unwrap_or_else(|| {
            self.counts.push((label, self.stats().message_count(label)));
            self.counts.len() - 1
        });
        self.counts[index].1.count();
        index
    }
}

impl<A: Actor<Context = Self>> ActorContext for KulaContext<A> {
    fn stop(&mut self) {
        self.parts.stop();
    }

    fn terminate(&mut self) {
        self.parts.terminate();
    }

    fn state(&self) -> ActorState {
        self.parts.state()
    }
}

impl<A: Actor<Context = Self>> AsyncContext<A> for KulaContext<A> {
    fn address(&self) -> Addr<A> {
        self.parts.address()
    }

    fn spawn<F: ActorFuture<A, Output = ()> + 'static>(&mut self, future: F) -> SpawnHandle {
        self.parts.spawn(future)
    }

    fn wait<F: ActorFuture<A, Output = ()> + 'static>(&mut self, future: F) {
        self.parts.wait(future);
    }

    /// While `waiting` is false, actix goes on to handle messages without a limit. So an actor that has handled its
    /// number of messages returns true, and its runner wakes it again after the other actors have run.
    fn waiting(&self) -> bool {
        self.turns_left == 0 || self.parts.waiting()
    }

    fn cancel_future(&mut self, handle: SpawnHandle) -> bool {
        self.parts.cancel_future(handle)
    }
}

impl<A: Actor<Context = Self>> AsyncContextParts<A> for KulaContext<A> {
    fn parts(&mut self) -> &mut ContextParts<A> {
        &mut self.parts
    }
}

/// A future that runs after the mailbox: actix polls futures when there is no message to handle.
struct AfterDrain;

impl<A: Actor<Context = KulaContext<A>>> ActorFuture<A> for AfterDrain {
    type Output = ();

    fn poll(self: Pin<&mut Self>, actor: &mut A, ctx: &mut KulaContext<A>, _: &mut Context<'_>) -> Poll<()> {
        if let Some(hook) = ctx.after_drain.take() {
            hook(actor, ctx);
        }
        Poll::Ready(())
    }
}

/// A message with the data for the meter.
struct Metered<M: Message> {
    message: Option<M>,
    asker: Option<oneshot::Sender<M::Result>>,
    /// Whether an `ActorRef` counted the message in. False if the message came through actix's own address.
    admitted: bool,
    /// Time at which the message was sent, if it is timed.
    sent: Option<Instant>,
}

impl<A, M> ToEnvelope<A, M> for KulaContext<A>
where
    A: Actor<Context = KulaContext<A>> + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    #[inline]
    fn pack(message: M, asker: Option<oneshot::Sender<M::Result>>) -> Envelope<A> {
        let (admitted, sent) = stats::stamp();
        Envelope::with_proxy(Box::new(Metered { message: Some(message), asker, admitted, sent }))
    }
}

impl<A, M> EnvelopeProxy<A> for Metered<M>
where
    A: Actor<Context = KulaContext<A>> + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn handle(&mut self, actor: &mut A, ctx: &mut KulaContext<A>) {
        let Some(message) = self.message.take() else { return };
        // The message is counted out before the handler runs, so that the depth is right even after a panic.
        if self.admitted {
            ctx.stats().leave(1);
        }
        let counter = ctx.count(&message, TypeId::of::<M>(), type_name::<M>());
        if let Some(sent) = self.sent {
            ctx.stats().waited(sent);
        }
        let asker = self.asker.take();
        if asker.as_ref().is_some_and(oneshot::Sender::is_closed) {
            ctx.stats().count_skipped();
            return;
        }
        let began = ctx.stats().taps.any().then(Instant::now);
        <A as Handler<M>>::handle(actor, message, ctx).handle(ctx, asker);
        if let Some(began) = began {
            ctx.record(counter, self.sent, began);
        }
        let turn = ctx.turn_began.elapsed();
        if turn >= kula_resources::limits::WORK_BEFORE_YIELD {
            kula_resources::courtesy::offer();
        }
        if turn >= limits::TURN_MAX {
            ctx.turns_left = 0;
        }
    }
}

impl<M: Message> Drop for Metered<M> {
    fn drop(&mut self) {
        if self.message.is_some() && self.admitted {
            stats::discard_one();
        }
    }
}

/// Lets a supervisor restart these actors. A restart makes a new value with the factory of `child`, behind the same
/// handle.
#[macro_export]
macro_rules! supervised {
    ($($actor:ty),+ $(,)?) => {$(
        impl ::actix::Supervised for $actor {
            fn restarting(&mut self, context: &mut $crate::KulaContext<$actor>) {
                *self = context.rebuild();
            }
        }
    )+};
}
