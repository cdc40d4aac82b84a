//! Habits of Cassandra on which its drivers rely, although the protocol does not promise them.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    harness::{HANG, Node},
    restore_table::{kula, script},
    tls::succeeds,
};
use kula_cql::client::{Blocking, Config};

fn driver(sandboxes: &Sandboxes) -> Result<Blocking, kula_cql::client::ClientError> {
    Blocking::connect_as_driver(
        &format!("{}:9042", sandboxes.of(1).address),
        Config { timeout: HANG, ..Config::default() },
    )
}

#[test]
fn drivers_get_full_pages_of_a_long_filter_and_short_ones_only_by_the_setting() {
    let sandboxes = Sandboxes::new("full_pages", 1);
    // Two of the writes below exceed the memtables of an ordinary test node, which refuses one until its flush ends.
    let cluster = Cluster::start_with(&sandboxes, crate::large_rows::ROOMY);
    let own = sandboxes.cql(1, Config::default());
    script(
        &own,
        "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE a.t (p int, a int, b int, kind text, PRIMARY KEY (p, a, b));
        INSERT INTO a.t (p, a, b, kind) VALUES (1, 700, 0, 'late')",
    );
    let list = |first: usize| Vec::from_iter((first..first + 100).map(|it| it.to_string())).join(", ");
    for first in (0..700).step_by(100) {
        own.query(&format!("UPDATE a.t SET kind = 'ok' WHERE p = 1 AND a IN ({}) AND b IN ({})", list(first), list(0)))
            .unwrap();
    }
    let sizes = |cql: &Blocking, clause: &str| {
        let select = format!("SELECT a FROM a.t WHERE {clause} kind = 'late' ALLOW FILTERING");
        Vec::from_iter(cql.pages(&select).map(|page| page.unwrap().texts().unwrap().len()))
    };
    let driver = driver(&sandboxes).unwrap();
    assert_eq!([sizes(&driver, "p = 1 AND"), sizes(&driver, "")], [[1], [1]]);
    assert_eq!(sizes(&own, "p = 1 AND"), [0, 1]);
    succeeds(&mut kula(cluster.node(1), "config set cql.short_pages=true"));
    assert_eq!(sizes(&driver, "p = 1 AND"), [0, 1]);
}

#[test]
fn a_node_that_waits_for_its_ring_takes_no_driver() {
    let sandboxes = Sandboxes::new("driver_waits", 2);
    let arguments = arguments(1, &[sandboxes.of(1), sandboxes.of(2)], &[]);
    let _node =
        Node::spawn(sandboxes.of(1), sandboxes.of(1).command(&Vec::from_iter(arguments.iter().map(String::as_str))));
    wait_for("the refusal", HANG, || {
        let error = driver(&sandboxes).err().expect("a driver would count the node as up");
        error.to_string().contains("K0204")
    });
}
