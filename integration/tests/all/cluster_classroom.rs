//! Four nodes with a copy of everything on each: a node that missed a write gets it when it returns, by hints alone or by
//! read repair alone (`docs/start/classroom.md`).

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::HANG,
    level::sized,
};

#[test]
fn a_node_gets_what_it_missed_by_hints_alone_and_by_reads_alone() {
    let keys = || 0..sized(12, 256);
    let sandboxes = Sandboxes::new("classroom", 4);
    let mut cluster = Cluster::start(&sandboxes);
    let keyspaces = [
        r#"{"name":"by_hints","rf":4,"read_repair":"off"}"#,
        r#"{"name":"by_reads","rf":4,"read_repair":"all","hinted_handoff":false,"anti_entropy":false}"#,
    ];
    for (settings, keyspace) in keyspaces.into_iter().zip(["by_hints", "by_reads"]) {
        let created = cluster.node(1).ask("POST", "/v1/keyspaces", &[], settings.as_bytes());
        assert_eq!(created.status, 201, "{}", created.text());
        cluster.node(1).make_table(keyspace, "words", "lww");
    }
    let path = |keyspace: &str, key: u32| format!("/{keyspace}/words/{key}");
    let put = |cluster: &Cluster<'_>, key: u32, word: &str, level: &str| {
        for keyspace in ["by_hints", "by_reads"] {
            let via = cluster.node(1 + usize::try_from(key).unwrap() % 3);
            let route = format!("/kv{}", path(keyspace, key));
            let answer = via.ask("PUT", &route, &[("Kula-Consistency", level)], word.as_bytes());
            assert_eq!(answer.status, 204, "{}", answer.text());
        }
    };
    // At a lower level the kill can come before n4 has stored the last key.
    keys().for_each(|key| put(&cluster, key, &format!("old {key}"), "all"));
    cluster.kill(4);
    keys().for_each(|key| put(&cluster, key, &format!("new {key}"), "one"));
    cluster.restart(4);
    cluster.wait_linked();
    let has = |cluster: &Cluster<'_>, keyspace, key, word: &str| {
        cluster.node(4).get(&format!("/v1/replica{}", path(keyspace, key))).text() == word
    };
    for key in keys() {
        wait_for("the hint", HANG, || has(&cluster, "by_hints", key, &format!("new {key}")));
        assert!(has(&cluster, "by_reads", key, &format!("old {key}")), "nobody has read {key} yet");
        // A read at ONE may be hedged to n4, whose old value would be a correct answer.
        let read =
            cluster.node(2).ask("GET", &format!("/kv{}", path("by_reads", key)), &[("Kula-Consistency", "two")], b"");
        assert_eq!(read.text(), format!("new {key}"));
        wait_for("the repair", HANG, || has(&cluster, "by_reads", key, &format!("new {key}")));
    }
    cluster.assert_calm();
}
