//! A node answers for its life and ends on request at any moment, also while its start stands still in the disk.

use crate::{
    cluster::wait_for,
    harness::{Node, Sandbox, binary},
};
use rustix::process::Signal;
use std::{
    fs,
    io::Write,
    net::TcpStream,
    process::Command,
    time::{Duration, Instant},
};

/// The longest that a liveness probe or a person waits.
const SOON: Duration = Duration::from_secs(1);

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
    let Some(_) = binary() else { return };
    let sandbox = Sandbox::new("lives_while_it_starts");
    let node = Node::start(&sandbox, &[]);
    assert_eq!(node.put("/kv/kv/default/a", "milk").status, 204);
    assert!(node.stop().success());

    let began = Instant::now();
    let mut node = stuck(&sandbox);
    while !node.try_ask("GET", "/healthz/live", &[], b"").is_ok_and(|answer| answer.status == 200) {
        assert!(began.elapsed() < SOON, "{}", sandbox.log());
        std::thread::sleep(Duration::from_millis(2));
    }
    for path in ["/healthz/ready", "/v1/status", "/kv/kv/default/a"] {
        let starting = node.get(path);
        assert_eq!((starting.problem(), starting.header("retry-after")), ((503, "K0201".into()), "1"), "{path}");
    }
    assert_eq!(node.put("/kv/kv/default/a", "eggs").problem(), (503, "K0201".into()));

    for signal in [Signal::TERM, Signal::INT] {
        let asked = Instant::now();
        node.signal(signal);
        assert!(node.wait().success(), "{}", sandbox.log());
        assert!(asked.elapsed() < SOON);
        assert!(sandbox.log().trim_end().ends_with('}') && sandbox.log().contains("stopped while it was starting"));
        node = Node::spawn(&sandbox, sandbox.command(&[]));
        while node.try_ask("GET", "/healthz/live", &[], b"").is_err() {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    drop(node);
    mend(&sandbox);
    assert_eq!(Node::start(&sandbox, &[]).get("/kv/kv/default/a").text(), "milk");
}

#[test]
fn readiness_says_how_far_the_replay_is_and_sighup_ends_no_node() {
    let Some(_) = binary() else { return };
    let sandbox = Sandbox::new("replay_progress");
    let node = Node::start(&sandbox, &[]);
    node.signal(Signal::HUP);
    assert_eq!(node.put("/kv/kv/default/a", &"v".repeat(100_000)).status, 204);
    assert!(node.is_ready());
    node.kill();

    // The ring is read after the replay, so this start stands still at the replay's end.
    let ring = sandbox.data().join("ring.state");
    fs::remove_file(&ring).unwrap();
    assert!(Command::new("mkfifo").arg(&ring).status().unwrap().success());
    let node = Node::spawn(&sandbox, sandbox.command(&[]));
    wait_for("the end of the replay", Duration::from_secs(20), || {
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
    let Some(_) = binary() else { return };
    let place = Sandbox::new("advertises_nobody");
    let node = Node::start(&place, &["--set", "listen.advertise=nobody.invalid"]);
    let log = place.log();
    let warning = log.lines().find(|line| line.contains("\"event\":\"advertised\""));
    assert!(warning.is_some_and(|line| line.contains("WARN") && line.contains("nobody.invalid")), "{log}");
    assert!(node.stop().success());
}

#[test]
fn a_second_ctrl_c_ends_a_node_that_still_waits_for_a_client() {
    let Some(_) = binary() else { return };
    let sandbox = Sandbox::new("second_interrupt");
    let mut node = Node::start(&sandbox, &[]);
    assert_eq!(node.put("/kv/kv/default/a", "milk").status, 204);
    let mut slow = TcpStream::connect((sandbox.address.as_str(), 7080)).unwrap();
    slow.write_all(b"PUT /kv/kv/default/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\nsoon").unwrap();
    // The request is under way when the node is told to stop.
    std::thread::sleep(Duration::from_millis(100));
    node.signal(Signal::INT);
    std::thread::sleep(Duration::from_millis(300));
    assert!(node.child.try_wait().unwrap().is_none(), "it waits for the client");
    let asked = Instant::now();
    node.signal(Signal::INT);
    assert_eq!(node.wait().code(), Some(130));
    assert!(asked.elapsed() < SOON);
    assert_eq!(Node::start(&sandbox, &[]).get("/kv/kv/default/a").text(), "milk");
}
