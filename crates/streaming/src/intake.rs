//! Fetches the data of the partitions that this node is about to own. Pure.
//!
//! A partition is fetched page by page: a page is asked of a source, its rows are applied like any write, and when all are
//! durable the next one follows. A partition has arrived once every page of each of its sources is durable here. After
//! a crash an unfinished partition goes on from its last checkpoint. A page that comes twice is harmless, because apply is a
//! join. A partition whose source is damaged or faulty begins again at other owners.
//!
//! A partition's large tables come first, as SSTables (`sstables/schedule.rs`).

use crate::{
    arrived::{Arrived, Checkpoint, Part},
    limits,
    pace::Pace,
    source::Within,
    sstables::{Control, Failure, Piece, PieceRules, schedule::Schedule},
};
use kula_fault::{Mutant, planted};
use kula_lattice::codec::{Input, decode_partition};
use kula_placement::{Arrival, Ring};
use kula_resources::{Pacer, RateLimiter, Work};
use kula_types::{Mono, NodeId, TableId};
use kula_wire::verbs::{
    sstables::{AskSizes, Sizes},
    streaming::{Cursor, Fetch, Fetched, FetchedRow},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

/// The cause of a node that is slowed down, and has no partition that is stuck.
pub const YIELDS: &str = "yields to clients, whose requests have become slower";

/// Identifies a page that was asked for. Numbers are never reused, so late answers match nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket(pub u64);

#[derive(Debug)]
pub enum Event {
    /// A newer ring is in force.
    Ring(Arc<Ring>),
    /// The answer to `Effect::Fetch`; None if there was none.
    Fetched {
        ticket: Ticket,
        answer: Option<Fetched>,
    },
    /// The answer to `Effect::Apply`: whether every row is durable.
    Applied {
        ticket: Ticket,
        is_durable: bool,
    },
    /// The answer to `Effect::Store`.
    Stored {
        is_durable: bool,
    },
    /// The answer to `Effect::AskSizes`; None if there was none.
    Sized {
        ticket: Ticket,
        sizes: Option<Sizes>,
    },
    /// The answer to `Effect::Copy`.
    Copied {
        ticket: Ticket,
        failure: Option<Failure>,
    },
    /// The answer to `Effect::Compare`. The error is the cause for operators, and empty if they need not know.
    Compared {
        ticket: Ticket,
        outcome: Result<(), String>,
    },
    Tick,
}

#[derive(Debug)]
pub enum Effect {
    Fetch {
        ticket: Ticket,
        from: NodeId,
        fetch: Fetch,
        /// Set if the page begins within a partition; the variant decides the verb.
        within: Option<Within>,
        /// The tables that have arrived as SSTables.
        copied: Vec<TableId>,
    },
    AskSizes {
        ticket: Ticket,
        from: NodeId,
        ask: AskSizes,
    },
    Copy {
        ticket: Ticket,
        piece: Piece,
        control: Arc<Control>,
    },
    /// Compare an adopted piece with a second whole owner.
    Compare {
        ticket: Ticket,
        piece: Piece,
        control: Arc<Control>,
    },
    Apply {
        ticket: Ticket,
        rows: Vec<FetchedRow>,
    },
    /// Make these arrivals durable.
    Store(Arrived),
}

pub struct Intake {
    me: NodeId,
    ring: Arc<Ring>,
    /// The data that this node has to fetch under the ring in force, by partition.
    wanted: BTreeMap<u32, Vec<Arrival>>,
    /// The durable arrivals. Invariant: the ring in force still asks for each of them.
    arrived: Arrived,
    /// Partitions that have arrived since the last store, and are being made durable or will be at the next tick.
    news: Vec<(u32, u64)>,
    storing: Option<Arrived>,
    /// Earliest time of the next store, after the disk was full.
    store_again_at: Mono,
    stored: Mono,
    /// Bytes that were applied since the last store.
    unsaved_bytes: u64,
    pace: Pace,
    pacer: Pacer,
    /// `streaming.rate`; None for no bound.
    rate_max: Option<u64>,
    limiter: RateLimiter,
    /// Earliest time at which the next page may be stored or asked for; None if no page waits for the pace.
    next_page: Option<Mono>,
    /// Earliest time at which a further partition may begin.
    next_start: Mono,
    copies: BTreeMap<u32, Copying>,
    /// The rules for moving SSTables; None on a node that moves only rows.
    rules: Option<PieceRules>,
    schedule: Schedule,
    next_ticket: u64,
    /// Bytes fetched for the transfer under way, since this process started.
    bytes: u64,
    /// Partitions that those bytes have completed.
    completed: u64,
    /// The reason why the last page waits.
    cause: String,
}

/// A partition that is being fetched.
struct Copying {
    since: u64,
    /// The parts that are left, the current one first.
    parts: VecDeque<Part>,
    stage: Stage,
    /// The portions of the current page that follow the one in `stage`.
    portions: VecDeque<Vec<FetchedRow>>,
    /// Sources that could not read the partition, or sent something else.
    faulty: Vec<NodeId>,
    /// Whether a page is durable, so that a checkpoint saves work.
    has_begun: bool,
    /// Time of the first request in a row that got no answer.
    silent_since: Option<Mono>,
}

/// Start of the next page.
struct Next {
    after: Cursor,
    /// The position in the partition `after` at which the last page ended, if it has more.
    within: Option<Within>,
}

enum Stage {
    Asked(Ticket),
    Applying {
        ticket: Ticket,
        began: Mono,
        rows: Vec<FetchedRow>,
        next: Option<Next>,
    },
    /// The rows of the last page, if they are to be applied again.
    Waiting {
        until: Mono,
        page: Option<(Vec<FetchedRow>, Option<Next>)>,
    },
}

impl Intake {
    /// The intake of a node that moves only rows.
    pub fn new(me: NodeId, ring: Arc<Ring>, arrived: Arrived) -> Intake {
        Intake::with_pieces(me, ring, arrived, None)
    }

    pub fn with_pieces(me: NodeId, ring: Arc<Ring>, mut arrived: Arrived, rules: Option<PieceRules>) -> Intake {
        let schedule = Schedule::resume(std::mem::take(&mut arrived.copied));
        let resumed = |Checkpoint { partition, since, parts }| {
            (partition, Copying { has_begun: true, ..Copying::new(since, parts) })
        };
        let copies = arrived.checkpoints.drain(..).map(resumed).collect();
        let mut intake = Intake {
            me,
            ring: Arc::clone(&ring),
            wanted: BTreeMap::new(),
            arrived,
            news: Vec::new(),
            storing: None,
            store_again_at: Mono::default(),
            stored: Mono::default(),
            unsaved_bytes: 0,
            pace: Pace::new(),
            pacer: Pacer::default(),
            limiter: RateLimiter::default(),
            rate_max: None,
            next_page: None,
            next_start: Mono::default(),
            copies,
            rules,
            schedule,
            next_ticket: 0,
            bytes: 0,
            completed: 0,
            cause: String::new(),
        };
        intake.take_ring(ring);
        intake
    }

    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        if self.rate_max != bytes_per_second {
            (self.rate_max, self.limiter) = (bytes_per_second, RateLimiter::default());
        }
    }

    pub fn pace_by(&mut self, pacer: Pacer) {
        self.pacer = pacer;
    }

    /// Partitions that may be fetched at the same time. Once clients have suffered, they are as many as the rate stores pages in a
    /// tick: more would only make the sources read them in one burst.
    fn fetches_max(&self) -> usize {
        let Some(rate) = self.pacer.rate(Work::Streaming).filter(|_| self.pacer.has_yielded(Work::Streaming)) else {
            return limits::FETCHES_MAX;
        };
        let bytes = usize::try_from(rate * kula_types::span::millis(limits::TICK) / 1_000).unwrap_or(usize::MAX);
        (bytes / limits::PAGE_BYTES).clamp(1, limits::FETCHES_MAX)
    }

    /// Time between the starts of two partitions: that of a page at the pacer's rate.
    fn starts_apart(&self) -> Duration {
        let millis = self.pacer.rate(Work::Streaming).map_or(0, |rate| limits::PAGE_BYTES as u64 * 1_000 / rate);
        Duration::from_millis(millis).min(limits::STARTS_APART_MAX)
    }

    fn portion_bytes(&self) -> usize {
        let in_span = |rate| usize::try_from(rate * kula_types::span::millis(limits::PORTION_SPAN) / 1_000).ok();
        let bytes = self.pacer.rate(Work::Streaming).and_then(in_span).unwrap_or(usize::MAX);
        bytes.clamp(limits::PORTION_BYTES_MIN, limits::PAGE_BYTES)
    }

    pub fn ring(&self) -> &Arc<Ring> {
        &self.ring
    }

    pub fn arrived(&self) -> &Arrived {
        &self.arrived
    }

    /// The source and the request of a page that is awaited.
    pub(crate) fn asked(&self, ticket: Ticket) -> Option<&Part> {
        let is_asked = |copying: &&Copying| matches!(copying.stage, Stage::Asked(asked) if asked == ticket);
        self.copies.values().find(is_asked)?.parts.front()
    }

    /// Earliest time at which the next page may be stored or asked for; None if no page waits for the pace.
    pub fn next_page(&self) -> Option<Mono> {
        self.next_page
    }

    pub fn bytes(&self) -> u64 {
        self.bytes + self.schedule.running_bytes()
    }

    /// Estimate of the bytes that this node has still to fetch, from the partitions so far; None before the first one.
    pub fn bytes_left(&self) -> Option<u64> {
        let is_due = |arrival: &Arrival| arrival.node == self.me && !self.has(arrival.partition, arrival.since);
        let due = self.ring.arrivals_left().into_iter().filter(is_due).map(|arrival| arrival.partition);
        let left = due.collect::<BTreeSet<u32>>().len() as u64;
        if left == 0 { Some(0) } else { self.bytes.saturating_mul(left).checked_div(self.completed) }
    }

    /// Whether all pages of a partition are durable here.
    fn has(&self, partition: u32, since: u64) -> bool {
        self.arrived.has(partition, since) || self.news.contains(&(partition, since))
    }

    /// The reason why this node waits, as text for operators; empty if it does not wait.
    pub fn cause(&self) -> &str {
        if self.cause.is_empty() && self.is_fetching() && self.pacer.is_yielding() {
            return YIELDS;
        }
        &self.cause
    }

    /// Whether partitions of this node are in `Phase::Both`.
    pub fn is_fetching(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// `reaches` tells whether a node is considered reachable.
    pub fn step(&mut self, now: Mono, event: Event, reaches: &dyn Fn(NodeId) -> bool, effects: &mut Vec<Effect>) {
        match event {
            Event::Ring(ring) if ring.version > self.ring.version => self.take_ring(ring),
            Event::Ring(_) | Event::Tick => {}
            Event::Fetched { ticket, answer } => self.fetched(now, ticket, answer, reaches, effects),
            Event::Applied { ticket, is_durable } => self.applied(now, ticket, is_durable, reaches),
            Event::Sized { ticket, sizes } => {
                if let Some(source) = self.rules.and_then(|rules| self.schedule.sized(now, ticket, sizes, rules)) {
                    self.cause = format!("{} did not answer", self.name_of(source));
                }
            }
            Event::Copied { ticket, failure: None } if self.schedule.compare_at(now, ticket) => {}
            Event::Copied { ticket, failure } => self.copied(now, ticket, failure),
            Event::Compared { ticket, outcome: Ok(()) } => self.copied(now, ticket, None),
            Event::Compared { ticket, outcome: Err(cause) } => {
                if self.schedule.compare_at(now.after(limits::PIECE_RETRY), ticket) && !cause.is_empty() {
                    self.cause = cause;
                }
            }
            Event::Stored { is_durable } => {
                if !is_durable {
                    self.store_again_at = now.after(limits::RETRY);
                    self.cause = "this node's disk has no room".into();
                }
                if let Some(stored) = self.storing.take().filter(|_| is_durable) {
                    self.news.retain(|(partition, since)| !stored.has(*partition, *since));
                    self.arrived = stored;
                    self.arrived.keep_current(&self.ring);
                }
            }
        }
        self.plan_pieces(now, reaches, effects);
        self.resume(now, effects);
        self.begin(now, reaches, effects);
        self.store(now, effects);
    }

    /// Plans the partitions that have begun to move or have changed their sources, and starts their pieces.
    fn plan_pieces(&mut self, now: Mono, reaches: &dyn Fn(NodeId) -> bool, effects: &mut Vec<Effect>) {
        let Some(rules) = self.rules.filter(|_| !self.is_paused()) else { return };
        let schedule = &mut self.schedule;
        self.copies.retain(|partition, copying| {
            copying.faulty.len() <= schedule.faulty(*partition).len() || !schedule.avoid(*partition, &copying.faulty)
        });
        let mut due = Vec::new();
        for partition in self.schedule.unplanned(now, rules) {
            match parts_of(&self.wanted[&partition], reaches, self.schedule.faulty(partition)) {
                Ok(parts) => due.push((partition, parts)),
                Err(source) => self.cause = format!("waits for {}", self.name_of(source)),
            }
        }
        if !due.is_empty() {
            self.schedule.ask_sizes(due, rules, effects);
        }
        self.schedule.start_pieces(&self.ring, rules, effects);
        self.schedule.start_comparisons(now, effects);
    }

    fn copied(&mut self, now: Mono, ticket: Ticket, failure: Option<Failure>) {
        let bytes = self.schedule.ended(now, ticket, failure.as_ref());
        self.bytes += bytes;
        match failure {
            None => {
                self.unsaved_bytes += bytes;
                self.cause.clear();
            }
            Some(Failure::Unanswered(source)) => self.cause = format!("{} did not answer", self.name_of(source)),
            Some(Failure::Later(cause)) if !cause.is_empty() => self.cause = cause,
            Some(Failure::Later(_) | Failure::NeedsRows(_) | Failure::Disk(_)) => {}
        }
    }

    fn is_paused(&self) -> bool {
        self.ring.transfer.as_ref().is_some_and(|transfer| transfer.is_paused)
    }

    /// Makes new arrivals durable, and the positions in unfinished partitions.
    fn store(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let has_arrivals =
            !self.news.is_empty() && (self.copies.is_empty() || now.since(self.stored) >= limits::STORE_EVERY);
        let is_due = has_arrivals || self.unsaved_bytes >= limits::CHECKPOINT_BYTES;
        if !is_due || self.storing.is_some() || now < self.store_again_at {
            return;
        }
        (self.stored, self.unsaved_bytes) = (now, 0);
        let mut arrived = self.arrived.clone();
        self.news.iter().for_each(|(partition, since)| arrived.insert(*partition, *since));
        self.storing = Some(arrived.clone());
        for (&partition, copying) in self.copies.iter().filter(|(_, copying)| copying.has_begun) {
            arrived.checkpoints.push(Checkpoint { partition, since: copying.since, parts: copying.parts.clone() });
        }
        arrived.copied = self.schedule.checkpoint();
        effects.push(Effect::Store(arrived));
    }

    fn take_ring(&mut self, ring: Arc<Ring>) {
        let begun = |ring: &Ring| ring.transfer.as_ref().map(|transfer| transfer.begun);
        if begun(&self.ring) != begun(&ring) {
            (self.bytes, self.completed) = (0, 0);
        }
        self.ring = ring;
        self.wanted.clear();
        self.cause.clear();
        for arrival in self.ring.arrivals().into_iter().filter(|arrival| arrival.node == self.me) {
            self.wanted.entry(arrival.partition).or_default().push(arrival);
        }
        let wanted = &self.wanted;
        let is_wanted = |partition: &u32, since: u64| wanted.get(partition).is_some_and(|all| all[0].since == since);
        self.copies.retain(|partition, copying| is_wanted(partition, copying.since));
        self.news.retain(|(partition, since)| is_wanted(partition, *since));
        self.arrived.keep_current(&self.ring);
        let left = self.wanted.iter().map(|(partition, arrivals)| (*partition, arrivals[0].since));
        let has_pieces = self.rules.is_some();
        let left = left.filter(|(partition, since)| has_pieces && !self.has(*partition, *since)).collect();
        self.schedule.take_wanted(&left, self.is_paused());
        self.copies.keys().for_each(|partition| self.schedule.set_ready(*partition));
    }

    /// Begins further partitions, as many as may be fetched at once.
    fn begin(&mut self, now: Mono, reaches: &dyn Fn(NodeId) -> bool, effects: &mut Vec<Effect>) {
        let due = self.wanted.iter().filter(|(partition, arrivals)| !self.has(**partition, arrivals[0].since));
        let due: Vec<u32> = due.map(|(partition, _)| *partition).collect();
        if due.is_empty() {
            self.cause.clear();
        }
        let (fetches_max, mut start_at) = (self.fetches_max(), None);
        for partition in due {
            // Partitions whose source is unreachable do not count towards the limit of concurrent fetches.
            let is_active = |copying: &&Copying| copying.parts.front().is_none_or(|part| reaches(part.source));
            let active = || self.copies.values().filter(is_active);
            // A partition that is stuck at its source must not use up the few fetches of a throttled node.
            let moving = active().filter(|copying| !copying.waits_to_retry(now));
            let is_distant = |copying: &Copying| {
                copying.parts.front().is_none_or(|part| self.ring.are_distant(part.source, self.me))
            };
            let is_throttled = fetches_max < limits::FETCHES_MAX;
            let factor = if !is_throttled && active().all(is_distant) { limits::DISTANT_FETCHES_FACTOR } else { 1 };
            if active().count() >= factor * limits::FETCHES_MAX || moving.count() >= factor * fetches_max {
                break;
            }
            if self.copies.contains_key(&partition) || !self.schedule.is_ready(partition) {
                continue;
            }
            if now < self.next_start && self.copies.values().any(|copying| !copying.waits_to_retry(now)) {
                start_at = Some(self.next_start);
                break;
            }
            let arrivals = &self.wanted[&partition];
            let faulty = self.schedule.faulty(partition).to_vec();
            match parts_of(arrivals, reaches, &faulty) {
                Ok(parts) => {
                    self.copies.insert(partition, Copying { faulty, ..Copying::new(arrivals[0].since, parts) });
                    self.next_start = now.after(self.starts_apart());
                }
                // A partition whose sources are away holds up no other one.
                Err(source) => self.cause = format!("waits for {}", self.name_of(source)),
            }
        }
        self.resume(now, effects);
        self.next_page = self.next_page.into_iter().chain(start_at).min();
    }

    fn name_of(&self, node: NodeId) -> String {
        self.ring.name_of(node)
    }

    /// Continues partitions whose wait is over.
    fn resume(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.next_page = None;
        if self.is_paused() {
            return;
        }
        let mut ended = Vec::new();
        let mut busy: usize = self.copies.values().map(Copying::storing_bytes).sum();
        for (&partition, copying) in &mut self.copies {
            let Stage::Waiting { until, page } = &mut copying.stage else { continue };
            if *until > now {
                continue;
            }
            if let Some((rows, _)) = page {
                let bytes = bytes_of(rows);
                let paid = now.after(self.limiter.debt(now).max(self.pacer.wait(Work::Streaming, now)));
                match self.pace.begins(now, busy, bytes).map(|begins| begins.max(paid)) {
                    Some(begins) if begins <= now => {
                        busy += bytes;
                        self.limiter.charge(now, bytes as u64, self.rate_max.unwrap_or(0));
                        self.pacer.spend(Work::Streaming, now, bytes as u64);
                    }
                    // This page goes on when another page ends, or when the pace allows it.
                    later => {
                        self.next_page = self.next_page.into_iter().chain(later).min();
                        continue;
                    }
                }
            }
            let Some(part) = copying.parts.front() else {
                ended.push((partition, copying.since));
                continue;
            };
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            copying.stage = match page.take() {
                Some((rows, next)) => {
                    effects.push(Effect::Apply { ticket, rows: rows.clone() });
                    Stage::Applying { ticket, began: now, rows, next }
                }
                None => {
                    let (fetch, within) = (part.fetch.clone(), part.within.clone());
                    let copied = self.schedule.copied_tables(partition, &fetch);
                    effects.push(Effect::Fetch { ticket, from: part.source, fetch, within, copied });
                    Stage::Asked(ticket)
                }
            };
        }
        for (partition, since) in ended {
            self.copies.remove(&partition);
            self.schedule.forget(partition);
            self.news.push((partition, since));
            self.completed += 1;
        }
    }

    fn fetched(
        &mut self,
        now: Mono,
        ticket: Ticket,
        answer: Option<Fetched>,
        reaches: &dyn Fn(NodeId) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let portion_bytes = self.portion_bytes();
        let is_asked = |copying: &Copying| matches!(copying.stage, Stage::Asked(asked) if asked == ticket);
        let Some((partition, copying)) = self.copies.iter_mut().find(|(_, copying)| is_asked(copying)) else { return };
        let Some(part) = copying.parts.front() else { return };
        let (source, arrivals) = (part.source, &self.wanted[partition]);
        let is_faulty = answer.as_ref().is_some_and(|answer| !is_sound(part, answer));
        let wait = Stage::Waiting { until: now.after(limits::RETRY), page: None };
        copying.silent_since = copying.silent_since.or(Some(now)).filter(|_| answer.is_none());
        let mut take = |rows: Vec<FetchedRow>, next: Option<Next>| {
            if rows.is_empty() {
                copying.pass(next);
                return Stage::Waiting { until: now, page: None };
            }
            self.bytes += bytes_of(&rows) as u64;
            copying.portions = portions(rows, portion_bytes);
            Stage::Waiting { until: now, page: copying.portions.pop_front().map(|rows| (rows, next)) }
        };
        let (stage, cause) = match answer {
            _ if is_faulty => {
                copying.avoid(source, arrivals, reaches);
                (wait, Some("sent a page that is not the one asked for"))
            }
            Some(Fetched::Page { rows, next }) => (take(rows, next.map(|after| Next { after, within: None })), None),
            Some(Fetched::PageWithin { rows, next: after, from }) => {
                (take(rows, Some(Next { after, within: Some(Within::Row(from)) })), None)
            }
            Some(Fetched::PageCut { rows, next: after, from }) => {
                (take(rows, Some(Next { after, within: Some(Within::Part(from)) })), None)
            }
            Some(Fetched::NotYet) => (wait, None),
            Some(Fetched::Damaged) => {
                copying.avoid(source, arrivals, reaches);
                (wait, Some("cannot read a part of it"))
            }
            None => {
                // A silent source is exchanged if it is one of a quorum. The replica that gives the range up has no substitute.
                if !reaches(source)
                    && copying.silent_since.is_some_and(|since| now.since(since) >= limits::SOURCE_PATIENCE)
                    && let Ok(parts) = parts_of(arrivals, reaches, &copying.faulty)
                {
                    copying.parts = parts;
                }
                (wait, Some("did not answer"))
            }
        };
        copying.stage = stage;
        if let Some(cause) = cause {
            self.cause = format!("{} {cause}", self.name_of(source));
        }
        self.resume(now, effects);
    }

    fn applied(&mut self, now: Mono, ticket: Ticket, is_durable: bool, reaches: &dyn Fn(NodeId) -> bool) {
        let is_applying =
            |copying: &Copying| matches!(&copying.stage, Stage::Applying { ticket: asked, .. } if *asked == ticket);
        let Some((partition, copying)) = self.copies.iter_mut().find(|(_, copying)| is_applying(copying)) else {
            return;
        };
        let waiting = Stage::Waiting { until: now, page: None };
        let Stage::Applying { began, rows, next, .. } = std::mem::replace(&mut copying.stage, waiting) else { return };
        self.pace.ended(now, now.since(began));
        let mut is_done = is_durable;
        if planted(Mutant::ArrivalNotDurable) {
            is_done = true;
        }
        if is_done {
            self.unsaved_bytes += bytes_of(&rows) as u64;
            if let Some(rows) = copying.portions.pop_front() {
                copying.stage = Stage::Waiting { until: now, page: Some((rows, next)) };
                return;
            }
            copying.has_begun = true;
            return copying.pass(next);
        }
        let until = now.after(limits::RETRY);
        // Rows are decoded a second time only here, after a failure.
        match copying.parts.front().map(|part| part.source).filter(|_| !rows.iter().all(is_readable)) {
            Some(source) => {
                copying.avoid(source, &self.wanted[partition], reaches);
                copying.stage = Stage::Waiting { until, page: None };
                self.cause = format!("{} sent a row that cannot be read", self.name_of(source));
            }
            None => {
                copying.stage = Stage::Waiting { until, page: Some((rows, next)) };
                self.cause = "this node could not store a page".into();
            }
        }
    }
}

/// Divides a page into portions of about `bytes_max`, because clients' writes wait behind each.
fn portions(rows: Vec<FetchedRow>, bytes_max: usize) -> VecDeque<Vec<FetchedRow>> {
    let (mut portions, mut bytes) = (VecDeque::<Vec<FetchedRow>>::new(), bytes_max);
    for row in rows {
        if bytes >= bytes_max {
            portions.push_back(Vec::new());
            bytes = 0;
        }
        bytes += row.partition.0.len();
        if let Some(portion) = portions.back_mut() {
            portion.push(row);
        }
    }
    portions
}

fn is_readable(row: &FetchedRow) -> bool {
    decode_partition(&mut Input::new(&row.partition.0)).is_ok()
}

fn bytes_of(rows: &[FetchedRow]) -> usize {
    rows.iter().map(|row| row.partition.0.len()).sum()
}

impl Copying {
    fn new(since: u64, parts: VecDeque<Part>) -> Copying {
        let stage = Stage::Waiting { until: Mono::default(), page: None };
        Copying {
            since,
            parts,
            stage,
            portions: VecDeque::new(),
            faulty: Vec::new(),
            has_begun: false,
            silent_since: None,
        }
    }

    fn waits_to_retry(&self, now: Mono) -> bool {
        matches!(self.stage, Stage::Waiting { until, page: None } if until > now)
    }

    fn storing_bytes(&self) -> usize {
        if let Stage::Applying { rows, .. } = &self.stage { bytes_of(rows) } else { 0 }
    }

    /// Begins again without this source, if enough other owners are within reach. Otherwise the source is asked again.
    fn avoid(&mut self, source: NodeId, arrivals: &[Arrival], reaches: &dyn Fn(NodeId) -> bool) {
        self.faulty.push(source);
        match parts_of(arrivals, reaches, &self.faulty) {
            Ok(parts) => self.parts = parts,
            Err(_) => drop(self.faulty.pop()),
        }
    }

    /// Advances past a finished page.
    fn pass(&mut self, next: Option<Next>) {
        match (next, self.parts.front_mut()) {
            (Some(next), Some(part)) => (part.fetch.after, part.within) = (Some(next.after), next.within),
            (None, _) | (_, None) => drop(self.parts.pop_front()),
        }
    }
}

/// Whether a page has only keys of the requested range, and advances the cursor. Protects from a faulty peer.
fn is_sound(Part { fetch, within, .. }: &Part, answer: &Fetched) -> bool {
    let (rows, next, from) = match answer {
        Fetched::Page { rows, next } => (rows, next.as_ref(), None),
        Fetched::PageWithin { rows, next, from } => (rows, Some(next), Some(Within::Row(from.clone()))),
        Fetched::PageCut { rows, next, from } => (rows, Some(next), Some(Within::Part(from.clone()))),
        Fetched::NotYet | Fetched::Damaged => return true,
    };
    let position = |cursor: &Cursor| (cursor.table, cursor.shard, cursor.token);
    let leads_on = match (&fetch.after, next) {
        (Some(after), Some(next)) => (next, &from) != (after, within) && position(next) >= position(after),
        (None, _) | (_, None) => true,
    };
    leads_on && rows.iter().all(|row| (fetch.first..=fetch.last).contains(&row.token))
}

/// The parts to read from each source. The error is a source that is needed and is away or among the `faulty` ones.
fn parts_of(
    arrivals: &[Arrival],
    reaches: &dyn Fn(NodeId) -> bool,
    faulty: &[NodeId],
) -> Result<VecDeque<Part>, NodeId> {
    let is_usable = |node: NodeId| reaches(node) && !faulty.contains(&node);
    let mut parts = VecDeque::new();
    for arrival in arrivals {
        let Arrival { since, keyspace, range, predecessor, quorum, .. } = arrival;
        let mut sources = match predecessor {
            Some(node) if faulty.contains(node) => quorum.choose(is_usable)?,
            Some(_) | None => arrival.choose(is_usable)?,
        };
        // A source that keeps its replica may lack sealed rows without knowing it, and a copy of it alone would be the second such.
        if let [only] = sources[..]
            && Some(only) != *predecessor
        {
            sources.extend(quorum.owners.iter().copied().find(|owner| *owner != only && is_usable(*owner)));
        }
        for source in sources {
            for (first, last) in range.spans().into_iter().map(RangeInclusive::into_inner) {
                let fetch = Fetch { since: *since, keyspace: keyspace.to_string(), first, last, after: None };
                parts.push_back(Part { source, fetch, within: None });
            }
        }
    }
    Ok(parts)
}

#[cfg(test)]
mod tests;
