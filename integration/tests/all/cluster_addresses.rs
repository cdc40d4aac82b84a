//! Nodes that are known by host names, listen on every address and come back at other ones, as containers do.

use crate::{
    cluster::{Cluster, Sandboxes, name},
    harness::{DEADLINE, HANG, SMALL_STORE},
    level::sized,
    load::{Load, Outcome, assert_all_there},
    namespaces::namespaces,
};

const NAMES: [&str; 3] = ["db-1", "db-2", "db-3"];

#[test]
fn nodes_that_come_back_at_new_addresses_find_each_other_and_nothing_acknowledged_is_lost() {
    let home = crate::harness::Sandbox::new("cluster_moves");
    let Some(namespaces) = namespaces(&home) else { return };
    // Clients keep to the first address of a node; its name leads to a second one, which changes.
    let settle = |hosts: [usize; 3]| {
        (1..=3).for_each(|number| namespaces.move_to(number, hosts[number - 1]));
        namespaces.name_hosts(&[(NAMES[0], hosts[0]), (NAMES[1], hosts[1]), (NAMES[2], hosts[2])]);
    };
    settle([11, 12, 13]);
    let members = (1..=3).map(|number| home.member(&name(number), &format!("{}.{number}", namespaces.network)));
    let sandboxes = Sandboxes { members: members.collect(), home };
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let own = NAMES[number - 1];
        let advertise = format!("listen.advertise={own}");
        let mut words = vec!["--insecure", "--name", own, "--set", "listen.address=0.0.0.0", "--set", &advertise];
        // Each list begins with another node.
        let seeds: Vec<String> = (0..3).map(|turn| format!("{}:7000", NAMES[(number + turn) % 3])).collect();
        seeds.iter().for_each(|seed| words.extend(["--seed", seed]));
        words.extend(SMALL_STORE);
        sandboxes.of(number).command_under(&["ip", "netns", "exec", &namespaces.space(number)], &words)
    });
    cluster.node(1).make_table("t", "lww", "lww");
    let all = cluster.clients();
    let load = Load { coordinators: &all, tables: &["kv/default", "t/lww"], tag: "moves", deadline: DEADLINE };
    let mut outcome = Outcome::default();
    let mut hosts = [11, 12, 13];
    for number in 1..=3 {
        load.step(&mut outcome, 48, || {
            cluster.kill(number);
            hosts[number - 1] += 10;
            namespaces.move_to(number, hosts[number - 1]);
            namespaces.name_hosts(&[(NAMES[0], hosts[0]), (NAMES[1], hosts[1]), (NAMES[2], hosts[2])]);
            cluster.restart(number);
            cluster.wait_linked();
        });
    }
    // All nodes restart at once, each at an address that another node had.
    load.step(&mut outcome, 80, || {
        cluster.kill_all();
        settle([22, 23, 21]);
        (1..=3).for_each(|number| cluster.spawn(number));
        (1..=3).for_each(|number| cluster.wait_ready(number));
        cluster.wait_linked();
    });
    println!("{} of {} writes and reads failed", outcome.failed.len(), outcome.asked);
    assert!(
        outcome.acknowledged.len() > sized(50, 200),
        "too few writes to mean anything: {}",
        outcome.acknowledged.len()
    );
    assert!(outcome.wrong.is_empty(), "{:#?}", outcome.wrong);
    for client in &all {
        assert_all_there(client, "/kv", "quorum", &outcome.acknowledged);
        assert_eq!(client.get("/v1/ring").json()["cluster_id"], all[0].get("/v1/ring").json()["cluster_id"]);
    }
    cluster.wait_drained(HANG);
    cluster.assert_calm();
}
