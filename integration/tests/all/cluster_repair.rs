//! Anti-entropy on real processes: owners agree though nobody reads, and damaged or incomplete ranges heal while every read
//! is right or says that it cannot know.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, DEADLINE, HANG},
    level::sized,
    load::{Load, Outcome, assert_all_there},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{fs, path::PathBuf, time::Duration};

fn keys() -> u64 {
    sized(50, 300)
}

/// Bytes that do not compress, 600 kB for all keys.
fn value(key: u64) -> Vec<u8> {
    let mut value = vec![0; sized(12_000, 2_000)];
    StdRng::seed_from_u64(key).fill(&mut value[..]);
    value
}

fn write(client: &Client, level: &str) {
    for key in 0..keys() {
        let put = client.ask("PUT", &format!("/kv/shop/orders/k{key}"), &[("Kula-Consistency", level)], &value(key));
        assert_eq!(put.status, 204, "{}", put.text());
    }
}

/// Counts the keys that a node cannot show of its own copy. Any other answer must be the right value, or absent if allowed.
fn missing(client: &Client, may_be_absent: bool) -> usize {
    let is_missing = |key: &u64| {
        let own = client.get(&format!("/v1/replica/shop/orders/k{key}"));
        match own.status {
            200 => assert!(own.body == value(*key), "k{key}"),
            404 => assert!(may_be_absent, "k{key} is not found at {}", client.url()),
            _ => assert_eq!(own.problem(), (503, "K0701".into())),
        }
        own.status != 200
    };
    (0..keys()).filter(is_missing).count()
}

fn assert_quorums_are_right(client: &Client) {
    for key in 0..keys() {
        let read = client.ask("GET", &format!("/kv/shop/orders/k{key}"), &[("Kula-Consistency", "quorum")], b"");
        assert!(read.status == 200 && read.body == value(key), "k{key}: {}", read.status);
    }
}

/// Runs a task on all nodes to its end, and returns what `kula task show` prints.
fn task(client: &Client, arguments: &[&str]) -> String {
    let started = String::from_utf8(client.kula(arguments).stdout).unwrap();
    let watched = client.kula(&["task", "watch", started.trim()]);
    let shown = String::from_utf8(client.kula(&["task", "show", started.trim()]).stdout).unwrap();
    assert!(watched.status.success(), "{shown}");
    shown
}

pub fn files(sandboxes: &Sandboxes, number: usize, folder: &str, ending: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(sandboxes.of(number).data().join(folder)).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = all.filter(|file| file.to_string_lossy().ends_with(ending)).collect();
    files.sort();
    files
}

/// Overwrites some bytes in place, as a disk would under a running node.
pub fn overwrite(file: &std::path::Path, offset: u64) {
    use std::os::unix::fs::FileExt;
    fs::OpenOptions::new().write(true).open(file).unwrap().write_all_at(&[0xa5; 64], offset).unwrap();
}

fn damage_largest_table(sandboxes: &Sandboxes, number: usize, percent: u64) {
    let tables = files(sandboxes, number, "shard-000", "-Data.db");
    let largest = tables.iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    overwrite(largest, largest.metadata().unwrap().len() * percent / 100);
}

// Promise: P8, P10, P13
#[test]
fn under_load_damaged_tables_a_cut_log_and_a_minute_without_hints_all_heal() {
    let sandboxes = Sandboxes::new("cluster_repair_load", 3);
    let settings = ["--set", "storage.shards=1", "--set", "storage.cache=0", "--set", "hints.max_bytes=0"];
    let settings = [&settings[..], &["--set", sized("repair.interval=10s", "repair.interval=10m")]].concat();
    let mut cluster = Cluster::start_with(&sandboxes, &settings);
    cluster.node(1).make_table("shop", "orders", "lww");
    write(cluster.node(1), "all");
    let clients = cluster.clients();
    let load = Load { coordinators: &clients[..2], tables: &["shop/orders"], tag: "load", deadline: DEADLINE };
    let mut outcome = Outcome::default();
    for damaged in [&[(1, 50)][..], &[(2, 20), (3, 80)]] {
        load.step(&mut outcome, 80, || {
            task(cluster.node(1), &["compact"]);
            damaged.iter().for_each(|(number, percent)| damage_largest_table(&sandboxes, *number, *percent));
            task(cluster.node(1), &["scrub"]);
            cluster.wait_complete();
        });
    }
    load.step(&mut outcome, 80, || {
        cluster.kill(3);
        for segment in files(&sandboxes, 3, "commitlog", "") {
            fs::OpenOptions::new().write(true).open(segment).unwrap().set_len(4_096).unwrap();
        }
        cluster.spawn_with(3, &["--accept-loss"]);
        cluster.wait_ready(3);
        wait_for("n3 to be whole", HANG, || missing(cluster.node(3), false) == 0);
    });
    // At full size the node misses some 30,000 writes within a minute.
    load.step(&mut outcome, sized(80, 2_048), || {
        cluster.kill(3);
        std::thread::sleep(Duration::from_secs(sized(0, 60)));
    });
    assert!(outcome.wrong.is_empty() && outcome.acknowledged.len() > sized(200, 1_000), "{:?}", outcome.wrong);

    cluster.restart(3);
    cluster.wait_linked();
    let took = wait_for("n3 to catch up", HANG, || {
        (1..=2).all(|number| !cluster.sentence(number).contains("could not be kept"))
    });
    println!("n3 has caught up with {} writes after {took:?}", outcome.acknowledged.len());
    assert_all_there(cluster.node(3), "/v1/replica", "", &outcome.acknowledged);
    (1..=3).for_each(|number| assert_eq!(missing(cluster.node(number), false), 0));
    cluster.assert_calm();
}

// Promise: P8
#[test]
fn a_node_that_was_away_without_hints_catches_up_though_nobody_reads() {
    let sandboxes = Sandboxes::new("cluster_repair_away", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "hints.max_bytes=0"]);
    cluster.node(1).make_table("shop", "orders", "lww");
    cluster.kill(3);
    write(cluster.node(1), "quorum");
    cluster.restart(3);
    wait_for("the status to know", HANG, || cluster.sentence(1).contains("could not be kept"));
    let took = wait_for("n3 to have all keys", HANG, || missing(cluster.node(3), true) == 0);
    println!("n3 has all keys {took:?} after its start");
    wait_for("the status to be well", HANG, || !cluster.sentence(1).contains("could not be kept"));
    cluster.assert_calm();
}

#[test]
fn the_command_repairs_a_keyspace_without_anti_entropy_and_reads_say_how_stale_an_owner_is() {
    let sandboxes = Sandboxes::new("cluster_repair_command", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "repair.interval=1s"]);
    cluster.node(1).make_table("shop", "orders", "lww");
    let off = ["keyspace", "alter", "shop", "--anti-entropy", "off", "--hinted-handoff", "off", "--read-repair", "off"];
    assert!(cluster.node(1).kula(&off).status.success());
    cluster.kill(3);
    write(cluster.node(1), "quorum");
    cluster.restart(3);
    cluster.wait_linked();
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(missing(cluster.node(3), true) as u64, keys());
    assert_eq!(cluster.node(3).ask("GET", "/kv/shop/orders/k1", &[("Kula-Consistency", "all")], b"").status, 200);
    let table: serde_json::Value =
        serde_json::from_slice(&cluster.node(3).kula(&["table", "show", "shop.orders"]).stdout).unwrap();
    assert!(table["staleness"]["reads"] == 1.0 && table["staleness"]["p50_ms"].as_f64() > Some(3_000.0), "{table}");

    let shown = task(cluster.node(2), &["repair", "shop.orders"]);
    assert!(shown.contains("partitions compared"), "{shown}");
    assert_eq!(missing(cluster.node(3), false), 0);
    cluster.assert_calm();
}

// Promise: P10
#[test]
fn overwritten_blocks_come_back_on_one_node_and_then_on_two() {
    let sandboxes = Sandboxes::new("cluster_repair_blocks", 3);
    // Without a cache every read goes to the file.
    let cluster = Cluster::start_with(&sandboxes, &["--set", "storage.shards=1", "--set", "storage.cache=0"]);
    cluster.node(1).make_table("shop", "orders", "lww");
    write(cluster.node(1), "all");
    task(cluster.node(1), &["compact"]);
    let damage = |number, percent| damage_largest_table(&sandboxes, number, percent);
    damage(1, 50);
    assert!(missing(cluster.node(1), false) > 0);
    let took = wait_for("n1 to heal by itself", HANG, || {
        assert_quorums_are_right(cluster.node(1));
        missing(cluster.node(1), false) == 0
    });
    println!("a damaged block is whole {took:?} after it was met");
    cluster.wait_complete();

    task(cluster.node(1), &["compact"]);
    damage(2, 20);
    damage(3, 80);
    task(cluster.node(1), &["scrub"]);
    for number in 1..=3 {
        assert_eq!(missing(cluster.node(number), false), 0);
        assert_eq!(files(&sandboxes, number, "shard-000", ".unreadable"), Vec::<PathBuf>::new());
    }
    cluster.assert_calm();
}

// Promise: P13
#[test]
fn a_node_that_lost_its_log_answers_no_read_until_two_owners_have_sent_their_data() {
    let sandboxes = Sandboxes::new("cluster_repair_log", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("shop", "orders", "lww");
    write(cluster.node(1), "all");
    cluster.kill(3);
    cluster.kill(2);
    fs::remove_dir_all(sandboxes.of(3).data().join("commitlog")).unwrap();
    cluster.spawn_with(3, &["--accept-loss"]);
    cluster.wait_ready(3);
    wait_for("the status to name the cause", HANG, || cluster.sentence(3).contains("they wait for n2"));
    assert_eq!(missing(cluster.node(3), false) as u64, keys());
    let quorum = cluster.node(1).ask("GET", "/kv/shop/orders/k1", &[("Kula-Consistency", "quorum")], b"");
    assert_eq!(quorum.status, 503);
    // The ranges stay incomplete through a start without the flag.
    cluster.kill(3);
    cluster.restart(3);
    assert_eq!(missing(cluster.node(3), false) as u64, keys());

    cluster.restart(2);
    cluster.wait_linked();
    assert_quorums_are_right(cluster.node(3));
    wait_for("n3 to be whole", HANG, || missing(cluster.node(3), false) == 0);
    cluster.wait_complete();
    assert!(!sandboxes.of(3).data().join("incomplete.state").exists());
    cluster.assert_calm();
}

#[test]
fn two_nodes_that_deliver_hints_share_the_rate_of_their_target() {
    const RATE: u64 = 256 << 10;
    let sandboxes = Sandboxes::new("cluster_repair_hint_rate", 3);
    let mut cluster =
        Cluster::start_with(&sandboxes, &["--set", "hints.rate=256KiB", "--set", "repair.seal_every=off"]);
    cluster.node(1).make_table("shop", "orders", "lww");
    cluster.turn_anti_entropy_off("shop");
    cluster.kill(3);
    cluster.wait_down(3);
    (1..=2).for_each(|number| write(cluster.node(number), "quorum"));
    wait_for("the hints", HANG, || (1..=2).all(|number| cluster.hints(number) >= keys()));
    let began = std::time::Instant::now();
    cluster.restart(3);
    cluster.wait_drained(HANG);
    // A slow machine can only add time. With the whole rate each, the two senders take half as long.
    let least = Duration::from_millis(2 * 600_000 * 800 / RATE);
    assert!(began.elapsed() >= least, "{:?}", began.elapsed());
}
