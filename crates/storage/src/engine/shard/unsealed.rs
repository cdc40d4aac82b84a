//! The parts of a shard with which rounds and passes compare only unsealed data (`docs/mechanism/closed-set.md`).

use super::Shard;
use crate::{
    StorageError,
    engine::{
        closed::{ClosedTables, Pinned},
        compared::{ComparedRange, ComparedRead, Reduction},
        hash_tree::{TreeRead, TreeStep},
        reading::{PageRead, highest_tombstone},
        scan::PageBudget,
        settings::Seals,
        sstable::{FileId, Sstable},
    },
    limits,
};
use kula_lattice::Partition;
use kula_types::{Horizon, TableId, Timestamp};
use std::{collections::BTreeSet, sync::Arc};

/// The round that seals an SSTable. Merges keep these apart, because a round reads all of a file that has any unsealed write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SealedBy {
    Earlier,
    Running,
    Later,
}

fn epoch_above(sstable: &Sstable) -> Option<u32> {
    Some(sstable.statistics().contents()?.ceiling?.epoch)
}

fn is_kept_apart(sstable: &Sstable) -> bool {
    sstable.statistics().plain_bytes >= limits::KEPT_APART_BYTES_MIN
}

fn lowest_value<'a>(sstables: impl Iterator<Item = &'a Arc<Sstable>>) -> Option<Timestamp> {
    sstables.filter_map(|it| Some(it.statistics().values?.lowest)).min()
}

/// Whether the tombstones of the SSTable may hide a value with this timestamp.
fn may_hide(sstable: &Sstable, timestamp: Option<Timestamp>) -> bool {
    timestamp.is_some() && highest_tombstone(sstable) >= timestamp
}

fn encoded_bytes(partition: &Partition) -> usize {
    partition.rows.encoded().map_or_else(|| partition.heap_bytes(), |rows| rows.bytes().len())
}

impl Shard {
    /// Sets the horizons below which all owners hold the same.
    pub(crate) fn set_agreed_seals(&mut self, seals: Arc<Seals>) {
        let is_new = |table: &&TableId| seals.get(table) != self.agreed_seals.get(table);
        self.totals.unplanned.extend(self.tables.keys().filter(is_new));
        self.totals.unpurged.extend(self.tables.keys().filter(is_new));
        self.trees.remove_recent(|table| is_new(&&table));
        self.agreed_seals = seals;
    }

    /// Whether a round has yet to read the SSTable. A merge for tombstones waits for that, or the round would read all its inputs.
    pub(super) fn awaits_round(&self, sstable: &Sstable, purged: Horizon) -> bool {
        let is_later = |agreed: &Horizon| epoch_above(sstable) > Some(agreed.epoch.max(purged.epoch));
        let table = sstable.meta().table;
        self.agreed_seals.get(&table).is_some_and(is_later) && self.sstables(table).iter().any(|it| is_kept_apart(it))
    }

    /// The live SSTables of a table, each with its round.
    pub(super) fn by_round(&self, table: TableId) -> impl Iterator<Item = (FileId, SealedBy)> {
        let (newest, agreed) =
            (self.sstables(table).iter().filter_map(|it| epoch_above(it)).max(), self.agreed_seals.get(&table));
        self.sstables(table).iter().map(move |sstable| {
            let round = if !is_kept_apart(sstable) {
                SealedBy::Later
            } else if agreed.is_some_and(|horizon| sstable.is_below(*horizon)) {
                SealedBy::Earlier
            } else if epoch_above(sstable).is_some_and(|epoch| Some(epoch) < newest) {
                SealedBy::Running
            } else {
                SealedBy::Later
            };
            (sstable.meta().file, round)
        })
    }

    /// Says how far the first tokens can be read. Repair keeps the hashes of unsealed data itself.
    pub(crate) fn read_unsealed_tree(&self, mut read: TreeRead) -> TreeStep {
        let unknown = self.skip_unknown(&mut read);
        unknown.unwrap_or(TreeStep::Marked {
            last: read.tokens.last,
            claim: None,
            leaf_bytes: limits::TREE_LEAF_BYTES_MAX,
        })
    }

    /// Keeps the unsealed SSTables of this moment readable.
    pub(crate) fn pin(&mut self, tables: &Arc<ClosedTables>) {
        let of_table = |(table, sealed): (&TableId, &Option<Horizon>)| {
            let mut sstables = self.sstables(*table).to_vec();
            if let Some(sealed) = *sealed {
                let lowest = lowest_value(sstables.iter().filter(|it| !it.is_below(sealed)));
                sstables.retain(|it| !it.is_below(sealed) || may_hide(it, lowest));
            }
            (*table, sstables)
        };
        let sstables = tables.iter().map(of_table).collect();
        self.pinned.push(Pinned { owner: Arc::downgrade(tables), sstables });
    }

    /// Ends the sets that repair has dropped; all of them if the disk needs the room of their merged SSTables.
    pub(crate) fn unpin_unused(&mut self, is_disk_tight: bool) {
        self.pinned.retain(|pinned| pinned.owner.strong_count() > 0 && !is_disk_tight);
    }

    pub(crate) fn unpin(&mut self, table: TableId) {
        self.pinned.iter_mut().for_each(|pinned| drop(pinned.sstables.remove(&table)));
    }

    /// The SSTables of the closed set that a read names; None if the shard has not kept all that the read needs.
    fn closed_sstables(&self, range: &ComparedRange) -> Option<&[Arc<Sstable>]> {
        let tables = range.closed.as_ref()?;
        // An accepted loss takes the horizon back.
        tables.get(&range.table).filter(|left_out| **left_out <= range.recent.map(|it| it.sealed))?;
        let pinned = self.pinned.iter().find(|pinned| pinned.owner.as_ptr() == Arc::as_ptr(tables))?;
        pinned.sstables.get(&range.table).map(Vec::as_slice)
    }

    /// Reads the memtables for a comparison, and chooses the SSTables.
    pub(crate) fn begin_compared(&self, range: ComparedRange) -> Result<ComparedRead, StorageError> {
        let only = self.closed_sstables(&range);
        let ComparedRange { table, after, rows, through, partitions_max, bytes_max, incomplete, recent, .. } = range;
        let mut read = match rows {
            Some(rows) => PageRead::Part(self.begin_read_rows(only, table, after, (rows, bytes_max), incomplete)?),
            None => {
                let budget = PageBudget::of(partitions_max, bytes_max);
                PageRead::Whole(self.begin_read_range_in(only, table, after, through, budget, incomplete)?)
            }
        };
        let (sstables, purge, in_memory) = match &mut read {
            PageRead::Whole(read) => {
                (&mut read.sstables, read.purge.take(), Vec::from_iter(read.memory.rows.iter().map(|(_, it)| it)))
            }
            PageRead::Part(part) => (&mut part.read.sstables, part.read.purge.take(), vec![&part.read.found.partition]),
        };
        let mut tombstones = Vec::new();
        if let Some(recent) = recent {
            tombstones.extend(sstables.extract_if(.., |it| !recent.is_in(it)).filter(|it| it.is_below(recent.sealed)));
            let of_memtables = in_memory.iter().filter_map(|it| it.lowest_value_timestamp());
            let lowest = of_memtables.chain(lowest_value(sstables.iter())).min();
            tombstones.retain(|it| may_hide(it, lowest.map(|lowest| lowest.max(recent.since.unwrap_or(lowest)))));
        }
        let memtable_bytes = in_memory.into_iter().map(encoded_bytes).sum();
        Ok(ComparedRead {
            read,
            reduction: Reduction { shard: self.index, table, purge, recent, tombstones },
            memtable_bytes,
        })
    }

    /// Whether a sealed SSTable, which no comparison of unsealed data reads, may have a tombstone that hides this write.
    pub(crate) fn has_later_sealed_tombstone(&self, write: &kula_lattice::Mutation) -> bool {
        let Some(sealed) = self.agreed_seals.get(&write.table) else { return false };
        let date = write.delta.date();
        self.sstables(write.table).iter().any(|it| it.is_below(*sealed) && may_hide(it, date))
    }

    /// The tables with a large share of SSTables that do not say their epochs. Each round would read those again, while
    /// the ordinary hash trees outlast it.
    pub(crate) fn tables_without_epochs(&self) -> BTreeSet<TableId> {
        let is_silent = |sstable: &Sstable| sstable.statistics().contents().is_none_or(|it| it.ceiling.is_none());
        let has_many = |sstables: &[Arc<Sstable>]| {
            let silent: u64 = sstables.iter().filter(|it| is_silent(it)).map(|it| it.meta().bytes()).sum();
            silent * limits::WITHOUT_EPOCHS_SHARE > sstables.iter().map(|it| it.meta().bytes()).sum()
        };
        self.tables.iter().filter(|(_, sstables)| has_many(sstables)).map(|(table, _)| *table).collect()
    }
}
