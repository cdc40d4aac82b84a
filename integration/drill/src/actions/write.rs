//! Writes, deletes, batches and conditions, one after the other.

use super::{Action, when};
use crate::{
    draw::writes::{Statement, Writer},
    drill::Drill,
    failure::{Outcome, wrong},
    model::rows::SHORT_TTL,
};
use std::time::Duration;

pub const WRITE: Action = Action {
    weight: |drill| when(drill.has_tables(), 12),
    run: |drill| {
        let name = drill.any_table();
        burst(drill, &name, 10)?;
        drill.reader(&name).scan()
    },
    is_optional: false,
};

/// Runs up to `most` statements, and at least a third of that.
pub fn burst(drill: &mut Drill, name: &str, most: usize) -> Outcome {
    for _ in 0..drill.dice.between(most.div_ceil(3), most) {
        let statement = writer(drill, name).any();
        apply(drill, name, statement)?;
    }
    if drill.dice.percent(4) && !drill.table(name).unwrap().definition.has_counters() {
        let statement = writer(drill, name).expiring();
        apply(drill, name, statement)?;
        // An expiry is rounded up to a second.
        std::thread::sleep(Duration::from_secs(u64::from(SHORT_TTL)) + Duration::from_millis(1_100));
        drill.count("writes that expired");
    }
    Ok(())
}

pub fn writer<'a>(drill: &'a mut Drill, name: &'a str) -> Writer<'a> {
    let table = &drill.keyspace.as_ref().unwrap().tables[name];
    Writer { dice: &mut drill.dice, serial: &mut drill.serial, name, table }
}

/// Notes that a node has missed writes of a table, if one is down.
pub fn note_outage(drill: &mut Drill, name: &str) {
    if !drill.cluster.is_whole() {
        drill.is_even = false;
        drill.table_mut(name).has_hints = true;
    }
}

pub fn apply(drill: &mut Drill, name: &str, statement: Statement) -> Outcome {
    drill.note_moment();
    let answer = drill.execute(&statement.text)?;
    if let Some(is_applied) = statement.is_applied {
        drill.count("writes with a condition");
        if !answer[0][0].eq_ignore_ascii_case(&is_applied.to_string()) {
            return wrong(format!("the condition must answer {is_applied}, and answered {answer:?}"));
        }
    }
    drill.count("writes");
    note_outage(drill, name);
    statement.writes.into_iter().for_each(|write| drill.table_mut(name).log.push(write));
    drill.note_history();
    drill.note_moment();
    Ok(())
}
