//! Beside a writer, the rows of each partition in a page are those of one moment, on every access path.

use super::store::{Row, Store};
use proptest::{collection::vec, prelude::*, sample::select};

/// Each shows the partition key first. A `LIMIT` over several partitions would depend on all their moments.
const QUERIES: [&str; 19] = [
    "SELECT * FROM t WHERE k = 1",
    "SELECT * FROM t WHERE k = 1 LIMIT 3",
    "SELECT * FROM t WHERE k IN (0, 1, 2) AND c IN (0, 2, 3, 5) ORDER BY c DESC",
    "SELECT * FROM t WHERE k IN (0, 1, 2) PER PARTITION LIMIT 1",
    "SELECT * FROM t",
    "SELECT * FROM t PER PARTITION LIMIT 2",
    "SELECT * FROM t WHERE x > 0 PER PARTITION LIMIT 2 ALLOW FILTERING",
    "SELECT k, count(*), sum(x) FROM t GROUP BY k",
    "SELECT k, sum(x) FROM t WHERE k = 1",
    "SELECT * FROM t WHERE v = 1",
    "SELECT * FROM t WHERE k = 1 AND v = 1 LIMIT 2",
    "SELECT * FROM t WHERE k = 1 AND v = 1 AND w = 1",
    "SELECT * FROM t WHERE v = 1 AND w = 1",
    "SELECT * FROM t WHERE v = 1 AND w = 1 AND c > 2 ALLOW FILTERING",
    "SELECT * FROM t WHERE k = 1 AND c < 4 AND v = 1 AND w = 1",
    "SELECT * FROM m WHERE k = 1",
    "SELECT * FROM m WHERE k = 1 AND v > 0 LIMIT 2",
    "SELECT * FROM m",
    "SELECT * FROM m WHERE x > 0 PER PARTITION LIMIT 2 ALLOW FILTERING",
];

fn change(k: i32) -> impl Strategy<Value = String> {
    (0..6, 0..3, 0..2, 0..3, 0..4).prop_map(move |(c, v, w, x, kind)| match kind {
        0 => format!("DELETE FROM t WHERE k = {k} AND c = {c}"),
        _ => format!("INSERT INTO t (k, c, v, w, x) VALUES ({k}, {c}, {v}, {w}, {x})"),
    })
}

fn of_partition(rows: &[Row], k: i32) -> Vec<&Row> {
    rows.iter().filter(|row| row[0].as_deref() == Some(&k.to_be_bytes())).collect()
}

#[test]
fn a_row_that_moves_between_the_searches_of_two_indexes_is_found() {
    let queries = ["", " AND c > 1 ALLOW FILTERING", " AND k = 1", " AND k = 1 AND c > 1"];
    for (rest, pace) in queries.into_iter().flat_map(|rest| (0..16).map(move |pace| (rest, pace))) {
        let mut store = Store::new(&[
            "CREATE TABLE t (k int, c int, v int, w int, PRIMARY KEY (k, c))",
            "CREATE INDEX i ON t (v) USING 'sai'",
            "CREATE INDEX j ON t (w) USING 'sai'",
        ]);
        store.takes_short_pages = false;
        store.write("INSERT INTO t (k, c, v, w) VALUES (1, 0, 1, 0)");
        store.write("INSERT INTO t (k, c, v, w) VALUES (1, 1, 0, 1)");
        for c in 2..6 {
            store.write(&format!("DELETE FROM t WHERE k = 1 AND c > 1 AND c < {c}"));
            store.write(&format!("INSERT INTO t (k, c, v, w) VALUES (1, {c}, 1, 1)"));
            store.keep_moment();
        }
        store.pace = Vec::from_iter((0..4).map(|bit| pace >> bit & 1 == 1));
        assert_eq!(store.select(&format!("SELECT c FROM t WHERE v = 1 AND w = 1{rest}")).len(), 1, "{rest}, {pace}");
    }
}

proptest! {
    #[test]
    fn a_page_shows_each_partition_as_it_was_at_one_moment(
        batches in vec((0..3).prop_flat_map(|k| vec(change(k), 3..7)), 2..7),
        pace in vec(prop::bool::weighted(0.6), 1..6),
        row_budget in vec(1..4_usize, 0..3),
        queries in vec(select(&QUERIES[..]), 4),
    ) {
        let mut store = Store::new(&[
            "CREATE TABLE t (k int, c int, v int, w int, x int, PRIMARY KEY (k, c))",
            "CREATE INDEX i ON t (v) USING 'sai'",
            "CREATE INDEX j ON t (w) USING 'sai'",
            "CREATE MATERIALIZED VIEW m AS SELECT * FROM t WHERE k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL
                PRIMARY KEY (k, v, c)",
        ]);
        store.takes_short_pages = false;
        (0..3).for_each(|k| store.write(&format!("INSERT INTO t (k, c, v, w, x) VALUES ({k}, 2, 1, 1, 1)")));
        let mut results = Vec::new();
        for batch in batches {
            batch.iter().for_each(|text| store.write(text));
            store.keep_moment();
            results.push(Vec::from_iter(queries.iter().map(|text| store.select(text))));
        }
        (store.pace, store.row_budget) = (pace, row_budget);
        for (at, text) in queries.iter().enumerate() {
            let rows = store.select(text);
            for k in 0..3 {
                let shown = of_partition(&rows, k);
                prop_assert!(results.iter().any(|then| of_partition(&then[at], k) == shown), "{}: {:?}", text, shown);
            }
        }
    }
}
