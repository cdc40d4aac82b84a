//! Records of logged batches that reach the archive after the mark of a restore.

use super::*;
use kula_coordinator::{
    CellChange, RowAction, RowChange,
    batch_record::{Record, RecordedWrite},
};
use kula_schema::{BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, TableDefinition, TableKind};

fn insert(table: &Table, key: &[u8], micros: i64, value: bytes::Bytes) -> RecordedWrite {
    let cells = vec![CellChange::Put { id: CellId::simple(table.value_column()), value }];
    let action = RowAction::Insert { clustering: ClusteringKey::default(), cells };
    let changes = vec![RowChange { timestamp: Some(at(micros)), ttl: None, action }];
    RecordedWrite { table: table.id, key: PartitionKey::copy_from(key), changes }
}

#[test]
fn a_later_record_counts_exactly_if_a_part_of_its_batch_lies_before_the_mark() {
    // The mark has each place in its chunk, and the record comes up to three marks later.
    for (is_divided, offset, delay) in (0..24).map(|case| (case % 2 == 1, case / 2 % 4, 1 + case / 8)) {
        let (mut world, keyspace) = (World::new(), BATCH_LOG_KEYSPACE.parse().unwrap());
        world.schema.join(world.schema.create_keyspace(&keyspace, at(1)).unwrap().0);
        let definition = TableDefinition::simple(BATCH_LOG_TABLE.parse().unwrap(), TableKind::Lww, Default::default());
        world.schema.join(world.schema.create_table(&keyspace, &definition, at(1)).unwrap().0);
        let mut facts = world.ring.facts().clone();
        facts.format = 8;
        world.ring = Ring::new(facts).unwrap();
        let (log, ring) = (world.schema.batch_log().unwrap(), world.ring.clone());
        let encoded = |table: &Table, write: RecordedWrite| {
            let token = ring.token(&write.key);
            write.into_mutation(at(1), table, token).encode().to_vec()
        };
        let part = |key: &[u8], micros| insert(&table(), key, micros, "v".into());
        let record = |micros| {
            let record = Record { date: at(micros), writes: vec![part(b"a", micros), part(b"b", micros)] };
            encoded(&log, insert(&log, b"slot", micros, record.encode()))
        };
        if is_divided {
            world.divide()
        } else {
            world.start(0)
        }
        world.lag = 3 * SECOND;
        world.ticks(30);
        world.back_up();
        world.ticks(30 + offset);
        // The second batch writes the same keys, and began after the mark.
        let (last, time) = (world.writes.len(), world.now + SECOND);
        world.contents = [(last, encoded(&table(), part(b"a", 7))), (last + delay, record(7))].into();
        world.contents.insert(last + delay + 1, record(8));
        world.ticks(20);
        let late = |time| world.repository.at_time(at(time), None).unwrap().late_records(&world.repository).unwrap();
        assert_eq!(late(time), [record(7)], "{is_divided} {offset} {delay}");
        assert!(late(time - SECOND).is_empty(), "{is_divided} {offset} {delay}");
    }
}
