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
        ..Shape::default()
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
    Row {
        key: vec![vec![0; 4]],
        cells: vec![cells.iter().map(cell).collect()],
        own_stamp: None,
        shown_marker: Marker::Hidden,
    }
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
fn an_expired_cell_is_not_written() {
    let (shape, mut source) = (shape("bigint"), row(&[(1, 10)]));
    source.cells[0][0].stamp = Some(Stamp { timestamp: 10, expires: Some(5_000_000) });
    assert_eq!(plan(&shape, &source, None, Mode::Add, 4_000_000).len(), 1);
    assert_eq!(plan(&shape, &source, None, Mode::Add, 5_000_000), []);
    assert!(!source.has_expired(&shape, 4_000_000) && source.has_expired(&shape, 5_000_000));
}

/// The seconds until a row and its collection expire, 0 for never, and the kind of guess. `cells` are the TTLs that the source
/// shows, of cells that were written 5 s ago.
fn lives(cells: &[i64], has_collection: bool, default_ttl: u32, stated: [Option<u32>; 2]) -> (i64, i64, Option<Guess>) {
    const NOW: i64 = 1_000_000_000;
    let shape =
        Shape { default_ttl, ttls: StatedTtls { row: stated[0], collections: stated[1] }, ..shape("set<bigint>") };
    let mut source = row(if has_collection { &[(1, HIDDEN)] } else { &[] });
    for (order, ttl) in (0..).zip(cells) {
        let stamp = Stamp { timestamp: NOW - 5_000_000 + order, expires: (*ttl > 0).then(|| NOW + ttl * 1_000_000) };
        source.cells.push(vec![Cell { stamp: Some(stamp), ..row(&[(1, 0)]).cells[0][0].clone() }]);
    }
    let writes = plan(&shape, &source, None, Mode::Add, NOW);
    let seconds = |at: usize| writes.get(at).and_then(|it| it.stamp.expires).map_or(0, |it| (it - NOW) / 1_000_000);
    (seconds(0), seconds(1), source.guessed(&shape, NOW))
}

#[test]
fn hidden_ttls_follow_the_cells_that_show_theirs_unless_the_user_states_them() {
    use Guess::*;
    let none = [None, None];
    assert_eq!(lives(&[20], true, 0, none), (20, 20, Some(CollectionsExpire)), "INSERT .. USING TTL 20");
    assert_eq!(lives(&[20, 30], true, 900, none), (20, 30, Some(CollectionsExpire)));
    assert_eq!(lives(&[20, 0], true, 900, none), (20, 0, Some(CollectionsStay)));
    assert_eq!(lives(&[], true, 900, none), (900, 900, Some(CollectionsExpire)));
    assert_eq!(lives(&[], true, 900, [Some(0), None]), (0, 0, Some(CollectionsStay)), "INSERT .. USING TTL 0");
    assert_eq!(lives(&[20], true, 0, [None, Some(0)]), (20, 0, Some(CollectionsStay)));
    assert_eq!(lives(&[], true, 0, [None, Some(70)]), (70, 70, Some(CollectionsExpire)));

    assert_eq!(lives(&[], false, 0, none), (0, 0, Some(KeyOnlyStays)));
    assert_eq!(lives(&[], false, 900, none), (900, 0, Some(KeyOnlyExpires)));
    assert_eq!(lives(&[], false, 900, [Some(60), None]), (60, 0, Some(KeyOnlyExpires)));
    assert_eq!(lives(&[20], false, 900, none), (20, 0, Some(RowExpires)));
    assert_eq!(lives(&[20], false, 0, [Some(0), None]), (0, 0, Some(RowStays)));
    assert_eq!(lives(&[20], false, 0, [Some(26), None]), (20, 0, Some(RowExpires)), "the TTL of its cells");
    assert_eq!(lives(&[20], false, 0, [Some(60), None]), (55, 0, Some(RowExpires)), "counted from its write");
    assert_eq!(lives(&[20, 0], false, 0, none).2, None);
}

#[test]
fn a_hidden_ttl_that_decides_a_life_must_be_stated() {
    let needs = |cell: Option<i64>, has_collection: bool, [row, collections]: [Option<u32>; 2], shown_marker| {
        let shape = Shape { ttls: StatedTtls { row, collections }, ..shape("set<bigint>") };
        let mut source = Row { shown_marker, ..self::row(if has_collection { &[(1, HIDDEN)] } else { &[] }) };
        let stamp = |ttl: i64| Some(Stamp { timestamp: 0, expires: (ttl > 0).then_some(ttl * 1_000_000) });
        source
            .cells
            .extend(cell.map(|ttl| vec![Cell { stamp: stamp(ttl), ..self::row(&[(1, 0)]).cells[0][0].clone() }]));
        Vec::from_iter(source.unstated(&shape))
    };
    let (none, hidden) = ([None, None], Marker::Hidden);
    assert_eq!(needs(None, false, none, hidden), ["--row-ttl"], "only a key");
    assert_eq!(needs(Some(40), false, none, hidden), ["--row-ttl"], "the row may outlive its cells");
    assert_eq!(needs(Some(40), true, none, hidden), ["--row-ttl", "--collection-ttl"]);
    assert_eq!(needs(Some(0), true, none, hidden), ["--collection-ttl"]);
    assert_eq!(needs(Some(40), true, [None, Some(9)], hidden), ["--row-ttl"]);
    for (cell, has_collection, stated, marker) in [
        (Some(0), false, none, hidden),
        (Some(40), true, [Some(TTL_OF_CELLS); 2], hidden),
        (Some(40), true, [None, Some(0)], hidden),
        (None, true, [Some(9), None], hidden),
        (Some(40), false, none, Marker::Absent),
    ] {
        assert!(needs(cell, has_collection, stated, marker).is_empty());
    }
}

#[test]
fn a_collection_that_was_copied_without_the_ttl_of_its_row_is_found() {
    let (shape, mut source) = (shape("set<bigint>"), row(&[(1, HIDDEN)]));
    source.own_stamp = Some(Stamp { timestamp: 10, expires: Some(50_000_000) });
    assert_eq!(source.unexpiring_in(&shape, &row(&[(1, 10)]), 0), Some("v"));
    assert_eq!(source.unexpiring_in(&shape, &row(&[(1, 11)]), 0), None, "an application has written it");
    let stated = Shape { ttls: StatedTtls { row: None, collections: Some(0) }, ..shape };
    assert_eq!(source.unexpiring_in(&stated, &row(&[(1, 10)]), 0), None);
}

#[test]
fn a_row_of_a_compact_table_exists_only_through_its_cells() {
    let (shape, source) = (Shape { lacks_markers: true, ..shape("bigint") }, row(&[(1, 10)]));
    assert_eq!(Vec::from_iter(plan(&shape, &source, None, Mode::Add, 0).iter().map(|it| it.form)), [shape::Form::Set]);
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

#[test]
fn a_key_without_a_literal_is_named_by_its_bytes() {
    assert_eq!(shape("text").key_text(&[Vec::new()]), "k = blobAsint(0x)");
}
