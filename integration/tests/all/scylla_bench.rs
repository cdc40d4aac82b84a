//! The statements of each mode of scylla-bench, prepared and bound as that tool does it. The tool itself is not run.

use crate::{
    cluster::{Cluster, Sandboxes},
    harness::HANG,
};
use kula_cql::{
    client::Config,
    protocol::{BatchKind, Version},
};

#[test]
fn the_statements_of_all_modes_of_scylla_bench_work() {
    let sandboxes = Sandboxes::new("scylla_bench", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config { version: Version::V4, timeout: HANG });
    let counters = "c1 counter, c2 counter, c3 counter, c4 counter, c5 counter";
    for text in [
        "CREATE KEYSPACE IF NOT EXISTS b WITH REPLICATION = {'class' : 'NetworkTopologyStrategy', 'replication_factor' : 3}",
        "CREATE TABLE IF NOT EXISTS b.test (pk bigint, ck bigint, v blob, PRIMARY KEY(pk, ck)) WITH compression = { }",
        &format!(
            "CREATE TABLE IF NOT EXISTS b.counters (pk bigint, ck bigint, {counters}, PRIMARY KEY(pk, ck)) WITH compression = {{ }}"
        ),
        "TRUNCATE TABLE b.test",
        "TRUNCATE TABLE b.counters",
    ] {
        cql.query(text).unwrap();
    }
    let run = |text: &str, values: &[&str]| cql.execute(&cql.prepare(text).unwrap(), values).unwrap();
    let keys = |text: &str, values: &[&str]| {
        run(text, values).texts().unwrap().iter().map(|row| row[1].clone()).collect::<Vec<_>>().join(" ")
    };

    let insert = cql.prepare("INSERT INTO b.test (pk, ck, v) VALUES (?, ?, ?)").unwrap();
    cql.execute(&insert, &["7", "1", "0x01"]).unwrap();
    cql.batch(BatchKind::Unlogged, &[(&insert, &["7", "2", "0x02"]), (&insert, &["7", "3", "0x03"])]).unwrap();
    let add =
        "UPDATE b.counters SET c1 = c1 + ?, c2 = c2 + ?, c3 = c3 + ?, c4 = c4 + ?, c5 = c5 + ? WHERE pk = ? AND ck = ?";
    for ck in ["1", "2", "3", "3"] {
        run(add, &["0", "1", "2", "3", "4", "7", ck]);
    }

    for from in ["SELECT pk, ck, v FROM b.test", "SELECT pk, ck, c1, c2, c3, c4, c5 FROM b.counters"] {
        assert_eq!(keys(&format!("{from} WHERE pk = ? AND ck IN (?,?,?)"), &["7", "3", "1", "0"]), "1 3");
        assert_eq!(keys(&format!("{from} WHERE pk = ? AND ck >= ? AND ck < ?"), &["7", "1", "3"]), "1 2");
        assert_eq!(keys(&format!("{from} WHERE pk = ? ORDER BY ck DESC LIMIT 2"), &["7"]), "3 2");
        assert_eq!(keys(&format!("{from} WHERE pk = ? AND ck >= ? ORDER BY ck ASC LIMIT 1"), &["7", "2"]), "2");
    }
    let totals = cql.rows("SELECT c1, c2, c3, c4, c5 FROM b.counters WHERE pk = 7 AND ck = 3").unwrap();
    assert_eq!(totals, [["0", "2", "4", "6", "8"]]);
    let (first, last) = (i64::MIN.to_string(), i64::MAX.to_string());
    assert_eq!(keys("SELECT * FROM b.test WHERE token(pk) >= ? AND token(pk) <= ?", &[&first, &last]), "1 2 3");
}
