//! The pages of one token range of a table, of about `PAGE_BYTES` each. A read that fails is narrowed, and the rest goes on.

mod cursor;
mod middle;
mod piece;
mod source;
#[cfg(test)]
mod tests;

pub use cursor::Unread;
pub(crate) use piece::Piece;
pub(crate) use source::Source;

use crate::{
    Cause, MigrateError, limits,
    ranges::Range,
    rows::{Key, Row},
};
use bytes::Bytes;
use cursor::Cursor;
use kula_clock::stopwatch::now;
use kula_cql_protocol::protocol::Rows;
use piece::{Kind, Position};
use source::{Answer, Failure};
use std::cell::Cell;

pub(crate) struct Scan<'a> {
    source: &'a Source<'a>,
    cursor: Cursor<'a>,
    /// The start of the current piece's next page.
    paging_state: Option<Bytes>,
    page_rows: Cell<u32>,
    /// The length of the last partition key, by which a listing is kept small.
    key_bytes: usize,
    /// The share of the ring before the last row that was read.
    pub position: f64,
}

#[derive(Default)]
pub(crate) struct Page {
    /// The work of the cluster, for the rate: the rows of its answers, also those without static values, and their memory.
    pub received: u64,
    bytes: usize,
    /// The rows that the cluster has sent, counted before any conversion. Each belongs to one of the next three fields.
    pub read: u64,
    /// Each row with the share of the ring before it.
    pub rows: Vec<(f64, Row)>,
    /// Partitions without rows, which CQL shows as a row of nulls.
    pub only_static: u64,
    /// The rows that cannot be written.
    pub unfit: Vec<(Key, Cause, String)>,
}

impl<'a> Source<'a> {
    /// The scan of a range, or of the pieces that an earlier run has left of it.
    pub fn scan(&'a self, range: Range, left: Option<Vec<Piece>>) -> Scan<'a> {
        let pieces = left.unwrap_or_else(|| Vec::from_iter(self.cluster.partitioner.piece(range)));
        let page_rows = Cell::new(limits::PAGE_ROWS_FIRST.min(self.page_rows_max));
        Scan {
            source: self,
            cursor: Cursor::new(&self.layout, pieces),
            paging_state: None,
            page_rows,
            key_bytes: 0,
            position: 0.0,
        }
    }
}

impl Scan<'_> {
    pub fn is_over(&self) -> bool {
        self.cursor.current().is_none()
    }

    /// All that no page has returned so far.
    pub fn left(&self) -> Vec<Piece> {
        self.cursor.left()
    }

    pub fn unread(&self) -> Vec<Unread> {
        self.cursor.unread()
    }

    /// The next page, which may be empty; None after the last one. Small partitions that are read by their keys share a page.
    pub async fn next(&mut self) -> Result<Option<Page>, MigrateError> {
        let mut page = None::<Page>;
        while let Some((piece, answer)) = self.answer().await? {
            let page = page.get_or_insert_default();
            if piece.kind == Kind::Listing {
                self.take_listing(&piece, answer, page);
            } else {
                self.take(&piece, answer, page);
            }
            let is_full = page.bytes >= limits::PAGE_BYTES / 2 || page.received >= self.source.page_rows_max.into();
            if is_full || self.cursor.current().is_none_or(|next| next.partition.is_none()) {
                break;
            }
        }
        Ok(page)
    }

    /// The next answer with its piece, after the narrowing that it takes.
    async fn answer(&mut self) -> Result<Option<(Piece, Answer)>, MigrateError> {
        let mut stuck_since = None;
        while let Some(piece) = self.cursor.current().cloned() {
            let listed = (limits::LISTING_BYTES / self.key_bytes.max(1)).clamp(2, limits::LISTED_PARTITIONS_MAX);
            let listed = Cell::new(u32::try_from(listed).unwrap_or(2));
            let page_rows = if piece.kind == Kind::Listing { &listed } else { &self.page_rows };
            let Failure { why, lacks_replicas } =
                match self.source.page(&piece, self.paging_state.as_ref(), page_rows).await? {
                    Ok(answer) => {
                        self.paging_state = None;
                        return Ok(Some((piece, answer)));
                    }
                    Err(failure) => failure,
                };
            let rows_before = self.page_rows.replace(self.page_rows.get().div_ceil(8));
            let unread_count = &self.source.unread_count;
            let may_cut = !lacks_replicas && unread_count.get() < limits::UNREAD_PIECES_MAX;
            let is_narrowed = self.cursor.narrow(may_cut);
            // A piece that stays keeps its paging state. From its start it would return the same rows again, for ever.
            self.paging_state.take_if(|_| is_narrowed);
            if is_narrowed || rows_before > 1 {
                continue;
            }
            // A replica that restarts fails reads for a moment.
            let waits = may_cut && !self.cursor.follows_dead_end();
            if waits && stuck_since.get_or_insert_with(now).elapsed() < self.source.cluster.read_failure_patience() {
                tokio::time::sleep(limits::RETRY_PAUSE_MAX / 2).await;
                continue;
            }
            let why = self.source.cluster.with_threshold(why).await;
            let is_missing = self.cursor.give_up(why);
            self.paging_state = None;
            unread_count.set(unread_count.get() + usize::from(is_missing));
        }
        Ok(None)
    }

    fn take_listing(&mut self, piece: &Piece, Answer { rows, .. }: Answer, page: &mut Page) {
        let paging_state = rows.as_ref().and_then(|rows| rows.metadata.paging_state.clone());
        let partitions = Vec::from_iter(rows.iter().flat_map(Rows::iter).map(|values| self.split(piece, &values).0));
        page.bytes += rows.map_or(0, |rows| rows.bytes());
        let goes_on = self.cursor.list(partitions, paging_state.is_some());
        self.paging_state = paging_state.filter(|_| goes_on);
    }

    fn take(&mut self, piece: &Piece, Answer { rows, asked }: Answer, page: &mut Page) {
        let layout = &self.source.layout;
        let paging_state = rows.as_ref().and_then(|rows| rows.metadata.paging_state.clone());
        let (mut last, mut partitions, mut repeated_bytes) = (None::<Position>, 0, 0);
        for values in rows.iter().flat_map(Rows::iter) {
            let (position, cells) = self.split(piece, &values);
            if piece.has_passed(layout, &position.key) {
                continue;
            }
            if last.as_ref().is_some_and(|last| last.token == position.token) {
                repeated_bytes += self.key_bytes;
            } else {
                partitions += 1;
                self.key_bytes = position.key.iter().take(layout.shape.partition_columns).map(Vec::len).sum();
                self.position = self.source.cluster.partitioner.share(&position.token).unwrap_or(0.0);
            }
            self.convert(position.key.clone(), cells, asked, page);
            last = Some(position);
        }
        let (count, bytes) = rows.map_or((0, 0), |rows| (rows.len(), rows.bytes()));
        // Each row in memory has its key, also where the answer leaves it out.
        let held = bytes + if piece.partition.is_some() { count * self.key_bytes } else { 0 };
        (page.received, page.bytes) = (page.received + count as u64, page.bytes + held);
        if count > 0 {
            let fitting = u32::try_from(limits::PAGE_BYTES * count / held.max(1)).unwrap_or(u32::MAX);
            self.page_rows.set(fitting.clamp(1, self.source.page_rows_max.min(4 * self.page_rows.get())));
        }
        let is_whole_partition = piece.partition.is_some() && !piece.is_slice() && !self.cursor.has_returned();
        let repeats_keys = repeated_bytes > partitions * limits::REPEATED_KEY_BYTES_MAX;
        if self.cursor.advance(last, paging_state.is_some()) {
            if piece.equal.is_empty() && repeats_keys && repeated_bytes > bytes / 2 {
                self.cursor.list_next_partitions();
            } else {
                self.paging_state = paging_state;
            }
            return;
        }
        if is_whole_partition && !repeats_keys {
            self.cursor.scan_next_partitions();
        }
        // A scan of tokens repeats the keys that the pieces of single partitions have left out.
        if self.cursor.current().is_some_and(|next| next.equal.is_empty() && next.kind == Kind::Data) {
            self.page_rows.set(self.page_rows.get().min(limits::PAGE_ROWS_FIRST));
        }
    }

    /// A row's position, with its key up to the first null, and the values of its cells.
    fn split<'v>(&self, piece: &Piece, values: &'v [Option<&'v [u8]>]) -> (Position, &'v [Option<&'v [u8]>]) {
        let layout = &self.source.layout;
        let (token, values) = match piece.partition {
            Some(_) => (piece.equal[0].clone(), values),
            None => {
                (values.first().copied().flatten().unwrap_or_default().to_vec(), values.get(1..).unwrap_or_default())
            }
        };
        let (key, cells) = values.split_at(self.source.key_columns(piece).len().min(values.len()));
        let key = piece.partition.iter().flatten().cloned().chain(key.iter().map_while(|it| it.map(<[u8]>::to_vec)));
        let is_of_partition = layout.is_static || piece.kind == Kind::Listing;
        let key = key.take(if is_of_partition { layout.shape.partition_columns } else { usize::MAX }).collect();
        (Position { token, key }, cells)
    }

    fn convert(&self, key: Key, cells: &[Option<&[u8]>], asked: i64, page: &mut Page) {
        let (shape, is_static) = (&self.source.layout.shape, self.source.layout.is_static);
        let is_empty = cells.iter().all(Option::is_none);
        if is_static && is_empty {
            return;
        }
        page.read += 1;
        match shape.key.get(key.len()).filter(|_| !is_static) {
            Some(_) if key.len() == shape.partition_columns && is_empty && shape.has_statics() => page.only_static += 1,
            Some(column) => {
                let why = format!("its key has no value for {}, which only COMPACT STORAGE allows", column.name);
                page.unfit.push((key, Cause::IncompleteKey, why));
            }
            None => match self.source.reader.row(key.clone(), cells, asked) {
                Ok(row) => page.rows.push((self.position, row)),
                Err(error) => page.unfit.push((key, Cause::Unreadable, error.to_string())),
            },
        }
    }
}
