//! Answers a feed with a page of this node's change log.

use crate::{
    Feeds, limits,
    render::definition,
    verbs::{Definition, LogPage, NoPage, PageFacts, ReadPage, Tables, TimedPage, Wanted},
};
use kula_actor::{Lost, Reply};
use kula_schema::{Schema, Table};
use kula_storage::engine::{ChangePage, ChangeQuery, ChangesFrom};
use kula_types::{Mono, TableId, Timestamp};
use kula_wire::Blob;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, Weak, atomic::Ordering},
    time::Duration,
};

/// The definitions of the tables that readers ask for. Each poll checks one twice, and a hash of all columns would be most of its cost.
#[derive(Default)]
pub(crate) struct Definitions(Mutex<Vec<(Weak<Table>, Definition)>>);

impl Definitions {
    fn of(&self, table: &Arc<Table>) -> Option<Definition> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, found)) = known.iter().find(|(of, _)| of.as_ptr() == Arc::as_ptr(table)) {
            return Some(*found);
        }
        let found = definition(table)?;
        known.retain(|(of, other)| of.strong_count() > 0 && other.id != found.id);
        known.push((Arc::downgrade(table), found));
        Some(found)
    }
}

/// A schema with the facts that each poll of the archive needs, which would be most of its cost.
#[derive(Clone)]
pub(crate) struct ArchivedSchema {
    pub schema: Arc<Schema>,
    pub digest: u128,
    tables: Arc<BTreeSet<TableId>>,
    /// As `ChangeQuery::restored_until`.
    restored_until: BTreeMap<TableId, Timestamp>,
}

/// The time up to which a table's bulk changes count as those of a restore. All replicas log those, so no other log covers a loss.
fn restored_until(table: &Table) -> Option<Timestamp> {
    let ends = table.restores().map(|(_, it)| it.is_finished.then(|| it.began.saturating_add(limits::RESTORE_SPAN)));
    ends.map(|end| end.unwrap_or(Timestamp::MAX)).max()
}

impl Feeds {
    pub(crate) fn serve(&self, read: ReadPage, reply: Reply<Result<TimedPage, NoPage>>) {
        let (arrived, Wanted { tables, first_token, last_token }) = (self.mono(), read.wanted);
        self.readers().heard(read.reader, read.has_finished, arrived);
        let (tokens, bytes_max) = (first_token..=last_token, limits::PAGES_BYTES.min(read.bytes_max as usize));
        match tables {
            Tables::One(table) if self.agrees_on(tables) => {
                let mut query = ChangeQuery::new(read.from, table.id, tokens, bytes_max);
                query.reader = Some(read.reader);
                if read.wait_ms == 0 {
                    return self.serve_page(query, tables, arrived, reply);
                }
                let (feeds, awaited) = (self.clone(), query.clone());
                let woken = Reply::new(move |_| feeds.serve_page(query, tables, arrived, reply));
                let wait = Duration::from_millis(read.wait_ms.into()).min(limits::WAIT_MAX);
                self.node.storage.await_changes(awaited, wait, woken);
            }
            Tables::One(_) => reply.send(Err(NoPage::OtherSchema)),
            Tables::Archived { schema } => {
                let archived = self.archived_schema();
                if archived.digest != schema || !self.agrees_on(tables) {
                    return reply.send(Err(NoPage::OtherSchema));
                }
                let mut query = ChangeQuery::of_tables(read.from, archived.tables, bytes_max);
                (query.tokens, query.reader, query.until) = (tokens, Some(read.reader), read.until);
                query.restored_until = archived.restored_until;
                self.serve_page(query, tables, arrived, reply);
            }
        }
    }

    pub(crate) fn archived_schema(&self) -> ArchivedSchema {
        let mut known = self.archived.lock().unwrap_or_else(PoisonError::into_inner);
        let schema = self.node.schema.load();
        known.take_if(|known| !Arc::ptr_eq(&known.schema, &schema));
        let derived = || {
            let archived = schema.tables().filter(|table| schema.archives(table)).map(|table| table.id);
            let tables = archived.chain(schema.batch_log().map(|log| log.id)).collect();
            let restored_until = schema.tables().filter_map(|it| Some((it.id, restored_until(it)?))).collect();
            ArchivedSchema {
                restored_until,
                digest: schema.digest().0,
                tables: Arc::new(tables),
                schema: schema.clone(),
            }
        };
        known.get_or_insert_with(derived).clone()
    }

    fn serve_page(&self, query: ChangeQuery, tables: Tables, arrived: Mono, reply: Reply<Result<TimedPage, NoPage>>) {
        let (parts, waited_ms) =
            (&self.node, u16::try_from(self.mono().since(arrived).as_millis()).unwrap_or(u16::MAX));
        let Ok(turn) = self.turns.clone().try_acquire_owned() else { return reply.send(Err(NoPage::Busy)) };
        let ring = parts.ring.load();
        let handed_over =
            ring.transfer.as_ref().filter(|_| ring.has_handed_over(parts.me)).map(|transfer| transfer.begun);
        let has_guests = parts.handoff.guests().load().values().any(|epochs| epochs.current.is_some());
        // Only a start forgets that the node has had guests.
        let is_before_start = |until| until < self.wall().saturating_sub(self.mono().since(self.started));
        let had_guests = query.until.is_some_and(|it| is_before_start(it) || !parts.handoff.guests().load().is_empty());
        let settled = ring.version;
        // Writes that were checked against an earlier schema or ring may still be on their way to the commit log.
        let must_settle = !matches!(query.from, ChangesFrom::After(_))
            || handed_over.is_some()
            || self.settled.load(Ordering::Acquire) < settled;

        let feeds = self.clone();
        let answered = Reply::new(move |page: Result<ChangePage, Lost>| {
            drop(turn);
            reply.send(match page {
                // The page would lack the writes of a generation that began meanwhile.
                Ok(_) if !feeds.agrees_on(tables) => Err(NoPage::OtherSchema),
                Ok(ChangePage { changes, last, head, time, has_hole, past, .. }) => {
                    let ring_version = feeds.node.ring.load().version;
                    // A leaving node waits only briefly for its log to be read to the end.
                    let past = past.filter(|_| handed_over.is_none());
                    let has_guests = has_guests || (past.is_some() && had_guests);
                    let about = PageFacts { last, head, time, has_hole, ring_version, has_guests, handed_over };
                    let page = LogPage { about, changes: changes.into_iter().map(Blob).collect() };
                    Ok(TimedPage { page, settled, waited_ms, past })
                }
                Err(Lost) => Err(NoPage::Busy),
            });
        });
        if !must_settle {
            return parts.storage.read_changes(query, answered);
        }
        let feeds = self.clone();
        parts.replicas.settle(Reply::new(move |is_settled| {
            if is_settled == Ok(true) {
                feeds.settled.fetch_max(settled, Ordering::Release);
                feeds.node.storage.read_changes(query, answered);
            }
        }));
    }

    /// Whether this node defines the tables as the reader does.
    fn agrees_on(&self, tables: Tables) -> bool {
        let definition = |id| self.node.schema.load().table(id).and_then(|table| self.definitions.of(table));
        match tables {
            Tables::One(table) => definition(table.id) == Some(table),
            Tables::Archived { schema } => self.archived_schema().digest == schema,
        }
    }
}
