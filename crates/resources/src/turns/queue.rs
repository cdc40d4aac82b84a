//! Start-time fair queueing (Goyal, Vin and Cheng, 1996) in three levels: roles, their addresses, and the flows of each. Pure.
//!
//! A request holds a part of the node's budget while it runs. A flow within its share of the budget never waits, so slow
//! requests of others cannot shut it out. Beyond their shares, flows get what is free in the order of their virtual times.

use super::{Counts, Demand, Flow, FlowLoad, Kind, Sender};
use crate::limits::{
    ALONE_FACTOR, DEBT_MAX, FAR_FACTOR, FIRST_ESTIMATE, FLOWS_MAX, HELD_ALONE, HELD_MAX, IDLE_TICKS_MAX, TURNS_DEFAULT,
    WINDOW_TICKS,
};
use kula_types::{Consistency, Map, Mono};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

const ROOT: usize = 0;
/// Virtual time of one unit of cost at weight 1. The division by a weight then loses little.
const TIME_PER_COST: u128 = 1 << 32;

pub(super) struct Queue<T> {
    /// The budget in small requests.
    pub budget: u64,
    pub has_other_datacentres: bool,
    /// The part of the budget that running requests hold, times `FAR_FACTOR`, as all amounts that are held.
    held: u64,
    /// The root, and the classes of roles, addresses and flows.
    classes: Vec<Class<T>>,
    free: Vec<usize>,
    roles: Map<Option<Arc<str>>, usize>,
    addresses: Map<(usize, IpAddr), usize>,
    flows: Map<Flow, usize>,
    /// The flow of the last request. Requests come in runs from one connection, so this spares most of them the hash.
    /// Invariant: it is in `flows`, because `tick` clears it before it frees any class.
    last: Option<(Flow, usize)>,
    /// Whether the recent flows have several clients or tables.
    is_shared: bool,
    /// Ticks for which another node is still believed to have other clients.
    shared_elsewhere_for: u32,
    ticks: u32,
    /// The starts of the current window of the counts, and of the one before.
    windows: [Option<Mono>; 2],
    tickets: u64,
    /// Requests that have got their turn, each with what it holds, until the caller takes them.
    pub granted: Vec<(T, u64)>,
}

struct Class<T> {
    parent: usize,
    weight: u64,
    children: usize,
    /// The weights of the children that have open requests; for a flow, the number of these requests.
    open: u64,
    /// The virtual time at which the class's next turn starts.
    start: u128,
    /// The virtual time of the last turn of a child.
    now: u128,
    /// The children that wait, by their `start`.
    backlog: BTreeSet<(u128, usize)>,
    // Only flows use the fields from here on.
    waiting: BTreeMap<u64, (T, Demand)>,
    held: u64,
    /// The moving mean of the cost of requests that learn theirs from the answer.
    estimate: Option<u64>,
    idle_ticks: u32,
    /// The current window, and the one before.
    counts: [Counts; 2],
}

/// The state of a request that has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Holds(u64),
    /// The request waits, under this ticket.
    Waits(u64),
}

impl<T> Class<T> {
    fn below(parent: usize) -> Self {
        Class {
            parent,
            weight: 1,
            children: 0,
            open: 0,
            start: 0,
            now: 0,
            backlog: BTreeSet::new(),
            waiting: BTreeMap::new(),
            held: 0,
            estimate: None,
            idle_ticks: 0,
            counts: Default::default(),
        }
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue {
            budget: TURNS_DEFAULT,
            has_other_datacentres: false,
            held: 0,
            classes: vec![Class::below(ROOT)],
            free: Vec::new(),
            roles: Map::default(),
            addresses: Map::default(),
            flows: Map::default(),
            last: None,
            is_shared: false,
            shared_elsewhere_for: 0,
            ticks: 0,
            windows: [None; 2],
            tickets: 0,
            granted: Vec::new(),
        }
    }
}

impl<T> Queue<T> {
    /// Adds a request, and returns its flow's class. `waiter` is called if it must wait.
    pub fn join(&mut self, sender: Sender, demand: Demand, waiter: impl FnOnce() -> T) -> (usize, Place) {
        let Sender { role, weight, address } = sender;
        let flow = self.class_of(Flow { role, address, table: demand.table, kind: demand.kind });
        let role = self.classes[self.classes[flow].parent].parent;
        if self.classes[role].weight != weight.max(1) {
            self.set_weight(role, weight.max(1));
        }
        self.open(flow);
        let amount = self.amount(flow, demand);
        let is_free = self.held < self.capacity() && self.classes[ROOT].backlog.is_empty();
        if is_free || (self.classes[flow].waiting.is_empty() && self.is_within_share(flow, amount)) {
            self.held += amount;
            self.classes[flow].held += amount;
            return (flow, Place::Holds(amount));
        }
        self.tickets += 1;
        self.classes[flow].waiting.insert(self.tickets, (waiter(), demand));
        self.charge(flow, 0);
        (flow, Place::Waits(self.tickets))
    }

    /// Ends a request. `measured` is the cost that its answer shows.
    pub fn leave(&mut self, flow: usize, place: Place, measured: Option<u64>, counts: Counts) {
        let class = &mut self.classes[flow];
        class.counts[0].add(counts);
        class.idle_ticks = 0;
        if let Some(cost) = measured {
            class.estimate = Some(class.estimate.map_or(cost, |earlier| earlier.midpoint(cost)));
        }
        match place {
            Place::Holds(amount) => (class.held, self.held) = (class.held - amount, self.held - amount),
            Place::Waits(ticket) => {
                class.waiting.remove(&ticket);
                self.charge(flow, 0);
            }
        }
        self.close(flow);
        if !self.classes[ROOT].backlog.is_empty() {
            self.grant_free();
            while self.first_amount(flow).is_some_and(|amount| self.is_within_share(flow, amount)) {
                self.grant(flow);
            }
        }
    }

    /// Counts a request that never joined.
    pub fn count(&mut self, flow: Flow, counts: Counts) {
        let flow = self.class_of(flow);
        self.classes[flow].counts[0].add(counts);
        self.classes[flow].idle_ticks = 0;
    }

    /// Gives out the free part of the budget.
    pub fn grant_free(&mut self) {
        while self.held < self.capacity() && !self.classes[ROOT].backlog.is_empty() {
            let mut class = ROOT;
            while let Some(&(start, child)) = self.classes[class].backlog.first() {
                (self.classes[class].now, class) = (start, child);
            }
            self.grant(class);
        }
    }

    /// Forgets the flows that have been idle for long.
    pub fn tick(&mut self, now: Mono) {
        self.ticks = (self.ticks + 1) % WINDOW_TICKS;
        if self.ticks == 0 || self.windows[0].is_none() {
            self.windows = [Some(now), self.windows[0]];
        }
        self.last = None;
        self.shared_elsewhere_for = self.shared_elsewhere_for.saturating_sub(1);
        let idle_max = if self.flows.len() > FLOWS_MAX { 1 } else { IDLE_TICKS_MAX };
        let (classes, free) = (&mut self.classes, &mut self.free);
        for class in self.flows.values() {
            let class = &mut classes[*class];
            class.idle_ticks = if class.open > 0 { 0 } else { class.idle_ticks + 1 };
            if self.ticks == 0 {
                class.counts[1] = take(&mut class.counts[0]);
            }
        }
        let mut stays = |class: usize, is_unused: &dyn Fn(&Class<T>) -> bool| {
            let (is_unused, parent) = (is_unused(&classes[class]), classes[class].parent);
            if is_unused {
                classes[parent].children -= 1;
                free.push(class);
            }
            !is_unused
        };
        self.flows.retain(|_, class| stays(*class, &|it| it.idle_ticks > idle_max));
        self.addresses.retain(|_, class| stays(*class, &|it| it.children == 0));
        self.roles.retain(|_, class| stays(*class, &|it| it.children == 0));
        self.is_shared = self.flows.keys().next().is_some_and(|first| self.has_others_than(first));
        self.grant_free();
    }

    /// Notes that another node serves another client or table, whose requests meet those of this node at the replicas.
    pub fn note_shared_elsewhere(&mut self) {
        self.shared_elsewhere_for = IDLE_TICKS_MAX;
    }

    /// The counts of both windows, and the time that they cover.
    pub fn loads(&self, now: Mono) -> (Vec<FlowLoad>, Duration) {
        let load = |(flow, class): (&Flow, &usize)| {
            let [mut counts, earlier] = self.classes[*class].counts;
            counts.add(earlier);
            FlowLoad { flow: flow.clone(), counts }
        };
        let [current, earlier] = self.windows;
        (self.flows.iter().map(load).collect(), now.since(earlier.or(current).unwrap_or(now)))
    }

    fn is_alone(&self) -> bool {
        !self.is_shared && self.shared_elsewhere_for == 0
    }

    fn capacity(&self) -> u64 {
        self.budget * FAR_FACTOR * if self.is_alone() { ALONE_FACTOR } else { 1 }
    }

    fn cost(&self, flow: usize, demand: Demand) -> u64 {
        demand.cost.or(self.classes[flow].estimate).unwrap_or(FIRST_ESTIMATE).max(1)
    }

    /// The part of the budget that a request holds.
    fn amount(&self, flow: usize, demand: Demand) -> u64 {
        use Consistency::{Any, LocalOne, LocalQuorum, One};
        let is_by_key = matches!(demand.kind, Kind::Read | Kind::Write);
        let is_far = self.has_other_datacentres && !matches!(demand.level, Any | One | LocalOne | LocalQuorum);
        match (is_by_key, self.cost(flow, demand).min(HELD_MAX)) {
            (true, _) if self.is_alone() && is_far => 1,
            (true, _) if self.is_alone() => HELD_ALONE,
            (true, cost) if is_far => cost,
            // The pages of scans take memory at any distance, and without a neighbour too.
            (_, cost) => cost * FAR_FACTOR,
        }
    }

    fn first_amount(&self, flow: usize) -> Option<u64> {
        self.classes[flow].waiting.first_key_value().map(|(_, (_, demand))| self.amount(flow, *demand))
    }

    /// Invariant: the flow has an open request. The shares of all such flows add up to the capacity.
    fn is_within_share(&self, flow: usize, amount: u64) -> bool {
        let (mut share, mut class) = (u128::from(self.capacity()), flow);
        while class != ROOT {
            let Class { parent, weight, .. } = self.classes[class];
            (share, class) = (share * u128::from(weight) / u128::from(self.classes[parent].open), parent);
        }
        u128::from(self.classes[flow].held + amount) <= share
    }

    fn grant(&mut self, flow: usize) {
        let Some((_, (waiter, demand))) = self.classes[flow].waiting.pop_first() else {
            unreachable!("a flow in a backlog has a waiting request")
        };
        let amount = self.amount(flow, demand);
        self.held += amount;
        self.classes[flow].held += amount;
        self.charge(flow, self.cost(flow, demand));
        self.granted.push((waiter, amount));
    }

    /// Moves the virtual times of a flow, its address and its role, and their places in the backlogs.
    fn charge(&mut self, flow: usize, cost: u64) {
        let mut at = flow;
        while at != ROOT {
            let Class { parent, weight, start, ref waiting, ref backlog, .. } = self.classes[at];
            let waits = !waiting.is_empty() || !backlog.is_empty();
            let above = &mut self.classes[parent];
            // A class that did not wait has saved nothing up, and owes no more than a large request.
            let latest = above.now + u128::from(DEBT_MAX) * TIME_PER_COST / u128::from(weight);
            let from = if above.backlog.remove(&(start, at)) { start } else { start.clamp(above.now, latest) };
            let start = from + u128::from(cost) * TIME_PER_COST / u128::from(weight);
            above.backlog.extend(waits.then_some((start, at)));
            (self.classes[at].start, at) = (start, parent);
        }
    }

    fn open(&mut self, flow: usize) {
        let (mut at, mut more) = (flow, 1);
        loop {
            let class = &mut self.classes[at];
            class.open += more;
            if class.open > more || at == ROOT {
                return;
            }
            (at, more) = (class.parent, class.weight);
        }
    }

    fn close(&mut self, flow: usize) {
        let (mut at, mut less) = (flow, 1);
        loop {
            let class = &mut self.classes[at];
            class.open -= less;
            if class.open > 0 || at == ROOT {
                return;
            }
            (at, less) = (class.parent, class.weight);
        }
    }

    #[cold]
    fn set_weight(&mut self, role: usize, weight: u64) {
        // The bound keeps the sum of all weights within a word.
        let (earlier, weight) = (self.classes[role].weight, weight.min(u32::MAX.into()));
        if self.classes[role].open > 0 {
            self.classes[ROOT].open = self.classes[ROOT].open - earlier + weight;
        }
        self.classes[role].weight = weight;
    }

    #[inline]
    fn class_of(&mut self, flow: Flow) -> usize {
        match &self.last {
            Some((last, class)) if *last == flow => *class,
            _ => self.look_up(flow),
        }
    }

    #[inline(never)]
    fn look_up(&mut self, flow: Flow) -> usize {
        let class = self.flows.get(&flow).copied().unwrap_or_else(|| self.add_flow(flow.clone()));
        self.last = Some((flow, class));
        class
    }

    #[cold]
    fn add_flow(&mut self, flow: Flow) -> usize {
        let role = self.roles.get(&flow.role).copied().unwrap_or_else(|| self.add_class(ROOT));
        self.roles.insert(flow.role.clone(), role);
        let address = self.addresses.get(&(role, flow.address)).copied().unwrap_or_else(|| self.add_class(role));
        self.addresses.insert((role, flow.address), address);
        self.is_shared = self.is_shared || self.has_others_than(&flow);
        let class = self.add_class(address);
        self.flows.insert(flow, class);
        class
    }

    fn has_others_than(&self, flow: &Flow) -> bool {
        self.flows.keys().any(|it| (&it.role, it.address, it.table) != (&flow.role, flow.address, flow.table))
    }

    fn add_class(&mut self, parent: usize) -> usize {
        self.classes[parent].children += 1;
        let Some(class) = self.free.pop() else {
            self.classes.push(Class::below(parent));
            return self.classes.len() - 1;
        };
        self.classes[class] = Class::below(parent);
        class
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        let Class { children, open, backlog, .. } = &self.classes[ROOT];
        (self.held, *children, *open, backlog.len(), self.free.len() + 1) == (0, 0, 0, 0, self.classes.len())
    }
}
