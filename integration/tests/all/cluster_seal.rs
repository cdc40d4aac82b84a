//! The seal on real processes: tombstones stay while an owner is away, and leave the disks once all owners have them.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::{CLIENT, replicate},
    cluster_grows::{commit, wait_moved},
    harness::{Client, HANG, Node, Sandbox, binary},
    level::sized,
    storage_tasks::run_task,
};
use kula_cql::batch_log::Record;
use kula_types::Timestamp;
use serde_json::json;
use std::{
    fs,
    io::Write,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

/// Without compression a key can be searched for in the files.
const SETTINGS: &[&str] = &["--set", "repair.seal_every=1s", "--set", "storage.compression=none"];
const TABLES: [&str; 2] = ["lww", "causal"];

/// The paths, below a route's prefix, of the keys with this ending in both tables.
fn keys(ending: &str) -> impl Iterator<Item = String> {
    TABLES
        .into_iter()
        .flat_map(move |table| (0..sized(8, 20)).map(move |number| format!("shop/{table}/{number}-{ending}")))
}

/// Repeats a write until it is acknowledged: on a loaded machine it may time out.
fn write(client: &Client, method: &str, key: &str, level: &str) {
    let body: &[u8] = if method == "PUT" { b"value" } else { b"" };
    wait_for(&format!("{method} of {key}"), HANG, || {
        let answer = client.ask(method, &format!("/kv/{key}"), &[("Kula-Consistency", level)], body);
        assert!(answer.status < 300 || answer.status >= 429, "{}", answer.text());
        answer.status < 300
    });
}

fn fill(client: &Client) {
    TABLES.into_iter().for_each(|table| client.make_table("shop", table, table));
    client.remove_grace("shop.lww");
    keys("stays").chain(keys("deleted")).for_each(|key| write(client, "PUT", &key, "all"));
}

/// Number of the deleted keys of which a node keeps a tombstone that no seal covers.
fn unsealed(client: &Client) -> usize {
    let is_kept = |key: &String| client.get(&format!("/v1/tombstone/{key}")).json()["is_kept"] != false;
    keys("deleted").filter(is_kept).count()
}

/// Whether the SSTables of a node have a key with this ending. A file that a merge removes meanwhile counts as empty.
pub fn is_on_disk(sandbox: &Sandbox, ending: &str) -> bool {
    let entries = |folder| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = entries(sandbox.data()).flat_map(entries).filter(|file| file.to_string_lossy().ends_with("-Data.db"));
    let mut contents = files.map(|file| fs::read(file).unwrap_or_default());
    contents.any(|bytes| bytes.windows(ending.len()).any(|window| window == ending.as_bytes()))
}

pub fn compact(client: &Client) {
    run_task(client, "flush");
    run_task(client, "compact");
}

/// Checks a node's own copy, without coordination and repair.
fn assert_own_copy_is_right(client: &Client) {
    for key in keys("deleted") {
        assert_eq!(client.get(&format!("/v1/replica/{key}")).status, 404, "{key} at {}", client.url());
    }
    for key in keys("stays") {
        // A repeated causal write has left siblings.
        let status = client.get(&format!("/v1/replica/{key}")).status;
        assert!(matches!(status, 200 | 300), "{key} at {}: {status}", client.url());
    }
}

#[test]
fn tombstones_wait_for_an_owner_that_is_away_and_then_leave_every_disk() {
    let sandboxes = Sandboxes::new("cluster_seal_away", 3);
    // Without hints only a comparison brings the deletes to n3.
    let settings = [SETTINGS, &["--set", "hints.max_bytes=0"]].concat();
    let mut cluster = Cluster::start_with(&sandboxes, &settings);
    fill(cluster.node(1));
    wait_for("a first seal", HANG, || {
        cluster.node(1).get("/v1/tombstone/shop/lww/0-stays").json()["sealed_until"].is_string()
    });
    cluster.kill(3);
    keys("deleted").for_each(|key| write(cluster.node(1), "DELETE", &key, "quorum"));
    // Several intervals.
    thread::sleep(Duration::from_secs(4));
    for number in 1..=2 {
        assert_eq!(unsealed(cluster.node(number)), keys("deleted").count());
    }

    cluster.restart(3);
    cluster.wait_linked();
    // The others' seal proves that n3 has the deletes, so n3 comes last.
    for client in cluster.clients() {
        wait_for("the seal to pass the deletes", HANG, || unsealed(&client) == 0);
    }
    wait_for("the deleted keys to leave all disks", HANG, || {
        compact(cluster.node(1));
        !sandboxes.members.iter().any(|sandbox| is_on_disk(sandbox, "deleted"))
    });
    assert!(sandboxes.members.iter().all(|sandbox| is_on_disk(sandbox, "stays")));
    cluster.clients().iter().for_each(assert_own_copy_is_right);

    // The commit log brings nothing back.
    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.clients().iter().for_each(assert_own_copy_is_right);
    cluster.assert_calm();
}

#[test]
fn a_single_node_keeps_tombstones_until_it_runs_rounds_and_then_takes_older_timestamps() {
    let sandbox = Sandbox::new("cluster_seal_alone");
    let node = Node::start(&sandbox, &SETTINGS[2..]);
    fill(&node);
    keys("deleted").for_each(|key| write(&node, "DELETE", &key, "all"));
    compact(&node);
    assert!(is_on_disk(&sandbox, "deleted"));
    assert!(node.stop().success());

    let node = Node::start(&sandbox, SETTINGS);
    wait_for("the seal to pass the deletes", HANG, || unsealed(&node) == 0);
    wait_for("the deleted keys to leave the disk", HANG, || {
        compact(&node);
        !is_on_disk(&sandbox, "deleted")
    });
    assert!(is_on_disk(&sandbox, "stays"));
    let why = node.get("/v1/tombstone/shop/lww/0-stays").json()["why"].to_string();
    assert!(why.contains("the next merge of SSTable"), "{why}");
    assert_own_copy_is_right(&node);
    // The tombstone's grace is over, so it hides this write no more.
    let late = node.ask("PUT", "/kv/shop/lww/0-deleted", &[("Kula-Timestamp", "1700000000000000")], b"late");
    assert_eq!((late.status, node.get("/kv/shop/lww/0-deleted").text()), (204, "late".into()));
}

#[test]
fn an_import_goes_on_after_the_seal_has_passed_its_beginning() {
    let kula = binary();
    let sandbox = Sandbox::new("cluster_seal_import");
    let node = Node::start(&sandbox, SETTINGS);
    node.make_table("shop", "lww", "lww");
    node.remove_grace("shop.lww");
    let arguments = ["--at", &node.url(), "import", "-", "-t", "shop.lww", "--format", "jsonl", "--key", "id"];
    let mut import =
        Command::new(kula).args(arguments).arg("--allow-duplicates").stdin(Stdio::piped()).spawn().unwrap();
    let mut input = import.stdin.take().unwrap();
    (0..sized(1_000, 5_000)).for_each(|number| writeln!(input, r#"{{"id":"k{number}","version":"first"}}"#).unwrap());
    wait_for("the import to begin", HANG, || node.get("/kv/shop/lww/k0").status == 200);
    write(&node, "DELETE", "shop/lww/other", "all");
    wait_for("the seal to pass", HANG, || node.get("/v1/tombstone/shop/lww/other").json()["is_kept"] == false);
    writeln!(input, r#"{{"id":"k0","version":"second"}}"#).unwrap();
    drop(input);
    assert!(import.wait().unwrap().success());
    assert!(node.get("/kv/shop/lww/k0").text().contains("second"));
}

#[test]
fn sealed_deletes_stay_when_a_node_gets_back_ranges_of_which_it_has_old_values() {
    let sandboxes = Sandboxes::new("cluster_seal_leftovers", 4);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    cluster.wait_linked();
    let first = (**cluster.node(1)).clone();
    let set_weight_of_n4 =
        |weight: u32| commit(&first, &[json!({ "change": "weight", "node": "n4", "weight": weight })]);
    fill(&first);
    let (data, copy) = (sandboxes.of(4).data(), sandboxes.of(4).directory.join("copy"));
    assert!(cluster.stop(4).success());
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.restart(4);
    cluster.wait_linked();

    set_weight_of_n4(0);
    wait_moved(&first);
    keys("deleted").for_each(|key| write(&first, "DELETE", &key, "all"));
    for number in 1..=3 {
        wait_for("the seal to pass the deletes", HANG, || unsealed(cluster.node(number)) == 0);
    }

    // The pause lets n4 heal while it owns nothing, and no clean-up begins during a transfer.
    cluster.kill(4);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    set_weight_of_n4(1);
    let tasks = String::from_utf8(first.kula(&["task", "list"]).stdout).unwrap();
    let transfer = tasks.split_whitespace().find(|word| word.starts_with("ring-")).unwrap();
    let steer = |verb| assert!(first.kula(&["task", verb, transfer]).status.success(), "{verb} {transfer}");
    steer("pause");
    cluster.spawn_with(4, &["--accept-loss"]);
    cluster.wait_ready(4);
    cluster.wait_linked();
    cluster.wait_complete();
    steer("resume");
    wait_moved(&first);

    let status = |key: &str| first.at_level("all").get(&format!("/kv/{key}")).status;
    keys("deleted").for_each(|key| assert_eq!(status(&key), 404, "{key}"));
    keys("stays").for_each(|key| assert!(matches!(status(&key), 200 | 300), "{key}"));
    cluster.assert_calm();
}

#[test]
fn the_slots_of_an_earlier_process_leave_the_batch_log_and_a_record_with_an_old_date_is_still_cleared() {
    let sandboxes = Sandboxes::new("cluster_seal_batches", 1);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let (cql, log) = (sandboxes.cql(1, CLIENT), "system_distributed.batches");
    replicate(&cql, "CREATE", 1);
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY)").unwrap();
    cql.query("BEGIN BATCH INSERT INTO shop.t (k) VALUES (1); INSERT INTO shop.t (k) VALUES (2) APPLY BATCH").unwrap();
    wait_for("a seal of the log", HANG, || {
        cluster.node(1).get("/v1/tombstone/system_distributed/batches/any").json()["sealed_until"].is_string()
    });
    let old = Record { date: Timestamp::from_micros(5).unwrap(), writes: Vec::new() };
    let hex: String = old.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    cql.query(&format!("INSERT INTO {log} (key, value) VALUES (textAsBlob('old-slot'), 0x{hex}) USING TIMESTAMP 5"))
        .unwrap();
    compact(cluster.node(1));
    assert!(is_on_disk(sandboxes.of(1), "old-slot"));

    // A node searches the log soon after its start.
    cluster.kill(1);
    cluster.restart(1);
    wait_for("the slot to leave the disk", HANG, || {
        compact(cluster.node(1));
        !is_on_disk(sandboxes.of(1), "old-slot")
    });
    assert!(sandboxes.of(1).log().contains("left unfinished is carried out"));
}
