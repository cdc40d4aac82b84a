//! Objects under damage, power losses and a full disk; their bytes; any bytes in their place.

use super::*;
use crate::{Order, format, limits::SEGMENT_BYTES, repository::data_object, store::Existing};
use kula_disk::{Disk, Survivors};
use kula_storage::engine::sstable::Component;
use proptest::prelude::*;

/// A store with a finished backup of one node.
fn finished(value_bytes: usize) -> SimDisk {
    let disk = SimDisk::new(1);
    let (repository, mut snapshot) = (repository(&disk), snapshots(&ring(1, 1, Mode::Strict)).remove(0));
    snapshot.part.sstables.push(stored(&repository, 1, &row(1, value(10, value_bytes))));
    repository.put_document(&name().part(snapshot.node), &snapshot.part).unwrap();
    Backup::finish(&repository, &name(), &[snapshot.node]).unwrap();
    disk
}

/// The first finding of a verification, which a restore must meet too.
fn finding(disk: &SimDisk) -> Option<BackupError> {
    let repository = repository(disk);
    Backup::load(&repository, &name()).map_or_else(Some, |backup| {
        let finding = backup.verify(&repository, |_| ()).unwrap().pop();
        assert_eq!(pieces(&repository, &backup).err(), finding);
        finding
    })
}

#[test]
fn a_finished_backup_survives_a_power_loss_and_each_flipped_cut_or_missing_object_is_named() {
    let disk = finished(SEGMENT_BYTES).crash(Survivors::None);
    assert_eq!((finding(&disk), disk.files().len()), (None, 3));
    for (object, bytes) in disk.files() {
        let after = |harm: &dyn Fn(&SimDisk)| {
            let copy = finished(SEGMENT_BYTES);
            harm(&copy);
            finding(&copy).unwrap()
        };
        for place in
            [0, 8, 12, bytes / 2, (bytes - 2).min((SEGMENT_BYTES + crate::key::OVERHEAD_BYTES) as u64), bytes - 1]
        {
            assert_eq!(after(&|copy| copy.flip_bit(&object, place, 1).unwrap()), BackupError::damaged(&object));
            assert_eq!(after(&|copy| copy.truncate(&object, place).unwrap()), BackupError::damaged(&object));
        }
        assert!(after(&|copy| copy.unlink(&object).unwrap()).to_string().ends_with(&format!("{object} is missing")));
    }
}

#[test]
fn an_object_is_written_in_small_steps_and_synced_no_more_often_for_that() {
    use kula_disk::sim::Target;
    let calls = |bytes| {
        let (disk, plain) = (SimDisk::new(1), Vec::from_iter((0..=250u8).cycle().take(bytes)));
        repository(&disk).put_data("aa", &plain).unwrap();
        assert!(repository(&disk).segments("aa", 0..2).unwrap().concat() == plain);
        [disk.calls(Target::Write), disk.calls(Target::Sync)]
    };
    let [writes, syncs] = calls(1);
    assert_eq!(calls(2 * SEGMENT_BYTES), [writes + 16, syncs]);
}

#[test]
fn a_call_offers_its_core_only_if_its_caller_does() {
    use kula_resources::courtesy::{Manner, manner, set_manner};
    let pool = crate::background::Pool::new(1);
    for offers in [true, false] {
        set_manner(offers.then(Manner::default));
        assert_eq!(pool.start(|| Ok(manner().is_some())).wait(), Ok(offers));
    }
}

#[test]
fn an_object_is_valid_under_no_other_name() {
    let disk = SimDisk::new(1);
    repository(&disk).put_data("aa", b"plain").unwrap();
    disk.rename(&data_object("aa"), &data_object("bb")).unwrap();
    assert_eq!(repository(&disk).segments("bb", 0..1), Err(BackupError::damaged("data/bb")));
}

#[test]
fn damage_on_a_node_does_not_enter_a_backup() {
    for component in [Component::Data, Component::Index, Component::Summary, Component::Statistics] {
        let disk = SimDisk::new(2).keeping_files_apart();
        let meta = write(&disk, 1, &row(1, value(10, 100)));
        let file = component.file_name("", meta.file);
        let (_, bytes) = disk.files().into_iter().find(|(name, _)| *name == file).unwrap();
        disk.flip_bit(&file, bytes - 1, 0).unwrap();
        assert!(send(&repository(&SimDisk::new(1)), &disk, &meta).unwrap().is_none(), "{component}");
    }
}

#[test]
fn a_full_folder_is_named_and_keeps_no_partial_object() {
    let disk = SimDisk::new(1);
    disk.set_space(Some(50_000));
    assert!(matches!(repository(&disk).put_data("aa", &[0; 100_000]), Err(BackupError::Full { .. })));
    assert_eq!(disk.files(), []);
}

#[test]
fn a_backup_of_version_1_stays_readable() {
    let disk = SimDisk::new(1);
    let mut repository = repository(&disk);
    for line in include_str!("../../testdata/store-v1.txt").lines() {
        let (object, bytes) = line.split_once(' ').unwrap();
        repository.store.put(object, Base64::try_from(bytes.to_owned()).unwrap().0.into(), Existing::Kept).unwrap();
    }
    let header = repository.store.get(format::HEADER, 0..1_000).unwrap().unwrap();
    let header: format::Header = serde_json::from_slice(format::unframe("", &header).unwrap()).unwrap();
    repository.access.key = StoreKey::derive(b"golden", &header.salt.0).unwrap();
    assert_eq!(header.fingerprint.0, repository.access.key.fingerprint());
    let backup = Backup::load(&repository, &repository.names().unwrap().pop_last().unwrap()).unwrap();
    assert!(backup.bytes() > 0 && backup.gaps().is_empty());
    assert_eq!(backup.verify(&repository, |_| ()), Ok(Vec::new()));
}

#[test]
fn names_and_urls_cannot_leave_their_store() {
    assert_eq!(name().to_string(), "20231114-221320-123-000000ab");
    assert!(BackupName::try_from("../../..-221320-123-000000ab".to_owned()).is_err());
    for url in
        ["/tmp", "file://tmp", "file:///a\n", "s3://", "s3://b/../c", "s3://key:secret@b", "s3://b/a?x", "s3://b//a"]
    {
        assert!(StoreUrl::try_from(url.to_owned()).is_err(), "{url}");
    }
}

proptest! {
    #[test]
    fn any_bytes_are_refused(mut bytes in prop::collection::vec(any::<u8>(), 0..200), text in "(s3://|az://|gs://|file:///)?.{0,20}") {
        prop_assert!(format::unframe("x", &bytes).is_err() && serde_json::from_slice::<Order>(&bytes).is_err());
        prop_assert!(StoreKey(Base64(Vec::new())).decrypt("x", 0, &mut bytes).is_err());
        if let Ok(url) = StoreUrl::try_from(text) {
            prop_assert_eq!(StoreUrl::try_from(url.to_string()), Ok(url));
        }
    }

    /// A holder of the key can write any part.
    #[test]
    fn a_part_with_any_changed_byte_causes_no_panic(from_end in 1usize..600, byte in b'0'..=b'z') {
        let repository = repository(&finished(1));
        let snapshot = Backup::load(&repository, &name()).unwrap().nodes.remove(0);
        let mut json = serde_json::to_vec(&snapshot.part).unwrap();
        let place = json.len() - from_end;
        json[place] = byte;
        if let Some(changed) = serde_json::from_slice(&json).ok().and_then(|part| NodeSnapshot::decode(snapshot.node, part)) {
            let backup = Backup::new(name(), vec![changed]).unwrap();
            drop((backup.manifest(), backup.verify(&repository, |_| ()), pieces(&repository, &backup)));
        }
    }
}

#[test]
fn a_pool_runs_any_number_of_calls_on_its_few_threads() {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    let (pool, running) = (crate::background::Pool::new(3), Arc::new(AtomicUsize::new(0)));
    let queued = Vec::from_iter((0..200).map(|_| {
        let running = running.clone();
        pool.start(move || {
            running.fetch_add(1, SeqCst);
            std::thread::yield_now();
            Ok(running.fetch_sub(1, SeqCst))
        })
    }));
    assert!(queued.into_iter().all(|call| call.wait().unwrap() <= 3));
}

#[test]
fn a_job_keeps_only_the_digests_of_the_sstables_that_it_reads() {
    let (repository, mut nodes) = (repository(&SimDisk::new(1)), Vec::new());
    let mut sstable = stored(&repository, 1, &row(1, value(10, 1)));
    sstable.content.file_bytes = [100 * crate::limits::OBJECT_BYTES as u64; 5];
    sstable.content.digests = vec!["7".repeat(64); 500];
    for (shard, mut snapshot) in (0..).zip(snapshots(&ring(12, 3, Mode::Strict))) {
        snapshot.part.sstables.push(StoredSstable { shard, ..sstable.clone() });
        repository.put_document(&name().part(snapshot.node), &snapshot.part).unwrap();
        nodes.push(snapshot.node);
    }
    Backup::finish(&repository, &name(), &nodes).unwrap();
    let account = repository.memory.open("backup/parts");
    let [none, some, all] = [0, 3, 12].map(|read| {
        let backup = Backup::of_order(&repository, &name(), None, &mut |it| it.shard < read).unwrap();
        assert_eq!((backup.bytes(), backup.gaps()), (12 * sstable.content.bytes(), Vec::new()));
        account.held()
    });
    assert!(none < all / 10 && some - none == (all - none) / 4 && account.held() == 0, "{none}, {some}, {all}");
}

#[test]
fn a_node_that_can_spare_no_memory_restores_the_same_and_never_skips_an_sstable_without_digests() {
    let roomy = repository(&finished(2 * SEGMENT_BYTES));
    let short = Repository { memory: kula_resources::Memory::with_each(0), ..roomy.clone() };
    let backup = Backup::load(&short, &name()).unwrap();
    let range = backup.ranges().into_iter().find(|range| range.contains(TOKEN)).unwrap();
    let segments = [&roomy, &short].map(|repository| {
        let (mut merge, table) = (Merge::new(repository), table());
        let read =
            Vec::from_iter(merge.read(&table, range, &backup.sources(&table, range)).unwrap().map(|it| it.unwrap().1));
        assert!(!read.is_empty() && read == pieces(&roomy, &backup).unwrap());
        repository.memory.open("backup/buffers").held() / SEGMENT_BYTES
    });
    assert_eq!(segments, [52, 5]);
    assert!(pieces(&short, &Backup::of_order(&short, &name(), None, &mut |_| false).unwrap()).is_err());
}
