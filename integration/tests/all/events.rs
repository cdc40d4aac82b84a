//! `kula log` and `kula actors --tap`, `--restart` against real nodes.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Sandbox, binary},
};
use serde_json::Value;
use std::{
    fs::{self, File},
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command},
};

/// A command that prints until it is dropped.
struct Running {
    child: Child,
    output: PathBuf,
}

impl Running {
    fn start(node: &Node<'_>, arguments: &[&str]) -> Running {
        let output = node.sandbox.directory.join("output.jsonl");
        let mut command = Command::new(binary());
        command.args(["--at", &node.url(), "--output", "json"]).args(arguments);
        Running { child: command.stdout(File::create(&output).unwrap()).spawn().unwrap(), output }
    }

    fn lines(&self) -> Vec<Value> {
        parsed(&fs::read_to_string(&self.output).unwrap())
    }

    fn wait_for(&self, node: &str, event: &str, count: usize) {
        let seen = || self.lines().iter().filter(|line| line["node"] == node && line["event"] == event).count();
        wait_for(&format!("{count} times {event} of {node}"), HANG, || seen() == count);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn parsed(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[test]
fn follow_hears_all_nodes_and_outlives_the_one_that_it_asked() {
    let sandboxes = Sandboxes::new("log_follow", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let follow = Running::start(cluster.node(1), &["log", "follow"]);
    ["n1", "n2", "n3"].into_iter().for_each(|node| follow.wait_for(node, "started", 1));
    assert!(cluster.stop(1).success());
    follow.wait_for("n1", "stopping", 1);
    assert!(cluster.node(2).kula(&["log", "level", "storage=debug", "--for", "1m"]).status.success());
    follow.wait_for("n2", "audit", 1);
    cluster.restart(1);
    follow.wait_for("n1", "started", 2);
    for line in follow.lines() {
        assert!(["ts", "level", "node", "actor", "event", "msg"].iter().all(|key| line[key].is_string()), "{line}");
    }
}

#[test]
fn a_node_serves_after_each_of_its_actors_was_restarted_or_refused_by_name() {
    let sandboxes = Sandboxes::new("actor_restarts", 3);
    let cluster = Cluster::start(&sandboxes);
    let node = cluster.node(1);
    let tap = Running::start(node, &["actors", "storage/commitlog", "--tap"]);
    // Links come before their directory, whose restart replaces them.
    for actor in node.get("/v1/actors").json()["actors"].as_array().unwrap().iter().rev() {
        let path = actor["path"].as_str().unwrap();
        let done = node.kula(&["actors", path, "--restart", "--timeout", "20s"]);
        let said = String::from_utf8_lossy(&done.stderr);
        let owns_data = ["ring", "catalog", "handoff", "access", "access-log"].contains(&path)
            || path.starts_with("storage/")
            || path.starts_with("paxos/acceptor/")
            || (path.starts_with("replica/") && !path.starts_with("replica/inbound"));
        assert_eq!(said.contains(&format!("{path} owns data")), owns_data, "{path}: {said}");
        let is_connection =
            path.starts_with("transport/") && (said.contains("K0420") || said.contains("one connection"));
        assert_eq!(done.status.success(), !owns_data && !is_connection, "{path}: {said}");
    }
    cluster.wait_linked();
    let mut keys = 0..;
    for client in cluster.clients() {
        wait_for("a write to all owners, which the tap shows", HANG, || {
            let written = client.at_level("all").put(&format!("/kv/kv/default/{}", keys.next().unwrap()), "v");
            written.status == 204 && tap.lines().iter().any(|message| message["kind"] == "Append")
        });
    }
    drop(sandboxes.cql(1, Default::default()));
    cluster.assert_calm();
}

// The lines are those of a success, a refused command and a refused connection.
#[test]
fn each_line_about_a_request_has_its_trace_id() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let sandbox = Sandbox::new("trace_ids");
    let node = Node::start(&sandbox, &["--set", "listen.connections_per_client=8"]);
    let parent = format!("00-{TRACE}-00f067aa0ba902b7-01");
    let put = || assert_eq!(node.ask("PUT", "/kv/kv/default/secret", &[("traceparent", &parent)], b"v").status, 204);
    let set = |level| assert!(node.kula(&["log", "level", level]).status.success());
    put();
    set("http=debug");
    put();
    let refused = node.ask("POST", "/v1/actors/ring/restart", &[], b"").json();
    set("http=default");
    put();
    let held: Vec<_> = (0..24).map(|_| TcpStream::connect((sandbox.address.as_str(), 7080)).unwrap()).collect();
    let mut full = Value::Null;
    wait_for("a refused connection", HANG, || {
        full = crate::harness::Client::new(&sandbox.address).get("/v1/ring").json();
        full["code"] == "K0311"
    });
    drop(held);
    wait_for("the audit", HANG, || sandbox.log().contains("restart: 409"));
    assert!(node.stop().success());
    let lines = parsed(&sandbox.log());
    let events = |trace: &Value| {
        let mut events: Vec<_> =
            lines.iter().filter(|line| line["trace"] == *trace).filter_map(|line| line["event"].as_str()).collect();
        events.sort_unstable();
        events
    };
    assert_eq!(events(&TRACE.into()), ["request"]);
    assert_eq!(events(&refused["trace"]), ["audit", "request"]);
    assert_eq!(events(&full["trace"]), ["connections_full"]);
    assert!(!sandbox.log().contains("secret"));
}
