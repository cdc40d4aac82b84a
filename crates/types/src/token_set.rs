//! Spans and sets of tokens.

use crate::Token;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::fmt;

/// Tokens from `first` to `last`, both included.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TokenSpan {
    pub first: Token,
    pub last: Token,
}

impl TokenSpan {
    pub const ALL: TokenSpan = TokenSpan { first: Token::MIN, last: Token::MAX };

    pub fn contains(self, token: Token) -> bool {
        self.first <= token && token <= self.last
    }

    /// Estimates how much of `whole`, a size or count that is spread evenly over these tokens, lies in `part`.
    pub fn share(self, whole: u64, part: TokenSpan) -> u64 {
        let (first, last) = (self.first.max(part.first), self.last.min(part.last));
        if first > last {
            return 0;
        }
        let tokens = |first: Token, last: Token| u128::from(last.to_unsigned() - first.to_unsigned()) + 1;
        let share = u128::from(whole) * tokens(first, last) / tokens(self.first, self.last);
        u64::try_from(share).unwrap_or(u64::MAX)
    }

    /// Whether there is a token in both.
    pub fn overlaps(self, other: TokenSpan) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl fmt::Display for TokenSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}

/// A set of tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    pub fn all() -> TokenSet {
        TokenSpan::ALL.into()
    }

    pub fn is_all(&self) -> bool {
        self.spans == [TokenSpan::ALL]
    }

    /// The set's share of the ring, from 0 to 1.
    pub fn fraction(&self) -> f64 {
        let tokens: u128 = self.spans.iter().map(|span| u128::from(span.last.0.abs_diff(span.first.0)) + 1).sum();
        tokens as f64 / (1_u128 << u64::BITS) as f64
    }

    /// The first token of each span, and the first after it if there is one.
    pub(crate) fn borders(&self) -> impl Iterator<Item = Token> {
        self.spans.iter().flat_map(|span| [Some(span.first), span.last.0.checked_add(1).map(Token)]).flatten()
    }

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

impl Serialize for TokenSet {
    /// The gap of each border.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let pairs = std::iter::once(Token::MIN).chain(self.borders()).zip(self.borders());
        Vec::from_iter(pairs.map(|(before, border)| gaps::between(before, border))).serialize(to)
    }
}

impl<'de> Deserialize<'de> for TokenSet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<TokenSet, D::Error> {
        let (numbers, mut border) = (gaps::read(from)?, Token::MIN);
        let mut spans: Vec<TokenSpan> = Vec::with_capacity(numbers.len().div_ceil(2));
        for (position, gap) in numbers.into_iter().enumerate() {
            let next = gaps::after(border, gap).filter(|_| gap > 0 || position == 0);
            border = next.ok_or_else(|| D::Error::custom("the borders of a set of tokens do not ascend"))?;
            match spans.last_mut().filter(|span| span.last == Token::MAX) {
                Some(open) => open.last = Token(border.0 - 1),
                None => spans.push(TokenSpan { first: border, last: Token::MAX }),
            }
        }
        Ok(TokenSet { spans })
    }
}

/// The stored form of ascending borders. A *gap* is the distance from the border before, with its highest bits rotated to
/// the lowest place. Whole ring partitions then give small numbers.
pub(crate) mod gaps {
    use crate::Token;
    use serde::de::{Deserializer, SeqAccess, Visitor};
    use std::fmt;

    const ROTATION: u32 = 16;

    pub fn between(before: Token, border: Token) -> u64 {
        border.0.abs_diff(before.0).rotate_left(ROTATION)
    }

    pub fn after(before: Token, gap: u64) -> Option<Token> {
        before.0.checked_add_unsigned(gap.rotate_right(ROTATION)).map(Token)
    }

    /// Reads a list of numbers, and reserves no memory for the length that it claims.
    pub fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u64>, D::Error> {
        from.deserialize_seq(Numbers)
    }

    struct Numbers;

    impl<'de> Visitor<'de> for Numbers {
        type Value = Vec<u64>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of numbers")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u64>, A::Error> {
            std::iter::from_fn(|| list.next_element().transpose()).collect()
        }
    }
}
