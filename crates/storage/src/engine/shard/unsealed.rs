//! The parts of a shard with which a seal round compares only unsealed data (`docs/mechanism/seal.md`).

use super::Shard;
use crate::{
    engine::{
        hash_tree::{ClaimId, Leaf, TreeRead, TreeStep},
        settings::Seals,
        sstable::Sstable,
    },
    limits,
};
use kula_types::TableId;
use std::{collections::BTreeSet, sync::Arc};

impl Shard {
    /// Sets the horizons below which all owners hold the same.
    pub(crate) fn set_agreed_seals(&mut self, seals: Arc<Seals>) {
        self.unsealed_trees.set_seals(|table| seals.get(&table).copied());
        let is_new = |table: &&TableId| seals.get(table) != self.agreed_seals.get(table);
        self.totals.unplanned.extend(self.tables.keys().filter(is_new));
        self.agreed_seals = seals;
    }

    /// As `read_tree`, for the data that is not below `read.sealed`.
    pub(crate) fn read_unsealed_tree(&mut self, mut read: TreeRead) -> TreeStep {
        self.skip_unknown(&mut read).unwrap_or_else(|| self.unsealed_trees.step(read))
    }

    pub(crate) fn keep_unsealed_leaves(&mut self, claim: ClaimId, mut leaves: Vec<Leaf>) {
        // The next seal takes data out of every such leaf.
        leaves.iter_mut().for_each(|leaf| leaf.may_be_purged = true);
        self.unsealed_trees.keep(claim, &leaves);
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
