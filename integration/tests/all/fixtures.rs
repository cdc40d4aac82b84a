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
#[derive(Deserialize)]
struct Read {
    /// The path of a scan, or a `SELECT`.
    query: String,
    rows: Vec<Value>,
    /// The end of the rows' TTL, in seconds since 1970.
    expires: Option<u64>,
}

/// A lifetime under which the fixtures' snapshots have not expired.
const SNAPSHOTS_KEPT: &[&str] = &["--set", "storage.auto_snapshot=100years"];
/// The same for their change logs too.
const HISTORY_KEPT: &[&str] = &["--set", "storage.auto_snapshot=100years", "--set", "changes.keep=100years"];

fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn unpack(commit: &str, directory: &Path) -> Vec<Read> {
    let archive = format!("{}/../../integration/fixtures/{commit}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    succeeded(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(directory).output().unwrap());
    recorded(&directory.join("reads.json"))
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

fn assert_whole(node: &Client, reads: &[Read]) {
    for Read { query, rows, .. } in reads {
        let is_scan = query.starts_with('/');
        let text = match is_scan {
            true => node.ask("GET", query, &[("Kula-Consistency", "one")], b"").text(),
            false => succeeded(node.kula(&["cql", "--output", "json", "-e", query])),
        };
        let found: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(found.len(), rows.len(), "{query}: {text}");
        for (found, recorded) in found.iter().zip(rows) {
            let is_same = if is_scan { is_same_entry(found, recorded) } else { found == recorded };
            assert!(is_same, "{query}: {found} is not {recorded}");
        }
    }
}

fn run_task(node: &Client, task: &str) {
    let id = succeeded(node.kula(&[task]));
    wait_for(&format!("the {task} on both nodes"), HANG, || {
        let all = node.get("/v1/tasks").json();
        let parts = all["tasks"].as_array().unwrap().iter();
        parts.filter(|part| part["id"] == id.trim() && part["state"] == "done").count() == 2
    });
}

fn assert_opens_whole(commit: &str, format: u8) {
    let sandboxes = Sandboxes::new(&format!("fixture_{commit}"), 2);
    let reads = unpack(commit, &sandboxes.home.directory);
    let key = key_setting(&sandboxes.home.directory);
    let further = Vec::from_iter(key.iter().flat_map(|key| ["--set", key]));
    let mut cluster = Cluster::start_with(&sandboxes, &further);
    cluster.wait_linked();
    // A ring from before cluster formats existed counts as format 2.
    assert_eq!(cluster.node(1).get("/v1/status").json()["format"], format.max(2));
    for row in &reads.iter().find(|read| read.query == "/kv/hinted/lww").unwrap().rows {
        let path = format!("/v1/replica/hinted/lww/{}", row["key"].as_str().unwrap());
        wait_for(&format!("the hint for {path}"), HANG, || cluster.node(2).get(&path).text() == "hinted");
    }
    assert_whole(cluster.node(1), &reads);

    // A scrub reads every byte, and a compaction merges the old SSTables with new ones.
    for task in ["scrub", "flush", "compact"] {
        run_task(cluster.node(1), task);
    }
    for number in 1..=2 {
        assert!(cluster.stop(number).success());
        cluster.restart(number);
    }
    cluster.wait_linked();
    assert_whole(cluster.node(2), &reads);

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
    assert_opens_whole("7f631c4", 1);
}

#[test]
fn directories_of_format_2_open_whole() {
    assert_opens_whole("25c1d2c5", 2);
}

#[test]
fn directories_of_format_3_open_whole() {
    assert_opens_whole("615e5a7a", 3);
}

#[test]
fn directories_of_format_4_open_whole() {
    assert_opens_whole("0ef3b95b", 4);
}

#[test]
fn directories_of_format_5_open_whole() {
    assert_opens_whole("31a6729f", 5);
}

#[test]
fn encrypted_directories_of_format_6_open_whole() {
    assert_opens_whole("8346dd5a", 6);
}

#[test]
fn encrypted_directories_of_format_7_open_whole() {
    assert_opens_whole("61beeb26", 7);
}

/// The events about rows, in an order that does not depend on which log answers first.
fn row_events(feed: &str) -> BTreeSet<String> {
    let events = feed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let of_rows = events.filter(|event| event["op"] != "mark" && event["op"] != "schema");
    of_rows.map(|event| json!([event["op"], event["key"], event["row"], event["timestamp"]]).to_string()).collect()
}

#[test]
fn the_cursor_the_snapshots_and_the_dropped_names_of_format_5_serve_before_and_after_the_upgrade_is_finalized() {
    let sandboxes = Sandboxes::new("fixture_history", 2);
    let home = &sandboxes.home.directory;
    let mut reads = unpack("31a6729f", home);
    // Only n1 has these rows until its hints arrive.
    reads.retain(|read| read.query != "/kv/hinted/lww");
    let [cursor, changes] = ["cursor", "changes.jsonl"].map(|name| std::fs::read_to_string(home.join(name)).unwrap());
    let assert_serves = |node: &Client| {
        assert_whole(node, &reads);
        let feed = succeeded(node.kula(&["changes", "old.scores", "--once", "--cursor", &cursor]));
        assert_eq!(row_events(&feed), row_events(&changes));
    };
    let mut cluster = Cluster::start_with(&sandboxes, HISTORY_KEPT);
    cluster.wait_linked();
    assert_serves(cluster.node(1));
    // The scales of keys are bytes of format 6.
    let cql = |node: usize, text: &str| succeeded(cluster.node(node).kula(&["cql", "--output", "json", "-e", text]));
    cql(
        1,
        "CREATE TABLE kv.prices (k int, c decimal, PRIMARY KEY (k, c)); INSERT INTO kv.prices (k, c) VALUES (1, 1.50)",
    );
    succeeded(cluster.node(1).kula(&["upgrade", "finalize"]));
    assert_serves(cluster.node(2));
    let prices = cql(1, "INSERT INTO kv.prices (k, c) VALUES (1, 2.50); SELECT c FROM kv.prices");
    assert_eq!(Vec::from_iter(prices.lines()), [r#"{"c":"1.5"}"#, r#"{"c":"2.50"}"#]);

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
    assert_whole(cluster.node(2), &[Read { query: "SELECT * FROM ended.t".into(), rows: Vec::new(), expires: None }]);
    for table in ["old.gone", "old.emptied"] {
        succeeded(cluster.node(1).kula(&["table", "restore", table]));
    }
    assert_whole(cluster.node(2), &recorded(&home.join("restored.json")));
    cluster.assert_calm();
}

#[test]
fn the_audit_the_settings_the_cursor_and_the_snapshots_of_format_6_stay_in_force() {
    let sandboxes = Sandboxes::new("fixture_audit", 2);
    let home = &sandboxes.home.directory;
    unpack("8346dd5a", home);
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
    assert_whole(cluster.node(2), &recorded(&home.join("restored.json")));
    cluster.assert_calm();
}

#[test]
fn at_format_6_a_node_gives_only_its_own_audit_and_says_so_and_compact_tables_are_refused() {
    let sandboxes = Sandboxes::new("fixture_audit_gathered", 2);
    unpack("8346dd5a", &sandboxes.home.directory);
    let key = key_setting(&sandboxes.home.directory).unwrap();
    let further = ["--set", &key];
    let cluster = Cluster::start_with(&sandboxes, &further);
    cluster.wait_linked();
    let cql = |number, text| cluster.node(number).kula(&["cql", "-e", text]);
    succeeded(cql(2, "SELECT v FROM old.audited"));
    let audit = |number| {
        let Output { status, stdout, stderr } =
            cluster.node(number).kula(&["audit", "-t", "old.audited", "--output", "json"]);
        let [lines, said] = [stdout, stderr].map(|text| String::from_utf8(text).unwrap());
        let nodes = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["node"].clone());
        let nodes = BTreeSet::from_iter(nodes.map(|node| node.as_str().unwrap().to_owned()));
        (status.code().unwrap(), Vec::from_iter(nodes).join(" "), said)
    };
    for (number, own, other) in [(1, "n1", "n2"), (2, "n2", "n1")] {
        let (code, nodes, said) = audit(number);
        assert_eq!((code, &*nodes), (3, own), "{said}");
        let warning = format!("lacks lines of {other}: before `kula upgrade finalize`");
        assert!(said.contains(&warning) && said.contains("not upgraded"), "{said}");
    }
    let create = "CREATE TABLE old.compact (k int, c int, v int, PRIMARY KEY (k, c)) WITH COMPACT STORAGE";
    let refused = cql(1, create);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("finalize"), "{refused:?}");

    succeeded(cluster.node(1).kula(&["upgrade", "finalize"]));
    assert_eq!(audit(1), (0, "n1 n2".into(), String::new()));
    succeeded(cql(1, create));
}

#[test]
fn snapshots_and_paxos_state_of_format_4_serve_before_and_after_the_upgrade_is_finalized() {
    let sandboxes = Sandboxes::new("fixture_snapshots", 2);
    let reads = unpack("0ef3b95b", &sandboxes.home.directory);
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
    assert_whole(cluster.node(2), &recorded(&sandboxes.home.directory.join("restored.json")));
    assert_whole(cluster.node(2), &reads[reads.iter().position(|read| read.query.contains("old.people")).unwrap()..]);
    cluster.assert_calm();
}

#[test]
fn an_index_of_vectors_from_before_the_upgrade_is_finalized_stays_exact_until_it_is_created_again() {
    let sandboxes = Sandboxes::new("fixture_vectors", 2);
    unpack("0ef3b95b", &sandboxes.home.directory);
    let cluster = Cluster::start_with(&sandboxes, SNAPSHOTS_KEPT);
    cluster.wait_linked();
    let node = cluster.node(1);
    let run = |statements: &str| node.kula(&["cql", "-e", statements]);
    let has_mode = |table| succeeded(node.kula(&["table", "show", table, "--output", "json"])).contains("search_mode");
    let create = "CREATE INDEX IF NOT EXISTS i ON old.fresh (v) USING 'sai'";
    succeeded(run("CREATE TABLE old.fresh (k int PRIMARY KEY, v vector<float, 128>)"));
    let refused = run(&format!("{create} WITH OPTIONS = {{'search_mode': 'approximate'}}"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("kula upgrade finalize"), "{refused:?}");
    succeeded(run(create));
    succeeded(node.kula(&["upgrade", "finalize"]));
    succeeded(run(&format!("{create}; CREATE INDEX IF NOT EXISTS ON old.fresh (v) USING 'sai'")));
    assert!(!has_mode("old.people") && !has_mode("old.fresh"));

    // The cosine to the first vector falls as the key rises.
    let vector = |key: usize| format!("[40, {key}{}]", ", 0".repeat(126));
    let insert = |key| format!("INSERT INTO old.fresh (k, v) VALUES ({key}, {});", vector(key));
    succeeded(run(&String::from_iter((0..40).map(insert))));
    run_task(node, "flush");
    let query = format!("SELECT k FROM old.fresh ORDER BY v ANN OF {} LIMIT 10", vector(0));
    let nearest = [Read { query, rows: (0..10).map(|key| json!({ "k": key })).collect(), expires: None }];
    let searched_bytes = || {
        let index = |node: &Client| {
            let shown = succeeded(node.kula(&["table", "show", "old.fresh", "--output", "json"]));
            serde_json::from_str::<Value>(&shown).unwrap()["indexes"][0].clone()
        };
        wait_for("the index", HANG, || (1..=2).all(|number| index(cluster.node(number))["state"] == "ready"));
        assert_whole(node, &nearest);
        index(node)["disk_bytes"].as_u64().unwrap()
    };
    let exact_bytes = searched_bytes();
    // So few vectors are searched exactly in either mode. An index without codes must be, whatever its size.
    succeeded(run(&format!("DROP INDEX old.i; {create}")));
    assert!(has_mode("old.fresh"));
    assert!((1..searched_bytes()).contains(&exact_bytes), "only the new index has codes");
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
    assert_whole(&node, reads);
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
