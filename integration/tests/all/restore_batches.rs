//! Every restore has each logged batch whole or not at all.

use crate::{
    backup::{backup, json_of, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    restore_time::{Follower, settled},
    tls::succeeds,
};
use kula_coordinator::{RowAction, RowChange};
use kula_cql::{
    batch_log::{Record, RecordedWrite},
    client::{Blocking, Config},
};
use kula_types::{ClusteringKey, PartitionKey, TableId, Timestamp};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::SystemTime,
};

const PARTS: usize = 100;

/// Ends the writers also if the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[track_caller]
fn assert_whole(cql: &Blocking, table: &str) {
    let mut rows = BTreeMap::<String, usize>::new();
    cql.rows(&format!("SELECT b FROM shop.{table}"))
        .unwrap()
        .concat()
        .into_iter()
        .for_each(|it| *rows.entry(it).or_default() += 1);
    assert!(!rows.is_empty(), "{table}");
    rows.retain(|_, count| *count != PARTS);
    assert!(rows.is_empty(), "{table} has batches with these numbers of rows: {rows:?}");
}

#[test]
fn batches_that_run_during_backups_marks_and_a_truncate_are_restored_whole() {
    let (old, new) = (Sandboxes::new("batches_old", 3), Sandbox::new("batches_new"));
    let (cluster, store) = (Cluster::start_with(&old, &["--set", "storage.reserve=0"]), store_in(&old.home));
    cluster.wait_linked();
    let (node, reader) = (cluster.clients().remove(0), old.cql(1, Config::default()));
    let command = |line: &str| backup(&node, line, &store);
    script(
        &reader,
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE shop.t (b int, p int, PRIMARY KEY ((b, p)))",
    );
    succeeds(&mut kula(&node, "backup archive --keyspace shop"));
    let follower = Follower::start(&old.home, "follower", &command);
    let (is_over, count, mut sources) = (AtomicBool::new(false), AtomicUsize::new(0), Vec::new());
    let write = |cql: Blocking| {
        while !is_over.load(SeqCst) {
            let batch = count.fetch_add(1, SeqCst);
            let inserts = (0..PARTS).map(|part| format!("INSERT INTO shop.t (b, p) VALUES ({batch}, {part});"));
            drop(cql.query(&format!("BEGIN BATCH {} APPLY BATCH", String::from_iter(inserts))));
        }
    };
    let await_batches = || {
        let begun = count.load(SeqCst);
        wait_for("more batches", HANG, || count.load(SeqCst) > begun + 8);
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        for cql in [2, 3].map(|number| old.cql(number, Config::default())) {
            scope.spawn(|| write(cql));
        }
        for _ in 0..2 {
            await_batches();
            sources.push(format!("--backup {}", json_of(&mut command("create --to"))["backup"].as_str().unwrap()));
            await_batches();
            sources.push(format!("--time {}", humantime::format_rfc3339_micros(SystemTime::now())));
        }
        await_batches();
        script(&reader, "TRUNCATE shop.t");
    });
    settled(&command, &node);
    drop(follower);
    for (number, source) in sources.iter().enumerate() {
        succeeds(&mut command(&format!("restore {source} --table shop.t --as r{number} --from")));
        assert_whole(&reader, &format!("r{number}"));
    }
    succeeds(&mut kula(&node, "table restore shop.t --as truncated"));
    assert_whole(&reader, "truncated");
    drop(cluster);

    let successor = Node::start(&new, &[]);
    succeeds(&mut backup(&successor, &format!("restore {} --from", sources[0]), &store));
    assert_whole(&cql(&successor), "t");
}

/// Leaves a batch as its coordinator's death does: the record inserts `{name}1` and `{name}2` into both tables, and one row is written.
fn fail_batch(cql: &Blocking, name: &str) {
    let micros = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
    let (date, mut writes) = (Timestamp::from_micros(micros).unwrap(), Vec::new());
    for id in cql.rows("SELECT id FROM system_schema.tables WHERE keyspace_name = 'shop'").unwrap().concat() {
        for key in [1, 2].map(|number| PartitionKey::copy_from(format!("{name}{number}").as_bytes())) {
            let action = RowAction::Insert { clustering: ClusteringKey::default(), cells: Vec::new() };
            let changes = vec![RowChange { timestamp: Some(date), ttl: None, action }];
            writes.push(RecordedWrite { table: TableId(id.parse::<uuid::Uuid>().unwrap().into_bytes()), key, changes });
        }
    }
    let hex = String::from_iter(Record { date, writes }.encode().iter().map(|byte| format!("{byte:02x}")));
    script(
        cql,
        &format!(
            "INSERT INTO system_distributed.batches (key, value) VALUES (textAsBlob('{name}'), 0x{hex}) USING TIMESTAMP {micros};
            INSERT INTO shop.t (k) VALUES ('{name}1') USING TIMESTAMP {micros}"
        ),
    );
}

#[test]
fn a_failed_batch_is_whole_as_soon_as_any_restore_ends_and_undoes_no_later_delete() {
    let (old, new) = (Sandbox::new("failed_batch_old"), Sandbox::new("failed_batch_new"));
    let (node, store) = (Node::start(&old, &["--set", "storage.reserve=0"]), store_in(&old));
    let (command, writer) = (|line: &str| backup(&node, line, &store), cql(&node));
    let keys = |cql: &Blocking, table: &str| {
        let mut keys = cql.rows(&format!("SELECT k FROM shop.{table}")).unwrap().concat();
        keys.sort();
        keys.join(" ")
    };
    script(
        &writer,
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE shop.t (k text PRIMARY KEY);
        CREATE TABLE shop.other (k text PRIMARY KEY)",
    );
    // The first batch of a single node creates the log.
    writer.query("BEGIN BATCH DELETE FROM shop.t WHERE k = 'x'; DELETE FROM shop.t WHERE k = 'y' APPLY BATCH").unwrap();
    fail_batch(&writer, "a");
    succeeds(&mut kula(&node, "backup archive --all"));
    let follower = Follower::start(&old, "follower", &command);
    succeeds(&mut command("create --to"));
    fail_batch(&writer, "b");
    script(&writer, "DELETE FROM shop.t WHERE k = 'a2'");
    let time = settled(&command, &node);
    drop(follower);
    assert_eq!(keys(&writer, "t"), "a1 b1");

    succeeds(&mut command("restore --table shop.t --as of_backup --from"));
    succeeds(&mut command(&format!("restore --time {time} --table shop.t --as of_time --from")));
    script(&writer, "DROP TABLE shop.t");
    succeeds(&mut kula(&node, "table restore shop.t"));
    assert_eq!(["of_backup", "of_time", "t"].map(|table| keys(&writer, table)), ["a1 a2", "a1 b1 b2", "a1 b1 b2"]);
    succeeds(&mut command("verify --restore --from"));

    let successor = Node::start(&new, &[]);
    succeeds(&mut backup(&successor, &format!("restore --time {time} --from"), &store));
    assert_eq!(["t", "other"].map(|table| keys(&cql(&successor), table)), ["a1 b1 b2", "a1 a2 b1 b2"]);
}
