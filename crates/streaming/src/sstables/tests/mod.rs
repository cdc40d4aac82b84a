//! Pieces between real shards, against the join of all writes. Each mutant must fail the test that names it.

mod node;
mod scene;

use super::{
    Failure, Host,
    mutant::{ALL, Mutant, plant},
};
use kula_disk::{
    Access, Disk, SimDisk,
    sim::{CrashImages, Fault, Target},
};
use kula_lattice::{Join, OpId, Partition, idempotency};
use kula_storage::engine::sstable::Component;
use kula_types::{Horizon, Key};
use node::Node;
use scene::{SEALED, Scene, at, put, shown, written};
use std::{cell::Cell, time::Duration};

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("KULA_MODEL_SEEDS").map_or(30, |seeds| seeds.parse().unwrap())
}

/// Copies a random scene while its sources compact. Returns the bytes that stayed whole, and those that were merged.
fn copy_drawn(seed: u64) -> Result<(u64, u64), String> {
    let (scene, mut so_far, sstables) = (Scene::drawn(seed, SimDisk::new(seed)), Ok(()), Cell::new(0));
    let copied = scene.copy(|step| {
        for source in scene.sources.iter().filter(|_| step >= 6) {
            source.begin_compaction();
            source.run_job(|_| true);
        }
        if sstables.replace(scene.receiver.sstables().len()) != sstables.get() {
            so_far = so_far.clone().and(scene.check(&scene.receiver, false));
        }
    });
    let copied = copied.map_err(|failure| format!("{failure:?}"))?;
    so_far.and(scene.check(&scene.receiver, true))?;
    assert_eq!(scene.receiver.unlisted_files(), [""; 0], "seed {seed}");
    scene.receiver.compact();
    scene.check(&scene.receiver, true).map(|()| (copied.whole_bytes, copied.merged_bytes))
}

#[test]
fn a_piece_brings_the_join_of_its_sources_with_any_shards_seals_and_compactions() {
    let copy = |seed| copy_drawn(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let (whole, merged): (Vec<u64>, Vec<u64>) = seeds().map(copy).unzip();
    assert!([whole, merged].iter().all(|bytes| bytes.iter().filter(|it| **it > 0).count() > bytes.len() / 5));
}

/// The source has purged under a seal that the receiver learns only after its first attempt.
fn copy_from_a_later_seal() -> Result<(), String> {
    let mut scene = Scene::empty(1, &[1], (SimDisk::new(1), 1));
    scene.sources[0].write(scene.table, scene.key(1), put(0, written(1, 1), vec![1]));
    scene.sources[0].learn(&scene.sealed_schema(SEALED));
    let first = scene.copy(|_| {});
    scene.seal(SEALED);
    match (first, scene.copy(|_| {})) {
        (Err(Failure::Later(_)), Ok(copied)) if copied.partitions == 1 => Ok(()),
        outcomes => Err(format!("{outcomes:?}")),
    }
}

/// A purged tombstone from the future and its value lie in two SSTables, and the receiver has a conditional write (ADR 0077).
fn copy_a_future_tombstone(whole_bytes_min: u64) -> Result<(), String> {
    let mut scene = Scene::empty(1, &[1], (SimDisk::new(1), 1));
    let (table, key, source) = (scene.table, scene.key(1), scene.sources[0].clone());
    source.write(table, key.clone(), put(0, written(1, 1), vec![1]));
    source.flush_all();
    source.write(table, key.clone(), Partition { floor: Some(Key::delete_in(at(9_000), 1)), ..Partition::default() });
    source.write(table, scene.key(2), put(0, written(100, 2), vec![2]));
    source.flush_all();
    scene.seal(SEALED);
    let conditional = put(1, written(101, 2), vec![3]);
    scene.receiver.write(table, key.clone(), conditional.clone());
    scene.piece.whole_bytes_min = whole_bytes_min;
    scene.copy(|_| {}).unwrap();
    let read = shown(scene.receiver.read(table, &key));
    if read == shown(conditional) { Ok(()) } else { Err(format!("{read:?}")) }
}

/// The source gets a lost row back between two pieces of one transfer.
fn copy_from_a_healed_source() -> Result<(), String> {
    let scene = Scene::empty(1, &[1], (SimDisk::new(1), 1));
    scene.copy(|_| {}).unwrap();
    scene.sources[0].write(scene.table, scene.key(1), put(0, written(1, 1), vec![1]));
    scene.sources[0].note_whole();
    let copied = scene.copy(|_| {}).unwrap();
    if copied.partitions == 1 { Ok(()) } else { Err(format!("{copied:?}")) }
}

/// The first source has purged a value with its tombstone, and the second has both.
fn copy_from_two_sources() -> Result<(), String> {
    let mut scene = Scene::with_value_and_tombstone_apart(&[1, 1], SimDisk::new(1));
    scene.seal(SEALED);
    scene.sources[0].compact();
    scene.copy(|_| {}).unwrap();
    scene.check(&scene.receiver, true)
}

/// Heals a write with an Idempotency-Key so many minutes after it. Returns its records, and the bytes that stayed whole.
fn heal_an_operation(minutes: u64) -> (usize, u64) {
    let (mut scene, id) = (Scene::empty(1, &[1], (SimDisk::new(1), 1)), OpId([7; 16]));
    let mut write = put(0, written(1, 1), vec![1]);
    write.rows.iter_mut().for_each(|(_, row)| row.marker = Some(idempotency::marker(written(1, 1), None, Some(id))));
    scene.sources[0].write(scene.table, scene.key(1), write);
    scene.heal_at(at(1).saturating_add(Duration::from_secs(60 * minutes)));
    let whole_bytes = scene.copy(|_| {}).unwrap().whole_bytes;
    let submitted = scene.receiver.submitted.take();
    assert!(
        submitted.iter().all(|(it, _)| it.table == idempotency::TABLE && idempotency::find(&it.delta, id).is_some())
    );
    (submitted.len(), whole_bytes)
}

#[test]
fn a_healing_brings_the_records_of_idempotency_keys_until_they_expire() {
    assert_eq!([0, 59].map(heal_an_operation), [(1, 0); 2]);
    assert!(matches!(heal_an_operation(120), (0, 1..)));
}

fn heal_with_a_feed(seed: u64) -> Result<(), String> {
    let mut scene = Scene::drawn(seed, SimDisk::new(seed));
    scene.heal_at(kula_types::Timestamp::MAX);
    scene.switch_feed_on();
    scene.copy(|_| {}).map_err(|failure| format!("{failure:?}"))?;
    scene.check(&scene.receiver, true).and(scene.check_logged())
}

#[test]
fn a_healing_gives_the_change_log_the_unsealed_rows_and_a_transfer_gives_it_none() {
    seeds().step_by(3).for_each(|seed| assert_eq!(heal_with_a_feed(seed), Ok(()), "seed {seed}"));
    let mut scene = Scene::drawn(0, SimDisk::new(0));
    scene.switch_feed_on();
    scene.copy(|_| {}).unwrap();
    assert!(scene.receiver.submitted.take().is_empty());
}

#[test]
fn a_healing_logs_no_value_that_a_purged_tombstone_from_the_future_hides() {
    let mut scene = Scene::empty(1, &[1], (SimDisk::new(1), 1));
    let tombstone = Partition { floor: Some(Key::delete_in(at(9_000), 1)), ..Partition::default() };
    for delta in [tombstone, put(0, written(100, 2), vec![1])] {
        scene.sources[0].write(scene.table, scene.key(1), delta);
        scene.sources[0].flush_all();
    }
    scene.seal(SEALED);
    scene.heal_at(kula_types::Timestamp::MAX);
    scene.switch_feed_on();
    scene.copy(|_| {}).unwrap();
    assert!(scene.receiver.submitted.take().is_empty() && scene.receiver.read(scene.table, &scene.key(1)).is_empty());
}

#[test]
fn each_mutant_is_found() {
    for &mutant in ALL {
        let run = || match mutant {
            Mutant::SourcesSealIgnored => copy_from_a_later_seal(),
            Mutant::FutureTombstoneDroppedAlone => copy_a_future_tombstone(u64::MAX),
            Mutant::FutureTombstoneCopied => copy_a_future_tombstone(1),
            Mutant::HealedRowsNotOffered => copy_from_a_healed_source(),
            Mutant::SealedValuesOfAllSources => copy_from_two_sources(),
            Mutant::RecentSstableHealsWhole => (heal_an_operation(0).0 == 1).then_some(()).ok_or("no record".into()),
            Mutant::HealedRowsNotLogged => heal_with_a_feed(0),
            Mutant::MemtableNotOffered | Mutant::AdoptedOneByOne => Ok(()),
        };
        plant(&[]);
        assert_eq!(run(), Ok(()), "{mutant:?}");
        plant(&[mutant]);
        assert!(run().is_err() || seeds().any(|seed| copy_drawn(seed).is_err()), "{mutant:?}");
    }
}

#[test]
fn after_a_crash_at_any_moment_a_shard_has_all_of_a_piece_or_nothing() {
    let mut wrong_without_markers = 0;
    for seed in 0..3 {
        let disk = SimDisk::recording(seed);
        let scene =
            if seed == 0 { Scene::with_value_and_tombstone_apart(&[1], disk) } else { Scene::drawn(seed, disk) };
        let (disk, shards) = (&scene.receiver.disk, scene.receiver.sharding().shards());
        let start = |disk| Node::start(scene.receiver.id, disk, shards, (&scene.ring, &scene.schema), &scene.network);
        disk.mark(1);
        scene.copy(|_| {}).unwrap();
        disk.mark(2);
        let images = CrashImages::of(&disk.journal(), seed).per_moment(3).distinct().filter(|image| image.mark() > 0);
        for image in images {
            let node = start(image.disk());
            assert_eq!(scene.check(&node, image.mark() == 2), Ok(()), "seed {seed}: {}", image.describe());
            assert_eq!(node.unlisted_files(), [""; 0], "seed {seed}: {}", image.describe());
            if wrong_without_markers == 0 {
                let unmarked = image.disk();
                let markers = unmarked.files().into_iter().filter(|(name, _)| name.ends_with(".staged"));
                markers.for_each(|(name, _)| unmarked.unlink(&name).unwrap());
                wrong_without_markers += usize::from(scene.check(&start(unmarked), false).is_err());
            }
        }
    }
    assert!(wrong_without_markers > 0, "a start would take a part of a piece back");
}

#[test]
fn a_flipped_bit_at_the_source_is_never_adopted() {
    let mut refused = 0;
    for seed in seeds() {
        let mut scene = Scene::drawn(seed, SimDisk::new(seed));
        let source = scene.sources[0].clone();
        source.flush_all();
        let sstables = source.sstables();
        let (shard, meta) = sstables[scene.random.below(sstables.len())];
        let others = &Component::FRAMED;
        let component = if seed % 3 > 0 { Component::Data } else { others[scene.random.below(others.len())] };
        // A small SSTable has all its components in one file.
        let mut names =
            [component, Component::Data].map(|it| it.file_name(&format!("shard-{shard:03}"), meta.file)).into_iter();
        let (name, bytes) =
            names.find_map(|it| Some((it.clone(), source.disk.open(&it, Access::Read).ok()?.len().ok()?))).unwrap();
        source.disk.flip_bit(&name, scene.random.next() % bytes, 3).unwrap();
        match scene.copy(|_| {}) {
            Ok(_) => assert_eq!(scene.check(&scene.receiver, true), Ok(()), "seed {seed}"),
            Err(Failure::NeedsRows(tokens)) => {
                assert!(tokens.overlaps(meta.tokens()) && scene.receiver.sstables().is_empty(), "seed {seed}");
                refused += 1;
            }
            Err(failure) => panic!("seed {seed}: {failure:?}"),
        }
        assert_eq!(scene.receiver.unlisted_files(), [""; 0], "seed {seed}");
    }
    assert!(refused > seeds().count() / 4, "{refused}");
}

#[test]
fn a_piece_that_meets_a_full_disk_leaves_nothing_behind_and_is_repeated() {
    let scene = Scene::drawn(0, SimDisk::new(0));
    let disk = &scene.receiver.disk;
    let mut failures = 0;
    loop {
        disk.inject(Target::Space, failures, Fault::Full);
        let outcome = scene.copy(|_| {});
        assert_eq!(scene.receiver.unlisted_files(), [""; 0], "after {failures} calls");
        match outcome {
            Ok(_) => break,
            Err(failure) => assert_eq!(failure, Failure::Later("this node's disk has no room".into())),
        }
        assert!(scene.receiver.sstables().is_empty());
        failures += 1;
    }
    assert!(failures > 5, "{failures}");
    assert_eq!(scene.check(&scene.receiver, true), Ok(()));
}

#[test]
fn a_piece_is_discarded_if_its_table_is_sealed_again_or_truncated_meanwhile() {
    for truncates in [false, true] {
        let scene = Scene::drawn(0, SimDisk::new(0));
        let mut later = scene.sealed_schema(Horizon { epoch: 3, date: at(500) });
        if truncates {
            later = scene.schema.clone();
            later.join(later.truncate_table(&"kv".parse().unwrap(), &"t".parse().unwrap(), at(500)).unwrap().0);
        }
        assert_eq!(scene.copy(|_| scene.receiver.learn(&later)), Err(Failure::silent()));
        assert!(scene.receiver.sstables().is_empty() && scene.receiver.unlisted_files().is_empty());
    }
}

#[test]
fn a_piece_outlasts_lost_requests() {
    for seed in 0..4 {
        let scene = Scene::drawn(seed, SimDisk::new(seed));
        scene.network.loses_every.set(3);
        scene.copy(|_| {}).unwrap();
        assert_eq!(scene.check(&scene.receiver, true), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_piece_of_many_sstables_leaves_the_receiver_room_for_flushes() {
    let scene = Scene::empty(1, &[1], (SimDisk::new(1), 1));
    for (node, sstables) in [(&scene.sources[0], 60), (&scene.receiver, 30)] {
        for step in 1..=sstables {
            node.write(scene.table, scene.key(1), put(step, written(1, 1), vec![1]));
            node.flush_all();
        }
    }
    let copied = scene.copy(|_| {}).unwrap();
    assert!(copied.whole_bytes > 0 && scene.receiver.sstables().len() <= crate::limits::OVERLAP_MAX, "{copied:?}");
    assert_eq!(scene.receiver.read(scene.table, &scene.key(1)).rows.len(), 60);
}
