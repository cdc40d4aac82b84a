//! The coordinator as a pure machine: requests, replies and wakes come in, sends and answers go out.
//!
//! The machine owns what all requests share: the table of open requests, their bounds, the wakes, the minter. How a
//! write or a read handles a reply is in `write/` and `read/`. Time, ring and schema are arguments. Request ids begin
//! at a random number, so that a reply to a coordinator that restarted after a panic matches no request of the new one.

pub use crate::events::{Effect, Event, HintAnswer, ReplicaAnswer, Tag, View};

use crate::{
    config::RetryBudget,
    events::{Operation, Times},
    holdings::Holdings,
    limits,
    messages::{IndexSearch, KeyRead, KeyWrite},
    mint::Minter,
    nearest::Nearest,
    read::Line,
    scan::{AnyScan, Layouts, Queued, Scanning},
    speed::Speeds,
    turn::{Pending, Pulls, Turn},
};
use kula_actor::Reply;
use kula_clock::Hlc;
use kula_fault::{Site, buggify};
use kula_resources::{
    Account, Size, large_read,
    limits::{SMALL_BYTES, UNCOUNTED_BYTES},
};
use kula_types::{Actor, Load, Map, Mono, NodeId, Overload, Token};
use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

pub struct Machine {
    path: Arc<str>,
    hlc: Arc<Hlc>,
    minter: Minter,
    next_request: u64,
    requests: Map<u64, Pending>,
    /// Time at which each request must be woken. Invariant: one entry for each open request.
    wakes: BTreeSet<(Mono, u64)>,
    /// Bytes of all open requests: encoded writes, and data that reads have received.
    memory: Holdings,
    /// Answered writes that some owner has not acknowledged, and answered reads that still repair, oldest first. They
    /// have bounds of their own, so that an owner that hangs leaves most of the account to new requests.
    stragglers: BTreeSet<u64>,
    stragglers_bytes: usize,
    /// Number of open scans.
    scans: usize,
    /// Scans that wait for an open one to end, oldest first.
    queued_scans: VecDeque<u64>,
    barriers: Vec<Barrier>,
    bounds: Bounds,
    speeds: Speeds,
    nearest: Nearest,
    line: Line,
    layouts: Layouts,
    sibling_log_at: Mono,
    pulls: Pulls,
}

/// A wait for the requests that were open at some moment. It ends by their deadlines, which bounds the waits.
struct Barrier {
    requests: Vec<u64>,
    reply: Reply<()>,
}

/// The room that a request needs before it begins.
#[derive(Clone, Copy)]
enum Demand<'a> {
    /// A read by key holds nothing before its answers are checked, so an empty pool does not stop it.
    Read,
    /// A search holds only keys, so it does not count among the scans.
    Search,
    Scan,
    /// The size of a write is looked at only while the account is short of room.
    Write(&'a KeyWrite),
}

/// Bounds of one coordinator: `limits`, or less in tests.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub in_flight: usize,
    pub stragglers: usize,
    pub stragglers_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            in_flight: limits::IN_FLIGHT_MAX,
            stragglers: limits::STRAGGLERS_MAX,
            stragglers_bytes: limits::STRAGGLERS_BYTES_MAX,
        }
    }
}

impl Bounds {
    /// The bounds of one of `count` coordinators that share an account. Answered writes may take a quarter of it.
    pub fn within(account: &Account, count: usize) -> Bounds {
        let stragglers_bytes = (account.bytes_max() / 4 / count).min(limits::STRAGGLERS_BYTES_MAX);
        Bounds { stragglers_bytes, ..Bounds::default() }
    }
}

/// Index of the coordinator, of `count`, that serves a key. One key always has the same coordinator, so the chain of
/// its dots is unbroken. Coordinators use the low bits of the token, shards the high ones.
pub fn coordinator_of(token: Token, count: usize) -> usize {
    index_of(token.to_unsigned(), count)
}

/// Spreads requests with consecutive numbers over `count` coordinators.
pub(crate) fn index_of(number: u64, count: usize) -> usize {
    usize::try_from(number % count as u64).unwrap_or(0)
}

impl Machine {
    /// `first_request` must be random, and so must `actor`.
    pub fn new(path: Arc<str>, hlc: Arc<Hlc>, actor: Actor, first_request: u64) -> Self {
        Machine {
            path,
            hlc,
            minter: Minter::new(actor),
            next_request: first_request,
            requests: Map::default(),
            wakes: BTreeSet::new(),
            memory: Holdings::new(&kula_resources::Memory::default().coordinator),
            stragglers: BTreeSet::new(),
            stragglers_bytes: 0,
            scans: 0,
            queued_scans: VecDeque::new(),
            nearest: Nearest::default(),
            line: Line::default(),
            layouts: Layouts::default(),
            barriers: Vec::new(),
            bounds: Bounds::default(),
            speeds: Speeds::new(RetryBudget::default()),
            sibling_log_at: Mono::default(),
            pulls: Pulls::default(),
        }
    }

    pub fn with_retry_budget(self, budget: RetryBudget) -> Self {
        Machine { speeds: Speeds::new(budget), ..self }
    }

    /// As `Speeds::avoided`.
    pub(crate) fn avoided(&self, now: Mono) -> Vec<kula_types::NodeId> {
        self.speeds.avoided(now)
    }

    /// Changes `coordinator.retry_budget`, and keeps what is known of the owners' speeds.
    pub fn set_retry_percent(&mut self, percent: u32) {
        self.speeds.set_budget(percent);
    }

    /// The machine of a node with this account. It must have no open request.
    pub fn within(self, account: &Account) -> Self {
        assert!(self.requests.is_empty());
        Machine { memory: Holdings::new(account), ..self }
    }

    pub fn with_bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    #[cfg(test)]
    pub fn spend_all_hedges(&mut self) {
        while self.speeds.spend() {}
    }

    /// Number of requests whose client waits.
    pub fn in_flight(&self) -> usize {
        self.requests.len() - self.stragglers.len()
    }

    /// The id that the next request gets.
    pub const fn upcoming_request(&self) -> u64 {
        self.next_request
    }

    /// Number of answered requests that are not complete on all owners.
    pub fn straggling(&self) -> usize {
        self.stragglers.len()
    }

    /// Time at which `Event::Woken` must be sent at the latest.
    pub fn wake_at(&self) -> Option<Mono> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Changes to another actor id if this one has hardly any sequences left. `draw` gives a random id.
    pub fn renew_if_spent(&mut self, draw: impl FnOnce() -> Actor) {
        if self.minter.is_spent() {
            self.minter = Minter::new(draw());
        }
    }

    pub fn step(&mut self, view: &View<'_>, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Write { write, submitted } => self.begin_write(view, write, submitted, effects),
            Event::Read { read, submitted } => self.begin_read(view, read, submitted, effects),
            Event::Scan { scan, submitted } => self.queue_scan(view, AnyScan::Keys(scan), submitted, effects),
            Event::ScanRows { scan, submitted } => self.queue_scan(view, AnyScan::Rows(scan), submitted, effects),
            Event::SearchRows { search, submitted } => self.begin_search(view, search, submitted, effects),
            Event::Replied { tag, answer } => match self.requests.get(&tag.request) {
                None => effects.push(Effect::Late),
                Some(pending) => {
                    let answer = self.unless_full(answer, pending.bytes());
                    self.resume(view, tag.request, effects, |pending, turn| pending.replied(turn, tag, answer));
                }
            },
            Event::Hinted { request, target, answer } => {
                effects.push(Effect::Hinted(answer));
                // A request that has ended does not need the answer: its hints are with hand-off.
                self.resume(view, request, effects, |pending, turn| pending.hinted(turn, target, answer));
            }
            Event::Suspected { node } => self.suspected(view, node, effects),
            Event::Barrier { reply } => {
                self.barriers.push(Barrier { requests: self.requests.keys().copied().collect(), reply });
            }
            Event::Draining => {
                while let Some(oldest) = self.stragglers.first().copied() {
                    self.crowd_out(view, oldest, effects);
                }
            }
            Event::Woken => self.wake(view, effects),
        }
        while let Some(request) = self.next_scan().or_else(|| self.line.call(view.now)) {
            self.resume(view, request, effects, |pending, turn| pending.woken(turn));
        }
        while self.stragglers.len() > self.bounds.stragglers || self.stragglers_bytes > self.bounds.stragglers_bytes {
            let Some(oldest) = self.stragglers.first().copied() else { break };
            effects.push(Effect::CrowdedOut);
            self.crowd_out(view, oldest, effects);
        }
        self.memory.publish();
        if !self.barriers.is_empty() {
            self.look_at_barriers(effects);
        }
    }

    fn look_at_barriers(&mut self, effects: &mut Vec<Effect>) {
        for barrier in &mut self.barriers {
            while barrier.requests.pop_if(|request| !self.requests.contains_key(request)).is_some() {}
        }
        let passed = self.barriers.extract_if(.., |barrier| barrier.requests.is_empty());
        effects.extend(passed.map(|Barrier { reply, .. }| Effect::BarrierPassed { reply }));
    }

    /// Ends an answered request early to make room. Owners that have not acknowledged its write get hints; a repair is
    /// left to the next read.
    fn crowd_out(&mut self, view: &View<'_>, straggler: u64, effects: &mut Vec<Effect>) {
        self.resume(view, straggler, effects, |pending, turn| {
            pending.abandon(turn);
            None
        });
    }

    /// Looks at every request, which is cheap enough because nodes seldom fail.
    fn suspected(&mut self, view: &View<'_>, node: NodeId, effects: &mut Vec<Effect>) {
        let waits = |(request, pending): (&u64, &Pending)| pending.waits_for(node).then_some(*request);
        let mut waiting: Vec<u64> = self.requests.iter().filter_map(waits).collect();
        waiting.sort_unstable();
        for request in waiting {
            self.resume(view, request, effects, |pending, turn| pending.suspected(turn, node));
        }
    }

    fn begin_write(&mut self, view: &View<'_>, write: Box<KeyWrite>, submitted: Mono, effects: &mut Vec<Effect>) {
        let times = Times::new(view.now, submitted, write.deadline);
        let leaving = view.ring.has_handed_over(view.me).then_some(crate::CoordinatorError::Stopping);
        match leaving.or_else(|| self.overload(times, Demand::Write(&write)).map(Into::into)) {
            Some(refusal) => {
                let operation = Operation::of(&write.change);
                effects.push(Effect::refuse_write(operation, view.now, times, write.reply, refusal));
            }
            None => {
                let request = self.next_request();
                self.turn(view, request, None, effects, |turn| crate::write::begin(turn, *write, times));
            }
        }
    }

    fn begin_read(&mut self, view: &View<'_>, read: Box<KeyRead>, submitted: Mono, effects: &mut Vec<Effect>) {
        let times = Times::new(view.now, submitted, read.deadline);
        match self.overload(times, Demand::Read) {
            Some(overload) => effects.push(Effect::refuse_read(read.form, times.timing(view.now), overload.into())),
            None => {
                let request = self.next_request();
                self.turn(view, request, None, effects, |turn| crate::read::begin(turn, *read, times));
            }
        }
    }

    fn queue_scan(&mut self, view: &View<'_>, scan: AnyScan, submitted: Mono, effects: &mut Vec<Effect>) {
        let times = Times::new(view.now, submitted, scan.deadline());
        self.queued_scans.retain(|request| self.requests.contains_key(request));
        match self.overload(times, Demand::Scan) {
            Some(overload) => effects.push(scan.refuse(times, view.now, overload)),
            None => {
                let (request, queued) = (self.next_request(), Queued { scan, times, path: Arc::clone(&self.path) });
                self.queued_scans.push_back(request);
                self.turn(view, request, None, effects, |_| Some(Box::new(queued)));
            }
        }
    }

    fn next_scan(&mut self) -> Option<u64> {
        if self.scans < limits::SCANS_MAX { self.queued_scans.pop_front() } else { None }
    }

    fn begin_search(&mut self, view: &View<'_>, search: IndexSearch, submitted: Mono, effects: &mut Vec<Effect>) {
        let times = Times::new(view.now, submitted, search.deadline);
        match self.overload(times, Demand::Search) {
            Some(overload) => {
                let timing = times.timing(view.now);
                effects.push(Effect::AnswerSearch { timing, reply: search.reply, answer: Err(overload.into()) });
            }
            None => {
                let request = self.next_request();
                self.turn(view, request, None, effects, |turn| Scanning::begin_search(turn, search, times));
            }
        }
    }

    fn wake(&mut self, view: &View<'_>, effects: &mut Vec<Effect>) {
        // Each woken request ends or asks for a later wake, so the loop ends.
        while let Some((_, request)) = self.wakes.first().copied().filter(|(at, _)| *at <= view.now) {
            self.resume(view, request, effects, |pending, turn| pending.woken(turn));
        }
    }

    /// Runs one step of a request, and keeps the request if it continues. `old_wake` is its entry in `wakes`.
    fn turn(
        &mut self,
        view: &View<'_>,
        request: u64,
        old_wake: Option<Mono>,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Turn<'_, '_>) -> Option<Pending>,
    ) {
        let has_room_to_wait = self.in_flight() < self.bounds.in_flight / 2;
        let (hlc, minter, speeds) = (&*self.hlc, &mut self.minter, &mut self.speeds);
        let (sibling_log_at, pulls) = (&mut self.sibling_log_at, &mut self.pulls);
        let pending = act(&mut Turn {
            view,
            hlc,
            minter,
            speeds,
            nearest: &mut self.nearest,
            line: &mut self.line,
            layouts: &mut self.layouts,
            request,
            has_room_to_wait,
            effects,
            sibling_log_at,
            pulls,
        });
        if !self.line.is_empty() && pending.as_ref().is_none_or(|pending| pending.is_answered()) {
            self.line.leave(request);
        }
        let wake = pending.as_ref().map(|pending| pending.wake_at());
        if wake != old_wake {
            if let Some(at) = old_wake {
                self.wakes.remove(&(at, request));
            }
            self.wakes.extend(wake.map(|at| (at, request)));
        }
        if let Some(pending) = pending {
            if pending.is_answered() {
                self.stragglers.insert(request);
                self.stragglers_bytes += pending.bytes();
            }
            self.memory.add(pending.bytes());
            self.scans += usize::from(pending.is_of_scan());
            self.requests.insert(request, pending);
        }
        debug_assert_eq!(self.requests.len(), self.wakes.len());
    }

    /// Runs one step of a request, unless it has ended.
    fn resume(
        &mut self,
        view: &View<'_>,
        request: u64,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(Pending, &mut Turn<'_, '_>) -> Option<Pending>,
    ) {
        let Some(pending) = self.requests.remove(&request) else { return self.line.leave(request) };
        self.scans -= usize::from(pending.is_of_scan());
        if pending.is_answered() && self.stragglers.remove(&request) {
            self.stragglers_bytes -= pending.bytes();
        }
        self.memory.remove(pending.bytes());
        self.turn(view, request, Some(pending.wake_at()), effects, |turn| act(pending, turn));
    }

    fn next_request(&mut self) -> u64 {
        let next = self.next_request.wrapping_add(1);
        mem::replace(&mut self.next_request, next)
    }

    /// Turns an answer into a refusal if other requests leave no room for it. Its size was unknown when its request began,
    /// which holds `own_bytes` so far.
    fn unless_full(&self, answer: ReplicaAnswer, own_bytes: usize) -> ReplicaAnswer {
        let bytes = answer.counted_bytes();
        let own_large_bytes = if Size::of(own_bytes) == Size::Large { own_bytes } else { 0 };
        match (bytes > 0).then(|| self.memory.account().check(Size::of(own_bytes + bytes), bytes, own_large_bytes)) {
            Some(Err(full)) => large_read::refusal(full, bytes).into(),
            Some(Ok(())) | None => answer,
        }
    }

    /// The reason to refuse a new request: too many requests are open, its deadline passed in the mailbox, or
    /// there is no room for what it demands.
    #[inline]
    fn overload(&self, times: Times, demand: Demand<'_>) -> Option<Overload> {
        if self.in_flight() >= self.bounds.in_flight || buggify(Site::CoordinatorOverloaded) {
            return Some(Overload::count(&self.path, self.in_flight(), self.bounds.in_flight));
        }
        if times.deadline <= times.started {
            return Some(Overload { what: Arc::clone(&self.path), load: Load::Late });
        }
        let account = self.memory.account();
        if account.held_by(Size::Small) >= account.bytes_max() {
            return Some(account.refuse());
        }
        let empty_pool = || account.check(Size::Small, 1, 0).err();
        match demand {
            Demand::Read => None,
            Demand::Search => empty_pool(),
            Demand::Scan => empty_pool().or_else(|| {
                let (queued, max) = (self.queued_scans.len(), limits::SCANS_QUEUED_MAX);
                (queued >= max).then(|| Overload::count(&self.path, queued, max))
            }),
            Demand::Write(write) => empty_pool().or_else(|| {
                let lacks_room =
                    |(size, above)| !account.has_room(size, above + 1) && write.change.value_bytes() > above;
                let sizes = [(Size::Large, SMALL_BYTES), (Size::Small, UNCOUNTED_BYTES)];
                sizes.into_iter().any(lacks_room).then(|| account.refuse())
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Applied, CoordinatorError,
        fixture::{Coordinator, Double, answered, get, put, ring},
    };
    use kula_placement::ReadRepair;
    use kula_resources::{Memory, MemoryPlan};

    fn refusals(effects: &[Effect]) -> Vec<Load> {
        let overloaded = |error: &CoordinatorError| match error {
            CoordinatorError::Overloaded { overload, applied: Applied::No } => Some(overload.load),
            _ => None,
        };
        let of = |effect: &Effect| match effect {
            Effect::AnswerWrite { answer, .. } => answer.as_ref().err().and_then(overloaded),
            Effect::AnswerRead { answer, .. } => answer.as_ref().err().and_then(overloaded),
            _ => None,
        };
        effects.iter().filter_map(of).collect()
    }

    // Promise: P9
    #[test]
    fn requests_and_bytes_in_hand_are_bounded_and_a_refusal_sends_nothing() {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        coordinator.machine = coordinator.machine.with_bounds(Bounds { in_flight: 2, ..Bounds::default() });
        coordinator.write(put("default", "a", "v"));
        coordinator.read(get("default", "b"));
        let (_, effects) = coordinator.write(put("default", "c", "v"));
        assert_eq!((effects.len(), refusals(&effects)), (1, vec![Load::Count { waiting: 2, max: 2 }]));
        let (_, effects) = coordinator.read(get("default", "c"));
        assert_eq!((effects.len(), refusals(&effects)), (1, vec![Load::Count { waiting: 2, max: 2 }]));
        // After the deadline nothing is in hand, and there is room again.
        coordinator.advance(limits::DEADLINE_MAX);
        coordinator.wake();
        assert_eq!((coordinator.machine.in_flight(), coordinator.machine.wake_at()), (0, None));
        let (_, effects) = coordinator.write(put("default", "c", "v"));
        assert_eq!(effects.len(), 3);

        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        coordinator.machine = coordinator.machine.within(&Account::separate("coordinator", 75));
        coordinator.write(put("default", "d", &"x".repeat(100)));
        let (_, effects) = coordinator.write(put("default", "e", "v"));
        assert!(matches!(refusals(&effects)[..], [Load::Bytes { held: 100.., max: 100 }]));
    }

    #[test]
    fn what_owners_sent_to_reads_under_way_is_in_hand_too() {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        coordinator.machine = coordinator.machine.within(&Account::separate("coordinator", 750));
        let mut owner = Double::default();
        let (_, written) = coordinator.write(put("default", "k", &"x".repeat(900)));
        written.iter().for_each(|sent| drop(serve(&mut owner, sent)));
        coordinator.advance(limits::DEADLINE_MAX);
        coordinator.wake();
        let (_, asked) = coordinator.read(get("default", "k"));
        let [(data, answer), (digest, agrees)] =
            asked.iter().map(|sent| serve(&mut owner, sent)).collect::<Vec<_>>().try_into().unwrap();
        let (_, effects) = coordinator.read(get("default", "other"));
        assert_eq!(effects.len(), 2, "there is room");
        coordinator.step(Event::Replied { tag: data, answer });
        let (_, effects) = coordinator.write(put("default", "e", "v"));
        assert!(matches!(refusals(&effects)[..], [Load::Bytes { held: 1_000.., max: 1_000 }]));
        coordinator.step(Event::Replied { tag: digest, answer: agrees });
        let (_, effects) = coordinator.write(put("default", "e", "v"));
        assert_eq!(effects.len(), 3, "it is answered, and there is room again");
    }

    #[test]
    fn reads_that_began_together_keep_no_more_than_the_bound_of_what_they_find() {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        let mut owner = Double::default();
        let (_, written) = coordinator.write(put("default", "k", &"x".repeat(100_000)));
        written.iter().for_each(|sent| drop(serve(&mut owner, sent)));
        coordinator.advance(limits::DEADLINE_MAX);
        coordinator.wake();
        let account = Account::separate("coordinator", 350_000);
        coordinator.machine = coordinator.machine.within(&account);
        let asked: Vec<_> = (0..20).map(|_| coordinator.read(get("default", "k")).1).collect();
        let mut effects = Vec::new();
        for sends in asked {
            let (tag, answer) = serve(&mut owner, &sends[0]);
            effects.extend(coordinator.step(Event::Replied { tag, answer }));
        }
        assert_eq!((effects.len(), refusals(&effects).len()), (17, 17), "no other owner is asked in vain");
        assert!((300_000..350_000).contains(&account.held()), "{account:?}");
        let refused =
            [100_000, 100].map(|bytes| refusals(&coordinator.write(put("default", "w", &"x".repeat(bytes))).1).len());
        assert_eq!(refused, [1, 0], "large requests are refused before small ones");
        assert_eq!(coordinator.read(get("default", "small")).1.len(), 2);
    }

    #[test]
    fn a_small_read_is_served_while_other_messages_have_emptied_the_pool() {
        let plan =
            MemoryPlan { total: 512 << 20, storage: 192 << 20, coordinator: 64 << 20, is_coordinator_set: false };
        let memory = Memory::new(&plan);
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        coordinator.machine = coordinator.machine.within(&memory.coordinator);
        let _held: Vec<_> = std::iter::from_fn(|| memory.coordinator.take(60_000).ok()).collect();
        memory.set_resident(plan.total);
        assert_eq!(refusals(&coordinator.write(put("default", "k", "v")).1).len(), 1, "the pool is empty");
        let (_, asked) = coordinator.read(get("default", "k"));
        let (mut owner, mut effects) = (Double::default(), Vec::new());
        for (tag, answer) in asked.iter().map(|sent| serve(&mut owner, sent)) {
            effects.extend(coordinator.step(Event::Replied { tag, answer }));
        }
        assert!(matches!(effects[..], [Effect::AnswerRead { answer: Ok(_), .. }]), "{effects:?}");

        let mut rest = memory.coordinator.empty_grant(Size::Small);
        rest.set(memory.coordinator.bytes_max());
        assert_eq!(refusals(&coordinator.read(get("default", "k")).1).len(), 1, "reads have a bound too");
    }

    /// An owner's answer to one send.
    fn serve(owner: &mut Double, sent: &Effect) -> (Tag, ReplicaAnswer) {
        let Effect::Send { tag, fence, op, .. } = sent else { panic!("{sent:?}") };
        (*tag, answered(owner.serve(*fence, op)))
    }

    #[test]
    fn a_deadline_too_far_is_brought_forward_and_one_that_passed_is_not_served() {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        let now = coordinator.now;
        let far = crate::KeyWrite { deadline: now.after(10 * limits::DEADLINE_MAX), ..put("default", "k", "v") };
        coordinator.write(far);
        assert_eq!(coordinator.machine.wake_at(), Some(now.after(limits::DEADLINE_MAX)));
        let (_, effects) = coordinator.write(crate::KeyWrite { deadline: now, ..put("default", "k", "v") });
        assert_eq!((effects.len(), refusals(&effects)), (1, vec![Load::Late]));
    }

    fn without_a_lease() -> Coordinator {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        coordinator.machine.hlc = Arc::new(Hlc::starting_above(None));
        coordinator
    }

    #[test]
    fn without_a_lease_of_the_clock_nothing_is_minted_and_reads_keep_their_room() {
        let mut coordinator = without_a_lease();
        coordinator.machine = coordinator.machine.with_bounds(Bounds { in_flight: 2, ..Bounds::default() });
        let is_refused = |effects: &[Effect]| {
            matches!(effects, [Effect::AnswerWrite { answer: Err(CoordinatorError::ClockLease), .. }])
        };
        assert!(coordinator.write(put("default", "k", "v")).1.is_empty());
        assert!(is_refused(&coordinator.write(put("default", "other", "v")).1));
        coordinator.advance(limits::DEADLINE_MAX);
        assert!(is_refused(&coordinator.wake()));
    }

    #[test]
    fn each_kind_of_write_waits_for_the_next_lease() {
        let key = Some(kula_lattice::OpId([1; 16]));
        for (table, op_id) in [("default", None), ("default", key), ("lww", None), ("lww", key)] {
            let (mut coordinator, mut owners, mut answers) = (without_a_lease(), Double::default(), Vec::new());
            let mut effects = coordinator.write(KeyWrite { op_id, ..put(table, "k", "v") }).1;
            for look in 0..5 {
                while let Some(effect) = effects.pop() {
                    if let Effect::AnswerWrite { answer, .. } = &effect {
                        answers.push((look, answer.is_ok()));
                    } else if matches!(effect, Effect::Send { .. }) {
                        let (tag, answer) = serve(&mut owners, &effect);
                        effects.extend(coordinator.step(Event::Replied { tag, answer }));
                    }
                }
                if look == 3 {
                    coordinator.machine.hlc.extend(kula_types::Timestamp::MAX);
                }
                coordinator.advance(limits::LEASE_LOOK);
                effects = coordinator.wake();
            }
            assert_eq!(answers, [(4, true)], "{table} {op_id:?}");
        }
    }
}
