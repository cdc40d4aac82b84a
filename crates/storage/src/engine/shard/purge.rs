//! The parts of a shard that drop sealed tombstones from disk (`docs/mechanism/storage.md`, "Tombstones under a seal").

use super::Shard;
use crate::engine::{
    compaction::{Merge, MergeBounds, Purge, PurgePlan, plan_purge},
    owned::TokenSet,
    settings::Seals,
    sstable::FileId,
};
use kula_disk::log::Position;
use kula_types::Timestamp;

impl Shard {
    /// The seals that reads obey.
    pub fn seals(&self) -> Seals {
        self.settings.seals()
    }

    /// Lets merges purge under these seals. Everything that the shard accepted before it learned them must be flushed.
    /// Returns the seals of before.
    pub fn purge_under(&mut self, seals: Seals) -> Seals {
        std::mem::replace(&mut self.flushed_seals, seals)
    }

    /// Log position before which all records of this shard are in memtables or SSTables.
    pub fn joined(&self) -> Position {
        self.active.until().or_else(|| self.frozen.as_ref()?.until()).unwrap_or(self.manifest.flushed)
    }

    /// Tells a merge what its next piece may drop. `lowest_clock` is a time that all clocks of the cluster have passed.
    pub fn begin_piece(&self, merge: &mut Merge, lowest_clock: Option<Timestamp>) {
        merge.companions.iter_mut().for_each(|companion| self.begin_piece(companion, lowest_clock));
        merge.begin_piece(self.next_generation(), lowest_clock);
        merge.keep_owned(&self.owned);
        merge.indexes = self.settings.indexes(merge.table).to_vec();
        let Some(sealed) = self.flushed_seals.get(&merge.table) else { return };
        let live = self.sstables(merge.table);
        // While this merge was paused, another one may have used up a part of an input and purged its tombstones.
        live.iter().for_each(|sstable| merge.skip_used_up(sstable.meta()));
        let damaged = self.manifest.damaged.iter().filter(|range| range.table == merge.table);
        let unknown = damaged.map(|range| range.tokens).collect::<TokenSet>().union(&self.incomplete.of(merge.table));
        merge.purge_next_piece(Purge::new(*sealed, live, |file| merge.needs(file), unknown));
    }

    /// A merge that is worth running for the tombstones that it drops. Only SSTables for which `is_free` holds take part.
    /// `is_examined` holds for those that are no reason for such a merge any more.
    pub fn plan_purge(
        &self,
        bounds: MergeBounds,
        is_free: impl Fn(FileId) -> bool,
        is_examined: impl Fn(FileId) -> bool,
    ) -> Option<Merge> {
        self.flushed_seals.iter().find_map(|(table, sealed)| {
            let free: Vec<_> = self.sstables(*table).iter().filter(|sstable| is_free(sstable.meta().file)).collect();
            let PurgePlan { plan, cause } = plan_purge(&free, *sealed, bounds, &is_examined)?;
            Some(self.merge_of(&plan).for_purge_of(cause))
        })
    }
}
