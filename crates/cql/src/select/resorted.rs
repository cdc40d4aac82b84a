//! Many rows of a view with its table's partition key: the table's partition is read, and put into the view's order
//! (`docs/mechanism/views.md`). The rows stay encoded, and only the first ones so far are kept.

use super::{
    execute::SelectError,
    inputs::{Cells, visible_value},
    reader::{Reader, RowScan},
    rows::{Content, Piece, Rows, Scanned},
};
use crate::{
    definitions::View,
    limits::{
        READ_ROWS_MAX, RESORTED_BYTES_MAX, RESORTED_ROWS_ASSUMED, RESORTED_ROWS_MIN, SLICE_BYTES_PER_READ,
        SLICE_ROWS_PER_READ,
    },
    refusal::{Reason, Refusal},
};
use kula_coordinator::{Isolation, RowSelection, ScanPosition, Snapshot};
use kula_lattice::{CellId, Partition, Row, RowsBuilder, Slice, SortedMap, codec::ShownCells};
use kula_types::{ClusteringKey, PartitionKey, Timestamp, limits::KEY_BYTES_MAX};
use kula_values::key::ClusteringValues;
use std::{
    ops::{Bound, Range},
    sync::Arc,
};

/// The first rows in the view's order among those that were read.
struct FirstRows<'a> {
    view: &'a View,
    key: &'a PartitionKey,
    /// The keys that are wanted, in ascending order. They shrink whenever rows are displaced.
    wanted: Vec<Range<Vec<u8>>>,
    is_reverse: bool,
    rows_max: usize,
    bytes_max: usize,
    kept: Vec<Kept>,
    /// The keys and the encoded cells of `kept`.
    buffer: Vec<u8>,
    bytes: usize,
    is_cut: bool,
    scratch: (ClusteringValues, Vec<u8>),
}

struct Kept {
    /// The first bytes of the key, which decide most comparisons.
    prefix: u128,
    key: Range<usize>,
    /// The end of the encoded cells, which follow the key.
    end: usize,
    decoded: Option<Box<Row>>,
}

impl Kept {
    fn bytes(&self) -> usize {
        size_of::<Kept>() + self.end - self.key.start + self.decoded.as_ref().map_or(0, |row| row.heap_bytes())
    }
}

/// As `<`, without a call of `memcmp`, which costs more than the few bytes that decide.
#[inline]
fn is_below(one: &[u8], other: &[u8]) -> bool {
    one.iter().zip(other).find(|(one, other)| one != other).map_or(one.len() < other.len(), |(one, other)| one < other)
}

/// The keys of a slice. No clustering key begins with FF.
fn keys_of(slice: &Slice) -> Range<Vec<u8>> {
    let end = match &slice.to {
        Bound::Included(last) => Slice { from: Bound::Excluded(last.clone()), to: Bound::Unbounded }.start().0.into(),
        Bound::Excluded(end) => end.as_bytes().to_vec(),
        Bound::Unbounded => vec![0xff],
    };
    slice.start().0.into()..end
}

/// The value of a row's column in the view's key; None if the row is not in the view.
pub(super) fn key_cell<'c>(view: &View, cells: Cells<'c>) -> Option<&'c [u8]> {
    match (view.key.cell(), cells) {
        (Some(column), Cells::Encoded { row, visible_at, .. }) => {
            ShownCells::open(row, visible_at).find(|cell| cell.column == column).map(|cell| cell.body)
        }
        (Some(column), Cells::Stored { row, visible_at }) => {
            visible_value(row.cells.get(&CellId::simple(column))?.lww.as_ref()?, visible_at).map(|value| &value[..])
        }
        (column, cells) => (column.is_none() && cells.exist_in(&view.table)).then_some(&[]),
    }
}

impl<'a> FirstRows<'a> {
    fn new(view: &'a View, key: &'a PartitionKey, selection: &RowSelection) -> Self {
        let RowSelection { is_reverse, rows_max, bytes_max, .. } = *selection;
        let (from, to) = (selection.from.clone().unwrap_or(Bound::Unbounded), Bound::Unbounded);
        let rest = if is_reverse { Slice { from: to, to: from } } else { Slice { from, to } };
        let mut wanted = Vec::from_iter(selection.slices.iter().map(keys_of));
        super::view::narrow(&mut wanted, &keys_of(&rest));
        wanted.sort_by(|a, b| a.start.cmp(&b.start));
        let (kept, buffer, scratch) = Default::default();
        FirstRows { view, key, wanted, is_reverse, rows_max, bytes_max, kept, buffer, bytes: 0, is_cut: false, scratch }
    }

    fn add(&mut self, rows: &SortedMap<ClusteringKey, Row>, visible_at: Timestamp) -> Result<(), Refusal> {
        match rows.encoded() {
            Some(rows) => rows
                .rows()
                .try_for_each(|(key, row)| self.offer(key, Cells::Encoded { row, buffer: rows.bytes(), visible_at })),
            None => {
                rows.iter().try_for_each(|(key, row)| self.offer(key.as_bytes(), Cells::Stored { row, visible_at }))
            }
        }
    }

    fn offer(&mut self, row: &[u8], cells: Cells) -> Result<(), Refusal> {
        let (Some(cell), (values, key)) = (key_cell(self.view, cells), &mut self.scratch) else { return Ok(()) };
        let next_start =
            |key: &[u8]| self.wanted.get(self.wanted.partition_point(|it| !is_below(key, &it.end))).map(|it| &it.start);
        let may_begin =
            |part: &[u8]| next_start(part).is_some_and(|start| !is_below(part, &start[..start.len().min(part.len())]));
        if !self.view.key.put_clustering((self.key, row, cell), may_begin, values, key) {
            let is_wanted = key.len() + cell.len() > KEY_BYTES_MAX / 2 && may_begin(key);
            return if is_wanted { super::view::check_length(self.view, self.key, row, cell) } else { Ok(()) };
        }
        if next_start(key).is_none_or(|start| is_below(key, start)) {
            return Ok(());
        }
        let (start, mut prefix) = (self.buffer.len(), [0; 16]);
        prefix.iter_mut().zip(key.iter()).for_each(|(to, byte)| *to = *byte);
        self.buffer.extend_from_slice(key);
        if let Cells::Encoded { row, .. } = cells {
            self.buffer.extend_from_slice(row);
        }
        let decoded = if let Cells::Stored { row, .. } = cells { Some(Box::new(detached(row))) } else { None };
        let kept = Kept {
            prefix: u128::from_be_bytes(prefix),
            key: start..start + key.len(),
            end: self.buffer.len(),
            decoded,
        };
        self.bytes += kept.bytes();
        self.kept.push(kept);
        if self.kept.len() * 3 / 4 > self.rows_max || self.bytes * 3 / 4 > self.bytes_max {
            self.cut(false);
            if self.buffer.len() > self.bytes_max {
                self.compact();
            }
        }
        Ok(())
    }

    /// Drops the rows beyond the limits. With `sorts` the others are then in the order of the read.
    fn cut(&mut self, sorts: bool) {
        let FirstRows { kept, buffer, is_reverse, .. } = self;
        let order = |a: &Kept, b: &Kept| {
            let (a, b) = if *is_reverse { (b, a) } else { (a, b) };
            a.prefix.cmp(&b.prefix).then_with(|| buffer[a.key.clone()].cmp(&buffer[b.key.clone()]))
        };
        let before = kept.len();
        if before > self.rows_max {
            kept.select_nth_unstable_by(self.rows_max - 1, order);
            kept.truncate(self.rows_max);
            self.bytes = kept.iter().map(Kept::bytes).sum();
        }
        if sorts || self.bytes > self.bytes_max {
            kept.sort_unstable_by(order);
        }
        while kept.len() > 1 && self.bytes > self.bytes_max {
            self.bytes -= kept.pop().map_or(0, |last| last.bytes());
        }
        if let Some(last) = kept.last().filter(|_| kept.len() < before).map(|last| &buffer[last.key.clone()]) {
            let (from, to) = (Bound::Unbounded, Bound::Included(ClusteringKey::copy_from(last)));
            let left = if *is_reverse { Slice { from: to, to: from } } else { Slice { from, to } };
            super::view::narrow(&mut self.wanted, &keys_of(&left));
            self.is_cut = true;
        }
    }

    fn compact(&mut self) {
        let mut buffer = Vec::with_capacity(self.buffer.len());
        for Kept { key, end, .. } in &mut self.kept {
            let start = buffer.len();
            buffer.extend_from_slice(&self.buffer[key.start..*end]);
            (*key, *end) = (start..start + key.len(), buffer.len());
        }
        self.buffer = buffer;
    }

    /// The number of reads of single rows that the result is likely to save, if a row has about so many bytes.
    fn saved_reads(&self, row_bytes: usize) -> usize {
        self.kept.len().max(RESORTED_ROWS_ASSUMED.min(self.bytes_max / row_bytes.max(1))).min(self.rows_max)
    }

    fn into_piece(mut self, visible_at: Timestamp) -> Option<Piece> {
        self.cut(true);
        let last = self.kept.last().filter(|_| self.is_cut);
        let rest = last.map(|last| Bound::Excluded(ClusteringKey::copy_from(&self.buffer[last.key.clone()])));
        if self.is_reverse {
            self.kept.reverse();
        }
        let mut rows = RowsBuilder::with_capacity(self.bytes);
        for Kept { key, end, decoded, .. } in self.kept {
            let (cells, key) = (&self.buffer[key.end..end], &self.buffer[key]);
            if let Some(row) = decoded {
                rows.push(ClusteringKey::copy_from(key), *row);
            } else if !rows.try_push(key, cells) {
                let mut alone = RowsBuilder::default();
                alone.try_push(key, cells).then(|| rows.append(alone))?;
            }
        }
        let content = Content::Stored(Partition { rows: rows.finish()?, ..Partition::default() });
        Some(Piece::new(self.key.clone(), content, visible_at, rest))
    }
}

/// A copy of a row that does not keep the buffer of its whole page alive.
fn detached(row: &Row) -> Row {
    kula_lattice::EncodedRow::of(&[], row).decode().1
}

/// Copies of these ascending rows of a page; None for each that it lacks. The other rows stay encoded.
pub(super) fn pick(page: &SortedMap<ClusteringKey, Row>, rows: &[&ClusteringKey]) -> Vec<Option<Row>> {
    let Some(encoded) = page.encoded() else { return rows.iter().map(|row| page.get(row).map(detached)).collect() };
    let mut rest = encoded.plain_rows().peekable();
    let picked = rows.iter().map(|row| {
        while rest.next_if(|it| is_below(it.clustering(), row.as_bytes())).is_some() {}
        rest.next_if(|it| it.clustering() == row.as_bytes()).map(|it| it.decode().1)
    });
    picked.collect()
}

/// The read of a table's partition after so many rows and bytes. The coordinator copies rows that span several pages of a
/// replica, so each read asks for a little less than one.
fn next_read(from: Option<Bound<ClusteringKey>>, rows: usize, bytes: usize) -> RowSelection {
    let (slices, bytes_max) = (vec![Slice::all()], kula_coordinator::limits::ROWS_PAGE_BYTES_MAX);
    let rows_max = (bytes_max * 7 / 8 * rows).checked_div(bytes).unwrap_or(RESORTED_ROWS_MIN).clamp(1, READ_ROWS_MAX);
    RowSelection { slices, is_reverse: false, from, rows_max, bytes_max, has_statics: false }
}

impl<R: Reader> Rows<'_, R> {
    fn no_rows_yet<'a>(&self, view: &'a View, key: &'a PartitionKey, selection: &RowSelection) -> FirstRows<'a> {
        let mut first = FirstRows::new(view, key, selection);
        if self.is_aggregated && (selection.rows_max == READ_ROWS_MAX || self.reader.limits_tombstones()) {
            (first.rows_max, first.bytes_max) = (usize::MAX, RESORTED_BYTES_MAX);
        }
        first
    }

    /// The rows of a selection of the view, from a snapshot of the table's partition of any size.
    pub(super) async fn read_resorted_in(
        &self,
        view: &View,
        key: &PartitionKey,
        selection: &RowSelection,
        mut snapshot: Option<Arc<Snapshot>>,
    ) -> Result<Piece, SelectError<R::Error>> {
        let (mut first, mut from, mut rows, mut bytes) = (self.no_rows_yet(view, key, selection), None, 0, 0);
        loop {
            self.hold(first.bytes.max(first.buffer.len()))?;
            let isolation = Isolation { reads_again: true, ..self.isolation(0, snapshot) };
            let answer = self.read_whole_rows(&view.stored, key, next_read(from, rows, bytes), isolation).await?;
            let (read, visible_at) = (&answer.page.partition.rows, answer.page.visible_at);
            first.add(read, visible_at)?;
            (rows, bytes) = (rows + read.len(), bytes + read.page_bytes());
            (from, snapshot) = (answer.page.next, answer.snapshot);
            if from.is_none() {
                let damaged = || Refusal::from(Reason::rule("the materialized view", "has a row that cannot be read"));
                return Ok(Piece { snapshot, ..first.into_piece(visible_at).ok_or_else(damaged)? });
            }
        }
    }

    /// As `scan_view`, by `read_resorted_in` of the table's partitions.
    pub(super) async fn scan_resorted(
        &self,
        view: &View,
        scan: RowScan,
        mut snapshot: Option<Arc<Snapshot>>,
    ) -> Result<Scanned, SelectError<R::Error>> {
        let (rows_max, mut bytes_left) = (scan.rows_max.min(scan.rows_of_partition_max), scan.bytes_max);
        let (mut keys, mut from, mut next) = (Vec::new(), None, Some(scan.from.clone()));
        if let ScanPosition::Within { from: within, .. } = &scan.from {
            from = Some(within.clone());
        } else {
            let listed = self.first_rows(&view.stored, scan).await?;
            (keys, next) = (Vec::from_iter(listed.entries.into_iter().map(|entry| entry.key)), listed.next);
        }
        if let Some(ScanPosition::Within { key, .. }) = next.clone() {
            keys.extend((keys.last() != Some(&key)).then(|| key.clone()));
            next = Some(ScanPosition::After(key));
        }
        let mut pieces = Vec::new();
        for key in keys {
            let (slices, from, bytes_max) = (vec![Slice::all()], from.take(), bytes_left);
            let selection = RowSelection { slices, is_reverse: false, from, rows_max, bytes_max, has_statics: false };
            let mut piece = self.read_resorted_in(view, &key, &selection, snapshot.take()).await?;
            let Content::Stored(partition) = &piece.content else { unreachable!("a view's table has rows") };
            bytes_left = bytes_left.saturating_sub(partition.heap_bytes());
            let (rest, kept) = (piece.rest.clone(), piece.snapshot.take());
            pieces.push(piece);
            match rest {
                Some(from) => {
                    return Ok(Scanned { pieces, next: Some(ScanPosition::Within { key, from }), snapshot: kept });
                }
                None if bytes_left == 0 => {
                    return Ok(Scanned { pieces, next: Some(ScanPosition::After(key)), snapshot: None });
                }
                None => {}
            }
        }
        Ok(Scanned { pieces, next, snapshot: None })
    }

    /// The rows of a selection of the view. None if the partition has so many others that reading by candidates is cheaper.
    pub(super) async fn read_resorted(
        &self,
        view: &View,
        key: &PartitionKey,
        selection: &RowSelection,
    ) -> Result<Option<Piece>, SelectError<R::Error>> {
        let mut first = self.no_rows_yet(view, key, selection);
        let (mut from, mut visible_at) = (None, Timestamp::MAX);
        let (mut rows, mut bytes, mut copied_bytes) = (0_usize, 0_usize, 0);
        loop {
            if self.hold(first.bytes.max(first.buffer.len())).is_err() {
                return Ok(None);
            }
            let answer = self.read_for_view(view, key, next_read(from, rows, bytes)).await?;
            let read = &answer.partition.rows;
            first.add(read, answer.visible_at)?;
            (from, visible_at) = (answer.next, visible_at.min(answer.visible_at));
            if from.is_none() {
                self.attempt.set_open(Some(key));
                return Ok(first.into_piece(visible_at));
            }
            (rows, bytes) = (rows + read.len(), bytes + read.page_bytes());
            // A page counts its rows as if they were decoded, which is several times the size of small ones.
            copied_bytes += read.encoded().map_or_else(|| read.page_bytes(), |rows| rows.bytes().len());
            let cost = (rows / SLICE_ROWS_PER_READ).max(copied_bytes / SLICE_BYTES_PER_READ);
            // A read without rows has spent its whole deadline on deleted ones.
            if read.is_empty() || cost >= first.saved_reads(bytes / rows) {
                return Ok(None);
            }
        }
    }
}
