//! Conditional writes below purged tombstones whose timestamps lie in the future (ADR 0077).

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::HANG,
    restore_table::script,
    storage_tasks::run_task,
};
use kula_cql::{
    client::{Blocking, Config},
    protocol::Consistency,
};
use std::collections::{BTreeMap, BTreeSet};

/// Deletes of the row 1, each in the partition of its position.
const DELETES: [&str; 5] = [
    "DELETE FROM a.t USING TIMESTAMP {at} WHERE k = '{k}'",
    "DELETE FROM a.t USING TIMESTAMP {at} WHERE k = '{k}' AND c = 1",
    "DELETE FROM a.t USING TIMESTAMP {at} WHERE k = '{k}' AND c > 0",
    "DELETE v FROM a.t USING TIMESTAMP {at} WHERE k = '{k}' AND c = 1",
    "DELETE m FROM a.t USING TIMESTAMP {at} WHERE k = '{k}' AND c = 1",
];
/// The year 2100, nanoseconds, and the highest timestamp.
const TIMESTAMPS: [i64; 3] = [4_102_444_800_000_000, 1_800_000_000_000_000_000, i64::MAX];

/// Leaves the tombstones purged and on disk. The other rows keep their SSTables from being compacted for them.
fn delete_ahead(cluster: &Cluster<'_>, cql: &mut Blocking, table_copies: usize) {
    cql.options.consistency = Consistency::All;
    let others = Vec::from_iter((0..500).map(|key| format!("'other{key}'"))).join(", ");
    script(
        cql,
        &format!(
            "CREATE KEYSPACE a WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {table_copies}}};
            CREATE TABLE a.t (k text, c int, v int, m map<int, int>, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 1;
            UPDATE a.t SET v = 0 WHERE k IN ({others}) AND c = 1"
        ),
    );
    for (key, delete) in DELETES.iter().enumerate() {
        let at = TIMESTAMPS[key % TIMESTAMPS.len()].to_string();
        cql.query(&delete.replace("{at}", &at).replace("{k}", &key.to_string())).unwrap();
    }
    run_task(cluster.node(1), "flush");
    // The round under way may have begun before the deletes. The next one seals them, and a later one ends their grace.
    let (clients, mut seen) = (cluster.clients(), BTreeMap::<_, BTreeSet<String>>::new());
    wait_for("the purge", HANG, || {
        for (node, client) in clients.iter().enumerate() {
            for key in 0..DELETES.len() {
                let view = client.get(&format!("/v1/tombstone/a/t/{key}")).json();
                seen.entry((node, key)).or_default().insert(view["sealed_until"].to_string());
            }
        }
        seen.values().all(|seals| seals.len() > 4)
    });
    cql.options.consistency = Consistency::Quorum;
}

fn assert_one_winner_each(cql: &Blocking) {
    for key in 0..DELETES.len() {
        let insert =
            |owner| format!("INSERT INTO a.t (k, c, v, m) VALUES ('{key}', 1, {owner}, {{1: 1}}) IF NOT EXISTS");
        assert_eq!(
            [1, 2].map(|owner| cql.rows(&insert(owner)).unwrap()[0][0].to_lowercase()),
            ["true", "false"],
            "{key}"
        );
    }
}

fn shows_all(cql: &mut Blocking, level: Consistency) -> bool {
    cql.options.consistency = level;
    let row = |key| cql.rows(&format!("SELECT v, m[1] FROM a.t WHERE k = '{key}'")).unwrap();
    (0..DELETES.len()).all(|key| row(key) == [["1", "1"]])
}

#[test]
fn a_condition_has_one_winner_below_a_purged_tombstone_of_any_kind() {
    let sandboxes = Sandboxes::new("future_alone", 1);
    let cluster = Cluster::start_with(&sandboxes, &["--set", "repair.seal_every=1s"]);
    let mut cql = sandboxes.cql(1, Config::default());
    delete_ahead(&cluster, &mut cql, 1);
    assert_one_winner_each(&cql);
    assert!(shows_all(&mut cql, Consistency::Serial));
}

#[test]
fn a_replica_that_returns_with_a_purged_tombstone_takes_the_decision_and_hides_it_nowhere() {
    let sandboxes = Sandboxes::new("future_returns", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "repair.seal_every=1s"]);
    let mut cql = sandboxes.cql(1, Config::default());
    delete_ahead(&cluster, &mut cql, 3);
    cluster.kill(3);
    cluster.wait_down(3);
    assert_one_winner_each(&cql);

    cluster.restart(3);
    // At ONE a node reads its own copy, and repairs nothing.
    let mut returned = sandboxes.cql(3, Config::default());
    wait_for("the repair of n3", HANG, || {
        assert!(shows_all(&mut cql, Consistency::One), "the tombstone has spread");
        shows_all(&mut returned, Consistency::One)
    });
    assert!(shows_all(&mut cql, Consistency::All));
}
