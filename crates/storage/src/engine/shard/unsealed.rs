//! The parts of a shard with which a seal round compares only unsealed data (`docs/mechanism/closed-set.md`).

use super::Shard;
use crate::{
    ReadRange, StorageError,
    engine::{
        closed::{ClosedTables, Pinned, UnsealedRead},
        hash_tree::{TreeRead, TreeStep},
        incomplete::IncompleteReads,
        reading::{PageRead, highest_tombstone, leave_out_sealed},
        scan::PageBudget,
        settings::Seals,
        sstable::{FileId, Sstable},
    },
    limits,
};
use kula_types::{Horizon, TableId};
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

impl Shard {
    /// Sets the horizons below which all owners hold the same.
    pub(crate) fn set_agreed_seals(&mut self, seals: Arc<Seals>) {
        let is_new = |table: &&TableId| seals.get(table) != self.agreed_seals.get(table);
        self.totals.unplanned.extend(self.tables.keys().filter(is_new));
        self.totals.unpurged.extend(self.tables.keys().filter(is_new));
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
            sealed.iter().for_each(|sealed| leave_out_sealed(&mut sstables, *sealed, None));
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

    /// Begins to read a closed set's data that is not below `sealed`; None if the shard has not kept all of it.
    pub(crate) fn begin_read_closed(
        &self,
        tables: &Arc<ClosedTables>,
        read: &ReadRange,
        sealed: Option<Horizon>,
    ) -> Option<Result<PageRead, StorageError>> {
        // An accepted loss takes the horizon back.
        tables.get(&read.table).filter(|left_out| **left_out <= sealed)?;
        let pinned = self.pinned.iter().find(|pinned| pinned.owner.as_ptr() == Arc::as_ptr(tables))?;
        Some(self.begin_read_unsealed(pinned.sstables.get(&read.table)?, read, sealed))
    }

    fn begin_read_unsealed(
        &self,
        sstables: &[Arc<Sstable>],
        read: &ReadRange,
        sealed: Option<Horizon>,
    ) -> Result<PageRead, StorageError> {
        let begin = |only: &[Arc<Sstable>]| {
            let (after, incomplete) = (read.after.clone(), IncompleteReads::Refused);
            let budget = PageBudget::of(read.partitions_max, read.bytes_max);
            match read.within.clone() {
                Some(from) => {
                    self.begin_read_part_in(Some(only), read.table, after, from, incomplete).map(PageRead::Part)
                }
                None => self
                    .begin_read_range_in(Some(only), read.table, after, read.through, budget, incomplete)
                    .map(PageRead::Whole),
            }
        };
        let Some(sealed) = sealed else { return begin(sstables) };
        let (below, unsealed): (Vec<_>, Vec<_>) = sstables.iter().cloned().partition(|it| it.is_below(sealed));
        let alone = begin(&unsealed)?;
        let Some(highest_tombstone) = below.iter().filter_map(|it| highest_tombstone(it)).max() else {
            return Ok(alone);
        };
        let with_tombstones = begin(sstables)?;
        Ok(PageRead::Unsealed(Box::new(UnsealedRead { sealed, alone, with_tombstones, highest_tombstone })))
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
