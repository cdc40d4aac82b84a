//! Searches find every matching value, places sort as scans go, and scores rank as exact arithmetic does.

use crate::*;
use kula_lattice::{Cell, CellId, Row};
use kula_types::{ClusteringKey, ColumnId, DecoratedKey, Key, PartitionKey, Timestamp, Token};
use kula_values::{Decimal, Native, Type};
use proptest::{collection::vec, prelude::*};
use std::ops::{Bound, RangeBounds};

fn index(ty: Type, analyzer: Analyzer) -> Index {
    Index { id: IndexId(1), source: Source::Regular(ColumnId(5)), ty, part: Part::Whole, form: Form::Terms(analyzer) }
}

fn finds(index: &Index, search: &IndexQuery, value: &[u8]) -> bool {
    let cell = Cell::put(Key::delete_at(Timestamp::MIN), None, value.to_vec().into());
    let (row, mut is_found) = (Row::of_cell(CellId::simple(ColumnId(5)), cell), false);
    let Sought::Terms(ranges) = &search.sought else { panic!("{search:?}") };
    let entry = Entry { key: b"key", row: Some(b""), cells: Cells::Decoded(&row) };
    index.extract(entry, &mut Vec::new(), |term| {
        assert!(term.len() <= limits::TERM_PREFIX_BYTES + 8);
        is_found |= ranges.iter().any(|range| range.contains(&term.to_vec()));
    });
    is_found
}

/// Texts around the length at which a term is shortened.
fn text() -> impl Strategy<Value = String> {
    (prop_oneof![Just(0), 114..122_usize], "[ab\\x00]{0,4}").prop_map(|(length, end)| "a".repeat(length) + &end)
}

fn bound() -> impl Strategy<Value = Bound<String>> {
    prop_oneof![Just(Bound::Unbounded), text().prop_map(Bound::Included), text().prop_map(Bound::Excluded)]
}

fn place() -> impl Strategy<Value = (Vec<u8>, (u8, Vec<u8>, u8))> {
    let bytes = |least| vec(prop_oneof![Just(0), Just(1), Just(0xff_u8)], least..3);
    (
        bytes(1),
        prop_oneof![(prop_oneof![Just(0), Just(1), Just(3)], Just(vec![]), Just(0)), (Just(2), bytes(0), 0..2_u8)],
    )
}

proptest! {
    #[test]
    fn a_search_finds_every_matching_text(value in text(), other in text(), from in bound(), to in bound()) {
        let index = index(Type::TEXT, Analyzer::default());
        let is_found = |search: IndexQuery| finds(&index, &search, value.as_bytes());
        prop_assert_eq!(is_found(index.query_one_of([other.as_bytes()].into_iter())), value == other);
        let in_range = is_found(index.query_between(from.as_ref().map(String::as_bytes), to.as_ref().map(String::as_bytes)));
        let is_within = (from, to).contains(&value);
        prop_assert!(in_range == is_within || (in_range && value.len() > 100));
        prop_assert!(other.is_empty() || !value.starts_with(&other) || is_found(index.query_prefix(other.as_bytes())));
    }

    #[test]
    fn places_sort_by_partition_and_then_by_row(a in place(), b in place()) {
        let of = |(key, (tag, row, row_tag)): (Vec<u8>, (u8, Vec<u8>, u8))| {
            let (key, row) = (PartitionKey::copy_from(&key), ClusteringKey::copy_from(&row));
            match (tag, row_tag) {
                (0, _) => Place::Before(key),
                (1, _) => Place::Partition(key),
                (2, 0) => Place::BeforeRow(key, row),
                (2, _) => Place::Row(key, row),
                _ => Place::After(key),
            }
        };
        let (one, other) = (of(a.clone()), of(b.clone()));
        prop_assert_eq!(one.at(Token(1)).cmp(&other.at(Token(1))), a.cmp(&b));
        prop_assert_eq!(Place::of(&one.at(Token(1))), Some(one));
    }

    #[test]
    fn any_bytes_are_a_place_or_none(bytes in vec(prop_oneof![0..4_u8, Just(0xff)], 0..12)) {
        if let Some(place) = Place::of(&DecoratedKey::new(Token(0), PartitionKey::copy_from(&bytes))) {
            prop_assert!(bytes.starts_with(place.at(Token(0)).key.as_bytes()));
        }
    }

    #[test]
    fn scores_rank_as_exact_arithmetic_does(all in vec([1..9_i16, -9..9, -9..9], 1..40)) {
        let vector = |at: usize| Vec::from_iter(all.iter().flat_map(|it| f32::from(it[at]).to_be_bytes()));
        let dot = |a: usize, b: usize| all.iter().map(|it| f64::from(it[a] * it[b])).sum::<f64>();
        let exact = |similarity, at| match similarity {
            Similarity::DotProduct => dot(0, at),
            Similarity::Euclidean => 2.0 * dot(0, at) - dot(at, at),
            Similarity::Cosine => dot(0, at) / (dot(at, at) * dot(0, 0)).sqrt(),
        };
        for similarity in [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean] {
            let probe = Probe::new(similarity, &vector(0)).unwrap();
            let (scores, lead) = ([1, 2].map(|at| probe.score_of_value(&vector(at))), exact(similarity, 1) - exact(similarity, 2));
            prop_assert!(lead.is_nan() || lead.abs() < 1e-5 || (scores[0] > scores[1]) == (lead > 0.0));
        }
    }
}

#[test]
fn a_decimal_without_a_sortable_form_is_a_candidate_of_every_search() {
    let index = index(Native::Decimal.into(), Analyzer::default());
    let huge = Decimal { scale: i32::MIN, ..format!("1{}", "0".repeat(100)).parse::<Decimal>().unwrap() }.to_bytes();
    let one = "1".parse::<Decimal>().unwrap().to_bytes();
    assert!(finds(&index, &index.query_between(Bound::Excluded(&one), Bound::Unbounded), &huge));
    assert!(finds(&index, &index.query_between(Bound::Unbounded, Bound::Excluded(&huge)), &one));
}

#[test]
fn an_analyzer_makes_spellings_equal() {
    let all = Analyzer { ignores_case: true, normalizes: true, folds_to_ascii: true };
    assert_eq!(&*all.apply("E\u{301}ß ﬁØ 東が".as_bytes()), "ess fio 東が".as_bytes());
    assert_eq!(
        &*Analyzer { ignores_case: false, normalizes: false, ..all }.apply("Ǽe\u{301}".as_bytes()),
        "AEe\u{301}".as_bytes()
    );
    assert!(all.apply("ΟΔΟΣΑ".as_bytes()).starts_with(&all.apply("ΟΔΟΣ".as_bytes())));
    let index = index(Type::TEXT, all);
    assert!(finds(&index, &index.query_prefix(b"STRAS"), "Straße".as_bytes()));
}

#[test]
fn vectors_that_cannot_be_ranked_are_named_and_left_out() {
    let bytes = |vector: [f32; 2]| Vec::from_iter(vector.into_iter().flat_map(f32::to_be_bytes));
    let probe = Probe::new(Similarity::Cosine, &bytes([1.0, 2.0])).unwrap();
    for vector in [[f32::NAN, 1.0], [f32::INFINITY, 1.0], [1e18, 1.0], [0.0, -0.0]] {
        assert!(Similarity::Cosine.fault(&bytes(vector)).is_some() && probe.score_of_value(&bytes(vector)).is_none());
    }
    assert_eq!(probe.score_of_value(&bytes([1e-42, 0.0])), probe.score_of_value(&bytes([1e16, 0.0])));
}
