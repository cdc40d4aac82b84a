//! The snapshots of partitions, from which a page is read that takes several requests (`docs/mechanism/read.md`).
//!
//! No reader ends its snapshot. Those that have been unused for the longest time go when they are old or room is needed.

use super::{memtable::Entry, settings::ReadPurge, sstable::Sstable};
use crate::limits::{READ_SNAPSHOT_IDLE_MAX, READ_SNAPSHOTS_MAX};
use kula_lattice::Slice;
use kula_types::{DecoratedKey, Key, Mono, TableId};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The state of a partition that a read sees. The number names a snapshot, and the reader draws it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AsOf {
    /// The present state. Its slice is kept if the page ends before the slice does.
    SnapshotIfCut(u64),
    /// The present state, all of which is kept.
    NewSnapshot(u64),
    /// The state that an earlier read has kept. The read is refused as overloaded if that is gone.
    Snapshot(u64),
}

/// A slice of a partition at one moment.
pub(super) struct ReadSnapshot {
    pub key: DecoratedKey,
    pub slice: Slice,
    /// The partition in each memtable.
    pub entries: Vec<Entry>,
    pub sstables: Vec<Arc<Sstable>>,
    pub purge: Option<ReadPurge>,
    /// The floor of the table's last truncate.
    pub floor: Option<Key>,
}

/// One read of a fallback asks several tables under one number.
pub(super) type Name = (u64, TableId);

/// The snapshots of a shard. The threads that wait for the device add theirs too.
#[derive(Clone, Default)]
pub(super) struct ReadSnapshots(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    /// Each snapshot with the time of its last use.
    by_name: BTreeMap<Name, (Mono, Arc<ReadSnapshot>)>,
    /// The memory that no snapshot shares, of those that came since the last trim.
    added_bytes: usize,
    trimmed_at: Mono,
}

/// A snapshot that is kept once its first page turns out to be cut.
pub(super) struct PendingSnapshot {
    pub snapshots: ReadSnapshots,
    pub name: Name,
    pub snapshot: Arc<ReadSnapshot>,
    pub now: Mono,
}

impl PendingSnapshot {
    pub fn keep_if_cut(self, covers: &Slice) {
        if *covers != self.snapshot.slice {
            self.snapshots.keep(self.name, self.snapshot, self.now);
        }
    }
}

impl ReadSnapshot {
    fn own_bytes(&self) -> usize {
        size_of::<Self>() + self.key.key.as_bytes().len() + self.entries.iter().map(Entry::own_bytes).sum::<usize>()
    }
}

impl ReadSnapshots {
    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn keep(&self, name: Name, snapshot: Arc<ReadSnapshot>, now: Mono) {
        let mut kept = self.lock();
        kept.added_bytes += snapshot.own_bytes();
        kept.by_name.insert(name, (now, snapshot));
    }

    pub fn get(&self, name: Name, now: Mono) -> Option<Arc<ReadSnapshot>> {
        let mut kept = self.lock();
        let (used_at, snapshot) = kept.by_name.get_mut(&name)?;
        *used_at = now;
        Some(Arc::clone(snapshot))
    }

    /// Whether a trim is worth its look at every leaf, if snapshots may take `spare_bytes` beside the memtables.
    pub fn is_trim_due(&self, now: Mono, spare_bytes: usize) -> bool {
        let kept = self.lock();
        kept.added_bytes > spare_bytes / 2
            || kept.by_name.len() > 2 * READ_SNAPSHOTS_MAX
            || (!kept.by_name.is_empty() && now.since(kept.trimmed_at) >= READ_SNAPSHOT_IDLE_MAX / 100)
    }

    /// Drops the idle snapshots, and those beyond the bounds. The one that was used last stays whatever its size.
    pub fn trim(&self, now: Mono, bytes_max: usize) {
        let mut kept = self.lock();
        kept.by_name.retain(|_, (used_at, _)| now.since(*used_at) < READ_SNAPSHOT_IDLE_MAX);
        let bytes_of = |it: &ReadSnapshot| it.own_bytes() + it.entries.iter().map(Entry::shared_bytes).sum::<usize>();
        let mut by_use = Vec::from_iter(kept.by_name.iter().map(|(name, (at, it))| (*at, *name, bytes_of(it))));
        by_use.sort_unstable();
        let mut sum = 0;
        for (newer, (_, name, bytes)) in by_use.into_iter().rev().enumerate() {
            sum += bytes;
            if newer >= READ_SNAPSHOTS_MAX || (newer > 0 && sum > bytes_max) {
                kept.by_name.remove(&name);
            }
        }
        (kept.added_bytes, kept.trimmed_at) = (0, now);
    }
}
