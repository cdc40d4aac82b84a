//! A child of a supervisor, and the messages between the two.
//!
//! The channels between them need no bound: a supervisor has at most one pending order for each child, plus the final
//! one, and a child reports once for each generation, and once more if it is lost. Operators add at most one order.

use crate::{
    actor_ref::ActorRef,
    config::MailboxConfig,
    context::{Factory, KulaContext},
    limits,
    manual_restart::{RestartOrder, Restarter},
    registry::Registry,
    reply::Reply,
    runner::{Runner, Unread},
    stats::Stats,
    thread::ActorThread,
};
use actix::{
    dev::channel,
    prelude::{Actor, Supervised},
};
use futures::future::LocalBoxFuture;
use std::{
    fmt,
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::sync::mpsc;

/// The supervisor's reaction when the actor panics or stops by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnPanic {
    /// The factory makes a new actor, which handles the queued messages. For actors whose state is a cache or a
    /// session.
    Restart,
    /// The node is fenced. For actors that own data, which must not continue from an unknown state.
    Fence,
    /// The actor ends and is not replaced. Only in a `Nursery`, for a connection that the other side opens again.
    End,
}

/// The failure that ended a supervisor tree. Every handle of the tree is closed when `Supervisor::run` returns.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Escalation {
    /// The children of the supervisor at `path` failed more often than `Intensity` allows. `cause` is the last failure.
    #[error("{path}: restarts used up ({max} within {within:?}); the last failure: {cause}")]
    Intensity { path: Arc<str>, max: u32, within: Duration, cause: String },
    /// The actor at `path` fenced the node, or panicked while it owned data.
    #[error("{path} fenced the node: {cause}")]
    Fenced { path: Arc<str>, cause: String },
    /// The thread of the actor at `path` has ended.
    #[error("{path} is lost: its thread has ended")]
    Lost { path: Arc<str> },
}

impl Escalation {
    /// Path of the actor or supervisor that failed first.
    pub fn path(&self) -> &Arc<str> {
        match self {
            Escalation::Intensity { path, .. } | Escalation::Fenced { path, .. } | Escalation::Lost { path } => path,
        }
    }

    /// Description of the failure.
    pub fn cause(&self) -> &str {
        match self {
            Escalation::Intensity { cause, .. } | Escalation::Fenced { cause, .. } => cause,
            Escalation::Lost { .. } => "its thread has ended",
        }
    }

    /// Whether a parent supervisor may restart the tree.
    pub(crate) fn may_restart(&self) -> bool {
        matches!(self, Escalation::Intensity { .. })
    }
}

/// The end of one generation of a child.
#[derive(Clone, Debug)]
pub(crate) enum Exit {
    Panicked(String),
    /// The actor stopped by itself, which counts as a failure.
    Stopped,
    /// A nested supervisor gave up, and its parent may restart it.
    GaveUp(Escalation),
    /// The whole tree must end.
    Over(Escalation),
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Panicked(message) => write!(f, "panicked: {message}"),
            Exit::Stopped => f.write_str("stopped by itself"),
            Exit::GaveUp(escalation) | Exit::Over(escalation) => write!(f, "{escalation}"),
        }
    }
}

/// An order of a supervisor to a child. `done` is answered when the order was carried out, and dropped if the child has
/// ended.
pub(crate) enum Order {
    /// Start a new generation. `done` is answered when it runs or has failed.
    Start { generation: u64, done: Reply<()> },
    /// End this generation with its stop hooks, and keep the mailbox for the next.
    Halt { done: Reply<()> },
    /// Replace a running actor within its generation. An operator orders this, and only of actors.
    Restart(RestartOrder),
    /// End with stop hooks.
    Stop { done: Reply<()> },
    /// End at once, without hooks.
    Kill { done: Reply<()> },
}

/// A report of a child to its supervisor.
pub(crate) struct Report {
    pub child: usize,
    pub generation: u64,
    pub exit: Exit,
}

/// Sends a child's reports. A drop without `settle` means that the child's thread has ended, and reports the child as
/// lost.
pub(crate) struct Reporter {
    pub child: usize,
    pub path: Arc<str>,
    pub reports: mpsc::UnboundedSender<Report>,
    pub settled: bool,
}

impl Reporter {
    pub fn report(&self, generation: u64, exit: Exit) {
        // Fails if the supervisor has ended.
        drop(self.reports.send(Report { child: self.child, generation, exit }));
    }

    /// Notes that the child ended as ordered, so that nothing more is reported.
    pub fn settle(&mut self) {
        self.settled = true;
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if !self.settled {
            self.report(0, Exit::Over(Escalation::Lost { path: Arc::clone(&self.path) }));
        }
    }
}

pub(crate) type Orders = mpsc::UnboundedSender<Order>;
pub(crate) type Launch = Box<dyn FnOnce(Reporter) -> Orders + Send>;
pub(crate) type DrainHook = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A child for `Supervisor::add`.
pub struct ChildSpec {
    pub(crate) path: Arc<str>,
    pub(crate) on_panic: OnPanic,
    pub(crate) stop_within: Duration,
    pub(crate) drain: Option<DrainHook>,
    pub(crate) launch: Launch,
}

impl ChildSpec {
    /// Runs `hook` before the child is stopped in an ordered shutdown, while all children that were started before it
    /// still run. Typical: `move || async move { handle.ask_forced(Drain).await … }`. The hook is not run after a
    /// fence, or if the child is down. Hook and stop together may take `stop_within`.
    #[must_use]
    pub fn drain<F: Future<Output = ()> + 'static>(mut self, hook: impl FnOnce() -> F + Send + 'static) -> Self {
        self.drain = Some(Box::new(move || Box::pin(hook())));
        self
    }

    /// The longest time that drain and stop may take together. Default: `limits::STOP_WITHIN`.
    #[must_use]
    pub fn stop_within(mut self, cap: Duration) -> Self {
        self.stop_within = cap;
        self
    }

    /// Path of the child in the tree.
    pub fn path(&self) -> &Arc<str> {
        &self.path
    }
}

impl fmt::Debug for ChildSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChildSpec({}, {:?})", self.path, self.on_panic)
    }
}

/// Makes an actor child and its handle. The handle works before the actor runs and across restarts: messages wait for
/// the next generation. `factory` makes each generation on the actor's thread.
pub fn child<A>(
    registry: &Registry,
    path: &str,
    mailbox: MailboxConfig,
    on_panic: OnPanic,
    thread: ActorThread,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> (ActorRef<A>, ChildSpec)
where
    A: Actor<Context = KulaContext<A>> + Supervised,
{
    let stats = Arc::new(Stats::new(path, mailbox.cap));
    registry.register(Arc::clone(&stats));
    // 0 turns actix's own bound off; `ActorRef` has the real one.
    let (sender, receiver) = channel::channel(0);
    let handle = ActorRef::new(sender, Arc::clone(&stats));
    let unread = Unread::new(receiver, handle.clone());
    let factory: Factory<A> = Arc::new(factory);
    let launch = move |reporter: Reporter| {
        let (orders, ordered) = mpsc::unbounded_channel();
        stats.restarter.get_or_init(|| Restarter::new(on_panic, &orders));
        // If the thread has ended, the closure is dropped, and its reporter reports the loss.
        thread.spawn(move || Runner::new(unread, factory, on_panic, ordered, reporter).run());
        orders
    };
    let spec = ChildSpec {
        path: path.into(),
        on_panic,
        stop_within: limits::STOP_WITHIN,
        drain: None,
        launch: Box::new(launch),
    };
    (handle, spec)
}

/// As `child`, for an actor that owns a unique resource, such as an open log. It is made once and never restarted, so a
/// panic fences the node.
pub fn child_once<A>(
    registry: &Registry,
    path: &str,
    mailbox: MailboxConfig,
    thread: ActorThread,
    factory: impl FnOnce() -> A + Send + 'static,
) -> (ActorRef<A>, ChildSpec)
where
    A: Actor<Context = KulaContext<A>> + Supervised,
{
    child(registry, path, mailbox, OnPanic::Fence, thread, only_once(factory))
}

/// As `child`, for an actor of a `Nursery` that owns a unique resource which may be lost, such as an accepted socket.
/// The actor is not replaced when it panics or stops.
pub fn child_passing<A>(
    registry: &Registry,
    path: &str,
    mailbox: MailboxConfig,
    thread: ActorThread,
    factory: impl FnOnce() -> A + Send + 'static,
) -> (ActorRef<A>, ChildSpec)
where
    A: Actor<Context = KulaContext<A>> + Supervised,
{
    child(registry, path, mailbox, OnPanic::End, thread, only_once(factory))
}

fn only_once<A>(factory: impl FnOnce() -> A + Send + 'static) -> impl Fn() -> A + Send + Sync + 'static {
    let factory = Mutex::new(Some(factory));
    move || {
        let factory = factory.lock().unwrap_or_else(PoisonError::into_inner).take();
        match factory {
            Some(factory) => factory(),
            None => unreachable!("an actor that fences or ends is built once: it is never restarted"),
        }
    }
}
