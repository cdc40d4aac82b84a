//! Statements whose answers need a schema that changes, several nodes, or more than one door.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    columns::{cql, said},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::succeeds,
};
use kula_cql::client::{Blocking, Config};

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

fn refuses(cql: &Blocking, text: &str, cause: &str) {
    let Err(error) = cql.query(text).map_err(|error| error.to_string()) else { panic!("not refused: {text}") };
    assert!(error.contains(cause), "{text}: {error}");
}

fn warns(cql: &Blocking, text: &str, cause: &str) {
    let warnings = cql.query(text).unwrap_or_else(|error| panic!("{text}: {error}")).warnings.concat();
    assert!(warnings.contains(cause), "{text}: {warnings}");
}

#[test]
fn a_script_goes_on_after_its_statements_about_system_keyspaces() {
    let sandbox = Sandbox::new("cql_system_scripts");
    let node = Node::start(&sandbox, &[]);
    let (cql, mut traced) = (cql(&node), cql(&node));
    let with = "WITH replication = {'class': 'NetworkTopologyStrategy', 'old_dc': 3} AND durable_writes = true";
    let keyspaces = || cql.rows("SELECT * FROM system_schema.keyspaces").unwrap();
    let before = keyspaces();
    for keyspace in ["system_auth", "system_distributed", "system_traces"] {
        for verb in ["ALTER KEYSPACE", "CREATE KEYSPACE", "CREATE KEYSPACE IF NOT EXISTS"] {
            warns(&cql, &format!("{verb} {keyspace} {with}"), "no effect");
        }
        refuses(&cql, &format!("ALTER KEYSPACE {keyspace} WITH replication = {{'class': 'None'}}"), "K1216");
        refuses(&cql, &format!("DROP KEYSPACE {keyspace}"), "K1217");
    }
    script(&cql, "TRUNCATE system_traces.events");
    warns(&cql, "TRUNCATE system_distributed.repair_history", "no effect");
    assert_eq!(keyspaces(), before);
    for text in [
        &format!("ALTER KEYSPACE system {with}"),
        &format!("CREATE KEYSPACE IF NOT EXISTS system_schema {with}"),
        "TRUNCATE system_auth.roles",
        "TRUNCATE system_distributed.type_fields",
        "ALTER TABLE system_traces.events WITH comment = 'a'",
    ] {
        refuses(&cql, text, "K1217");
    }

    traced.options.is_traced = true;
    traced.query("SELECT * FROM system.local").unwrap();
    let has_rows = |table| !cql.rows(&format!("SELECT * FROM system_traces.{table}")).unwrap().is_empty();
    assert!(has_rows("sessions"));
    script(&cql, "TRUNCATE system_traces.events; TRUNCATE system_traces.sessions");
    assert!(!has_rows("sessions") && !has_rows("events"));
    traced.query("SELECT * FROM system.local").unwrap();
    assert!(has_rows("sessions"));
    refuses(&cql, &format!("CREATE KEYSPACE system_traces {with}"), "exists already");
}

#[test]
fn a_definition_that_kula_refuses_does_nothing_under_if_not_exists_while_its_name_is_taken() {
    let sandbox = Sandbox::new("cql_if_not_exists");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    let view = "shop.w AS SELECT * FROM shop.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)";
    script(
        &cql,
        &format!(
            "{SHOP}; CREATE TYPE shop.u (a int); CREATE TABLE shop.t (k int PRIMARY KEY, v text);
            CREATE INDEX i ON shop.t (v); CREATE MATERIALIZED VIEW {view}"
        ),
    );
    let sasi = "USING 'org.apache.cassandra.index.sasi.SASIIndex'";
    let statements = [
        "CREATE KEYSPACE IF NOT EXISTS shop WITH replication = {'class': 'NetworkTopologyStrategy', 'old_dc': 3}",
        "CREATE KEYSPACE IF NOT EXISTS shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': '3/1'}",
        "CREATE TYPE IF NOT EXISTS shop.u (a 'org.example.Type')",
        "CREATE TABLE IF NOT EXISTS shop.t (k int PRIMARY KEY) WITH compaction = {'class': 'org.example.Own'}",
        "CREATE TABLE IF NOT EXISTS shop.t LIKE shop.gone",
        &format!("CREATE CUSTOM INDEX IF NOT EXISTS i ON shop.t (v) {sasi}"),
        &format!("CREATE MATERIALIZED VIEW IF NOT EXISTS {view} WITH cdc = true"),
    ];
    let before = cql.rows("DESCRIBE KEYSPACE shop").unwrap();
    for text in statements {
        script(&cql, text);
        assert!(cql.query(&text.replace("IF NOT EXISTS", "")).is_err(), "{text}");
    }
    assert_eq!(cql.rows("DESCRIBE KEYSPACE shop").unwrap(), before);
    refuses(&cql, &format!("CREATE CUSTOM INDEX IF NOT EXISTS j ON shop.t (v) {sasi}"), "K1204");

    let prepared = cql.prepare(statements[3]).unwrap();
    script(&cql, "DROP KEYSPACE shop");
    statements.into_iter().for_each(|text| assert!(cql.query(text).is_err(), "{text}"));
    script(&cql, SHOP);
    assert!(cql.run(async |client| client.execute(&prepared, Default::default(), &Default::default()).await).is_err());
}

#[test]
fn spellings_of_earlier_releases_and_values_without_use_are_taken() {
    let sandbox = Sandbox::new("cql_old_spellings");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    script(&cql, "CREATE TABLE kv.t (k int PRIMARY KEY, id timeuuid, s smallint, b tinyint, d duration)");
    for (option, named, shown) in [
        ("compression = {'sstable_compression': 'DeflateCompressor'}", "sstable_compression", "DeflateCompressor'"),
        ("compression = {'class': 'LZ4Compressor', 'chunk_length_kb': 64}", "length_kb", "'chunk_length_in_kb': '64'"),
        ("compression = {'sstable_compression': '', 'chunk_length_kb': 64}", "empty", "{'enabled': 'false'}"),
        ("compaction = {'class': 'DateTieredCompactionStrategy', 'base_time_seconds': 60}", "DateTiered", "TimeWindow"),
        (
            "compaction = {'class': 'DateTieredCompactionStrategy', 'max_window_size_seconds': 7200}",
            "DateTiered",
            "'compaction_window_size': '120', 'compaction_window_unit': 'MINUTES'",
        ),
        ("replicate_on_write = true AND comment = 'kept'", "replicate_on_write", "comment = 'kept'"),
    ] {
        warns(&cql, &format!("ALTER TABLE kv.t WITH {option}"), named);
        let described = &cql.rows("DESCRIBE TABLE kv.t").unwrap()[0][3];
        assert!(described.contains(shown), "{option}: {described}");
    }
    refuses(&cql, "ALTER TABLE kv.t WITH compression = {'sstable_compression': 'Zip'}", "K1216");

    script(&cql, "INSERT INTO kv.t (k, id, s, b, d) VALUES (1, minTimeuuid(86400000), 1, 1, 1h)");
    let times = cql.rows("SELECT dateOf(id), unixTimestampOf(id) FROM kv.t").unwrap();
    assert_eq!(times, [["1970-01-02T00:00:00.000Z", "86400000"]]);
    assert!(cql.query("SELECT dateOf(s) FROM kv.t").is_err());
    warns(&cql, "SELECT dateOf(id) FROM kv.t", "dateOf");
    script(&cql, r#"INSERT INTO kv.t JSON '{"k": 1, "s": "", "b": "", "d": ""}' DEFAULT UNSET"#);
    assert_eq!(cql.rows("SELECT s, b, d FROM kv.t").unwrap(), [["null"; 3]]);

    let none = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 0}";
    warns(&cql, &format!("CREATE KEYSPACE none {none}"), "the factor is 1, and not 0");
    script(&cql, SHOP);
    warns(&cql, &format!("ALTER KEYSPACE shop {none}"), "the factor is 3, and not 0");
    warns(&cql, "ALTER KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 0}", "is 3");
}

const COMPACT: &str = "
    CREATE TABLE shop.points (key blob, column1 blob, value blob, PRIMARY KEY ((key), column1)) WITH COMPACT STORAGE;
    CREATE TABLE shop.flat (k int PRIMARY KEY, a int, value int) WITH COMPACT STORAGE AND extensions = {'a': 'b'};
    CREATE TABLE shop.names (k int, c int, d int, PRIMARY KEY (k, c, d)) WITH COMPACT STORAGE;
    CREATE TABLE shop.prices (k int, c decimal, v int, PRIMARY KEY (k, c)) WITH COMPACT STORAGE";

#[test]
fn a_compact_table_has_no_rows_without_values() {
    let sandbox = Sandbox::new("cql_compact_rows");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    script(&cql, &format!("{SHOP}; {COMPACT}"));
    let count = |table| cql.rows(&format!("SELECT * FROM shop.{table}")).unwrap().len();
    let insert = "INSERT INTO shop.points (key, column1, value) VALUES (0xaa, 0x01, 0xff)";
    script(&cql, "ALTER TABLE shop.points WITH extensions = {} AND comment = 'still compact'");
    for write in [
        insert,
        &format!("{insert} IF NOT EXISTS"),
        &format!("BEGIN BATCH {insert} APPLY BATCH"),
        r#"INSERT INTO shop.points JSON '{"key": "0xaa", "column1": "0x01", "value": "0xff"}'"#,
    ] {
        script(&cql, write);
        assert_eq!(cql.rows(&format!("{insert} IF NOT EXISTS")).unwrap(), [["false", "0xaa", "0x01", "0xff"]]);
        script(&cql, "DELETE value FROM shop.points WHERE key = 0xaa AND column1 = 0x01");
        assert_eq!(count("points"), 0, "{write}");
    }
    script(
        &cql,
        r#"INSERT INTO shop.points JSON '{"key": "0xaa", "column1": "0x02"}'; INSERT INTO shop.names (k, c, d) VALUES (1, 2, 3);
        INSERT INTO shop.flat (k, a, value) VALUES (1, 2, null); INSERT INTO shop.flat (k, a) VALUES (2, null);
        INSERT INTO shop.prices (k, c, v) VALUES (1, 1.50, 1); INSERT INTO shop.prices (k, c, v) VALUES (1, 2.50, 1);
        DELETE v FROM shop.prices WHERE k = 1 AND c = 2.5"#,
    );
    assert_eq!(["points", "names", "flat"].map(count), [0, 1, 1]);
    assert_eq!(cql.rows("SELECT c FROM shop.prices").unwrap(), [["1.50"]]);

    for (text, cause) in [
        ("INSERT INTO shop.points (key, column1) VALUES (0xaa, 0x01)", "value needs a value"),
        ("INSERT INTO shop.names (k, c) VALUES (1, 2)", "part of the key"),
        ("ALTER TABLE shop.flat ADD b int", "no new columns"),
        ("ALTER TABLE shop.points DROP value", "last column"),
        ("ALTER TABLE shop.points DROP COMPACT STORAGE", "K1204"),
        ("CREATE INDEX ON shop.points (value)", "takes an index only"),
        ("CREATE TABLE shop.t (k int PRIMARY KEY) WITH COMPACT STORAGE", "needs a clustering column"),
        ("CREATE TABLE shop.t (k int PRIMARY KEY, l list<int>) WITH COMPACT STORAGE", "only frozen"),
        ("CREATE TABLE shop.t (k int, c int, s int static, PRIMARY KEY (k, c)) WITH COMPACT STORAGE", "no static"),
        ("CREATE TABLE shop.t (k int, c int, a int, b int, PRIMARY KEY (k, c)) WITH COMPACT STORAGE", "at most one"),
        ("CREATE TABLE shop.t (k int PRIMARY KEY) WITH extensions = {'kula.compact_storage': 'true'}", "reserved"),
    ] {
        refuses(&cql, text, cause);
    }
    script(
        &cql,
        "ALTER TABLE shop.points RENAME column1 TO at; CREATE INDEX ON shop.flat (a); ALTER TABLE shop.flat DROP value",
    );
}

#[test]
fn a_compact_table_stays_compact_when_it_is_described_copied_restored_or_migrated() {
    let sandboxes = ["cql_compact_source", "cql_compact_target"].map(Sandbox::new);
    let nodes = [&sandboxes[0], &sandboxes[1]].map(|sandbox| Node::start(sandbox, &[]));
    let (source, target) = (cql(&nodes[0]), cql(&nodes[1]));
    script(&source, &format!("{SHOP}; {COMPACT}").replace("': 3}", "': 1}"));
    let listed = |cql: &Blocking, what, table| {
        let rows = cql.rows(&format!("SELECT {what} WHERE keyspace_name = 'shop' AND table_name {table}")).unwrap();
        Vec::from_iter(rows.iter().map(|row| row.join(" "))).join("; ")
    };
    let flags = |cql| listed(cql, "table_name, flags FROM system_schema.tables", "> 'd'");
    let columns = |table| listed(&source, "column_name, kind, type FROM system_schema.columns", table);
    let expected = "flat {}; names {'compound', 'dense'}; points {'dense'}; prices {'dense'}";
    assert_eq!(flags(&source), expected);
    assert_eq!(
        columns("= 'flat'"),
        "a static int; column1 clustering text; k partition_key int; value static int; value1 regular blob"
    );
    assert!(columns("= 'names'").ends_with("value regular empty"));

    let described = |table| source.rows(&format!("DESCRIBE TABLE shop.{table}")).unwrap()[0][3].clone();
    let text = described("flat");
    assert!(text.contains("WITH COMPACT STORAGE") && text.contains("extensions = {'a': 'b'}"), "{text}");
    script(&source, &format!("DROP TABLE shop.flat; {text} CREATE TABLE shop.copy LIKE shop.flat"));
    assert_eq!([described("flat"), described("copy").replace("shop.copy", "shop.flat")], [text.clone(), text]);

    script(
        &source,
        "INSERT INTO shop.points (key, column1, value) VALUES (0xaa, 0x01, 0xff); INSERT INTO shop.flat (k, a) VALUES (1, 2);
        INSERT INTO shop.names (k, c, d) VALUES (1, 2, 3); DROP TABLE shop.points",
    );
    succeeds(&mut kula(&nodes[0], "table restore shop.points"));
    let from = &sandboxes[0].address;
    for verb in ["copy", "verify"] {
        let mut command = kula(&nodes[1], &format!("migrate {verb} --from {from} --keyspace shop"));
        succeeds(command.current_dir(&sandboxes[1].directory));
    }
    assert_eq!(flags(&target), expected);
    for table in ["points", "flat", "names"] {
        let rows = |cql: &Blocking| cql.rows(&format!("SELECT * FROM shop.{table}")).unwrap();
        assert!(rows(&source).len() == 1 && rows(&source) == rows(&target), "{table}");
    }
}
