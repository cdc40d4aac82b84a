//! Drops sealed tombstones from disk (`docs/mechanism/seal.md`, rule 5): which keys a merge may purge, and which merge is
//! worth running for that alone.
//!
//! A tombstone must outlive every value that it hides. Memtables hold no such value, because a seal is used here only after
//! all earlier writes are flushed (`machine/seals.rs`). So the SSTables outside the merge decide, as in Cassandra's overlap check.

use super::{
    extra::{InputSize, extra_bytes},
    plan::{MergeBounds, Plan},
};
use crate::{
    engine::{
        owned::TokenSet,
        sstable::{FileId, Sstable, TimestampSpan},
    },
    limits,
};
use kula_fault::{Mutant, planted};
use kula_lattice::{Dots, Partition, Row, limits::STUB_AFTER};
use kula_types::{DecoratedKey, Horizon, Horizons, Set, Timestamp, span::micros};
use std::sync::Arc;

/// The permission to purge, for one piece of a merge.
#[derive(Clone, Debug)]
pub struct Purge {
    sealed: Horizons,
    /// Live SSTables beside the inputs whose values a sealed tombstone of the inputs may hide.
    outside: Vec<Arc<Sstable>>,
    /// Damaged and incomplete tokens, whose data is not all here.
    unknown: TokenSet,
}

/// Upper bound for the data that the sealed tombstones of some SSTables hide.
#[derive(Clone, Copy)]
struct Reach {
    /// Latest timestamp of a hidden value; None if only dots are hidden.
    date: Option<Timestamp>,
    has_dots: bool,
}

impl Reach {
    fn of(sstables: &[&Arc<Sstable>]) -> Reach {
        let highest = sstables.iter().filter_map(|sstable| sstable.highest_timestamp()).max();
        let has_dots = sstables.iter().any(|sstable| sstable.has_causal());
        // A tombstone is purged by its epoch, so its timestamp may lie beyond the horizon.
        Reach { date: highest, has_dots }
    }

    fn includes(self, sstable: &Sstable) -> bool {
        let has_old_values = sstable.statistics().values.is_some_and(|values| Some(values.lowest) <= self.date);
        has_old_values || (self.has_dots && sstable.has_causal())
    }
}

impl Purge {
    /// `live` are all SSTables of the table.
    pub fn new(sealed: Horizons, live: &[Arc<Sstable>], is_input: impl Fn(FileId) -> bool, unknown: TokenSet) -> Purge {
        let (inputs, others): (Vec<_>, Vec<_>) = live.iter().partition(|sstable| is_input(sstable.meta().file));
        let reach = Reach::of(&inputs);
        let outside = others.into_iter().filter(|sstable| reach.includes(sstable)).cloned().collect();
        Purge { sealed, outside, unknown }
    }

    /// The seal under which the key may be purged; None if it has none, or if older data of it may be elsewhere.
    pub(super) fn seal_for(&self, key: &DecoratedKey) -> Option<Horizon> {
        let sealed = (*self.sealed.at(key.token))?;
        let mut is_elsewhere = self.outside.iter().any(|sstable| sstable.may_contain_waiting(key));
        if planted(Mutant::PurgePastOlderData) {
            is_elsewhere = false;
        }
        (!is_elsewhere && !self.unknown.contains(key.token)).then_some(sealed)
    }

    /// Whether the key's seal lets some of this data go, wherever its older data is.
    pub(super) fn covers_some_of(&self, key: &DecoratedKey, part: &Partition) -> bool {
        self.sealed.at(key.token).is_some_and(|sealed| {
            let mut purged = part.clone();
            purged.purge(None, sealed);
            count_parts(&purged) < count_parts(part)
        })
    }

    /// Whether the key may be purged, under a horizon that has reached some tombstones of the SSTable.
    pub(super) fn is_promising(&self, key: &DecoratedKey, sstable: &Sstable) -> bool {
        self.seal_for(key).is_some_and(|sealed| Garbage::of(sstable, sealed).tombstones > 0)
    }
}

/// Number of the parts that a purge can drop: floors, values, and cells with dead dots.
pub(super) fn count_parts(partition: &Partition) -> u64 {
    let of_dots = |dots: &Dots| {
        let dead = dots.seen.without(dots.live.iter().map(|(dot, live)| (*dot, live.prev)));
        dots.live.len() + usize::from(!dead.is_empty())
    };
    let of_row = |row: &Row| {
        let cells = row.cells.values().map(|cell| {
            usize::from(cell.floor.is_some())
                + usize::from(cell.lww.is_some())
                + cell.dots.as_deref().map_or(0, of_dots)
        });
        usize::from(row.floor.is_some())
            + usize::from(row.marker.is_some())
            + row.collections.len()
            + cells.sum::<usize>()
    };
    let (rows, mut encoded) = (partition.rows_with_dots(), 0);
    partition.rows.encoded().into_iter().for_each(|rows| rows.for_each_part(|_| encoded += 1));
    let ranges = partition.ranges.iter().filter(|(_, floor)| floor.is_some());
    (usize::from(partition.floor.is_some()) + ranges.count() + encoded + rows.map(of_row).sum::<usize>()) as u64
}

/// A merge that is run to drop tombstones.
pub struct PurgePlan {
    pub plan: Plan,
    /// The input whose tombstones are the reason.
    pub cause: FileId,
}

/// An estimate of how much of some SSTables a seal lets go.
#[derive(Clone, Copy, Default)]
struct Garbage {
    tombstones: u64,
    /// Rows, live or deleted.
    entries: u64,
}

impl Garbage {
    fn of(sstable: &Sstable, sealed: Horizon) -> Garbage {
        let statistics = sstable.statistics();
        let rows = statistics.rows.max(statistics.partitions);
        let Some(contents) = statistics.contents() else { return Garbage { tombstones: 0, entries: rows } };
        let date = i128::from(sealed.date.micros());
        // Statistics have no epochs. A timestamp far ahead says nothing about the age, so such data counts as old enough.
        let far = date + i128::from(micros(limits::PURGE_FAR_AHEAD));
        let old = |count, span: Option<TimestampSpan>| {
            span.map_or(0, |_| share_through(count, span, date) + (count - share_through(count, span, far)))
        };
        let floors = old(contents.floor_count, statistics.floors);
        // The statistics count expired cells and not rows, so the former are scaled to rows.
        let cells = statistics.cells.max(contents.lasting_bodies + contents.stubs).max(1);
        let expiring = cells - contents.lasting_bodies - contents.stubs;
        let expired = share_through(expiring, contents.expiries, date - i128::from(micros(STUB_AFTER)));
        let expired = old(expired + contents.stubs, statistics.values);
        let expired = u64::try_from(u128::from(expired) * u128::from(rows) / u128::from(cells)).unwrap_or(rows);
        // Dead dots beside a lasting value are too small for a rewrite.
        let deleted = contents.dead_dots.min(statistics.cells.saturating_sub(contents.lasting_bodies));
        let (tombstones, entries) = (floors + expired + deleted, rows.max(contents.floor_count));
        Garbage { tombstones: sstable.unmerged(tombstones), entries: sstable.unmerged(entries) }
    }

    fn is_worth_a_merge(self) -> bool {
        self.tombstones > 0 && self.tombstones.saturating_mul(limits::PURGE_SHARE) >= self.entries
    }
}

/// Whether an SSTable that was examined under the horizons `before` is a reason for another merge `now`.
///
/// Only a new epoch is a reason, because within a long grace most rounds move only the date. While the lowest horizon
/// stands still, the statistics go on counting its held tombstones. So a range whose horizon had passed the whole
/// SSTable counts only with the values that have expired since.
pub fn has_new_garbage(sstable: &Sstable, before: &Horizons, now: &Horizons) -> bool {
    let (tokens, epoch) = (sstable.meta().tokens(), |horizon: Option<Horizon>| horizon.map(|it| it.epoch));
    let has_more = |old: Horizon, new: Horizon| {
        let (known, all) = (Garbage::of(sstable, old), Garbage::of(sstable, new));
        let added = Garbage { tombstones: all.tombstones.saturating_sub(known.tombstones), ..all };
        !sstable.is_below(old) || added.is_worth_a_merge()
    };
    let mut pairs = before.over(tokens).flat_map(|(span, old)| now.over(span).map(move |(_, new)| (*old, *new)));
    let mut seen = Set::default();
    epoch(before.lowest(tokens)) != epoch(now.lowest(tokens))
        || pairs.any(|(old, new)| {
            epoch(old) != epoch(new)
                && seen.insert((old, new))
                && old.zip(new).is_none_or(|(old, new)| has_more(old, new))
        })
}

/// Number of `count` timestamps that are at most `micros`, if they are spread evenly over their span.
fn share_through(count: u64, span: Option<TimestampSpan>, micros: i128) -> u64 {
    let Some(TimestampSpan { lowest, highest }) = span else { return 0 };
    let (lowest, highest) = (i128::from(lowest.micros()), i128::from(highest.micros()));
    let through = (micros.min(highest) - lowest + 1).max(0).unsigned_abs();
    u64::try_from((u128::from(count) * through).div_ceil((highest - lowest + 1).unsigned_abs())).unwrap_or(count)
}

/// The merge that drops the most tombstones of a table, if some SSTable has a worthwhile share of them. `free` are the
/// SSTables that may be merged, and `is_examined` holds for those that were dealt with under this seal.
pub fn plan_purge(
    free: &[&Arc<Sstable>],
    sealed: Horizon,
    bounds: MergeBounds,
    is_examined: impl Fn(FileId) -> bool,
) -> Option<PurgePlan> {
    let garbage = |sstable: &Sstable| {
        let garbage = Garbage::of(sstable, sealed);
        if is_examined(sstable.meta().file) { Garbage { tombstones: 0, ..garbage } } else { garbage }
    };
    let size = |sstable: &Sstable| InputSize {
        tokens: sstable.meta().tokens(),
        bytes: sstable.unmerged(sstable.meta().bytes()),
    };
    let causes = free.iter().filter(|it| garbage(it).is_worth_a_merge() && size(it).bytes <= bounds.input_bytes_max);
    let cause = *causes.max_by_key(|sstable| (garbage(sstable).tombstones, sstable.meta().file))?;
    let (file, tokens) = (cause.meta().file, cause.meta().tokens());
    let overlapping = || free.iter().filter(|it| it.meta().file != file && it.meta().tokens().overlaps(tokens));
    let mut inputs = vec![cause];
    if overlapping().any(|sstable| Reach::of(&[cause]).includes(sstable)) {
        // Each further input may widen the reach, but not beyond that of the whole table.
        let reach = Reach::of(free);
        inputs.extend(overlapping().filter(|sstable| reach.includes(sstable)));
    }
    let mut sum = Garbage::default();
    for input in &inputs {
        sum.tombstones += input.meta().tokens().share(garbage(input).tombstones, tokens);
        sum.entries += garbage(input).entries;
    }
    let bytes = |inputs: &[&Arc<Sstable>]| inputs.iter().map(|input| size(input).bytes).sum::<u64>();
    let has_room = inputs.len() <= 2 || extra_bytes(inputs.iter().map(|input| size(input))) <= bounds.extra_bytes_max;
    if !sum.is_worth_a_merge() || !has_room || bytes(&inputs) > bounds.input_bytes_max {
        // A rewrite of the one SSTable still purges the keys that the others lack.
        inputs.truncate(1);
    }
    let files = inputs.iter().map(|input| input.meta().file).collect();
    Some(PurgePlan { plan: Plan { table: cause.meta().table, inputs: files, bytes: bytes(&inputs) }, cause: file })
}
