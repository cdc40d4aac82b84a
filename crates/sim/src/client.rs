//! The clients: they hand a plan's operations to coordinators, remember what they were told, and have the oracle judge it.

use crate::{
    client_write::{ClientWrite, RetryableWrite},
    history::History,
    levels::Demands,
    members,
    oracle::{Dated, Expectation, KeyId, Made, is_strict_quorum},
    plan::{Command, Operation, Plan, TABLE_NAMES},
    process::{Message, Queue},
    refused,
    rows::{self, Question, RowCommand},
    run::{BUCKET, KEYSPACE, REGISTERS, ROWS, name_of},
    time::{self, Micros},
    value_tags::{operation_of, operations_of, shown},
    world::{AnswerQueue, World},
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_catalog::{CatalogError, Changed, Command as SchemaChange};
use kula_clock::Random;
use kula_coordinator::{Applied, CoordinatorError, machine::Event};
use kula_kv::{Change, Found, KvError, Read, ReadAnswer, Scan, ScanAnswer, Target, Translator, Write, WriteAnswer};
use kula_placement::{KeyspaceSettings, Mode, ReadRepair};
use kula_schema::{TableDefinition, TableKind, TableOptions};
use kula_types::{Consistency, Key, Name, Overload, PartitionKey, TableId};
use std::{collections::BTreeMap, time::Duration};

/// Number of tries of a write with an idempotency key.
const TRIES: usize = 2;
/// Keys that many write of which a scan is judged too: as many as a plan has.
const REGISTERS_LISTED: usize = 8;

/// The answer to a client. `None` inside: the process is gone, and whether the request was served is unknown.
pub enum ClientAnswer {
    Write(Result<WriteAnswer, Option<KvError>>),
    Read(Result<ReadAnswer, Option<KvError>>),
    Scan(Result<ScanAnswer, Option<KvError>>),
    Schema(Result<Changed, Option<CatalogError>>),
    Rows(rows::Served),
}

/// An operation under way or over.
struct OperationState {
    machine: usize,
    client: usize,
    key: Option<KeyId>,
    level: Consistency,
    wall: i64,
    expectation: Option<Expectation>,
    /// Keys that a scan must show.
    listed: Vec<Expectation>,
    after: Option<PartitionKey>,
    /// The answer said that nothing was applied.
    is_denied: bool,
    /// The node's schema awaited confirmation when the operation began.
    was_unconfirmed: bool,
    answer: Option<ClientAnswer>,
    read_repair: ReadRepair,
    need: usize,
    demands: Option<Demands>,
    /// The request that is tried again if its fate is unknown, and the number of tries left.
    again: Option<(RetryableWrite, usize)>,
    /// Number of mutations that were sent for it before its last try.
    sends_before: u64,
    dated: Dated,
    /// For a write to a register that the client did not date: the write that was acknowledged before it began.
    before: Option<(Key, usize)>,
}

impl OperationState {
    /// The lowest and the highest time by which values may have expired for this operation.
    fn walls(&self, world: &World) -> (i64, i64) {
        let (now, ahead) = (world.time_at(self.machine), world.time_ahead_max());
        let once = if ahead > 0 { time::WallClock::default().at(world.now) + ahead } else { now };
        (now.min(self.wall), now.max(self.wall).max(once))
    }
}

pub struct Clients {
    answers: AnswerQueue<ClientAnswer>,
    going: BTreeMap<usize, OperationState>,
    /// The context of each client's last read of each key.
    contexts: BTreeMap<(usize, KeyId), String>,
    /// For each context: the operations whose values its answer showed.
    shown: BTreeMap<String, Vec<usize>>,
    /// Keys that were added, in order, by table.
    added: BTreeMap<TableId, Vec<PartitionKey>>,
    scans: BTreeMap<(usize, bool), PartitionKey>,
    next: usize,
    /// Tables that somebody asked to drop.
    dropped: Vec<Name>,
    canary: bool,
    losses: u64,
    row_seq: u64,
    questions: BTreeMap<usize, Question>,
    /// Writes with an idempotency key that were answered, in order.
    repeatable: Vec<(usize, RetryableWrite)>,
    pub history: History,
}

impl Clients {
    pub fn new(plan: &Plan) -> Clients {
        Clients {
            answers: AnswerQueue::default(),
            going: BTreeMap::new(),
            contexts: BTreeMap::new(),
            shown: BTreeMap::new(),
            added: BTreeMap::new(),
            scans: BTreeMap::new(),
            next: plan.operations.len(),
            dropped: Vec::new(),
            canary: plan.is_canary,
            losses: 0,
            row_seq: 0,
            questions: BTreeMap::new(),
            repeatable: Vec::new(),
            history: History::default(),
        }
    }

    pub fn answer(&self, operation: usize) -> Option<&ClientAnswer> {
        self.going.get(&operation)?.answer.as_ref()
    }

    /// If data was lost that somebody had been told of, nothing can be said of reads that are under way.
    pub fn losses(&mut self, world: &mut World) {
        if std::mem::replace(&mut self.losses, world.losses) != world.losses {
            world.void_lost_promises();
            self.questions.clear();
            for going in self.going.values_mut().filter(|going| going.answer.is_none()) {
                going
                    .expectation
                    .iter_mut()
                    .chain(&mut going.listed)
                    .for_each(|expectation| expectation.is_void = true);
            }
        }
    }

    pub fn begin(&mut self, world: &mut World, index: usize) {
        let Some(operation) = world.plan.operations.get(index).cloned() else { return };
        let machine = operation.machine;
        if !world.serves(machine) {
            self.history.nobody_there(world, index);
            return world.trace.count("operations: nobody there");
        }
        world.trace.count("operations");
        if let Command::Repeat { back } = operation.command {
            return self.repeat(world, machine, back);
        }
        if let Command::Members(command) = operation.command {
            return members::change_members(world, index, machine, command);
        }
        let Operation { client, level, within, .. } = operation;
        let (table, causal) = match operation.command {
            Command::Add { causal } => (if causal { BUCKET } else { REGISTERS }, causal),
            Command::ReadAdded { back } => (if back % 2 == 0 { BUCKET } else { REGISTERS }, back % 2 == 0),
            Command::Put { .. } | Command::Delete { .. } | Command::Get { .. } => (REGISTERS, false),
            Command::CausalPut { .. } | Command::CausalDelete { .. } | Command::CausalGet { .. } => (BUCKET, true),
            Command::DropTable
            | Command::Alter { .. }
            | Command::Made { .. }
            | Command::Repeat { .. }
            | Command::Members(_) => (BUCKET, true),
            Command::Rows { .. } | Command::Table { .. } => (ROWS, false),
            Command::Scan { causal, .. } | Command::CreateTable { causal } => {
                (if causal { BUCKET } else { REGISTERS }, causal)
            }
        };
        let Some(id) = world.oracle.tables.values().find(|known| known.name.as_str() == table).map(|known| known.id)
        else {
            return;
        };
        let register = |key: usize| register(causal, key);
        let value = || Bytes::from(format!("op{index:06}:{}", "x".repeat(operation.bytes)));
        let ttl = |ttl: Option<Micros>| ttl.map(Duration::from_micros);
        match operation.command.clone() {
            Command::Add { .. } => {
                let key = PartitionKey::copy_from(format!("s{index:06}").as_bytes());
                self.added.entry(id).or_default().push(key.clone());
                let put = Change::Put { value: value(), content_type: None };
                self.write(world, index, ClientWrite::plain(&operation, table, id, key, put), None);
            }
            Command::ReadAdded { back } => {
                let added = self.added.get(&id).map(Vec::as_slice).unwrap_or_default();
                let Some(key) = added.len().checked_sub(1 + back).and_then(|at| added.get(at)).cloned() else { return };
                self.read(world, index, (machine, client, level, within), (table, id, key));
            }
            Command::Put { key, timestamp, ttl: lives, retries } => {
                let (key, change) = (register(key), Change::Put { value: value(), content_type: None });
                let timestamp =
                    timestamp.map(|off| time::stamp(time::WALL_START + i64::try_from(world.now).unwrap_or(0) + off));
                let write = RetryableWrite { operation, table, key, id, change, context: None, ttl: ttl(lives) };
                self.write_or_retry(world, index, write, timestamp, retries);
            }
            Command::Delete { key, retries } => {
                let (key, change) = (register(key), Change::Delete);
                let write = RetryableWrite { operation, table, key, id, change, context: None, ttl: None };
                self.write_or_retry(world, index, write, None, retries);
            }
            Command::Get { key } | Command::CausalGet { key } => {
                self.read(world, index, (machine, client, level, within), (table, id, register(key)));
            }
            Command::CausalPut { key, with_context, ttl: lives, retries } => {
                let key = register(key);
                let context = self.context(client, id, &key, with_context);
                let change = Change::Put { value: value(), content_type: None };
                let write = RetryableWrite { operation, table, key, id, change, context, ttl: ttl(lives) };
                self.write_or_retry(world, index, write, None, retries);
            }
            Command::CausalDelete { key, with_context, retries } => {
                let key = register(key);
                let context = self.context(client, id, &key, with_context);
                let write = RetryableWrite { operation, table, key, id, change: Change::Delete, context, ttl: None };
                self.write_or_retry(world, index, write, None, retries);
            }
            // Answered above, and by `RowClients`.
            Command::Repeat { .. } | Command::Members(_) | Command::Table { .. } => {}
            Command::Scan { limit, .. } => self.scan(world, index, &operation, (table, id), causal, limit),
            Command::CreateTable { causal } => self.create_table(world, index, machine, causal),
            Command::Rows { command, seed } => self.rows(world, index, machine, (id, command), seed),
            Command::Made { name, puts } => {
                let (name, key) = (format!("t{name}"), PartitionKey::copy_from(b"m"));
                let process = world.machines[machine].process.as_ref();
                let known = process.and_then(|process| process.schema.resolve(KEYSPACE, &name).ok());
                // A name that nobody knows there is asked for all the same.
                let id = known.as_ref().map_or(id, |known| known.id);
                if let Some(known) = known {
                    world.oracle.tables.insert(id, known);
                }
                if puts {
                    let put = Change::Put { value: value(), content_type: None };
                    self.write(world, index, ClientWrite::plain(&operation, &name, id, key, put), None);
                } else {
                    self.read(world, index, (machine, client, level, within), (&name, id, key));
                }
            }
            Command::DropTable => {
                let name = name_of(&format!("t{}", index % TABLE_NAMES));
                self.dropped.push(name.clone());
                let change = SchemaChange::DropTable { keyspace: name_of(KEYSPACE), name: name.into() };
                self.change_schema(world, index, machine, change);
            }
            Command::Alter { read_repair } => {
                let read_repair = [ReadRepair::Blocking, ReadRepair::Background, ReadRepair::Off, ReadRepair::All]
                    [usize::from(read_repair)];
                let settings = KeyspaceSettings {
                    rf: world.plan.rf,
                    mode: world.plan.mode,
                    read_repair,
                    ..KeyspaceSettings::default()
                };
                let change = SchemaChange::AlterKeyspace { name: name_of(KEYSPACE), settings };
                self.change_schema(world, index, machine, change);
            }
        }
    }

    fn context(&self, client: usize, table: TableId, key: &PartitionKey, wanted: bool) -> Option<String> {
        self.contexts.get(&(client, (table, key.clone()))).filter(|_| wanted).cloned()
    }

    fn going(
        &mut self,
        world: &World,
        index: usize,
        machine: usize,
        client: usize,
        level: Consistency,
        key: Option<KeyId>,
    ) {
        self.history.asked(world, index, machine, client, level, key.clone());
        let wall = world.time_at(machine);
        let process = world.machines[machine].process.as_ref();
        let settings = process.and_then(|process| process.ring.settings(&name_of(KEYSPACE)).cloned());
        let need = world.fewest_needed(machine, level);
        let demands = key.as_ref().and_then(|(_, key)| world.demands(machine, key, level));
        let read_repair = settings.map_or(ReadRepair::Off, |settings| settings.read_repair);
        let going = OperationState {
            machine,
            client,
            key,
            level,
            wall,
            expectation: None,
            listed: Vec::new(),
            after: None,
            is_denied: false,
            was_unconfirmed: world.awaits_confirmation(machine),
            answer: None,
            read_repair,
            need,
            demands,
            again: None,
            sends_before: world.oracle.sends(index),
            // At level `any` a fallback alone may hold the write.
            dated: Dated {
                is_of_quorum: is_strict_quorum(world.plan.mode, level),
                began: world.now,
                need: if level == Consistency::Any { 0 } else { need },
                owners: 0,
                knows_time: false,
                lag: 0,
            },
            before: None,
        };
        self.going.insert(index, going);
    }

    fn write(
        &mut self,
        world: &mut World,
        index: usize,
        write: ClientWrite<'_>,
        timestamp: Option<kula_types::Timestamp>,
    ) {
        let ClientWrite { operation, table, key, id, change, context, ttl } = write;
        let machine = operation.machine;
        self.going(world, index, machine, operation.client, operation.level, Some((id, key.clone())));
        let what = if matches!(change, Change::Delete) { "delete" } else { "put" };
        let (name, level) = (String::from_utf8_lossy(key.as_bytes()).into_owned(), operation.level);
        let seen = context.is_some();
        let is_put = matches!(change, Change::Put { .. });
        // A delete without context covers what it reads itself.
        if table == BUCKET && (is_put || seen) {
            let shown = context.as_ref().and_then(|context| self.shown.get(context)).cloned().unwrap_or_default();
            world.oracle.covers(index, shown);
        }
        world.trace.line(world.now, || {
            format!(
                "op {index} client {}: {what} {name} at n{}, {level:?}{}{}",
                operation.client,
                machine + 1,
                if seen { ", with context" } else { "" },
                if timestamp.is_some() { ", dated by the client" } else { "" }
            )
        });
        let answers = self.answers.clone();
        let reply = Reply::new(move |answer: Result<Result<WriteAnswer, KvError>, Lost>| {
            answers.put(index, ClientAnswer::Write(answer.map_or(Err(None), |answer| answer.map_err(Some))));
        });
        let idempotency_key = match operation.command {
            Command::Put { retries, .. }
            | Command::Delete { retries, .. }
            | Command::CausalPut { retries, .. }
            | Command::CausalDelete { retries, .. } => retries.then(|| Bytes::from(format!("operation {index}"))),
            _ => None,
        };
        if table == REGISTERS {
            let owners = world.owners(machine, id, &key).len();
            let knows_time = timestamp.is_none() && world.plan.are_most_clocks_right() && world.knows_time(machine);
            let lag = world.time_lag_max(machine);
            if timestamp.is_some() {
                world.oracle.dated_by_clients.insert((id, key.clone()));
                crate::seals::dated_by_client(world, index, machine, &(id, key.clone()));
            }
            if let Some(going) = self.going.get_mut(&index) {
                going.dated = Dated { owners, knows_time, lag, ..going.dated };
                let date_it = timestamp.is_none();
                going.before = date_it.then(|| world.must_follow(&(id, key.clone()), going.dated)).flatten();
            }
        }
        let target = Target { keyspace: KEYSPACE.into(), table: table.into(), key: key.clone() };
        let (level, within) = (operation.level, operation.within);
        self.hand_over(world, index, machine, Some(&key), move |translator, now| {
            let deadline = now.after(Duration::from_micros(within));
            let write =
                Write { target, change, context, timestamp, ttl, idempotency_key, consistency: level, deadline, reply };
            Some(Event::Write { write: Box::new(translator.write(write)?), submitted: now })
        });
    }

    fn read(
        &mut self,
        world: &mut World,
        index: usize,
        (machine, client, level, within): (usize, usize, Consistency, Micros),
        (table, id, key): (&str, TableId, PartitionKey),
    ) {
        let of: KeyId = (id, key.clone());
        self.going(world, index, machine, client, level, Some(of.clone()));
        let owners = world.owners(machine, id, &key);
        let wall = world.time_at(machine);
        let expectation = world.oracle.expect(world.now, wall, of, &owners);
        if let Some(going) = self.going.get_mut(&index) {
            going.expectation = Some(expectation);
        }
        let name = String::from_utf8_lossy(key.as_bytes()).into_owned();
        world.trace.line(world.now, || {
            format!(
                "op {index} {}: get {name} at n{}, {level:?}",
                if client == usize::MAX { "the checker".into() } else { format!("client {client}") },
                machine + 1
            )
        });
        let answers = self.answers.clone();
        let reply = Reply::new(move |answer: Result<Result<ReadAnswer, KvError>, Lost>| {
            answers.put(index, ClientAnswer::Read(answer.map_or(Err(None), |answer| answer.map_err(Some))));
        });
        let target = Target { keyspace: KEYSPACE.into(), table: table.into(), key: key.clone() };
        // Every other read shows no less than the last answer that its client had.
        let context = self.context(client, id, &key, index.is_multiple_of(2));
        self.hand_over(world, index, machine, Some(&key), move |translator, now| {
            let deadline = now.after(Duration::from_micros(within));
            let read = Read { target, context, resolve_lww: false, consistency: level, deadline, reply };
            Some(Event::Read { read: Box::new(translator.read(read)?), submitted: now })
        });
    }

    fn scan(
        &mut self,
        world: &mut World,
        index: usize,
        operation: &Operation,
        (table, id): (&str, TableId),
        causal: bool,
        limit: u32,
    ) {
        let Operation { machine, client, level, within, .. } = operation.clone();
        self.going(world, index, machine, client, level, None);
        let added = self.added.get(&id).map(Vec::as_slice).unwrap_or_default();
        let wall = world.machines[machine].wall.at(world.now);
        let registers = (0..REGISTERS_LISTED).map(|key| register(causal, key));
        let listed = added.iter().rev().take(40).cloned().chain(registers).map(|key| {
            let owners = world.owners(machine, id, &key);
            world.oracle.expect(world.now, wall, (id, key), &owners)
        });
        let listed = listed.collect();
        let after = self.scans.remove(&(client, causal));
        let from = after.as_ref().map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
        world.trace.line(world.now, || {
            format!(
                "op {index} client {client}: list {limit} of {table} behind {from:?} at n{}, {level:?}",
                machine + 1
            )
        });
        if let Some(going) = self.going.get_mut(&index) {
            (going.listed, going.after, going.key) = (listed, after.clone(), Some((id, PartitionKey::copy_from(b""))));
        }
        let answers = self.answers.clone();
        let reply = Reply::new(move |answer: Result<Result<ScanAnswer, KvError>, Lost>| {
            answers.put(index, ClientAnswer::Scan(answer.map_or(Err(None), |answer| answer.map_err(Some))));
        });
        let table = table.to_owned();
        let place = after.clone();
        self.hand_over(world, index, machine, place.as_ref(), move |translator, now| {
            let deadline = now.after(Duration::from_micros(within));
            let scan = Scan {
                keyspace: KEYSPACE.into(),
                table,
                after,
                limit,
                resolve_lww: false,
                consistency: level,
                deadline,
                reply,
            };
            Some(Event::Scan { scan: translator.scan(scan)?, submitted: now })
        });
    }

    fn create_table(&mut self, world: &mut World, index: usize, machine: usize, causal: bool) {
        let kind = if causal { TableKind::Causal } else { TableKind::Lww };
        // Few names, so that two nodes make the same one.
        let name = name_of(&format!("t{}", index % TABLE_NAMES));
        let definition = TableDefinition::simple(name, kind, TableOptions::default());
        self.change_schema(
            world,
            index,
            machine,
            SchemaChange::CreateTable { keyspace: name_of(KEYSPACE), definition, masks: Vec::new() },
        );
    }

    fn change_schema(&mut self, world: &mut World, index: usize, machine: usize, change: SchemaChange) {
        self.going(world, index, machine, 0, Consistency::One, None);
        world.trace.line(world.now, || format!("op {index}: {change:?} at n{}", machine + 1));
        let answers = self.answers.clone();
        let reply = Reply::new(move |answer: Result<Result<Changed, _>, Lost>| {
            answers.put(index, ClientAnswer::Schema(answer.map_or(Err(None), |answer| answer.map_err(Some))));
        });
        world.step(machine, |process, step| process.handle(Message::CatalogAsk { change, reply }, step));
    }

    /// A write; with `retries` it has an idempotency key and is tried again if its fate is unknown.
    fn write_or_retry(
        &mut self,
        world: &mut World,
        index: usize,
        write: RetryableWrite,
        timestamp: Option<kula_types::Timestamp>,
        retries: bool,
    ) {
        if retries {
            return self.try_again(world, index, write, TRIES);
        }
        self.write(world, index, write, timestamp);
    }

    /// A write with an idempotency key, at the operation's node or, later, at the next one that runs.
    fn try_again(&mut self, world: &mut World, index: usize, again: RetryableWrite, left: usize) {
        let first_try = self.going.get(&index).map(|going| going.before);
        self.write(world, index, again.clone(), None);
        if let Some(going) = self.going.get_mut(&index) {
            going.again = Some((again, left));
            // A repeated write only has to come after writes that were acknowledged before its first try.
            going.before = first_try.unwrap_or(going.before);
        }
    }

    /// A request that was answered arrives once more: a proxy repeats it, or its client did not get the answer.
    fn repeat(&mut self, world: &mut World, machine: usize, back: usize) {
        let Some((index, again)) = self.repeatable.iter().rev().nth(back).cloned() else { return };
        if self.going.get(&index).is_none_or(|going| going.answer.is_some()) {
            world.trace.count("answered writes repeated");
            let operation = Operation { machine, ..again.operation.clone() };
            self.try_again(world, index, RetryableWrite { operation, ..again }, 0);
        }
    }

    fn rows(
        &mut self,
        world: &mut World,
        index: usize,
        machine: usize,
        (id, command): (TableId, RowCommand),
        seed: u64,
    ) {
        let mut random = Random::new(seed);
        let answers = self.answers.clone();
        let reply = move |served| answers.put(index, ClientAnswer::Rows(served));
        let question = match command {
            RowCommand::Write => {
                self.row_seq += 1;
                if let Some(mutation) = rows::mint(world, id, index, self.row_seq, &mut random) {
                    rows::write(world, machine, &mutation, index, &mut random);
                }
                None
            }
            RowCommand::Read => rows::read(world, machine, id, &mut random, reply),
            RowCommand::Pages => {
                let Some(table) = world.oracle.tables.get(&id).cloned() else { return };
                rows::page(world, machine, &table, &mut random, reply)
            }
        };
        if let Some(question) = question {
            self.questions.insert(index, question);
        }
    }

    /// A read that the checker asks for itself. Answers its number.
    pub fn sweep(&mut self, world: &mut World, machine: usize, (table, key): &KeyId, level: Consistency) -> usize {
        let index = self.next;
        self.next += 1;
        let schema = world.machines[machine].process.as_ref().map(|process| &process.schema);
        // A twin that lost its name is there under another.
        let shown = schema.and_then(|schema| schema.tables_of(KEYSPACE).find(|(_, known)| known.id == *table));
        let Some(name) = shown.map(|(name, _)| name.to_owned()) else { return index };
        self.read(world, index, (machine, usize::MAX, level, 5 * time::SECOND), (&name, *table, key.clone()));
        index
    }

    fn hand_over(
        &mut self,
        world: &mut World,
        index: usize,
        machine: usize,
        key: Option<&PartitionKey>,
        event: impl FnOnce(&Translator<'_>, kula_types::Mono) -> Option<Event>,
    ) {
        world.handing_over = Some(index);
        let (cap, machine_of) = (world.mailbox_max, &world.machines[machine]);
        let coordinator = key.zip(machine_of.process.as_ref()).map_or(0, |(key, process)| process.coordinator_of(key));
        let depth = machine_of.scheduler.waiting(Queue::Coordinator(coordinator));
        world.step(machine, |process, step| {
            let translator = Translator { ring: &process.ring, schema: &process.schema, now: process.wall() };
            // A request that the translator refuses is answered by now.
            let Some(event) = event(&translator, process.now()) else { return };
            if cap.is_some_and(|cap| depth >= cap) {
                return refuse(event, depth);
            }
            let event = Box::new(event);
            process.handle(Message::Coordinator { index: coordinator, event }, step);
        });
        world.handing_over = None;
    }

    /// Judges what came back.
    pub fn end(&mut self, world: &mut World) {
        for (index, answer) in self.answers.take() {
            if let (Some(question), ClientAnswer::Rows(Ok(Ok(outcome)))) = (self.questions.remove(&index), &answer)
                && let Some(why) = rows::judge(world, &question, outcome)
            {
                let machine = question.machine + 1;
                world.oracle.violated(format!("rows {index} at n{machine}: {why}"));
            }
            self.judge(world, index, &answer);
            if self.is_tried_again(world, index, &answer) {
                continue;
            }
            self.history.answered(world.now, index, &answer);
            if let Some(going) = self.going.get_mut(&index) {
                going.answer = Some(answer);
                going.listed = Vec::new();
                going.expectation = None;
            }
        }
    }

    /// A client that does not know what became of its write asks another node.
    fn is_tried_again(&mut self, world: &mut World, index: usize, answer: &ClientAnswer) -> bool {
        let is_unknown = match answer {
            ClientAnswer::Write(Err(error)) => error.as_ref().is_none_or(|error| error.applied() == Applied::Unknown),
            ClientAnswer::Write(Ok(_))
            | ClientAnswer::Read(_)
            | ClientAnswer::Scan(_)
            | ClientAnswer::Schema(_)
            | ClientAnswer::Rows(_) => false,
        };
        let Some((again, left)) = self.going.get(&index).and_then(|going| going.again.clone()) else { return false };
        let listens = |machine: &&usize| world.serves(**machine);
        let running: Vec<usize> = world.running().map(|(machine, _)| machine).collect();
        let next = running.iter().filter(listens).copied().find(|machine| *machine != again.operation.machine);
        let Some(machine) = next.filter(|_| is_unknown && left > 0) else { return false };
        world.trace.count("writes tried again");
        let operation = Operation { machine, ..again.operation.clone() };
        self.try_again(world, index, RetryableWrite { operation, ..again }, left - 1);
        true
    }

    fn judge(&mut self, world: &mut World, index: usize, answer: &ClientAnswer) {
        let Some(going) = self.going.get(&index) else { return };
        // The request may have been planned anew, under a later ring.
        let (machine, need) = (going.machine, going.need.min(world.fewest_needed(going.machine, going.level)));
        let demands = going.key.as_ref().and_then(|(_, key)| world.demands(machine, key, going.level));
        let demands = going.demands.as_ref().filter(|_| going.demands == demands);
        demands.into_iter().for_each(|demands| world.trace.count(demands.event));
        let walls = going.walls(world);
        match answer {
            ClientAnswer::Write(Ok(response)) => {
                world.trace.count("writes acknowledged");
                world.trace.line(world.now, || {
                    format!("op {index}: ok, {} of {} owners, {} hints", response.acked, response.rf, response.hinted)
                });
                let Some(key) = going.key.clone() else { return };
                Clients::judge_date(world, index, &key);
                let owners = world.owners(machine, key.0, &key.1);
                let need = if self.canary { owners.len() + 1 } else { need };
                // A retried delete may find nothing although the first try reached some owner.
                let is_written = world.oracle.sends(index) > going.sends_before;
                if is_written {
                    world.oracle.acked_at(index, &key, &owners, need, (world.plan.mode, going.level));
                    if world.oracle.adopted_below_other_attempt(index, &key).is_some() {
                        world.trace.count("forgiven: retries acknowledged below a failed attempt");
                    }
                    demands.into_iter().for_each(|demands| demands.judge_write(&mut world.oracle, index, &key));
                }
                // Two writes at fallbacks may have no node in common that compares their dates.
                let (dated, before) = (going.dated, going.before);
                if world.plan.mode == Mode::Strict {
                    world.judge_order(index, &key, dated, before);
                } else {
                    world.trace.count("forgiven: order of sloppy writes");
                }
                let Some(going) = self.going.get(&index) else { return };
                if let Some((again, _)) = &going.again {
                    self.repeatable.push((index, again.clone()));
                    // A delete with a context covers the same siblings each time.
                    if !crate::levels::finds_earlier_attempt(world, going.level) {
                        world.trace.count("forgiven: retries without a common quorum or time");
                    } else if again.change != Change::Delete || again.context.is_none() {
                        world.oracle.done_once(index);
                    }
                }
                if let Some(context) = &response.context {
                    // The client now knows its own write on top of what it had read.
                    self.contexts.entry((going.client, key)).or_insert_with(|| context.clone());
                    // The retry of a sealed write is answered without a mutation.
                    let is_own = is_written || (world.plan.has_seals() && world.oracle.sends(index) > 0);
                    self.shown.insert(context.clone(), if is_own { vec![index] } else { Vec::new() });
                }
            }
            ClientAnswer::Write(Err(error)) => {
                let is_denied = error.as_ref().is_some_and(|error| error.applied() == Applied::No);
                world.trace.count(if is_denied { "writes refused" } else { "writes unknown" });
                error.iter().for_each(|error| world.met(refused::kv(error)));
                world.trace.line(world.now, || format!("op {index}: {}", error_text(error.as_ref())));
                if let Some(going) = self.going.get_mut(&index) {
                    // An earlier try may have been applied.
                    going.is_denied = is_denied && going.again.as_ref().is_none_or(|(_, left)| *left == TRIES);
                }
            }
            ClientAnswer::Read(Ok(response)) => {
                world.trace.count("reads answered");
                world.trace.line(world.now, || format!("op {index}: {}", shown(&response.found)));
                let Some(key) = going.key.clone() else { return };
                // Owners that changed while the read ran: which of them were asked is not known.
                let owners = world.owners(machine, key.0, &key.1);
                let is_same = |expectation: &&Expectation| {
                    expectation.ledgers.iter().map(|(owner, _)| *owner).eq(owners.iter().copied())
                };
                // While a key moves, a quorum may be no majority of its old and new owners together.
                let is_of_quorum = is_strict_quorum(world.plan.mode, going.level);
                let is_of_move = |it: &&Expectation| !is_same(it) || (is_of_quorum && 2 * need <= it.ledgers.len());
                if let Some(expectation) = going.expectation.as_ref().filter(is_of_move) {
                    world.trace.count("reads while their replicas changed");
                    let (any, need) = (expectation.of_any_quorum(), usize::from(is_of_quorum));
                    world.trace.add("forgiven: weak reads while their replicas changed", u64::from(need == 0));
                    if let Err(why) = world.oracle.read(&any, need, &response.found, walls, &operation_of) {
                        world.oracle.violated(format!("read {index}, while its replicas changed: {why}"));
                    }
                }
                if let (Some(expectation), false) =
                    (going.expectation.as_ref().filter(is_same), going.level == Consistency::Any)
                {
                    let need = needed_to_show(world, need);
                    let mut read =
                        |of: &Expectation, need| world.oracle.read(of, need, &response.found, walls, &operation_of);
                    let judged = read(expectation, need).and_then(|()| {
                        demands
                            .map_or(Ok(()), |demands| demands.judge_read(expectation, |of| read(of, of.ledgers.len())))
                    });
                    let running: Vec<_> = expectation
                        .ledgers
                        .iter()
                        .filter_map(|(owner, _)| world.machines[*owner].process.as_ref())
                        .collect();
                    let held: Vec<_> = running.iter().filter_map(|process| process.holds(key.0, &key.1).ok()).collect();
                    let away = expectation.ledgers.len() - held.len();
                    let settings = world.machines[machine].process.as_ref();
                    let settings = settings.and_then(|process| process.ring.settings(&name_of(KEYSPACE)));
                    // A read that met another ring was planned anew.
                    let is_blocking = settings.is_some_and(|settings| settings.read_repair.is_blocking())
                        && going.read_repair.is_blocking();
                    // Some owner may have deleted the table's data while the read ran.
                    let is_dropped = running.iter().any(|process| process.schema.is_dropped(key.0));
                    let held = if is_blocking && !expectation.is_void && !is_dropped {
                        world.oracle.read_is_held(&key, (&held, away), need, &response.found, &operation_of)
                    } else {
                        Ok(())
                    };
                    if is_blocking && !expectation.is_void && (is_of_quorum || 2 * need > expectation.ledgers.len()) {
                        world.oracle.promise(&key, &response.found, &operation_of);
                    }
                    if let Err(why) = judged.and(held) {
                        world.oracle.violated(format!(
                            "read {index} of {} at n{}: {why}",
                            String::from_utf8_lossy(key.1.as_bytes()),
                            machine + 1
                        ));
                    }
                }
                self.denied_shown(world, index, &response.found);
                if let Some(client) = self.going.get(&index).map(|going| going.client) {
                    match &response.context {
                        Some(context) => {
                            self.shown.insert(context.clone(), operations_of(&response.found));
                            self.contexts.insert((client, key), context.clone());
                        }
                        None => {
                            self.contexts.remove(&(client, key));
                        }
                    }
                }
            }
            ClientAnswer::Read(Err(error)) => {
                world.trace.count("reads failed");
                error.iter().for_each(|error| world.met(refused::kv(error)));
                world.trace.line(world.now, || format!("op {index}: {}", error_text(error.as_ref())));
            }
            ClientAnswer::Scan(Ok(page)) => self.judge_page(world, index, page),
            ClientAnswer::Scan(Err(error)) => {
                world.trace.count("scans failed");
                error.iter().for_each(|error| world.met(refused::kv(error)));
            }
            ClientAnswer::Schema(Ok(Changed::Table(table))) => {
                world.trace.count("tables made");
                let (table, name) = (table.id, table.name.clone());
                world.oracle.made.push(Made { table, name, machine });
            }
            ClientAnswer::Schema(Ok(Changed::Restored)) => unreachable!("no client restores a schema"),
            ClientAnswer::Schema(Ok(Changed::Seals)) => unreachable!("no client advances a seal"),
            ClientAnswer::Schema(Ok(Changed::Altered)) => unreachable!("no client alters a type"),
            ClientAnswer::Schema(Ok(Changed::Dropped)) => world.trace.count("tables dropped"),
            ClientAnswer::Schema(Ok(Changed::Keyspace(_))) => world.trace.count("keyspaces altered"),
            ClientAnswer::Schema(Ok(Changed::Type(_))) => world.trace.count("types created"),
            ClientAnswer::Rows(_) => {}
            ClientAnswer::Schema(Err(error)) => {
                world.trace.count("schema not changed");
                let may_be_unconfirmed = going.was_unconfirmed || world.awaits_confirmation(machine);
                error.iter().for_each(|error| world.met(refused::catalog(error, may_be_unconfirmed)));
                world.trace.line(world.now, || format!("op {index}: {error:?}"));
            }
        }
    }

    /// With good clocks, no owner takes a write that lies further ahead than owners allow.
    fn judge_date(world: &mut World, index: usize, key: &KeyId) {
        let Some(dated) = world.oracle.register_key(index, key).filter(|_| !world.plan.has_clock_faults()) else {
            return;
        };
        let wall = time::WALL_START + i64::try_from(world.now).unwrap_or(i64::MAX / 4);
        let ahead = Duration::from_micros(dated.ts().micros().saturating_sub(wall).max(0).unsigned_abs());
        // An owner that has just started is itself ahead by the lease of its last life.
        if ahead > kula_clock::limits::CLIENT_AHEAD_MAX + kula_clock::limits::LEASE {
            world.oracle.violated(format!("write {index} was acknowledged though it lies {ahead:?} ahead"));
        }
    }

    /// A write that was answered "not applied" must never be seen.
    fn denied_shown(&mut self, world: &mut World, index: usize, found: &Found) {
        for operation in operations_of(found) {
            if self.going.get(&operation).is_some_and(|going| going.is_denied) {
                world
                    .oracle
                    .violated(format!("read {index} shows operation {operation}, which was answered as not applied"));
            }
        }
    }

    fn judge_page(&mut self, world: &mut World, index: usize, page: &ScanAnswer) {
        world.trace.count("pages");
        let keys = |page: &ScanAnswer| {
            page.entries
                .iter()
                .map(|entry| String::from_utf8_lossy(entry.key.as_bytes()).into_owned())
                .collect::<Vec<_>>()
        };
        world.trace.line(world.now, || format!("op {index}: {:?}, and on behind {:?}", keys(page), page.next));
        let Some(going) = self.going.get(&index) else { return };
        let walls = going.walls(world);
        let need = needed_to_show(world, going.need.min(world.fewest_needed(going.machine, going.level)));
        let wrong = world.oracle.page(going.after.as_ref(), &going.listed, need, page, walls, &operation_of);
        for why in wrong {
            world.oracle.violated(format!("scan {index} at n{}: {why}", going.machine + 1));
        }
        let (client, causal) = (
            going.client,
            going.key.as_ref().is_some_and(|(table, _)| {
                world.oracle.tables.get(table).is_some_and(|table| table.kind == TableKind::Causal)
            }),
        );
        if let Some(next) = &page.next {
            self.scans.insert((client, causal), next.clone());
        }
        for entry in &page.entries {
            self.denied_shown(world, index, &entry.found);
        }
    }

    /// Checks at the end that every table whose creation was acknowledged exists at all nodes.
    pub fn finish(&self, world: &mut World) {
        let stays = world.oracle.made.iter().filter(|made| !self.dropped.contains(&made.name));
        let lacks = |made: &Made| -> Vec<usize> {
            let lacks = world.running().filter(|(_, process)| process.schema.table(made.table).is_none());
            lacks.map(|(machine, _)| machine + 1).collect()
        };
        let wrong = stays.map(|made| (made, lacks(made))).filter(|(_, lacks)| !lacks.is_empty());
        let wrong: Vec<String> = wrong
            .map(|(Made { name, machine, .. }, lacks)| {
                format!("in the end {lacks:?} lack table {name}, whose making n{} answered", machine + 1)
            })
            .collect();
        wrong.into_iter().for_each(|why| world.oracle.violated(why));
    }
}

/// Owners whose writes a read must show. In sloppy mode fallbacks answer too, so no owner's writes are certain to be seen.
fn needed_to_show(world: &World, need: usize) -> usize {
    if world.plan.mode == Mode::Sloppy { 0 } else { need }
}

/// The answer of a coordinator whose mailbox is full (`Coordinators::write`, `read`, `scan`).
pub(crate) fn refuse(event: Event, depth: usize) {
    let overload = Overload::count(&"coordinator".into(), depth, depth);
    let full = || CoordinatorError::Overloaded { overload: overload.clone(), applied: Applied::No };
    match event {
        Event::Write { write, .. } => write.reply.send(Err(full())),
        Event::Read { read, .. } => read.refuse(full()),
        Event::Scan { scan, .. } => scan.reply.send(Err(full())),
        Event::ScanRows { scan, .. } => scan.reply.send(Err(full())),
        Event::SearchRows { search, .. } => search.reply.send(Err(full())),
        _ => unreachable!("a client asks nothing else"),
    }
}

/// A key that many write.
fn register(causal: bool, key: usize) -> PartitionKey {
    PartitionKey::copy_from(format!("{}{key}", if causal { "b" } else { "r" }).as_bytes())
}

pub fn error_text(error: Option<&KvError>) -> String {
    error.map_or_else(
        || "its process is gone: unknown".into(),
        |error| format!("{error}; applied: {}", error.applied().as_str()),
    )
}
