//! Logged batches, which a restore has whole or not at all (`docs/mechanism/backup.md`, ADR 0087).
//!
//! A batch's record is at a quorum of the log before any of its parts is written. So whoever has the records of all batches that
//! were under way at a cut can add their parts, and a part that is there already is joined with itself. A backup and the snapshot
//! of a drop add them as SSTables of guests, which a restore reads from any node.

pub(crate) mod keeping;
pub(crate) mod own_log;
mod verdict;

pub use verdict::KeptRecords;

use crate::{
    BackupError, Node,
    archive::Sorter,
    format::{Content, StoredSstable},
    limits,
};
use kula_coordinator::batch_record::Record;
use kula_lattice::{Mutation, Partition};
use kula_placement::Ring;
use kula_schema::{Schema, Table};
use kula_storage::{SnapshotId, engine::SpaceRule};
use kula_types::{PartitionKey, TableId, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

/// The record in a partition of the log. None if the slot is free, or has bytes that no node can replay.
pub(crate) fn record_in(log: &Table, slot: &Partition) -> Option<Record> {
    Record::in_slot(log, slot, Timestamp::MIN)?.ok()
}

/// The record that an encoded mutation stores; None for any other write.
pub(crate) fn record_of(log: &Table, write: &[u8]) -> Option<Record> {
    Mutation::address_of(write).filter(|(table, _)| *table == log.id)?;
    record_in(log, &Mutation::decode(&write.to_vec().into()).ok()?.delta)
}

/// Whether the purge horizon of one of these partitions has passed a record of this date. An unfinished batch holds that
/// horizon, so this one was finished, and the tombstones that would hide its replay may be gone.
pub(crate) fn is_outlived<'a>(
    date: Timestamp,
    partitions: impl Iterator<Item = (TableId, &'a PartitionKey)>,
    ring: &Ring,
    schema: &Schema,
) -> bool {
    partitions.filter_map(|(id, key)| schema.current(id)?.purged_at(ring.token(key))).any(|purged| date <= purged.date)
}

/// The mutations of a batch for the tables that `table` finds. `purged` is the schema of the data that they are joined with.
pub(crate) fn parts<'a>(
    Record { date, mut writes }: Record,
    ring: &'a Ring,
    purged: &Schema,
    table: impl Fn(TableId) -> Option<&'a Arc<Table>>,
) -> impl Iterator<Item = Mutation> {
    if is_outlived(date, writes.iter().map(|write| (write.table, &write.key)), ring, purged) {
        writes.clear();
    }
    writes.into_iter().filter_map(move |write| {
        let (table, token) = (table(write.table).filter(|table| table.takes_timestamps())?, ring.token(&write.key));
        Some(write.into_mutation(date, table, token))
    })
}

/// The id under which the parts for a table are stored. It differs from the table's, as that of any guests does.
fn stored_id(table: TableId) -> TableId {
    let hash = blake3::derive_key("kula backup 1 batches", &table.0);
    TableId(std::array::from_fn(|at| hash[at]))
}

impl StoredSstable {
    pub(crate) fn is_of_batches(&self) -> bool {
        self.meta.table == stored_id(self.table)
    }
}

/// A writer of parts into the folder of a snapshot's first shard. Blocks.
pub(crate) struct PartsWriter {
    sorter: Sorter,
    /// The table of the schema for each stored id.
    tables: BTreeMap<TableId, TableId>,
}

impl PartsWriter {
    pub fn new(node: &Node, snapshot: SnapshotId, space: SpaceRule) -> PartsWriter {
        let sorter = Sorter::into_folder(node.disk.clone(), snapshot.shard_folder(0), space, limits::SORT_BYTES_MIN);
        PartsWriter { sorter, tables: BTreeMap::new() }
    }

    pub fn add(&mut self, part: Mutation) -> Result<(), BackupError> {
        let table = stored_id(part.table);
        self.tables.insert(table, part.table);
        self.sorter.add(&Mutation { table, ..part }.encode())
    }

    /// The durable SSTables, without their content.
    pub fn finish(self) -> Result<Vec<StoredSstable>, BackupError> {
        let metas = self.sorter.finish()?.keep()?.into_iter();
        let stored = metas.filter_map(|meta| {
            Some(StoredSstable { shard: 0, table: *self.tables.get(&meta.table)?, meta, content: Content::default() })
        });
        Ok(stored.collect())
    }
}
