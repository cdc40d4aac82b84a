//! Divides ranges of tokens into the leaves of a hash tree, and into the children of a node. Pure.
//!
//! Both cut at the *roundest* token, the one with the most trailing zero bits. So a child is made of whole leaves, or lies
//! within one, whichever node has cut them.

use crate::limits;
use kula_storage::engine::{Hashed, Leaf, RangeHash, sstable::TokenSpan};
use kula_types::Token;
use std::collections::VecDeque;

/// The roundest token above `low` and at most `high`. `low` must be below `high`.
fn roundest(low: Token, high: Token) -> Token {
    let (low, high) = (low.to_unsigned(), high.to_unsigned());
    Token::from_unsigned(high & (u64::MAX << (low ^ high).ilog2()))
}

/// Halves a range `times` times, in ascending order. A single token stays as it is.
pub fn children(tokens: TokenSpan, times: u32) -> Vec<TokenSpan> {
    if times == 0 || tokens.first == tokens.last {
        return vec![tokens];
    }
    let cut = roundest(tokens.first, tokens.last);
    let halves = [TokenSpan { last: Token(cut.0 - 1), ..tokens }, TokenSpan { first: cut, ..tokens }];
    halves.into_iter().flat_map(|half| children(half, times - 1)).collect()
}

/// Divides a range into sectors of at most 1/32 of the ring, in ascending order.
pub fn sectors(tokens: TokenSpan) -> Vec<TokenSpan> {
    if tokens.last.0.abs_diff(tokens.first.0) <= u64::MAX >> limits::SECTOR_HALVINGS {
        return vec![tokens];
    }
    children(tokens, 1).into_iter().flat_map(sectors).collect()
}

/// Whether a range is so small, at most 1/4,096 of the ring, that it is left out as a whole if a part of it cannot be read.
pub fn is_narrow(tokens: TokenSpan) -> bool {
    tokens.last.0.abs_diff(tokens.first.0) < 1 << 52
}

/// Cuts partitions, which arrive in the order of their tokens, into leaves of at most `leaf_bytes` or of a single token.
pub struct Cutter {
    leaf_bytes: usize,
    leaves: Vec<Leaf>,
    /// First token of the leaf that is not finished, and its partitions.
    first: Token,
    open: VecDeque<Hashed>,
    open_bytes: usize,
}

impl Cutter {
    pub fn new(first: Token, leaf_bytes: usize) -> Cutter {
        Cutter { leaf_bytes, leaves: Vec::new(), first, open: VecDeque::new(), open_bytes: 0 }
    }

    pub fn add(&mut self, hashed: Hashed) {
        let Hashed { token, bytes, .. } = hashed;
        while self.open_bytes + bytes > self.leaf_bytes && self.open.front().is_some_and(|first| first.token < token) {
            self.close(Token(roundest(self.first, token).0 - 1));
        }
        self.open.push_back(hashed);
        self.open_bytes += bytes;
    }

    /// A good last token for a read that ends after the token `read` and before the token `next`.
    pub fn end_between(read: Token, next: Token) -> Token {
        Token(roundest(read, next).0 - 1)
    }

    /// The leaves from the first token through `last`, without a gap.
    pub fn finish(mut self, last: Token) -> Vec<Leaf> {
        self.close(last);
        self.leaves
    }

    fn close(&mut self, last: Token) {
        let mut leaf =
            Leaf { tokens: TokenSpan { first: self.first, last }, sum: RangeHash::default(), may_be_purged: false };
        while let Some(hashed) = self.open.pop_front_if(|hashed| hashed.token <= last) {
            leaf.sum += RangeHash { hash: hashed.hash, keys: 1 };
            leaf.may_be_purged |= hashed.may_be_purged;
            self.open_bytes -= hashed.bytes;
        }
        self.leaves.push(leaf);
        self.first = Token(last.0.saturating_add(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn tile(spans: impl Iterator<Item = TokenSpan>, whole: TokenSpan) -> bool {
        let mut next = i128::from(whole.first.0);
        let mut follows = |span: TokenSpan| {
            let expected = std::mem::replace(&mut next, i128::from(span.last.0) + 1);
            i128::from(span.first.0) == expected && span.first <= span.last
        };
        spans.into_iter().all(&mut follows) && next == i128::from(whole.last.0) + 1
    }

    proptest! {
        #[test]
        fn leaves_tile_the_range_and_have_each_partition_once(
            mut partitions in vec((prop_oneof![any::<i64>(), -3i64..3, Just(i64::MAX)], 1usize..150), 0..200),
        ) {
            partitions.sort_unstable();
            let mut cutter = Cutter::new(Token::MIN, 100);
            for &(token, bytes) in &partitions {
                cutter.add(Hashed { token: Token(token), hash: bytes as u128, bytes, may_be_purged: bytes < 20 });
            }
            let leaves = cutter.finish(Token::MAX);
            prop_assert!(tile(leaves.iter().map(|leaf| leaf.tokens), TokenSpan::ALL));
            for Leaf { tokens, sum, may_be_purged } in leaves {
                let within: Vec<_> = partitions.iter().filter(|(token, _)| tokens.contains(Token(*token))).collect();
                prop_assert_eq!(sum.hash, within.iter().map(|(_, bytes)| *bytes as u128).sum::<u128>());
                prop_assert_eq!(may_be_purged, within.iter().any(|(_, bytes)| *bytes < 20));
                prop_assert!(sum.hash <= 100 || within.iter().all(|(token, _)| *token == within[0].0));
            }
        }

        #[test]
        fn children_tile_their_parent(one: i64, other: i64) {
            let parent = TokenSpan { first: Token(one.min(other)), last: Token(one.max(other)) };
            prop_assert!(tile(children(parent, 2).into_iter(), parent));
            prop_assert!(tile(sectors(parent).into_iter(), parent) && sectors(parent).len() <= 32);
        }
    }
}
