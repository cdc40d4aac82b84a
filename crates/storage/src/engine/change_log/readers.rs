//! The positions of the readers that make progress. A restore waits for them, so that they lose none of its rows.

use super::{ChangeQuery, ChangesFrom};
use crate::limits;
use kula_disk::log::Position;
use kula_types::{Mono, TableId, Token};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Readers {
    by_number: BTreeMap<u64, Reader>,
    now: Mono,
}

struct Reader {
    query: ChangeQuery,
    read: Position,
    trail: Trail,
    heard: Mono,
    /// The end of the wait for this reader. A request for a new position, a later time or the head puts it off.
    counts_until: Mono,
    is_closed: bool,
}

/// Two earlier positions of a reader. A stream that breaks resumes at the last cursor that its consumer has stored.
#[derive(Clone, Copy)]
struct Trail {
    older: Position,
    newer: Position,
    newer_at: Mono,
}

impl Trail {
    fn after(known: Option<Trail>, read: Position, now: Mono) -> Trail {
        let is_recent = |trail: &Trail| now.since(trail.newer_at) < limits::CHANGE_READER_PATIENCE;
        known.filter(is_recent).unwrap_or(Trail {
            older: known.map_or(read, |it| it.newer),
            newer: read,
            newer_at: now,
        })
    }
}

impl Readers {
    pub fn heard(&mut self, query: &ChangeQuery, head: Position, now: Mono) {
        let Some(number) = query.reader else { return };
        let has_room = self.by_number.len() < limits::CHANGE_WATCHES_MAX;
        match (query.from, self.by_number.get_mut(&number)) {
            // A request that has waited for a write can come after the last one.
            (_, Some(known)) if known.is_closed => {}
            // A feed asks for the end of the log when its stream closes. Its consumer may come back at once.
            (ChangesFrom::End, Some(known)) => {
                known.is_closed = true;
                known.counts_until = known.counts_until.min(now.after(limits::CHANGE_READER_PATIENCE));
            }
            (ChangesFrom::After(place), Some(known))
                if known.read == place.position() && known.read != head && query.until <= known.query.until =>
            {
                known.heard = now;
            }
            (ChangesFrom::After(place), known) if has_room || known.is_some() => {
                let trail = Trail::after(known.map(|known| known.trail), place.position(), now);
                let is_feed = query.follows_one().is_some();
                let counts_until =
                    now.after(if is_feed { limits::CHANGE_FEED_PATIENCE } else { limits::CHANGE_READER_PATIENCE });
                self.by_number.insert(
                    number,
                    Reader {
                        query: query.clone(),
                        read: place.position(),
                        trail,
                        heard: now,
                        counts_until,
                        is_closed: false,
                    },
                );
            }
            _ => {}
        }
    }

    pub fn tick(&mut self, now: Mono) {
        self.now = now;
        // A reader that stands still is remembered, or its next request would pass for progress.
        self.by_number.retain(|_, it| now < it.counts_until.max(it.heard.after(limits::CHANGE_READER_PATIENCE)));
    }

    /// The position of a table's slowest reader.
    pub fn slowest(&self, table: TableId) -> Option<Position> {
        self.of(table).map(|reader| reader.read).min()
    }

    /// The earliest position to which a reader of the table may return.
    pub fn needed(&self, table: TableId) -> Option<Position> {
        self.of(table).map(|reader| reader.read.min(reader.trail.older)).min()
    }

    /// Whether the archive's running readers have all tokens of a table.
    pub fn archive_follows(&self, table: TableId) -> bool {
        let parts = || self.of(table).filter(|it| it.query.follows_one().is_none()).map(|it| &it.query.tokens);
        let mut starts = parts().filter_map(|part| part.end().0.checked_add(1)).map(Token).chain([Token::MIN]);
        starts.all(|start| parts().any(|part| part.contains(&start)))
    }

    fn of(&self, table: TableId) -> impl Iterator<Item = &Reader> {
        self.by_number.values().filter(move |reader| reader.query.has_table(table) && self.now < reader.counts_until)
    }
}
