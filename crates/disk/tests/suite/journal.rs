//! The state file with a journal. The value under test is a string of bytes, and a record is appended to it.

use kula_disk::{
    DiskError, Survivors,
    atomic::{Format, StateError, mend, read_atomic, write_atomic},
    journal::{self, Journal},
    sim::{CrashImages, Fault, SimDisk, SyncFault, Target},
};

const FORMAT: Format = Format { magic: *b"KulaTest", version: 2 };
const NAME: &str = "state";
/// The used bytes of a half of `small`, and the start of its second half.
const USED: u64 = 50;
const HALF: u64 = 4096;

fn read(disk: &SimDisk) -> Result<Vec<u8>, StateError> {
    let read = journal::read(disk, NAME, FORMAT, 1)?;
    Ok(read.map_or_else(Vec::new, |read| [read.checkpoint, read.records.concat()].concat()))
}

struct Writer {
    journal: Journal,
    value: Vec<u8>,
}

impl Writer {
    fn open(disk: &SimDisk) -> Writer {
        Writer { journal: Journal::new(NAME, FORMAT), value: read(disk).unwrap() }
    }

    fn add(&mut self, disk: &SimDisk, record: &[u8]) -> Result<(), DiskError> {
        self.journal.write(disk, record, || [&self.value, record].concat())?;
        self.value.extend(record);
        Ok(())
    }
}

fn small() -> (SimDisk, Writer) {
    let disk = SimDisk::new(1);
    let mut writer = Writer::open(&disk);
    for record in ["kula", "one", "two"] {
        writer.add(&disk, record.as_bytes()).unwrap();
    }
    (disk, writer)
}

#[test]
fn golden_bytes_stay_and_a_reader_without_journals_refuses_them() {
    let (disk, _) = small();
    assert_eq!(disk.files(), [(NAME.to_owned(), 2 * HALF)]);
    for half in [0, HALF] {
        let hex: String = disk.peek(NAME, half, 52).unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "4b756c615465737402000100720ea4d204000000000000006b756c6103000000237c4f716f6e6503000000ab94343f74776fa5a5"
        );
    }
    assert!(matches!(read_atomic(&disk, NAME, FORMAT), Err(StateError::Newer { .. })));
    write_atomic(&disk, NAME, FORMAT, b"plain").unwrap();
    assert_eq!(read(&disk).unwrap(), b"plain");
}

// Promise: P1
#[test]
fn every_power_loss_keeps_the_acknowledged_records_and_is_no_damage() {
    let disk = SimDisk::recording(1);
    let mut writer = Writer::open(&disk);
    for number in 1..=14 {
        writer.add(&disk, &[number; 900]).unwrap();
        disk.mark(number.into());
    }
    let mut images = 0;
    for image in CrashImages::of(&disk.journal(), 3).distinct() {
        images += 1;
        let disk = image.disk();
        let value = read(&disk).unwrap_or_else(|error| panic!("{image}: {error}"));
        assert!([image.mark() * 900, image.mark() * 900 + 900].contains(&(value.len() as u64)), "{image}");
        assert!(writer.value.starts_with(&value), "{image}");
        assert_eq!(mend(&disk, NAME), Ok(false), "{image}");
        let mut next = Writer::open(&disk);
        next.add(&disk, b"a").and_then(|()| next.add(&disk, b"b")).unwrap();
        assert_eq!(read(&disk.crash(Survivors::None)).unwrap(), [&value[..], b"ab"].concat(), "{image}");
    }
    assert!(images > 100, "{images} images");
}

// Promise: P26
#[test]
fn every_failing_call_leaves_the_old_value_or_the_new_one() {
    let faults = [Fault::Io, Fault::Full, Fault::Sync(SyncFault::Kept), Fault::Sync(SyncFault::Reverted)];
    let of_appends = faults.into_iter().chain([Fault::LostWrite, Fault::Sync(SyncFault::Late)]);
    for (fault, bytes) in of_appends.map(|fault| (fault, 900)).chain(faults.map(|fault| (fault, 5_000))) {
        for call in 0..8 {
            let (disk, mut writer) = small();
            let (old, record) = (writer.value.clone(), vec![7; bytes]);
            disk.inject(Target::Any, call, fault);
            let answer = writer.add(&disk, &record);
            disk.clear_faults();
            for seed in 0..4 {
                let value = read(&disk.crash(Survivors::Seeded(seed))).unwrap();
                let is_new = value == [&old[..], &record].concat();
                assert!(is_new || (value == old && answer.is_err()), "{fault:?} at {call}");
            }
            // A late error goes to the first sync that follows.
            let seen = read(&disk).or_else(|_| read(&disk));
            assert_eq!(read(&disk.crash(Survivors::None)), seen, "{fault:?} at {call}");
            writer.add(&disk, b"next").unwrap();
            assert_eq!(read(&disk.crash(Survivors::None)), Ok(writer.value), "{fault:?} at {call}");
        }
    }
}

// Promise: P10
#[test]
fn damage_to_one_half_loses_nothing_and_is_mended() {
    let check = |damage: &dyn Fn(&SimDisk) -> Result<(), DiskError>| {
        let (disk, mut writer) = small();
        let whole = disk.hash();
        damage(&disk).unwrap();
        assert_eq!(read(&disk).unwrap(), b"kulaonetwo");
        let is_reported = mend(&disk, NAME).unwrap();
        assert_eq!(disk.hash(), whole);
        writer.add(&disk, b"next").unwrap();
        assert_eq!(read(&disk), Ok(writer.value));
        is_reported
    };
    for half in [0, HALF] {
        for byte in 0..USED + 9 {
            let is_reported = check(&|disk| disk.flip_bit(NAME, half + byte, (byte % 8) as u8));
            assert!(is_reported || byte >= USED - 11, "only the last record can be torn, not byte {byte}");
        }
        assert!(check(&|disk| disk.overwrite(NAME, half, &[0; HALF as usize])));
        assert!(check(&|disk| disk.fail_reads(NAME, half..half + 512)));
    }
    assert!(check(&|disk| disk.truncate(NAME, HALF)));
}

// Promise: P10
#[test]
fn damage_to_both_halves_is_never_taken_for_the_end() {
    for byte in 0..USED {
        let [flipped, zeroed, cut] = [(); 3].map(|()| small().0);
        for half in [0, HALF] {
            flipped.flip_bit(NAME, half + byte, (byte % 8) as u8).unwrap();
            zeroed.overwrite(NAME, half + byte, &vec![0; (HALF - byte) as usize]).unwrap();
        }
        cut.truncate(NAME, byte).unwrap();
        for disk in [flipped, zeroed, cut] {
            assert!(matches!(read(&disk), Err(StateError::Damaged { .. })), "byte {byte}");
            assert!(matches!(mend(&disk, NAME), Err(StateError::Damaged { .. })), "byte {byte}");
        }
    }
}

#[test]
fn a_change_costs_the_same_beside_a_large_value_and_needs_no_new_space() {
    for value_bytes in [100, 10_000, 100_000] {
        let (disk, mut journal, mut written) = (SimDisk::new(1), Journal::new(NAME, FORMAT), 0);
        journal.checkpoint(&disk, &vec![1; value_bytes]).unwrap();
        for _ in 0..1_000 {
            disk.set_space(Some(0));
            if journal.append(&disk, &[2; 392]).unwrap() {
                written += 2 * 400;
            } else {
                disk.set_space(None);
                journal.checkpoint(&disk, &vec![1; value_bytes]).unwrap();
                written += disk.files()[0].1;
            }
        }
        assert!(written <= 6 * 400 * 1_000, "{written} bytes beside {value_bytes}");
    }
}

#[test]
fn a_snapshot_gets_no_later_record() {
    let (disk, mut writer) = small();
    journal::link_or_copy(&disk, NAME, "snapshot").unwrap();
    writer.add(&disk, b"later").unwrap();
    assert_eq!(journal::read(&disk, "snapshot", FORMAT, 1).unwrap().unwrap().records, [b"one", b"two"]);
}
