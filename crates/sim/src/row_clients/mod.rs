//! Clients of a table with clustering columns, as CQL's are: changes of rows, pages, scans and logged batches, all through
//! coordinators (`docs/mechanism/simulation.md`, "Rows").
//!
//! Seeds with rows are a separate series (`Plan::with_rows`), so that those of keys and values keep their histories.

mod batches;
mod changes;
mod conditions;
mod model;
mod options;
mod plan;
mod reads;
mod searches;
mod typed;
mod typed_oracle;
mod views;
mod writes;

use crate::{
    client::refuse,
    oracle::KeyId,
    plan::{Command, Operation, Plan},
    process::{Message, Queue},
    refused,
    time::Micros,
    world::{AnswerQueue, World},
};
use batches::Batches;
use kula_actor::{Lost, Reply};
use kula_clock::Random;
use kula_coordinator::{
    CoordinatorError, Counted, RowsAnswer, ScanRowsAnswer, SearchAnswer, WriteAnswer, machine::Event,
};
use kula_placement::Mode;
use kula_schema::Table;
use kula_types::{Consistency, Mono, PartitionKey};
pub(crate) use model::{hidden_by, split_by};
use options::PageOptions;
pub use plan::{
    MET, MET_WITH_INDEXES, MET_WITH_READS, MET_WITH_TYPES, SEGMENT_BYTES_MIN, TableCommand, definitions, plan_for,
};
use reads::Reads;
use std::{sync::Arc, time::Duration};
use writes::Writes;

/// The table with clustering, static and collection columns.
pub const EVENTS: &str = "events";
/// The table of maps, in plans with types.
pub const TYPED: &str = "typed";
/// The table of conditional writes, in plans with Paxos.
pub const DECIDED: &str = "decided";
/// The log of batches.
pub const BATCH_LOG: &str = kula_schema::BATCH_LOG_TABLE;
/// First number of the requests that are no operation of the plan: parts of batches, and the checker's reads.
const OWN_REQUESTS_FROM: usize = 1_000_000;

/// An answer of a coordinator. The error is None if the process is gone.
type CoordinatorResult<T> = Result<T, Option<CoordinatorError>>;

enum CoordinatorAnswer {
    Write(CoordinatorResult<WriteAnswer>),
    Page(CoordinatorResult<RowsAnswer>),
    Scan(CoordinatorResult<ScanRowsAnswer>),
    Search(CoordinatorResult<SearchAnswer>),
    ViewSearch(CoordinatorResult<SearchAnswer>),
    /// A scan of one slot of the log of batches.
    Slot(CoordinatorResult<ScanRowsAnswer>),
    Decided(CoordinatorResult<kula_paxos::Decided>),
    /// A scan of the log of batches, by this machine.
    Log(usize, kula_types::Token, CoordinatorResult<ScanRowsAnswer>),
}

/// The node and the options of a request.
#[derive(Clone, Copy, Debug)]
struct Request {
    /// The number by which oracle and trace know the request.
    number: usize,
    machine: usize,
    level: Consistency,
    within: Micros,
}

pub struct RowClients {
    answers: AnswerQueue<CoordinatorAnswer>,
    writes: Writes,
    reads: Reads,
    searches: searches::Searches,
    views: views::Views,
    batches: Batches,
    conditions: conditions::Conditions,
    typed: typed::Typed,
    next_number: usize,
    /// `World::losses` at the last look.
    losses: u64,
}

impl RowClients {
    pub fn new(plan: &Plan) -> RowClients {
        RowClients {
            answers: AnswerQueue::default(),
            writes: Writes::default(),
            reads: Reads::new(plan.is_calm()),
            searches: searches::Searches::default(),
            views: views::Views::default(),
            batches: Batches::default(),
            conditions: conditions::Conditions::default(),
            typed: typed::Typed::default(),
            next_number: OWN_REQUESTS_FROM,
            losses: 0,
        }
    }

    /// Begins an operation of the plan. False if it is for other clients.
    pub fn begin(&mut self, world: &mut World, number: usize) -> bool {
        let Some(&Operation { command: Command::Table { command, seed }, client, machine, level, within, .. }) =
            world.plan.operations.get(number)
        else {
            return false;
        };
        if !world.serves(machine) {
            world.trace.count("operations: nobody there");
            return true;
        }
        world.trace.count("operations");
        let (request, random) = (Request { number, machine, level, within }, &mut Random::new(seed));
        match command {
            TableCommand::Write => self.write_some(world, request, client, random),
            TableCommand::WriteFarAhead => self.write_arbitrary(world, request, random),
            TableCommand::Repeat => self.repeat(world, machine, random),
            TableCommand::Page => self.read_some(world, request, client, PageOptions::default(), random),
            TableCommand::PageWithOptions => {
                let options = PageOptions::drawn(world, request, random);
                self.read_some(world, request, client, options, random);
            }
            TableCommand::View => self.search_view(world, request, client, random),
            TableCommand::Scan => self.scan(world, request, client, random),
            TableCommand::Search => self.search(world, request, client, random),
            TableCommand::Reindex => searches::reindex(world, machine, random),
            TableCommand::Batch => self.batch(world, request, random),
            TableCommand::DeleteBatched => self.delete_batched(world, request, random),
            TableCommand::Conditional => {
                self.decide(world, request, random.below(conditions::PARTITIONS), random.percent(80))
            }
            TableCommand::Typed => self.change_typed(world, machine, random),
            TableCommand::Replay => self.search_log(world, machine, kula_types::Token::MIN..=kula_types::Token::MAX),
        }
        true
    }

    /// Judges what came back, and lets batches go on.
    pub fn end(&mut self, world: &mut World) {
        if std::mem::replace(&mut self.losses, world.losses) != world.losses {
            self.writes.forget_acknowledged();
            self.reads.void();
            self.searches.void();
            self.views.void();
        }
        for (number, answer) in self.answers.take() {
            let Some(answer) = self.typed.answered(number, answer) else { continue };
            match answer {
                CoordinatorAnswer::Write(answer) => {
                    self.batches.answered(number, answer.as_ref().map(|_| None).map_err(drop));
                    self.written(world, number, answer);
                }
                CoordinatorAnswer::Page(answer) => self.page_read(world, number, answer),
                CoordinatorAnswer::Decided(answer) => self.conditions.answered(world, number, answer),
                CoordinatorAnswer::Scan(answer) => self.scanned(world, number, answer),
                CoordinatorAnswer::Search(answer) => self.searches.answered(world, number, answer),
                CoordinatorAnswer::ViewSearch(answer) => self.views.answered(world, number, answer),
                CoordinatorAnswer::Slot(answer) => self.slot_read(world, number, answer),
                CoordinatorAnswer::Log(machine, through, answer) => self.log_searched(world, machine, through, answer),
            }
        }
        self.advance_batches(world);
        self.advance_typed(world);
    }

    /// Whether an answer or a batch is awaited.
    pub fn is_busy(&self) -> bool {
        self.reads.is_busy() || self.batches.is_busy() || self.typed.is_busy() || self.conditions.is_busy()
    }

    /// Whether a key is of these clients' tables.
    pub fn owns(world: &World, (table, _): &KeyId) -> bool {
        world
            .oracle
            .tables
            .get(table)
            .is_some_and(|table| [EVENTS, BATCH_LOG, TYPED, DECIDED].contains(&table.name.as_str()))
    }

    fn own_request(&mut self, machine: usize, level: Consistency) -> Request {
        self.next_number += 1;
        Request { number: self.next_number, machine, level, within: 5 * crate::time::SECOND }
    }

    /// As `reply`, for a page of rows whose figures do not matter.
    fn page_reply<T: Send + 'static>(
        &self,
        number: usize,
        wrap: impl FnOnce(CoordinatorResult<T>) -> CoordinatorAnswer + Send + 'static,
    ) -> Reply<Result<Counted<T>, CoordinatorError>> {
        self.reply(number, move |answer: CoordinatorResult<Counted<T>>| wrap(answer.map(|it| it.page)))
    }

    fn reply<T: Send + 'static>(
        &self,
        number: usize,
        wrap: impl FnOnce(CoordinatorResult<T>) -> CoordinatorAnswer + Send + 'static,
    ) -> Reply<Result<T, CoordinatorError>> {
        let answers = self.answers.clone();
        Reply::new(move |answer: Result<Result<T, CoordinatorError>, Lost>| {
            answers.put(number, wrap(answer.map_or(Err(None), |answer| answer.map_err(Some))));
        })
    }
}

impl Request {
    /// Hands the request to the coordinator of a key. `event` gets the time of now, and the deadline.
    fn hand_over(self, world: &mut World, key: Option<&PartitionKey>, event: impl FnOnce(Mono, Mono) -> Event) {
        world.handing_over = Some(self.number);
        let (cap, machine) = (world.mailbox_max, &world.machines[self.machine]);
        let index = key.zip(machine.process.as_ref()).map_or(0, |(key, process)| process.coordinator_of(key));
        let depth = machine.scheduler.waiting(Queue::Coordinator(index));
        world.step(self.machine, |process, step| {
            let event = event(process.now(), process.now().after(Duration::from_micros(self.within)));
            if cap.is_some_and(|cap| depth >= cap) {
                return refuse(event, depth);
            }
            process.handle(Message::Coordinator { index, event: Box::new(event) }, step);
        });
        world.handing_over = None;
    }

    /// Owners that must answer, by the ring of the node that is asked.
    fn need(self, world: &World) -> usize {
        world.fewest_needed(self.machine, self.level)
    }

    fn is_repair_blocking(self, world: &World) -> bool {
        let (process, keyspace) = (world.machines[self.machine].process.as_ref(), &table(world, EVENTS).keyspace);
        process
            .and_then(|process| process.ring.settings(keyspace))
            .is_some_and(|settings| settings.read_repair.is_blocking())
    }

    /// Owners that are certain to take part. In sloppy mode, and at the level `any`, fallbacks may stand in for all.
    fn owners_met(self, world: &World) -> usize {
        if world.plan.mode == Mode::Sloppy || self.level == Consistency::Any { 0 } else { self.need(world) }
    }
}

/// A table that every cluster with these clients has.
fn table(world: &World, name: &str) -> Arc<Table> {
    let found = world.oracle.tables.values().find(|table| table.name.as_str() == name);
    Arc::clone(found.unwrap_or_else(|| unreachable!("the cluster has formed with the table {name}")))
}

/// Counts and tells a failure.
fn failed(world: &mut World, number: usize, what: &'static str, error: Option<&CoordinatorError>) {
    world.trace.count(what);
    error.into_iter().for_each(|error| world.met(refused::coordinator(error)));
    let text = || error.map_or_else(|| "its process is gone".into(), ToString::to_string);
    world.trace.line(world.now, || format!("op {number}: {}", text()));
}
