//! A follower's breaks in which a table was changed or restored.

use super::*;
use crate::Goal;
use kula_schema::{RestoreSource, TableDefinition, TableKind};

impl World {
    fn create(&mut self, name: &str) -> Arc<Table> {
        let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, Default::default());
        self.schema.join(self.schema.create_table(&table().keyspace, &definition, at(self.now)).unwrap().0);
        self.schema.resolve("kv", name).unwrap()
    }

    fn source_of(&self, table: Option<&Table>, time: i64) -> Option<Backup> {
        let (goal, table) = (Goal::Time(at(time), None), table.map(|it| (&it.keyspace, &it.name)));
        self.repository.alternatives(&goal, None, table).unwrap().find(&|_| true).unwrap()
    }
}

#[test]
fn each_second_of_a_break_is_restored_for_exactly_the_tables_that_no_change_has_touched() {
    for seed in 0..8 {
        let (mut world, mut random) = (World::archived(), Random::new(seed));
        let (mut touched, follower_count) = (world.create("t"), if seed < 4 { 1 } else { 2 });
        if follower_count == 2 {
            world.divide();
        }
        world.tick();
        world.back_up();
        world.ticks(9);
        world.followers = [None, None];
        let (began, now) = (world.now, at(world.now + SECOND));
        world.ticks(24);
        let mask = Some(kula_schema::Mask::new("mask_null".into(), Vec::new()));
        let source = RestoreSource::new(touched.id, 1);
        match seed % 4 {
            0 => touched = world.create("new"),
            1 => world.schema.join(world.schema.truncate_table(&touched.keyspace, &touched.name, now).unwrap().0),
            2 => world.schema.join(Schema::mask_columns(&touched, vec![("value".parse().unwrap(), mask)]).unwrap()),
            _ => world.schema.join(world.schema.begin_restore(touched.id, source, None, &BTreeSet::new(), now)),
        }
        (0..follower_count).for_each(|follower| world.start(follower));
        for second in 1..24 {
            world.mark(Some(began + second * SECOND));
            if random.percent(15) {
                let (chunker, uploader) = world.followers[0].as_mut().unwrap();
                chunker.finish().into_iter().for_each(|chunk| _ = uploader.store(&chunk).unwrap());
                world.start(0);
            }
        }
        world.ticks(9);
        for time in (1..24).map(|second| began + second * SECOND) {
            let source = world.source_of(Some(&table()), time).unwrap();
            assert_eq!(source.cut().unwrap().nothing_after, at(time), "seed {seed}");
            assert!(source.has_whole(&table().keyspace, &table().name), "seed {seed}");
            world.replay(&source, time).unwrap();
            for other in [Some(&*touched), None].into_iter().filter_map(|it| world.source_of(it, time)) {
                assert!(other.cut().unwrap().nothing_after <= at(began), "seed {seed}");
            }
        }
    }
}

#[test]
fn lost_rows_of_a_restore_are_a_gap_of_their_table_until_the_next_backup() {
    let mut world = World::archived();
    world.create("t");
    world.lost_tables.insert("kv.t".into(), at(world.now));
    for expected in [vec!["kv.t"], Vec::new()] {
        world.ticks(14);
        let (repository, time) = (&world.repository, at(world.now - 5 * SECOND));
        let gaps = repository.at_time(time, None).unwrap().gaps();
        assert_eq!(Vec::from_iter(gaps.iter().map(|gap| gap.table.as_str())), expected);
        let partial = repository.partly_restorable(&repository.archive().unwrap()).unwrap();
        assert_eq!(partial.iter().any(|it| (it.first..=it.last).contains(&time)), !expected.is_empty());
        world.back_up();
    }
}
