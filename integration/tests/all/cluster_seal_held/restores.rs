//! Backups and restores to a time, where they meet held ranges and purged tombstones.

use super::{Story, keys, sandboxes};
use crate::{
    backup::{backup, json_of, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::{CLIENT, read},
    cluster_seal::compact,
    harness::HANG,
    level::Level,
    restore_time::{Follower, settled},
};
use kula_coordinator::{RowAction, RowChange};
use kula_cql::{
    batch_log::{Record, RecordedWrite},
    protocol::Consistency,
};
use kula_types::{ClusteringKey, PartitionKey, TableId, Timestamp};
use serde_json::json;
use std::{collections::BTreeSet, time::SystemTime};

const LOG: &str = "system_distributed.batches";

impl<'a> Story<'a> {
    /// A new cluster, filled by `kula backup LINE STORE`.
    fn restored(sandboxes: &'a Sandboxes, line: &str, store: &str) -> Self {
        let cluster = Cluster::start_with(sandboxes, &["--set=repair.seal_every=1s", "--set=join.partitions=16"]);
        json_of(&mut backup(cluster.node(1), line, store));
        Story { sandboxes, cluster, at: 1 }
    }

    fn follow(&self, store: &str) -> Follower {
        assert!(self.node().kula(&["backup", "archive", "--all"]).status.success());
        Follower::start(&self.sandboxes.home, "follower", &|line| backup(self.node(), line, store))
    }

    fn restorable_time(&self, store: &str) -> String {
        settled(&|line| backup(self.node(), line, store), self.node())
    }

    fn keys_in(&self, table: &str, level: Consistency) -> BTreeSet<String> {
        BTreeSet::from_iter(
            read(&self.sandboxes.cql(self.at, CLIENT), level, &format!("SELECT k FROM {table}")).unwrap(),
        )
    }

    fn records(&self) -> usize {
        self.sandboxes.cql(self.at, CLIENT).rows(&format!("SELECT key FROM {LOG}")).unwrap().len()
    }

    /// Stores the record of a batch that inserts the row `batched` into a table of `shop`. The table's name is its slot.
    fn log_batch(&self, table: &str, micros: i64) {
        let cql = self.sandboxes.cql(self.at, CLIENT);
        let select =
            format!("SELECT id FROM system_schema.tables WHERE keyspace_name = 'shop' AND table_name = '{table}'");
        let id: uuid::Uuid = cql.rows(&select).unwrap()[0][0].parse().unwrap();
        let date = Timestamp::from_micros(micros).unwrap();
        let action = RowAction::Insert { clustering: ClusteringKey::default(), cells: Vec::new() };
        let changes = vec![RowChange { timestamp: Some(date), ttl: None, action }];
        let write =
            RecordedWrite { table: TableId(id.into_bytes()), key: PartitionKey::copy_from(b"batched"), changes };
        let hex: String =
            Record { date, writes: vec![write] }.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        cql.query(&format!(
            "INSERT INTO {LOG} (key, value) VALUES (textAsBlob('{table}'), 0x{hex}) USING TIMESTAMP {micros}"
        ))
        .unwrap();
    }

    /// A node searches the log soon after its start.
    fn finish_batches(&mut self) {
        assert!(self.cluster.stop(self.at).success());
        self.cluster.restart(self.at);
        wait_for("the batches to be finished", HANG, || self.records() == 0);
    }
}

#[test]
fn a_backup_and_a_time_with_held_ranges_are_restored_here_and_onto_another_ring() {
    if crate::level::Level::All.skips("it waits for many rounds") {
        return;
    }
    let [lost, of_backup, of_time] =
        [("backup", 5), ("restored", 2), ("replayed", 2)].map(|(name, nodes)| sandboxes(name, nodes));
    let (mut story, store) = (Story::start(&lost), store_in(&lost.home));
    let (owners, follower) = (story.owners("shop.t"), story.follow(&store));
    story.cluster.kill(5);
    let mut rows = BTreeSet::from_iter(keys());
    // The writes of held ranges get an epoch that the other ranges have sealed.
    let mut replace_half = |half: usize| {
        let deleted = || keys().skip(half).step_by(2);
        let (held, free): (Vec<_>, Vec<_>) = deleted().partition(|key| owners[key].contains(&5));
        story.wait_rounds("shop.t", 2);
        story.run(Consistency::Quorum, deleted().map(|key| format!("DELETE FROM shop.t WHERE k = '{key}'")));
        story.run(Consistency::Quorum, deleted().map(|key| format!("INSERT INTO shop.t (k) VALUES ('{key}-new')")));
        story.wait_purged("shop.t", free.into_iter());
        assert!(!held.is_empty() && held.iter().all(|key| story.is_kept("shop.t", key)), "{owners:?}");
        rows = &rows - &deleted().collect();
        rows.extend(deleted().map(|key| format!("{key}-new")));
        rows.clone()
    };
    let in_backup = replace_half(0);
    json_of(&mut backup(story.node(), "create --to", &store));
    json_of(&mut backup(story.node(), "verify --restore --from", &store));
    let at_time = replace_half(1);
    let to_time = format!("restore --time {}", story.restorable_time(&store));
    story.run(Consistency::Quorum, at_time.iter().map(|key| format!("DELETE FROM shop.t WHERE k = '{key}'")));
    story.restorable_time(&store);
    json_of(&mut backup(story.node(), &format!("{to_time} --table shop.t --as before --from"), &store));
    assert_eq!(story.keys_in("shop.before", Consistency::Quorum), at_time);
    story.cluster.assert_calm();
    drop((follower, story));

    for (successor, line, rows) in [(&of_backup, "restore", in_backup), (&of_time, to_time.as_str(), at_time)] {
        let story = Story::restored(successor, &format!("{line} --from"), &store);
        story.wait_purged("shop.t", keys().filter(|key| !rows.contains(key)));
        wait_for("one seal for all ranges", HANG, || {
            story.node().get("/v1/status").json()["seal"]["held"] == json!({})
        });
        assert_eq!(story.keys_in("shop.t", Consistency::All), rows, "{line}");
        story.cluster.assert_calm();
    }
}

#[test]
fn a_restore_to_a_time_replays_no_batch_over_a_purged_delete() {
    if Level::All.skips("it waits for many rounds") {
        return;
    }
    let (lost, successor) = (sandboxes("batch", 1), sandboxes("batch_restored", 1));
    let (mut story, store) = (Story::start(&lost), store_in(&lost.home));
    // The first batch of a single node creates the log.
    let batch = "BEGIN BATCH DELETE FROM shop.t WHERE k = 'a'; DELETE FROM shop.t WHERE k = 'b' APPLY BATCH";
    story.run(Consistency::All, ["CREATE TABLE shop.in_grace (k text PRIMARY KEY)", batch].map(String::from));
    let follower = story.follow(&store);
    // The records are dated back, because nodes leave them alone for two minutes. So a search may come before the backup.
    wait_for("a backup with both records", HANG, || {
        let micros = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap() - 180_000_000;
        ["t", "in_grace"].into_iter().for_each(|table| story.log_batch(table, micros));
        json_of(&mut backup(story.node(), "create --to", &store));
        story.records() == 2
    });
    story.finish_batches();
    assert!(story.keys_in("shop.t", Consistency::All).contains("batched"));
    story.run(Consistency::All, ["DELETE FROM shop.t WHERE k = 'batched'".into()]);
    story.wait_purged("shop.t", std::iter::once("batched".into()));
    let line = format!("restore --time {} --from", story.restorable_time(&store));
    drop((follower, story));

    let mut story = Story::restored(&successor, &line, &store);
    wait_for("the purge on disk", HANG, || {
        compact(story.node());
        !story.is_kept("shop.t", "batched")
    });
    story.finish_batches();
    assert_eq!(story.keys_in("shop.t", Consistency::All), keys().collect());
    assert!(story.keys_in("shop.in_grace", Consistency::All).contains("batched"));
    let log = successor.of(1).log();
    assert!(log.contains("records left out as past their grace: 1") && !log.contains("late_write"), "{log}");
}
