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
        rows::{Cell, Change, Place, Write},
        schema::{Column, Definition, KEYSPACE, KeyColumn},
        value::{Type, Value},
    },
};
use std::collections::BTreeSet;

/// The table with rows in every ring partition.
pub const SPREAD: &str = "spread";
const NARROW: [&str; 2] = ["narrow", OLD];
/// The narrow table whose timestamps are all old. A healing copies no SSTable whole that has a write of the last hour.
const OLD: &str = "narrow_old";
const SPREAD_KEYS: i64 = 100;
/// The rows of a narrow table, and the letters of each. They make most of the bytes that a run of the drill moves.
const NARROW_ROWS: usize = 400;
const NARROW_LETTERS: usize = 1_000;
const BATCH_ROWS: usize = 25;

pub fn create(story: &mut Story, replication: Replication) -> Outcome {
    let drill = &mut story.drill;
    drill.execute(&format!("CREATE KEYSPACE {KEYSPACE} WITH replication = {}", replication.cql()))?;
    drill.keyspace = Some(Keyspace::new(replication));
    drill.cluster.check_replicas(replication)?;
    create::table(drill)?;
    [SPREAD].into_iter().chain(NARROW).try_for_each(|name| create::create_table(drill, name, plain()))?;
    fill(drill, SPREAD, (0..SPREAD_KEYS).map(|key| [key, 0]).collect(), 4)?;
    replicas::learn_tokens(story)?;
    let Story { drill, tokens } = story;
    for name in NARROW {
        let partition_of = |key: i64| drill.cluster.ring().partition_of(tokens[SPREAD][&vec![key.to_string()]]);
        let chosen = partition_of(drill.dice.number(usize::try_from(SPREAD_KEYS).unwrap()));
        let keys = Vec::from_iter((0..SPREAD_KEYS).filter(|key| partition_of(*key) == chosen));
        fill(
            drill,
            name,
            (0..).flat_map(|row| keys.iter().map(move |key| [*key, row])).take(NARROW_ROWS).collect(),
            NARROW_LETTERS,
        )?;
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
            let (row, choice) = (drill.dice.number(if name == SPREAD { 2 } else { 30 }), drill.dice.below(8));
            let mut writer = write::writer(drill, &name);
            let statement = match choice {
                0 => writer.delete_within(key, None),
                1 => writer.delete_within(key, Some(row..row + 5)),
                2..4 => writer.delete_at([key, row]),
                _ => writer.upsert_at([key, row], None, false),
            };
            let statement = if name == OLD { backdated(vec![statement]) } else { statement };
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

/// A batch whose timestamp is the serial number of its last write, so it is decades old and in order with the others.
fn backdated(parts: Vec<Statement>) -> Statement {
    let batch = batch_of("UNLOGGED ", parts);
    let begin = format!("BATCH USING TIMESTAMP {}", batch.writes.last().unwrap().serial);
    Statement { text: batch.text.replacen("BATCH", &begin, 1), ..batch }
}

fn fill(drill: &mut Drill, name: &str, rows: Vec<[i64; 2]>, letters: usize) -> Outcome {
    drill.tell(format!("{} rows are written into {name}", rows.len()));
    for rows in rows.chunks(BATCH_ROWS) {
        let Statement { text, writes, .. } =
            backdated(rows.iter().map(|row| update(drill, name, *row, letters)).collect());
        drill.node().query(&text, drill.level()).map_err(|error| Failure::Stuck(format!("filling {name}: {error}")))?;
        writes.into_iter().for_each(|write| drill.table_mut(name).log.push(write));
    }
    Ok(())
}

/// The write of drawn letters, which no compression shortens much.
fn update(drill: &mut Drill, name: &str, [key, row]: [i64; 2], letters: usize) -> Statement {
    let value = String::from_iter((0..letters).map(|_| char::from(drill.dice.pick(b"abcdefghijklmnopqrstuvwxyz"))));
    let text = format!("UPDATE {KEYSPACE}.{name} SET v = '{value}' WHERE k = {key} AND c = {row}");
    let place = Place { clustering: Some(vec![Value::Int(row)]), column: "v".into() };
    let write = Write {
        serial: drill.next_serial(),
        partition: vec![Value::Int(key)],
        changes: vec![Change::Put { place, path: Value::Null, cell: Cell { value: Value::Text(value), ttl: 0 } }],
        is_certain: true,
        is_racing: false,
        batch: None,
        doubtful: Vec::new(),
    };
    Statement { text, writes: vec![write], is_applied: None }
}
