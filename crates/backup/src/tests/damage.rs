//! Damage in a store is data that one node lacks: the other copies serve, and only what all have lost is short.

use super::*;
use crate::{
    Gap, format, header,
    limits::{OBJECT_BYTES, SEGMENT_BYTES},
    repository::data_object,
    store::Existing,
};
use kula_disk::{Disk, Survivors};
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The tokens of `count` partitions, spread over the ring.
fn tokens(count: i64) -> impl Iterator<Item = Token> {
    (0..count).map(move |number| Token((number - count / 2) * (i64::MAX / count)))
}

/// A finished backup in which each of `nodes` replicas has the same partitions in an SSTable of its own.
fn replicated(nodes: u8, partitions: i64, value_bytes: usize) -> SimDisk {
    let disk = SimDisk::new(1);
    let (repository, mut all) = (repository(&disk), snapshots(&ring(nodes.into(), nodes.into(), Mode::Strict)));
    for (file, snapshot) in (1..).zip(&mut all) {
        let (local, options) = (SimDisk::new(2), WriteOptions::new(table().id, Compression::None));
        let mut writer = SstableWriter::create(&local, "", FileId([file; 16]), 1, options).unwrap();
        for token in tokens(partitions) {
            let key = DecoratedKey::new(token, PartitionKey::copy_from(&token.0.to_be_bytes()));
            // Equal objects would be stored once.
            writer.add(&key, &row(1, value(i64::from(file), value_bytes))).unwrap();
        }
        let meta = writer.finish().unwrap();
        let content = send(&repository, &local, &meta).unwrap().unwrap();
        snapshot.part.sstables.push(StoredSstable { shard: 0, table: meta.table, meta, content });
        repository.put_document(&name().part(snapshot.node), &snapshot.part).unwrap();
    }
    Backup::finish(&repository, &name(), &Vec::from_iter(all.iter().map(|it| it.node))).unwrap();
    disk
}

/// The tokens that a restore after a verification gives, and those that it calls short. As on a node, the restore knows
/// nothing but the order's set of sources.
fn restored(disk: &SimDisk) -> Result<(BTreeSet<Token>, TokenSet), BackupError> {
    let repository = repository(disk);
    let mut surveyed = Backup::salvage(&repository, &name())?;
    surveyed.verify_and_leave_out(&repository, |_| ())?;
    let backup = Backup::of_order(&repository, &name(), Some(&surveyed.source_set()), &mut |_| true)?;
    assert_eq!(backup.gaps(), surveyed.gaps());
    let (table, mut merge, mut read) = (table(), Merge::new(&repository), BTreeSet::new());
    for range in backup.pieces(&table, &backup.ranges()) {
        for piece in merge.read(&table, range, &backup.sources(&table, range))? {
            read.insert(piece?.0.token);
        }
    }
    Ok((read, backup.gaps().into_iter().map(|Gap { first, last, .. }| TokenSpan { first, last }).collect()))
}

/// The objects of each node: its part, then its data.
fn objects_by_node(disk: &SimDisk) -> Vec<Vec<String>> {
    let of_node = |snapshot: NodeSnapshot| {
        let data = snapshot.part.sstables[0].content.digests.iter().map(|digest| data_object(digest));
        [name().part(snapshot.node)].into_iter().chain(data).collect()
    };
    Backup::load(&repository(disk), &name()).unwrap().nodes.into_iter().map(of_node).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn whatever_one_node_has_lost_everything_is_restored_and_else_every_lost_partition_is_named(
        harms in prop::collection::vec((0..3_usize, 0..2_usize, 0..3, 0..1_000_000_u64), 1..5),
        loses_manifest: bool,
    ) {
        let disk = replicated(3, 24, 50_000);
        let (objects, mut harmed) = (objects_by_node(&disk), BTreeSet::new());
        for (node, object, kind, millionths) in harms {
            let object = &objects[node][object];
            let Some((_, bytes @ 1..)) = disk.files().into_iter().find(|(name, _)| name == object) else { continue };
            let place = bytes * millionths / 1_000_000;
            match kind {
                0 => disk.flip_bit(object, place, 1).unwrap(),
                1 => disk.truncate(object, place).unwrap(),
                _ => disk.unlink(object).unwrap(),
            }
            harmed.insert(node);
        }
        if loses_manifest {
            disk.flip_bit(&name().manifest(), 20, 0).unwrap();
        }
        match restored(&disk) {
            Ok((read, short)) => {
                prop_assert!(harmed.len() > 1 || short.is_empty());
                prop_assert!(harmed.len() > 2 || read.len() == 24);
                prop_assert!(tokens(24).all(|token| read.contains(&token) || short.contains(token)));
            }
            Err(error) => prop_assert!(harmed.len() == 3 && error.is_damage(), "{error}"),
        }
    }
}

#[test]
fn copies_that_are_damaged_in_different_places_leave_no_gap() {
    let disk = replicated(3, 90, 60_000);
    for (number, objects) in (0..).zip(objects_by_node(&disk)) {
        disk.flip_bit(&objects[1], (1 + 2 * number) * SEGMENT_BYTES as u64 + 1_000, 0).unwrap();
    }
    let (read, short) = restored(&disk).unwrap();
    assert_eq!((read.len(), short.is_empty()), (90, true));
}

#[test]
fn the_only_copy_loses_no_more_than_its_damaged_segment_or_missing_object() {
    let whole = replicated(1, 150, 60_000);
    let object = objects_by_node(&whole)[0][2].clone();
    for (is_removed, lost_bytes) in [(false, SEGMENT_BYTES), (true, OBJECT_BYTES)] {
        let disk = whole.crash(Survivors::All);
        if is_removed { disk.unlink(&object) } else { disk.flip_bit(&object, 1_000, 0) }.unwrap();
        let (read, short) = restored(&disk).unwrap();
        assert!((1..lost_bytes / 60_000 + 6).contains(&(150 - read.len())), "{}", read.len());
        assert!(tokens(150).all(|token| read.contains(&token) != short.contains(token)));
    }
}

#[test]
fn a_store_that_does_not_answer_has_no_damage() {
    let mut repository = repository(&replicated(3, 2, 10));
    let mut backup = Backup::load(&repository, &name()).unwrap();
    repository.store = contract::scripted(Duration::from_millis(30), |_| Ok(None));
    assert!(matches!(backup.verify_and_leave_out(&repository, |_| ()), Err(BackupError::Silent { .. })));
    assert!(matches!(Backup::salvage(&repository, &name()), Err(BackupError::Silent { .. })));
    assert!(backup.source_set().left_out.is_empty());
}

#[test]
fn one_copy_of_the_header_is_enough_and_a_store_with_backups_never_gets_a_new_one() {
    let disk = replicated(1, 1, 10);
    let Repository { store, access, .. } = repository(&disk);
    let own = format::Header { salt: Base64(vec![0; 16]), fingerprint: Base64(access.key.fingerprint().to_vec()) };
    header::write(&store, format::HEADER, &own, Existing::Kept).unwrap();
    header::mend(&store, &access.key).unwrap();
    for copy in [format::HEADER, format::HEADER_COPY] {
        disk.flip_bit(copy, 20, 0).unwrap();
        assert_eq!(header::findings(&store), Ok(vec![BackupError::damaged(copy)]));
        header::mend(&store, &access.key).unwrap();
    }
    assert_eq!(header::mend(&store, &StoreKey(Base64(vec![2; 32]))), Err(BackupError::Passphrase));
    [format::HEADER, format::HEADER_COPY].into_iter().for_each(|copy| disk.unlink(copy).unwrap());
    assert!(matches!(header::read(&store), Err(BackupError::Missing { .. })));
}
