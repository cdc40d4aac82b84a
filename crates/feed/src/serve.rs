//! Answers a feed with a page of this node's change log.

use crate::{
    Feeds, limits,
    render::definition,
    verbs::{Definition, LogPage, NoPage, PageFacts, ReadArchived, ReadLog},
};
use kula_actor::{Lost, Reply};
use kula_schema::{Schema, Table};
use kula_storage::engine::{ChangePage, ChangeQuery, ChangesFrom};
use kula_types::TableId;
use kula_wire::Blob;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError, Weak},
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
}

impl Feeds {
    pub(crate) fn serve(&self, read: ReadLog, reply: Reply<Result<LogPage, NoPage>>) {
        self.readers().heard(read.reader, read.has_finished, self.mono());
        let bytes_max = limits::PAGES_BYTES.min(read.bytes_max as usize);
        let query = ChangeQuery::new(read.from, read.table.id, read.first_token..=read.last_token, bytes_max);
        self.serve_page(query, move |feeds| feeds.has_table_of(&read), reply);
    }

    pub(crate) fn serve_archived(&self, read: ReadArchived, reply: Reply<Result<LogPage, NoPage>>) {
        self.readers().heard(read.reader, read.has_finished, self.mono());
        let ArchivedSchema { digest, tables, .. } = self.archived_schema();
        let query = ChangeQuery::of_tables(read.from, tables, limits::PAGES_BYTES.min(read.bytes_max as usize));
        let agrees = move |feeds: &Feeds| {
            feeds.node.ring.load().logs_changes() && [digest, feeds.archived_schema().digest] == [read.schema; 2]
        };
        self.serve_page(query, agrees, reply);
    }

    pub(crate) fn archived_schema(&self) -> ArchivedSchema {
        let mut known = self.archived.lock().unwrap_or_else(PoisonError::into_inner);
        let schema = self.node.schema.load();
        known.take_if(|known| !Arc::ptr_eq(&known.schema, &schema));
        let derived = || {
            let tables = schema.tables().filter(|table| schema.archives(table)).map(|table| table.id).collect();
            ArchivedSchema { digest: schema.digest().0, tables: Arc::new(tables), schema: schema.clone() }
        };
        known.get_or_insert_with(derived).clone()
    }

    /// `agrees` tells whether this node has the reader's schema.
    fn serve_page(
        &self,
        query: ChangeQuery,
        agrees: impl Fn(&Feeds) -> bool + Send + 'static,
        reply: Reply<Result<LogPage, NoPage>>,
    ) {
        let parts = &self.node;
        if !agrees(self) {
            return reply.send(Err(NoPage::OtherSchema));
        }
        let Ok(turn) = self.turns.clone().try_acquire_owned() else { return reply.send(Err(NoPage::Busy)) };
        let ring = parts.ring.load();
        let handed_over =
            ring.transfer.as_ref().filter(|_| ring.has_handed_over(parts.me)).map(|transfer| transfer.begun);
        let has_guests = parts.handoff.guests().load().values().any(|epochs| epochs.current.is_some());
        // Writes that were checked against an earlier schema or ring may still be on their way to the commit log.
        let must_settle = query.from == ChangesFrom::End || handed_over.is_some();

        let feeds = self.clone();
        let answered = Reply::new(move |page: Result<ChangePage, Lost>| {
            drop(turn);
            reply.send(match page {
                // The page would lack the writes of a generation that began meanwhile.
                Ok(_) if !agrees(&feeds) => Err(NoPage::OtherSchema),
                Ok(ChangePage { changes, last, head, time, has_hole, .. }) => {
                    let ring_version = feeds.node.ring.load().version;
                    let about = PageFacts { last, head, time, has_hole, ring_version, has_guests, handed_over };
                    Ok(LogPage { about, changes: changes.into_iter().map(Blob).collect() })
                }
                Err(Lost) => Err(NoPage::Busy),
            });
        });
        if !must_settle {
            return parts.storage.read_changes(query, answered);
        }
        let storage = parts.storage.clone();
        parts.replicas.settle(Reply::new(move |is_settled| {
            if is_settled == Ok(true) {
                storage.read_changes(query, answered);
            }
        }));
    }

    /// Whether this node logs the table, and defines it as the reader does.
    fn has_table_of(&self, read: &ReadLog) -> bool {
        let parts = &self.node;
        parts.ring.load().logs_changes()
            && parts.schema.load().table(read.table.id).and_then(|table| self.definitions.of(table)) == Some(read.table)
    }
}
