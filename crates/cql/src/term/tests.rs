//! `testdata/terms.txt`: terms with the type that is wanted, and the literals of their values. And the ways of values that
//! come with a request.

use super::{Context, Label, NoInputs, Preparer, Term};
use crate::{
    definitions::Definitions,
    fixture,
    markers::{Datum, Markers},
    protocol::{BoundValue, Values},
    refusal::Refusal,
    syntax::{InsertValues, Modification, Offset, Statement, parse},
};
use kula_values::{Native, Type, to_literal};
use proptest::prelude::*;
use std::fmt::Write;

/// The term with its markers. `*` is any type.
fn prepared(ty: &str, term: &str) -> Result<(Term, Markers), Refusal> {
    let scope = fixture::shop();
    let text = format!("INSERT INTO t (c) VALUES ({term})");
    let cast = format!("INSERT INTO t (c) VALUES (CAST(1 AS {ty}))");
    let ty = if ty == "*" { None } else { Some(with_value(&cast, |term| type_of_cast(term, scope))) };
    let orders = &scope.definitions.keyspace("shop").unwrap().tables["orders"];
    let mut markers = Markers::default();
    let term = with_value(&text, |term| {
        let mut preparer = Preparer { scope, table: orders, markers: &mut markers, inputs: &mut NoInputs };
        match &ty {
            Some(ty) => preparer.term(term, &Label::Name("c"), ty),
            None => preparer.untyped(term, &Label::Name("c")),
        }
    })?;
    Ok((term, markers))
}

fn type_of_cast(term: &crate::syntax::Term, scope: crate::scope::Scope) -> Type {
    let crate::syntax::TermKind::Cast(cast) = &term.kind else { panic!("{term}") };
    scope.ty(&cast.ty, Offset(0)).unwrap()
}

fn with_value<T>(insert: &str, take: impl FnOnce(&crate::syntax::Term) -> T) -> T {
    let parsed = parse(insert).unwrap_or_else(|error| panic!("{insert}: {error}"));
    match &parsed.statement {
        Statement::Modification(Modification::Insert(insert)) => match &insert.values {
            InsertValues::Columns { values, .. } => take(&values[0]),
            InsertValues::Json { .. } => panic!("{insert}"),
        },
        other => panic!("{other}"),
    }
}

fn evaluated(term: &Term, bound: &[Datum]) -> Result<Datum, Refusal> {
    term.evaluate(Context { bound, inputs: &[], moment: &fixture::moment() })
}

fn shown(ty: &str, term: &str) -> Result<String, Refusal> {
    let (term, _) = prepared(ty, term)?;
    let value = match evaluated(&term, &[])? {
        Datum::Unset => "unset".into(),
        Datum::Null => "null".into(),
        Datum::Value(value) => to_literal(&term.ty, &value).unwrap(),
    };
    Ok(if ty == "*" { format!("{value} ({})", term.ty) } else { value })
}

#[test]
fn terms_have_the_values_and_faults_that_a_person_has_read() {
    let mut output = String::new();
    for line in include_str!("../../testdata/terms.txt").lines() {
        let Some((ty, term)) = line.split_once(": ").filter(|_| !line.starts_with('#')) else {
            writeln!(output, "{line}").unwrap();
            continue;
        };
        let result = shown(ty, term).unwrap_or_else(|refusal| format!("{} {refusal}", refusal.code().code));
        writeln!(output, "{line}\n    {result}").unwrap();
    }
    insta::assert_snapshot!("terms", output);
}

#[test]
fn markers_are_named_after_what_they_are_for() {
    let names = |ty: &str, term: &str| {
        let (_, markers) = prepared(ty, term).unwrap();
        markers.iter().map(|marker| format!("{} {}", marker.name, marker.ty)).collect::<Vec<_>>()
    };
    assert_eq!(names("int", "?"), ["c int"]);
    assert_eq!(names("int", ":Total"), ["total int"]);
    assert_eq!(names("map<text, int>", "{?: ?}"), ["key(c) text", "value(c) int"]);
    assert_eq!(names("tuple<int, text>", "(?, ?)"), ["c[0] int", "c[1] text"]);
    assert_eq!(names("address", "{zip: ?}"), ["c.zip int"]);
    assert_eq!(names("bigint", "token(?)"), ["arg0(system.token) text"]);
    assert_eq!(names("int", "? + 1"), ["value int"]);
    assert_eq!(names("timestamp", "? - 1h"), ["value timestamp"]);
    assert_eq!(names("date", "(? + 2d) - ?"), ["value date", "value duration"]);
    assert_eq!(names("smallint", "2 * (? + 4)"), ["value smallint"]);
}

#[test]
fn a_literal_without_a_natural_type_takes_that_of_the_argument() {
    let create = "CREATE TABLE pairs (key frozen<list<frozen<tuple<int, text>>>> PRIMARY KEY, note text)";
    let definitions = Definitions::of(&fixture::schema(&[create]));
    let scope = fixture::scope(&definitions);
    let table = &definitions.keyspace("shop").unwrap().tables["pairs"];
    for key in ["[(null, 'a')]", "[(1, null)]", "[(?, 'a')]", "[?]"] {
        let mut markers = Markers::default();
        let token = with_value(&format!("INSERT INTO t (c) VALUES (token({key}))"), |term| {
            let mut preparer = Preparer { scope, table, markers: &mut markers, inputs: &mut NoInputs };
            preparer.untyped(term, &Label::Name("c"))
        });
        assert!(token.is_ok(), "{key}: {token:?}");
    }
}

#[test]
fn values_are_bound_by_position_or_by_name() {
    let (term, markers) = prepared("list<int>", "[:b, :a, :b]").unwrap();
    let int = |number: i32| number.to_be_bytes();
    let (one, two) = (int(1), int(2));
    let literal = |values: &Values| {
        let bound = markers.bind(values)?;
        match evaluated(&term, &bound)? {
            Datum::Value(value) => Ok(to_literal(&term.ty, &value).unwrap()),
            other => Ok(format!("{other:?}")),
        }
    };
    let named = Values::named([("a", BoundValue::Bytes(&one)), ("b", BoundValue::Bytes(&two))]);
    assert_eq!(literal(&named), Ok("[2, 1, 2]".into()));
    let by_position = Values::of([&one, &one, &two].map(|value| BoundValue::Bytes(value)));
    assert_eq!(literal(&by_position), Ok("[1, 1, 2]".into()));
    let fault = |values: &Values| literal(values).map_err(|refusal: Refusal| refusal.to_string()).unwrap_err();
    assert_eq!(fault(&Values::of([BoundValue::Null])), "the statement has 3 bind markers, and 1 values came with it");
    assert_eq!(fault(&Values::named([("b", BoundValue::Null)])), "no value came for the marker a");
    assert_eq!(fault(&Values::of([BoundValue::Bytes(&[1]); 3])), "b: a value of type int has 4 bytes, not 1 bytes");
    assert_eq!(fault(&Values::of([BoundValue::Unset; 3])), "a part of a value cannot be unset");
}

#[test]
fn one_value_in_many_places_makes_no_value_without_bound() {
    let many = format!("[{}:a]", ":a, ".repeat(40));
    let (term, markers) = prepared("list<text>", &many).unwrap();
    let long = vec![b'a'; 1 << 20];
    let bound = markers.bind(&Values::named([("a", BoundValue::Bytes(&long))])).unwrap();
    let refusal = evaluated(&term, &bound).unwrap_err();
    assert_eq!(refusal.code().code, "K1205");
}

#[test]
fn the_deepest_terms_get_their_types_in_linear_time_and_within_the_stack() {
    let chain = format!("{}1", "(1 * 1) + ".repeat(crate::limits::TERM_DEPTH_MAX - 1));
    assert_eq!(shown("smallint", &chain), Ok("256".into()));
    assert_eq!(shown("int", &format!("({chain}) + {chain}")), Ok("512".into()));
    let within_literals =
        (0..15).fold("1".to_owned(), |inner, _| format!("collection_max([0, {inner}]){}", " + 1".repeat(250)));
    assert_eq!(shown("int", &within_literals), Ok("3751".into()));
    let nested = format!("{}?{}", "1 + abs(".repeat(20), ")".repeat(20));
    assert_eq!(prepared("smallint", &nested).unwrap().1.iter().next().unwrap().ty, Native::Smallint.into());
}

proptest! {
    #[test]
    fn numbers_come_back_from_the_text_of_a_statement(number: i64, double: f64, is_negative: bool) {
        prop_assert_eq!(shown("bigint", &number.to_string()), Ok(number.to_string()));
        prop_assert_eq!(shown("varint", &number.to_string()), Ok(number.to_string()));
        let double = if is_negative { -double.abs() } else { double.abs() };
        let literal = to_literal(&Native::Double.into(), &double.to_be_bytes()).unwrap();
        prop_assert_eq!(shown("double", &literal), Ok(literal));
    }

    #[test]
    fn sums_of_integers_are_exact_or_refused(a: i32, b: i32) {
        for (operator, exact) in [("+", a.checked_add(b)), ("-", a.checked_sub(b)), ("*", a.checked_mul(b)), ("/", a.checked_div(b)), ("%", a.checked_rem(b))] {
            let computed = shown("int", &format!("{a} {operator} ({b})")).ok();
            prop_assert_eq!(computed, exact.map(|exact| exact.to_string()), "{} {} {}", a, operator, b);
        }
    }

    #[test]
    fn any_text_comes_back(text in any::<String>()) {
        let literal = format!("'{}'", text.replace('\'', "''"));
        prop_assert_eq!(shown("text", &literal), Ok(literal));
    }
}
