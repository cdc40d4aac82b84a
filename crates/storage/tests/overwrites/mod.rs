//! A read passes over the SSTables whose version of a row a newer one hides, and still gives the join.

use crate::workload::{mutation, open_on, partition_id};
use bytes::Bytes;
use kula_disk::{SimDisk, sim::Target};
use kula_lattice::{Cell, CellId, Join, Partition, Row, Slice};
use kula_storage::OpenedStorage;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Timestamp};
use proptest::prelude::*;

const COLUMNS: u64 = 2;
const MAP: ColumnId = ColumnId(9);

#[derive(Clone, Copy, Debug)]
enum Write {
    Insert,
    Update(u64),
    DeleteCell(u64),
    AddElement,
    DeleteRow,
    DeletePartition,
}

fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        8 => Just(Write::Insert),
        3 => (0..COLUMNS).prop_map(Write::Update),
        1 => (0..COLUMNS).prop_map(Write::DeleteCell),
        1 => Just(Write::AddElement),
        1 => Just(Write::DeleteRow),
        1 => Just(Write::DeletePartition),
    ]
}

fn delta(write: Write, clustering: &[u8], micros: i64, sequence: u64) -> Partition {
    let ts = Timestamp::from_micros(micros).unwrap();
    let dot = Dot::new(Actor(9), 0, sequence).unwrap();
    let body = Bytes::copy_from_slice(&sequence.to_be_bytes());
    let (value, simple) = (Cell::put(Key::of(ts, dot), None, body.clone()), |column| CellId::simple(ColumnId(column)));
    let element = (CellId::element(MAP, body), value.clone());
    let row = match write {
        Write::Insert => Row {
            marker: Cell::put(Key::of(ts, dot), None, Bytes::new()).lww,
            collections: [(MAP, Key::delete_at(Timestamp::from_micros(micros - 1).unwrap()))].into_iter().collect(),
            cells: (0..COLUMNS).map(|column| (simple(column), value.clone())).chain([element]).collect(),
            floor: None,
        },
        Write::Update(column) => Row::of_cell(simple(column), value),
        Write::DeleteCell(column) => Row::of_cell(simple(column), Cell::delete(ts)),
        Write::AddElement => Row::of_cell(element.0, element.1),
        Write::DeleteRow => Row { floor: Some(Key::delete_at(ts)), ..Row::default() },
        Write::DeletePartition => return Partition { floor: Some(Key::delete_at(ts)), ..Partition::default() },
    };
    Partition::of_row(ClusteringKey::copy_from(clustering), row)
}

fn flush(storage: &mut OpenedStorage) {
    for shard in 0..storage.engine.sharding.shards() {
        storage.engine.flush(shard).unwrap();
    }
}

proptest! {
    #![proptest_config(kula_testkit::property())]

    #[test]
    fn a_read_of_an_overwritten_row_is_the_join(
        writes in prop::collection::vec((write(), 0usize..2, -6i64..3, any::<bool>()), 1..10),
        keys in prop::sample::select(vec![[&b""[..], b""], [b"a", b"a"], [b"a", b"b"], [b"", b"a"]]),
    ) {
        let (mut storage, mut whole, (table, key)) = (open_on(&SimDisk::new(1)).unwrap(), Partition::default(), partition_id(0, 0));
        for (sequence, (write, row, skew, is_flushed)) in (1_u64..).zip(writes) {
            let delta = delta(write, keys[row], sequence.cast_signed() * 3 + skew, sequence);
            whole.join(delta.clone());
            storage.engine.apply(vec![mutation(0, 0, sequence, delta)]).unwrap();
            if is_flushed {
                flush(&mut storage);
            }
            for slice in keys.map(|key| Slice::row(ClusteringKey::copy_from(key))).into_iter().chain([Slice::all()]) {
                let found = storage.engine.read(table, &key, &slice).unwrap();
                prop_assert_eq!(found.normal(None), whole.clone().clip(&slice).normal(None));
            }
        }
    }
}

#[test]
fn a_get_after_overwrites_in_three_sstables_reads_one() {
    let reads_of = |writes: &[Write]| {
        let disk = SimDisk::new(1);
        let (mut storage, (table, key)) = (open_on(&disk).unwrap(), partition_id(0, 0));
        for (sequence, write) in (1_u64..).zip(writes) {
            let delta = delta(*write, b"", sequence.cast_signed() * 10, sequence);
            storage.engine.apply(vec![mutation(0, 0, sequence, delta)]).unwrap();
            flush(&mut storage);
        }
        let before = disk.calls(Target::Read);
        assert!(storage.engine.read(table, &key, &Slice::all()).unwrap().has_values());
        disk.calls(Target::Read) - before
    };
    let of_one = reads_of(&[Write::Insert]);
    assert!(of_one > 0);
    assert_eq!(reads_of(&[Write::Insert; 3]), of_one);
    assert_eq!(reads_of(&[Write::Insert, Write::Update(0)]), 2 * of_one, "the older row has the other columns");
}
