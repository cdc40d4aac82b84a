//! The reader of the nodes' logs, for the feed of a table and for the archive: whom to ask when, and which page is next.
//!
//! Each log has a *lane* with at most one request or page. A lane that fails waits, and the others go on. A place moves only
//! when its page was sent.

use super::{
    mutant::{Mutant, planted},
    progress::{Gap, Members, Progress},
};
use crate::{
    limits,
    verbs::{LogPage, NoPage, PageFacts, TimedPage},
};
use kula_storage::engine::{ChangesFrom, PastPage};
use kula_types::{Mono, NodeId, Timestamp};
use kula_wire::Blob;
use std::{collections::BTreeMap, time::Duration};

/// The reason why a log is not read on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    #[error("it cannot be reached")]
    Unreachable,
    #[error("it has another schema")]
    OtherSchema,
    #[error("it has a newer ring")]
    NewerRing,
    #[error("its change log is busy, or its disk is full")]
    Busy,
    #[error("its next write is large, and this node is short of memory")]
    NoRoom,
    #[error("its log has a column that this node does not know yet")]
    UnknownColumn,
    #[error("a row of its log cannot be read: {why}")]
    Row { why: String },
}

/// The pauses between the requests of a lane. All lanes ask at the same moments.
#[derive(Clone, Copy)]
pub struct Pace {
    after_writes: Duration,
    after_none: Duration,
    after_failure: Duration,
    /// Whether a node without new writes holds the request until it has one.
    waits: bool,
}

/// A request for the next page of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    pub node: NodeId,
    pub from: ChangesFrom,
    /// Time for which the node may wait for a write.
    pub wait: Duration,
    /// Whether the lane has given up an earlier request, whose answer may still come.
    pub supersedes: bool,
    pub number: u64,
    at: Mono,
    wall: Timestamp,
}

pub struct LogReader {
    pub progress: Progress,
    pace: Pace,
    lanes: BTreeMap<NodeId, Lane>,
    ask_count: u64,
}

#[derive(Default)]
struct Lane {
    state: State,
    /// Time before which the lane neither asks nor offers its page.
    not_before: Mono,
    /// The lane's last failure, until it has finished a page.
    trouble: Option<Trouble>,
    /// The time up to which other logs' pages need not wait for this one, because it was read to its end.
    level_until: Option<Mono>,
}

#[derive(Default)]
enum State {
    #[default]
    Empty,
    /// The last page had no news, so the next request may wait.
    Idle,
    Interrupted,
    Asking(Ask),
    Holding(Box<Held>),
}

/// A page whose events are not all sent.
pub struct Held {
    pub ask: Ask,
    /// The page's mutations, until its owner takes them.
    pub changes: Vec<Blob>,
    pub past: Option<PastPage>,
    about: PageFacts,
    /// A time before the read.
    time: Timestamp,
    settled: u64,
    is_empty: bool,
}

impl From<NoPage> for Trouble {
    fn from(refusal: NoPage) -> Trouble {
        match refusal {
            NoPage::OtherSchema => Trouble::OtherSchema,
            NoPage::Busy => Trouble::Busy,
        }
    }
}

impl Pace {
    /// Each mark of the archive is a time that can be restored, so it asks at a steady rate.
    pub const ARCHIVE: Pace = Pace {
        after_writes: limits::ARCHIVE_POLL_EVERY,
        after_none: limits::ARCHIVE_POLL_EVERY,
        after_failure: limits::ARCHIVE_POLL_EVERY,
        waits: false,
    };

    pub fn of_table(waits: bool) -> Pace {
        let (after_writes, after_none) = (limits::POLL_EVERY, limits::IDLE_POLL_EVERY);
        Pace { after_writes, after_none, after_failure: limits::RETRY_AFTER, waits }
    }
}

impl Lane {
    fn fail(&mut self, trouble: Trouble, pace: Pace, now: Mono) {
        (self.trouble, self.not_before) = (Some(trouble), now.after(now.until_tick(pace.after_failure)));
    }
}

impl Held {
    pub fn facts(&self) -> &PageFacts {
        &self.about
    }

    pub fn is_at_head(&self) -> bool {
        self.about.last == self.about.head
    }
}

impl LogReader {
    pub fn new(progress: Progress, pace: Pace) -> LogReader {
        LogReader { progress, pace, lanes: BTreeMap::new(), ask_count: 0 }
    }

    /// Follows the ring and the keyspaces.
    pub fn follow(&mut self, members: &Members<'_>, now: Timestamp) -> Result<(), Gap> {
        if self.progress.follow(members, now)? {
            self.lanes.retain(|node, _| self.progress.follows(*node));
            // Former replicas count until their logs are read again, and one of them may fail at any moment.
            self.interrupt();
        }
        Ok(())
    }

    /// Gives up the requests that wait for a write, so that their nodes are asked anew.
    pub fn interrupt(&mut self) {
        for lane in self.lanes.values_mut() {
            if matches!(lane.state, State::Idle) || matches!(lane.state, State::Asking(ask) if !ask.wait.is_zero()) {
                lane.state = State::Interrupted;
            }
        }
    }

    /// Gives up all requests and pages. The places stay.
    pub fn clear(&mut self) {
        self.lanes.clear();
    }

    /// The requests that are due. Those that wait are answered just before `mark_at`, so that the mark is recent.
    pub fn asks(
        &mut self,
        now: Mono,
        wall: Timestamp,
        mark_at: Mono,
        is_reached: impl Fn(NodeId) -> bool,
        mut has_room: impl FnMut(NodeId) -> bool,
    ) -> Vec<Ask> {
        let mut left = mark_at.since(now);
        if left < limits::ANSWER_BEFORE_MARK + limits::POLL_EVERY {
            left += limits::MARK_EVERY;
        }
        let mut asks = Vec::new();
        for (node, from) in self.progress.logs() {
            let lane = self.lanes.entry(node).or_default();
            match lane.state {
                State::Holding(_) => {}
                _ if now < lane.not_before => {}
                _ if !is_reached(node) => lane.fail(Trouble::Unreachable, self.pace, now),
                State::Asking(_) => {}
                _ if !has_room(node) => lane.fail(Trouble::NoRoom, self.pace, now),
                State::Empty | State::Idle | State::Interrupted => {
                    let waits = matches!(lane.state, State::Idle) && lane.trouble.is_none();
                    let wait = if waits { left - limits::ANSWER_BEFORE_MARK } else { Duration::ZERO };
                    self.ask_count += 1;
                    let (supersedes, number) = (matches!(lane.state, State::Interrupted), self.ask_count);
                    let ask = Ask { node, from, wait, supersedes, number, at: now, wall };
                    lane.state = State::Asking(ask);
                    asks.push(ask);
                }
            }
        }
        asks
    }

    /// Takes an answer. Returns whether the lane has failed, and holds no page.
    pub fn answered(&mut self, ask: Ask, answer: Result<TimedPage, Trouble>, now: Mono, wall: Timestamp) -> bool {
        let is_awaited = |lane: &&mut Lane| matches!(lane.state, State::Asking(open) if open == ask);
        let Some(lane) = self.lanes.get_mut(&ask.node).filter(is_awaited) else { return false };
        // A hole must be judged by the ranges that its node has.
        let is_early = |about: PageFacts| about.has_hole && about.ring_version > self.progress.ring_version();
        match answer.and_then(|timed| if is_early(timed.page.about) { Err(Trouble::NewerRing) } else { Ok(timed) }) {
            Ok(TimedPage { page: LogPage { about, changes }, settled, waited_ms, past }) => {
                self.progress.received(ask.node, &about, wall);
                // The node measures its wait by its own clock, which may run a little fast.
                let waited = Duration::from_millis(waited_ms.into()).min(ask.wait) * 31 / 32;
                let mut time = ask.wall.saturating_add(waited).min(wall);
                if planted(Mutant::WholeWaitCounted) {
                    time = ask.wall.saturating_add(ask.wait);
                }
                let is_empty = changes.is_empty();
                lane.state = State::Holding(Box::new(Held { ask, changes, past, about, time, settled, is_empty }));
                false
            }
            Err(trouble) => {
                lane.state = State::Empty;
                lane.fail(trouble, self.pace, now);
                true
            }
        }
    }

    /// The pages that can be sent, oldest first. So the logs advance together, and the copies of a write are met while the
    /// first is remembered.
    pub fn ready(&self, now: Mono) -> Vec<&Held> {
        let mut pages = Vec::from_iter(self.lanes.values().filter_map(|lane| match &lane.state {
            State::Holding(held) if lane.not_before <= now => Some(&**held),
            _ => None,
        }));
        pages.sort_by_key(|held| held.about.time);
        pages
    }

    /// Whether a page of which `sent` writes were sent should wait for another log's page, which may have their copies.
    /// The first writes at the head of a log never wait, and neither does any write for a node that is slow or in trouble.
    pub fn would_outrun(&self, node: NodeId, sent: usize, now: Mono) -> bool {
        let Some(Lane { state: State::Holding(held), .. }) = self.lanes.get(&node) else { return false };
        let is_awaited = |lane: &Lane| match lane.state {
            _ if lane.trouble.is_some() || lane.level_until >= Some(held.ask.at) => false,
            State::Empty | State::Interrupted => true,
            State::Asking(ask) => ask.wait.is_zero() && now < ask.at.after(limits::LEVEL_WAIT_MAX),
            State::Idle | State::Holding(_) => false,
        };
        (sent >= limits::WINDOW_MAX || !held.is_at_head()) && self.lanes.values().any(is_awaited)
    }

    pub fn page(&mut self, node: NodeId) -> Option<&mut Held> {
        if let State::Holding(held) = &mut self.lanes.get_mut(&node)?.state { Some(held) } else { None }
    }

    /// The events of a page cannot be made now. It is offered again after the usual pause and `penalty`.
    pub fn put_off(&mut self, node: NodeId, trouble: Trouble, penalty: Duration, now: Mono) {
        let Some(lane) = self.lanes.get_mut(&node) else { unreachable!("a page has a lane") };
        (lane.trouble, lane.not_before) = (Some(trouble), now.after(self.pace.after_failure + penalty));
    }

    /// Notes that all events of this node's page were sent.
    pub fn sent(&mut self, node: NodeId, now: Mono) {
        let Some(Lane { state: State::Holding(held), .. }) = self.lanes.remove(&node) else {
            unreachable!("only a page that is held is sent")
        };
        assert!(held.changes.is_empty(), "the writes of a page are taken before its place moves");
        assert!(self.progress.logs().any(|log| log == (node, held.ask.from)), "a page begins at its log's place");
        if let Some(past) = held.past {
            self.progress.sent_of_past(node, &held.about, past);
            self.lanes.insert(node, Lane::default());
            return;
        }
        self.progress.sent(node, &held.about, held.time, held.settled);
        let is_quiet = held.settled == self.progress.ring_version() && held.about.handed_over.is_none();
        let (state, not_before) = match (held.is_at_head(), held.is_empty) {
            (false, _) => (State::Empty, now),
            (true, false) => (State::Empty, now.after(now.until_tick(self.pace.after_writes))),
            (true, true) if !self.pace.waits || !is_quiet => {
                (State::Empty, now.after(now.until_tick(self.pace.after_none)))
            }
            // A node with too many readers does not wait, and must not be asked without a pause.
            (true, true) => (State::Idle, held.ask.at.after(held.ask.wait.min(self.pace.after_none))),
        };
        let quiet_for = if held.is_empty { limits::MARK_EVERY } else { Duration::ZERO };
        let level_until = held.is_at_head().then(|| held.ask.at.after(quiet_for));
        self.lanes.insert(node, Lane { state, not_before, trouble: None, level_until });
    }

    /// The time at which a lane is due without an answer.
    pub fn wake_at(&self) -> Option<Mono> {
        self.lanes.values().filter(|lane| !matches!(lane.state, State::Asking(_))).map(|lane| lane.not_before).min()
    }

    pub fn troubles(&self) -> impl Iterator<Item = (NodeId, &Trouble)> {
        self.lanes.iter().filter_map(|(node, lane)| Some((*node, lane.trouble.as_ref()?)))
    }

    /// Computes what a mark can promise now (`Progress::prove`). Some logs may no longer be followed afterwards.
    pub fn prove(&mut self, now: Timestamp) {
        self.progress.prove(now);
        self.lanes.retain(|node, _| self.progress.follows(*node));
    }
}
