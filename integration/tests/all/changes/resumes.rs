//! The number of events that consumers get: after breaks, when they are behind, and at a row that cannot be shown.

use super::*;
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

    cql.query("CREATE TABLE shop.n (k int, c int, n counter, PRIMARY KEY (k, c)) WITH cdc = true").unwrap();
    let read = |query: &str| events_of(node, &format!("/changes/shop/n?once=true&{query}"));
    let add = |c: u32, n: i64| at_quorum(&cql, &format!("UPDATE shop.n SET n = n + {n} WHERE k = 7 AND c = {c}"));
    let start = after(&read("snapshot=false"));
    [(1, 1), (2, i64::MAX), (2, 5), (3, 1)].into_iter().for_each(|(c, n)| add(c, n));
    for start in [start.as_str(), "snapshot=true"] {
        let events = read(start);
        let error = events.last().unwrap();
        assert!(error["code"] == "K0432" && error["detail"].as_str().unwrap().contains(r#"{"k":7,"c":2}"#), "{error}");
        let rest = read(&format!("{}&skip-unreadable=true", after(&events)));
        assert_eq!([rows(&events), rows(&rest)].concat(), [(7, 1), (7, 3)]);
        assert_eq!(of_kind(&rest, "unreadable")[0]["key"], json!({ "k": 7, "c": 2 }));
    }
    let skipped = node.kula(&["changes", "shop.n", "--snapshot", "--once", "--skip-unreadable"]);
    assert!(!skipped.status.success() && String::from_utf8_lossy(&skipped.stderr).contains("unreadable events: 1"));
    add(2, -9);
    assert_eq!(rows(&read(&start)), [(7, 1), (7, 2), (7, 3)]);
}
