//! Events follow changes: copies of old data cause none, and a restore costs no other table its log.

use super::{CLIENT, at_quorum, create_table, events_of, last_mark, of_kind};
use crate::{
    backup::{backup, files, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG},
    restore_table::{kula, script},
    restore_time::{Follower, settled},
    tls::succeeds,
};
use kula_clock::Random;
use kula_cql::{
    client::{Blocking, Options},
    protocol::Consistency,
};
use serde_json::Value;

/// A consumer that has a stream only while it catches up, so that the feed remembers no earlier write.
struct Parked {
    path: String,
    cursor: String,
}

impl Parked {
    fn at_now(node: &Client, table: &str, form: &str) -> Parked {
        let mut parked = Parked { path: format!("/changes/shop/{table}?once=true&form={form}"), cursor: String::new() };
        parked.catch_up(node);
        parked
    }

    /// The events about data.
    fn catch_up(&mut self, node: &Client) -> Vec<Value> {
        let mut events = events_of(node, &format!("{}{}", self.path, self.cursor));
        assert_eq!(events.last().unwrap()["op"], "end", "{:?}", events.last());
        self.cursor = format!("&cursor={}", last_mark(&events)["cursor"].as_str().unwrap());
        events.retain(|event| !["schema", "mark", "end"].contains(&event["op"].as_str().unwrap()));
        events
    }
}

fn at_all(cql: &Blocking, statement: &str) {
    let options = Options { consistency: Consistency::All, ..Options::default() };
    cql.run(async |client| client.query(statement, &options).await).unwrap();
}

fn task(node: &Client, line: &str) {
    let started = node.kula(&Vec::from_iter(line.split(' '))).stdout;
    succeeds(&mut kula(node, &format!("task watch {}", String::from_utf8(started).unwrap().trim())));
}

/// A partition with tombstones of every kind under its 200 rows.
fn fill(cql: &Blocking, k: u32) {
    for rows in ["", "AND c > 50", "AND c = 999 AND d = ''"] {
        at_all(cql, &format!("DELETE FROM shop.t WHERE k = {k} {rows}"));
    }
    let insert = |c| format!("INSERT INTO shop.t (k, c, d, v, tags, s) VALUES ({k}, {c}, '', 0, {{1}}, 0);");
    at_all(cql, &format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", String::from_iter((0..200).map(insert))));
}

#[test]
fn a_repair_causes_events_only_for_the_rows_that_a_replica_lacked() {
    let sandboxes = Sandboxes::new("changes_copies", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let (cql, n1) = (sandboxes.cql(1, CLIENT), cluster.clients().remove(0));
    create_table(&cql, 3);
    succeeds(&mut kula(&n1, "keyspace alter shop --anti-entropy off --hinted-handoff off"));
    fill(&cql, 1);
    task(&n1, "flush");
    fill(&cql, 2);
    let before = ["rows", "writes"].map(|form| Parked::at_now(&n1, "t", form));
    cluster.kill(3);
    at_quorum(&cql, "UPDATE shop.t SET v = 1 WHERE k IN (1, 2) AND c = 70 AND d = ''");
    at_quorum(&cql, "DELETE FROM shop.t WHERE k = 2 AND c = 80 AND d = ''");
    cluster.restart(3);
    cluster.wait_linked();
    let after = ["rows", "writes"].map(|form| Parked::at_now(&n1, "t", form));
    task(&n1, "repair shop.t");
    at_quorum(&cql, "UPDATE shop.t SET v = 2 WHERE k = 1 AND c = 70 AND d = '' IF v = 0");
    for [mut rows, mut writes] in [after, before] {
        let events = rows.catch_up(&n1);
        assert_eq!((events.len(), of_kind(&events, "upsert").len(), of_kind(&events, "delete").len()), (3, 2, 1));
        let events = writes.catch_up(&n1);
        assert_eq!(events.iter().map(|it| it["changes"].as_array().unwrap().len()).sum::<usize>(), 3, "{events:?}");
    }
}

#[test]
fn a_fold_and_a_restore_of_equal_rows_cause_no_events() {
    let sandboxes = Sandboxes::new("changes_equal", 1);
    let cluster = Cluster::start(&sandboxes);
    let (cql, node, store) = (sandboxes.cql(1, CLIENT), cluster.node(1), store_in(&sandboxes.home));
    create_table(&cql, 1);
    script(&cql, "CREATE TABLE shop.n (k int PRIMARY KEY, n counter) WITH cdc = true");
    (0..12).for_each(|_| script(&cql, "UPDATE shop.n SET n = n + 1 WHERE k IN (1, 2, 3, 4, 5, 6)"));
    let mut counters = Parked::at_now(node, "n", "rows");
    fill(&cql, 1);
    succeeds(&mut backup(node, "create --to", &store));
    script(&cql, "UPDATE shop.t SET v = 1 WHERE k = 1 AND c = 70 AND d = ''; TRUNCATE shop.t");
    succeeds(&mut backup(node, "restore --table shop.t --from", &store));
    let mut rows = Parked::at_now(node, "t", "rows");
    succeeds(&mut kula(node, "table restore shop.t"));
    let events = rows.catch_up(node);
    assert!(events.len() == 1 && events[0]["row"]["v"] == 1, "{} events", events.len());

    let folds = || {
        let metrics = node.get("/metrics").text();
        let lines = metrics.lines().filter(|line| line.starts_with("kula_counter_folds") && line.contains("folded"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    let before = folds();
    wait_for("a fold", HANG, || {
        (1..=6).for_each(|k| at_quorum(&cql, &format!("SELECT n FROM shop.n WHERE k = {k}")));
        folds() > before
    });
    assert_eq!(counters.catch_up(node), Vec::<Value>::new());
}

#[test]
fn a_restore_larger_than_the_logs_keeps_other_cursors_and_the_archive_which_takes_one_copy() {
    let sandboxes = Sandboxes::new("changes_bulk", 4);
    let cluster =
        Cluster::start_with(&sandboxes, &["--set", "changes.total=1MiB", "--set", "storage.commitlog_segment=256KiB"]);
    let (cql, node, store) = (sandboxes.cql(1, CLIENT), cluster.node(1), store_in(&sandboxes.home));
    let (command, mut random) = (|line: &str| backup(node, line, &store), Random::new(1));
    create_table(&cql, 3);
    script(&cql, "CREATE TABLE shop.big (k int PRIMARY KEY, v blob)");
    for k in 0..160 {
        let value = String::from_iter((0..4_096).map(|_| format!("{:016x}", random.next())));
        at_all(&cql, &format!("INSERT INTO shop.big (k, v) VALUES ({k}, 0x{value})"));
    }
    succeeds(&mut kula(node, "backup archive --all"));
    let _follower = Follower::start(&sandboxes.home, "follower", &command);
    succeeds(&mut command("create --to"));
    let mut parked = Parked::at_now(node, "t", "rows");
    at_all(&cql, "INSERT INTO shop.t (k, c, d) VALUES (1, 1, '')");
    let folder = std::path::Path::new(store.trim_start_matches("file://"));
    let stored = || files(folder).iter().filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum::<u64>();
    let before = stored();

    succeeds(&mut command("restore --table shop.big --as scratch --from"));
    assert_eq!(parked.catch_up(node).len(), 1);
    let time = settled(&command, node);
    let grown = stored() - before;
    assert!((5 << 20..6 << 20).contains(&grown), "{grown}");
    succeeds(&mut command(&format!("restore --table shop.scratch --as again --time {time} --from")));
    assert_eq!(cql.rows("SELECT count(*) FROM shop.again").unwrap(), [["160"]]);
}
