//! One open feed. It works only while its owner awaits the next events, so a slow consumer holds up nothing but itself.
//!
//! The pages of the logs and of the snapshot take turns. One whose reads have failed sits out some turns.

mod events;
mod listing;
mod logs;
mod marks;
mod open;
mod recall;
mod rows;
mod snapshot;
mod window;

use crate::{
    FeedError, Feeds, Form,
    ask::Logs,
    cursor::{Scope, Unmarked},
    limits,
    machine::{Merge, Plan, Stretch, Target},
    memory::FeedMemory,
    render::{Object, Renderer, definition},
    verbs::Definition,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use kula_placement::Ring;
use kula_types::{Consistency, Mono, NodeId};
use listing::Listed;
use marks::Marks;
use rows::{Answer, Failure, Reads};
use snapshot::Snapshot;
use std::sync::Arc;
use window::Window;

/// The events of one table.
pub struct Feed {
    feeds: Feeds,
    scope: Scope,
    /// The table as the consumer knows it.
    table: Definition,
    unmarked: Unmarked,
    renderer: Renderer,
    skips_unreadable: bool,
    logs: Logs,
    /// The ring that the logs follow.
    ring: Arc<Ring>,
    merge: Merge,
    /// The stretches of the cursor, until their writes count as seen.
    unrecalled: Vec<(NodeId, Stretch)>,
    memory: FeedMemory,
    window: Window,
    /// The turn whose reads are under way. Until it ends, the feed takes no page and follows no change of the cluster.
    turn: Option<Turn>,
    snapshot: Option<Snapshot>,
    /// Whether the snapshot gets the next turn, so that it and the logs both advance.
    is_snapshots_turn: bool,
    marks: Marks,
    report: crate::roster::Entry,
    /// Events that are not handed out yet.
    out: Vec<u8>,
    /// The end of the feed, which follows those events.
    ended: Option<Result<(), FeedError>>,
}

struct Turn {
    done: BoxFuture<'static, Done>,
    /// The node without which the reads cannot succeed.
    witness: Option<NodeId>,
    /// Whether the reads have failed with the longest time before. Until then a mark during the turn is not `stalled`,
    /// because clients would leave for another node, where the attempts begin anew.
    is_hopeless: bool,
    began: Mono,
}

/// The result of a turn's reads.
enum Done {
    Recalled(Vec<u128>),
    Changed(Plan, Vec<Answer>),
    SnapshotKeys(Result<Listed, Failure>),
    SnapshotRows(Vec<Answer>),
}

impl Feed {
    /// The next events: whole lines of JSON, with marks among them. None after a `drop` event, and at the end of a
    /// feed that `is_once`. The future must run to its end; a feed whose future was dropped must be dropped too.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FeedError> {
        while self.out.is_empty() {
            if let Some(ended) = self.ended.clone() {
                return ended.map(|()| None);
            }
            self.fit_memory();
            if let Err(error) = self.step().await {
                if matches!(error, FeedError::Unreadable { .. }) {
                    self.write_mark(false);
                }
                self.ended = Some(Err(error));
            }
            self.fit_memory();
            // Pages of copies that were sent already must not keep the thread from its other requests.
            tokio::task::yield_now().await;
        }
        Ok(Some(std::mem::take(&mut self.out).into()))
    }

    /// Names the consumer in the status.
    pub fn set_consumer(&self, role: String, client: String) {
        self.report.change(|report| (report.role, report.client) = (Some(role), Some(client)));
    }

    /// Keeps to the feed's share, and charges it. Events count until the consumer asks for the next ones.
    fn fit_memory(&mut self) {
        self.merge.seen.keep_to(self.memory.scaled(limits::SEEN_MAX));
        self.merge.rows.keep_to(self.memory.scaled(limits::SENT_ROWS_MAX));
        self.window.bytes = self.memory.scaled(limits::WINDOW_BYTES);
        self.memory.set(self.merge.heap_bytes() + self.out.capacity());
    }

    async fn step(&mut self) -> Result<(), FeedError> {
        if self.turn.is_none() {
            self.logs.take_arrived();
            self.follow_cluster()?;
            if self.ended.is_some() {
                return Ok(());
            }
            self.exchange_pages();
            if self.mark() {
                return Ok(());
            }
            self.ask_logs();
            self.begin_turn().await?;
        }
        self.await_turn().await
    }

    /// Gives the turn to the snapshot or to a log, or waits a little if neither can go on.
    async fn begin_turn(&mut self) -> Result<(), FeedError> {
        let now = self.feeds.mono();
        let next = self.merge.next_lane(&self.ready_lanes(now));
        let lane = next.filter(|node| !self.logs.reader.would_outrun(*node, self.merge.passed(*node), now));
        let has_turn = lane.is_none() || self.is_snapshots_turn;
        self.is_snapshots_turn = !self.is_snapshots_turn;
        if has_turn && self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_ready(now)) {
            self.begin_snapshot();
        } else if let Some(node) = lane {
            self.begin_lane(node)?;
        } else if next.is_some() {
            self.logs.take_next(limits::LEVEL_CHECK_EVERY).await;
        } else {
            let until = self.marks.wait_until(now);
            self.logs.wait(self.snapshot.iter().map(Snapshot::wake_at).fold(until, Mono::min)).await;
        }
        Ok(())
    }

    fn begin(&mut self, witness: Option<NodeId>, is_hopeless: bool, done: impl Future<Output = Done> + Send + 'static) {
        self.turn = Some(Turn { done: done.boxed(), witness, is_hopeless, began: self.feeds.mono() });
    }

    fn reads(&self, witness: Option<NodeId>, first: Option<&Target>) -> Reads {
        let level = if self.scope.dc.is_some() { Consistency::LocalQuorum } else { Consistency::Quorum };
        let (feeds, table) = (self.feeds.clone(), self.renderer.table.clone());
        Reads { feeds, table, level, witness, timeout: self.window.timeout(first) }
    }

    /// Sends the events of the turn, or a mark if its reads take so long that the consumer would give up.
    async fn await_turn(&mut self) -> Result<(), FeedError> {
        let Some(mut turn) = self.turn.take() else { return Ok(()) };
        match tokio::time::timeout(limits::SILENCE_MAX, &mut turn.done).await {
            Ok(Done::Recalled(hashes)) => {
                let count = self.memory.scaled(limits::SEEN_MAX);
                for hash in hashes {
                    self.merge.seen.keep_to(count);
                    self.merge.seen.insert(hash);
                }
            }
            Ok(Done::Changed(plan, answers)) => {
                self.send_changed(&plan, answers, self.feeds.mono().since(turn.began))?
            }
            Ok(Done::SnapshotKeys(page)) => self.advance_snapshot(|feed| feed.take_keys(page))?,
            Ok(Done::SnapshotRows(answers)) => self.advance_snapshot(|feed| feed.send_listed(answers))?,
            Err(_) => {
                self.write_mark(turn.is_hopeless && self.is_stalled());
                self.turn = turn.witness.is_none_or(|node| self.feeds.coordinators.reaches(node)).then_some(turn);
            }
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
        if Arc::ptr_eq(&table, &self.renderer.table) {
            return Ok(());
        }
        let now = definition(&table).filter(|now| now.since == self.table.since);
        let now = now.ok_or_else(|| FeedError::Gap { why: "cdc was turned off".into() })?;
        self.renderer = Renderer::new(table);
        if now.columns != self.table.columns {
            self.renderer.schema(&mut self.out);
        }
        self.logs.reader.interrupt();
        self.follow_generation(now)
    }

    /// Takes a new definition. No page has writes of a later generation than it was asked for, so all places stay valid.
    fn follow_generation(&mut self, now: Definition) -> Result<(), FeedError> {
        let has_no_rows = self.table.id != now.id || self.scope.form == Form::Writes;
        let unmarked =
            if has_no_rows { Some(Unmarked::None) } else { self.unmarked.follow(self.table, &self.renderer.table) };
        let why = "the table's columns have changed, and a dropped one may have ended rows that had no other value";
        self.unmarked = unmarked.ok_or_else(|| FeedError::Gap { why: why.into() })?;
        if self.table != now {
            self.merge.forget_rows();
        }
        if std::mem::replace(&mut self.table, now).id != now.id {
            Object::event("truncate").end_line(&mut self.out);
            (self.snapshot, self.merge, self.unrecalled) = Default::default();
            self.logs.clear();
        }
        Ok(())
    }
}
