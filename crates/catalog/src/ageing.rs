//! The cluster of `cluster_model` over a long history: what it forgets, what a returning node changes, what a change costs.

use crate::{
    Changed, Command, Forced, Machine, OperationId, StateFile,
    cluster_model::{World, create_keyspace, create_table, name},
    limits::APART_MAX,
    scripts::node_id,
};
use kula_disk::sim::Survivors;
use kula_lattice::Join;
use kula_schema::{Schema, TableKind, form};
use kula_types::{Horizon, Seal, Timestamp};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

fn table(called: &str) -> Command {
    create_table("kv", called, TableKind::Lww)
}

fn drop_table(called: &str) -> Command {
    Command::DropTable { keyspace: name("kv"), name: name(called).into() }
}

impl World {
    fn of(&self, node: u8) -> Arc<Schema> {
        self.machines[&node_id(node)].schema().clone()
    }

    /// Makes a change and waits for its answer; None if it failed.
    fn change(&mut self, node: u8, change: Command) -> Option<Changed> {
        let id = self.answers.len() as u64 + 1;
        // Forgetting must also be safe for what an operator forces through a node that is cut off.
        self.machines.get_mut(&node_id(node)).unwrap().set_forced(Forced { removals: true, changes: true });
        self.ask(id, node, id.cast_signed(), change);
        for _ in 0..10_000 {
            match self.answers.get(&OperationId(id)) {
                Some(answer) => return answer.clone().ok(),
                None => self.run_for(Duration::from_millis(5)),
            }
        }
        panic!("change {id} has no answer")
    }

    fn restart(&mut self, node: u8, schema: Arc<Schema>) {
        self.machines.insert(node_id(node), Machine::new(schema).forgetting_at(1));
        self.disks.get_mut(&node_id(node)).unwrap().1 = StateFile::default();
    }

    fn suite(&mut self, runs: usize) {
        for _ in 0..runs {
            self.change(1, create_keyspace("test", 1)).unwrap();
            (0..3).for_each(|it| _ = self.change(2, create_table("test", &format!("t{it}"), TableKind::Lww)).unwrap());
            self.change(1, Command::DropKeyspace { name: name("test") }).unwrap();
        }
        self.run_for(Duration::from_secs(3));
    }
}

#[test]
fn a_node_that_returns_brings_no_dropped_table_back_and_loses_no_newer_one() {
    for seed in 0..40 {
        let mut world = World::new(seed, seed % 2 * 10).forgetting_at(1);
        let (mut created, mut dropped) = (BTreeSet::new(), BTreeSet::new());
        for step in 0..40 {
            let node = 1 + u8::try_from(world.random.below(3)).unwrap();
            match world.random.below(10) {
                0 => world.cut_off = vec![node_id(node)],
                1 | 2 => world.cut_off.clear(),
                3 if step > 0 && world.disks.contains_key(&node_id(node)) => {
                    let disk = world.disks[&node_id(node)].0.crash(Survivors::None);
                    assert_eq!(crate::open(&disk, None).unwrap(), *world.of(node), "seed {seed}");
                    world.restart(node, world.of(node));
                }
                4..=6 => {
                    let Some(victim) = world.of(node).tables().last().cloned() else { continue };
                    world.change(node, drop_table(victim.name.as_str()));
                    dropped.insert(victim.id);
                }
                _ => {
                    let Some(Changed::Table(made)) = world.change(node, table(&format!("t{step}"))) else {
                        panic!("seed {seed}")
                    };
                    created.insert(made.id);
                }
            }
        }
        world.cut_off.clear();
        world.run_for(Duration::from_secs(15));
        let schema = world.schema();
        assert_eq!(schema.tombstones(), 0, "seed {seed}");
        assert!(dropped.iter().all(|id| schema.is_dropped(*id) && schema.table(*id).is_none()), "seed {seed}");
        assert!(created.difference(&dropped).all(|id| schema.table(*id).is_some()), "seed {seed}");
    }
}

#[test]
fn a_directory_from_before_a_forgotten_drop_ends_with_the_schema_of_the_others() {
    let mut world = World::new(1, 0).forgetting_at(1);
    world.suite(1);
    world.change(1, table("old")).unwrap();
    let mut before = Schema::clone(&world.of(3));
    world.change(1, drop_table("old")).unwrap();
    world.change(1, table("new")).unwrap();
    world.suite(2);
    let expected = world.schema().clone();
    world.restart(3, Arc::new(before.clone()));
    world.run_for(Duration::from_secs(3));
    assert_eq!(*world.schema(), expected);

    // The copy has a table that no other member has ever known, so no patch mentions it.
    world.cut_off = vec![node_id(3)];
    world.restart(3, Arc::new(before.clone()));
    world.change(3, table("stray")).unwrap();
    before.join(Schema::clone(&world.of(3)));
    world.cut_off.clear();
    world.run_for(2 * APART_MAX);
    before.join(expected);
    assert_eq!(*world.schema(), before);
}

#[test]
fn definitions_made_at_once_are_one_at_any_moment_of_an_era() {
    for seed in 0..120 {
        let mut world = World::new(seed, 0).forgetting_at(1);
        world.change(1, table("t")).unwrap();
        world.run_for(Duration::from_secs(1));
        world.ask(10, 1, 10, drop_table("t"));
        world.run_for(Duration::from_millis(seed));
        for node in 1..=3 {
            world.ask(20 + u64::from(node), node, 20, if seed % 2 == 0 { table("u") } else { create_keyspace("k", 1) });
        }
        world.run_for(Duration::from_secs(3));
        assert_eq!(world.schema().keyspaces().count() + world.schema().tables().count(), 3, "seed {seed}");
    }
}

#[test]
fn a_full_schema_from_before_eras_shrinks_and_later_runs_leave_nothing() {
    let mut world = World::new(1, 0).forgetting_at(4);
    let size = |world: &World| form::encode(&world.of(1)).unwrap().len();
    // Release 0.3.0 stored this after it had created and dropped a keyspace of three tables six times.
    let old = Arc::new(form::decode(include_bytes!("../testdata/format_5_schema.json")).unwrap());
    world.machines.values_mut().for_each(|machine| *machine = Machine::new(old.clone()).forgetting_at(4));
    let full = size(&world);
    world.run_for(Duration::from_secs(3));
    let freed = size(&world);
    assert!(freed < full / 5, "{freed} of {full}");
    world.suite(30);
    assert!(size(&world) <= freed + 2, "only the digits of the era grow");
}

#[test]
fn a_change_is_sent_at_its_own_size_beside_tables_and_beside_tombstones() {
    let mut world = World::new(1, 0).forgetting_at(1);
    let cost = |world: &mut World, change| {
        world.run_for(Duration::from_secs(3));
        world.sent_bytes = 0;
        world.change(1, change).unwrap();
        world.run_for(Duration::from_secs(3));
        world.sent_bytes
    };
    let first = cost(&mut world, table("a"));
    (0..100).for_each(|it| _ = world.change(2, table(&format!("t{it}"))).unwrap());
    assert!(cost(&mut world, table("b")) < first + 10);
    let seal = Seal { sealed: Some(Horizon { epoch: 1, date: Timestamp::MIN }), ..Seal::default() };
    let tables = world.schema().tables().map(|table| table.id).collect();
    assert!(cost(&mut world, Command::advance_seals(tables, seal)) < 2 * 100 * 50, "an id for each table and peer");

    world.cut_off = vec![node_id(3)];
    world.suite(60);
    assert_eq!(world.of(1).tombstones(), 240);
    assert!(cost(&mut world, table("c")) < first / 2 + 10);
    // The absent node is further behind than patches reach, and gets the whole schema in pages.
    world.cut_off.clear();
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.schema().tombstones(), 0);
}

#[test]
fn a_node_that_may_not_know_the_open_era_changes_nothing_until_it_is_confirmed() {
    use crate::SchemaState::*;
    let set = |world: &mut World, state| world.machines.get_mut(&node_id(3)).unwrap().set_state(state);
    let mut world = World::new(1, 0).forgetting_at(1);
    world.suite(1);
    set(&mut world, New);
    assert!(world.change(3, table("with_eras")).is_some());

    world.cut_off = vec![node_id(3)];
    world.restart(3, Arc::new(Schema::first()));
    for state in [New, Restored] {
        set(&mut world, state);
        assert_eq!((world.change(3, table("refused")), world.of(3)), (None, Arc::new(Schema::first())));
    }
    world.ask(100, 3, 100, table("waits"));
    world.cut_off.clear();
    world.run_for(Duration::from_millis(2500));
    assert!(!world.answers.contains_key(&OperationId(100)));
    set(&mut world, Confirmed);
    world.run_for(2 * APART_MAX);
    assert!(world.schema().resolve("kv", "waits").is_ok());
}

#[test]
fn the_join_of_a_schema_that_would_drop_a_table_is_refused() {
    let [mut world, other] = ["ours", "theirs"].map(|called| {
        let mut world = World::new(1, 0).forgetting_at(1);
        world.suite(1);
        world.change(1, table(called)).unwrap();
        world.suite(1);
        world
    });
    let before = world.of(1);
    assert_eq!(world.change(1, Command::Join { schema: other.of(1) }), None);
    assert_eq!(world.change(1, Command::Join { schema: before.clone() }), Some(Changed::Restored));
    assert_eq!(world.of(1), before);
}

#[test]
fn rounds_await_the_guests_of_a_keyspace_that_was_sloppy() {
    use kula_placement::{KeyspaceSettings, Mode};
    let mut world = World::new(1, 0).forgetting_at(100);
    world.change(1, create_keyspace("shop", 1)).unwrap();
    world.change(1, create_table("shop", "t", TableKind::Lww)).unwrap();
    for (mode, expected) in [(Mode::Strict, false), (Mode::Sloppy, false), (Mode::Strict, true)] {
        let settings = KeyspaceSettings { rf: 1, mode, ..KeyspaceSettings::default() };
        world.change(1, Command::AlterKeyspace { name: name("shop"), settings }).unwrap();
        assert_eq!(world.of(1).resolve("shop", "t").unwrap().awaiting_guests().is_all(), expected);
    }
}

#[test]
fn a_member_with_a_full_disk_learns_every_round_also_after_a_restart() {
    let mut world = World::new(1, 0).forgetting_at(100);
    world.change(1, table("t")).unwrap();
    let disk = world.disks[&node_id(3)].0.clone();
    disk.set_space(Some(0));
    for epoch in 1..40 {
        let seal = Seal { sealed: Some(Horizon { epoch, date: Timestamp::MIN }), ..Seal::default() };
        let tables = world.of(1).tables().map(|table| table.id).collect();
        world.change(1, Command::advance_seals(tables, seal)).unwrap();
        assert_eq!(crate::open(&disk.crash(Survivors::None), None).unwrap(), *world.of(1), "round {epoch}");
        if epoch > 30 {
            world.restart(3, world.of(3));
        }
    }
}
