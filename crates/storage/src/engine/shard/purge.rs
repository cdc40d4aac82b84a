//! The parts of a shard that drop sealed tombstones from disk (`docs/mechanism/storage.md`, "Tombstones under a seal").

use super::Shard;
use crate::engine::{
    compaction::{Merge, MergeBounds, Purge, PurgePlan, plan_purge},
    owned::TokenSet,
    settings::HorizonsByTable,
    sstable::{FileId, Sstable},
};
use kula_disk::log::Position;
use kula_types::{Horizon, Horizons, TableId, Timestamp, Token};

impl Shard {
    /// The purge horizons that reads obey.
    pub(crate) fn purge_horizons(&self) -> HorizonsByTable {
        self.settings.all_purged()
    }

    /// The purge horizon that reads of this token obey.
    pub fn purged_at(&self, table: TableId, token: Token) -> Option<Horizon> {
        *self.settings.purged(table).at(token)
    }

    /// Lets merges purge under these seals. Everything that the shard accepted before it learned them must be flushed.
    pub fn purge_under(&mut self, seals: HorizonsByTable) {
        let is_new = |table: &&TableId| seals.get(table) != self.flushed_seals.get(table);
        self.totals.unpurged.extend(self.tables.keys().filter(is_new));
        self.flushed_seals = seals;
    }

    /// An SSTable and the horizons under which merges purge it; None for the piece of a running merge.
    pub(crate) fn with_flushed_seals(&self, file: FileId) -> Option<(&Sstable, &Horizons)> {
        let table = self.manifest.get(file)?.table;
        let sstable = self.sstables(table).iter().find(|sstable| sstable.meta().file == file)?;
        Some((sstable, self.flushed_seals.get(&table)?))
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
        merge.purge_next_piece(Purge::new(sealed.clone(), live, |file| merge.needs(file), unknown));
    }

    /// A merge that is worth running for the tombstones that it drops. Only SSTables for which `is_free` holds take part.
    /// `is_examined` holds for those that are no reason for such a merge any more.
    pub fn plan_purge(
        &mut self,
        bounds: MergeBounds,
        is_free: impl Fn(FileId) -> bool,
        is_examined: impl Fn(FileId) -> bool,
    ) -> Option<Merge> {
        let plan_for = |table: TableId| {
            // Statistics know no tokens. The merge itself finds out if most of its keys are held.
            let sealed = *self.flushed_seals.get(&table)?.values().iter().flatten().max_by_key(|it| it.date)?;
            let free = self.sstables(table).iter().filter(|sstable| is_free(sstable.meta().file));
            let free: Vec<_> = free.filter(|sstable| !self.awaits_round(sstable, sealed)).collect();
            plan_purge(&free, sealed, bounds, &is_examined)
        };
        let found = self.totals.unpurged.iter().copied().find_map(plan_for);
        let due = found.as_ref().map(|found| found.plan.table);
        let passed = self.totals.unpurged.iter().copied().take_while(|table| Some(*table) != due);
        for table in Vec::from_iter(passed.filter(|table| !self.is_held_up(*table, bounds, &is_free))) {
            self.totals.unpurged.remove(&table);
        }
        let PurgePlan { plan, cause } = found?;
        Some(self.merge_of(&plan).for_purge_of(cause, self.flushed_seals.get(&plan.table)?.clone()))
    }
}
