//! `ORDER BY .. ANN OF` over a range of tokens: the best rows of the index's ranking, by Fagin's threshold algorithm.
//!
//! The index ranks versions of rows, of which some are stale or fail a filter. Rows are read in the order of that ranking,
//! until enough of them score at least as well as the next candidate.

use super::{
    by_index::place_of,
    collector::Collector,
    execute::{Execution, SelectError},
    plan::{Access, Ranking},
    reader::{Reader, RowSearch},
};
use crate::{
    limits::{CANDIDATES_AT_ONCE, READS_AT_ONCE},
    markers::Datum,
    refusal::{Reason, Refusal},
    term::Context,
};
use bytes::Bytes;
use kula_coordinator::ScanPosition;
use kula_index::{IndexQuery, Nearest, Place, Probe, Sought, limits::CANDIDATES_MAX};
use kula_types::Token;
use std::{collections::BTreeSet, ops::RangeInclusive};

/// Factor by which the candidates outnumber those of the search before. Each search reads all vectors.
const DEEPENING: usize = 16;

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

impl<R: Reader> Execution<'_, R> {
    /// Fills the page with the nearest rows. False if the plan's access path must do that: the filters pass so few rows that
    /// reading all of these is cheaper.
    pub async fn read_nearest(
        &self,
        ranking: &Ranking,
        tokens: &RangeInclusive<Token>,
        page: &mut Collector<'_>,
    ) -> Result<bool, SelectError<R::Error>> {
        let mut depth = 2 * page.sorted_rows_max() + 16;
        if let Access::Index(lookups) = &self.plan.access {
            let from = ScanPosition::From(*tokens.start());
            if self.candidates(lookups, &from, *tokens.end(), CANDIDATES_AT_ONCE).await?.next.is_none() {
                return Ok(false);
            }
            depth *= DEEPENING / 2;
        }
        let (vector, mut read) = (ranking.bind(self.context)?.0, BTreeSet::new());
        while !ranking.of.index.is_of_partitions() {
            let count_max = depth.min(CANDIDATES_MAX);
            let search = IndexQuery::new(ranking.of.index.id, Sought::Nearest(vector.to_vec()));
            let search =
                RowSearch { search, after: Place::Token.at(*tokens.start()), through: *tokens.end(), count_max };
            let mut nearest = Nearest::new(count_max);
            self.rows.search(&ranking.of, search).await?.candidates.into_iter().for_each(|key| nearest.add_key(key));
            let ranked = nearest.into_ranking();
            let mut rest = &ranked[..];
            while let Some((next, _)) = rest.first() {
                if page.last_score() >= Some(*next) {
                    return Ok(true);
                }
                let at_once = if read.is_empty() { page.sorted_rows_max() } else { usize::MAX };
                let batch = rest.split_off(..at_once.min(READS_AT_ONCE).min(rest.len())).unwrap_or_default();
                let places = batch.iter().filter(|(_, key)| read.insert(key.clone())).map(|(_, key)| place_of(key));
                let places = places.collect::<Result<Vec<_>, _>>()?;
                let mut rows = self.rows_among(places.iter());
                while !rows.is_empty() {
                    for piece in self.read_first(&mut rows, page).await? {
                        page.take_candidate(&piece)?;
                    }
                }
            }
            if ranked.len() < count_max || page.last_score() >= ranked.last().map(|(score, _)| *score) {
                return Ok(true);
            }
            if count_max == CANDIDATES_MAX {
                break;
            }
            depth *= DEEPENING;
        }
        page.forget_sorted_rows();
        Ok(false)
    }
}
