//! The SSTables that a seal round compares: those of one moment, which later writes and merges do not change
//! (`docs/mechanism/closed-set.md`).

use super::sstable::Sstable;
use kula_types::{Horizon, TableId};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

/// The tables of a closed set, each with the horizon below which no read needs its data. The shards keep the set's
/// SSTables open for as long as this value lives.
pub type ClosedTables = BTreeMap<TableId, Option<Horizon>>;

pub(super) struct Pinned {
    pub owner: Weak<ClosedTables>,
    /// The SSTables, newest first. A missing table is read as it is now, which only makes more ranges differ.
    pub sstables: BTreeMap<TableId, Vec<Arc<Sstable>>>,
}

impl Pinned {
    /// Takes the output of a merge in place of its inputs if the set has them all. That changes no hash, and frees their disk
    /// space. `inputs` are the SSTables that the edit removes or shortens, and `outputs` those that it adds or leaves of them.
    pub fn follow(&mut self, table: TableId, inputs: &[Arc<Sstable>], outputs: &[Arc<Sstable>]) {
        let Some(kept) = self.sstables.get_mut(&table).filter(|_| !inputs.is_empty()) else { return };
        // An input whose beginning went into a piece that the set has not taken has another entry by now.
        let is_same = |one: &Arc<Sstable>, other: &Arc<Sstable>| one.meta() == other.meta();
        if inputs.iter().all(|input| kept.iter().any(|own| is_same(own, input))) {
            kept.retain(|own| !inputs.iter().any(|input| is_same(own, input)));
            kept.extend_from_slice(outputs);
            kept.sort_by_key(|sstable| std::cmp::Reverse(sstable.highest_timestamp()));
        }
    }
}
