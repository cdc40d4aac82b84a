//! Restored rows keep the time windows of the table that they enter, and obey its rules for writes.

use crate::{
    backup::{backup, files, store_in},
    changes::{events_of, last_mark},
    columns::cql,
    harness::{Node, Sandbox},
    restore_table::{kula, script},
    restore_time::{Follower, settled},
    tls::{fails_with, succeeds},
};
use kula_cql::client::Blocking;
use kula_disk::OsDisk;
use kula_storage::engine::{Manifest, sstable::Sstable};
use std::time::SystemTime;

const SHOP: &str = "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
const ONE_SHARD: [&str; 4] = ["--set", "storage.reserve=0", "--set", "storage.shards=1"];
const HOUR: i64 = 3_600_000_000;
const HOURS: i64 = 6;

/// The table that takes a restore must have a row of each sensor for each hour, and no SSTable with two hours.
#[track_caller]
fn assert_windows(sandbox: &Sandbox, cql: &Blocking, table: &str) {
    assert_eq!(cql.rows(&format!("SELECT count(*) FROM shop.{table}")).unwrap(), [[(5 * HOURS).to_string()]]);
    let select = format!("SELECT id FROM system_schema.tables WHERE keyspace_name = 'shop' AND table_name = '{table}'");
    let id = cql.rows(&select).unwrap()[0][0].parse::<uuid::Uuid>().unwrap().into_bytes();
    let (disk, mut hours) = (OsDisk::open(&sandbox.data()).unwrap(), Vec::new());
    // A truncate changes the last four bytes of the id.
    let is_own = |other: [u8; 16]| other[..12] == id[..12];
    for meta in Manifest::read(&disk, 0).unwrap().unwrap().tables.iter().filter(|meta| is_own(meta.table.0)) {
        let span = Sstable::open(&disk, "shard-000", meta).unwrap().statistics().values.unwrap();
        hours.push((span.lowest.micros() / HOUR, span.highest.micros() / HOUR));
    }
    hours.sort_unstable();
    hours.dedup();
    assert!(hours.len() == usize::try_from(HOURS).unwrap() && hours.iter().all(|(a, b)| a == b), "{table}: {hours:?}");
    assert!(files(&sandbox.data()).iter().all(|file| file.extension().is_none_or(|it| it != "staged")));
}

#[test]
fn every_restore_keeps_time_windows_and_the_archive_and_a_feed_get_those_rows() {
    let (old, new) = (Sandbox::new("windows_old"), Sandbox::new("windows_new"));
    let (node, store) = (Node::start(&old, &ONE_SHARD), store_in(&old));
    let (command, writer) = (|line: &str| backup(&node, line, &store), cql(&node));
    let create = |name: &str| {
        format!(
            "CREATE TABLE shop.{name} (sensor int, hour int, PRIMARY KEY (sensor, hour)) WITH compaction = {{
            'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'HOURS', 'compaction_window_size': 1}}"
        )
    };
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
    let write = |hours: std::ops::Range<i64>| {
        for hour in hours {
            let micros = now - (HOURS - hour) * HOUR;
            let insert =
                |it| format!("INSERT INTO shop.t (sensor, hour) VALUES ({it}, {hour}) USING TIMESTAMP {micros}");
            script(&writer, &Vec::from_iter((0..5).map(insert)).join(";"));
            succeeds(&mut kula(&node, "flush"));
        }
    };
    script(&writer, &format!("{SHOP}; {}; {} AND cdc = true", create("t"), create("fed")));
    write(0..HOURS);
    script(&writer, "TRUNCATE shop.t");
    succeeds(&mut kula(&node, "table restore shop.t --as plain"));
    assert_windows(&old, &writer, "plain");

    let cursor = last_mark(&events_of(&node, "/changes/shop/fed?once=true&snapshot=true"))["cursor"].clone();
    succeeds(&mut kula(&node, "table restore shop.t --as fed"));
    assert_windows(&old, &writer, "fed");
    let path = format!("/changes/shop/fed?once=true&cursor={}", cursor.as_str().unwrap());
    assert_eq!(events_of(&node, &path).iter().filter(|event| event["op"] == "upsert").count(), 30);

    // Half of the hours are only in the archive, and all of `archived`.
    succeeds(&mut kula(&node, "backup archive --all"));
    let follower = Follower::start(&old, "follower", &command);
    write(0..HOURS / 2);
    succeeds(&mut command("create --to"));
    write(HOURS / 2..HOURS);
    let time = settled(&command, &node);
    succeeds(&mut command(&format!("restore --time {time} --table shop.t --as archived --from")));
    assert_windows(&old, &writer, "archived");
    let time = settled(&command, &node);
    drop(follower);

    let successor = Node::start(&new, &ONE_SHARD);
    succeeds(&mut backup(&successor, &format!("restore --time {time} --from"), &store));
    ["t", "plain", "fed", "archived"].into_iter().for_each(|table| assert_windows(&new, &cql(&successor), table));
}

#[test]
fn a_row_that_its_table_would_refuse_as_a_write_refuses_the_restore_before_anything_changes() {
    let sandbox = Sandbox::new("restore_rules");
    let (node, store) = (Node::start(&sandbox, &ONE_SHARD), store_in(&sandbox));
    let (writer, long) = (cql(&node), "x".repeat(70_000));
    let table =
        |name: &str| format!("CREATE TABLE shop.{name} (k int PRIMARY KEY, a text, b text, v vector<float, 2>)");
    // The long value is older than the index of its own table, and so it is legal there.
    script(
        &writer,
        &format!(
            "{SHOP}; {}; INSERT INTO shop.t (k, a, b, v) VALUES (1, '{long}', '{long}', [0, 0]);
            INSERT INTO shop.t (k, a, b, v) VALUES (2, 'a', 'b', [1, 0]); CREATE INDEX ON shop.t (a)",
            table("t")
        ),
    );
    succeeds(&mut backup(&node, "create --to", &store));
    script(&writer, "TRUNCATE shop.t");
    let view = "CREATE MATERIALIZED VIEW shop.by_b AS SELECT * FROM shop.viewed WHERE k IS NOT NULL AND b IS NOT NULL PRIMARY KEY (k, b)";
    for (name, rule, words) in [
        ("indexed", "; CREATE INDEX of_b ON shop.indexed (b)".into(), "takes at most 65535"),
        ("near", "; CREATE INDEX ON shop.near (v) USING 'sai'".into(), "has only zeros"),
        ("viewed", format!("; {view}"), "in the view by_b is too long"),
        ("old", " WITH COMPACT STORAGE".into(), "COMPACT STORAGE"),
    ] {
        script(&writer, &(table(name) + &rule));
        fails_with(&mut kula(&node, &format!("table restore shop.t --as {name}")), &["K0767", words]);
        fails_with(
            &mut backup(&node, &format!("restore --table shop.t --as {name} --from"), &store),
            &["K0767", words],
        );
        assert!(writer.rows(&format!("SELECT k FROM shop.{name}")).unwrap().is_empty());
        assert!(!node.get("/v1/status").text().contains("unfinished"));
    }
    script(&writer, "DROP INDEX shop.of_b; CREATE INDEX ON shop.indexed (b) USING 'sai'");
    for name in ["indexed", "t", "fresh"] {
        succeeds(&mut kula(&node, &format!("table restore shop.t --as {name}")));
        assert_eq!(writer.rows(&format!("SELECT k FROM shop.{name}")).unwrap().len(), 2);
    }
}
