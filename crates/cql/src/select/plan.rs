//! The plan of a `SELECT`, and the reads that fill one page of it.

use super::{
    collector::Collector,
    inputs::RowInputs,
    position::{NoPosition, Position},
    projection::Projection,
    reader::{Reader, RowScan},
    restrictions::Restrictions,
    rows::{Content, Piece, Rows, Scanned},
    selectors::Selection,
    sink::SortColumn,
};
use crate::{
    condition::check_count,
    definitions::Table,
    limits::READS_AT_ONCE,
    markers::{Datum, Markers},
    moment::Moment,
    protocol::{self, RowsMetadata, RowsWriter},
    refusal::Refusal,
    term::{Context, Term},
};
use futures::future::try_join_all;
use kula_coordinator::{RowSelection, ScanPosition};
use kula_lattice::Slice;
use kula_types::{PartitionKey, Token};
use std::{ops::RangeInclusive, sync::Arc};

/// A statement, ready to be carried out any number of times.
#[derive(Clone, Debug)]
pub struct Plan {
    pub markers: Markers,
    pub table: Arc<Table>,
    /// The columns of the result.
    pub columns: Arc<[protocol::Column]>,
    pub(super) selection: Selection,
    pub(super) inputs: RowInputs,
    pub(super) projection: Option<Projection>,
    pub(super) restrictions: Restrictions,
    /// Whether static cells are read: to be shown or tested, or because a partition that has nothing else is a row.
    pub(super) has_statics: bool,
    pub(super) is_distinct: bool,
    /// Whether the rows of a partition are read from last to first.
    pub(super) is_reverse: bool,
    /// The columns of `ORDER BY`, if `IN` may name several partitions.
    pub(super) sort_by: Vec<SortColumn>,
    pub(super) per_partition_limit: Option<Box<Term>>,
    pub(super) limit: Option<Box<Term>>,
}

pub struct PageRequest<'a> {
    /// The values of the markers (`Markers::bind`).
    pub bound: &'a [Datum],
    pub moment: &'a Moment,
    /// Most rows of the page. With None or 0 the page holds the whole result, up to `limits::RESULT_BYTES_MAX`.
    pub page_size: Option<u32>,
    /// `Page::next` of the page before. Any bytes are safe, but only the caller can tell that they are of this statement.
    pub position: Option<&'a [u8]>,
    /// For `Page::rows`.
    pub metadata: RowsMetadata,
}

pub struct Page {
    /// At most `page_size` rows. There may be fewer, or none, although another page follows.
    pub rows: RowsWriter,
    /// The encoded `Position` of the next page; None after the last one.
    pub next: Option<Vec<u8>>,
}

/// Errors of reading a page. The same page may be asked for again.
#[derive(Debug, thiserror::Error)]
pub enum SelectError<E> {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A read has failed.
    #[error("{0}")]
    Read(E),
}

/// The partitions that a request reads, by its values and the plan's conditions on the partition key.
enum Partitions {
    Named(Vec<PartitionKey>),
    /// A range of tokens; None if it is empty.
    Range(Option<RangeInclusive<Token>>),
}

impl Plan {
    /// Reads one page. An aggregate reads all its rows for it, in bounded memory.
    pub async fn page<R: Reader>(&self, reader: &R, request: PageRequest<'_>) -> Result<Page, SelectError<R::Error>> {
        let context = Context { bound: request.bound, inputs: &[], moment: request.moment };
        let before = request.position.map(Position::decode).transpose().map_err(Refusal::from)?;
        let slices = self.restrictions.slices(&self.table, context)?;
        let partitions = match self.restrictions.is_scan() {
            true => Partitions::Range(self.restrictions.tokens(context)?),
            false => Partitions::Named(self.restrictions.keys(&self.table, context)?),
        };
        let key_count = if let Partitions::Named(keys) = &partitions { keys.len() } else { 1 };
        if reader.is_serial()
            && (key_count > 1 || self.restrictions.is_scan())
            && !matches!(self.table.source, crate::definitions::Source::Virtual)
        {
            let rule = "read one partition at a time; name its key, or read at QUORUM";
            return Err(Refusal::from(crate::refusal::Reason::rule("SERIAL and LOCAL_SERIAL", rule)).into());
        }
        check_count(key_count.saturating_mul(slices.len()))?;
        let mut page = Collector::new(self, request, before.as_ref(), key_count > 1 && !self.sort_by.is_empty())?;
        let rows = Rows::open(self, reader, context).await?;
        let from = before.map(|before| before.next);
        let next = match partitions {
            _ if slices.is_empty() || page.is_full() => None,
            Partitions::Named(keys) => self.read_named(&rows, &keys, &slices, from, &mut page).await?,
            Partitions::Range(Some(tokens)) => {
                page.keep_to(&slices);
                // The box keeps the future of a read by key small, and in the processor's cache.
                Box::pin(self.scan(&rows, tokens, from, &mut page)).await?
            }
            Partitions::Range(None) => None,
        };
        Ok(page.finish(next)?)
    }

    /// Reads the partitions one after the other until the page is over. Returns where the next page begins.
    async fn read_named<R: Reader>(
        &self,
        rows: &Rows<'_, R>,
        keys: &[PartitionKey],
        slices: &[Slice],
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Result<Option<ScanPosition>, SelectError<R::Error>> {
        let index = |key: PartitionKey| keys.iter().position(|named| *named == key).ok_or(Refusal::from(NoPosition));
        let (mut at, mut within) = match from {
            None => (0, None),
            Some(ScanPosition::After(key)) => (index(key)? + 1, None),
            Some(ScanPosition::Within { key, from }) => (index(key)?, Some(from)),
            Some(ScanPosition::From(_)) => return Err(Refusal::from(NoPosition).into()),
        };
        let is_one_row = self.table.clustering.is_empty() || matches!(slices, [slice] if slice.is_row());
        let has_one_row_each = is_one_row || page.rows_of_partition_wanted() == 1;
        // Pieces of the keys from `at` on that were read ahead.
        let mut ahead = Vec::new().into_iter();
        while let Some(key) = keys.get(at) {
            rows.hold(page.memory_bytes())?;
            let selection = |from| RowSelection {
                slices: slices.to_vec(),
                is_reverse: self.is_reverse,
                from,
                rows_max: page.rows_wanted().min(page.rows_of_partition_wanted()),
                bytes_max: page.bytes_wanted(),
                has_statics: self.has_statics,
            };
            let at_once =
                if has_one_row_each { READS_AT_ONCE.min(keys.len() - at).min(page.rows_missing()) } else { 1 };
            if within.is_none() && ahead.len() == 0 && at_once > 1 {
                let reads = keys[at..][..at_once].iter().map(|key| rows.read(key, selection(None)));
                ahead = try_join_all(reads).await?.into_iter();
            }
            let piece = match if within.is_none() { ahead.next() } else { None } {
                Some(piece) => piece,
                None => rows.read(key, selection(within)).await?,
            };
            within = page.take(&piece)?;
            match &within {
                Some(_) => page.note_stopped_read(has_rows(&piece)),
                None => at += 1,
            }
            if page.is_over() && at < keys.len() {
                let key = piece.key;
                return Ok(Some(match within {
                    Some(from) => ScanPosition::Within { key, from },
                    None => ScanPosition::After(key),
                }));
            }
        }
        Ok(None)
    }

    /// Reads the partitions in the order of their tokens until the page is over. Returns where the next page begins.
    async fn scan<R: Reader>(
        &self,
        rows: &Rows<'_, R>,
        tokens: RangeInclusive<Token>,
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Result<Option<ScanPosition>, SelectError<R::Error>> {
        let mut from = from.unwrap_or(ScanPosition::From(*tokens.start()));
        loop {
            rows.hold(page.memory_bytes())?;
            let scan = RowScan {
                from,
                through: *tokens.end(),
                rows_max: page.rows_wanted(),
                rows_of_partition_max: page.rows_of_partition_wanted(),
                bytes_max: page.bytes_wanted(),
                has_statics: self.has_statics,
            };
            let scanned = rows.scan(scan).await?;
            page.note_stopped_read(!scanned.pieces.is_empty());
            match take_scanned(scanned, page)? {
                Some(next) if !page.is_over() => from = next,
                next => return Ok(next),
            }
        }
    }
}

/// Takes the pieces until the page is full. Returns where the scan goes on.
fn take_scanned(Scanned { pieces, next }: Scanned, page: &mut Collector) -> Result<Option<ScanPosition>, Refusal> {
    let mut pieces = pieces.into_iter();
    while let Some(piece) = pieces.next() {
        if let Some(from) = page.take(&piece)? {
            return Ok(Some(ScanPosition::Within { key: piece.key, from }));
        }
        // The rest of a partition that has no more to show is not read.
        if matches!(&next, Some(ScanPosition::Within { key, .. }) if *key == piece.key)
            || (page.is_full() && pieces.len() > 0)
        {
            return Ok(Some(ScanPosition::After(piece.key)));
        }
    }
    Ok(next)
}

fn has_rows(piece: &Piece) -> bool {
    !matches!(&piece.content, Content::Stored(partition) if partition.rows.is_empty())
}
