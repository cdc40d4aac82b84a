//! Conditional writes where they meet functions, additions and timestamps of another unit. The answers are Cassandra's.

use crate::{
    columns::cql,
    harness::{Node, Sandbox},
};

const NANOSECONDS: &str = "USING TIMESTAMP 1798599000000000000";

#[test]
fn a_conditional_write_rises_only_above_what_it_replaces_and_lists_keep_every_element() {
    let sandbox = Sandbox::new("cql_condition_timestamps");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c int, z int static, v int, w int, l list<int>, PRIMARY KEY (k, c))").unwrap();
    // The second value says whether the earlier statement would hide a write of `w` with the clock's timestamp.
    for (k, (earlier, hides_w)) in [
        ("INSERT INTO kv.t (k, c, v) VALUES (#, 1, 1) @", false),
        ("UPDATE kv.t @ SET z = 1 WHERE k = #", false),
        ("UPDATE kv.t @ SET l = null WHERE k = # AND c = 1", true),
        ("DELETE w FROM kv.t @ WHERE k = # AND c = 1", true),
        ("DELETE FROM kv.t @ WHERE k = # AND c = 1", true),
        ("DELETE FROM kv.t @ WHERE k = # AND c > 0", true),
        ("DELETE FROM kv.t @ WHERE k = #", true),
    ]
    .into_iter()
    .enumerate()
    {
        cql.query(&earlier.replace('#', &k.to_string()).replace('@', NANOSECONDS)).unwrap();
        let row = format!("WHERE k = {k} AND c = 1");
        let update = |change: &str| format!("UPDATE kv.t SET {change} {row} IF v != 9");
        let batch = format!("BEGIN BATCH {}; {} APPLY BATCH", update("l = l + [5]"), update("l = l + [6]"));
        let changes = ["l = [2], w = 1", "l = l + [3, 4]", "l = [0, 1] + l", "l = [-1] + l"];
        for text in changes.map(update).into_iter().chain([batch]) {
            assert_eq!(cql.rows(&text).unwrap(), [["true"]], "{text}");
        }
        let shown = cql.rows(&format!("SELECT l, w, writetime(w) FROM kv.t {row}")).unwrap().concat();
        assert_eq!(shown[..2], ["[-1, 0, 1, 2, 3, 4, 5, 6]", "1"], "{earlier}");
        assert_eq!(shown[2].len() == 19, hides_w, "{earlier}: {shown:?}");
        cql.query(&format!("DELETE FROM kv.t {row} IF EXISTS")).unwrap();
        assert!(cql.rows(&format!("SELECT c FROM kv.t {row}")).unwrap().is_empty(), "{earlier}");
    }
}

#[test]
fn a_range_that_was_read_whole_takes_no_timestamp_from_other_rows() {
    let sandbox = Sandbox::new("cql_condition_ranges");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c int, z int static, v int, PRIMARY KEY (k, c))").unwrap();
    // A condition on a static column reads only the partition's first rows.
    let rows = Vec::from_iter((10..300).map(|c| c.to_string())).join(", ");
    cql.query(&format!("UPDATE kv.t SET v = 1 WHERE k = 1 AND c IN ({rows})")).unwrap();
    cql.query(&format!("UPDATE kv.t {NANOSECONDS} SET v = 1 WHERE k = 1 AND c = 299")).unwrap();
    for text in [
        "UPDATE kv.t SET v = 2 WHERE k = 1 AND c = 299 IF v = 1",
        "BEGIN BATCH UPDATE kv.t SET z = 1 WHERE k = 1 IF z = null; DELETE FROM kv.t WHERE k = 1 AND c > 5 AND c < 12 APPLY BATCH",
    ] {
        assert_eq!(cql.rows(text).unwrap(), [["true"]], "{text}");
    }
    cql.query("UPDATE kv.t SET z = 2, v = 2 WHERE k = 1 AND c = 7").unwrap();
    assert_eq!(cql.rows("SELECT c, z, v FROM kv.t WHERE k = 1 AND c < 12").unwrap(), [["7", "2", "2"]]);
}

#[test]
fn a_condition_goes_with_generated_keys_and_additions() {
    let sandbox = Sandbox::new("cql_condition_terms");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.ids (id uuid, at timeuuid, n int, PRIMARY KEY (id, at))").unwrap();
    for (text, is_applied) in [
        ("INSERT INTO kv.ids (id, at) VALUES (uuid(), now()) IF NOT EXISTS", "true"),
        ("UPDATE kv.ids SET n = 1 WHERE id = now() AND at = now() IF n = null", "true"),
        ("DELETE FROM kv.ids WHERE id = uuid() AND at = now() IF EXISTS", "false"),
    ] {
        assert_eq!(cql.rows(text).unwrap(), [[is_applied]], "{text}");
    }
    assert_eq!(cql.rows("SELECT id FROM kv.ids").unwrap().len(), 2);

    cql.query("CREATE TABLE kv.s (k int PRIMARY KEY, stock int, price decimal, note text, none int)").unwrap();
    cql.query("INSERT INTO kv.s (k, stock, price, note) VALUES (1, 10, 1.5, 'a')").unwrap();
    let update =
        |change: &str, condition: &str| cql.query(&format!("UPDATE kv.s SET {change} WHERE k = 1 {condition}"));
    update("stock += 2, price = price + 0.25, note = note + 'z', none += 1", "IF EXISTS").unwrap();
    update("stock = stock-3", "IF stock >= 3").unwrap();
    for (change, condition, why) in [
        ("stock += 1", "", "only under a condition"),
        ("stock += 2147483647", "IF EXISTS", "does not fit"),
        ("stock += null", "IF EXISTS", "cannot be null"),
    ] {
        assert!(update(change, condition).unwrap_err().to_string().contains(why), "{change}");
    }
    assert_eq!(cql.rows("SELECT stock, price, note, none FROM kv.s").unwrap(), [["9", "1.75", "az", "null"]]);
}
