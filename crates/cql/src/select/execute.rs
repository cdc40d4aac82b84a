//! Carries a plan out: the reads that fill one page.

use super::{
    collector::Collector,
    plan::{Access, Grouping, Order, Plan},
    position::{NoPosition, Position},
    reader::{Reader, RowScan},
    rows::{Content, Piece, Rows, Scanned},
};
use crate::{
    condition::check_count,
    definitions::Source,
    guardrails::PageExtent,
    limits::{READ_ROWS_MAX, READS_AT_ONCE},
    markers::Datum,
    moment::Moment,
    protocol::{RowsMetadata, RowsWriter},
    refusal::Refusal,
    term::Context,
};
use kula_coordinator::{RowSelection, ScanPosition};
use kula_lattice::Slice;
use kula_types::{PartitionKey, Token};
use std::ops::RangeInclusive;

#[derive(Clone)]
pub struct PageRequest<'a> {
    /// The values of the markers (`Markers::bind`).
    pub bound: &'a [Datum],
    pub moment: &'a Moment,
    /// Most rows of the page. With None or 0 the page holds the whole result, up to `Reader::page_bytes_max`.
    pub page_size: Option<u32>,
    /// `Page::next` of the page before. Any bytes are safe, but only the caller can tell that they are of this statement.
    pub position: Option<&'a [u8]>,
    /// For `Page::rows`.
    pub metadata: RowsMetadata,
}

pub struct Page {
    /// At most `page_size` rows. Before another page there are fewer only if the reader takes short pages.
    pub rows: RowsWriter,
    /// The encoded `Position` of the next page; None after the last one.
    pub next: Option<Vec<u8>>,
    /// Rows that were read for this page, and those of them that met the conditions.
    pub(super) read_rows: usize,
    pub(super) passed_rows: usize,
}

/// Errors of reading a page. The same page may be asked for again.
#[derive(Debug, thiserror::Error)]
pub enum SelectError<E> {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A read has failed.
    #[error("{0}")]
    Read(E),
    /// The reads so far cannot be continued. `Plan::page` then begins again, and never returns this.
    #[error("the partition has changed")]
    Changed,
}

/// The partitions that a request reads, by its values and the plan's conditions on the partition key.
enum Partitions {
    Named(Vec<PartitionKey>),
    /// A range of tokens; None if it is empty.
    Range(Option<RangeInclusive<Token>>),
}

/// The start of the next page; None after the last one.
pub(super) type Next<R> = Result<Option<ScanPosition>, SelectError<<R as Reader>::Error>>;

/// One request for a page of a plan.
pub(super) struct Execution<'a, R> {
    pub plan: &'a Plan,
    pub rows: Rows<'a, R>,
    pub slices: &'a [Slice],
    pub context: Context<'a>,
}

impl Plan {
    /// Reads one page. An aggregate reads all its rows for it, in bounded memory.
    pub async fn page<R: Reader>(&self, reader: &R, request: PageRequest<'_>) -> Result<Page, SelectError<R::Error>> {
        let context = Context { bound: request.bound, inputs: &[], moment: request.moment };
        let before = request.position.map(Position::decode).transpose().map_err(Refusal::from)?;
        if let Some(Position { next: ScanPosition::After(key) | ScanPosition::Within { key, .. }, .. }) = &before
            && key.as_bytes().is_empty()
            && !matches!(self.table.source, Source::View(_))
        {
            return Err(Refusal::from(NoPosition).into());
        }
        let slices = self.restrictions.slices(&self.table, context)?;
        let partitions = match self.restrictions.is_scan() {
            true => Partitions::Range(self.restrictions.tokens(context)?),
            false => Partitions::Named(self.restrictions.keys(&self.table, context)?),
        };
        let key_count = if let Partitions::Named(keys) = &partitions { keys.len() } else { 1 };
        check_count(key_count.saturating_mul(slices.len()))?;
        let new_page = || Collector::new(self, request.clone(), before.as_ref(), key_count > 1);
        let mut page = new_page()?;
        if !matches!(self.table.source, Source::Virtual) {
            let extent =
                PageExtent { partitions: key_count, slices: slices.len(), page_size: page.budget.guarded_page_size };
            reader.check_extent(extent).map_err(SelectError::Read)?;
        }
        let mut execution =
            Execution { plan: self, rows: Rows::open(self, reader, context).await?, slices: &slices, context };
        execution.rows.is_too_wide.set(before.as_ref().is_some_and(|before| before.is_too_wide));
        let next = loop {
            (page.budget.may_end_early, page.budget.bytes_max) = (reader.takes_short_pages(), reader.page_bytes_max());
            if !matches!(self.grouping, Grouping::None) && reader.limits_tombstones() {
                page.budget.counted_rows =
                    Some(request.page_size.filter(|size| *size > 0).map_or(READ_ROWS_MAX, |size| size as usize));
            }
            match execution.fill(&partitions, before.as_ref().map(|before| before.next.clone()), &mut page).await {
                Err(SelectError::Changed) => {
                    (page, execution.rows.attempt) = (new_page()?, execution.rows.attempt.next())
                }
                next => break next?,
            }
            reader.forget_tombstones();
        };
        Ok(page.finish(next, execution.rows.is_too_wide.get())?)
    }
}

impl<'a, R: Reader> Execution<'a, R> {
    async fn fill(&self, partitions: &Partitions, from: Option<ScanPosition>, page: &mut Collector<'a>) -> Next<R> {
        let (Execution { plan, slices, .. }, reader) = (self, self.rows.reader);
        // A serial read settles the partition's open rounds, which a search does not.
        let may_search =
            |keys: &[PartitionKey]| keys.len() == 1 && !reader.is_serial() && !reader.has_fallbacks(&plan.table);
        // The boxes keep the future of a read by key small, and in the processor's cache.
        if let (Order::Nearest(ranking), Partitions::Named(keys)) = (&plan.order, partitions)
            && !slices.is_empty()
            && may_search(keys)
            && Box::pin(self.read_nearest_in(ranking, &keys[0], page)).await?
        {
            return Ok(None);
        }
        match (partitions, &plan.access) {
            _ if slices.is_empty() || page.is_full() => Ok(None),
            (Partitions::Named(keys), Access::Index(lookups)) if may_search(keys) => {
                Box::pin(self.search_partition(lookups, &keys[0], from, page)).await
            }
            (Partitions::Named(keys), _) => self.read_named(keys, from, page).await,
            (Partitions::Range(Some(tokens)), _) => Box::pin(self.read_range(tokens.clone(), from, page)).await,
            (Partitions::Range(None), _) => Ok(None),
        }
    }

    async fn read_range(
        &self,
        tokens: RangeInclusive<Token>,
        from: Option<ScanPosition>,
        page: &mut Collector<'a>,
    ) -> Next<R> {
        page.keep_to(self.slices);
        // A position may come from another statement, with other tokens.
        let token = |position: &ScanPosition| match position {
            ScanPosition::From(token) => *token,
            ScanPosition::After(key) | ScanPosition::Within { key, .. } => self.token(key),
        };
        if from.as_ref().is_some_and(|from| token(from) > *tokens.end()) {
            return Ok(None);
        }
        let from = from.filter(|from| token(from) >= *tokens.start());
        if let Order::Nearest(ranking) = &self.plan.order
            && self.read_nearest(ranking, &tokens, None, page).await?
        {
            return Ok(None);
        }
        match &self.plan.access {
            Access::Index(lookups) => self.search_range(lookups, tokens, from, page).await,
            Access::Keys | Access::Scan => self.scan(tokens, from, page).await,
        }
    }

    pub fn before_read(&self, page: &mut Collector<'_>) -> Result<(), SelectError<R::Error>> {
        if page.budget.ends_count() {
            self.rows.reader.forget_tombstones();
        }
        self.rows.hold(page.memory_bytes())
    }

    /// Reads the partitions one after the other until the page is over. Returns where the next page begins.
    pub async fn read_named(
        &self,
        keys: &[PartitionKey],
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        let Execution { plan, rows, slices, .. } = self;
        let index = |key: PartitionKey| keys.iter().position(|named| *named == key).ok_or(Refusal::from(NoPosition));
        let (mut at, mut within) = match from {
            None => (0, None),
            Some(ScanPosition::After(key)) => (index(key)? + 1, None),
            Some(ScanPosition::Within { key, from }) => (index(key)?, Some(from)),
            Some(ScanPosition::From(_)) => return Err(Refusal::from(NoPosition).into()),
        };
        let is_one_row = plan.table.clustering.is_empty() || matches!(slices, [slice] if slice.is_row());
        // An `Attempt` follows the searches of one partition of a view at a time.
        let is_view = matches!(plan.table.source, Source::View(_));
        let has_one_row_each = is_one_row || (page.rows_of_partition_wanted() == 1 && !is_view);
        // Pieces of the keys from `at` on that were read ahead.
        let (mut ahead, mut snapshot) = (Vec::new().into_iter(), None);
        while let Some(key) = keys.get(at) {
            self.before_read(page)?;
            let rows_wanted = page.rows_of_page().min(page.rows_of_partition_wanted());
            // A serial read keeps no snapshot, so it takes as much as possible at once.
            let rows_max = if rows.reader.is_serial() { READ_ROWS_MAX } else { page.rows_wanted() }.min(rows_wanted);
            let isolation = |snapshot| rows.isolation(rows_wanted, snapshot);
            let selection = |from| RowSelection {
                slices: slices.to_vec(),
                is_reverse: plan.order.is_reverse(),
                from,
                rows_max,
                bytes_max: page.bytes_wanted(),
                has_statics: plan.has_statics,
            };
            let at_once =
                if has_one_row_each { READS_AT_ONCE.min(keys.len() - at).min(page.budget.rows_missing()) } else { 1 };
            if within.is_none() && ahead.len() == 0 && at_once > 1 {
                let reads = keys[at..][..at_once].iter().map(|key| rows.read(key, selection(None), isolation(None)));
                ahead = Box::pin(rows.read_some(reads)).await?.into_iter();
            }
            let piece = match if within.is_none() { ahead.next() } else { None } {
                Some(piece) => piece,
                None => rows.read(key, selection(within), isolation(snapshot)).await?,
            };
            within = page.take(&piece)?;
            snapshot = piece.snapshot.clone().filter(|_| within.is_some());
            match &within {
                Some(_) => page.budget.note_stopped_read(has_rows(&piece)),
                None => at += 1,
            }
            if page.is_full() || (page.is_over() && at < keys.len()) {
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
    async fn scan(
        &self,
        tokens: RangeInclusive<Token>,
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        let Execution { plan, rows, .. } = self;
        let (mut from, mut snapshot) = (from.unwrap_or(ScanPosition::From(*tokens.start())), None);
        loop {
            self.before_read(page)?;
            let scan = RowScan {
                from,
                through: *tokens.end(),
                rows_max: page.rows_wanted(),
                rows_of_partition_max: page.rows_of_partition_wanted(),
                bytes_max: page.bytes_wanted(),
                has_statics: plan.has_statics,
            };
            let mut scanned = rows.scan(scan, rows.isolation(page.rows_of_page(), snapshot)).await?;
            let (kept, end) = (scanned.snapshot.take(), scanned.next.clone());
            page.budget.note_stopped_read(!scanned.pieces.is_empty());
            match take_scanned(scanned, page)? {
                Some(next) if !page.is_over() => {
                    (snapshot, from) = (kept.filter(|_| end.as_ref() == Some(&next)), next)
                }
                next => return Ok(next),
            }
        }
    }
}

/// Takes the pieces until the page is full. Returns where the scan goes on.
fn take_scanned(Scanned { pieces, next, .. }: Scanned, page: &mut Collector) -> Result<Option<ScanPosition>, Refusal> {
    for piece in pieces {
        if let Some(from) = page.take(&piece)? {
            return Ok(Some(ScanPosition::Within { key: piece.key, from }));
        }
        // The rest of a partition that has no more to show is not read.
        if matches!(&next, Some(ScanPosition::Within { key, .. }) if *key == piece.key) || page.is_full() {
            return Ok(Some(ScanPosition::After(piece.key)));
        }
    }
    Ok(next)
}

fn has_rows(piece: &Piece) -> bool {
    !matches!(&piece.content, Content::Stored(partition) if partition.rows.is_empty())
}
