//! Finds out whether a shard holds something that hides a write (ADR 0013).
//!
//! The shard's thread does this before it accepts the write. So it reads one page of a wide partition and assumes the highest
//! timestamp for the rest, if that is near. A write that rose further without need would hide the next writes of drivers.

use super::Shard;
use crate::{StorageError, engine::sstable::BlockTerms, limits};
use kula_fault::{Mutant, planted};
use kula_lattice::{Mutation, NamedCells, Partition, Slice, SliceLimit, SlicePage};
use kula_types::{DecoratedKey, Mono, Timestamp};
use std::{cell::LazyCell, convert::Infallible};

/// The rows that may hide a write, and how many of them are read.
struct AffectedRows<'a> {
    delta: &'a Partition,
    slice: Slice,
    limit: SliceLimit,
}

impl<'a> AffectedRows<'a> {
    fn by(delta: &'a Partition) -> Self {
        let slice = delta.touches();
        let some = SliceLimit { rows: limits::OUTRANK_ROWS_MAX, bytes: limits::RANGE_BYTES_MAX, is_reverse: false };
        AffectedRows { delta, limit: if slice.is_row() { SliceLimit::NONE } else { some }, slice }
    }

    /// The latest timestamp that may hide the write, by a page of a source whose highest timestamp is `highest`.
    fn outranked(&self, held: SlicePage, highest: Option<Timestamp>) -> Option<Timestamp> {
        held.partition.untraced().outranks(self.delta).max(highest.filter(|_| held.covers != self.slice))
    }

    /// The latest timestamp in a source that a write at `date` must exceed: of data that hides it, or of an announcement.
    fn to_exceed<E>(
        &self,
        date: Timestamp,
        highest: Option<Timestamp>,
        read: impl Fn(&Slice) -> Result<Option<SlicePage>, E>,
    ) -> Result<Option<Timestamp>, E> {
        let (mut rest, mut found) = (self.slice.clone(), None);
        while let Some(SlicePage { partition, covers }) = read(&rest)? {
            let partition = partition.untraced();
            found = found.max(partition.outranks(self.delta)).max(partition.announced().filter(|it| *it >= date));
            match rest.after(&covers, false).filter(|_| covers != rest) {
                Some(_) if highest <= Some(date.saturating_add(limits::OUTRANK_GUESS_MAX)) => {
                    return Ok(found.max(highest));
                }
                Some(next) => rest = next,
                None => break,
            }
        }
        Ok(found)
    }
}

/// The terms of the read before a write at `date`. It leaves out older values and tombstones, which cannot hide the write.
fn since(date: Timestamp) -> BlockTerms {
    BlockTerms::of_columns(Some(NamedCells { since: Some(date), ..NamedCells::new(Vec::new()) }.into()))
}

impl Shard {
    /// The refusal for a value or delete that would hide the mutation although it arrived before `began`; None if there is
    /// none. SSTables are read only if they hold a timestamp at least as high as the mutation's, which is rare while
    /// clocks agree. If the mutation touches more rows than are read, the answer may be a timestamp that hides nothing.
    pub(super) fn outranks(&self, mutation: &Mutation, began: Mono) -> Option<StorageError> {
        if planted(Mutant::OutrankedTaken) {
            return None;
        }
        let Mutation { table, token, key, delta, .. } = mutation;
        let date = delta.date()?;
        let key = DecoratedKey::new(*token, key.clone());
        let is_below = |highest: Option<Timestamp>| highest >= Some(date);
        let (touched, terms) = (AffectedRows::by(delta), LazyCell::new(|| since(date)));
        let (mut outranking, mut unreadable) = (None, None);
        let memtables = std::iter::once(&self.active).chain(self.frozen.as_deref());
        // A write that is later than all of a memtable needs no search for its key there.
        let memtables = memtables.filter(|memtable| is_below(memtable.highest_timestamp()));
        let highest = memtables.filter_map(|memtable| memtable.highest_by(*table, &key, began)).max();
        if is_below(highest) {
            let read = |slice: &Slice| {
                Ok::<_, Infallible>(Some(self.in_memory_on(*table, &key, slice, touched.limit, &terms)))
            };
            let Ok(in_memory) = touched.to_exceed(date, highest, read);
            outranking = in_memory;
        }
        for sstable in self.sstables(*table) {
            let highest = sstable.highest_timestamp();
            if is_below(highest) {
                match touched
                    .to_exceed(date, highest, |slice| sstable.page_on(&key, slice, touched.limit, true, &terms))
                {
                    Ok(there) => outranking = outranking.max(there),
                    // The damaged block may hold any timestamp up to the SSTable's highest.
                    Err(_) => unreadable = unreadable.max(highest),
                }
            }
        }
        // The same holds for lost blocks. If the statistics of their SSTable are lost too, the highest timestamp of the
        // other SSTables stands in for the unknown one. That may be too low: then the write is accepted although the
        // lost data hides it.
        let newest = || self.sstables(*table).first().and_then(|sstable| sstable.highest_timestamp());
        for range in self.damaged_at(*table, *token) {
            unreadable = unreadable.max(range.highest.or_else(newest).filter(|highest| *highest >= date));
        }
        if unreadable > outranking.max(Some(date.saturating_add(limits::OUTRANK_DAMAGED_MAX))) {
            let what = "a lost block may hold a later timestamp".into();
            return Some(StorageError::Damaged { shard: self.index, table: *table, file: None, what });
        }
        outranking.max(unreadable).map(|date| StorageError::Outranked { date })
    }

    /// Whether newer data hides a hint of a write with an Idempotency-Key, as far as memory and cached blocks tell. The hint
    /// must leave no record then: a retry takes the date of a write for settled if enough owners have recorded it, because
    /// each of them could have refused that date. A hint cannot be refused.
    pub fn hides_hint(&self, hint: &Mutation) -> bool {
        let Some(date) = hint.delta.date().filter(|_| hint.has_registers_operation()) else { return false };
        let (key, touched) = (DecoratedKey::new(hint.token, hint.key.clone()), AffectedRows::by(&hint.delta));
        let (slice, limit, terms) = (&touched.slice, touched.limit, since(date));
        let hides = |held: SlicePage| touched.outranked(held, Some(date)).is_some();
        let later = self.sstables(hint.table).iter().filter(|sstable| sstable.highest_timestamp() >= Some(date));
        let mut cached = later.filter_map(|sstable| sstable.page_on(&key, slice, limit, false, &terms).ok().flatten());
        hides(self.in_memory_on(hint.table, &key, slice, limit, &terms)) || cached.any(hides)
    }
}
