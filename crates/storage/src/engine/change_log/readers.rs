//! The positions of the readers that make progress. A restore waits for them, so that they lose none of its rows.

use super::{ChangeQuery, ChangesFrom};
use crate::limits;
use kula_disk::log::Position;
use kula_types::{Mono, TableId};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Readers {
    by_number: BTreeMap<u64, Reader>,
    now: Mono,
}

struct Reader {
    query: ChangeQuery,
    read: Position,
    /// Times of the last request, and of the last one that was for a new position or for the head.
    heard: Mono,
    advanced: Mono,
}

impl Readers {
    pub fn heard(&mut self, query: &ChangeQuery, head: Position, now: Mono) {
        let (Some(number), ChangesFrom::After(place)) = (query.reader, query.from) else { return };
        let (read, known) = (place.position(), self.by_number.get(&number));
        if known.is_some() || self.by_number.len() < limits::CHANGE_WATCHES_MAX {
            let advanced = known.filter(|known| known.read == read && read != head).map_or(now, |known| known.advanced);
            self.by_number.insert(number, Reader { query: query.clone(), read, heard: now, advanced });
        }
    }

    pub fn tick(&mut self, now: Mono) {
        self.now = now;
        self.by_number.retain(|_, reader| now.since(reader.heard) < limits::CHANGE_READER_PATIENCE);
    }

    /// The position of a table's slowest reader.
    pub fn slowest(&self, table: TableId) -> Option<Position> {
        let counts =
            |it: &&Reader| it.query.has_table(table) && self.now < it.advanced.after(limits::CHANGE_READER_PATIENCE);
        self.by_number.values().filter(counts).map(|reader| reader.read).min()
    }
}
