//! A request to an index, and the best candidates of a search for vectors.

use crate::{
    IndexId, Order, RowSet, Score,
    limits::{CANDIDATES_MAX, FINGERPRINTS_MAX},
};
use kula_types::{DecoratedKey, PartitionKey, Timestamp};
use std::{collections::BTreeSet, ops::Range};

/// Terms from the first up to the second, which is excluded.
pub type TermRange = Range<Vec<u8>>;

#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct IndexQuery {
    pub index: IndexId,
    pub sought: Sought,
    /// The rows that the caller can use, so that a search for terms or vectors may leave the others out.
    pub among: Option<RowSet>,
    /// The coordinator's time, so that a search may leave out values that have expired.
    pub now: Option<Timestamp>,
}

impl IndexQuery {
    pub fn new(index: IndexId, sought: Sought) -> IndexQuery {
        IndexQuery { index, sought, among: None, now: None }
    }

    #[must_use]
    pub fn among(self, among: Option<RowSet>) -> IndexQuery {
        IndexQuery { among, ..self }
    }
}

/// The candidates that a search wants, and the order in which it chooses them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Sought {
    /// The first rows in token order with a term in one of the ranges. Each candidate is the key of a `Place`.
    Terms(Vec<TermRange>),
    /// The first terms of a view in `order`. The ranges ascend in either order, and none is empty. Each candidate is a key of
    /// `Leading::into_keys`.
    View { ranges: Vec<TermRange>, order: Order },
    /// The rows nearest to a vector, which has the bytes of CQL. Each candidate is a key of `Nearest::into_keys`.
    Nearest(Vec<u8>),
    /// The rows with a term in one of the ranges, as one key of `RowList::into_key`. For an index of vectors the ranges are
    /// keys of `Place`s in one partition.
    Fingerprints(Vec<TermRange>),
}

impl Sought {
    /// The number of candidates or fingerprints that a search gives at most if it is asked for so many.
    pub fn bounded(&self, count_max: usize) -> usize {
        count_max.clamp(1, if matches!(self, Sought::Fingerprints(_)) { FINGERPRINTS_MAX } else { CANDIDATES_MAX })
    }
}

/// The answer of a shard or a replica to a search.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct CandidatePage {
    /// Ascending keys, as `Sought` describes them.
    pub keys: Vec<DecoratedKey>,
    /// The last key that the page covers; None if it covers its whole range, as it always does for a view or a vector.
    pub resume: Option<DecoratedKey>,
}

impl CandidatePage {
    pub fn new(keys: Vec<DecoratedKey>, resume: Option<DecoratedKey>) -> CandidatePage {
        CandidatePage { keys, resume }
    }

    /// The candidates of several pages, as far as all of them have looked.
    pub fn union(pages: Vec<CandidatePage>) -> CandidatePage {
        let resume = pages.iter().filter_map(|page| page.resume.as_ref()).min().cloned();
        let keys = pages.into_iter().flat_map(|page| page.keys);
        let mut keys = Vec::from_iter(keys.filter(|key| resume.as_ref().is_none_or(|end| key <= end)));
        keys.sort_unstable();
        keys.dedup();
        CandidatePage { keys, resume }
    }
}

/// The best pairs of a score and a place. Versions of a row with different vectors are different pairs.
///
/// The best pairs of a union are among the best of its parts. So one rule joins SSTables, shards, replicas and ranges, and no
/// pair that is left out is better than the last one.
#[derive(Debug)]
pub struct Nearest {
    count_max: usize,
    best: BTreeSet<(Score, DecoratedKey)>,
    /// Invariant: the bytes of the keys in `best`.
    key_bytes: usize,
}

impl Nearest {
    pub fn new(count_max: usize) -> Nearest {
        Nearest { count_max, best: BTreeSet::new(), key_bytes: 0 }
    }

    pub fn heap_bytes(&self) -> usize {
        self.key_bytes + self.best.len() * size_of::<(Score, DecoratedKey)>()
    }

    /// Whether a pair with this score would be kept.
    pub fn takes(&self, score: Score) -> bool {
        self.best.len() < self.count_max || self.best.first().is_some_and(|(worst, _)| score > *worst)
    }

    /// Whether the pairs with this score were displaced by better ones.
    pub fn is_past(&self, score: Score) -> bool {
        self.best.first().is_some_and(|(worst, _)| score < *worst)
    }

    pub fn add(&mut self, score: Score, place: DecoratedKey) {
        let bytes = place.key.as_bytes().len();
        if self.best.insert((score, place)) {
            self.key_bytes += bytes;
        }
        if self.best.len() > self.count_max {
            self.key_bytes -= self.best.pop_first().map_or(0, |(_, worst)| worst.key.as_bytes().len());
        }
    }

    /// Adds a key of `into_keys`.
    pub fn add_key(&mut self, DecoratedKey { token, key }: DecoratedKey) {
        if let Some((place, score)) = key.as_bytes().split_last_chunk() {
            self.add(Score::from_bytes(*score), DecoratedKey::new(token, PartitionKey(key.0.slice_ref(place))));
        }
    }

    /// The keys of the places in ascending order, each followed by its score.
    pub fn into_keys(self) -> Vec<DecoratedKey> {
        let key = |(score, DecoratedKey { token, key }): (Score, DecoratedKey)| {
            DecoratedKey::new(token, PartitionKey([key.as_bytes(), &score.to_bytes()].concat().into()))
        };
        let mut keys: Vec<DecoratedKey> = self.best.into_iter().map(key).collect();
        keys.sort_unstable();
        keys
    }

    /// The pairs, the best one first.
    pub fn into_ranking(self) -> Vec<(Score, DecoratedKey)> {
        self.best.into_iter().rev().collect()
    }
}
