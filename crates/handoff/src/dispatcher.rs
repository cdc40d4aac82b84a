//! Connects each target's hint log with the state machine that delivers it. Work that needs the network, metrics or the
//! log goes to the actor as an `Order`.
//!
//! The dispatcher is synchronous over `Disk`, without threads, actix or clocks, so that a model can test it with
//! crashes and lost answers.

use crate::{
    error::HandoffError,
    extent::Hinted,
    guests::{Epoch, GuestEpochs},
    limits,
    machine::{Delivery, Window},
    record::Hint,
    step::{DeliveryEvent, Effect, Event, Ticket},
    store::HintStore,
    target_log::{Finding, LogFailure, Owed},
};
use kula_types::{Mono, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
};

pub struct Dispatcher {
    store: HintStore,
    deliveries: BTreeMap<NodeId, Delivery>,
    /// Hints that the next `settle` appends to the end of their logs. Bounded by the number of hints in flight.
    requeues: Vec<(NodeId, Ticket, Hint)>,
    /// First ticket of a new delivery: past those of forgotten ones, so that their late answers match nothing.
    first_ticket: Ticket,
    window: Window,
    rate: u64,
    /// The members that may send to one target. A new delivery begins with their least share of the rate.
    members: usize,
    pacer: kula_resources::Pacer,
}

/// Work for the actor.
#[derive(Debug)]
pub enum Order {
    /// Send the hint. The answer is `Event::Answered`.
    Send {
        target: NodeId,
        ticket: Ticket,
        hint: Hint,
    },
    /// Count hints that were acknowledged or given up.
    Delivered {
        count: u64,
        bytes: u64,
    },
    GaveUp {
        target: NodeId,
        hint: Hint,
        why: &'static str,
    },
    /// Report hints that could not be read back from this node's disk.
    Lost {
        target: NodeId,
        lost: Owed,
    },
    Log {
        target: NodeId,
        event: DeliveryEvent,
    },
    Found {
        target: NodeId,
        finding: Finding,
    },
}

/// The result for each hint of a batch, in its order.
pub type Kept = Vec<Result<(), HandoffError>>;

impl Dispatcher {
    pub fn new(store: HintStore, window: Window, rate: u64) -> Self {
        Dispatcher {
            store,
            deliveries: BTreeMap::new(),
            requeues: Vec::new(),
            first_ticket: Ticket(0),
            window,
            rate,
            members: 0,
            pacer: Default::default(),
        }
    }

    /// The dispatcher of a node whose pacer may slow deliveries down.
    #[must_use]
    pub fn paced_by(self, pacer: kula_resources::Pacer) -> Self {
        Dispatcher { pacer, ..self }
    }

    /// Adopts the bounds that an operator has set, also for deliveries that are under way.
    pub(crate) fn retune(&mut self, now: Mono, tunables: &kula_actor::Tunables) {
        if let Some(bytes) = tunables.hints_max_bytes.get() {
            self.store.set_owed_bytes_max(bytes);
        }
        if let Some(rate) = tunables.hints_rate.get().filter(|rate| *rate != self.rate) {
            self.rate = rate;
            let share = self.least_share();
            self.deliveries.values_mut().for_each(|delivery| delivery.set_rate(now, share));
        }
    }

    /// This node's `hints.rate`.
    pub(crate) fn rate(&self) -> u64 {
        self.rate
    }

    pub(crate) fn least_share(&self) -> u64 {
        crate::shares::least_share(self.rate, self.members)
    }

    /// Sets the rate for one target, which never exceeds this node's own.
    pub(crate) fn set_share(&mut self, now: Mono, target: NodeId, share: u64) {
        let share = share.clamp(1, self.rate);
        self.deliveries.entry(target).and_modify(|delivery| delivery.set_rate(now, share));
    }

    /// Resumes delivery of the hints that were on disk at the start.
    pub fn start(&mut self, now: Mono, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        let owed: Vec<(NodeId, u64)> = self.owed().map(|(target, owed)| (target, owed.count)).collect();
        for (target, count) in owed {
            // The count is at least 1, because a log whose hints could not be counted must be read too.
            self.drive(now, target, Event::Kept { count: count.max(1) }, orders)?;
        }
        let owners: Vec<NodeId> = self.store.guests().epochs().keys().copied().collect();
        owners.into_iter().try_for_each(|owner| self.end_guests(owner))?;
        Ok(())
    }

    /// Makes hints durable. The caller sends `Event::Kept` separately, after it has answered, so that no answer waits
    /// for delivery.
    pub fn keep(&mut self, hints: Vec<(NodeId, Hint)>) -> Result<Kept, LogFailure> {
        let is_full = self.store.targets().count() >= limits::TARGETS_MAX;
        if is_full && hints.iter().any(|(target, _)| self.store.target(*target).is_none()) {
            // Targets that are owed nothing must not use up the limit on logs.
            self.forget_idle_targets(|_| true)?;
        }
        self.store.keep(hints)
    }

    /// Deletes what is kept for nodes that have left the ring, once their hints are passed on. Returns whether a count of
    /// hints that were not kept went with it.
    pub fn forget_departed(&mut self, has_left: impl Fn(NodeId) -> bool) -> Result<bool, LogFailure> {
        unless_full(self.forget_idle_targets(&has_left))?;
        let mut lacking = Vec::from_iter(self.not_kept().map(|(target, _)| target).filter(|target| has_left(*target)));
        // Guests whose hints were lost may be the last copies of their writes, so an operator decides about them.
        lacking.retain(|target| {
            self.store.target(*target).is_none() && self.guests().get(target).is_none_or(|it| it.current.is_none())
        });
        unless_full(lacking.iter().try_for_each(|target| self.store.not_kept().forget(*target)))?;
        Ok(!lacking.is_empty())
    }

    fn forget_idle_targets(&mut self, is_one: impl Fn(NodeId) -> bool) -> Result<(), LogFailure> {
        let targets = Vec::from_iter(self.store.targets().map(|(target, _)| target).filter(|target| is_one(*target)));
        for target in targets {
            if self.deliveries.get(&target).is_none_or(Delivery::is_idle) && self.store.forget(target)? {
                let next = self.deliveries.remove(&target).map(|delivery| delivery.next_ticket());
                self.first_ticket = next.map_or(self.first_ticket, |next| next.max(self.first_ticket));
            }
        }
        Ok(())
    }

    /// Lets the rates of new deliveries follow the number of members.
    pub fn follow_ring(&mut self, ring: &kula_placement::Ring) {
        self.members = ring.nodes.len();
    }

    /// Epoch for a guest whose hint was just kept. None if the disk has no room to store a new epoch.
    pub fn guest_epoch(&mut self, owner: NodeId) -> Result<Option<Epoch>, LogFailure> {
        unless_full(self.store.guests().epoch_for(owner))
    }

    /// The epochs of the guests of all owners.
    pub fn guests(&mut self) -> &GuestEpochs {
        self.store.guests().epochs()
    }

    /// Ends the epoch of the owner's guests once it has all its hints. If some were lost, the guests may be the last copies of
    /// their writes, and stay until the owner is healed.
    fn end_guests(&mut self, owner: NodeId) -> Result<(), LogFailure> {
        let lacks_some = self.store.not_kept().iter().any(|(target, _)| target == owner);
        if lacks_some || self.owed_to(owner).count > 0 { Ok(()) } else { self.store.guests().delivered(owner) }
    }

    /// Handles an event of one target and all events that follow from it.
    pub fn drive(
        &mut self,
        now: Mono,
        target: NodeId,
        event: Event,
        orders: &mut Vec<Order>,
    ) -> Result<(), LogFailure> {
        // An answer may come after its target was forgotten.
        if self.store.target(target).is_none() {
            return Ok(());
        }
        let mut events = VecDeque::from([event]);
        let mut effects = Vec::new();
        while let Some(event) = events.pop_front() {
            let rate = self.least_share();
            let new = || Delivery::new(self.window, rate, self.pacer.clone()).with_first_ticket(self.first_ticket);
            let delivery = self.deliveries.entry(target).or_insert_with(new);
            delivery.step(now, event, &mut effects);
            for effect in mem::take(&mut effects) {
                events.extend(self.perform(target, effect, orders)?);
            }
        }
        Ok(())
    }

    /// Moves hints that cannot be applied yet to the end of their logs, with one sync for each target.
    pub fn settle(&mut self, now: Mono, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        let mut batches: BTreeMap<NodeId, (Vec<Ticket>, Vec<Hint>)> = BTreeMap::new();
        for (target, ticket, hint) in mem::take(&mut self.requeues) {
            let (tickets, hints) = batches.entry(target).or_default();
            tickets.push(ticket);
            hints.push(hint);
        }
        for (target, (tickets, hints)) in batches {
            let Some(log) = self.store.target(target) else { continue };
            let is_kept = unless_full(log.append(&hints).and_then(|()| log.sync()))?.is_some();
            for ticket in tickets {
                self.drive(now, target, Event::Requeued { ticket, is_kept }, orders)?;
            }
        }
        Ok(())
    }

    /// Marks the last batch of each log as durable, and stores the counts of hints that were not kept. Called when
    /// idle.
    pub fn seal(&mut self) -> Result<(), LogFailure> {
        self.store.not_kept().write_all()?;
        self.store.targets_mut().try_for_each(|(_, log)| unless_full(log.settle()).map(drop))
    }

    /// Number of hints for each target that will never be delivered, because they were refused, given up or lost.
    /// Counted since the target was last healed.
    pub fn not_kept(&mut self) -> impl Iterator<Item = (NodeId, u64)> {
        self.store.not_kept().iter()
    }

    /// Counts hints that found the actor's queue full.
    pub fn refused(&mut self, target: NodeId, count: u64) -> Result<(), LogFailure> {
        self.store.not_kept().add(target, count);
        self.store.not_kept().write_new()
    }

    /// Resets the count of hints that were not kept, because a repair has brought the target those writes.
    pub fn healed(&mut self, target: NodeId) -> Result<(), LogFailure> {
        self.store.not_kept().forget(target)?;
        self.end_guests(target)
    }

    /// Time of the next call of `wake`.
    pub fn wake_at(&mut self, now: Mono) -> Option<Mono> {
        self.deliveries.values_mut().filter_map(|delivery| delivery.wake_at(now)).min()
    }

    pub fn wake(&mut self, now: Mono, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        self.targets().into_iter().try_for_each(|target| self.drive(now, target, Event::Wake, orders))
    }

    /// The targets for which hints were kept since the start, or found at the start, and that are not forgotten.
    pub fn targets(&self) -> Vec<NodeId> {
        self.deliveries.keys().copied().collect()
    }

    pub fn is_known(&self, target: NodeId) -> bool {
        self.deliveries.contains_key(&target)
    }

    pub fn owed(&self) -> impl Iterator<Item = (NodeId, Owed)> {
        self.store.targets().map(|(target, log)| (target, log.owed()))
    }

    /// The targets that have not acknowledged all their hints, or whose guests are still shown.
    pub fn hinted(&mut self) -> Vec<Hinted> {
        let hosted = BTreeSet::from_iter(self.guests().iter().filter_map(|(owner, it)| it.current.and(Some(*owner))));
        let owed = BTreeSet::from_iter(self.owed().filter(|(_, owed)| owed.count > 0).map(|(target, _)| target));
        let hinted = |&target| {
            let extents = self.store.target(target).map_or_else(Vec::new, |log| log.extents().to_vec());
            let tables = extents.iter().flat_map(|extent| &extent.tables).copied().collect();
            let tokens = extents.iter().flat_map(|extent| extent.spans.values()).copied().collect();
            Hinted { target, tables, tokens, has_guests: hosted.contains(&target) }
        };
        owed.union(&hosted).map(hinted).collect()
    }

    pub fn owed_to(&mut self, target: NodeId) -> Owed {
        self.store.target(target).map(|log| log.owed()).unwrap_or_default()
    }

    #[cfg(test)]
    pub fn delivery(&self, target: NodeId) -> Option<&Delivery> {
        self.deliveries.get(&target)
    }

    fn perform(
        &mut self,
        target: NodeId,
        effect: Effect,
        orders: &mut Vec<Order>,
    ) -> Result<Option<Event>, LogFailure> {
        let Some(log) = self.store.target(target) else { unreachable!("who is delivered to has a log") };
        let (mut answer, mut given_up) = (None, 0);
        let may_be_drained = matches!(effect, Effect::Passed { .. } | Effect::Finish);
        match effect {
            Effect::Begin => {
                let begun = unless_full(log.begin_run())?;
                answer = Some(Event::Begun(begun.map(|from| (from, log.owed().count))));
            }
            Effect::Read { from, count_max, bytes_max } => {
                answer = Some(Event::Read(unless_full(log.read(from, count_max, bytes_max))?));
            }
            Effect::Requeue { ticket, hint } => self.requeues.push((target, ticket, hint)),
            Effect::Passed { before, count, bytes, newest } => {
                log.acknowledged(before, count, bytes, newest)?;
                orders.push(Order::Delivered { count, bytes });
            }
            Effect::Finish => {
                let lost = log.finish_run()?;
                if lost.count > 0 {
                    given_up = lost.count;
                    orders.push(Order::Lost { target, lost });
                }
            }
            Effect::Pause { before } => log.pause(before)?,
            Effect::Send { ticket, hint } => orders.push(Order::Send { target, ticket, hint }),
            Effect::GiveUp { hint, why } => {
                given_up = 1;
                orders.push(Order::GaveUp { target, hint, why });
            }
            Effect::Log(event) => orders.push(Order::Log { target, event }),
        }
        if let Some(log) = self.store.target(target) {
            let findings = log.take_findings();
            if findings.iter().any(Finding::costs_hints) {
                self.store.not_kept().add_unknown(target);
            }
            orders.extend(findings.into_iter().map(|finding| Order::Found { target, finding }));
        }
        if given_up > 0 {
            self.store.not_kept().add(target, given_up);
        }
        self.store.not_kept().write_new()?;
        if may_be_drained {
            self.end_guests(target)?;
        }
        Ok(answer)
    }
}

/// Turns a full disk into None. The caller repeats the step later.
fn unless_full<T>(done: Result<T, LogFailure>) -> Result<Option<T>, LogFailure> {
    match done {
        Ok(done) => Ok(Some(done)),
        Err(LogFailure::DiskFull) => Ok(None),
        Err(broken) => Err(broken),
    }
}
