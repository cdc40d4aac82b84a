//! The clients: they ask nodes as the handlers of HTTP do, and have the oracle judge what comes back, by what was durable
//! at the very moment of the answer.

use crate::{
    cluster::Cluster,
    host::{Handles, Placed, Request},
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_clock::Clock;
use kula_coordinator::Applied;
use kula_kv::{Change, Found, KvError, Read, ReadAnswer, Scan, ScanAnswer, Target, Write, WriteAnswer};
use kula_operator::{CreateTable, OperatorError, views::TableView};
use kula_placement::{Mode, ReadRepair, Ring};
use kula_schema::TableKind;
use kula_sim::{
    client::error_text,
    levels::{self, Demands},
    oracle::{Dated, Expectation, KeyId, is_strict_quorum},
    plan::{Command, Operation},
    run::{BUCKET, KEYSPACE, REGISTERS, name_of},
    time::{self, Micros},
    value_tags::{operation_of, operations_of},
    world::AnswerQueue,
};
use kula_types::{Consistency, Key, Mono, PartitionKey, TableId, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The answer to a client. `None` inside: the process is gone, and whether the request was served is unknown.
pub enum ClientAnswer {
    Write(Result<WriteAnswer, Option<KvError>>),
    Read(Result<ReadAnswer, Option<KvError>>),
    Scan(Result<ScanAnswer, Option<KvError>>),
    Table(Result<TableView, Option<OperatorError>>),
}

/// An answer with what was durable on every machine when it was given, and what its node took for the time then.
struct ObservedAnswer {
    answer: ClientAnswer,
    durable: Vec<Placed>,
    wall: i64,
}

/// An operation under way or over.
struct OperationState {
    machine: usize,
    client: usize,
    key: Option<KeyId>,
    level: Consistency,
    need: usize,
    demands: Option<Demands>,
    expectation: Option<Expectation>,
    /// Keys that a scan must show.
    listed: Vec<Expectation>,
    after: Option<PartitionKey>,
    read_repair: ReadRepair,
    /// The answer said that nothing was applied.
    is_denied: bool,
    dated: Dated,
    /// For a write to a register: the write that was acknowledged before it began.
    before: Option<(Key, usize)>,
    answer: Option<Outcome>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Good,
    Failed,
}

#[derive(Default)]
pub struct Clients {
    answers: AnswerQueue<ObservedAnswer>,
    going: BTreeMap<usize, OperationState>,
    contexts: BTreeMap<(usize, KeyId), String>,
    added: BTreeMap<TableId, Vec<PartitionKey>>,
    scans: BTreeMap<(usize, bool), PartitionKey>,
    /// Numbers of what the checker asks.
    asked: usize,
    losses: u64,
}

impl Clients {
    pub fn outcome(&self, operation: usize) -> Option<Outcome> {
        self.going.get(&operation)?.answer
    }

    /// If data was lost that somebody had been told of, nothing can be said of reads that are under way.
    pub fn losses(&mut self, cluster: &mut Cluster) {
        if std::mem::replace(&mut self.losses, cluster.losses) != cluster.losses {
            cluster.oracle.void_promises();
            for going in self.going.values_mut().filter(|going| going.answer.is_none()) {
                let expected = going.expectation.iter_mut().chain(&mut going.listed);
                expected.for_each(|expectation| expectation.is_void = true);
            }
        }
    }

    pub fn begin(&mut self, cluster: &mut Cluster, index: usize) {
        let operation = cluster.plan.operations[index].clone();
        if !cluster.serves(operation.machine) {
            return cluster.count("operations: nobody there");
        }
        cluster.count("operations");
        if let Command::Members(command) = operation.command {
            return cluster.change_members(operation.machine, command);
        }
        let (name, id, causal) = match operation.command {
            Command::Add { causal } | Command::Scan { causal, .. } | Command::CreateTable { causal } => {
                named(cluster, causal)
            }
            Command::ReadAdded { back } => named(cluster, back % 2 == 0),
            Command::CausalPut { .. } | Command::CausalDelete { .. } | Command::CausalGet { .. } => {
                named(cluster, true)
            }
            _ => named(cluster, false),
        };
        let Some(id) = id else { return };
        let key_of =
            |key: usize| PartitionKey::copy_from(format!("{}{key}", if causal { "b" } else { "r" }).as_bytes());
        let value = Change::Put {
            value: Bytes::from(format!("op{index:06}:{}", "x".repeat(operation.bytes))),
            content_type: None,
        };
        let lives = |ttl: Option<Micros>| ttl.map(Duration::from_micros);
        let table = (name, id);
        match operation.command {
            Command::Add { .. } => {
                let key = PartitionKey::copy_from(format!("s{index:06}").as_bytes());
                self.added.entry(id).or_default().push(key.clone());
                self.write(cluster, index, &operation, (table, key), Intent::of(value));
            }
            Command::ReadAdded { back } => {
                let added = self.added.get(&id).map(Vec::as_slice).unwrap_or_default();
                let Some(key) = added.len().checked_sub(1 + back).and_then(|at| added.get(at)).cloned() else { return };
                self.read(cluster, index, &operation, (table, key));
            }
            Command::Put { key, timestamp, ttl, .. } => {
                let dated = |off: i64| time::stamp(time::WALL_START + i64::try_from(cluster.now()).unwrap_or(0) + off);
                let intent = Intent { timestamp: timestamp.map(dated), ttl: lives(ttl), ..Intent::of(value) };
                self.write(cluster, index, &operation, (table, key_of(key)), intent);
            }
            Command::Delete { key, .. } => {
                self.write(cluster, index, &operation, (table, key_of(key)), Intent::of(Change::Delete))
            }
            Command::CausalPut { key, with_context, ttl, .. } => {
                let context = self.context(operation.client, id, &key_of(key), with_context);
                let intent = Intent { context, ttl: lives(ttl), ..Intent::of(value) };
                self.write(cluster, index, &operation, (table, key_of(key)), intent);
            }
            Command::CausalDelete { key, with_context, .. } => {
                let context = self.context(operation.client, id, &key_of(key), with_context);
                let intent = Intent { context, ..Intent::of(Change::Delete) };
                self.write(cluster, index, &operation, (table, key_of(key)), intent);
            }
            Command::Get { key } | Command::CausalGet { key } => {
                self.read(cluster, index, &operation, (table, key_of(key)))
            }
            Command::Scan { limit, .. } => self.scan(cluster, index, &operation, table, causal, limit),
            Command::CreateTable { causal } => self.create_table(cluster, index, &operation, causal),
            _ => unreachable!("the plan leaves {:?} to level 1", operation.command),
        }
    }

    fn context(&self, client: usize, table: TableId, key: &PartitionKey, wanted: bool) -> Option<String> {
        self.contexts.get(&(client, (table, key.clone()))).filter(|_| wanted).cloned()
    }

    fn going(
        &mut self,
        cluster: &Cluster,
        index: usize,
        operation: &Operation,
        key: Option<KeyId>,
    ) -> &mut OperationState {
        let machine = operation.machine;
        let ring = ring_of(cluster, machine);
        let settings = ring.as_ref().and_then(|ring| ring.settings(&name_of(KEYSPACE)));
        let read_repair = settings.map_or(ReadRepair::Off, |settings| settings.read_repair);
        let need = ring.as_ref().map_or(1, |ring| levels::fewest_needed(ring, operation.level));
        let going = OperationState {
            machine,
            client: operation.client,
            level: operation.level,
            demands: key.as_ref().and_then(|key| demands(cluster, machine, key, operation.level)),
            key,
            need,
            expectation: None,
            listed: Vec::new(),
            after: None,
            read_repair,
            is_denied: false,
            dated: Dated {
                began: cluster.now(),
                need,
                owners: 0,
                is_of_quorum: is_strict_quorum(Mode::Strict, operation.level),
                knows_time: false,
                lag: 0,
            },
            before: None,
            answer: None,
        };
        self.going.entry(index).insert_entry(going).into_mut()
    }

    /// A reply that notes the answer, together with the state of all disks at its moment.
    fn reply<T: Send + 'static, E: Send + 'static>(
        &self,
        cluster: &Cluster,
        (index, machine): (usize, usize),
        wrap: impl FnOnce(Result<T, Option<E>>) -> ClientAnswer + Send + 'static,
    ) -> Reply<Result<T, E>> {
        let (answers, disks, clock) = (self.answers.clone(), cluster.disks.clone(), cluster.clock_of(machine));
        Reply::new(move |answer: Result<Result<T, E>, Lost>| {
            let answer = wrap(answer.map_or(Err(None), |answer| answer.map_err(Some)));
            let wall = clock.map_or(time::WALL_START, |clock| clock.wall().micros());
            answers.put(index, ObservedAnswer { answer, durable: disks.durable(), wall });
        })
    }

    fn write(
        &mut self,
        cluster: &mut Cluster,
        index: usize,
        operation: &Operation,
        ((name, id), key): ((&'static str, TableId), PartitionKey),
        intent: Intent,
    ) {
        let of: KeyId = (id, key.clone());
        let is_dated_here = name == REGISTERS && intent.timestamp.is_none();
        let owners = cluster.owners(operation.machine, id, &of.1).len();
        let knows_time = is_dated_here && cluster.knows_time(operation.machine);
        let going = self.going(cluster, index, operation, Some(of.clone()));
        going.dated = Dated { owners, knows_time, ..going.dated };
        going.before = is_dated_here.then(|| cluster.oracle.must_follow(&of, going.dated)).flatten();
        if intent.change == Change::Delete {
            cluster.ledger.deleting.entry(of).or_default().push(index);
        }
        let what = if intent.change == Change::Delete { "delete" } else { "put" };
        cluster.line(|| said(index, operation, what, &key));
        let reply = self.reply(cluster, (index, operation.machine), ClientAnswer::Write);
        let Intent { change, context, timestamp, ttl } = intent;
        let target = Target { keyspace: KEYSPACE.into(), table: name.into(), key };
        let consistency = operation.level;
        ask(cluster, operation, move |handles, deadline| {
            let idempotency_key = None;
            handles.keys.write(Write {
                target,
                change,
                context,
                timestamp,
                ttl,
                idempotency_key,
                consistency,
                deadline,
                reply,
            });
        });
    }

    fn read(
        &mut self,
        cluster: &mut Cluster,
        index: usize,
        operation: &Operation,
        ((name, id), key): ((&'static str, TableId), PartitionKey),
    ) {
        let of: KeyId = (id, key.clone());
        let durable = cluster.disks.durable();
        cluster.look(&durable);
        let owners = cluster.owners(operation.machine, id, &key);
        let expectation = cluster.oracle.expect(cluster.now(), cluster.walls().0, of.clone(), &owners);
        self.going(cluster, index, operation, Some(of)).expectation = Some(expectation);
        cluster.line(|| said(index, operation, "get", &key));
        let reply = self.reply(cluster, (index, operation.machine), ClientAnswer::Read);
        let target = Target { keyspace: KEYSPACE.into(), table: name.into(), key };
        let consistency = operation.level;
        ask(cluster, operation, move |handles, deadline| {
            handles.keys.read(Read { target, context: None, resolve_lww: false, consistency, deadline, reply });
        });
    }

    fn scan(
        &mut self,
        cluster: &mut Cluster,
        index: usize,
        operation: &Operation,
        (name, id): (&'static str, TableId),
        causal: bool,
        limit: u32,
    ) {
        let durable = cluster.disks.durable();
        cluster.look(&durable);
        let (now, wall) = (cluster.now(), cluster.walls().0);
        let keys: Vec<KeyId> = cluster.oracle.keys.keys().filter(|(table, _)| *table == id).cloned().collect();
        let listed = keys
            .into_iter()
            .map(|key| {
                let owners = cluster.owners(operation.machine, id, &key.1);
                cluster.oracle.expect(now, wall, key, &owners)
            })
            .collect();
        let after = self.scans.remove(&(operation.client, causal));
        let going = self.going(cluster, index, operation, Some((id, PartitionKey::copy_from(b"-"))));
        (going.listed, going.after) = (listed, after.clone());
        cluster.line(|| said(index, operation, "scan", &PartitionKey::copy_from(name.as_bytes())));
        let reply = self.reply(cluster, (index, operation.machine), ClientAnswer::Scan);
        let consistency = operation.level;
        ask(cluster, operation, move |handles, deadline| {
            let (keyspace, table) = (KEYSPACE.into(), name.into());
            handles.keys.scan(Scan { keyspace, table, after, limit, resolve_lww: false, consistency, deadline, reply });
        });
    }

    fn create_table(&mut self, cluster: &mut Cluster, index: usize, operation: &Operation, causal: bool) {
        self.going(cluster, index, operation, None);
        let kind = Some(if causal { "causal" } else { "lww" }.to_owned());
        // Few names, so that two nodes make the same one.
        let command = CreateTable { name: format!("t{}", index % 7), kind, options: None };
        cluster.line(|| said(index, operation, "create", &PartitionKey::copy_from(command.name.as_bytes())));
        let reply = self.reply(cluster, (index, operation.machine), ClientAnswer::Table);
        let timeout = Duration::from_micros(operation.within);
        let request: Request = Box::new(move |handles: Handles| {
            Box::pin(async move { reply.send(handles.operator.create_table(KEYSPACE, command, timeout).await) })
        });
        cluster.machines[operation.machine].ask(request);
    }

    /// A read that the checker asks for itself. Answers its number.
    pub fn sweep(&mut self, cluster: &mut Cluster, machine: usize, key: &KeyId, level: Consistency) -> usize {
        let index = SWEEP + self.asked;
        self.asked += 1;
        let Some(table) = cluster.oracle.tables.get(&key.0) else { return index };
        let name = if table.kind == TableKind::Causal { BUCKET } else { REGISTERS };
        let command = Command::Get { key: 0 };
        let operation =
            Operation { at: 0, client: usize::MAX, machine, command, level, within: 5 * time::SECOND, bytes: 0 };
        self.read(cluster, index, &operation, ((name, key.0), key.1.clone()));
        index
    }

    /// Judges what came back.
    pub fn end(&mut self, cluster: &mut Cluster) {
        for (index, ObservedAnswer { answer, durable, wall }) in self.answers.take() {
            cluster.look(&durable);
            cluster.story.mix(&index.to_le_bytes());
            self.judge(cluster, index, &answer, wall);
            cluster.ledger.deleting.values_mut().for_each(|deleting| deleting.retain(|delete| *delete != index));
            if let Some(going) = self.going.get_mut(&index) {
                let is_good = matches!(
                    answer,
                    ClientAnswer::Write(Ok(_))
                        | ClientAnswer::Read(Ok(_))
                        | ClientAnswer::Scan(Ok(_))
                        | ClientAnswer::Table(Ok(_))
                );
                going.answer = Some(if is_good { Outcome::Good } else { Outcome::Failed });
                (going.listed, going.expectation) = (Vec::new(), None);
            }
        }
    }

    fn judge(&mut self, cluster: &mut Cluster, index: usize, answer: &ClientAnswer, wall: i64) {
        let Some(going) = self.going.get_mut(&index) else { return };
        going.follow_ring(cluster);
        let (machine, need) = (going.machine, going.need);
        match answer {
            ClientAnswer::Write(Ok(served)) => {
                cluster.count("writes acknowledged");
                cluster.line(|| {
                    format!("op {index}: ok, {} of {} owners, {} hints", served.acked, served.rf, served.hinted)
                });
                let (Some(key), client) = (going.key.clone(), going.client) else { return };
                let (dated, before) = (going.dated, going.before);
                let owners = cluster.owners(machine, key.0, &key.1);
                let need = if cluster.plan.is_canary { owners.len() + 1 } else { need };
                // A node that has just gone has no ring to ask.
                if !owners.is_empty() {
                    cluster.oracle.acked_at(index, &key, &owners, need, (Mode::Strict, going.level));
                    going.demands.iter().for_each(|demands| demands.judge_write(&mut cluster.oracle, index, &key));
                }
                judge_order(cluster, index, &key, dated, before);
                if let Some(context) = &served.context {
                    self.contexts.entry((client, key)).or_insert_with(|| context.clone());
                }
            }
            ClientAnswer::Write(Err(error)) => {
                let is_denied = error.as_ref().is_some_and(|error| error.applied() == Applied::No);
                cluster.count(if is_denied { "writes refused" } else { "writes unknown" });
                cluster.line(|| format!("op {index}: {}", error_text(error.as_ref())));
                if let Some(going) = self.going.get_mut(&index) {
                    going.is_denied = is_denied;
                }
            }
            ClientAnswer::Read(Ok(served)) => self.judge_read(cluster, index, served, wall),
            ClientAnswer::Read(Err(error)) => {
                cluster.count("reads failed");
                cluster.line(|| format!("op {index}: {}", error_text(error.as_ref())));
            }
            ClientAnswer::Scan(Ok(page)) => self.judge_page(cluster, index, page, wall),
            ClientAnswer::Scan(Err(_)) => cluster.count("scans failed"),
            ClientAnswer::Table(Ok(_)) => cluster.count("tables made"),
            ClientAnswer::Table(Err(error)) => {
                cluster.count("schema not changed");
                cluster.line(|| format!("op {index}: {error:?}"));
            }
        }
    }

    fn judge_read(&mut self, cluster: &mut Cluster, index: usize, served: &ReadAnswer, wall: i64) {
        cluster.count("reads answered");
        cluster.line(|| format!("op {index}: {:?}", operations_of(&served.found)));
        let Some(going) = self.going.get(&index) else { return };
        let (Some(key), machine, need, client) = (going.key.clone(), going.machine, going.need, going.client) else {
            return;
        };
        if let Some(expectation) = &going.expectation {
            let walls = going.walls(cluster, wall);
            let mut read = |of: &Expectation, need| cluster.oracle.read(of, need, &served.found, walls, &operation_of);
            let is_known = expectation.ledgers.len() >= need;
            let judged = read(expectation, need.min(expectation.ledgers.len())).and_then(|()| {
                match going.demands.as_ref().filter(|_| is_known) {
                    Some(demands) => demands.judge_read(expectation, |of| read(of, of.ledgers.len())),
                    None => Ok(()),
                }
            });
            let is_quorum = 2 * need > expectation.ledgers.len();
            let held = if going.read_repair.is_blocking() && !expectation.is_void && is_known {
                // The durable state there is now all that the owners hold.
                let owners = expectation.ledgers.iter().map(|(owner, _)| cluster.oracle.ledger(*owner, &key));
                let held: Vec<_> = owners.collect();
                if is_quorum {
                    cluster.oracle.promise(&key, &served.found, &operation_of);
                }
                cluster.oracle.read_is_held(&key, (&held, 0), need, &served.found, &operation_of)
            } else {
                Ok(())
            };
            if let Err(why) = judged.and(held) {
                let name = String::from_utf8_lossy(key.1.as_bytes()).into_owned();
                cluster.oracle.violated(format!("read {index} of {name} at n{}: {why}", machine + 1));
            }
        }
        self.denied_shown(cluster, index, &served.found);
        match &served.context {
            Some(context) => drop(self.contexts.insert((client, key), context.clone())),
            None => drop(self.contexts.remove(&(client, key))),
        }
    }

    /// A write that was answered "not applied" must never be seen.
    fn denied_shown(&mut self, cluster: &mut Cluster, index: usize, found: &Found) {
        for operation in operations_of(found) {
            if self.going.get(&operation).is_some_and(|going| going.is_denied) {
                let what = format!("read {index} shows operation {operation}, which was answered as not applied");
                cluster.oracle.violated(what);
            }
        }
    }

    fn judge_page(&mut self, cluster: &mut Cluster, index: usize, page: &ScanAnswer, wall: i64) {
        cluster.count("pages");
        cluster.line(|| format!("op {index}: {} keys, and on behind {:?}", page.entries.len(), page.next));
        let Some(going) = self.going.get(&index) else { return };
        let walls = going.walls(cluster, wall);
        let wrong = cluster.oracle.page(going.after.as_ref(), &going.listed, going.need, page, walls, &operation_of);
        for why in wrong {
            cluster.oracle.violated(format!("scan {index} at n{}: {why}", going.machine + 1));
        }
        let table = going.key.as_ref().and_then(|(table, _)| cluster.oracle.tables.get(table));
        let causal = table.is_some_and(|table| table.kind == TableKind::Causal);
        if let Some(next) = &page.next {
            self.scans.insert((going.client, causal), next.clone());
        }
        page.entries.iter().for_each(|entry| self.denied_shown(cluster, index, &entry.found));
    }
}

/// A write that begins after another was acknowledged wins over it: whatever clocks show if they share an owner, else as far
/// as time is known.
fn judge_order(cluster: &mut Cluster, index: usize, key: &KeyId, dated: Dated, before: Option<(Key, usize)>) {
    if let Some((operation, ahead)) = cluster.oracle.acknowledged(cluster.now(), index, key, dated, before) {
        cluster.oracle.violated(format!(
            "write {index} began after {operation} was acknowledged, and lies below it by {ahead} us"
        ));
    }
}

fn ring_of(cluster: &Cluster, machine: usize) -> Option<Arc<Ring>> {
    cluster.machines[machine].life.borrow().as_ref().map(|life| life.handles.ring.load())
}

/// The demands of a request that this machine's node plans now.
fn demands(cluster: &Cluster, machine: usize, (_, key): &KeyId, level: Consistency) -> Option<Demands> {
    let ring = ring_of(cluster, machine)?;
    let request = levels::Request { ring: &ring, dc: &cluster.plan.hosts[machine].dc, key, level };
    Demands::of(request, |node| cluster.by_node.get(node).copied())
}

impl OperationState {
    /// Drops the expectations that a later ring has made uncertain, because the request may have been planned anew.
    fn follow_ring(&mut self, cluster: &mut Cluster) {
        let Some(ring) = ring_of(cluster, self.machine).filter(|_| cluster.plan.spares > 0) else { return };
        self.need = self.need.min(levels::fewest_needed(&ring, self.level));
        let now = self.key.as_ref().and_then(|key| demands(cluster, self.machine, key, self.level));
        self.demands.take_if(|demands| Some(&*demands) != now.as_ref());
        self.demands.iter().for_each(|demands| cluster.count(demands.event));
        for expectation in self.expectation.iter_mut().chain(&mut self.listed) {
            let owners = cluster.owners(self.machine, expectation.key.0, &expectation.key.1);
            if !expectation.ledgers.iter().map(|(owner, _)| owner).eq(&owners) {
                expectation.is_void |= !self.dated.is_of_quorum;
                *expectation = expectation.of_any_quorum();
            }
        }
    }

    /// The node's time while the request was under way, at the least and at the most. `wall`: when it answered.
    fn walls(&self, cluster: &Cluster, wall: i64) -> (i64, i64) {
        let lasted = i64::try_from(cluster.now() - self.dated.began).unwrap_or(i64::MAX / 4);
        let (least, most) = cluster.walls();
        if least == most { (wall - lasted, wall) } else { (least.min(wall) - lasted, most.max(wall)) }
    }
}

/// Operations of the checker have numbers from here on.
const SWEEP: usize = 1 << 30;

/// The intention of a write.
struct Intent {
    change: Change,
    context: Option<String>,
    timestamp: Option<Timestamp>,
    ttl: Option<Duration>,
}

impl Intent {
    fn of(change: Change) -> Intent {
        Intent { change, context: None, timestamp: None, ttl: None }
    }
}

fn named(cluster: &Cluster, causal: bool) -> (&'static str, Option<TableId>, bool) {
    let name = if causal { BUCKET } else { REGISTERS };
    let table = cluster.oracle.tables.values().find(|table| table.name.as_str() == name);
    (name, table.map(|table| table.id), causal)
}

/// Runs `handing_over` in the node, with the operation's deadline by the node's clock.
fn ask(cluster: &Cluster, operation: &Operation, handing_over: impl FnOnce(&Handles, Mono) + 'static) {
    let within = Duration::from_micros(operation.within);
    let request: Request = Box::new(move |handles: Handles| {
        Box::pin(async move {
            let deadline = handles.operator.clock().mono().after(within);
            handing_over(&handles, deadline);
        })
    });
    cluster.machines[operation.machine].ask(request);
}

fn said(index: usize, operation: &Operation, what: &str, key: &PartitionKey) -> String {
    let key = String::from_utf8_lossy(key.as_bytes());
    format!("op {index}: {what} {key} at n{}, {:?}", operation.machine + 1, operation.level)
}
