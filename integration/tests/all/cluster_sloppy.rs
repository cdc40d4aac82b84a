//! Sloppy quorums: nodes that are no owners keep writes for owners that are down, and bring them when those return.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Response},
};
use std::collections::BTreeMap;

const KEYS: usize = 60;

/// Five nodes, and a keyspace of three copies.
fn started<'a>(sandboxes: &'a Sandboxes, mode: &str) -> Cluster<'a> {
    let cluster = Cluster::start(sandboxes);
    let settings = format!("{{\"name\":\"s\",\"mode\":\"{mode}\"}}");
    let created = cluster.node(1).ask("POST", "/v1/keyspaces", &[], settings.as_bytes());
    assert_eq!(created.status, 201, "{}", created.text());
    for (table, kind) in [("lww", "lww"), ("bucket", "causal")] {
        cluster.node(1).make_table("s", table, kind);
    }
    cluster
}

fn key(number: usize) -> String {
    format!("s/{}/k{number}", ["lww", "bucket"][number % 2])
}

fn put(cluster: &Cluster<'_>, number: usize, level: &str) -> Response {
    let via = cluster.node(1 + number % 3);
    via.ask("PUT", &format!("/kv/{}", key(number)), &[("Kula-Consistency", level)], value(number).as_bytes())
}

fn value(number: usize) -> String {
    format!("value {number}")
}

/// The owners that were down, by the answer to a write.
fn missed(answer: &Response) -> Vec<usize> {
    let timing = answer.header("server-timing").to_owned();
    let is_down = |node: &usize| {
        timing.split(", ").any(|entry| entry.starts_with(&format!("n{node};")) && entry.contains("unreachable"))
    };
    [4, 5].into_iter().filter(is_down).collect()
}

// Promise: P1
#[test]
fn writes_for_dead_owners_are_read_at_once_and_reach_them_though_their_keepers_die_too() {
    let sandboxes = Sandboxes::new("sloppy", 5);
    let mut cluster = started(&sandboxes, "sloppy");
    [4, 5].into_iter().for_each(|node| cluster.kill(node));
    for dead in [4, 5] {
        wait_for("the dead node to be down", HANG, || (1..=3).all(|asks| cluster.sees(asks, dead, "down")));
    }
    let mut owed: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut without_both = 0;
    for number in 0..KEYS {
        let answer = put(&cluster, number, "quorum");
        assert!([202, 204].contains(&answer.status), "{}", answer.text());
        let missed = missed(&answer);
        if missed.len() == 2 {
            without_both += 1;
            assert!(answer.header("kula-replicas").contains("guests="), "{}", answer.header("kula-replicas"));
        }
        owed.insert(number, missed);
        let read = cluster.node(1 + (number + 1) % 3).get(&format!("/kv/{}", key(number)));
        assert_eq!((read.status, read.text()), (200, value(number)), "{}", read.header("server-timing"));
    }
    assert!(without_both > 5, "{without_both} of {KEYS} keys had two dead owners");
    let missing = cluster.node(1).get("/kv/s/lww/missing-7");
    assert!([404, 503].contains(&missing.status), "{}", missing.text());

    // Coordinators and keepers die, all at once, and come back before the owners do.
    cluster.kill_all();
    (1..=3).for_each(|node| cluster.spawn(node));
    (1..=3).for_each(|node| cluster.wait_ready(node));
    for number in 0..KEYS {
        let path = format!("/kv/{}", key(number));
        wait_for("the write to be read again", HANG, || cluster.node(2).get(&path).text() == value(number));
    }
    [4, 5].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    for (number, missed) in owed {
        for owner in missed {
            let own = cluster.node(owner).get(&format!("/v1/replica/{}", key(number)));
            assert_eq!(own.text(), value(number), "n{owner} lacks {}", key(number));
        }
    }
    cluster.assert_calm();
}

#[test]
fn at_the_level_any_one_living_node_takes_writes_that_reach_their_owners() {
    let sandboxes = Sandboxes::new("level_any", 5);
    let mut cluster = started(&sandboxes, "strict");
    let all: Vec<usize> = (2..=5).collect();
    all.iter().for_each(|node| cluster.kill(*node));
    let mut without_owner = 0;
    for number in 0..KEYS {
        let path = format!("/kv/{}", key(number));
        let put = || cluster.node(1).ask("PUT", &path, &[("Kula-Consistency", "any")], value(number).as_bytes());
        let mut answer = put();
        // Until the others are known to be gone, an answer may be a timeout.
        wait_for("the write to be taken", HANG, || {
            let is_taken = [202, 204].contains(&answer.status);
            if !is_taken {
                answer = put();
            }
            is_taken
        });
        without_owner += usize::from(answer.status == 202);
    }
    assert!(without_owner > 5, "{without_owner} of {KEYS} keys had no living owner");
    let read = cluster.node(1).ask("GET", &format!("/kv/{}", key(0)), &[("Kula-Consistency", "any")], b"");
    assert_eq!(read.status, 400, "{}", read.text());
    cluster.kill(1);
    (1..=5).for_each(|node| cluster.spawn(node));
    (1..=5).for_each(|node| cluster.wait_ready(node));
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    for number in 0..KEYS {
        let read = cluster.node(3).get(&format!("/kv/{}?resolve=lww", key(number)));
        assert_eq!(read.text(), value(number), "{}", key(number));
    }
    cluster.assert_calm();
}
