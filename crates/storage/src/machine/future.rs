//! Refuses the writes that a purged tombstone from the future would hide, and has that tombstone dropped (ADR 0077).
//!
//! Nothing of this is stored. The sender repeats its write, and each refusal asks for the merge again.

use super::{Effect, ShardMachine, Wake};
use crate::{MustShow, ShardWrite, StorageError, engine::HiddenBy};
use kula_fault::DrillMutant;
use kula_types::{DecoratedKey, Overload, TableId};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

#[derive(Default)]
pub(super) struct FutureTombstones {
    /// By table: whether a comparison's read has left one out. Otherwise only one in a sealed SSTable can hide what
    /// the comparison writes, so most repairs need no read.
    was_met: BTreeMap<TableId, Arc<AtomicBool>>,
    /// The key of the last refused write, whose SSTables wait for their merge.
    waiting: Option<(TableId, DecoratedKey)>,
}

impl FutureTombstones {
    pub fn flag_of(&mut self, table: TableId) -> Arc<AtomicBool> {
        self.was_met.entry(table).or_default().clone()
    }

    /// The key whose merge is due. That merge would purge nothing while the latest seal waits for its flush.
    pub fn take_waiting(&mut self, is_seal_flushed: bool) -> Option<(TableId, DecoratedKey)> {
        self.waiting.take_if(|_| is_seal_flushed)
    }

    pub fn keep_tables(&mut self, is_kept: impl Fn(&TableId) -> bool) {
        self.was_met.retain(|table, _| is_kept(table));
    }
}

impl ShardMachine {
    pub(super) fn refusal_for_future(&mut self, write: &ShardWrite, effects: &mut Vec<Effect>) -> Option<StorageError> {
        let mutation = &write.mutation;
        let is_checked = match write.must_show? {
            MustShow::Decision => true,
            MustShow::Compared => {
                self.future.was_met.get(&mutation.table).is_some_and(|flag| flag.load(Relaxed))
                    || self.shard.has_later_sealed_tombstone(mutation)
            }
        };
        let place = is_checked.then(|| self.shard.hidden_by_future(mutation))??;
        if DrillMutant::FutureTombstoneHides.is_planted() {
            return None;
        }
        match place {
            // The range becomes whole only by such repairs.
            HiddenBy::UnknownRange if write.must_show == Some(MustShow::Compared) => return None,
            HiddenBy::UnknownRange => {}
            HiddenBy::Memtable => self.jobs.flush_again = true,
            HiddenBy::Sstables => {
                self.future.waiting = Some((mutation.table, DecoratedKey::new(mutation.token, mutation.key.clone())));
            }
        }
        effects.push(Effect::Wake { wake: Wake::NextJob, after: Duration::ZERO });
        let what = "the compaction of a tombstone with a future timestamp".into();
        Some(StorageError::Overloaded(Overload::count(&what, 1, 1)))
    }
}
