//! Compares copies with the data of a shard, so that the change log gets only the part that the shard lacks.
//!
//! Whatever cannot be read counts as lacking. That costs a repeated event at worst.

use super::Shard;
use crate::{
    engine::sstable::{BlockTerms, Sstable},
    limits,
};
use bytes::Bytes;
use kula_lattice::{Join, Mutation, NamedCells, Partition, RestoredId, Slice, SliceLimit, SlicePage};
use kula_types::{Actor, DecoratedKey, Dot};
use std::{ops::Bound, sync::Arc};

/// The part of a copy that a shard lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lacking {
    All,
    /// An encoded mutation with an id of its own.
    Part(Bytes),
    Nothing,
}

/// A comparison whose memtables are read. The rest runs on any thread.
pub struct Comparison {
    copy: Mutation,
    key: DecoratedKey,
    held: Partition,
    sstables: Vec<Arc<Sstable>>,
    /// Large rows are narrowed to the cells of the copy.
    terms: BlockTerms,
}

impl Shard {
    pub fn begin_comparison(&self, copy: Mutation) -> Comparison {
        let key = DecoratedKey::new(copy.token, copy.key.clone());
        // A read repair carries the floor of a truncate as a delete of the partition.
        let mut held = Partition { floor: self.settings.floor(copy.table), ..Partition::default() };
        let terms = BlockTerms::of_columns(Some(NamedCells::written_by(&copy.delta).into()));
        gather(&copy.delta, &mut held, |slice, limit| Some(self.in_memory_on(copy.table, &key, slice, limit, &terms)));
        let sstables = self.sstables(copy.table).iter().filter(|it| it.may_contain(&key)).cloned().collect();
        Comparison { copy, key, held, sstables, terms }
    }
}

impl Comparison {
    /// Whether `finish` may wait for the device.
    pub fn may_wait(&self) -> bool {
        !self.sstables.is_empty()
    }

    pub fn finish(self) -> Lacking {
        let Comparison { copy, key, mut held, sstables, terms } = self;
        for sstable in sstables {
            gather(&copy.delta, &mut held, |slice, limit| {
                sstable.page_on(&key, slice, limit, true, &terms).ok().flatten()
            });
        }
        if held.is_empty() {
            return Lacking::All;
        }
        let delta = copy.delta.clone().lacking_in(&held);
        if delta.is_empty() {
            Lacking::Nothing
        } else if delta == copy.delta {
            Lacking::All
        } else {
            encode_part(copy, delta).map_or(Lacking::All, Lacking::Part)
        }
    }
}

/// Joins to `held` what one source has at the rows and deleted ranges of a copy, and its head of the partition.
pub(super) fn gather(copy: &Partition, held: &mut Partition, read: impl Fn(&Slice, SliceLimit) -> Option<SlicePage>) {
    let rows = if copy.ranges.is_empty() { copy.rows.len() } else { usize::MAX };
    let rows = rows.clamp(*limits::COMPARED_ROWS.start(), *limits::COMPARED_ROWS.end());
    let (limit, mut rest) = (SliceLimit { rows, bytes: limits::RANGE_BYTES_MAX, is_reverse: false }, copy.named_rows());
    for _ in 0..limits::COMPARED_PAGES_MAX {
        let Some(SlicePage { mut partition, covers }) = read(&rest, limit) else { return };
        partition.rows.retain(|clustering, _| copy.rows.contains(clustering));
        held.join(partition);
        let Some(next) = rest.after(&covers, false).filter(|next| !next.is_void()) else { return };
        rest = next;
        // The rows of a copy may lie far apart.
        if copy.ranges.within(&rest).is_empty() {
            let Some((row, _)) = copy.rows.range(rest.from.as_ref(), Bound::Unbounded).first() else { return };
            rest.from = Bound::Included(row.clone());
        }
    }
}

/// A part must not have the id of the whole. A reader would skip the whole of a restored mutation in another log, and a
/// replay would record the part as the delete that an Idempotency-Key stands for.
fn encode_part(copy: Mutation, delta: Partition) -> Option<Bytes> {
    let mid = match RestoredId::of(&copy) {
        Some(_) => Dot::new(copy.mid.actor(), RestoredId::EPOCH_OF_PART, copy.mid.seq()),
        None => Dot::new(Actor(!copy.mid.actor().0), copy.mid.epoch(), copy.mid.seq()),
    };
    Some(Mutation { mid: mid.ok()?, delta, ..copy }.encode())
}
