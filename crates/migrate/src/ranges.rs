//! Token ranges as shares of a ring, so that clusters with different partitioners can be cut alike. Pure.

use crate::scan::Piece;
use kula_values::{Native, Type, from_text, to_text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partitioner {
    Murmur3,
    Random,
    /// The tokens are no numbers, so a table is read in one scan.
    Ordered,
}

/// One of `count` equal parts of the ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub index: u32,
    pub count: u32,
}

impl Partitioner {
    pub fn named(class: &str) -> Partitioner {
        match class.rsplit('.').next() {
            Some("Murmur3Partitioner") => Partitioner::Murmur3,
            Some("RandomPartitioner") => Partitioner::Random,
            _ => Partitioner::Ordered,
        }
    }

    /// The type of a token, the lowest one, which no key has, and the highest that the type and `i128` hold.
    fn tokens(self) -> Option<(Type, i128, i128)> {
        match self {
            Partitioner::Murmur3 => Some((Native::Bigint.into(), i64::MIN.into(), i64::MAX.into())),
            Partitioner::Random => Some((Native::Varint.into(), -1, i128::MAX)),
            Partitioner::Ordered => None,
        }
    }

    /// The token after which a range begins, and its last one; None if the table is read whole.
    pub fn bounds(self, Range { index, count }: Range) -> Option<[Vec<u8>; 2]> {
        let (ty, lowest, highest) = self.tokens()?;
        let step = highest.abs_diff(lowest) / u128::from(count);
        let bound = |index: u32| {
            let token = if index == count { highest } else { lowest.saturating_add_unsigned(step * u128::from(index)) };
            from_text(&ty, &token.to_string()).ok()
        };
        Some([bound(index)?, bound(index + 1)?])
    }

    pub fn token(self) -> Type {
        self.tokens().map_or(Type::BLOB, |(ty, ..)| ty)
    }

    /// The piece that reads a range. Without numeric tokens the first range is the whole table, and the others are empty.
    pub fn piece(self, range: Range) -> Option<Piece> {
        match self.bounds(range) {
            Some([after, through]) => Some(Piece::of_tokens(after, Some(through))),
            None => (range.index == 0).then(|| Piece::of_tokens(Vec::new(), None)),
        }
    }

    /// A token near this share of the ring.
    pub fn token_at(self, share: f64) -> Vec<u8> {
        #[allow(clippy::cast_possible_truncation, reason = "the share is below 1, and the cast saturates")]
        let index = (share * f64::from(u16::MAX)) as u16;
        let range = Range { index: index.into(), count: 1 << 16 };
        self.bounds(range).map_or_else(|| index.to_be_bytes().into(), |[_, last]| last)
    }

    /// The share of the ring that lies before a token.
    pub fn share(self, token: &[u8]) -> Option<f64> {
        self.share_of_text(&to_text(&self.tokens()?.0, token).ok()?)
    }

    pub fn share_of_text(self, token: &str) -> Option<f64> {
        let (_, lowest, highest) = self.tokens()?;
        Some(token.parse::<i128>().ok()?.abs_diff(lowest) as f64 / highest.abs_diff(lowest) as f64)
    }
}

impl Range {
    /// The share of this range that lies before a share of the ring.
    pub fn done_at(self, position: f64) -> f64 {
        (position * f64::from(self.count) - f64::from(self.index)).clamp(0.0, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_follow_each_other_and_cover_the_ring() {
        for (partitioner, count) in [(Partitioner::Murmur3, 1), (Partitioner::Murmur3, 7), (Partitioner::Random, 4_096)]
        {
            let bounds = Vec::from_iter((0..count).map(|index| partitioner.bounds(Range { index, count }).unwrap()));
            assert!(bounds.windows(2).all(|pair| pair[0][1] == pair[1][0]));
            let (ty, lowest, highest) = partitioner.tokens().unwrap();
            let ends = [&bounds[0][0], &bounds[bounds.len() - 1][1]].map(|token| to_text(&ty, token).unwrap());
            assert_eq!(ends, [lowest.to_string(), highest.to_string()]);
            assert!((partitioner.share(&bounds[0][1]).unwrap() * f64::from(count) - 1.0).abs() < 1e-6);
        }
    }
}
