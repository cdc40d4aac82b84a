//! The lanes of the nodes' logs: a page is fetched, its new writes become events, and then the place moves on.

use super::{Feed, rows::Batch};
use crate::{
    FeedError, Feeds, Form,
    ask::{Answer, Asked, UNREACHABLE},
    limits,
    machine::{Seen, targets},
    memory::{NO_ROOM, PageRoom},
    verbs::{LogPage, PageFacts, ReadLog},
};
use kula_lattice::Mutation;
use kula_storage::engine::ChangesFrom;
use kula_types::{Mono, NodeId, Timestamp};
use kula_wire::Blob;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Lane {
    state: State,
    room: PageRoom,
    /// Time before which the lane neither asks nor reads.
    not_before: Mono,
    /// The lane's last failure, until it has finished a page.
    pub trouble: Option<String>,
}

#[derive(Default)]
enum State {
    #[default]
    Idle,
    Asking,
    Holding(Box<Held>),
}

/// A page whose events are not all sent.
struct Held {
    about: PageFacts,
    asked: Timestamp,
    is_empty: bool,
    /// The page's mutations. They are compared with those already sent only when the page gets its turn.
    changes: Vec<Blob>,
    /// From then on: the rows to read, and the hashes of the writes that named them.
    batch: Option<(Batch, Vec<u128>)>,
}

impl Lane {
    fn new(room: PageRoom) -> Lane {
        Lane { state: State::Idle, room, not_before: Mono::default(), trouble: None }
    }

    pub fn wake_at(&self) -> Option<Mono> {
        (!matches!(self.state, State::Asking)).then_some(self.not_before)
    }

    fn fail(&mut self, trouble: String, now: Mono) {
        (self.trouble, self.not_before) = (Some(trouble), now.after(limits::RETRY_AFTER));
    }
}

impl Feed {
    /// Asks one node for a page.
    pub(super) fn ask(&self, node: NodeId, from: ChangesFrom) -> Asked {
        let bytes_max = self.memory.scaled(limits::PAGES_BYTES) / self.lanes.len().max(4);
        let read = ReadLog {
            reader: self.id,
            has_finished: self.finished.contains(&node),
            table: self.table,
            first_token: self.scope.first_token,
            last_token: self.scope.last_token,
            from,
            bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
        };
        let room = self.lanes.get(&node).map(|lane| lane.room.clone());
        self.feeds.ask_log(node, read, Feeds::serve, move |bytes| room.is_none_or(|room| room.admit(bytes, bytes_max)))
    }

    /// Asks every node whose lane is empty and due.
    pub(super) fn ask_logs(&mut self) {
        let now = self.feeds.mono();
        let logs: BTreeMap<NodeId, ChangesFrom> = self.progress.logs().collect();
        self.lanes.retain(|node, _| logs.contains_key(node));
        // `ask` divides the memory for pages by the number of lanes, so all must exist first.
        for node in logs.keys() {
            self.lanes.entry(*node).or_insert_with(|| Lane::new(PageRoom::new(self.feeds.node.registry.memory())));
        }
        for (node, from) in logs {
            let is_reached = self.feeds.coordinators.reaches(node);
            let Some(lane) = self.lanes.get_mut(&node) else { continue };
            match lane.state {
                State::Idle if lane.not_before <= now && is_reached => {
                    if lane.room.reserve(now) {
                        lane.state = State::Asking;
                        self.asked.push(self.ask(node, from));
                    } else {
                        lane.fail(NO_ROOM.into(), now);
                    }
                }
                State::Idle | State::Asking if lane.not_before <= now && !is_reached => {
                    lane.fail(UNREACHABLE.into(), now)
                }
                State::Idle | State::Asking | State::Holding(_) => {}
            }
        }
    }

    pub(super) fn take_answer(&mut self, Answer { node, asked, page }: Answer) {
        let Some(lane) = self.lanes.get_mut(&node) else { return };
        match page {
            Ok(LogPage { about, changes }) => {
                self.progress.received(node, &about, self.feeds.wall());
                lane.state =
                    State::Holding(Box::new(Held { about, asked, is_empty: changes.is_empty(), changes, batch: None }));
            }
            Err(trouble) => {
                lane.state = State::Idle;
                lane.room.release();
                lane.fail(trouble.into(), self.feeds.mono());
            }
        }
    }

    /// The lane to work on: one that has begun its page, or else the one with the oldest page. So the logs advance together,
    /// and the copies of a write are met while the first is remembered.
    pub(super) fn ready_lane(&self, now: Mono) -> Option<NodeId> {
        let ready = self.lanes.iter().filter_map(|(node, lane)| match &lane.state {
            State::Holding(held) if lane.not_before <= now => Some((held.batch.is_none(), held.about.time, *node)),
            State::Idle | State::Asking | State::Holding(_) => None,
        });
        self.reader.replacing_for().or_else(|| ready.min().map(|(_, _, node)| node))
    }

    /// Whether every node that answers was read up to this time.
    pub(super) fn has_read_all_in_reach(&self, until: Timestamp) -> bool {
        self.progress
            .logs()
            .all(|(node, _)| self.progress.is_read(node, until) || !self.feeds.coordinators.reaches(node))
    }

    /// Sends some events of a lane's page.
    pub(super) async fn advance_lane(&mut self, node: NodeId) -> Result<(), FeedError> {
        let Some(Lane { state: State::Holding(held), room, .. }) = self.lanes.get_mut(&node) else { return Ok(()) };
        let began = self.feeds.mono();
        let worked = async {
            if held.batch.is_none() {
                let (hashes, writes) = unseen(&held.changes, &self.seen)?;
                let renderer = &self.reader.renderer;
                if !writes.iter().all(|write| renderer.knows(&write.delta)) {
                    return Err("it has a column that this node does not know yet".into());
                }
                let targets = match self.scope.form {
                    Form::Rows => targets(&renderer.table, writes),
                    Form::Writes => {
                        let mut events = Vec::new();
                        let rendered =
                            writes.iter().try_for_each(|write| renderer.write(&write.key, &write.delta, &mut events));
                        rendered.map_err(|error| error.to_string())?;
                        self.out.append(&mut events);
                        Vec::new()
                    }
                };
                (held.batch, held.changes) = (Some((Batch::of_log(targets, node), hashes)), Vec::new());
                room.release();
            }
            match &mut held.batch {
                // The reads need that node's answer. The other replicas' logs name the same rows meanwhile.
                Some((batch, _)) if !batch.is_done() && !self.feeds.coordinators.reaches(node) => {
                    Err(UNREACHABLE.into())
                }
                Some((batch, _)) => self.reader.advance(batch, &mut self.out).await,
                None => Ok(()),
            }
        };
        let worked: Result<(), String> = worked.await;
        let (now, Some(lane)) = (self.feeds.mono(), self.lanes.get_mut(&node)) else { return Ok(()) };
        match (worked, std::mem::take(&mut lane.state)) {
            (Ok(()), State::Holding(held)) if held.batch.as_ref().is_some_and(|(batch, _)| batch.is_done()) => {
                let Held { about, asked, is_empty, batch, .. } = *held;
                let hashes = batch.filter(|(batch, _)| batch.is_witnessed()).map(|(_, hashes)| hashes);
                hashes.into_iter().flatten().for_each(|hash| self.seen.insert(hash));
                self.progress.sent(node, &about, asked);
                lane.trouble = None;
                let period = if is_empty { limits::IDLE_POLL_EVERY } else { limits::POLL_EVERY };
                lane.not_before = if about.last == about.head { now.after(now.until_tick(period)) } else { now };
            }
            (Ok(()), state) => lane.state = state,
            (Err(why), _) if self.reader.is_replacing() => return Err(FeedError::Unavailable { why }),
            (Err(why), state) => {
                lane.state = state;
                lane.fail(format!("a row of its log cannot be read: {why}"), now);
                // A row that fails each time must not take much of the node.
                lane.not_before = lane.not_before.after(now.since(began).min(limits::MARK_EVERY) * 4);
            }
        }
        Ok(())
    }
}

/// The writes of a page that were not sent yet, and their hashes.
fn unseen(changes: &[Blob], seen: &Seen) -> Result<(Vec<u128>, Vec<Mutation>), String> {
    let (mut hashes, mut writes) = (BTreeSet::new(), Vec::new());
    for Blob(change) in changes {
        let hash = Seen::hash(change);
        if !seen.contains(hash) && hashes.insert(hash) {
            writes.push(Mutation::decode(change).map_err(|error| error.to_string())?);
        }
    }
    Ok((hashes.into_iter().collect(), writes))
}
