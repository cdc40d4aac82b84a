//! A clean-up of a shard: SSTables that may hold data of ranges which this node gave up are rewritten without it, one after
//! the other, while no other merge is due.
//!
//! Other merges drop such data too, so the clean-up has no state that must survive: after a restart it begins again.

use super::effect::Effect;
use crate::{
    StorageError,
    engine::{
        Shard,
        compaction::Merge,
        sstable::{FileId, SstableMeta},
    },
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct CleanUp {
    /// SSTables that were not looked at yet.
    left: BTreeSet<FileId>,
    /// Whether there was something to drop.
    has_begun: bool,
    /// Sizes of the SSTables that merges have removed and added since.
    removed_bytes: u64,
    added_bytes: u64,
}

impl CleanUp {
    /// Goes on with other SSTables.
    pub fn with(self, left: BTreeSet<FileId>) -> CleanUp {
        CleanUp { left, ..self }
    }

    /// The next SSTable to rewrite. Only those for which `is_free` holds are considered.
    pub fn next(&self, shard: &Shard, is_free: impl Fn(FileId) -> bool) -> Option<Merge> {
        let mut free = self.left.iter().filter(|file| is_free(**file));
        free.find_map(|file| shard.rewrite(*file)).map(Merge::for_clean_up)
    }

    /// Leaves an SSTable as it is, because a rewrite would free too little.
    pub fn pass_over(&mut self, merge: &Merge) {
        self.left.retain(|file| !merge.needs(*file));
    }

    /// SSTables that are gone need no rewrite. A damaged one cannot be read.
    pub fn is_over(&mut self, live: &[SstableMeta], damaged: &BTreeMap<FileId, StorageError>) -> bool {
        let live = SstableMeta::files(live);
        self.left.retain(|file| !damaged.contains_key(file) && live.contains(file));
        self.left.is_empty()
    }

    pub fn count(&mut self, live: &[SstableMeta], removed: &[FileId], added: Option<&SstableMeta>) {
        let gone = live.iter().filter(|meta| removed.contains(&meta.file));
        self.removed_bytes += gone.map(SstableMeta::bytes).sum::<u64>();
        self.added_bytes += added.map_or(0, SstableMeta::bytes);
    }

    pub fn begin(&mut self, effects: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.has_begun, true) {
            effects.push(Effect::CleanUpBegan);
        }
    }

    pub fn end(&self, effects: &mut Vec<Effect>) {
        if self.has_begun {
            effects.push(Effect::CleanUpEnded { freed_bytes: self.removed_bytes.saturating_sub(self.added_bytes) });
        }
    }
}
