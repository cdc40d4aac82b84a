//! The encrypted disk: logs and state files through it under power losses and faults, and damaged headers.

use crate::support::{DIR, SMALL, append, collect, number_of, payload};
use kula_disk::{
    Access, Disk, SimDisk, Survivors,
    atomic::{self, Format, StateError},
    encrypted::{DirectoryKey, EncryptedDisk, KeyFile, MasterKey},
    journal::{self, Journal},
    log::{Loss, SegmentLog},
    sim::{CrashImages, Fault, SyncFault, Target},
};
use proptest::{collection::vec, prelude::*};
use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

const FORMAT: Format = Format { magic: *b"KULATEST", version: 1 };
const HEADER_BYTES: u64 = 8_192;

fn wrapped(disk: &SimDisk) -> Arc<dyn Disk> {
    static KEY: LazyLock<DirectoryKey> = LazyLock::new(|| DirectoryKey::draw().unwrap());
    Arc::new(EncryptedDisk::new(Arc::new(disk.clone()), KEY.clone(), MasterKey::new([1; 32]).id()))
}

fn salt_of(disk: &SimDisk, name: &str) -> Vec<u8> {
    disk.peek(name, 24, 32).unwrap()
}

fn journaled(disk: &dyn Disk, name: &str) -> Vec<u8> {
    let read = journal::read(disk, name, FORMAT, 1).unwrap();
    read.map_or_else(Vec::new, |read| [read.checkpoint, read.records.concat()].concat())
}

proptest! {
    #[test]
    fn any_range_reads_back_and_none_is_stored_in_the_clear(
        pieces in vec(1..700_usize, 1..8),
        (start, length) in (0..3_000_usize, 0..3_000_usize),
    ) {
        let (below, mut all) = (SimDisk::new(1), Vec::new());
        let (disk, text) = (wrapped(&below), b"plain text ".repeat(64));
        let file = disk.create("a").unwrap();
        prop_assert_eq!(below.files(), [("a".to_owned(), 0)]);
        for piece in pieces {
            file.write_at(&text[..piece], all.len() as u64).unwrap();
            all.extend(&text[..piece]);
        }
        let (file, mut buffer) = (disk.open("a", Access::Read).unwrap(), vec![0; length]);
        let expected = &all[start.min(all.len())..(start + length).min(all.len())];
        prop_assert_eq!(file.len().unwrap(), all.len() as u64);
        let read = file.read_at(&mut buffer, start as u64).unwrap();
        prop_assert_eq!(&buffer[..read], expected);
        let read = file.read_cached_at(&mut buffer, start as u64).unwrap().unwrap();
        prop_assert_eq!(&buffer[..read], expected);
        prop_assert!(!below.peek("a", 0, 1 << 14).unwrap().windows(10).any(|window| window == b"plain text"));
    }
}

#[test]
#[should_panic(expected = "byte 8195 of a is written twice")]
fn a_second_write_of_a_byte_fails_any_test() {
    let file = wrapped(&SimDisk::new(1)).create("a").unwrap();
    file.write_at(b"first", 0).unwrap();
    file.write_at(b"second", 3).unwrap();
}

#[test]
#[should_panic(expected = "written twice")]
fn an_append_to_a_file_that_a_power_loss_may_have_cut_fails_any_test() {
    let below = SimDisk::new(1);
    wrapped(&below).create("a").unwrap().write_at(b"first", 0).unwrap();
    wrapped(&below.crash(Survivors::All)).open("a", Access::ReadWrite).unwrap().write_at(b"more", 5).unwrap();
}

#[test]
fn a_log_keeps_its_records_through_every_power_loss_and_each_segment_has_a_key_of_its_own() {
    let below = SimDisk::recording(5);
    let (mut log, _) = SegmentLog::open(wrapped(&below), DIR, SMALL).unwrap();
    log.append_directly();
    let mut salts = BTreeSet::new();
    for number in 0..30 {
        let at = append(&mut log, &[payload(number, 1_700)]).unwrap();
        log.sync().unwrap();
        below.mark(number + 1);
        let name = format!("{DIR}/{:020}.log", at.segment);
        salts.insert(salt_of(&below, &name));
        assert_eq!(below.peek(&name, HEADER_BYTES + u64::from(log.end().offset), 8).unwrap(), [0; 8], "the padding");
        log.retire_before(at).unwrap();
    }
    assert_eq!(salts.len() as u64, log.end().segment);
    let mut images = 0;
    for image in CrashImages::of(&below.journal(), 3).distinct() {
        images += 1;
        let (mut log, replay) = SegmentLog::open(wrapped(&image.disk()), DIR, SMALL).unwrap();
        let (records, _) = collect(&replay, Loss::Refuse).unwrap_or_else(|error| panic!("{image}: {error}"));
        assert!(records.iter().all(|(_, record)| *record == payload(number_of(record), 1_700)), "{image}");
        let next = records.last().map_or(0, |(_, record)| number_of(record) + 1);
        assert!((image.mark()..=image.mark() + 1).contains(&next), "{image}: {next} replayed");
        append(&mut log, &[payload(next, 100)]).unwrap();
    }
    assert!(images > 500, "{images} images");
}

#[test]
fn a_journal_keeps_its_records_through_every_power_loss_and_in_a_copy() {
    let below = SimDisk::recording(1);
    let (disk, mut writer, mut value) = (wrapped(&below), Journal::new("state", FORMAT), Vec::new());
    for number in 1..=12 {
        value.extend([number; 900]);
        writer.write(&*disk, &[number; 900], || value.clone()).unwrap();
        below.mark(number.into());
    }
    let mut images = 0;
    for image in CrashImages::of(&below.journal(), 3).distinct() {
        images += 1;
        let disk = wrapped(&image.disk());
        let found = journaled(&*disk, "state");
        assert!([0, 900].contains(&(found.len() as u64 - image.mark() * 900)) && value.starts_with(&found), "{image}");
        assert_eq!(atomic::mend(&*disk, "state"), Ok(false), "{image}");
        if !found.is_empty() {
            journal::link_or_copy(&*disk, "state", "copy").unwrap();
            assert_eq!([journaled(&*disk, "state"), journaled(&*disk, "copy")], [found.clone(), found], "{image}");
        }
    }
    assert!(images > 100, "{images} images");
}

#[test]
fn a_file_that_takes_turns_gets_a_new_key_at_each_attempt_and_needs_no_new_space() {
    for fault in [Fault::Io, Fault::Full, Fault::Sync(SyncFault::Kept)] {
        for call in 0..12 {
            let (below, mut salts) = (SimDisk::new(1), BTreeSet::new());
            let disk = wrapped(&below);
            for number in 0..6 {
                if number == 3 {
                    below.inject(Target::Any, call, fault);
                }
                if atomic::write_in_turn(&*disk, "id", FORMAT, &[number]).is_ok() {
                    assert!(salts.insert(salt_of(&below, "id")), "{fault:?} {call}");
                }
                below.clear_faults();
            }
            below.set_space(Some(0));
            atomic::write_in_turn(&*disk, "id", FORMAT, &[9]).unwrap();
            assert_eq!(atomic::read_atomic(&*wrapped(&below.crash(Survivors::None)), "id", FORMAT), Ok(Some(vec![9])));
        }
    }
}

#[test]
fn a_journal_takes_checkpoints_in_its_reserve_on_a_full_disk() {
    let below = SimDisk::new(1);
    let (disk, mut writer) = (wrapped(&below), Journal::new("state", FORMAT));
    writer.checkpoint(&*disk, b"first").unwrap();
    writer.reserve(&*disk, 5_000).unwrap();
    below.set_space(Some(0));
    for letter in b'a'..b'e' {
        assert_eq!(writer.checkpoint_in_reserve(&*disk, vec![letter; 4_000]), Ok(true));
        assert_eq!(writer.append(&*disk, b"more"), Ok(true));
        let found = journaled(&*disk, "state");
        assert!(found.starts_with(&[letter; 4_000]) && found.ends_with(b"more"));
    }
}

#[test]
fn one_damaged_header_is_mended_and_two_are_damage_of_the_file() {
    for at in [0, 4_096] {
        let below = SimDisk::new(1);
        let disk = wrapped(&below);
        atomic::write_atomic(&*disk, "state", FORMAT, b"value").unwrap();
        below.fail_reads("state", at..at + 4_096).unwrap();
        assert_eq!(atomic::read_atomic(&*disk, "state", FORMAT), Ok(Some(b"value".to_vec())));
        assert_eq!([atomic::mend(&*disk, "state"), atomic::mend(&*disk, "state")], [Ok(true), Ok(false)]);
        below.flip_bit("state", 4_096 - at + 30, 1).unwrap();
        assert_eq!(atomic::read_atomic(&*disk, "state", FORMAT), Ok(Some(b"value".to_vec())));
        below.flip_bit("state", at + 30, 1).unwrap();
        assert!(matches!(atomic::read_atomic(&*disk, "state", FORMAT), Err(StateError::Damaged { .. })));
    }
}

#[test]
fn a_reader_without_encryption_takes_a_state_file_for_a_later_version() {
    let below = SimDisk::new(1);
    atomic::write_atomic(&*wrapped(&below), "state", FORMAT, b"value").unwrap();
    assert!(matches!(atomic::read_atomic(&below, "state", FORMAT), Err(StateError::Newer { found: 1_001, .. })));
}

#[test]
fn only_its_master_key_opens_a_key_file() {
    let (disk, right, wrong) = (SimDisk::new(1), MasterKey::new([1; 32]), MasterKey::new([2; 32]));
    DirectoryKey::draw().unwrap().store(&disk, "", &right).unwrap();
    let file = KeyFile::read(&disk, "").unwrap().unwrap();
    assert!(file.master == right.id() && file.master != wrong.id());
    assert!(file.open(&right).is_some() && file.open(&wrong).is_none());
}
