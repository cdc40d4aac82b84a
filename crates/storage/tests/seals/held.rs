//! A table of which rounds hold the negative tokens, and seal the others.

use super::*;
use kula_storage::{engine::Incomplete, votes};

const KEYS: u64 = 200;

fn is_held(number: u64) -> bool {
    key(number).token < Token(0)
}

fn divided(held: Option<Horizon>, free: Option<Horizon>) -> Horizons {
    Horizons::from_starts(held, [(Token(0), free)])
}

fn count_free() -> u64 {
    (0..KEYS).filter(|number| !is_held(*number)).count() as u64
}

fn without_limits(disk: &SimDisk) -> OneThread {
    started_with(disk, None, u64::MAX, |_| ())
}

#[test]
fn held_tombstones_stay_and_cause_no_rewrite_until_their_range_is_sealed() {
    for held in [None, horizon(1, 1)] {
        let mut storage = without_limits(&SimDisk::new(1));
        // The live rows keep keys of both ranges in the SSTable.
        storage.apply(batch((0..KEYS).map(|number| (number, put(1, 2))))).unwrap();
        flush_each(&mut storage, 0..KEYS, &delete(0, 2));
        seal(&mut storage, divided(held, horizon(2, 10)));
        let generations = storage.generations();
        (3..20).for_each(|epoch| seal(&mut storage, divided(held, horizon(epoch, 10 * i64::from(epoch)))));
        assert_eq!((storage.purged, storage.generations()), (count_free(), generations));
        for number in 0..KEYS {
            assert_eq!(storage.read(TABLE, &key(number)).unwrap().rows.get(&row(0)).is_some(), is_held(number));
        }
        seal(&mut storage, horizon(20, 200));
        assert_eq!(storage.purged, KEYS);
    }
}

#[test]
fn tombstones_and_expired_values_go_beside_a_held_range_when_their_turn_comes() {
    const DAY: i64 = 86_400_000_000;
    let mut storage = without_limits(&SimDisk::new(1));
    let expiring = Partition::of_cell(row(2), COLUMN, Cell::put(Key::of(at(2), mid()), Some(at(DAY)), vec![1].into()));
    for delta in [delete(0, 2), delete(1, 15), expiring] {
        storage.apply(batch((0..KEYS).map(|number| (number, delta.clone())))).unwrap();
    }
    storage.flush().unwrap();
    for (epoch, step, rows) in [(1, 10, 1), (2, 20, 2), (3, 30, 2), (4, 2 * DAY, 3)] {
        seal(&mut storage, divided(None, horizon(epoch, step)));
        assert_eq!(storage.purged, rows * count_free(), "round {epoch}");
    }
}

#[test]
fn a_purge_that_an_incomplete_range_has_prevented_is_made_up_beside_a_held_range() {
    // With the first of these borders the merge is skipped, and with the second it purges a part.
    for first in [Token::MIN, Token(i64::MAX / 8 * 5)] {
        let (mut storage, tokens) = (without_limits(&SimDisk::new(1)), TokenSpan { first, last: Token::MAX });
        storage.apply(batch((0..KEYS).map(|number| (number, delete(0, 2))))).unwrap();
        storage.flush().unwrap();
        storage.set_incomplete(Incomplete::Tables([(TABLE, tokens.into())].into()));
        seal(&mut storage, divided(None, horizon(2, 10)));
        assert!(storage.purged < count_free() && (storage.purged == 0) == (first == Token::MIN));
        storage.set_incomplete(Incomplete::default());
        seal(&mut storage, divided(None, horizon(3, 20)));
        assert_eq!(storage.purged, count_free());
    }
}

#[test]
fn an_sstable_of_held_keys_alone_is_not_rewritten() {
    let mut storage = without_limits(&SimDisk::new(1));
    storage.apply(batch((0..KEYS).filter(|number| is_held(*number)).map(|number| (number, delete(0, 2))))).unwrap();
    storage.flush().unwrap();
    let generations = storage.generations();
    (2..5).for_each(|epoch| seal(&mut storage, divided(horizon(1, 1), horizon(epoch, 10))));
    assert_eq!(storage.generations(), generations);
}

#[test]
fn a_rise_at_one_token_waits_for_the_flush_although_the_lowest_and_highest_horizon_stay() {
    let (mut storage, before) = (without_limits(&SimDisk::new(1)), divided(None, horizon(1, 10)));
    let number = (0..KEYS).find(|number| is_held(*number)).unwrap();
    flush_each(&mut storage, number..number + 1, &delete(0, 2));
    seal(&mut storage, before.clone());
    storage.apply(batch([(number, put(0, 1))])).unwrap();
    let token = TokenSpan { first: key(number).token, last: key(number).token };
    storage.set_tables(settings(before.changed(&token.into(), |it| *it = horizon(1, 10)))).unwrap();
    storage.run_jobs_that(|job| !matches!(job, Job::Flush(_))).unwrap();
    assert_eq!(storage.purged, 0);
    storage.run_jobs().unwrap();
    assert_eq!((storage.read(TABLE, &key(number)).unwrap(), storage.sstable_bytes()), (Partition::default(), 0));
}

#[test]
fn a_merge_drops_the_votes_below_the_fence_of_their_own_token() {
    let mut storage = without_limits(&SimDisk::new(1));
    for epoch in [1, 2, 3] {
        let vote = Cell::put(Key::of(votes::timestamp_of(epoch), mid()), None, vec![1].into());
        flush_each(&mut storage, 0..KEYS, &Partition::of_cell(row(epoch.into()), COLUMN, vote));
    }
    let tables = Arc::new(BTreeMap::from([(TABLE, votes::settings_from(2))]));
    let vote_fences = Arc::new(BTreeMap::from([(TABLE, divided(horizon(2, 0), horizon(3, 0)))]));
    storage.set_tables(SchemaSettings { vote_fences, ..tables.into() }).unwrap();
    storage.compact().unwrap();
    storage.run_jobs().unwrap();
    for number in 0..KEYS {
        let kept = Vec::from_iter(storage.read(TABLE, &key(number)).unwrap().rows.keys().cloned());
        assert_eq!(kept, if is_held(number) { vec![row(2), row(3)] } else { vec![row(3)] });
    }
}
