//! Sets and functions of tokens against their values at single tokens.

use crate::{ByToken, Division, Token, TokenSet, TokenSpan};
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
        prop_assert!(set.spans().windows(2).all(|pair| pair[0].last.0 + 1 < pair[1].first.0));
        // Spans within the small tokens can be counted out.
        if -20 <= asked.first.0 && asked.first <= asked.last && asked.last.0 <= 20 {
            let mut tokens = asked.first.0..=asked.last.0;
            prop_assert_eq!(set.covers(asked), tokens.clone().all(has));
            prop_assert_eq!(set.overlaps(asked), tokens.any(has));
        }
    }

    #[test]
    fn a_function_has_one_form_and_is_combined_token_by_token(
        changes in vec((vec(span(), 0..4), 0..4u8), 0..6),
        asked in span(),
    ) {
        let tokens = || [i64::MIN, i64::MIN + 1].into_iter().chain(-21..21).chain([i64::MAX]).map(Token);
        let mut function = ByToken::uniform(0);
        for (spans, value) in changes {
            let set = TokenSet::from_iter(spans);
            let next = function.changed(&set, |it| *it = value);
            let expected = |token| if set.contains(token) { value } else { *function.at(token) };
            prop_assert!(tokens().all(|token| *next.at(token) == expected(token)));
            prop_assert_eq!(&next, &ByToken::from_starts(9, tokens().map(|token| (token, expected(token)))));
            let pairs = function.zip(&next, |old, new| (*old, *new));
            prop_assert_eq!((&pairs.map(|it| it.0), &pairs.map(|it| it.1)), (&function, &next));
            prop_assert_eq!(next.tokens_where(|it| *it == value), function.tokens_where(|it| *it == value).union(&set));
            prop_assert_eq!(TokenSet::from_iter(next.over(asked).map(|(span, _)| span)), asked.into());
            prop_assert_eq!(&read_back(&set), &set);
            if let Some(division) = next.division() {
                prop_assert_eq!(&ByToken::of_regions(read_back(division), next.values().to_vec()).unwrap(), &next);
            }
            function = next;
        }
    }
}

fn read_back<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    serde_json::from_slice(&serde_json::to_vec(value).unwrap()).unwrap()
}

#[test]
fn borders_are_stored_as_small_numbers_and_in_one_way_only() {
    let quarter = TokenSet::from(TokenSpan { first: Token(0), last: Token((1 << 62) - 1) });
    assert_eq!((quarter.fraction(), TokenSet::all().fraction()), (0.25, 1.0));
    let function = ByToken::uniform(0).changed(&quarter, |it| *it = 1);
    let stored = serde_json::to_string(&(TokenSet::all(), &quarter, function.division())).unwrap();
    assert_eq!(stored, "[[0],[32768,16384],[32768,1,16384,0]]");
    for text in ["[0,0]", "[1,1,0]", "[65535,1]"] {
        assert!(serde_json::from_str::<TokenSet>(text).is_err(), "{text}");
    }
    for text in ["[]", "[1]", "[0,1]", "[1,0]", "[1,2]", "[1,1,1,1]", "[65535,1,1,0]"] {
        assert!(serde_json::from_str::<Division>(text).is_err(), "{text}");
    }
    for values in [vec![1], vec![1, 1], vec![1, 2, 3]] {
        assert_eq!(ByToken::of_regions(function.division().unwrap().clone(), values), None);
    }
}
