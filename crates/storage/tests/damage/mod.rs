//! Damaged blocks of a table: only their own tokens are unknown, and stay so through restarts and merges, whatever else
//! of the table is damaged. And what is missing from either end of the commit log is said.

use crate::{
    outcomes, table_files,
    workload::{clock, mutation, open_on, tiny},
};
use kula_disk::{
    Access, Disk, SimDisk,
    log::Loss,
    sim::{Fault, Survivors, Target},
};
use kula_lattice::{Cell, CellId, Mutation, Partition, Slice};
use kula_storage::{
    OpenedStorage, StorageConfig, StorageError,
    engine::{Incoming, Manifest},
    open,
};
use kula_types::{ClusteringKey, ColumnId, DecoratedKey, Key, Mono, PartitionKey, TableId, Timestamp, Token};
use std::{collections::BTreeSet, sync::Arc};

const TABLE: TableId = TableId([0; 16]);
const KEYS: u8 = 100;
/// A byte in the middle of the data of `KEYS` keys.
const MIDDLE: u64 = 20_000;

/// Keys in order, all in the first shard.
fn key(number: u8) -> DecoratedKey {
    DecoratedKey::new(Token(i64::MIN + (i64::from(number) << 40)), PartitionKey::copy_from(&[number, 1]))
}

/// A write of a value of 400 bytes that does not compress.
fn mutation_of(number: u8) -> (Mutation, bytes::Bytes) {
    let (mut mutation, _) = mutation(0, 0, u64::from(number) + 1, Partition::default());
    DecoratedKey { token: mutation.token, key: mutation.key } = key(number);
    let noise: Vec<u8> = (1..400u64)
        .map(|at| ((at * (u64::from(number) + 7)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 31).to_le_bytes()[0])
        .collect();
    let date = Key::of(Timestamp::from_micros(i64::from(number) + 1).unwrap(), mutation.mid);
    let cell = Cell::put(date, None, noise.into());
    mutation.delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
    let encoded = mutation.encode();
    (Mutation::decode(&encoded).unwrap(), encoded)
}

/// Writes so many keys from `first` on, about 28 of them to a block, and flushes.
fn write(storage: &mut OpenedStorage, first: u8, count: u8) {
    for number in first..first + count {
        storage.engine.apply(vec![mutation_of(number)]).unwrap();
    }
    storage.engine.flush(0).unwrap();
}

/// The keys that are unknown. All others are there.
fn unknown(storage: &OpenedStorage) -> BTreeSet<u8> {
    let read = |number: &u8| match storage.engine.read(TABLE, &key(*number), &Slice::all()) {
        Ok(found) => {
            assert!(!found.is_empty(), "{number} is absent");
            false
        }
        Err(StorageError::Damaged { .. }) => true,
        Err(error) => panic!("{error}"),
    };
    (0..KEYS).filter(read).collect()
}

fn filled() -> SimDisk {
    let disk = SimDisk::new(1).keeping_files_apart();
    write(&mut open_on(&disk).unwrap(), 0, KEYS);
    disk
}

fn zero(disk: &SimDisk, name: &str, from: u64, count: usize) {
    disk.overwrite(name, from, &vec![0; count]).unwrap();
}

/// Copies a file from another disk.
fn put_back(copy: &SimDisk, disk: &SimDisk, name: &str) {
    let file = copy.open(name, Access::Read).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_exact_at(&mut bytes, 0).unwrap();
    disk.create(name).unwrap().write_at(&bytes, 0).unwrap();
}

// Promise: P10
#[test]
fn a_zeroed_beginning_of_the_data_hides_its_first_block_alone() {
    let disk = filled();
    let name = table_files(&disk, "shard-000", "-Data.db").remove(0);
    zero(&disk, &name, 0, 512);
    let storage = open_on(&disk).unwrap();
    assert_eq!(outcomes(&storage), BTreeSet::from(["table_mended"]));
    let hidden = unknown(&storage);
    assert!((15..35).contains(&hidden.len()) && hidden.iter().copied().eq(0..=*hidden.last().unwrap()), "{hidden:?}");
    drop(storage);
    let mut header = [0; 4];
    disk.open(&name, Access::Read).unwrap().read_exact_at(&mut header, 0).unwrap();
    assert_eq!(header, *b"KSST");
    let again = open_on(&disk.crash(Survivors::None)).unwrap();
    assert_eq!((outcomes(&again), unknown(&again)), (BTreeSet::new(), hidden));
}

// Promise: P10
#[test]
fn a_damaged_block_stays_unknown_when_its_table_must_be_written_anew() {
    for suffix in ["-Index.db", "-Summary.db", "-Statistics.db", "-Filter.db"] {
        let disk = filled();
        let data = table_files(&disk, "shard-000", "-Data.db").remove(0);
        let middle = disk.open(&data, Access::Read).unwrap().len().unwrap() / 2;
        disk.flip_bit(&data, middle, 1).unwrap();
        disk.unlink(&table_files(&disk, "shard-000", suffix).remove(0)).unwrap();
        let mut storage = open_on(&disk).unwrap();
        let hidden = unknown(&storage);
        assert!((15..35).contains(&hidden.len()), "{suffix}: {hidden:?}");
        assert_eq!(outcomes(&storage), BTreeSet::from(["table_damaged"]), "{suffix}");
        // Merges and restarts change nothing, nor does an accepted loss of something else.
        for _ in 0..6 {
            write(&mut storage, 0, 3);
            storage.engine.merge_due(0, 4 << 10, 1 << 20).unwrap();
        }
        assert_eq!(unknown(&storage), hidden, "{suffix}");
        drop(storage);
        let accepting = open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap();
        assert_eq!(unknown(&accepting), hidden, "{suffix}");
        drop(accepting);
        let again = open_on(&disk.crash(Survivors::None)).unwrap();
        assert_eq!((outcomes(&again), unknown(&again)), (BTreeSet::new(), hidden.clone()), "{suffix}");
        // Pages end before the range, and the next one is the error.
        let shard = &again.engine.shards[0];
        let start = DecoratedKey::before(Token::MIN);
        let page = shard.read_range(TABLE, start, Token::MAX, Default::default()).unwrap();
        assert_eq!(page.rows.len(), usize::from(*hidden.first().unwrap()));
        let next = shard.read_range(TABLE, page.resume.unwrap(), Token::MAX, Default::default());
        assert!(matches!(next, Err(StorageError::Damaged { .. })), "{next:?}");
        let behind = key(*hidden.last().unwrap() + 1);
        let rest = shard.read_range(TABLE, DecoratedKey::before(behind.token), Token::MAX, Default::default()).unwrap();
        assert_eq!(rest.rows.len(), usize::from(KEYS - 1 - hidden.last().unwrap()));
    }
}

// Promise: P10
#[test]
fn files_that_are_put_back_make_a_lost_block_known_again() {
    let disk = filled();
    let copy = disk.crash(Survivors::All);
    let data = table_files(&disk, "shard-000", "-Data.db").remove(0);
    disk.flip_bit(&data, 9_000, 1).unwrap();
    disk.unlink(&table_files(&disk, "shard-000", "-Index.db").remove(0)).unwrap();
    assert!(!unknown(&open_on(&disk).unwrap()).is_empty());
    for name in table_files(&copy, "shard-000", "").into_iter().filter(|name| !name.ends_with("manifest")) {
        put_back(&copy, &disk, &name);
    }
    let storage = open_on(&disk).unwrap();
    assert_eq!((outcomes(&storage), unknown(&storage)), (BTreeSet::from(["table_taken_back"]), BTreeSet::new()));
    drop(storage);
    assert_eq!(unknown(&open_on(&disk).unwrap()), BTreeSet::new());
}

// Promise: P10
#[test]
fn a_damaged_table_that_is_put_back_is_left_alone_and_named() {
    let disk = filled();
    let copy = disk.crash(Survivors::All);
    let old = table_files(&copy, "shard-000", "").into_iter().filter(|name| !name.ends_with("manifest"));
    let old: Vec<String> = old.collect();
    let mut storage = open_on(&disk).unwrap();
    while old.iter().any(|name| disk.exists(name).unwrap()) {
        write(&mut storage, 0, KEYS);
        storage.engine.merge_due(0, 1 << 20, 1 << 20).unwrap();
    }
    drop(storage);
    for (suffix, byte) in [("-Data.db", MIDDLE), ("-Statistics.db", 60)] {
        let disk = disk.crash(Survivors::All);
        old.iter().for_each(|name| put_back(&copy, &disk, name));
        disk.flip_bit(old.iter().find(|name| name.ends_with(suffix)).unwrap(), byte, 1).unwrap();
        let storage = open_on(&disk).unwrap();
        assert_eq!((outcomes(&storage), unknown(&storage)), (BTreeSet::from(["table_left_alone"]), [].into()));
        drop(storage);
        assert_eq!(outcomes(&open_on(&disk).unwrap()), BTreeSet::new());
        let is_kept = |name: &String| disk.exists(&format!("{name}.unreadable")).unwrap();
        assert!(old.iter().all(is_kept), "{suffix}");
    }
}

/// As `filled`, with a bit flipped in the middle of the data, and without the table's index.
fn with_a_lost_block() -> (SimDisk, String) {
    let disk = filled();
    let data = table_files(&disk, "shard-000", "-Data.db").remove(0);
    disk.flip_bit(&data, MIDDLE, 1).unwrap();
    disk.unlink(&table_files(&disk, "shard-000", "-Index.db").remove(0)).unwrap();
    (disk, data)
}

/// The bytes of a damaged block may be good on the disk, and nothing else may have them.
// Promise: P10
#[test]
fn the_files_of_a_lost_block_are_kept_and_serve_again_once_they_can_be_read() {
    let (disk, data) = with_a_lost_block();
    assert!(!unknown(&open_on(&disk).unwrap()).is_empty());
    assert!(!unknown(&open_on(&disk).unwrap()).is_empty());
    disk.flip_bit(&format!("{data}.unreadable"), MIDDLE, 1).unwrap();
    for name in table_files(&disk, "shard-000", ".unreadable") {
        disk.rename(&name, name.strip_suffix(".unreadable").unwrap()).unwrap();
    }
    let storage = open_on(&disk).unwrap();
    assert_eq!(
        (outcomes(&storage), unknown(&storage)),
        (BTreeSet::from(["table_mended", "table_taken_back"]), [].into())
    );
    drop(storage);
    assert_eq!(unknown(&open_on(&disk).unwrap()), BTreeSet::new());
}

// Promise: P10
#[test]
fn an_error_at_any_call_deletes_no_damaged_block() {
    let (damaged, data) = with_a_lost_block();
    after_an_error_at_any_call_of_a_start(&damaged, |call, disk| {
        assert!(!unknown(&open_on(&disk).unwrap()).is_empty(), "call {call}");
        let is_there = |name: &str| disk.exists(name).unwrap();
        assert!(is_there(&data) || is_there(&format!("{data}.unreadable")), "call {call}");
    });
}

#[test]
fn a_mending_whose_manifest_found_no_room_is_not_taken_for_a_shard_that_went_back() {
    let (damaged, _) = with_a_lost_block();
    let mut unwritten = 0;
    for call in 0.. {
        let disk = damaged.crash(Survivors::All);
        disk.inject(Target::Any, call, Fault::Full);
        let Ok(storage) = open_on(&disk) else { continue };
        if disk.calls(Target::Any) <= call {
            break;
        }
        disk.clear_faults();
        let (mut identity, _, engine, _) = storage.into_parts();
        unwritten += usize::from(Manifest::read(&disk, 0).unwrap().unwrap().generation < engine.shards[0].generation());
        identity.record_shards();
        identity.note_log().unwrap();
        drop((identity, engine));
        assert!(!unknown(&open_on(&disk).unwrap()).is_empty(), "call {call}");
    }
    assert!(unwritten > 0);
}

/// Fails each third disk call of a start once, and hands `check` the call's number and what a crash leaves of the disk then.
pub fn after_an_error_at_any_call_of_a_start(damaged: &SimDisk, check: impl Fn(u64, SimDisk)) {
    for call in (0..).step_by(3) {
        let disk = damaged.crash(Survivors::All);
        disk.inject(Target::Any, call, Fault::Io);
        let met = open_on(&disk).is_err();
        if !met && disk.calls(Target::Any) <= call {
            break;
        }
        check(call, disk.crash(Survivors::Seeded(call)));
    }
}

// Promise: P10
#[test]
fn sectors_that_the_disk_cannot_read_hide_their_own_blocks_alone() {
    for (loss, sectors) in [(Loss::Refuse, 1), (Loss::Accept, 1), (Loss::Refuse, 3)] {
        let disk = filled();
        let data = table_files(&disk, "shard-000", "-Data.db").remove(0);
        let storage = open_on(&disk).unwrap();
        disk.fail_reads(&data, 16 << 10..(16 << 10) + (sectors << 12)).unwrap();
        let error = (0..KEYS).find_map(|number| storage.engine.read(TABLE, &key(number), &Slice::all()).err());
        assert!(matches!(error, Some(StorageError::Damaged { file: Some(_), .. })), "{error:?}");
        let hidden = unknown(&storage);
        drop(storage);
        // Without an index, the blocks behind them are found.
        disk.unlink(&table_files(&disk, "shard-000", "-Index.db").remove(0)).unwrap();
        let storage = open(Arc::new(disk.clone()), &tiny(), &clock(), loss).unwrap();
        assert_eq!(outcomes(&storage), BTreeSet::from(["table_damaged"]));
        let still_hidden = unknown(&storage);
        assert!(
            hidden.is_subset(&still_hidden) && still_hidden.len() <= hidden.len() + 20,
            "{hidden:?} {still_hidden:?}"
        );
        drop(storage);
        assert_eq!(unknown(&open_on(&disk).unwrap()), still_hidden);
    }
}

/// The newest writes of a table were in its lost block. A write with a lower date would be hidden by them.
#[test]
fn a_write_below_what_a_lost_block_may_hold_is_refused() {
    let disk = filled();
    let data = table_files(&disk, "shard-000", "-Data.db").remove(0);
    let end = disk.open(&data, Access::Read).unwrap().len().unwrap();
    disk.flip_bit(&data, end - 100, 1).unwrap();
    disk.unlink(&table_files(&disk, "shard-000", "-Index.db").remove(0)).unwrap();
    let storage = open_on(&disk).unwrap();
    let hidden = unknown(&storage);
    assert!(hidden.contains(&(KEYS - 1)) && hidden.len() < 35, "{hidden:?}");
    let refusal = |date: u8| {
        let (mut mutation, _) = mutation_of(date - 1);
        DecoratedKey { token: mutation.token, key: mutation.key } = key(KEYS - 1);
        let incoming = Incoming { mutation: &mutation, bytes: 1, began: Some(Mono::default()) };
        storage.engine.shards[0].refuses(&incoming, 1 << 20, 0, (&"storage".into(), None))
    };
    let newest = Timestamp::from_micros(KEYS.into()).unwrap();
    for date in [1, KEYS - 1, KEYS] {
        assert!(matches!(refusal(date), Some(StorageError::Outranked { date }) if date == newest), "{date}");
    }
    assert!(refusal(KEYS + 1).is_none());
}

/// Only the manifest lists the keys that were unknown.
#[test]
fn a_lost_manifest_says_that_unknown_keys_read_as_absent() {
    let (disk, _) = with_a_lost_block();
    drop(open_on(&disk).unwrap());
    disk.unlink("shard-000/manifest").unwrap();
    let storage = open(Arc::new(disk), &tiny(), &clock(), Loss::Accept).unwrap();
    let said: Vec<String> = storage.replay.tables.iter().map(ToString::to_string).collect();
    assert!(said.iter().any(|said| said.contains("read as absent")), "{said:?}");
}

/// The segments of the commit log, oldest first.
fn segments(disk: &SimDisk) -> Vec<String> {
    let names = disk.list("commitlog").unwrap().into_iter().filter(|name| name.ends_with(".log"));
    names.map(|name| format!("commitlog/{name}")).collect()
}

/// A clock by which what the directory knows of its log is stored again, as once a second.
fn later() -> kula_clock::ManualClock {
    let later = clock();
    later.advance(std::time::Duration::from_secs(60));
    later
}

// Promise: P13, R28
#[test]
fn what_is_cut_off_either_end_of_the_log_is_said() {
    let written = |writes: u8| {
        let disk = SimDisk::new(2).keeping_files_apart();
        let mut storage = open_on(&disk).unwrap();
        for number in 0..writes {
            storage.engine.apply(vec![mutation_of(number)]).unwrap();
        }
        assert!(storage.renew(&later()).unwrap());
        disk
    };
    let (many, few) = (written(60), written(5));
    assert!(segments(&many).len() > 2 && segments(&few).len() == 1);
    // A start that writes nothing remembers as much.
    drop(open_on(&few).unwrap());
    let zero_half = |disk: &SimDisk, name: &String| {
        let bytes = disk.open(name, Access::Read).unwrap().len().unwrap();
        // The records of the last segment may end in its first half.
        zero(disk, name, 8_192 + 512, usize::try_from(bytes).unwrap() - 8_192 - 512);
    };
    type Harm = fn(&SimDisk, &[String], &dyn Fn(&SimDisk, &String));
    let harms: [(&str, Harm); 4] = [
        ("the first is removed", |disk, names, _| disk.unlink(&names[0]).unwrap()),
        ("all are removed", |disk, names, _| names.iter().for_each(|name| disk.unlink(name).unwrap())),
        ("the last ends early", |disk, names, zero_half| zero_half(disk, names.last().unwrap())),
        ("all end early", |disk, names, zero_half| names.iter().for_each(|name| zero_half(disk, name))),
    ];
    for (written, (what, harm)) in harms.iter().flat_map(|harm| [(&many, harm), (&few, harm)]) {
        let disk = written.crash(Survivors::All);
        harm(&disk, &segments(&disk), &zero_half);
        let refused = open_on(&disk).map(|storage| storage.replay);
        assert!(
            matches!(refused, Err(StorageError::LogDamaged { .. } | StorageError::LogMissing)),
            "{what}: {refused:?}"
        );
        drop(open(Arc::new(disk.clone()), &tiny(), &clock(), Loss::Accept).unwrap());
        assert!(open_on(&disk).is_ok(), "{what}: an accepted loss is accepted for good");
    }
}

// Promise: P13, R28
#[test]
fn a_start_that_writes_nothing_still_misses_both_ends_of_the_log() {
    let roomy = StorageConfig { memtable_heap: 64 << 20, commitlog_total: 4 << 20, ..tiny() };
    let large = StorageConfig { commitlog_segment: 64 << 10, ..roomy.clone() };
    // The second start has other segments than the first: one that is larger than now is whole all the same.
    for first in [&roomy, &large] {
        let disk = SimDisk::new(4).keeping_files_apart();
        let open_with = |config| open(Arc::new(disk.clone()), config, &clock(), Loss::Refuse);
        let mut storage = open_with(first).unwrap();
        for number in 0..60 {
            storage.engine.apply(vec![mutation_of(number)]).unwrap();
        }
        drop(storage);
        assert!(open_with(&roomy).unwrap().renew(&later()).unwrap());
        let names = segments(&disk);
        let whole = disk.crash(Survivors::All);
        if names.len() > 1 {
            disk.unlink(&names[0]).unwrap();
            assert!(open_with(&roomy).is_err(), "the first segment is missing");
        }
        // The last records of the last segment.
        let newest = names.last().unwrap();
        let bytes = whole.open(newest, Access::Read).unwrap().len().unwrap();
        let is_record = |at: &u64| whole.peek(newest, *at, 1).unwrap() != [0];
        let end = (0..bytes).rev().find(is_record).unwrap();
        zero(&whole, newest, end - 300, 301);
        assert!(open(Arc::new(whole), &roomy, &clock(), Loss::Refuse).is_err(), "the last record is damaged");
    }
}

#[test]
fn a_replay_that_finds_no_room_for_a_manifest_leaves_no_table_behind() {
    let disk = SimDisk::new(5).keeping_files_apart();
    let roomy = StorageConfig { memtable_heap: 64 << 20, commitlog_total: 4 << 20, ..tiny() };
    let mut storage = open(Arc::new(disk.clone()), &roomy, &clock(), Loss::Refuse).unwrap();
    for number in 0..KEYS {
        storage.engine.apply(vec![mutation_of(number)]).unwrap();
    }
    drop(storage);
    let used: u64 = disk.files().iter().map(|(_, bytes)| bytes.next_multiple_of(4_096)).sum();
    let mut refused = 0;
    for pages in 0..40 {
        let disk = disk.crash(Survivors::All);
        disk.set_space(Some(used + pages * 4_096));
        let Ok(storage) = open_on(&disk) else { continue };
        let sstables = storage.engine.shards[0].statistics().sstables;
        assert_eq!(table_files(&disk, "shard-000", "-Data.db").len(), sstables, "{pages} pages");
        refused += usize::from(sstables == 0);
    }
    assert!((5..40).contains(&refused), "{refused}");
}
