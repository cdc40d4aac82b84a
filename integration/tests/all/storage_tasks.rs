//! The long jobs of storage on real processes: merges give the disk back, a snapshot serves elsewhere, and a kill amid
//! merges loses nothing. `KULA_TEST_MEBIBYTES` says how much is written.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, Node, SMALL_STORE, Sandbox, binary},
    level::sized,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

const VALUE_BYTES: usize = 20_000;
/// Each waits for its own writes, and nodes sync those of many at once.
const WRITERS: u64 = 48;
/// For long runs: with the memtables of `SMALL_STORE` merges would be the bottleneck.
const LARGE_STORE: &[&str] = &[
    "--set",
    "storage.memtable_heap=256000000",
    "--set",
    "storage.commitlog_segment=33554432",
    "--set",
    "storage.commitlog_total=1073741824",
];
/// Long enough for merges of the largest run.
const SOON: Duration = Duration::from_secs(600);

/// The expected state of a key. Its value is made from the seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shown {
    Value(u64),
    Nothing,
    /// As `Nothing`. The value keeps its bytes on disk for ten minutes.
    Expired,
    /// A write was not answered, so either outcome is right.
    Unknown,
}

/// Bytes that do not compress.
fn value(seed: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(seed).fill(&mut value[..]);
    value
}

/// Writes, overwrites and deletes keys of its own until so many bytes are written or a node does not answer.
fn write(client: &Client, writer: u64, first: u64, bytes: u64, written: &AtomicU64) -> BTreeMap<String, Shown> {
    let (mut random, mut shown) = (StdRng::seed_from_u64(writer), BTreeMap::new());
    let count = bytes / VALUE_BYTES as u64;
    for seed in first..first + count {
        // A key is overwritten about five times.
        let key = format!("/kv/t/lww/{writer}-{}", random.random_range(0..count / 5 + 1));
        let (method, headers, body, becomes): (_, &[(&str, &str)], _, _) = match random.random_range(0..10) {
            0 => ("DELETE", &[], Vec::new(), Shown::Nothing),
            1 => ("PUT", &[("Kula-TTL", "1")], value(seed), Shown::Expired),
            _ => ("PUT", &[], value(seed), Shown::Value(seed)),
        };
        let is_done = loop {
            match client.try_ask(method, &key, headers, &body).map(|answer| answer.status) {
                Ok(200 | 204) => break true,
                // Merges that fall behind slow writers down.
                Ok(429) => thread::sleep(Duration::from_millis(20)),
                Ok(_) | Err(_) => break false,
            }
        };
        shown.insert(key, if is_done { becomes } else { Shown::Unknown });
        written.fetch_add(VALUE_BYTES as u64, Relaxed);
        if !is_done {
            break;
        }
    }
    shown
}

/// All writers at once, each through one of the clients. `meanwhile` runs beside them, and sees the bytes written.
fn write_all(
    clients: &[Client],
    (first, bytes): (u64, u64),
    shown: &mut BTreeMap<String, Shown>,
    meanwhile: impl FnOnce(&AtomicU64),
) {
    let per_writer = bytes / WRITERS;
    let written = &AtomicU64::new(0);
    let of_writers = thread::scope(|scope| {
        let writer = |(writer, client)| scope.spawn(move || write(client, writer, first, per_writer, written));
        let writers: Vec<_> = (0..WRITERS).zip(clients.iter().cycle()).map(writer).collect();
        meanwhile(written);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    });
    shown.extend(of_writers.into_iter().flatten());
}

fn check(client: &Client, shown: &BTreeMap<String, Shown>) {
    for (key, shown) in shown {
        let answer = client.ask("GET", key, &[("Kula-Consistency", "quorum")], b"");
        match shown {
            Shown::Value(seed) => {
                assert!(answer.status == 200 && answer.body == value(*seed), "{key}: {}", answer.status)
            }
            Shown::Nothing | Shown::Expired => assert_eq!(answer.status, 404, "{key}"),
            Shown::Unknown => {}
        }
    }
}

/// Runs a task on every node to its end.
pub fn run_task(client: &Client, kind: &str) -> String {
    let started = client.ask(
        "POST",
        "/v1/tasks",
        &[("Content-Type", "application/json")],
        format!("{{\"kind\":\"{kind}\"}}").as_bytes(),
    );
    assert_eq!(started.status, 202, "{}", started.text());
    let (id, nodes) = (started.json()["id"].as_str().unwrap().to_owned(), started.json()["nodes"].clone());
    wait_for(&format!("the end of {id}"), SOON, || {
        let all = client.get("/v1/tasks").json();
        let states = all["tasks"].as_array().unwrap().iter().filter(|task| task["id"] == id.as_str());
        let states: Vec<&str> = states.map(|task| task["state"].as_str().unwrap()).collect();
        assert!(!states.contains(&"failed"), "{all}");
        // A node that is busy may be silent for once.
        states.len() == nodes.as_array().unwrap().len() && states.iter().all(|state| *state == "done")
    });
    id
}

/// The sizes of the data files of each shard.
fn data_files(data: &Path) -> Vec<Vec<u64>> {
    let shards = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    let shards = shards.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("shard-"));
    let sizes = |shard| {
        let files = fs::read_dir(shard).unwrap().map(|entry| entry.unwrap());
        let data = files.filter(|file| file.file_name().to_string_lossy().ends_with("-Data.db"));
        // A file may go while they are counted.
        data.filter_map(|file| Some(file.metadata().ok()?.len())).collect()
    };
    shards.map(sizes).collect()
}

// Promise: P1, P9
#[test]
fn merges_give_the_disk_back_and_a_kill_of_all_nodes_amid_them_loses_nothing() {
    let mebibytes = std::env::var("KULA_TEST_MEBIBYTES").map_or(sized(12, 60), |text| text.parse().unwrap());
    let bytes = mebibytes << 20;
    let sandboxes = Sandboxes::new("storage_merges", 3);
    let mut cluster = Cluster::start_with(&sandboxes, if mebibytes > 500 { LARGE_STORE } else { &[] });
    cluster.node(1).make_table("t", "lww", "lww");
    let mut shown = BTreeMap::new();
    let clients = cluster.clients();
    write_all(&clients, (0, bytes / 2), &mut shown, |_| ());
    write_all(&clients, (1 << 32, bytes / 2), &mut shown, |written| {
        let started =
            clients[0].ask("POST", "/v1/tasks", &[("Content-Type", "application/json")], b"{\"kind\":\"compact\"}");
        assert_eq!(started.status, 202, "{}", started.text());
        wait_for("writes beside the merges", SOON, || written.load(Relaxed) >= (bytes / 8).min(8 << 20));
        cluster.kill_all();
    });
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    // Values with a TTL must be gone.
    thread::sleep(Duration::from_secs(1));
    check(cluster.node(2), &shown);

    // A read asks few tables once merges have caught up.
    wait_for("few tables in each shard", SOON, || {
        let most = (1..=3).flat_map(|number| data_files(&sandboxes.of(number).data())).map(|files| files.len()).max();
        most.unwrap() <= 12
    });
    run_task(cluster.node(1), "flush");
    run_task(cluster.node(1), "compact");
    let has_bytes = |shown: &&Shown| !matches!(shown, Shown::Nothing);
    let most = shown.values().filter(has_bytes).count() as u64 * VALUE_BYTES as u64;
    for number in 1..=3 {
        let on_disk: u64 = data_files(&sandboxes.of(number).data()).into_iter().flatten().sum();
        println!("n{number}: {on_disk} bytes of data for at most {most} live ones");
        assert!(on_disk <= most * 11 / 10, "n{number}: {on_disk} bytes for {most} live ones");
    }
    check(cluster.node(3), &shown);
    cluster.assert_calm();
}

#[test]
fn a_copied_snapshot_starts_elsewhere_and_its_table_comes_back_under_another_name() {
    let binary = binary();
    let (old, new) = (Sandbox::new("snapshot_old"), Sandbox::new("snapshot_new"));
    let node = Node::start(&old, SMALL_STORE);
    node.make_table("shop", "orders", "lww");
    let key = |number: u64| format!("/kv/shop/orders/{number}");
    (0..100).for_each(|number| assert_eq!(node.put(&key(number), &format!("{{\"n\":{number}}}")).status, 204));
    // The records of such keys have a table of their own, which nobody is shown.
    assert_eq!(node.ask("PUT", &key(7), &[("Idempotency-Key", "seventh")], br#"{"n":7}"#).status, 204);
    let id = run_task(&node, "snapshot");
    // Later writes are not in the snapshot.
    assert_eq!(node.ask("DELETE", &key(1), &[], b"").status, 204);
    let snapshot = old.data().join("snapshots").join(&id);
    assert!(Command::new("cp").arg("-r").arg(&snapshot).arg(new.data()).status().unwrap().success());

    let dump = new.directory.join("orders.jsonl");
    let dumped = Command::new(binary).args(["sstable", "dump"]).arg(new.data()).output().unwrap();
    assert!(dumped.status.success(), "{}", String::from_utf8_lossy(&dumped.stderr));
    fs::write(&dump, &dumped.stdout).unwrap();
    node.make_table("shop", "yesterday", "lww");
    let imported = node.kula(&["import", dump.to_str().unwrap(), "-t", "shop.yesterday", "--verify"]);
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
    assert_eq!(node.get("/kv/shop/yesterday/1").text(), "{\"n\":1}");
    // A link that somebody put into the snapshot goes; what it points to stays.
    let precious = old.directory.join("precious");
    fs::create_dir(&precious).unwrap();
    fs::write(precious.join("file"), "kept").unwrap();
    std::os::unix::fs::symlink(&precious, snapshot.join("link")).unwrap();
    std::os::unix::fs::symlink(&precious, old.data().join("snapshots").join("0000beef")).unwrap();
    for id in [id.as_str(), "0000beef"] {
        let removed = node.kula(&["snapshot", "remove", id]);
        assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
    }
    assert_eq!(fs::read_to_string(precious.join("file")).unwrap(), "kept");
    assert_eq!(fs::read_dir(old.data().join("snapshots")).unwrap().count(), 0);
    assert!(node.stop().success());

    let copy = Node::start(&new, SMALL_STORE);
    for number in 0..100 {
        assert_eq!(copy.get(&key(number)).text(), format!("{{\"n\":{number}}}"));
    }
}
