//! Backups of real nodes into a folder, and restores into clusters of other sizes.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, Sandbox, program},
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::client::Config;
use serde_json::{Value, json};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A part of every secret here.
pub const MARK: &str = "canary-51c9";
const PASSPHRASE: &str = "KULA_BACKUP_PASSPHRASE";
const PATIENT: (&str, &str) = ("Kula-Deadline-Ms", "30000");

/// `kula backup LINE URL` at a node.
pub fn backup(node: &Client, line: &str, url: &str) -> Command {
    let mut command = program();
    command
        .args(["--at", &node.url(), "--timeout", "30s", "backup"])
        .args(line.split(' '))
        .arg(url)
        .env(PASSPHRASE, MARK);
    command
}

#[track_caller]
pub fn json_of(command: &mut Command) -> Value {
    serde_json::from_str(succeeds(command.args(["--output", "json"])).lines().next().unwrap()).unwrap()
}

#[track_caller]
pub fn write(node: &Client, method: &str, path: &str, headers: &[(&str, &str)], body: &str) {
    let answer = node.ask(method, path, &[headers, &[PATIENT]].concat(), body.as_bytes());
    assert!(answer.status < 300, "{path}: {}", answer.text());
}

pub fn store_in(sandbox: &Sandbox) -> String {
    format!("file://{}/store", sandbox.directory.display())
}

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

pub fn assert_nowhere(folder: &Path, text: &str) {
    for file in files(folder) {
        assert!(
            !String::from_utf8_lossy(&fs::read(&file).unwrap_or_default()).contains(text),
            "{text} in {}",
            file.display()
        );
    }
}

fn fill(sandboxes: &Sandboxes, node: &Client) {
    ["lww", "counter", "set"].into_iter().for_each(|kind| node.make_table("shop", kind, kind));
    (0..30).for_each(|number| {
        write(node, "PUT", &format!("/kv/shop/lww/{number}"), &[("Kula-Consistency", "all")], "old")
    });
    ["one", "two"].into_iter().for_each(|value| write(node, "PUT", "/kv/kv/default/both", &[], value));
    write(
        node,
        "PUT",
        "/kv/shop/lww/expires",
        &[("Kula-TTL", "86400"), ("Kula-Timestamp", "1700000000000000")],
        "soon",
    );
    write(node, "POST", "/crdt/shop/counter/n", &[], r#"{"add":5}"#);
    write(node, "POST", "/crdt/shop/set/s", &[], r#"{"add":["a","b"]}"#);
    let cql = sandboxes.cql(1, Config::default());
    cql.query("CREATE TABLE shop.wide (id int, place int, note text, PRIMARY KEY (id, place))").unwrap();
    for place in 0..30 {
        cql.query(&format!("INSERT INTO shop.wide (id, place, note) VALUES (0, {place}, '{}')", "n".repeat(30_000)))
            .unwrap();
    }
}

/// All that clients see of the data of `fill`. An ETag is the digest of a key's whole state, with its dates and expiry.
fn shown(sandboxes: &Sandboxes, node: &Client) -> Vec<String> {
    let others = ["/kv/kv/default/both", "/kv/shop/lww/expires", "/crdt/shop/counter/n", "/crdt/shop/set/s"];
    let paths = (0..30).map(|number| format!("/kv/shop/lww/{number}")).chain(others.map(String::from));
    let answers = paths.map(|path| {
        let answer = node.ask("GET", &path, &[PATIENT], b"");
        let body = if answer.status == 404 { String::new() } else { answer.text() };
        format!("{path} {} {:?} {body}", answer.status, ["etag", "kula-context"].map(|name| answer.headers.get(name)))
    });
    let rows = sandboxes.cql(1, Config::default()).rows("SELECT place, writetime(note) FROM shop.wide WHERE id = 0");
    answers.chain(rows.unwrap().into_iter().map(|row| row.join(" "))).collect()
}

#[test]
fn a_backup_with_one_of_three_nodes_down_fills_four_nodes_with_all_that_was_acknowledged() {
    let old = Sandboxes::new("backup_old", 3);
    let (mut cluster, store) = (Cluster::start_with(&old, &["--set", "hints.max_bytes=0"]), store_in(&old.home));
    cluster.wait_linked();
    fill(&old, cluster.node(1));
    cluster.turn_anti_entropy_off("shop");
    // n3 misses these writes, and n2 the backup. So only n1 has them, and n3 has the values that they delete.
    cluster.kill(3);
    (0..10).for_each(|number| write(cluster.node(1), "DELETE", &format!("/kv/shop/lww/{number}"), &[], ""));
    (10..20).for_each(|number| write(cluster.node(1), "PUT", &format!("/kv/shop/lww/{number}"), &[], "new"));
    write(cluster.node(1), "POST", "/crdt/shop/counter/n", &[], r#"{"add":2}"#);
    old.cql(1, Config::default()).query("DELETE FROM shop.wide WHERE id = 0 AND place > 3 AND place < 15").unwrap();
    let before = shown(&old, cluster.node(1));
    let context = cluster.node(1).get("/kv/kv/default/both").header("Kula-Context").to_owned();
    cluster.restart(3);
    cluster.wait_linked();
    cluster.kill(2);
    let complete = json_of(&mut backup(cluster.node(1), "create --to", &store));
    assert_eq!((&complete["absent"], &complete["gaps"]), (&json!(["n2"]), &json!([])));
    assert!(json_of(&mut backup(cluster.node(1), "verify --restore --from", &store))["sampled"].as_u64() >= Some(30));

    cluster.kill(3);
    let (code, said) = run(&mut backup(cluster.node(1), "create --to", &store));
    assert!(
        code == Some(3) && said.contains("K0759") && said.contains("shop.lww: tokens -92233720368547758"),
        "{said}"
    );
    drop(cluster);

    let new = Sandboxes::new("backup_new", 4);
    let cluster = Cluster::start(&new);
    cluster.wait_linked();
    assert_eq!(run(&mut backup(cluster.node(2), "restore --from", &store)).0, Some(3), "the latest one is incomplete");
    let line = format!("restore --backup {} --from", complete["backup"].as_str().unwrap());
    succeeds(&mut backup(cluster.node(2), &line, &store));
    for number in 10..30 {
        let has_it = |node: &&Client| node.get(&format!("/v1/replica/shop/lww/{number}")).status == 200;
        assert_eq!(cluster.clients().iter().filter(has_it).count(), 3, "every owner has its copy before any read");
    }
    assert_eq!(shown(&new, cluster.node(4)), before);
    write(cluster.node(3), "PUT", "/kv/kv/default/both", &[("Kula-Context", &context)], "merged");
    assert_eq!(cluster.node(1).get("/kv/kv/default/both").text(), "merged");
    write(cluster.node(1), "POST", "/crdt/shop/counter/n", &[], r#"{"add":1}"#);
    assert_eq!(cluster.node(2).get("/crdt/shop/counter/n").json()["value"], 8);
    fails_with(&mut backup(cluster.node(2), &line, &store), &["K0760", "already restored"]);
    cluster.assert_calm();
}

#[test]
fn writes_that_only_guests_hold_are_in_a_backup() {
    let old = Sandboxes::new("backup_guests", 2);
    let (mut cluster, store) = (Cluster::start(&old), store_in(&old.home));
    assert!(cluster.node(1).kula(&["keyspace", "create", "one", "--rf", "1", "--mode", "sloppy"]).status.success());
    assert!(cluster.node(1).kula(&["table", "create", "one.t"]).status.success());
    cluster.stop(2);
    wait_for("n2 to be down", HANG, || cluster.sees(1, 2, "down"));
    (0..20).for_each(|number| write(cluster.node(1), "PUT", &format!("/kv/one/t/{number}"), &[], "kept"));
    wait_for("a hint for n2", HANG, || cluster.hints(1) > 0);
    assert_eq!(run(&mut backup(cluster.node(1), "create --to", &store)).0, Some(3));

    let new = Sandbox::new("backup_guests_new");
    let node = Node::start(&new, &[]);
    assert_eq!(run(&mut backup(&node, "restore --accept-loss --from", &store)).0, Some(3));
    (0..20).for_each(|number| assert_eq!(node.get(&format!("/kv/one/t/{number}")).text(), "kept"));
}

#[test]
fn faults_of_a_folder_are_named_and_nothing_is_restored_until_they_are_mended() {
    let (old, new) = (Sandbox::new("backup_faults"), Sandbox::new("backup_faults_new"));
    let (node, empty, store) = (Node::start(&old, &[]), Node::start(&new, &[]), store_in(&old));
    let folder = old.directory.join("store");
    node.make_table("shop", "lww", "lww");
    write(&node, "PUT", "/kv/shop/lww/a", &[], "value");
    let first = json_of(&mut backup(&node, "create --to", &store));
    assert_eq!(json_of(&mut backup(&node, "create --to", &store))["sent_bytes"], 0);
    assert_eq!(node.get("/v1/snapshots").json()["snapshots"], json!([]));
    fails_with(&mut backup(&node, "restore --from", &store), &["K0760", "new cluster"]);

    let restore = || backup(&empty, "restore --from", &store);
    fails_with(restore().env(PASSPHRASE, "another"), &["K0754"]);
    let object = files(&folder.join("data")).remove(0);
    let (name, mut bytes) = (object.file_name().unwrap().to_str().unwrap(), fs::read(&object).unwrap());
    bytes[100] ^= 1;
    fs::write(&object, bytes).unwrap();
    fails_with(&mut restore(), &["K0755", name]);
    fs::remove_file(&object).unwrap();
    fails_with(&mut backup(&empty, "verify --from", &store), &["K0756", name]);

    let manifest = files(&folder.join("backups")).into_iter().max().unwrap();
    let newer = b"KULABACK\x02\0\0\0";
    fs::write(&manifest, [&newer[..], blake3::hash(newer).as_bytes()].concat()).unwrap();
    fails_with(&mut restore(), &["K0757"]);
    // A pipe without a writer hangs like a mount whose server is gone.
    fs::remove_file(&manifest).unwrap();
    succeeds(Command::new("mkfifo").arg(&manifest));
    fails_with(restore().args(["--store-timeout", "1s"]), &["K0753"]);
    fs::remove_file(&manifest).unwrap();
    fails_with(&mut restore(), &["K0750", "not finished"]);
    assert_eq!(empty.get("/v1/keyspaces/shop").status, 404);

    assert_eq!(json_of(&mut backup(&node, "create --to", &store))["sent_bytes"], first["bytes"]);
    let listed = json_of(&mut backup(&node, "list --from", &store));
    assert_eq!(
        [0, 1, 2].map(|index| listed["backups"][index]["state"].clone()),
        ["complete", "unfinished", "complete"]
    );
    succeeds(&mut restore());
    assert_eq!(empty.get("/kv/shop/lww/a").text(), "value");
}

#[test]
fn roles_and_seals_are_restored_and_the_store_shows_nothing_of_them() {
    let old = Secure::up_with("backup_roles", 1, &["repair.seal_every=2s"]);
    let store = store_in(&old.0);
    let mut create = old.kula("role create annabel --password").stdin(Stdio::piped()).spawn().unwrap();
    writeln!(create.stdin.take().unwrap(), "{MARK}-password").unwrap();
    assert!(create.wait().unwrap().success());
    for line in ["grant ALL on everything to annabel", "put stays confidential", "put goes value", "del goes"] {
        succeeds(&mut old.kula(line));
    }
    let tombstone = |cluster: &Secure| json_of(&mut cluster.kula("explain tombstone goes"));
    wait_for("the seal to pass the delete", HANG, || tombstone(&old)["is_kept"] == false);
    let sealed = tombstone(&old)["sealed_until"].as_str().unwrap().to_owned();
    let as_annabel = |cluster: &Secure, line: &str| {
        let mut command = cluster.kula(&format!("--user annabel {line}"));
        command.env("KULA_PASSWORD", format!("{MARK}-password")).env(PASSPHRASE, MARK);
        command
    };
    fails_with(as_annabel(&old, "backup create --to").arg(&store), &["K0152", "superuser"]);
    succeeds(old.kula("backup create --to").arg(&store).env(PASSPHRASE, MARK));
    wait_for("the audit", HANG, || old.log(1).contains("BACKUP TO file://"));
    ["annabel", "confidential", "context_keys"]
        .into_iter()
        .for_each(|text| assert_nowhere(&old.0.directory.join("store"), text));
    succeeds(old.local("backup verify --restore --from").arg(&store).env(PASSPHRASE, MARK));

    let new = Secure::up("backup_roles_new", 2);
    succeeds(new.kula("backup restore --from").arg(&store).env(PASSPHRASE, MARK));
    assert!(succeeds(&mut as_annabel(&new, "get stays")).contains("confidential"));
    fails_with(&mut new.kula("get goes"), &["not found"]);
    assert!(tombstone(&new)["sealed_until"].as_str() >= Some(&sealed));
    succeeds(&mut new.kula("put goes again"));
}

#[test]
fn the_cells_of_a_dropped_column_do_not_fail_a_trial_restore() {
    let sandbox = Sandbox::new("backup_dropped");
    let (node, store) = (Node::start(&sandbox, &[]), store_in(&sandbox));
    let cql = crate::columns::cql(&node);
    for text in [
        "CREATE TABLE kv.t (k int PRIMARY KEY, v int)",
        "INSERT INTO kv.t (k, v) VALUES (1, 2)",
        "ALTER TABLE kv.t DROP v",
    ] {
        cql.query(text).unwrap();
    }
    succeeds(&mut backup(&node, "create --to", &store));
    assert_eq!(json_of(&mut backup(&node, "verify --restore --from", &store))["sampled"], 1);
}

#[test]
fn a_prune_frees_what_only_old_backups_use_and_the_newest_one_is_a_metric_after_a_restart() {
    let sandbox = Sandbox::new("backup_prune");
    let (node, store) = (Node::start(&sandbox, &[]), store_in(&sandbox));
    let names = ["a", "b", "c"].map(|table| {
        node.make_table("shop", table, "lww");
        write(&node, "PUT", &format!("/kv/shop/{table}/key"), &[], table);
        let made = json_of(&mut backup(&node, "create --to", &store));
        write(&node, "DELETE", &format!("/v1/keyspaces/shop/tables/{table}"), &[], "");
        made["backup"].as_str().unwrap().to_owned()
    });
    let objects = || files(&sandbox.directory.join("store/data")).len();
    assert_eq!(json_of(&mut backup(&node, "prune --keep-within 1d --from", &store))["removed"], json!([]));
    assert_eq!(json_of(&mut backup(&node, "prune --keep-last 1 --dry-run --from", &store))["objects"], 2);
    assert_eq!(objects(), 3);
    succeeds(&mut backup(&node, &format!("remove {} --from", names[1]), &store));
    assert_eq!(json_of(&mut backup(&node, "prune --keep-last 1 --from", &store))["removed"], json!([names[0]]));
    assert_eq!(objects(), 1);
    succeeds(&mut backup(&node, "verify --from", &store));

    node.kill();
    let metrics = Node::start(&sandbox, &[]).get("/metrics").text();
    let newest = metrics.lines().find_map(|line| line.strip_prefix("kula_backup_newest_timestamp_seconds ")).unwrap();
    assert!(newest.parse::<u64>().unwrap() > 1_700_000_000, "{newest}");
}
