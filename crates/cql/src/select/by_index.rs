//! Reads the rows that indexes name (`docs/mechanism/indexes.md`).
//!
//! Each condition is searched by itself, and its candidates are the union over the replicas. Only these unions are
//! intersected, because one replica may have one column of a row and another replica the next (CASSANDRA-19018).

use super::{
    collector::Collector,
    execute::{Execution, Next, SelectError},
    filter::search_for,
    isolation::of_candidates,
    plan::{Lookup, Order},
    position::NoPosition,
    reader::{Reader, RowSearch},
    restrictions::is_within,
    rows::Piece,
    together::Together,
};
use crate::{
    definitions::Source,
    limits::CANDIDATES_AT_ONCE,
    refusal::{Reason, Refusal},
};
use futures::future::try_join_all;
use kula_coordinator::{Isolation, RowSelection, ScanPosition, SearchAnswer};
use kula_index::{Place, Score, fingerprint, limits::CANDIDATES_MAX};
use kula_lattice::Slice;
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, Token};
use std::{
    cmp::Reverse,
    ops::{Bound, RangeBounds, RangeInclusive},
};

/// The rows or partitions that no index rules out, up to the position `next`.
pub(super) struct Candidates {
    places: Vec<Place>,
    /// Start of the next search; None at the end of the range.
    pub next: Option<ScanPosition>,
}

/// The end of the reads for one search.
enum Stop {
    /// The position at which the page goes on, if that is not where the search has ended.
    At(Option<ScanPosition>),
    /// A partition that was written since its search. The page has all rows before it.
    Changed(PartitionKey),
}

/// One page of one index.
struct Listed {
    is_of_partitions: bool,
    keys: Vec<DecoratedKey>,
    /// The page is complete through this key. None if it is so to the end of the range.
    end: Option<DecoratedKey>,
}

pub(super) fn place_of(key: &DecoratedKey) -> Result<Place, Refusal> {
    Place::of(key).ok_or_else(|| Reason::rule("a replica", "has sent a candidate that is no row").into())
}

impl Listed {
    fn new(lookup: &Lookup, SearchAnswer { candidates, next, .. }: SearchAnswer) -> Listed {
        let end = next.map(|next| match Place::of(&next) {
            Some(Place::Partition(key)) => Place::After(key).at(next.token),
            _ => next,
        });
        Listed { is_of_partitions: lookup.of.index.is_of_partitions(), keys: candidates, end }
    }

    /// Whether a candidate of another index is one of this index too, or lies beyond this page.
    fn admits(&self, key: &DecoratedKey, place: &Place) -> bool {
        match place {
            Place::Row(..) if !self.is_of_partitions => self.may_have(key, key),
            _ => self.admits_partition(key.token, place),
        }
    }

    /// As `admits`, for any row of the candidate's partition.
    fn admits_partition(&self, token: Token, place: &Place) -> bool {
        let admits = |of: &PartitionKey| {
            self.may_have(&Place::Before(of.clone()).at(token), &Place::After(of.clone()).at(token))
        };
        place.key().is_some_and(admits)
    }

    fn may_have(&self, first: &DecoratedKey, last: &DecoratedKey) -> bool {
        self.end.as_ref().is_some_and(|end| last > end)
            || self.keys.get(self.keys.partition_point(|key| key < first)).is_some_and(|key| key <= last)
    }
}

/// The partitions that the searches of one page have met.
struct Searched {
    start: ScanPosition,
    /// The last partition of which the page has taken candidates.
    taken: Option<PartitionKey>,
    /// The last partition that was written between its search and its read.
    changed: Option<PartitionKey>,
}

impl Searched {
    /// The position at which the page has entered a partition.
    fn start_of(&self, key: &PartitionKey) -> ScanPosition {
        match &self.start {
            ScanPosition::Within { key: first, .. } if first == key => self.start.clone(),
            _ => ScanPosition::Within { key: key.clone(), from: Bound::Unbounded },
        }
    }
}

impl<R: Reader> Execution<'_, R> {
    pub async fn search_range(
        &self,
        lookups: &[Lookup],
        tokens: RangeInclusive<Token>,
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        self.search(lookups, from.unwrap_or(ScanPosition::From(*tokens.start())), *tokens.end(), None, page).await
    }

    pub async fn search_partition(
        &self,
        lookups: &[Lookup],
        key: &PartitionKey,
        from: Option<ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        if from.as_ref().is_some_and(
            |from| !matches!(from, ScanPosition::After(own) | ScanPosition::Within { key: own, .. } if own == key),
        ) {
            return Err(Refusal::from(NoPosition).into());
        }
        if self.rows.attempt.avoids_candidates() {
            return self.read_named(std::slice::from_ref(key), from, page).await;
        }
        let first = || ScanPosition::Within { key: key.clone(), from: self.slices[0].from.clone() };
        self.search(lookups, from.unwrap_or_else(first), self.token(key), Some(key), page).await
    }

    /// Reads the candidates in the order of a scan until the page is over. `only` is the partition that is named, if any.
    async fn search(
        &self,
        lookups: &[Lookup],
        mut from: ScanPosition,
        through: Token,
        only: Option<&PartitionKey>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        let (attempt, mut searched) =
            (&self.rows.attempt, Searched { start: from.clone(), taken: None, changed: None });
        while only.is_none_or(|only| self.has_rows_from(only, &from)) {
            self.before_read(page)?;
            self.rows.begin_search();
            let count = page.rows_wanted().min(CANDIDATES_AT_ONCE);
            let mut found = self.candidates(lookups, &from, through, count).await?;
            found.places.retain(|place| only.is_none_or(|only| place.key() == Some(only)));
            let stop = self.read_found(&found, from, &mut searched.taken, page).await?;
            page.budget.note_stopped_read(true);
            let next = match stop {
                Stop::At(stop) => stop.or(found.next),
                Stop::Changed(key) if searched.taken.as_ref() == Some(&key) => return Err(SelectError::Changed),
                // A client's own last write may seem later than its search, so one more search is tried.
                Stop::Changed(key) if searched.changed.as_ref() != Some(&key) => {
                    attempt.set_open(None);
                    (from, searched.changed) = (searched.start_of(&key), Some(key));
                    continue;
                }
                Stop::Changed(key) => {
                    attempt.set_open(None);
                    let stop = self.read_named(std::slice::from_ref(&key), Some(searched.start_of(&key)), page).await?;
                    stop.or(Some(ScanPosition::After(key)))
                }
            };
            attempt.set_open(if let Some(ScanPosition::Within { key, .. }) = &next { Some(key) } else { None });
            match next {
                Some(next) if !page.is_over() => from = next,
                next => return Ok(next),
            }
        }
        Ok(None)
    }

    /// Reads what one search has found. The partition that the search before it has left open is checked for writes too,
    /// because a row may have moved to a place that both have missed.
    async fn read_found(
        &self,
        Candidates { places, next }: &Candidates,
        from: ScanPosition,
        taken: &mut Option<PartitionKey>,
        page: &mut Collector<'_>,
    ) -> Result<Stop, SelectError<R::Error>> {
        let (attempt, next) = (&self.rows.attempt, next.as_ref());
        if attempt.avoids_candidates() {
            return self.read_partitions(places, from, next, page).await.map(Stop::At);
        }
        if let Some(Place::Partition(first)) = places.first() {
            let unread = attempt.open().filter(|open| open != first || taken.as_ref() == Some(open));
            let stop = self.read_partitions(places, from, next, page).await?;
            return self.changed_among(unread).await?.map_or(Ok(Stop::At(stop)), |_| Err(SelectError::Changed));
        }
        let is_read = |key: &PartitionKey| self.rows_among(places.iter()).first().is_some_and(|it| it.0 == key);
        match self.changed_among(attempt.open().filter(|open| !is_read(open))).await? {
            Some(key) => Ok(Stop::Changed(key)),
            None => self.read_candidates(places, next, taken, page).await,
        }
    }

    /// The partition, if it has been written since its first search.
    async fn changed_among(&self, key: Option<PartitionKey>) -> Result<Option<PartitionKey>, SelectError<R::Error>> {
        let (Source::Rows(table), Some(key)) = (&self.plan.table.source, key) else { return Ok(None) };
        Ok(self.rows.has_changed(table, &key).await?.then_some(key))
    }

    /// Whether the slices of a partition have rows from a position on.
    fn has_rows_from(&self, key: &PartitionKey, position: &ScanPosition) -> bool {
        let ScanPosition::Within { key: within, from } = position else { return false };
        let (Bound::Included(row) | Bound::Excluded(row)) = from else { return within == key };
        within == key && self.slices.last().is_some_and(|last| (Bound::Unbounded, last.to.as_ref()).contains(row))
    }

    /// Asks each index for a page. The one that reaches furthest is the most selective here, and the others thin it out.
    pub async fn candidates(
        &self,
        lookups: &[Lookup],
        from: &ScanPosition,
        through: Token,
        count_max: usize,
    ) -> Result<Candidates, SelectError<R::Error>> {
        let pages = lookups.iter().map(|lookup| async move {
            let search = search_for(&lookup.of.index, &lookup.conditions, self.context)?;
            let after = self.place_before(from, lookup.of.index.is_of_partitions());
            let answer = self.rows.search(&lookup.of, RowSearch { search, after, through, count_max }).await?;
            Ok::<_, SelectError<R::Error>>(Listed::new(lookup, answer))
        });
        let mut pages = try_join_all(pages).await?;
        pages.sort_by_key(|page| {
            (page.end.is_none(), page.end.clone(), !page.is_of_partitions, Reverse(page.keys.len()))
        });
        let Some(best) = pages.pop() else { unreachable!("an access by index has a lookup") };
        let mut places = Vec::with_capacity(best.keys.len());
        let mut all = best.keys.iter().map(|key| Ok((key, place_of(key)?))).collect::<Result<Vec<_>, Refusal>>()?;
        all.retain(|(_, place)| !matches!(place, Place::Row(_, row) if !is_within(self.slices, row)));
        for partition in all.chunk_by(|(_, one), (_, other)| one.key() == other.key()) {
            let common = partition.iter().filter(|(key, place)| pages.iter().all(|other| other.admits(key, place)));
            let (before, (key, first)) = (places.len(), &partition[0]);
            places.extend(common.map(|(_, place)| place.clone()));
            // A write between two searches can leave them no row in common. The read of any one tells of that write.
            if places.len() == before && pages.iter().all(|other| other.admits_partition(key.token, first)) {
                places.push(first.clone());
            }
        }
        Ok(Candidates { places, next: best.end.as_ref().map(position_after).transpose()? })
    }

    /// Keeps the ranked rows that the index of each condition still names. The replicas thereby learn of their stale terms.
    pub async fn keep_named(
        &self,
        lookups: &[Lookup],
        tokens: &RangeInclusive<Token>,
        ranked: &mut Vec<(Score, DecoratedKey, Place)>,
    ) -> Result<(), SelectError<R::Error>> {
        for lookup in lookups {
            let among = ranked.iter().map(|(_, key, place)| match place {
                Place::Row(_, row) if !lookup.of.index.is_of_partitions() => {
                    fingerprint(key.token, Some(row.as_bytes()))
                }
                _ => fingerprint(key.token, None),
            });
            let search = search_for(&lookup.of.index, &lookup.conditions, self.context)?.among(Some(among.collect()));
            let listed = Listed::new(
                lookup,
                self.rows.search(&lookup.of, RowSearch::of_tokens(search, tokens, CANDIDATES_MAX)).await?,
            );
            ranked.retain(|(_, key, place)| listed.admits(key, place));
        }
        Ok(())
    }

    pub fn token(&self, key: &PartitionKey) -> Token {
        self.rows.token(key)
    }

    /// The key after which a search from a position begins.
    fn place_before(&self, position: &ScanPosition, is_of_partitions: bool) -> DecoratedKey {
        let (key, place) = match position.clone() {
            ScanPosition::From(token) => return Place::Token.at(token),
            ScanPosition::After(key) => (key.clone(), Place::After(key)),
            ScanPosition::Within { key, from: Bound::Included(row) } if !is_of_partitions => {
                (key.clone(), Place::BeforeRow(key, row))
            }
            ScanPosition::Within { key, from: Bound::Excluded(row) } if !is_of_partitions => {
                (key.clone(), Place::Row(key, row))
            }
            ScanPosition::Within { key, .. } => (key.clone(), Place::Before(key)),
        };
        place.at(self.token(&key))
    }

    /// Reads the partitions of the places whole. Returns a position if the page is over, or if `next` lies in the last one.
    async fn read_partitions(
        &self,
        places: &[Place],
        from: ScanPosition,
        next: Option<&ScanPosition>,
        page: &mut Collector<'_>,
    ) -> Next<R> {
        let mut keys: Vec<PartitionKey> = places.iter().filter_map(Place::key).cloned().collect();
        keys.dedup();
        let within =
            Some(from).filter(|from| matches!(from, ScanPosition::Within { key, .. } if Some(key) == keys.first()));
        let stop = self.read_named(&keys, within, page).await?;
        let is_open = |last: &PartitionKey| matches!(next, Some(ScanPosition::Within { key, .. }) if key == last);
        Ok(stop.or(keys.pop().filter(is_open).map(ScanPosition::After)))
    }

    /// Reads the rows. Returns a position once the page is over, or if `next` lies in a partition that has no more to show.
    async fn read_candidates(
        &self,
        mut places: &[Place],
        next: Option<&ScanPosition>,
        taken: &mut Option<PartitionKey>,
        page: &mut Collector<'_>,
    ) -> Result<Stop, SelectError<R::Error>> {
        let mut ended: Option<PartitionKey> = None;
        let (mut rows, mut together) = (Vec::new(), Together::new());
        while !places.is_empty() || !rows.is_empty() {
            let is_next = rows.is_empty() && places[0].key() != ended.as_ref();
            let slice = if is_next { self.read_slice(&mut places, &mut together, page).await? } else { None };
            if rows.is_empty() && slice.is_none() {
                let batch = places.split_off(..page.budget.reads_at_once().min(places.len())).unwrap_or_default();
                rows = self.rows_among(batch.iter().filter(|place| place.key() != ended.as_ref()));
            }
            let pieces = Vec::from_iter(slice.into_iter().chain(self.read_first(&mut rows, page).await?));
            let is_void = |piece: &&Piece| self.rows.attempt.is_changed(&piece.key, piece.last_write);
            let changed = pieces.iter().find(is_void).map(|piece| piece.key.clone());
            for piece in pieces {
                if changed.as_ref() == Some(&piece.key) {
                    return Ok(Stop::Changed(piece.key));
                }
                if ended.as_ref() == Some(&piece.key) {
                    continue;
                }
                let rest = page.take_candidate(&piece)?;
                ended = rest.is_none().then(|| piece.key.clone());
                *taken = Some(piece.key.clone());
                if page.is_over() {
                    let key = piece.key;
                    return Ok(Stop::At(Some(
                        rest.map_or(ScanPosition::After(key.clone()), |from| ScanPosition::Within { key, from }),
                    )));
                }
            }
        }
        let ended = ended.filter(|ended| matches!(next, Some(ScanPosition::Within { key, .. }) if key == ended));
        Ok(Stop::At(ended.map(ScanPosition::After)))
    }

    /// The terms of a read of candidates. The nearest rows are approximate, so their candidates need not be of one moment.
    fn isolation(&self) -> Isolation {
        match (&self.plan.table.source, &self.plan.order) {
            (Source::Rows(table), Order::Stored { .. } | Order::Merged { .. }) => of_candidates(table),
            _ => Isolation::default(),
        }
    }

    /// Reads the first places at once and removes them, if they lie close together. The rows between them fail the filters.
    async fn read_slice(
        &self,
        places: &mut &[Place],
        together: &mut Together,
        page: &Collector<'_>,
    ) -> Result<Option<Piece>, SelectError<R::Error>> {
        let Some(Place::Row(key, first)) = places.first() else { return Ok(None) };
        let Some(slice) = self.slices.iter().find(|slice| slice.contains(first)) else { return Ok(None) };
        let wanted = page.budget.rows_missing().min(page.budget.of_partition).max(page.budget.rejected_rows);
        let rows = Vec::from_iter(places.iter().take(wanted).map_while(|place| match place {
            Place::Row(own, row) if own == key && slice.contains(row) => Some(row),
            _ => None,
        }));
        let Some(selection) = together.selection(&rows) else { return Ok(None) };
        self.rows.hold(page.memory_bytes())?;
        let piece = self
            .rows
            .read(key, RowSelection { has_statics: self.plan.has_statics, ..selection }, self.isolation())
            .await?;
        *places = &places[together.covered(&rows, piece.rest.as_ref())..];
        let rest = piece.rest.or_else(|| rows.last().map(|last| Bound::Excluded((*last).clone())));
        Ok(Some(Piece { rest, ..piece }))
    }

    /// The rows among these places that lie within the slices.
    pub fn rows_among<'p>(
        &self,
        places: impl Iterator<Item = &'p Place>,
    ) -> Vec<(&'p PartitionKey, &'p ClusteringKey)> {
        let rows = places.filter_map(|place| if let Place::Row(key, row) = place { Some((key, row)) } else { None });
        rows.filter(|(_, row)| is_within(self.slices, row)).collect()
    }

    /// Reads the first of these rows, if possible all at the same time, and removes them from the list.
    pub async fn read_first(
        &self,
        rows: &mut Vec<(&PartitionKey, &ClusteringKey)>,
        page: &Collector<'_>,
    ) -> Result<Vec<Piece>, SelectError<R::Error>> {
        self.rows.hold(page.memory_bytes())?;
        let pieces = self.rows.read_some(rows.iter().map(|(key, row)| self.read_row(key, row))).await?;
        rows.drain(..pieces.len());
        Ok(pieces)
    }

    async fn read_row(&self, key: &PartitionKey, row: &ClusteringKey) -> Result<Piece, SelectError<R::Error>> {
        let is_only_row = self.plan.table.clustering.is_empty();
        let selection = one_row((!is_only_row).then_some(row), self.plan.has_statics);
        let piece = self.rows.read(key, selection, self.isolation()).await?;
        // Further candidates of the partition may follow.
        Ok(Piece { rest: (!is_only_row).then(|| Bound::Excluded(row.clone())), ..piece })
    }
}

/// The selection of one row, or with None of the only row of a partition.
pub(super) fn one_row(row: Option<&ClusteringKey>, has_statics: bool) -> RowSelection {
    let slices = vec![row.cloned().map_or_else(Slice::all, Slice::row)];
    RowSelection { slices, is_reverse: false, from: None, rows_max: 1, bytes_max: usize::MAX, has_statics }
}

fn position_after(end: &DecoratedKey) -> Result<ScanPosition, Refusal> {
    Ok(match place_of(end)? {
        Place::Token => ScanPosition::From(end.token),
        Place::Before(key) => ScanPosition::Within { key, from: Bound::Unbounded },
        Place::BeforeRow(key, row) => ScanPosition::Within { key, from: Bound::Included(row) },
        Place::Row(key, row) if !row.as_bytes().is_empty() => ScanPosition::Within { key, from: Bound::Excluded(row) },
        Place::Row(key, _) | Place::Partition(key) | Place::After(key) => ScanPosition::After(key),
    })
}
