//! Clusters of earlier releases that were killed at work are converted, and finish that work (`integration/fixtures/README.md`).

use crate::{
    backup::files,
    cluster::{Cluster, Sandboxes, arguments, name, states_of, wait_for},
    cluster_grows::{commit, newcomer, wait_moved, waits},
    cluster_seal::compact,
    fixtures::{Read, assert_whole, differs, extract, row_events},
    harness::{Client, HANG, Node, Sandbox, binary, program, refused},
    level::Level,
    restore_table::kula,
    tls::{fails_with, succeeds},
    upgrade::{LAST_RELEASE, released},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, path::PathBuf, process::Command};

/// The rounds of the fixtures' tables follow each other at once.
const ROUNDS: &str = "repair.seal_every=1s";

#[derive(Deserialize)]
struct Expected {
    format: u8,
    nodes: Vec<String>,
    settings: Vec<String>,
    has: Vec<String>,
    login: Option<BTreeMap<String, String>>,
    restore: Option<Value>,
    cursor: Option<Value>,
    reads: Vec<Read>,
}

struct Fixture {
    sandboxes: Sandboxes,
    expected: Expected,
}

/// `kula upgrade convert` for a node's directory.
pub fn convert(sandbox: &Sandbox) -> Command {
    let mut command = program();
    command.args(["upgrade", "convert", "--data"]).arg(sandbox.data());
    command
}

fn contents(sandbox: &Sandbox) -> BTreeMap<PathBuf, Vec<u8>> {
    files(&sandbox.data()).into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

fn sstables(sandbox: &Sandbox) -> BTreeMap<PathBuf, Vec<u8>> {
    contents(sandbox).into_iter().filter(|(file, _)| file.extension().is_some_and(|ending| ending == "db")).collect()
}

/// The time up to which a table is sealed around one key.
fn sealed_until(node: &Client, table: &str) -> Value {
    node.get(&format!("/v1/tombstone/{table}/k0")).json()["sealed_until"].take()
}

impl Fixture {
    fn unpack(test: &str, fixture: &str, nodes: usize) -> Self {
        let sandboxes = Sandboxes::new(&format!("convert_{test}_{fixture}"), nodes);
        extract(&format!("busy-{fixture}"), &sandboxes.home.directory);
        let expected: Expected =
            serde_json::from_slice(&fs::read(sandboxes.home.directory.join("expected.json")).unwrap()).unwrap();
        assert_eq!(expected.nodes.len(), nodes);
        Fixture { sandboxes, expected }
    }

    fn has(&self, work: &str) -> bool {
        self.expected.has.iter().any(|item| item == work)
    }

    fn command_of(&self, binary: &std::path::Path, number: usize) -> Command {
        let mut arguments = arguments(number, &[1, 2, 3].map(|seed| self.sandboxes.of(seed)), &[]);
        arguments.extend(self.expected.settings.iter().map(|setting| format!("--set={setting}")));
        self.sandboxes.of(number).command_of(binary, &Vec::from_iter(arguments.iter().map(String::as_str)))
    }

    fn command(&self, number: usize) -> Command {
        let mut command = self.command_of(binary(), number);
        command.args(["--set", ROUNDS]);
        command
    }

    fn spawn(&self, number: usize) -> Node<'_> {
        Node::spawn(self.sandboxes.of(number), self.command(number))
    }

    /// Converts a directory, which is refused untouched before, if it needs that.
    fn convert(&self, number: usize) {
        let sandbox = self.sandboxes.of(number);
        let is_old = self.expected.format < 7 || (self.has("rings of two formats") && number == 2);
        if is_old {
            let before = contents(sandbox);
            let (exit, said) = refused(self.command(number));
            let words = ["K0634", "0.5.0", "kula upgrade convert"];
            assert!(exit != Some(0) && words.iter().all(|word| said.contains(word)), "{said}");
            assert!(contents(sandbox) == before);
        }
        let before = sstables(sandbox);
        assert_eq!(succeeds(&mut convert(sandbox)).contains("is converted"), is_old);
        assert!(succeeds(&mut convert(sandbox)).contains("needs no conversion"));
        assert!(sstables(sandbox) == before);
    }

    /// Starts n1 and n2, converted.
    fn start_two(&self) -> [Node<'_>; 2] {
        (1..=2).for_each(|number| self.convert(number));
        let mut nodes = [1, 2].map(|number| self.spawn(number));
        nodes.iter_mut().for_each(Node::wait_ready);
        wait_for("a quorum", HANG, || nodes.iter().all(|node| node.get("/kv/busy/missed_lww/k0").status == 404));
        nodes
    }

    /// The tables that n1 and n2 have whole without n3.
    fn reads_without_n3(&self) -> Vec<Read> {
        self.expected.reads.iter().filter(|read| read.needs.is_empty()).cloned().collect()
    }

    fn finish_work(&self, node: &Client) {
        if let Some(restore) = &self.expected.restore {
            let store = self.sandboxes.home.directory.join(restore["folder"].as_str().unwrap());
            let mut command = kula(node, &format!("backup restore --from file://{}", store.display()));
            succeeds(command.env("KULA_BACKUP_PASSPHRASE", restore["passphrase"].as_str().unwrap()));
        }
        wait_moved(node);
        for read in &self.expected.reads {
            // Hints, guests and the rest of a batch arrive by themselves.
            wait_for(&read.query, HANG, || differs(node, read, "all").is_none());
        }
    }

    fn assert_feed_resumes(&self, node: &Client) {
        let Some(cursor) = &self.expected.cursor else { return };
        let [table, from] = ["table", "cursor"].map(|field| cursor[field].as_str().unwrap());
        let feed = succeeds(&mut kula(node, &format!("changes {table} --once --cursor {from}")));
        let recorded = Vec::from_iter(cursor["events"].as_array().unwrap().iter().map(Value::to_string));
        assert_eq!(row_events(&feed), row_events(&recorded.join("\n")));
    }
}

/// Two rounds and a compaction purge the tombstones, so a replica that still had a deleted row would bring it back.
fn assert_no_row_returns(node: &Client, reads: &[Read]) {
    for _ in 0..2 {
        let tables = ["busy/missed_lww", "busy/missed_bucket", "busy/purged_lww"];
        for (table, before) in tables.map(|table| (table, sealed_until(node, table))) {
            wait_for(&format!("a seal round of {table}"), HANG, || sealed_until(node, table) != before);
        }
    }
    compact(node);
    for level in ["one", "all"] {
        assert_whole(node, reads, level);
    }
}

fn finalize(node: &Client) {
    wait_for("the finalizing", HANG, || node.kula(&["upgrade", "finalize"]).status.success());
}

fn assert_converts(name: &str, nodes: usize) {
    let fixture = Fixture::unpack("whole", name, nodes);
    (1..=nodes).for_each(|number| fixture.convert(number));
    let mut cluster = Cluster::start_by(&fixture.sandboxes, |number| fixture.command(number));
    assert_eq!(cluster.node(2).get("/v1/status").json()["format"], 7);
    fixture.finish_work(cluster.node(1));
    fixture.assert_feed_resumes(cluster.node(2));
    assert_no_row_returns(cluster.node(2), &fixture.expected.reads);
    if fixture.has("paxos") {
        let line = ["cql", "-e", "UPDATE busy.paxos_rows SET v = 'second' WHERE k = 'k1' IF v = 'second'"];
        assert!(succeeds(kula(cluster.node(3), "--output json").args(line)).contains("true"));
    }

    // The ring that only one member had accepted is decided or replaced by now.
    finalize(cluster.node(1));
    cluster.kill_all();
    let roles = Vec::from_iter(fixture.expected.login.iter().map(|_| "--set=auth.roles=true"));
    (1..=nodes).for_each(|number| cluster.spawn_with(number, &roles));
    (1..=nodes).for_each(|number| cluster.wait_ready(number));
    if let Some(login) = &fixture.expected.login {
        let run = |query: &str| {
            let mut command = kula(cluster.node(1), &format!("--user {} cql -e", login["role"]));
            command.arg(query).env("KULA_PASSWORD", &login["password"]);
            command
        };
        wait_for("the login", HANG, || run(&login["may"]).output().unwrap().status.success());
        fails_with(&mut run(&login["may_not"]), &["SELECT"]);
    } else {
        cluster.wait_linked();
        assert_whole(cluster.node(3), &fixture.expected.reads, "one");
    }
    cluster.assert_calm();
}

macro_rules! converts {
    ($($test:ident: $level:ident, $name:literal, $nodes:literal;)*) => {$(
        #[test]
        fn $test() {
            if !Level::$level.skips("it waits for seal rounds") {
                assert_converts($name, $nodes);
            }
        }
    )*};
}

converts! {
    format_1_finishes_its_work: Ci, "7f631c4", 3;
    format_2_finishes_its_transfer: Ci, "25c1d2c5", 4;
    format_3_finishes_its_restore: Ci, "615e5a7a", 3;
    format_4_finishes_its_work: Ci, "0ef3b95b", 3;
    format_5_finishes_its_work: Ci, "31a6729f", 3;
    format_5_finishes_its_restore: All, "31a6729f-restore", 3;
    format_6_finishes_its_work: All, "8346dd5a", 3;
    format_6_finishes_its_transfer: Ci, "8346dd5a-transfer", 4;
    the_last_release_finishes_its_work: Ci, "61beeb26", 3;
    the_last_release_before_finalizing_finishes_its_work: Ci, "unfinalized", 3;
    the_last_release_killed_while_finalizing_finishes_its_work: Ci, "finalizing", 3;
    the_last_release_with_data_of_format_2_finishes_its_work: All, "from-2", 3;
}

/// n1 and n2 serve at `QUORUM`, and wait for n3, which may hold the only copy of a write at `ANY`.
fn assert_serves_and_seals_nothing(fixture: &Fixture, [first, second]: &[Node<'_>; 2]) {
    let tables = ["busy/missed_lww", "hinted/lww"];
    let before = tables.map(|table| sealed_until(first, table));
    assert_whole(second, &fixture.reads_without_n3(), "quorum");
    assert_eq!(second.at_level("quorum").put("/kv/kv/default/meanwhile", "v").status, 204);
    wait_for("rounds that wait for n3", HANG, || {
        let status = String::from_utf8(first.kula(&["status"]).stdout).unwrap();
        status.lines().any(|line| line.contains("K0220") && line.contains("n3"))
    });
    assert_eq!(tables.map(|table| sealed_until(first, table)), before);
}

#[test]
fn two_members_wait_for_the_third_which_comes_back_converted_with_its_writes_at_any() {
    let fixture = Fixture::unpack("back", "0ef3b95b", 3);
    let nodes = fixture.start_two();
    assert_serves_and_seals_nothing(&fixture, &nodes);
    fixture.convert(3);
    let mut third = fixture.spawn(3);
    third.wait_ready();
    fixture.finish_work(&third);
    assert_no_row_returns(&nodes[1], &fixture.expected.reads);
}

#[test]
fn two_members_wait_for_the_third_until_it_is_removed() {
    let fixture = Fixture::unpack("removed", "31a6729f", 3);
    let nodes = fixture.start_two();
    assert_serves_and_seals_nothing(&fixture, &nodes);
    // Some keyspaces have only one replica.
    succeeds(&mut kula(&nodes[0], "plan remove n3"));
    let commit = || {
        let version = nodes[0].get("/v1/plan").json()["version"].take();
        kula(&nodes[0], &format!("plan commit --version {version} --accept-loss --yes"))
            .output()
            .unwrap()
            .status
            .success()
    };
    wait_for("the removal", HANG, commit);
    wait_moved(&nodes[0]);
    assert_no_row_returns(&nodes[1], &fixture.reads_without_n3());
}

fn assert_refused_by_all(fixture: &str, release: &str) {
    let Some(old) = released(release) else { return };
    let fixture = Fixture::unpack("refused", fixture, 3);
    let (nodes, sandboxes) = (fixture.start_two(), &fixture.sandboxes);
    let spare = sandboxes.home.member("n4", &sandboxes.home.address_of(4));
    let later = newcomer(&spare, 4, sandboxes);
    wait_for("n4 to wait", HANG, || waits(&nodes[0], "n4"));
    commit(&nodes[0], &[json!({ "change": "join", "node": "n4" })]);

    let mut command = fixture.command_of(&old, 3);
    command.arg(format!("--seed={}:7000", spare.address));
    let third = Node::spawn(sandboxes.of(3), command);
    for sandbox in [sandboxes.of(1), sandboxes.of(2), &spare] {
        let is_refusal = |line: &str| ["peer_refused", "protocol versions", "n3"].iter().all(|it| line.contains(it));
        wait_for(&format!("the refusal at {}", sandbox.address), HANG, || sandbox.log().lines().any(is_refusal));
    }
    for node in nodes.iter().chain([&later]) {
        assert!(!states_of(node).contains(&(name(3), "up".into())));
    }
    assert!(!sandboxes.of(3).log().contains("link_up"));
    third.kill();
    // The refused node has lost nothing.
    assert!(succeeds(&mut convert(sandboxes.of(3))).contains("is converted"));
    let mut third = fixture.spawn(3);
    third.wait_ready();
    fixture.finish_work(&third);
}

#[test]
fn every_node_of_a_converted_cluster_refuses_the_last_release_before_finalizing() {
    assert_refused_by_all("unfinalized", LAST_RELEASE);
}

#[test]
fn every_node_of_a_converted_cluster_refuses_the_release_before_the_last() {
    assert_refused_by_all("8346dd5a", "8346dd5a");
}

#[test]
fn a_conversion_refuses_a_wrong_directory_a_missing_key_another_user_and_a_running_node() {
    let sandboxes = Sandboxes::new("convert_refusals", 2);
    let sandbox = sandboxes.of(1);
    fails_with(&mut convert(sandbox), &["no node has run"]);
    assert!(!sandbox.data().exists());
    extract("8346dd5a", &sandboxes.home.directory);
    let before = contents(sandbox);
    fails_with(&mut convert(sandbox), &["K0630"]);
    // Only root can give a file away.
    if std::os::unix::fs::chown(sandbox.data().join("identity"), Some(4_242), None).is_ok() {
        fails_with(&mut convert(sandbox), &["belong to user 4242", "sudo -u"]);
    }
    assert!(contents(sandbox) == before);

    let _running = Node::start(&sandboxes.home, &[]);
    fails_with(&mut convert(&sandboxes.home), &["K0604"]);
}

#[test]
fn a_new_node_ends_when_a_cluster_that_is_not_finalized_takes_it_in() {
    let Some(old) = released(LAST_RELEASE) else { return };
    let fixture = Fixture::unpack("newcomer", "unfinalized", 3);
    let cluster = Cluster::start_by(&fixture.sandboxes, |number| fixture.command_of(&old, number));
    let spare = fixture.sandboxes.home.member("n4", &fixture.sandboxes.home.address_of(4));
    let mut new = newcomer(&spare, 4, &fixture.sandboxes);
    wait_for("n4 to wait", HANG, || waits(cluster.node(1), "n4"));
    commit(cluster.node(1), &[json!({ "change": "join", "node": "n4" })]);
    assert!(!new.wait().success() && spare.log().contains("finalized under 0.5.0 or converted"), "{}", spare.log());
}
