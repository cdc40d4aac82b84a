//! Drops and truncates while members are away: they are refused without a majority, or if the absent ones could form a quorum.

use crate::{
    cluster::{Cluster, Sandboxes, arguments},
    cluster_cql_schema::{CLIENT, read},
    restore_table::{kula, script},
    tls::{fails_with, succeeds},
};
use kula_cql::{
    client::Config,
    protocol::{Consistency, ErrorKind},
};
use rustix::process::Signal;

const SCHEMA: &str = "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
    CREATE TABLE a.t (k int PRIMARY KEY, v int) WITH cdc = true;
    CREATE TABLE a.u (k int PRIMARY KEY, v int);
    CREATE TABLE single.t (k int PRIMARY KEY, v int);
    INSERT INTO a.t (k, v) VALUES (1, 1)";

#[test]
fn no_data_is_removed_in_a_minority_or_beside_a_hidden_quorum_unless_it_is_forced() {
    let sandboxes = Sandboxes::new("minority", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(3, Config::default());
    script(&cql, SCHEMA);

    // Stopped processes keep their links open, so the first statement comes before n3 has noticed the cut.
    [1, 2].into_iter().for_each(|number| cluster.node(number).signal(Signal::STOP));
    for statement in [
        "TRUNCATE a.t",
        "DROP TABLE a.t",
        "ALTER TABLE a.t DROP v",
        "ALTER TABLE a.t WITH cdc = false",
        "DROP KEYSPACE a",
    ] {
        let error = cql.query(statement).unwrap_err();
        assert!(matches!(error.kind(), Some(ErrorKind::Unavailable { required: 2, alive: 1, .. })), "{error}");
        assert!(error.to_string().contains("K0313") && error.to_string().contains("schema.force_removals"), "{error}");
    }
    fails_with(&mut kula(cluster.node(3), "table drop a.t --yes"), &["K0313"]);
    fails_with(&mut kula(cluster.node(3), "table alter a.t --option cdc=false"), &["K0313"]);
    fails_with(&mut kula(cluster.node(3), "keyspace drop a --yes"), &["K0313"]);
    [1, 2].into_iter().for_each(|number| cluster.node(number).signal(Signal::CONT));
    cluster.wait_linked();
    assert_eq!(sandboxes.cql(1, Config::default()).rows("SELECT v FROM a.t").unwrap(), [["1"]]);

    cluster.kill(1);
    cluster.wait_down(1);
    assert_eq!(cql.query("TRUNCATE a.u").unwrap().warnings, [""; 0]);
    assert!(cql.query("TRUNCATE single.t").unwrap_err().to_string().contains("does not reach n1"));
    fails_with(&mut kula(cluster.node(3), "table drop single.t --yes"), &["K0313", "does not reach n1"]);

    cluster.kill(2);
    succeeds(&mut kula(cluster.node(3), "config set --node n3 schema.force_changes=true"));
    assert!(cql.query("DROP TABLE a.u").unwrap_err().to_string().contains("K0313"));
    cql.query("ALTER TABLE a.u WITH cdc = false AND comment = 'it had no feed'").unwrap();
    succeeds(&mut kula(cluster.node(3), "config set --node n3 schema.force_removals=true"));
    assert!(cql.query("DROP TABLE a.u").unwrap().warnings[0].contains("has not reached n1 and n2"));
    let dropped = kula(cluster.node(3), "table drop single.t --yes").output().unwrap();
    assert!(dropped.status.success() && String::from_utf8_lossy(&dropped.stderr).contains("has not reached n1"));
    let warnings = cluster.node(3).get("/v1/status").json()["warnings"].to_string();
    assert!(
        ["removes data", "changes the schema"]
            .iter()
            .all(|it| warnings.contains(&format!("n3 {it} even in a minority")))
    );
}

/// dc1 has four nodes on three racks, and dc2 has n5. The two data centres run in turn, as the sides of a cut.
#[test]
fn a_truncate_waits_for_the_other_data_centre_and_for_no_rack() {
    let sandboxes = Sandboxes::new("truncate_dcs", 5);
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let (dc, rack) = [("dc1", "a"), ("dc1", "b"), ("dc1", "c"), ("dc1", "c"), ("dc2", "a")][number - 1];
        let arguments = arguments(number, &Vec::from_iter(&sandboxes.members), &["--dc", dc, "--rack", rack]);
        sandboxes.of(number).command(&Vec::from_iter(arguments.iter().map(String::as_str)))
    });
    let cql = sandboxes.cql(1, CLIENT);
    script(
        &cql,
        "CREATE KEYSPACE a WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 1};
        CREATE KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3};
        CREATE TABLE a.t (k int PRIMARY KEY, v int); CREATE TABLE near.t (k int PRIMARY KEY, v int)",
    );
    [3, 4].into_iter().for_each(|number| cluster.kill(number));
    cql.query("TRUNCATE a.t").unwrap();
    [3, 4].into_iter().for_each(|number| cluster.restart(number));
    cluster.wait_linked();

    cluster.kill(5);
    cql.query("TRUNCATE near.t").unwrap();
    for statement in ["TRUNCATE a.t", "DROP TABLE a.t", "ALTER TABLE a.t DROP v", "DROP KEYSPACE a"] {
        assert!(cql.query(statement).unwrap_err().to_string().contains("K0313"), "{statement}");
    }
    (1..=4).for_each(|number| cluster.kill(number));
    cluster.restart(5);
    let far = sandboxes.cql(5, CLIENT);
    read(&far, Consistency::LocalQuorum, "INSERT INTO a.t (k, v) VALUES (1, 1)").unwrap();
    (1..=4).for_each(|number| cluster.spawn(number));
    (1..=4).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    assert_eq!(read(&far, Consistency::All, "SELECT v FROM a.t").unwrap(), ["1"]);
}
