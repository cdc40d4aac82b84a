//! Values that are small enough each and too large together; writes that no hint could be kept for.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Response},
    level::{Level, sized},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use std::{collections::BTreeSet, thread};

const MIB: usize = 1 << 20;
/// The default sizes of memtables and logs, which clusters under test usually reduce.
const SERVICE: &[&str] = &[
    "--set",
    "storage.memtable_heap=268435456",
    "--set",
    "storage.commitlog_segment=33554432",
    "--set",
    "storage.commitlog_total=1073741824",
];

/// Values of 7 MiB, written at once to one key through three nodes; those that were acknowledged.
fn write_at_once(cluster: &Cluster<'_>, key: &str, values: u8) -> BTreeSet<u8> {
    let written = thread::scope(|scope| {
        let writers: Vec<_> = (1..=values)
            .map(|number| {
                let client = (**cluster.node(usize::from(number) % 3 + 1)).clone();
                scope.spawn(move || (number, client.ask("PUT", key, &[], &vec![number; 7 * MIB]).status))
            })
            .collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    });
    println!("{key}: {written:?}");
    let acknowledged: BTreeSet<u8> =
        written.into_iter().filter(|(_, status)| *status == 204).map(|(number, _)| number).collect();
    assert!(acknowledged.len() >= 2, "some of them are siblings");
    acknowledged
}

/// The different bytes of a value. One comparison tells a large value of equal bytes, far quicker than a set does.
fn distinct(value: &[u8]) -> BTreeSet<u8> {
    let is_uniform = value[1..] == value[..value.len() - 1];
    value.iter().copied().take(if is_uniform { 1 } else { value.len() }).collect()
}

/// The values that an answer stands for: a value is its number over and over, or numbers that were merged.
fn numbers(answer: &Response) -> BTreeSet<u8> {
    if answer.status == 200 {
        return distinct(&answer.body);
    }
    assert_eq!(answer.status, 300, "{}", answer.text());
    let shown = answer.json();
    let values = shown["siblings"].as_array().unwrap().iter();
    values.flat_map(|sibling| distinct(&STANDARD.decode(sibling["value"].as_str().unwrap()).unwrap())).collect()
}

#[test]
fn siblings_that_are_together_larger_than_a_frame_are_read_listed_merged_and_deleted() {
    if Level::Ci.skips("the size of a frame has no setting, so this moves hundreds of megabytes") {
        return;
    }
    let sandboxes = Sandboxes::new("cluster_sizes", 3);
    let cluster = Cluster::start_with(&sandboxes, SERVICE);
    let (photo, album) = ("/kv/kv/default/photo", "/kv/kv/default/album");
    (0..5).for_each(|number| assert_eq!(cluster.node(1).put(&format!("/kv/kv/default/k{number}"), "v").status, 204));
    let acknowledged = write_at_once(&cluster, photo, sized(3, 9));
    let in_album = write_at_once(&cluster, album, sized(3, 4));
    for client in cluster.clients() {
        let answer = client.get(photo);
        let shown = answer.json();
        let count = shown["siblings"].as_array().unwrap().len();
        println!("{}: {count} shown, {} more", client.address, shown["more"]);
        assert!(answer.status == 300 && count >= 2, "{}", shown["more"]);
    }
    assert_eq!(cluster.node(1).get(&format!("{photo}?resolve=lww")).body.len(), 7 * MIB);
    assert_eq!(listed(cluster.node(3)).len(), 7);
    let exported = cluster.node(2).kula(&["export", "-t", "kv.default", "--newest", "-"]);
    assert!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));

    // The siblings are merged a few at a time, through every node in turn.
    let mut merged = BTreeSet::new();
    for step in 0.. {
        assert!(step < 20, "it comes to an end");
        let client = cluster.node(step % 3 + 1);
        let answer = client.get(photo);
        merged = numbers(&answer);
        if answer.status == 200 {
            break;
        }
        let value: Vec<u8> = merged.iter().copied().collect();
        let context = answer.header("kula-context");
        assert_eq!(client.ask("PUT", photo, &[("Kula-Context", context)], &value).status, 204);
    }
    assert!(merged.is_superset(&acknowledged), "{merged:?} of {acknowledged:?}");

    assert_eq!(cluster.node(3).ask("DELETE", album, &[], b"").status, 204);
    for client in cluster.clients() {
        let answer = client.get(album);
        // A write whose fate was unknown may still arrive: no delete covers what came after it.
        assert!(answer.status == 404 || numbers(&answer).is_disjoint(&in_album), "{}", answer.status);
    }
    cluster.assert_calm();
}

/// The keys of `kv.default`, page by page.
fn listed(client: &Client) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), String::new());
    loop {
        let page = client.get(&format!("/kv/kv/default?limit=3&after={after}"));
        assert_eq!(page.status, 200, "{}", page.text());
        let entries = page.text();
        let entries = entries.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        keys.extend(entries.map(|entry| entry["key"].as_str().unwrap().to_owned()));
        if page.header("kula-more") != "true" {
            return keys;
        }
        page.header("kula-next").clone_into(&mut after);
    }
}

#[test]
fn that_a_node_lacks_writes_is_remembered_until_it_is_healed() {
    let sandboxes = Sandboxes::new("cluster_lacking", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "hints.max_bytes=0"]);
    cluster.turn_anti_entropy_off("kv");
    let status =
        |cluster: &Cluster<'_>| cluster.node(1).get("/v1/status").json()["sentence"].as_str().unwrap().to_owned();
    cluster.kill(2);
    let keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        let client = cluster.node(if number % 2 == 0 { 1 } else { 3 });
        assert_eq!(client.put(&format!("/kv/kv/default/{key}"), "v").status, 204);
    }
    // The holders are killed: what they know of missing writes is durable.
    for holder in [1, 3] {
        cluster.kill(holder);
    }
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    wait_for("the status to know", HANG, || status(&cluster).contains("could not be kept"));
    let lacks = |key: &&String| cluster.node(2).get(&format!("/v1/replica/kv/default/{key}")).status == 404;
    assert_eq!(keys.iter().filter(lacks).count(), 20);

    let healed = cluster.node(1).kula(&["export", "-t", "kv.default", "-c", "all", "-"]);
    assert!(healed.status.success(), "{}", String::from_utf8_lossy(&healed.stderr));
    assert_eq!(keys.iter().filter(lacks).count(), 0);
    for holder in [1, 3] {
        let said = cluster.node(holder).kula(&["hints", "--healed", "n2"]);
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    }
    wait_for("the status to be well", HANG, || !status(&cluster).contains("could not be kept"));
    cluster.assert_calm();
}
