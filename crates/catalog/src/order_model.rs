//! Statements that conflict, at several catalogues at once, beside cuts and restarts. The schema must be that of one order.

use crate::{
    CatalogError, Command, Forced, OperationId,
    cluster_model::{World, create_keyspace, create_table, name},
    scripts::node_id,
};
use kula_schema::{
    ColumnKind, IndexDefinition, IndexPart, NewColumn, NewColumns, Schema, TableChange, TableDefinition, TableKind,
    TableOptions,
};
use kula_types::Seal;
use kula_values::{Field, Type};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn column(name: &str, ty: Type) -> NewColumn {
    NewColumn { name: name.parse().unwrap(), ty }
}

fn table(table: &str, key: Type, value: Type) -> Command {
    let columns = NewColumns {
        partition_key: vec![column("k", key)],
        regular: vec![column("v", value)],
        ..NewColumns::default()
    };
    let definition = TableDefinition {
        name: name(table),
        kind: TableKind::Lww,
        columns: Some(columns),
        options: TableOptions::default(),
    };
    Command::CreateTable { keyspace: name("kv"), definition, masks: Vec::new() }
}

fn alter(change: TableChange) -> Command {
    Command::AlterTable { keyspace: name("kv"), name: name("t"), change, masks: Vec::new() }
}

fn add_field(field: &str, ty: Type) -> Command {
    Command::AddField {
        keyspace: name("kv"),
        name: "u".parse().unwrap(),
        field: Field::new(field.parse().unwrap(), ty),
    }
}

/// A cluster with the table `t` and the type `u`.
fn world(seed: u64, format: u8) -> World {
    let mut world = World::new(seed, 0).in_format(format, 1);
    let fields = vec![Field::new("a".parse().unwrap(), Type::TEXT)];
    world.ask(101, 1, 1, table("t", Type::TEXT, Type::TEXT));
    world.ask(102, 1, 2, Command::CreateType { keyspace: name("kv"), name: "u".parse().unwrap(), fields });
    world.run_for(3 * SECOND);
    assert!(std::mem::take(&mut world.answers).values().all(Result::is_ok));
    world
}

/// Pairs of statements of which each makes the other impossible.
fn conflicts(schema: &Schema) -> Vec<[Command; 2]> {
    let user = || Type::User(schema.user_type("kv", "u").unwrap().clone());
    let add = |ty| alter(TableChange::AddColumns(vec![(column("w", ty), ColumnKind::Regular)]));
    let drop_type = || Command::DropType { keyspace: name("kv"), name: "u".parse().unwrap() };
    let column = schema.resolve("kv", "t").unwrap().column_to_index(&"v".parse().unwrap()).unwrap().0;
    let definition = IndexDefinition { column, part: IndexPart::Whole, class: None, options: Default::default() };
    let index = |name: &str| alter(TableChange::CreateIndex(name.parse().unwrap(), definition.clone()));
    vec![
        [table("n", Type::TEXT, Type::TEXT), table("n", Type::TEXT, Type::BLOB)],
        [create_keyspace("shop", 1), create_keyspace("shop", 3)],
        [add(Type::TEXT), add(Type::BLOB)],
        [drop_type(), table("n", Type::TEXT, user())],
        [drop_type(), add(user())],
        [index("one"), index("other")],
        [index("one"), alter(TableChange::DropColumns(vec!["v".parse().unwrap()]))],
        [add_field("b", Type::TEXT), add_field("b", Type::BLOB)],
    ]
}

fn successes(world: &World) -> usize {
    world.answers.values().filter(|answer| answer.is_ok()).count()
}

#[test]
fn of_two_conflicting_statements_at_the_same_moment_exactly_one_takes_effect() {
    for seed in 0..96 {
        let mut world = world(seed, 8);
        let pairs = conflicts(world.schema());
        let [one, other] = pairs[usize::try_from(seed).unwrap() % pairs.len()].clone();
        // Two statements at one node are judged in one proposal.
        let second = 1 + u8::try_from(world.random.below(3)).unwrap();
        world.ask(1, 1, 10, one);
        world.ask(2, second, 11, other);
        world.run_for(3 * SECOND);
        assert_eq!((world.answers.len(), successes(&world)), (2, 1), "seed {seed}: {:?}", world.answers);
        assert_eq!(world.schema().twins().count(), 0);
    }
}

#[test]
fn a_node_that_is_cut_off_changes_only_its_own_entries_and_is_judged_by_the_majority_afterwards() {
    for (format, pair) in [7, 8].into_iter().flat_map(|format| (0..7).map(move |pair| (format, pair))) {
        let mut world = world(0, format);
        let [one, other] = conflicts(world.schema())[pair].clone();
        world.cut_off = vec![node_id(3)];
        world.ask(1, 1, 10, one);
        world.ask(2, 3, 11, other.clone());
        world.ask(3, 3, 12, Command::advance_seals(Vec::new(), Seal::default()));
        world.ask(4, 3, 13, table("t", Type::TEXT, Type::TEXT));
        assert!(world.answers[&OperationId(3)].is_ok());
        assert!(matches!(world.answers[&OperationId(4)], Err(CatalogError::TableExists { .. })));
        world.run_for(3 * SECOND);
        assert!(world.answers[&OperationId(2)].as_ref().unwrap_err().to_string().contains("needs 2"));
        world.cut_off.clear();
        world.ask(5, 3, 14, other);
        world.run_for(3 * SECOND);
        assert!(world.answers[&OperationId(1)].is_ok() && world.answers[&OperationId(5)].is_err());
        assert_eq!(world.schema().twins().count(), 0);
    }
}

#[test]
fn a_decided_statement_outlives_its_proposer_whether_or_not_another_follows() {
    for has_rival in [false, true] {
        let mut world = world(0, 8);
        let before = world.ring.decree();
        world.ask(1, 1, 10, table("n", Type::TEXT, Type::TEXT));
        while world.ring.decree() == before {
            world.run_for(Duration::from_millis(1));
        }
        world.crash(node_id(1), 1);
        world.cut_off = vec![node_id(1)];
        assert!(world.machines.values().all(|machine| machine.schema().resolve("kv", "n").is_err()));
        if has_rival {
            world.ask(2, 2, 11, table("n", Type::TEXT, Type::BLOB));
        }
        world.run_for(3 * SECOND);
        assert_eq!((world.answers.len(), successes(&world)), (has_rival.into(), 0));
        assert!(world.machines[&node_id(3)].schema().resolve("kv", "n").is_ok());
        world.cut_off.clear();
        world.run_for(3 * SECOND);
        assert_eq!(world.schema().twins().count(), 0);
    }
}

#[test]
fn many_statements_at_once_all_succeed_in_few_decrees_while_eras_turn() {
    for seed in 0..20 {
        let mut world = world(seed, 8);
        let before = (world.ring.decree(), world.ring.version);
        world.ask(100, 1, 9, Command::DropTable { keyspace: name("kv"), name: name("t").into() });
        for id in 0..60u8 {
            let command = match id % 4 {
                0 => add_field(&format!("f{id}"), Type::TEXT),
                _ => create_table("kv", &format!("t{id}"), TableKind::Lww),
            };
            world.ask(id.into(), 1 + id % 3, 10 + i64::from(id), command);
            let pause = world.random.below(8) as u64;
            world.run_for(Duration::from_millis(pause));
        }
        world.run_for(5 * SECOND);
        assert_eq!((successes(&world), world.schema().tables().count()), (61, 46), "seed {seed}: {:?}", world.answers);
        assert_eq!(world.schema().user_type("kv", "u").unwrap().fields.len(), 16);
        assert!(world.ring.decree() - before.0 <= 30 && world.ring.version == before.1, "seed {seed}");
    }
}

#[test]
fn a_forced_statement_merges_without_a_majority_and_each_kind_has_its_own_force() {
    let drop_table = || Command::DropTable { keyspace: name("kv"), name: name("t").into() };
    for (removals, changes) in [(true, false), (false, true)] {
        let mut world = world(0, 8);
        world.cut_off = vec![node_id(3)];
        world.machines.get_mut(&node_id(3)).unwrap().set_forced(Forced { removals, changes });
        let commands =
            [drop_table(), table("n", Type::TEXT, Type::TEXT), add_field("b", Type::TEXT), create_keyspace("shop", 1)];
        (0u8..).zip(commands).for_each(|(id, command)| world.ask(id.into(), 3, 10 + i64::from(id), command));
        world.run_for(3 * SECOND);
        assert_eq!(Vec::from_iter(world.answers.values().map(Result::is_ok)), [removals, changes, false, false]);
        world.cut_off.clear();
        world.run_for(3 * SECOND);
        assert_eq!(["t", "n"].map(|table| world.schema().resolve("kv", table).is_ok()), [changes; 2]);
    }
}

#[test]
fn keyspaces_that_wait_together_make_one_version_of_the_ring() {
    let mut world = world(0, 8);
    let before = world.ring.version;
    for (id, (keyspace, rf)) in (0u8..).zip([("a", 1), ("b", 2), ("c", 3), ("a", 1), ("b", 1)]) {
        world.ask(id.into(), 1, 10 + i64::from(id), create_keyspace(keyspace, rf));
    }
    world.run_for(3 * SECOND);
    assert_eq!(["a", "b", "c"].map(|it| world.ring.settings(&name(it)).unwrap().rf), [1, 2, 3]);
    assert_eq!((successes(&world), world.ring.version), (3, before + 1));
    assert!(matches!(world.answers[&OperationId(3)], Err(CatalogError::KeyspaceExists { .. })));
    assert!(matches!(world.answers[&OperationId(4)], Err(CatalogError::KeyspaceConflict { .. })));
}

/// Each node has several clients, which send a statement as soon as their last one is answered.
#[test]
fn nodes_that_propose_all_the_time_take_turns() {
    for seed in 0..3 {
        let (mut world, mut sent) = (world(seed, 8), [0; 18]);
        for step in 0..1_500 {
            for (client, count) in (0u8..).zip(&mut sent) {
                let last = OperationId(u64::from(client) * 1_000 + *count);
                if *count == 0 || world.answers.contains_key(&last) {
                    *count += 1;
                    let column = column(&format!("c{}", last.0), Type::TEXT);
                    let change = alter(TableChange::AddColumns(vec![(column, ColumnKind::Regular)]));
                    world.ask(last.0 + 1, 1 + client % 3, 10 + step * 18 + i64::from(client), change);
                }
            }
            world.run_for(Duration::from_millis(1));
        }
        let by_node = [0, 1, 2].map(|node| sent.iter().skip(node).step_by(3).sum::<u64>());
        assert!(world.answers.values().all(Result::is_ok));
        assert!(by_node.iter().all(|own| by_node.iter().all(|other| *other <= 2 * own)), "seed {seed}: {by_node:?}");
    }
}
