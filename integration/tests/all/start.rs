//! Refusals at a node's start, each with its cause and the next step.

use crate::harness::{Node, Sandbox, binary, refused};
use std::{fs, net::TcpListener, process::Command};

fn assert_says(said: &str, words: &[&str]) {
    for word in words {
        assert!(said.contains(word), "{word:?} in:\n{said}");
    }
    assert!(!said.contains("panicked"), "{said}");
}

#[test]
fn an_unknown_key_is_refused_with_line_and_suggestion() {
    let sandbox = Sandbox::new("unknown_key");
    let file = sandbox.directory.join("kula.toml");
    fs::write(&file, "cluster = \"x\"\n[storage]\nmemtabel_heap = 5\n").unwrap();
    let (code, said) = refused(sandbox.command(&["--config", file.to_str().unwrap()]));
    assert_eq!(code, Some(2), "{said}");
    assert_says(
        &said,
        &["error K06", "line 3", "memtabel_heap", "^^^", "did you mean `storage.memtable_heap`?", "next:"],
    );
    assert!(!sandbox.data().exists(), "nothing was written");
}

#[test]
fn a_port_in_use_is_refused_by_name() {
    let sandbox = Sandbox::new("port_in_use");
    for (port, key) in [(7080, "listen.http"), (9042, "listen.cql")] {
        let _taken = TcpListener::bind((sandbox.address.as_str(), port)).unwrap();
        let (code, said) = refused(sandbox.command(&[]));
        assert_eq!(code, Some(1), "{said}");
        assert_says(&said, &["error K06", &port.to_string(), "next:", key]);
    }
}

#[test]
fn too_few_file_descriptors_are_refused_with_the_number_that_is_needed() {
    let binary = binary();
    let sandbox = Sandbox::new("descriptors");
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 64; exec \"$0\" node --address \"$1\" --data \"$2\""]);
    command.env("KULA_NODE_THREADS", "2").arg(binary).arg(&sandbox.address).arg(sandbox.data());
    let (code, said) = refused(command);
    assert_eq!(code, Some(1), "{said}");
    assert_says(&said, &["error K0616", "64", "next: allow the process at least 4,096"]);
}

#[test]
fn a_directory_of_a_running_node_is_refused() {
    let sandbox = Sandbox::new("locked");
    let _node = Node::start(&sandbox, &[]);
    let (code, said) = refused(sandbox.command(&["--set", "listen.http=7081"]));
    assert_eq!(code, Some(1), "{said}");
    assert_says(&said, &["error K06", "running node", "next:"]);
}

#[test]
fn a_directory_of_another_cluster_is_refused() {
    let sandbox = Sandbox::new("other_cluster");
    assert!(Node::start(&sandbox, &["--set", "cluster=one"]).stop().success());
    let (code, said) = refused(sandbox.command(&["--set", "cluster=two"]));
    assert_eq!(code, Some(1), "{said}");
    assert_says(&said, &["error K06", "one", "two", "next:"]);
}

// Promise: P20
#[test]
fn a_node_binds_loopback_unless_told_otherwise() {
    let sandbox = Sandbox::new("insecure");
    let (code, said) = refused(sandbox.command(&["--set", "listen.address=0.0.0.0"]));
    assert_eq!(code, Some(2), "{said}");
    assert_says(&said, &["error K06", "0.0.0.0", "--insecure", "next:"]);
    assert!(!sandbox.data().exists(), "nothing was written");
}

#[test]
fn a_damaged_identity_is_refused() {
    let sandbox = Sandbox::new("damaged_identity");
    assert!(Node::start(&sandbox, &[]).stop().success());
    let file = sandbox.data().join("identity");
    let mut bytes = fs::read(&file).unwrap();
    // The file holds everything twice.
    let second = bytes.len() / 2;
    bytes[30] ^= 1;
    bytes[second + 30] ^= 1;
    fs::write(&file, bytes).unwrap();
    let (code, said) = refused(sandbox.command(&[]));
    assert_eq!(code, Some(1), "{said}");
    assert_says(&said, &["error K06", "identity", "next:"]);
}

#[test]
fn what_is_not_there_yet_is_refused_by_name() {
    let sandbox = Sandbox::new("not_there_yet");
    let (code, said) = refused(sandbox.command(&["--set", "security.tls=on"]));
    assert_eq!(code, Some(2), "{said}");
    assert_says(&said, &["not there yet", "security"]);
}
