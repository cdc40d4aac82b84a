//! The tables of a story, and their writes.
//!
//! An SSTable moves whole only if it lies within one moving range, as most do on a large node. Small SSTables span the whole
//! ring, so the *narrow* tables have keys of only one ring partition each.

use super::{Story, replicas};
use crate::{
    actions::{create, write},
    draw::writes::{Statement, batch_of},
    drill::Drill,
    failure::{Failure, Outcome},
    model::{
        keyspace::Keyspace,
        ring::Replication,
        schema::{Column, Definition, KEYSPACE, KeyColumn},
        value::{Type, Value},
    },
};
use std::collections::BTreeSet;

/// The table with rows in every ring partition.
pub const SPREAD: &str = "spread";
const NARROW: [&str; 2] = ["narrow1", "narrow2"];
const SPREAD_KEYS: i64 = 100;
/// The rows of a narrow table. They make most of the bytes that a run of the drill moves.
const NARROW_ROWS: usize = 800;
const BATCH_ROWS: usize = 200;

pub fn create(story: &mut Story, replication: Replication) -> Outcome {
    let drill = &mut story.drill;
    drill.execute(&format!("CREATE KEYSPACE {KEYSPACE} WITH replication = {}", replication.cql()))?;
    drill.keyspace = Some(Keyspace::new(replication));
    drill.cluster.check_replicas(replication)?;
    create::table(drill)?;
    [SPREAD].into_iter().chain(NARROW).try_for_each(|name| create::create_table(drill, name, plain()))?;
    fill(drill, SPREAD, (0..SPREAD_KEYS).map(|key| [key, 0]).collect())?;
    replicas::learn_tokens(story)?;
    let Story { drill, tokens } = story;
    for name in NARROW {
        let partition_of = |key: i64| drill.cluster.ring().partition_of(tokens[SPREAD][&vec![key.to_string()]]);
        let chosen = partition_of(drill.dice.number(usize::try_from(SPREAD_KEYS).unwrap()));
        let keys = Vec::from_iter((0..SPREAD_KEYS).filter(|key| partition_of(*key) == chosen));
        fill(drill, name, (0..).flat_map(|row| keys.iter().map(move |key| [*key, row])).take(NARROW_ROWS).collect())?;
    }
    replicas::learn_tokens(story)
}

/// Deletes, overwrites and adds rows in every table, each within the keys that it has.
pub fn change(story: &mut Story) -> Outcome {
    let drill = &mut story.drill;
    for name in drill.table_names() {
        if name != SPREAD && !NARROW.contains(&name.as_str()) {
            write::burst(drill, &name, 9)?;
            continue;
        }
        let keys = BTreeSet::from_iter(drill.table(&name).unwrap().log.writes().map(|it| it.partition[0].clone()));
        for _ in 0..6 {
            let Some(Value::Int(key)) = drill.dice.any(keys.iter().cloned()) else { continue };
            let (row, choice) = (drill.dice.number(if name == SPREAD { 2 } else { 80 }), drill.dice.below(8));
            let mut writer = write::writer(drill, &name);
            let statement = match choice {
                0 => writer.delete_within(key, None),
                1 => writer.delete_within(key, Some(row..row + 5)),
                2..4 => writer.delete_at([key, row]),
                _ => writer.upsert_at([key, row], None, false),
            };
            write::apply(drill, &name, statement)?;
        }
    }
    replicas::learn_tokens(story)
}

fn plain() -> Definition {
    let key = ["k", "c"].map(|name| KeyColumn { name: name.into(), ty: Type::Int, is_descending: false });
    let column = |(name, ty): (&str, _)| Column {
        name: name.into(),
        ty,
        is_unfrozen: false,
        is_static: false,
        is_indexed: false,
    };
    let columns = [("n", Type::BigInt), ("v", Type::Text)].map(column);
    Definition { key: key.into(), partition_columns: 1, columns: columns.into(), default_ttl: 0, short_grace: Some(0) }
}

/// The timestamp is old, because a healing copies no SSTable whole that has a write of the last hour.
fn fill(drill: &mut Drill, name: &str, rows: Vec<[i64; 2]>) -> Outcome {
    drill.tell(format!("{} rows are written into {name}", rows.len()));
    for rows in rows.chunks(BATCH_ROWS) {
        let mut writer = write::writer(drill, name);
        let parts = rows.iter().map(|row| writer.upsert_at(*row, None, false)).collect();
        let Statement { text, writes, .. } = batch_of("UNLOGGED ", parts);
        let text = text.replacen("BATCH", "BATCH USING TIMESTAMP 1000", 1);
        drill.node().query(&text, drill.level()).map_err(|error| Failure::Stuck(format!("filling {name}: {error}")))?;
        writes.into_iter().for_each(|write| drill.table_mut(name).log.push(write));
    }
    Ok(())
}
