//! Packets are lost in one direction between two nodes, which live in network namespaces of their own on one bridge.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, name, states_of},
    harness::{DEADLINE, HANG, Sandbox},
    level::sized,
    load::{Load, Outcome, assert_all_there},
    namespaces::namespaces,
};
use std::{
    collections::BTreeMap,
    thread::sleep,
    time::{Duration, Instant},
};

// Promise: P16
#[test]
fn a_one_way_cut_between_two_nodes_stops_no_quorum_and_makes_nobody_down() {
    let home = Sandbox::new("cluster_one_way");
    let Some(namespaces) = namespaces(&home) else { return };
    let members = (1..=3).map(|number| home.member(&name(number), &format!("{}.{number}", namespaces.network)));
    let sandboxes = Sandboxes { members: members.collect(), home };
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
        let arguments = arguments(number, &seeds, &["--insecure"]);
        let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let space = namespaces.space(number);
        sandboxes.of(number).command_under(&["ip", "netns", "exec", &space], &words)
    });
    cluster.node(1).make_table("t", "lww", "lww");
    let all = cluster.clients();
    let load = Load { coordinators: &all, tables: &["kv/default", "t/lww"], tag: "cut", deadline: DEADLINE };
    let mut outcome = Outcome::default();
    let changes = load.step(&mut outcome, 120, || {
        namespaces.cut(1, 2);
        let (mut last, mut changes) = (BTreeMap::new(), Vec::new());
        let began = Instant::now();
        // The cut outlasts the connections across it; at full size it also outlasts a suspicion, which takes 10 s.
        for _ in 0..sized(10, 24) {
            for client in &all {
                for (node, state) in states_of(client) {
                    let before = last.insert((client.address.clone(), node.clone()), state.clone());
                    if before.is_some_and(|before| before != state) {
                        changes.push(format!("{:?}: {} sees {node} {state}", began.elapsed(), client.address));
                    }
                }
            }
            sleep(Duration::from_millis(500));
        }
        changes
    });
    // n3 reaches both nodes, so each of them has a quorum with it, and it vouches for both.
    load.assert_good(&outcome);
    // The number of changes depends on late probes. Gossip's simulation bounds it on virtual time.
    println!("{changes:#?}");
    for client in &all[..2] {
        let hinted = outcome.hinted.get(&client.address).copied().unwrap_or_default();
        assert!(hinted > sized(5, 20), "nothing was cut: {hinted} writes at {} left a hint", client.address);
    }
    assert!(!changes.iter().any(|change| change.ends_with(" down")), "{changes:#?}");
    for sandbox in &sandboxes.members {
        assert!(!sandbox.log().contains("\"event\":\"peer_down\""), "{}", sandbox.log());
    }
    for client in &all {
        assert_all_there(client, "/kv", "quorum", &outcome.acknowledged);
    }
    namespaces.heal(2).unwrap();
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    for client in &all {
        assert_all_there(client, "/v1/replica", "", &outcome.acknowledged);
        assert_eq!(client.get("/v1/status").json()["disagreements"], serde_json::json!([]));
    }
    // A new link must not depend on the state of the old one.
    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    assert_all_there(cluster.node(2), "/kv", "quorum", &outcome.acknowledged);
    cluster.assert_calm();
}
