//! The number of events that consumers get: after breaks, when they are behind, and at a row that cannot be shown.

use super::*;
use crate::cluster_repair::{files, overwrite};
use std::{collections::BTreeSet, ops::Range};

fn insert(cql: &Blocking, k: u32, rows: Range<u32>) {
    let inserts = String::from_iter(rows.map(|c| format!("INSERT INTO shop.t (k, c, d) VALUES ({k}, {c}, '');")));
    let (batch, consistency) = (format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH"), Consistency::All);
    cql.run(async |client| client.query(&batch, &Options { consistency, ..Options::default() }).await).unwrap();
}

/// The query with which a feed goes on after these events.
fn after(events: &[Value]) -> String {
    format!("cursor={}", last_mark(events)["cursor"].as_str().unwrap())
}

fn read(node: &Client, form: &str, start: &str) -> Vec<Value> {
    events_of(node, &format!("{FEED}?once=true&form={form}&{start}"))
}

/// The keys of the rows that events of either form show, with repeats.
fn rows(events: &[Value]) -> Vec<(u64, u64)> {
    let key = |event: &Value, row: &Value| Some((event["key"]["k"].as_u64()?, row["c"].as_u64()?));
    let mut rows = Vec::from_iter(events.iter().filter_map(|event| key(event, &event["row"])));
    for event in of_kind(events, "write") {
        rows.extend(event["changes"].as_array().unwrap().iter().filter_map(|change| key(event, &change["clustering"])));
    }
    rows
}

/// The events that a consumer has if its stream breaks after about `count` rows, and just before a mark.
fn broken(events: &[Value], count: usize) -> &[Value] {
    let mut marks = (0..events.len()).filter(|at| events[*at]["op"] == "mark");
    &events[..marks.find(|at| rows(&events[..*at]).len() >= count).unwrap()]
}

#[test]
fn a_stream_that_breaks_within_a_page_a_write_a_replacement_or_a_snapshot_repeats_few_events_at_any_node() {
    let sandboxes = Sandboxes::new("changes_resumes", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 3);
    let [of_rows, of_writes] = ["rows", "writes"].map(|form| after(&read(cluster.node(1), form, "snapshot=false")));
    (10..160).for_each(|k| insert(&cql, k, 0..10));
    insert(&cql, 1, 0..1_500);
    at_quorum(&cql, "DELETE FROM shop.t WHERE k = 2");
    (0..20).for_each(|part| insert(&cql, 2, part * 100..(part + 1) * 100));

    let snapshot = "snapshot=true".to_owned();
    let starts = [("rows", &of_rows), ("writes", &of_writes), ("rows", &snapshot), ("writes", &snapshot)];
    let whole = starts.map(|(form, start)| (form, read(cluster.node(1), form, start)));
    let replaces = of_kind(&whole[0].1, "replace");
    assert!(replaces.len() >= 5 && replaces[0]["from"].is_null() && replaces.last().unwrap()["to"].is_null());
    assert!(replaces.windows(2).all(|pair| pair[0]["to"]["position"] == pair[1]["from"]["position"]), "{replaces:?}");
    for (form, events) in &whole {
        assert_eq!(rows(events).len(), 5_000, "{form}");
        assert!(events.split(|event| event["op"] == "mark").all(|between| between.len() <= 502), "{form}");
    }
    for (count, is_killed) in [(1_200, false), (4_500, true), (2_600, false)] {
        if is_killed {
            cluster.kill(1);
            cluster.wait_down(1);
        }
        for (form, events) in &whole {
            let got = broken(events, count);
            let rest = read(cluster.node(2), form, &after(got));
            let stored = &got[..got.iter().rposition(|event| event["op"] == "mark").unwrap()];
            assert_eq!(BTreeSet::from_iter([rows(stored), rows(&rest)].concat()).len(), 5_000, "{form}, {count}");
            let known = BTreeSet::from_iter(rows(got));
            let repeated = rest.chunks(1).filter(|event| rows(event).iter().any(|row| known.contains(row))).count();
            assert!(repeated <= 1_000, "{form}, {count}: {repeated}");
        }
    }
}

#[test]
fn a_consumer_that_is_behind_gets_a_row_once_and_a_counter_that_overflows_stops_nobody_for_good() {
    let sandboxes = Sandboxes::new("changes_behind", 1);
    let cluster = Cluster::start(&sandboxes);
    let (cql, node) = (sandboxes.cql(1, CLIENT), cluster.node(1));
    create_table(&cql, 1);
    cql.query("ALTER TABLE shop.t ADD note text").unwrap();
    let start = after(&read(node, "rows", "snapshot=false"));
    for note in ["a", "b", "c", "d", "e"].map(|letter| letter.repeat(300_000)) {
        at_quorum(&cql, &format!("UPDATE shop.t SET note = '{note}' WHERE k = 1 AND c = 1 AND d = ''"));
    }
    assert_eq!(rows(&read(node, "rows", &start)), [(1, 1)]);

    node.make_table("shop", "n", "counter");
    assert!(node.kula(&["table", "alter", "shop.n", "--option", "cdc=true"]).status.success());
    let read = |query: &str| events_of(node, &format!("/changes/shop/n?once=true&{query}"));
    let add = |key: &str, amount: i64| {
        let (path, body) = (format!("/crdt/shop/n/{key}"), json!({ "add": amount }).to_string());
        assert_eq!(node.ask("POST", &path, &[("Content-Type", "application/json")], body.as_bytes()).status, 204);
    };
    let start = after(&read("snapshot=false"));
    [("a", 1), ("b", -10)].into_iter().for_each(|(key, amount)| add(key, amount));
    let context = node.get("/crdt/shop/n/b").json()["context"].as_str().unwrap().to_owned();
    [("b", i64::MAX), ("b", 5), ("c", 1)].into_iter().for_each(|(key, amount)| add(key, amount));
    // A node refuses an addition that overflows, but not the removal of a negative one.
    assert_eq!(node.ask("DELETE", "/crdt/shop/n/b", &[("Kula-Context", &context)], b"").status, 204);
    for start in [start.as_str(), "snapshot=true"] {
        let events = read(start);
        let error = events.last().unwrap();
        assert!(error["code"] == "K0432" && error["detail"].as_str().unwrap().contains("0x62"), "{error}");
        let rest = read(&format!("{}&skip-unreadable=true", after(&events)));
        assert_eq!(of_kind(&events, "upsert").len() + of_kind(&rest, "upsert").len(), 2);
        assert_eq!(of_kind(&rest, "unreadable")[0]["key"], json!({ "key": "0x62" }));
    }
    let skipped = node.kula(&["changes", "shop.n", "--snapshot", "--once", "--skip-unreadable"]);
    let said = String::from_utf8_lossy(&skipped.stderr);
    assert!(skipped.status.code() == Some(3) && said.contains("unreadable events: 1"), "{said}");
    add("b", -9);
    assert_eq!(of_kind(&read(&start), "upsert").len(), 3);
}

#[test]
fn a_snapshot_names_the_tokens_of_a_damaged_only_copy_and_can_go_on_without_them() {
    let sandboxes = Sandboxes::new("changes_damaged", 1);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 1);
    (0..100).for_each(|k| insert(&cql, k, 0..40));
    let tokens = cql.query("SELECT JSON DISTINCT k, token(k) AS t FROM shop.t").unwrap().texts().unwrap();
    let flush = String::from_utf8(cluster.node(1).kula(&["flush"]).stdout).unwrap();
    assert!(cluster.node(1).kula(&["task", "watch", flush.trim()]).status.success());
    cluster.kill(1);
    let size = |file: &std::path::PathBuf| file.metadata().unwrap().len();
    let largest = files(&sandboxes, 1, "shard-000", "-Data.db").into_iter().max_by_key(size).unwrap();
    overwrite(&largest, size(&largest) / 3);
    cluster.restart(1);
    for form in ["rows", "writes"] {
        let events = read(cluster.node(1), form, "snapshot=true");
        assert_eq!(events.last().unwrap()["code"], "K0432", "{form}");
        let rest = read(cluster.node(1), form, &format!("{}&skip-unreadable=true", after(&events)));
        let got = BTreeSet::from_iter([rows(&events), rows(&rest)].concat());
        assert!(!got.is_empty() && rest.last().unwrap()["op"] == "end", "{form}");
        for row in &tokens {
            let row: Value = serde_json::from_str(&row[0]).unwrap();
            let (k, token) = (row["k"].as_u64().unwrap(), Some(row["t"].as_i64().unwrap()));
            let names = |it: &Value| {
                it["key"]["k"] == k || (it["tokens"][0].as_i64()..=it["tokens"][1].as_i64()).contains(&token)
            };
            let is_whole = (0..40).all(|c| got.contains(&(k, c)));
            assert!(is_whole || of_kind(&rest, "unreadable").into_iter().any(names), "{form}: {k}");
        }
    }
}
