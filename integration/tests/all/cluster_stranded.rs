//! A data centre is renamed or closed while a keyspace has all its replicas there: the data stays.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    cluster_grows::{plan, wait_moved},
    harness::{Client, HANG, Sandbox},
    level::sized,
    load::assert_all_there,
    restore_table,
};
use std::{collections::BTreeMap, io::Read, process::Stdio};

fn kula(client: &Client, line: &str) -> Result<String, String> {
    let output = client.kula(&line.split(' ').collect::<Vec<_>>());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Plans `changes`, which are refused until the replication of the keyspace goes from `before` to `after` with them.
fn data_survives(test: &str, dcs: &[&str], changes: &[&str], before: &str, after: &str) {
    let sandboxes = Sandboxes::new(test, dcs.len());
    let cluster = Cluster::start_by(&sandboxes, |number| {
        let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
        let mut command = sandboxes.of(number).command(&[]);
        command.args(arguments(number, &seeds, &["--set", &format!("node.dc={}", dcs[number - 1])]));
        command
    });
    cluster.wait_linked();
    let n1 = cluster.node(1);
    kula(n1, &format!("keyspace create m --rf {before}")).unwrap();
    kula(n1, "table create m.t").unwrap();
    let written: BTreeMap<_, _> = (0..sized(20, 100)).map(|key| (format!("m/t/{key}"), key.to_string())).collect();
    for (key, value) in &written {
        assert_eq!(n1.at_level("all").put(&format!("/kv/{key}"), value).status, 204);
    }

    for change in changes {
        kula(n1, change).unwrap();
    }
    let refusal = kula(n1, "keyspace create early --rf east=2").unwrap_err();
    assert!(refusal.contains("data centres that have nodes"), "a planned data centre has none yet: {refusal}");
    let commit = |flags: &str| kula(n1, &format!("plan commit --version {}{flags}", plan(n1)["version"]));
    for flags in ["", " --accept-loss"] {
        let refusal = commit(flags).unwrap_err();
        assert!(refusal.contains("keyspace m would have no replica"), "{refusal}");
        assert!(refusal.contains(" keyspace alter m --rf"), "{refusal}");
    }
    let shown = kula(n1, "plan show").unwrap();
    assert!(shown.contains("keyspace m would have no replica") && !shown.contains("plan commit"), "{shown}");
    assert_eq!(plan(n1)["outcome"]["copies_after"], 0);

    kula(n1, &format!("keyspace alter m --rf {after}")).unwrap();
    assert_eq!(plan(n1)["outcome"]["copies_after"], 2);
    commit("").unwrap();
    assert_all_there(n1, "/kv", "quorum", &written);
    wait_moved(n1);
    assert_all_there(n1, "/kv", "all", &written);
    cluster.assert_calm();
}

#[test]
fn a_data_centre_is_renamed_only_together_with_its_keyspaces() {
    let moves = ["n1", "n2", "n3"].map(|node| format!("plan move {node} --dc east --rack rack1"));
    data_survives("stranded_rename", &["dc1"; 3], &moves.each_ref().map(String::as_str), "dc1=2", "east=2");
}

#[test]
fn a_data_centre_is_closed_only_if_its_keyspaces_get_other_replicas() {
    let dcs = ["dc1", "dc2", "dc1", "dc2"];
    data_survives("stranded_close", &dcs, &["plan leave n2", "plan leave n4"], "dc2=2", "dc1=2");
}

/// A script would go on to switch off nodes that still have the only replicas.
#[test]
fn a_commit_that_waits_fails_if_its_transfer_is_aborted() {
    let sandboxes = Sandboxes::new("stranded_abort", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let n1 = Client::clone(cluster.node(1));
    kula(&n1, "keyspace alter kv --rf 2").unwrap();
    // The transfer cannot end while a replica is down.
    assert!(cluster.stop(3).success());
    std::thread::scope(|scope| {
        let commit = scope.spawn(|| kula(&n1, &format!("plan commit --wait --version {}", plan(&n1)["version"])));
        wait_for("the transfer to begin", HANG, || !plan(&n1)["transfer"].is_null());
        kula(&n1, "keyspace create meanwhile --rf 2").unwrap();
        kula(&n1, "plan abort").unwrap();
        cluster.restart(3);
        assert!(commit.join().unwrap().unwrap_err().contains("aborted: "));
    });
}

#[test]
fn a_commit_that_waits_outlives_the_node_that_it_was_sent_to() {
    let sandboxes = Sandboxes::new("wait_elsewhere", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let n1 = Client::clone(cluster.node(1));
    kula(&n1, "keyspace alter kv --rf 2").unwrap();
    // The transfer cannot end while a replica is down.
    assert!(cluster.stop(3).success());
    let line = format!("plan commit --wait --version {}", plan(&n1)["version"]);
    let mut commit = restore_table::kula(&n1, &line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The first line of progress shows that the command knows the members.
    commit.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let has_transfer = |node: &Client| !plan(node)["transfer"].is_null();
    wait_for("n2 to know the transfer", HANG, || has_transfer(cluster.node(2)));
    cluster.kill(1);
    cluster.restart(3);
    cluster.wait_down(1);
    cluster.restart(1);
    let output = commit.wait_with_output().unwrap();
    assert!(output.status.success() && output.stdout.starts_with(b"done: ring"), "{output:?}");
    wait_moved(cluster.node(2));
}

#[test]
fn a_replication_factor_that_is_set_back_replaces_the_planned_one() {
    let sandboxes = Sandboxes::new("rf_set_back", 2);
    let cluster = Cluster::start(&sandboxes);
    for rf in ["1", "3"] {
        assert!(cluster.node(1).kula(&["keyspace", "alter", "kv", "--rf", rf]).status.success());
    }
    assert_eq!(cluster.node(1).get("/v1/keyspaces/kv").json()["rf_planned"], 3);
}
