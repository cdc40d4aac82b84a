//! The reads of a shard that keep a snapshot of their partition, or go on in one.

use super::Shard;
use crate::{
    StorageError,
    engine::{
        read_snapshots::{AsOf, PendingSnapshot, ReadSnapshot},
        reading::ReadStep,
        sstable::{BlockTerms, Sstable},
    },
};
use kula_lattice::{Slice, SliceLimit, SlicePage};
use kula_types::{DecoratedKey, Load, Mono, Overload, TableId, Token};
use std::{sync::Arc, time::Duration};

impl Shard {
    /// As `begin_read_on`, for the state that `as_of` names.
    pub fn begin_read_as_of(
        &self,
        (table, key): (TableId, &DecoratedKey),
        (slice, limit): (&Slice, SliceLimit),
        terms: BlockTerms,
        (as_of, now): (AsOf, Mono),
    ) -> Result<ReadStep, StorageError> {
        let (number, kept) = match as_of {
            AsOf::Snapshot(number) => {
                let has_slice = |it: &ReadSnapshot| slice.is_void() || it.slice.common(slice) == *slice;
                let fits =
                    |it: &ReadSnapshot| it.key == *key && has_slice(it) && it.floor == self.settings.floor(table);
                let gone =
                    || StorageError::Overloaded(Overload { what: "storage/snapshots".into(), load: Load::Unsaid });
                let snapshot = self.snapshots.get((number, table), now).filter(|it| fits(it)).ok_or_else(gone)?;
                let mut found = SlicePage::empty(slice.clone());
                snapshot.entries.iter().for_each(|entry| found.join(entry.page_on(&found.covers, limit, &terms)));
                return self.join_cached(
                    (table, key),
                    found,
                    limit,
                    (&snapshot.sstables, snapshot.purge.clone()),
                    terms,
                );
            }
            AsOf::SnapshotIfCut(number) => (number, slice),
            AsOf::NewSnapshot(number) => (number, &Slice::all()),
        };
        let mut step = self.begin_read_on(table, key, slice, limit, terms)?;
        let (name, is_conditional) = ((number, table), matches!(as_of, AsOf::SnapshotIfCut(_)));
        let take = || self.snapshot_of(table, key, kept, now);
        match &mut step {
            ReadStep::Done(page) if is_conditional && page.covers == *slice => {}
            ReadStep::Waits(read) if is_conditional => {
                read.snapshot =
                    Some(PendingSnapshot { snapshots: self.snapshots.clone(), name, snapshot: take(), now });
            }
            ReadStep::Done(_) | ReadStep::Waits(_) => self.snapshots.keep(name, take(), now),
        }
        Ok(step)
    }

    fn snapshot_of(&self, table: TableId, key: &DecoratedKey, slice: &Slice, now: Mono) -> Arc<ReadSnapshot> {
        if self.snapshots.is_trim_due(now, self.budget.flush_at) {
            self.trim_snapshots(now);
        }
        let entries = self.memtables().filter_map(|memtable| memtable.entry(table, key));
        let has_token = |sstable: &&Arc<Sstable>| sstable.meta().tokens().contains(key.token);
        Arc::new(ReadSnapshot {
            key: key.clone(),
            slice: slice.clone(),
            entries: entries.map(|entry| entry.share(slice)).collect(),
            sstables: self.sstables(table).iter().filter(has_token).cloned().collect(),
            purge: self.settings.read_purge(table),
            floor: self.settings.floor(table),
        })
    }

    /// The snapshots' bound includes the memtables, because a part of each shared leaf counts for every holder.
    pub(crate) fn trim_snapshots(&self, now: Mono) {
        self.snapshots.trim(now, self.heap_bytes().saturating_add(self.budget.flush_at));
    }

    /// A time for which a partition of a table with an index or a view has not been written.
    pub(crate) fn age_of_last_write(&self, table: TableId, token: Token, now: Mono) -> Duration {
        now.since(self.last_writes.of(table, token))
    }
}
