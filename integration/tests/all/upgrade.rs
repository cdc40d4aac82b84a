//! Three nodes go from the release before to this one, back, and forward again, one at a time and under load.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    cluster_grows::{commit, newcomer, wait_moved, waits},
    cluster_sstables::{sstable_bytes, write_bulk},
    harness::{Client, DEADLINE, HANG, Response, binary, target},
    level::Level,
    load::{Load, assert_all_there},
};
use std::{
    cell::Cell,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The only earlier release that CI builds.
pub const LAST_RELEASE: &str = "61beeb26";

/// The binary of an earlier commit. None at a level that does not build it, which lists the test as skipped.
pub fn released(commit: &str) -> Option<PathBuf> {
    let level = if commit == LAST_RELEASE { Level::Ci } else { Level::All };
    if level.skips(&format!("it needs a build of {commit}")) {
        return None;
    }
    let path = target().join(format!("previous/kula-{commit}"));
    assert!(path.exists(), "{} is missing; deploy/previous builds it", path.display());
    Some(path)
}

struct Rolling<'a> {
    cluster: Cluster<'a>,
    /// The binary with which the next node starts.
    release: &'a Cell<&'a Path>,
    acknowledged: BTreeMap<String, String>,
    steps: usize,
}

impl<'a> Rolling<'a> {
    fn start(sandboxes: &'a Sandboxes, release: &'a Cell<&'a Path>) -> Self {
        let cluster = Cluster::start_by(sandboxes, move |number| {
            let arguments = arguments(number, &[1, 2, 3].map(|seed| sandboxes.of(seed)), &[]);
            sandboxes.of(number).command_of(release.get(), &arguments.iter().map(String::as_str).collect::<Vec<_>>())
        });
        cluster.wait_linked();
        cluster.node(1).make_table("t", "lww", "lww");
        Rolling { cluster, release, acknowledged: BTreeMap::new(), steps: 0 }
    }

    fn wait_versions(&self, versions: [&str; 3]) {
        wait_for(&format!("every node to list the versions {versions:?}"), HANG, || {
            (1..=3).all(|number| {
                let status = self.cluster.node(number).get("/v1/status").json();
                status["nodes"].as_array().unwrap().iter().map(|node| node["version"].as_str()).eq(versions.map(Some))
            })
        });
    }

    /// Restarts a node with `release` while the other two have clients, and has it write each kind of file.
    fn restart(&mut self, number: usize, release: &'a Path) {
        self.release.set(release);
        self.steps += 1;
        let (cluster, tag) = (&mut self.cluster, format!("step{}", self.steps));
        let others = (1..=3).filter(|other| *other != number);
        let coordinators: Vec<Client> = others.map(|other| (**cluster.node(other)).clone()).collect();
        let tables = &["kv/default", "t/lww"];
        let load = Load { coordinators: &coordinators, tables, tag: &tag, deadline: DEADLINE };
        let (outcome, ()) = load.run(|| {
            // After a kill, one release replays the commit log of the other.
            if number == 2 {
                cluster.kill(number);
            } else {
                assert!(cluster.stop(number).success());
            }
            cluster.restart(number);
            cluster.wait_linked();
        });
        assert!(outcome.failed.is_empty() && outcome.wrong.is_empty(), "{:#?} {:#?}", outcome.failed, outcome.wrong);
        self.acknowledged.extend(outcome.acknowledged);
        cluster.wait_drained(HANG);
        cluster.node(number).make_table(&tag, "lww", "lww");
        // Each release drops what the other has created, and takes the name again.
        if self.steps > 1 {
            let dropped = cluster.node(number).ask("DELETE", "/v1/keyspaces/again", &[], b"");
            assert!(dropped.status < 300, "{}", dropped.text());
        }
        cluster.node(number).make_table("again", "lww", "lww");
        assert_eq!(cluster.node(number).get("/kv/again/lww/key").status, 404);
        assert_eq!(cluster.node(number).put("/kv/again/lww/key", &tag).status, 204);
        run_task(cluster.node(number), if number == 2 { "repair" } else { "flush" });
    }

    fn claim(&self, key: &str) -> Response {
        self.cluster.node(1).ask("PUT", &format!("/kv/t/lww/{key}"), &[("If-None-Match", "*")], b"v")
    }

    fn finalize(&self) -> Result<String, String> {
        let output = self.cluster.node(1).kula(&["upgrade", "finalize"]);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

fn run_task(node: &Client, kind: &str) {
    let body = serde_json::json!({ "kind": kind, "table": "t.lww" }).to_string();
    let started = node.ask("POST", "/v1/tasks", &[("Content-Type", "application/json")], body.as_bytes()).json();
    wait_for(&format!("the end of {started} on all nodes"), HANG, || {
        let all = node.get("/v1/tasks").json();
        let tasks = all["tasks"].as_array().unwrap().iter();
        tasks.filter(|task| task["id"] == started["id"] && task["state"] == "done").count() == 3
    });
}

// Promise: P18, R37, R38
#[test]
fn nodes_go_from_the_last_release_to_this_one_and_back_without_a_failed_request_until_the_upgrade_is_finalized() {
    let Some(old) = released(LAST_RELEASE) else { return };
    let (old, old_version) = (old.as_path(), "0.5.0");
    let (new, version) = (binary(), env!("CARGO_PKG_VERSION"));
    let (sandboxes, release) = (Sandboxes::new("upgrade", 3), Cell::new(old));
    let mut rolling = Rolling::start(&sandboxes, &release);
    rolling.restart(1, new);
    rolling.wait_versions([version, old_version, old_version]);
    (2..=3).for_each(|number| rolling.restart(number, new));
    (1..=3).for_each(|number| rolling.restart(number, old));
    rolling.wait_versions([old_version; 3]);
    (1..=2).for_each(|number| rolling.restart(number, new));
    let refusal = rolling.finalize().unwrap_err();
    assert!(refusal.contains("K0414") && refusal.contains("n3 knows only format 7"), "{refusal}");
    rolling.restart(3, new);
    rolling.wait_versions([version; 3]);
    assert_eq!([rolling.claim("before").status, rolling.claim("before").status], [204, 412]);
    assert!(rolling.finalize().unwrap().starts_with("the cluster writes format 8"));
    assert_eq!([rolling.claim("before").status, rolling.claim("after").status], [412, 204]);

    let Rolling { mut cluster, acknowledged, .. } = rolling;
    wait_for("n3 to have the format", HANG, || cluster.node(3).get("/v1/upgrade").json()["format"] == 8);
    cluster.kill(3);
    release.set(old);
    cluster.spawn(3);
    assert!(!cluster.is_ready_in_the_end(3) && sandboxes.of(3).log().contains("K0606"));
    release.set(new);
    cluster.restart(3);
    cluster.wait_linked();
    assert!(acknowledged.len() > 100, "too few writes to mean anything: {}", acknowledged.len());
    for number in 1..=3 {
        assert_all_there(cluster.node(number), "/kv", "quorum", &acknowledged);
    }
    cluster.assert_calm();
}

#[test]
fn a_node_joins_a_cluster_of_the_last_release_and_leaves_after_finalizing() {
    let Some(old) = released(LAST_RELEASE) else { return };
    let (sandboxes, release) = (Sandboxes::new("upgrade_moves", 3), Cell::new(old.as_path()));
    let mut rolling = Rolling::start(&sandboxes, &release);
    let bulk = write_bulk(rolling.cluster.node(1));
    let spare = sandboxes.home.member("n4", &sandboxes.home.address_of(4));
    let (mut new, first) = (newcomer(&spare, 4, &sandboxes), (**rolling.cluster.node(1)).clone());
    wait_for("n4 to wait", HANG, || waits(&first, "n4"));
    commit(&first, &[serde_json::json!({ "change": "join", "node": "n4" })]);
    wait_moved(&first);
    new.wait_ready();
    assert_all_there(&new, "/kv", "all", &bulk);

    release.set(binary());
    for number in 1..=3 {
        assert!(rolling.cluster.stop(number).success());
        rolling.cluster.spawn_with(number, &["--set", "streaming.sstables_from=1"]);
        rolling.cluster.wait_ready(number);
    }
    wait_for("the finalizing", HANG, || rolling.finalize().is_ok());
    commit(&first, &[serde_json::json!({ "change": "leave", "node": "n4" })]);
    wait_moved(&first);
    assert!(sstable_bytes(&first) > 0);
    assert_all_there(&first, "/v1/replica", "", &bulk);
}
