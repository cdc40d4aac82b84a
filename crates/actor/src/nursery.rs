//! `Nursery`: a supervisor whose children are started and stopped while it runs, such as links and sessions.
//!
//! A nursery is a child of a `Supervisor`. Failures of its children never end the node: a child is restarted after a
//! growing wait, or simply removed. A fence still ends the whole tree. It has at most `cap` children.

use crate::{
    child::{ChildSpec, Escalation, Exit, OnPanic, Order, Orders, Report, Reporter},
    limits,
    reply::{Pending, Reply},
    restart::Backoff,
};
use slog::{Logger, debug, warn};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};

/// A nursery's refusal of a child. The child was not started, and its handle is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NurseryError {
    #[error("{path} has {cap} children already")]
    Full { path: Arc<str>, cap: usize },
    #[error("{path} is closed")]
    Closed { path: Arc<str> },
}

/// A nursery that is not running yet.
pub struct Nursery {
    path: Arc<str>,
    backoff: Backoff,
    log: Logger,
    requests: mpsc::UnboundedReceiver<Request>,
    count: Arc<AtomicUsize>,
}

/// A handle to a nursery, usable from any thread. A child that is added before the nursery runs is started with it.
#[derive(Clone)]
pub struct NurseryRef {
    path: Arc<str>,
    cap: usize,
    requests: mpsc::UnboundedSender<Request>,
    /// Number of children.
    count: Arc<AtomicUsize>,
}

enum Request {
    Start(ChildSpec),
    Stop(Arc<str>),
}

impl NurseryRef {
    /// Starts a child.
    pub fn start(&self, child: ChildSpec) -> Result<(), NurseryError> {
        let room = self.count.fetch_update(Relaxed, Relaxed, |count| (count < self.cap).then_some(count + 1));
        if room.is_err() {
            return Err(NurseryError::Full { path: Arc::clone(&self.path), cap: self.cap });
        }
        self.requests.send(Request::Start(child)).map_err(|_| {
            self.count.fetch_sub(1, Relaxed);
            NurseryError::Closed { path: Arc::clone(&self.path) }
        })
    }

    /// Stops the child with this path, if there is one, with its stop hooks.
    pub fn stop(&self, path: &Arc<str>) {
        // Fails if the nursery has ended, which stopped the child.
        drop(self.requests.send(Request::Stop(Arc::clone(path))));
    }

    /// Number of children.
    pub fn count(&self) -> usize {
        self.count.load(Relaxed)
    }
}

impl Nursery {
    /// A nursery of at most `cap` children, which are restarted after the waits of `backoff`.
    pub fn new(path: &str, cap: usize, backoff: Backoff, log: Logger) -> (NurseryRef, Nursery) {
        let path: Arc<str> = path.into();
        let (sender, requests) = mpsc::unbounded_channel();
        let count = Arc::new(AtomicUsize::new(0));
        let handle = NurseryRef { path: Arc::clone(&path), cap, requests: sender, count: Arc::clone(&count) };
        (handle, Nursery { path, backoff, log, requests, count })
    }

    /// Makes the child for a supervisor. If the supervisor halts the nursery, the children end for good. The actors
    /// that had started them must be restarted too, and start them again.
    pub fn into_spec(self) -> ChildSpec {
        let path = Arc::clone(&self.path);
        let launch = move |reporter: Reporter| {
            let (orders, ordered) = mpsc::unbounded_channel();
            drop(tokio::task::spawn_local(RunningNursery::new(self).serve(ordered, reporter)));
            orders
        };
        let stop_within = limits::STOP_WITHIN.saturating_mul(2);
        ChildSpec { path, on_panic: OnPanic::Restart, stop_within, drain: None, launch: Box::new(launch) }
    }
}

/// A running nursery.
struct RunningNursery {
    path: Arc<str>,
    backoff: Backoff,
    log: Logger,
    requests: mpsc::UnboundedReceiver<Request>,
    count: Arc<AtomicUsize>,
    running: bool,
    members: BTreeMap<usize, Member>,
    next: usize,
    reports: mpsc::UnboundedReceiver<Report>,
    reporting: mpsc::UnboundedSender<Report>,
}

struct Member {
    path: Arc<str>,
    passing: bool,
    orders: Orders,
    generation: u64,
    began: Instant,
    /// Failures in a row, each within `limits::RESTARTS_WITHIN` of its start.
    failures: usize,
    due: Option<Instant>,
}

impl RunningNursery {
    fn new(nursery: Nursery) -> RunningNursery {
        let Nursery { path, backoff, log, requests, count } = nursery;
        let (reporting, reports) = mpsc::unbounded_channel();
        RunningNursery {
            path,
            backoff,
            log,
            requests,
            count,
            running: false,
            members: BTreeMap::new(),
            next: 0,
            reports,
            reporting,
        }
    }

    async fn serve(mut self, mut ordered: mpsc::UnboundedReceiver<Order>, mut reporter: Reporter) {
        loop {
            let due = self.members.values().filter_map(|member| member.due).min();
            tokio::select! {
                biased;
                order = ordered.recv() => match order {
                    None => return reporter.settle(),
                    Some(Order::Start { done, .. }) => {
                        self.running = true;
                        done.send(());
                    }
                    // Only actors get this order.
                    Some(Order::Restart(_)) => {}
                    Some(Order::Halt { done }) => {
                        self.running = false;
                        self.end(|done| Order::Stop { done }, limits::STOP_WITHIN).await;
                        done.send(());
                    }
                    Some(Order::Stop { done }) => {
                        self.end(|done| Order::Stop { done }, limits::STOP_WITHIN).await;
                        reporter.settle();
                        return done.send(());
                    }
                    Some(Order::Kill { done }) => {
                        self.end(|done| Order::Kill { done }, limits::KILL_WITHIN).await;
                        reporter.settle();
                        return done.send(());
                    }
                },
                Some(report) = self.reports.recv() => {
                    if let Some(escalation) = self.judge(report) {
                        reporter.report(0, Exit::Over(escalation));
                    }
                }
                Some(request) = self.requests.recv(), if self.running => self.grant(request),
                () = at(due) => self.restart_due(),
            }
        }
    }

    fn grant(&mut self, request: Request) {
        match request {
            Request::Start(child) => {
                let index = self.next;
                self.next += 1;
                let path = Arc::clone(&child.path);
                let reports = self.reporting.clone();
                let reporter = Reporter { child: index, path: Arc::clone(&path), reports, settled: false };
                let orders = (child.launch)(reporter);
                let passing = child.on_panic == OnPanic::End;
                let member =
                    Member { path, passing, orders, generation: 0, began: Instant::now(), failures: 0, due: None };
                start(self.members.entry(index).or_insert(member));
            }
            Request::Stop(path) => {
                let named = self.members.iter().find(|(_, member)| member.path == path);
                if let Some(index) = named.map(|(index, _)| *index) {
                    self.leave(index);
                }
            }
        }
    }

    /// Handles a report of a child. Returns an escalation if the whole tree must end.
    fn judge(&mut self, report: Report) -> Option<Escalation> {
        let Report { child, generation, exit } = report;
        if let Exit::Over(escalation) = exit {
            return Some(escalation);
        }
        let member = self.members.get_mut(&child).filter(|member| member.generation == generation)?;
        let path = member.path.as_ref();
        if member.passing {
            match exit {
                Exit::Stopped => debug!(self.log, "has ended"; "actor" => path, "event" => "actor_ended"),
                _ => warn!(self.log, "has ended"; "actor" => path, "event" => "actor_failed", "cause" => %exit),
            }
            self.leave(child);
            return None;
        }
        let lasted = member.began.elapsed() > limits::RESTARTS_WITHIN;
        member.failures = if lasted { 1 } else { member.failures + 1 };
        let delay = self.backoff.delay(member.failures);
        warn!(self.log, "restarting";
            "actor" => path, "event" => "actor_failed", "cause" => %exit, "failures" => member.failures,
            "delay_ms" => kula_types::span::millis(delay));
        member.due = Some(Instant::now() + delay);
        None
    }

    fn restart_due(&mut self) {
        let now = Instant::now();
        self.members.values_mut().filter(|member| member.due.is_some_and(|due| due <= now)).for_each(start);
    }

    /// Removes a child and orders it to stop.
    fn leave(&mut self, index: usize) {
        if let Some(member) = self.members.remove(&index) {
            drop(member.orders.send(Order::Stop { done: Reply::ignored() }));
            self.count.fetch_sub(1, Relaxed);
        }
    }

    /// Ends all children at the same time, and waits for them at most for `cap`.
    async fn end(&mut self, order: impl Fn(Reply<()>) -> Order, cap: std::time::Duration) {
        let members = std::mem::take(&mut self.members);
        self.count.fetch_sub(members.len(), Relaxed);
        let ending: Vec<Pending<()>> = members
            .values()
            .rev()
            .map(|member| {
                let (done, wait) = Reply::pair();
                drop(member.orders.send(order(done)));
                wait
            })
            .collect();
        if timeout(cap, futures::future::join_all(ending)).await.is_err() {
            warn!(self.log, "some children did not end in time; they are left behind";
                "actor" => self.path.as_ref(), "event" => "actor_late");
        }
    }
}

/// Orders a new generation, without waiting for it.
fn start(member: &mut Member) {
    member.generation += 1;
    member.due = None;
    member.began = Instant::now();
    drop(member.orders.send(Order::Start { generation: member.generation, done: Reply::ignored() }));
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}

impl fmt::Debug for NurseryRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NurseryRef({}, {} of {})", self.path, self.count(), self.cap)
    }
}
