//! The five kinds of table behind one pair of reads: rows of a partition, and partitions of a range of tokens.

use super::{
    execute::SelectError,
    inputs::{Sibling, Times},
    isolation::Attempt,
    plan::{Grouping, Plan},
    reader::{Reader, RowScan, RowSearch},
    typed,
};
use crate::{
    condition::in_key,
    definitions::{Source, TableIndex, View},
    limits::READS_AT_ONCE,
    refusal::{Reason, Refusal},
    system::SystemRow,
    term::Context,
};
use bytes::Bytes;
use kula_coordinator::{
    Counted, Isolation, RowSelection, ScanPosition, ScanRowsAnswer, SearchAnswer, Snapshot, shown_siblings,
};
use kula_lattice::{Partition, Slice};
use kula_placement::Partitioner;
use kula_schema::Table;
use kula_types::{ClusteringKey, DecoratedKey, Mono, PartitionKey, Timestamp, Token};
use kula_values::key::{clustering_key, partition_key};
use std::{
    borrow::Cow,
    cell::Cell,
    collections::BTreeMap,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

/// The part of a partition that one read has found.
#[derive(Debug)]
pub(super) struct Piece {
    pub key: PartitionKey,
    pub content: Content,
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    /// Start of the rows that were not read yet; None if the piece reaches the end.
    pub rest: Option<Bound<ClusteringKey>>,
    /// As in `Counted`.
    pub snapshot: Option<Arc<Snapshot>>,
    pub last_write: Option<Mono>,
}

impl Piece {
    pub fn new(
        key: PartitionKey,
        content: Content,
        visible_at: Timestamp,
        rest: Option<Bound<ClusteringKey>>,
    ) -> Piece {
        Piece { key, content, visible_at, rest, snapshot: None, last_write: None }
    }
}

/// Rows that exist, in clustering order.
#[derive(Debug)]
pub(super) enum Content {
    Stored(Partition),
    Bucket(Option<Sibling>),
    Computed(Vec<(ClusteringKey, SystemRow)>),
}

/// The result of one scan. A piece with a rest is the last one, or has as many rows as one partition was allowed.
#[derive(Debug)]
pub(super) struct Scanned {
    pub pieces: Vec<Piece>,
    /// Start of the next scan; None at the end of the range.
    pub next: Option<ScanPosition>,
    /// The snapshot of the partition in which `next` lies.
    pub snapshot: Option<Arc<Snapshot>>,
}

/// The table of one request.
pub(super) struct Rows<'a, R> {
    pub reader: &'a R,
    origin: Origin<'a>,
    needed: Option<Cow<'a, kula_lattice::Columns>>,
    partitioner: Partitioner,
    /// Whether reads go one by one, because their rows did not fit the memory together.
    is_one_by_one: Cell<bool>,
    /// Whether all rows make one, so that no read can give too many.
    pub is_aggregated: bool,
    /// Whether `read_resorted` has given up on a partition.
    pub is_too_wide: Cell<bool>,
    pub attempt: Attempt,
}

enum Origin<'a> {
    Stored(&'a Arc<Table>),
    Bucket(&'a Arc<Table>),
    Typed(&'a Arc<Table>),
    View(&'a View),
    Computed(Computed),
}

/// The rows of a virtual table, in the order of a stored one.
struct Computed {
    partitions: BTreeMap<DecoratedKey, BTreeMap<ClusteringKey, SystemRow>>,
    at: Timestamp,
}

impl<'a, R: Reader> Rows<'a, R> {
    pub async fn open(plan: &'a Plan, reader: &'a R, context: Context<'_>) -> Result<Self, SelectError<R::Error>> {
        let origin = match &plan.table.source {
            Source::Rows(table) => Origin::Stored(table),
            Source::Bucket(table) => Origin::Bucket(table),
            Source::Typed(table) => Origin::Typed(table),
            Source::View(view) => Origin::View(view),
            Source::Virtual => {
                let named = plan.restrictions.named(context)?;
                let rows = Box::pin(reader.virtual_rows(&plan.table, &named)).await.map_err(SelectError::Read)?;
                Origin::Computed(Computed::new(plan, rows, context)?)
            }
        };
        Ok(Rows {
            reader,
            origin,
            needed: plan.needed.as_ref().map(|needed| needed.columns(context.bound)),
            partitioner: context.moment.partitioner,
            is_one_by_one: Cell::new(false),
            is_aggregated: matches!(plan.grouping, Grouping::All),
            is_too_wide: Cell::new(false),
            attempt: Attempt::default(),
        })
    }

    /// See `Reader::hold`.
    pub fn hold(&self, bytes: usize) -> Result<(), SelectError<R::Error>> {
        self.reader.hold(bytes).map_err(SelectError::Read)
    }

    /// The results of all these reads, or only that of the first if the nodes lack the memory for all at once.
    pub async fn read_some(
        &self,
        mut reads: impl Iterator<Item: Future<Output = Result<Piece, SelectError<R::Error>>>> + Clone,
    ) -> Result<Vec<Piece>, SelectError<R::Error>> {
        if !self.is_one_by_one.get() && reads.size_hint().0 > 1 {
            // All reads are awaited, because one that is still under way would keep out the first of the single ones.
            self.reader.set_together(true);
            let pieces = futures::future::join_all(reads.clone()).await;
            self.reader.set_together(false);
            match pieces.into_iter().collect() {
                Err(SelectError::Read(error)) if self.reader.has_crowded_itself(&error).await => {
                    self.is_one_by_one.set(true);
                }
                outcome => return outcome,
            }
        }
        futures::future::try_join_all(reads.next()).await
    }

    /// Rows of one partition. A virtual table gives all that follow `selection.from`, whatever their number.
    pub async fn read(
        &self,
        key: &PartitionKey,
        selection: RowSelection,
        isolation: Isolation,
    ) -> Result<Piece, SelectError<R::Error>> {
        let (key, is_of_snapshot) = (key.clone(), isolation.snapshot.is_some());
        match &self.origin {
            Origin::Stored(table) => {
                let answer =
                    self.reader.read_rows(table, key.clone(), selection, self.needed.as_deref(), isolation).await;
                let Counted { page, snapshot, last_write, .. } =
                    answer.map_err(|error| self.failed(error, is_of_snapshot))?;
                let content = Content::Stored(page.partition);
                Ok(Piece { key, content, visible_at: page.visible_at, rest: page.next, snapshot, last_write })
            }
            Origin::Bucket(table) => {
                let answer = Box::pin(self.reader.read_bucket(table, key.clone())).await.map_err(SelectError::Read)?;
                Ok(of_bucket(table, key, &answer.partition, answer.visible_at)?)
            }
            Origin::Typed(table) => Box::pin(self.read_typed(table, key)).await,
            Origin::View(view) => {
                Box::pin(self.read_view(view, self.decorated(key), selection, isolation.snapshot)).await
            }
            Origin::Computed(computed) => {
                let from = selection.from.unwrap_or(Bound::Unbounded);
                let rest = match selection.is_reverse {
                    true => Slice { from: Bound::Unbounded, to: from },
                    false => Slice { from, to: Bound::Unbounded },
                };
                let is_wanted = |row: &_| rest.contains(row) && super::restrictions::is_within(&selection.slices, row);
                Ok(computed.piece(&self.decorated(key), is_wanted))
            }
        }
    }

    pub async fn scan(&self, scan: RowScan, isolation: Isolation) -> Result<Scanned, SelectError<R::Error>> {
        match &self.origin {
            Origin::Stored(table) => {
                let rows_max = if table.clustering.is_empty() { usize::MAX } else { scan.rows_of_partition_max };
                let is_of_snapshot = isolation.snapshot.is_some();
                let answer = self.reader.scan_rows(table, scan, self.needed.as_deref(), isolation).await;
                let Counted { page: answer, snapshot, .. } =
                    answer.map_err(|error| self.failed(error, is_of_snapshot))?;
                let piece = |entry: kula_coordinator::ScanEntry| {
                    let rest = match &answer.next {
                        Some(ScanPosition::Within { key, from }) if *key == entry.key => Some(from.clone()),
                        _ if entry.partition.rows.len() < rows_max => None,
                        _ => entry.partition.rows.last_key().map(Bound::Excluded),
                    };
                    let content = Content::Stored(entry.partition);
                    Piece::new(entry.key, content, answer.visible_at, rest)
                };
                let pieces = answer.entries.into_iter().map(piece).collect();
                Ok(Scanned { pieces, next: answer.next, snapshot })
            }
            Origin::Bucket(table) => self.scan_bucket(table, scan).await,
            Origin::Typed(table) => self.scan_typed(table, scan).await,
            Origin::View(view) => Box::pin(self.scan_view(view, scan, isolation.snapshot)).await,
            Origin::Computed(computed) => {
                Ok(Scanned { pieces: self.scan_computed(computed, &scan), next: None, snapshot: None })
            }
        }
    }

    pub async fn search(&self, index: &TableIndex, search: RowSearch) -> Result<SearchAnswer, SelectError<R::Error>> {
        let Origin::Stored(table) = &self.origin else { unreachable!("only tables of rows have indexes") };
        let answer = self.reader.search_rows(table, search).await.map_err(SelectError::Read)?;
        Ok(answer
            .ok_or_else(|| Refusal::from(Reason::rule(format!("index {}", index.name), "was dropped meanwhile")))?)
    }

    async fn read_typed(&self, table: &Arc<Table>, key: PartitionKey) -> Result<Piece, SelectError<R::Error>> {
        let answer = self.read_whole_rows(table, &key, typed::selection(), Isolation::default()).await?.page;
        let content = Content::Bucket(typed::column(table, &answer)?);
        Ok(Piece::new(key, content, answer.visible_at, None))
    }

    /// Lists a few keys by their first rows, and reads each of them whole.
    async fn scan_typed(&self, table: &Arc<Table>, scan: RowScan) -> Result<Scanned, SelectError<R::Error>> {
        let answer = self.first_rows(table, scan).await?;
        let mut pieces = Vec::with_capacity(answer.entries.len());
        for entry in answer.entries {
            pieces.push(self.read_typed(table, entry.key).await?);
        }
        Ok(Scanned { pieces, next: answer.next, snapshot: None })
    }

    /// The first row of each of a few partitions.
    pub async fn first_rows(&self, table: &Arc<Table>, scan: RowScan) -> Result<ScanRowsAnswer, SelectError<R::Error>> {
        let scan = RowScan { rows_max: scan.rows_max.min(READS_AT_ONCE), rows_of_partition_max: 1, ..scan };
        Ok(self.reader.scan_rows(table, scan, None, Isolation::default()).await.map_err(SelectError::Read)?.page)
    }

    /// A bucket is listed from its beginning or after a key. So some keys before a first token are read and passed over.
    async fn scan_bucket(&self, table: &Arc<Table>, scan: RowScan) -> Result<Scanned, SelectError<R::Error>> {
        let (mut after, first) = match scan.from {
            ScanPosition::From(token) => (key_shortly_before(token, self.partitioner), Bound::Included(token)),
            ScanPosition::After(key) | ScanPosition::Within { key, .. } => (Some(key), Bound::Unbounded),
        };
        let mut limit = u32::try_from(scan.rows_max).unwrap_or(u32::MAX);
        let answer = loop {
            let answer = self.reader.scan_bucket(table, after, limit).await.map_err(SelectError::Read)?;
            match &answer.next {
                Some(next) if !(first, Bound::Unbounded).contains(&self.partitioner.token(next)) => {
                    (after, limit) = (answer.next, u32::MAX);
                }
                _ => break answer,
            }
        };
        let tokens = (first, Bound::Included(scan.through));
        let entries = answer.entries.into_iter().filter(|entry| tokens.contains(&entry.token));
        let pieces = entries.map(|entry| of_bucket(table, entry.key, &entry.partition, answer.visible_at));
        let next = answer.next.filter(|next| self.partitioner.token(next) <= scan.through);
        Ok(Scanned { pieces: pieces.collect::<Result<_, _>>()?, next: next.map(ScanPosition::After), snapshot: None })
    }

    fn scan_computed(&self, computed: &Computed, scan: &RowScan) -> Vec<Piece> {
        let (first, within) = match &scan.from {
            ScanPosition::From(token) => (Bound::Included(DecoratedKey::before(*token)), None),
            ScanPosition::After(key) => (Bound::Excluded(self.decorated(key.clone())), None),
            ScanPosition::Within { key, from } => (Bound::Included(self.decorated(key.clone())), Some((key, from))),
        };
        let ids = computed.partitions.range((first, Bound::Unbounded)).map(|(id, _)| id);
        let piece = |id: &DecoratedKey| {
            let from = within.filter(|(key, _)| **key == id.key).map_or(Bound::Unbounded, |(_, from)| from.as_ref());
            computed.piece(id, |row| (from, Bound::Unbounded).contains(row))
        };
        ids.take_while(|id| id.token <= scan.through).map(piece).collect()
    }

    pub fn decorated(&self, key: PartitionKey) -> DecoratedKey {
        DecoratedKey::new(self.token(&key), key)
    }

    /// Only a view has rows under the empty key, which come first.
    pub fn token(&self, key: &PartitionKey) -> Token {
        if key.as_bytes().is_empty() { Token::MIN } else { self.partitioner.token(key) }
    }
}

/// A key whose token lies shortly before this one, so that a range is not listed from the beginning of the ring. No key can
/// be computed from a token; the nearest of 4,096 keys is on average a 4,096th of the ring away.
fn key_shortly_before(token: Token, partitioner: Partitioner) -> Option<PartitionKey> {
    let count = if token == Token::MIN { 0 } else { 4_096_u16 };
    let keys = (0..count).map(|number| PartitionKey::copy_from(&number.to_be_bytes()));
    let keys = keys.map(|key| DecoratedKey::new(partitioner.token(&key), key));
    keys.filter(|id| id.token < token).max().map(|id| id.key)
}

/// The newest value of a key in a bucket.
fn of_bucket(table: &Table, key: PartitionKey, partition: &Partition, visible_at: Timestamp) -> Result<Piece, Refusal> {
    let damaged = || Reason::rule(format!("the stored value of {key:?}"), "is damaged; write it anew, or delete it");
    let mut shown = shown_siblings(partition, table, visible_at, true).map_err(|_| damaged())?;
    let sibling = match shown.siblings.pop() {
        Some(newest) => {
            let (content_type, value) = kula_kv::envelope::open(&newest.body).map_err(|_| damaged())?;
            let times = Times { written: newest.written, expires: newest.expires };
            Some(Sibling { value, content_type: content_type.map(Bytes::from), times })
        }
        None => None,
    };
    Ok(Piece::new(key, Content::Bucket(sibling), visible_at, None))
}

impl Computed {
    fn new(plan: &Plan, rows: Vec<SystemRow>, context: Context) -> Result<Computed, Refusal> {
        let (key_columns, clustering) = (plan.table.partition_key().len(), &plan.table.clustering);
        let mut partitions: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for row in rows {
            let values = || row.0.iter().map(|value| value.as_deref().unwrap_or_default());
            let key = partition_key(&values().take(key_columns).collect::<Vec<_>>()).map_err(in_key)?;
            let row_key: Vec<_> = values().skip(key_columns).take(clustering.len()).collect();
            let row_key = clustering_key(clustering, &row_key).map_err(in_key)?;
            let id = DecoratedKey::new(context.moment.partitioner.token(&key), key);
            partitions.entry(id).or_default().insert(row_key, row);
        }
        Ok(Computed { partitions, at: context.moment.now })
    }

    fn piece(&self, id: &DecoratedKey, is_wanted: impl Fn(&ClusteringKey) -> bool) -> Piece {
        let rows = self.partitions.get(id).into_iter().flatten().filter(|(key, _)| is_wanted(key));
        let content = Content::Computed(rows.map(|(key, row)| (key.clone(), row.clone())).collect());
        Piece::new(id.key.clone(), content, self.at, None)
    }
}
