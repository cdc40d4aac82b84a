//! A node answers for its life and ends on request at any moment, also while its start stands still in the disk.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox},
};
use rustix::process::Signal;
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    process::Command,
    time::Duration,
};

/// A node whose start waits for a file that does not come: its identity is a pipe without a writer.
fn stuck<'a>(sandbox: &'a Sandbox) -> Node<'a> {
    let identity = sandbox.data().join("identity");
    fs::rename(&identity, sandbox.directory.join("identity")).unwrap();
    assert!(Command::new("mkfifo").arg(&identity).status().unwrap().success());
    Node::spawn(sandbox, sandbox.command(&[]))
}

fn mend(sandbox: &Sandbox) {
    fs::rename(sandbox.directory.join("identity"), sandbox.data().join("identity")).unwrap();
}

#[test]
fn a_node_lives_from_the_first_moment_and_is_ready_when_its_log_is_read() {
    let sandbox = Sandbox::new("lives_while_it_starts");
    let node = Node::start(&sandbox, &[]);
    assert_eq!(node.put("/kv/kv/default/a", "milk").status, 204);
    assert!(node.stop().success());

    // This start never ends, so no answer and no stop below can have waited for it.
    let mut node = stuck(&sandbox);
    let lives = |node: &Node| node.try_ask("GET", "/healthz/live", &[], b"").is_ok_and(|answer| answer.status == 200);
    wait_for("the node to live", HANG, || lives(&node));
    for path in ["/healthz/ready", "/v1/status", "/kv/kv/default/a"] {
        let starting = node.get(path);
        assert_eq!((starting.problem(), starting.header("retry-after")), ((503, "K0201".into()), "1"), "{path}");
        assert!(!starting.text().contains("its log"), "no replay has begun: {}", starting.text());
    }
    assert_eq!(node.put("/kv/kv/default/a", "eggs").problem(), (503, "K0201".into()));

    for signal in [Signal::TERM, Signal::INT] {
        node.signal(signal);
        assert!(node.wait().success(), "{}", sandbox.log());
        assert!(sandbox.log().trim_end().ends_with('}') && sandbox.log().contains("stopped while it was starting"));
        node = Node::spawn(&sandbox, sandbox.command(&[]));
        wait_for("the node to live", HANG, || lives(&node));
    }
    drop(node);
    mend(&sandbox);
    assert_eq!(Node::start(&sandbox, &[]).get("/kv/kv/default/a").text(), "milk");
}

#[test]
fn readiness_says_how_far_the_replay_is_and_sighup_ends_no_node() {
    let sandbox = Sandbox::new("replay_progress");
    let node = Node::start(&sandbox, &[]);
    node.signal(Signal::HUP);
    assert_eq!(node.put("/kv/kv/default/a", &"v".repeat(100_000)).status, 204);
    assert!(node.is_ready());
    node.kill();

    // The schema is read after the replay, so this start stands still at the replay's end.
    let schema = sandbox.data().join("schema.state");
    fs::remove_file(&schema).unwrap();
    assert!(Command::new("mkfifo").arg(&schema).status().unwrap().success());
    let node = Node::spawn(&sandbox, sandbox.command(&[]));
    wait_for("the end of the replay", HANG, || {
        node.try_ask("GET", "/healthz/ready", &[], b"").is_ok_and(|it| it.text().contains("replayed 100% of 1 MiB"))
    });
    node.signal(Signal::HUP);
    let problem = node.get("/healthz/ready").json();
    assert!(
        problem["bytes_done"] == problem["bytes_total"] && problem["bytes_total"].as_u64() > Some(100_000),
        "{problem}"
    );
    assert!(node.stop().success());
}

#[test]
fn a_node_that_tells_others_a_name_without_an_address_says_so() {
    let place = Sandbox::new("advertises_nobody");
    // The resolver refuses an empty label without asking a name server.
    let node = Node::start(&place, &["--set", "listen.advertise=no..such"]);
    wait_for("the warning", HANG, || place.log().contains("\"event\":\"advertised\""));
    let log = place.log();
    let warning = log.lines().find(|line| line.contains("\"event\":\"advertised\""));
    assert!(warning.is_some_and(|line| line.contains("WARN") && line.contains("no..such")), "{log}");
    assert!(node.stop().success());
}

#[test]
fn a_second_ctrl_c_ends_a_node_that_still_waits_for_a_client() {
    let sandbox = Sandbox::new("second_interrupt");
    let mut node = Node::start(&sandbox, &[]);
    assert_eq!(node.put("/kv/kv/default/a", "milk").status, 204);
    let mut slow = TcpStream::connect((sandbox.address.as_str(), 7080)).unwrap();
    slow.write_all(
        b"PUT /kv/kv/default/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\nExpect: 100-continue\r\n\r\n",
    )
    .unwrap();
    // The request is under way when the node is told to stop.
    slow.set_read_timeout(Some(HANG)).unwrap();
    let mut answer = [0; 12];
    slow.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100");
    slow.write_all(b"soon").unwrap();
    node.signal(Signal::INT);
    wait_for("the stop to begin", HANG, || sandbox.log().contains("\"event\":\"stopping\""));
    std::thread::sleep(Duration::from_millis(300));
    assert!(node.child.try_wait().unwrap().is_none(), "it waits for the client");
    node.signal(Signal::INT);
    assert_eq!(node.wait().code(), Some(130));
    assert_eq!(Node::start(&sandbox, &[]).get("/kv/kv/default/a").text(), "milk");
}
