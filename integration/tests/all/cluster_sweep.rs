//! The slow comparison of sealed data, on real processes.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_repair::{files, overwrite},
    harness::{HANG, Sandbox},
};
use kula_disk::{OsDisk, log::Loss};
use kula_lattice::Mutation;
use kula_placement::Partitioner;
use kula_storage::{StorageConfig, engine::PageBudget};
use kula_types::{Actor, DecoratedKey, Dot, PartitionKey, Timestamp, Token};
use std::sync::Arc;

/// Gives a stopped node a copy of its row `k0` under the key `k-lost`, with the old timestamp and epoch.
fn add_sealed_row(sandbox: &Sandbox) {
    let (disk, config) =
        (OsDisk::open(&sandbox.data()).unwrap(), StorageConfig { shards: Some(1), ..Default::default() });
    let clock = kula_clock::ManualClock::at(Timestamp::MAX);
    let mut opened = kula_storage::open(Arc::new(disk), &config, &clock, Loss::Refuse).unwrap();
    let shard = &mut opened.engine.shards[0];
    let table = shard.live().iter().max_by_key(|meta| meta.bytes()).unwrap().table;
    let page = shard.read_range(table, DecoratedKey::before(Token::MIN), Token::MAX, PageBudget::default()).unwrap();
    let (_, delta) = page.rows.into_iter().find(|(key, _)| key.key.as_bytes() == b"k0").unwrap();
    let (key, mid) = (PartitionKey::copy_from(b"k-lost"), Dot::new(Actor(1), 0, 1).unwrap());
    let write = Mutation { table, token: Partitioner::Murmur3.token(&key), key, mid, previous: 0, delta };
    opened.engine.apply(vec![(write.clone(), write.encode())]).unwrap();
    opened.engine.flush(0).unwrap();
}

// Promise: P8
#[test]
fn a_flipped_bit_and_a_missing_row_in_sealed_data_are_mended_though_nobody_reads() {
    let sandboxes = Sandboxes::new("cluster_sweep", 3);
    let settings = "repair.seal_every=1s repair.interval=1s repair.sweep_every=3s storage.shards=1 storage.compression=none storage.cache=0";
    let settings = Vec::from_iter(settings.split(' ').flat_map(|setting| ["--set", setting]));
    let mut cluster = Cluster::start_with(&sandboxes, &settings);
    cluster.node(1).make_table("shop", "orders", "lww");
    cluster.node(1).remove_grace("shop.orders");
    let value = "v".repeat(2_000);
    (0..200).for_each(|key| {
        assert_eq!(cluster.node(1).at_level("all").put(&format!("/kv/shop/orders/k{key}"), &value).status, 204)
    });
    for _ in 0..3 {
        let sealed = || cluster.node(1).get("/v1/tombstone/shop/orders/k0").json()["sealed_until"].clone();
        let before = sealed();
        wait_for("a round", HANG, || sealed() != before);
    }
    (1..=3).for_each(|node| assert!(cluster.stop(node).success()));
    [1, 3].into_iter().for_each(|node| add_sealed_row(sandboxes.of(node)));
    let largest = files(&sandboxes, 3, "shard-000", "-Data.db")
        .into_iter()
        .max_by_key(|it| it.metadata().unwrap().len())
        .unwrap();
    overwrite(&largest, largest.metadata().unwrap().len() / 2);
    (1..=3).for_each(|node| cluster.spawn(node));
    (1..=3).for_each(|node| cluster.wait_ready(node));

    wait_for("the damaged SSTable to go", HANG, || !largest.exists());
    let has = |node, key: &str| cluster.node(node).get(&format!("/v1/replica/shop/orders/{key}")).text() == value;
    wait_for("the missing row", HANG, || has(2, "k-lost"));
    cluster.wait_complete();
    assert!((0..200).all(|key| has(3, &format!("k{key}"))));
}
