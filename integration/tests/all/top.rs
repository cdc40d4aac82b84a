//! `kula top` on a real cluster: in a pipe, at a terminal while its node hangs, and as a replay.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, binary},
    terminal::Person,
};
use rustix::process::Signal;
use serde_json::Value;
use std::{fs, process::Command};

#[test]
fn top_shows_all_nodes_outlives_the_one_it_asks_and_replays_what_it_saw() {
    let binary = binary();
    let sandboxes = Sandboxes::new("top", 3);
    let cluster = Cluster::start(&sandboxes);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let page = String::from_utf8(n1.kula(&["top"]).stdout).unwrap();
    assert!(page.contains("\n n3 ") && !page.contains('\x1b'), "{page}");

    let file = sandboxes.home.directory.join("top.jsonl");
    let file = file.to_str().unwrap();
    let top = |options: &[&str]| Person::new(Command::new(binary).args(["top", "--color", "never"]).args(options));
    let mut person = top(&["--at", &n1.url(), "--timeout", "2s", "--record", file]);
    person.sees(&["kula top REC", "MAILBOX"]);
    n1.signal(Signal::STOP);
    wait_for("a sample with n1 down and writes at n2", HANG, || {
        n2.ask("DELETE", "/kv/kv/default/k", &[], b"");
        let recorded = fs::read_to_string(file).unwrap();
        let last: Value = serde_json::from_str(recorded.lines().last().unwrap()).unwrap_or_default();
        let (hanging, rates) = (&last["nodes"][0], &last["nodes"][1]["requests"]);
        hanging["state"] == "down"
            && hanging["requests"].is_null()
            && rates["writes_s"].as_u64() > Some(0)
            && rates["p99_us"].is_u64()
    });
    person.types("/nothing\r").sees(&["no nodes", "q quit"]);
    assert!(person.types("q").program.wait().unwrap().success());

    let recorded = fs::read_to_string(file).unwrap();
    assert_eq!(n2.kula(&["top", "--record", file]).status.code(), Some(1), "a recording is not overwritten");
    let replayed = String::from_utf8(n1.kula(&["top", "--replay", file]).stdout).unwrap();
    assert_eq!(replayed.matches("kula top").count(), recorded.lines().count());
    let mut person = top(&["--replay", file]);
    person.sees(&["REPLAY"]);
    person.types("]").sees(&["PAUSED", "n1    down"]);
}
