//! The handle with which front ends and added actors open feeds.

use crate::{Feed, FeedError, Node, limits, machine::Readers, verbs::AskLogStatus};
use kula_clock::Clock;
use kula_coordinator::Coordinators;
use kula_types::{Mono, Timestamp, Token};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicU64};
use tokio::sync::Semaphore;

/// The form of a feed's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Form {
    /// Each changed row as it is now, or its deletion.
    #[default]
    Rows,
    /// The writes themselves with their timestamps, in no order.
    Writes,
}

/// The part of a table that a feed covers, and where it begins. By default it has all changes from now on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedOptions {
    /// The cursor of a mark, after which the feed resumes. Form, tokens and `is_local` must be those of its feed.
    pub cursor: Option<String>,
    /// Whether a feed without a cursor begins with all rows of the table.
    pub has_snapshot: bool,
    pub form: Form,
    /// The tokens of the partitions that are covered, both included.
    pub first_token: Token,
    pub last_token: Token,
    /// Whether the feed asks only nodes of this data centre.
    pub is_local: bool,
    /// Whether the feed ends with the first mark that has every write from before it was opened.
    pub is_once: bool,
    /// Whether a row that cannot be shown gives an `unreadable` event. Otherwise it ends the feed with `FeedError::Unreadable`.
    pub skips_unreadable: bool,
}

impl Default for FeedOptions {
    fn default() -> Self {
        FeedOptions {
            cursor: None,
            has_snapshot: false,
            form: Form::Rows,
            first_token: Token::MIN,
            last_token: Token::MAX,
            is_local: false,
            is_once: false,
            skips_unreadable: false,
        }
    }
}

/// The change feeds of a node. Cheap to clone.
#[derive(Clone)]
pub struct Feeds {
    pub(crate) node: Arc<Node>,
    pub(crate) coordinators: Coordinators,
    readers: Arc<Mutex<Readers>>,
    pub(crate) definitions: Arc<crate::serve::Definitions>,
    pub(crate) archived: Arc<Mutex<Option<crate::serve::ArchivedSchema>>>,
    /// The reads of this node's log that may begin.
    pub(crate) turns: Arc<Semaphore>,
    /// The latest ring before which all writes that this node took are known to be in its commit log.
    pub(crate) settled: Arc<AtomicU64>,
    pub(crate) started: Mono,
    pub(crate) open_count: crate::memory::OpenFeeds,
    pub(crate) roster: crate::roster::Roster,
}

impl Feeds {
    pub fn new(node: Node, coordinators: Coordinators) -> Feeds {
        Feeds {
            started: node.clock.mono(),
            node: Arc::new(node),
            coordinators,
            readers: Arc::default(),
            definitions: Arc::default(),
            archived: Arc::default(),
            turns: Arc::new(Semaphore::new(limits::SERVED_MAX)),
            settled: Arc::default(),
            open_count: Arc::default(),
            roster: Default::default(),
        }
    }

    /// Lets the status list the open feeds.
    pub fn report_to(&self, operator: &kula_operator::Operator) {
        let roster = self.roster.clone();
        kula_operator::watch_feeds(operator, Box::new(move || roster.reports()));
    }

    /// Opens the feed of a table. Without a cursor it has every change that is acknowledged after this returns.
    pub async fn open(&self, keyspace: &str, table: &str, options: FeedOptions) -> Result<Feed, FeedError> {
        Feed::open(self.clone(), keyspace, table, options).await
    }

    /// The tables with `cdc = true`, and the time that each member's log covers.
    pub async fn status(&self) -> Value {
        let Node { me, ring, schema, peers, storage, .. } = &*self.node;
        let ring = ring.load();
        let others =
            ring.nodes.iter().map(|node| node.id).filter(|node| node != me && self.coordinators.reaches(*node));
        let answers = peers.ask_all(others, &AskLogStatus, self.mono().after(limits::START_TIMEOUT)).await;
        let (now, mut members) = (self.wall(), Vec::from_iter(&ring.nodes));
        members.sort_by_key(|node| (node.name.len(), &node.name));
        let nodes = members.into_iter().map(|node| {
            let answer = answers.get(&node.id).and_then(|answer| answer.as_ref().ok()).copied();
            match if node.id == *me { Some(storage.change_log()) } else { answer } {
                None => json!({ "node": node.name, "answered": false }),
                Some(log) => json!({
                    "node": node.name,
                    "answered": true,
                    "bytes": log.bytes,
                    "since": log.since.map(Timestamp::to_rfc3339),
                    "seconds": log.since.map(|since| (now.micros() - since.micros()).max(0) / 1_000_000),
                    "trimmed": log.trimmed,
                    "breaks": log.breaks,
                }),
            }
        });
        let schema = schema.load();
        let logged = schema.tables().filter(|table| table.options.cdc_since().is_some());
        let mut tables: Vec<String> = logged.map(|table| format!("{}.{}", table.keyspace, table.name)).collect();
        tables.sort();
        json!({ "logging": true, "tables": tables, "nodes": nodes.collect::<Vec<_>>() })
    }

    /// Whether this node, which has handed its data over, should stay a little longer for feeds that still read its log.
    pub fn holds_leave(&self) -> bool {
        let begun = self.node.ring.load().transfer.as_ref().map(|transfer| transfer.begun);
        begun.is_some_and(|begun| self.readers().hold(begun, self.mono()))
    }

    pub(crate) fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mono(&self) -> Mono {
        self.node.clock.mono()
    }

    pub(crate) fn wall(&self) -> Timestamp {
        self.node.clock.wall()
    }
}
