//! The limits of one page, and what it has used of them: how much to read next, and when the page ends. Pure.

use super::{
    plan::{Grouping, Order, Plan},
    sink::Sink,
};
use crate::{
    limits::{
        CONTINUED_READS_MAX, FILTERED_READ_ROWS_MIN, NEAREST_ROWS_MAX, PAGE_BYTES, READ_BYTES_MAX, READ_ROWS_MAX,
        READS_AT_ONCE, REJECTED_ROWS_MAX,
    },
    markers::Datum,
    refusal::{Reason, Refusal},
    term::{Context, Term},
};

/// Limits are numbers of rows that pass, and `usize::MAX` where there is none. With `GROUP BY` they count groups.
#[derive(Default)]
pub(super) struct Budget {
    of_result: usize,
    pub of_partition: usize,
    /// Value of `rows` at which this page is full. None if the page must hold the whole result.
    end_of_page: Option<usize>,
    /// Rows that count towards the limits, in this page and those before.
    pub rows: usize,
    pub passed_rows: usize,
    pub rejected_rows: usize,
    /// Rows that were read beyond the limit of their partition.
    pub skipped_rows: usize,
    continued_reads: usize,
    /// As `Reader::takes_short_pages`.
    pub may_end_early: bool,
    /// As `Reader::page_bytes_max`.
    pub bytes_max: usize,
    /// The page size that its guardrail sees. As in Cassandra that is 0 for rows whose `LIMIT` fits one page.
    pub guarded_page_size: usize,
    /// Rows of an aggregate over which tombstones are counted together, if a guardrail limits those. Cassandra reads the
    /// rows of an aggregate in pages, and counts for each of them.
    pub counted_rows: Option<usize>,
    /// Value of `passed_rows` at which the present count began.
    counted_from: usize,
}

impl Budget {
    /// The budget of a page after `rows` rows, and its sink, which keeps the `LIMIT` itself if it sorts.
    /// `has_several_keys`: `IN` names more than one partition.
    pub fn new(
        plan: &Plan,
        context: Context,
        page_size: Option<u32>,
        rows: usize,
        has_several_keys: bool,
    ) -> Result<(Budget, Sink), Refusal> {
        let of_result = limit(plan.limit.as_deref(), "LIMIT", context)?;
        let of_partition = limit(plan.per_partition_limit.as_deref(), "PER PARTITION LIMIT", context)?;
        let of_partition = if plan.is_distinct { 1 } else { of_partition };
        let page_size = page_size.filter(|size| *size > 0).map(|size| size as usize);
        let is_grouped = !matches!(plan.grouping, Grouping::None);
        let guarded_page_size = page_size.filter(|size| is_grouped || of_result > *size).unwrap_or(0);
        let whole =
            |of_partition| Budget { of_result: usize::MAX, of_partition, rows, guarded_page_size, ..Budget::default() };
        Ok(match (&plan.grouping, &plan.order) {
            (Grouping::All, _) => (whole(of_partition), Sink::Direct),
            (_, Order::Nearest(_)) if of_result > NEAREST_ROWS_MAX => {
                return Err(
                    Reason::TooMany { what: "the LIMIT of ANN OF", max: NEAREST_ROWS_MAX, found: of_result }.into()
                );
            }
            (_, Order::Nearest(_)) => (whole(usize::MAX), Sink::sorted(of_result)),
            (_, Order::Merged { .. }) if has_several_keys && page_size.is_some_and(|size| size < of_result) => {
                return Err(unpageable());
            }
            (_, Order::Merged { .. }) if has_several_keys => {
                (whole(of_partition.min(of_result)), Sink::sorted(of_result))
            }
            (_, Order::Stored { .. } | Order::Merged { .. }) => {
                let end_of_page = page_size.map(|size| rows.saturating_add(size));
                (Budget { of_result, end_of_page, ..whole(of_partition) }, Sink::Direct)
            }
        })
    }

    /// Rows that the page still has room for.
    pub fn rows_missing(&self) -> usize {
        self.of_result.min(self.end_of_page.unwrap_or(usize::MAX)).saturating_sub(self.rows)
    }

    /// Whether the result has reached its `LIMIT`.
    pub fn is_spent(&self) -> bool {
        self.rows >= self.of_result
    }

    /// Single rows to read at the same time: those that are missing, or more once many were rejected.
    pub fn reads_at_once(&self) -> usize {
        self.rows_missing().max(self.rejected_rows).clamp(1, READS_AT_ONCE)
    }

    /// Rows to ask for in the next read: those that are missing, or more if some may not count.
    pub fn rows_wanted(&self, may_not_count: bool) -> usize {
        let at_least = if may_not_count { FILTERED_READ_ROWS_MIN << self.continued_reads.min(16) } else { 1 };
        let of_count = self.counted_rows.map(|rows| (self.counted_from + rows).saturating_sub(self.passed_rows));
        // Rejected rows do not end the count, so its last rows must not be read one by one.
        let of_count =
            of_count.map_or(usize::MAX, |rows| rows.max(self.rejected_rows.clamp(1, FILTERED_READ_ROWS_MIN)));
        self.rows_missing().max(at_least).min(READ_ROWS_MAX).min(of_count)
    }

    /// Whether the rows of one count of tombstones have passed. The next count then begins.
    pub fn ends_count(&mut self) -> bool {
        let is_over = self.counted_rows.is_some_and(|rows| self.passed_rows >= self.counted_from + rows);
        if is_over {
            self.counted_from = self.passed_rows;
        }
        is_over
    }

    /// Bytes to ask for in the next read, so that a page that is nearly full reads little in vain.
    pub fn bytes_wanted(&self, page_bytes: usize) -> usize {
        let room = if self.is_short() { PAGE_BYTES.saturating_sub(page_bytes) } else { usize::MAX };
        room.clamp(READ_BYTES_MAX / 16, READ_BYTES_MAX)
    }

    pub fn has_no_room(&self, page_bytes: usize) -> bool {
        self.rows_missing() == 0 || (self.is_short() && page_bytes >= PAGE_BYTES)
    }

    /// Whether the page has taken long enough to end with what it has.
    pub fn is_long(&self) -> bool {
        let is_long =
            self.rejected_rows + self.skipped_rows >= REJECTED_ROWS_MAX || self.continued_reads >= CONTINUED_READS_MAX;
        is_long && self.is_short()
    }

    /// Whether the page may end before it has its rows.
    fn is_short(&self) -> bool {
        self.may_end_early && self.end_of_page.is_some()
    }

    /// Notes a read that stopped before its end. One that found nothing has spent its whole deadline on deleted rows, and
    /// the client has waited as long, so a short page is over.
    pub fn note_stopped_read(&mut self, has_found_rows: bool) {
        self.continued_reads =
            self.continued_reads.saturating_add(if has_found_rows { 1 } else { CONTINUED_READS_MAX });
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
