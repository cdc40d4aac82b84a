//! Requests whose level can be met while most members are away.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::HANG,
    level::sized,
};
use kula_cql::{client::Config, protocol::Consistency};

#[test]
fn counters_stay_small_and_batches_are_logged_without_a_majority() {
    let sandboxes = Sandboxes::new("absence", 2);
    let mut cluster = Cluster::start(&sandboxes);
    let mut cql = sandboxes.cql(1, Config::default());
    cql.query("CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}").unwrap();
    cql.query("CREATE TABLE a.t (k int PRIMARY KEY)").unwrap();
    assert!(cluster.node(1).kula(&["table", "create", "a.hits", "--type", "counter"]).status.success());
    cluster.stop(2);
    cluster.wait_down(2);

    cql.options.consistency = Consistency::One;
    cql.query("BEGIN BATCH INSERT INTO a.t (k) VALUES (1); INSERT INTO a.t (k) VALUES (2) APPLY BATCH").unwrap();
    let (add, rounds) = ("UPDATE a.hits SET value = value + 1 WHERE key = textAsBlob('k')", sized(20, 400));
    for _ in 0..rounds {
        let burst = cql
            .run(async |client| futures::future::try_join_all((0..50).map(|_| client.query(add, &cql.options))).await);
        burst.unwrap();
    }
    wait_for("a subtotal to replace the additions", HANG, || {
        let history = cluster.node(1).at_level("one").get("/v1/history/a/hits/k").text();
        history.contains("additions, together") && history.matches("add 1").count() < 500
    });

    cluster.restart(2);
    cluster.wait_linked();
    let cql = sandboxes.cql(2, Config::default());
    assert_eq!(cql.rows("SELECT value FROM a.hits").unwrap(), [[(50 * rounds).to_string()]]);
    assert_eq!(cql.rows("SELECT count(*) FROM a.t").unwrap(), [["2"]]);
}
