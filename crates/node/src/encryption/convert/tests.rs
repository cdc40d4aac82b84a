//! Conversions on the simulated disk, with a power loss after each of their steps.

use super::{volume::Attributes, *};
use crate::encryption::{open, tests::keys};
use kula_disk::{
    Access, SimDisk, Survivors,
    atomic::Format,
    encrypted::{KEY_FILE, KeyFile},
    journal::{self, Journal},
    sim::CrashImages,
};
use kula_storage::{IdentityFile, SnapshotId};
use std::sync::Arc;

const JOURNAL: Format = Format { magic: *b"KULATEST", version: 3 };
const FILES: [&str; 2] = ["commitlog/1.log", "shard-000/1-Data.db"];

struct Simulated(Arc<dyn Disk>);

impl Volume for Simulated {
    fn disk(&self) -> &Arc<dyn Disk> {
        &self.0
    }

    fn describe(&self, name: &str) -> Result<Attributes, DiskError> {
        if self.0.list(name).is_ok() {
            return Ok(Attributes { kind: Kind::Folder, ..Attributes::default() });
        }
        Ok(Attributes { bytes: self.0.open(name, Access::Read)?.len()?, ..Attributes::default() })
    }

    fn liken(&self, _: &str, _: &Attributes) -> Result<(), DiskError> {
        Ok(())
    }
}

fn write(disk: &dyn Disk, name: &str, text: &str) {
    let file = disk.create(name).unwrap();
    file.write_at(text.as_bytes(), 0).unwrap();
    file.sync_all().unwrap();
    disk.sync_dir(name.rsplit_once('/').map_or("", |(folder, _)| folder)).unwrap();
}

fn read(disk: &dyn Disk, name: &str) -> String {
    let mut bytes = [0; 64];
    let length = disk.open(name, Access::Read).unwrap().read_at(&mut bytes, 0).unwrap();
    String::from_utf8_lossy(&bytes[..length]).into()
}

/// A node's directory with a journal, a snapshot, an audit file, and a file of its operator.
fn directory(key: Option<u8>) -> (SimDisk, NodeId) {
    let plain = SimDisk::recording(1);
    let disk = open(Arc::new(plain.clone()), &keys(key, None), false).unwrap();
    let node = IdentityFile::open_or_create(disk.clone(), Some(1)).unwrap().identity().node;
    ["commitlog", "shard-000", "audit"].into_iter().for_each(|folder| disk.create_dir(folder).unwrap());
    FILES.into_iter().for_each(|name| write(&*disk, name, "canary"));
    kula_storage::snapshot::make_folder(&*disk, SnapshotId(1)).unwrap();
    write(&*disk, &inside(&SnapshotId(1).folder(), "snapshot"), "canary");
    let mut journal = Journal::new("test.state", JOURNAL);
    journal.checkpoint(&*disk, b"canary").unwrap();
    assert!(journal.append(&*disk, b"record").unwrap());
    write(&plain, "audit/1.jsonl", "line");
    write(&plain, "notes.txt", "note");
    (plain.crash(Survivors::None), node)
}

fn run(source: &SimDisk, target: Option<&SimDisk>, previous: Option<u8>) -> Result<Outcome, StartError> {
    run_telling(source, target, previous, &mut |_| {})
}

fn run_telling(
    source: &SimDisk,
    target: Option<&SimDisk>,
    previous: Option<u8>,
    tell: &mut dyn FnMut(Progress),
) -> Result<Outcome, StartError> {
    let volume = |disk: &SimDisk| Simulated(Arc::new(disk.clone()));
    let (source, target, keys) = (volume(source), target.map(volume), keys(Some(2), previous));
    let target = target.as_ref().map(|target| target as &dyn Volume);
    Job { source: &source, target, keys: &keys, foreign: Vec::new(), request: Request::default() }.run(tell)
}

/// The disk of a directory in which this node starts; None if it is refused or new.
fn started(plain: &SimDisk, node: NodeId) -> Option<Arc<dyn Disk>> {
    let disk = crate::encryption::examine(Arc::new(plain.clone()), &keys(Some(2), Some(1)), true).ok()?;
    assert_eq!(kula_storage::read_identity(&*disk, None).unwrap()?.0.node, node);
    assert_eq!(FILES.map(|name| read(&*disk, name)), ["canary"; 2]);
    let journal = journal::read(&*disk, "test.state", JOURNAL, JOURNAL.version).unwrap().unwrap();
    assert_eq!((journal.checkpoint, journal.records), (b"canary".to_vec(), vec![b"record".to_vec()]));
    assert_eq!(read(plain, "audit/1.jsonl"), "line");
    Some(disk)
}

fn assert_no_canary(plain: &SimDisk) {
    for (name, length) in plain.files() {
        let bytes = plain.peek(&name, 0, usize::try_from(length).unwrap()).unwrap();
        assert!(!bytes.windows(6).any(|window| window == b"canary"), "{name}");
    }
}

fn assert_converted(plain: &SimDisk, node: NodeId) {
    let master = MasterKey::new([2; 32]);
    assert_eq!(started(plain, node).unwrap().master_key_id(), Some(master.id()));
    assert!(KeyFile::read(plain, &SnapshotId(1).folder()).unwrap().unwrap().open(&master).is_some());
    assert!(!plain.exists(STAGING).unwrap());
    assert_no_canary(plain);
}

#[test]
fn after_a_power_loss_at_any_step_a_node_finds_all_its_files_or_is_refused_and_the_next_run_finishes() {
    for key in [None, Some(1)] {
        let (disk, node) = directory(key);
        let outcome = run(&disk, None, key).unwrap();
        assert!(matches!(outcome, Outcome::Encrypted { left, .. } if left == ["notes.txt"]));
        assert_converted(&disk.crash(Survivors::None), node);
        let (mut images, mut refused) = (0, 0);
        for image in CrashImages::of(&disk.journal(), 3).per_moment(4).distinct() {
            let disk = image.disk();
            refused += usize::from(started(&disk, node).is_none());
            run(&disk, None, key).unwrap_or_else(|error| panic!("{image}: {error}"));
            assert_converted(&disk, node);
            assert_eq!(read(&disk, "notes.txt"), "note");
            images += 1;
        }
        assert!(refused > 10 && images > refused + 10, "{refused} of {images}");
    }
}

#[test]
fn after_a_power_loss_in_a_move_at_most_one_directory_starts_and_the_next_run_finishes() {
    let (source, node) = directory(None);
    let (unchanged, target) = (source.copy_of("").unwrap(), SimDisk::recording(2));
    let mut verified = None;
    run_telling(&source, Some(&target), None, &mut |progress| {
        if progress == Progress::Replacing {
            verified = Some((target.copy_of("").unwrap(), target.operations()));
        }
    })
    .unwrap();
    let (verified, operations) = verified.unwrap();
    let check = |source: SimDisk, target: SimDisk| {
        assert!(started(&source, node).is_none() || started(&target, node).is_none());
        run(&source, Some(&target), None).unwrap();
        assert_converted(&target, node);
        assert!(started(&source, node).is_none());
        assert_no_canary(&source);
        assert_eq!(read(&source, "notes.txt"), "note");
    };
    // The source changes at two times, and the target before each of them.
    let mut given_up = None;
    for image in CrashImages::of(&source.journal(), 3).per_moment(4).distinct() {
        let (source, whole) = (image.disk(), unchanged.files().len());
        let has_data = source.files().iter().filter(|(name, _)| !name.starts_with(mark::FILE)).count() + 1 >= whole;
        if has_data && !source.exists(IDENTITY).unwrap() {
            given_up.get_or_insert_with(|| source.copy_of("").unwrap());
        }
        check(source, if has_data { &verified } else { &target }.copy_of("").unwrap());
    }
    for image in CrashImages::of(&target.journal(), 3).per_moment(4).distinct() {
        let source = if image.operations() <= operations { &unchanged } else { given_up.as_ref().unwrap() };
        check(source.copy_of("").unwrap(), image.disk());
    }
}

#[test]
fn a_copy_from_before_the_nodes_last_run_is_not_used() {
    let (disk, node) = directory(None);
    let mut interrupted = None;
    run_telling(&disk, None, None, &mut |_| interrupted = Some(disk.copy_of("").unwrap())).unwrap();
    let disk = interrupted.unwrap();
    write(&*started(&disk, node).unwrap(), "commitlog/2.log", "later");
    run(&disk, None, None).unwrap();
    assert_eq!(read(&*started(&disk, node).unwrap(), "commitlog/2.log"), "later");
}

#[test]
fn a_new_directory_key_replaces_the_old_one_and_a_second_run_changes_nothing() {
    let (disk, node) = directory(Some(1));
    let leaked = disk.copy_of("").unwrap();
    run(&disk, None, Some(1)).unwrap();
    assert_converted(&disk, node);
    let file = KeyFile::read(&leaked, "").unwrap().unwrap();
    let key = file.open(&MasterKey::new([1; 32])).unwrap();
    assert_ne!(
        read(&kula_disk::encrypted::EncryptedDisk::new(Arc::new(disk.clone()), key, file.master), FILES[0]),
        "canary"
    );
    let before = disk.hash();
    assert!(matches!(run(&disk, None, None), Ok(Outcome::Unchanged { .. })) && disk.hash() == before);
}

#[test]
fn a_refusal_or_a_bad_copy_leaves_the_node_as_it_was() {
    let (disk, node) = directory(None);
    let refusal = |result: Result<Outcome, StartError>| result.unwrap_err().to_string();
    let lock = disk.lock(LOCK).unwrap();
    assert_eq!(run(&disk, None, None).unwrap_err().code(), codes::DIRECTORY_LOCKED.code);
    drop(lock);
    disk.set_space(Some(1 << 20));
    assert!(refusal(run(&disk, None, None)).contains("MiB are free"));
    disk.set_space(None);
    let (other, other_node) = directory(Some(1));
    assert!(refusal(run(&disk, Some(&other), None)).contains("not empty"));
    assert_eq!(run(&other, None, None).unwrap_err().code(), "K0630");

    let mut is_flipped = false;
    let flipped = run_telling(&disk, None, None, &mut |progress| {
        if matches!(progress, Progress::Verifying { .. }) && !std::mem::replace(&mut is_flipped, true) {
            disk.flip_bit(&inside(STAGING, FILES[1]), 8_192, 0).unwrap();
        }
    });
    assert!(refusal(flipped).contains("1-Data.db differs"));
    assert!(!disk.exists(STAGING).unwrap() && !disk.exists(KEY_FILE).unwrap());

    kula_ring::store(&disk, &crate::fixture::ring(5)).unwrap();
    assert!(refusal(run(&disk, None, None)).contains("format 5"));
    assert!(started(&disk, node).is_some() && started(&other, other_node).is_some());
}

#[test]
fn a_moved_directory_is_emptied_only_for_its_own_copy() {
    let (source, node) = directory(None);
    let mark = Mark { phase: Phase::Moved, node: *node.0.as_bytes(), run: 1, to: "/new".into() };
    mark.store(&Simulated(Arc::new(source.clone()))).unwrap();
    source.unlink(IDENTITY).unwrap();
    let stranger = SimDisk::new(9);
    IdentityFile::open_or_create(open(Arc::new(stranger.clone()), &keys(Some(2), None), false).unwrap(), Some(1))
        .unwrap();
    for target in [None, Some(&SimDisk::new(8)), Some(&stranger)] {
        assert!(run(&source, target, None).unwrap_err().to_string().contains("/new"));
        assert_eq!(read(&source, FILES[0]), "canary");
    }
}
