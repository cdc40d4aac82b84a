//! One flipped bit in a file of a stopped node: it starts with nothing acknowledged lost, or says an error whose page's
//! advice then works.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, SMALL_STORE, Sandbox},
    level::{Level, sized},
    storage_tasks::run_task,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Kinds of files.
const LOG: &str = "log .log";
const DATA: &str = "Data.db";
const QUORUM: &[(&str, &str)] = &[("Kula-Consistency", "quorum")];

fn keys() -> usize {
    sized(24, 60)
}

/// Values that a flush finds worth several blocks: enough of them that each shard has tables, and some in the log only.
fn write(client: &Client) -> Vec<Vec<u8>> {
    client.make_table("shop", "orders", "lww");
    let mut random = StdRng::seed_from_u64(1);
    let mut values: Vec<Vec<u8>> = Vec::new();
    while values.len() < keys() {
        if values.len() == keys() * 5 / 6 {
            run_task(client, "flush");
        }
        let mut value = vec![0; sized(20_000, 40_000)];
        random.fill(&mut value[..]);
        let path = format!("/kv/shop/orders/k{}", values.len());
        wait_for("room for a write", HANG, || {
            client.ask("PUT", &path, &[("Kula-Consistency", "all")], &value).status == 204
        });
        values.push(value);
    }
    values
}

/// Keys that are not read as they were written, each with the code of its answer.
fn misread(client: &Client, values: &[Vec<u8>]) -> Vec<(usize, String)> {
    let read = |key: usize| client.ask("GET", &format!("/kv/shop/orders/k{key}"), QUORUM, b"");
    let wrong = values.iter().enumerate().filter_map(|(key, value)| {
        let answer = read(key);
        let code = || if answer.status == 200 { "another value".into() } else { answer.problem().1 };
        (answer.status != 200 || answer.body != *value).then(|| (key, code()))
    });
    wrong.collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// The kind of a file: its name without numbers and ids.
fn kind_of(name: &str) -> String {
    match (name.rsplit_once('-'), name.rsplit_once('.')) {
        (Some((_, ending)), _) if ending.ends_with(".db") => ending.to_owned(),
        (_, Some((number, ending))) if number.ends_with(|last: char| last.is_ascii_digit()) => format!("log .{ending}"),
        _ if name.ends_with("/manifest") => "manifest".into(),
        _ => name.to_owned(),
    }
}

/// A file of each kind.
fn kinds(data: &Path) -> BTreeMap<String, PathBuf> {
    let kind = |file: &Path| kind_of(&file.strip_prefix(data).unwrap().to_string_lossy());
    files(data).into_iter().map(|file| (kind(&file), file)).collect()
}

/// The kinds in the order of the tests: what holds acknowledged records comes last, for its loss is accepted.
fn in_order(data: &Path) -> Vec<String> {
    let (logs, others): (Vec<_>, Vec<_>) = kinds(data).into_keys().partition(|kind| kind == LOG);
    others.into_iter().chain(logs).collect()
}

/// A flipped bit: in the header of a file, or in the middle of what was written.
struct Flip {
    file: PathBuf,
    offset: usize,
}

impl Flip {
    /// `None` if there is no such file, or nothing was written to it.
    fn new(data: &Path, kind: &str, is_in_header: bool) -> Option<Flip> {
        let file = kinds(data).remove(kind)?;
        let bytes = fs::read(&file).unwrap();
        // Most of a log segment is zeros, which are skipped in blocks.
        let blocks = bytes.chunks(4_096).enumerate().filter(|(_, block)| **block != [0; 4_096]);
        let offsets = blocks.flat_map(|(index, block)| index * 4_096..index * 4_096 + block.len());
        let written: Vec<usize> = offsets.filter(|offset| bytes[*offset] != 0).collect();
        let offset = *written.get(if is_in_header { 0 } else { written.len() / 2 })?;
        let flip = Flip { file, offset };
        flip.turn();
        Some(flip)
    }

    fn turn(&self) {
        let mut bytes = fs::read(&self.file).unwrap();
        bytes[self.offset] ^= 1;
        fs::write(&self.file, bytes).unwrap();
    }

    /// The id of a table, which names its files.
    fn table(&self) -> String {
        self.file.file_name().unwrap().to_string_lossy().split('-').next().unwrap().to_owned()
    }
}

/// The code of the last refusal.
fn refusal(sandbox: &Sandbox) -> String {
    let log = sandbox.log();
    let said = log.lines().rev().find_map(|line| line.strip_prefix("error ")).unwrap_or_default();
    said.split(':').next().unwrap_or_default().to_owned()
}

// Promise: P10
#[test]
fn a_flipped_bit_in_any_file_of_a_node_alone_loses_nothing_that_its_page_does_not_name() {
    if Level::Ci.skips("each of its many restarts waits for the clock's lease, which has no setting") {
        return;
    }
    let sandbox = Sandbox::new("damage_alone");
    let node = Node::start(&sandbox, SMALL_STORE);
    let values = write(&node);
    assert!(node.stop().success());
    let accepting: Vec<&str> = SMALL_STORE.iter().copied().chain(["--accept-loss"]).collect();
    for kind in in_order(&sandbox.data()) {
        // Headers of files that hold everything twice are what the middle of their second half is.
        let sandboxes = if kind.ends_with(".db") || kind == LOG { &[true, false][..] } else { &[false] };
        for is_in_header in sandboxes.iter().copied() {
            let Some(flip) = Flip::new(&sandbox.data(), &kind, is_in_header) else { continue };
            let mut outcome = "nothing is lost".to_owned();
            let mut node = Node::spawn(&sandbox, sandbox.command(SMALL_STORE));
            if node.ends_before_ready().is_some() {
                assert_eq!((kind.as_str(), refusal(&sandbox).as_str()), (LOG, "K0608"), "{}", sandbox.log());
                node = Node::start(&sandbox, &accepting);
                let lost = misread(&node, &values);
                assert!(lost.len() < keys() / 2 && lost.iter().all(|(_, code)| code == "K0404"), "{lost:?}");
                outcome = format!("K0608, and {} keys are given up", lost.len());
                for (key, _) in lost {
                    assert_eq!(node.ask("PUT", &format!("/kv/shop/orders/k{key}"), &[], &values[key]).status, 204);
                }
            }
            let unknown = misread(&node, &values);
            if !unknown.is_empty() {
                assert!(kind == DATA && unknown.iter().all(|(_, code)| code == "K0701"), "{kind}: {unknown:?}");
                assert!(sandbox.log().contains(&flip.table()), "the log names the file");
                outcome = format!("K0701 for {} keys until the file is put back", unknown.len());
                assert!(node.stop().success());
                flip.turn();
                node = Node::start(&sandbox, SMALL_STORE);
            }
            assert_eq!(misread(&node, &values), [], "{kind} at {}", flip.offset);
            println!("{kind} at {}: {outcome}", flip.offset);
            assert!(node.stop().success());
        }
    }
}

// Promise: P10
#[test]
fn a_flipped_bit_in_any_file_of_a_member_loses_nothing() {
    let sandboxes = Sandboxes::new("damage_member", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let sandbox = sandboxes.of(3);
    let values = write(cluster.node(1));
    assert!(cluster.stop(3).success());
    for kind in in_order(&sandbox.data()) {
        let Some(flip) = Flip::new(&sandbox.data(), &kind, false) else { continue };
        let mut outcome = "starts";
        cluster.spawn(3);
        if !cluster.is_ready_in_the_end(3) {
            assert_eq!((kind.as_str(), refusal(sandbox).as_str()), (LOG, "K0608"), "{}", sandbox.log());
            outcome = "K0608, then --accept-loss";
            cluster.spawn_with(3, &["--accept-loss"]);
            cluster.wait_ready(3);
        }
        cluster.wait_linked();
        assert_eq!(misread(cluster.node(3), &values), [], "{kind} at {}", flip.offset);
        println!("{kind} at {}: {outcome}", flip.offset);
        assert!(cluster.stop(3).success());
        // If a read has met the damaged block, the file is replaced by now.
        if kind == DATA && flip.file.exists() {
            flip.turn();
        }
    }
    cluster.assert_calm();
}

// Promise: P13
#[test]
fn a_damaged_log_is_refused_and_accepting_its_loss_gives_up_only_the_damaged_record() {
    let sandbox = Sandbox::new("damage_log");
    let node = Node::start(&sandbox, &[]);
    for key in 0..20 {
        assert_eq!(node.put(&format!("/kv/kv/default/k{key}"), "v").status, 204);
    }
    assert!(node.stop().success());
    let log = kinds(&sandbox.data()).remove(LOG).unwrap();
    // In the first record, behind both headers of the segment.
    Flip { file: log, offset: 8_192 + 30 }.turn();
    let mut node = Node::spawn(&sandbox, sandbox.command(&[]));
    assert!(node.ends_before_ready().is_some());
    assert_eq!(refusal(&sandbox), "K0608");
    assert!(Node::start(&sandbox, &["--accept-loss"]).stop().success());
    let node = Node::start(&sandbox, &[]);
    let lost = (0..20).filter(|key| node.get(&format!("/kv/kv/default/k{key}")).status == 404).count();
    assert_eq!(lost, 1);
}

/// Damages both copies in a state file.
fn destroy(file: &Path) {
    fs::write(file, b"something else").unwrap();
}

#[test]
fn a_node_alone_goes_on_without_a_state_file_whose_loss_is_accepted() {
    let sandbox = Sandbox::new("damage_state_alone");
    let mut node = Node::start(&sandbox, SMALL_STORE);
    let values = write(&node);
    let accepting: Vec<&str> = SMALL_STORE.iter().copied().chain(["--accept-loss"]).collect();
    let files =
        [("identity", "K0607"), ("shard-000/manifest", "K0613"), ("schema.state", "K0613"), ("ring.state", "K0613")];
    for (file, code) in files {
        assert!(node.stop().success());
        destroy(&sandbox.data().join(file));
        node = Node::spawn(&sandbox, sandbox.command(SMALL_STORE));
        assert!(node.ends_before_ready().is_some());
        assert_eq!(refusal(&sandbox), code, "{file}");
        assert!(Node::start(&sandbox, &accepting).stop().success());
        node = Node::start(&sandbox, SMALL_STORE);
        // As the page says: the same names and settings bring the data back.
        for (path, body) in [
            ("/v1/keyspaces", r#"{"name":"shop"}"#),
            ("/v1/keyspaces/shop/tables", r#"{"name":"orders","kind":"lww"}"#),
        ] {
            let made = node.ask("POST", path, &[], body.as_bytes());
            assert!(made.status < 300 || made.status == 409, "{file}: {}", made.text());
        }
        assert_eq!(misread(&node, &values), [], "{file}");
    }
}

#[test]
fn a_member_hears_from_the_others_what_a_lost_state_file_held() {
    let sandboxes = Sandboxes::new("damage_state_member", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let data = sandboxes.of(1).data();
    let values = write(cluster.node(2));
    // n1 is the first seed: it must not form another ring.
    for file in ["schema.state", "ring.ballots", "ring.state", "shard-001/manifest"] {
        assert!(cluster.stop(1).success());
        destroy(&data.join(file));
        cluster.spawn(1);
        assert!(!cluster.is_ready_in_the_end(1));
        assert_eq!(refusal(sandboxes.of(1)), "K0613", "{file}");
        cluster.spawn_with(1, &["--accept-loss"]);
        cluster.wait_ready(1);
        cluster.wait_linked();
        wait_for("the table to be known again", HANG, || misread(cluster.node(1), &values[..1]).is_empty());
        assert_eq!(misread(cluster.node(1), &values), [], "{file}");
    }
    // The ring can still change, by the votes of all.
    cluster.node(1).make_table("after", "t", "lww");
    cluster.assert_calm();
}

#[test]
fn a_member_without_identity_serves_again_by_the_value_beside_it_or_by_an_old_copy() {
    let sandboxes = Sandboxes::new("damage_identity", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let data = sandboxes.of(3).data();
    let old = fs::read(data.join("identity")).unwrap();
    let values = write(cluster.node(1));
    for has_copy in [false, true] {
        assert!(cluster.stop(3).success());
        destroy(&data.join("identity"));
        cluster.spawn(3);
        assert!(!cluster.is_ready_in_the_end(3));
        assert_eq!(refusal(sandboxes.of(3)), "K0607");
        if has_copy {
            fs::remove_file(data.join("identity.tmp")).unwrap();
            fs::write(data.join("identity"), &old).unwrap();
        }
        cluster.spawn_with(3, &["--accept-loss"]);
        cluster.wait_ready(3);
        cluster.wait_linked();
        assert_eq!(misread(cluster.node(3), &values), []);
    }
    assert!(cluster.stop(3).success());
    cluster.restart(3);
    cluster.wait_linked();
    cluster.assert_calm();
}

#[test]
fn tables_that_are_copied_into_a_new_directory_serve_again() {
    let sandbox = Sandbox::new("damage_new_directory");
    let node = Node::start(&sandbox, SMALL_STORE);
    let values = write(&node);
    assert!(node.stop().success());
    let old = sandbox.directory.join("old");
    fs::rename(sandbox.data(), &old).unwrap();
    let node = Node::start(&sandbox, SMALL_STORE);
    node.make_table("shop", "orders", "lww");
    assert!(node.stop().success());
    for file in files(&old).iter().filter(|file| file.to_string_lossy().ends_with(".db")) {
        fs::copy(file, sandbox.data().join(file.strip_prefix(&old).unwrap())).unwrap();
    }
    let node = Node::start(&sandbox, SMALL_STORE);
    let lost = misread(&node, &values);
    // Writes that were not flushed were in the commit log, which was not copied.
    assert!(lost.len() < keys() / 2 && lost.iter().all(|(_, code)| code == "K0404"), "{lost:?}");
}
