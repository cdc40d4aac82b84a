//! The count of what expires soon. Pure: it says which page to read next, and counts what the page shows.

use kula_storage::RangePage;
use kula_types::{ClusteringKey, ColumnId, DecoratedKey, TableId, Timestamp, Token};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

const HOUR: Duration = Duration::from_secs(3_600);

/// Values that one table's copies on this node lose soon. A value that expires within an hour counts in all three.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Expiring {
    pub within_hour: Amount,
    pub within_day: Amount,
    pub within_week: Amount,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Amount {
    pub values: u64,
    pub bytes: u64,
}

/// A page to be read: of a table, in one shard, behind this partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextPage {
    pub shard: usize,
    pub table: TableId,
    pub after: DecoratedKey,
    /// If set, the page begins at this position of the wide partition `after` instead.
    pub within: Option<ClusteringKey>,
}

/// A whole count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Time at which the count ended.
    pub at: Option<Timestamp>,
    pub tables: BTreeMap<TableId, Expiring>,
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    last: Count,
    running: Option<Running>,
    ignored: BTreeSet<ColumnId>,
}

#[derive(Clone, Debug)]
struct Running {
    /// The pages to read, the one under way first.
    pages: VecDeque<NextPage>,
    tables: BTreeMap<TableId, Expiring>,
}

impl Machine {
    /// The last whole count.
    pub fn last(&self) -> &Count {
        &self.last
    }

    /// Leaves out columns that only describe another cell's value, such as its content type.
    pub fn ignore(&mut self, columns: BTreeSet<ColumnId>) {
        self.ignored = columns;
    }

    pub fn is_counting(&self) -> bool {
        self.running.is_some()
    }

    /// Begins a count of these tables, unless one is under way. Answers the first page to read.
    pub fn begin(&mut self, shards: usize, tables: &[TableId]) -> Option<NextPage> {
        if self.running.is_some() {
            return None;
        }
        let start = DecoratedKey::before(Token::MIN);
        let pages = tables
            .iter()
            .flat_map(|table| {
                (0..shards).map(|shard| NextPage { shard, table: *table, after: start.clone(), within: None })
            })
            .collect::<VecDeque<_>>();
        let first = pages.front().cloned();
        let tables = tables.iter().map(|table| (*table, Expiring::default())).collect();
        self.running = first.is_some().then_some(Running { pages, tables });
        first
    }

    /// Counts a page that was read and answers the next one; `None` ends the count.
    pub fn take(&mut self, page: &RangePage, now: Timestamp) -> Option<NextPage> {
        let running = self.running.as_mut()?;
        let read = running.pages.front_mut()?;
        let expiring = running.tables.entry(read.table).or_default();
        // Each part of a wide partition has its static cells.
        let has_new_statics = read.within.as_ref().is_none_or(|from| from.as_bytes().is_empty());
        for (_, partition) in &page.rows {
            let view = partition.view(now, None);
            let statics = view.statics.cells.iter().filter(|_| has_new_statics);
            let cells = view.rows.iter().flat_map(|(_, row)| &row.cells).chain(statics);
            for (_, cell) in cells.filter(|(id, _)| !self.ignored.contains(&id.column)) {
                let register = cell.lww.iter().map(|lww| (lww.exp, lww.body.len()));
                let siblings = cell.siblings.iter().map(|sibling| (sibling.exp, sibling.body.len()));
                for (expires, bytes) in register.chain(siblings) {
                    expiring.add(expires, bytes, now);
                }
            }
        }
        match &page.resume {
            Some(resume) => (read.after, read.within) = (resume.clone(), page.rest.clone()),
            None => drop(running.pages.pop_front()),
        }
        let next = running.pages.front().cloned();
        if next.is_none() {
            self.last = Count { at: Some(now), tables: std::mem::take(&mut running.tables) };
            self.running = None;
        }
        next
    }

    /// A page could not be read: this count ends without a result, and the last one stays.
    pub fn give_up(&mut self) {
        self.running = None;
    }
}

impl Expiring {
    fn add(&mut self, expires: Option<Timestamp>, bytes: usize, now: Timestamp) {
        let Some(expires) = expires else { return };
        for (span, amount) in
            [(HOUR, &mut self.within_hour), (24 * HOUR, &mut self.within_day), (7 * 24 * HOUR, &mut self.within_week)]
        {
            if expires <= now.saturating_add(span) {
                amount.values += 1;
                amount.bytes += u64::try_from(bytes).unwrap_or(u64::MAX);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kula_lattice::{Cell, CellId, Partition};
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, PartitionKey};

    const MINUTE: i64 = 60_000_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn key_of(key: u8) -> DecoratedKey {
        DecoratedKey::new(Token(i64::from(key)), PartitionKey::copy_from(&[key]))
    }

    /// A partition with one value of 10 bytes, dated 1 and expiring then.
    fn row(key: u8, expires: Option<i64>) -> (DecoratedKey, Partition) {
        let dot = Dot::new(Actor(1), 0, u64::from(key) + 1).unwrap();
        let cell = Cell::put(Key::of(at(1), dot), expires.map(at), Bytes::from_static(b"0123456789"));
        let partition = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(7)), cell);
        (key_of(key), partition)
    }

    fn amounts(expiring: Expiring) -> [(u64, u64); 3] {
        [expiring.within_hour, expiring.within_day, expiring.within_week].map(|amount| (amount.values, amount.bytes))
    }

    #[test]
    fn a_count_reads_every_page_of_every_shard_and_sums_what_expires_by_then() {
        let (mut machine, table, now) = (Machine::default(), TableId([1; 16]), at(10));
        assert_eq!(machine.begin(2, &[table]).map(|page| page.shard), Some(0));
        assert_eq!(machine.begin(2, &[table]), None, "one count at a time");
        let first = RangePage {
            rest: None,
            rows: vec![row(1, None), row(2, Some(5)), row(3, Some(30 * MINUTE)), row(4, Some(2 * DAY))],
            resume: Some(key_of(4)),
        };
        let next = machine.take(&first, now).unwrap();
        assert_eq!((next.shard, next.after), (0, key_of(4)));
        assert_eq!(machine.take(&RangePage::default(), now).map(|page| page.shard), Some(1));
        assert_eq!(machine.last(), &Count::default(), "a count counts when it is whole");
        let last = RangePage { rows: vec![row(5, Some(DAY))], resume: None, rest: None };
        assert_eq!(machine.take(&last, now), None);
        assert_eq!(machine.last().at, Some(now));
        assert_eq!(amounts(machine.last().tables[&table]), [(1, 10), (2, 20), (3, 30)]);
        assert!(!machine.is_counting());
    }

    #[test]
    fn a_count_that_fails_leaves_the_last_one() {
        let (mut machine, table) = (Machine::default(), TableId([1; 16]));
        machine.begin(1, &[table]);
        machine.take(&RangePage::default(), at(10));
        machine.begin(1, &[table]);
        machine.give_up();
        assert_eq!(machine.last().at, Some(at(10)));
        assert!(machine.begin(1, &[table]).is_some());
    }
}
