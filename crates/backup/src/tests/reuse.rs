//! The objects on which a new backup may rest.

use super::*;
use crate::{limits::REUSED_VERIFIED_WITHIN, repository::data_object};
use kula_disk::Disk;
use proptest::prelude::*;

const PLAIN: &[u8] = &[7; 1_000];

/// The bytes that a backup with this turn sends of an object that the store has, after `harm`.
fn sent_again(turn: Turn, harm: impl Fn(&SimDisk, &Repository, &str)) -> u64 {
    let disk = SimDisk::new(1);
    let repository = repository(&disk);
    let digest = repository.access.key.digest(PLAIN);
    repository.put_data(&digest, PLAIN).unwrap();
    harm(&disk, &repository, &data_object(&digest));
    let sent = Reuse::new(&repository, turn).unwrap().put(&digest, PLAIN).unwrap();
    assert_eq!(repository.verify_data(&digest), Ok(PLAIN.len() as u64));
    assert!(repository.marked_as_damaged().unwrap().is_empty());
    sent
}

#[test]
fn an_object_is_sent_again_if_it_is_missing_cut_marked_or_damaged_at_its_turn() {
    let (nobodys, everybodys) = (Turn::default(), Turn::new(None, at(1), 1, 0));
    assert_eq!([nobodys, everybodys].map(|turn| sent_again(turn, |_, _, _| ())), [0; 2]);
    let sent = [
        sent_again(nobodys, |disk, _, object| disk.unlink(object).unwrap()),
        sent_again(nobodys, |disk, _, object| disk.truncate(object, 999).unwrap()),
        sent_again(everybodys, |disk, _, object| disk.flip_bit(object, 500, 0).unwrap()),
        sent_again(nobodys, |disk, repository, object| {
            disk.flip_bit(object, 500, 0).unwrap();
            repository.mark_as_damaged(&[BackupError::damaged(object)]).unwrap();
        }),
    ];
    assert_eq!(sent, [1_000; 4]);
}

#[test]
fn an_archived_object_is_not_reused_and_a_silent_store_fails_the_backup() {
    let mut repository = repository(&SimDisk::new(1));
    let timeout = Duration::from_millis(100);
    repository.store =
        contract::scripted(Duration::from_secs(600), |_| Err(BackupError::Archived { object: "x".into() }));
    assert_eq!(repository.has_data("aa", 1), Ok(false));
    repository.store = contract::scripted(timeout, |_| Err(BackupError::Silent { why: "status 503".into() }));
    assert!(matches!(repository.has_data("aa", 1), Err(BackupError::Silent { .. })));
}

proptest! {
    #[test]
    fn on_any_schedule_each_object_is_read_within_the_stated_time_and_about_once(
        start in 1..2_000_000_000_000_000_i64,
        pauses in prop::collection::vec(3_600..5 * 86_400_u64, 1..5),
        position: u64,
    ) {
        let (mut since, mut read_count) = (at(start), 0);
        let end = since.saturating_add(REUSED_VERIFIED_WITHIN);
        for pause in pauses.iter().cycle() {
            let now = since.saturating_add(Duration::from_secs(*pause));
            read_count += usize::from(Turn::new(Some(since), now, u64::MAX, position.wrapping_add(1)).includes(position));
            since = now;
            if now >= end {
                break;
            }
        }
        prop_assert!((1..=2).contains(&read_count), "{read_count}");
    }
}
