//! The turns that clients' requests take before they go to a coordinator (`docs/mechanism/turns.md`).
//!
//! All queues behind them serve in the order of arrival. The turns keep those queues short, so that a long wait forms only
//! here, where it is that of the client who asks for most.

pub mod cost;
mod queue;
#[cfg(test)]
mod tests;

use kula_types::{Consistency, Load, Mono, Overload, TableId};
use queue::{Place, Queue};
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// The client for which a request waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The client's role; None at a node without roles.
    pub role: Option<Arc<str>>,
    /// The role's share of the turns while several roles wait. 0 counts as 1.
    pub weight: u64,
    pub address: IpAddr,
}

/// Requests of different kinds do not wait behind each other, because they need different resources and differ in cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Read,
    Write,
    Scan,
    Search,
}

/// The work for which a request needs a turn.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub table: Option<TableId>,
    pub kind: Kind,
    pub level: Consistency,
    /// The cost in small requests; None if only the answer shows it.
    pub cost: Option<u64>,
}

/// The requests that keep their order among each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Flow {
    pub role: Option<Arc<str>>,
    pub address: IpAddr,
    pub table: Option<TableId>,
    pub kind: Kind,
}

/// Sums over requests that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    pub cost: u64,
    pub waited: Duration,
    pub refused: u64,
    /// The refusals that come from a full queue, and not from a limit that an operator has set.
    pub overloaded: u64,
}

#[derive(Clone, Debug)]
pub struct FlowLoad {
    pub flow: Flow,
    pub counts: Counts,
}

/// The waiting requests are bounded by their callers: by the connections, and by the requests of each.
#[derive(Default)]
pub struct Turns(Mutex<Queue<oneshot::Sender<u64>>>);

/// A turn, or the wait for one. It ends when this is dropped.
pub struct Turn<'a> {
    turns: &'a Turns,
    flow: usize,
    place: Place,
    /// Brings the amount that the request holds once it has its turn.
    grant: Option<oneshot::Receiver<u64>>,
    cost: u64,
    /// Whether `cost` comes from the answer.
    is_measured: bool,
    is_refused: bool,
    waited: Duration,
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.requests += other.requests;
        self.cost += other.cost;
        // Few requests wait, and the sum of two spans takes longer than the test.
        if !other.waited.is_zero() {
            self.waited = self.waited.saturating_add(other.waited);
        }
        self.refused += other.refused;
        self.overloaded += other.overloaded;
    }
}

impl Turns {
    /// Joins the queue. The request may run once `Turn::wait` has ended.
    pub fn join(&self, sender: Sender, demand: Demand) -> Turn<'_> {
        let mut grant = None;
        let (flow, place) = self.queue().join(sender, demand, || {
            let (sender, receiver) = oneshot::channel();
            grant = Some(receiver);
            sender
        });
        let cost = demand.cost.unwrap_or(1);
        Turn { turns: self, flow, place, grant, cost, is_measured: false, is_refused: false, waited: Duration::ZERO }
    }

    /// Counts a request that a role's limit or a guardrail has refused.
    #[cold]
    pub fn count_refusal(&self, Sender { role, address, .. }: Sender, table: Option<TableId>) {
        let flow = Flow { role, address, table, kind: Kind::Read };
        self.queue().count(flow, Counts { refused: 1, ..Counts::default() });
    }

    /// Sets the number of small requests that run at once.
    pub fn set_budget(&self, budget: u64) {
        let mut queue = self.queue();
        queue.budget = budget.clamp(1, u32::MAX.into());
        queue.grant_free();
        wake(&mut queue);
    }

    /// Must be called every `limits::TURNS_TICK`.
    pub fn tick(&self, now: Mono, has_other_datacentres: bool) {
        let mut queue = self.queue();
        queue.has_other_datacentres = has_other_datacentres;
        queue.tick(now);
        wake(&mut queue);
    }

    /// Notes that another node serves another client or table.
    pub fn note_shared_elsewhere(&self) {
        self.queue().note_shared_elsewhere();
    }

    /// The recent flows, with the counts of the current window and the one before, and the time that these cover.
    pub fn loads(&self, now: Mono) -> (Vec<FlowLoad>, Duration) {
        self.queue().loads(now)
    }

    fn queue(&self) -> MutexGuard<'_, Queue<oneshot::Sender<u64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs under the queue's lock, so that a request that gives up finds either its ticket or its grant.
fn wake(queue: &mut Queue<oneshot::Sender<u64>>) {
    if !queue.granted.is_empty() {
        queue.granted.drain(..).for_each(|(grant, amount)| _ = grant.send(amount));
    }
}

impl Turn<'_> {
    pub fn must_wait(&self) -> bool {
        self.grant.is_some()
    }

    /// Waits for the turn. The refusal names no other client.
    pub async fn wait(&mut self, timeout: Duration) -> Result<(), Overload> {
        let Some(grant) = &mut self.grant else { return Ok(()) };
        let began = Instant::now();
        let granted = tokio::time::timeout(timeout, grant).await;
        self.waited = began.elapsed();
        let Ok(Ok(amount)) = granted else {
            self.cost = 0;
            self.note_overload();
            return Err(Overload { what: "turns/client".into(), load: Load::Late });
        };
        (self.place, self.grant) = (Place::Holds(amount), None);
        Ok(())
    }

    /// Records the cost that the answer shows, by which the flow's next requests are estimated.
    pub fn note_cost(&mut self, cost: u64) {
        (self.cost, self.is_measured) = (cost, true);
    }

    /// Records that a full queue has refused the request.
    pub fn note_overload(&mut self) {
        self.is_refused = true;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queue = self.turns.queue();
        let granted = self.grant.as_mut().and_then(|grant| grant.try_recv().ok());
        let refused = self.is_refused.into();
        let counts = Counts { requests: 1, cost: self.cost, waited: self.waited, refused, overloaded: refused };
        let measured = self.is_measured.then_some(self.cost);
        queue.leave(self.flow, granted.map_or(self.place, Place::Holds), measured, counts);
        wake(&mut queue);
    }
}
