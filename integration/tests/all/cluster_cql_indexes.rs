//! Secondary indexes on real nodes: stale replicas, damaged files, and bad input.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::{CLIENT, read, replicate},
    harness::HANG,
};
use kula_cql::protocol::{Consistency, ErrorKind};
use std::{fs, path::PathBuf};

#[test]
fn a_quorum_finds_a_row_of_which_each_replica_lacks_a_part() {
    let sandboxes = Sandboxes::new("cql_index_stale", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "hints.max_bytes=1"]);
    let cql = sandboxes.cql(2, CLIENT);
    replicate(&cql, "CREATE", 3);
    cluster.turn_anti_entropy_off("shop");
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, a int, b int, v vector<float, 2>)").unwrap();
    for column in ["a", "b", "v"] {
        cql.query(&format!("CREATE INDEX ON shop.t ({column}) USING 'sai'")).unwrap();
    }
    let write = |level, text: &str| {
        let options = kula_cql::client::Options { consistency: level, ..Default::default() };
        wait_for(text, HANG, || cql.run(async |client| client.query(text, &options).await).is_ok());
    };
    write(Consistency::All, "INSERT INTO shop.t (k, a, b) VALUES (2, 1, 2)");
    write(Consistency::All, "INSERT INTO shop.t (k, a, b) VALUES (3, 1, 2)");
    let far = String::from_iter(
        (10..50).map(|k| format!("INSERT INTO shop.t (k, a, v) VALUES ({k}, {}, [1, {k}]);", 6 + k / 15)),
    );
    write(Consistency::All, &format!("BEGIN UNLOGGED BATCH {far} APPLY BATCH"));
    cluster.kill(3);
    write(Consistency::Quorum, "UPDATE shop.t SET a = 1 WHERE k = 1");
    write(Consistency::Quorum, "DELETE FROM shop.t WHERE k = 2");
    write(Consistency::Quorum, "UPDATE shop.t SET v = [1, 1] WHERE k = 4");
    cluster.kill(1);
    cluster.spawn(3);
    cluster.wait_ready(3);
    write(Consistency::Quorum, "UPDATE shop.t SET b = 2 WHERE k = 1");
    write(Consistency::Quorum, "UPDATE shop.t SET b = 0 WHERE k = 3");
    write(Consistency::Quorum, "UPDATE shop.t SET a = 7 WHERE k = 4");
    cluster.kill(2);

    let third = sandboxes.cql(3, CLIENT);
    let found = |level| {
        let mut found = None;
        wait_for("an answer", HANG, || {
            found = read(&third, level, "SELECT k FROM shop.t WHERE a = 1 AND b = 2");
            found.is_some()
        });
        found.unwrap()
    };
    assert_eq!(found(Consistency::One), ["2"], "the third node is stale");
    cluster.spawn(1);
    cluster.wait_ready(1);
    assert_eq!(found(Consistency::Quorum), ["1"]);
    let nearest = "SELECT k FROM shop.t WHERE a >= 7 ORDER BY v ANN OF [1, 0] LIMIT 2";
    assert_eq!(read(&third, Consistency::Quorum, nearest).unwrap(), ["4", "15"]);
}

fn index_files(sandboxes: &Sandboxes) -> Vec<PathBuf> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries(sandboxes.of(1).data())
        .flat_map(entries)
        .filter(|path| path.to_str().unwrap().ends_with("Secondary.db"))
        .collect()
}

#[test]
fn an_index_covers_old_data_heals_its_files_and_refuses_bad_values() {
    let sandboxes = Sandboxes::new("cql_index_files", 1);
    let room = ["--set", "storage.commitlog_segment=4194304", "--set", "storage.commitlog_total=33554432"];
    let mut cluster = Cluster::start_with(&sandboxes, &room);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 1);
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, name text, v vector<float, 2>)").unwrap();
    let insert = |k: u32, name: &str, vector: &str| {
        cql.query(&format!("INSERT INTO shop.t (k, name, v) VALUES ({k}, '{name}', {vector})"))
    };
    let long = "x".repeat(1 << 20);
    insert(1_000, &long, "[1, 1000]").unwrap();
    (0..300).for_each(|k| drop(insert(k, &format!("n{}", k % 100), &format!("[1, {k}]")).unwrap()));
    assert!(cluster.node(1).kula(&["flush"]).status.success());
    cql.query("CREATE INDEX by_name ON shop.t (name) USING 'sai'").unwrap();
    cql.query("CREATE INDEX by_vector ON shop.t (v) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}")
        .unwrap();
    let check = || {
        let cql = sandboxes.cql(1, CLIENT);
        let answer = |text: &str| {
            wait_for(text, HANG, || cql.query(text).is_ok());
            cql.rows(text).unwrap().concat()
        };
        assert_eq!(answer("SELECT sum(k) FROM shop.t WHERE name = 'n7'"), ["321"]);
        assert_eq!(answer("SELECT k FROM shop.t WHERE name LIKE 'xx%'"), ["1000"]);
        assert_eq!(answer("SELECT k FROM shop.t ORDER BY v ANN OF [0, 41.9] LIMIT 3"), ["42", "41", "43"]);
    };
    check();
    let shown = String::from_utf8(cluster.node(1).kula(&["table", "show", "shop.t"]).stdout).unwrap();
    assert!(shown.contains("by_name") && shown.contains("ready"), "{shown}");

    let deep = format!("INSERT INTO shop.t JSON '{{\"k\": 7, \"v\": {}}}'", "[".repeat(100_000));
    let refused = [
        insert(7, &long, "[1, 7]"),
        insert(7, "n", "[NaN, 7]"),
        insert(7, "n", "[7]"),
        cql.query(&deep),
        cql.query("ALTER TABLE shop.t DROP name"),
    ];
    refused.into_iter().for_each(|answer| assert_eq!(answer.unwrap_err().kind(), Some(&ErrorKind::Invalid)));
    let options = kula_cql::client::Options::default();
    let wasteful =
        cql.run(async |client| client.query("SELECT k FROM shop.t WHERE name > 'w' ALLOW FILTERING", &options).await);
    assert!(wasteful.unwrap().warnings.is_empty(), "the index serves a range of text");

    cluster.kill(1);
    assert!(!index_files(&sandboxes).is_empty());
    for path in index_files(&sandboxes) {
        let mut bytes = fs::read(&path).unwrap();
        bytes[10] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    cluster.spawn(1);
    cluster.wait_ready(1);
    check();
    assert!(sandboxes.of(1).log().contains("index_unusable"));

    let cql = sandboxes.cql(1, CLIENT);
    ["by_name", "by_vector"].into_iter().for_each(|name| drop(cql.query(&format!("DROP INDEX shop.{name}")).unwrap()));
    wait_for("the files to go", HANG, || index_files(&sandboxes).is_empty());
    let wasteful = cql.query("SELECT k FROM shop.t WHERE name > 'w' ALLOW FILTERING").unwrap();
    assert!(wasteful.warnings[0].contains("read 301 rows of shop.t to return 1"), "{:?}", wasteful.warnings);
}

#[test]
fn an_approximate_search_returns_present_rows_with_a_node_down_and_each_mode_is_described_as_it_was_written() {
    let sandboxes = Sandboxes::new("cql_index_codes", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &[]);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, name text, v vector<float, 128>)").unwrap();
    let create = |column: &str, mode: &str| {
        cql.query(&format!(
            "CREATE INDEX i ON shop.t ({column}) USING 'sai' WITH OPTIONS = {{'search_mode': '{mode}'}}"
        ))
    };
    for refused in [create("v", "fast"), create("name", "exact")] {
        assert!(refused.unwrap_err().to_string().contains("search_mode"));
    }
    let described = || cql.rows("DESCRIBE INDEX shop.i").unwrap().concat().concat();
    cql.query("CREATE INDEX i ON shop.t (v) USING 'sai'").unwrap();
    cql.query("CREATE INDEX IF NOT EXISTS ON shop.t (v) USING 'sai'").unwrap();
    assert!(described().ends_with("USING 'sai';"), "{}", described());
    let shown = cluster.node(1).kula(&["table", "show", "shop.t", "--output", "json"]).stdout;
    assert!(
        serde_json::from_slice::<serde_json::Value>(&shown).unwrap()["indexes"][0]["options"]["search_mode"] == "auto"
    );
    cql.query("DROP INDEX shop.i").unwrap();
    assert_eq!(create("v", "approximate").unwrap().warnings, [""; 0]);
    assert!(described().contains("'search_mode': 'approximate'"));

    // The vectors lie on a curve, so the nearest ones have the nearest keys.
    let vector = |at: f64| format!("{:?}", Vec::from_iter((0..128).map(|n| (at * f64::from(n) / 2_000.0).cos())));
    let write = |text: String| {
        let options = kula_cql::client::Options { consistency: Consistency::Quorum, ..Default::default() };
        wait_for(&text, HANG, || cql.run(async |client| client.query(&text, &options).await).is_ok());
    };
    (0..400).for_each(|k| write(format!("INSERT INTO shop.t (k, v) VALUES ({k}, {})", vector(k.into()))));
    assert!(cluster.node(1).kula(&["flush"]).status.success());
    cluster.kill(3);
    write("DELETE FROM shop.t WHERE k = 200".into());
    write(format!("UPDATE shop.t SET v = {} WHERE k = 201", vector(5.0)));
    write(format!("UPDATE shop.t SET v = {} WHERE k = 5", vector(200.0)));
    let nearest = format!("SELECT k FROM shop.t ORDER BY v ANN OF {} LIMIT 3", vector(200.2));
    wait_for("an answer", HANG, || read(&cql, Consistency::Quorum, &nearest).is_some());
    assert_eq!(read(&cql, Consistency::Quorum, &nearest).unwrap(), ["5", "199", "202"]);
}
