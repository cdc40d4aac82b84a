//! The feed of the archive: the logged writes of all archived tables as they are, in batches (`docs/mechanism/archive.md`).
//!
//! A batch ends with a mark that has two times. Up to there the feed has every quorum write that was acknowledged before the
//! first, and none that began after the second, because it had read all pages by then.

use crate::{
    FeedError, Feeds,
    ask::{Answer, Asked, UNREACHABLE},
    cursor::{self, ArchiveCursor},
    limits,
    machine::{Members, Progress, Seen},
    memory::FeedMemory,
    serve::ArchivedSchema,
    verbs::{LogPage, ReadArchived},
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use kula_placement::Ring;
use kula_schema::Schema;
use kula_storage::engine::ChangesFrom;
use kula_types::{Mono, Name, NodeId, Timestamp};
use kula_wire::Blob;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub struct ArchiveFeed {
    feeds: Feeds,
    /// A number that tells this feed from others.
    id: u64,
    /// The time of the setting whose tables the feed has.
    since: Timestamp,
    archived: ArchivedSchema,
    ring: Arc<Ring>,
    /// The keyspaces that have archived tables.
    keyspaces: Vec<Name>,
    progress: Progress,
    seen: Seen,
    /// The archive's feed is charged and does not shrink, because each write that it forgets is stored again.
    memory: FeedMemory,
    /// Start of the newer generation of `seen`.
    seen_since: Mono,
    lanes: BTreeMap<NodeId, Lane>,
    asked: FuturesUnordered<Asked>,
}

/// Writes, and the mark that follows them.
pub struct ArchiveBatch {
    /// Encoded mutations, in no order. Most are sent once, however many replicas have logged them.
    pub writes: Vec<Bytes>,
    pub cursor: String,
    /// The first time of the mark; None until the feed has caught up. The caller takes the second after it has the batch.
    pub complete_until: Option<Timestamp>,
    /// The ring and the schema of the mark. The schema defines all tables and columns of the writes so far.
    pub ring: Arc<Ring>,
    pub schema: Arc<Schema>,
    /// The faults that may hold the first time back.
    pub trouble: Option<String>,
}

/// The reading of one node's log.
#[derive(Default)]
struct Lane {
    is_asking: bool,
    /// A page that is not sent yet, and the time at which it was asked for.
    held: Option<(LogPage, Timestamp)>,
    not_before: Mono,
    trouble: Option<&'static str>,
}

impl Lane {
    fn is_idle(&self) -> bool {
        !self.is_asking && self.held.is_none()
    }
}

impl ArchiveFeed {
    /// Opens the feed after a cursor. Without one it has every write that is acknowledged after this returns.
    pub async fn open(feeds: Feeds, cursor: Option<&str>) -> Result<ArchiveFeed, FeedError> {
        let (ring, archived) = (feeds.node.ring.load(), feeds.archived_schema());
        if !ring.logs_changes() {
            return Err(FeedError::NotFinalized);
        }
        let cursor = cursor.map(cursor::decode::<ArchiveCursor>).transpose()?;
        if let Some(cursor) = &cursor {
            if cursor.cluster != ring.cluster {
                return Err(FeedError::Cursor { why: "belongs to another cluster" });
            }
            if archived.schema.archive_changed() < Some(cursor.since) || ring.version < cursor.places.ring_version() {
                let why = "this node's ring or schema is older than the cursor".into();
                return Err(FeedError::Unavailable { why });
            }
        }
        let (since, keyspaces) = (archived.schema.archive_since().ok_or(FeedError::ArchiveOff)?, keyspaces(&archived));
        let id = feeds.node.disk.salt().unwrap_or(feeds.wall().micros().cast_unsigned());
        let (since, progress) = match cursor {
            Some(cursor) => (cursor.since, Progress::resume(cursor.places)),
            None => {
                let mut progress = Progress::new(Members { ring: &ring, keyspaces: &keyspaces, dc: None });
                let ask_end = |node| {
                    let (schema, from) = (feeds.archived_schema().digest, ChangesFrom::End);
                    let read = ReadArchived { reader: id, has_finished: false, schema, from, bytes_max: 0 };
                    feeds.ask_log(node, read, Feeds::serve_archived, |_| true)
                };
                feeds.take_places(&mut progress, ask_end).await?;
                (since, progress)
            }
        };
        let memory = FeedMemory::new(feeds.node.registry.memory());
        let (seen, seen_since, lanes, asked) =
            (Seen::default(), feeds.mono(), BTreeMap::new(), FuturesUnordered::new());
        // `follow_cluster` sets the keyspaces, and with them the tolerance that a cursor may lack.
        let keyspaces = Vec::new();
        let mut feed = ArchiveFeed {
            feeds,
            id,
            since,
            archived,
            ring,
            keyspaces,
            progress,
            seen,
            memory,
            seen_since,
            lanes,
            asked,
        };
        feed.follow_cluster().map(|()| feed)
    }

    /// The next batch, which may be empty. One comes about four times a second, and more often while the feed catches up.
    pub async fn next(&mut self) -> Result<ArchiveBatch, FeedError> {
        self.wait().await;
        self.follow_cluster()?;
        // The pages of one step are sent together, so that the copies of a write are met while the first is remembered.
        let (mut awaited, until) = (self.ask_logs(), self.feeds.mono().after(limits::ARCHIVE_POLL_EVERY));
        while !awaited.is_empty()
            && let Ok(Some(answer)) = tokio::time::timeout(until.since(self.feeds.mono()), self.asked.next()).await
        {
            awaited.remove(&answer.node);
            self.take_answer(answer);
        }
        self.follow_cluster()?;
        let writes = self.send_pages();
        let complete_until = self.progress.prove(self.feeds.wall()).map(|proven| proven.until);
        let cursor =
            ArchiveCursor { cluster: self.ring.cluster, since: self.since, places: self.progress.places().clone() };
        Ok(ArchiveBatch {
            writes,
            cursor: cursor::encode(&cursor),
            complete_until,
            ring: self.ring.clone(),
            schema: self.archived.schema.clone(),
            trouble: self.trouble(),
        })
    }

    /// Waits until a page is here or a lane is due.
    async fn wait(&mut self) {
        // A feed that catches up must not keep the thread from its other requests.
        tokio::task::yield_now().await;
        let now = self.feeds.mono();
        let due = self.lanes.values().filter(|lane| !lane.is_asking).map(|lane| lane.not_before);
        let pause = due.fold(now.after(limits::ARCHIVE_POLL_EVERY), Mono::min).since(now);
        if !pause.is_zero() {
            if self.asked.is_empty() {
                tokio::time::sleep(pause).await;
            } else if let Ok(Some(answer)) = tokio::time::timeout(pause, self.asked.next()).await {
                self.take_answer(answer);
            }
        }
        while let Some(Some(answer)) = self.asked.next().now_or_never() {
            self.take_answer(answer);
        }
    }

    /// Follows the schema and the ring, and fails at a gap.
    fn follow_cluster(&mut self) -> Result<(), FeedError> {
        let archived = self.feeds.archived_schema();
        self.ring = self.feeds.node.ring.load();
        if self.ring.node(self.feeds.node.me).is_none() {
            return Err(FeedError::Unavailable { why: "this node has left the cluster".into() });
        }
        if archived.schema.archive_since().ok_or(FeedError::ArchiveOff)? != self.since {
            return Err(FeedError::Gap { why: "the setting was changed, or the cluster was restored".into() });
        }
        if self.keyspaces.is_empty() || archived.digest != self.archived.digest {
            self.keyspaces = keyspaces(&archived);
            let members = Members { ring: &self.ring, keyspaces: &self.keyspaces, dc: None };
            self.progress.change_keyspaces(members, self.feeds.wall());
        }
        self.archived = archived;
        let members = Members { ring: &self.ring, keyspaces: &self.keyspaces, dc: None };
        self.feeds.follow_members(&mut self.progress, members)
    }

    /// Asks the nodes whose lanes are idle and due, and returns them.
    fn ask_logs(&mut self) -> BTreeSet<NodeId> {
        let (now, logs) = (self.feeds.mono(), BTreeMap::from_iter(self.progress.logs()));
        self.lanes.retain(|node, _| logs.contains_key(node));
        let bytes_max = u32::try_from(limits::ARCHIVE_PAGES_BYTES / logs.len().max(4)).unwrap_or(u32::MAX);
        let (finished, mut asked) = (BTreeSet::from_iter(self.progress.finished()), BTreeSet::new());
        for (node, from) in logs {
            let lane = self.lanes.entry(node).or_default();
            if !lane.is_idle() || lane.not_before > now {
                continue;
            }
            if !self.feeds.coordinators.reaches(node) {
                (lane.trouble, lane.not_before) = (Some(UNREACHABLE), next_poll(now));
                continue;
            }
            let (has_finished, schema) = (finished.contains(&node), self.archived.digest);
            let read = ReadArchived { reader: self.id, has_finished, schema, from, bytes_max };
            self.asked.push(self.feeds.ask_log(node, read, Feeds::serve_archived, |_| true));
            lane.is_asking = true;
            asked.insert(node);
        }
        asked
    }

    fn take_answer(&mut self, Answer { node, asked, page }: Answer) {
        let Some(lane) = self.lanes.get_mut(&node) else { return };
        (lane.is_asking, lane.trouble) = (false, page.as_ref().err().copied());
        match page {
            Ok(page) => {
                self.progress.received(node, &page.about, self.feeds.wall());
                lane.held = Some((page, asked));
            }
            Err(_) => lane.not_before = next_poll(self.feeds.mono()),
        }
    }

    /// The new writes of the pages that reach their log's end, and of the oldest other page. So logs that are behind advance
    /// together, and one that is far behind does not hold the others up.
    fn send_pages(&mut self) -> Vec<Bytes> {
        let now = self.feeds.mono();
        self.memory.set(self.seen.heap_bytes() + limits::ARCHIVE_PAGES_BYTES);
        let generations = now.since(self.seen_since).as_millis() / limits::ARCHIVE_SEEN_FOR.as_millis();
        for _ in 0..generations.min(2) {
            self.seen.forget_older();
            self.seen_since = now;
        }
        let pages = self.lanes.iter().filter_map(|(node, lane)| Some((*node, lane.held.as_ref()?.0.about)));
        let (at_head, behind): (Vec<_>, Vec<_>) = pages.partition(|(_, about)| about.last == about.head);
        let (mut writes, mut bytes) = (Vec::new(), 0);
        for (node, about) in at_head.into_iter().chain(behind.into_iter().min_by_key(|(_, about)| about.time)) {
            let Some(lane) = self.lanes.get_mut(&node).filter(|_| bytes < limits::ARCHIVE_PAGES_BYTES) else {
                continue;
            };
            let Some((page, asked)) = lane.held.take() else { continue };
            for Blob(write) in page.changes {
                let hash = Seen::hash(&write);
                if !self.seen.contains(hash) {
                    self.seen.insert(hash);
                    bytes += write.len();
                    writes.push(write);
                }
            }
            self.progress.sent(node, &about, asked);
            lane.not_before = if about.last == about.head { next_poll(now) } else { now };
        }
        writes
    }

    fn trouble(&self) -> Option<String> {
        let troubles = self.lanes.iter().filter_map(|(node, lane)| Some((*node, lane.trouble?)));
        let mut all =
            Vec::from_iter(troubles.take(5).map(|(node, why)| format!("{}: {why}", self.feeds.names([node]))));
        // These causes hold nothing up by themselves, but explain why one absent node does.
        if !all.is_empty() {
            all.extend(self.feeds.unread_logs(&self.progress));
            all.extend(self.progress.had_fewer_replicas().then(|| "recent writes had fewer replicas".into()));
        }
        all.extend(self.progress.has_guests().then(|| "fallback nodes keep writes that their replicas lack".into()));
        (!all.is_empty()).then(|| all.join("; "))
    }
}

/// The lanes poll at the same moments, so that the two times of a mark lie close together.
fn next_poll(now: Mono) -> Mono {
    now.after(now.until_tick(limits::ARCHIVE_POLL_EVERY))
}

fn keyspaces(ArchivedSchema { schema, .. }: &ArchivedSchema) -> Vec<Name> {
    let archived = schema.tables().filter(|table| schema.archives(table));
    BTreeSet::from_iter(archived.map(|table| &table.keyspace)).into_iter().cloned().collect()
}
