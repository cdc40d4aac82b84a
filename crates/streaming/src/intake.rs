//! Fetches the data of the partitions that this node is about to own. Pure.
//!
//! A partition is fetched page by page: a page is asked of a source, its rows are applied like any write, and when all are
//! durable the next one follows. A partition has arrived once every page of each of its sources is durable here. After
//! a crash an unfinished partition goes on from its last checkpoint. A page that comes twice is harmless, because apply is a
//! join. A partition whose source is damaged or faulty begins again at other owners.

use crate::{
    arrived::{Arrived, Checkpoint, Part},
    limits,
    pace::Pace,
    source::Within,
};
use kula_fault::{Mutant, planted};
use kula_lattice::codec::{Input, decode_partition};
use kula_placement::{Arrival, Ring};
use kula_resources::{Pacer, RateLimiter, Work};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::streaming::{Cursor, Fetch, Fetched, FetchedRow};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

/// The cause of a node that is slowed down, and has no partition that is stuck.
pub(crate) const YIELDS: &str = "yields to clients, whose requests have become slower";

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
    Tick,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    Fetch {
        ticket: Ticket,
        from: NodeId,
        fetch: Fetch,
        /// Set if the page begins within a partition; the variant decides the verb.
        within: Option<Within>,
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
    pub fn new(me: NodeId, ring: Arc<Ring>, mut arrived: Arrived) -> Intake {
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
        self.bytes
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
        self.resume(now, effects);
        self.begin(now, reaches, effects);
        self.store(now, effects);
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
            if self.copies.contains_key(&partition) {
                continue;
            }
            if now < self.next_start && self.copies.values().any(|copying| !copying.waits_to_retry(now)) {
                start_at = Some(self.next_start);
                break;
            }
            let arrivals = &self.wanted[&partition];
            match parts_of(arrivals, reaches, &[]) {
                Ok(parts) => {
                    self.copies.insert(partition, Copying::new(arrivals[0].since, parts));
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
        if self.ring.transfer.as_ref().is_some_and(|transfer| transfer.is_paused) {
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
                    effects.push(Effect::Fetch { ticket, from: part.source, fetch, within });
                    Stage::Asked(ticket)
                }
            };
        }
        for (partition, since) in ended {
            self.copies.remove(&partition);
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
        let sources = match predecessor {
            Some(node) if faulty.contains(node) => quorum.choose(is_usable)?,
            Some(_) | None => arrival.choose(is_usable)?,
        };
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
mod tests {
    use super::*;
    use crate::fixture::{joining, node};
    use kula_disk::SimDisk;
    use kula_placement::{Phase, PhaseStep, RingNode, StagedChange};
    use kula_wire::Blob;

    fn step(intake: &mut Intake, now: u64, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        intake.step(Mono::from_millis(now), event, &|_| true, &mut effects);
        effects
    }

    /// Answers every fetch with an empty page, until the intake asks to store an arrival.
    fn until_stored(intake: &mut Intake) -> Vec<Effect> {
        let mut effects = step(intake, 1_000, Event::Tick);
        loop {
            let asked = effects.iter().find_map(|effect| match effect {
                Effect::Fetch { ticket, .. } => Some(*ticket),
                Effect::Apply { .. } | Effect::Store(_) => None,
            });
            if effects.iter().any(|effect| matches!(effect, Effect::Store(_))) {
                return effects;
            }
            let answer = Some(Fetched::Page { rows: Vec::new(), next: None });
            let ticket = asked.unwrap_or_else(|| panic!("{effects:?}"));
            effects = step(intake, 1_000, Event::Fetched { ticket, answer });
        }
    }

    #[test]
    fn a_disk_without_room_is_asked_again_later_and_not_at_once() {
        let ring = Arc::new(joining(3, 4));
        let mut intake = Intake::new(node(4).id, ring, Arrived::default());
        until_stored(&mut intake);
        let stores = |effects: &[Effect]| effects.iter().any(|effect| matches!(effect, Effect::Store(_)));
        assert!(!stores(&step(&mut intake, 1_000, Event::Stored { is_durable: false })));
        assert_eq!(intake.arrived(), &Arrived::default());
        assert!(stores(&step(&mut intake, 1_200, Event::Tick)));
        step(&mut intake, 1_200, Event::Stored { is_durable: true });
        assert_eq!(intake.arrived().runs().len(), 1);
    }

    #[test]
    fn a_page_that_is_not_the_last_is_followed_by_the_next() {
        let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
        let asked = |effects: &[Effect]| {
            let fetch = effects.iter().find_map(|effect| match effect {
                Effect::Fetch { ticket, fetch, .. } => Some((*ticket, fetch.clone())),
                Effect::Apply { .. } | Effect::Store(_) => None,
            });
            fetch.unwrap()
        };
        let (ticket, first) = asked(&step(&mut intake, 1_000, Event::Tick));
        assert_eq!(first.after, None);
        let after =
            Cursor { table: kula_types::TableId([7; 16]), shard: 0, token: first.first, key: Blob(b"k"[..].into()) };
        let answer = Some(Fetched::Page { rows: Vec::new(), next: Some(after.clone()) });
        let (_, second) = asked(&step(&mut intake, 1_000, Event::Fetched { ticket, answer }));
        assert_eq!(second, Fetch { after: Some(after), ..first });
    }

    #[test]
    fn a_node_fetches_more_partitions_at_once_from_another_data_centre() {
        let fetches = |dc: &str| {
            let joins = StagedChange::Join { node: RingNode { dc: dc.into(), ..node(4) } };
            let ring = crate::fixture::ring(2, 64, 3).with_staged(joins).unwrap().begin_transfer(false).unwrap();
            let steps: Vec<_> =
                (0..64).map(|partition| PhaseStep { partition, from: Phase::Old, is_back: false }).collect();
            let mut intake =
                Intake::new(node(4).id, Arc::new(ring.with_steps(&steps).unwrap().unwrap()), Arrived::default());
            step(&mut intake, 1_000, Event::Tick).iter().filter(|effect| matches!(effect, Effect::Fetch { .. })).count()
        };
        assert_eq!([fetches("dc1"), fetches("dc2")], [8, 32]);
    }

    #[test]
    fn a_throttled_node_fetches_one_partition_and_passes_it_if_it_is_stuck() {
        let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
        intake.pacer.spend(Work::Streaming, Mono::default(), 1);
        intake.pacer.tick(Mono::default(), kula_wire::verbs::streaming::Foreground { requests: 100, slow: 50 });
        let effects = step(&mut intake, 1_000, Event::Tick);
        let [Effect::Fetch { ticket, fetch: stuck, .. }] = &effects[..] else { panic!("{effects:?}") };
        let effects = step(&mut intake, 1_000, Event::Fetched { ticket: *ticket, answer: Some(Fetched::NotYet) });
        assert!(matches!(&effects[..], [Effect::Fetch { fetch, .. }] if fetch != stuck), "{effects:?}");
    }

    #[test]
    fn beside_clients_partitions_begin_one_by_one_and_a_page_is_stored_in_quarters() {
        for (requests, fetches, stored_rows) in [(0, limits::FETCHES_MAX, 128), (100, 1, 32)] {
            let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
            intake.pacer.tick(Mono::default(), kula_wire::verbs::streaming::Foreground { requests, slow: 0 });
            let effects = step(&mut intake, 1_000, Event::Tick);
            assert_eq!(effects.len(), fetches);
            assert_eq!(intake.next_page(), (requests > 0).then(|| Mono::from_millis(1_010)));
            assert_eq!(step(&mut intake, 1_010, Event::Tick).len(), usize::from(requests > 0));
            let Effect::Fetch { ticket, fetch, .. } = &effects[0] else { panic!("{effects:?}") };
            let (table, partition) = (kula_types::TableId([7; 16]), Blob(vec![0; 1 << 10].into()));
            let rows = vec![FetchedRow { table, token: fetch.first, key: Blob::default(), partition }; 128];
            let answer = Some(Fetched::Page { rows, next: None });
            let effects = step(&mut intake, 1_010, Event::Fetched { ticket: *ticket, answer });
            assert!(matches!(&effects[..], [Effect::Apply { rows, .. }] if rows.len() == stored_rows));
        }
    }

    /// A wake-up that was due stayed due during the pause, so the actor woke itself without end.
    #[test]
    fn a_paused_transfer_waits_for_no_page() {
        let ring = joining(3, 4);
        let mut intake = Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::default());
        intake.next_page = Some(Mono::from_millis(900));
        step(&mut intake, 1_000, Event::Ring(Arc::new(ring.with_pause(true).unwrap().unwrap())));
        assert_eq!(intake.next_page(), None);
    }

    #[test]
    fn what_arrived_counts_for_one_attempt_only() {
        let ring = joining(3, 4);
        let mut intake = Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::default());
        until_stored(&mut intake);
        step(&mut intake, 1_000, Event::Stored { is_durable: true });
        let partition = intake.arrived().runs()[0].first;
        let stepped = |ring: &Ring, is_back| {
            let from = ring.transfer.as_ref().unwrap().phases[partition as usize];
            ring.with_steps(&[PhaseStep { partition, from, is_back }]).unwrap().unwrap()
        };
        let back = stepped(&ring, true);
        step(&mut intake, 1_000, Event::Ring(Arc::new(back.clone())));
        assert!(intake.arrived().runs().is_empty());
        step(&mut intake, 1_000, Event::Ring(Arc::new(stepped(&back, false))));
        assert!(intake.arrived().runs().is_empty());
    }

    /// Fetches the pages of a mebibyte that the intake asks for, `pages` of them in each partition, until `is_killed` for the
    /// number of pages that were sent. Returns that number.
    fn fetch_pages(intake: &mut Intake, disk: &SimDisk, pages: u64, is_killed: impl Fn(u64) -> bool) -> u64 {
        let (table, content) = (kula_types::TableId([7; 16]), Blob(vec![0; 1 << 20].into()));
        let (mut events, mut sent) = (VecDeque::from([Event::Tick]), 0);
        let mut now = 0;
        while let Some(event) = events.pop_front().filter(|_| !is_killed(sent)) {
            now += 1;
            events.extend(step(intake, now, event).into_iter().map(|effect| match effect {
                Effect::Fetch { ticket, fetch, .. } => {
                    sent += 1;
                    let number = 1 + fetch.after.map_or(0, |after| after.token.0.abs_diff(fetch.first.0));
                    let (token, key) = (kula_types::Token(fetch.first.0 + number.cast_signed()), Blob::default());
                    let rows = vec![FetchedRow { table, token, key: key.clone(), partition: content.clone() }];
                    let next = (number < pages).then_some(Cursor { table, shard: 0, token, key });
                    Event::Fetched { ticket, answer: Some(Fetched::Page { rows, next }) }
                }
                Effect::Apply { ticket, .. } => Event::Applied { ticket, is_durable: true },
                Effect::Store(arrived) => Event::Stored { is_durable: arrived.store(disk).is_ok() },
            }));
        }
        sent
    }

    #[test]
    fn each_of_ten_crashes_costs_less_than_64_mib_though_partitions_are_larger() {
        const PAGES: u64 = 200;
        let (ring, disk) = (Arc::new(joining(3, 4)), SimDisk::new(1));
        let start = || Intake::new(node(4).id, Arc::clone(&ring), Arrived::load(&disk).unwrap());
        let all = PAGES * start().wanted.len() as u64;
        let mut random = kula_clock::Random::new(1);
        for _ in 0..10 {
            let left = |intake: &mut Intake| fetch_pages(intake, &SimDisk::new(2), PAGES, |_| false);
            let (before, killed_at) = (left(&mut start()), 1 + random.next() % (all / 11));
            let sent = fetch_pages(&mut start(), &disk, PAGES, |sent| sent >= killed_at);
            let resent = sent + left(&mut start()) - before;
            assert!(resent < 64, "{resent} MiB after {sent}");
        }
        let mut last = start();
        fetch_pages(&mut last, &disk, PAGES, |_| false);
        assert_eq!(last.bytes_left(), Some(0));
    }

    #[test]
    fn a_checkpoint_counts_for_one_attempt_only() {
        let (ring, disk) = (joining(3, 4), SimDisk::new(1));
        let start = |ring: &Ring| Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::load(&disk).unwrap());
        fetch_pages(&mut start(&ring), &disk, 100, |sent| sent > 50);
        assert!(!start(&ring).copies.is_empty());
        let stepped = |ring: &Ring, is_back| {
            let phases = (0..).zip(&ring.transfer.as_ref().unwrap().phases);
            let steps: Vec<_> = phases.map(|(partition, &from)| PhaseStep { partition, from, is_back }).collect();
            ring.with_steps(&steps).unwrap().unwrap()
        };
        assert!(start(&stepped(&stepped(&ring, true), false)).copies.is_empty());
    }
}
