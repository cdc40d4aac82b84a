//! The disk fails below a running node: a failed sync, a full disk.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Response, SMALL_STORE, Sandbox, skip},
    level::sized,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    fs::{self, File},
    io::Write,
    process::Command,
    time::{Duration, Instant},
};

// Promise: P12
#[test]
fn a_failed_sync_acknowledges_nothing_more_and_ends_the_node() {
    if !Command::new("strace").args(["-f", "true"]).output().is_ok_and(|output| output.status.success()) {
        return skip("strace is missing or may not trace");
    }
    let sandbox = Sandbox::new("failed_sync");
    // The first syncs belong to the start; one of the writes below meets the error, and after it the disk "works" again.
    let strace =
        ["strace", "-f", "-qq", "-e", "trace=fdatasync", "-e", "inject=fdatasync:error=EIO:when=60", "-o", "/dev/null"];
    let mut node = Node::from_command(&sandbox, sandbox.command_under(&strace, &[]));
    let mut acknowledged = Vec::new();
    for number in 0.. {
        assert!(number < 2_000, "the error never came");
        let key = format!("/kv/kv/default/k{number}");
        match node.try_ask("PUT", &key, &[], b"v") {
            Ok(answer) if answer.status == 204 => acknowledged.push(key),
            Ok(answer) => {
                assert_eq!(answer.json()["applied"], "unknown", "{}", answer.text());
                break;
            }
            Err(_) => break,
        }
    }
    let status = node.wait();
    assert!(!status.success(), "a node whose log failed must not end well");
    assert!(sandbox.log().contains("fenced"), "{}", sandbox.log());
    drop(node);
    let node = Node::start(&sandbox, &[]);
    assert!(!acknowledged.is_empty());
    for key in &acknowledged {
        assert_eq!(node.get(key).text(), "v", "{key}");
    }
}

/// Flushes that cannot keep up refuse writes for a moment; this is the first other answer.
fn put(node: &Node, key: &str, value: &[u8]) -> Response {
    let mut answer = None;
    wait_for("room in the memtables", HANG, || answer.insert(node.ask("PUT", key, &[], value)).status != 429);
    answer.unwrap()
}

/// A small file system of its own, unmounted at the end.
pub struct SmallDisk<'a>(&'a Sandbox);

impl<'a> SmallDisk<'a> {
    pub fn mount(sandbox: &'a Sandbox, size: &str) -> Option<Self> {
        fs::create_dir_all(sandbox.data()).unwrap();
        let options = format!("size={size}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(sandbox.data()).output();
        mounted.is_ok_and(|output| output.status.success()).then_some(SmallDisk(sandbox))
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(self.0.data()).output().ok();
    }
}

// Promise: P11
#[test]
fn a_full_disk_refuses_before_the_ack_and_recovers_by_itself() {
    let sandbox = Sandbox::new("full_disk");
    let Some(_disk) = SmallDisk::mount(&sandbox, "24m") else { return skip("mounting a tmpfs needs root") };
    let node = Node::start(&sandbox, SMALL_STORE);
    node.make_table("t", "lww", "lww");
    let filler = sandbox.data().join("filler");
    // Bytes that do not compress.
    let mut random = StdRng::seed_from_u64(1);
    let value: Vec<u8> = (0..16_000).map(|_| random.random()).collect();
    let mut acknowledged = Vec::new();
    let mut refused = None;
    fs::write(&filler, vec![1u8; 12 << 20]).unwrap();
    for number in 0..2_000 {
        let key = format!("/kv/t/lww/k{number}");
        let answer = put(&node, &key, &value);
        match answer.status {
            204 => acknowledged.push(key),
            _ => {
                refused = Some(answer);
                break;
            }
        }
    }
    let refused = refused.expect("32 MB do not fit");
    assert_eq!(refused.problem(), (503, "K0305".into()), "{}", refused.text());
    assert!(!acknowledged.is_empty());
    for key in acknowledged.iter().step_by(10) {
        assert_eq!(node.get(key).body, value, "reads go on");
    }
    fs::remove_file(&filler).unwrap();
    wait_for("a write to be taken", HANG, || node.put("/kv/t/lww/after", "v").status == 204);
    node.kill();
    let node = Node::start(&sandbox, SMALL_STORE);
    for key in &acknowledged {
        assert_eq!(node.get(key).body, value, "{key}");
    }
    assert_eq!(node.get("/kv/t/lww/after").text(), "v");
    node.kill();
}

// Promise: P11
#[test]
fn on_a_full_disk_deletes_make_room_and_values_are_taken_again_without_a_restart() {
    let sandbox = Sandbox::new("deletes_make_room");
    let Some(_disk) = SmallDisk::mount(&sandbox, "256m") else { return skip("mounting a tmpfs needs root") };
    let node = Node::start(&sandbox, &[]);
    node.make_table("t", "lww", "lww");
    let mut random = StdRng::seed_from_u64(2);
    let value: Vec<u8> = (0..500_000).map(|_| random.random()).collect();
    let key = |number: usize| format!("/kv/t/lww/k{number}");
    let put = |number| put(&node, &key(number), &value);
    let taken = (0..600).take_while(|number| put(*number).status == 204).count();
    assert_eq!(put(taken).problem(), (503, "K0305".into()), "300 MB do not fit");
    assert!(taken > 200, "{taken} values of 500 kB on a disk of 256 MiB");

    for number in 0..taken / 2 {
        let deleted = node.ask("DELETE", &key(number), &[], b"");
        assert_eq!(deleted.status, 204, "{}", deleted.text());
    }
    wait_for("a write to be taken", HANG, || put(taken).status == 204);
    for number in (taken / 2..=taken).step_by(10) {
        assert_eq!(node.get(&key(number)).body, value, "{number}");
    }
    assert_eq!(node.get(&key(0)).status, 404);
    node.kill();
}

// Promise: P11
#[test]
fn a_refused_overwrite_leaves_its_key_readable_while_two_disks_are_nearly_full() {
    let sandboxes = Sandboxes::new("refused_overwrite", 3);
    let mut disks = Vec::new();
    for node in [2, 3] {
        let Some(disk) = SmallDisk::mount(sandboxes.of(node), "400m") else {
            return skip("mounting a tmpfs needs root");
        };
        disks.push(disk);
    }
    // The default reserve is 20 MiB here: with 12 MiB free, values are refused and repairs are not.
    let cluster = Cluster::start_with(&sandboxes, &["--set", "storage.reserve=5%"]);
    cluster.node(1).make_table("t", "lww", "lww");
    let keys = ["/kv/t/lww/k", "/kv/kv/default/k"];
    keys.iter().for_each(|key| assert_eq!(cluster.node(1).put(key, "old").status, 204));
    for node in [2, 3] {
        let data = sandboxes.of(node).data();
        let free = rustix::fs::statvfs(&data).unwrap();
        let other = File::create(data.join("another program's")).unwrap();
        let bytes = free.f_bavail * free.f_frsize - (12 << 20);
        rustix::fs::fallocate(&other, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    }
    for key in keys {
        wait_for("both nodes to notice", HANG, || cluster.node(1).put(&format!("{key}-probe"), "v").status == 503);
    }
    for key in keys {
        let refused = cluster.node(1).put(key, "new");
        assert_eq!(refused.status, 503, "{}", refused.header("server-timing"));
        assert_eq!(refused.problem(), (503, "K0305".into()));
        for node in 1..=3 {
            let read = cluster.node(node).get(&format!("{key}?resolve=lww"));
            assert!(["old", "new"].contains(&read.text().as_str()), "{key} at n{node}: {}", read.text());
        }
    }
}

/// Takes what is left of a disk, to the last byte.
pub fn fill(filler: &File) {
    for bytes in [1 << 20, 4096, 1] {
        while (&*filler).write_all(&vec![1; bytes]).is_ok() {}
    }
}

// Promise: P11
#[test]
fn a_node_whose_disk_is_full_to_the_last_byte_coordinates_writes_for_the_owners_that_have_room() {
    let sandboxes = Sandboxes::new("full_coordinator", 3);
    let Some(_disk) = SmallDisk::mount(sandboxes.of(3), "24m") else { return skip("mounting a tmpfs needs root") };
    let cluster = Cluster::start(&sandboxes);
    let filler = File::create(sandboxes.of(3).data().join("filler")).unwrap();
    let value = vec![b'v'; 100_000];
    let began = Instant::now();
    // The pauses alone take twice as long as a clock's lease.
    for number in 0..sized(40, 160) {
        fill(&filler);
        let key = format!("/kv/kv/default/k{number}");
        let put = cluster.node(3).ask("PUT", &key, &[("Kula-Consistency", "quorum")], &value);
        assert_eq!(put.status, 204, "after {:?}: {}", began.elapsed(), put.text());
        assert_eq!(cluster.node(3).get(&key).body, value);
        std::thread::sleep(Duration::from_millis(sized(100, 50)));
    }
    let own = cluster.node(3).get("/v1/status").text();
    assert!(!own.contains("lease"), "{own}");
}
