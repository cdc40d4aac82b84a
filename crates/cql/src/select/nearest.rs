//! `ORDER BY .. ANN OF`: the best rows of the index's ranking, by Fagin's threshold algorithm.
//!
//! The index ranks versions of rows, of which some are stale or fail a filter. Rows are read in the order of that ranking,
//! until enough of them score at least as well as the next candidate.
//!
//! Filters narrow the ranking by a semi-join: the replicas list the rows that pass, and each then ranks the *union* of these
//! lists, because one may have a row's newest vector and another its newest filter value (`docs/mechanism/indexes.md`).

use super::{
    by_index::place_of,
    collector::Collector,
    execute::{Execution, SelectError},
    filter::search_for,
    plan::{Access, Lookup, Ranking},
    reader::{Reader, RowSearch},
};
use crate::{
    definitions::TableIndex,
    limits::{CANDIDATES_AT_ONCE, RANKED_WHOLE_ROWS_MAX, READ_BYTES_MAX, READS_AT_ONCE},
    markers::Datum,
    refusal::{Reason, Refusal},
    term::Context,
};
use bytes::Bytes;
use futures::future::try_join_all;
use kula_coordinator::{RowSelection, ScanPosition};
use kula_index::{
    IndexQuery, Nearest, Place, Probe, RowList, RowSet, Sought,
    limits::{CANDIDATES_MAX, FINGERPRINTS_MAX, RANGES_MAX},
};
use kula_lattice::Slice;
use kula_types::{DecoratedKey, PartitionKey, Token};
use std::{
    collections::BTreeSet,
    ops::{Bound, RangeInclusive},
};

/// Factor by which the candidates outnumber those of the search before. Each search reads all vectors.
const DEEPENING: usize = 16;
/// Lists of fingerprints in a row that cost less than a ranking without the filter that fails.
const FEW_LISTS: u64 = 4;

impl Ranking {
    /// The vector of a request, as bytes and ready to score others.
    pub fn bind(&self, context: Context) -> Result<(Bytes, Probe), Refusal> {
        let refused = |rule| Reason::rule("the vector after ANN OF", rule).into();
        let Datum::Value(vector) = self.vector.evaluate(context)? else {
            return Err(refused("cannot be null or unset"));
        };
        let probe = Probe::new(self.similarity, &vector);
        let probe = probe.ok_or_else(|| refused(self.similarity.fault(&vector).unwrap_or_default()))?;
        Ok((vector, probe))
    }
}

/// Whether the page has its rows. If not, the plan's access path must read them.
type Filled<R> = Result<bool, SelectError<<R as Reader>::Error>>;

/// The searches and reads of one query.
struct Search<'a, 'p, R> {
    of: &'a Execution<'a, R>,
    page: &'a mut Collector<'p>,
    index: &'a TableIndex,
    vector: Bytes,
    lookups: &'a [Lookup],
    /// The partition that is named, if any.
    only: Option<&'a PartitionKey>,
    /// Candidates of a first ranking.
    depth: usize,
    read: BTreeSet<DecoratedKey>,
}

impl<R: Reader> Execution<'_, R> {
    /// Fills the page with the nearest rows of a range of tokens.
    pub async fn read_nearest(
        &self,
        ranking: &Ranking,
        tokens: &RangeInclusive<Token>,
        only: Option<&PartitionKey>,
        page: &mut Collector<'_>,
    ) -> Filled<R> {
        if ranking.of.index.is_of_partitions() {
            return Ok(false);
        }
        let lookups = if let Access::Index(lookups) = &self.plan.access { &lookups[..] } else { &[] };
        let (vector, depth) = (ranking.bind(self.context)?.0, 2 * page.sorted_rows_max() + 16);
        let search = Search { of: self, page, index: &ranking.of, vector, lookups, only, depth, read: BTreeSet::new() };
        let filled = search.run(tokens).await;
        if !matches!(filled, Ok(true)) {
            page.forget_sorted_rows();
        }
        filled
    }

    /// Fills the page with the nearest rows of a partition.
    pub async fn read_nearest_in(&self, ranking: &Ranking, key: &PartitionKey, page: &mut Collector<'_>) -> Filled<R> {
        if matches!(self.plan.access, Access::Keys) {
            let (slices, has_statics) = (self.slices.to_vec(), self.plan.has_statics);
            let (rows_max, bytes_max) = (RANKED_WHOLE_ROWS_MAX, READ_BYTES_MAX / 4);
            let first = RowSelection { slices, is_reverse: false, from: None, rows_max, bytes_max, has_statics };
            let piece = self.rows.read(key, first, Default::default()).await?;
            if piece.rest.is_none() {
                page.take(&piece)?;
                return Ok(true);
            }
        }
        match self.read_nearest(ranking, &(self.token(key)..=self.token(key)), Some(key), page).await {
            // A partition can be ranked while the index of its vectors is still being built.
            Err(SelectError::Read(error)) if self.rows.reader.lacks_index(&error) => Ok(false),
            filled => filled,
        }
    }
}

impl<'a, R: Reader> Search<'a, '_, R> {
    async fn run(mut self, tokens: &RangeInclusive<Token>) -> Filled<R> {
        let filters = self.filters()?;
        if filters.is_empty() {
            return self.rank(tokens, None, self.depth..=CANDIDATES_MAX).await;
        }
        let (deep, end) = (self.depth * DEEPENING / 2, *tokens.end());
        // Rows far from the query have similar scores, so each further candidate costs a replica many vectors.
        let shallow = self.page.sorted_rows_max() * 5 / 4 + 2;
        let mut asked = tokens.clone();
        while let Some(lists) = self.passing(&filters, &asked).await? {
            let (first, through) =
                (*asked.start(), lists.iter().map(|(_, through)| *through).fold(*asked.end(), Token::min));
            let Some(among) = common(&lists, through) else { break };
            if (first..=through) == *tokens && filters.len() == 1 && among.has_at_most(self.depth) {
                return Ok(among.has_at_most(0));
            }
            // Conditions with more rows than a list takes often pass enough of the nearest rows, so they are first left out.
            if asked == *tokens && through < end {
                let is_filled = match common(&lists, end) {
                    Some(narrow) => self.rank(tokens, Some(narrow), self.depth..=deep).await?,
                    None if end.0.abs_diff(first.0) / FEW_LISTS <= through.0.abs_diff(first.0) => false,
                    None => self.rank(tokens, None, self.depth..=deep).await?,
                };
                if is_filled {
                    return Ok(true);
                }
            }
            let is_done =
                among.has_at_most(0) || self.rank(&(first..=through), Some(among), shallow..=CANDIDATES_MAX).await?;
            if !is_done || through == end {
                return Ok(is_done);
            }
            let width = through.0.abs_diff(first.0).saturating_add(1).saturating_mul(2);
            asked = Token(through.0 + 1)..=Token(through.0.saturating_add_unsigned(width)).min(end);
        }
        // Without their lists, filters must find their rows in a longer ranking.
        let from = ScanPosition::From(*tokens.start());
        if self.only.is_some() || self.of.candidates(self.lookups, &from, end, CANDIDATES_AT_ONCE).await?.next.is_none()
        {
            return Ok(false);
        }
        self.rank(tokens, None, deep..=CANDIDATES_MAX).await
    }

    /// The search for the fingerprints of each condition, and of the slices of a named partition.
    fn filters(&self) -> Result<Vec<(&'a TableIndex, Sought)>, Refusal> {
        let (Execution { plan, slices, context, .. }, mut filters) = (self.of, Vec::new());
        for Lookup { of, conditions } in self.lookups {
            let Sought::Terms(ranges) = search_for(&of.index, conditions, *context)?.sought else {
                unreachable!("a condition has terms")
            };
            filters.push((of, Sought::Fingerprints(ranges)));
        }
        if let Some(key) = self.only.filter(|_| plan.restrictions.has_slices()) {
            let ranges = slices.chunks(slices.len().div_ceil(RANGES_MAX)).map(|slices| places_of(key, slices));
            filters.push((self.index, Sought::Fingerprints(ranges.collect())));
        }
        Ok(filters)
    }

    /// The rows that may pass each filter, with the last token that they cover. None if some replica cannot list them.
    async fn passing(
        &self,
        filters: &[(&TableIndex, Sought)],
        tokens: &RangeInclusive<Token>,
    ) -> Result<Option<Vec<(RowSet, Token)>>, SelectError<R::Error>> {
        let lists = filters.iter().map(|(of, sought)| async move {
            let search = RowSearch::of_tokens(IndexQuery::new(of.index.id, sought.clone()), tokens, FINGERPRINTS_MAX);
            let mut list = RowList::new(FINGERPRINTS_MAX);
            self.of.rows.search(of, search).await?.candidates.iter().for_each(|key| list.add_key(key));
            Ok::<_, SelectError<R::Error>>(list.finish().filter(|(_, through)| through >= tokens.start()))
        });
        let Some(lists) = Option::<Vec<_>>::from_iter(try_join_all(lists).await?) else { return Ok(None) };
        self.of.rows.hold(self.page.memory_bytes() + lists.iter().map(|(rows, _)| rows.heap_bytes()).sum::<usize>())?;
        Ok(Some(lists))
    }

    /// Reads the rows of ever longer rankings, until no other row of these tokens can be among the nearest.
    async fn rank(
        &mut self,
        tokens: &RangeInclusive<Token>,
        among: Option<RowSet>,
        depths: RangeInclusive<usize>,
    ) -> Filled<R> {
        let query = IndexQuery::new(self.index.index.id, Sought::Nearest(self.vector.to_vec())).among(among);
        let mut depth = CANDIDATES_MAX.min(*depths.start());
        loop {
            let (mut nearest, search) = (Nearest::new(depth), RowSearch::of_tokens(query.clone(), tokens, depth));
            self.of.rows.search(self.index, search).await?.candidates.into_iter().for_each(|key| nearest.add_key(key));
            let ranked =
                nearest.into_ranking().into_iter().map(|(score, key)| place_of(&key).map(|place| (score, key, place)));
            let mut ranked = ranked.collect::<Result<Vec<_>, _>>()?;
            // No row that the ranking leaves out scores better than this.
            let threshold = ranked.get(depth - 1).map(|(score, ..)| *score);
            ranked.retain(|(.., place)| self.only.is_none_or(|only| place.key() == Some(only)));
            if depth > *depths.start() {
                self.of.keep_named(self.lookups, tokens, &mut ranked).await?;
            }
            let mut rest = &ranked[..];
            while rest.first().is_some_and(|(next, ..)| self.page.last_score() < Some(*next)) {
                let at_once = if self.read.is_empty() { self.page.sorted_rows_max() } else { usize::MAX };
                let batch = rest.split_off(..at_once.min(READS_AT_ONCE).min(rest.len())).unwrap_or_default();
                let unread = batch.iter().filter(|(_, key, _)| self.read.insert(key.clone()));
                let mut rows = self.of.rows_among(unread.map(|(.., place)| place));
                while !rows.is_empty() {
                    for piece in self.of.read_first(&mut rows, self.page).await? {
                        self.page.take_candidate(&piece)?;
                    }
                }
            }
            let is_filled = self.page.last_score() >= threshold;
            if is_filled || depth >= CANDIDATES_MAX.min(*depths.end()) {
                return Ok(is_filled);
            }
            depth = (depth * DEEPENING).min(CANDIDATES_MAX);
        }
    }
}

/// The intersection of the lists that reach a token; None if none does.
fn common(lists: &[(RowSet, Token)], through: Token) -> Option<RowSet> {
    let reaching = lists.iter().filter(|(_, end)| *end >= through);
    reaching.map(|(rows, _)| rows.clone()).reduce(|all, rows| all.intersection(&rows))
}

/// The keys of the places from the first of these slices through the last.
fn places_of(key: &PartitionKey, slices: &[Slice]) -> kula_index::TermRange {
    let start = match slices.first().map(|slice| &slice.from) {
        Some(Bound::Included(row) | Bound::Excluded(row)) => Place::BeforeRow(key.clone(), row.clone()),
        Some(Bound::Unbounded) | None => Place::Before(key.clone()),
    };
    let last = match slices.last().map(|slice| &slice.to) {
        Some(Bound::Included(row) | Bound::Excluded(row)) => Place::Row(key.clone(), row.clone()),
        Some(Bound::Unbounded) | None => Place::After(key.clone()),
    };
    start.at(Token::MIN).key.0.to_vec()..[last.at(Token::MIN).key.as_bytes(), &[0]].concat()
}
