//! One page while it is filled: which rows of the pieces that were read are shown, and when the page ends. Pure.

use super::{
    execute::{Page, PageRequest},
    filter::{BoundFilter, Filter},
    groups::Group,
    inputs::Cells,
    plan::{Grouping, Order, Plan},
    position::Position,
    projection::EncodedRow,
    restrictions::is_within,
    rows::{Content, Piece},
    sink::Sink,
};
use crate::{
    limits::{
        CONTINUED_READS_MAX, FILTERED_READ_ROWS_MIN, NEAREST_ROWS_MAX, PAGE_BYTES, READ_BYTES_MAX, READ_ROWS_MAX,
        READS_AT_ONCE, REJECTED_ROWS_MAX,
    },
    markers::Datum,
    protocol::RowsWriter,
    refusal::{Reason, Refusal},
    term::{Context, Term},
};
use bytes::Bytes;
use kula_coordinator::ScanPosition;
use kula_index::{Probe, Score};
use kula_lattice::{Slice, codec::ShownCells};
use kula_types::{ClusteringKey, PartitionKey};
use kula_values::key::ClusteringValues;
use std::ops::Bound;

/// Most room that a piece reserves in the page; a statement may show little of its rows.
const RESERVED_BYTES_MAX: usize = 16 << 10;

pub(super) struct Collector<'a> {
    plan: &'a Plan,
    /// The request's context for evaluating terms, without inputs.
    context: Context<'a>,
    /// The inputs from the current row.
    inputs: Vec<Option<Bytes>>,
    key_values: ClusteringValues,
    partition_filters: Vec<BoundFilter<'a>>,
    row_filters: Vec<BoundFilter<'a>>,
    /// The slices, if the reads do not keep to them, as those of a scan.
    slices: Option<&'a [Slice]>,
    /// The vector of `ANN OF`.
    probe: Option<Probe>,
    group: Option<Group>,
    /// Whether a row has begun a group that belongs to the next page. Only then is a page of groups known to be complete.
    has_left_group: bool,
    sink: Sink,
    page: RowsWriter,
    limits: Limits,
    /// Rows that have passed, in this page and those before. With `GROUP BY` this and the limits count groups.
    rows: usize,
    /// The partition of which more may follow.
    open: Option<OpenPartition>,
    /// Whether a row was read that has only cells of dropped columns. The reads count such rows, and the page does not.
    has_met_dropped: bool,
    passed_rows: usize,
    rejected_rows: usize,
    /// Rows that were read beyond the limit of their partition.
    skipped_rows: usize,
    continued_reads: usize,
}

/// Numbers of rows that pass; `usize::MAX` where there is no limit.
struct Limits {
    of_result: usize,
    of_partition: usize,
    /// Value of `Collector::rows` at which this page is full. None if the page must hold the whole result.
    end_of_page: Option<usize>,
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
        let of_result = limit(plan.limit.as_deref(), "LIMIT", context)?;
        let of_partition = limit(plan.per_partition_limit.as_deref(), "PER PARTITION LIMIT", context)?;
        let of_partition = if plan.is_distinct { 1 } else { of_partition };
        let page_size = request.page_size.filter(|size| *size > 0).map(|size| size as usize);
        let rows = before.map_or(0, |before| before.rows as usize);
        let whole = |of_partition| Limits { of_result: usize::MAX, of_partition, end_of_page: None };
        let (sink, limits) = match (&plan.grouping, &plan.order) {
            (Grouping::All, _) => (Sink::Direct, whole(of_partition)),
            (_, Order::Nearest(_)) if of_result > NEAREST_ROWS_MAX => {
                return Err(
                    Reason::TooMany { what: "the LIMIT of ANN OF", max: NEAREST_ROWS_MAX, found: of_result }.into()
                );
            }
            (_, Order::Nearest(_)) => (Sink::sorted(of_result), whole(usize::MAX)),
            (_, Order::Merged { .. }) if has_several_keys && page_size.is_some_and(|size| size < of_result) => {
                return Err(unpageable());
            }
            (_, Order::Merged { .. }) if has_several_keys => {
                (Sink::sorted(of_result), whole(of_partition.min(of_result)))
            }
            (_, Order::Stored { .. } | Order::Merged { .. }) => {
                let end_of_page = page_size.map(|size| rows.saturating_add(size));
                (Sink::Direct, Limits { of_result, of_partition, end_of_page })
            }
        };
        let open = before.and_then(|before| match &before.next {
            ScanPosition::Within { key, .. } => {
                Some(OpenPartition { key: key.clone(), rows: before.rows_of_partition as usize })
            }
            ScanPosition::From(_) | ScanPosition::After(_) => None,
        });
        let bind = |filters: &'a [Filter]| filters.iter().map(|filter| filter.bind(context)).collect::<Result<_, _>>();
        Ok(Collector {
            plan,
            context,
            inputs: vec![None; plan.inputs.count()],
            key_values: ClusteringValues::default(),
            partition_filters: bind(&plan.restrictions.partition_filters)?,
            row_filters: bind(&plan.restrictions.row_filters)?,
            slices: None,
            probe: if let Order::Nearest(ranking) = &plan.order { Some(ranking.bind(context)?.1) } else { None },
            group: None,
            has_left_group: false,
            sink,
            page: RowsWriter::new(request.metadata),
            limits,
            rows,
            open,
            has_met_dropped: false,
            passed_rows: 0,
            rejected_rows: 0,
            skipped_rows: 0,
            continued_reads: 0,
        })
    }

    /// Rejects the rows outside these slices from now on.
    pub fn keep_to(&mut self, slices: &'a [Slice]) {
        self.slices = self.plan.restrictions.has_slices().then_some(slices);
    }

    fn rejects_rows(&self) -> bool {
        // A scan must know before its first read that rows may not count towards a partition's limit.
        let has_dropped = self.has_met_dropped || self.plan.table.has_dropped_columns();
        self.slices.is_some() || !self.row_filters.is_empty() || has_dropped || self.counts_groups()
    }

    /// Whether a row that passes may not count, because it belongs to the group of the row before.
    fn counts_groups(&self) -> bool {
        matches!(self.plan.grouping, Grouping::By(_)) && !self.plan.is_distinct
    }

    /// Single rows to read at the same time: those that are missing, or more once many were rejected.
    pub fn reads_at_once(&self) -> usize {
        self.rows_missing().max(self.rejected_rows).clamp(1, READS_AT_ONCE)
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

    /// Rows that the page still has room for.
    pub fn rows_missing(&self) -> usize {
        self.limits.of_result.min(self.limits.end_of_page.unwrap_or(usize::MAX)).saturating_sub(self.rows)
    }

    /// Rows to ask for in the next read: those that are missing, or more if filters may reject some.
    pub fn rows_wanted(&self) -> usize {
        let at_least = match self.rejects_rows() || !self.partition_filters.is_empty() {
            true => FILTERED_READ_ROWS_MIN << self.continued_reads.min(16),
            false => 1,
        };
        self.rows_missing().max(at_least).min(READ_ROWS_MAX)
    }

    /// Rows of one partition after which its others cannot be needed.
    pub fn rows_of_partition_wanted(&self) -> usize {
        if self.rejects_rows() { usize::MAX } else { self.limits.of_partition }
    }

    /// Bytes to ask for in the next read, so that a page that is nearly full reads little in vain.
    pub fn bytes_wanted(&self) -> usize {
        let room = self.limits.end_of_page.map_or(usize::MAX, |_| PAGE_BYTES.saturating_sub(self.page.bytes()));
        room.clamp(READ_BYTES_MAX / 16, READ_BYTES_MAX)
    }

    /// Approximate memory of the rows so far.
    pub fn memory_bytes(&self) -> usize {
        self.page.bytes() + self.sink.memory_bytes()
    }

    /// Whether the page has room for no more rows.
    pub fn is_full(&self) -> bool {
        if self.group.is_some() { self.has_left_group } else { self.has_no_room() }
    }

    fn has_no_room(&self) -> bool {
        self.rows_missing() == 0 || (self.limits.end_of_page.is_some() && self.page.bytes() >= PAGE_BYTES)
    }

    /// Whether the page ends here: it is full, or has taken long enough.
    pub fn is_over(&self) -> bool {
        self.is_full() || (self.group.is_none() && self.is_long())
    }

    fn is_long(&self) -> bool {
        let is_long =
            self.rejected_rows + self.skipped_rows >= REJECTED_ROWS_MAX || self.continued_reads >= CONTINUED_READS_MAX;
        is_long && self.limits.end_of_page.is_some()
    }

    /// Notes a read that stopped before its end. One that found nothing has spent its whole deadline on deleted rows, and
    /// the client has waited as long, so the page is over.
    pub fn note_stopped_read(&mut self, has_found_rows: bool) {
        self.continued_reads =
            self.continued_reads.saturating_add(if has_found_rows { 1 } else { CONTINUED_READS_MAX });
    }

    /// Takes the rows of a piece until the page is full. Returns where the partition goes on; None if it has no more to show.
    /// The page must not be full yet.
    pub fn take(&mut self, piece: &Piece) -> Result<Option<Bound<ClusteringKey>>, Refusal> {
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
                self.page.reserve(buffer.len().min(RESERVED_BYTES_MAX));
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
        self.rejected_rows += usize::from(matches!(&piece.content, Content::Stored(found) if found.rows.is_empty()));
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
        let static_cells = statics.unwrap_or(Cells::Absent);
        plan.inputs.take_partition(&plan.table, &piece.key, static_cells, self.context, &mut self.inputs)?;
        let rows_max = if self.counts_groups() { usize::MAX } else { self.limits.of_partition };
        if passed >= rows_max || !self.partition_filters.iter().all(|filter| filter.passes(&self.inputs)) {
            self.rejected_rows += rows.len().max(1);
            return Ok(None);
        }
        let mut rest = piece.rest.clone();
        while let Some((key, cells)) = if plan.order.is_reverse() { rows.next_back() } else { rows.next() } {
            let offer = self.offer(Some(key), cells, passed)?;
            passed += usize::from(offer == Offer::Counted);
            if passed >= rows_max || offer == Offer::PastPartition {
                self.skipped_rows += rows.len();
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
        let exists = key.is_none() || cells.exist_in(&self.plan.table);
        self.has_met_dropped |= !exists;
        let is_in_slices =
            || self.slices.zip(key).is_none_or(|(slices, key)| is_within(slices, &ClusteringKey::copy_from(key)));
        let offer = if exists && is_in_slices() { self.show(key, cells, passed)? } else { Offer::Rejected };
        self.rows += usize::from(offer == Offer::Counted);
        self.passed_rows += usize::from(matches!(offer, Offer::Counted | Offer::Joined));
        self.rejected_rows += usize::from(offer == Offer::Rejected);
        Ok(offer)
    }

    /// Gives a row to its group or to the sink, unless a filter rejects it.
    fn show(&mut self, key: Option<&[u8]>, cells: Cells, passed: usize) -> Result<Offer, Refusal> {
        let plan = self.plan;
        if let (Some(projection), Grouping::None, Sink::Direct, []) =
            (&plan.projection, &plan.grouping, &self.sink, &self.row_filters[..])
            && let (Some(key), Cells::Encoded { row, visible_at, .. }) = (key, cells)
        {
            let row = EncodedRow { inputs: &self.inputs, key, cells: ShownCells::open(row, visible_at) };
            return projection.write(&plan.table, row, &mut self.key_values, &mut self.page).map(|()| Offer::Counted);
        }
        plan.inputs.take_row(&plan.table, key, &mut self.key_values, cells, self.context, &mut self.inputs)?;
        if !self.row_filters.iter().all(|filter| filter.passes(&self.inputs)) {
            return Ok(Offer::Rejected);
        }
        if let (Some(probe), Order::Nearest(ranking)) = (&self.probe, &plan.order) {
            let score = self.inputs[ranking.input].as_ref().and_then(|vector| probe.score_of_value(vector));
            let Some(score) = score else { return Ok(Offer::Rejected) };
            self.inputs[ranking.score.position] = Some(Bytes::copy_from_slice(&score.to_bytes()));
        }
        if !matches!(plan.grouping, Grouping::None) {
            return self.add_to_group(passed);
        }
        self.sink.add(plan, Context { inputs: &self.inputs, ..self.context }, &mut self.page)?;
        Ok(Offer::Counted)
    }

    /// A page ends only before the first row of a group, so its position needs no state of aggregates.
    fn add_to_group(&mut self, passed: usize) -> Result<Offer, Refusal> {
        let plan = self.plan;
        let key = Group::key(plan, Context { inputs: &self.inputs, ..self.context })?;
        let is_new = !self.group.as_ref().is_some_and(|group| group.has_key(&key));
        if is_new {
            if passed >= self.limits.of_partition {
                return Ok(Offer::PastPartition);
            }
            if self.group.is_some() && (self.has_no_room() || self.is_long()) {
                self.has_left_group = true;
                return Ok(Offer::PastPage);
            }
            self.end_group()?;
        }
        let group = self.group.get_or_insert_with(|| Group::new(plan, key, self.inputs.clone()));
        group.add(plan, Context { inputs: &self.inputs, ..self.context })?;
        Ok(if is_new || !self.counts_groups() { Offer::Counted } else { Offer::Joined })
    }

    fn end_group(&mut self) -> Result<(), Refusal> {
        let Some(inputs) = self.group.take().map(|group| group.finish(self.plan)).transpose()? else { return Ok(()) };
        self.sink.add(self.plan, Context { inputs: &inputs, ..self.context }, &mut self.page)
    }

    /// `next` is where the rows begin that were not looked at, if there may be any.
    pub fn finish(mut self, next: Option<ScanPosition>) -> Result<Page, Refusal> {
        if self.group.is_none() && matches!(self.plan.grouping, Grouping::All) {
            self.group = Some(Group::new(self.plan, Vec::new(), vec![None; self.plan.inputs.count()]));
        }
        self.end_group()?;
        self.sink.finish(self.plan, self.context, &mut self.page)?;
        let count = |rows: usize| u32::try_from(rows).unwrap_or(u32::MAX);
        let position = |next: ScanPosition| {
            let is_within =
                |open: &OpenPartition| matches!(&next, ScanPosition::Within { key, .. } if *key == open.key);
            let rows_of_partition = self.open.filter(is_within).map_or(0, |open| count(open.rows));
            Position { rows: count(self.rows), rows_of_partition, next }.encode()
        };
        Ok(Page {
            rows: self.page,
            next: next.filter(|_| self.rows < self.limits.of_result).map(position),
            read_rows: self.passed_rows + self.rejected_rows,
            passed_rows: self.passed_rows,
        })
    }
}

/// `usize::MAX` if the statement has no such limit, or its marker is unset.
fn limit(term: Option<&Term>, name: &'static str, context: Context) -> Result<usize, Refusal> {
    let rows = match term.map(|term| term.evaluate(context)).transpose()? {
        None | Some(Datum::Unset) => return Ok(usize::MAX),
        Some(Datum::Null) => None,
        Some(Datum::Value(value)) => value[..].try_into().ok().map(i32::from_be_bytes),
    };
    let rows = rows.and_then(|rows| usize::try_from(rows).ok()).filter(|rows| *rows > 0);
    rows.ok_or_else(|| Reason::rule(name, "is a number of rows, at least 1").into())
}

fn unpageable() -> Refusal {
    let rule = "cannot be paged; add a LIMIT that fits one page, turn paging off, or sort in the client";
    Reason::rule("ORDER BY over several partitions", rule).into()
}
