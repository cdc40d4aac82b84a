//! A value for each token of the ring, which is constant between borders.

use crate::{Division, Map, Set, Token, TokenSet, TokenSpan};
use std::{fmt, hash::Hash, sync::Arc};

/// Equal functions have equal forms, and one without borders needs no allocation. A clone shares its memory, and a
/// comparison looks only at the distinct values.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ByToken<T>(Form<T>);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Form<T> {
    Uniform(T),
    Divided(Arc<Divided<T>>),
}

#[derive(PartialEq, Eq, Hash)]
struct Divided<T> {
    division: Division,
    /// The value of each region. Invariant: there are at least two, and no two are equal.
    values: Vec<T>,
}

impl<T> ByToken<T> {
    pub const fn uniform(value: T) -> Self {
        ByToken(Form::Uniform(value))
    }

    #[inline]
    pub fn at(&self, token: Token) -> &T {
        self.piece_at(token).1
    }

    /// The longest span around a token that has one value.
    #[inline]
    pub fn piece_at(&self, token: Token) -> (TokenSpan, &T) {
        self.piece(self.position_of(token))
    }

    /// The pieces within these tokens, in ascending order. Neighbours have different values.
    pub fn over(&self, tokens: TokenSpan) -> impl Iterator<Item = (TokenSpan, &T)> {
        (self.position_of(tokens.first)..=self.position_of(tokens.last)).map(move |position| {
            let (TokenSpan { first, last }, value) = self.piece(position);
            (TokenSpan { first: first.max(tokens.first), last: last.min(tokens.last) }, value)
        })
    }

    pub fn as_uniform(&self) -> Option<&T> {
        self.values().first().filter(|_| self.division().is_none())
    }

    /// The distinct values, in the order of their first tokens.
    pub fn values(&self) -> &[T] {
        match &self.0 {
            Form::Uniform(value) => std::slice::from_ref(value),
            Form::Divided(divided) => &divided.values,
        }
    }

    /// The regions to which `values` belong; None if all tokens have one value.
    #[inline]
    pub fn division(&self) -> Option<&Division> {
        match &self.0 {
            Form::Uniform(_) => None,
            Form::Divided(divided) => Some(&divided.division),
        }
    }

    pub fn tokens_where(&self, holds: impl Fn(&T) -> bool) -> TokenSet {
        self.over(TokenSpan::ALL).filter(|(_, value)| holds(value)).map(|(span, _)| span).collect()
    }

    /// Calls `convert` once for each distinct value.
    pub fn map<U: Clone + Eq + Hash>(&self, convert: impl FnMut(&T) -> U) -> ByToken<U> {
        let (mut values, mut known) = (Vec::new(), Map::default());
        let regions = Vec::from_iter(self.values().iter().map(convert).map(|it| number(it, &mut values, &mut known)));
        match self.division() {
            Some(division) if values.len() == regions.len() => ByToken::divided(division.clone(), values),
            _ => ByToken::of_pieces(self.starts().iter().map(|(first, region)| (*first, regions[*region])), values),
        }
    }

    /// Combines two functions token by token. Calls `combine` once for each distinct pair of values.
    pub fn zip<U, V: Clone + Eq + Hash>(&self, other: &ByToken<U>, mut combine: impl FnMut(&T, &U) -> V) -> ByToken<V> {
        if let Some(theirs) = other.as_uniform() {
            return self.map(|own| combine(own, theirs));
        }
        overlay(self.starts(), other.starts())
            .map(|(own, theirs)| combine(&self.values()[*own], &other.values()[*theirs]))
    }

    #[inline]
    fn position_of(&self, token: Token) -> usize {
        self.division().map_or(0, |division| division.position_of(token))
    }

    #[inline]
    fn piece(&self, position: usize) -> (TokenSpan, &T) {
        match &self.0 {
            Form::Uniform(value) => (TokenSpan::ALL, value),
            Form::Divided(divided) => {
                let (span, region) = divided.division.piece(position);
                (span, &divided.values[region])
            }
        }
    }

    fn starts(&self) -> &[(Token, usize)] {
        self.division().map_or(&[(Token::MIN, 0)], Division::pieces)
    }

    fn divided(division: Division, values: Vec<T>) -> Self {
        ByToken(Form::Divided(Arc::new(Divided { division, values })))
    }

    /// `values` are distinct, and in the order of their first pieces.
    fn of_pieces(pieces: impl IntoIterator<Item = (Token, usize)>, mut values: Vec<T>) -> Self {
        if values.len() == 1 {
            return ByToken::uniform(values.remove(0));
        }
        let mut pieces = Vec::from_iter(pieces);
        pieces.dedup_by_key(|(_, region)| *region);
        ByToken::divided(Division::new(pieces, values.len()), values)
    }
}

impl<T: Clone + Eq + Hash> ByToken<T> {
    /// The function that begins with `first`, and takes each later value from its token on. The tokens must not descend.
    pub fn from_starts(first: T, later: impl IntoIterator<Item = (Token, T)>) -> Self {
        let (mut pieces, mut values, mut known) = (Vec::new(), Vec::new(), Map::default());
        let mut starts = std::iter::once((Token::MIN, first)).chain(later).peekable();
        while let Some((first, value)) = starts.next() {
            let next = starts.peek().map(|(next, _)| *next);
            assert!(next.is_none_or(|next| first <= next), "pieces are given in ascending order");
            if next != Some(first) {
                pieces.push((first, number(value, &mut values, &mut known)));
            }
        }
        ByToken::of_pieces(pieces, values)
    }

    /// The function with this `division` and these `values`; None unless each region has a value of its own.
    pub fn of_regions(division: Division, values: Vec<T>) -> Option<Self> {
        let is_canonical = values.len() == division.regions() && Set::from_iter(&values).len() == values.len();
        is_canonical.then(|| ByToken::divided(division, values))
    }

    /// The function after a change of the values at these tokens.
    #[must_use]
    pub fn changed(&self, tokens: &TokenSet, mut change: impl FnMut(&mut T)) -> Self {
        let is_inside = ByToken::from_starts(false, tokens.borders().zip([true, false].into_iter().cycle()));
        self.zip(&is_inside, |value, is_inside| {
            let mut value = value.clone();
            if *is_inside {
                change(&mut value);
            }
            value
        })
    }

    /// The same function, in the memory of an equal division among `known`. A new division is added to them.
    #[must_use]
    pub fn sharing(self, known: &mut Set<Division>) -> Self {
        let Some(own) = self.division() else { return self };
        if let Some(shared) = known.get(own) {
            return ByToken::divided(shared.clone(), self.values().to_vec());
        }
        known.insert(own.clone());
        self
    }
}

/// The position of a value among the distinct `values`, which it joins if it is new.
fn number<T: Clone + Eq + Hash>(value: T, values: &mut Vec<T>, known: &mut Map<T, usize>) -> usize {
    *known.entry(value).or_insert_with_key(|value| {
        values.push(value.clone());
        values.len() - 1
    })
}

/// The regions that each token has in two divisions.
fn overlay(one: &[(Token, usize)], other: &[(Token, usize)]) -> ByToken<(usize, usize)> {
    let (mut one, mut other, mut regions) = (one.iter().peekable(), other.iter().peekable(), (0, 0));
    let starts = std::iter::from_fn(|| {
        let first = one.peek().into_iter().chain(other.peek()).map(|piece| piece.0).min()?;
        regions.0 = one.next_if(|piece| piece.0 == first).map_or(regions.0, |piece| piece.1);
        regions.1 = other.next_if(|piece| piece.0 == first).map_or(regions.1, |piece| piece.1);
        Some((first, regions))
    });
    ByToken::from_starts((0, 0), starts)
}

impl<T: Default> Default for ByToken<T> {
    fn default() -> Self {
        ByToken::uniform(T::default())
    }
}

impl<T> From<T> for ByToken<T> {
    fn from(value: T) -> Self {
        ByToken::uniform(value)
    }
}

impl<T: fmt::Debug> fmt::Debug for ByToken<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.over(TokenSpan::ALL).map(|(span, value)| (span.first, value))).finish()
    }
}
