//! The work of each phase. A seed draws their order, so each meets the tombstones and copies that others have left.

use super::{Story, TABLE, bounds::number, expiry};
use crate::{
    actions::{end_table, maintain::task, outage, write::writer},
    draw::writes::{LONG_TTL, Writer, batch_of},
    failure::Outcome,
    model::{keyspace::Table, ring::Names, schema::KEYSPACE},
};
use std::ops::Range;

/// The wide partition that was deleted before it was filled, and the one in which only ranges were.
const CLEARED: i64 = 1;
const WIDE: [i64; 2] = [CLEARED, 2];
/// The partitions of one row. Each is a write of its own, and they are more than a break may repeat.
const NARROW: Range<i64> = 100..1_500;
/// The node that is paused and stopped. It coordinates no write.
const LATE: &str = "n3";

#[derive(Clone, Copy)]
pub struct Phase {
    pub name: &'static str,
    pub run: fn(&mut Story) -> Outcome,
}

pub const SNAPSHOT: Phase = Phase { name: "snapshot", run: snapshot };

pub const PHASES: [Phase; 9] = [
    Phase { name: "many partitions", run: many_partitions },
    Phase { name: "refill", run: refill },
    Phase { name: "ranges", run: ranges },
    Phase { name: "old deletion", run: old_deletion },
    Phase { name: "paused replica", run: paused_replica },
    Phase { name: "absent replica", run: absent_replica },
    Phase { name: "maintenance", run: maintenance },
    Phase { name: "restore", run: restore },
    Phase { name: "expiry", run: expiry::run },
];

fn snapshot(story: &mut Story) -> Outcome {
    delete(story, CLEARED, None)?;
    for partition in WIDE {
        delete(story, partition, Some(10..story.width - 10))?;
        fill(story, (0..story.width).map(|row| [partition, row]))?;
    }
    // A snapshot has no replacements.
    story.changes.ranges.clear();
    story.settle()
}

fn many_partitions(story: &mut Story) -> Outcome {
    story.begin_bulk()?;
    fill(story, NARROW.map(|partition| [partition, 0]))?;
    story.settle()
}

/// A job clears a partition and fills it.
fn refill(story: &mut Story) -> Outcome {
    story.begin_bulk()?;
    delete(story, CLEARED, None)?;
    fill(story, (0..story.width).map(|row| [CLEARED, row]))?;
    story.readers.iter_mut().for_each(|reader| reader.halts = reader.is_slow);
    story.settle()
}

fn ranges(story: &mut Story) -> Outcome {
    for _ in 0..6 {
        let [partition, from] = any_row(story);
        let to = from + 1 + story.drill.dice.number(50);
        delete(story, partition, Some(from..to))?;
        update(story, 10)?;
    }
    story.settle()
}

/// A deletion with an old timestamp is a replacement that all rows survive.
fn old_deletion(story: &mut Story) -> Outcome {
    let partition = WIDE[1];
    story.drill.execute(&format!("DELETE FROM {KEYSPACE}.{TABLE} USING TIMESTAMP 1 WHERE k = {partition}"))?;
    let partitions = story.drill.table(TABLE).unwrap().log.replay(false);
    let places = partitions.iter().filter(|(key, _)| number(key) == partition).flat_map(|(_, it)| it.keys());
    story.changes.rows.extend(places.map(|place| ((partition, place.clustering.as_deref().map(number)), 0)));
    story.changes.ranges.insert(partition, 1);
    story.settle()
}

/// The feed's own reads repair a replica that is late, or turn to another.
fn paused_replica(story: &mut Story) -> Outcome {
    story.follow_live();
    story.changes.has_late_replica = true;
    for is_paused in [true, false].repeat(5) {
        story.drill.cluster.node_mut(LATE).set_paused(is_paused);
        update(story, 15)?;
    }
    story.drill.cluster.wait_agreed()?;
    task(&mut story.drill, "repair")?;
    story.settle()
}

/// A node gets half of the writes that it has missed as hints, and the others by repair.
fn absent_replica(story: &mut Story) -> Outcome {
    let names = Names::from([LATE.into()]);
    story.follow_live();
    story.changes.has_late_replica = true;
    outage::stop(&mut story.drill, &names)?;
    for coordinator in [1, 0] {
        story.drill.coordinator = coordinator;
        update(story, 40)?;
    }
    outage::bring_back(&mut story.drill, &names)?;
    task(&mut story.drill, "repair")?;
    story.settle()
}

/// Work that changes no row gives no event.
fn maintenance(story: &mut Story) -> Outcome {
    ["flush", "compact", "repair"].into_iter().try_for_each(|kind| task(&mut story.drill, kind))?;
    story.settle()
}

/// Each replica restores the rows with their old tombstones, and the consumers get them once.
fn restore(story: &mut Story) -> Outcome {
    story.begin_bulk()?;
    let log = story.drill.table(TABLE).unwrap().log.clone();
    end_table::end(&mut story.drill, TABLE, true, false)?;
    story.drill.succeed(&format!("table restore {KEYSPACE}.{TABLE}"))?;
    story.drill.cluster.wait_complete()?;
    log.writes().for_each(|write| story.changes.note(write));
    story.changes.rows.values_mut().for_each(|writes| *writes = 1);
    story.drill.table_mut(TABLE).log = log;
    story.settle()
}

/// Writes the first column of these rows, in batches.
fn fill(story: &mut Story, rows: impl Iterator<Item = [i64; 2]>) -> Outcome {
    let mut table = Table::new(story.drill.table(TABLE).unwrap().definition.clone(), 0, Names::new());
    table.definition.columns.truncate(1);
    let (rows, size) = (Vec::from_iter(rows), story.drill.dice.between(20, 100));
    story.drill.tell(format!("{} rows are written in batches of {size}, from {:?} on", rows.len(), rows[0]));
    rows.chunks(size).try_for_each(|rows| {
        let mut writer = Writer { table: &table, ..writer(&mut story.drill, TABLE) };
        let batch = batch_of("UNLOGGED ", rows.iter().map(|row| writer.upsert_at(*row, None, false)).collect());
        story.write(batch)
    })
}

/// Changes single rows of the wide partitions, some of them several times.
fn update(story: &mut Story, count: usize) -> Outcome {
    let mut row = any_row(story);
    (0..count).try_for_each(|_| {
        let [moves, deletes, expires, has_statics] = [70, 10, 20, 10].map(|chance| story.drill.dice.percent(chance));
        row = if moves { any_row(story) } else { row };
        let mut writer = writer(&mut story.drill, TABLE);
        let statement = if deletes {
            writer.delete_at(row)
        } else {
            writer.upsert_at(row, expires.then_some(LONG_TTL), has_statics)
        };
        story.write(statement)
    })
}

fn delete(story: &mut Story, partition: i64, rows: Option<Range<i64>>) -> Outcome {
    let statement = writer(&mut story.drill, TABLE).delete_within(partition, rows);
    story.drill.tell(statement.text.clone());
    story.write(statement)
}

fn any_row(story: &mut Story) -> [i64; 2] {
    [story.drill.dice.pick(&WIDE), story.drill.dice.number(usize::try_from(story.width).unwrap())]
}
