//! A page of a range for a new owner, gathered from this node's shards. Pure.
//!
//! The keyspace's tables are read one after another, each from the shards that have a part of the range. Partitions
//! go out as they are stored, with every tombstone and every body; a wide one over several pages. A row that does not
//! fit a frame is read once for each of its pages, so the source remembers nothing between two of them.

pub use crate::bulk::ShardRead;

use crate::{limits, parts};
use kula_fault::{Mutant, Site, buggify, planted};
use kula_lattice::{Partition, codec::encode_partition, idempotency};
use kula_replica::Restoring;
use kula_schema::Schema;
use kula_storage::{RangePage, engine::Sharding};
use kula_types::{ClusteringKey, DecoratedKey, NodeId, PartitionKey, TableId};
use kula_wire::{
    Blob,
    verbs::streaming::{Cursor, Fetch, Fetched, FetchedRow, PartStart},
};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The position at which a page begins within the partition that its cursor names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Within {
    /// `from` of a `FetchWithin`.
    Row(Blob),
    /// `from` of a `FetchFromPart`.
    Part(Box<PartStart>),
}

/// A page that is being gathered.
#[derive(Debug)]
pub struct Page {
    /// The reads that are left, the next one first.
    reads: VecDeque<ShardRead>,
    reads_done: usize,
    /// If set, the next read continues a partition that was cut, and what it finds before this position is left out.
    cut: Option<PartStart>,
    rows: Vec<FetchedRow>,
    /// Memory of the partitions that were read.
    bytes: usize,
    /// Bound for `bytes`, beside the last partition.
    bytes_max: usize,
    /// Bytes of `rows` in the answer.
    encoded_bytes: usize,
}

impl Page {
    pub fn new(fetch: &Fetch, within: Option<Within>, schema: &Schema, sharding: Sharding) -> Page {
        Page::without(&[], fetch, within, schema, sharding)
    }

    /// As `new`, without the tables that the receiver has `copied` as SSTables.
    pub fn without(
        copied: &[TableId],
        fetch: &Fetch,
        within: Option<Within>,
        schema: &Schema,
        sharding: Sharding,
    ) -> Page {
        let (within, cut) = match within {
            None => (None, None),
            Some(Within::Row(row)) => (Some(ClusteringKey(row.0)), None),
            Some(Within::Part(start)) => (Some(row_of(&start)), Some(*start)),
        };
        let of_keyspace = schema.tables().filter(|table| table.keyspace.as_str() == fetch.keyspace);
        // Owners also keep the records of writes with an Idempotency-Key, in a table that no schema has.
        let mut tables: Vec<TableId> = of_keyspace.map(|table| table.id).chain([idempotency::TABLE]).collect();
        let copied = std::collections::BTreeSet::from_iter(copied);
        tables.retain(|table| !copied.contains(table));
        tables.sort_unstable();
        let shards = sharding.shards_of(fetch.first, fetch.last);
        let start = fetch.after.as_ref().map(|cursor| (cursor.table, cursor.shard));
        let read = |(table, shard): (TableId, u16)| {
            let cursor = fetch.after.as_ref().filter(|_| start == Some((table, shard)));
            let after = match cursor {
                Some(cursor) => DecoratedKey::new(cursor.token, PartitionKey(cursor.key.0.clone())),
                None => DecoratedKey::before(fetch.first),
            };
            let within = cursor.and(within.clone());
            ShardRead { table, shard, after, within, through: fetch.last, bytes_max: limits::PAGE_BYTES }
        };
        let tables = tables.into_iter().filter(|table| start.is_none_or(|(first, _)| *table >= first));
        let places = tables.flat_map(|table| shards.iter().map(move |shard| (table, *shard)));
        let places = places.filter(|place| start.is_none_or(|start| *place >= start));
        // The place after the last read is the cursor of the next page.
        let reads: VecDeque<ShardRead> = places.take(limits::PAGE_READS_MAX + 1).map(read).collect();
        // The cursor's table may have been dropped since.
        let cut = cut.filter(|_| reads.front().is_some_and(|read| read.within.is_some()));
        Page { reads, reads_done: 0, cut, rows: Vec::new(), bytes: 0, bytes_max: limits::PAGE_BYTES, encoded_bytes: 0 }
    }

    /// The page for a receiver in another data centre. Each read of a shard stays as small.
    #[must_use]
    pub fn distant(self) -> Page {
        Page { bytes_max: limits::DISTANT_PAGE_BYTES, ..self }
    }

    /// The next read, or the page if it is full or the range is over.
    pub fn next_read(&mut self) -> Result<ShardRead, Fetched> {
        let bytes_max = if buggify(Site::FetchedPageShort) { 1 } else { self.bytes_max };
        match self.reads.front() {
            Some(read)
                if self.reads_done < limits::PAGE_READS_MAX
                    && self.bytes < bytes_max
                    && self.encoded_bytes < limits::PAGE_CUT_BYTES =>
            {
                Ok(ShardRead { bytes_max: limits::PAGE_BYTES.min(self.bytes_max - self.bytes), ..read.clone() })
            }
            next => {
                let within = next.and_then(|read| read.within.clone());
                let next = next.map(|read| Cursor {
                    table: read.table,
                    shard: read.shard,
                    token: read.after.token,
                    key: Blob(read.after.key.0.clone()),
                });
                let rows = std::mem::take(&mut self.rows);
                Err(match (next, self.cut.take(), within) {
                    (Some(next), Some(from), _) => Fetched::PageCut { rows, next, from: Box::new(from) },
                    (Some(next), None, Some(from)) => Fetched::PageWithin { rows, next, from: Blob(from.0) },
                    (next, _, _) => Fetched::Page { rows, next },
                })
            }
        }
    }

    /// Takes the answer to the read that `next_read` returned.
    pub fn take(&mut self, RangePage { rows, resume, mut rest }: RangePage) {
        let Some(read) = self.reads.pop_front() else { return };
        self.reads_done += 1;
        // Storage adds the static row to each part of a wide partition. The first part has brought it.
        let later_row = read.within.as_ref().filter(|row| !row.as_bytes().is_empty());
        let start = self.cut.take().or(later_row.map(|row| PartStart { row: Some(Blob(row.0.clone())), cell: None }));
        for (key, mut partition) in rows {
            if let Some(start) = &start {
                parts::skip_before(&mut partition, start);
            }
            self.cut = self.add(read.table, &key, partition);
            if let Some(cut) = &self.cut {
                return self.reads.push_front(ShardRead { after: key, within: Some(row_of(cut)), ..read });
            }
        }
        if planted(Mutant::WideStreamedInPart) && read.within.is_some() {
            rest = None;
        }
        if let Some(after) = resume {
            self.reads.push_front(ShardRead { after, within: rest, ..read });
        }
    }

    /// Adds the parts of a partition until the page must be cut. Returns the start of the first part that was left out.
    fn add(&mut self, table: TableId, key: &DecoratedKey, partition: Partition) -> Option<PartStart> {
        kula_resources::courtesy::offer();
        self.bytes += key.key.as_bytes().len() + partition.heap_bytes();
        for part in parts::in_order(partition, limits::PART_BYTES).filter(|part| !part.content.is_empty()) {
            if self.encoded_bytes >= limits::PAGE_CUT_BYTES {
                return Some(part.start);
            }
            let mut bytes = Vec::new();
            encode_partition(&part.content, &mut bytes);
            self.encoded_bytes += size_of::<FetchedRow>() + key.key.as_bytes().len() + bytes.len();
            let (token, key) = (key.token, Blob(key.key.0.clone()));
            self.rows.push(FetchedRow { table, token, key, partition: Blob(bytes.into()) });
        }
        None
    }
}

/// Whether the node has missed a restore into the keyspace, or has not finished one.
pub(crate) fn lacks_restored_rows(schema: &Schema, restoring: &Restoring, keyspace: &str, node: NodeId) -> bool {
    schema.tables().any(|table| table.keyspace.as_str() == keyspace && !restoring.is_source(table, node))
}

/// The clustering position from which storage must read for a part that begins at `start`.
fn row_of(start: &PartStart) -> ClusteringKey {
    ClusteringKey(start.row.clone().unwrap_or_default().0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        arrived::Arrived,
        fixture::{collection, joining, node, siblings},
        intake::{Effect, Event, Intake},
    };
    use kula_lattice::{
        Join, Row, Slice, SliceLimit, SlicePage,
        codec::{Input, decode_partition},
    };
    use kula_types::{Mono, limits::MUTATION_BYTES_MAX};
    use kula_wire::limits::BODY_BYTES_MAX;
    use std::{ops::Bound, sync::Arc};

    /// The answer of a shard that holds one partition. A partition of several rows is wide, and comes row by row.
    fn read_from(key: &DecoratedKey, stored: &Partition, read: &ShardRead) -> RangePage {
        if read.table == idempotency::TABLE {
            return RangePage::default();
        }
        match &read.within {
            Some(from) => {
                let slice = Slice { from: Bound::Included(from.clone()), to: Bound::Unbounded };
                let mut page = SlicePage { partition: stored.clone().clip(&slice), covers: slice.clone() };
                page.trim(SliceLimit { rows: 1, ..SliceLimit::NONE });
                RangePage::of_part(key.clone(), &slice, page)
            }
            None if read.after >= *key || read.through < key.token => RangePage::default(),
            None if stored.rows.len() > 1 => {
                RangePage { rows: Vec::new(), resume: Some(key.clone()), rest: Some(ClusteringKey::default()) }
            }
            None => RangePage { rows: vec![(key.clone(), stored.clone())], resume: None, rest: None },
        }
    }

    fn page_of(key: &DecoratedKey, stored: &Partition, fetch: &Fetch, within: Option<Within>) -> Fetched {
        let mut page = Page::new(fetch, within, &Schema::first(), Sharding::new(1, 0).unwrap());
        loop {
            match page.next_read() {
                Ok(read) => page.take(read_from(key, stored, &read)),
                Err(fetched) => return fetched,
            }
        }
    }

    /// Moves one partition to a node that joins. Each page must fit a frame and each part a mutation, and no value is sent twice.
    fn assert_moves(stored: &Partition) {
        let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
        let (mut key, mut arrived) = (None, Partition::default());
        let mut events = VecDeque::from([Event::Tick]);
        for seconds in 1..200 {
            let (event, mut effects) = (events.pop_front().unwrap_or(Event::Tick), Vec::new());
            intake.step(Mono::from_millis(1_000 * seconds), event, &|_| true, &mut effects);
            events.extend(effects.into_iter().map(|effect| match effect {
                Effect::AskSizes { .. } | Effect::Copy { .. } | Effect::Compare { .. } => {
                    panic!("this intake moves only rows")
                }
                Effect::Fetch { ticket, fetch, within, .. } => {
                    let key = key.get_or_insert_with(|| DecoratedKey::new(fetch.first, PartitionKey::copy_from(b"k")));
                    let page = page_of(key, stored, &fetch, within);
                    assert!(kula_wire::encode(&page).is_ok_and(|body| body.len() <= BODY_BYTES_MAX));
                    Event::Fetched { ticket, answer: Some(page) }
                }
                Effect::Apply { ticket, rows } => {
                    for FetchedRow { partition: Blob(bytes), .. } in rows {
                        assert!(bytes.len() < MUTATION_BYTES_MAX);
                        arrived.join(decode_partition(&mut Input::new(&bytes)).unwrap());
                    }
                    Event::Applied { ticket, is_durable: true }
                }
                Effect::Store(_) => Event::Stored { is_durable: true },
            }));
        }
        // `assert_eq!` would print tens of megabytes.
        assert!(arrived == *stored);
        assert!(intake.bytes() <= stored.heap_bytes() as u64);
        let is_arrived = |arrival: &kula_placement::Arrival| intake.arrived().has(arrival.partition, arrival.since);
        assert!(intake.ring().arrivals().iter().filter(|arrival| arrival.node == node(4).id).all(is_arrived));
    }

    fn only_row(row: Row) -> Partition {
        Partition::of_row(ClusteringKey::default(), row)
    }

    #[test]
    fn a_row_that_is_larger_than_a_frame_moves() {
        assert_moves(&only_row(collection(300, 64 << 10)));
        assert_moves(&only_row(collection(3, kula_types::limits::VALUE_BYTES_MAX)));
    }

    #[test]
    fn siblings_that_are_larger_than_a_frame_move() {
        assert_moves(&only_row(siblings(6, 3 << 20)));
    }

    #[test]
    fn large_static_cells_move_once_however_many_rows_follow() {
        let mut stored = Partition { statics: Some(Box::new(collection(18, 1 << 20))), ..only_row(collection(1, 9)) };
        for (clustering, row) in [(b"a", collection(18, 1 << 20)), (b"b", collection(1, 9))] {
            stored.join(Partition::of_row(ClusteringKey::copy_from(clustering), row));
        }
        assert_moves(&stored);
    }
}
