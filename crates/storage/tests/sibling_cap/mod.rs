//! The sibling cap, as a shard counts: what it sees, and what it costs.

use crate::{
    siblings::{put_over, sibling_of},
    workload::{Batch, open_on, partition_id},
};
use kula_disk::{SimDisk, sim::Target};
use kula_storage::{OpenedStorage, engine::Siblings};

/// 20 in an SSTable, 20 in the frozen memtable, 20 in the active one, 4 that wait for the log.
#[test]
fn siblings_are_counted_wherever_they_are() {
    let disk = SimDisk::new(13);
    let mut storage = open_on(&disk).unwrap();
    let some = |first| (first..first + 20).map(|sequence| sibling_of(0, sequence, 5)).collect::<Batch>();
    let index = storage.engine.sharding.shard_of(partition_id(0, 0).1.token);
    storage.engine.apply(some(1)).unwrap();
    storage.engine.flush(index).unwrap();
    storage.engine.apply(some(21)).unwrap();
    let mut job = storage.engine.shards[usize::from(index)].freeze().unwrap();
    storage.engine.apply(some(41)).unwrap();
    let crowded = |storage: &OpenedStorage, waiting: u64| {
        let waiting: Batch = (61..61 + waiting).map(|sequence| sibling_of(0, sequence, 5)).collect();
        let most = Siblings { count: waiting.len(), bytes: 5 * waiting.len() };
        let writes = waiting.iter().map(|(mutation, _)| mutation);
        storage.engine.shards[usize::from(index)].crowded(&sibling_of(0, 100, 5).0, most, writes)
    };
    let too_many = Some(Siblings { count: 64, bytes: 320 });
    assert_eq!((crowded(&storage, 3), crowded(&storage, 4)), (None, too_many));
    storage.engine.install(job.run(&disk).unwrap()).unwrap();
    assert_eq!((crowded(&storage, 3), crowded(&storage, 4)), (None, too_many));
    drop(storage);
    let storage = open_on(&disk).unwrap();
    assert_eq!((crowded(&storage, 3), crowded(&storage, 4)), (None, too_many), "a start knows them too");
}

/// Overwrites of keys that only SSTables hold, some of which have a few siblings.
#[test]
fn the_cap_costs_an_ordinary_put_no_read() {
    let disk = SimDisk::new(13);
    let mut storage = open_on(&disk).unwrap();
    let index = storage.engine.sharding.shard_of(partition_id(0, 0).1.token);
    for flush in 0..4 {
        storage.engine.apply((1..=5).map(|sequence| sibling_of(0, flush * 5 + sequence, 5)).collect()).unwrap();
        storage.engine.flush(index).unwrap();
    }
    let reads = disk.calls(Target::Read);
    let shard = &storage.engine.shards[usize::from(index)];
    let put = put_over(0, 21, &[20], None, 5).0;
    assert_eq!(shard.crowded(&put, Siblings::default(), std::iter::empty()), None);
    assert_eq!(disk.calls(Target::Read), reads);
}

#[test]
fn expired_siblings_do_not_count() {
    let mut storage = open_on(&SimDisk::new(13)).unwrap();
    let expired = |sequence| {
        let (mut write, _) = sibling_of(0, sequence, 5);
        for (_, cell) in write.delta.rows.iter_mut().flat_map(|(_, row)| row.cells.iter_mut()) {
            cell.dots.as_mut().unwrap().live.iter_mut().for_each(|(_, live)| live.exp = Some(live.hlc));
        }
        let encoded = write.encode();
        (write, encoded)
    };
    for first in [1, 17, 33, 49] {
        storage.engine.apply((first..first + 16).map(expired).collect()).unwrap();
    }
    let shard = &storage.engine.shards[usize::from(storage.engine.sharding.shard_of(partition_id(0, 0).1.token))];
    assert_eq!(shard.crowded(&sibling_of(0, 100, 5).0, Siblings::default(), std::iter::empty()), None);
}
