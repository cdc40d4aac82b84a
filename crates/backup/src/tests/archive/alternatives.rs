//! Stores with damage that no verification has noted, from which a restore must find its way.

use super::*;
use crate::{ArchiveScope, Goal};

impl World {
    pub(super) fn archived() -> World {
        World::of_format(6)
    }

    fn of_format(format: u8) -> World {
        let mut world = World::new();
        world.ring = Ring::new(kula_placement::RingFacts { format, ..world.ring.facts().clone() }).unwrap();
        world.schema.join(world.schema.change_archive(ArchiveScope::All, at(1)));
        world.start(0);
        world.tick();
        world.back_up();
        world
    }

    /// Searches as the command does, and checks the promise of the source that it finds.
    fn search(&self, goal: &Goal) -> Option<Backup> {
        let mut others = self.repository.alternatives(goal, None, None).unwrap();
        loop {
            let source = others.find(&|it| it.gaps().is_empty()).unwrap()?;
            let time = if let Goal::Time(time, _) = goal { *time } else { source.cut().unwrap().nothing_after };
            if self.replay(&source, time.micros()).is_ok() {
                return Some(source);
            }
            assert!(!others.learn_from(&source, true).unwrap().is_empty());
        }
    }

    fn harm(&self, object: &str, deletes: bool) {
        let store = &self.repository.store;
        if deletes { store.delete(object) } else { store.put(object, "x".into(), Existing::Replaced) }.unwrap();
    }
}

#[test]
fn a_source_is_found_whenever_one_is_unharmed_and_each_keeps_its_promise() {
    let (mut rescued, mut bridged) = (0, 0);
    for seed in 0..40 {
        let (mut world, mut random) = (World::archived(), Random::new(seed));
        if seed % 5 == 0 {
            world.divide();
        }
        for _ in 0..8 {
            match random.below(5) {
                0 => world.followers[1] = None,
                1 | 2 => world.start(1),
                _ => world.back_up(),
            }
            world.ticks(random.below(16));
        }
        let (time, repository, node) = (world.now - 5 * SECOND, &world.repository, world.ring.nodes[0].id);
        let objects_of = |name: &BackupName| {
            let replay = repository.at_time(at(time), Some(Backup::load(repository, name).unwrap())).ok()?.replay?;
            // The neighbours of the replay's chunks tell where it begins and ends.
            let numbers = replay.chunks.iter().map(|it| it.number).min()?.saturating_sub(1)..;
            let archive = repository.archive().unwrap();
            let chunks = archive.chunks().filter(|it| numbers.contains(&it.number));
            Some(BTreeSet::from_iter(chunks.map(|it| it.object()).chain([name.part(node)])))
        };
        let sources = Vec::from_iter(world.backups.keys().filter_map(objects_of));
        let mut harmed = BTreeSet::from_iter(world.chunks().into_iter().filter(|_| random.below(12) == 0));
        harmed.extend(
            world.backups.keys().flat_map(|it| [it.manifest(), it.part(node)]).filter(|_| random.below(3) == 0),
        );
        harmed.iter().for_each(|object| world.harm(object, random.below(2) == 0));
        let found = world.search(&Goal::Time(at(time), None));
        assert!(found.is_some() || sources.iter().all(|objects| !objects.is_disjoint(&harmed)), "seed {seed}");
        rescued += usize::from(found.is_some() && world.restore(time).is_err());
        bridged += usize::from(found.is_some_and(|it| !it.source_set().bridges.is_empty()));
    }
    assert!(rescued >= 8 && bridged >= 2, "{rescued} {bridged}");
}

#[test]
fn a_lost_chunk_is_bridged_by_a_follower_that_ran_an_overlap_longer_or_by_a_full_backup() {
    for deletes in [false, true] {
        for (beside, backs_up, is_found) in [(0, false, false), (9, false, false), (24, false, true), (0, true, true)] {
            let mut world = World::archived();
            world.start(1);
            for second in 0..40 {
                world.followers[1].take_if(|_| second == beside);
                if backs_up && second == 7 { world.back_up() } else { world.tick() }
            }
            world.harm(&world.chunks()[1], deletes);
            let (time, goal) = (world.now - 5 * SECOND, Goal::Time(at(world.now - 5 * SECOND), None));
            assert!(world.restore(time).is_err());
            let found = world.search(&goal);
            assert_eq!(found.is_some(), is_found, "{deletes} {beside} {backs_up}");
            if let Some(mut source) = found.filter(|_| backs_up) {
                let volume = source.cut().unwrap().volume;
                let stored = serde_json::to_string(&source.source_set().bridges).unwrap();
                assert_eq!(stored, format!(r#"[{{"lost":["{volume}",1],"by":null}}]"#));
                source.nodes[0].part.lacks(table().id, false, kula_types::TokenSpan::ALL);
                assert!(source.archive_lacks(&table()), "a backup without every copy needs its overlap");
            }
        }
    }
}

#[test]
fn the_first_mark_after_a_lost_backup_stands_in_for_it_unless_that_came_late() {
    for (format, is_followed, has_manifest, stands_in) in
        [(6, true, false, true), (6, false, true, false), (5, true, true, true), (5, true, false, false)]
    {
        let mut world = World::of_format(format);
        world.ticks(7);
        world.followers[0].take_if(|_| !is_followed);
        world.back_up();
        world.ticks(6);
        world.start(0);
        world.ticks(9);
        let lost = world.backups.keys().next_back().unwrap();
        world.harm(&lost.part(world.ring.nodes[0].id), true);
        // Before format 6 only the manifest tells how long a backup took.
        if !has_manifest {
            world.harm(&lost.manifest(), true);
        }
        let found = world.search(&Goal::Backup(lost.clone())).map(|it| it.cut().unwrap().nothing_after);
        assert_eq!(found, stands_in.then(|| at(START + 10 * SECOND)));
        let others = world.repository.alternatives(&Goal::Backup(lost.clone()), None, None).unwrap();
        assert_eq!(others.find_late(&|_| true).unwrap().is_some(), !stands_in);
    }
}

#[test]
fn a_table_that_began_after_a_gap_of_its_keyspace_is_whole() {
    let (mut world, Table { keyspace, name, .. }) = (World::archived(), &*table());
    world.short.insert(keyspace.clone(), Shortfall { lost_until: Some(at(world.now)), ..Shortfall::default() });
    for is_whole in [false, true] {
        world.ticks(9);
        assert_eq!(
            world.repository.at_time(at(world.now - 5 * SECOND), None).unwrap().has_whole(keyspace, name),
            is_whole
        );
        world.schema.join(world.schema.truncate_table(keyspace, name, at(world.now)).unwrap().0);
    }
}

#[test]
fn a_catalog_holds_for_an_earlier_time_after_a_seal_round_but_not_after_a_change() {
    let Part { ring, roles, .. } = snapshots(&ring(1, 1, Mode::Strict)).remove(0).part;
    let catalog = |delta: Schema| {
        let mut schema = Schema::first();
        schema.join(delta);
        let schema = Base64(kula_schema::form::encode(&schema).unwrap());
        Catalog {
            ring: ring.clone(),
            schema,
            roles: roles.clone(),
            short: BTreeMap::new(),
            lost_tables: BTreeMap::new(),
        }
    };
    let (first, table, sealed) = (Schema::first(), table(), Some(kula_types::Horizon { epoch: 1, date: at(5) }));
    let deltas = [
        first.advance_seals_at(&[table.id], kula_types::Seal { sealed, ..Default::default() }, at(9)),
        first.truncate_table(&table.keyspace, &table.name, at(9)).unwrap().0,
        first.drop_keyspace(&table.keyspace).unwrap(),
        first.begin_restore(table.id, kula_schema::RestoreSource::new(table.id, 1), None, &BTreeSet::new(), at(9)),
    ];
    assert_eq!(deltas.map(|delta| catalog(delta).defines_as(&catalog(first.clone()))), [true, false, false, false]);
}

#[test]
fn a_mask_is_found_in_the_archive_however_long_ago_its_table_was_dropped() {
    for (before, after) in [(0, 40), (13, 22), (41, 5)] {
        let (mut world, mask) = (World::archived(), kula_schema::Mask::new("mask_null".into(), Vec::new()));
        let definition =
            kula_schema::TableDefinition::simple("t".parse().unwrap(), kula_schema::TableKind::Lww, Default::default());
        let (delta, table) = world.schema.create_table(&table().keyspace, &definition, at(world.now)).unwrap();
        world.schema.join(delta);
        world.ticks(9);
        let source = world.repository.at_time(at(world.now - 5 * SECOND), None).unwrap();
        world.ticks(before);
        assert!(world.repository.later(&source).unwrap().masked_columns(&source).is_empty());
        world.schema.join(Schema::mask_columns(&table, vec![("value".parse().unwrap(), Some(mask))]).unwrap());
        world.tick();
        world.schema.join(world.schema.drop_keyspace(&table.keyspace).unwrap());
        world.ticks(after);
        assert_eq!(world.repository.later(&source).unwrap().masked_columns(&source), ["kv.t.value"]);
    }
}

/// An archive whose volumes follow each other.
fn world_of_three_volumes() -> World {
    let mut world = World::archived();
    world.ticks(11);
    for _ in 0..2 {
        world.start(0);
        world.ticks(12);
    }
    assert_eq!(world.repository.volumes().unwrap().len(), 3);
    world
}

#[test]
fn volumes_without_markers_are_found_by_their_chunks_and_hide_no_lost_chunk() {
    for lost in 1..8 {
        let world = world_of_three_volumes();
        let (volumes, archive) = (world.repository.volumes().unwrap(), world.repository.archive().unwrap());
        for (_, volume) in volumes.values().enumerate().filter(|(number, _)| (lost >> number) & 1 == 1) {
            world.harm(&volume.object(), true);
        }
        let time = world.now - 5 * SECOND;
        let goal = Goal::Time(at(time), None);
        assert!(world.restore(time).is_ok() && world.search(&goal).is_some(), "{lost}");
        let (repository, salvaged) = (&world.repository, world.repository.salvaged_archive().unwrap());
        assert_eq!(repository.restorable(&salvaged), repository.restorable(&archive), "{lost}");
        assert_eq!(repository.lost_markers(&salvaged), Ok(u32::count_ones(lost) as usize));
        let second = volumes.values().nth(1).unwrap();
        world.harm(&archive.chunk(second.id, second.first).unwrap().object(), true);
        assert!(world.search(&goal).is_none(), "{lost}");
    }
}

#[test]
fn a_prune_frees_a_volume_without_a_marker() {
    let mut world = world_of_three_volumes();
    let first = *world.repository.volumes().unwrap().values().next().unwrap();
    world.harm(&first.object(), true);
    world.ticks(95);
    world.back_up();
    world.ticks(9);
    world.prune(1);
    assert!(world.repository.store.listed(&first.id.directory()).unwrap().is_empty());
    world.restore(world.now - 5 * SECOND).unwrap();
}

#[test]
fn the_refusal_for_a_lost_catalog_names_the_nearest_times_that_restore() {
    for deletes in [false, true] {
        let world = world_of_three_volumes();
        let second = *world.repository.volumes().unwrap().keys().nth(1).unwrap();
        for (object, _) in world.repository.archive().unwrap().catalogs_before(second, u32::MAX) {
            world.harm(&object, deletes);
        }
        let refusal = world.restore(START + 19 * SECOND).unwrap_err().to_string();
        let restores = |second: &i64| world.restore(START + second * SECOND).is_ok();
        let [before, after] = [(0..19).rfind(restores), (19..37).find(restores)]
            .map(|second| crate::shown_time(at(START + second.unwrap() * SECOND)));
        assert!(refusal.contains(&format!("the nearest restorable times are {before} and {after}")), "{refusal}");
    }
}

#[test]
fn the_anchor_tells_the_cluster_of_a_backup_without_parts_in_a_shared_store() {
    let mut world = World::archived();
    let (old, cluster) = (world.ring.cluster, kula_types::ClusterId("7".repeat(32).parse().unwrap()));
    world.ring = Ring::new(kula_placement::RingFacts { cluster, ..world.ring.facts().clone() }).unwrap();
    world.start(0);
    world.tick();
    world.back_up();
    for (name, cluster) in world.backups.keys().zip([old, cluster]) {
        world.harm(&name.part(world.ring.nodes[0].id), true);
        assert_eq!(world.repository.cluster_by_anchor(name), Ok(Some(cluster)));
        world.harm(&name.manifest(), false);
        assert_eq!(world.repository.cluster_by_anchor(name), Ok(None));
    }
}
