//! The replay of logged batches whose keyspaces have their replicas in different data centres.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    harness::HANG,
    restore_table::script,
};
use bytes::Bytes;
use kula_cql::{
    batch_log::Record,
    client::{Blocking, Config},
    protocol::Consistency,
};
use kula_types::Timestamp;
use rustix::process::Signal;

const LOG: &str = "system_distributed.batches";

/// Dates the one record of the log back, because others leave a record alone for two minutes.
fn age_record(cql: &Blocking) {
    let answer = cql.query(&format!("SELECT key, value FROM {LOG}")).unwrap();
    let row = answer.rows().unwrap().iter().next().unwrap();
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    let mut record = Record::decode(&Bytes::copy_from_slice(row[1].unwrap())).unwrap();
    record.date = Timestamp::from_micros(record.date.micros() - 180_000_000).unwrap();
    let (value, date) = (hex(&record.encode()), record.date.micros());
    cql.query(&format!("INSERT INTO {LOG} (key, value) VALUES (0x01, 0x{value}) USING TIMESTAMP {date}")).unwrap();
}

#[test]
fn a_batch_over_the_keyspaces_of_two_data_centres_is_finished() {
    let sandboxes = Sandboxes::new("batch_datacentres", 2);
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let dc = format!("node.dc=dc{number}");
        let arguments = arguments(number, &Vec::from_iter(&sandboxes.members), &["--set", &dc]);
        sandboxes.of(number).command(&Vec::from_iter(arguments.iter().map(String::as_str)))
    });
    let mut cql = sandboxes.cql(1, Config::default());
    script(
        &cql,
        "CREATE KEYSPACE a WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1};
        CREATE KEYSPACE b WITH replication = {'class': 'NetworkTopologyStrategy', 'dc2': 1};
        CREATE TABLE a.t (k int PRIMARY KEY);
        CREATE TABLE b.t (k int PRIMARY KEY)",
    );
    cluster.node(2).signal(Signal::STOP);
    let inserts =
        (0..100).map(|key| format!("INSERT INTO a.t (k) VALUES ({key}); INSERT INTO b.t (k) VALUES ({key});"));
    let batch = format!("BEGIN BATCH USING TIMEOUT 1s {} APPLY BATCH", String::from_iter(inserts));
    assert!(cql.query(&batch).is_err());
    cluster.kill(2);
    cql.options.consistency = Consistency::LocalOne;
    assert!(cql.rows("SELECT k FROM a.t").unwrap().is_empty(), "a part was written before dc2 had the record");
    age_record(&cql);

    // A node searches the log soon after its start.
    cluster.kill(1);
    [2, 1].into_iter().for_each(|number| cluster.spawn(number));
    [2, 1].into_iter().for_each(|number| cluster.wait_ready(number));
    let cql = sandboxes.cql(1, Config::default());
    let is_cleared = || cql.rows(&format!("SELECT key FROM {LOG} WHERE key = 0x01")).is_ok_and(|rows| rows.is_empty());
    wait_for("the batch to be finished", HANG, is_cleared);
    assert_eq!(["a", "b"].map(|keyspace| cql.rows(&format!("SELECT k FROM {keyspace}.t")).unwrap().len()), [100; 2]);
}
