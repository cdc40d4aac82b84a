//! Measures the time to find the owners of a key: computing its token, and the look-up in the ring.

use super::report::{count, write};
use crate::cli::BenchOwners;
use kula_clock::stopwatch::now;
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_types::{ClusterId, NodeId, PartitionKey, Token};
use serde_json::json;
use std::hint::black_box;

const NODES: u32 = 64;
const PARTITIONS: u32 = 4_096;
/// Different keys: several for each partition, and few enough to stay in the cache, as the key of a request does.
const DISTINCT_KEYS: u32 = 4 * PARTITIONS;

pub fn run(wanted: &BenchOwners) -> anyhow::Result<()> {
    let (ring, settings) = (ring()?, KeyspaceSettings::default());
    let key = |number| PartitionKey::copy_from(format!("key-{number:010}").as_bytes());
    let keys: Vec<PartitionKey> = (0..DISTINCT_KEYS).map(key).collect();
    // The first look-up makes the ring's table.
    black_box(ring.owners(&settings, Token::MIN));
    let began = now();
    for (key, _) in keys.iter().cycle().zip(0..wanted.keys) {
        black_box(ring.owners(&settings, ring.token(black_box(key))));
    }
    let nanoseconds = began.elapsed().as_secs_f64() * 1e9 / count(wanted.keys);
    outln!("owners of a key, {NODES} nodes, {PARTITIONS} partitions, {} copies: {nanoseconds:.0} ns", settings.rf);
    write(&json!({ "title": "owners", "keys": wanted.keys, "nanoseconds": nanoseconds }), wanted.json.as_deref())
}

fn ring() -> anyhow::Result<Ring> {
    let node = |number: u32| {
        let id = NodeId(format!("{number:032x}").parse()?);
        let (name, address, rack) = (format!("n{number}"), format!("n{number}:7000"), format!("r{}", number % 3));
        Ok(RingNode { id, name, address, dc: "dc1".into(), rack, weight: 1 })
    };
    let nodes = (1..=NODES).map(node).collect::<anyhow::Result<_>>()?;
    let key = RingContextKey { id: 1, secret: Secret::new([0; 32]), retired: None };
    Ok(Ring::first(ClusterId(Default::default()), "bench".into(), Partitioner::Murmur3, PARTITIONS, nodes, key)?)
}
