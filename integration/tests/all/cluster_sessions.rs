//! A session that writes and reads at the level `one` sees its own writes, though an owner missed them.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Response},
};

const TABLES: [&str; 2] = ["kv/default", "t/lww"];

fn ask(cluster: &Cluster<'_>, node: usize, method: &str, path: &str, (level, context): (&str, &str)) -> Response {
    let headers = [("Kula-Consistency", level), ("Kula-Context", context)];
    let headers = if context.is_empty() { &headers[..1] } else { &headers[..] };
    let value: &[u8] = if method == "PUT" { level.as_bytes() } else { b"" };
    cluster.node(node).ask(method, &format!("/kv/{path}"), headers, value)
}

/// The context of a write that was acknowledged.
fn written(answer: &Response) -> String {
    assert_eq!(answer.status, 204, "{}", answer.text());
    answer.header("kula-context").to_owned()
}

fn own_copy(cluster: &Cluster<'_>, node: usize, path: &str) -> String {
    cluster.node(node).get(&format!("/v1/replica/{path}")).text()
}

// Promise: P3
#[test]
fn a_session_at_one_sees_its_own_writes_at_a_node_that_missed_them() {
    let sandboxes = Sandboxes::new("cluster_sessions", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    ["kv", "t"].into_iter().for_each(|keyspace| cluster.turn_anti_entropy_off(keyspace));
    let paths = TABLES.map(|table| ["replaced", "deleted", "later"].map(|key| format!("{table}/{key}")));
    // A value is the level at which it was written.
    let before = paths.clone().map(|keys| keys.map(|path| written(&ask(&cluster, 1, "PUT", &path, ("all", "")))));
    cluster.kill(3);
    wait_for("the dead node to be down", HANG, || (1..=2).all(|asks| cluster.sees(asks, 3, "down")));
    let mut known = Vec::new();
    for (keys, contexts) in paths.iter().zip(&before) {
        for (path, context) in keys.iter().zip(contexts) {
            let method = if path.ends_with("deleted") { "DELETE" } else { "PUT" };
            known.push((path, written(&ask(&cluster, 1, method, path, ("one", context)))));
            wait_for("the second owner to have it", HANG, || own_copy(&cluster, 2, path) != "all");
        }
    }
    // The hints wait at a node that is gone when their target returns.
    wait_for("the hints", HANG, || cluster.hints(1) >= 6);
    cluster.kill(1);
    cluster.restart(3);
    wait_for("the nodes to see each other", HANG, || cluster.sees(3, 2, "up"));
    for (path, context) in &known {
        assert_eq!(own_copy(&cluster, 3, path), "all", "{path} reached n3");
        if path.ends_with("later") {
            continue;
        }
        let read = ask(&cluster, 3, "GET", path, ("one", context));
        let expected = if path.ends_with("deleted") { (404, true) } else { (200, false) };
        assert_eq!((read.status, read.text().contains("K0404")), expected, "{path}: {}", read.text());
        assert!(read.status == 404 || read.text() == "one", "{path}: {}", read.text());
    }
    // No other node that has the later writes is left.
    cluster.kill(2);
    let later = known.iter().filter(|(path, _)| path.ends_with("later"));
    for (path, context) in later.clone() {
        let headers = [("Kula-Consistency", "one"), ("Kula-Context", context), ("Kula-Deadline-Ms", "2000")];
        let read = cluster.node(3).ask("GET", &format!("/kv/{path}"), &headers, b"");
        assert_eq!((read.status, read.text().contains("K0312")), (504, true), "{path}: {}", read.text());
        assert_eq!(ask(&cluster, 3, "GET", path, ("one", "")).text(), "all", "{path}");
    }
    (1..=2).for_each(|number| cluster.spawn(number));
    (1..=2).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    for (path, context) in later {
        assert_eq!(ask(&cluster, 3, "GET", path, ("one", context)).text(), "one", "{path}");
    }
    cluster.wait_drained(HANG);
    cluster.assert_calm();
}
