//! `kula dev`: it answers as soon as it has printed its ports, and leaves nothing behind however it ends.

use crate::{
    cluster::wait_for,
    harness::{HANG, Sandbox, program},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    fs,
    io::{BufRead, BufReader},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
};

fn dev(sandbox: &Sandbox, options: &[&str]) -> Command {
    let mut command = program();
    command.args(["dev", "--output", "json"]).args(options).env("TMPDIR", &sandbox.directory);
    command
}

/// The command, and the node's address for CQL.
fn started(command: &mut Command) -> (Child, String) {
    let (child, node) = announced(command);
    (child, format!("{}:{}", node["host"].as_str().unwrap(), node["cql_port"]))
}

fn announced(command: &mut Command) -> (Child, Value) {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (child, serde_json::from_str(&line).unwrap())
}

fn directories(sandbox: &Sandbox) -> usize {
    fs::read_dir(&sandbox.directory).unwrap().count()
}

#[test]
fn two_nodes_answer_at_once_and_a_signal_or_a_closed_pipe_removes_each() {
    let sandbox = Sandbox::new("dev_ends");
    let (mut one, first) = started(dev(&sandbox, &["--dc", "datacenter1"]).env("KULA_JOIN_EXPECT", "3"));
    let (mut other, second) = started(&mut dev(&sandbox, &["--watch-stdin"]));
    for (address, dc) in [(&first, "datacenter1"), (&second, "dc1")] {
        let statements = format!(
            "CREATE KEYSPACE k WITH replication = {{'class': 'NetworkTopologyStrategy', '{dc}': 1}};
            CREATE TABLE k.t (id int PRIMARY KEY); INSERT INTO k.t (id) VALUES (7); SELECT id FROM k.t"
        );
        let output = program().args(["cql", address, "--output", "json", "-e", &statements]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "{\"id\":7}\n", "{output:?}");
    }
    assert_eq!(directories(&sandbox), 2);
    kill_process(Pid::from_child(&one), Signal::TERM).unwrap();
    drop(other.stdin.take());
    assert!(one.wait().unwrap().success() && other.wait().unwrap().success());
    assert_eq!(directories(&sandbox), 0);
}

#[test]
fn a_kill_ends_the_node_and_the_next_run_removes_its_data_even_if_that_run_is_refused() {
    let sandbox = Sandbox::new("dev_refused");
    let (mut killed, address) = started(&mut dev(&sandbox, &[]));
    killed.kill().unwrap();
    killed.wait().unwrap();
    wait_for("the node to end", HANG, || TcpStream::connect(&address).is_err());

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    for (options, code, words) in [
        (["--cql-port", &port], 1, port.as_str()),
        (["--set", "node.threads=0"], 2, "node.threads"),
        (["--set", "join.seeds=127.0.0.1:1"], 2, "cannot set"),
        (["--dc", ""], 2, "node.dc"),
    ] {
        let output = dev(&sandbox, &options).output().unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
    }
    assert_eq!(directories(&sandbox), 0);
}

#[test]
fn import_export_and_the_shell_need_only_its_url() {
    let sandbox = Sandbox::new("dev_url");
    let (mut child, node) = announced(&mut dev(&sandbox, &["--watch-stdin"]));
    let kula = |words: &[&str]| {
        let at = ["--timeout=60s", "--at", node["url"].as_str().unwrap()];
        crate::tls::succeeds(program().args(at).args(words).current_dir(&sandbox.directory))
    };
    fs::write(sandbox.directory.join("a.csv"), "id\n7\n").unwrap();
    kula(&["cql", "-e", "CREATE TABLE kv.t (id int PRIMARY KEY)"]);
    kula(&["import", "a.csv", "-t", "kv.t", "--verify"]);
    assert!(kula(&["export", "-", "-t", "kv.t"]).contains("{\"id\":7}"));
    assert!(child.wait().unwrap().success());
}
