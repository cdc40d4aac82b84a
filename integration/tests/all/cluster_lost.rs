//! The writes that last-writer-wins destroys are counted, each once.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Response},
    level::sized,
    storage_tasks::run_task,
};
use serde_json::{Value, json};

fn put(cluster: &Cluster<'_>, node: usize, key: u64, value: &str, headers: &[(&str, &str)]) -> Response {
    // At `all` the writes of a key reach every owner in the order in which they are sent.
    let headers = [&[("Kula-Consistency", "all")], headers].concat();
    let answer = cluster.node(node).ask("PUT", &format!("/kv/t/lww/{key}"), &headers, value.as_bytes());
    assert_eq!(answer.status, 204, "{}", answer.text());
    answer
}

fn lost(cluster: &Cluster<'_>, node: usize) -> Value {
    cluster.node(node).get("/v1/lost?table=t.lww").json()
}

#[test]
fn as_many_writes_are_counted_as_last_writer_wins_destroyed() {
    let sandboxes = Sandboxes::new("cluster_lost", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    // Three losses for each key are more than the hundred that are listed.
    let keys = sized(35, 100);
    let mut read = Vec::new();
    for key in 0..keys {
        read.push(put(&cluster, 1, key, "first", &[]).header("kula-context").to_owned());
    }
    // On disk alone, a value is found just the same.
    run_task(cluster.node(1), "flush");
    for key in 0..keys {
        put(&cluster, 2, key, "second", &[]);
        let context = put(&cluster, 3, key, "third", &[("Kula-Context", &read[usize::try_from(key).unwrap()])]);
        // A client that has read the value destroys nothing, and neither does a write of an equal value.
        put(&cluster, 1, key, "fourth", &[("Kula-Context", context.header("kula-context"))]);
        put(&cluster, 2, key, "fourth", &[]);
        // Never shown: the date that the client gave is lower than what is there.
        put(&cluster, 3, key, "old", &[("Kula-Timestamp", "1000000000000000")]);
    }
    let expected = json!([{ "table": "t.lww", "overwritten": keys, "outranked": keys, "blind": keys }]);
    wait_for("every loss to be counted", HANG, || {
        let shown = lost(&cluster, 2);
        println!("{}", shown["tables"]);
        shown["tables"] == expected
    });
    let shown = lost(&cluster, 3);
    assert_eq!((&shown["tables"], shown["last"].as_array().map(Vec::len)), (&expected, Some(100)), "{shown}");
    assert_eq!((&shown["unchecked"], &shown["silent"]), (&json!(0), &json!([])));
    let metric = |node: usize| {
        let metrics = cluster.node(node).get("/metrics").text();
        let lines = metrics.lines().filter(|line| line.starts_with("kula_lost_writes"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>()
    };
    assert_eq!((1..=3).map(metric).sum::<f64>(), 3.0 * keys as f64);
    cluster.assert_calm();
}
