//! Cells, elements and rows expire while the consumers read nothing. Each mirror must predict what `SELECT` shows meanwhile.

use super::{Story, TABLE, bounds::number};
use crate::{
    actions::write::writer,
    check::Reader,
    consumer::{Micros, Mirror, now},
    draw::writes::LONG_TTL,
    failure::Outcome,
    model::rows::{SHORT_TTL_MAX, rows_of},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const PARTITION: i64 = 3;
const ROWS: usize = 20;
const WRITES: usize = 60;
/// The most by which the cluster's clock, which the nodes estimate, is taken to differ from the drill's.
const CLOCK_ERROR: Micros = 400_000;
const READ_EVERY: Duration = Duration::from_millis(300);

/// The texts of the columns, by clustering value and position.
type Texts = BTreeMap<(String, usize), String>;

pub fn run(story: &mut Story) -> Outcome {
    for _ in 0..WRITES {
        let dice = &mut story.drill.dice;
        let ttl = dice.pick(&[None, Some(LONG_TTL), Some(SHORT_TTL_MAX - 2), Some(SHORT_TTL_MAX)]);
        let row = [PARTITION, dice.number(ROWS)];
        let statement = writer(&mut story.drill, TABLE).upsert_at(row, ttl, true);
        story.write(statement)?;
    }
    // An expiry is rounded up to a second.
    let all_expired = now() + Micros::from(SHORT_TTL_MAX + 1) * 1_000_000 + CLOCK_ERROR;
    story.consume()?;
    let mut faults = Vec::new();
    loop {
        let is_last = now() > all_expired;
        if faults.is_empty() {
            faults = wrong_predictions(story)?;
            story.drill.count("backlog: reads that the mirrors had to predict");
        }
        if is_last {
            break;
        }
        std::thread::sleep(READ_EVERY);
    }
    story.faults.extend(faults);
    story.compare();
    Ok(())
}

/// Reads the partition once. A value is judged unless its mirror expects it to change during the read.
fn wrong_predictions(story: &Story) -> Outcome<Vec<String>> {
    let (table, began) = (story.drill.reader(TABLE), now());
    let found = texts(&table, table.rows(&format!("WHERE k = {PARTITION}"))?);
    let times = [began - CLOCK_ERROR, now() + CLOCK_ERROR];
    let faults = story.readers.iter().filter_map(|reader| {
        let [before, after] = times.map(|time| predicted(&table, &reader.mirror, time));
        let mut places = BTreeSet::from_iter(before.keys().chain(found.keys())).into_iter();
        let place = places.find(|it| before.get(it) == after.get(it) && before.get(it) != found.get(it))?;
        let (predicted, shown) = (before.get(place), found.get(place));
        Some(format!(
            "expiry: {reader} predicts {predicted:?} in row {} at {began}, and SELECT shows {shown:?}",
            place.0
        ))
    });
    Ok(faults.collect())
}

fn predicted(table: &Reader, mirror: &Mirror, time: Micros) -> Texts {
    let partitions = mirror.at(time, |key| number(key) == PARTITION);
    let rows = partitions.iter().flat_map(|(key, partition)| rows_of(&table.table.definition, key, partition));
    texts(table, rows.map(|row| table.shown(&row)).collect())
}

fn texts(table: &Reader, rows: Vec<Vec<String>>) -> Texts {
    let columns = table.table.definition.key.len() + table.table.definition.columns.len();
    rows.iter().flat_map(|row| (0..columns).map(|index| ((row[1].clone(), index), row[index].clone()))).collect()
}
