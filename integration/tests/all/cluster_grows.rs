//! Nodes join, leave and are replaced under load, and are killed meanwhile: nothing acknowledged is lost.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, name, states_of, wait_for},
    harness::{Client, DEADLINE, HANG, Node, Sandbox},
    level::sized,
    load::{Load, Outcome, assert_all_there},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const TABLES: &[&str] = &["kv/default", "t/lww"];

pub fn plan(client: &Client) -> Value {
    let answer = client.get("/v1/plan");
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()
}

pub fn post(client: &Client, path: &str, body: &Value) -> Value {
    let answer = client.ask("POST", path, &[], body.to_string().as_bytes());
    assert_eq!(answer.status, 200, "{path} {body}: {}", answer.text());
    answer.json()
}

/// Plans the changes and commits them.
pub fn commit(client: &Client, changes: &[Value]) {
    let planned = changes.iter().fold(Value::Null, |_, change| post(client, "/v1/plan", change));
    println!("{}", planned["changes"]);
    post(client, "/v1/plan/commit", &json!({ "version": planned["version"] }));
}

/// As `commit`, for a plan that is refused unless the operator accepts a loss.
pub fn commit_accepting_loss(client: &Client, changes: &[Value]) {
    let planned = changes.iter().fold(Value::Null, |_, change| post(client, "/v1/plan", change));
    assert_eq!(planned["outcome"]["needs_accept_loss"], true, "{planned}");
    post(client, "/v1/plan/commit", &json!({ "version": planned["version"], "accept_loss": true }));
}

pub fn wait_moved(client: &Client) {
    let took = wait_for("the data to have moved", HANG, || plan(client)["transfer"].is_null());
    println!("moved after {took:?}");
}

/// A node beside the cluster's own, with their seeds.
pub fn newcomer<'a>(sandbox: &'a Sandbox, number: usize, sandboxes: &Sandboxes) -> Node<'a> {
    let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
    let arguments = arguments(number, &seeds, &[]);
    Node::spawn(sandbox, sandbox.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>()))
}

/// Writes some keys into `t.lww`, and returns them with their values.
pub fn write(client: &Client, tag: &str) -> BTreeMap<String, String> {
    let write = |number| {
        let key = format!("t/lww/{tag}-{number}");
        let answer = client.ask("PUT", &format!("/kv/{key}"), &[], key.as_bytes());
        assert_eq!(answer.status, 204, "{}", answer.text());
        (key.clone(), key)
    };
    (0..sized(20, 100)).map(write).collect()
}

pub fn waits(client: &Client, node: &str) -> bool {
    plan(client)["waiting"].as_array().unwrap().contains(&node.into())
}

// Promise: P1, P2
#[test]
fn three_nodes_become_five_and_three_again_under_load_though_a_newcomer_and_a_source_are_killed() {
    let sandboxes = Sandboxes::new("cluster_grows", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let live = [(**cluster.node(1)).clone(), (**cluster.node(3)).clone()];
    let home = &sandboxes.home;
    let spare = [4, 5].map(|number| home.member(&name(number), &home.address_of(number)));
    // Data of before the change, which has to move.
    let early = Load { coordinators: &live, tables: TABLES, tag: "early", deadline: DEADLINE };
    let (written, ()) = early.run(|| ());
    early.assert_good(&written);

    let load = Load { tag: "meanwhile", ..early };
    let mut outcome = Outcome::default();
    let mut joining = [newcomer(&spare[0], 4, &sandboxes), newcomer(&spare[1], 5, &sandboxes)];
    wait_for("both to wait", HANG, || ["n4", "n5"].iter().all(|node| waits(&live[0], node)));
    load.step(&mut outcome, 32, || {
        commit(&live[0], &[json!({ "change": "join", "node": "n4" }), json!({ "change": "join", "node": "n5" })]);
    });
    let [first, second] = joining;
    joining = load.step(&mut outcome, 32, || {
        first.kill();
        [newcomer(&spare[0], 4, &sandboxes), second]
    });
    load.step(&mut outcome, 32, || {
        cluster.kill(2);
        cluster.wait_down(2);
    });
    load.step(&mut outcome, 80, || {
        cluster.restart(2);
        wait_moved(&live[1]);
        joining.iter_mut().for_each(Node::wait_ready);
    });
    assert_all_there(&joining[0], "/kv", "quorum", &written.acknowledged);
    load.step(&mut outcome, 80, || {
        commit(&live[1], &[json!({ "change": "leave", "node": "n4" }), json!({ "change": "leave", "node": "n5" })]);
        wait_moved(&live[1]);
        for mut node in joining {
            assert!(node.wait().success(), "a node that has left ends by itself");
        }
    });
    load.assert_good(&outcome);
    for client in cluster.clients() {
        assert_all_there(&client, "/kv", "quorum", &written.acknowledged);
        assert_all_there(&client, "/kv", "quorum", &outcome.acknowledged);
    }
    cluster.assert_calm();
}

// Promise: P2, P27
#[test]
fn a_node_whose_disk_is_lost_gets_its_place_and_its_data_again() {
    let sandboxes = Sandboxes::new("cluster_replaces", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let live = [(**cluster.node(1)).clone(), (**cluster.node(3)).clone()];
    let load = Load { coordinators: &live, tables: TABLES, tag: "replaced", deadline: DEADLINE };
    let (mut outcome, ()) = load.run(|| {
        cluster.kill(2);
        std::fs::remove_dir_all(sandboxes.of(2).data()).unwrap();
        cluster.spawn(2);
        let is_noticed = || plan(&live[0])["replaceable"] == json!(["n2"]) && cluster.sees(1, 2, "down");
        wait_for("the new directory to be noticed", HANG, is_noticed);
    });
    load.step(&mut outcome, 80, || {
        commit(&live[0], &[json!({ "change": "replace", "node": "n2" })]);
        wait_moved(&live[0]);
        cluster.wait_ready(2);
    });
    load.assert_good(&outcome);
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    // Each of the three nodes owns every key.
    assert_all_there(cluster.node(2), "/v1/replica", "", &outcome.acknowledged);
    cluster.assert_calm();
}

// Promise: P2
#[test]
fn one_node_becomes_three_and_alone_again_has_the_writes_that_it_missed() {
    let sandboxes = Sandboxes::new("cluster_from_one", 1);
    let mut cluster = Cluster::start(&sandboxes);
    // Without hints only a transfer can bring a node what it missed.
    let created = cluster.node(1).ask(
        "POST",
        "/v1/keyspaces",
        &[],
        br#"{"name":"t","hinted_handoff":false,"anti_entropy":false}"#,
    );
    assert_eq!(created.status, 201, "{}", created.text());
    cluster.node(1).make_table("t", "lww", "lww");
    let first = (**cluster.node(1)).clone();
    let early = write(&first, "early");

    let home = &sandboxes.home;
    let spare = [2, 3].map(|number| home.member(&name(number), &home.address_of(number)));
    let mut others = [newcomer(&spare[0], 2, &sandboxes), newcomer(&spare[1], 3, &sandboxes)];
    wait_for("both to wait", HANG, || ["n2", "n3"].iter().all(|node| waits(&first, node)));
    let shown = post(&first, "/v1/plan", &json!({ "change": "join", "node": "n2" }));
    let planned = post(&first, "/v1/plan", &json!({ "change": "join", "node": "n3" }));
    let refused =
        first.ask("POST", "/v1/plan/commit", &[], json!({ "version": shown["version"] }).to_string().as_bytes());
    assert!(refused.status == 409 && refused.text().contains("planned now: n2 joins, n3 joins"), "{}", refused.text());
    post(&first, "/v1/plan/commit", &json!({ "version": planned["version"] }));
    wait_moved(&first);
    for node in &mut others {
        node.wait_ready();
        wait_moved(node);
        assert_all_there(node, "/v1/replica", "", &early);
    }

    cluster.kill(1);
    let missed = write(&others[0], "missed");
    cluster.restart(1);
    let is_whole = || states_of(&first).iter().filter(|(_, state)| state == "up").count() == 3;
    wait_for("n1 to see the others", HANG, is_whole);
    assert_eq!(first.get("/v1/replica/t/lww/missed-0").status, 404);
    commit_accepting_loss(&first, &["n2", "n3"].map(|node| json!({ "change": "leave", "node": node })));
    wait_moved(&first);
    for mut node in others {
        assert!(node.wait().success(), "a node that has left ends by itself");
    }
    assert_all_there(&first, "/kv", "quorum", &early);
    assert_all_there(&first, "/kv", "quorum", &missed);
    cluster.assert_calm();
}

/// Repeats a request to the plan until it fits: the members need a moment to see that a node is down.
pub fn post_until_it_fits(client: &Client, path: &str, body: impl Fn() -> Value) {
    wait_for(path, HANG, || {
        let answer = client.ask("POST", path, &[], body().to_string().as_bytes());
        assert!([200, 409].contains(&answer.status), "{path}: {}", answer.text());
        answer.status == 200
    });
}

pub fn give_up(client: &Client, node: &str) {
    post_until_it_fits(client, "/v1/plan", || json!({ "change": "remove", "node": node }));
    post_until_it_fits(client, "/v1/plan/commit", || json!({ "version": plan(client)["version"] }));
}

pub fn members(client: &Client) -> Vec<String> {
    let ring = client.get("/v1/ring").json();
    let mut names: Vec<String> =
        ring["nodes"].as_array().unwrap().iter().map(|node| node["name"].as_str().unwrap().into()).collect();
    names.sort();
    names
}

/// Each of these transfers had waited for ever, and had blocked every later change of members.
// Promise: P2, P27
#[test]
fn transfers_end_although_a_newcomer_and_then_an_owner_are_lost_for_good() {
    let sandboxes = Sandboxes::new("cluster_loses_midway", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let first = (**cluster.node(1)).clone();
    let home = &sandboxes.home;
    let spare = [4, 5].map(|number| home.member(&name(number), &home.address_of(number)));
    let written = write(&first, "early");

    let lost = newcomer(&spare[0], 4, &sandboxes);
    wait_for("n4 to wait", HANG, || waits(&first, "n4"));
    let planned = post(&first, "/v1/plan", &json!({ "change": "join", "node": "n4" }));
    lost.kill();
    post(&first, "/v1/plan/commit", &json!({ "version": planned["version"] }));
    give_up(&first, "n4");
    wait_moved(&first);
    assert_eq!(members(&first), ["n1", "n2", "n3"]);

    let mut joining = newcomer(&spare[1], 5, &sandboxes);
    wait_for("n5 to wait", HANG, || waits(&first, "n5"));
    cluster.kill(2);
    commit(&first, &[json!({ "change": "join", "node": "n5" })]);
    give_up(&first, "n2");
    wait_moved(&first);
    joining.wait_ready();
    wait_moved(&joining);
    assert_eq!(members(&first), ["n1", "n3", "n5"]);
    assert_all_there(&joining, "/v1/replica", "", &written);

    let mut returned = newcomer(sandboxes.of(2), 2, &sandboxes);
    assert!(!returned.wait().success() && sandboxes.of(2).log().contains("K0617"), "{}", sandboxes.of(2).log());
}

#[test]
fn the_last_node_makes_a_ring_of_its_own_though_a_transfer_is_under_way() {
    let sandboxes = Sandboxes::new("cluster_recovers", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let first = (**cluster.node(1)).clone();
    assert_eq!(first.at_level("all").put("/kv/t/lww/kept", "value").status, 204);
    commit(&first, &[json!({ "change": "partitions", "partitions": 512 })]);
    assert!(plan(&first)["transfer"].is_null(), "more partitions move no data");

    // Without n3 the other owners never get what it holds.
    let planned = post(&first, "/v1/plan", &json!({ "change": "leave", "node": "n3" }));
    cluster.kill(3);
    post(&first, "/v1/plan/commit", &json!({ "version": planned["version"], "accept_loss": true }));
    cluster.kill(2);
    let warns = || first.ask("POST", "/v1/plan/recover", &[], b"{}").text().contains("missing in 512 of 512");
    wait_for("the loss to be named", HANG, warns);
    post_until_it_fits(&first, "/v1/plan/recover", || json!({ "accept_loss": true }));
    wait_moved(&first);
    assert_eq!(members(&first), ["n1"]);
    assert_eq!(first.get("/kv/t/lww/kept").text(), "value");
}

/// The hint had waited for its lost target, the leaving node for the hint, and the target's removal for the leaving node.
#[test]
fn a_node_leaves_though_it_keeps_hints_for_a_member_that_is_given_up() {
    let sandboxes = Sandboxes::new("cluster_hints_for_lost", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let (first, home) = ((**cluster.node(1)).clone(), &sandboxes.home);
    assert_eq!(first.at_level("all").put("/kv/t/lww/early", "value").status, 204);
    let spare = home.member(&name(4), &home.address_of(4));
    let mut joining = newcomer(&spare, 4, &sandboxes);
    wait_for("n4 to wait", HANG, || waits(&first, "n4"));
    cluster.kill(2);
    assert_eq!(cluster.node(3).put("/kv/t/lww/hinted", "value").status, 204);
    wait_for("n3 to keep a hint", HANG, || cluster.hints(3) > 0);
    commit(&first, &[json!({ "change": "leave", "node": "n3" }), json!({ "change": "join", "node": "n4" })]);
    // Two nodes are left for three copies.
    post_until_it_fits(&first, "/v1/plan", || json!({ "change": "remove", "node": "n2" }));
    post_until_it_fits(
        &first,
        "/v1/plan/commit",
        || json!({ "version": plan(&first)["version"], "accept_loss": true }),
    );
    wait_moved(&first);
    joining.wait_ready();
    assert_eq!(members(&first), ["n1", "n4"]);
    assert_eq!(joining.get("/v1/replica/t/lww/hinted").text(), "value");
}

#[test]
fn nodes_join_and_leave_while_a_rack_is_down_which_then_gets_the_hints_of_the_one_that_left() {
    let sandboxes = Sandboxes::new("cluster_moves_beside_rack", 3);
    let in_rack = |sandbox: &Sandbox, number: usize| {
        let rack = format!("node.rack=r{}", number % 3);
        let arguments = arguments(number, &Vec::from_iter(&sandboxes.members), &["--set", &rack]);
        sandbox.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let mut cluster = Cluster::start_by(&sandboxes, |number| in_rack(sandboxes.of(number), number));
    cluster.node(1).make_table("t", "lww", "lww");
    cluster.turn_anti_entropy_off("t");
    let second = (**cluster.node(2)).clone();
    cluster.kill(3);
    cluster.wait_down(3);
    let written = write(cluster.node(1), "missed");
    // After this no running process has ever heard of n3.
    cluster.kill_all();
    [1, 2].into_iter().for_each(|number| cluster.spawn(number));
    [1, 2].into_iter().for_each(|number| cluster.wait_ready(number));

    let spare = sandboxes.home.member(&name(4), &sandboxes.home.address_of(4));
    let joining = Node::spawn(&spare, in_rack(&spare, 4));
    wait_for("n4 to wait", HANG, || waits(&second, "n4"));
    for change in [json!({ "change": "join", "node": "n4" }), json!({ "change": "leave", "node": "n1" })] {
        assert_eq!(post(&second, "/v1/plan", &change)["outcome"]["warnings"], json!([]));
        commit(&second, &[change]);
        wait_moved(&second);
    }
    assert_all_there(&joining, "/v1/replica", "", &written);
    cluster.restart(3);
    let has = |key: &String| cluster.node(3).get(&format!("/v1/replica/{key}")).status == 200;
    wait_for("n3 to get the hints that n1 had kept", HANG, || written.keys().all(has));
}
