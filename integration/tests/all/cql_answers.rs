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
    at timestamp, big bigint, b text) WITH default_time_to_live = 1000";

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
        ("bloom_filter_fp_chance = 0", "bloom_filter"),
    ] {
        assert!(warnings(&format!("ALTER TABLE kv.t WITH {option}")).contains(named), "{option}");
    }
    assert_eq!(
        warnings("ALTER TABLE kv.t WITH compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_in_mb': 9}"),
        ""
    );
    let update = |key: u8| format!("UPDATE kv.t SET b = '{}' WHERE k = {key};", "x".repeat(4_000));
    let batch = |second| warnings(&format!("BEGIN BATCH {} {} APPLY BATCH", update(1), update(second)));
    assert!(batch(1).is_empty() && batch(2).contains("5120"));
    for (text, cause) in [
        ("SELECT cast(v AS counter) FROM kv.t", "cannot be cast"),
        ("ALTER TABLE kv.t DROP v USING TIMESTAMP 200", "K1204"),
    ] {
        assert!(cql.query(text).unwrap_err().to_string().contains(cause), "{text}");
    }
}
