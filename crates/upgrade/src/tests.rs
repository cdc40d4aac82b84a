//! Conversions of the fixtures' state files on the simulated disk, with a power loss at each disk call.
#![allow(clippy::disallowed_methods, reason = "the fixtures are real files")]

use super::*;
use bytes::Bytes;
use kula_disk::{SimDisk, Survivors, sim::CrashImages};
use kula_placement::{Ring, form::FORMAT_OLDEST};
use std::{collections::BTreeSet, fs, path::Path, process::Command};

/// The name of each busy fixture, and the state files of each of its nodes. A conversion reads no folder.
fn fixtures() -> Vec<(String, Vec<SimDisk>)> {
    let entries = |folder: &Path| BTreeSet::from_iter(fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()));
    let name = |path: &Path| path.file_name().unwrap().to_str().unwrap().to_owned();
    let load = |data: &Path| {
        let disk = SimDisk::recording(1);
        for path in entries(data).iter().filter(|path| path.is_file()) {
            let file = disk.create(&name(path)).unwrap();
            file.write_at(&fs::read(path).unwrap(), 0).unwrap();
            file.sync_all().unwrap();
        }
        disk.sync_dir("").unwrap();
        disk.crash(Survivors::None)
    };
    let all = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../integration/fixtures"));
    let unpacked = all.iter().filter(|path| name(path).starts_with("busy-")).map(|archive| {
        let home = tempfile::tempdir().unwrap();
        assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(home.path()).status().unwrap().success());
        let nodes = entries(home.path()).into_iter().map(|node| node.join("data")).filter(|data| data.is_dir());
        (name(archive), nodes.map(|data| load(&data)).collect())
    });
    unpacked.collect()
}

fn is_old(disk: &SimDisk) -> bool {
    refuse_other_releases(disk).is_err()
}

fn old_directories() -> Vec<(String, SimDisk)> {
    let all = fixtures().into_iter().flat_map(|(name, disks)| disks.into_iter().map(move |disk| (name.clone(), disk)));
    let old = Vec::from_iter(all.filter(|(_, disk)| is_old(disk)));
    assert!(old.len() >= 6 * 3, "{}", old.len());
    old
}

/// The state that a node finds at its start.
fn state(disk: &SimDisk) -> (Ring, Option<Bytes>, Schema, [bool; 2]) {
    let ring = kula_ring::load(disk).unwrap().unwrap();
    let vote = kula_ring::load_ballots(disk, ring.decree()).unwrap().vote.map(|vote| vote.ring.0);
    let progress = [kula_repair::progress::FILE, kula_streaming::STATE_FILE].map(|file| disk.exists(file).unwrap());
    (ring, vote, kula_catalog::load(disk).unwrap().unwrap(), progress)
}

#[test]
fn after_a_power_loss_at_any_call_the_directory_is_refused_or_whole_and_the_next_run_gives_the_same_state() {
    for (name, disk) in old_directories() {
        assert!(matches!(convert(&disk).unwrap(), Outcome::Converted { from } if from < FORMAT_OLDEST), "{name}");
        let (journal, whole) = (disk.journal(), state(&disk.crash(Survivors::None)));
        let mut refused = 0;
        for image in CrashImages::of(&journal, 3).per_moment(4).distinct() {
            let disk = image.disk();
            if is_old(&disk) {
                refused += 1;
                convert(&disk).unwrap_or_else(|error| panic!("{name}, {image}: {error}"));
            }
            assert!(state(&disk) == whole, "{name}, {image}");
        }
        assert!(refused > 3, "{name}: {refused}");
    }
}

#[test]
fn members_and_votes_that_agreed_on_a_ring_agree_afterwards_and_a_second_run_writes_nothing() {
    let mut votes = 0;
    for (name, disks) in fixtures() {
        let mut lifted = std::collections::BTreeMap::new();
        for disk in disks {
            // A node that is about to join may have no ring yet.
            let Some(old) = kula_ring::load_bytes(&disk).unwrap() else { continue };
            convert(&disk).unwrap();
            let (ring, vote, schema, progress) = state(&disk);
            assert_eq!(ring.format, FORMAT_OLDEST, "{name}");
            assert_eq!(*lifted.entry(old).or_insert_with(|| ring.clone()), ring, "{name}");
            if !ring.admits_last_release() {
                assert_eq!(progress, [false; 2], "{name}");
                assert!(awaiting_guests(schema.clone()) == schema, "{name}");
            }
            if let Some(vote) = vote {
                assert_eq!(ring::lift(&vote).unwrap().1, vote, "{name}");
                votes += 1;
            }
            let before = disk.hash();
            assert_eq!((convert(&disk).unwrap(), disk.hash()), (Outcome::Unchanged, before), "{name}");
        }
    }
    assert!(votes >= 4, "{votes}");
}

#[test]
fn a_directory_with_a_damaged_or_missing_schema_is_left_as_the_old_release_knows_it() {
    for (name, disk) in old_directories() {
        let without = disk.copy_of("").unwrap();
        without.unlink("schema.state").unwrap();
        disk.truncate("schema.state", 30).unwrap();
        for disk in [disk, without] {
            let before = disk.hash();
            assert!(matches!(convert(&disk), Err(UpgradeError::Catalog(_))), "{name}");
            assert_eq!(disk.hash(), before, "{name}");
        }
    }
}

#[test]
fn a_directory_without_a_node_and_that_of_a_running_node_are_not_converted() {
    assert_eq!(convert(&SimDisk::new(1)).unwrap(), Outcome::NoNode);
    let (_, disk) = old_directories().remove(0);
    let _running = kula_storage::lock_directory(&disk).unwrap();
    assert!(matches!(convert(&disk), Err(UpgradeError::Storage(_))) && is_old(&disk));
}

#[test]
fn a_directory_of_a_later_release_is_refused_before_a_start_can_accept_a_loss() {
    let (disk, later) = (SimDisk::new(1), kula_disk::atomic::Format { magic: *b"KULARING", version: 200 });
    kula_disk::atomic::write_atomic(&disk, "ring.state", later, b"{}").unwrap();
    assert!(matches!(refuse_other_releases(&disk), Err(RingError::Unreadable(StateError::Newer { .. }))));
}
