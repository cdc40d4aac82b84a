//! The floor of a truncate in flushes, merges and pages.

use super::*;

#[test]
fn a_truncate_frees_the_disk_and_spares_later_writes() {
    let disk = SimDisk::new(1);
    let mut storage = open_on(&disk).unwrap();
    let [table, other] = [partition_id(0, 0).0, partition_id(1, 0).0];
    let truncate = |storage: &mut OpenedStorage, micros| {
        let settings = TableSettings { truncated: Timestamp::from_micros(micros).ok(), ..TableSettings::default() };
        storage.engine.set_tables(Arc::new(BTreeMap::from([(table, settings)])));
    };
    let hours =
        |table| -> BTreeSet<i64> { files_of(&disk, 0, table).into_iter().flat_map(|(hours, _)| hours).collect() };
    hours_of_writes(&mut storage, 2);
    let newest = storage.engine.shards[0].newest(table).unwrap().micros();
    assert_eq!(newest, HOUR + 11);

    // The same writes again are late hints to the truncated table; flushes and merges keep only the later ones.
    truncate(&mut storage, 2 * HOUR - 1);
    let gone = storage.engine.shards[0].piece_without(&BTreeSet::new()).unwrap().used_up;
    assert_eq!(gone.len(), files_of(&disk, 0, table).len());
    hours_of_writes(&mut storage, 6);
    assert_eq!((hours(table).first(), hours(other).first()), (Some(&2), Some(&0)));
    assert_eq!(hours(table).last(), Some(&5));

    // Pages leave out hidden partitions, on disk and in memory.
    let key = partition_ids().find(|id| id.0 == table && storage.engine.sharding.shard_of(id.1.token) == 0).unwrap().1;
    let date = Timestamp::from_micros(7 * HOUR).unwrap();
    let delta = Partition { floor: Some(Key::delete_at(date)), ..Partition::default() };
    storage.engine.apply(vec![mutation(table.0[0], key.key.as_bytes()[0], 9_999, delta)]).unwrap();
    assert_eq!(storage.engine.shards[0].newest(table), Some(date));
    for (micros, expected) in [(7 * HOUR - 1, 1), (7 * HOUR, 0)] {
        truncate(&mut storage, micros);
        let first = DecoratedKey::before(Token::MIN);
        let page = storage.engine.shards[0].read_range(table, first, Token::MAX, PageBudget::default()).unwrap();
        assert_eq!((page.rows.len(), page.resume), (expected, None));
    }
}
