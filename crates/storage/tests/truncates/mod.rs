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

#[test]
fn a_full_counter_takes_additions_again_after_a_truncate() {
    use kula_lattice::{
        Cell, CellId, Context, NewSibling,
        entry::{Effect, Entry, EntryCell},
    };
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot};
    let addition = |sequence: u64, micros| {
        let (hlc, body) = (Timestamp::from_micros(micros).unwrap(), Entry::Sole(Effect::Add(1)).encode());
        let (dot, value) = (Dot::new(Actor(7), 0, sequence).unwrap(), NewSibling { hlc, op_id: None, exp: None, body });
        let cell = Cell::causal_put(&Context::default(), dot, sequence - 1, value);
        let id: CellId = EntryCell::Counter.id(ColumnId(1));
        crate::workload::mutation(0, 0, sequence, Partition::of_cell(ClusteringKey::default(), id, cell))
    };
    let mut storage = open_on(&SimDisk::new(1)).unwrap();
    let (full, (table, key)) = (kula_lattice::limits::ENTRIES_MAX as u64, partition_id(0, 0));
    for first in (1..=full).step_by(512) {
        storage.engine.apply((first..first + 512).map(|sequence| addition(sequence, 5)).collect()).unwrap();
    }
    let index = usize::from(storage.engine.sharding.shard_of(key.token));
    let is_refused = |storage: &OpenedStorage| {
        storage.engine.shards[index].crowded(&addition(full + 1, 20).0, Default::default(), [].into_iter()).is_some()
    };
    assert!(is_refused(&storage));
    let settings = TableSettings { truncated: Timestamp::from_micros(10).ok(), ..TableSettings::default() };
    storage.engine.set_tables(Arc::new(BTreeMap::from([(table, settings)])));
    assert!(!is_refused(&storage));
}
