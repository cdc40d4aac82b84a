//! The engine against a map of joins: whatever is written, flushed, crashed and reopened, a read is the join of what
//! was acknowledged, and a disk that fails never makes it less.
#![allow(clippy::unwrap_used, reason = "a test may stop")]

mod damage;
mod log_bound;
mod overwrites;
mod pages;
mod ranges;
mod sibling_cap;
mod siblings;
mod truncates;
mod workload;

use kula_disk::{
    Access, Disk, SimDisk,
    log::{DamageKind, Loss},
    sim::{Fault, Survivors, SyncFault, Target},
};
use kula_lattice::{Cell, CellId, Join, Mutation, Partition, Slice};
use kula_storage::{
    OpenedStorage, StorageConfig, StorageError,
    engine::{
        FlushJob, Manifest, PageBudget,
        sstable::{FORMAT_VERSION, Sstable, TimestampSpan, limits::ENTRY_BYTES_MAX},
    },
    open,
};
use kula_testkit::lattice;
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, TableSettings, Timestamp, Token,
};
use proptest::prelude::*;
use ranges::walk;
use siblings::sibling_of;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use workload::{
    Batch, KEYS, PartitionId, TABLES, batches, clock, digest, mutation, open_on, partition_id, partition_ids, tiny,
};

/// The bounds of the stored state: at least the join of all acknowledged writes, at most the join of all sent ones.
#[derive(Default, Clone)]
struct Model {
    acked: BTreeMap<PartitionId, Partition>,
    sent: BTreeMap<PartitionId, Partition>,
}

impl Model {
    fn sent<'a>(&mut self, mutations: impl IntoIterator<Item = &'a Mutation>) {
        join_into(&mut self.sent, mutations);
    }

    fn acked<'a>(&mut self, mutations: impl IntoIterator<Item = &'a Mutation>) {
        join_into(&mut self.acked, mutations);
    }

    /// Applies a batch, which must be acknowledged.
    fn apply(&mut self, storage: &mut OpenedStorage, batch: Batch) {
        self.sent(batch.iter().map(|(mutation, _)| mutation));
        self.acked(batch.iter().map(|(mutation, _)| mutation));
        storage.engine.apply(batch).unwrap();
    }

    /// Every partition is between the two: acked ≤ found ≤ sent.
    fn check(&self, storage: &OpenedStorage, slice: &Slice) -> Result<(), String> {
        for (table, key) in partition_ids() {
            let found = storage.engine.read(table, &key, slice).map_err(|error| error.to_string())?;
            let partition_id = (table, key);
            let of = |partitions: &BTreeMap<PartitionId, Partition>| {
                partitions.get(&partition_id).cloned().unwrap_or_default().clip(slice)
            };
            let (acked, sent) = (of(&self.acked), of(&self.sent));
            if digest(joined(found.clone(), &acked)) != digest(found.clone()) {
                return Err(format!("{partition_id:?} lost something acknowledged: {found:?} lacks some of {acked:?}"));
            }
            if digest(joined(sent.clone(), &found)) != digest(sent.clone()) {
                return Err(format!("{partition_id:?} holds something never sent: {found:?} has more than {sent:?}"));
            }
        }
        let absent = DecoratedKey::new(Token(1), PartitionKey::copy_from(b"absent"));
        let found = storage.engine.read(TableId([9; 16]), &absent, slice).map_err(|error| error.to_string())?;
        if found.is_empty() { Ok(()) } else { Err(format!("an absent key holds {found:?}")) }
    }
}

/// The pages of every shard show each partition once, in token order, as reads do.
fn check_pages(storage: &OpenedStorage) {
    for (shard, table) in storage.engine.shards.iter().flat_map(|shard| (0..TABLES).map(move |table| (shard, table))) {
        let (table, _) = partition_id(table, 0);
        let rows_after = |after: &DecoratedKey| -> Vec<(DecoratedKey, Partition)> {
            let pages = walk(shard, table, after, Token::MAX, PageBudget::default()).unwrap();
            pages.into_iter().flat_map(|page| page.rows).collect()
        };
        let scanned = rows_after(&DecoratedKey::before(Token::MIN));
        assert!(scanned.is_sorted_by(|(left, _), (right, _)| left < right));
        let here = partition_ids().filter(|partition_id| {
            partition_id.0 == table && storage.engine.sharding.shard_of(partition_id.1.token) == shard.index()
        });
        let mut found = 0;
        for (_, key) in here {
            let read = shard.read(table, &key, &Slice::all()).unwrap();
            match scanned.iter().find(|(at, _)| *at == key) {
                Some((_, partition)) => assert_eq!(digest(partition.clone()), digest(read)),
                None => assert!(read.is_empty()),
            }
            found += usize::from(scanned.iter().any(|(at, _)| *at == key));
        }
        assert_eq!(found, scanned.len());
        if let Some((key, _)) = scanned.first() {
            assert_eq!(rows_after(key).len(), scanned.len() - 1);
        }
    }
}

fn join_into<'a>(partitions: &mut BTreeMap<PartitionId, Partition>, mutations: impl IntoIterator<Item = &'a Mutation>) {
    for mutation in mutations {
        let partition_id = (mutation.table, DecoratedKey::new(mutation.token, mutation.key.clone()));
        partitions.entry(partition_id).or_default().join(mutation.delta.clone());
    }
}

fn joined(mut left: Partition, right: &Partition) -> Partition {
    left.join(right.clone());
    left
}

#[derive(Clone, Debug)]
enum Step {
    /// The next of the minted deltas of each of these tables and keys, in one batch.
    Write(Vec<(u8, u8)>),
    Flush(u16),
    /// A flush whose end comes later: writes go on meanwhile.
    Freeze(u16),
    EndFlush(u16),
    FlushDue,
    /// Merges what is due, in pieces of some hundred bytes.
    Merge(u16),
    Read(Slice),
    /// Power loss; what was acknowledged stays, whatever else goes.
    Crash(Option<u64>),
    /// kill -9.
    Kill,
}

/// So small that some flushes make a level, and a merge several pieces.
const LEVEL_BYTES: u64 = 1_000;
const PIECE_BYTES: u64 = 300;

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => prop::collection::vec((0..TABLES, 0..KEYS), 1..6).prop_map(Step::Write),
        1 => (0u16..2).prop_map(Step::Flush),
        1 => (0u16..2).prop_map(Step::Freeze),
        2 => (0u16..2).prop_map(Step::EndFlush),
        2 => Just(Step::FlushDue),
        2 => (0u16..2).prop_map(Step::Merge),
        3 => lattice::slice().prop_map(Step::Read),
        1 => prop::option::of(any::<u64>()).prop_map(Step::Crash),
        1 => Just(Step::Kill),
    ]
}

proptest! {
    #![proptest_config(kula_testkit::property())]

    #[test]
    fn a_read_is_the_join_of_what_was_acknowledged(
        histories in prop::collection::vec(lattice::history(12), usize::from(TABLES * KEYS)),
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut deltas: Vec<_> = histories.iter().map(|history| history.minted.iter().cycle()).collect();
        let mut disk = SimDisk::new(1).keeping_files_apart();
        let mut storage = open_on(&disk).unwrap();
        let mut model = Model::default();
        let mut jobs: BTreeMap<u16, FlushJob> = BTreeMap::new();
        let mut sequence = 0;
        for step in steps {
            match step {
                Step::Write(writes) => {
                    let batch: Vec<_> = writes.into_iter().filter_map(|(table, key)| {
                        sequence += 1;
                        let (_, _, delta) = deltas[usize::from(table * KEYS + key)].next()?;
                        Some(mutation(table, key, sequence, delta.clone()))
                    }).collect();
                    model.apply(&mut storage, batch);
                }
                Step::Flush(shard) => drop(storage.engine.flush(shard).unwrap()),
                Step::Freeze(shard) => jobs.extend(storage.engine.shards[usize::from(shard)].freeze().map(|job| (shard, job))),
                Step::EndFlush(shard) => if let Some(mut job) = jobs.remove(&shard) {
                    storage.engine.install(job.run(&disk).unwrap()).unwrap();
                },
                Step::FlushDue => drop(storage.engine.flush_due().unwrap()),
                Step::Merge(shard) => drop(storage.engine.merge_due(shard, LEVEL_BYTES, PIECE_BYTES).unwrap()),
                Step::Read(slice) => model.check(&storage, &slice).unwrap(),
                Step::Crash(survivors) => {
                    drop(storage);
                    jobs.clear();
                    disk = disk.crash(survivors.map_or(Survivors::None, Survivors::Seeded));
                    storage = open_on(&disk).unwrap();
                    model.check(&storage, &Slice::all()).unwrap();
                }
                Step::Kill => {
                    drop(storage);
                    jobs.clear();
                    disk.kill();
                    storage = open_on(&disk).unwrap();
                    model.check(&storage, &Slice::all()).unwrap();
                }
            }
        }
        model.check(&storage, &Slice::all()).unwrap();
        check_pages(&storage);
    }
}

/// Writes and flushes until something is refused for good. Full disks pass: what they refused is sent, not
/// acknowledged.
fn drive(storage: &mut OpenedStorage, model: &mut Model, batches: &[Batch]) -> Result<(), StorageError> {
    for batch in batches {
        model.sent(batch.iter().map(|(mutation, _)| mutation));
        match storage.engine.apply(batch.clone()) {
            Ok(()) => model.acked(batch.iter().map(|(mutation, _)| mutation)),
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        match storage.engine.flush_due() {
            Ok(_) | Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        for shard in 0..storage.engine.sharding.shards() {
            match storage.engine.merge_due(shard, LEVEL_BYTES, PIECE_BYTES) {
                Ok(_) | Err(StorageError::DiskFull { .. } | StorageError::Overloaded { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Every call is failed in CI's fast profile, one of so many in a plain run.
fn steps_of(stride: usize) -> usize {
    if std::env::var_os("KULA_LONG").is_some() { 1 } else { stride }
}

// Promise: P11, P26
#[test]
fn a_disk_full_at_any_call_refuses_and_goes_on() {
    let batches = batches(3, 24);
    let mut hit = 0;
    for calls_before in (0..).step_by(steps_of(9)) {
        let disk = SimDisk::new(calls_before).keeping_files_apart();
        let mut model = Model::default();
        let mut storage = open_on(&disk).unwrap();
        let calls = disk.calls(Target::Space);
        disk.inject(Target::Space, calls_before, Fault::Full);
        drive(&mut storage, &mut model, &batches).unwrap();
        let is_hit = disk.calls(Target::Space) - calls > calls_before;
        disk.clear_faults();
        model.check(&storage, &Slice::all()).unwrap();
        // A flush that found no room is run again, and nothing is left of the first try.
        for shard in 0..2 {
            storage.engine.flush(shard).unwrap();
            storage.engine.flush(shard).unwrap();
        }
        model.check(&storage, &Slice::all()).unwrap();
        drop(storage);
        let after = open_on(&disk.crash(Survivors::None)).unwrap();
        model.check(&after, &Slice::all()).unwrap();
        if !is_hit {
            break;
        }
        hit += 1;
    }
    assert!(hit * steps_of(9) > 50, "{hit} calls met a full disk");
}

// Promise: P11
#[test]
fn while_the_disk_is_full_reads_go_on_and_writes_resume_when_there_is_room() {
    let batches = batches(4, 60);
    let disk = SimDisk::new(4).keeping_files_apart();
    let mut model = Model::default();
    let mut storage = open_on(&disk).unwrap();
    drive(&mut storage, &mut model, &batches[..20]).unwrap();
    disk.set_space(Some(0));
    let mut refused = 0;
    for batch in &batches[20..40] {
        model.sent(batch.iter().map(|(mutation, _)| mutation));
        match storage.engine.apply(batch.clone()) {
            Ok(()) => model.acked(batch.iter().map(|(mutation, _)| mutation)),
            Err(StorageError::DiskFull { .. }) => refused += 1,
            Err(error) => panic!("{error}"),
        }
        model.check(&storage, &Slice::all()).unwrap();
    }
    assert!(refused > 0 && matches!(storage.engine.flush(0), Err(StorageError::DiskFull { wrote: false })));
    disk.set_space(None);
    drive(&mut storage, &mut model, &batches[40..]).unwrap();
    model.check(&storage, &Slice::all()).unwrap();
}

/// After a failure that is not a full disk nothing more is acknowledged by this process, and the next one has all that
/// was.
fn check_failure(target: Target, fault: Fault, survivors: Survivors, stride: usize) -> usize {
    let batches = batches(5, 50);
    let mut hit = 0;
    for calls_before in (0..).step_by(steps_of(stride)) {
        let disk = SimDisk::new(calls_before).keeping_files_apart();
        let mut model = Model::default();
        disk.inject(target, calls_before, fault);
        let is_open = match open_on(&disk) {
            Ok(mut storage) => {
                let failed = drive(&mut storage, &mut model, &batches).is_err();
                let again = storage.engine.apply(batches[0].clone());
                if failed && again.is_ok() {
                    // A flush has failed: the log is whole, and the actor fences the node.
                    model.acked(batches[0].iter().map(|(mutation, _)| mutation));
                }
                failed
            }
            Err(_) => true,
        };
        let is_hit = disk.calls(target) > calls_before;
        disk.clear_faults();
        let after = disk.crash(survivors);
        match open_on(&after) {
            Ok(storage) => {
                model.check(&storage, &Slice::all()).unwrap_or_else(|wrong| panic!("at call {calls_before}: {wrong}"))
            }
            Err(error) => panic!("after a failure at call {calls_before} the directory does not open: {error}"),
        }
        if !is_hit {
            assert!(!is_open, "nothing fails without a fault");
            break;
        }
        hit += 1;
    }
    hit
}

// Promise: P1, P26
#[test]
fn after_an_io_error_at_any_call_nothing_acknowledged_is_lost() {
    let writes = check_failure(Target::Write, Fault::Io, Survivors::Seeded(1), 5);
    let any = check_failure(Target::Any, Fault::Io, Survivors::None, 23);
    assert!(writes > 30 && any > 50, "{writes} writes, {any} calls");
}

// Promise: P12
#[test]
fn after_a_failed_sync_nothing_is_acknowledged_that_the_disk_forgot() {
    for flavour in [SyncFault::Kept, SyncFault::Reverted] {
        let syncs = check_failure(Target::Sync, Fault::Sync(flavour), Survivors::None, 5);
        assert!(syncs > 30, "{syncs} syncs");
    }
    let directories = check_failure(Target::SyncDir, Fault::Io, Survivors::None, 3);
    assert!(directories > 15, "{directories} syncs of directories");
}

#[test]
fn one_process_holds_a_directory_and_a_held_one_is_refused() {
    let disk = SimDisk::new(6).keeping_files_apart();
    let storage = open_on(&disk).unwrap();
    let identity = storage.identity();
    assert!(matches!(open_on(&disk), Err(StorageError::Locked)));
    drop(storage);
    assert_eq!(open_on(&disk).unwrap().identity().node, identity.node);
}

/// A storage with some of its data in tables and some in the log.
fn filled(seed: u64) -> (SimDisk, Model) {
    filled_on(SimDisk::new(seed).keeping_files_apart(), seed)
}

fn filled_on(disk: SimDisk, seed: u64) -> (SimDisk, Model) {
    let mut model = Model::default();
    let mut storage = open_on(&disk).unwrap();
    let batches = batches(seed, 14);
    drive(&mut storage, &mut model, &batches[..8]).unwrap();
    storage.engine.flush(0).unwrap();
    storage.engine.flush(1).unwrap();
    drive(&mut storage, &mut model, &batches[8..]).unwrap();
    assert!(storage.engine.shards.iter().all(|shard| shard.statistics().sstables > 0));
    (disk, model)
}

/// Flips a bit in one of the two copies that a state file holds, 0 or 1.
fn flip_in_copy(disk: &SimDisk, name: &str, copy: u64, byte: u64, bit: u8) {
    let half = disk.open(name, Access::Read).unwrap().len().unwrap() / 2;
    disk.flip_bit(name, copy * half + byte, bit).unwrap();
}

// Promise: P10
#[test]
fn a_flipped_bit_in_a_state_file_is_mended_and_nothing_is_lost() {
    let (disk, model) = filled(7);
    let node = open_on(&disk).unwrap().identity().node;
    for name in ["identity", "shard-000/manifest", "shard-001/manifest"] {
        for (byte, copy) in (0..150).step_by(7).zip([0, 1].into_iter().cycle()) {
            flip_in_copy(&disk, name, copy, byte, 3);
            let storage = open_on(&disk).unwrap();
            assert_eq!((storage.identity().node, &storage.mended[..]), (node, &[name.to_owned()][..]), "byte {byte}");
            model.check(&storage, &Slice::all()).unwrap();
        }
    }
    assert_eq!(open_on(&disk).unwrap().mended, Vec::<String>::new());
}

#[test]
fn a_damaged_or_missing_identity_is_said_and_never_drawn_anew() {
    let (disk, _) = filled(7);
    for byte in (0..150).step_by(7) {
        let flip = || [0, 1].map(|copy| flip_in_copy(&disk, "identity", copy, byte, 3));
        flip();
        assert!(matches!(open_on(&disk), Err(StorageError::IdentityDamaged { .. })), "byte {byte}");
        flip();
    }
    let config = StorageConfig { shards: Some(3), ..tiny() };
    let asked = open(Arc::new(disk.clone()), &config, &clock(), Loss::Refuse);
    assert!(matches!(asked, Err(StorageError::ShardsFixed { have: 2, asked: 3 })));
    disk.unlink("identity").unwrap();
    assert!(matches!(open_on(&disk), Err(StorageError::IdentityMissing)));
}

// Promise: P10
#[test]
fn a_damaged_or_missing_manifest_is_said() {
    let (disk, model) = filled(8);
    // The payload's length is where the format says.
    let manifest = disk.open("shard-001/manifest", Access::Read).unwrap();
    let mut payload_bytes = [0; 8];
    manifest.read_exact_at(&mut payload_bytes, 16).unwrap();
    for byte in (0..24 + u64::from_le_bytes(payload_bytes)).step_by(5) {
        let flip = || [0, 1].map(|copy| flip_in_copy(&disk, "shard-001/manifest", copy, byte, 6));
        flip();
        assert!(matches!(open_on(&disk), Err(StorageError::ManifestDamaged { shard: 1, .. })), "byte {byte}");
        flip();
    }
    model.check(&open_on(&disk).unwrap(), &Slice::all()).unwrap();
    disk.unlink("shard-001/manifest").unwrap();
    assert!(matches!(open_on(&disk), Err(StorageError::ManifestDamaged { shard: 1, .. })));
}

// Promise: P10
#[test]
fn a_damaged_table_is_unknown_and_not_absent() {
    let (disk, model) = filled(9);
    let names = disk.list("shard-000").unwrap();
    // All are damaged, because a read skips an SSTable that a later tombstone covers.
    for data in names.iter().filter(|name| name.ends_with("-Data.db")) {
        let name = format!("shard-000/{data}");
        let bytes = disk.open(&name, Access::Read).unwrap().len().unwrap();
        (60..bytes).step_by(40).for_each(|byte| disk.flip_bit(&name, byte, 1).unwrap());
    }
    let storage = open_on(&disk).unwrap();
    assert!(model.check(&storage, &Slice::all()).unwrap_err().contains("is damaged here, so this range is unknown"));
}

// Promise: P13
#[test]
fn damage_before_valid_records_is_said_and_left_behind_once_it_is_accepted() {
    let disk = SimDisk::new(10).keeping_files_apart();
    let mut storage = open_on(&disk).unwrap();
    let batches = batches(10, 6);
    let mut model = Model::default();
    for batch in &batches {
        model.sent(batch.iter().map(|(mutation, _)| mutation));
        storage.engine.apply(batch.clone()).unwrap();
    }
    drop(storage);
    let segment = disk.list("commitlog").unwrap().into_iter().find(|name| name.ends_with(".log")).unwrap();
    // In the first records, behind the segment's header.
    disk.flip_bit(&format!("commitlog/{segment}"), (8 << 10) + 30, 0).unwrap();
    let refused = open_on(&disk).map(|storage| storage.replay);
    let Err(StorageError::LogDamaged(damage)) = refused else { panic!("{refused:?}") };
    assert!(damage.kind == DamageKind::Records && damage.records_after > 5, "{damage}");

    let accepted = open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap();
    assert!(accepted.replay.damaged_places == 1 && accepted.replay.joined == damage.records_after);
    for batch in &batches[1..] {
        model.acked(batch.iter().map(|(mutation, _)| mutation));
    }
    model.check(&accepted, &Slice::all()).unwrap();
    drop(accepted);
    let again = open_on(&disk.crash(Survivors::None)).unwrap();
    assert_eq!(again.replay.damaged_places, 0);
    model.check(&again, &Slice::all()).unwrap();
}

// Promise: P13, R28
#[test]
fn a_missing_commit_log_is_said() {
    let (disk, _) = filled(14);
    for name in disk.list("commitlog").unwrap() {
        disk.unlink(&format!("commitlog/{name}")).unwrap();
    }
    disk.rename("commitlog", "elsewhere").unwrap();
    assert!(matches!(open_on(&disk), Err(StorageError::LogMissing)));
    assert!(open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).is_ok());
}

// Promise: P13, R28
#[test]
fn commit_log_files_that_were_removed_are_missed() {
    for is_removed in [|_: usize, _: usize| true, |index, count| index + 1 == count] {
        let (disk, _) = filled(14);
        let mut storage = open_on(&disk).unwrap();
        let later = clock();
        later.advance(std::time::Duration::from_secs(60));
        // As once a second.
        assert!(storage.renew(&later).unwrap());
        drop(storage);
        let segments: Vec<String> =
            disk.list("commitlog").unwrap().into_iter().filter(|name| name.ends_with(".log")).collect();
        for (index, name) in segments.iter().enumerate().filter(|(index, _)| is_removed(*index, segments.len())) {
            disk.unlink(&format!("commitlog/{name}")).unwrap();
            assert!(index < segments.len());
        }
        assert!(matches!(open_on(&disk), Err(StorageError::LogMissing)));
        drop(open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap());
        assert!(open_on(&disk).is_ok(), "an accepted loss is accepted for good");
    }
}

fn flush_all(storage: &mut OpenedStorage) {
    for shard in 0..2 {
        storage.engine.flush(shard).unwrap();
    }
}

/// Files of a shard's tables with this ending.
fn table_files(disk: &SimDisk, shard: &str, suffix: &str) -> Vec<String> {
    let names = disk.list(shard).unwrap().into_iter().filter(|name| name.ends_with(suffix));
    names.map(|name| format!("{shard}/{name}")).collect()
}

fn outcomes(storage: &OpenedStorage) -> BTreeSet<&'static str> {
    storage.replay.tables.iter().map(|finding| finding.outcome.event()).collect()
}

// Promise: P10
#[test]
fn a_table_damaged_beside_its_data_is_made_anew_and_nothing_is_lost() {
    let (disk, model) = filled(15);
    let small = ["-Summary.db", "-CompressionInfo.db", "-Digest.crc32", "-TOC.txt"];
    for suffix in ["-Statistics.db", "-Index.db", "-Filter.db", "-Data.db"].into_iter().chain(small) {
        // The offsets hit the header, the frame's header and the body of a small file. None deletes the file.
        for byte in [Some(3), Some(30), Some(50), Some(70), None] {
            let name = table_files(&disk, "shard-000", suffix).remove(0);
            let length = disk.open(&name, Access::Read).unwrap().len().unwrap();
            if byte.is_none_or(|byte| byte >= 48) && suffix == "-Data.db" || byte.is_some_and(|byte| byte >= length) {
                continue;
            }
            match byte {
                Some(byte) => disk.flip_bit(&name, byte, 5).unwrap(),
                None => disk.unlink(&name).unwrap(),
            }
            let storage = open_on(&disk).unwrap();
            model.check(&storage, &Slice::all()).unwrap();
            assert_eq!(outcomes(&storage), BTreeSet::from(["table_mended"]), "{name} byte {byte:?}");
            let said: Vec<String> = storage.replay.tables.iter().map(ToString::to_string).collect();
            assert!(said.iter().all(|line| !line.contains("unknown")), "nothing is lost: {said:?}");
            // The two files of text and the header of the data are written again in place, all else with a new table.
            let is_in_place = !suffix.ends_with(".db") || suffix == "-Data.db";
            assert_eq!(disk.exists(&name).unwrap(), is_in_place, "{name}");
            let again = open_on(&disk.crash(Survivors::None)).unwrap();
            model.check(&again, &Slice::all()).unwrap();
            assert_eq!(outcomes(&again), BTreeSet::new());
        }
    }
}

// Promise: P10
#[test]
fn a_table_of_a_later_format_is_newer_and_not_damaged() {
    let (disk, model) = filled(20);
    for suffix in ["-Data.db", "-Statistics.db", "-Summary.db"] {
        let name = table_files(&disk, "shard-000", suffix).remove(0);
        let file = disk.open(&name, Access::Read).unwrap();
        let mut header = [0; 48];
        file.read_exact_at(&mut header, 0).unwrap();
        let mut newer = header;
        newer[6..8].copy_from_slice(&(FORMAT_VERSION + 1).to_le_bytes());
        let checksum = crc32c::crc32c(&newer[..44]);
        newer[44..].copy_from_slice(&checksum.to_le_bytes());
        disk.overwrite(&name, 0, &newer).unwrap();
        for loss in [Loss::Refuse, Loss::Accept] {
            let refused = open(Arc::new(disk.clone()), &tiny(), &clock(), loss).map(|storage| storage.replay);
            assert!(matches!(refused, Err(StorageError::Newer { .. })), "{name}: {refused:?}");
        }
        disk.overwrite(&name, 0, &header).unwrap();
    }
    model.check(&open_on(&disk).unwrap(), &Slice::all()).unwrap();
}

// Promise: P1
#[test]
fn an_error_at_any_call_while_a_table_is_made_anew_loses_nothing() {
    let (apart, joined) = (filled(19), filled_on(SimDisk::new(19), 19));
    apart.0.flip_bit(&table_files(&apart.0, "shard-000", "-Statistics.db")[0], 60, 2).unwrap();
    // The statistics are in one file with the data, before a trailer of 32 bytes.
    let one_file = &table_files(&joined.0, "shard-001", "-Data.db")[0];
    joined.0.flip_bit(one_file, joined.0.open(one_file, Access::Read).unwrap().len().unwrap() - 60, 2).unwrap();
    for (damaged, model) in [apart, joined] {
        damage::after_an_error_at_any_call_of_a_start(&damaged, |call, disk| {
            model.check(&open_on(&disk).unwrap(), &Slice::all()).unwrap_or_else(|error| panic!("call {call}: {error}"));
        });
    }
}

// Promise: P10
#[test]
fn a_table_whose_data_is_cut_short_refuses_the_start_until_its_loss_is_accepted_or_the_file_is_back() {
    let (disk, model) = filled(16);
    let name = table_files(&disk, "shard-000", "-Data.db").remove(0);
    let file = disk.open(&name, Access::Read).unwrap();
    let mut whole = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_exact_at(&mut whole, 0).unwrap();
    disk.truncate(&name, whole.len() as u64 - 9).unwrap();
    let refused = open_on(&disk).map(|storage| storage.replay);
    assert!(matches!(refused, Err(StorageError::TableDamaged { shard: 0, .. })), "{refused:?}");
    let files = table_files(&disk, "shard-000", ".db");

    // From any copy of the directory that has it: a table never changes.
    let mended = disk.crash(Survivors::All);
    mended.overwrite(&name, 0, &whole).unwrap();
    model.check(&open_on(&mended).unwrap(), &Slice::all()).unwrap();
    assert_eq!(table_files(&mended, "shard-000", ".db"), files);

    let accepted = open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap();
    assert_eq!(outcomes(&accepted), BTreeSet::from(["table_cut"]));
    drop(accepted);
    assert_eq!(outcomes(&open_on(&disk).unwrap()), BTreeSet::new());
}

// Promise: P1
#[test]
fn a_lost_log_and_lost_manifests_give_up_no_table() {
    for has_log in [false, true] {
        let (disk, model) = filled(17);
        // Data that is only in memory would be lost with the log.
        let mut storage = open_on(&disk).unwrap();
        flush_all(&mut storage);
        drop(storage);
        let tables = table_files(&disk, "shard-000", ".db");
        disk.unlink("shard-000/manifest").unwrap();
        flip_in_copy(&disk, "shard-001/manifest", 0, 30, 1);
        flip_in_copy(&disk, "shard-001/manifest", 1, 40, 1);
        if !has_log {
            disk.rename("commitlog", "elsewhere").unwrap();
        }
        assert!(open_on(&disk).is_err());
        let storage = open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap();
        model.check(&storage, &Slice::all()).unwrap();
        assert_eq!(outcomes(&storage), BTreeSet::from(["table_taken_back"]));
        drop(storage);
        let again = open_on(&disk.crash(Survivors::None)).unwrap();
        model.check(&again, &Slice::all()).unwrap();
        assert_eq!((outcomes(&again), table_files(&disk, "shard-000", ".db")), (BTreeSet::new(), tables));
    }
}

// Promise: P1
#[test]
fn tables_that_came_after_the_manifest_serve_again_and_what_cannot_be_read_is_left_alone() {
    let disk = SimDisk::new(18).keeping_files_apart();
    let mut storage = open_on(&disk).unwrap();
    let mut model = Model::default();
    let old = disk.crash(Survivors::All);
    for batch in batches(18, 12).chunks(4) {
        drive(&mut storage, &mut model, batch).unwrap();
        flush_all(&mut storage);
    }
    drop(storage);
    // Manifests of an earlier day, as a backup may hold them beside newer tables.
    for shard in ["shard-000", "shard-001"] {
        let name = format!("{shard}/manifest");
        let file = old.open(&name, Access::Read).unwrap();
        let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
        file.read_exact_at(&mut bytes, 0).unwrap();
        disk.unlink(&name).unwrap();
        disk.create(&name).unwrap().write_at(&bytes, 0).unwrap();
    }
    let lost = disk.crash(Survivors::All);
    model.check(&open_on(&disk).unwrap(), &Slice::all()).unwrap();

    let newest = table_files(&lost, "shard-000", "-Statistics.db");
    newest.iter().for_each(|name| lost.flip_bit(name, 60, 0).unwrap());
    let storage = open_on(&lost).unwrap();
    assert!(outcomes(&storage).contains("table_left_alone"), "{:?}", storage.replay.tables);
    drop(storage);
    let again = open_on(&lost).unwrap();
    assert_eq!(outcomes(&again), BTreeSet::new());
    assert!(
        newest.iter().any(|name| lost.exists(&format!("{name}.unreadable")).unwrap()),
        "the next start keeps it too"
    );
}

// Promise: P1
#[test]
fn what_an_unfinished_flush_left_is_removed_and_other_files_are_not() {
    let (disk, model) = filled(11);
    let before = disk.list("shard-000").unwrap();
    let leftover = format!("shard-000/{}-Data.db", "0123456789abcdef".repeat(2));
    for name in [&leftover[..], "shard-000/notes.txt"] {
        disk.create(name).unwrap().write_at(b"something", 0).unwrap();
    }
    model.check(&open_on(&disk).unwrap(), &Slice::all()).unwrap();
    let after = disk.list("shard-000").unwrap();
    assert_eq!(after.iter().filter(|name| !before.contains(name)).collect::<Vec<_>>(), ["notes.txt"]);
}

// Promise: P1, R32
#[test]
fn a_replay_longer_than_memory_flushes_on_the_way() {
    let disk = SimDisk::new(12).keeping_files_apart();
    let roomy = StorageConfig { memtable_heap: 64 << 20, commitlog_total: 4 << 20, ..tiny() };
    let mut storage = open(Arc::new(disk.clone()), &roomy, &clock(), Loss::Refuse).unwrap();
    let mut model = Model::default();
    for first in (1u64..1_000).step_by(10) {
        let batch: Batch =
            (first..first + 10).map(|sequence| sibling_of(sequence.to_le_bytes()[0] % KEYS, sequence, 200)).collect();
        model.apply(&mut storage, batch);
    }
    let held = |storage: &OpenedStorage| {
        storage.engine.shards.iter().map(|shard| shard.statistics().memtable_bytes).sum::<u64>()
    };
    let held_before = held(&storage);
    drop(storage);
    let storage = open_on(&disk).unwrap();
    assert!(storage.replay.joined == 1_000 && held(&storage) < held_before, "{:?}", storage.replay);
    assert!(storage.engine.shards.iter().all(|shard| shard.statistics().sstables > 0));
    model.check(&storage, &Slice::all()).unwrap();
}

/// Siblings of one key join into one row, however small each of them was.
#[test]
fn a_memtable_never_holds_a_row_that_no_table_takes() {
    let generous = StorageConfig { memtable_heap: 1 << 40, ..tiny() };
    let storage = open(Arc::new(SimDisk::new(1).keeping_files_apart()), &generous, &clock(), Loss::Refuse).unwrap();
    let shard = &storage.engine.shards[0];
    assert!(shard.is_full(ENTRY_BYTES_MAX) && !shard.is_full(ENTRY_BYTES_MAX / 2));
}

/// Whichever call of a flush the disk refuses for now: the same flush succeeds later and leaves no file behind.
#[test]
fn a_flush_refused_for_now_is_run_again_and_leaves_nothing_behind() {
    for fault in [Fault::Full, Fault::TooManyFiles] {
        let mut refusals = 0;
        for call in 0..100 {
            let disk = SimDisk::new(3).keeping_files_apart();
            let mut engine = open_on(&disk).unwrap().engine;
            engine.apply(vec![sibling_of(0, 1, 100)]).unwrap();
            let (table, key) = partition_id(0, 0);
            let shard = engine.sharding.shard_of(key.token);
            disk.inject(Target::Any, call, fault);
            refusals += usize::from(engine.flush(shard).is_err());
            disk.clear_faults();
            engine.flush(shard).unwrap();
            let names = disk.list(&format!("shard-{shard:03}")).unwrap();
            assert_eq!(names.len(), 9, "{fault:?} at {call}: eight files of a table, the manifest: {names:?}");
            assert!(!engine.read(table, &key, &Slice::all()).unwrap().is_empty());
        }
        assert!(refusals > 5, "{fault:?} refused {refusals}");
    }
}

/// A manifest never names more tables than the process that wrote it could open.
#[test]
fn a_store_that_ran_out_of_open_files_starts_again_with_as_few() {
    let disk = SimDisk::new(1).keeping_files_apart();
    disk.set_open_files(Some(100 + kula_storage::limits::OPEN_FILES_LEFT));
    let mut storage = open_on(&disk).unwrap();
    let mut written = Vec::new();
    let refused = (1..200).find_map(|number: u8| {
        // Each flush adds a table of the schema, so there is nothing to merge.
        let (mut mutation, _) = sibling_of(0, number.into(), 100);
        mutation.table = TableId([number; 16]);
        let encoded = mutation.encode();
        storage.engine.apply(vec![(Mutation::decode(&encoded).unwrap(), encoded)]).unwrap();
        written.push(mutation.table);
        storage.engine.flush(storage.engine.sharding.shard_of(mutation.token)).err()
    });
    assert!(matches!(refused, Some(StorageError::Overloaded(_))), "{refused:?}");
    assert!(written.len() > 20, "{} tables", written.len());
    // Memory holds more than a replay flushes at.
    for number in 300..600 {
        storage.engine.apply(vec![sibling_of(0, number, 100)]).unwrap();
    }
    drop(storage);
    let storage = open_on(&disk).unwrap();
    let key = partition_id(0, 0).1;
    for table in written {
        assert!(!storage.engine.read(table, &key, &Slice::all()).unwrap().is_empty(), "{table}");
    }
}

// Promise: P9
#[test]
fn merges_leave_few_tables_over_a_key_and_give_the_disk_back() {
    let disk = SimDisk::new(1).keeping_files_apart();
    let mut storage = open_on(&disk).unwrap();
    let (mut model, mut pieces) = (Model::default(), 0);
    let bytes = |disk: &SimDisk| {
        let names = (0..2).flat_map(|shard| {
            let directory = format!("shard-00{shard}");
            disk.list(&directory).unwrap().into_iter().map(move |name| format!("{directory}/{name}"))
        });
        names.map(|name| disk.open(&name, Access::Read).unwrap().len().unwrap()).sum::<u64>()
    };
    let mut unmerged = 0;
    for batch in batches(3, 120) {
        model.apply(&mut storage, batch);
        for shard in 0..2 {
            unmerged += storage.engine.flush(shard).unwrap().bytes;
            pieces += storage.engine.merge_due(shard, LEVEL_BYTES, PIECE_BYTES).unwrap();
        }
    }
    assert!(pieces > 100, "{pieces} pieces");
    for shard in &storage.engine.shards {
        let tables = usize::from(TABLES);
        assert!(shard.statistics().sstables < 30 * tables, "{:?}", shard.statistics());
    }
    let held = bytes(&disk);
    assert!(held * 2 < unmerged, "{held} of {unmerged} bytes are left");
    model.check(&storage, &Slice::all()).unwrap();
    check_pages(&storage);
    drop(storage);
    let storage = open_on(&disk.crash(Survivors::None)).unwrap();
    model.check(&storage, &Slice::all()).unwrap();
}

const HOUR: i64 = 3_600_000_000;

/// Each of so many hours, a row of every partition is written and flushed several times, and what is due is merged.
fn hours_of_writes(storage: &mut OpenedStorage, hours: i64) {
    let mut sequence = 0;
    for flush in 0..6 * hours {
        let hour = flush / 6;
        let (date, row) = (Timestamp::from_micros(hour * HOUR + flush).unwrap(), hour.to_be_bytes());
        let batch = partition_ids().map(|(table, key)| {
            sequence += 1;
            let cell = Cell::put(Key::of(date, Dot::new(Actor(9), 0, sequence).unwrap()), None, vec![b'x'; 500].into());
            let delta = Partition::of_cell(ClusteringKey::copy_from(&row), CellId::simple(ColumnId(1)), cell);
            mutation(table.0[0], key.key.as_bytes()[0], sequence, delta)
        });
        storage.engine.apply(batch.collect()).unwrap();
        for shard in 0..2 {
            storage.engine.flush(shard).unwrap();
            storage.engine.merge_due(shard, LEVEL_BYTES, 1 << 20).unwrap();
        }
    }
}

/// The first and the last hour in each file of a table, oldest first, and whether the file is compressed.
fn files_of(disk: &SimDisk, shard: u16, table: TableId) -> Vec<([i64; 2], bool)> {
    let metas = Manifest::read(disk, shard).unwrap().unwrap().tables;
    let mut files: Vec<_> = (metas.iter().filter(|meta| meta.table == table))
        .map(|meta| {
            let sstable = Sstable::open(disk, &format!("shard-{shard:03}"), meta).unwrap();
            let TimestampSpan { lowest, highest } = sstable.statistics().values.unwrap();
            let is_compressed = sstable.statistics().data.bytes < sstable.statistics().plain_bytes;
            ([lowest, highest].map(|date| date.micros() / HOUR), is_compressed)
        })
        .collect();
    files.sort_unstable();
    files
}

/// Data that expires together must lie in files of its own, after any flushes and merges.
#[test]
fn a_file_holds_one_window_and_is_stored_as_its_table_says() {
    let disk = SimDisk::new(1).keeping_files_apart();
    let mut storage = open_on(&disk).unwrap();
    let [with_window, other] = [partition_id(0, 0).0, partition_id(1, 0).0];
    let window = TableSettings { window: "1h".parse().unwrap(), ..TableSettings::default() };
    let compression = TableSettings { compression: "none".parse().unwrap(), ..TableSettings::default() };
    storage.engine.set_tables(Arc::new(BTreeMap::from([(with_window, window), (other, compression)])));
    hours_of_writes(&mut storage, 10);
    for shard in 0..2 {
        let files = files_of(&disk, shard, with_window);
        assert!(files.iter().all(|([first, last], is_compressed)| first == last && *is_compressed), "{files:?}");
        let past: Vec<i64> = files.iter().map(|([hour, _], _)| *hour).filter(|hour| *hour < 9).collect();
        assert_eq!(past, (0..9).collect::<Vec<_>>(), "each hour that is over is one file");
        let files = files_of(&disk, shard, other);
        assert!(files.iter().any(|([first, last], _)| first < last), "without a window hours mix: {files:?}");
        assert!(files.iter().all(|(_, is_compressed)| !is_compressed), "{files:?}");
    }
}
