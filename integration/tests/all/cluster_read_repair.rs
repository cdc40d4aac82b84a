//! Read repair covers each page of a scan at `ALL`, and no table with `read_repair = 'NONE'`.

use crate::{
    cluster::{Cluster, Sandboxes},
    cluster_cql_schema::{CLIENT, read},
    restore_table::{kula, script},
    tls::succeeds,
};
use kula_cql::protocol::Consistency;

#[test]
fn a_scan_at_all_repairs_each_page_and_no_read_splits_a_batch_without_read_repair() {
    let sandboxes = Sandboxes::new("read_repair", 2);
    let mut cluster = Cluster::start(&sandboxes);
    let mut cql = sandboxes.cql(1, CLIENT);
    script(
        &cql,
        "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2};
        CREATE TABLE a.paged (k int, c int, PRIMARY KEY (k, c));
        CREATE TABLE a.whole (k int, c int, PRIMARY KEY (k, c)) WITH read_repair = 'NONE';
        CREATE TABLE a.hits (k int PRIMARY KEY, n counter)",
    );
    succeeds(&mut kula(cluster.node(1), "keyspace alter a --hinted-handoff off --anti-entropy off"));
    cluster.kill(2);
    cluster.wait_down(2);
    for table in ["paged", "whole"] {
        let inserts = String::from_iter((0..30).map(|c| format!("INSERT INTO a.{table} (k, c) VALUES (1, {c});")));
        read(&cql, Consistency::One, &format!("BEGIN BATCH {inserts} APPLY BATCH")).unwrap();
    }
    // A delete that no quorum has could be undone by the next fold of the counter.
    read(&cql, Consistency::One, "UPDATE a.hits SET n = n + 1 WHERE k = 1").unwrap();
    assert!(read(&cql, Consistency::One, "DELETE FROM a.hits WHERE k = 1").is_none());
    cluster.restart(2);
    cluster.wait_linked();
    read(&cql, Consistency::LocalOne, "DELETE FROM a.hits WHERE k = 1").unwrap();

    (cql.options.consistency, cql.options.page_rows) = (Consistency::All, Some(4));
    assert_eq!(cql.rows("SELECT c FROM a.paged").unwrap().len(), 30);
    assert_eq!(cql.rows("SELECT c FROM a.whole WHERE k = 1 AND c = 7").unwrap(), [["7"]]);
    assert_eq!(cql.rows("SELECT c FROM a.whole LIMIT 9").unwrap().len(), 9);
    cluster.kill(1);
    let stale = sandboxes.cql(2, CLIENT);
    let count = |table| read(&stale, Consistency::One, &format!("SELECT count(*) FROM a.{table} WHERE k = 1")).unwrap();
    assert_eq!([count("paged"), count("whole"), count("hits")], [["30"], ["0"], ["0"]]);
}
