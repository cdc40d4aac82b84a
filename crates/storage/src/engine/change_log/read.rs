//! Pages of the change log, for the readers of one table or of several.

use super::{ChangeLog, LogPlace, Open, record};
use crate::limits;
use bytes::Bytes;
use kula_disk::log::{Entry, LogError, Position};
use kula_lattice::Mutation;
use kula_types::{TableId, Timestamp, Token};
use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

/// The start of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum ChangesFrom {
    /// The first write that was ever logged in this directory.
    Beginning,
    After(LogPlace),
    /// The end of the log, so that the page is empty.
    End,
    /// The read begins about a minute before `time` (from cluster format 6 on). With `logged_from`, the page has a hole
    /// unless a wanted write between the two times proves that the node was logging such writes by then.
    #[doc(hidden)]
    Since {
        time: Timestamp,
        logged_from: Option<Timestamp>,
    },
}

/// The changes that a reader wants.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ChangeQuery {
    pub from: ChangesFrom,
    pub table: TableId,
    pub tokens: RangeInclusive<Token>,
    /// Size from which the page takes no further record.
    pub bytes_max: usize,
    /// The tables that are wanted in place of `table`.
    tables: Option<Arc<BTreeSet<TableId>>>,
}

impl ChangeQuery {
    pub fn new(from: ChangesFrom, table: TableId, tokens: RangeInclusive<Token>, bytes_max: usize) -> Self {
        ChangeQuery { from, table, tokens, bytes_max, tables: None }
    }

    /// A query for all changes of these tables.
    pub fn of_tables(from: ChangesFrom, tables: Arc<BTreeSet<TableId>>, bytes_max: usize) -> Self {
        ChangeQuery {
            tables: Some(tables),
            ..ChangeQuery::new(from, TableId([0; 16]), Token::MIN..=Token::MAX, bytes_max)
        }
    }

    fn wants(&self, mutation: &[u8]) -> bool {
        Mutation::address_of(mutation).is_some_and(|(table, token)| {
            self.tables.as_ref().map_or(table == self.table, |tables| tables.contains(&table))
                && self.tokens.contains(&token)
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangePage {
    /// Encoded mutations, in the order of their arrival.
    pub changes: Vec<Bytes>,
    /// The last record that was read.
    pub last: LogPlace,
    /// The last record of the log.
    pub head: LogPlace,
    /// Time at which the first record of the page was written, if it tells one.
    pub time: Option<Timestamp>,
    /// Whether records between the start of the read and `last` are lost: trimmed, damaged or rolled back.
    pub has_hole: bool,
}

impl ChangeLog {
    /// A page of durable changes. None while there is no log, because the disk has no room for one.
    pub fn read(&self, query: &ChangeQuery) -> Result<Option<ChangePage>, LogError> {
        let Some(open) = &self.open else { return Ok(None) };
        let head = open.durable;
        let mut page = ChangePage { changes: Vec::new(), last: head, head, time: None, has_hole: false };
        let mut records = open.log.read_from(Position::START);
        // Whether the next record must be the first that the directory ever had.
        let mut wants_first = true;
        match query.from {
            ChangesFrom::End => return Ok(Some(page)),
            ChangesFrom::After(place) if place == head => return Ok(Some(page)),
            ChangesFrom::After(place) => {
                let mut rest = open.log.read_from(place.position());
                page.has_hole = !matches!(rest.next_entry()?, Entry::Record { position, payload }
                    if record::decode(payload).is_some_and(|(header, _)| LogPlace::new(position, header.run) == place));
                if !page.has_hole {
                    records = rest;
                }
                wants_first = false;
            }
            ChangesFrom::Beginning => {}
            ChangesFrom::Since { time, logged_from } => {
                let (from, was_logging) =
                    open.seek(query, time, logged_from, 2 * self.layout.segment_bytes as usize)?;
                let page = self.read(&ChangeQuery { from, ..query.clone() })?;
                return Ok(page.map(|page| ChangePage { has_hole: page.has_hole || !was_logging, ..page }));
            }
        }
        let (mut scanned, mut bytes) = (0, 0);
        let mut last = None;
        while last.is_none() || (scanned < limits::CHANGE_SCAN_BYTES_MAX && bytes < query.bytes_max) {
            let found = match records.next_entry()? {
                Entry::Record { position, payload } => {
                    scanned += payload.len();
                    record::decode(payload).map(|(header, mutations)| (position, header, mutations))
                }
                Entry::Damage => None,
                // If the last record is damaged, the reader still gets past it.
                Entry::End => return Ok(Some(page)),
            };
            let Some((position, header, mutations)) = found else {
                page.has_hole = true;
                continue;
            };
            page.has_hole |= std::mem::take(&mut wants_first) && !header.is_first;
            page.time = page.time.or(header.time);
            last = Some(LogPlace::new(position, header.run));
            for mutation in mutations.into_iter().filter(|mutation| query.wants(mutation)) {
                bytes += mutation.len();
                page.changes.push(Bytes::copy_from_slice(mutation));
            }
        }
        Ok(Some(ChangePage { last: last.unwrap_or(head), ..page }))
    }
}

impl Open {
    /// The position for `ChangesFrom::Since`, and whether the write that `logged_from` demands was found within `bytes_max`.
    fn seek(
        &self,
        query: &ChangeQuery,
        time: Timestamp,
        mut logged_from: Option<Timestamp>,
        bytes_max: usize,
    ) -> Result<(ChangesFrom, bool), LogError> {
        let (start, mut first) = (time.saturating_sub(limits::CHANGES_SINCE_MARGIN), Position::START);
        for position in self.log.segments().map(|segment| Position { segment, offset: 0 }) {
            if self.first_time(position)?.is_none_or(|written| written >= start) {
                break;
            }
            first = position;
        }
        let (mut records, mut from, mut is_old, mut scanned) =
            (self.log.read_from(first), ChangesFrom::Beginning, true, 0);
        while scanned < bytes_max && (is_old || logged_from.is_some()) {
            let (position, payload) = match records.next_entry()? {
                Entry::Record { position, payload } => (position, payload),
                Entry::Damage => continue,
                Entry::End => break,
            };
            scanned += payload.len();
            let Some((header, mutations)) = record::decode(payload) else { continue };
            let Some(written) = header.time else { continue };
            is_old &= written < start;
            if is_old {
                from = ChangesFrom::After(LogPlace::new(position, header.run));
            }
            logged_from.take_if(|on| (*on..time).contains(&written) && mutations.iter().any(|it| query.wants(it)));
        }
        Ok((from, logged_from.is_none()))
    }
}
