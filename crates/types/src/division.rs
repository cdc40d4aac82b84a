//! A division of the ring into numbered regions: the large part of a `ByToken`, which many of them can share.

use crate::{Token, TokenSpan, token_set::gaps};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};
use xxhash_rust::xxh3::xxh3_128;

/// Divisions are compared by their digests, so that the cost does not depend on the number of borders.
#[derive(Clone, Debug)]
pub struct Division {
    /// The first token and the region of each piece. Invariant: the tokens ascend from `Token::MIN`, neighbours are of
    /// different regions, and regions are numbered in the order of their first pieces.
    pieces: Arc<[(Token, usize)]>,
    regions: usize,
    digest: u128,
}

impl Division {
    pub(crate) fn new(pieces: Vec<(Token, usize)>, regions: usize) -> Division {
        let mut bytes = Vec::with_capacity(16 * pieces.len());
        for (first, region) in &pieces {
            bytes.extend_from_slice(&first.0.to_le_bytes());
            bytes.extend_from_slice(&(*region as u64).to_le_bytes());
        }
        Division { pieces: pieces.into(), regions, digest: xxh3_128(&bytes) }
    }

    /// A hash that is the same on all nodes.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    pub(crate) fn regions(&self) -> usize {
        self.regions
    }

    pub(crate) fn pieces(&self) -> &[(Token, usize)] {
        &self.pieces
    }

    /// The position of the piece that has this token.
    pub(crate) fn position_of(&self, token: Token) -> usize {
        self.pieces.partition_point(|(first, _)| *first <= token) - 1
    }

    pub(crate) fn piece(&self, position: usize) -> (TokenSpan, usize) {
        let (first, region) = self.pieces[position];
        let last = self.pieces.get(position + 1).map_or(Token::MAX, |(next, _)| Token(next.0 - 1));
        (TokenSpan { first, last }, region)
    }

    /// The division of a stored list; None if it breaks the invariant.
    fn of_numbers(numbers: &[u64]) -> Option<Division> {
        let (mut pieces, mut regions) = (vec![(Token::MIN, 0)], 1);
        for pair in numbers.chunks(2) {
            let (before, neighbour) = *pieces.last()?;
            let first = gaps::after(before, pair[0]).filter(|first| *first > before)?;
            let region = usize::try_from(*pair.get(1)?).ok().filter(|it| *it != neighbour && *it <= regions)?;
            regions = regions.max(region + 1);
            pieces.push((first, region));
        }
        (regions > 1).then(|| Division::new(pieces, regions))
    }
}

impl PartialEq for Division {
    fn eq(&self, other: &Division) -> bool {
        self.digest == other.digest
    }
}

impl Eq for Division {}

impl Hash for Division {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest.hash(state);
    }
}

impl Serialize for Division {
    /// Two numbers for each border: its gap, and the region that begins there.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let numbers = self.pieces.windows(2).flat_map(|pair| [gaps::between(pair[0].0, pair[1].0), pair[1].1 as u64]);
        Vec::from_iter(numbers).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Division {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Division, D::Error> {
        Division::of_numbers(&gaps::read(from)?).ok_or_else(|| D::Error::custom("the ring's regions are out of order"))
    }
}
