//! Drops and truncates while members are away: a minority refuses them, and other nodes warn of a hidden quorum.

use crate::{
    cluster::{Cluster, Sandboxes},
    restore_table::{kula, script},
    tls::{fails_with, succeeds},
};
use kula_cql::{client::Config, protocol::ErrorKind};
use rustix::process::Signal;

const SCHEMA: &str = "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
    CREATE TABLE a.t (k int PRIMARY KEY, v int) WITH cdc = true;
    CREATE TABLE a.u (k int PRIMARY KEY, v int);
    CREATE TABLE single.t (k int PRIMARY KEY, v int);
    INSERT INTO a.t (k, v) VALUES (1, 1)";

#[test]
fn a_minority_removes_no_data_unless_it_is_forced_and_a_hidden_quorum_gives_a_warning() {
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
    fails_with(&mut kula(cluster.node(3), "keyspace drop a --yes"), &["K0313"]);
    [1, 2].into_iter().for_each(|number| cluster.node(number).signal(Signal::CONT));
    cluster.wait_linked();
    assert_eq!(sandboxes.cql(1, Config::default()).rows("SELECT v FROM a.t").unwrap(), [["1"]]);

    cluster.kill(1);
    cluster.wait_down(1);
    assert_eq!(cql.query("TRUNCATE a.u").unwrap().warnings, [""; 0]);
    assert!(cql.query("TRUNCATE single.t").unwrap().warnings[0].contains("has not reached n1"));
    let dropped = kula(cluster.node(3), "table drop single.t --yes").output().unwrap();
    assert!(dropped.status.success() && String::from_utf8_lossy(&dropped.stderr).contains("has not reached n1"));

    cluster.kill(2);
    assert!(cql.query("DROP TABLE a.u").is_err());
    cql.query("ALTER TABLE a.u WITH cdc = false AND comment = 'it had no feed'").unwrap();
    succeeds(&mut kula(cluster.node(3), "config set --node n3 schema.force_removals=true"));
    assert!(cql.query("DROP TABLE a.u").unwrap().warnings[0].contains("has not reached n1 and n2"));
    assert!(
        cluster.node(3).get("/v1/status").json()["warnings"].to_string().contains("n3 removes data even in a minority")
    );
}
