//! The backups and objects that a prune deletes, its interruption, and its locks.

use super::*;
use crate::{
    Removal,
    lock::{Holder, Lock, Waiter},
    store::Existing,
};
use kula_disk::{
    Survivors,
    sim::{Fault, Target},
};
use std::sync::mpsc::sync_channel;

const DAY: i64 = 86_400_000_000;

fn of_day(day: u8) -> BackupName {
    BackupName::new(at(i64::from(day) * DAY), TaskId(1))
}

/// The backups of days 1 to 5. Each has an SSTable of its own and a shared one; that of day 4 is unfinished.
fn five() -> SimDisk {
    let disk = SimDisk::new(1);
    let repository = repository(&disk);
    drop(Lock::take(&repository, Holder::Backup).unwrap());
    let shared = stored(&repository, 9, &row(9, value(10, 9)));
    for day in 1..=5 {
        let mut snapshot = snapshots(&ring(1, 1, Mode::Strict)).remove(0);
        snapshot.part.sstables = vec![shared.clone(), stored(&repository, day, &row(day.into(), value(10, 9)))];
        repository.put_document(&of_day(day).part(snapshot.node), &snapshot.part).unwrap();
        if day != 4 {
            Backup::finish(&repository, &of_day(day), &[snapshot.node]).unwrap();
        }
    }
    disk
}

fn keeping(last: usize) -> Removal {
    Removal::Keeping { last, since: None, cluster: None }
}

fn data_count(disk: &SimDisk) -> usize {
    disk.files().iter().filter(|(name, _)| name.starts_with("data/")).count()
}

fn assert_whole(repository: &Repository, day: u8) {
    assert_eq!(Backup::load(repository, &of_day(day)).unwrap().verify(repository, |_| ()), Ok(Vec::new()));
}

#[test]
fn a_backup_stays_if_any_rule_keeps_it_and_a_dry_run_writes_nothing() {
    let disk = five();
    let (before, repository) = (disk.files(), repository(&disk));
    let removed = |last, since: Option<i64>| {
        repository
            .dry_run(&Removal::Keeping { last, since: since.map(|day| at(day * DAY)), cluster: None })
            .unwrap()
            .removed
    };
    assert_eq!(removed(2, None), [1, 2].map(of_day), "an unfinished backup does not count");
    assert_eq!(removed(1, Some(2)), [of_day(1)]);
    assert_eq!(removed(3, Some(5)), [of_day(1)]);
    assert_eq!(removed(0, Some(99)), [1, 2, 3, 4].map(of_day), "the newest complete one stays");
    assert!(matches!(repository.dry_run(&Removal::Named([of_day(6)].into())), Err(BackupError::NotFound { .. })));
    assert_eq!(disk.files(), before);
    assert_eq!(repository.dry_run(&keeping(2)), repository.prune(&keeping(2), || panic!("no backup runs")));
    assert_eq!(data_count(&disk), 4);
    [3, 5].into_iter().for_each(|day| assert_whole(&repository, day));
}

#[test]
fn a_prune_that_is_cut_off_anywhere_leaves_whole_backups_and_the_next_one_finishes_it() {
    let (first, mut failed_count) = (five(), 0);
    for call in 0..20 {
        let disk = first.crash(Survivors::All);
        disk.inject(Target::SyncDir, call, Fault::Full);
        failed_count += usize::from(repository(&disk).prune(&keeping(1), || ()).is_err());
        let after = disk.crash(Survivors::Seeded(call));
        let repository = repository(&after);
        let finished = (1..=5).filter(|day| repository.manifest(&of_day(*day)).unwrap().is_some());
        finished.for_each(|day| assert_whole(&repository, day));
        assert_eq!(repository.prune(&keeping(1), || ()).unwrap().kept, [of_day(5)]);
        assert_eq!(data_count(&after), 2, "call {call}");
    }
    assert!(failed_count > 10, "{failed_count}");
}

#[test]
fn a_prune_deletes_nothing_while_a_backup_holds_its_lock_or_a_kept_part_is_damaged() {
    let disk = five();
    let (repository, (told, waits)) = (repository(&disk), sync_channel(1));
    let lock = Lock::take(&repository, Holder::Backup).unwrap();
    std::thread::scope(|scope| {
        let prune = scope.spawn(|| repository.prune(&keeping(2), || told.send(()).unwrap()));
        waits.recv().unwrap();
        assert_eq!(data_count(&disk), 6);
        drop(lock);
        assert_eq!(prune.join().unwrap().unwrap().objects, 2);
    });
    disk.flip_bit(&of_day(5).part(member(1, "dc1").id), 20, 0).unwrap();
    assert!(matches!(repository.prune(&keeping(1), || ()), Err(BackupError::Damaged { .. })));
    assert_eq!(data_count(&disk), 4);
}

/// Adds an empty backup of another cluster for each of these days.
fn add_successor(repository: &Repository, days: &[u8]) {
    let mut facts = ring_of(vec![member(7, "dc1")], 1, Mode::Strict).facts().clone();
    facts.cluster = ClusterId(Uuid::from_u128(100));
    let snapshot = snapshots(&Ring::new(facts).unwrap()).remove(0);
    for day in days {
        repository.put_document(&of_day(*day).part(snapshot.node), &snapshot.part).unwrap();
        Backup::finish(repository, &of_day(*day), &[snapshot.node]).unwrap();
    }
}

fn damage_own_sstable(disk: &SimDisk, day: u8) {
    let backup = Backup::salvage(&repository(disk), &of_day(day)).unwrap();
    disk.flip_bit(&format!("data/{}", backup.nodes[0].part.sstables[1].content.digests[0]), 50, 0).unwrap();
}

#[test]
fn the_backups_of_another_cluster_never_push_out_those_of_a_lost_cluster() {
    let repository = repository(&five());
    add_successor(&repository, &[6, 7, 8]);
    for _ in 0..2 {
        let pruned = repository.prune(&keeping(2), || ()).unwrap();
        assert_eq!((pruned.kept, pruned.spared), ([3, 4, 5, 7, 8].map(of_day).into(), [3, 4, 5].map(of_day).into()));
    }
    assert_whole(&repository, 5);
    let remove = |days: &[u8]| repository.prune(&Removal::Named(days.iter().copied().map(of_day).collect()), || ());
    assert_eq!(remove(&[3, 4]).unwrap().removed.len(), 2);
    assert!(remove(&[5]).unwrap_err().to_string().contains("is the last restorable backup"));
    assert_whole(&repository, 5);
    assert_eq!(repository.prune(&Removal::NamedEvenIfLast([of_day(5)].into()), || ()).unwrap().objects, 2);
}

#[test]
fn a_prune_takes_from_each_cluster_what_it_would_take_in_a_store_of_its_own() {
    let alone = repository(&five());
    for days in [&[0][..], &[0, 6], &[0, 6, 7, 8]] {
        let shared = repository(&five());
        add_successor(&shared, days);
        for last in 1..=4 {
            let of_other = Vec::from_iter(days[..days.len().saturating_sub(last)].iter().copied().map(of_day));
            let mut expected = [alone.dry_run(&keeping(last)).unwrap().removed, of_other.clone()].concat();
            expected.sort();
            assert_eq!(shared.dry_run(&keeping(last)).unwrap().removed, expected, "{days:?} {last}");
            let cluster = Some(ClusterId(Uuid::from_u128(100)));
            assert_eq!(shared.dry_run(&Removal::Keeping { last, since: None, cluster }).unwrap().removed, of_other);
        }
    }
}

#[test]
fn a_kept_backup_that_has_lost_its_part_stops_a_prune_in_a_shared_store_too() {
    let disk = five();
    let repository = repository(&disk);
    add_successor(&repository, &[6, 7]);
    disk.flip_bit(&of_day(3).part(member(1, "dc1").id), 20, 0).unwrap();
    for cluster in [None, Some(repository.clusters().unwrap()[&of_day(5)])] {
        let pruned = repository.prune(&Removal::Keeping { last: 2, since: None, cluster }, || ());
        assert!(matches!(pruned, Err(BackupError::Damaged { .. })), "{pruned:?}");
        assert_eq!((repository.names().unwrap().len(), data_count(&disk)), (7, 6));
    }
}

#[test]
fn a_damaged_part_does_not_stop_a_prune_while_the_other_parts_are_enough() {
    let disk = five();
    let (repository, all) = (repository(&disk), snapshots(&ring(3, 3, Mode::Strict)));
    all.iter().for_each(|it| repository.put_document(&of_day(6).part(it.node), &it.part).unwrap());
    Backup::finish(&repository, &of_day(6), &Vec::from_iter(all.iter().map(|it| it.node))).unwrap();
    disk.flip_bit(&of_day(6).part(all[1].node), 20, 0).unwrap();
    let pruned = repository.prune(&keeping(1), || ()).unwrap();
    assert_eq!((pruned.kept, pruned.findings.len()), (vec![of_day(6)], 1));
}

#[test]
fn a_backup_whose_cluster_only_a_later_release_can_tell_is_not_deleted() {
    let repository = repository(&five());
    repository.put_document(&of_day(0).part(member(8, "dc1").id), &"of a later release").unwrap();
    assert!(matches!(repository.prune(&keeping(1), || ()), Err(BackupError::Newer { .. })));
    assert_eq!(repository.prune(&Removal::Named([of_day(0)].into()), || ()).unwrap().removed, [of_day(0)]);
}

#[test]
fn a_backup_whose_data_is_damaged_pushes_out_no_older_one_that_can_be_restored() {
    let disk = five();
    [4, 5].into_iter().for_each(|day| damage_own_sstable(&disk, day));
    let pruned = repository(&disk).prune(&keeping(1), || ()).unwrap();
    assert_eq!((pruned.kept, pruned.findings.len()), ([3, 5].map(of_day).into(), 2));
    assert_whole(&repository(&disk), 3);

    damage_own_sstable(&disk, 3);
    assert_eq!(repository(&disk).prune(&keeping(1), || ()).unwrap().removed, [], "each may have what the other lacks");
}

#[test]
fn the_lock_of_a_killed_process_lapses_after_its_lease() {
    let store = repository(&SimDisk::new(1)).store;
    store.put("locks/prune.1", r#"{"lease_ms":20,"renewals":3}"#.into(), Existing::Replaced).unwrap();
    let mut prunes = Waiter::new(&store, Holder::Prune);
    assert_eq!((prunes.is_locked(), Waiter::new(&store, Holder::Backup).is_locked()), (Ok(true), Ok(false)));
    std::thread::sleep(Duration::from_millis(21));
    assert_eq!(prunes.is_locked(), Ok(false));
    assert_eq!(Waiter::new(&store, Holder::Prune).is_locked(), Ok(false));
}

#[test]
fn a_store_whose_backups_take_no_locks_is_not_pruned() {
    assert!(matches!(repository(&SimDisk::new(1)).prune(&keeping(1), || ()), Err(BackupError::Refused { .. })));
}

#[test]
fn a_backup_that_has_lost_a_part_pushes_out_no_older_one() {
    let disk = five();
    let (repository, object) = (repository(&disk), of_day(5).part(member(1, "dc1").id));
    repository.store.delete(&object).unwrap();
    assert_eq!(repository.prune(&keeping(1), || ()), Err(BackupError::Missing { object }));
    assert_eq!(data_count(&disk), 6);
    repository.prune(&Removal::Named([of_day(5)].into()), || ()).unwrap();
    assert_whole(&repository, 3);
}
