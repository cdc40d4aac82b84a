//! Writes with equal timestamps of clients on three real nodes, each through another coordinator. The results are Cassandra's.

use crate::{
    cluster::{Cluster, Sandboxes},
    cluster_cql_schema::{CLIENT, read, replicate},
    restore_table::script,
    storage_tasks::run_task,
};
use kula_cql::protocol::Consistency::{All, One};

/// Two assignments, a selector and its result. Each case has a row for each order of the writes and each pair of nodes.
const CASES: [(&str, &str, &str, &str); 10] = [
    ("SET v = 9", "SET v = 1", "v", "9"),
    ("SET v = -1", "SET v = 1", "v", "-1"),
    ("SET v = 9, w = 1", "SET v = 1, w = 9", "v + w", "18"),
    ("SET v = null", "SET v = 1, w = 2", "count(v)", "0"),
    ("AND TTL 9000 SET v = 1", "SET v = 9", "v", "1"),
    ("SET s = {'a'}", "SET s = s + {'b'}", "collection_count(s)", "2"),
    ("SET s = {'a'}", "SET s = {'b'}", "collection_count(s)", "2"),
    ("SET l = [1]", "SET l = l + [2]", "collection_count(l)", "2"),
    ("SET l = [1]", "SET l = null", "collection_count(l)", "1"),
    ("SET l = [1, 2]", "SET l = [1, 2]", "collection_count(l)", "2"),
];

#[test]
fn equal_timestamps_of_clients_are_decided_cell_by_cell() {
    let sandboxes = Sandboxes::new("ties", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let sessions = [1, 2, 3].map(|number| sandboxes.cql(number, CLIENT));
    replicate(&sessions[0], "CREATE", 3);
    script(
        &sessions[0],
        "CREATE TABLE shop.t (k int, c int, v int, w int, s set<text>, l list<int>, PRIMARY KEY (k, c));
        CREATE INDEX ON shop.t (v)",
    );
    let rows = || CASES.iter().enumerate().flat_map(|(k, case)| (0..6).map(move |c| (k, c, case)));
    // The two writes of a row lie in different SSTables until the compaction.
    for turn in 0..2 {
        for (k, c, (one, other, ..)) in rows() {
            let text =
                format!("UPDATE shop.t USING TIMESTAMP 5 {} WHERE k = {k} AND c = {c}", [one, other][(c + turn) % 2]);
            read(&sessions[(c + turn) % 3], All, &text).expect(&text);
        }
        run_task(cluster.node(1), "flush");
    }
    for is_compacted in [false, true] {
        if is_compacted {
            run_task(cluster.node(1), "compact");
        }
        for ((k, c, (one, other, selector, result)), cql) in
            rows().flat_map(|row| [0, 1].map(|at| (row, &sessions[at])))
        {
            let found = read(cql, One, &format!("SELECT {selector} FROM shop.t WHERE k = {k} AND c = {c}"));
            assert_eq!(found.unwrap(), [*result], "{one}; {other}; row {c}");
        }
        let count = |v| read(&sessions[0], One, &format!("SELECT count(*) FROM shop.t WHERE v = {v}")).unwrap();
        assert_eq!([count(9), count(1)], [["12"], ["6"]]);
    }

    cluster.node(1).make_table("kv", "dated", "lww");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros().to_string();
    for key in 0..6 {
        let path = format!("/kv/kv/dated/{key}");
        let contexts = [key, key + 1].map(|turn| {
            let headers = [("Kula-Timestamp", &now[..]), ("Content-Type", "text/plain")];
            let put = cluster.node(1 + turn % 3).ask("PUT", &path, &headers, [b"value 9", b"value 1"][turn % 2]);
            put.header("kula-context").to_owned()
        });
        for context in &contexts {
            assert_eq!(cluster.node(1).ask("GET", &path, &[("Kula-Context", context)], b"").text(), "value 9");
        }
        let etag = || cluster.node(1).get(&path).header("etag").to_owned();
        let before = etag();
        for value in [b"value 1", b"value 9"] {
            let headers = [("Kula-Timestamp", &now[..]), ("Content-Type", "text/plain")];
            assert_eq!(
                (cluster.node(1 + key % 3).ask("PUT", &path, &headers, value).status, etag()),
                (204, before.clone())
            );
        }
    }
}
