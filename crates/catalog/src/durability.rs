//! The effect of crashes, faults and foreign files on `schema.state`.

use crate::{
    CatalogError,
    state::{self, FILE},
};
use kula_disk::{
    Access, Disk, SimDisk,
    atomic::StateError,
    sim::{CrashImages, Fault, Survivors, Target},
};
use kula_lattice::Join;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{ClusterId, Timestamp};

fn cluster() -> Option<ClusterId> {
    Some(ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap()))
}

fn with_a_table(schema: &Schema, name: &str) -> Schema {
    let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, TableOptions::default());
    let (delta, _) =
        schema.create_table(&"kv".parse().unwrap(), &definition, Timestamp::from_micros(1).unwrap()).unwrap();
    let mut next = schema.clone();
    next.join(delta);
    next
}

#[test]
fn the_first_schema_is_made_once_and_found_again() {
    let disk = SimDisk::new(1);
    assert_eq!(state::open(&disk, None).unwrap(), Schema::first());
    assert_eq!(state::open(&disk.crash(Survivors::None), cluster()).unwrap(), Schema::first());
}

#[test]
fn a_crash_anywhere_leaves_the_old_schema_or_the_new_one() {
    let before = SimDisk::new(1);
    let old = state::open(&before, None).unwrap();
    let new = with_a_table(&old, "t");
    let (mut news, mut olds, mut stopped) = (0, 0, true);
    for call in 0.. {
        if !stopped {
            break;
        }
        let disk = before.crash(Survivors::None);
        disk.inject(Target::Any, call, Fault::Io);
        stopped = state::store(&disk, &new).is_err();
        for loss in [Survivors::None, Survivors::All].into_iter().chain((0..16).map(Survivors::Seeded)) {
            let found = state::open(&disk.crash(loss), cluster()).unwrap();
            assert!(found == old || found == new, "call {call}, {loss:?}");
            assert!(stopped || found == new, "a schema reported durable is there, {loss:?}");
            (olds, news) = (olds + u32::from(found == old), news + u32::from(found == new));
        }
    }
    assert!(olds > 0 && news > 0, "both were seen: {olds} old, {news} new");
}

// Promise: P1
/// A power loss at every moment of two changes, with torn and reordered writes.
#[test]
fn in_every_crash_image_the_schema_is_one_that_was_written_and_no_older_than_acknowledged() {
    let disk = SimDisk::recording(1);
    let mut schemas = vec![state::open(&disk, None).unwrap()];
    disk.mark(1);
    for mark in 2u64..=3 {
        let next = with_a_table(&schemas[schemas.len() - 1], &format!("t{mark}"));
        state::store(&disk, &next).unwrap();
        disk.mark(mark);
        schemas.push(next);
    }
    let mut seen = std::collections::BTreeSet::new();
    for image in CrashImages::of(&disk.journal(), 7) {
        let found = state::open(&image.disk(), None).unwrap();
        let version = 1 + schemas.iter().position(|schema| *schema == found).unwrap() as u64;
        // Before the first acknowledgement the schema may be missing and made again, because the first schema is the
        // same on every node.
        assert!(version >= image.mark() && version <= image.mark() + 1, "{image}");
        seen.insert(version);
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [1, 2, 3]);
}

// Promise: P11
#[test]
fn a_full_disk_changes_nothing_and_says_so() {
    let disk = SimDisk::new(1);
    let old = state::open(&disk, None).unwrap();
    for call in 0..2 {
        disk.inject(Target::Space, call, Fault::Full);
        assert!(matches!(state::store(&disk, &with_a_table(&old, "t")), Err(CatalogError::DiskFull)));
        disk.clear_faults();
        assert_eq!(state::open(&disk.crash(Survivors::All), cluster()).unwrap(), old);
    }
}

// Promise: P10
#[test]
fn a_flipped_bit_leaves_the_schema_and_damage_to_both_copies_is_an_error_and_never_a_schema() {
    let disk = SimDisk::new(1);
    let schema = state::open(&disk, None).unwrap();
    let half = disk.open(FILE, Access::Read).unwrap().len().unwrap() / 2;
    for byte in 0..400 {
        let damaged = disk.crash(Survivors::None);
        let bit = u8::try_from(byte % 8).unwrap();
        damaged.flip_bit(FILE, byte, bit).unwrap();
        assert_eq!(state::open(&damaged, cluster()).unwrap(), schema, "byte {byte}");
        damaged.flip_bit(FILE, half + byte, bit).unwrap();
        let found = state::open(&damaged, cluster());
        assert!(matches!(found, Err(CatalogError::Unreadable(StateError::Damaged { .. }))), "byte {byte}: {found:?}");
    }
}

#[test]
fn a_directory_that_lost_its_schema_does_not_pretend_it_never_had_tables() {
    let disk = SimDisk::new(1);
    assert!(matches!(state::open(&disk, cluster()), Err(CatalogError::Missing { .. })));
    assert_eq!(disk.list("").unwrap(), Vec::<String>::new());
}

#[test]
fn every_crash_image_of_appended_patches_has_the_acknowledged_schema_or_the_next() {
    let (disk, mut file) = (SimDisk::recording(1), state::StateFile::default());
    let mut schemas = vec![state::open(&disk, None).unwrap()];
    for mark in 1..=16u64 {
        let last = schemas.last().unwrap();
        let mut next = if mark % 2 == 1 { last.forget(1) } else { with_a_table(last, &format!("t{mark}")) };
        if mark == 12 {
            next.join(next.drop_table(&"kv".parse().unwrap(), &"t6".parse().unwrap()).unwrap());
        }
        file.write(&disk, &next, &next.patch([&next.touched_since(last)])).unwrap();
        disk.mark(mark);
        schemas.push(next);
    }
    for image in CrashImages::of(&disk.journal(), 7) {
        let found = state::open(&image.disk(), None).unwrap();
        assert!(schemas.iter().skip(image.mark().try_into().unwrap()).take(2).any(|it| *it == found), "{image}");
    }
}

/// Each write is the first after a start, and so replaces the file.
#[test]
fn a_full_disk_takes_a_growing_schema_up_to_the_reserve_and_no_crash_or_snapshot_suffers() {
    let disk = SimDisk::recording(1);
    let mut schemas = vec![state::open(&disk, None).unwrap()];
    disk.link(FILE, "snapshot").unwrap();
    let linked = disk.peek("snapshot", 0, 512).unwrap();
    state::StateFile::default().reserve(&disk, 4_000).unwrap();
    disk.set_space(Some(0));
    loop {
        let (last, mut file) = (schemas.last().unwrap(), state::StateFile::default());
        let next = with_a_table(last, &format!("t{}", schemas.len()));
        if let Err(error) = file.write(&disk, &next, &next.patch([&next.touched_since(last)])) {
            assert!(matches!(error, CatalogError::DiskFull) && next.bytes() > 4_000 && schemas.len() > 4, "{error}");
            break;
        }
        disk.mark(schemas.len() as u64);
        file.reserve(&disk, 4_000).unwrap();
        schemas.push(next);
    }
    assert_eq!(disk.peek("snapshot", 0, 512).unwrap(), linked);
    for image in CrashImages::of(&disk.journal(), 7) {
        let found = state::open(&image.disk(), None).unwrap();
        assert!(schemas.iter().skip(image.mark().try_into().unwrap()).take(2).any(|it| *it == found), "{image}");
    }
}
