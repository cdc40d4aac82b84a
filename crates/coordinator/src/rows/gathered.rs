//! The rows that a read has found so far, and the slices that are left. Pure.

use crate::{
    Cancellation, limits,
    messages::{RowSelection, Tombstones},
};
use kula_fault::{Mutant, planted};
use kula_lattice::{Join, Partition, Row, Slice, SliceLimit, Slices, Slot, SortedMap};
use kula_types::{ClusteringKey, Timestamp};
use std::{collections::VecDeque, ops::Bound};

pub struct Gathered {
    /// Slices to read, in reading order.
    rest: VecDeque<Slice>,
    is_reverse: bool,
    has_statics: bool,
    /// Remaining budget of rows, and of their bytes.
    rows_left: usize,
    bytes_left: usize,
    /// Remaining budget for `Tombstones::OfRanges`; otherwise 0.
    ranges_bytes_left: usize,
    found: Partition,
    /// Number of pages read.
    pages: u32,
    /// Number of earlier tries that were too short.
    doublings: u32,
    tombstones: Tombstones,
    /// Number of tombstones in those pages, if they are counted.
    passed: usize,
    cancellation: Cancellation,
}

/// The slices and budgets with which a read began.
pub(crate) struct Start {
    first: Option<Slice>,
    others: Vec<Slice>,
    budgets: (usize, usize, usize),
}

impl Gathered {
    pub fn new(selection: RowSelection, tombstones: Tombstones) -> Self {
        let RowSelection { slices, is_reverse, from, rows_max, bytes_max, has_statics } = selection;
        let rest_of_partition = match (from, is_reverse) {
            (None, _) => Slice::all(),
            (Some(from), false) => Slice { from, to: Bound::Unbounded },
            (Some(to), true) => Slice { from: Bound::Unbounded, to },
        };
        // The static cells come with any slice, even with one that has no row.
        let no_row = (has_statics && slices.is_empty()).then(Slice::void);
        let slices = slices.iter().map(|slice| slice.common(&rest_of_partition)).filter(|slice| !slice.is_void());
        let mut rest: VecDeque<Slice> = slices.chain(no_row).collect();
        if is_reverse {
            rest.make_contiguous().reverse();
        }
        if planted(Mutant::SlicesNotReversed) && is_reverse {
            rest.make_contiguous().reverse();
        }
        if planted(Mutant::ReversedSliceLosesEnd)
            && let Some(Slice { from, .. }) = rest.back_mut().filter(|_| is_reverse)
            && let Bound::Included(end) = from
        {
            *from = Bound::Excluded(end.clone());
        }
        let bytes_left = bytes_max.clamp(1, limits::ROWS_ANSWER_BYTES_MAX);
        let found = Partition::default();
        Gathered {
            rest,
            is_reverse,
            has_statics,
            rows_left: rows_max.max(1),
            bytes_left,
            ranges_bytes_left: if tombstones == Tombstones::OfRanges { limits::ANSWER_RANGES_BYTES } else { 0 },
            found,
            pages: 0,
            doublings: 0,
            tombstones,
            passed: 0,
            cancellation: Cancellation::default(),
        }
    }

    /// Makes the read end after the page during which the flag is set.
    #[must_use]
    pub(crate) fn until(mut self, cancellation: Cancellation) -> Self {
        self.cancellation = cancellation;
        self
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancellation.is_cancelled()
    }

    /// Tombstones passed so far; 0 unless the read counts them.
    pub fn tombstones(&self) -> usize {
        self.passed
    }

    /// The slice to read next, and how much of it at once. None once everything was read. `has_one_row` is true for a
    /// table with one row in each partition.
    pub fn next(&self, has_one_row: bool) -> Option<(Slice, SliceLimit)> {
        let slice = self.rest.front()?.clone();
        // One row is read like a whole partition: one owner sends it, and the others digests.
        if has_one_row || slice.is_void() || slice.is_row() {
            return Some((slice, SliceLimit::NONE));
        }
        Some((slice, self.limit(0)))
    }

    /// As `next`, for the next slices together. None unless several are left.
    pub(crate) fn next_together(&self) -> Option<(Slices, SliceLimit)> {
        self.rest.get(1)?;
        let key_bytes = |bound: &Bound<ClusteringKey>| match bound {
            Bound::Included(key) | Bound::Excluded(key) => key.as_bytes().len(),
            Bound::Unbounded => 0,
        };
        let mut bytes = 0;
        let fits = |slice: &&Slice| {
            bytes += key_bytes(&slice.from) + key_bytes(&slice.to);
            bytes <= limits::SLICES_BYTES_MAX
        };
        let mut slices = Vec::from_iter(self.rest.iter().take(limits::ROWS_PAGE_MAX).take_while(fits).cloned());
        if self.is_reverse {
            slices.reverse();
        }
        let slices = Slices::new(slices)?;
        let asked = slices.as_slice().len();
        // A first page that was too short has met deleted rows, and each of the slices may have one.
        Some((slices, self.limit(if self.pages + self.doublings > 0 { asked } else { 0 })))
    }

    /// The limit of the next page, with room for `more` rows. It doubles with each page, because a slice may hold mostly
    /// deleted rows.
    fn limit(&self, more: usize) -> SliceLimit {
        let rows = self.rows_left.saturating_mul(1 << (self.pages + self.doublings).min(16)).saturating_add(more);
        SliceLimit {
            rows: rows.min(limits::ROWS_PAGE_MAX),
            bytes: limits::ROWS_PAGE_BYTES_MAX,
            is_reverse: self.is_reverse,
        }
    }

    /// Adds a page, which has everything in `covers`, a part of the slice that was read. Rows that do not exist at `now`
    /// are left out.
    pub fn add(&mut self, page: Partition, covers: &Slice, now: Timestamp) {
        self.pages += 1;
        if self.rest.is_empty() {
            return;
        }
        let (stored, tombstones) =
            (page.rows.len(), (self.tombstones == Tombstones::Counted).then(|| page.tombstones()));
        let deleted_ranges = (self.ranges_bytes_left > 0).then(|| page.ranges.clone());
        if self.pages == 1 && self.tombstones == Tombstones::OfRanges {
            self.found.floor = page.floor;
        }
        let is_deleted_whole = page.floor.is_some();
        let mut page = if self.tombstones == Tombstones::Kept { page.normal(None) } else { page.visible(now) };
        let tombstones =
            tombstones.map(|all| if all == 0 { 0 } else { all.saturating_sub(replacements(&page, is_deleted_whole)) });
        // The static cells of a later page may be those of another write, and the two would mix.
        if self.pages == 1 && self.has_statics {
            self.found.statics = page.statics.take();
        }
        let deleted = stored - page.rows.len();
        self.passed += tombstones.map_or(0, |tombstones| tombstones.max(deleted));
        let (count, last) = self.take(&page.rows);
        if count == 0 && !page.rows.is_empty() {
            // The rows of earlier pages leave no room for the first of these.
            return;
        }
        let mut read = match last.filter(|_| count < page.rows.len()) {
            Some(last) => covers.through(&Slice::row(last), self.is_reverse),
            None => covers.clone(),
        };
        let Partition { floor, ranges, rows, .. } = page.clip(&read);
        self.found.rows.join(rows);
        if self.tombstones == Tombstones::Kept {
            let tombstones = Partition { floor, ranges, ..Partition::default() };
            self.bytes_left = self.bytes_left.saturating_sub(tombstones.heap_bytes());
            self.found.join(tombstones);
        }
        if let Some(ranges) = deleted_ranges {
            let tombstones = Partition { ranges: ranges.clip(&read), ..Partition::default() };
            self.ranges_bytes_left = self.ranges_bytes_left.saturating_sub(tombstones.heap_bytes());
            self.found.ranges.join(tombstones.ranges);
        }
        self.rows_left -= count;
        if planted(Mutant::LimitCountsDeleted) {
            self.rows_left = self.rows_left.saturating_sub(deleted);
        }
        if planted(Mutant::PageSkipsRow) {
            read = covers.clone();
        }
        self.pass(&read);
    }

    /// Removes what was read from the first slice, and from the next ones as far as they begin within it.
    fn pass(&mut self, read: &Slice) {
        let is_reverse = self.is_reverse;
        let is_begun = |next: &Slice| {
            let passed = next.through(read, is_reverse);
            !passed.is_void() && passed == next.common(read)
        };
        while let Some(slice) = self.rest.pop_front() {
            if let Some(rest) = slice.after(&slice.through(read, is_reverse), is_reverse) {
                return self.rest.push_front(rest);
            }
            if !self.rest.front().is_some_and(is_begun) {
                return;
            }
        }
    }

    /// Returns the number of rows that fit, and unless all do the last of them in reading order. One row always fits.
    fn take(&mut self, rows: &SortedMap<ClusteringKey, Row>) -> (usize, Option<ClusteringKey>) {
        let (mut count, mut last) = (0, None);
        if let Some(left) = self.bytes_left.checked_sub(rows.page_bytes()).filter(|_| rows.len() <= self.rows_left) {
            self.bytes_left = left;
            return (rows.len(), None);
        }
        let mut rows = rows.sizes();
        while let Some((clustering, bytes)) = if self.is_reverse { rows.next_back() } else { rows.next() } {
            let is_first = count == 0 && self.found.rows.is_empty();
            if count == self.rows_left || (bytes > self.bytes_left && !is_first) {
                self.bytes_left = 0;
                break;
            }
            self.bytes_left = self.bytes_left.saturating_sub(bytes);
            (count, last) = (count + 1, Some(clustering));
        }
        (count, last.map(ClusteringKey::copy_from))
    }

    /// The slices that are left, in reading order.
    pub fn rest(&self) -> impl Iterator<Item = &Slice> {
        self.rest.iter()
    }

    /// The number of rows so far, and of those that still fit.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.found.rows.len(), self.rows_left)
    }

    /// Whether all slices that are left lie within this one.
    pub(crate) fn lies_within(&self, hull: &Slice) -> bool {
        let is_within = |slice: &Slice| slice == hull || slice.common(hull) == *slice;
        self.rest.front().is_none_or(is_within) && (self.rest.len() < 2 || self.rest.back().is_none_or(is_within))
    }

    /// Whether this page is sure to be the last one, and to fit.
    pub(crate) fn ends_with(&self, page: &Partition, covers: &Slice) -> bool {
        self.lies_within(covers) && page.rows.len() <= self.rows_left && page.rows.page_bytes() <= self.bytes_left
    }

    /// The state before the first page. A read of one slice needs no allocation for it.
    pub(crate) fn start(&self) -> Start {
        Start {
            first: self.rest.front().cloned(),
            others: self.rest.iter().skip(1).cloned().collect(),
            budgets: (self.rows_left, self.bytes_left, self.ranges_bytes_left),
        }
    }

    /// Drops all pages. The first request is then as large as the second one would have been.
    pub(crate) fn begin_again(&mut self, Start { first, others, budgets }: Start) {
        self.rest = first.into_iter().chain(others).collect();
        (self.rows_left, self.bytes_left, self.ranges_bytes_left) = budgets;
        (self.found, self.pages, self.passed) = Default::default();
        self.doublings += 1;
    }

    pub fn is_full(&self) -> bool {
        self.rows_left == 0 || self.bytes_left == 0
    }

    pub fn has_begun(&self) -> bool {
        self.pages > 0
    }

    /// Approximate memory of the rows.
    pub fn bytes(&self) -> usize {
        self.found.heap_bytes()
    }

    /// Start of the next page; None if everything was read.
    pub fn resume(&self) -> Option<Bound<ClusteringKey>> {
        let next = self.rest.front().map(|slice| if self.is_reverse { slice.to.clone() } else { slice.from.clone() });
        if planted(Mutant::PageRepeatsRow)
            && let Some(Bound::Excluded(last)) = next
        {
            return Some(Bound::Included(last));
        }
        next
    }

    pub fn into_found(self) -> Partition {
        self.found
    }
}

/// The tombstones of rows, and that of the partition, above which `visible` has data again. An import writes one with each
/// record. They cost a reader no row, so they do not count, as in Cassandra.
fn replacements(visible: &Partition, is_deleted_whole: bool) -> usize {
    let mut count = usize::from(is_deleted_whole && !visible.rows.is_empty());
    match visible.rows.encoded() {
        Some(rows) => rows.for_each_part(|part| count += usize::from(part.slot == Slot::RowFloor)),
        None => count += visible.rows.values().filter(|row| row.floor.is_some()).count(),
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Cell, CellId};
    use kula_types::{Actor, ColumnId, Dot, Key};

    fn now() -> Timestamp {
        Timestamp::from_micros(1).unwrap()
    }

    fn row(column: u64, bytes: usize) -> Row {
        let key = Key::of(now(), Dot::new(Actor(1), 0, 1).unwrap());
        Row::of_cell(CellId::simple(ColumnId(column)), Cell::put(key, None, vec![7; bytes].into()))
    }

    /// Reads the rows `a` and `b` with a page each, whose static cells are in the columns 1 and 2.
    fn two_pages(bytes_max: usize) -> Gathered {
        let rows = [b"a", b"b"].map(|name| ClusteringKey::copy_from(name));
        let slices = rows.clone().map(Slice::row).to_vec();
        let selection =
            RowSelection { slices, is_reverse: false, from: None, rows_max: 9, bytes_max, has_statics: true };
        let mut gathered = Gathered::new(selection, Tombstones::Dropped);
        for (column, clustering) in (1..).zip(rows) {
            let statics = Some(Box::new(row(column, 1)));
            let page = Partition { statics, ..Partition::of_row(clustering.clone(), row(3, 1_000)) };
            gathered.add(page, &Slice::row(clustering), now());
        }
        gathered
    }

    #[test]
    fn a_page_of_which_no_row_fits_is_left_for_the_next_answer() {
        let gathered = two_pages(2_000);
        assert!(gathered.is_full());
        assert_eq!(gathered.resume(), Some(Bound::Included(ClusteringKey::copy_from(b"b"))));
        assert_eq!(gathered.into_found().rows.len(), 1);
    }

    #[test]
    fn range_tombstones_come_on_request_and_reach_only_as_far_as_the_rows() {
        let rows = [b"a", b"b"].map(|name| ClusteringKey::copy_from(name));
        let floor = Key::delete_at(Timestamp::MIN);
        for (tombstones, first) in [(Tombstones::Dropped, None), (Tombstones::OfRanges, Some(floor))] {
            let mut page = Partition::default();
            page.ranges.cover(Bound::Unbounded, Bound::Unbounded, floor);
            rows.iter().for_each(|clustering| page.join(Partition::of_row(clustering.clone(), row(3, 1))));
            let slices = vec![Slice::all()];
            let selection =
                RowSelection { slices, is_reverse: false, from: None, rows_max: 1, bytes_max: 999, has_statics: false };
            let mut gathered = Gathered::new(selection, tombstones);
            gathered.add(page, &Slice::all(), now());
            let found = gathered.into_found();
            assert_eq!((found.rows.len(), rows.each_ref().map(|row| found.ranges.at(row))), (1, [first, None]));
        }
    }

    #[test]
    fn static_cells_of_two_moments_do_not_mix() {
        assert_eq!(two_pages(usize::MAX).into_found().statics.as_deref(), Some(&row(1, 1)));
    }
}
