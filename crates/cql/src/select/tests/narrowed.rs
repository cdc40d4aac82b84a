//! Searches that filters narrow, and rows that are read together: their results with replicas that differ, and their costs.

use super::{
    model::integer,
    store::{Read, Store},
};
use proptest::{collection::vec, prelude::*, sample::select};
use std::time::Duration;

fn with_vectors() -> Store {
    Store::new(&[
        "CREATE TABLE t (k int, c int, s int STATIC, x int, a int, tags set<int>, v vector<float, 1>, PRIMARY KEY (k, c))",
        "CREATE INDEX v ON t (v) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}",
        "CREATE INDEX a ON t (a) USING 'sai'",
        "CREATE INDEX s ON t (s) USING 'sai'",
        "CREATE INDEX tags ON t (values(tags)) USING 'sai'",
    ])
}

fn numbers(store: &Store, text: &str, size: Option<u32>) -> Vec<i64> {
    store.pages(text, size).unwrap().concat().into_iter().filter_map(|mut row| row.remove(0).map(integer)).collect()
}

/// The searches and the reads since the last call.
fn cost(store: &Store) -> (usize, usize) {
    let (searches, reads): (Vec<_>, Vec<_>) = store.reads.take().into_iter().partition(|read| *read == Read::Search);
    (searches.len(), reads.len())
}

const FILTERS: [&str; 9] = [
    "a = 1",
    "a > 0",
    "a = 1 AND tags CONTAINS 1",
    "s = 1",
    "s > 0 AND a < 2",
    "k = 1",
    "k = 1 AND c > 9",
    "k = 1 AND c <= 20 AND a = 1",
    "token(k) > 0 AND a = 1",
];

fn write() -> impl Strategy<Value = String> {
    (0..4, 0..30, 0..999, 0..20, select(&["", "", "", "USING TTL 1", "USING TIMESTAMP 5"][..])).prop_map(
        |(k, c, x, kind, using)| {
            let (small, row) = (x % 3, format!("WHERE k = {k} AND c = {c}"));
            match kind {
                0..8 => format!("UPDATE t {using} SET x = {x}, v = [{x}] {row}"),
                8..14 => format!("UPDATE t {using} SET a = {small} {row}"),
                14..17 => format!("UPDATE t {using} SET tags = tags + {{{small}}} {row}"),
                17 => format!("UPDATE t SET tags = tags - {{{small}}} {row}"),
                18 => format!("UPDATE t {using} SET s = {small} WHERE k = {k}"),
                _ => format!("DELETE FROM t {row}"),
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]

    #[test]
    fn the_nearest_rows_under_a_filter_are_those_of_the_joined_replicas(
        writes in vec(write(), 300..600),
        reached in vec(0..4_usize, 1..50),
        fingerprints_max in select(&[0_usize, 3, 20, 999, 999][..]),
        row_budget in vec(1..30_usize, 0..2),
        limit in 1..5_usize,
    ) {
        let mut store = with_vectors();
        writes.iter().for_each(|text| store.write(text));
        store.now = store.now.saturating_add(Duration::from_secs(2));
        let expected = FILTERS.map(|filter| numbers(&store, &format!("SELECT x FROM t WHERE {filter} ALLOW FILTERING"), None));
        store.diverge(&reached);
        (store.fingerprints_max, store.row_budget) = (fingerprints_max, row_budget);
        for (filter, mut expected) in FILTERS.into_iter().zip(expected) {
            expected.sort_unstable();
            expected.truncate(limit);
            let text = format!("SELECT x FROM t WHERE {filter} ORDER BY v ANN OF [-1] LIMIT {limit}");
            prop_assert_eq!(numbers(&store, &text, None), expected, "{}", text);
        }
    }
}

#[test]
fn a_filter_far_from_the_query_costs_one_search_and_no_read() {
    let mut store = with_vectors();
    for x in 0..1_500 {
        let (k, a) = (x / 750, x / 500);
        store.write(&format!("UPDATE t SET x = {x}, v = [{x}] WHERE k = {k} AND c = {x}"));
        store.write(&format!("UPDATE t SET s = {k}, a = {a}, tags = {{{}}} WHERE k = {k} AND c = {x}", x / 100));
    }
    // One replica has all vectors, and the other all filter values.
    store.diverge(&[0, 1]);
    for (filter, first, expected) in [
        ("a = 1", 500, (2, 10)),
        ("a > 0 AND tags CONTAINS 12", 1_200, (3, 10)),
        ("s = 1", 750, (2, 10)),
        ("k = 1 AND a = 2", 1_000, (2, 10)),
        ("k = 1", 750, (1, 11)),
        ("k = 1 AND c >= 900", 900, (2, 11)),
    ] {
        let found = numbers(&store, &format!("SELECT x FROM t WHERE {filter} ORDER BY v ANN OF [-1] LIMIT 10"), None);
        assert_eq!((found, cost(&store)), (Vec::from_iter(first..first + 10), expected), "{filter}");
    }
}

#[test]
fn a_broad_condition_beside_a_narrow_one_costs_only_its_first_list() {
    let mut store = with_vectors();
    for x in 0..600 {
        store.write(&format!("UPDATE t SET x = {x}, v = [{x}], a = 1, tags = {{{}}} WHERE k = {x} AND c = 0", x / 50));
    }
    store.fingerprints_max = 60;
    let found =
        numbers(&store, "SELECT x FROM t WHERE a = 1 AND tags CONTAINS 9 ORDER BY v ANN OF [-1] LIMIT 10", None);
    assert_eq!((found, cost(&store)), (Vec::from_iter(450..460), (3, 10)));
}

fn with_wide_partition(rows: i64, order: &str, filter: &str) -> Store {
    let mut store = Store::new(&[
        "CREATE TABLE t (k int, c int, v int, w int, PRIMARY KEY (k, c))",
        "CREATE INDEX w ON t (w) USING 'sai'",
        &format!(
            "CREATE MATERIALIZED VIEW m AS SELECT * FROM t WHERE k IS NOT NULL AND {filter} AND v IS NOT NULL
                PRIMARY KEY (k, v, c) WITH CLUSTERING ORDER BY (v {order}, c {order})"
        ),
        "CREATE MATERIALIZED VIEW by_w AS SELECT * FROM t WHERE k IS NOT NULL AND c IS NOT NULL AND w IS NOT NULL PRIMARY KEY (w, k, c)",
    ]);
    (0..rows)
        .for_each(|c| store.write(&format!("INSERT INTO t (k, c, v, w) VALUES (1, {c}, {}, {})", c * 37 % 101, c % 3)));
    store
}

#[test]
fn the_rows_of_one_partition_are_read_together() {
    let store = with_wide_partition(1_500, "ASC", "c IS NOT NULL");
    for (from, count, expected) in [
        ("m WHERE k = 1", 1_500, (1, 2)),
        ("m", 1_500, (1, 2)),
        ("by_w WHERE w = 1", 500, (1, 2)),
        ("t WHERE w = 1", 500, (1, 2)),
    ] {
        let found = numbers(&store, &format!("SELECT count(*) FROM {from}"), None);
        assert_eq!((found, cost(&store)), (vec![count], expected), "{from}");
    }
}

#[test]
fn rows_that_are_read_together_keep_their_order_in_any_slices_and_pages() {
    type Passes = fn(i64, i64) -> bool;
    let slices: [(&str, Passes); 4] = [
        ("", |_, _| true),
        ("AND v > 7 AND v <= 90", |v, _| v > 7 && v <= 90),
        ("AND (v, c) >= (20, 400)", |v, c| (v, c) >= (20, 400)),
        ("AND v IN (3, 5, 8, 9)", |v, _| [3, 5, 8, 9].contains(&v)),
    ];
    for (order, filter, first, row_budget) in
        [("ASC", "c IS NOT NULL", 0, vec![]), ("DESC", "c > 9", 10, vec![300, 170])]
    {
        let mut store = with_wide_partition(900, order, filter);
        store.write("DELETE FROM t WHERE k = 1 AND c >= 100 AND c < 120");
        store.write("UPDATE t USING TTL 1 SET v = 8, w = 1 WHERE k = 1 AND c = 120");
        store.write("DELETE v, w FROM t WHERE k = 1 AND c = 121");
        (store.now, store.row_budget) = (store.now.saturating_add(Duration::from_secs(2)), row_budget);
        for ((slice, passes), size) in slices.into_iter().zip([Some(256), Some(300), None, Some(20)]) {
            let mut expected = Vec::from_iter((first..100).chain(122..900).filter(|c| passes(c * 37 % 101, *c)));
            expected.sort_by_key(|c| c * 37 % 101);
            for direction in ["ASC", "DESC"] {
                let text = format!("SELECT c FROM m WHERE k = 1 {slice} ORDER BY v {direction}");
                assert_eq!(numbers(&store, &text, size), expected, "{text}");
                expected.reverse();
            }
            let expected = Vec::from_iter((50..100).chain(122..900).filter(|c| c % 3 == 1));
            for table in ["t", "by_w"] {
                let text = format!("SELECT c FROM {table} WHERE w = 1 AND k = 1 AND c >= 50");
                assert_eq!(numbers(&store, &text, size), expected, "{text}");
            }
            let list = Vec::from_iter(expected.iter().step_by(2).map(i64::to_string)).join(", ");
            let text = format!("SELECT c FROM t WHERE w = 1 AND c IN ({list}) PER PARTITION LIMIT 70 ALLOW FILTERING");
            assert_eq!(numbers(&store, &text, size), Vec::from_iter(expected.into_iter().step_by(2).take(70)));
        }
    }
}

#[test]
fn only_the_first_page_tries_to_sort_a_partition_in_vain() {
    let mut store = with_wide_partition(900, "ASC", "c IS NOT NULL");
    store.write("DELETE FROM t WHERE k = 1 AND c < 100");
    store.row_budget = vec![100];
    assert_eq!(numbers(&store, "SELECT c FROM m WHERE k = 1", Some(256)).len(), 800);
    let is_try = |read: &&Read| matches!(read, Read::Rows(selection) if selection.slices[0].is_all());
    assert_eq!(store.reads.take().iter().filter(is_try).count(), 1);
}

#[test]
fn rows_of_many_small_cells_do_not_make_a_partition_too_large_to_sort() {
    let mut store = Store::new(&[
        "CREATE TABLE t (k int, c int, v int, tags set<int>, PRIMARY KEY (k, c))",
        "CREATE MATERIALIZED VIEW m AS SELECT * FROM t WHERE k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL PRIMARY KEY (k, v, c)",
    ]);
    let tags = Vec::from_iter((0..40).map(|tag| tag.to_string())).join(", ");
    (0..1_900).for_each(|c| store.write(&format!("INSERT INTO t (k, c, v, tags) VALUES (1, {c}, {c}, {{{tags}}})")));
    assert_eq!(numbers(&store, "SELECT c FROM m WHERE k = 1 LIMIT 256", None), Vec::from_iter(0..256));
    let is_of_candidates = |read: &Read| matches!(read, Read::Rows(selection) if !selection.slices[0].is_all());
    assert!(!store.reads.take().iter().any(is_of_candidates));
}
