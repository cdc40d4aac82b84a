//! The start of a feed: from a cursor, or at the ends of all logs.

use super::{Feed, Marks, Snapshot, Window};
use crate::{
    FeedError, FeedOptions, Feeds, Form,
    ask::Logs,
    cursor::{Cursor, Scope, Unmarked},
    limits,
    machine::{Merge, Pace, Progress, Trail},
    memory::FeedMemory,
    render::{Object, Renderer, definition},
    verbs::Definition,
};
use kula_coordinator::CoordinatorError;
use kula_operator::FeedReport;
use kula_placement::Ring;
use kula_schema::{Schema, Table, TableKind};

impl Feed {
    pub(crate) async fn open(
        feeds: Feeds,
        keyspace: &str,
        table: &str,
        options: FeedOptions,
    ) -> Result<Feed, FeedError> {
        let parts = &feeds.node;
        let (ring, schema, opened) = (parts.ring.load(), parts.schema.load(), feeds.wall());
        let cursor = options.cursor.as_deref().map(Cursor::decode).transpose()?;
        let table = schema.resolve(keyspace, table);
        if let Some(cursor) = cursor.as_ref().filter(|cursor| cursor.scope.cluster == ring.cluster) {
            check_age(cursor, &ring, &schema, table.as_deref().ok())?;
        }
        let table = table.map_err(CoordinatorError::from)?;
        let unknown = || CoordinatorError::UnknownKeyspace { keyspace: keyspace.into() };
        let settings = ring.settings(&table.keyspace).ok_or_else(unknown)?;
        let dc = ring.node(parts.me).filter(|_| options.is_local).map(|node| node.dc.clone());
        if ring.fewest_copies(settings, dc.as_deref()).is_none() {
            return Err(FeedError::Options { why: "the keyspace has no replica in this node's data centre" });
        }
        let FeedOptions { form, first_token, last_token, .. } = options;
        let scope = Scope { cluster: ring.cluster, table: table.identity(), form, first_token, last_token, dc };
        cursor.iter().try_for_each(|cursor| scope.check(&cursor.scope))?;
        let now = checked(&table, &options)?;
        let unmarked = match &cursor {
            // A snapshot sends no deletions, so the rows that it has sent since the cursor's mark would stay.
            Some(cursor) if cursor.snapshot.is_some() && cursor.table.revision != now.revision => Unmarked::Unknown,
            Some(cursor) => cursor.unmarked,
            None => Unmarked::None,
        };
        let (known, snapshot, mut trail, progress) = match cursor {
            Some(Cursor { table, snapshot, places, trail, .. }) => (table, snapshot, trail, Progress::resume(places)),
            None => (
                now,
                options.has_snapshot.then_some(first_token),
                Trail::default(),
                Progress::new(&scope.members(&ring, &table.keyspace), Some(now.since), opened),
            ),
        };
        let mut feed = Feed {
            renderer: Renderer::new(table.clone()),
            skips_unreadable: options.skips_unreadable,
            scope,
            table: known,
            unmarked,
            logs: Logs::new(feeds.clone(), progress, Pace::of_table(!options.is_once)),
            ring,
            snapshot: snapshot.map(|token| Snapshot::resume(token, trail.snapshot.take())),
            unrecalled: trail.stretches(),
            merge: Merge::resume(trail),
            memory: FeedMemory::new(parts.registry.memory(), &feeds.open_count),
            window: Window::new(),
            turn: None,
            is_snapshots_turn: false,
            marks: Marks::new(feeds.mono(), options.is_once.then_some(opened)),
            report: feeds.roster.enter(FeedReport {
                table: format!("{}.{}", table.keyspace, table.name),
                first_token: first_token.0.to_string(),
                last_token: last_token.0.to_string(),
                state: "starting".into(),
                ..FeedReport::default()
            }),
            out: Vec::new(),
            ended: None,
            feeds,
        };
        feed.renderer.schema(&mut feed.out);
        feed.follow_generation(now)?;
        if options.cursor.is_some() {
            feed.check_places().await?;
        } else {
            let wanted = feed.wanted();
            feed.logs.take_places(|| wanted, |progress| progress.can_begin(&table.keyspace)).await?;
            if options.has_snapshot {
                Object::event("reset").end_line(&mut feed.out);
            }
            // The first part has a cursor, so that a consumer that has heard anything can resume.
            feed.mark();
        }
        Ok(feed)
    }

    /// Fetches the first pages, so that a cursor which is too old is refused before any event.
    async fn check_places(&mut self) -> Result<(), FeedError> {
        self.follow_cluster()?;
        let asked = self.ask_logs();
        self.logs.take_answers_of(asked, self.feeds.mono().after(limits::MARK_EVERY)).await;
        self.follow_cluster()
    }
}

/// Compares this node's ring and schema with those of a cursor. `named` is the table that the consumer asks for.
fn check_age(cursor: &Cursor, ring: &Ring, schema: &Schema, named: Option<&Table>) -> Result<(), FeedError> {
    let known = cursor.table;
    let is_older = match schema.current(known.id) {
        None if schema.is_dropped(known.id) && named.is_none() => return Err(FeedError::Dropped),
        None => !schema.is_dropped(known.id),
        // `Scope::check` refuses the cursor of another table.
        Some(table) if named.is_none_or(|named| named.id != table.id) => false,
        Some(table) if table.options.cdc_changed() > Some(known.since) => {
            return Err(FeedError::Gap { why: "cdc was turned off".into() });
        }
        // A consumer would take a `schema` event without one of its columns for a drop.
        Some(table) => table.options.cdc_since() != Some(known.since) || table.columns_revision() < known.revision,
    };
    if is_older || ring.version < cursor.places.ring_version() {
        return Err(FeedError::Unavailable { why: "this node's ring or schema is older than the cursor".into() });
    }
    Ok(())
}

/// The definition of a table, if it can have a feed with these options.
fn checked(table: &Table, options: &FeedOptions) -> Result<Definition, FeedError> {
    let now = definition(table)
        .ok_or_else(|| FeedError::NotLogged { table: format!("{}.{}", table.keyspace, table.name) })?;
    if options.first_token > options.last_token {
        return Err(FeedError::Options { why: "the first token lies after the last" });
    }
    if options.form == Form::Writes && (table.kind != TableKind::Lww || table.has_entries()) {
        return Err(FeedError::Options { why: "buckets, counters and typed values have only the form rows" });
    }
    Ok(now)
}
