//! Backups without nodes: parts that are made by hand, and a store on a simulated disk.

mod archive;
mod batches;
mod clouds;
mod contract;
mod coverage;
mod damage;
#[path = "../../../../integration/clouds/emulator.rs"]
mod emulator;
mod held;
mod keyspaces;
#[path = "../../../../xtask/src/test/level.rs"]
mod level;
mod objects;
mod prune;
mod restored;
mod reuse;
mod sort;
mod tables;
mod windows;

use crate::{
    Backup, BackupError, BackupName, Location, Repository, StoreAccess, StoreUrl,
    backup::NodeSnapshot,
    format::{Base64, Content, Part, StoredSstable},
    job::{Pacer, send::Sender},
    key::StoreKey,
    merge::Merge,
    reuse::{Reuse, Turn},
    store::{Folder, Patience, Store},
};
use kula_clock::{ManualClock, SeededEntropy};
use kula_disk::SimDisk;
use kula_lattice::{Cell, CellId, Partition};
use kula_operator::TaskControl;
use kula_placement::{KeyspaceSettings, Mode, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_schema::{Schema, Table};
use kula_storage::engine::sstable::{Compression, FORMAT_VERSION, FileId, SstableMeta, SstableWriter, WriteOptions};
use kula_types::{
    Actor, ClusterId, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, NodeId, PartitionKey, Timestamp, Token,
};
use kula_wire::verbs::tasks::TaskId;
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

/// The token of the only partition.
const TOKEN: Token = Token(77);

fn member(number: u128, dc: &str) -> RingNode {
    let (id, name) = (NodeId(Uuid::from_u128(number)), format!("n{number}"));
    RingNode { id, address: format!("{name}:7000"), name, dc: dc.into(), rack: "a".into(), weight: 1 }
}

fn ring_of(nodes: Vec<RingNode>, rf: u32, mode: Mode) -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let first = Ring::first(ClusterId(Uuid::from_u128(99)), "test".into(), Partitioner::Murmur3, 16, nodes, key);
    let mut facts = first.unwrap().facts().clone();
    facts.keyspaces.insert(table().keyspace.clone(), KeyspaceSettings { rf, mode, ..KeyspaceSettings::default() });
    Ring::new(facts).unwrap()
}

fn ring(members: u128, rf: u32, mode: Mode) -> Ring {
    ring_of((1..=members).map(|number| member(number, "dc1")).collect(), rf, mode)
}

fn owners(ring: &Ring, token: Token) -> Vec<NodeId> {
    ring.owners(&ring.keyspaces[&table().keyspace], token).owners
}

fn table() -> Arc<Table> {
    Schema::first().resolve("kv", "default").unwrap()
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn name() -> BackupName {
    BackupName::new(at(1_700_000_000_123_456), TaskId(0xab))
}

/// Whole snapshots of all members, without data.
fn snapshots(ring: &Ring) -> Vec<NodeSnapshot> {
    let part = Part {
        sstable_format: FORMAT_VERSION,
        ring: ring.into(),
        schema: Base64(kula_schema::form::encode(&Schema::first()).unwrap()),
        roles: Base64(kula_access::form::encode(&kula_access::Roles::default())),
        lacking: Vec::new(),
        has_all_guests: true,
        sstables: Vec::new(),
        sent_bytes: 0,
        anchor: None,
        batches: None,
    };
    ring.nodes.iter().map(|node| NodeSnapshot::decode(node.id, part.clone()).unwrap()).collect()
}

fn repository(disk: &SimDisk) -> Repository {
    let patience = Patience { timeout: Duration::from_secs(60), control: TaskControl::default() };
    let location = Location::new(StoreUrl::Folder("/".into()), 60_000);
    Repository {
        store: Store::new(Arc::new(Folder::new(Box::new(disk.clone()))), patience),
        access: StoreAccess { location, key: StoreKey(Base64(vec![1; 32])) },
        entropy: Arc::new(SeededEntropy::new(1)),
        memory: kula_resources::Memory::default(),
    }
}

fn row(number: u32, cell: Cell) -> Partition {
    Partition::of_cell(ClusteringKey::copy_from(&number.to_be_bytes()), CellId::simple(ColumnId(1)), cell)
}

fn value(micros: i64, bytes: usize) -> Cell {
    Cell::put(Key::of(at(micros), Dot::new(Actor(1), 0, 1).unwrap()), None, vec![b'v'; bytes].into())
}

fn write(disk: &SimDisk, file: u8, partition: &Partition) -> SstableMeta {
    let options = WriteOptions::new(table().id, Compression::None);
    let mut writer = SstableWriter::create(disk, "", FileId([file; 16]), 1, options).unwrap();
    writer.add(&DecoratedKey::new(TOKEN, PartitionKey::copy_from(b"key")), partition).unwrap();
    writer.finish().unwrap()
}

fn send(repository: &Repository, disk: &SimDisk, meta: &SstableMeta) -> Result<Option<Content>, BackupError> {
    let pacer = Pacer::new(Arc::new(ManualClock::at(at(1))), Default::default());
    let mut sender = Sender::new(repository, Arc::new(Reuse::new(repository, Turn::default())?), &pacer);
    let content = sender.send(disk, "", meta)?;
    sender.finish().map(|_| content)
}

fn stored(repository: &Repository, file: u8, partition: &Partition) -> StoredSstable {
    let disk = SimDisk::new(2);
    let meta = write(&disk, file, partition);
    StoredSstable { shard: 0, table: meta.table, meta, content: send(repository, &disk, &meta).unwrap().unwrap() }
}

/// The pieces that a restore applies.
fn pieces(repository: &Repository, backup: &Backup) -> Result<Vec<Partition>, BackupError> {
    let range = backup.ranges().into_iter().find(|range| range.contains(TOKEN)).unwrap();
    let table = backup.schema.table(table().id).unwrap();
    Merge::new(repository).read(table, range, &backup.sources(table, range))?.map(|read| Ok(read?.1)).collect()
}
