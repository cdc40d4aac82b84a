//! `kula doctor` names each planted fault with its code and a next step, finds nothing else, and changes nothing.

mod bundle;

use crate::{
    cluster_clocks::FakeTime,
    harness::{Node, Sandbox, binary, has_open_files},
};
use serde_json::Value;
use std::{net::TcpListener, process::Command};

/// Runs a script in the sandbox. In it `doctor` checks the node of the sandbox, and `$A` is that node's address.
fn shell(sandbox: &Sandbox, script: &str) -> std::process::Output {
    let functions = r#"set -e; kula() { "$K" "$@" >/dev/null; }; doctor() { "$K" doctor --json "$@"; }"#;
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{functions}; {script}")]).current_dir(&sandbox.directory);
    command.env("K", binary().canonicalize().unwrap()).env("A", &sandbox.address);
    command.env("KULA_LISTEN_ADDRESS", &sandbox.address).env("KULA_NODE_DATA", "data").env("KULA_STORAGE_RESERVE", "0");
    command.env("KULA_NODE_THREADS", "2").output().unwrap()
}

#[track_caller]
fn finds(sandbox: &Sandbox, script: &str, codes: &str) -> Value {
    let output = shell(sandbox, script);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{script}: {output:?}"));
    let findings = report["findings"].as_array().unwrap();
    let found: Vec<&str> = findings.iter().map(|finding| finding["code"].as_str().unwrap()).collect();
    assert_eq!(found.join(" "), codes, "{script}: {report:#}");
    assert!(findings.iter().all(|finding| ["what", "why", "next"].iter().all(|key| finding[key].as_str() > Some(""))));
    let exit = findings.iter().map(|finding| if finding["severity"] == "error" { 1 } else { 3 }).min();
    assert_eq!(output.status.code(), exit.or(Some(0)), "{script}");
    report
}

#[test]
fn faults_of_the_machine_the_directory_and_the_certificates_are_named() {
    if !has_open_files() {
        return;
    }
    let sandbox = Sandbox::new("doctor_machine");
    finds(&sandbox, "doctor --seed $A:7000 --seed $A:7001", "");
    assert!(!sandbox.data().exists());
    let node = Node::start(&sandbox, &[]);
    finds(&sandbox, "doctor", "K0603 K0603 K0603 K0604");
    assert!(node.stop().success());
    let files = || shell(&sandbox, "rm -f data/lock; find data -printf '%p %s %T@\n' | sort").stdout;
    let (before, _taken) = (files(), TcpListener::bind((sandbox.address.as_str(), 7555)).unwrap());
    let issue = "rm -rf c; kula cert issue node n1 --host $A $FOR; cp -r kula-certs/nodes/n1 c";
    for (script, codes) in [
        ("doctor", ""),
        ("doctor --set node.nmae=x", "K0601"),
        ("doctor --weight 0", "K0602"),
        ("doctor --config missing.toml", "K0611"),
        ("doctor --set listen.http=7555", "K0603"),
        ("doctor --set listen.cql=7080", "K0603"),
        ("doctor --address 203.0.113.77", "K0609 K0612"),
        ("ulimit -n 100; doctor", "K0616"),
        ("ulimit -n 1024; doctor", "K0616"),
        ("ulimit -f 1000; doctor", "K0644"),
        ("doctor --set storage.cache=1000000000000000", "K0644"),
        ("doctor --data log.jsonl/below", "K0610"),
        ("doctor --data /proc/sys/kula", "K0610 K0305"),
        ("doctor --set cluster=other", "K0605"),
        ("doctor --set partitioner=md5", "K0602"),
        ("doctor --name n7", "K0643"),
        ("cp -r data a; rm a/identity; doctor --data a", "K0607"),
        ("cp -r data b; echo damage > b/ring.state; doctor --data b", "K0613"),
        // The resolver refuses an empty label without asking a name server.
        ("doctor --seed no..such:7000 --set listen.advertise=nor..this", "K0640 K0640"),
        ("doctor --certs missing", "K0618"),
        (&format!("kula cert init; {issue}; doctor --certs c"), ""),
        ("doctor --certs c --name n7 --set listen.peer=7555", "K0603 K0621 K0643"),
        ("kula cert init --certs other; cp other/ca.crt c; doctor --certs c", "K0622"),
        (&format!("mv c old; {issue}; cp old/node.key c; doctor --certs c"), "K0623"),
        (&format!("{issue}; chmod 644 c/node.key; doctor --certs c"), "K0624"),
        (&format!("FOR=--valid-for=3d; {issue}; doctor --certs c"), ""),
        // Certificates are backdated, so this one is in its last third.
        (&format!("FOR=--valid-for=20m; {issue}; doctor --certs c"), "K0625"),
    ] {
        finds(&sandbox, script, codes);
    }
    assert_eq!(files(), before);
    let Some(clock) = wrong_clock() else { return };
    finds(&sandbox, &format!("{clock}=+3d; doctor --certs c"), "K0619");
    finds(&sandbox, &format!("{clock}=-3d; doctor --certs c"), "K0620 K0642");
}

/// The start of a shell command that shifts the clock of later ones.
fn wrong_clock() -> Option<String> {
    let FakeTime { library, dynamic } = FakeTime::find()?;
    Some(format!("export K='{}' LD_PRELOAD={library} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME", dynamic.display()))
}

#[test]
fn a_running_seed_judges_the_node_and_is_not_disturbed() {
    if !has_open_files() {
        return;
    }
    let sandbox = Sandbox::new("doctor_seeds");
    let of_seed = sandbox.member("seed", &sandbox.address_of(2));
    let seed = Node::start(&of_seed, &["--name", "seed"]);
    let doctor = format!("doctor --seed {}", seed.address);
    let healthy = finds(&sandbox, &format!("{doctor}:7000"), "");
    assert!(healthy["passed"].to_string().contains("\"clock\""), "{healthy}");
    let other = finds(&sandbox, &format!("{doctor}:7000 --set cluster=other"), "K0214");
    assert!(other["findings"][0]["next"].as_str().unwrap().ends_with("--set cluster=\"kula\""), "{other}");
    finds(&sandbox, &format!("{doctor}:7000 --name seed"), "K0214");
    finds(&sandbox, &format!("{doctor}:7080"), "K0641");
    let status = seed.get("/v1/status").json();
    assert!(status["nodes"][1].is_null() && status["disagreements"][0].is_null(), "{status}");
    assert!(!of_seed.log().contains("peer_refused"));
    let Some(clock) = wrong_clock() else { return };
    finds(&sandbox, &format!("{clock}=+60s; {doctor}:7000"), "K0203");
}
