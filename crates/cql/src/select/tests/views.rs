//! A view answers every query as a table does that has the view's key and its table's present rows.

use super::store::{Read, Store};
use proptest::{collection::vec, option, prelude::*, sample::select};

const BASE: &str =
    "CREATE TABLE t (k int, c int, v int, w int, x int, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c DESC)";
/// The partition key and the clustering columns of views.
const KEYS: [(&[&str], &[&str]); 7] = [
    (&["v"], &["k", "c"]),
    (&["k"], &["v", "c"]),
    (&["c"], &["k"]),
    (&["k"], &["c", "v"]),
    (&["v", "c"], &["k"]),
    (&["c", "k", "v"], &[]),
    (&["c"], &["v", "k"]),
];
const FILTERS: [&str; 8] = [
    "c NOT IN (1, 2)",
    "c BETWEEN 1 AND 2 AND k != 0",
    "c IS NOT NULL",
    "c IS NOT NULL",
    "c > 1",
    "c IN (0, 3)",
    "(c) <= (2)",
    "c = 1 AND k < 3",
];

fn write() -> impl Strategy<Value = String> {
    (0..4, 0..4, 0..4, 0..12).prop_map(|(k, c, value, kind)| match kind {
        0..3 => format!("INSERT INTO t (k, c, v, w) VALUES ({k}, {c}, {value}, {kind})"),
        3..6 => format!("UPDATE t SET v = {value} WHERE k = {k} AND c = {c}"),
        6 => format!("UPDATE t USING TTL 1 SET v = {value} WHERE k = {k} AND c = {c}"),
        7 | 8 => format!("UPDATE t SET x = {value} WHERE k = {k} AND c = {c}"),
        9 => format!("DELETE v FROM t WHERE k = {k} AND c = {c}"),
        10 => format!("DELETE FROM t WHERE k = {k} AND c > {c}"),
        _ => format!("UPDATE t USING TIMESTAMP 5 SET v = {value} WHERE k = {k} AND c = {c}"),
    })
}

/// A query of `TABLE`, from numbers that choose its parts.
fn query((key, clustering): (&[&str], &[&str]), dice: &[usize]) -> String {
    let (value, mut relations) = (|at: usize| dice[at] % 4, Vec::new());
    let is_named = !dice[0].is_multiple_of(3);
    for (at, column) in key.iter().enumerate().filter(|_| is_named) {
        relations.push(format!("{column} IN ({}, {})", value(1 + at), value(1 + at * dice[4] % 3 + dice[4] % 2)));
    }
    if !is_named && dice[1].is_multiple_of(2) {
        relations.push(format!("token({}) {} 0", key.join(", "), ["<", ">="][dice[2] % 2]));
    }
    if let Some(first) = clustering.first() {
        let (one, other) = (value(5), value(6));
        let tests = [
            format!("> {one}"),
            format!("<= {one}"),
            format!("IN ({one}, {other})"),
            format!(">= {one} AND {first} < {other}"),
            format!("NOT IN ({one}, {other})"),
        ];
        relations.extend(tests.get(dice[7] % 7).map(|test| format!("{first} {test}")));
    }
    relations.extend((dice[8].is_multiple_of(5)).then(|| "w = 1".into()));
    let (key, conditions) = (key.join(", "), relations.join(" AND "));
    let conditions = if relations.is_empty() { conditions } else { format!("WHERE {conditions}") };
    let order = clustering.first().filter(|_| is_named && dice[9].is_multiple_of(2));
    let order = order.map(|first| format!("ORDER BY {first} {}", ["ASC", "DESC"][dice[10] % 2])).unwrap_or_default();
    let limit = if dice[11].is_multiple_of(2) { format!("LIMIT {}", 1 + dice[12] % 5) } else { String::new() };
    match dice[13] % 7 {
        0 => format!("SELECT count(*), sum(w) FROM TABLE {conditions} ALLOW FILTERING"),
        1 if !is_named => format!("SELECT DISTINCT {key} FROM TABLE {limit}"),
        2 => format!("SELECT {key}, count(*) FROM TABLE {conditions} GROUP BY {key} {limit} ALLOW FILTERING"),
        3 => format!(
            "SELECT * FROM TABLE {conditions} {order} PER PARTITION LIMIT {} {limit} ALLOW FILTERING",
            1 + dice[12] % 2
        ),
        _ => format!("SELECT * FROM TABLE {conditions} {order} {limit} ALLOW FILTERING"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 2))]

    #[test]
    fn a_view_answers_as_a_table_with_its_key_in_pages_of_any_size(
        (key, clustering) in select(&KEYS[..]),
        filter in select(&FILTERS[..]),
        is_descending in vec(any::<bool>(), 2),
        writes in vec(write(), 0..70),
        reached in option::of(vec(0..4_usize, 1..20)),
        queries in vec((vec(0..420_usize, 14), option::of(1..5_u32)), 10),
    ) {
        let orders = clustering.iter().zip(is_descending).map(|(name, is)| format!("{name} {}", if is { "DESC" } else { "ASC" }));
        let order = Some(Vec::from_iter(orders).join(", ")).filter(|it| !it.is_empty());
        let order = order.map(|order| format!("WITH CLUSTERING ORDER BY ({order})")).unwrap_or_default();
        let primary = [&[&*format!("({})", key.join(", "))], clustering].concat().join(", ");
        let mut store = Store::new(&[
            BASE,
            &format!("CREATE TABLE twin (k int, c int, v int, w int, PRIMARY KEY ({primary})) {order}"),
            &format!(
                "CREATE MATERIALIZED VIEW m AS SELECT k, c, v, w FROM t WHERE k IS NOT NULL AND v IS NOT NULL AND {filter} \
                 PRIMARY KEY ({primary}) {order}"
            ),
        ]);
        writes.iter().for_each(|text| store.write(text));
        reached.iter().for_each(|reached| store.diverge(reached));
        store.now = store.now.saturating_add(std::time::Duration::from_secs(2));
        let passing = if filter.contains("NULL") { String::new() } else { format!("WHERE {filter} ALLOW FILTERING") };
        for row in store.select(&format!("SELECT JSON k, c, v, w FROM t {passing}")) {
            let row = String::from_utf8(row[0].clone().unwrap()).unwrap();
            if !primary.contains('v') || !row.contains("\"v\": null") {
                store.write(&format!("INSERT INTO twin JSON '{row}'"));
            }
        }
        for (dice, size) in queries {
            let text = query((key, clustering), &dice);
            let rows = |table| store.pages(&text.replace("TABLE", table), size).map(|pages| pages.concat()).map_err(|it| it.to_string());
            prop_assert_eq!(rows("m"), rows("twin"), "{} in pages of {:?}", text, size);
        }
    }
}

fn by_score() -> Store {
    Store::new(&[
        "CREATE TABLE t (k int PRIMARY KEY, game int, score text)",
        "CREATE MATERIALIZED VIEW m AS SELECT * FROM t WHERE k IS NOT NULL AND game IS NOT NULL PRIMARY KEY (game, k)",
        "CREATE TABLE s (game int, player int, score text, PRIMARY KEY (game, player))",
        "CREATE MATERIALIZED VIEW best AS SELECT * FROM s WHERE game IS NOT NULL AND player IS NOT NULL AND score IS NOT NULL
            PRIMARY KEY (game, score, player)",
    ])
}

fn numbers(store: &Store, text: &str) -> Vec<i64> {
    store.select(text).into_iter().map(|mut row| super::model::integer(row.remove(0).unwrap())).collect()
}

#[test]
fn the_first_rows_of_a_wide_partition_cost_one_search_and_their_own_reads() {
    let mut store = by_score();
    (0..500).for_each(|k| store.write(&format!("INSERT INTO t (k, game) VALUES ({k}, 1)")));
    assert_eq!(numbers(&store, "SELECT k FROM m WHERE game = 1 ORDER BY k DESC LIMIT 3"), [499, 498, 497]);
    let reads = store.reads.take();
    assert!(reads.len() <= 5 && reads.iter().filter(|read| **read == Read::Search).count() == 1, "{reads:?}");
}

#[test]
fn long_keys_keep_their_order() {
    let (mut store, long) = (by_score(), "a".repeat(30_000));
    (0..40).for_each(|player| {
        store.write(&format!("UPDATE s SET score = '{long}{}' WHERE game = 1 AND player = {player}", 99 - player))
    });
    assert_eq!(numbers(&store, "SELECT player FROM best WHERE game = 1"), Vec::from_iter((0..40).rev()));
}

#[test]
fn a_row_whose_new_term_no_searched_replica_has_is_merged_in_at_its_new_key() {
    let mut store = by_score();
    for (player, score) in [(1, "a"), (2, "b"), (3, "d"), (1, "c")] {
        store.write(&format!("UPDATE s SET score = '{score}' WHERE game = 1 AND player = {player}"));
    }
    store.forget_terms_of_last_write();
    assert_eq!(numbers(&store, "SELECT player FROM best WHERE game = 1"), [2, 1, 3]);
    assert_eq!(numbers(&store, "SELECT player FROM best WHERE game = 1 AND score < 'c'"), [2]);
}

#[test]
fn more_stale_terms_than_one_read_takes_hide_no_row() {
    let mut store = by_score();
    (0..4_200).for_each(|k| store.write(&format!("INSERT INTO t (k, game) VALUES ({k}, 1)")));
    (0..4_199).for_each(|k| store.write(&format!("DELETE FROM t WHERE k = {k}")));
    assert_eq!(numbers(&store, "SELECT k FROM m WHERE game = 1 LIMIT 1"), [4_199]);
}
