//! Markers, the reads that a statement makes, and its bounds.

use super::store::{Read, Store};
use crate::{
    fixture,
    limits::{PAGE_BYTES, READ_ROWS_MAX},
    markers::Datum,
    select::Position,
};
use bytes::Bytes;
use kula_coordinator::ScanPosition;
use kula_types::{PartitionKey, Token};
use proptest::{collection::vec, prelude::*};

fn int(value: i32) -> Datum {
    Datum::Value(Bytes::copy_from_slice(&value.to_be_bytes()))
}

fn text(value: &'static str) -> Datum {
    Datum::Value(value.into())
}

/// The shop, with so many orders of `ada`. Only the last in the partition's order has a note.
fn shop(orders: i32) -> Store {
    let mut store = Store::new(fixture::SHOP);
    for item in 1..=orders {
        let note = if item == orders { "'last'" } else { "null" };
        store.write(&format!("INSERT INTO orders (customer, at, item, note) VALUES ('ada', 0, {item}, {note})"));
    }
    store
}

#[test]
fn markers_have_the_names_and_types_that_drivers_know() {
    let markers = |text| {
        let markers = shop(0).plan(text).unwrap().markers;
        let named: Vec<String> = markers.iter().map(|marker| format!("{}: {}", marker.name, marker.ty)).collect();
        (named.join(", "), markers.partition_key)
    };
    let by_key = "SELECT kind FROM events WHERE day = ? AND tenant = :who AND id IN ? PER PARTITION LIMIT ? LIMIT ?";
    let names = "day: date, who: int, in(id): list<uuid>, [per_partition_limit]: int, [limit]: int";
    assert_eq!(markers(by_key), (names.into(), vec![1, 0]));
    let by_token = "SELECT max(scores[?]) FROM people WHERE token(id) > ? AND scores CONTAINS ? AND scores CONTAINS KEY ? \
                    ALLOW FILTERING";
    let names = "key(scores): text, partition key token: bigint, value(scores): int, key(scores): text";
    assert_eq!(markers(by_token), (names.into(), vec![]));
    let by_tuple = "SELECT note FROM orders WHERE customer = ? AND (at, item) > (?, ?)";
    assert_eq!(markers(by_tuple), ("customer: text, at: timestamp, item: int".into(), vec![0]));
}

#[test]
fn markers_in_tuples_and_brackets_are_named_after_their_columns() {
    let plan = shop(0).plan("SELECT note FROM orders WHERE customer = 'ada' AND (at, item) > (?, ?)").unwrap();
    assert_eq!(plan.markers.iter().map(|marker| marker.name.to_string()).collect::<Vec<_>>(), ["at", "item"]);
    let plan = shop(0).plan("SELECT tags[?] FROM orders").unwrap();
    assert_eq!(plan.markers.iter().map(|marker| marker.name.to_string()).collect::<Vec<_>>(), ["value(tags)"]);
}

#[test]
fn a_row_that_had_values_only_in_a_dropped_column_is_gone_and_counts_towards_no_limit() {
    let mut store = shop(0);
    store.write("UPDATE orders SET note = 'x' WHERE customer = 'ada' AND at = 0 AND item = 1");
    store.write("INSERT INTO orders (customer, at, item, note) VALUES ('ada', 0, 2, 'x')");
    store.write("UPDATE orders SET note = 'x', tags = {'a'} WHERE customer = 'ada' AND at = 0 AND item = 3");
    store.write("UPDATE orders SET owner = 'x' WHERE customer = 'bob'");
    store.redefine(&[fixture::SHOP, &["ALTER TABLE orders DROP (note, owner)"]].concat());
    let item = |item: i32| vec![Some(item.to_be_bytes().to_vec())];
    assert_eq!(store.select("SELECT item FROM orders"), [item(2), item(3)]);
    assert_eq!(store.select("SELECT item FROM orders PER PARTITION LIMIT 1"), [item(2)]);
    assert_eq!(store.select("SELECT item FROM orders WHERE customer = 'ada' LIMIT 1"), [item(2)]);
}

#[test]
fn the_operators_of_cassandra_6_read_the_same_slices_as_the_earlier_ones() {
    let store = shop(6);
    let read = |items: &str| {
        let rows = store.select(&format!("SELECT item FROM orders WHERE customer = 'ada' AND at = 0 AND {items}"));
        let slices = store.reads.take().into_iter().flat_map(|read| match read {
            Read::Rows(selection) => selection.slices,
            other => panic!("{other:?}"),
        });
        (rows, Vec::from_iter(slices))
    };
    assert_eq!(read("item BETWEEN 2 AND 4"), read("item >= 2 AND item <= 4"));
    let [before, between, after] = ["item < 2", "item > 2 AND item < 5", "item > 5"].map(read);
    let joined = ([before.0, between.0, after.0].concat(), [before.1, between.1, after.1].concat());
    assert_eq!(read("item NOT IN (5, 2)"), joined);
}

#[test]
fn the_marker_of_one_column_in_brackets_is_a_tuple() {
    let store = shop(3);
    let plan = store.plan("SELECT item FROM orders WHERE customer = 'ada' AND at = 0 AND (item) > ?").unwrap();
    assert_eq!(
        Vec::from_iter(plan.markers.iter().map(|it| format!("{} {}", it.name, it.ty))),
        ["(item) frozen<tuple<int>>"]
    );
    let two = Datum::Value(Bytes::from_static(&[0, 0, 0, 4, 0, 0, 0, 2]));
    assert_eq!(store.page(&plan, &[two], None, None).unwrap().rows, [[Some(3_i32.to_be_bytes().to_vec())]]);
}

#[test]
fn an_unset_limit_is_none_and_a_null_one_is_refused() {
    let store = shop(3);
    let plan = store.plan("SELECT item FROM orders WHERE customer = ? LIMIT ?").unwrap();
    let rows = |limit| store.page(&plan, &[text("ada"), limit], None, None).map(|page| page.rows.len()).ok();
    assert_eq!([int(2), Datum::Unset, Datum::Null, int(-1)].map(rows), [Some(2), Some(3), None, None]);
}

#[test]
fn a_read_asks_for_no_more_than_is_shown() {
    let store = shop(30);
    let reads = |text: &str| {
        store.page(&store.plan(text).unwrap(), &[], Some(20), None).unwrap();
        let brief = |read: Read| match read {
            Read::Rows(rows) => (rows.slices[0].is_row(), rows.rows_max, rows.has_statics),
            other => panic!("{other:?}"),
        };
        store.reads.take().into_iter().map(brief).collect::<Vec<_>>()
    };
    assert_eq!(reads("SELECT note FROM orders WHERE customer = 'ada' AND at = 0 AND item = 7")[0], (true, 20, false));
    assert_eq!(reads("SELECT note FROM orders WHERE customer = 'ada' AND at = 0 LIMIT 3"), [(false, 3, false)]);
    assert_eq!(reads("SELECT note FROM orders WHERE customer = 'ada'"), [(false, 20, true)]);
    assert_eq!(reads("SELECT DISTINCT owner FROM orders WHERE customer IN ('ada', 'bob')"), [(false, 1, true); 2]);
    assert_eq!(reads("SELECT count(*) FROM orders WHERE customer = 'ada' AND at = 0"), [(false, READ_ROWS_MAX, false)]);
    assert_eq!(reads("SELECT note FROM orders WHERE customer = 'ada' AND at IN ()"), []);
}

#[test]
fn a_page_that_finds_nothing_for_long_ends_and_the_next_goes_on() {
    let mut store = shop(100);
    store.row_budget = vec![1];
    for condition in ["", "customer = 'ada' AND"] {
        let text = format!("SELECT item FROM orders WHERE {condition} note = 'last' ALLOW FILTERING");
        let rows: Vec<usize> = store.pages(&text, Some(5_000)).unwrap().iter().map(Vec::len).collect();
        assert_eq!(rows, [0, 0, 0, 1]);
        assert_eq!(store.select(&text).len(), 1, "a result that is not paged is whole");
    }
    let counted = store.pages("SELECT count(*) FROM orders", Some(1)).unwrap();
    assert_eq!(counted, [[[Some(100_i64.to_be_bytes().to_vec())]]]);
}

#[test]
fn a_driver_gets_a_full_page_however_long_nothing_is_found() {
    let mut store = shop(100);
    (store.row_budget, store.takes_short_pages) = (vec![1], false);
    for (selectors, clause) in
        [("item", ""), ("item", "customer = 'ada' AND"), ("count(*)", "customer IN ('ada', 'bob') AND")]
    {
        let groups = if selectors == "item" { "" } else { "GROUP BY customer, at, item" };
        let text = format!("SELECT {selectors} FROM orders WHERE {clause} note = 'last' {groups} ALLOW FILTERING");
        assert_eq!(Vec::from_iter(store.pages(&text, Some(5_000)).unwrap().iter().map(Vec::len)), [1], "{text}");
    }
}

#[test]
fn the_rest_of_a_partition_that_has_no_more_to_show_is_not_read() {
    let mut store = shop(100);
    store.row_budget = vec![2];
    assert!(store.select("SELECT item FROM orders WHERE owner = 'nobody' ALLOW FILTERING").is_empty());
    assert_eq!(store.reads.take().len(), 2);
}

#[test]
fn large_rows_end_only_a_short_page_early_and_a_page_that_cannot_fit_is_refused() {
    let mut store = shop(12);
    let items = (1..=12).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    let note = "n".repeat(PAGE_BYTES / 8);
    store.write(&format!("UPDATE orders SET note = '{note}' WHERE customer = 'ada' AND at = 0 AND item IN ({items})"));
    let rows: Vec<usize> = store.pages("SELECT note FROM orders", Some(5_000)).unwrap().iter().map(Vec::len).collect();
    assert_eq!(rows, [8, 4]);
    store.takes_short_pages = false;
    for text in [
        "SELECT note FROM orders",
        "SELECT note FROM orders WHERE customer = 'ada'",
        "SELECT note FROM orders WHERE customer IN ('ada', 'bob') LIMIT 100",
        "SELECT item, max(note) FROM orders GROUP BY customer, at, item",
    ] {
        assert_eq!(Vec::from_iter(store.pages(text, Some(5_000)).unwrap().iter().map(Vec::len)), [12], "{text}");
    }
    for page_size in [None, Some(5_000)] {
        let refusal = store.pages("SELECT note, note, note, note, note, note FROM orders", page_size).unwrap_err();
        assert!(["K1205", "page size", "cql.short_pages"].iter().all(|word| refusal.message("").contains(word)));
    }
}

#[test]
fn a_billion_combinations_are_refused_before_anything_is_read() {
    let store = shop(1);
    let numbers = (0..1_000).map(|number| number.to_string()).collect::<Vec<_>>();
    let (texts, numbers) = (format!("'{}'", numbers.join("', '")), numbers.join(", "));
    for rows in [format!("at IN ({numbers}) AND item IN ({numbers})"), format!("at IN ({numbers})")] {
        let text = format!("SELECT note FROM orders WHERE customer IN ({texts}) AND {rows}");
        assert_eq!(store.pages(&text, Some(1)).unwrap_err().code().code, "K1205");
    }
    assert_eq!(store.reads.take(), []);
}

#[test]
fn long_values_in_many_combinations_are_refused() {
    let store = Store::new(&["CREATE TABLE t (a text, b int, c int, d text, PRIMARY KEY ((a, b), c, d))"]);
    let numbers = (0..1_000).map(|number| number.to_string()).collect::<Vec<_>>().join(", ");
    let long = [Datum::Value(vec![b'x'; 60_000].into())];
    for condition in
        [format!("a = ? AND b IN ({numbers})"), format!("a = 'a' AND b = 1 AND c IN ({numbers}) AND d > ?")]
    {
        let plan = store.plan(&format!("SELECT c FROM t WHERE {condition}")).unwrap();
        assert_eq!(store.page(&plan, &long, None, None).unwrap_err().code().code, "K1205");
    }
}

#[test]
fn ranges_of_a_bucket_have_each_key_once_and_are_not_read_from_the_beginning() {
    let mut store = shop(0);
    (0..400).for_each(|number| store.put(&format!("k{number}"), "", "v"));
    let all = store.select("SELECT key FROM bucket");
    assert_eq!((all.len(), store.reads.take().len()), (400, 1));
    store.row_budget = vec![10];
    let ends: Vec<i64> = (-4..4).map(|eighth| eighth << 61).chain([i64::MAX]).collect();
    let range = |ends: &[i64]| {
        store.select(&format!("SELECT key FROM bucket WHERE token(key) > {} AND token(key) <= {}", ends[0], ends[1]))
    };
    assert_eq!(ends.windows(2).flat_map(range).collect::<Vec<_>>(), all);
    let reads = store.reads.take().len();
    assert!(reads <= 400 / 10 + 2 * 8, "{reads} reads");
}

/// Applications that store the paging state take an empty one for the first page.
#[test]
fn a_full_page_has_a_position_unless_the_limit_is_reached() {
    let mut store = shop(2);
    (1..=2).for_each(|id| store.write(&format!("INSERT INTO people (id) VALUES ({id})")));
    let sizes = |text: &str| Vec::from_iter(store.pages(text, Some(2)).unwrap().iter().map(Vec::len));
    for rows in ["orders", "orders WHERE customer = 'ada'", "people", "people WHERE id IN (1, 2)"] {
        assert_eq!(sizes(&format!("SELECT * FROM {rows}")), [2, 0], "{rows}");
        assert_eq!(sizes(&format!("SELECT * FROM {rows} LIMIT 2")), [2], "{rows}");
    }
}

#[test]
fn a_position_of_another_statement_shows_no_row_outside_this_one() {
    let mut store = shop(4);
    (0..20).for_each(|id| store.write(&format!("INSERT INTO people (id) VALUES ({id})")));
    let continued = |first: &str, second: &str| {
        let position = store.page(&store.plan(first).unwrap(), &[], Some(1), None).unwrap().next;
        store.page(&store.plan(second).unwrap(), &[], Some(100), position.as_deref()).unwrap().rows
    };
    let items = "SELECT item FROM orders WHERE customer = 'ada'";
    assert_eq!(continued(items, &format!("{items} AND at = 0 AND item < 4")), store.select(items)[1..3]);
    let [low, high] = ["<=", ">"].map(|sign| format!("SELECT id FROM people WHERE token(id) {sign} 0"));
    assert_eq!((continued(&low, &high), continued(&high, &low)), (store.select(&high), Vec::new()));
}

#[test]
fn a_position_of_another_partition_is_refused() {
    let store = shop(3);
    let plan = store.plan("SELECT item FROM orders WHERE customer = 'ada'").unwrap();
    for next in [ScanPosition::After(PartitionKey::copy_from(b"bob")), ScanPosition::From(Token(0))] {
        let position = Position { rows: 1, rows_of_partition: 0, next, is_too_wide: false }.encode();
        let refusal = store.page(&plan, &[], Some(1), Some(&position)).unwrap_err();
        assert!(refusal.to_string().starts_with("the paging state"), "{refusal}");
    }
}

proptest! {
    #[test]
    fn a_damaged_position_gives_a_page_or_a_refusal(is_scan: bool, damage in vec((0..40_usize, any::<u8>()), 1..4)) {
        let store = shop(4);
        let condition = if is_scan { "" } else { "WHERE customer = 'ada'" };
        let plan = store.plan(&format!("SELECT item FROM orders {condition} PER PARTITION LIMIT 3 LIMIT 3")).unwrap();
        let mut position = store.page(&plan, &[], Some(1), None).unwrap().next.unwrap();
        let length = position.len();
        damage.into_iter().for_each(|(at, byte)| position[at % length] = byte);
        let page = store.page(&plan, &[], Some(2), Some(&position));
        prop_assert!(page.is_err() || page.is_ok_and(|page| page.rows.len() <= 2));
    }
}

#[test]
fn short_json_does_not_become_a_value_of_any_size() {
    let fields = Vec::from_iter((0..500).map(|number| format!("f{number} int"))).join(", ");
    let mut store = Store::new(&[
        &format!("CREATE TYPE u ({fields})"),
        "CREATE TABLE t (k int PRIMARY KEY, v frozen<list<frozen<u>>>)",
    ]);
    store.write("INSERT INTO t (k) VALUES (0)");
    let doubled = format!("SELECT {}k{} FROM t", "toJson(".repeat(40), ")".repeat(40));
    let omitted = format!("SELECT k FROM t WHERE v = fromJson('[{}{{}}]') ALLOW FILTERING", "{},".repeat(1_000_000));
    for text in [doubled, omitted] {
        let refusal = store.pages(&text, None).unwrap_err().to_string();
        assert!(refusal.contains("at most 67108864 bytes"), "{refusal:.200}");
    }
}

#[test]
fn a_named_document_counts_each_time_that_a_batch_reads_it() {
    let plan =
        fixture::planned(&format!("BEGIN BATCH {} APPLY BATCH", "INSERT INTO people JSON :d;".repeat(100))).unwrap();
    let text = format!("{{\"id\": 1, \"name\": \"{}\"}}", "x".repeat(1 << 20));
    let values = crate::protocol::Values::named([("d", crate::protocol::BoundValue::Bytes(text.as_bytes()))]);
    assert!(plan.markers.bind(&values).unwrap_err().to_string().contains("at most 67108864 bytes"));
}

#[test]
fn an_encoded_row_that_fails_a_filter_gets_no_second_look() {
    use crate::select::collector::OFFERED_ROWS;
    OFFERED_ROWS.set(0);
    let rows = shop(30).select("SELECT item FROM orders WHERE note = 'last' ALLOW FILTERING");
    assert_eq!((rows.len(), OFFERED_ROWS.get()), (1, 1));
}
