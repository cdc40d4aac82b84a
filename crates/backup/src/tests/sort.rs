//! The archive's writes on their way into a restore: sorted on a disk, and joined with the backup.

use super::*;
use crate::archive::{Sorted, Sorter};
use kula_clock::Random;
use kula_disk::Disk;
use kula_lattice::{Join, Mutation};
use kula_storage::{config::Reserve, engine::SpaceRule};
use kula_types::{Horizon, Seal};
use std::{collections::BTreeMap, ops::Bound};

pub fn sorted(disk: &SimDisk, writes: &[(DecoratedKey, Partition)]) -> Sorted {
    let mut sorter = Sorter::new(Arc::new(disk.clone()), SpaceRule::new(Reserve::Bytes(0), 0), 2_000).unwrap();
    for (DecoratedKey { token, key }, delta) in writes.iter().cloned() {
        let mid = Dot::new(Actor(1), 0, 1).unwrap();
        sorter.add(&Mutation { table: table().id, token, key, mid, previous: 0, delta }.encode()).unwrap();
    }
    sorter.finish().unwrap()
}

/// The partitions that a restore applies, each as the join of its pieces.
pub fn restored(repository: &Repository, backup: &Backup, sorted: &Sorted) -> BTreeMap<DecoratedKey, Partition> {
    let (table, mut all) = (backup.schema.table(table().id).unwrap(), BTreeMap::<_, Partition>::new());
    let (archived, mut merge) = (sorted.open(table.id).unwrap(), Merge::new(repository));
    for range in backup.pieces(table, &backup.ranges()) {
        let archived = (&archived[..], backup.archive_is_stale_below(table, range));
        for piece in merge.read_with(table, range, &backup.sources(table, range), archived).unwrap() {
            let (key, piece) = piece.unwrap();
            all.entry(key).or_default().join(piece);
        }
    }
    all
}

#[test]
fn writes_in_any_order_give_their_join_through_many_merges_and_leave_no_file() {
    let (repository, disk, mut random) = (repository(&SimDisk::new(1)), SimDisk::new(2), Random::new(1));
    let position = |number: u32| ClusteringKey::copy_from(&number.to_be_bytes());
    let write = |micros: i64| {
        let (token, number) = (random.below(12) << 60, u32::try_from(random.below(60)).unwrap());
        let (micros, mut delta) = (micros * 7_919 % 3_001, Partition::default());
        match random.below(60) {
            0 => delta.floor = Some(Key::delete_at(at(micros / 4))),
            1..4 => delta.ranges.cover(
                Bound::Included(position(number)),
                Bound::Excluded(position(number + 9)),
                Key::delete_at(at(micros)),
            ),
            // The first partition is wider than a piece.
            _ => delta = row(number, value(micros, if token == 0 { 9_000 } else { 30 })),
        }
        (DecoratedKey::new(Token((token as u64).cast_signed() + 1), PartitionKey::copy_from(b"key")), delta)
    };
    let (writes, mut expected) = (Vec::from_iter((0..3_000).map(write)), BTreeMap::<_, Partition>::new());
    writes.iter().cloned().for_each(|(key, delta)| expected.entry(key).or_default().join(delta));
    let (sorted, backup) = (sorted(&disk, &writes), Backup::new(name(), snapshots(&ring(1, 1, Mode::Strict))).unwrap());
    assert!(sorted.open(table().id).unwrap().len() < 2 * crate::limits::RUNS_MERGED);
    let digests = |all: BTreeMap<DecoratedKey, Partition>| {
        Vec::from_iter(all.into_iter().map(|(key, it)| (key, it.digest(None))))
    };
    assert_eq!(digests(restored(&repository, &backup, &sorted)), digests(expected));
    drop(sorted);
    assert_eq!(disk.list("").unwrap(), Vec::<String>::new());
}

#[test]
fn a_late_copy_from_below_the_backups_seal_stays_deleted_unless_a_later_restore_may_have_written_it() {
    let (repository, disk) = (repository(&SimDisk::new(1)), SimDisk::new(2));
    let sealed = |given_up| {
        let (mut schema, sealed) = (Schema::first(), Some(Horizon { epoch: 1, date: at(100) }));
        schema.join(schema.advance_seals(&[table().id], Seal { sealed, given_up, ..Seal::default() }));
        schema
    };
    let mut nodes = snapshots(&ring(1, 1, Mode::Strict));
    nodes[0].schema = sealed(None);
    let mut backup = Backup::new(name(), nodes).unwrap();
    let key = DecoratedKey::new(TOKEN, PartitionKey::copy_from(b"key"));
    let sorted = sorted(&disk, &[(key.clone(), row(1, value(50, 1))), (key.clone(), row(2, value(150, 1)))]);
    assert_eq!(restored(&repository, &backup, &sorted)[&key].rows.len(), 1);
    backup.schema.join(sealed(Some(at(200))));
    assert_eq!(restored(&repository, &backup, &sorted)[&key].rows.len(), 2);
}
