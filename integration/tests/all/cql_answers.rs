//! Small statements with the answers of Cassandra 5.0.9.

use crate::{
    columns::cql,
    harness::{Node, Sandbox},
};
use kula_cql::{
    client::Options,
    protocol::{BoundValue, Values},
};

const TABLE: &str =
    "CREATE TABLE kv.t (k int PRIMARY KEY, , v int, l list<int>, m map<double, int>, x decimal, y decimal,
    at timestamp, big bigint, b text, ip inet, n varint) WITH default_time_to_live = 1000";

#[test]
fn changes_and_selectors_give_the_values_of_cassandra() {
    let sandbox = Sandbox::new("cql_answers");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query(TABLE).unwrap();
    let shown = |selector: &str| cql.rows(&format!("SELECT {selector} FROM kv.t WHERE k = 1")).unwrap()[0][0].clone();
    for (change, selector, expected) in [
        ("UPDATE kv.t SET l = l - [10], l[0] = 7", "l", "[7, 30]"),
        ("UPDATE kv.t SET l = l + [40, 50], l = l - [40]", "l", "[10, 20, 30, 50]"),
        ("UPDATE kv.t SET l = l + [40], l[3] = 77", "l", "[10, 20, 30, 77]"),
        ("UPDATE kv.t SET l = [1, 2] + l, l = [3, 4] + l, l[0] = 9", "l", "[9, 4, 1, 2, 10, 20, 30]"),
        ("UPDATE kv.t SET l[0] = 2, l[0] = 1, l = l - [1]", "l", "[2, 20, 30]"),
        ("DELETE l[0], l[1] FROM kv.t", "l", "[20]"),
        ("UPDATE kv.t SET x = 3, y = 4e40", "cast(x / y AS text)", "7.5E-41"),
        ("UPDATE kv.t SET x = -2, y = 3", "x / y", "-0.66666666666666666666666666666667"),
        ("UPDATE kv.t SET x = 7.5, y = 0.25", "x % y", "0.0"),
        ("UPDATE kv.t SET at = '2024-03-05 10:20:30 PST'", "at", "2024-03-05T18:20:30.000Z"),
        ("UPDATE kv.t SET at = (bigint) 7, big = (timestamp) 7", "big", "7"),
        ("UPDATE kv.t SET ip = '::ffff:10.0.0.1'", "inet_as_blob(ip)", "0x0a000001"),
        ("UPDATE kv.t SET ip = '[::1]'", "ip", "::1"),
        ("UPDATE kv.t SET n = (bigint) 7", "varint_as_blob(n)", "0x07"),
        ("UPDATE kv.t SET big = abs(-86400000)", "to_date(big)", "1970-01-02"),
        ("UPDATE kv.t SET at = to_timestamp('1970-01-02')", "cast(at AS bigint)", "86400000"),
        ("UPDATE kv.t SET m = {1: 1, 2: 2, 3: 3}", "collection_count(ttl(m[2..]))", "2"),
        ("UPDATE kv.t SET m = {1: 5}", "m[from_json('1')]", "5"),
        ("UPDATE kv.t SET b = 'a', v = 2", "(map<text, int>) {b: v}", "{'a': 2}"),
        ("UPDATE kv.t -- a comment\rSET m = {1.5: 1, 4.5: 2}", "m[1...3.]", "{1.5: 1}"),
    ] {
        cql.query("UPDATE kv.t SET l = [10, 20, 30] WHERE k = 1").unwrap();
        cql.query(&format!("{change} WHERE k = 1")).unwrap();
        assert_eq!(shown(selector), expected, "{change}");
    }
    for (change, value, selector, is_null) in [
        ("UPDATE kv.t USING TTL ? SET v = 1", BoundValue::Null, "ttl(v)", true),
        ("UPDATE kv.t USING TTL ? SET v = 1", BoundValue::Unset, "ttl(v)", false),
        ("DELETE l[?] FROM kv.t", BoundValue::Unset, "l[2]", false),
    ] {
        let statement = cql.prepare(&format!("{change} WHERE k = 1")).unwrap();
        cql.run(async |client| client.execute(&statement, Values::of([value]), &Options::default()).await).unwrap();
        assert_eq!(shown(selector) == "null", is_null, "{change}");
    }
}

#[test]
fn doubtful_statements_get_a_warning_or_a_refusal() {
    let sandbox = Sandbox::new("cql_warnings");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query(TABLE).unwrap();
    let warnings = |text: &str| cql.query(text).unwrap().warnings.concat();
    for (option, named) in [
        ("compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_units': 'HOURS'}", "window_units"),
        ("compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_in_mb': -1}", "sstable_size_in_mb"),
        ("compression = {'enabled': false, 'class': 'LZ4Compressor'}", "class"),
        ("compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': 'no'}", "enabled"),
        ("compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 3}", "chunk_length_in_kb"),
        ("speculative_retry = 'often'", "often"),
        ("min_index_interval = 256 AND max_index_interval = 64", "index_interval"),
        ("bloom_filter_fp_chance = 0", "bloom_filter"),
    ] {
        assert!(warnings(&format!("ALTER TABLE kv.t WITH {option}")).contains(named), "{option}");
    }
    assert_eq!(
        warnings("ALTER TABLE kv.t WITH compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_in_mb': 9}"),
        "option compaction has no effect in its entries sstable_size_in_mb"
    );
    let update = |key: u8| format!("UPDATE kv.t SET b = '{}' WHERE k = {key};", "x".repeat(4_000));
    let batch = |second| warnings(&format!("BEGIN BATCH {} {} APPLY BATCH", update(1), update(second)));
    assert!(batch(1).is_empty() && batch(2).contains("5120"));
    for (text, cause) in [
        ("SELECT cast(v AS counter) FROM kv.t", "cannot be cast"),
        ("ALTER TABLE kv.t DROP v USING TIMESTAMP 200", "no later data"),
    ] {
        assert!(cql.query(text).unwrap_err().to_string().contains(cause), "{text}");
    }
}

#[test]
fn dropped_columns_are_listed_and_their_description_runs_again() {
    let sandbox = Sandbox::new("cql_dropped");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int PRIMARY KEY, v set<text>, w int)").unwrap();
    cql.query("INSERT INTO kv.t (k, w) VALUES (4, 1) USING TIMESTAMP 100").unwrap();
    let refusal = cql.query("ALTER TABLE kv.t DROP w USING TIMESTAMP 99").unwrap_err().to_string();
    assert!(refusal.contains("no later data"), "{refusal}");
    for change in ["DROP w USING TIMESTAMP 200", "DROP v", "ADD v set<text>"] {
        cql.query(&format!("ALTER TABLE kv.t {change}")).unwrap();
    }
    let listed = || cql.rows("SELECT column_name, kind, type FROM system_schema.dropped_columns").unwrap();
    assert_eq!(listed(), [["v", "regular", "set<text>"], ["w", "regular", "int"]]);
    let (script, before) = (cql.rows("DESCRIBE TABLE kv.t WITH INTERNALS").unwrap()[0][3].clone(), listed());
    assert!(
        script.contains("    w int\n") && script.ends_with("\nALTER TABLE kv.t DROP w USING TIMESTAMP 200;"),
        "{script}"
    );
    cql.query("DROP TABLE kv.t").unwrap();
    script.split_inclusive(';').for_each(|statement| drop(cql.query(statement).unwrap()));
    assert_eq!(listed(), before);
}

#[test]
fn limits_count_what_was_sent_and_token_bounds_beside_a_key_are_literal() {
    let sandbox = Sandbox::new("cql_limits");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c blob, s set<text>, PRIMARY KEY (k, c))").unwrap();
    let insert = |zeros, letters| {
        cql.query(&format!(
            "INSERT INTO kv.t (k, c, s) VALUES (1, 0x{}, {{'{}'}})",
            "00".repeat(zeros),
            "x".repeat(letters)
        ))
    };
    for (outcome, sent) in [(insert(33_000, 1), "of 33000 bytes"), (insert(1, 70_000), "of 70000 bytes")] {
        let refusal = outcome.unwrap_err().to_string();
        assert!(refusal.contains(sent), "{refusal}");
    }
    insert(1, 1).unwrap();
    for (bounds, rows) in [("<= -9223372036854775808", 0), ("> 5 AND token(k) < 0", 1), ("> 0", 0)] {
        assert_eq!(cql.rows(&format!("SELECT k FROM kv.t WHERE token(k) {bounds} AND k = 1")).unwrap().len(), rows);
    }
}

#[test]
fn an_element_set_by_position_stays_before_the_list_that_its_batch_assigns() {
    let sandbox = Sandbox::new("cql_list_batch");
    let node = Node::start(&sandbox, &[]);
    let mut cql = cql(&node);
    cql.query(TABLE).unwrap();
    cql.options.timestamp_micros = Some(1);
    cql.query("UPDATE kv.t SET l = [1, 2, 3] WHERE k = 1").unwrap();
    cql.options.timestamp_micros = Some(5);
    cql.query("BEGIN BATCH UPDATE kv.t SET l = [4, 5] WHERE k = 1; UPDATE kv.t SET l[2] = 9 WHERE k = 1 APPLY BATCH")
        .unwrap();
    assert_eq!(cql.rows("SELECT l FROM kv.t").unwrap(), [["[9, 4, 5]"]]);
}

#[test]
fn a_static_row_sorts_first_and_an_unset_bound_of_a_slice_is_open() {
    let sandbox = Sandbox::new("cql_nulls");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query(
        "CREATE TABLE kv.t (k int, c int, s set<int> static, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c DESC)",
    )
    .unwrap();
    cql.query("INSERT INTO kv.t (k, c) VALUES (1, 1)").unwrap();
    cql.query("INSERT INTO kv.t (k, s) VALUES (2, {1, 2, 3})").unwrap();
    assert_eq!(cql.rows("SELECT k FROM kv.t WHERE k IN (1, 2) ORDER BY c DESC LIMIT 2").unwrap(), [["2"], ["1"]]);
    let slices = cql.prepare("SELECT s[?..2], s[2..?] FROM kv.t WHERE k = 2").unwrap();
    let answer = cql.run(async |client| {
        client.execute(&slices, Values::of([BoundValue::Unset, BoundValue::Unset]), &Options::default()).await
    });
    assert_eq!(answer.unwrap().texts().unwrap(), [["{1, 2}", "{2, 3}"]]);
}
