//! Settings and bounds for large machines: many tables with few descriptors, connections, and rates that change at run time.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox, refused},
    restore_table::kula,
    tls::{fails_with, succeeds},
};
use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
};

fn files_in(directory: &Path) -> usize {
    std::fs::read_dir(directory).unwrap().count()
}

fn metric(node: &Node, name: &str) -> usize {
    let text = node.get("/metrics").text();
    let lines = text.lines().filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

#[test]
fn more_sstables_than_descriptors_are_flushed_merged_and_read() {
    const TABLES: usize = 30;
    const TURNS: usize = 10;
    let sandbox = Sandbox::new("scale_descriptors");
    let limited = ["sh", "-c", "ulimit -n 400; exec \"$0\" \"$@\""];
    let settings = ["--set", "node.threads=1", "--set", "storage.shards=8", "--set", "storage.cache=0"];
    let start = || Node::from_command(&sandbox, sandbox.command_under(&limited, &settings));
    let node = start();
    (0..TABLES).for_each(|table| node.make_table("many", &format!("t{table}"), "lww"));
    let paths = |turn: usize| {
        (0..TABLES).flat_map(move |table| (0..8).map(move |key| format!("/kv/many/t{table}/{turn}-{key}")))
    };
    for turn in 0..TURNS {
        paths(turn).for_each(|path| assert_eq!(node.put(&path, &path).status, 204));
        succeeds(&mut kula(&node, "flush"));
        if turn == 0 {
            assert!(files_in(&sandbox.data().join("shard-000")) <= TABLES + 2, "a small SSTable is one file");
        }
    }
    let sstables = || metric(&node, "kula_storage_sstables");
    wait_for("merges", HANG, || sstables() <= 4 * 8 * TABLES && metric(&node, "kula_storage_merged_bytes_total") > 0);
    assert!(sstables() > 400, "{}", sstables());
    node.kill();
    let node = start();
    (0..TURNS).flat_map(paths).for_each(|path| assert_eq!(node.get(&path).text(), path));
    assert!(!sandbox.log().contains("flush_waits"));
}

#[test]
fn the_number_of_connections_is_a_setting_that_must_fit_the_open_files() {
    let sandbox = Sandbox::new("scale_connections");
    let limited = ["sh", "-c", "ulimit -n 1024; exec \"$0\" \"$@\""];
    let (_, text) = refused(sandbox.command_under(&limited, &["--set", "listen.cql_connections=2000"]));
    assert!(text.contains("K0616") && text.contains("1024") && text.contains("ulimit -n 4128"), "{text}");
    let node = Node::start(&sandbox, &["--set", "listen.http_connections=3"]);
    let address = node.url().replace("http://", "");
    wait_for("a refusal", HANG, || {
        let mut four: Vec<TcpStream> = (0..4).map(|_| TcpStream::connect(&address).unwrap()).collect();
        let (request, mut answer) = (format!("GET /v1/config HTTP/1.0\r\nHost: {address}\r\n\r\n"), String::new());
        four[3].write_all(request.as_bytes()).unwrap();
        four[3].read_to_string(&mut answer).is_ok() && answer.contains("K0311") && answer.contains("3 connections")
    });
}

#[test]
fn more_memory_than_the_machine_has_is_refused() {
    let sandbox = Sandbox::new("scale_memory");
    let (_, text) = refused(sandbox.command_under(&["env"], &["--set", "node.memory=1000000GiB"]));
    assert!(text.contains("node.memory") && text.contains("1024000000 MiB are more than"), "{text}");
}

#[test]
fn a_rate_changes_without_a_restart_and_a_bad_one_changes_nothing() {
    let sandbox = Sandbox::new("scale_rates");
    let node = Node::start(&sandbox, &["--set", "streaming.rate=8MiB"]);
    let rates =
        || ["compaction", "repair", "streaming"].map(|kind| node.get("/v1/rates").json()[kind].as_u64().unwrap() >> 20);
    assert_eq!(rates(), [0, 32, 8]);
    fails_with(&mut kula(&node, "rate compaction=5MiB repair=off"), &["K0171"]);
    fails_with(&mut kula(&node, "rate flush=5MiB"), &["compaction=64MiB"]);
    assert_eq!(rates(), [0, 32, 8]);
    succeeds(&mut kula(&node, "rate compaction=1MiB repair=2MiB streaming=off"));
    assert_eq!(rates(), [1, 2, 0]);

    // At this rate the merge takes half a minute. The rate counts bytes on disk, so the value must not compress.
    let mut random = kula_clock::Random::new(1);
    let value = String::from_iter((0..1 << 20).map(|_| char::from(b'!' + u8::try_from(random.below(90)).unwrap())));
    node.make_table("big", "t", "lww");
    (0..30).for_each(|key| assert_eq!(node.put(&format!("/kv/big/t/{key}"), &value).status, 204));
    let task = serde_json::json!({ "kind": "compact", "table": "big.t" }).to_string();
    let task = node.ask("POST", "/v1/tasks", &[("Content-Type", "application/json")], task.as_bytes()).json();
    let is_done = || {
        let all = node.get("/v1/tasks").json();
        all["tasks"].as_array().unwrap().iter().any(|it| it["id"] == task["id"] && it["state"] == "done")
    };
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert!(!is_done());
    succeeds(&mut kula(&node, "rate compaction=off"));
    wait_for("the merge", HANG, is_done);
}
