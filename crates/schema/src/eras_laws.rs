//! Forgetting against a reference that never forgets: three nodes change their schemas, meet now and then, and get
//! schemas from any time in the past.

use crate::{
    ColumnKind, IndexDefinition, IndexPart, IndexedColumn, Mask, NewColumn, Schema, Table, TableChange,
    TableDefinition, TableKind, TableOptions, ViewCondition, ViewDefinition, derived::live_table, form,
};
use kula_lattice::Join;
use kula_types::{Horizon, Name, Seal, Timestamp};
use kula_values::{Field, Identifier, Type};
use proptest::prelude::*;
use std::{collections::BTreeSet, sync::Arc};

fn joined(a: &Schema, b: &Schema) -> Schema {
    let mut both = a.clone();
    both.join(b.clone());
    both
}

/// The delta that creates a thing of some kind, or drops it if it exists.
fn toggle(schema: &Schema, kind: u8, keyspace: &str, name: &str, now: i64) -> Option<Schema> {
    let (now, options) = (Timestamp::from_micros(now).unwrap(), TableOptions::default());
    let (home, called, t): (Name, Name, Name) =
        (keyspace.parse().unwrap(), name.parse().unwrap(), "t".parse().unwrap());
    let part: Identifier = name.parse().unwrap();
    let create =
        |name| schema.create_table(&home, &TableDefinition::simple(name, TableKind::Lww, options.clone()), now);
    let alter = |change| schema.alter_table(&home, &t, &change, now).map(|it| it.0);
    if let Ok((delta, _)) = schema.create_keyspace(&home, now) {
        return Some(delta);
    }
    let Ok(table) = schema.resolve(keyspace, "t") else { return create(t.clone()).ok().map(|it| it.0) };
    let delta = match kind {
        0 => schema.drop_keyspace(&"other".parse().unwrap()),
        1 => create(called.clone()).map(|it| it.0).or_else(|_| schema.drop_table(&home, &called.into())),
        2 => (schema.create_type(&home, &part, vec![Field::new(part.clone(), Type::TEXT)], now).map(|it| it.0))
            .or_else(|_| schema.drop_type(&home, &part)),
        3 => alter(TableChange::AddColumns(vec![(
            NewColumn { name: part.clone(), ty: Type::TEXT },
            ColumnKind::Regular,
        )]))
        .or_else(|_| alter(TableChange::DropColumns(vec![part]))),
        4 => {
            let column = IndexedColumn::Cell(table.value_column().0);
            let index = IndexDefinition { column, part: IndexPart::Whole, class: None, options: Default::default() };
            alter(TableChange::DropIndex(part.clone())).or_else(|_| alter(TableChange::CreateIndex(part, index)))
        }
        5 => {
            let (key, called) = (IndexedColumn::PartitionKey(0), format!("v{name}").parse().unwrap());
            let mut view = ViewDefinition::new(vec![key], Vec::new(), "murmur3".into());
            view.selected = Some(vec![key]);
            view.conditions.push(ViewCondition::new(vec![key], false, "IS NOT NULL".into(), None));
            Ok(schema.create_view(&table, &called, view, &options).unwrap_or(schema.change_view(&table, &called, None)))
        }
        6 => schema.truncate_table(&home, &t, now).map(|it| it.0),
        7 => Schema::mask_columns(&table, vec![(part, Some(Mask::new("mask_null".into(), Vec::new())))]),
        _ => {
            let sealed = Some(Horizon { epoch: u32::try_from(now.micros()).unwrap(), date: now });
            Ok(schema.advance_seals_at(&[table.id], Seal { sealed, ..Seal::default() }, now))
        }
    };
    delta.ok()
}

/// All that users see of a schema.
fn shown(schema: &Schema) -> Vec<String> {
    let table = |(name, it): (&str, &Arc<Table>)| {
        assert_eq!(schema.table(it.id), Some(it));
        let parts = (Vec::from_iter(it.indexes()), Vec::from_iter(it.views()), Vec::from_iter(it.masks()));
        format!("{name} {} {:?} {parts:?} {:?} {}", it.id, it.columns, it.seal, it.columns_revision())
    };
    let keyspace = |(name, it)| {
        format!(
            "{it:?} {:?} {:?}",
            Vec::from_iter(schema.tables_of(name).map(table)),
            Vec::from_iter(schema.types_of(name))
        )
    };
    schema.keyspaces().map(keyspace).collect()
}

/// The delta without the claim that its tables have forgotten anything.
fn remembering(delta: &Schema) -> Schema {
    let tables = delta.facts.definitions().filter_map(|(_, fact)| live_table(Some(fact)));
    let tables = Vec::from_iter(tables.map(|it| Arc::new(Table { forgotten: Default::default(), ..Table::clone(it) })));
    if tables.is_empty() { delta.clone() } else { Schema::of_tables(tables) }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn forgetting_brings_nothing_back_and_loses_nothing(steps in prop::collection::vec((0..14u8, 0..3usize, any::<u16>()), 150)) {
        // Each schema stands beside the one that has the same changes and all their tombstones.
        let mut nodes = vec![(joined(&Schema::first(), &Schema::with_eras()), Schema::first()); 3];
        let (mut past, mut tables, mut columns) = (nodes.clone(), BTreeSet::new(), BTreeSet::new());
        let both = |a: &(Schema, Schema), b: &(Schema, Schema)| (joined(&a.0, &b.0), joined(&a.1, &b.1));
        for (now, (kind, node, dice)) in (1..).zip(steps) {
            let (dice, mut before) = (usize::from(dice), nodes[node].0.clone());
            let earlier = past[dice % past.len()].clone();
            match kind {
                9 => nodes[node] = both(&nodes[node], &earlier),
                10 => nodes[node] = both(&nodes[node], &nodes[dice % 3]),
                11.. => {
                    nodes = vec![both(&both(&nodes[0], &nodes[1]), &nodes[2]); 3];
                    before = nodes[node].0.clone();
nodes[node].0 = before.forget(1);
                }
                _ => if let Some(delta) = toggle(&before, kind, ["kv", "kv", "other"][dice % 3], ["a", "b"][dice % 2], now) {
                    nodes[node] = both(&nodes[node], &(delta.clone(), remembering(&delta)));
                },
            }
            let (schema, reference) = &nodes[node];
            prop_assert_eq!(shown(schema), shown(reference));
            tables.extend(schema.tables().map(|table| table.id));
            columns.extend(schema.tables().flat_map(|table| table.columns.iter().map(|it| (table.identity(), it.id))));
            prop_assert!(tables.iter().all(|id| schema.is_dropped(*id) == reference.is_dropped(*id)));
            for (table, column) in &columns {
                let Some((table, whole)) = schema.current(*table).zip(reference.current(*table)) else { continue };
                prop_assert_eq!([table.has_dropped(*column), table.dropped_ids().contains(*column)], [whole.has_dropped(*column); 2]);
            }
            let read = form::decode(&form::encode(schema).unwrap()).unwrap();
            prop_assert_eq!((&read, read.digest(), read.bytes(), shown(&read)), (schema, schema.digest(), schema.bytes(), shown(schema)));
            prop_assert_eq!(*schema == earlier.0, schema.digest() == earlier.0.digest());

            // A patch equals the join, also where the receiver has other changes; and the join has no order.
            let (other, patch) = (&nodes[dice % 3].0, schema.patch([&schema.touched_since(&before)]));
            let mut patched = joined(&joined(&earlier.0, other), &before);
            patched.apply([form::decode_patch(&form::encode_patch(&patch).unwrap()).unwrap()]);
            prop_assert_eq!(patched, joined(other, &joined(schema, &earlier.0)));
            past.push(nodes[node].clone());
        }
    }
}

#[test]
fn ten_times_the_history_leaves_a_schema_of_the_same_size() {
    for (kind, keyspace) in [(0, "other"), (1, "kv"), (2, "kv"), (3, "kv"), (4, "kv"), (5, "kv"), (6, "kv")] {
        let (mut schema, mut sizes) = (Schema::first(), Vec::new());
        for step in 1..600 {
            schema.join(toggle(&schema, kind, keyspace, &format!("n{:03}", step / 2), 1_000 + step).unwrap());
            while schema.wants_to_forget(4) {
                schema = schema.forget(4);
            }
            sizes.push(form::encode(&schema).unwrap().len());
        }
        let (early, late) = (sizes[..60].iter().max().unwrap(), sizes.iter().max().unwrap());
        assert!(late - early < 30, "only the digits of numbers may grow, but kind {kind} has {early} and {late} bytes");
    }
}

#[test]
fn a_schema_warns_before_its_bound_and_names_the_way_back() {
    let schema = Schema::first();
    assert!(schema.warnings(2 * schema.bytes()).is_empty());
    assert!(schema.warnings(schema.bytes() + 1).concat().contains("once every member is up"));
}
