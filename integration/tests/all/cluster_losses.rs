//! A plan needs `--accept-loss` if it can lose quorum writes, or takes a keyspace with data below its replication factor.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, name, wait_for},
    cluster_grows::{members, plan, post, post_until_it_fits, wait_moved, write},
    columns::cql,
    harness::{Client, HANG},
    load::assert_all_there,
};
use serde_json::json;

/// Starts one node with each of these settings.
fn start<'a>(sandboxes: &'a Sandboxes, settings: &'a [&str]) -> Cluster<'a> {
    let cluster = Cluster::start_by(sandboxes, move |number| {
        let mut command = sandboxes.of(number).command(&[]);
        command.args(arguments(number, &Vec::from_iter(&sandboxes.members), &["--set", settings[number - 1]]));
        command
    });
    cluster.wait_linked();
    cluster
}

/// Commits the plan through the command line. Returns the refusal.
fn commit(node: &Client, flags: &[&str]) -> Result<(), String> {
    let version = plan(node)["version"].to_string();
    let output = node.kula(&[&["plan", "commit", "--version", &version], flags].concat());
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[track_caller]
fn assert_needs_consent(node: &Client, reason: &str) {
    let refusal = commit(node, &[]).unwrap_err();
    assert!(["K0413", "--accept-loss", reason].iter().all(|words| refusal.contains(words)), "{refusal}");
    let shown = plan(node);
    assert!(shown["transfer"].is_null() && shown["outcome"]["needs_accept_loss"] == true, "{shown}");
    assert!(shown["outcome"]["warnings"].to_string().contains("a commit needs --accept-loss"), "{shown}");
}

fn plan_removals(node: &Client, numbers: [usize; 2]) {
    for number in numbers {
        post_until_it_fits(node, "/v1/plan", || json!({ "change": "remove", "node": name(number) }));
    }
}

#[test]
fn a_data_centre_is_not_removed_with_the_writes_that_only_it_has() {
    let sandboxes = Sandboxes::new("losses_datacentre", 5);
    let mut cluster = start(&sandboxes, &["node.dc=dc1", "node.dc=dc1", "node.dc=dc1", "node.dc=dc2", "node.dc=dc2"]);
    cluster.node(1).make_table("t", "lww", "lww");
    (1..=3).for_each(|number| cluster.kill(number));
    let written = write(&cluster.node(4).at_level("local_quorum"), "far");
    (4..=5).for_each(|number| cluster.kill(number));
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));

    let first = Client::clone(cluster.node(1));
    plan_removals(&first, [4, 5]);
    assert_needs_consent(&first, "");
    assert!(first.kula(&["keyspace", "alter", "t", "--rf", "dc1=3"]).status.success());
    assert_needs_consent(&first, "");

    post(&first, "/v1/plan", &json!({ "change": "clear" }));
    (4..=5).for_each(|number| cluster.restart(number));
    cluster.wait_linked();
    assert_all_there(&first, "/kv", "all", &written);
}

#[test]
fn a_keyspace_with_data_goes_below_its_factor_only_with_consent() {
    let sandboxes = Sandboxes::new("losses_factor", 3);
    let cluster = start(&sandboxes, &["node.dc=dc1", "node.dc=dc1", "node.dc=dc2"]);
    let (first, session) = (Client::clone(cluster.node(1)), cql(cluster.node(1)));
    let replication = |dc: &str| format!("replication = {{'class': 'NetworkTopologyStrategy', '{dc}': 2}}");
    session.query(&format!("CREATE KEYSPACE m WITH {}", replication("dc1"))).unwrap();
    session.query("CREATE TABLE m.t (k int PRIMARY KEY)").unwrap();
    let leave = json!({ "change": "leave", "node": "n2" });
    assert_eq!(post(&first, "/v1/plan", &leave)["outcome"]["needs_accept_loss"], false, "nothing has data");

    // The node that takes the commit has no replica, and the row comes after the plan.
    session.query("INSERT INTO m.t (k) VALUES (1)").unwrap();
    wait_for("n3 to have the plan", HANG, || !plan(cluster.node(3))["outcome"].is_null());
    assert_needs_consent(cluster.node(3), "keyspace m would keep 1 of its 2 replicas in dc1");
    post(&first, "/v1/plan", &json!({ "change": "clear" }));

    let refusal = session.query(&format!("ALTER KEYSPACE m WITH {}", replication("dc2"))).unwrap_err().to_string();
    assert!(refusal.contains("would keep 1 of its 2 replicas") && refusal.contains("--accept-loss"), "{refusal}");
    commit(&first, &["--accept-loss"]).unwrap();
    wait_moved(&first);
    assert_eq!(session.rows("SELECT k FROM m.t").unwrap(), [["1"]]);
}

#[test]
fn a_dead_rack_is_removed_without_consent_unless_a_keyspace_is_sloppy() {
    let sandboxes = Sandboxes::new("losses_rack", 5);
    let mut cluster = start(&sandboxes, &["node.rack=a", "node.rack=b", "node.rack=b", "node.rack=c", "node.rack=c"]);
    let first = Client::clone(cluster.node(1));
    first.make_table("t", "lww", "lww");
    post_schema(&first, "/v1/keyspaces", r#"{"name":"loose","mode":"sloppy"}"#);
    post_schema(&first, "/v1/keyspaces/loose/tables", r#"{"name":"t","kind":"lww"}"#);
    let written = write(&first, "early");
    (4..=5).for_each(|number| cluster.kill(number));

    plan_removals(&first, [4, 5]);
    assert_needs_consent(&first, "keyspace loose is sloppy, and may have quorum writes that only n4 and n5");
    assert!(first.kula(&["keyspace", "alter", "loose", "--mode", "strict"]).status.success());
    commit(&first, &[]).unwrap();
    wait_moved(&first);
    assert_eq!(members(&first), ["n1", "n2", "n3"]);
    assert_all_there(&first, "/kv", "all", &written);
}

fn post_schema(node: &Client, path: &str, body: &str) {
    let answer = node.ask("POST", path, &[], body.as_bytes());
    assert_eq!(answer.status, 201, "{}", answer.text());
}
