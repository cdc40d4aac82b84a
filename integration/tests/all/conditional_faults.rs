//! Stored votes on real processes: their end under a seal, their loss, and who may cast them.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_seal::{compact, is_on_disk},
    conditional::{ABSENT, SERIAL, count, with_table},
    faults::SmallDisk,
    harness::{HANG, Node, SMALL_STORE, Sandbox, skip},
    storage_tasks::run_task,
};
use kula_cql::protocol::{Consistency, ErrorKind, WriteKind};
use rustix::process::Signal;
use std::fs;

const KEY: &str = "/kv/kv/default/the-lock";
const PLAIN: &[&str] = &["--set", "storage.compression=none"];

#[test]
fn votes_leave_the_disks_under_a_seal() {
    let sandboxes = Sandboxes::new("votes_sealed", 3);
    let settings = [PLAIN, &["--set", "repair.seal_every=1s"]].concat();
    let mut cluster = Cluster::start_with(&sandboxes, &settings);
    cluster.kill(3);
    let claim = cluster.node(1).ask("PUT", KEY, ABSENT, b"only-in-votes");
    assert_eq!(cluster.node(1).ask("PUT", KEY, &[("Kula-Context", claim.header("kula-context"))], b"next").status, 204);
    cluster.restart(3);
    cluster.wait_linked();
    wait_for("the votes to go", HANG, || {
        compact(cluster.node(1));
        !sandboxes.members.iter().any(|sandbox| is_on_disk(sandbox, "only-in-votes"))
    });
    assert_eq!(cluster.node(3).ask("GET", KEY, SERIAL, b"").text(), "next");
    assert_eq!(cluster.node(3).ask("PUT", KEY, ABSENT, b"late").status, 412);
}

// Promise: P4
#[test]
fn a_node_that_accepted_a_loss_votes_only_after_it_has_caught_up() {
    let sandboxes = Sandboxes::new("votes_lost", 3);
    let mut cluster = Cluster::start(&sandboxes);
    assert_eq!(cluster.node(1).ask("PUT", KEY, ABSENT, b"ann").status, 204);
    cluster.kill(2);
    cluster.kill(3);
    cluster.spawn_with(3, &["--accept-loss"]);
    wait_for("n3 to return", HANG, || sandboxes.of(3).log().contains("votes_lost") && cluster.sees(1, 3, "up"));
    let hurried = [("If-Match", "*"), ("Kula-Deadline-Ms", "1000")];
    assert!(matches!(cluster.node(1).ask("PUT", KEY, &hurried, b"bob").status, 503 | 504));

    cluster.restart(2);
    wait_for("n3 to catch up", HANG, || sandboxes.of(3).log().contains("votes_restored"));
    cluster.wait_linked();
    cluster.wait_complete();
    assert_eq!(count(cluster.node(3), "kula_paxos_votes_lost", ""), 0);
    cluster.kill(1);
    assert_eq!(cluster.node(3).ask("GET", KEY, SERIAL, b"").text(), "ann");
}

#[test]
fn damaged_votes_are_replaced_by_new_ones() {
    let sandboxes = Sandboxes::new("votes_damaged", 2);
    let mut cluster = Cluster::start_with(&sandboxes, PLAIN);
    assert_eq!(cluster.node(1).ask("PUT", KEY, ABSENT, b"first-owner").status, 204);
    run_task(cluster.node(1), "flush");
    cluster.stop(2);
    let entries = |folder| fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    for file in
        entries(sandboxes.of(2).data()).flat_map(entries).filter(|it| it.to_string_lossy().ends_with("-Data.db"))
    {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(11).position(|window| window == b"first-owner") {
            bytes[at] ^= 1;
            fs::write(file, bytes).unwrap();
        }
    }
    cluster.restart(2);
    wait_for("a definite answer", HANG, || {
        let status = cluster.node(2).ask("PUT", KEY, ABSENT, b"second").status;
        assert!(matches!(status, 412 | 503 | 504), "{status}");
        status == 412
    });
    wait_for("n2 to say so", HANG, || sandboxes.of(2).log().contains("votes_restored"));
    assert_eq!(cluster.node(2).ask("GET", KEY, SERIAL, b"").text(), "first-owner");
}

#[test]
fn fallbacks_take_ordinary_writes_and_cast_no_vote() {
    let sandboxes = Sandboxes::new("votes_fallbacks", 4);
    let mut cluster = Cluster::start(&sandboxes);
    assert!(cluster.node(1).kula(&["keyspace", "alter", "kv", "--mode", "sloppy"]).status.success());
    let key = (0..)
        .map(|number| format!("{KEY}{number}"))
        .find(|key| !cluster.node(1).at_level("all").put(key, "v").header("kula-acked-by").contains("n1"));
    for number in [3, 4] {
        cluster.stop(number);
        cluster.wait_down(number);
    }
    let refused = cluster.node(1).ask("DELETE", key.as_ref().unwrap(), &[("If-Match", "*")], b"");
    assert_eq!((refused.status, &refused.json()["applied"]), (503, &"no".into()));
    assert_eq!(cluster.node(1).put(&key.unwrap(), "w").status, 204);
}

#[test]
fn a_lock_is_released_on_a_full_disk() {
    let sandbox = Sandbox::new("votes_full");
    let Some(_disk) = SmallDisk::mount(&sandbox, "64m") else { return skip("mounting a tmpfs needs root") };
    let node = Node::start(&sandbox, &[SMALL_STORE, &["--set", "storage.reserve=8388608"]].concat());
    assert_eq!(node.ask("PUT", KEY, ABSENT, b"ann").status, 204);
    let disk = rustix::fs::statvfs(sandbox.data()).unwrap();
    fs::write(
        sandbox.data().join("filler"),
        vec![1; usize::try_from(disk.f_bavail * disk.f_frsize).unwrap() - (6 << 20)],
    )
    .unwrap();
    let status = |method| node.ask(method, KEY, &[("If-Match", "*")], b"").status;
    wait_for("the node to refuse values", HANG, || status("PUT") == 503);
    assert_eq!([status("DELETE"), status("DELETE")], [204, 412]);
}

#[test]
fn a_timeout_has_the_type_cas_and_names_the_level_that_was_missed() {
    let sandboxes = Sandboxes::new("votes_timeout", 3);
    let cluster = Cluster::start_with(&sandboxes, &["--set", "coordinator.write_timeout=2s"]);
    let mut cql = with_table(&sandboxes);
    cql.options.consistency = Consistency::All;
    let mut keys = 0..;
    // A slow machine can miss the majority too, or notice the pause first.
    wait_for("a timeout of the commit", HANG, || {
        cluster.wait_linked();
        cluster.node(3).signal(Signal::STOP);
        let error = cql
            .query(&format!("INSERT INTO a.t (k, c) VALUES ({}, 0) IF NOT EXISTS", keys.next().unwrap()))
            .unwrap_err();
        cluster.node(3).signal(Signal::CONT);
        matches!(error.kind(), Some(ErrorKind::WriteTimeout { replicas, write: WriteKind::Conditional { .. } }) if replicas.consistency == Consistency::All)
    });
}

#[test]
fn errors_advise_a_serial_read_and_no_lower_level() {
    let sandboxes = Sandboxes::new("conditional_advice", 2);
    let mut cluster = Cluster::start(&sandboxes);
    let stderr = |node: &Node, words: &[&str]| String::from_utf8(node.kula(words).stderr).unwrap();
    assert!(stderr(cluster.node(1), &["put", "k", "v", "--if", "junk"]).contains("--if is not a context"));
    cluster.kill(2);
    cluster.wait_down(2);
    let refused = stderr(cluster.node(1), &["put", "k", "v", "--if-absent", "-c", "one"]);
    assert!(refused.contains("a majority must answer at any level"), "{refused}");
}
