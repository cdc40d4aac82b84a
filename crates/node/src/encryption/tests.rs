//! The opening of a directory with every kind of key, and its creation and change of key under every power loss.

use super::*;
use kula_disk::{SimDisk, sim::CrashImages};
use kula_storage::{IdentityFile, SnapshotId};

pub(super) fn keys(current: Option<u8>, previous: Option<u8>) -> MasterKeys {
    let key = |byte| MasterKey::new([byte; 32]);
    MasterKeys { current: current.map(key), previous: previous.map(key) }
}

/// Opens a directory as a start does, and returns its node's id.
fn start(disk: &SimDisk, current: Option<u8>, previous: Option<u8>) -> Result<kula_types::NodeId, StartError> {
    let disk = open(Arc::new(disk.clone()), &keys(current, previous), false)?;
    Ok(IdentityFile::open_or_create(disk, Some(1))?.identity().node)
}

#[test]
fn a_wrong_or_missing_key_is_refused_and_nothing_is_written() {
    let (encrypted, plain) = (SimDisk::new(1), SimDisk::new(2));
    let node = start(&encrypted, Some(1), None).unwrap();
    start(&plain, None, None).unwrap();
    let without_file = encrypted.copy_of("").unwrap();
    without_file.unlink(KEY_FILE).unwrap();
    let [with_other_file, mixed] = [&encrypted, &plain].map(|disk| {
        let copy = disk.copy_of("").unwrap();
        DirectoryKey::draw().unwrap().store(&copy, "", &MasterKey::new([1; 32])).unwrap();
        copy
    });
    for (disk, current, previous, code) in [
        (&encrypted, None, None, "K0630"),
        (&encrypted, Some(2), None, "K0630"),
        (&encrypted, Some(2), Some(3), "K0630"),
        (&without_file, Some(1), None, "K0630"),
        (&without_file, None, None, "K0630"),
        (&with_other_file, Some(1), None, "K0630"),
        (&mixed, Some(1), None, "K0630"),
        (&mixed, Some(2), Some(1), "K0630"),
        (&mixed, None, None, "K0630"),
        (&plain, Some(1), None, "K0632"),
    ] {
        let before = disk.hash();
        assert_eq!((start(disk, current, previous).unwrap_err().code(), disk.hash()), (code, before));
    }
    assert_eq!(start(&encrypted, Some(1), None).unwrap(), node);
    assert_eq!(open(Arc::new(plain), &keys(Some(1), None), true).unwrap().master_key_id(), None);
}

#[test]
fn a_power_loss_in_the_first_start_leaves_a_directory_that_opens() {
    let disk = SimDisk::recording(1);
    start(&disk, Some(1), None).unwrap();
    for image in CrashImages::of(&disk.journal(), 3).distinct() {
        let disk = image.disk();
        start(&disk, Some(1), None).unwrap_or_else(|error| panic!("{image}: {error}"));
        assert_eq!(kula_storage::has_encrypted_identity(&disk), Ok(true), "{image}");
    }
}

#[test]
fn a_change_of_the_master_key_survives_every_power_loss_and_reaches_the_snapshots() {
    let (disk, folders) = (SimDisk::recording(1), [1, 2].map(|number| SnapshotId(number).folder()));
    let node = start(&disk, Some(1), None).unwrap();
    for (number, folder) in (1..).zip(&folders) {
        kula_storage::snapshot::make_folder(&disk, SnapshotId(number)).unwrap();
        KeyFile::copy_to(&disk, folder).unwrap();
    }
    let disk = disk.crash(kula_disk::Survivors::None);
    start(&disk, Some(2), Some(1)).unwrap();
    let opens = |disk: &SimDisk, folder: &str, key| {
        KeyFile::read(disk, folder).unwrap().unwrap().open(&MasterKey::new([key; 32])).is_some()
    };
    let mut images = 0;
    for image in CrashImages::of(&disk.journal(), 3).distinct() {
        let disk = image.disk();
        assert!(opens(&disk, "", 1) || folders.iter().all(|folder| opens(&disk, folder, 2)), "{image}");
        assert_eq!(
            [start(&disk, Some(2), Some(1)).unwrap(), start(&disk, Some(2), None).unwrap()],
            [node; 2],
            "{image}"
        );
        assert!(
            start(&disk, Some(1), None).is_err() && folders.iter().all(|folder| !opens(&disk, folder, 1)),
            "{image}"
        );
        images += 1;
    }
    assert!(images > 20, "{images} images");
}
