//! Data directories, backups, an archive and a cursor that earlier releases wrote are read whole (`integration/fixtures/README.md`).

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, Sandbox, binary},
    level::report_skipped,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Output},
    time::UNIX_EPOCH,
};

/// A whole table, as the release that wrote it has read it.
#[derive(Clone, Default, Deserialize)]
pub struct Read {
    /// The path of a scan, or a `SELECT`.
    pub query: String,
    rows: Vec<Value>,
    /// The end of the rows' TTL, in seconds since 1970.
    expires: Option<u64>,
    /// The nodes without which the table is not whole at `QUORUM`.
    #[serde(default)]
    pub needs: Vec<String>,
}

/// A lifetime under which the fixtures' snapshots have not expired.
const SNAPSHOTS_KEPT: &[&str] = &["--set", "storage.auto_snapshot=100years"];
/// The same for their change logs too.
const HISTORY_KEPT: &[&str] = &["--set", "storage.auto_snapshot=100years", "--set", "changes.keep=100years"];

fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub fn extract(name: &str, directory: &Path) {
    let archive = format!("{}/../../integration/fixtures/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    succeeded(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(directory).output().unwrap());
}

fn unpack(commit: &str, directory: &Path) -> Vec<Read> {
    extract(commit, directory);
    recorded(&directory.join("reads.json"))
}

fn unpack_converted(commit: &str, sandboxes: &Sandboxes) -> Vec<Read> {
    let reads = unpack(commit, &sandboxes.home.directory);
    let key = key_setting(&sandboxes.home.directory).map(|it| it.replace("encryption.key", "--encryption-key"));
    for sandbox in &sandboxes.members {
        succeeded(crate::convert::convert(sandbox).args(&key).output().unwrap());
    }
    reads
}

/// The setting that opens the directories of a fixture; None if they are not encrypted.
fn key_setting(home: &Path) -> Option<String> {
    let key = home.join("master.key");
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600))
        .ok()
        .map(|()| format!("encryption.key=file:{}", key.display()))
}

fn recorded(file: &Path) -> Vec<Read> {
    let mut reads: Vec<Read> = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let soon = UNIX_EPOCH.elapsed().unwrap().as_secs() + 3_600;
    if reads.extract_if(.., |read| read.expires.is_some_and(|end| end < soon)).count() > 0 {
        report_skipped("the tables with TTLs have expired by this machine's date");
    }
    assert!(!reads.is_empty());
    reads
}

/// Whether `found` equals `recorded`, apart from the fields of an HTTP entry that were not recorded or added since.
fn is_same_entry(found: &Value, recorded: &Value) -> bool {
    recorded.as_object().unwrap().iter().all(|(name, value)| match (name.as_str(), &found[name], value) {
        ("siblings", Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len() && found.iter().zip(recorded).all(|(one, other)| is_same_entry(one, other))
        }
        (_, found, recorded) => found == recorded,
    })
}

/// How the table differs from its record, if it does.
pub fn differs(node: &Client, Read { query, rows, .. }: &Read, level: &str) -> Option<String> {
    let is_scan = query.starts_with('/');
    let (is_answer, text) = if is_scan {
        let answer = node.ask("GET", query, &[("Kula-Consistency", level)], b"");
        (answer.status == 200, answer.text())
    } else {
        let output = node.kula(&["cql", "--output", "json", "-e", &format!("CONSISTENCY {level}; {query}")]);
        let is_answer = output.status.success();
        (is_answer, String::from_utf8(if is_answer { output.stdout } else { output.stderr }).unwrap())
    };
    let is_recorded = |(line, recorded): (&str, &Value)| {
        let found: Value = serde_json::from_str(line).unwrap();
        if is_scan { is_same_entry(&found, recorded) } else { found == *recorded }
    };
    let is_whole = is_answer && text.lines().count() == rows.len() && text.lines().zip(rows).all(is_recorded);
    (!is_whole).then(|| format!("{query} at {level}: {text} is not {}", json!(rows)))
}

#[track_caller]
pub fn assert_whole(node: &Client, reads: &[Read], level: &str) {
    reads.iter().for_each(|read| assert_eq!(differs(node, read, level), None));
}

fn run_task(node: &Client, task: &str) {
    let id = succeeded(node.kula(&[task]));
    wait_for(&format!("the {task} on both nodes"), HANG, || {
        let all = node.get("/v1/tasks").json();
        let parts = all["tasks"].as_array().unwrap().iter();
        parts.filter(|part| part["id"] == id.trim() && part["state"] == "done").count() == 2
    });
}

fn assert_opens_whole(commit: &str) {
    let sandboxes = Sandboxes::new(&format!("fixture_{commit}"), 2);
    let reads = unpack_converted(commit, &sandboxes);
    let key = key_setting(&sandboxes.home.directory);
    let further = Vec::from_iter(key.iter().flat_map(|key| ["--set", key]));
    let mut cluster = Cluster::start_with(&sandboxes, &further);
    cluster.wait_linked();
    assert_eq!(cluster.node(1).get("/v1/status").json()["format"], 7);
    for row in &reads.iter().find(|read| read.query == "/kv/hinted/lww").unwrap().rows {
        let path = format!("/v1/replica/hinted/lww/{}", row["key"].as_str().unwrap());
        wait_for(&format!("the hint for {path}"), HANG, || cluster.node(2).get(&path).text() == "hinted");
    }
    assert_whole(cluster.node(1), &reads, "one");

    // A scrub reads every byte, and a compaction merges the old SSTables with new ones.
    for task in ["scrub", "flush", "compact"] {
        run_task(cluster.node(1), task);
    }
    for number in 1..=2 {
        assert!(cluster.stop(number).success());
        cluster.restart(number);
    }
    cluster.wait_linked();
    assert_whole(cluster.node(2), &reads, "one");

    // The context of old siblings replaces them.
    let (node, path) = (cluster.node(1), "/kv/old/bucket/key2");
    let siblings = node.get(path);
    assert_eq!((siblings.status, &siblings.json()["more"]), (300, &json!(0)));
    let merged = node.ask("PUT", path, &[("Kula-Context", siblings.header("kula-context"))], b"merged");
    assert_eq!(merged.status, 204, "{}", merged.text());
    assert_eq!(node.get(path).text(), "merged");
    cluster.assert_calm();
}

#[test]
fn directories_of_format_1_open_whole() {
    assert_opens_whole("7f631c4");
}

#[test]
fn directories_of_format_2_open_whole() {
    assert_opens_whole("25c1d2c5");
}

#[test]
fn directories_of_format_3_open_whole() {
    assert_opens_whole("615e5a7a");
}

#[test]
fn directories_of_format_4_open_whole() {
    assert_opens_whole("0ef3b95b");
}

#[test]
fn directories_of_format_5_open_whole() {
    assert_opens_whole("31a6729f");
}

#[test]
fn encrypted_directories_of_format_6_open_whole() {
    assert_opens_whole("8346dd5a");
}

#[test]
fn encrypted_directories_of_format_7_open_whole() {
    assert_opens_whole("61beeb26");
}

/// The events about rows, in an order that does not depend on which log answers first.
pub fn row_events(feed: &str) -> BTreeSet<String> {
    let events = feed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let of_rows = events.filter(|event| event["op"] != "mark" && event["op"] != "schema");
    of_rows.map(|event| json!([event["op"], event["key"], event["row"], event["timestamp"]]).to_string()).collect()
}

#[test]
fn the_cursor_the_snapshots_and_the_dropped_names_of_format_5_serve_before_and_after_the_upgrade_is_finalized() {
    let sandboxes = Sandboxes::new("fixture_history", 2);
    let home = &sandboxes.home.directory;
    let mut reads = unpack_converted("31a6729f", &sandboxes);
    // Only n1 has these rows until its hints arrive.
    reads.retain(|read| read.query != "/kv/hinted/lww");
    let [cursor, changes] = ["cursor", "changes.jsonl"].map(|name| std::fs::read_to_string(home.join(name)).unwrap());
    let assert_serves = |node: &Client| {
        assert_whole(node, &reads, "one");
        let feed = succeeded(node.kula(&["changes", "old.scores", "--once", "--cursor", &cursor]));
        assert_eq!(row_events(&feed), row_events(&changes));
    };
    let mut cluster = Cluster::start_with(&sandboxes, HISTORY_KEPT);
    cluster.wait_linked();
    assert_serves(cluster.node(1));
    succeeded(cluster.node(1).kula(&["upgrade", "finalize"]));
    assert_serves(cluster.node(2));

    for number in 1..=2 {
        cluster.kill(number);
        cluster.restart(number);
    }
    cluster.wait_linked();
    assert_serves(cluster.node(1));

    // A name that the old release has dropped gets none of its old rows.
    let create = "CREATE KEYSPACE ended WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE ended.t (k int PRIMARY KEY, v text)";
    succeeded(cluster.node(1).kula(&["cql", "-e", create]));
    assert_whole(cluster.node(2), &[Read { query: "SELECT * FROM ended.t".into(), ..Read::default() }], "one");
    for table in ["old.gone", "old.emptied"] {
        succeeded(cluster.node(1).kula(&["table", "restore", table]));
    }
    assert_whole(cluster.node(2), &recorded(&home.join("restored.json")), "one");
    cluster.assert_calm();
}

#[test]
fn the_audit_the_settings_the_cursor_and_the_snapshots_of_format_6_stay_in_force() {
    let sandboxes = Sandboxes::new("fixture_audit", 2);
    let home = &sandboxes.home.directory;
    unpack_converted("8346dd5a", &sandboxes);
    let audit = || {
        let files = crate::backup::files(&sandboxes.of(1).data().join("audit"));
        String::from_iter(files.iter().map(|file| std::fs::read_to_string(file).unwrap()))
    };
    let (old_lines, key) = (audit(), key_setting(home).unwrap());
    assert_eq!(old_lines.matches("INSERT INTO old.audited").count(), 3);
    let further = [HISTORY_KEPT, &["--set", &key]].concat();
    let cluster = Cluster::start_with(&sandboxes, &further);
    cluster.wait_linked();
    let node = cluster.node(1);

    let setting = |number, key| crate::incident::setting(cluster.node(number), key);
    assert_eq!([1, 2].map(|number| setting(number, "log.slow_statement")), ["3s cluster", "4s node"]);
    assert_eq!(setting(1, "repair.interval"), "10m default");

    succeeded(node.kula(&["cql", "-e", "SELECT v FROM old.audited"]));
    wait_for("the line of the read", HANG, || audit().contains("SELECT v FROM old.audited"));
    let lines = audit();
    assert!(old_lines.lines().all(|line| lines.contains(line)), "{lines}");

    let [cursor, changes] = ["cursor", "changes.jsonl"].map(|name| std::fs::read_to_string(home.join(name)).unwrap());
    let feed = succeeded(node.kula(&["changes", "old.scores", "--once", "--cursor", &cursor]));
    assert_eq!(row_events(&feed), row_events(&changes));
    for table in ["old.gone", "old.emptied"] {
        succeeded(node.kula(&["table", "restore", table]));
    }
    assert_whole(cluster.node(2), &recorded(&home.join("restored.json")), "one");
    cluster.assert_calm();
}

#[test]
fn snapshots_and_paxos_state_of_format_4_serve_before_and_after_the_upgrade_is_finalized() {
    let sandboxes = Sandboxes::new("fixture_snapshots", 2);
    let reads = unpack_converted("0ef3b95b", &sandboxes);
    let cluster = Cluster::start_with(&sandboxes, SNAPSHOTS_KEPT);
    cluster.wait_linked();
    let node = cluster.node(1);
    let applied = |statement: &str| {
        let answer = succeeded(node.kula(&["cql", "--output", "json", "-e", statement]));
        serde_json::from_str::<Value>(&answer).unwrap()["[applied]"].as_bool().unwrap()
    };
    // The last conditional write to key 1 is in an SSTable, and that to key 2 in the commit log.
    let change_and_undo = || {
        for (key, age) in [(1, 101), (2, 102)] {
            assert!(!applied(&format!("INSERT INTO old.people (k) VALUES ({key}) IF NOT EXISTS")));
            assert!(applied(&format!("UPDATE old.people SET age = 0 WHERE k = {key} IF age = {age}")));
            assert!(applied(&format!("UPDATE old.people SET age = {age} WHERE k = {key} IF age = 0")));
        }
        assert!(!applied("DELETE FROM old.people WHERE k = 25 IF EXISTS"));
    };
    change_and_undo();
    succeeded(node.kula(&["table", "restore", "old.gone"]));
    succeeded(node.kula(&["upgrade", "finalize"]));
    change_and_undo();
    succeeded(node.kula(&["table", "restore", "old.emptied"]));
    assert_whole(cluster.node(2), &recorded(&sandboxes.home.directory.join("restored.json")), "one");
    assert_whole(
        cluster.node(2),
        &reads[reads.iter().position(|read| read.query.contains("old.people")).unwrap()..],
        "one",
    );
    cluster.assert_calm();
}

#[test]
fn an_index_of_vectors_of_format_4_stays_exact_until_it_is_created_again() {
    let sandboxes = Sandboxes::new("fixture_vectors", 2);
    let mut reads = unpack_converted("0ef3b95b", &sandboxes);
    reads.retain(|read| read.query.contains("old.people") && read.query.contains("ANN OF"));
    assert!(!reads.is_empty());
    let cluster = Cluster::start_with(&sandboxes, SNAPSHOTS_KEPT);
    let node = cluster.node(1);
    let has_mode =
        || succeeded(node.kula(&["table", "show", "old.people", "--output", "json"])).contains("search_mode");
    let create = "CREATE INDEX IF NOT EXISTS ON old.people (near) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}";
    for (statements, is_new) in
        [(create.to_owned(), false), (format!("DROP INDEX old.people_near_idx; {create}"), true)]
    {
        succeeded(node.kula(&["cql", "-e", &statements]));
        assert_eq!(has_mode(), is_new);
        wait_for("the index", HANG, || reads.iter().all(|read| differs(node, read, "one").is_none()));
    }
}

fn assert_backup_is_restored_whole(commit: &str) {
    let sandbox = Sandbox::new(&format!("fixture_backup_{commit}"));
    let reads = unpack(commit, &sandbox.directory);
    assert_restores(&sandbox, "backup", &[], &reads);
}

fn assert_restores(sandbox: &Sandbox, folder: &str, options: &[&str], reads: &[Read]) {
    let node = Node::start(sandbox, &[]);
    let store = format!("file://{}", sandbox.directory.join(folder).display());
    let mut restore = Command::new(binary());
    restore.args(["--at", &node.url(), "backup", "restore", "--from", &store]).args(options);
    succeeded(restore.env("KULA_BACKUP_PASSPHRASE", "the passphrase of the fixture").output().unwrap());
    assert_whole(&node, reads, "one");
}

#[test]
fn a_backup_of_format_3_is_restored_whole() {
    assert_backup_is_restored_whole("615e5a7a");
}

#[test]
fn a_backup_of_format_4_is_restored_whole() {
    assert_backup_is_restored_whole("0ef3b95b");
}

#[test]
fn a_backup_of_format_5_is_restored_whole() {
    assert_backup_is_restored_whole("31a6729f");
}

#[test]
fn a_backup_of_format_6_is_restored_whole() {
    assert_backup_is_restored_whole("8346dd5a");
}

#[test]
fn a_backup_of_the_last_release_is_restored_whole() {
    assert_backup_is_restored_whole("61beeb26");
}

fn assert_archive_is_restored_to_its_time(commit: &str) {
    let sandbox = Sandbox::new(&format!("fixture_archive_{commit}"));
    unpack(commit, &sandbox.directory);
    let time = std::fs::read_to_string(sandbox.directory.join("archived.time")).unwrap();
    assert_restores(&sandbox, "archive", &["--time", &time], &recorded(&sandbox.directory.join("archived.json")));
}

#[test]
fn an_archive_of_format_5_is_restored_to_its_time() {
    assert_archive_is_restored_to_its_time("31a6729f");
}

#[test]
fn an_archive_of_format_6_is_restored_to_its_time() {
    assert_archive_is_restored_to_its_time("8346dd5a");
}

#[test]
fn an_archive_of_the_last_release_is_restored_to_its_time() {
    assert_archive_is_restored_to_its_time("61beeb26");
}
