//! The writes for lists and counters against what the target holds, and the verdicts of the comparison.

use super::{writes::plan, *};
use kula_values::{Type, to_literal};

fn shape(ty: &str) -> Shape {
    let column = |name: &str, ty| Column { name: name.into(), ty: Type::parse_plain(ty).unwrap(), is_static: false };
    Shape {
        table: "k.t".into(),
        key: vec![column("k", "int")],
        partition_columns: 1,
        columns: vec![column("v", ty)],
        default_ttl: 0,
    }
}

/// The timestamp of a cell whose cluster shows none.
const HIDDEN: i64 = -1;

/// A row of numbers, each with its timestamp.
fn row(cells: &[(i64, i64)]) -> Row {
    let cell = |&(value, timestamp): &(i64, i64)| Cell {
        key: Vec::new(),
        field: 0,
        value: value.to_be_bytes().into(),
        stamp: (timestamp != HIDDEN).then_some(Stamp { timestamp, expires: None }),
    };
    Row { key: vec![vec![0; 4]], cells: vec![cells.iter().map(cell).collect()] }
}

fn writes(ty: &str, source: &[(i64, i64)], target: &[(i64, i64)], mode: Mode) -> String {
    let (shape, source) = (shape(ty), row(source));
    let texts = plan(&shape, &source, Some(&row(target)), mode, 100).into_iter().filter_map(|write| {
        let value = write
            .values
            .into_values()
            .next()?
            .map_or("null".into(), |it| to_literal(&shape.columns[0].ty, &it).unwrap());
        Some(format!("{:?} {value} @{}", write.form, write.stamp.timestamp))
    });
    Vec::from_iter(texts).join("; ")
}

#[test]
fn a_list_keeps_its_order_and_timestamps_and_is_never_doubled() {
    let list = |source: &[_], target: &[_]| writes("list<bigint>", source, target, Mode::Add);
    let mixed = [(1, 30), (2, 10), (3, 10)];
    assert_eq!(list(&[(1, 10), (2, 10)], &[]), "Insert [1, 2] @10");
    assert_eq!(list(&mixed, &[]), "Set null @9; Add [1] @30; Add [2, 3] @10");
    assert_eq!(list(&mixed, &mixed), "");
    assert_eq!(list(&mixed, &mixed[..1]), "Add [2, 3] @10", "an interrupted write goes on");
    assert_eq!(list(&mixed, &[(9, 31)]), "", "the application's newer list stays");
    assert_eq!(list(&[(1, 10)], &[(9, 5)]), "Insert [1] @10");
    assert_eq!(list(&[(1, 10)], &[(1, 10), (1, 10)]), "Set [1] @13", "a doubled list is replaced from above");
    assert_eq!(list(&[(1, 10)], &[(1, 13)]), "");
}

#[test]
fn a_set_is_added_to_unless_it_is_mended() {
    let set = |mode| writes("set<bigint>", &[(1, 20), (2, 10), (3, 20)], &[], mode);
    assert_eq!(set(Mode::Add), "Add {2} @10; Add {1, 3} @20");
    assert_eq!(set(Mode::Replace), "Set null @9; Add {2} @10; Add {1, 3} @20");
}

#[test]
fn a_counter_gets_its_difference() {
    let counter = |source: &[_], target: &[_]| writes("counter", source, target, Mode::Add);
    assert_eq!(counter(&[(5, 0)], &[(8, 0)]), "Add -3 @0");
    assert_eq!(counter(&[(5, 0)], &[(5, 0)]), "");
    assert_eq!(counter(&[(0, 0)], &[]), "Add 0 @0");
    assert_eq!(counter(&[(i64::MAX, 0)], &[(-2, 0)]), format!("Add {} @0; Add 2 @0", i64::MAX));
}

#[test]
fn an_expired_cell_is_not_written_and_only_a_default_ttl_lets_a_guess_expire() {
    let (shape, mut source) = (shape("bigint"), row(&[(1, 10)]));
    source.cells[0][0].stamp = Some(Stamp { timestamp: 10, expires: Some(5_000_000) });
    assert_eq!(plan(&shape, &source, None, Mode::Add, 4_000_000).len(), 1);
    assert_eq!(plan(&shape, &source, None, Mode::Add, 5_000_000), []);
    assert_eq!(source.guess(&shape, 0), Stamp { timestamp: 10, expires: None });
    let shape = Shape { default_ttl: 60, ..shape };
    assert_eq!(source.guess(&shape, 0).expires, Some(60_000_000));
    source.cells.push(row(&[(2, 20)]).cells.remove(0));
    assert_eq!(source.guess(&shape, 0).expires, None);
}

#[test]
fn values_earlier_timestamps_and_expiries_beyond_two_seconds_differ() {
    let expiring = |value, timestamp, seconds: i64| {
        let mut row = row(&[(value, timestamp)]);
        row.cells[0][0].stamp = Some(Stamp { timestamp, expires: Some(seconds * 1_000_000) });
        row
    };
    let against = |target: Row| compare(&shape("bigint"), Some(&expiring(1, 10, 100)), Some(&target));
    assert_eq!((against(expiring(1, 10, 102)), against(expiring(1, 11, 100))), (Likeness::Same, Likeness::Later));
    for target in [expiring(2, 10, 100), expiring(1, 9, 100), expiring(1, 10, 103), row(&[(1, 10)]), row(&[])] {
        assert!(matches!(against(target), Likeness::Differs(_)));
    }
}

#[test]
fn a_list_with_hidden_timestamps_is_replaced_from_above() {
    assert_eq!(writes("list<bigint>", &[(2, 10)], &[(1, HIDDEN), (2, HIDDEN)], Mode::Add), "Set [2] @103");
    let appended = |mode| writes("list<bigint>", &[(1, HIDDEN), (3, HIDDEN)], &[(3, 50)], mode);
    assert_eq!([appended(Mode::Add), appended(Mode::Replace)], ["", "Set [1, 3] @53"]);
}
