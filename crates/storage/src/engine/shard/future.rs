//! Finds out whether a purged tombstone with a timestamp from the future would hide a write, and plans the merge that drops it
//! (ADR 0077).

use super::{Shard, lacking::gather};
use crate::engine::{
    compaction::{Merge, MergeBounds, Plan},
    sstable::{FileId, Sstable},
};
use kula_lattice::{Join, Mutation, Partition};
use kula_types::{DecoratedKey, TableId};
use std::sync::Arc;

/// The place of a tombstone that must be dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HiddenBy {
    Memtable,
    Sstables,
    /// A token whose data is not all here, where no merge purges.
    UnknownRange,
}

impl Shard {
    /// The place of the tombstone that would hide a part of the write; None if there is none. Nothing is read unless some source
    /// has a later timestamp than the write.
    pub fn hidden_by_future(&self, write: &Mutation) -> Option<HiddenBy> {
        let (table, floor) = (write.table, self.settings.floor(write.table));
        let purged = self.purged_at(table, write.token)?;
        let lowest = write.delta.date()?.max(purged.date);
        let key = DecoratedKey::new(write.token, write.key.clone());
        let is_later = |sstable: &&Arc<Sstable>| sstable.highest_timestamp() >= Some(lowest);
        let sstables = || self.sstables(table).iter().filter(is_later).filter(|sstable| sstable.may_contain(&key));
        let may_be_in_memory = self.memtables().any(|memtable| memtable.highest_timestamp() >= Some(lowest));
        if !may_be_in_memory && sstables().next().is_none() {
            return None;
        }
        let hides = |held: &Partition| {
            let shown = |mut held: Partition| {
                held.join(write.delta.clone());
                held.purge(floor, purged);
                held.digest(floor)
            };
            let mut without = held.clone();
            without.purge_future(floor, purged) && shown(without) != shown(held.clone())
        };
        let mut held = Partition::default();
        gather(&write.delta, &mut held, |slice, limit| Some(self.in_memory(table, &key, slice, limit)));
        let placed = |place| if self.is_unknown(table, write.token) { HiddenBy::UnknownRange } else { place };
        if hides(&held) {
            return Some(placed(HiddenBy::Memtable));
        }
        for sstable in sstables() {
            gather(&write.delta, &mut held, |slice, limit| sstable.page(&key, slice, limit, true).ok().flatten());
        }
        hides(&held).then(|| placed(HiddenBy::Sstables))
    }

    /// The merge of all SSTables that may have the key; None if there is none, or if some cannot be merged now.
    pub fn plan_merge_of_key(
        &self,
        table: TableId,
        key: &DecoratedKey,
        bounds: MergeBounds,
        is_free: impl Fn(FileId) -> bool,
    ) -> Option<Merge> {
        let inputs = Vec::from_iter(self.sstables(table).iter().filter(|sstable| sstable.may_contain_waiting(key)));
        let bytes = inputs.iter().map(|input| input.unmerged(input.meta().bytes())).sum();
        let inputs = Vec::from_iter(inputs.iter().map(|input| input.meta().file));
        let may_run = !inputs.is_empty() && inputs.iter().all(|file| is_free(*file)) && bytes <= bounds.input_bytes_max;
        may_run.then(|| self.merge_of(&Plan { table, inputs, bytes }))
    }

    fn is_unknown(&self, table: TableId, token: kula_types::Token) -> bool {
        self.damaged_at(table, token).next().is_some() || self.incomplete.of(table).contains(token)
    }
}
