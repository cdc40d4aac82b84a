//! The autoscaler starts real processes, takes them into the ring and lets them go again.

use crate::{
    cluster::{Cluster, Sandboxes, name, wait_for},
    harness::{Client, DEADLINE, HANG},
    level::{Level, sized},
    load::{Load, Outcome, assert_all_there},
    tls::{Secure, run, succeeds},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{collections::BTreeMap, fs, path::Path, time::Duration};

/// The nodes that the autoscaler starts beside the first three. They outlive their parent, so the test ends them.
struct Provisioned<'a>(&'a Path);

impl Provisioned<'_> {
    fn running(&self) -> Vec<Pid> {
        let pid_of = |number: usize| {
            let directory = self.0.join(name(number));
            let pid: i32 = fs::read_to_string(directory.join("pid")).ok()?.trim().parse().ok()?;
            // The number may belong to another process by now.
            let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            Pid::from_raw(pid).filter(|_| command.contains(directory.to_str().unwrap()))
        };
        (4..=6).filter_map(pid_of).collect()
    }
}

impl Drop for Provisioned<'_> {
    fn drop(&mut self) {
        self.running().into_iter().for_each(|pid| kill_process(pid, Signal::KILL).unwrap_or_default());
    }
}

/// Starts three nodes with these settings of the autoscaler. No load but that of requests has a target.
fn start<'a>(sandboxes: &'a Sandboxes, settings: &'a [&'a str]) -> Cluster<'a> {
    let cluster = Cluster::start_by(sandboxes, move |number| {
        let arguments = crate::cluster::arguments(number, &sandboxes.members.iter().collect::<Vec<_>>(), &[]);
        let mut command = sandboxes.of(number).command(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        for setting in ["provisioner=process", "targets.cpu=0%", "targets.disk=0%"].iter().chain(settings) {
            command.args(["--set", &format!("autoscale.{setting}")]);
        }
        command
    });
    cluster.node(1).make_table("t", "lww", "lww");
    cluster
}

fn has_members(client: &Client, count: usize) -> bool {
    client.get("/v1/ring").json()["nodes"].as_array().unwrap().len() == count
        && client.get("/v1/plan").json()["transfer"].is_null()
}

fn wait_for_members(client: &Client, count: usize, within: Duration) {
    let took = wait_for(&format!("a ring of {count} nodes"), within, || has_members(client, count));
    println!("{count} nodes after {took:?}: {}", client.get("/v1/autoscale").json()["events"]);
}

#[test]
fn a_cluster_below_its_fewest_nodes_starts_a_process_and_gives_it_its_share() {
    let sandboxes = Sandboxes::new("cluster_autoscale", 3);
    let provisioned = Provisioned(&sandboxes.home.directory);
    let cluster = start(&sandboxes, &["min_nodes=4"]);
    let written: BTreeMap<String, String> =
        (0..sized(15, 50)).map(|number| (format!("t/lww/{number}"), "v".into())).collect();
    for (key, value) in &written {
        let answer = cluster.node(1).ask("PUT", &format!("/kv/{key}"), &[], value.as_bytes());
        assert_eq!(answer.status, 204, "{}", answer.text());
    }
    wait_for_members(cluster.node(1), 4, HANG);
    assert_eq!(provisioned.running().len(), 1);
    let added = Client::new(&sandboxes.home.address_of(4));
    wait_for("n4 to be ready", HANG, || added.is_ready());
    assert_all_there(&added, "/kv", "quorum", &written);
    cluster.assert_calm();
}

#[test]
fn a_process_that_is_added_to_a_secure_cluster_gets_its_certificate() {
    let secure =
        Secure::up_with("cluster_autoscale_secure", 3, &["autoscale.provisioner=process", "autoscale.min_nodes=4"]);
    let directory = secure.0.directory.join("kula-cluster");
    let _provisioned = Provisioned(&directory);
    let put = format!("--at {} --certs kula-cluster/certs put k v -c all", secure.url(4));
    wait_for("n4 to serve", HANG, || run(&mut secure.local(&put)).0 == Some(0));
    // An autoscaler that outlived n4 could start it again, on an address that the next test gets.
    succeeds(&mut secure.local("cluster kill n1 n2 n3"));
}

#[test]
fn load_makes_six_processes_of_three_and_its_end_three_again() {
    if Level::All.skips("the autoscaler decides from whole minutes, so this takes about seven") {
        return;
    }
    let sandboxes = Sandboxes::new("cluster_autoscale_trace", 3);
    let provisioned = Provisioned(&sandboxes.home.directory);
    let cluster = start(&sandboxes, &["max_nodes=6", "targets.operations=5", "window=1m", "rest=1m"]);
    let (first, within) = (cluster.clients(), Duration::from_secs(900));
    let load = Load { coordinators: &first, tables: &["t/lww"], tag: "rush", deadline: DEADLINE };
    let mut outcome = Outcome::default();
    wait_for("six members", within, || {
        load.step(&mut outcome, 16, || ());
        has_members(&first[0], 6)
    });
    load.assert_good(&outcome);
    assert_eq!(provisioned.running().len(), 3);
    wait_for_members(&first[0], 3, within);
    wait_for("the added processes to end", within, || provisioned.running().is_empty());
    assert_all_there(&first[1], "/kv", "quorum", &outcome.acknowledged);
    cluster.assert_calm();
}
