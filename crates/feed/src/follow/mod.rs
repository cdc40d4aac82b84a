//! One open feed. It works only while its owner awaits the next events, so a slow consumer holds up nothing but itself.
//!
//! The pages of the logs and of the snapshot take turns. One whose reads fail waits, and the others go on.

mod logs;
mod open;
mod rows;
mod snapshot;

use crate::{
    FeedError, Feeds,
    ask::Logs,
    cursor::{Cursor, Scope},
    limits,
    machine::{Completeness, Seen},
    memory::FeedMemory,
    render::{Object, Renderer, definition},
    verbs::Definition,
};
use bytes::Bytes;
use kula_placement::Ring;
use kula_types::{Mono, NodeId, Timestamp};
use logs::Begun;
use rows::Reader;
use snapshot::Snapshot;
use std::{collections::BTreeMap, sync::Arc};

/// The events of one table.
pub struct Feed {
    feeds: Feeds,
    scope: Scope,
    /// The table as the consumer knows it.
    table: Definition,
    reader: Reader,
    logs: Logs,
    /// The ring that the logs follow.
    ring: Arc<Ring>,
    seen: Seen,
    memory: FeedMemory,
    /// The pages whose rows are being read.
    begun: BTreeMap<NodeId, Begun>,
    snapshot: Option<Snapshot>,
    /// Whether the snapshot gets the next turn, so that it and the logs both advance.
    is_snapshots_turn: bool,
    mark_at: Mono,
    /// The promise of the last mark.
    marked: Option<Completeness>,
    /// The time that the last mark must cover, if the feed is to end.
    ends_after: Option<Timestamp>,
    /// Events that are not handed out yet.
    out: Vec<u8>,
    /// The end of the feed, which follows those events.
    ended: Option<Result<(), FeedError>>,
}

impl Feed {
    /// The next events: whole lines of JSON, and a mark about every second. None after a `drop` event, and at the end of a
    /// feed that `is_once`. The future must run to its end; a feed whose future was dropped must be dropped too.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FeedError> {
        while self.out.is_empty() {
            if let Some(ended) = self.ended.clone() {
                return ended.map(|()| None);
            }
            self.fit_memory();
            if let Err(error) = self.step().await {
                self.ended = Some(Err(error));
            }
            self.fit_memory();
            // Pages of copies that were sent already must not keep the thread from its other requests.
            tokio::task::yield_now().await;
        }
        Ok(Some(std::mem::take(&mut self.out).into()))
    }

    /// Keeps to the feed's share, and charges it. Events count until the consumer asks for the next ones.
    fn fit_memory(&mut self) {
        self.seen.keep_to(self.memory.scaled(limits::SEEN_MAX));
        self.reader.window_bytes = self.memory.scaled(limits::WINDOW_BYTES);
        self.memory.set(self.seen.heap_bytes() + self.out.capacity());
    }

    async fn step(&mut self) -> Result<(), FeedError> {
        if !self.reader.is_replacing() {
            self.logs.take_arrived();
            self.follow_cluster()?;
            if self.ended.is_some() || self.mark() {
                return Ok(());
            }
            self.ask_logs();
        }
        let now = self.feeds.mono();
        let lane = self.ready_lane(now);
        let has_turn = lane.is_none() || (self.is_snapshots_turn && !self.reader.is_replacing());
        self.is_snapshots_turn = !self.is_snapshots_turn;
        if has_turn && self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_ready(now)) {
            self.advance_snapshot().await;
        } else if let Some(node) = lane {
            self.advance_lane(node).await?;
        } else {
            // A new schema or ring does not end the wait, so the wait is kept short.
            let until = self.mark_at.min(now.after(limits::IDLE_POLL_EVERY));
            self.logs.wait(self.snapshot.iter().map(Snapshot::wake_at).fold(until, Mono::min)).await;
        }
        Ok(())
    }

    /// Follows the schema and the ring, and fails at a gap.
    fn follow_cluster(&mut self) -> Result<(), FeedError> {
        let parts = &self.feeds.node;
        let (schema, ring) = (parts.schema.load(), parts.ring.load());
        let Some(table) = schema.current(self.table.id).cloned() else {
            Object::event("drop").end_line(&mut self.out);
            self.ended = Some(Ok(()));
            return Ok(());
        };
        let unavailable = |why: &str| FeedError::Unavailable { why: why.into() };
        if ring.node(parts.me).is_none() {
            return Err(unavailable("this node has left the cluster"));
        }
        ring.settings(&table.keyspace).ok_or_else(|| unavailable("the keyspace is being dropped"))?;
        self.logs.follow(&self.scope.members(&ring, &table.keyspace))?;
        self.ring = ring;
        if let Some(gap) = self.logs.progress().gap(&table.keyspace) {
            return Err(self.feeds.gap_error(gap));
        }
        if Arc::ptr_eq(&table, &self.reader.renderer.table) {
            return Ok(());
        }
        let now = definition(&table).filter(|now| now.since == self.table.since);
        let now = now.ok_or_else(|| FeedError::Gap { why: "cdc was turned off".into() })?;
        self.reader.renderer = Renderer::new(table);
        if now.columns != self.table.columns {
            self.reader.renderer.schema(&mut self.out);
        }
        self.logs.reader.interrupt();
        self.follow_generation(now);
        Ok(())
    }

    /// Takes a new definition. No page has writes of a later generation than it was asked for, so all places stay valid.
    fn follow_generation(&mut self, now: Definition) {
        if std::mem::replace(&mut self.table, now).id != now.id {
            Object::event("truncate").end_line(&mut self.out);
            self.snapshot = None;
            self.logs.clear();
        }
    }

    /// Sends a mark if one is due. Returns whether it was.
    fn mark(&mut self) -> bool {
        let now = self.feeds.mono();
        if now < self.mark_at && self.ends_after.is_none() {
            return false;
        }
        let wall = self.feeds.wall();
        self.logs.reader.prove(wall);
        let proven =
            self.logs.progress().proven(&self.reader.renderer.table.keyspace).filter(|_| self.snapshot.is_none());
        let is_last = self
            .ends_after
            .is_some_and(|end| proven.is_some_and(|proven| proven.until >= end) && self.has_read_all_in_reach(end));
        if now < self.mark_at && !is_last {
            return false;
        }
        let snapshot = self.snapshot.as_ref().map(Snapshot::token);
        let cursor =
            Cursor { scope: self.scope.clone(), table: self.table, snapshot, places: self.logs.progress().places() };
        let covers = |proven: Completeness| match (&self.scope.dc, proven.is_of_all) {
            (Some(_), _) => "local_quorum",
            (None, true) => "all",
            (None, false) => "quorum",
        };
        let mark = Object::event("mark").with("cursor", cursor.encode(&self.ring));
        let mark = mark
            .with("complete_until", proven.map(|proven| proven.until.to_rfc3339()))
            .with("covers", proven.map(covers));
        let has_trouble = !self.logs.faults().is_empty() || self.snapshot.as_ref().is_some_and(Snapshot::has_trouble);
        let is_old = proven.is_none_or(|proven| proven.until.saturating_add(limits::STALL_MIN) < wall);
        let is_stalled = std::mem::replace(&mut self.marked, proven) == proven && is_old && has_trouble;
        let mark = mark.with("now", wall.to_rfc3339()).with_some("stalled", is_stalled.then_some(true));
        mark.with_some("reason", self.reason(proven, wall)).end_line(&mut self.out);
        self.logs.marked();
        self.mark_at = now.after(limits::MARK_EVERY);
        self.ended = is_last.then_some(Ok(()));
        true
    }

    /// The reason why a mark is not recent, or covers only quorum writes.
    fn reason(&self, proven: Option<Completeness>, now: Timestamp) -> Option<String> {
        if let Some(snapshot) = &self.snapshot {
            return Some(snapshot.reason());
        }
        let recent = now.saturating_sub(limits::MARK_EVERY * 3);
        if proven.is_some_and(|proven| proven.is_of_all && proven.until >= recent) {
            return None;
        }
        let reasons = [self.logs.faults(), self.logs.burdens()].concat();
        Some(if reasons.is_empty() { "the feed is catching up".into() } else { reasons.join("; ") })
    }
}
