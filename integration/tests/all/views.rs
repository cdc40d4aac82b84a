//! Materialized views on real processes: their definitions, and their rows across flushes, outages and truncates.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::succeeds,
};
use kula_cql::client::{Blocking, Config};

const SCHEMA: &str = "
    CREATE KEYSPACE game WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE game.scores (player int, round int, level text, note text, PRIMARY KEY (player, round))";
const BY_LEVEL: &str = "CREATE MATERIALIZED VIEW game.by_level AS SELECT player, round, level FROM game.scores
    WHERE level IS NOT NULL AND player IS NOT NULL AND round IS NOT NULL
    PRIMARY KEY (level, player, round) WITH CLUSTERING ORDER BY (player DESC, round ASC)";

fn numbers(cql: &Blocking, text: &str) -> Vec<i32> {
    cql.rows(text).unwrap().concat().iter().map(|it| it.parse().unwrap()).collect()
}

fn set_levels(cql: &Blocking, players: impl Iterator<Item = i32>, level: &str) {
    let update = |player| format!("UPDATE game.scores SET level = '{level}' WHERE player = {player} AND round = 1;");
    for hundred in Vec::from_iter(players.map(update)).chunks(100) {
        let batch = format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", hundred.concat());
        cql.rows(&batch).unwrap();
    }
}

#[test]
fn a_view_is_right_through_a_replica_that_missed_the_writes_and_from_sstables_and_memtables() {
    let sandboxes = Sandboxes::new("views_outage", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, SCHEMA);
    set_levels(&cql, 0..3_000, "low");
    succeeds(&mut kula(cluster.node(1), "flush"));
    script(&cql, BY_LEVEL);
    wait_for("the build", HANG, || cql.rows("SELECT view_name FROM system.built_views").unwrap() == [["by_level"]]);
    cluster.kill(3);
    cluster.wait_down(3);
    set_levels(&cql, (0..3_000).filter(|player| player % 10 != 0), "high");
    script(&cql, "DELETE FROM game.scores WHERE player = 2990");

    let low = Vec::from_iter((0..2_990).step_by(10));
    let check = |cql: &Blocking| {
        assert_eq!(numbers(cql, "SELECT player FROM game.by_level WHERE level = 'low' LIMIT 2"), [2_980, 2_970]);
        assert_eq!(numbers(cql, "SELECT player FROM game.by_level WHERE level = 'low' ORDER BY player ASC"), low);
        let slice = "SELECT player FROM game.by_level WHERE level = 'high' AND player > 1498 AND player <= 1502";
        assert_eq!(numbers(cql, slice), [1_502, 1_501, 1_499]);
    };
    check(&cql);
    cluster.restart(3);
    cluster.wait_linked();
    succeeds(&mut kula(cluster.node(1), "flush"));
    cluster.kill(1);
    cluster.wait_down(1);
    let cql = sandboxes.cql(3, Config::default());
    check(&cql);
    assert_eq!(numbers(&cql, "SELECT count(*) FROM game.by_level"), [2_999]);
}

#[test]
fn a_view_is_described_restored_with_its_table_and_guards_what_it_needs() {
    let sandbox = Sandbox::new("views_schema");
    let node = Node::start(&sandbox, &[]);
    let cql = crate::columns::cql(&node);
    script(&cql, &SCHEMA.replace(": 3", ": 1"));
    script(&cql, BY_LEVEL);
    set_levels(&cql, 0..3, "low");
    let two_columns =
        "CREATE MATERIALIZED VIEW game.v AS SELECT * FROM game.scores WHERE level IS NOT NULL AND note IS NOT NULL
        AND player IS NOT NULL AND round IS NOT NULL PRIMARY KEY (level, note, player, round)";
    for (statement, words) in [
        ("DELETE FROM game.by_level WHERE level = 'low'", "write to its table"),
        ("TRUNCATE game.by_level", "is a materialized view"),
        ("DROP TABLE IF EXISTS game.by_level", "is a materialized view"),
        ("CREATE TABLE game.by_level (k int PRIMARY KEY)", "has a materialized view by_level"),
        ("ALTER TABLE game.scores DROP level", "by_level has column level"),
        ("DROP TABLE game.scores", "drop these first: by_level"),
        (two_columns, "takes one column from outside"),
    ] {
        let error = cql.rows(statement).expect_err(statement).to_string();
        assert!(error.contains(words), "{statement}: {error}");
    }
    script(&cql, "ALTER TABLE game.scores DROP note; ALTER TABLE game.scores RENAME round TO heat");
    script(&cql, "ALTER MATERIALIZED VIEW game.by_level WITH comment = 'kept'");
    let described = || cql.rows("DESCRIBE MATERIALIZED VIEW game.by_level").unwrap().remove(0).remove(3);
    let text = described();
    assert!(text.contains("heat IS NOT NULL") && text.contains("comment = 'kept'"), "{text}");
    script(&cql, "DROP MATERIALIZED VIEW game.by_level");
    cql.rows(&text).unwrap();
    assert_eq!(described(), text);

    script(&cql, "TRUNCATE game.scores");
    assert_eq!(numbers(&cql, "SELECT count(*) FROM game.by_level"), [0]);
    succeeds(&mut kula(&node, "table restore game.scores --as old"));
    let shown = String::from_utf8(node.kula(&["table", "show", "game.old"]).stdout).unwrap();
    assert!(shown.contains("materialized view"), "{shown}");
    assert_eq!(numbers(&cql, "SELECT player FROM game.old_by_level WHERE level = 'low'"), [2, 1, 0]);

    // The copy's name before the view's would make a name that members before format 6 cannot read.
    succeeds(&mut kula(&node, &format!("table restore game.scores --as {}", "o".repeat(48))));
    let views = cql.rows("SELECT view_name FROM system_schema.views").unwrap();
    assert!(
        views.iter().any(|row| row[0].starts_with("ooo")) && views.iter().all(|row| row[0].len() <= 48),
        "{views:?}"
    );
}

#[test]
fn a_view_and_a_search_by_codes_are_right_on_more_nodes_than_replicas_with_one_that_missed_the_writes() {
    let sandboxes = Sandboxes::new("views_five_nodes", 5);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "hints.max_bytes=1"]);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, SCHEMA);
    cluster.turn_anti_entropy_off("game");
    script(&cql, BY_LEVEL);
    script(
        &cql,
        "CREATE TABLE game.spots (k int PRIMARY KEY, v vector<float, 2>);
        CREATE INDEX ON game.spots (v) USING 'sai' WITH OPTIONS = {'search_mode': 'approximate', 'similarity_function': 'euclidean'}",
    );
    cluster.kill(5);
    cluster.wait_down(5);
    set_levels(&cql, 0..200, "low");
    (0..50).for_each(|k| script(&cql, &format!("INSERT INTO game.spots (k, v) VALUES ({k}, [0, {k}])")));
    cluster.restart(5);
    cluster.wait_linked();
    cluster.kill(2);
    let cql = sandboxes.cql(5, Config::default());
    assert_eq!(numbers(&cql, "SELECT player FROM game.by_level WHERE level = 'low'"), Vec::from_iter((0..200).rev()));
    assert_eq!(numbers(&cql, "SELECT k FROM game.spots ORDER BY v ANN OF [0, -1] LIMIT 40"), Vec::from_iter(0..40));
}

#[test]
fn a_read_of_a_view_fails_while_it_would_lack_an_older_row_with_too_long_a_key() {
    let sandbox = Sandbox::new("views_older_long_keys");
    let node = Node::start(&sandbox, &[]);
    let cql = crate::columns::cql(&node);
    script(&cql, &SCHEMA.replace(": 3", ": 1"));
    script(&cql, "CREATE TABLE game.t (k int, c int, v text, PRIMARY KEY (k, c))");
    let set = |k, c, v: &str| cql.query(&format!("UPDATE game.t SET v = '{v}' WHERE k = {k} AND c = {c}")).map(drop);
    (0..300).for_each(|c| set(1, c, &format!("a{c}")).unwrap());
    [(1, "m".repeat(70_000)), (2, "b".into())].iter().for_each(|(k, v)| set(*k, 300, v).unwrap());
    for (name, key) in [("within", "k, v, c"), ("by_v", "v, k, c")] {
        let known = "k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL";
        script(
            &cql,
            &format!("CREATE MATERIALIZED VIEW game.{name} AS SELECT * FROM game.t WHERE {known} PRIMARY KEY ({key})"),
        );
    }
    let count = |rest: &str| numbers(&cql, &format!("SELECT count(*) FROM game.{rest}"))[0];
    let lacking = ["within WHERE k = 1", "within WHERE k = 1 AND v > 'l'", "within", "by_v"];
    for rest in lacking {
        let error = cql.query(&format!("SELECT count(*) FROM game.{rest}")).unwrap_err().to_string();
        assert!(error.contains("cannot show a row of game.t with the token -4069959284402364209"), "{rest}: {error}");
    }
    assert_eq!(["within WHERE k = 2", "within WHERE k = 1 AND v < 'l'", "by_v WHERE v = 'b'"].map(count), [1, 300, 1]);
    set(1, 300, "m").unwrap();
    assert_eq!(lacking.map(count), [301, 1, 302, 302]);
}

#[test]
fn a_write_that_a_view_could_not_show_is_refused() {
    let sandbox = Sandbox::new("views_long_keys");
    let node = Node::start(&sandbox, &[]);
    let cql = crate::columns::cql(&node);
    script(&cql, &SCHEMA.replace(": 3", ": 1"));
    script(&cql, "CREATE TABLE game.t (k text, c text, v blob, w int, PRIMARY KEY (k, c))");
    let view = |name: &str, column: &str, key: &str| {
        let known = format!("k IS NOT NULL AND c IS NOT NULL{column}");
        format!("CREATE MATERIALIZED VIEW game.{name} AS SELECT * FROM game.t WHERE {known} PRIMARY KEY ({key})")
    };
    script(&cql, &view("by_v", " AND v IS NOT NULL", "k, v, c"));
    script(&cql, &view("by_both", "", "(c, k)"));
    let (zeros, ones, half) = ("00".repeat(40_000), "01".repeat(40_000), "x".repeat(40_000));
    let update = |value: &str, c: &str| format!("UPDATE game.t SET v = 0x{value} WHERE k = 'k' AND c = '{c}'");
    for (statement, view) in [
        (update(&"01".repeat(70_000), "c"), "by_v"),
        (update(&zeros, "c"), "by_v"),
        (update(&ones, &half), "by_v"),
        (update(&zeros, "c") + " IF v = null", "by_v"),
        (format!("BEGIN BATCH {}; {} APPLY BATCH", update("01", "b"), update(&zeros, "c")), "by_v"),
        (format!("INSERT INTO game.t JSON '{{\"k\": \"k\", \"c\": \"c\", \"v\": \"0x{zeros}\"}}'"), "by_v"),
        (format!("INSERT INTO game.t (k, c) VALUES ('{half}', '{half}')"), "by_both"),
        (format!("UPDATE game.t SET w = 1 WHERE k = '{half}' AND c = '{half}'"), "by_both"),
    ] {
        let error = cql.query(&statement).unwrap_err().to_string();
        assert!(error.contains(&format!("in the view {view} would pass 64 KiB")), "{error}");
    }
    cql.query(&format!("DELETE w FROM game.t WHERE k = '{half}' AND c = '{half}'")).unwrap();
    cql.query(&update(&ones, "c")).unwrap();
    for table in ["t", "by_v", "by_both"] {
        assert_eq!(numbers(&cql, &format!("SELECT count(*) FROM game.{table}")), [1]);
    }
}
