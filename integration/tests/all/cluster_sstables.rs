//! Data moves as SSTables under a load with deletes, while disks fill up, a block is damaged, and both ends are killed.

use crate::{
    backup::{backup, files, store_in},
    cluster::{Cluster, Sandboxes, arguments, name, wait_for},
    cluster_grows::{commit, wait_moved, waits},
    faults::{SmallDisk, fill},
    harness::{Client, DEADLINE, HANG, Node, Sandbox, skip},
    level::Level,
    load::{Load, NOTHING, Outcome, assert_all_there},
    restore_table::kula,
    storage_tasks::run_task,
    tls::succeeds,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
    process::Stdio,
};

/// SSTables of 64 KiB are copied whole.
pub const SETTINGS: &[&str] = &["--set", "streaming.sstables_from=4096", "--set", "storage.reserve=8MiB"];

/// Writes 3.6 MB into `t.lww`, and deletes a third of the keys in later SSTables.
pub fn write_bulk(client: &Client) -> BTreeMap<String, String> {
    write_bulk_of(client, 40_000)
}

pub fn write_bulk_of(client: &Client, value_bytes: usize) -> BTreeMap<String, String> {
    let (mut random, mut all) = (StdRng::seed_from_u64(1), BTreeMap::new());
    for (method, step) in [("PUT", 1), ("DELETE", 3)] {
        for key in (0..90).step_by(step).map(|number| format!("t/lww/bulk-{number}")) {
            let letters = (0..if step == 1 { value_bytes } else { 0 }).map(|_| random.random_range('a'..='z'));
            let value = String::from_iter(letters);
            let answer = client.ask(method, &format!("/kv/{key}"), &[("Kula-Consistency", "all")], value.as_bytes());
            assert_eq!(answer.status, 204, "{}", answer.text());
            all.insert(key, if value.is_empty() { NOTHING.into() } else { value });
        }
        run_task(client, "flush");
    }
    all
}

pub fn sstable_bytes(client: &Client) -> u64 {
    let metrics = client.get("/metrics").text();
    let series = metrics.lines().filter(|line| line.starts_with("kula_streaming_sstable_bytes_total"));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

pub fn shard_files(sandbox: &Sandbox, suffix: &str) -> Vec<PathBuf> {
    let folders = fs::read_dir(sandbox.data()).unwrap().flat_map(|entry| fs::read_dir(entry.unwrap().path()));
    folders
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect()
}

pub fn damage_largest(files: Vec<PathBuf>) {
    let sizes = files.into_iter().map(|path| (fs::metadata(&path).unwrap().len(), path));
    let (bytes, path) = sizes.max().unwrap();
    File::options().write(true).open(path).unwrap().write_all_at(b"damaged", bytes / 2).unwrap();
}

/// Leaves half of the node's reserve, so that it can still store a ring. Returns the file that takes the rest.
pub fn fill_disk(sandbox: &Sandbox) -> File {
    let filler = File::create(sandbox.data().join("filler")).unwrap();
    fill(&filler);
    filler.set_len(filler.metadata().unwrap().len() - (4 << 20)).unwrap();
    filler
}

pub fn moves(client: &Client) -> Value {
    client.get("/v1/status").json()["moves"].clone()
}

/// The commands exit with 3, because the dead node is missing.
fn scrub(client: &Client, flags: &str) {
    let started = kula(client, &format!("scrub --yes --output json{flags}")).output().unwrap().stdout;
    let started: Value = serde_json::from_slice(&started).unwrap();
    kula(client, &format!("task watch {}", started["id"].as_str().unwrap())).output().unwrap();
}

fn assert_moves_amid_faults(replaces: bool) {
    let sandboxes = Sandboxes::new(if replaces { "sstables_replace" } else { "sstables_join" }, 3);
    let spare = sandboxes.home.member(&name(4), &sandboxes.home.address_of(4));
    let Some(_disk) = SmallDisk::mount(&spare, "64m") else { return skip("mounting a tmpfs needs root") };
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    cluster.node(1).make_table("t", "lww", "lww");
    let (live, bulk) = ([(**cluster.node(1)).clone()], write_bulk(cluster.node(1)));
    let further = [SETTINGS, &["--set", "streaming.rate=1MiB"]].concat();
    let arguments = arguments(4, &Vec::from_iter(&sandboxes.members), &further);
    let start = || Node::spawn(&spare, spare.command(&Vec::from_iter(arguments.iter().map(String::as_str))));
    let (load, mut outcome) =
        (Load { coordinators: &live, tables: &["t/lww"], tag: "load", deadline: DEADLINE }, Outcome::default());
    let new = start();
    wait_for("n4 to wait", HANG, || waits(&live[0], "n4"));
    let mut change = json!({ "change": "join", "node": "n4" });
    if replaces {
        cluster.kill(3);
        cluster.wait_down(3);
        change = json!({ "change": "replace", "node": "n3", "with": "n4" });
    }
    damage_largest(shard_files(sandboxes.of(if replaces { 2 } else { 3 }), "-Data.db"));
    let filler = fill_disk(&spare);
    let mut new = load.step(&mut outcome, 32, || {
        commit(&live[0], &[change]);
        wait_for("the full disk", HANG, || moves(&live[0]).to_string().contains("has no room"));
        let page = String::from_utf8(live[0].kula(&["status"]).stdout).unwrap();
        assert!(page.contains("transfer, n4 joins") && page.contains("/s"), "{page}");
        filler.set_len(0).unwrap();
        wait_for("a piece", HANG, || !shard_files(&spare, ".staged").is_empty() || sstable_bytes(&new) > 0);
        new.kill();
        start()
    });
    // A replacement has no quorum without n2, so the load pauses.
    wait_for("a piece", HANG, || moves(&live[0])[0]["bytes_done"].as_u64() != Some(0));
    cluster.kill(2);
    cluster.restart(2);
    if replaces {
        // A quorum write may have been only in the damaged block and on n3, so the operator must accept that.
        wait_for("the damage", HANG, || moves(&live[0]).to_string().contains("n2 cannot read"));
        scrub(&live[0], "");
        scrub(&live[0], " --accept-loss");
        kula(&live[0], "config set streaming.rate=1GiB").output().unwrap();
    }
    load.step(&mut outcome, 32, || wait_moved(&live[0]));
    new.wait_ready();
    assert!(sstable_bytes(&new) > 100_000 && shard_files(&spare, ".staged").is_empty());
    assert!(outcome.wrong.is_empty(), "{:#?}", outcome.wrong);
    if !replaces {
        // Without n1 a quorum needs n3, whose damage the join may not have met.
        scrub(&live[0], "");
        cluster.wait_complete();
    }
    cluster.kill(1);
    // In a replacement n4 and n2 are the quorum of each key now.
    assert_all_there(&new, "/kv", "quorum", &outcome.acknowledged);
    cluster.kill(2);
    if !replaces {
        cluster.restart(1);
    }
    assert_all_there(&new, "/kv", "one", &bulk);
}

// Promise: P1, P2
#[test]
fn a_join_copies_sstables_amid_damage_a_full_disk_and_kills_of_both_ends() {
    assert_moves_amid_faults(false);
}

// Promise: P1, P2
#[test]
fn a_replacement_copies_sstables_amid_damage_a_full_disk_and_kills_of_both_ends() {
    if !Level::All.skips("the join has the same faults") {
        assert_moves_amid_faults(true);
    }
}

#[test]
fn an_emptied_replica_heals_from_sstables_and_a_restore_outlasts_damage_a_full_disk_and_a_kill() {
    let sandboxes = Sandboxes::new("sstables_restore", 3);
    let Some(_disk) = SmallDisk::mount(sandboxes.of(3), "64m") else { return skip("mounting a tmpfs needs root") };
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    cluster.node(1).make_table("t", "lww", "lww");
    let (bulk, store) = (write_bulk(cluster.node(1)), store_in(&sandboxes.home));
    succeeds(&mut kula(cluster.node(1), "config set streaming.rate=1MiB"));
    assert!(cluster.stop(3).success());
    shard_files(sandboxes.of(3), ".db").into_iter().for_each(|path| fs::remove_file(path).unwrap());
    cluster.spawn_with(3, &["--accept-loss"]);
    cluster.wait_ready(3);
    let is_healing = |it: &Value| it["kind"] == "healing" && it["node"] == "n3" && it["left_s"].is_u64();
    wait_for("the healing", HANG, || is_healing(&moves(cluster.node(1))[0]));
    succeeds(&mut kula(cluster.node(1), "config set streaming.rate=1GiB"));
    cluster.wait_complete();
    assert!(sstable_bytes(cluster.node(3)) > 500_000);
    assert_all_there(cluster.node(3), "/v1/replica", "", &bulk);

    succeeds(&mut backup(cluster.node(1), "create --to", &store));
    succeeds(&mut kula(cluster.node(1), "flush"));
    let objects = files(&sandboxes.home.directory.join("store/data"));
    damage_largest(objects);
    let filler = fill_disk(sandboxes.of(3));
    let mut restore = backup(cluster.node(1), "restore --table t.lww --as again --yes --from", &store);
    let restore = restore.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the full disk", HANG, || moves(cluster.node(1)).to_string().contains("has no room"));
    assert_eq!(moves(cluster.node(1))[0]["target"], "t.again");
    cluster.kill(3);
    filler.set_len(0).unwrap();
    cluster.restart(3);
    let restored = restore.wait_with_output().unwrap();
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let again = bulk.into_iter().map(|(key, value)| (key.replace("/lww/", "/again/"), value)).collect();
    assert_all_there(cluster.node(3), "/v1/replica", "", &again);
    assert!(shard_files(sandboxes.of(3), ".staged").is_empty());
}
