//! A replica lacks sealed or restored rows, and other nodes heal or are replaced beside it.

use crate::{
    backup::{backup, store_in},
    cluster::{Cluster, Sandboxes, arguments, name, wait_for},
    cluster_grows::{commit, wait_moved, waits},
    cluster_sstables::{damage_largest, fill_disk, moves, shard_files, sstable_bytes, write_bulk_of},
    faults::SmallDisk,
    harness::{Client, HANG, Node, Sandbox, skip},
    load::{NOTHING, assert_all_there},
    tls::succeeds,
};
use kula_disk::{OsDisk, log::Loss};
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    process::{Command, Stdio},
    sync::Arc,
};

type Rows = BTreeMap<String, String>;

const SETTINGS: &[&str] = &[
    "--set",
    "streaming.sstables_from=4096",
    "--set",
    "storage.reserve=8MiB",
    "--set",
    "repair.seal_every=1s",
    "--set",
    "repair.interval=2s",
];

fn write_sealed(cluster: &Cluster<'_>) -> Rows {
    cluster.node(1).make_table("t", "lww", "lww");
    cluster.node(1).remove_grace("t.lww");
    // Restores and transfers run at a low priority, and get little CPU beside the other tests.
    let rows = write_bulk_of(cluster.node(1), 2_000);
    for _ in 0..3 {
        let sealed = || cluster.node(1).get("/v1/tombstone/t/lww/bulk-0").json()["sealed_until"].clone();
        let before = sealed();
        wait_for("a round", HANG, || sealed() != before);
    }
    rows
}

/// Takes all SSTables from a node, and leaves no trace of that.
fn make_short(cluster: &mut Cluster<'_>, sandboxes: &Sandboxes, number: usize) {
    assert!(cluster.stop(number).success());
    shard_files(sandboxes.of(number), ".db").into_iter().for_each(|path| fs::remove_file(path).unwrap());
    let (disk, clock) = (OsDisk::open(&sandboxes.of(number).data()).unwrap(), kula_clock::SystemClock::new());
    drop(kula_storage::open(Arc::new(disk), &Default::default(), &clock, Loss::Accept).unwrap());
    cluster.restart(number);
    assert_eq!(cluster.node(number).get("/v1/replica/t/lww/bulk-1").status, 404);
}

fn heal(cluster: &mut Cluster<'_>, number: usize) {
    cluster.kill(number);
    cluster.spawn_with(number, &["--accept-loss"]);
    cluster.wait_ready(number);
    wait_for("the healing", HANG, || cluster.node(number).get("/v1/replica/t/lww/bulk-1").status != 503);
    cluster.wait_complete();
}

/// Waits until the node's own replica has exactly these rows.
fn wait_has(node: &Client, rows: &Rows) {
    let has = |(key, value): (&String, &String)| {
        let own = node.get(&format!("/v1/replica/{key}"));
        if value == NOTHING { own.status == 404 } else { own.text() == *value }
    };
    wait_for(&format!("all rows at {}", node.url()), HANG, || rows.iter().all(has));
}

/// Replaces n3 by a new node.
fn replace<'a>(cluster: &mut Cluster<'_>, sandboxes: &Sandboxes, spare: &'a Sandbox) -> Node<'a> {
    let arguments = arguments(4, &Vec::from_iter(&sandboxes.members), SETTINGS);
    let mut new = Node::spawn(spare, spare.command(&Vec::from_iter(arguments.iter().map(String::as_str))));
    wait_for("n4 to wait", HANG, || waits(cluster.node(1), "n4"));
    cluster.kill(3);
    cluster.wait_down(3);
    commit(cluster.node(1), &[json!({ "change": "replace", "node": "n3", "with": "n4" })]);
    wait_moved(cluster.node(1));
    new.wait_ready();
    new
}

// Promise: P1
#[test]
fn a_healing_beside_a_short_replica_keeps_all_rows_and_mends_that_replica() {
    let sandboxes = Sandboxes::new("short_healing", 3);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let rows = write_sealed(&cluster);
    make_short(&mut cluster, &sandboxes, 3);
    heal(&mut cluster, 1);
    assert_all_there(cluster.node(1), "/v1/replica", "", &rows);
    assert!(sandboxes.of(1).log().lines().any(|line| line.contains("seal_voided") && line.contains("n3")));
    wait_has(cluster.node(3), &rows);
    assert_all_there(cluster.node(2), "/kv", "all", &rows);
}

// Promise: P1, P2
#[test]
fn a_replacement_beside_a_short_replica_ends_with_all_rows() {
    let sandboxes = Sandboxes::new("short_replace", 3);
    let spare = sandboxes.home.member(&name(4), &sandboxes.home.address_of(4));
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let rows = write_sealed(&cluster);
    make_short(&mut cluster, &sandboxes, 2);
    let new = replace(&mut cluster, &sandboxes, &spare);
    assert!(sstable_bytes(&new) > 0 && spare.log().contains("seal_voided"));
    assert_all_there(&new, "/v1/replica", "", &rows);
    wait_has(cluster.node(2), &rows);
}

#[test]
fn damage_to_sealed_data_at_one_source_stops_no_replacement() {
    let sandboxes = Sandboxes::new("short_damage", 3);
    let spare = sandboxes.home.member(&name(4), &sandboxes.home.address_of(4));
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let rows = write_sealed(&cluster);
    assert!(cluster.stop(2).success());
    damage_largest(shard_files(sandboxes.of(2), "-Data.db"));
    cluster.restart(2);
    let new = replace(&mut cluster, &sandboxes, &spare);
    assert_all_there(&new, "/v1/replica", "", &rows);
    wait_has(cluster.node(2), &rows);
    assert!(sandboxes.of(2).log().contains("other owners are asked") && !spare.log().contains("seal_voided"));
}

#[test]
fn a_shard_from_an_older_copy_is_refused_and_heals_once_its_loss_is_accepted() {
    let sandboxes = Sandboxes::new("short_shard", 3);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let (shard, copy) = (sandboxes.of(3).data().join("shard-000"), sandboxes.home.directory.join("copy"));
    succeeds(Command::new("cp").arg("-r").args([&shard, &copy]));
    let rows = write_sealed(&cluster);
    assert!(cluster.stop(3).success());
    fs::remove_dir_all(&shard).unwrap();
    fs::rename(&copy, &shard).unwrap();
    let (code, said) = crate::harness::refused(sandboxes.of(3).command(&[]));
    assert!(code != Some(0) && said.contains("K0633") && said.contains("shard-000"), "{said}");
    cluster.spawn_with(3, &["--accept-loss"]);
    cluster.wait_ready(3);
    wait_has(cluster.node(3), &rows);
    assert!(cluster.stop(3).success());
    cluster.restart(3);
}

/// Restores sealed rows into a new cluster, whose n3 has no room and is killed. `then` gets that cluster, and the store.
fn after_a_restore_that_stops_on_n3(test: &str, then: impl FnOnce(&mut Cluster<'_>, &Sandboxes, &Rows, &str)) {
    let (old, new) = (Sandboxes::new(&format!("{test}_old"), 3), Sandboxes::new(test, 3));
    let Some(_disk) = SmallDisk::mount(new.of(3), "64m") else { return skip("mounting a tmpfs needs root") };
    let (cluster, store) = (Cluster::start_with(&old, SETTINGS), store_in(&old.home));
    let rows = write_sealed(&cluster);
    succeeds(&mut backup(cluster.node(1), "create --to", &store));
    drop(cluster);
    let mut cluster = Cluster::start_with(&new, SETTINGS);
    let filler = fill_disk(new.of(3));
    let mut restore = backup(cluster.node(1), "restore --yes --from", &store);
    let mut restore = restore.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the full disk", HANG, || moves(cluster.node(1)).to_string().contains("has no room"));
    wait_for("n1 and n2 to finish", HANG, || {
        (1..=2).all(|number| new.of(number).log().contains("partitions restored"))
    });
    restore.kill().unwrap();
    restore.wait().unwrap();
    cluster.kill(3);
    filler.set_len(0).unwrap();
    then(&mut cluster, &new, &rows, &store);
}

// Promise: P1
#[test]
fn a_replica_whose_restore_has_stopped_shows_no_gap_and_costs_a_healing_no_row() {
    after_a_restore_that_stops_on_n3("short_restore", |cluster, _, rows, store| {
        cluster.restart(3);
        assert_ne!(cluster.node(3).get("/v1/replica/t/lww/bulk-1").status, 404);
        heal(cluster, 1);
        (1..=3).for_each(|number| wait_has(cluster.node(number), rows));
        succeeds(&mut backup(cluster.node(1), "restore --yes --from", store));
        assert_all_there(cluster.node(2), "/kv", "all", rows);
    });
}

#[test]
fn the_replicas_repair_each_other_after_a_restore_is_abandoned() {
    after_a_restore_that_stops_on_n3("short_abandoned", |cluster, sandboxes, rows, _| {
        sandboxes.members.iter().for_each(|node| fs::remove_file(node.data().join("restore.state")).unwrap());
        cluster.restart(3);
        wait_has(cluster.node(3), rows);
        heal(cluster, 1);
        assert_all_there(cluster.node(2), "/kv", "all", rows);
    });
}
