//! Statements whose answers need a schema that changes, several nodes, or more than one door.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    columns::{cql, said},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::succeeds,
};
use kula_cql::client::Config;

const SHOP: &str = "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";

#[test]
fn replicas_agree_on_the_digits_of_a_decimal_in_a_key_and_every_door_shows_them() {
    let sandboxes = Sandboxes::new("cql_scales", 4);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, SHOP);
    script(
        &cql,
        "CREATE TABLE shop.t (k int, price decimal, s set<decimal>, PRIMARY KEY (k, price)) WITH cdc = true;
        CREATE TABLE shop.sold (k int, price decimal, n counter, PRIMARY KEY (k, price))",
    );
    let insert = |k, price| format!("INSERT INTO shop.t (k, price, s) VALUES ({k}, {price}, {{{price}}})");
    (0..8).for_each(|k| script(&cql, &insert(k, "100.0")));
    cluster.kill(3);
    cluster.wait_down(3);
    (0..8).for_each(|k| script(&cql, &insert(k, "100.00")));
    script(&cql, "UPDATE shop.sold SET n = n + 2 WHERE k = 1 AND price = 19.90");
    cluster.restart(3);
    cluster.wait_linked();
    succeeds(&mut kula(cluster.node(1), "flush"));
    cluster.kill(1);
    cluster.wait_down(1);

    let cql = sandboxes.cql(3, Config::default());
    assert_eq!(cql.rows("SELECT price, s FROM shop.t").unwrap(), [["100.00", "{100.00}"]; 8]);
    assert_eq!(cql.rows("SELECT price, n FROM shop.sold").unwrap(), [["19.90", "2"]]);
    let refused = cql.rows(&format!("{} IF NOT EXISTS", insert(1, "1e2"))).unwrap();
    assert_eq!(refused, [["false", "1", "100.00", "{100.00}"]]);
    cluster.restart(1);
    cluster.wait_linked();
    let exported = said(&cluster.node(2).kula(&["export", "-", "-t", "shop.t"]));
    assert!(exported.contains(r#"{"k":1,"price":"100.00","s":["100.00"]}"#), "{exported}");
    let changes = said(&cluster.node(2).kula(&["changes", "shop.t", "--once", "--snapshot"]));
    assert!(changes.contains(r#""price":"100.00","s":["100.00"]"#), "{changes}");

    script(&cql, "DROP TABLE shop.t");
    succeeds(&mut kula(cluster.node(2), "table restore shop.t"));
    assert_eq!(cql.rows("SELECT price, s FROM shop.t").unwrap(), [["100.00", "{100.00}"]; 8]);
}

#[test]
fn the_operators_after_a_column_go_from_left_to_right() {
    let sandbox = Sandbox::new("cql_left_to_right");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    script(&cql, "CREATE TABLE kv.c (k int PRIMARY KEY, n counter); CREATE TABLE kv.v (k int PRIMARY KEY, n int)");
    let cases = [
        ("= n - 1 + 10", 9),
        ("= n - 1 - 10", -11),
        ("= n - (1 + 10)", -11),
        ("-= 1 + 10", -11),
        ("= n - 2 * 3 + 1", -5),
    ];
    for (k, (change, result)) in cases.into_iter().enumerate() {
        script(
            &cql,
            &format!(
                "UPDATE kv.c SET n {change} WHERE k = {k};
                INSERT INTO kv.v (k, n) VALUES ({k}, 0); UPDATE kv.v SET n {change} WHERE k = {k} IF EXISTS"
            ),
        );
        for table in ["c", "v"] {
            let rows = cql.rows(&format!("SELECT n FROM kv.{table} WHERE k = {k}")).unwrap();
            assert_eq!(rows, [[result.to_string()]], "{table} {change}");
        }
    }
}

#[test]
fn a_view_with_a_long_name_is_reported_as_built_by_each_live_node() {
    let sandboxes = Sandboxes::new("cql_view_status", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let (cql, table, view) = (sandboxes.cql(1, Config::default()), "t".repeat(222), "v".repeat(62));
    script(
        &cql,
        &format!(
            "{SHOP}; CREATE TABLE shop.{table} (k int PRIMARY KEY, {view} int); CREATE INDEX ON shop.{table} ({view});
            INSERT INTO shop.{table} (k, {view}) VALUES (1, 2);
            CREATE MATERIALIZED VIEW shop.{view} AS SELECT * FROM shop.{table}
                WHERE k IS NOT NULL AND {view} IS NOT NULL PRIMARY KEY ({view}, k)"
        ),
    );
    let status = format!(
        "SELECT status FROM system_distributed.view_build_status WHERE keyspace_name = 'shop' AND view_name = '{view}'"
    );
    wait_for("the build", HANG, || cql.rows(&status).unwrap() == [["SUCCESS"]; 3]);
    assert_eq!(cql.rows(&format!("SELECT k FROM shop.{view}")).unwrap(), [["1"]]);
    script(&cql, &format!("TRUNCATE shop.{table}"));
    succeeds(&mut kula(cluster.node(2), &format!("table restore shop.{table}")));
    assert_eq!(cql.rows(&format!("SELECT k FROM shop.{table}")).unwrap(), [["1"]]);
    cluster.kill(3);
    cluster.wait_down(3);
    assert_eq!(cql.rows(&status).unwrap(), [["SUCCESS"]; 2]);
}

#[test]
fn a_copy_of_a_table_has_its_columns_masks_and_options_and_neither_its_rows_nor_its_past() {
    let sandbox = Sandbox::new("cql_like");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    script(
        &cql,
        "CREATE TYPE kv.pair (x int); CREATE TABLE kv.between (k int, check int, gone int, p frozen<pair> static,
            v text MASKED WITH mask_inner(1, null), PRIMARY KEY (k, check))
            WITH CLUSTERING ORDER BY (check DESC) AND comment = 'it''s' AND default_time_to_live = 99;
        ALTER TABLE kv.between DROP gone; CREATE INDEX ON kv.between (check); INSERT INTO kv.between (k, check) VALUES (1, 1);
        CREATE TABLE kv.copy LIKE kv.between WITH default_time_to_live = 5; CREATE TABLE IF NOT EXISTS kv.copy LIKE kv.between",
    );
    let described =
        |name| Vec::from_iter(cql.rows(&format!("DESCRIBE kv.{name}")).unwrap().into_iter().map(|row| row[3].clone()));
    assert_eq!(
        described("copy"),
        [described("between")[0].replace("kv.between", "kv.copy").replace("= 99\n", "= 5\n")]
    );
    assert!(cql.rows("SELECT * FROM kv.copy").unwrap().is_empty());
    assert_eq!(cql.rows("SELECT table_name FROM system_schema.dropped_columns").unwrap(), [["between"]]);

    let warnings = cql.query("CREATE KEYSPACE other WITH replication = {'class': 'SimpleStrategy'}").unwrap().warnings;
    assert!(warnings.concat().contains("the factor is 1"), "{warnings:?}");
    script(&cql, r#"DROP MATERIALIZED VIEW IF EXISTS kv."old!1"; ALTER TABLE IF EXISTS kv."a b" ADD v int"#);
    for (refused, code) in [
        ("CREATE TABLE other.copy LIKE kv.between", "K1215"),
        ("CREATE TABLE kv.more LIKE system.local", "K1215"),
        ("CREATE TABLE kv.more LIKE kv.nothing", "K1201"),
        ("CREATE TABLE kv.more (k int PRIMARY KEY, c int, PRIMARY KEY (c))", "K1215"),
        ("CREATE TABLE kv.more (k int PRIMARY KEY, c int CHECK c > 0)", "K1204"),
        ("BEGIN TRANSACTION SELECT * FROM kv.copy WHERE k = 1; COMMIT TRANSACTION", "K1204"),
        (r#"DROP TABLE kv."old!1""#, "K1215"),
        (&format!("CREATE KEYSPACE {} WITH replication = {{'class': 'SimpleStrategy'}}", "k".repeat(49)), "K1215"),
        (&format!("CREATE TABLE kv.{} (k int PRIMARY KEY)", "t".repeat(223)), "K1215"),
    ] {
        let error = cql.query(refused).unwrap_err().to_string();
        assert!(error.contains(code), "{refused}: {error}");
    }
}
