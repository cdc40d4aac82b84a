//! Backups, restores and other work on a keyspace while nodes are down that it can do without.

use crate::{
    backup::{backup, json_of, store_in, write},
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    cluster_grows::{commit, commit_accepting_loss, plan, wait_moved},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{fails_with, run},
};
use kula_cql::{client::Config, protocol::Consistency};
use serde_json::json;

fn start(sandboxes: &Sandboxes, count: usize, setting: fn(usize) -> String) -> Cluster<'_> {
    Cluster::start_by(sandboxes, move |number| {
        let seeds = Vec::from_iter((1..=count).map(|number| sandboxes.of(number)));
        let arguments = arguments(number, &seeds, &["--set", &setting(number)]);
        sandboxes.of(number).command(&Vec::from_iter(arguments.iter().map(String::as_str)))
    })
}

#[test]
fn work_on_a_keyspace_does_not_miss_a_node_of_a_data_centre_without_its_replicas() {
    let sandboxes = Sandboxes::new("backup_stranger", 3);
    let mut cluster = start(&sandboxes, 3, |number| format!("node.dc=dc{}", number.div_ceil(2)));
    let (n1, cql) = (cluster.clients().remove(0), sandboxes.cql(1, Config::default()));
    script(&cql, "CREATE KEYSPACE a WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}");
    script(&cql, "CREATE TABLE a.t (k int PRIMARY KEY, v int); INSERT INTO a.t (k) VALUES (1) USING TIMESTAMP 5");
    cluster.kill(3);
    cluster.wait_down(3);
    let (code, said) = run(&mut backup(&n1, "create --to", &store_in(&sandboxes.home)));
    assert!(code == Some(3) && said.contains("kv.default: tokens") && !said.contains("a.t: tokens"), "{said}");
    let task = json_of(&mut kula(&n1, "repair a.t"))["id"].take();
    let lines = [format!("task watch {}", task.as_str().unwrap()), "repair kv.default".into()];
    assert_eq!(lines.map(|line| run(&mut kula(&n1, &line)).0), [Some(0), Some(3)]);
    script(&cql, "ALTER TABLE a.t DROP v USING TIMESTAMP 9");
}

#[test]
fn a_strict_keyspace_is_backed_up_and_restored_without_a_rack_whose_nodes_are_then_replaced() {
    let sandboxes = Sandboxes::new("backup_racks", 5);
    let mut cluster = start(&sandboxes, 5, |number| format!("node.rack=r{}", number % 3));
    let (n1, store, rack) = (cluster.clients().remove(0), store_in(&sandboxes.home), [2, 5]);
    let mut cql = sandboxes.cql(1, Config::default());
    cql.options.consistency = Consistency::All;
    script(&cql, "CREATE KEYSPACE a WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}");
    script(&cql, "CREATE TABLE a.c (k int PRIMARY KEY, n counter); CREATE TABLE a.t (k int PRIMARY KEY)");
    script(&cql, "CREATE MATERIALIZED VIEW a.v AS SELECT * FROM a.t WHERE k IS NOT NULL PRIMARY KEY (k)");
    (0..20).for_each(|key| script(&cql, &format!("UPDATE a.c SET n = n + 2 WHERE k = {key}")));
    rack.into_iter().for_each(|number| cluster.kill(number));
    rack.into_iter().for_each(|number| cluster.wait_down(number));
    assert_eq!(n1.get("/healthz/serving").status, 200);

    let made = json_of(&mut backup(&n1, "create --to", &store));
    assert_eq!((&made["gaps"], &made["not_covered"]), (&json!([]), &json!([])));
    let restore = |line: &str| backup(&n1, &format!("restore --table {line} --from"), &store);
    fails_with(&mut restore("a.v"), &["K0402", "a.t"]);
    fails_with(&mut restore("a.c --as v"), &["K0406", "view"]);
    fails_with(&mut kula(&n1, "backup archive --keyspace nope"), &["K0401"]);

    // A sloppy keyspace is short even while it looks empty, because its only writes may be on the absent rack.
    assert_eq!(run(&mut kula(&n1, "keyspace alter kv --mode sloppy")).0, Some(0));
    assert_eq!(run(&mut backup(&n1, "create --to", &store)).0, Some(3));
    fails_with(&mut restore("kv.default --as old"), &["--accept-loss"]);
    write(&n1, "PUT", "/kv/kv/default/key", &[], "value");
    assert_eq!(json_of(&mut restore("a.c --as old"))["partitions"], 20);
    let other = Sandbox::new("backup_racks_new");
    let new = Node::start(&other, &[]);
    let (code, said) = run(&mut backup(&new, "restore --from", &store));
    assert!(code == Some(3) && said.contains("kv.default: tokens"), "{said}");
    assert_eq!(crate::columns::cql(&new).rows("SELECT sum(n) FROM a.c").unwrap(), [["40"]]);

    for number in rack {
        std::fs::remove_dir_all(sandboxes.of(number).data()).unwrap();
        cluster.spawn(number);
        let name = format!("n{number}");
        wait_for("the new directory to be noticed", HANG, || plan(&n1)["replaceable"] == json!([name]));
        // Both nodes of the rack could have acknowledged a write to the sloppy keyspace.
        let commit = if number == rack[0] { commit_accepting_loss } else { commit };
        commit(&n1, &[json!({ "change": "replace", "node": name })]);
        wait_moved(&n1);
        cluster.wait_ready(number);
    }
    cluster.wait_linked();
    cluster.wait_complete();
    [1, 3, 4].into_iter().for_each(|number| cluster.kill(number));
    let mut cql = sandboxes.cql(2, Config::default());
    cql.options.consistency = Consistency::One;
    wait_for("the new rack's own copy", HANG, || cql.rows("SELECT sum(n) FROM a.old").is_ok_and(|it| it == [["40"]]));
}
