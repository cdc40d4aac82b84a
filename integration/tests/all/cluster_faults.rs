//! Nodes of a cluster are killed, stopped and started again under load: nothing acknowledged is lost, and the others serve.

use crate::{
    cluster::{Cluster, Sandboxes, hints_of, wait_for},
    harness::{Client, DEADLINE, HANG},
    level::sized,
    load::{Load, Outcome, assert_all_there},
};
use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    io::Write,
    net::TcpStream,
    time::{Duration, Instant},
};

const TABLES: &[&str] = &["kv/default", "t/lww"];

/// A cluster of three with the tables of a load.
fn started(sandboxes: &Sandboxes) -> Cluster<'_> {
    let cluster = Cluster::start(sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    cluster
}

// Promise: P1, P2
#[test]
fn kill_9_of_one_of_three_under_load_loses_nothing_and_its_hints_survive_their_holder() {
    let sandboxes = Sandboxes::new("cluster_kill_one", 3);
    let mut cluster = started(&sandboxes);
    let live = [(**cluster.node(1)).clone(), (**cluster.node(3)).clone()];
    let load = Load { coordinators: &live, tables: TABLES, tag: "kill-one", deadline: DEADLINE };
    let (outcome, ()) = load.run(|| {
        cluster.kill(2);
        cluster.wait_down(2);
    });
    load.assert_good(&outcome);
    // A hint may be counted after the answer to its write.
    for client in &live {
        let promised = outcome.hinted.get(&client.address).copied().unwrap_or_default();
        assert!(promised > sized(5, 20), "{}: {promised} answers with a hint", client.address);
        wait_for("each hint that an answer promised", HANG, || hints_of(client) >= promised);
        assert_all_there(client, "/kv", "quorum", &outcome.acknowledged);
    }
    // A holder of hints dies before it can deliver them.
    let held = cluster.hints(1);
    cluster.kill(1);
    cluster.restart(1);
    assert!(cluster.hints(1) >= held, "{} hints of {held} survived", cluster.hints(1));
    cluster.restart(2);
    cluster.wait_drained(HANG);
    assert_all_there(cluster.node(2), "/v1/replica", "", &outcome.acknowledged);
    cluster.wait_linked();
    assert_all_there(cluster.node(2), "/kv", "quorum", &outcome.acknowledged);
    cluster.assert_calm();
}

// Promise: P1
#[test]
fn kill_9_of_all_three_at_once_loses_nothing() {
    let sandboxes = Sandboxes::new("cluster_kill_all", 3);
    let mut cluster = started(&sandboxes);
    let mut acknowledged = BTreeMap::new();
    for tag in ["one", "two"] {
        let all = cluster.clients();
        let load = Load { coordinators: &all, tables: TABLES, tag, deadline: DEADLINE };
        let (mut outcome, ()) = load.run(|| ());
        load.step(&mut outcome, 48, || {
            // Writes under way at the kill are unknown: both outcomes are right.
            cluster.kill_all();
        });
        let Outcome { wrong, acknowledged: more, asked, .. } = outcome;
        assert!(wrong.is_empty(), "{wrong:#?}");
        assert!(more.len() > sized(50, 200), "too few writes to mean anything: {} of {asked}", more.len());
        acknowledged.extend(more);
        (1..=3).for_each(|number| cluster.spawn(number));
        (1..=3).for_each(|number| cluster.wait_ready(number));
        cluster.wait_linked();
        for client in cluster.clients() {
            assert_all_there(&client, "/kv", "quorum", &acknowledged);
        }
    }
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    cluster.assert_calm();
}

// Promise: P2
#[test]
fn nodes_that_go_and_return_in_turn_under_load_lose_nothing() {
    let sandboxes = Sandboxes::new("cluster_in_turn", 3);
    let mut cluster = started(&sandboxes);
    let mut acknowledged = BTreeMap::new();
    for (number, tag) in [(1, "killed-1"), (2, "stopped-2"), (3, "killed-3")] {
        let others = (1..=3).filter(|other| *other != number).map(|other| (**cluster.node(other)).clone());
        let others: Vec<Client> = others.collect();
        let load = Load { coordinators: &others, tables: TABLES, tag, deadline: DEADLINE };
        let mut outcome = Outcome::default();
        load.step(&mut outcome, 48, || {
            if tag.starts_with("killed") {
                cluster.kill(number);
            } else {
                assert!(cluster.stop(number).success(), "an ordered stop under load");
            }
        });
        load.step(&mut outcome, 48, || {
            cluster.restart(number);
        });
        load.assert_good(&outcome);
        acknowledged.extend(outcome.acknowledged);
        cluster.wait_linked();
    }
    cluster.wait_drained(HANG);
    for client in cluster.clients() {
        assert_all_there(&client, "/v1/replica", "", &acknowledged);
    }
    cluster.assert_calm();
}

// Promise: P8
#[test]
fn a_read_repairs_a_replica_that_missed_writes_for_which_nobody_kept_a_hint() {
    let sandboxes = Sandboxes::new("cluster_read_repair", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let made = cluster.node(1).ask(
        "POST",
        "/v1/keyspaces",
        &[],
        b"{\"name\":\"bare\",\"hinted_handoff\":false,\"anti_entropy\":false}",
    );
    assert_eq!(made.status, 201, "{}", made.text());
    cluster.node(1).make_table("bare", "t", "causal");
    let keys = || (0..sized(10, 50)).map(|number| format!("bare/t/k{number}"));
    for key in keys() {
        assert_eq!(cluster.node(1).put(&format!("/kv/{key}"), "old").status, 204);
    }
    cluster.kill(2);
    for key in keys() {
        let path = format!("/kv/{key}");
        let old = cluster.node(3).get(&path);
        let context = old.header("Kula-Context");
        let put = cluster.node(3).ask("PUT", &path, &[("Kula-Context", context)], b"new");
        assert_eq!((put.status, put.header("Kula-Replicas")), (204, "2/3"), "no hint: {}", put.text());
    }
    cluster.restart(2);
    cluster.wait_linked();
    let all = [("Kula-Consistency", "all")];
    let probe = || cluster.node(1).ask("GET", "/kv/kv/default/probe", &all, b"").status;
    wait_for("all three to be reached", HANG, || probe() == 404);
    for key in keys() {
        assert_ne!(cluster.node(2).get(&format!("/v1/replica/{key}")).text(), "new", "nobody told it");
        // Blocking read repair: the answer comes once the replicas that were read have the joined value.
        let got = cluster.node(1).ask("GET", &format!("/kv/{key}"), &all, b"");
        assert_eq!((got.status, got.text().as_str()), (200, "new"));
        assert_eq!(cluster.node(2).get(&format!("/v1/replica/{key}")).text(), "new", "repaired");
    }
    cluster.assert_calm();
}

// Promise: P14, R3
#[test]
fn what_a_restarted_node_writes_does_not_win_over_later_writes_of_others() {
    let sandboxes = Sandboxes::new("cluster_restart_clock", 3);
    let mut cluster = started(&sandboxes);
    assert_eq!(cluster.node(2).put("/kv/t/lww/before", "v").status, 204);
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait_linked();
    for number in 0..20 {
        let key = format!("/kv/t/lww/k{number}");
        assert_eq!(cluster.node(2).put(&key, "earlier").status, 204);
        assert_eq!(cluster.node(1).put(&key, "later").status, 204);
        assert_eq!(cluster.node(3).get(&key).text(), "later", "{key}");
    }
    cluster.assert_calm();
}

// Promise: P15
#[test]
fn a_stopped_node_holds_nobody_up_and_comes_back() {
    let sandboxes = Sandboxes::new("cluster_stopped", 3);
    let cluster = started(&sandboxes);
    let live = [(**cluster.node(1)).clone(), (**cluster.node(2)).clone()];
    let load = |tag| Load { coordinators: &live, tables: TABLES, tag, deadline: DEADLINE };
    let (healthy, ()) = load("healthy").run(|| ());
    load("healthy").assert_good(&healthy);
    // All requests end while the node stands still, so none of them needed its answer.
    let (stopped, ()) = load("stopped").run(|| {
        cluster.node(3).signal(Signal::STOP);
        cluster.wait_down(3);
    });
    cluster.node(3).signal(Signal::CONT);
    load("stopped").assert_good(&stopped);
    let ratio = stopped.at(0.99).as_secs_f64() / healthy.at(0.99).as_secs_f64().max(1e-9);
    println!("p99 while one node was stopped: {ratio:.1} times that of the healthy cluster");
    cluster.wait_drained(HANG);
    cluster.wait_linked();
    for outcome in [healthy, stopped] {
        assert_all_there(cluster.node(3), "/v1/replica", "", &outcome.acknowledged);
        assert_all_there(cluster.node(3), "/kv", "quorum", &outcome.acknowledged);
    }
    cluster.assert_calm();
}

#[test]
fn a_node_without_a_quorum_says_so_with_numbers_and_serves_what_it_can() {
    let sandboxes = Sandboxes::new("cluster_minority", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let key = "/kv/kv/default/k";
    assert_eq!(cluster.node(1).ask("PUT", key, &[("Kula-Consistency", "all")], b"before").status, 204);
    cluster.kill(2);
    cluster.kill(3);
    let node = cluster.node(1);
    let put = |level: &str| node.ask("PUT", key, &[("Kula-Consistency", level)], b"after");
    // A request under way when the links break may end as unknown.
    wait_for("the node to know that it is alone", HANG, || put("quorum").status == 503);
    let refused = put("quorum");
    assert_eq!(refused.problem(), (503, "K0301".into()), "{}", refused.text());
    let said = refused.json();
    assert_eq!((&said["need"], &said["alive"], &said["applied"]), (&2.into(), &1.into(), &"no".into()), "{said}");
    for level in ["two", "all", "three"] {
        assert_eq!(put(level).problem(), (503, "K0301".into()), "{level}");
    }
    for level in ["each_quorum", "local_quorum"] {
        assert_eq!(put(level).problem(), (503, "K0301".into()), "{level}");
    }
    let read = node.get(key);
    assert_eq!(read.problem(), (503, "K0301".into()), "{}", read.text());
    assert_eq!(node.ask("GET", key, &[("Kula-Consistency", "one")], b"").status, 200);
    let lone = node.ask("PUT", "/kv/kv/default/lone", &[("Kula-Consistency", "one")], b"v");
    assert_eq!((lone.status, lone.header("Kula-Replicas")), (204, "1/3; hinted=2"));
    let made = node.ask("POST", "/v1/keyspaces", &[], b"{\"name\":\"minority\"}");
    assert_eq!(made.problem().0, 503, "a minority changes no ring: {}", made.text());
    wait_for("the verdict", HANG, || node.get("/v1/status").json()["verdict"] == "unavailable");
    assert_eq!(node.kula(&["status"]).status.code(), Some(4));
    assert!(node.is_ready(), "its peers may be down");
    cluster.restart(2);
    cluster.restart(3);
    cluster.wait_drained(HANG);
    for number in [2, 3] {
        assert_eq!(cluster.node(number).get("/v1/replica/kv/default/lone").text(), "v");
    }
    cluster.wait_linked();
    cluster.assert_calm();
}

#[test]
fn a_request_that_names_no_time_takes_the_configured_one() {
    let sandboxes = Sandboxes::new("cluster_timeouts", 3);
    let settings = [
        "--set",
        "coordinator.write_timeout=300ms",
        "--set",
        "coordinator.read_timeout=600ms",
        "--set",
        "gossip.interval=10s",
        "--set",
        "node.threads=1",
    ];
    let cluster = Cluster::start_with(&sandboxes, &settings);
    cluster.node(3).signal(Signal::STOP);
    // At once: soon the stopped node is suspected, and nobody waits for it.
    let cases = [("PUT", None, 300), ("GET", None, 600), ("PUT", Some("900"), 900)];
    std::thread::scope(|scope| {
        for (method, deadline, millis) in cases {
            let client = (**cluster.node(1)).clone();
            scope.spawn(move || {
                let level = [("Kula-Consistency", "all")];
                let headers: Vec<_> = level.into_iter().chain(deadline.map(|ms| ("Kula-Deadline-Ms", ms))).collect();
                let began = Instant::now();
                let answer = client.ask(method, "/kv/kv/default/a", &headers, b"");
                assert_eq!(answer.problem(), (504, "K0302".into()));
                let took = began.elapsed();
                assert!(took >= Duration::from_millis(millis), "{method} {deadline:?}: {took:?}");
            });
        }
        // One thread ends requests in the order of their deadlines. With the default of 5 s, the first two would end last.
        let send = |(method, header): (&str, &str)| {
            let mut stream = TcpStream::connect((sandboxes.of(1).address.as_str(), 7080)).unwrap();
            let head = format!("Host: localhost\r\nKula-Consistency: all\r\nContent-Length: 0\r\n{header}");
            stream.write_all(format!("{method} /kv/kv/default/b HTTP/1.1\r\n{head}\r\n").as_bytes()).unwrap();
            stream
        };
        let [put, get, later] = [("PUT", ""), ("GET", ""), ("GET", "Kula-Deadline-Ms: 2500\r\n")].map(send);
        later.set_read_timeout(Some(HANG)).unwrap();
        later.peek(&mut [0]).unwrap();
        for earlier in [put, get] {
            earlier.set_nonblocking(true).unwrap();
            assert_eq!(earlier.peek(&mut [0]).ok(), Some(1), "it has its answer");
        }
    });
}
