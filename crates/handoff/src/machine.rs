//! Delivers the hints of one target: decides when each is sent, what an answer means, and how far the log is delivered.
//!
//! Hints are sent in log order, many at a time, and each is done when the target has acknowledged it. The *delivered
//! position* is the end of the longest prefix of done hints. After a crash or a lost link, delivery resumes there, so
//! some hints may be sent twice but none is skipped. Only the hints that were read ahead are in memory. The machine is
//! pure: it returns effects, and the caller answers some of them with an event at once.
//!
//! Delivery proceeds in *runs*. A run delivers what the log held when the run began (`target_log`).

use crate::{
    limits,
    record::Hint,
    step::{DeliveryEvent, Effect, Event, Outcome, Progress, Ticket},
    target_log::{Chunk, after},
};
use kula_disk::log::Position;
use kula_fault::{Mutant, Site, buggify, planted};
use kula_resources::{Pacer, RateLimiter, Work};
use kula_types::{Mono, Timestamp};
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// Bounds for the hints that are read ahead and in flight. Tests use small numbers.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub read_records: usize,
    pub read_bytes: usize,
    pub in_flight: usize,
    pub in_flight_bytes: usize,
}

impl Default for Window {
    fn default() -> Self {
        Window {
            read_records: limits::READ_RECORDS,
            read_bytes: limits::READ_BYTES,
            in_flight: limits::IN_FLIGHT_MAX,
            in_flight_bytes: limits::IN_FLIGHT_BYTES_MAX,
        }
    }
}

pub struct Delivery {
    window: Window,
    rate: DeliveryRate,
    is_reachable: bool,
    /// Hints appended to the log since the run began. The next run delivers them.
    appended: u64,
    /// Hints among `appended` that the target could not apply yet and that were moved to the end of the log.
    requeued: u64,
    run: Option<DeliveryRun>,
    /// The answer to an `Effect::Begin` or `Effect::Read` is outstanding.
    is_reading: bool,
    /// Number of the next ticket. Tickets are never reused, so a late answer matches nothing.
    next_ticket: u64,
    in_flight: usize,
    in_flight_bytes: usize,
    /// The first hint of a series with the time of its sending, and the shortest time that such a hint has taken since
    /// the target became reachable.
    timed: Option<(Ticket, Mono)>,
    round_trip: Option<Duration>,
    /// Time before which nothing is sent or read, because the target refused a hint or this node's disk had no room.
    hold: Option<Mono>,
    backoff: Duration,
    /// Time before which no run begins, because the log holds only hints that the target cannot apply yet.
    next_run: Option<Mono>,
    run_wait: Duration,
    totals: Option<DeliveryTotals>,
}

/// One pass over the hints that the log held when the run began.
struct DeliveryRun {
    /// Hints that were read and are behind the delivered position, in log order. The first one has ticket `base`.
    slots: VecDeque<Slot>,
    base: u64,
    /// Lowest ticket that was never sent.
    unsent: u64,
    /// Refused hints, each with the time of its next attempt.
    retries: BTreeSet<(Mono, Ticket)>,
    /// Size of the hints in `slots` that are not done.
    held_bytes: usize,
    /// Position of the next hint to read.
    next: Position,
    /// Whether all hints of the run were read.
    is_read: bool,
    /// The delivered position: all hints before it are done.
    passed: Position,
    left: u64,
    applied: u64,
}

struct Slot {
    position: Position,
    bytes: usize,
    stored: Timestamp,
    state: State,
}

enum State {
    Waiting { hint: Hint, tries: u32 },
    InFlight { hint: Hint, tries: u32 },
    Requeueing { hint: Hint, tries: u32 },
    Done,
}

/// Progress since delivery began, for the log. Ends when the log is drained or the target is lost.
struct DeliveryTotals {
    began: Mono,
    count: u64,
    bytes: u64,
    logged: Mono,
    is_backoff_logged: bool,
}

/// The two bounds on the rate of one target's hints: `hints.rate`, and the node's pacer.
struct DeliveryRate {
    bytes_per_second: u64,
    limiter: RateLimiter,
    pacer: Pacer,
}

impl DeliveryRate {
    /// A hint needs room for its first byte.
    fn wait(&self, now: Mono) -> Duration {
        let mut with_next = self.limiter;
        with_next.charge(now, 1, self.bytes_per_second);
        with_next.wait(now, limits::BURST).max(self.pacer.wait(Work::Hints, now))
    }

    fn charge(&mut self, now: Mono, bytes: u64) {
        self.limiter.charge(now, bytes, self.bytes_per_second);
        self.pacer.spend(Work::Hints, now, bytes);
    }
}

impl Delivery {
    pub(crate) fn set_rate(&mut self, now: Mono, bytes_per_second: u64) {
        self.rate.limiter.change_rate(now, self.rate.bytes_per_second, bytes_per_second);
        self.rate.bytes_per_second = bytes_per_second;
    }

    pub fn new(window: Window, rate: u64, pacer: Pacer) -> Self {
        Delivery {
            window,
            rate: DeliveryRate { bytes_per_second: rate, limiter: RateLimiter::default(), pacer },
            is_reachable: false,
            appended: 0,
            requeued: 0,
            run: None,
            is_reading: false,
            next_ticket: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            timed: None,
            round_trip: None,
            hold: None,
            backoff: limits::BACKOFF_FIRST,
            next_run: None,
            run_wait: limits::STUCK_RUN_FIRST,
            totals: None,
        }
    }

    /// This new delivery, with tickets from `first` on.
    pub fn with_first_ticket(self, first: Ticket) -> Self {
        Delivery { next_ticket: first.0, ..self }
    }

    pub fn next_ticket(&self) -> Ticket {
        Ticket(self.next_ticket)
    }

    /// Whether no hint waits, and no run is under way.
    pub fn is_idle(&self) -> bool {
        self.run.is_none() && self.appended == 0 && !self.is_reading
    }

    pub fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Kept { count } => {
                self.appended += count;
                // New hints need not wait as long as those that the target cannot apply.
                let soon = now.after(limits::STUCK_RUN_FIRST);
                self.next_run = self.next_run.map(|next_run| next_run.min(soon));
            }
            Event::Reachable(is_reachable) => self.reach(now, is_reachable, effects),
            Event::Begun(begun) => self.begun(now, begun, effects),
            Event::Read(chunk) => self.read(now, chunk, effects),
            Event::Answered { ticket, outcome } => self.answered(now, ticket, outcome, effects),
            Event::Requeued { ticket, is_kept } => self.requeue_answered(now, ticket, is_kept, effects),
            Event::Wake => {}
        }
        self.go_on(now, effects);
    }

    /// Time at which the machine needs an `Event::Wake`, unless another event comes first. That is `now` if a wait has ended
    /// since the last step, or the rate has risen.
    pub fn wake_at(&mut self, now: Mono) -> Option<Mono> {
        if !self.is_reachable || self.is_reading {
            return None;
        }
        if let Some(hold) = self.hold {
            return (self.appended > 0 || self.run.is_some()).then_some(hold.max(now));
        }
        let can_send = self.next_to_send(now).is_some();
        match &self.run {
            None => self.next_run.filter(|_| self.appended > 0).map(|next_run| next_run.max(now)),
            Some(run) => {
                let retries = run.retries.first().map(|(at, _)| *at);
                let wants = run.unsent < self.next_ticket || retries.is_some_and(|at| at <= now);
                let throttled = wants.then(|| now.after(self.rate.wait(now))).filter(|opens| *opens > now || can_send);
                [retries.filter(|at| *at > now), throttled].into_iter().flatten().min()
            }
        }
    }

    /// Hints in flight, and their bytes.
    #[cfg(test)]
    pub fn in_flight(&self) -> (usize, usize) {
        (self.in_flight, self.in_flight_bytes)
    }

    /// Hints held in memory, and their bytes.
    #[cfg(test)]
    pub fn held(&self) -> (usize, usize) {
        self.run.as_ref().map_or((0, 0), |run| (run.slots.len(), run.held_bytes))
    }

    fn reach(&mut self, now: Mono, is_reachable: bool, effects: &mut Vec<Effect>) {
        if is_reachable == self.is_reachable {
            return;
        }
        self.is_reachable = is_reachable;
        if is_reachable {
            (self.hold, self.next_run) = (None, None);
            (self.backoff, self.run_wait) = (limits::BACKOFF_FIRST, limits::STUCK_RUN_FIRST);
            return;
        }
        (self.in_flight, self.in_flight_bytes) = (0, 0);
        (self.timed, self.round_trip) = (None, None);
        if let Some(run) = &mut self.run {
            if planted(Mutant::HintDoneBeforeAck) {
                run.pass_in_flight();
            }
            // The hints in memory are dropped and read again later, so that an unreachable target costs no memory.
            run.slots = VecDeque::new();
            run.retries.clear();
            (run.base, run.unsent, run.held_bytes) = (self.next_ticket, self.next_ticket, 0);
            (run.next, run.is_read) = (run.passed, false);
            effects.push(Effect::Pause { before: run.passed });
        }
        if let Some(totals) = self.totals.take() {
            effects.push(Effect::Log(DeliveryEvent::Interrupted(self.progress(&totals, now))));
        }
    }

    /// Takes the next steps that are possible now: sends, reads, or ends the run.
    fn go_on(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if !self.is_reachable || self.is_reading || self.hold.is_some_and(|hold| hold > now) {
            return;
        }
        self.hold = None;
        if self.run.is_none() {
            return self.begin(now, effects);
        }
        self.send(now, effects);
        let Some(run) = &mut self.run else { return };
        let has_room = run.slots.len() <= self.window.read_records && run.held_bytes <= self.window.read_bytes;
        if run.is_read && run.slots.is_empty() {
            self.finish(now, effects);
        } else if !run.is_read && run.unsent == self.next_ticket && has_room {
            let Window { read_records: count_max, read_bytes: bytes_max, .. } = self.window;
            let count_max = if buggify(Site::HintsOneByOne) { 1 } else { count_max };
            self.is_reading = true;
            effects.push(Effect::Read { from: run.next, count_max, bytes_max });
        }
    }

    fn begin(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.appended > 0 && self.next_run.is_none_or(|next_run| next_run <= now) {
            self.next_run = None;
            self.is_reading = true;
            effects.push(Effect::Begin);
        }
    }

    fn begun(&mut self, now: Mono, begun: Option<(Position, u64)>, effects: &mut Vec<Effect>) {
        self.is_reading = false;
        let Some((from, count)) = begun else { return self.back_off(now, "no room on this node's disk", effects) };
        assert!(self.run.is_none(), "one run at a time");
        (self.appended, self.requeued) = (0, 0);
        let base = self.next_ticket;
        self.run = Some(DeliveryRun {
            slots: VecDeque::new(),
            base,
            unsent: base,
            retries: BTreeSet::new(),
            held_bytes: 0,
            next: from,
            is_read: false,
            passed: from,
            left: count,
            applied: 0,
        });
    }

    fn read(&mut self, now: Mono, chunk: Option<Chunk>, effects: &mut Vec<Effect>) {
        self.is_reading = false;
        let Some(chunk) = chunk else { return self.back_off(now, "no file can be opened on this node", effects) };
        let Some(run) = &mut self.run else { return };
        run.next = chunk.next;
        run.is_read = chunk.is_end;
        for (position, hint) in chunk.hints {
            let (bytes, stored) = (hint.bytes(), hint.stored);
            run.held_bytes += bytes;
            run.slots.push_back(Slot { position, bytes, stored, state: State::Waiting { hint, tries: 0 } });
            self.next_ticket += 1;
        }
        assert!(run.base + run.slots.len() as u64 == self.next_ticket, "a ticket for each slot");
        if self.totals.is_none() && !run.slots.is_empty() {
            effects.push(Effect::Log(DeliveryEvent::Begins { count: run.left + self.appended }));
            self.totals =
                Some(DeliveryTotals { began: now, count: 0, bytes: 0, logged: now, is_backoff_logged: false });
        }
    }

    /// The window grows with the round trip, so that a distant target gets its hints as fast as a near one.
    fn in_flight_max(&self) -> usize {
        let times = self.round_trip.unwrap_or_default().as_micros() / limits::IN_FLIGHT_ROUND_TRIP.as_micros();
        let more = usize::try_from(times).unwrap_or(usize::MAX).saturating_mul(limits::IN_FLIGHT_NEAR);
        more.max(limits::IN_FLIGHT_NEAR).min(self.window.in_flight)
    }

    /// The next hint, if the window has room for it, and its entry among the retries. Refused hints whose wait is over come first.
    fn next_to_send(&mut self, now: Mono) -> Option<(Ticket, Option<(Mono, Ticket)>)> {
        let has_room = self.in_flight < self.in_flight_max();
        let run = self.run.as_mut().filter(|_| has_room)?;
        let retries = run.retries.first().copied().filter(|(at, _)| *at <= now);
        let ticket = match retries {
            Some((_, ticket)) => ticket,
            None if run.unsent < self.next_ticket => Ticket(run.unsent),
            None => return None,
        };
        let Some(slot) = run.slot(ticket) else { unreachable!("what waits has a slot") };
        let fits = self.in_flight == 0 || self.in_flight_bytes + slot.bytes <= self.window.in_flight_bytes;
        fits.then_some((ticket, retries))
    }

    /// Sends as many hints as the window and the rate allow.
    fn send(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        while let Some((ticket, retries)) = self.next_to_send(now).filter(|_| self.rate.wait(now).is_zero()) {
            let Some(run) = &mut self.run else { return };
            let Some(slot) = run.slot(ticket) else { unreachable!("what waits has a slot") };
            let bytes = slot.bytes;
            let State::Waiting { hint, tries } = std::mem::replace(&mut slot.state, State::Done) else {
                unreachable!("what waits is not under way")
            };
            slot.state = State::InFlight { hint: hint.clone(), tries };
            match retries {
                Some(retries) => drop(run.retries.remove(&retries)),
                None => run.unsent += 1,
            }
            self.rate.charge(now, bytes as u64);
            self.timed.get_or_insert((ticket, now));
            self.in_flight += 1;
            self.in_flight_bytes += bytes;
            effects.push(Effect::Send { ticket, hint });
        }
    }

    fn answered(&mut self, now: Mono, ticket: Ticket, mut outcome: Outcome, effects: &mut Vec<Effect>) {
        // A missing slot means that delivery was interrupted meanwhile. The hint will be sent again.
        let Some(slot) = self.run.as_mut().and_then(|run| run.slot(ticket)) else { return };
        let State::InFlight { hint, tries } = std::mem::replace(&mut slot.state, State::Done) else {
            unreachable!("one answer for one sending")
        };
        let bytes = slot.bytes;
        self.in_flight -= 1;
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| *timed == ticket)
            && matches!(outcome, Outcome::Applied)
        {
            self.round_trip = Some(self.round_trip.unwrap_or(Duration::MAX).min(now.since(sent)));
        }
        self.in_flight_bytes -= bytes;
        if planted(Mutant::HintFailureIsSuccess) {
            outcome = Outcome::Applied;
        }
        match outcome {
            Outcome::Applied => {
                self.backoff = limits::BACKOFF_FIRST;
                if let Some(run) = &mut self.run {
                    run.applied += 1;
                }
                if let Some(totals) = &mut self.totals {
                    totals.count += 1;
                    totals.bytes += bytes as u64;
                    totals.is_backoff_logged = false;
                }
                self.done(now, ticket, bytes, effects);
            }
            Outcome::NotNow(why) => {
                self.retry(ticket, hint, tries, now);
                self.back_off(now, why, effects);
            }
            Outcome::NotThis(_) if tries + 1 < limits::STUCK_TRIES => {
                self.retry(ticket, hint, tries + 1, now.after(limits::STUCK_FIRST * (1 << tries)));
            }
            Outcome::NotThis(_) => {
                effects.push(Effect::Requeue { ticket, hint: hint.clone() });
                self.put(ticket, State::Requeueing { hint, tries });
            }
            Outcome::Never(why) => {
                effects.push(Effect::GiveUp { hint, why });
                self.done(now, ticket, bytes, effects);
            }
        }
    }

    fn requeue_answered(&mut self, now: Mono, ticket: Ticket, is_kept: bool, effects: &mut Vec<Effect>) {
        if is_kept {
            self.appended += 1;
            self.requeued += 1;
        }
        let Some(slot) = self.run.as_mut().and_then(|run| run.slot(ticket)) else { return };
        let bytes = slot.bytes;
        let State::Requeueing { hint, tries } = std::mem::replace(&mut slot.state, State::Done) else {
            unreachable!("one answer for one requeue")
        };
        if is_kept {
            self.done(now, ticket, bytes, effects);
        } else {
            self.retry(ticket, hint, tries, now.after(limits::STUCK_FIRST));
        }
    }

    fn put(&mut self, ticket: Ticket, state: State) {
        if let Some(slot) = self.run.as_mut().and_then(|run| run.slot(ticket)) {
            slot.state = state;
        }
    }

    /// Schedules the next attempt for the time `at`.
    fn retry(&mut self, ticket: Ticket, hint: Hint, tries: u32, at: Mono) {
        self.put(ticket, State::Waiting { hint, tries });
        if let Some(run) = &mut self.run {
            run.retries.insert((at, ticket));
        }
    }

    /// Pauses delivery to this target. Further refusals during the pause do not lengthen it.
    fn back_off(&mut self, now: Mono, why: &'static str, effects: &mut Vec<Effect>) {
        if self.hold.is_some_and(|hold| hold > now) {
            return;
        }
        let wait = self.backoff;
        self.hold = Some(now.after(wait));
        self.backoff = (wait * 2).min(limits::BACKOFF_MAX);
        let totals = self.totals.as_mut().filter(|totals| wait == limits::BACKOFF_MAX && !totals.is_backoff_logged);
        if let Some(totals) = totals {
            totals.is_backoff_logged = true;
            effects.push(Effect::Log(DeliveryEvent::BacksOff { why, wait }));
        }
    }

    /// Marks a hint as done, and advances the delivered position if no earlier hint is outstanding.
    fn done(&mut self, now: Mono, ticket: Ticket, bytes: usize, effects: &mut Vec<Effect>) {
        self.put(ticket, State::Done);
        let Some(run) = &mut self.run else { return };
        run.held_bytes -= bytes;
        let (mut count, mut passed_bytes, mut newest) = (0, 0, None);
        while let Some(slot) = run.slots.pop_front_if(|slot| matches!(slot.state, State::Done)) {
            run.base += 1;
            run.passed = after(slot.position);
            count += 1;
            passed_bytes += slot.bytes as u64;
            newest = newest.max(Some(slot.stored));
        }
        if let Some(newest) = newest {
            run.left = run.left.saturating_sub(count);
            effects.push(Effect::Passed { before: run.passed, count, bytes: passed_bytes, newest });
        }
        let due = |totals: &DeliveryTotals| now.since(totals.logged) >= limits::LOG_EVERY;
        if let Some(mut totals) = self.totals.take_if(|totals| due(totals)) {
            totals.logged = now;
            effects.push(Effect::Log(DeliveryEvent::Progress(self.progress(&totals, now))));
            self.totals = Some(totals);
        }
    }

    fn finish(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let Some(run) = self.run.take() else { return };
        effects.push(Effect::Finish);
        if self.appended == 0 {
            if let Some(totals) = self.totals.take() {
                effects.push(Effect::Log(DeliveryEvent::Drained(self.progress(&totals, now))));
            }
            return;
        }
        if self.requeued > 0 {
            // Each run rewrites hints that the target cannot apply. If the log holds nothing else, runs become
            // rare.
            let is_hopeless = run.applied == 0 && self.appended == self.requeued;
            if !is_hopeless {
                self.run_wait = limits::STUCK_RUN_FIRST;
            }
            self.next_run = Some(now.after(self.run_wait));
            if is_hopeless {
                self.run_wait = (self.run_wait * 2).min(limits::STUCK_RUN_MAX);
            }
        }
        self.begin(now, effects);
    }

    fn progress(&self, totals: &DeliveryTotals, now: Mono) -> Progress {
        let left = self.appended + self.run.as_ref().map_or(0, |run| run.left);
        Progress { count: totals.count, bytes: totals.bytes, left, took: now.since(totals.began) }
    }
}

impl DeliveryRun {
    fn slot(&mut self, ticket: Ticket) -> Option<&mut Slot> {
        let index = usize::try_from(ticket.0.checked_sub(self.base)?).ok()?;
        self.slots.get_mut(index)
    }

    /// The planted mistake `HintDoneBeforeAck`: a hint counts as delivered once it is sent.
    fn pass_in_flight(&mut self) {
        if let Some(sent) = self.slots.iter().rfind(|slot| matches!(slot.state, State::InFlight { .. })) {
            self.passed = after(sent.position);
        }
    }
}
