//! A commit log whose bound has changed since its segments were made.

use crate::{
    Model,
    siblings::sibling_of,
    workload::{clock, open_on, tiny},
};
use kula_disk::{SimDisk, log::Loss};
use kula_lattice::Slice;
use kula_storage::{StorageConfig, open};
use std::sync::Arc;

#[test]
fn a_log_larger_than_a_new_bound_makes_room_at_the_start() {
    let disk = SimDisk::new(14);
    let large = StorageConfig { commitlog_segment: 128 << 10, commitlog_total: 1 << 20, ..tiny() };
    let mut storage = open(Arc::new(disk.clone()), &large, &clock(), Loss::Refuse).unwrap();
    let mut model = Model::default();
    for sequence in 1..4 {
        let batch = vec![sibling_of(0, sequence, 200)];
        model.apply(&mut storage, batch);
        drop(storage);
        storage = open_on(&disk).unwrap();
        storage.engine.commit_log.check_not_full().unwrap();
    }
    model.check(&storage, &Slice::all()).unwrap();
}
