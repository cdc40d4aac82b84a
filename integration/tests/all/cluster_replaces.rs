//! The ring changes although nodes die: in the middle of a transfer, and with a whole data centre.

use crate::{
    cluster::{Cluster, Sandboxes, name, wait_for},
    cluster_grows::{commit, members, plan, post, post_until_it_fits, wait_moved, write},
    harness::{HANG, SMALL_STORE},
    load::assert_all_there,
};
use serde_json::json;

/// Starts the dead node `number` with an empty directory, and plans its replacement at n1. Returns the plan's version.
fn plan_replacement(cluster: &mut Cluster<'_>, sandboxes: &Sandboxes, number: usize) -> serde_json::Value {
    std::fs::remove_dir_all(sandboxes.of(number).data()).unwrap();
    cluster.spawn(number);
    post_until_it_fits(cluster.node(1), "/v1/plan", || json!({ "change": "replace", "node": name(number) }));
    json!({ "version": plan(cluster.node(1))["version"] })
}

#[test]
fn a_node_and_then_its_successor_are_replaced_while_another_leaves() {
    let sandboxes = Sandboxes::new("cluster_replaces_midway", 4);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let first = (**cluster.node(1)).clone();
    let mut written = write(&first, "early");
    cluster.kill(3);
    commit(&first, &[json!({ "change": "leave", "node": "n2" })]);
    wait_for("some data to move", HANG, || plan(&first)["transfer"]["partitions_done"].as_u64() > Some(100));
    let warnings = || first.get("/v1/status").json()["warnings"].to_string();
    wait_for("the stall to be shown", HANG, || warnings().contains("n2 leaves; the transfer waits for n3 (down)"));

    let shown = plan_replacement(&mut cluster, &sandboxes, 3);
    cluster.kill(3);
    post(&first, "/v1/plan/commit", &shown);
    written.extend(write(&first, "late"));
    post(&first, "/v1/plan/commit", &plan_replacement(&mut cluster, &sandboxes, 3));
    wait_moved(&first);
    cluster.wait_ready(3);
    wait_moved(cluster.node(3));
    assert_eq!(members(&first), ["n1", "n3", "n4"]);
    cluster.kill(4);
    assert_all_there(cluster.node(3), "/kv", "quorum", &written);
}

#[test]
fn a_member_without_data_keeps_one_of_two_data_centres_administrable() {
    let sandboxes = Sandboxes::new("cluster_witness", 5);
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let mut command = sandboxes.of(number).command(SMALL_STORE);
        command.args(["--name", &name(number), "--expect", "5", "--dc", &format!("dc{}", number.div_ceil(2))]);
        command.args(["--weight", if number == 5 { "0" } else { "1" }]);
        command.args(["--seed", &format!("{}:7000", sandboxes.of(1).address)]);
        command
    });
    let first = (**cluster.node(1)).clone();
    assert_eq!(first.get("/v1/ring").json()["partitions"], 512);
    assert_eq!(first.at_level("all").put("/kv/kv/default/all", "").header("Kula-Replicas"), "4/4");
    cluster.kill(5);
    assert_eq!(first.at_level("each_quorum").put("/kv/kv/default/each", "").status, 204);

    (3..=4).for_each(|number| cluster.kill(number));
    let create = || first.ask("POST", "/v1/keyspaces", &[], br#"{"name":"t","rf":{"dc1":2}}"#);
    let weight = json!({ "change": "weight", "node": "n2", "weight": 2 });
    wait_for("n1 to miss them", HANG, || (3..=5).all(|number| !cluster.sees(1, number, "up")));
    for refused in [create(), first.ask("POST", "/v1/plan", &[], weight.to_string().as_bytes())] {
        assert!(refused.text().contains("needs 3 of its members, 2 took part"), "{}", refused.text());
    }

    cluster.restart(5);
    wait_for("the keyspace to be created", HANG, || create().status < 300);
    cluster.node(1).make_table("t", "lww", "lww");
    let written = write(&first, "alone");
    commit(&first, &[weight]);
    wait_moved(&first);
    (3..=4).for_each(|number| cluster.restart(number));
    wait_for("dc2 to catch up", HANG, || cluster.node(3).get("/kv/t/lww/alone-0").status == 200);
    assert_all_there(cluster.node(3), "/kv", "quorum", &written);
    cluster.assert_calm();
}
