//! The feed of the archive: the logged writes of all archived tables as they are, in batches (`docs/mechanism/archive.md`).
//!
//! A batch ends with a mark that has two times. Up to there the feed has every quorum write that was acknowledged before the
//! first, and none that began after the second, because it had read all pages by then.

use crate::{
    FeedError, Feeds,
    ask::Logs,
    cursor::ArchiveCursor,
    limits,
    machine::{ArchiveMarks, CatchUp, Members, Pace, Progress, Seen, Shortfall},
    memory::FeedMemory,
    serve::ArchivedSchema,
    verbs::{Tables, Wanted},
};
use bytes::Bytes;
use kula_lattice::Mutation;
use kula_placement::Ring;
use kula_schema::{ArchiveScope, BATCH_LOG_KEYSPACE, Schema};
use kula_storage::engine::LostRows;
use kula_types::{Mono, Name, Timestamp, Token};
use kula_wire::Blob;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

pub struct ArchiveFeed {
    feeds: Feeds,
    /// The time of the setting whose tables the feed has.
    since: Timestamp,
    tokens: RangeInclusive<Token>,
    archived: ArchivedSchema,
    ring: Arc<Ring>,
    /// The keyspaces whose logs are followed.
    keyspaces: Vec<Name>,
    logs: Logs,
    marks: ArchiveMarks,
    catch_up: CatchUp,
    seen: Seen,
    /// The archive's feed is charged and does not shrink, because each write that it forgets is stored again.
    memory: FeedMemory,
    /// Start of the newer generation of `seen`.
    seen_since: Mono,
}

/// Writes, and the mark that follows them.
pub struct ArchiveBatch {
    /// Encoded mutations, in no order. Most are sent once, however many replicas have logged them.
    pub writes: Vec<Bytes>,
    pub cursor: String,
    /// The first time of the mark; None until the feed has caught up. The caller takes the second after it has the batch.
    pub complete_until: Option<Timestamp>,
    /// A past time after which none of these writes began, while the feed catches up after a break.
    pub logged_until: Option<Timestamp>,
    /// The ring and the schema of the mark. The schema defines all tables and columns of the writes so far.
    pub ring: Arc<Ring>,
    pub schema: Arc<Schema>,
    /// The keyspaces for which the first time does not hold.
    pub short: BTreeMap<Name, Shortfall>,
    /// The tables, as `keyspace.table`, that lack restored rows unless a backup began after this time.
    pub lost_tables: BTreeMap<String, Timestamp>,
    /// The faults that may hold the first time back.
    pub trouble: Option<String>,
}

impl ArchiveFeed {
    /// Opens the feed of some tokens after a cursor. Without one it has every write that is acknowledged after this returns.
    pub async fn open(
        feeds: Feeds,
        cursor: Option<&str>,
        tokens: RangeInclusive<Token>,
    ) -> Result<ArchiveFeed, FeedError> {
        let (ring, archived, now) = (feeds.node.ring.load(), feeds.archived_schema(), feeds.wall());
        let cursor = cursor.map(ArchiveCursor::decode).transpose()?;
        cursor.iter().try_for_each(|cursor| check(cursor, &ring, &archived.schema, &tokens))?;
        let since = archived.schema.archive_since().ok_or(FeedError::ArchiveOff)?;
        let (is_new, (keyspaces, with_tables)) = (cursor.is_none(), keyspaces(&ring, &archived.schema));
        let members = Members { ring: &ring, keyspaces: &keyspaces, dc: None, tokens: tokens.clone() };
        let (since, progress, mut marks) = match cursor {
            Some(cursor) => (cursor.since, Progress::resume(cursor.places), cursor.marks),
            None => (since, Progress::new(&members, None, now), ArchiveMarks::default()),
        };
        marks.follow(&ring, with_tables, now);
        let mut logs = Logs::new(feeds.clone(), progress, Pace::ARCHIVE);
        if is_new {
            logs.take_places(|| wanted(&feeds.archived_schema(), &tokens), |progress| marks.can_begin(progress))
                .await?;
        }
        let (memory, seen, seen_since) =
            (FeedMemory::new(feeds.node.registry.memory(), &feeds.open_count), Seen::default(), feeds.mono());
        let catch_up = CatchUp::new(marks.marked());
        let mut feed = ArchiveFeed {
            feeds,
            since,
            tokens,
            archived,
            ring,
            keyspaces,
            logs,
            marks,
            catch_up,
            seen,
            memory,
            seen_since,
        };
        feed.follow_cluster().map(|()| feed)
    }

    /// The next batch, which may be empty. One comes about four times a second, and more often while the feed catches up.
    pub async fn next(&mut self) -> Result<ArchiveBatch, FeedError> {
        // A feed that catches up must not keep the thread from its other requests.
        tokio::task::yield_now().await;
        let is_past = self.step_through_break();
        self.logs.wait(self.feeds.mono().after(limits::ARCHIVE_POLL_EVERY)).await;
        self.logs.take_arrived();
        self.follow_cluster()?;
        // The pages of one step are sent together, so that the copies of a write are met while the first is remembered.
        // Steps in the past follow each other at once, and would leave a slow node far behind.
        let until =
            self.feeds.mono().after(if is_past { limits::KEYSPACE_LAG_MAX } else { limits::ARCHIVE_POLL_EVERY });
        let asked = self.logs.ask(wanted(&self.archived, &self.tokens), limits::ARCHIVE_PAGES_BYTES, until);
        self.logs.take_answers_of(asked, until).await;
        let now = self.feeds.wall();
        self.follow_cluster()?;
        let pages = Vec::from_iter(self.logs.reader.ready(self.feeds.mono()).iter().map(|held| held.past));
        let logged_until = self.catch_up.take(&pages, self.marks.marked());
        let writes = self.send_pages();
        self.logs.reader.prove(now);
        self.logs.marked();
        let complete_until = self.marks.mark(self.logs.progress(), logged_until.unwrap_or(now));
        let schema = &self.archived.schema;
        self.marks.lost_tables.retain(|table, _| !schema.is_dropped(*table));
        let lost = self.marks.lost_tables.iter().filter_map(|(table, until)| Some((schema.table(*table)?, *until)));
        let lost_tables = lost.map(|(table, until)| (format!("{}.{}", table.keyspace, table.name), until)).collect();
        let cursor = ArchiveCursor {
            cluster: self.ring.cluster,
            since: self.since,
            tokens: self.tokens.clone().into_inner(),
            places: self.logs.progress().places(),
            marks: self.marks.clone(),
        };
        let faults = self.logs.faults();
        Ok(ArchiveBatch {
            writes,
            cursor: cursor.encode(),
            complete_until,
            logged_until,
            ring: self.ring.clone(),
            schema: self.archived.schema.clone(),
            short: self.marks.shortfalls(self.logs.progress()),
            lost_tables,
            trouble: (!faults.is_empty()).then(|| [faults, self.logs.burdens()].concat().join("; ")),
        })
    }

    /// Sets the time up to which the logs are read next, and returns whether it lies in the past.
    fn step_through_break(&mut self) -> bool {
        let until = self.catch_up.until(self.feeds.wall());
        let period = |time: Timestamp| u128::from(time.micros().unsigned_abs()) / limits::ARCHIVE_SEEN_FOR.as_micros();
        match (std::mem::replace(&mut self.logs.until, until), until) {
            // A replay's overlap relies on the span of marks for which copies are dropped.
            (Some(before), Some(until)) if period(before) != period(until) => {
                self.seen.forget_older();
                self.seen_since = self.feeds.mono();
            }
            (None, Some(_)) | (Some(_), None) => self.logs.clear(),
            _ => {}
        }
        until.is_some()
    }

    /// Follows the schema and the ring, and fails at a gap in all keyspaces.
    fn follow_cluster(&mut self) -> Result<(), FeedError> {
        let (archived, ring, now) = (self.feeds.archived_schema(), self.feeds.node.ring.load(), self.feeds.wall());
        if ring.node(self.feeds.node.me).is_none() {
            return Err(FeedError::Unavailable { why: "this node has left the cluster".into() });
        }
        if archived.schema.archive_since().ok_or(FeedError::ArchiveOff)? != self.since {
            return Err(FeedError::Gap { why: "the setting was changed, or the cluster was restored".into() });
        }
        if archived.digest != self.archived.digest || ring.version != self.ring.version {
            let (followed, with_tables) = keyspaces(&ring, &archived.schema);
            self.keyspaces = followed;
            self.marks.follow(&ring, with_tables, now);
        }
        self.logs.follow(&Members {
            ring: &ring,
            keyspaces: &self.keyspaces,
            dc: None,
            tokens: self.tokens.clone(),
        })?;
        (self.archived, self.ring) = (archived, ring);
        self.marks
            .pass_gaps(&mut self.logs.reader.progress, &self.keyspaces, now)
            .map_err(|gap| self.feeds.gap_error(gap))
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
        let (at_head, behind): (Vec<_>, Vec<_>) = self
            .logs
            .reader
            .ready(now)
            .into_iter()
            .partition(|it| it.is_at_head() || it.past.is_some_and(|past| past.is_last));
        let (mut writes, mut bytes, mut tables) = (Vec::new(), 0, BTreeSet::new());
        for node in Vec::from_iter(at_head.iter().chain(behind.first()).map(|held| held.ask.node)) {
            let Some(held) = self.logs.reader.page(node).filter(|_| bytes < limits::ARCHIVE_PAGES_BYTES) else { break };
            for Blob(write) in std::mem::take(&mut held.changes) {
                if let Some(LostRows { table, logged }) = LostRows::decode(&write) {
                    self.marks.note_lost_rows(table, logged.unwrap_or_else(|| self.feeds.wall()));
                    tables.insert(table);
                    continue;
                }
                let hash = Seen::hash(&write);
                if !self.seen.contains(hash) {
                    self.seen.insert(hash);
                    tables.extend(Mutation::address_of(&write).map(|(table, _)| table));
                    bytes += write.len();
                    writes.push(write);
                }
            }
            self.logs.reader.sent(node, now);
        }
        for table in tables.into_iter().filter_map(|table| self.archived.schema.current(table)) {
            self.marks.note_write(&table.keyspace);
        }
        writes
    }
}

fn check(
    cursor: &ArchiveCursor,
    ring: &Ring,
    schema: &Schema,
    tokens: &RangeInclusive<Token>,
) -> Result<(), FeedError> {
    if cursor.cluster != ring.cluster {
        return Err(FeedError::Cursor { why: "belongs to another cluster" });
    }
    if cursor.tokens != tokens.clone().into_inner() {
        return Err(FeedError::Cursor { why: "belongs to other tokens" });
    }
    if schema.archive_changed() < Some(cursor.since) || ring.version < cursor.places.ring_version() {
        return Err(FeedError::Unavailable { why: "this node's ring or schema is older than the cursor".into() });
    }
    Ok(())
}

fn wanted(archived: &ArchivedSchema, tokens: &RangeInclusive<Token>) -> Wanted {
    Wanted {
        tables: Tables::Archived { schema: archived.digest },
        first_token: *tokens.start(),
        last_token: *tokens.end(),
    }
}

/// The keyspaces whose logs are followed, and those of them that have archived tables. One without tables is followed too,
/// because this node may not know of its first table yet.
fn keyspaces(ring: &Ring, schema: &Schema) -> (Vec<Name>, BTreeSet<Name>) {
    let archived = schema.tables().filter(|table| schema.archives(table) && ring.settings(&table.keyspace).is_some());
    let mut with_tables = BTreeSet::from_iter(archived.map(|table| table.keyspace.clone()));
    let log = schema.batch_log().filter(|log| ring.archives_batches() && ring.settings(&log.keyspace).is_some());
    with_tables.extend(log.filter(|_| !with_tables.is_empty()).map(|log| log.keyspace.clone()));
    let is_named = |name: &Name| match schema.archive_scope() {
        _ if name.as_str() == BATCH_LOG_KEYSPACE => ring.archives_batches(),
        ArchiveScope::Keyspaces(names) => names.contains(name),
        _ => !kula_operator::SYSTEM_KEYSPACES.contains(&name.as_str()),
    };
    let is_followed = |name: &&Name| with_tables.contains(*name) || is_named(name);
    (ring.keyspaces.keys().filter(is_followed).cloned().collect(), with_tables)
}
