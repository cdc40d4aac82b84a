//! A page shows each batch of its partition whole or not at all, beside a writer that never pauses.

use crate::{
    cluster::{Cluster, Sandboxes},
    cluster_cql_schema::{CLIENT, read, replicate},
    restore_table::script,
};
use kula_cql::protocol::Consistency::{All, Quorum};

/// The rows of partition 2, of which the first and the last are in different answers of a replica.
const LARGE_ROWS: u32 = 12;

/// Partition 1 has one row, which the batches move. In partition 2 they move an amount between two rows.
const EXPECTED: [(&str, &[&str]); 10] = [
    ("SELECT v FROM shop.t WHERE k = 1 LIMIT 1", &["7"]),
    ("SELECT v FROM shop.t WHERE k = 1 ORDER BY c DESC LIMIT 5", &["7"]),
    ("SELECT v FROM shop.t WHERE k IN (0, 1, 3) PER PARTITION LIMIT 2", &["7"]),
    ("SELECT v FROM shop.t WHERE token(k) >= token(1) AND token(k) <= token(1) LIMIT 5", &["7"]),
    ("SELECT v FROM shop.t WHERE v = 7", &["7"]),
    ("SELECT v FROM shop.t WHERE k = 1 AND v = 7", &["7"]),
    ("SELECT v FROM shop.by_v WHERE k = 1 LIMIT 5", &["7"]),
    ("SELECT sum(n), count(padding) FROM shop.t WHERE k = 2", &["0", "12"]),
    ("SELECT sum(n), count(padding) FROM shop.t WHERE n > -1000000 ALLOW FILTERING", &["0", "12"]),
    ("SELECT sum(n), count(v) FROM shop.by_v", &["0", "13"]),
];

#[test]
fn no_page_shows_half_a_batch_on_any_access_path() {
    let sandboxes = Sandboxes::new("isolation", 3);
    let _cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    // As in Cassandra, read repair could spread a part of a batch that is still under way.
    script(
        &cql,
        "CREATE TABLE shop.t (k int, c int, v int, n int, padding text, PRIMARY KEY (k, c)) WITH read_repair = 'NONE';
        CREATE INDEX ON shop.t (v);
        CREATE MATERIALIZED VIEW shop.by_v AS SELECT k, c, v, n FROM shop.t
            WHERE k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL PRIMARY KEY (k, v, c)",
    );
    let padding = String::from_iter((10_000..30_000).map(|number| number.to_string()));
    for c in 0..LARGE_ROWS {
        read(&cql, All, &format!("INSERT INTO shop.t (k, c, v, n, padding) VALUES (2, {c}, 0, 0, '{padding}')"))
            .unwrap();
    }
    read(&cql, All, "INSERT INTO shop.t (k, c, v) VALUES (1, 0, 7)").unwrap();
    std::thread::scope(|scope| {
        let reader = sandboxes.cql(2, CLIENT);
        let reads = scope.spawn(move || {
            for (text, rows) in EXPECTED.iter().cycle().take(6 * EXPECTED.len()) {
                assert_eq!(read(&reader, Quorum, text).expect(text), *rows, "{text}");
            }
        });
        for turn in (1_u32..).take_while(|_| !reads.is_finished()) {
            let (old, new, last) = ((turn - 1) * 7 % 20, turn * 7 % 20, LARGE_ROWS - 1);
            let moved = format!(
                "DELETE FROM shop.t WHERE k = 1 AND c = {old}; INSERT INTO shop.t (k, c, v) VALUES (1, {new}, 7)"
            );
            let paid = format!(
                "UPDATE shop.t SET n = {turn} WHERE k = 2 AND c = 0; UPDATE shop.t SET n = -{turn} WHERE k = 2 AND c = {last}"
            );
            for batch in [moved, paid] {
                read(&cql, All, &format!("BEGIN BATCH {batch} APPLY BATCH")).unwrap();
            }
        }
    });
}
