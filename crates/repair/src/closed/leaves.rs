//! The hashes of a closed set's partitions. Pure.
//!
//! No write makes these hashes stale. So each token has a leaf of its own while there is room, and a difference is
//! found without any read.

use kula_storage::engine::RangeHash;
use kula_types::{Token, TokenSpan};
use std::collections::BTreeMap;

/// The part of one table that has been read.
#[derive(Default)]
pub struct Leaves {
    /// By shard and first token: the last token of a span that was read. Invariant: a shard's spans do not overlap.
    read: BTreeMap<(u16, Token), Token>,
    /// Tokens that differ only in so many low bits share a leaf.
    low_bits: u32,
    leaves: BTreeMap<u64, Leaf>,
}

#[derive(Clone, Copy)]
struct Leaf {
    /// The tokens of the first and the last partition.
    tokens: TokenSpan,
    sum: RangeHash,
}

impl Leaves {
    pub fn count(&self) -> usize {
        self.leaves.len()
    }

    /// The first of these tokens that were not read in a shard.
    pub fn unread(&self, shard: u16, mut tokens: TokenSpan) -> Option<TokenSpan> {
        while let Some((_, last)) = self.read_from(shard, tokens.first).filter(|(_, last)| *last >= tokens.first) {
            tokens.first = (last < tokens.last).then(|| Token(last.0 + 1))?;
        }
        let next = self.read.range((shard, tokens.first)..=(shard, tokens.last)).next();
        Some(TokenSpan { last: next.map_or(tokens.last, |((_, next), _)| Token(next.0 - 1)), ..tokens })
    }

    /// The last span that begins at or before a token.
    fn read_from(&self, shard: u16, token: Token) -> Option<(Token, Token)> {
        self.read.range((shard, Token::MIN)..=(shard, token)).next_back().map(|((_, first), last)| (*first, *last))
    }

    /// Takes all partitions that a shard has in these tokens. Another reader may have brought some of them.
    pub fn add(&mut self, shard: u16, tokens: TokenSpan, partitions: impl Iterator<Item = (Token, u128)> + Clone) {
        while let Some(new) = self.unread(shard, tokens) {
            for (token, hash) in partitions.clone().filter(|(token, _)| new.contains(*token)) {
                self.join(Leaf { tokens: TokenSpan { first: token, last: token }, sum: RangeHash { hash, keys: 1 } });
            }
            let before = self.read_from(shard, new.first).filter(|(_, last)| last.0 + 1 == new.first.0);
            self.read.insert((shard, before.map_or(new.first, |(first, _)| first)), new.last);
        }
    }

    fn join(&mut self, Leaf { tokens, sum }: Leaf) {
        let leaf = self.leaves.entry(self.place_of(tokens.first)).or_insert(Leaf { tokens, sum: RangeHash::default() });
        leaf.tokens = TokenSpan { first: leaf.tokens.first.min(tokens.first), last: leaf.tokens.last.max(tokens.last) };
        leaf.sum += sum;
    }

    fn place_of(&self, token: Token) -> u64 {
        token.to_unsigned().checked_shr(self.low_bits).unwrap_or(0)
    }

    /// The sum of tokens that all shards have read, and the up to two ends that it lacks because they cut through a leaf.
    pub fn sum(&self, tokens: TokenSpan) -> (RangeHash, Vec<TokenSpan>) {
        let (mut sum, mut ends) = (RangeHash::default(), Vec::new());
        for (_, leaf) in self.leaves.range(self.place_of(tokens.first)..=self.place_of(tokens.last)) {
            let common =
                TokenSpan { first: leaf.tokens.first.max(tokens.first), last: leaf.tokens.last.min(tokens.last) };
            if common == leaf.tokens {
                sum += leaf.sum;
            } else if common.first <= common.last {
                ends.push(common);
            }
        }
        (sum, ends)
    }

    /// Joins at least a third of all neighbours. Returns false if there are none.
    pub fn coarsen(&mut self) -> bool {
        let neighbours = self.leaves.keys().zip(self.leaves.keys().skip(1));
        let mut apart: Vec<u32> = neighbours.map(|(one, next)| (one ^ next).ilog2() + 1).collect();
        apart.sort_unstable();
        let Some(bits) = apart.get(apart.len() / 3) else { return false };
        self.low_bits += bits;
        std::mem::take(&mut self.leaves).into_values().for_each(|leaf| self.join(leaf));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn token() -> impl Strategy<Value = Token> {
        prop_oneof![6 => -20i64..20, 2 => any::<i64>(), 1 => Just(i64::MIN), 1 => Just(i64::MAX)].prop_map(Token)
    }

    fn span() -> impl Strategy<Value = TokenSpan> {
        (token(), token()).prop_map(|(one, other)| TokenSpan { first: one.min(other), last: one.max(other) })
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn a_sum_and_its_ends_have_each_partition_once_however_the_reads_overlap(
            partitions in vec((0..2u16, token(), 1..1u128 << 100), 0..40),
            reads in vec((0..2u16, span(), any::<bool>()), 0..8),
            asked in span(),
        ) {
            let within = |span: TokenSpan| partitions.iter().filter(move |it| span.contains(it.1));
            let read = |leaves: &mut Leaves, shard, span| {
                leaves.add(shard, span, within(span).filter(|it| it.0 == shard).map(|it| (it.1, it.2)));
            };
            let mut leaves = Leaves::default();
            for (shard, span, coarsens) in reads {
                read(&mut leaves, shard, span);
                let count = leaves.count();
                prop_assert_eq!(coarsens && leaves.coarsen(), leaves.count() < count);
            }
            for shard in 0..2 {
                while let Some(span) = leaves.unread(shard, asked) {
                    read(&mut leaves, shard, span);
                }
            }
            let ((sum, ends), exact) = (leaves.sum(asked), |span| within(span).map(|it| it.2).sum::<u128>());
            prop_assert!(ends.len() <= 2 * usize::from(leaves.low_bits > 0));
            prop_assert_eq!(sum.hash + ends.into_iter().map(exact).sum::<u128>(), exact(asked));
        }
    }
}
