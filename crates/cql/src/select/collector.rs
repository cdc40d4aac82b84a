//! One page while it is filled: leads each row of the pieces that were read through the sieve, its group and the sink,
//! and counts it in the budget. Pure.

use super::{
    budget::Budget,
    execute::{Page, PageRequest},
    groups::Group,
    inputs::Cells,
    plan::{Grouping, Order, Plan},
    position::Position,
    projection::EncodedRow,
    rows::{Content, Piece},
    sieve::Sieve,
    sink::Sink,
};
use crate::{protocol::RowsWriter, refusal::Refusal, term::Context};
use kula_coordinator::ScanPosition;
use kula_index::Score;
use kula_lattice::{Slice, codec::ShownCells};
use kula_types::{ClusteringKey, PartitionKey};
use std::ops::Bound;

/// Most room that a piece reserves in the page; a statement may show little of its rows.
const RESERVED_BYTES_MAX: usize = 64 << 10;

pub(super) struct Collector<'a> {
    plan: &'a Plan,
    sieve: Sieve<'a>,
    group: Option<Group>,
    /// Whether a row has begun a group that belongs to the next page. Only then is a page of groups known to be complete.
    has_left_group: bool,
    /// The partition of the last group.
    last_grouped: Option<PartitionKey>,
    sink: Sink,
    page: RowsWriter,
    pub budget: Budget,
    /// The partition of which more may follow.
    open: Option<OpenPartition>,
}

/// The fate of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Offer {
    /// The row counts towards the limits.
    Counted,
    /// The row belongs to a group that was counted before.
    Joined,
    Rejected,
    /// The row begins a group past the partition's limit.
    PastPartition,
    /// The row begins a group of the next page.
    PastPage,
}

struct OpenPartition {
    key: PartitionKey,
    /// Rows of it that have passed.
    rows: usize,
}

impl<'a> Collector<'a> {
    /// `before` is the position after the last page. `has_several_keys`: `IN` names more than one partition.
    pub fn new(
        plan: &'a Plan,
        request: PageRequest<'a>,
        before: Option<&Position>,
        has_several_keys: bool,
    ) -> Result<Collector<'a>, Refusal> {
        let context = Context { bound: request.bound, inputs: &[], moment: request.moment };
        let rows = before.map_or(0, |before| before.rows as usize);
        let (budget, sink) = Budget::new(plan, context, request.page_size, rows, has_several_keys)?;
        let open = before.and_then(|before| match &before.next {
            ScanPosition::Within { key, .. } => {
                Some(OpenPartition { key: key.clone(), rows: before.rows_of_partition as usize })
            }
            ScanPosition::From(_) | ScanPosition::After(_) => None,
        });
        let (sieve, page) = (Sieve::new(plan, context)?, RowsWriter::new(request.metadata));
        Ok(Collector { plan, sieve, group: None, has_left_group: false, last_grouped: None, sink, page, budget, open })
    }

    /// Rejects the rows outside these slices from now on.
    pub fn keep_to(&mut self, slices: &'a [Slice]) {
        self.sieve.keep_to(slices);
    }

    /// Whether a row of a partition that passes may not count towards the limits.
    fn rejects_rows(&self) -> bool {
        self.sieve.rejects_rows() || self.counts_groups()
    }

    /// Whether a row that passes may not count, because it belongs to the group of the row before.
    fn counts_groups(&self) -> bool {
        matches!(self.plan.grouping, Grouping::By(_)) && !self.plan.is_distinct
    }

    /// The `LIMIT` of rows that are sorted.
    pub fn sorted_rows_max(&self) -> usize {
        if let Sink::Sorted(sorted) = &self.sink { sorted.rows_max } else { usize::MAX }
    }

    /// The score of the last of the nearest rows so far; None while there are too few.
    pub fn last_score(&mut self) -> Option<Score> {
        let (Sink::Sorted(sorted), Order::Nearest(ranking)) = (&mut self.sink, &self.plan.order) else { return None };
        let score = sorted.last(self.plan.order.columns())?[ranking.score.position].as_deref()?;
        score.try_into().ok().map(Score::from_bytes)
    }

    /// Drops the sorted rows so far, before they are read again on another path.
    pub fn forget_sorted_rows(&mut self) {
        self.sink = Sink::sorted(self.sorted_rows_max());
    }

    /// Rows to ask for in the next read.
    pub fn rows_wanted(&self) -> usize {
        self.budget.rows_wanted(self.rejects_rows() || !self.plan.restrictions.partition_filters.is_empty())
    }

    /// Rows of one partition after which its others cannot be needed.
    pub fn rows_of_partition_wanted(&self) -> usize {
        // A row may have nothing but the scales of its key, and a scan does not come back to its partition.
        let may_be_hidden = self.plan.table.has_scaled_key && self.plan.restrictions.is_scan();
        if self.rejects_rows() || may_be_hidden { usize::MAX } else { self.budget.of_partition }
    }

    /// Rows that the page may still take, from however many reads.
    pub fn rows_of_page(&self) -> usize {
        let may_not_count = self.rejects_rows() || !self.plan.restrictions.partition_filters.is_empty();
        if may_not_count || self.plan.table.has_scaled_key { usize::MAX } else { self.budget.rows_missing().max(1) }
    }

    /// Bytes to ask for in the next read.
    pub fn bytes_wanted(&self) -> usize {
        self.budget.bytes_wanted(self.page.bytes())
    }

    /// Approximate memory of the rows so far.
    pub fn memory_bytes(&self) -> usize {
        self.page.bytes() + self.sink.memory_bytes()
    }

    /// Whether the page has room for no more rows.
    pub fn is_full(&self) -> bool {
        if self.group.is_some() { self.has_left_group } else { self.budget.has_no_room(self.page.bytes()) }
    }

    /// Whether the page ends here: it is full, or has taken long enough.
    pub fn is_over(&self) -> bool {
        self.is_full() || (self.group.is_none() && self.budget.is_long())
    }

    /// Takes the rows of a piece until the page is full. Returns where the partition goes on; None if it has no more to show.
    /// The page must not be full yet.
    pub fn take(&mut self, piece: &Piece) -> Result<Option<Bound<ClusteringKey>>, Refusal> {
        let rows_before = self.budget.rows;
        let rest = self.take_content(piece)?;
        if self.budget.rows > rows_before && matches!(self.plan.grouping, Grouping::By(_)) {
            self.last_grouped = Some(piece.key.clone());
        }
        Ok(rest)
    }

    fn take_content(&mut self, piece: &Piece) -> Result<Option<Bound<ClusteringKey>>, Refusal> {
        let visible_at = piece.visible_at;
        match &piece.content {
            Content::Stored(partition) => {
                let cells = |row| Cells::Stored { row, visible_at };
                let statics = partition.statics.as_deref().map(cells).filter(|cells| cells.exist_in(&self.plan.table));
                let Some(encoded) = partition.rows.encoded() else {
                    let rows = partition.rows.iter().map(|(key, row)| (key.as_bytes(), cells(row)));
                    return self.take_rows(piece, statics, rows);
                };
                let buffer = encoded.bytes();
                // The protocol's lengths take up to an eighth more than the encoded cells.
                self.page.reserve((buffer.len() + buffer.len() / 8).min(RESERVED_BYTES_MAX));
                let of_row = |(key, row)| (key, Cells::Encoded { row, buffer, visible_at });
                self.take_rows(piece, statics, encoded.rows().map(of_row))
            }
            Content::Bucket(sibling) => self.take_rows(
                piece,
                None,
                sibling.iter().map(|sibling| (&[][..], Cells::Sibling { sibling, visible_at })),
            ),
            Content::Computed(rows) => {
                self.take_rows(piece, None, rows.iter().map(|(key, row)| (key.as_bytes(), Cells::Computed(row))))
            }
        }
    }

    /// As `take`, for the one row that an index has named, which may not exist.
    pub fn take_candidate(&mut self, piece: &Piece) -> Result<Option<Bound<ClusteringKey>>, Refusal> {
        self.budget.rejected_rows +=
            usize::from(matches!(&piece.content, Content::Stored(found) if found.rows.is_empty()));
        self.take(piece)
    }

    fn take_rows<'p>(
        &mut self,
        piece: &Piece,
        statics: Option<Cells>,
        mut rows: impl DoubleEndedIterator<Item = (&'p [u8], Cells<'p>)> + ExactSizeIterator,
    ) -> Result<Option<Bound<ClusteringKey>>, Refusal> {
        let plan = self.plan;
        let mut passed = self.open.take().filter(|open| open.key == piece.key).map_or(0, |open| open.rows);
        let passes = self.sieve.open(&piece.key, statics.unwrap_or(Cells::Absent))?;
        let rows_max = if self.counts_groups() { usize::MAX } else { self.budget.of_partition };
        if passed >= rows_max || !passes {
            self.budget.rejected_rows += rows.len().max(1);
            return Ok(None);
        }
        let mut rest = piece.rest.clone();
        while let Some((key, cells)) = if plan.order.is_reverse() { rows.next_back() } else { rows.next() } {
            if self.sieve.rejects_at_once(cells) {
                self.budget.rejected_rows += 1;
                continue;
            }
            let offer = self.offer(Some(key), cells, passed)?;
            passed += usize::from(offer == Offer::Counted);
            if passed >= rows_max || offer == Offer::PastPartition {
                self.budget.skipped_rows += rows.len();
                return Ok(None);
            }
            if offer == Offer::PastPage {
                rest = Some(Bound::Included(ClusteringKey::copy_from(key)));
                break;
            }
            // As in Cassandra a full page has a position, even if no row follows.
            if self.is_full() && !key.is_empty() {
                rest = Some(Bound::Excluded(ClusteringKey::copy_from(key)));
                break;
            }
        }
        if rest.is_some() {
            self.open = Some(OpenPartition { key: piece.key.clone(), rows: passed });
        } else if passed == 0 && statics.is_some() && !plan.restrictions.restricts_rows() {
            // Without conditions on rows all rows that exist pass, so the partition has none.
            rest = (self.offer(None, Cells::Absent, 0)? == Offer::PastPage).then_some(Bound::Unbounded);
        }
        Ok(rest)
    }

    /// `passed` is the count of the row's partition so far.
    fn offer(&mut self, key: Option<&[u8]>, cells: Cells, passed: usize) -> Result<Offer, Refusal> {
        #[cfg(test)]
        OFFERED_ROWS.set(OFFERED_ROWS.get() + 1);
        let offer = if self.sieve.admits(key, cells) { self.show(key, cells, passed)? } else { Offer::Rejected };
        self.budget.rows += usize::from(offer == Offer::Counted);
        self.budget.passed_rows += usize::from(matches!(offer, Offer::Counted | Offer::Joined));
        self.budget.rejected_rows += usize::from(offer == Offer::Rejected);
        Ok(offer)
    }

    /// Gives a row to its group or to the sink, unless a filter rejects it.
    fn show(&mut self, key: Option<&[u8]>, cells: Cells, passed: usize) -> Result<Offer, Refusal> {
        let plan = self.plan;
        if !self.sieve.passes(key, cells)? {
            return Ok(Offer::Rejected);
        }
        if let (Some(projection), Grouping::None, Sink::Direct) = (&plan.projection, &plan.grouping, &self.sink)
            && let (Some(key), Cells::Encoded { row, visible_at, .. }) = (key, cells)
        {
            let row = EncodedRow { inputs: &self.sieve.inputs, key, cells: ShownCells::open(row, visible_at) };
            return projection
                .write(&plan.table, row, &mut self.sieve.key_values, &mut self.page, self.budget.bytes_max)
                .map(|()| Offer::Counted);
        }
        if !self.sieve.take(key, cells)? {
            return Ok(Offer::Rejected);
        }
        if !matches!(plan.grouping, Grouping::None) {
            return self.add_to_group(passed);
        }
        self.sink.add(plan, self.sieve.row(), &mut self.page, self.budget.bytes_max)?;
        Ok(Offer::Counted)
    }

    /// A page ends only before the first row of a group, so its position needs no state of aggregates.
    fn add_to_group(&mut self, passed: usize) -> Result<Offer, Refusal> {
        let plan = self.plan;
        let key = Group::key(plan, self.sieve.row())?;
        let is_new = !self.group.as_ref().is_some_and(|group| group.has_key(&key));
        if is_new {
            if passed >= self.budget.of_partition {
                return Ok(Offer::PastPartition);
            }
            if self.group.is_some() && (self.budget.has_no_room(self.page.bytes()) || self.budget.is_long()) {
                self.has_left_group = true;
                return Ok(Offer::PastPage);
            }
            self.end_group()?;
        }
        let group = self.group.get_or_insert_with(|| Group::new(plan, key, self.sieve.inputs.clone()));
        group.add(plan, self.sieve.row())?;
        Ok(if is_new || !self.counts_groups() { Offer::Counted } else { Offer::Joined })
    }

    fn end_group(&mut self) -> Result<(), Refusal> {
        let Some(inputs) = self.group.take().map(|group| group.finish(self.plan)).transpose()? else { return Ok(()) };
        self.sink.add(self.plan, Context { inputs: &inputs, ..self.sieve.row() }, &mut self.page, self.budget.bytes_max)
    }

    /// `next` is where the rows begin that were not looked at, if there may be any.
    pub fn finish(mut self, next: Option<ScanPosition>, is_too_wide: bool) -> Result<Page, Refusal> {
        if self.group.is_none() && matches!(self.plan.grouping, Grouping::All) {
            self.group = Some(Group::new(self.plan, Vec::new(), vec![None; self.plan.inputs.count()]));
        }
        self.end_group()?;
        self.sink.finish(self.plan, self.sieve.row(), &mut self.page, self.budget.bytes_max)?;
        // As in Cassandra a full page of groups has a position, even if the reads have reached the end.
        let next = next.or(self.last_grouped.filter(|_| self.budget.rows_missing() == 0).map(ScanPosition::After));
        let count = |rows: usize| u32::try_from(rows).unwrap_or(u32::MAX);
        let position = |next: ScanPosition| {
            let is_within =
                |open: &OpenPartition| matches!(&next, ScanPosition::Within { key, .. } if *key == open.key);
            let rows_of_partition = self.open.filter(is_within).map_or(0, |open| count(open.rows));
            Position { rows: count(self.budget.rows), rows_of_partition, next, is_too_wide }.encode()
        };
        Ok(Page {
            rows: self.page,
            next: next.filter(|_| !self.budget.is_spent()).map(position),
            read_rows: self.budget.passed_rows + self.budget.rejected_rows,
            passed_rows: self.budget.passed_rows,
        })
    }
}

#[cfg(test)]
thread_local! {
    /// Rows that have reached `offer`, which a row that fails its filter in encoded form must not.
    pub(super) static OFFERED_ROWS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
