//! A node that does not belong is refused by name, and garbage at the peer port does no harm.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    harness::{Client, HANG, Node, Sandbox},
    level::sized,
};
use bytes::{Bytes, BytesMut};
use kula_clock::StoredAges;
use kula_disk::OsDisk;
use kula_types::{DirectoryAge, Life, NodeId, Timestamp};
use kula_wire::{
    Frame, Kind, Lane, PROTOCOL_MAX, PROTOCOL_MIN, Verb, encode,
    verbs::link::{Hello, Introduction, Ping},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

/// The log lines of this event that contain all these words.
fn lines(sandbox: &Sandbox, event: &str, words: &[&str]) -> Vec<Value> {
    let log = sandbox.log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["event"] == event && words.iter().all(|word| line.to_string().contains(word))).collect()
}

/// A further node of the cluster's network, with these seeds.
fn spawn_further<'a>(sandbox: &'a Sandbox, number: usize, sandboxes: &Sandboxes, further: &[&str]) -> Node<'a> {
    let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
    let arguments = arguments(number, &seeds, further);
    Node::spawn(sandbox, sandbox.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>()))
}

/// Asserts that every node takes a write at ALL and sees all others up.
fn assert_healthy(cluster: &Cluster) {
    for client in cluster.clients() {
        let put = client.ask("PUT", "/kv/kv/default/healthy", &[("Kula-Consistency", "all")], b"v");
        assert_eq!(put.status, 204, "{}", put.text());
    }
    cluster.wait_linked();
    cluster.assert_calm();
}

#[test]
fn a_node_of_another_cluster_is_refused_by_name_on_both_sides() {
    let sandboxes = Sandboxes::new("cluster_other_name", 3);
    let cluster = Cluster::start(&sandboxes);
    let sandbox = sandboxes.home.member("n4", &sandboxes.home.address_of(4));
    let stranger = spawn_further(&sandbox, 4, &sandboxes, &["--set", "cluster=other"]);
    wait_for("both sides to say so", HANG, || {
        !lines(&sandbox, "link_down", &["refused", "other", "kula"]).is_empty()
            && !lines(sandboxes.of(1), "peer_refused", &["other", "kula"]).is_empty()
    });
    assert!(!stranger.is_ready(), "it has no ring");
    // The link reconnects again and again; the refusal is logged once.
    std::thread::sleep(Duration::from_secs(3));
    let said = lines(sandboxes.of(1), "peer_refused", &["other"]);
    assert_eq!(said.len(), 1, "{said:#?}");
    assert_healthy(&cluster);
}

/// The id of a node and the ages of directories that it has stored (ADR 0012). No route shows them.
fn stored_ages(sandbox: &Sandbox) -> (NodeId, StoredAges) {
    let (disk, mut stored) = (OsDisk::open(&sandbox.data()).unwrap(), None);
    // A read may fail while the node rewrites the file.
    wait_for("the identity", HANG, || {
        stored = kula_storage::read_identity(&disk, None).ok().flatten();
        stored.is_some()
    });
    stored.map(|(identity, ages)| (identity.node, ages)).unwrap()
}

/// Waits until the peers of node `number` have stored that its directory is newer than this copy of it.
fn wait_outdated(sandboxes: &Sandboxes, number: usize, backup: &Sandbox) {
    let (node, copied) = stored_ages(backup);
    for peer in (1..=3).filter(|peer| *peer != number) {
        wait_for("a peer to store a newer age", HANG, || {
            stored_ages(sandboxes.of(peer)).1.peers.get(&node).is_some_and(|known| known.age > copied.own)
        });
    }
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").args([from, to]).status().unwrap();
    assert!(copied.success());
}

#[test]
fn a_copy_of_a_running_members_directory_serves_nobody_until_a_member_welcomes_it() {
    let sandboxes = Sandboxes::new("cluster_copy", 3);
    let mut cluster = Cluster::start(&sandboxes);
    assert_eq!(cluster.node(2).put("/kv/kv/default/k", "v").status, 204);
    let sandbox = sandboxes.home.member("n4", &sandboxes.home.address_of(4));
    // `cp` fails if a file is renamed meanwhile.
    cluster.node(2).signal(Signal::STOP);
    copy(&sandboxes.of(2).data(), &sandbox.data());
    cluster.node(2).signal(Signal::CONT);
    cluster.wait_linked();
    let clone = spawn_further(&sandbox, 2, &sandboxes, &["--accept-loss"]);
    wait_for("both sides to say so", HANG, || {
        let says = |number| !lines(sandboxes.of(number), "peer_refused", &["copy of its directory"]).is_empty();
        says(1) && says(3) && !lines(&sandbox, "link_down", &["copy of its directory"]).is_empty()
    });
    let one = [("Kula-Consistency", "one")];
    for (method, path) in [("PUT", "/kv/kv/default/k"), ("GET", "/kv/kv/default/k"), ("GET", "/healthz/ready")] {
        let answer = clone.ask(method, path, &one, b"");
        assert_eq!(answer.problem(), (503, "K0214".into()), "{method} {path}: {}", answer.text());
        assert!(answer.text().contains("already runs"), "{}", answer.text());
    }
    let status = clone.get("/v1/status").json();
    assert_eq!((&status["verdict"], &status["code"]), (&"unavailable".into(), &"K0214".into()), "{status}");
    wait_for("its log to say so", HANG, || !lines(&sandbox, "refused_by_cluster", &["already runs"]).is_empty());
    assert_eq!(cluster.node(2).get("/kv/kv/default/k").text(), "v");
    assert_healthy(&cluster);
    cluster.kill(2);
    wait_for("it to take the place of the node that is gone", HANG, || clone.is_ready());
    assert_eq!(clone.ask("PUT", "/kv/kv/default/k", &one, b"second").status, 204);
}

// Promise: P27
#[test]
fn a_wiped_node_at_a_members_address_is_refused_by_name() {
    let sandboxes = Sandboxes::new("cluster_wiped", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.kill(3);
    fs::remove_dir_all(sandboxes.of(3).data()).unwrap();
    cluster.spawn(3);
    let words = ["belongs to member", "n3"];
    wait_for("both sides to say so", HANG, || {
        let says = |number| !lines(sandboxes.of(number), "peer_refused", &words).is_empty();
        says(1) && says(2) && !lines(sandboxes.of(3), "link_down", &words).is_empty()
    });
    assert!(!cluster.node(3).is_ready(), "it is no member");
    for number in [1, 2] {
        assert!(!cluster.sees(number, 3, "up"), "the member is not there");
        assert_eq!(cluster.node(number).put("/kv/kv/default/k", "v").status, 204, "the others go on");
    }
    cluster.assert_calm();
}

// Promise: P2
#[test]
fn a_member_that_comes_back_with_an_older_directory_is_refused_by_name_until_its_loss_is_accepted() {
    let sandboxes = Sandboxes::new("cluster_older", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let backup = back_up(&mut cluster, &sandboxes, 3);
    for key in 0..20 {
        let path = format!("/kv/kv/default/k{key}");
        assert_eq!(cluster.node(3).ask("PUT", &path, &[("Kula-Consistency", "two")], b"new").status, 204);
    }
    cluster.kill(3);
    restore(&sandboxes, 3, &backup);
    let words = ["directory from before", "--accept-loss"];
    let is_told = |times: usize| lines(sandboxes.of(3), "link_down", &words).len() >= times;
    cluster.spawn(3);
    wait_for("both sides to say so", HANG, || {
        let says = |number| !lines(sandboxes.of(number), "peer_refused", &words).is_empty();
        says(1) && says(2) && is_told(2)
    });
    // New writes do not make up for the lost ones: the node stays refused.
    std::thread::sleep(Duration::from_secs(3));
    cluster.kill(3);
    cluster.spawn(3);
    wait_for("its next process to be refused too", HANG, || is_told(4));
    let status = cluster.node(1).ask("GET", "/v1/status", &[], b"").text();
    assert!(words.iter().all(|word| status.contains(word)), "{status}");
    for key in 0..20 {
        let read =
            cluster.node(1).ask("GET", &format!("/kv/kv/default/k{key}"), &[("Kula-Consistency", "quorum")], b"");
        assert_eq!(read.text(), "new");
    }
    cluster.kill(3);
    cluster.spawn_with(3, &["--accept-loss"]);
    cluster.wait_ready(3);
    cluster.wait_linked();
    assert_healthy(&cluster);
}

/// Copies the data of a node, which runs on until its peers know that the copy is outdated.
fn back_up(cluster: &mut Cluster, sandboxes: &Sandboxes, number: usize) -> Sandbox {
    let backup = sandboxes.home.member(&format!("backup{number}"), "-");
    cluster.stop(number);
    copy(&sandboxes.of(number).data(), &backup.data());
    cluster.restart(number);
    cluster.wait_linked();
    wait_outdated(sandboxes, number, &backup);
    backup
}

fn restore(sandboxes: &Sandboxes, number: usize, backup: &Sandbox) {
    let data = sandboxes.of(number).data();
    fs::remove_dir_all(&data).unwrap();
    copy(&backup.data(), &data);
}

// Promise: P2
#[test]
fn a_directory_from_before_is_refused_also_by_peers_that_restarted_since() {
    let sandboxes = Sandboxes::new("cluster_older_restarted", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let backup = back_up(&mut cluster, &sandboxes, 3);
    let quorum = [("Kula-Consistency", "quorum")];
    // n1 misses the write, so a quorum of n1 and the old n3 would lack it.
    cluster.kill(1);
    assert_eq!(cluster.node(2).ask("PUT", "/kv/kv/default/k", &quorum, b"new").status, 204);
    cluster.kill_all();
    restore(&sandboxes, 3, &backup);
    (1..=3).for_each(|number| cluster.spawn(number));
    wait_for("n2 to refuse it", HANG, || {
        !lines(sandboxes.of(2), "peer_refused", &["directory from before"]).is_empty()
    });
    cluster.wait_ready(1);
    let mut read = String::new();
    wait_for("an answer of n1 and n2", HANG, || {
        let answer = cluster.node(1).ask("GET", "/kv/kv/default/k", &quorum, b"");
        read = answer.text();
        answer.status != 503
    });
    assert_eq!(read, "new");
}

// Promise: P2
#[test]
fn a_cluster_restored_from_copies_of_different_moments_starts_once_its_loss_is_accepted() {
    let sandboxes = Sandboxes::new("cluster_restored", 3);
    let mut cluster = Cluster::start(&sandboxes);
    assert_eq!(cluster.node(1).put("/kv/kv/default/k", "v").status, 204);
    let backups: Vec<Sandbox> = (1..=3).map(|number| back_up(&mut cluster, &sandboxes, number)).collect();
    cluster.kill_all();
    (1..=3).for_each(|number| restore(&sandboxes, number, &backups[number - 1]));
    (1..=3).for_each(|number| cluster.spawn(number));
    let words = ["directory from before", "--accept-loss"];
    wait_for("the oldest copy to be refused", HANG, || !lines(sandboxes.of(1), "link_down", &words).is_empty());
    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn_with(number, &["--accept-loss"]));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    // No owner is whole, so none can tell the others what they lack.
    assert_eq!(cluster.node(2).get("/kv/kv/default/k").problem(), (503, "K0701".into()));
    wait_for("the status to name the next step", HANG, || cluster.sentence(1).contains("kula scrub --accept-loss"));
    assert!(cluster.node(1).kula(&["scrub", "--accept-loss"]).status.success());
    cluster.wait_complete();
    // Later starts need no acceptance.
    wait_for("the acceptance to be stored", HANG, || {
        sandboxes.members.iter().all(|sandbox| stored_ages(sandbox).1.own.losses_accepted > 0)
    });
    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    assert_eq!(cluster.node(2).get("/kv/kv/default/k").text(), "v");
    assert_healthy(&cluster);
}

/// The bytes of a frame.
fn frame(kind: Kind, verb: u16, request: u64, body: Bytes) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    Frame { kind, lane: Lane::Request, verb, request, deadline_ms: 0, trace: 0, body }
        .write(Timestamp::MAX, &mut bytes);
    bytes.to_vec()
}

/// The greeting of a node that does not exist.
fn hello() -> Vec<u8> {
    let introduction = Introduction {
        cluster: None,
        cluster_name: "kula".into(),
        node: NodeId(uuid::Uuid::from_bytes([77; 16])),
        life: Life(1),
        boot: 77,
        name: "n77".into(),
        address: "127.77.0.77:7000".into(),
        ring_version: 0,
        directory_age: None,
    };
    let hello = Hello { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX, introduction };
    frame(Kind::Request, Hello::CODE, 1, encode(&hello).unwrap())
}

fn peer_port(client: &Client) -> TcpStream {
    let stream = TcpStream::connect((client.address.as_str(), 7000)).unwrap();
    stream.set_read_timeout(Some(HANG)).unwrap();
    stream.set_write_timeout(Some(HANG)).unwrap();
    stream
}

// Promise: P19
#[test]
fn garbage_at_the_peer_port_is_hung_up_on_and_the_cluster_goes_on() {
    let sandboxes = Sandboxes::new("cluster_garbage", 3);
    let cluster = Cluster::start(&sandboxes);
    let node = cluster.node(1);
    // These connections stay open and silent for the whole test.
    let half_open: Vec<TcpStream> = (0..200).map(|_| peer_port(node)).collect();
    let mut random = StdRng::seed_from_u64(11);
    for round in 0..120 {
        let mut bytes: Vec<u8> = match round % 6 {
            0 => b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            // A length that claims 16 MiB, from a stranger and from somebody who said hello.
            1 => (16u32 << 20).to_le_bytes().to_vec(),
            2 => [hello(), (16u32 << 20).to_le_bytes().to_vec()].concat(),
            // A frame whose checksum is wrong, behind a good one.
            3 => {
                let mut bad = frame(Kind::Request, Ping::CODE, 2, Bytes::from_static(b"x"));
                *bad.last_mut().unwrap() ^= 1;
                [hello(), bad].concat()
            }
            // Frames whose bodies are no message of their verb, for every crate and for none.
            4 => {
                let verbs = (0..=0x0A).flat_map(|service: u16| (0..6).map(move |verb| service << 8 | verb));
                let body = Bytes::from((0..random.random_range(0..200)).map(|_| random.random()).collect::<Vec<u8>>());
                let asked = verbs.clone().zip(10..).filter(|(verb, _)| *verb != Hello::CODE);
                let asked = asked.flat_map(|(verb, request)| frame(Kind::Request, verb, request, body.clone()));
                let told = verbs.flat_map(|verb| frame(Kind::OneWay, verb, 0, body.clone()));
                hello().into_iter().chain(asked).chain(told).collect()
            }
            _ => frame(Kind::Response, Hello::CODE, 1, Bytes::new()),
        };
        bytes.extend((0..random.random_range(0..2_000)).map(|_| random.random::<u8>()));
        let mut stream = peer_port(node);
        // The node may close the connection during the write.
        stream.write_all(&bytes).ok();
        stream.shutdown(std::net::Shutdown::Write).ok();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).ok();
    }
    assert_healthy(&cluster);
    drop(half_open);
}

/// Resident bytes of a process.
fn memory_of(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.child.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}

// Promise: P9
#[test]
fn a_peer_that_stops_reading_is_cut_and_takes_no_memory() {
    let sandboxes = Sandboxes::new("cluster_deaf", 3);
    let cluster = Cluster::start(&sandboxes);
    let node = cluster.node(1);
    let before = memory_of(node);
    let mut stream = peer_port(node);
    stream.write_all(&hello()).unwrap();
    stream.read_exact(&mut [0]).unwrap();
    // Endless requests, some with a large useless body, whose answers are never read.
    let body = Bytes::from(vec![7; 1 << 20]);
    let ping = encode(&Ping { directory_age: DirectoryAge::default() }).unwrap();
    let asks = (2u64..).map(|number| match number % 1_024 {
        0 => frame(Kind::Request, 0x0501, number, body.clone()),
        _ => frame(Kind::Request, Ping::CODE, number, ping.clone()),
    });
    stream.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
    let (began, mut highest, mut sent) = (Instant::now(), 0, 0);
    for bytes in asks {
        let mut look_on = || {
            assert!(began.elapsed() < HANG, "a peer that reads nothing was not cut");
            highest = highest.max(memory_of(node));
        };
        if !write_all(&mut stream, &bytes, &mut look_on) {
            break;
        }
        sent += bytes.len();
    }
    println!(
        "cut after {:?} and {sent} bytes; {} MiB before, {} at most",
        began.elapsed(),
        before >> 20,
        highest >> 20
    );
    assert!(highest < before + (160 << 20), "from {} MiB to {} MiB", before >> 20, highest >> 20);
    assert_healthy(&cluster);
}

/// Writes, looking on while the other side takes nothing; false once it hung up.
fn write_all(stream: &mut TcpStream, mut bytes: &[u8], look_on: &mut dyn FnMut()) -> bool {
    while !bytes.is_empty() {
        match stream.write(bytes) {
            Ok(0) => return false,
            Ok(written) => bytes = &bytes[written..],
            Err(error) if matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) => {
                look_on();
            }
            Err(_) => return false,
        }
    }
    true
}

/// The nodes' schemas are joined, not voted on: a node that missed the drop would take writes that vanish with the table.
#[test]
fn a_node_that_missed_a_drop_takes_no_write_into_the_dropped_table() {
    let sandboxes = Sandboxes::new("cluster_missed_drop", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "again", "lww");
    for round in 0..2 {
        cluster.kill(3);
        wait_for("the dead node to be down", HANG, || (1..=2).all(|asks| cluster.sees(asks, 3, "down")));
        assert_eq!(cluster.node(1).ask("DELETE", "/v1/keyspaces/t/tables/again", &[], b"").status, 204);
        cluster.node(1).make_table("t", "again", "lww");
        cluster.spawn(3);
        // From the first moment at which it takes one.
        let (mut acked, mut number) = (Vec::new(), 0);
        let began = Instant::now();
        while acked.len() < sized(30, 100) {
            assert!(began.elapsed() < HANG, "{}", sandboxes.of(3).log());
            let path = format!("/kv/t/again/{round}-{number}");
            let written = cluster.node(3).try_ask("PUT", &path, &[("Kula-Consistency", "one")], b"v");
            if written.is_ok_and(|written| written.status == 204) {
                acked.push(path);
            } else {
                std::thread::sleep(Duration::from_millis(1));
            }
            number += 1;
        }
        cluster.wait_ready(3);
        cluster.wait_linked();
        for path in acked {
            let read = cluster.node(1).ask("GET", &path, &[("Kula-Consistency", "all")], b"");
            assert_eq!((read.status, read.text().as_str()), (200, "v"), "{path}");
        }
    }
    cluster.assert_calm();
}
