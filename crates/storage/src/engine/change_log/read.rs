//! Pages of the change log, for the readers of one table or of several.

use super::{
    ChangeLog, LogPlace, Open, PastPage,
    record::{self, LostRows, Pointer},
};
use crate::limits;
use bytes::Bytes;
use kula_disk::log::{Entry, LogError, Position};
use kula_lattice::Mutation;
use kula_types::{TableId, Timestamp, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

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
    /// A number that tells this reader from others, if a restore should wait for it.
    pub reader: Option<u64>,
    /// A past time: the page ends before the writes that were logged after it.
    pub until: Option<Timestamp>,
    /// The tables whose lost bulk changes give `LostRows` and no hole, if they were logged up to this time.
    pub restored_until: BTreeMap<TableId, Timestamp>,
    /// The tables that are wanted in place of `table`.
    tables: Option<Arc<BTreeSet<TableId>>>,
}

impl ChangeQuery {
    pub fn new(from: ChangesFrom, table: TableId, tokens: RangeInclusive<Token>, bytes_max: usize) -> Self {
        ChangeQuery {
            from,
            table,
            tokens,
            bytes_max,
            reader: None,
            until: None,
            restored_until: BTreeMap::new(),
            tables: None,
        }
    }

    /// A query for all changes of these tables.
    pub fn of_tables(from: ChangesFrom, tables: Arc<BTreeSet<TableId>>, bytes_max: usize) -> Self {
        ChangeQuery {
            tables: Some(tables),
            ..ChangeQuery::new(from, TableId([0; 16]), Token::MIN..=Token::MAX, bytes_max)
        }
    }

    /// The table of a query that reads on from a position and wants no other.
    pub(crate) fn follows_one(&self) -> Option<TableId> {
        (self.tables.is_none() && matches!(self.from, ChangesFrom::After(_))).then_some(self.table)
    }

    pub(super) fn has_table(&self, table: TableId) -> bool {
        self.tables.as_ref().map_or(table == self.table, |tables| tables.contains(&table))
    }

    fn wants_block(&self, Pointer { table, tokens, .. }: &Pointer) -> bool {
        self.has_table(*table) && tokens.start() <= self.tokens.end() && self.tokens.start() <= tokens.end()
    }

    fn is_of_restore(&self, lost: &LostRows) -> bool {
        self.restored_until.get(&lost.table).is_some_and(|until| lost.logged <= Some(*until))
    }

    fn wants(&self, mutation: &[u8]) -> bool {
        Mutation::address_of(mutation)
            .is_some_and(|(table, token)| self.has_table(table) && self.tokens.contains(&token))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangePage {
    /// Encoded mutations, in about the order of their arrival.
    pub changes: Vec<Bytes>,
    /// The last record that was read.
    pub last: LogPlace,
    /// The last record of the log.
    pub head: LogPlace,
    /// Time at which the first record of the page was written, if it tells one.
    pub time: Option<Timestamp>,
    /// Whether records between the start of the read and `last` are lost: trimmed, damaged or rolled back.
    pub has_hole: bool,
    /// The answer to the query's `until`; None if the page may have later writes.
    pub past: Option<PastPage>,
}

impl ChangeLog {
    /// A page of durable changes. None while there is no log, because the disk has no room for one.
    pub fn read(&self, query: &ChangeQuery) -> Result<Option<ChangePage>, LogError> {
        let Some(open) = &self.open else { return Ok(None) };
        let head = open.durable;
        let mut past = query.until.map(PastPage::new);
        let mut page = ChangePage {
            changes: Vec::new(),
            last: head,
            head,
            time: None,
            has_hole: false,
            past: past.map(PastPage::at_end),
        };
        let mut records = None;
        // Whether the next record must be the first that the directory ever had.
        let (mut wants_first, mut start) = (true, None);
        match query.from {
            ChangesFrom::End => return Ok(Some(page)),
            ChangesFrom::After(place) if place == head || open.is_quiet_after(place, query) => return Ok(Some(page)),
            ChangesFrom::After(place) => {
                let mut rest = open.log.read_from(place.position());
                if let Entry::Record { position, payload } = rest.next_entry()?
                    && let Some((header, mutations)) = record::decode(payload)
                    && LogPlace::new(position, header.run) == place
                {
                    (start, past) = (Some(place), past.map(|it| it.after(header.time, !mutations.is_empty())));
                }
                page.has_hole = start.is_none();
                if !page.has_hole {
                    records = Some(rest);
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
        let mut records = records.unwrap_or_else(|| open.log.read_from(Position::START));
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
                Entry::End => return Ok(Some(ChangePage { past: past.map(PastPage::at_end), ..page })),
            };
            let Some((position, header, mutations)) = found else {
                page.has_hole = true;
                continue;
            };
            let has_writes = !mutations.is_empty();
            if has_writes && last.or(start).is_some() && past.as_mut().is_some_and(|it| it.ends_before(header.time)) {
                break;
            }
            past = past.filter(|it| !has_writes || it.has(header.time)).map(|it| it.after(header.time, has_writes));
            page.has_hole |= std::mem::take(&mut wants_first) && !header.is_first;
            page.time = page.time.or(header.time);
            last = Some(LogPlace::new(position, header.run));
            let pointer = mutations.first().and_then(|entry| Pointer::decode(entry)).filter(|it| query.wants_block(it));
            let block = pointer.as_ref().map_or(Ok(None), |pointer| self.bulk.load(pointer)).map_err(LogError::Disk)?;
            let of_block = block.as_deref().and_then(record::decode_mutations);
            let lost = pointer.as_ref().filter(|_| of_block.is_none());
            match lost.map(|it| LostRows { table: it.table, logged: header.time }) {
                Some(lost) if query.is_of_restore(&lost) => {
                    let entry = lost.encode();
                    bytes += entry.len();
                    page.changes.push(entry);
                }
                lost => {
                    page.has_hole |= lost.is_some();
                    scanned += pointer.map_or(0, |pointer| pointer.bytes as usize);
                }
            }
            for mutation in of_block.unwrap_or(mutations).into_iter().filter(|mutation| query.wants(mutation)) {
                bytes += mutation.len();
                page.changes.push(Bytes::copy_from_slice(mutation));
            }
        }
        Ok(Some(ChangePage { last: last.or(start).unwrap_or(head), past, ..page }))
    }
}

impl Open {
    /// Whether memory tells that the query's one table has no change after a record that is still there.
    fn is_quiet_after(&self, place: LogPlace, query: &ChangeQuery) -> bool {
        let is_known = place.run == self.run && self.log.begin().segment <= place.segment && place <= self.durable;
        is_known && query.follows_one().is_some_and(|table| self.latest.get(&table).is_none_or(|it| *it <= place))
    }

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
