//! Writes that are in flight while their table is truncated or dropped. Each has a partition of its own, so the rows
//! tell on which side it fell.

use super::write;
use crate::{
    check::Reader,
    consumer::now,
    draw::writes::Statement,
    drill::Drill,
    failure::{Failure, Outcome},
    model::rows::{Log, Write},
    world::{
        node::connect,
        requests::{Answer, Requests},
    },
};
use kula_cql_protocol::{
    client::{Blocking, ClientError},
    protocol::ErrorKind,
};
use std::{
    collections::BTreeSet,
    sync::{
        Barrier,
        atomic::{AtomicU8, Ordering::SeqCst},
    },
};

const CLIENTS: usize = 8;
const STATEMENTS_PER_CLIENT_MAX: usize = 16;

/// The phases of the statement that ends the table.
const BEFORE: u8 = 0;
const DURING: u8 = 1;
const AFTER: u8 = 2;

/// A write that was not refused.
pub struct Raced {
    write: Write,
    is_acknowledged: bool,
    began: u8,
    ended: u8,
}

/// Runs a statement that ends a table while clients write to it through all running nodes.
pub fn against(drill: &mut Drill, name: &str, ending: &str) -> Outcome<Vec<Raced>> {
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let node = drill.cluster.up().cycle().nth(client).unwrap();
        let cql = (connect(&node.address).map_err(|error| Failure::Stuck(error.to_string()))?, node.requests());
        let mut writer = write::writer(drill, name);
        clients.push((cql, Vec::from_iter((0..STATEMENTS_PER_CLIENT_MAX).map(|_| writer.racing()))));
    }
    drill.tell(format!("{CLIENTS} clients keep writing, such as {}", clients[0].1[0].text));
    let (phase, started) = (&AtomicU8::new(BEFORE), &Barrier::new(CLIENTS + 1));
    std::thread::scope(|scope| {
        let spawn = |(cql, statements)| scope.spawn(move || send(&cql, statements, phase, started));
        let threads = Vec::from_iter(clients.into_iter().map(spawn));
        started.wait();
        phase.store(DURING, SeqCst);
        let outcome = drill.execute(ending);
        phase.store(AFTER, SeqCst);
        let raced = Vec::from_iter(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
        for it in &raced {
            drill.count_if(it.began != AFTER && it.ended != BEFORE, "writes in flight at a truncate or drop");
            drill.count_if(!it.is_acknowledged, "writes in flight that timed out");
        }
        outcome.map(|_| raced)
    })
}

fn send(
    (cql, requests): &(Blocking, Requests),
    statements: Vec<Statement>,
    phase: &AtomicU8,
    started: &Barrier,
) -> Vec<Raced> {
    let mut raced = Vec::new();
    for (index, statement) in statements.into_iter().enumerate() {
        let began = phase.load(SeqCst);
        let sent = now();
        let answer = cql.query(&statement.text);
        let (is_acknowledged, ended) = (answer.is_ok(), phase.load(SeqCst));
        requests.note(&statement.text, sent, Answer::of(&answer));
        if index == 0 {
            started.wait();
        }
        if !answer.is_err_and(|error| has_changed_nothing(&error)) {
            raced.extend(statement.writes.into_iter().map(|write| Raced { write, is_acknowledged, began, ended }));
        }
        if began == AFTER || !is_acknowledged {
            break;
        }
    }
    raced
}

fn has_changed_nothing(error: &ClientError) -> bool {
    matches!(error.kind(), Some(ErrorKind::Invalid | ErrorKind::Unavailable { .. } | ErrorKind::Overloaded))
}

/// Enters the writes into the log of the ended generation, and into the table if a truncate has left one.
pub fn settle(drill: &mut Drill, name: &str, raced: Vec<Raced>, old: &mut Log) -> Outcome {
    let Some(table) = drill.table(name) else {
        raced.into_iter().for_each(|it| old.push(Write { is_certain: it.is_acknowledged, ..it.write }));
        return Ok(());
    };
    let (reader, mut new) = (Reader { level: drill.level(), ..drill.reader(name) }, Log::default());
    let columns = table.definition.partition_columns;
    let found = BTreeSet::from_iter(reader.rows("")?.into_iter().map(|row| row[..columns].to_vec()));
    for Raced { write, is_acknowledged, began, ended } in raced {
        let (may_be_old, may_be_new) = (began != AFTER, ended != BEFORE || !is_acknowledged);
        let is_new = !may_be_old || (may_be_new && found.contains(&reader.key_texts(&write.partition)));
        // A write that is sent again leaves a copy on each side. The union of the logs has it once, as a restore must.
        if may_be_old && !(is_new && is_acknowledged && table.definition.has_counters()) {
            old.push(Write { is_certain: is_acknowledged && !is_new, ..write.clone() });
        }
        if is_new || !is_acknowledged {
            // A truncate takes the earlier parts of a batch, so the table itself may have half of it.
            new.push(Write { is_certain: is_acknowledged, batch: None, ..write });
        }
    }
    drill.table_mut(name).log = new;
    write::note_outage(drill, name);
    drill.reader(name).scan()
}
