//! The runner: the task that runs the generations of one actor.
//!
//! The runner polls actix's future of the actor inside `catch_unwind`, so a panic ends only the generation, and mailbox
//! and handle stay. Between generations messages queue up to the bound. If the runner is dropped without an order, as
//! in a simulated crash, it runs no stop hook, because a flush there would make the crash look like a clean stop.

use crate::{
    actor_ref::ActorRef,
    child::{Escalation, Exit, OnPanic, Order, Reporter},
    context::{Factory, KulaContext},
    orders::Orders,
    reply::Reply,
    stats,
};
use actix::{
    dev::{ContextFut, Mailbox, channel::AddressReceiver},
    prelude::{Actor, ActorContext, Supervised},
};
use std::{
    any::Any,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use tokio::sync::mpsc;

/// The type is not generic, so that the actors of a thread share its code in the processor's caches.
pub(crate) struct Runner {
    body: Box<dyn Body>,
    on_panic: OnPanic,
    orders: Orders,
    reporter: Reporter,
    generation: u64,
    /// Answered after the first poll of the new generation, when `started` has run.
    starting: Option<Reply<()>>,
}

enum Next {
    Ordered(Option<Order>),
    Ended(Exit),
    /// The actor has used up its turn, and may have more messages.
    TurnOver,
}

impl Runner {
    pub fn new<A: Actor<Context = KulaContext<A>> + Supervised>(
        unread: Unread<A>,
        factory: Factory<A>,
        on_panic: OnPanic,
        ordered: mpsc::UnboundedReceiver<Order>,
        reporter: Reporter,
    ) -> Self {
        let handle = unread.handle.clone();
        let body = Box::new(Generation { stage: Stage::Waiting(unread), alive: false, handle, factory });
        Runner { body, on_panic, orders: Orders::new(ordered), reporter, generation: 0, starting: None }
    }

    pub async fn run(mut self) {
        loop {
            match poll_fn(|cx| self.poll_next(cx)).await {
                Next::Ended(exit) => self.report(exit),
                // Unlike a plain wake, this lets the runtime look at its sockets and timers first.
                Next::TurnOver => tokio::task::yield_now().await,
                Next::Ordered(Some(Order::Start { generation, done })) => self.start(generation, done),
                Next::Ordered(Some(Order::Halt { done })) => {
                    self.body.end_life(true);
                    done.send(());
                }
                Next::Ordered(Some(Order::Restart(order))) => self.restart(order.done),
                Next::Ordered(Some(Order::Stop { done })) => return self.end(true, done),
                Next::Ordered(Some(Order::Kill { done })) => return self.end(false, done),
                // The supervisor's task was dropped.
                Next::Ordered(None) => return self.reporter.settle(),
            }
        }
    }

    /// Waits for an order or the end of the generation. Orders go first, so that a busy actor can be stopped.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        if let Poll::Ready(order) = self.orders.poll(cx) {
            return Poll::Ready(Next::Ordered(order));
        }
        let life = self.body.poll_life(cx);
        if let Some(done) = self.starting.take() {
            done.send(());
        }
        life
    }

    fn start(&mut self, generation: u64, done: Reply<()>) {
        self.generation = generation;
        if generation > 1 {
            self.body.stats().count_restart();
        }
        match self.body.begin_life() {
            Ok(()) => self.starting = Some(done),
            Err(exit) => {
                self.report(exit);
                done.send(());
            }
        }
    }

    /// Replaces a running actor. One that has failed or was halted is left to its supervisor.
    fn restart(&mut self, done: Reply<()>) {
        if !self.body.is_alive() || self.starting.is_some() {
            return;
        }
        self.body.end_life(true);
        self.body.stats().count_restart();
        match self.body.begin_life() {
            Ok(()) => self.starting = Some(done),
            Err(exit) => self.report(exit),
        }
    }

    fn report(&mut self, exit: Exit) {
        let exit = match (self.on_panic, exit) {
            (OnPanic::Fence, exit @ (Exit::Panicked(_) | Exit::Stopped)) => {
                Exit::Over(Escalation::Fenced { path: Arc::clone(self.body.stats().path()), cause: exit.to_string() })
            }
            (_, exit) => exit,
        };
        self.reporter.report(self.generation, exit);
    }

    fn end(mut self, hooks: bool, done: Reply<()>) {
        self.body.end_life(hooks);
        self.body.close();
        self.reporter.settle();
        done.send(());
    }
}

/// A mailbox that no actor reads yet. Dropping it closes it and counts its messages out.
pub(crate) struct Unread<A: Actor<Context = KulaContext<A>>> {
    receiver: Option<AddressReceiver<A>>,
    handle: ActorRef<A>,
}

impl<A: Actor<Context = KulaContext<A>>> Unread<A> {
    pub fn new(receiver: AddressReceiver<A>, handle: ActorRef<A>) -> Self {
        Unread { receiver: Some(receiver), handle }
    }

    fn open(mut self) -> Option<Mailbox<A>> {
        self.receiver.take().map(Mailbox::new)
    }
}

impl<A: Actor<Context = KulaContext<A>>> Drop for Unread<A> {
    fn drop(&mut self) {
        if let Some(receiver) = self.receiver.take() {
            close(&self.handle, || drop(receiver));
        }
    }
}

/// Closes a handle by dropping its mailbox. Queued messages are discarded: asks get `Closed`, replies `Lost`.
fn close<A: Actor<Context = KulaContext<A>>>(handle: &ActorRef<A>, drop_mailbox: impl FnOnce()) {
    let discarded = stats::discarded_by(|| drop(catch_unwind(AssertUnwindSafe(drop_mailbox))));
    handle.stats().leave(discarded);
    handle.stats().close();
}

/// A `Generation` of any type of actor.
trait Body {
    fn stats(&self) -> &stats::Stats;
    fn is_alive(&self) -> bool;
    fn begin_life(&mut self) -> Result<(), Exit>;
    fn poll_life(&mut self, cx: &mut Context<'_>) -> Poll<Next>;
    fn end_life(&mut self, hooks: bool);
    fn close(&mut self);
}

/// The mailbox and, while a generation runs, the actor.
struct Generation<A: Actor<Context = KulaContext<A>> + Supervised> {
    stage: Stage<A>,
    alive: bool,
    handle: ActorRef<A>,
    factory: Factory<A>,
}

enum Stage<A: Actor<Context = KulaContext<A>>> {
    /// The factory has not yet succeeded.
    Waiting(Unread<A>),
    Born(Pin<Box<ContextFut<A, KulaContext<A>>>>),
    Closed,
}

impl<A: Actor<Context = KulaContext<A>> + Supervised> Body for Generation<A> {
    fn stats(&self) -> &stats::Stats {
        self.handle.stats()
    }

    fn is_alive(&self) -> bool {
        self.alive
    }

    /// Puts a new actor behind the mailbox. Drops the old one with the replies that it held.
    fn begin_life(&mut self) -> Result<(), Exit> {
        assert!(!self.alive, "{:?}: one generation at a time", self.handle);
        match std::mem::replace(&mut self.stage, Stage::Closed) {
            Stage::Waiting(unread) => match catch_unwind(AssertUnwindSafe(|| (self.factory)())) {
                Ok(actor) => {
                    let Some(mailbox) = unread.open() else { unreachable!("only its drop empties it") };
                    let context = KulaContext::new(&mailbox, self.handle.clone(), Arc::clone(&self.factory));
                    self.stage = Stage::Born(Box::pin(ContextFut::new(context, actor, mailbox)));
                }
                Err(panic) => {
                    self.stage = Stage::Waiting(unread);
                    return Err(Exit::Panicked(message_of(&*panic)));
                }
            },
            Stage::Born(mut life) => {
                life.ctx().forget_generation();
                let restarted = catch_unwind(AssertUnwindSafe(|| life.restart()));
                if restarted.is_err() {
                    life.ctx().terminate();
                }
                self.stage = Stage::Born(life);
                // `restart` returns false only if no handle is left, and the runner holds one.
                let restarted = restarted.map_err(|panic| Exit::Panicked(message_of(&*panic)))?;
                assert!(restarted, "{:?}: a mailbox with a handle refused to restart", self.handle);
            }
            Stage::Closed => unreachable!("{:?}: started after its end", self.handle),
        }
        self.alive = true;
        Ok(())
    }

    /// Polls the actor: at most `limits::HANDLED_PER_POLL` messages, then its futures.
    fn poll_life(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let Stage::Born(life) = &mut self.stage else { return Poll::Pending };
        if !self.alive {
            return Poll::Pending;
        }
        let stats = self.handle.stats();
        let began = stats.poll_begins();
        life.ctx().begin_turn(began);
        let outcome = catch_unwind(AssertUnwindSafe(|| life.as_mut().poll(cx)));
        stats.poll_ends(began);
        let more = life.ctx().refill();
        let exit = match outcome {
            Ok(Poll::Pending) if more => return Poll::Ready(Next::TurnOver),
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(())) => life.ctx().take_fence().map_or(Exit::Stopped, |cause| {
                Exit::Over(Escalation::Fenced { path: Arc::clone(self.handle.path()), cause })
            }),
            Err(panic) => Exit::Panicked(message_of(&*panic)),
        };
        self.alive = false;
        // Otherwise a drop would run the stop hooks of an actor that panicked.
        life.ctx().terminate();
        Poll::Ready(Next::Ended(exit))
    }

    /// Ends the running generation, if there is one.
    fn end_life(&mut self, hooks: bool) {
        let Stage::Born(life) = &mut self.stage else { return };
        if self.alive && hooks {
            life.ctx().stop();
            let mut cx = Context::from_waker(Waker::noop());
            // A panic in a stop hook is ignored, and `stopping` cannot refuse the stop.
            drop(catch_unwind(AssertUnwindSafe(|| life.as_mut().poll(&mut cx).is_ready())));
        }
        life.ctx().terminate();
        self.alive = false;
    }

    fn close(&mut self) {
        match std::mem::replace(&mut self.stage, Stage::Closed) {
            Stage::Waiting(unread) => drop(unread),
            Stage::Born(life) => close(&self.handle, || drop(life)),
            Stage::Closed => {}
        }
    }
}

impl<A: Actor<Context = KulaContext<A>> + Supervised> Drop for Generation<A> {
    fn drop(&mut self) {
        self.end_life(false);
        self.close();
    }
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "without a message".to_owned())
}
