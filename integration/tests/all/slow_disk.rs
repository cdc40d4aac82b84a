//! The coordinator's disk is slow or stalls, while the other two replicas could take every write.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::CLIENT,
    harness::{HANG, Node, skip},
};
use rustix::process::Signal;
use std::{
    process::{Child, Command},
    thread::{scope, sleep},
    time::{Duration, Instant},
};

const SERVING: &str = "/healthz/serving";

/// Delays each sync of a node, until it is dropped.
struct Delay(Child);

impl Delay {
    /// The result is `None` if strace is missing or may not attach.
    fn of(node: &Node<'_>, seconds: u32) -> Option<Delay> {
        let (pid, inject) = (node.child.id().to_string(), format!("inject=fdatasync,fsync:delay_enter={seconds}s"));
        let arguments = ["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync", "-e", &inject, "-p", &pid];
        let mut delay = Delay(Command::new("strace").args(arguments).spawn().ok()?);
        let is_traced = || !std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("TracerPid:\t0");
        wait_for("strace to attach", HANG, || is_traced() || delay.0.try_wait().unwrap().is_some());
        is_traced().then_some(delay)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[test]
fn slow_syncs_refuse_no_write_and_a_stall_is_reported() {
    let sandboxes = Sandboxes::new("slow_disk", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let (node, cql) = (cluster.node(1), sandboxes.cql(1, CLIENT));
    cql.query("CREATE TABLE kv.t (k int PRIMARY KEY, v int)").unwrap();
    cql.query("CREATE TABLE kv.c (k int PRIMARY KEY, n counter)").unwrap();
    let (insert, add) = ("INSERT INTO kv.t (k, v) VALUES (1, 1)", "UPDATE kv.c SET n = n + 1 WHERE k = 1");
    let batch = format!("BEGIN BATCH {insert}; DELETE FROM kv.t WHERE k = 2 APPLY BATCH");
    let put = |key: &str, timeout| {
        node.ask(
            "PUT",
            &format!("/kv/kv/default/{key}"),
            &[("Kula-Consistency", "quorum"), ("Kula-Deadline-Ms", timeout)],
            b"v",
        )
    };
    let write_all = |key: &str| {
        assert_eq!(put(key, "5000").text(), "");
        for statement in [insert, add, &batch, "UPDATE kv.t SET v = 2 WHERE k = 1 IF EXISTS"] {
            cql.query(statement).unwrap();
        }
    };
    write_all("first");

    let Some(slow) = Delay::of(node, 1) else { return skip("strace is missing or may not attach") };
    // The time outlasts the last lease that was stored quickly.
    let began = Instant::now();
    for number in (0..).take_while(|_| began.elapsed() < Duration::from_secs(7)) {
        write_all(&format!("k{number}"));
        assert_eq!(node.get(SERVING).status, 200);
        sleep(Duration::from_millis(200));
    }
    drop(slow);

    let stall = Delay::of(node, 600).unwrap();
    wait_for("the warning", HANG, || sandboxes.of(1).log().contains("lease has run out"));
    assert_eq!(node.get(SERVING).problem(), (503, "K0218".into()));
    scope(|threads| {
        let patient = threads.spawn(|| put("patient", "50000").status);
        assert_eq!(put("hasty", "500").problem(), (503, "K0306".into()));
        cql.query(add).unwrap();
        drop(stall);
        assert_eq!(patient.join().unwrap(), 204);
    });
    wait_for("the end of the stall", HANG, || sandboxes.of(1).log().contains("has a lease again"));
    assert_eq!(node.get(SERVING).status, 200);

    node.signal(Signal::STOP);
    scope(|threads| {
        let waiting = ["a", "b", "c", "d"].map(|key| threads.spawn(move || put(key, "50000").text()));
        sleep(Duration::from_millis(2_500));
        node.signal(Signal::CONT);
        assert_eq!(waiting.map(|put| put.join().unwrap()), [""; 4]);
    });
}
