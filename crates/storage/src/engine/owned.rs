//! The tokens that this node owns, by which merges drop the data of ranges that it gave up.
//!
//! The node may own such a range again later. So a merge drops data only from SSTables of before, which hold no write of
//! that time: their generation is at most `through` (`docs/mechanism/storage.md`, "A range that was given up").

use super::sstable::{SstableMeta, TokenSpan};
use kula_types::{TableId, Token};
use std::{collections::BTreeMap, sync::Arc};

/// A set of tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenSet {
    /// Invariant: ascending, with at least one token between two spans.
    spans: Vec<TokenSpan>,
}

impl FromIterator<TokenSpan> for TokenSet {
    /// The union of the spans.
    fn from_iter<I: IntoIterator<Item = TokenSpan>>(spans: I) -> Self {
        let mut all: Vec<TokenSpan> = spans.into_iter().filter(|span| span.first <= span.last).collect();
        all.sort_unstable_by_key(|span| span.first);
        let mut spans: Vec<TokenSpan> = Vec::new();
        for span in all {
            match spans.last_mut() {
                Some(before) if span.first.0 <= before.last.0.saturating_add(1) => {
                    before.last = before.last.max(span.last);
                }
                Some(_) | None => spans.push(span),
            }
        }
        TokenSet { spans }
    }
}

impl From<TokenSpan> for TokenSet {
    fn from(span: TokenSpan) -> Self {
        [span].into_iter().collect()
    }
}

impl TokenSet {
    /// The spans in ascending order. No two of them touch.
    pub fn spans(&self) -> &[TokenSpan] {
        &self.spans
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    #[must_use]
    pub fn union(&self, other: &TokenSet) -> TokenSet {
        self.spans.iter().chain(&other.spans).copied().collect()
    }

    #[must_use]
    pub fn intersection(&self, other: &TokenSet) -> TokenSet {
        self.spans.iter().flat_map(|span| other.within(*span)).collect()
    }

    #[must_use]
    pub fn without(&self, other: &TokenSet) -> TokenSet {
        let (mut rest, mut first) = (Vec::new(), Some(Token::MIN));
        for span in &other.spans {
            let last = span.first.0.checked_sub(1).map(Token);
            rest.extend(first.zip(last).map(|(first, last)| TokenSpan { first, last }));
            first = span.last.0.checked_add(1).map(Token);
        }
        rest.extend(first.map(|first| TokenSpan { first, last: Token::MAX }));
        self.intersection(&rest.into_iter().collect())
    }

    /// The parts of the set that lie within these tokens, in ascending order.
    pub fn within(&self, tokens: TokenSpan) -> impl Iterator<Item = TokenSpan> {
        let from = self.spans.partition_point(|span| span.last < tokens.first);
        let overlapping = self.spans[from..].iter().take_while(move |span| span.first <= tokens.last);
        overlapping.map(move |span| TokenSpan { first: span.first.max(tokens.first), last: span.last.min(tokens.last) })
    }

    pub fn contains(&self, token: Token) -> bool {
        self.overlaps(TokenSpan { first: token, last: token })
    }

    /// Whether some of these tokens are in the set.
    pub fn overlaps(&self, tokens: TokenSpan) -> bool {
        self.not_before(tokens.first).is_some_and(|span| span.first <= tokens.last)
    }

    /// Whether all of these tokens are in the set.
    pub fn covers(&self, tokens: TokenSpan) -> bool {
        self.not_before(tokens.first).is_some_and(|span| span.first <= tokens.first && tokens.last <= span.last)
    }

    /// The first span that does not end before this token.
    fn not_before(&self, token: Token) -> Option<&TokenSpan> {
        self.spans.get(self.spans.partition_point(|span| span.last < token))
    }
}

/// The tokens that merges keep from a shard's older SSTables. The default keeps everything.
#[derive(Clone, Debug, Default)]
pub struct OwnedTokens {
    /// Highest generation of the SSTables from which data may be dropped. They hold no write from a time when this node
    /// owns a token outside of `by_table` again.
    pub through: u64,
    /// The data of a table that is missing is kept: guests for other owners, and records of Idempotency-Keys.
    pub by_table: Arc<BTreeMap<TableId, Arc<TokenSet>>>,
    /// Whether a clean-up rewrites an SSTable for a single key outside of `by_table`, and not only where that pays.
    pub is_exact: bool,
}

impl OwnedTokens {
    /// The tokens that a merge keeps of this SSTable; None if it keeps all.
    pub fn of(&self, sstable: &SstableMeta) -> Option<&Arc<TokenSet>> {
        if sstable.generation <= self.through { self.by_table.get(&sstable.table) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn token() -> impl Strategy<Value = Token> {
        prop_oneof![8 => -20i64..20, 1 => Just(i64::MIN), 1 => Just(i64::MAX)].prop_map(Token)
    }

    fn span() -> impl Strategy<Value = TokenSpan> {
        (token(), token()).prop_map(|(first, last)| TokenSpan { first, last })
    }

    proptest! {
        #[test]
        fn sets_are_combined_token_by_token(one in vec(span(), 0..6), other in vec(span(), 0..6)) {
            let (one, other): (TokenSet, TokenSet) = (one.into_iter().collect(), other.into_iter().collect());
            for token in (-21..21).chain([i64::MIN, i64::MAX]).map(Token) {
                let (in_one, in_other) = (one.contains(token), other.contains(token));
                prop_assert_eq!(one.union(&other).contains(token), in_one || in_other);
                prop_assert_eq!(one.intersection(&other).contains(token), in_one && in_other);
                prop_assert_eq!(one.without(&other).contains(token), in_one && !in_other);
            }
        }

        #[test]
        fn a_set_is_the_union_of_its_spans(spans in vec(span(), 0..8), asked in span()) {
            let set: TokenSet = spans.iter().copied().collect();
            let has = |token: i64| spans.iter().any(|span| span.contains(Token(token)));
            prop_assert!((-21..21).chain([i64::MIN, i64::MAX]).all(|token| set.contains(Token(token)) == has(token)));
            prop_assert!(set.spans.windows(2).all(|pair| pair[0].last.0 + 1 < pair[1].first.0));
            // Spans within the small tokens can be counted out.
            if -20 <= asked.first.0 && asked.first <= asked.last && asked.last.0 <= 20 {
                let mut tokens = asked.first.0..=asked.last.0;
                prop_assert_eq!(set.covers(asked), tokens.clone().all(has));
                prop_assert_eq!(set.overlaps(asked), tokens.any(has));
            }
        }
    }
}
