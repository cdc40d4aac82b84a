//! The rows of a materialized view: candidates in the order of its key, each checked against its table's row
//! (`docs/mechanism/views.md`).

use super::{
    by_index::one_row,
    execute::SelectError,
    inputs::Cells,
    isolation::of_candidates,
    reader::{Reader, RowScan, RowSearch},
    resorted::{key_cell, pick},
    rows::{Content, Piece, Rows, Scanned},
    together::Together,
};
use crate::{
    definitions::View,
    limits::{READS_AT_ONCE, RESORTED_ROWS_MIN},
    refusal::{Reason, Refusal},
};
use kula_coordinator::{Isolation, RowSelection, RowsAnswer, ScanPosition, Snapshot};
use kula_index::{
    Leading, TermRange,
    limits::{CANDIDATES_MAX, RANGES_MAX},
    view::{Candidate, ViewPlace, terms_of_rows, terms_of_tokens, unordered_terms},
};
use kula_lattice::{Partition, Row, SliceLimit};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, Timestamp, Token};
use kula_values::Order;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
    sync::Arc,
};

/// The part of a view that one read asks for.
struct Wanted {
    /// In ascending order, and none is empty.
    ranges: Vec<TermRange>,
    is_reverse: bool,
    /// The tokens of the table's partitions that can have such rows.
    tokens: RangeInclusive<Token>,
    rows_max: usize,
    rows_of_partition_max: usize,
    bytes_max: usize,
}

/// One read of a view.
struct Gathering<'a, 'r, R> {
    rows: &'a Rows<'r, R>,
    view: &'a View,
    wanted: Wanted,
    /// The rows under their present keys. A row that has moved may lie beyond the last candidate.
    found: BTreeMap<ViewPlace, Row>,
    /// The table's rows that were read, so that none shows under two keys.
    read: BTreeSet<(PartitionKey, ClusteringKey)>,
    /// The number of rows that were found at their candidate's key, and of these in the last partition.
    confirmed: usize,
    of_partition: (Option<DecoratedKey>, usize),
    /// The memory of `found`, and of `read`.
    bytes: usize,
    key_bytes: usize,
    visible_at: Timestamp,
}

/// Rows in ascending order. If the read has ended early, they are all up to `reached`.
struct Gathered {
    rows: BTreeMap<ViewPlace, Row>,
    reached: Option<ViewPlace>,
    visible_at: Timestamp,
}

impl<R: Reader> Rows<'_, R> {
    pub(super) async fn read_view(
        &self,
        view: &View,
        key: DecoratedKey,
        selection: RowSelection,
        snapshot: Option<Arc<Snapshot>>,
    ) -> Result<Piece, SelectError<R::Error>> {
        if is_isolated(view) && self.attempt.avoids_candidates() {
            return self.read_resorted_in(view, &key.key, &selection, snapshot).await;
        }
        let RowSelection { ref slices, is_reverse, ref from, rows_max, bytes_max, .. } = selection;
        let from = from.as_ref().map_or(Bound::Unbounded, Bound::as_ref);
        let rest = if is_reverse {
            terms_of_rows(&key, Bound::Unbounded, from)
        } else {
            terms_of_rows(&key, from, Bound::Unbounded)
        };
        let mut ranges =
            Vec::from_iter(slices.iter().map(|slice| terms_of_rows(&key, slice.from.as_ref(), slice.to.as_ref())));
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        narrow(&mut ranges, &rest);
        let tokens = if view.key.keeps_partitions() { key.token..=key.token } else { Token::MIN..=Token::MAX };
        let wanted = Wanted { ranges, is_reverse, tokens, rows_max, rows_of_partition_max: usize::MAX, bytes_max };
        let (gathering, mut first) = (Gathering::new(self, view, wanted), None);
        let (ranges, may_resort) = (&gathering.wanted.ranges, view.key.keeps_partitions() && !self.is_too_wide.get());
        if may_resort && rows_max >= RESORTED_ROWS_MIN && (1..=RANGES_MAX).contains(&ranges.len()) {
            let (_, has_many) = *first.insert(gathering.search(ranges, is_reverse, RESORTED_ROWS_MIN).await?);
            if has_many && let Some(piece) = self.read_resorted(view, &key.key, &selection).await? {
                return Ok(piece);
            }
            self.is_too_wide.set(has_many);
        }
        let Gathered { rows, reached, visible_at } = gathering.run(first).await?;
        let rows = rows.into_iter().map(|((_, row), cells)| (row, cells)).collect();
        let rest = reached.filter(|_| !view.key.clustering.is_empty()).map(|(_, row)| Bound::Excluded(row));
        Ok(Piece::new(key.key, Content::Stored(Partition { rows, ..Partition::default() }), visible_at, rest))
    }

    /// Rows of a view's table. The page begins again if they may not fit the view's candidates any more.
    pub(super) async fn read_for_view(
        &self,
        view: &View,
        key: &PartitionKey,
        selection: RowSelection,
    ) -> Result<RowsAnswer, SelectError<R::Error>> {
        let isolation = if is_isolated(view) { of_candidates(&view.stored) } else { Isolation::default() };
        let answer = self.read_whole_rows(&view.stored, key, selection, isolation).await?;
        if self.attempt.is_changed(key, answer.last_write) {
            return Err(SelectError::Changed);
        }
        Ok(answer.page)
    }

    pub(super) async fn scan_view(
        &self,
        view: &View,
        scan: RowScan,
        snapshot: Option<Arc<Snapshot>>,
    ) -> Result<Scanned, SelectError<R::Error>> {
        if is_isolated(view) && self.attempt.avoids_candidates() {
            return self.scan_resorted(view, scan, snapshot).await;
        }
        let RowScan { from, through, rows_max, rows_of_partition_max, bytes_max, .. } = scan;
        let (first, start) = match from {
            ScanPosition::From(token) => (token, Vec::new()),
            ScanPosition::After(key) => {
                let key = self.decorated(key);
                (key.token, terms_of_rows(&key, Bound::Unbounded, Bound::Unbounded).end)
            }
            ScanPosition::Within { key, from } => {
                let key = self.decorated(key);
                (key.token, terms_of_rows(&key, from.as_ref(), Bound::Unbounded).start)
            }
        };
        let mut ranges = vec![terms_of_tokens(first, through)];
        narrow(&mut ranges, &(start..vec![0xff]));
        let tokens = if view.key.keeps_partitions() { first..=through } else { Token::MIN..=Token::MAX };
        let wanted = Wanted { ranges, is_reverse: false, tokens, rows_max, rows_of_partition_max, bytes_max };
        let Gathered { rows, reached, visible_at } = Gathering::new(self, view, wanted).run(None).await?;
        let has_rows = !view.key.clustering.is_empty();
        let mut partitions = BTreeMap::<DecoratedKey, Vec<_>>::new();
        rows.into_iter().for_each(|((key, row), cells)| partitions.entry(key).or_default().push((row, cells)));
        let piece = |(key, mut rows): (DecoratedKey, Vec<(ClusteringKey, Row)>)| {
            rows.truncate(rows_of_partition_max);
            let last = rows.last().filter(|_| rows.len() == rows_of_partition_max).map(|(row, _)| row);
            let last = last.or(reached.as_ref().filter(|(own, _)| *own == key).map(|(_, row)| row));
            let rest = last.filter(|_| has_rows).cloned().map(Bound::Excluded);
            let content = Content::Stored(Partition { rows: rows.into_iter().collect(), ..Partition::default() });
            Piece::new(key.key, content, visible_at, rest)
        };
        let pieces = partitions.into_iter().map(piece).collect();
        let next = reached.map(|(DecoratedKey { key, .. }, row)| match has_rows {
            true => ScanPosition::Within { key, from: Bound::Excluded(row) },
            false => ScanPosition::After(key),
        });
        Ok(Scanned { pieces, next, snapshot: None })
    }
}

/// Whether one write to the table can change several rows of one partition of the view.
fn is_isolated(view: &View) -> bool {
    view.key.keeps_partitions() && !view.stored.clustering.is_empty()
}

/// Keeps the parts of the ranges that lie within another.
pub(super) fn narrow(ranges: &mut Vec<TermRange>, within: &TermRange) {
    ranges.retain_mut(|range| {
        *range = (&range.start).max(&within.start).clone()..(&range.end).min(&within.end).clone();
        range.start < range.end
    });
}

impl<'a, 'r, R: Reader> Gathering<'a, 'r, R> {
    fn new(rows: &'a Rows<'r, R>, view: &'a View, wanted: Wanted) -> Self {
        let (found, read) = (BTreeMap::new(), BTreeSet::new());
        Gathering {
            rows,
            view,
            wanted,
            found,
            read,
            confirmed: 0,
            of_partition: (None, 0),
            bytes: 0,
            key_bytes: 0,
            visible_at: Timestamp::MAX,
        }
    }

    /// `first` is the result of a `search` of all ranges, if one was made.
    async fn run(mut self, mut first: Option<(Vec<Vec<u8>>, bool)>) -> Result<Gathered, SelectError<R::Error>> {
        if self.view.key.may_lack_order() {
            self.place_unordered().await?;
        }
        let (mut left, is_reverse) = (self.wanted.ranges.clone(), self.wanted.is_reverse);
        // One more than the rows shows whether the view ends with them.
        let (mut count, mut passed) = (self.wanted.rows_max.saturating_add(1).min(CANDIDATES_MAX), 0);
        while !left.is_empty() {
            let asked = if is_reverse {
                left.len().saturating_sub(RANGES_MAX)..left.len()
            } else {
                0..left.len().min(RANGES_MAX)
            };
            let (terms, is_cut) = match first.take() {
                Some(first) => first,
                None => self.search(&left[asked.clone()], is_reverse, count).await?,
            };
            let candidates = parsed(&terms)?;
            self.read_together(&candidates).await?;
            let mut rest = &candidates[..];
            while !rest.is_empty() {
                let done = self.check(rest).await?;
                self.rows.attempt.set_open(Some(&rest[done - 1].row.0));
                let reached = rest.split_off(..done).and_then(<[_]>::last).and_then(|it| it.place.clone());
                passed += done;
                let is_enough = self.confirmed >= self.wanted.rows_max || self.bytes >= self.wanted.bytes_max;
                // Stale terms must not keep a read from its end, at which the page's budget is checked.
                if (is_enough || passed >= CANDIDATES_MAX) && (is_cut || !rest.is_empty() || left.len() > asked.len()) {
                    return Ok(self.end(reached));
                }
            }
            match terms.last().filter(|_| is_cut) {
                Some(last) if is_reverse => narrow(&mut left, &(Vec::new()..last.clone())),
                Some(last) => narrow(&mut left, &([&last[..], &[0]].concat()..vec![0xff])),
                None => drop(left.drain(asked)),
            }
            count = count.saturating_mul(4).min(CANDIDATES_MAX);
        }
        Ok(self.end(None))
    }

    fn end(mut self, reached: Option<ViewPlace>) -> Gathered {
        // Read repair has put the new term of a row that has moved further on a quorum, where the next search finds it.
        if let Some(reached) = &reached {
            self.found.retain(|place, _| if self.wanted.is_reverse { place >= reached } else { place <= reached });
        }
        Gathered { rows: self.found, reached, visible_at: self.visible_at }
    }

    /// Reads all rows whose keys some replica could not form, since any of them may belong to the ranges.
    async fn place_unordered(&mut self) -> Result<(), SelectError<R::Error>> {
        let mut left = unordered_terms();
        loop {
            let (terms, is_cut) = self.search(std::slice::from_ref(&left), false, CANDIDATES_MAX).await?;
            let (candidates, mut done) = (parsed(&terms)?, 0);
            while done < candidates.len() {
                done += self.check(&candidates[done..]).await?;
            }
            let Some(last) = terms.last().filter(|_| is_cut) else { return Ok(()) };
            left.start = [&last[..], &[0]].concat();
        }
    }

    /// The first terms in the direction of the read, and whether more may follow.
    async fn search(
        &self,
        ranges: &[TermRange],
        is_reverse: bool,
        count_max: usize,
    ) -> Result<(Vec<Vec<u8>>, bool), SelectError<R::Error>> {
        let (after, through) = (DecoratedKey::before(*self.wanted.tokens.start()), *self.wanted.tokens.end());
        let order = if is_reverse { Order::Descending } else { Order::Ascending };
        let search = RowSearch { search: self.view.key.query(ranges, order), after, through, count_max };
        self.rows.begin_search();
        let answer = self.rows.reader.search_rows(&self.view.stored, search).await.map_err(SelectError::Read)?;
        let answer =
            answer.ok_or_else(|| Refusal::from(Reason::rule("the materialized view", "was dropped meanwhile")))?;
        // A row may have moved to a place that an earlier search has passed.
        let open = self.rows.attempt.open().filter(|_| is_isolated(self.view));
        if let Some(key) = open.filter(|key| self.wanted.tokens.contains(&self.rows.token(key)))
            && self.rows.has_changed(&self.view.stored, &key).await?
        {
            return Err(SelectError::Changed);
        }
        let mut leading = Leading::new(count_max, order);
        answer.candidates.iter().for_each(|candidate| leading.add(candidate.key.as_bytes()));
        let is_cut = leading.is_full();
        Ok((leading.into_terms(), is_cut))
    }

    /// Reads ahead the rows of candidates that lie close together in a partition of the table.
    async fn read_together(&mut self, candidates: &[Candidate]) -> Result<(), SelectError<R::Error>> {
        let (table, missing) = (&self.view.stored, self.wanted.rows_max.saturating_sub(self.confirmed));
        let stale = self.read.len().saturating_sub(self.confirmed);
        let count = missing.min(self.wanted.rows_of_partition_max).max(stale).min(candidates.len());
        if table.clustering.is_empty() || count < READS_AT_ONCE {
            return Ok(());
        }
        let unread = candidates[..count].iter().map(|it| &it.row).filter(|row| !self.read.contains(row));
        for partition in Vec::from_iter(BTreeSet::from_iter(unread)).chunk_by(|one, other| one.0 == other.0) {
            let (key, mut together) = (&partition[0].0, Together::new());
            let mut rows = Vec::from_iter(partition.iter().map(|(_, row)| row));
            // These rows come in the table's order, so half of the bytes are left for the first ones in that of the view.
            while let Some(mut selection) = together.selection(&rows).filter(|_| self.bytes < self.wanted.bytes_max / 2)
            {
                self.rows.hold(self.bytes + self.key_bytes)?;
                selection.bytes_max = selection.bytes_max.min(self.wanted.bytes_max / 4);
                let answer = self.rows.read_for_view(self.view, key, selection).await?;
                let covered = together.covered(&rows, answer.next.as_ref());
                for (cells, row) in
                    pick(&answer.partition.rows, &rows[..covered]).into_iter().zip(rows.drain(..covered))
                {
                    self.take((key, row), cells, answer.visible_at)?;
                }
            }
        }
        Ok(())
    }

    /// Reads the rows of the first candidates, and returns the number of those that are done with. It is at least 1.
    async fn check(&mut self, candidates: &[Candidate]) -> Result<usize, SelectError<R::Error>> {
        let first = &candidates[0];
        let (partition, count) = &self.of_partition;
        let is_in_last = |it: &Candidate| it.place.as_ref().is_some_and(|(key, _)| Some(key) == partition.as_ref());
        if *count >= self.wanted.rows_of_partition_max && is_in_last(first) {
            return Ok(candidates.iter().take_while(|it| is_in_last(it)).count());
        }
        let stale = self.read.len().saturating_sub(self.confirmed);
        let at_once = self.wanted.rows_max.saturating_sub(self.confirmed).max(stale).clamp(1, READS_AT_ONCE);
        let mut named = BTreeSet::new();
        let is_new = |it: &&'_ Candidate| !self.read.contains(&it.row) && named.insert(it.row.clone());
        let batch = Vec::from_iter(candidates.iter().take(at_once).take_while(is_new));
        if batch.is_empty() {
            self.confirm(first);
            return Ok(1);
        }
        self.rows.hold(self.bytes + self.key_bytes)?;
        let pieces = self.rows.read_some(batch.iter().map(|it| self.read_row(&it.row))).await?;
        for (candidate, piece) in batch.iter().zip(&pieces) {
            let Content::Stored(partition) = &piece.content else { unreachable!("a view's table has rows") };
            self.take((&candidate.row.0, &candidate.row.1), partition.rows.values().next().cloned(), piece.visible_at)?;
            self.confirm(candidate);
        }
        Ok(pieces.len())
    }

    fn confirm(&mut self, Candidate { place, .. }: &Candidate) {
        let Some((key, _)) = place.as_ref().filter(|place| self.found.contains_key(place)) else { return };
        if self.of_partition.0.as_ref() != Some(key) {
            self.of_partition = (Some(key.clone()), 0);
        }
        self.of_partition.1 += 1;
        self.confirmed += 1;
    }

    async fn read_row(&self, (key, row): &(PartitionKey, ClusteringKey)) -> Result<Piece, SelectError<R::Error>> {
        let table = &self.view.stored;
        let selection = one_row((!table.clustering.is_empty()).then_some(row), false);
        let answer = self.rows.read_for_view(self.view, key, selection).await?;
        Ok(Piece::new(key.clone(), Content::Stored(answer.partition), answer.visible_at, None))
    }

    /// Puts a row of the table under the key that it has now, if that lies in the ranges.
    fn take(
        &mut self,
        (key, clustering): (&PartitionKey, &ClusteringKey),
        row: Option<Row>,
        visible_at: Timestamp,
    ) -> Result<(), Refusal> {
        self.read.insert((key.clone(), clustering.clone()));
        self.key_bytes +=
            size_of_val(key) + size_of_val(clustering) + key.as_bytes().len() + clustering.as_bytes().len();
        let Some(mut row) = row else { return Ok(()) };
        let Some(cell) = key_cell(self.view, Cells::Stored { row: &row, visible_at }) else { return Ok(()) };
        let Ok(Some(place)) = self.view.key.place(key, clustering.as_bytes(), cell) else {
            return check_length(self.view, key, clustering.as_bytes(), cell);
        };
        let own = terms_of_rows(&place.0, Bound::Included(&place.1), Bound::Included(&place.1));
        let ranges = &self.wanted.ranges;
        if ranges[ranges.partition_point(|range| range.end <= own.start)..]
            .first()
            .is_some_and(|range| range.start < own.end)
        {
            self.bytes += SliceLimit::bytes_of(clustering, &row) + own.start.len();
            self.visible_at = self.visible_at.min(visible_at);
            super::scales::add_table_key(self.view, key, &mut row);
            self.found.insert(place, row);
        }
        Ok(())
    }
}

/// Refuses a read that should show a row whose key in the view is too long. Such a row is older than the view, or was restored.
pub(super) fn check_length(view: &View, key: &PartitionKey, row: &[u8], cell: &[u8]) -> Result<(), Refusal> {
    if !view.key.is_too_long(key, row, cell) {
        return Ok(());
    }
    let (table, token) = (&view.stored, view.key.base_token(key).0);
    let problem = format!(
        "the view cannot show a row of {}.{} with the token {token}, because its key in the view would pass 64 KiB; find that row in its partition, and shorten or delete it",
        table.keyspace, table.name
    );
    Err(Reason::Typed { problem, code: &kula_operator::codes::STATEMENT_TOO_LARGE }.into())
}

fn parsed(terms: &[Vec<u8>]) -> Result<Vec<Candidate>, Refusal> {
    let damaged = || Reason::rule("the materialized view", "has a damaged entry; drop it, and create it again").into();
    terms.iter().map(|term| Candidate::of(term).ok_or_else(damaged)).collect()
}
