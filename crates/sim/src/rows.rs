//! Rows, range deletes, static cells, collections and pages, at the replicas' own interface. `row_clients` has them through
//! coordinators.
//!
//! A client mints by itself and applies to the owners that it reaches. Dates are few, so that many are equal. Reads are
//! checked against the ledger of the one machine that answers.

use crate::{
    oracle::{KeyId, KeyState, normal},
    process::{Message, Process},
    time::{SECOND, WALL_START, stamp},
    world::World,
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_clock::Random;
use kula_lattice::{Cell, CellId, Mutation, Partition, Row, Slice, SliceLimit, SlicePage};
use kula_replica::{
    Fence, Origin, ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRead, ReplicaRequest, Response, Wanted,
};
use kula_schema::Table;
use kula_storage::RangePage;
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, Token};
use std::{ops::Bound, sync::Arc, time::Duration};

/// A machine's answer.
pub type Served = Result<Result<Response, ReplicaError>, Lost>;

/// One row operation, drawn from a seed when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCommand {
    Write,
    Read,
    Pages,
}

/// A question to one machine, and what its ledger held then.
pub struct Question {
    pub machine: usize,
    slice: Slice,
    /// The ledger of the key; for a page, those of all keys behind `after`.
    ledgers: Vec<(KeyId, Partition)>,
    after: DecoratedKey,
}

const ROWS: [&str; 5] = ["", "a", "aa", "b", "c"];

/// Partitions that row operations choose from.
const PARTITIONS: usize = 4;

pub fn key(random: &mut Random) -> PartitionKey {
    PartitionKey::copy_from(format!("w{}", random.below(PARTITIONS)).as_bytes())
}

pub fn is_key(key: &PartitionKey) -> bool {
    (0..PARTITIONS).any(|number| key.as_bytes() == format!("w{number}").as_bytes())
}

/// A mutation as a coordinator of rows would mint it: dated after the opened horizon, if there is one.
pub fn mint(world: &World, table: TableId, operation: usize, seq: u64, random: &mut Random) -> Option<Mutation> {
    let key = key(random);
    let token = kula_placement::Partitioner::Murmur3.token(&key);
    let mid = Dot::new(Actor(0x0072_6f77), 0, seq).ok()?;
    let earliest = world.oracle.seals.last_opened(table).map_or(WALL_START, |opened| opened.date.micros() + 1);
    let delta = delta(mid, operation, earliest, random);
    Some(Mutation { table, token, key, mid, previous: seq - 1, delta })
}

fn row_key(random: &mut Random) -> ClusteringKey {
    ClusteringKey::copy_from(random.pick(&ROWS).as_bytes())
}

fn bound(random: &mut Random) -> Bound<ClusteringKey> {
    match random.below(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(row_key(random)),
        _ => Bound::Excluded(row_key(random)),
    }
}

fn delta(mid: Dot, operation: usize, earliest_micros: i64, random: &mut Random) -> Partition {
    let ts = stamp(earliest_micros + i64::try_from(random.below(12)).unwrap_or(0));
    let (at, floor) = (Key::of(ts, mid), Key::delete_at(ts));
    let exp = random.percent(15).then(|| stamp(WALL_START + 200_000_000));
    let column = ColumnId(1 + random.next() % 3);
    let body = Bytes::from(format!("op{operation:06}:{}", "y".repeat(random.below(80))));
    let put = Cell::put(at, exp, body);
    let row = row_key(random);
    match random.below(12) {
        0..4 => Partition::of_cell(row, CellId::simple(column), put),
        4 | 5 => {
            let marker = Cell::put(at, exp, Bytes::new()).lww;
            Partition::of_row(row, Row { marker, ..Row::of_cell(CellId::simple(column), put) })
        }
        6 => Partition::of_cell(row, CellId::simple(column), Cell::delete(ts)),
        7 => {
            // A collection is replaced by one of its elements.
            let element = CellId::element(column, Bytes::from_static(b"e"));
            let collections = kula_lattice::SortedMap::one(column, Key::before(ts, mid));
            Partition::of_row(row, Row { collections, ..Row::of_cell(element, put) })
        }
        8 => Partition::of_row(row, Row { floor: Some(floor), ..Row::default() }),
        9 => {
            let mut delta = Partition::default();
            delta.ranges.cover(bound(random), bound(random), floor);
            delta
        }
        10 => {
            let statics = Row::of_cell(CellId::simple(column), put);
            Partition { statics: Some(Box::new(statics)), ..Partition::default() }
        }
        _ if random.percent(30) => Partition { floor: Some(floor), ..Partition::default() },
        _ => Partition::of_cell(row, CellId::simple(column), put),
    }
}

/// Hands a question to the replica of a machine that it belongs to.
fn ask(world: &mut World, machine: usize, token: Token, op: ReplicaOp, reply: impl FnOnce(Served) + Send + 'static) {
    world.step(machine, |process: &mut Process, step| {
        let fence = Fence::of(process.ring.version);
        let deadline = process.now().after(Duration::from_micros(5 * SECOND));
        let request = ReplicaRequest::new(fence, deadline, op, Reply::new(reply));
        let shard = usize::from(process.sharding.shard_of(token));
        process.handle(Message::Replica { shard, batch: ReplicaBatch { requests: vec![request] } }, step);
    });
}

fn listens(world: &World, machine: usize) -> bool {
    let of = &world.machines[machine];
    of.process.is_some() && of.parked.is_none() && !of.is_outcast
}

/// Applies to the owners that are reached.
pub fn write(world: &mut World, machine: usize, mutation: &Mutation, operation: usize, random: &mut Random) {
    world.oracle.mutation_sent(Some((machine, None)), operation, mutation);
    world.trace.count("row writes");
    let bytes = mutation.encode();
    for owner in world.owners(machine, mutation.table, &mutation.key) {
        if listens(world, owner) && random.percent(80) {
            let op = ReplicaOp::Apply { mutation: bytes.clone(), origin: Origin::Stream };
            ask(world, owner, mutation.token, op, drop);
        }
    }
}

/// Reads a slice of one machine's partition, or a page of it.
pub fn read(
    world: &mut World,
    machine: usize,
    table: TableId,
    random: &mut Random,
    reply: impl FnOnce(Served) + Send + 'static,
) -> Option<Question> {
    let key = key(random);
    if !listens(world, machine) || !world.owners(machine, table, &key).contains(&machine) {
        return None;
    }
    world.trace.count("row reads");
    let slice = Slice { from: bound(random), to: bound(random) };
    let token = kula_placement::Partitioner::Murmur3.token(&key);
    let id: KeyId = (table, key.clone());
    let ledgers = vec![(id.clone(), world.oracle.ledger(machine, &id))];
    let wanted = if random.percent(50) {
        let (rows, bytes) = (random.below(6), 10 << random.below(8));
        Wanted::Page(SliceLimit { rows, bytes, is_reverse: random.percent(50) })
    } else {
        Wanted::Data
    };
    let op = ReplicaOp::Read(ReplicaRead::new(table, key, slice.clone(), wanted, stamp(WALL_START)));
    ask(world, machine, token, op, reply);
    Some(Question { machine, slice, ledgers, after: DecoratedKey::before(Token::MIN) })
}

/// A page of one machine's partitions.
pub fn page(
    world: &mut World,
    machine: usize,
    table: &Arc<Table>,
    random: &mut Random,
    reply: impl FnOnce(Served) + Send + 'static,
) -> Option<Question> {
    if !listens(world, machine) {
        return None;
    }
    world.trace.count("row pages");
    let from = random.next().to_le_bytes();
    let after = DecoratedKey::before(Token(i64::from_le_bytes(from)));
    let keys: Vec<KeyId> = world.oracle.keys.keys().filter(|(of, _)| *of == table.id).cloned().collect();
    let ledgers = keys.into_iter().map(|id| (id.clone(), world.oracle.ledger(machine, &id))).collect();
    let (partitions_max, bytes_max) = (1 + random.below(6), 200 << random.below(8));
    let op = ReplicaOp::ReadRange {
        table: table.id,
        after: after.clone(),
        through: Token::MAX,
        partitions_max,
        bytes_max,
        seals: None,
    };
    ask(world, machine, after.token, op, reply);
    Some(Question { machine, slice: Slice::all(), ledgers, after })
}

/// The fault in an answer, if there is one.
pub fn judge(world: &World, question: &Question, outcome: &Response) -> Option<String> {
    match outcome {
        Response::Data(partition) => {
            let (id, ledger) = question.ledgers.first()?;
            judge_one(world, id, ledger.clone().clip(&question.slice), partition, &question.slice)
        }
        Response::Page(SlicePage { partition, covers }) => {
            let (id, ledger) = question.ledgers.first()?;
            judge_one(world, id, ledger.clone().clip(covers), partition, covers)
        }
        Response::Range(page) => judge_page(world, question, page),
        Response::Applied
        | Response::Digest { .. }
        | Response::Candidates(_)
        | Response::Aged(..)
        | Response::Sealed(_)
        | Response::OtherSeals(_) => Some("it answers something else than it was asked".into()),
    }
}

fn judge_one(world: &World, id: &KeyId, ledger: Partition, found: &Partition, slice: &Slice) -> Option<String> {
    let none = KeyState::default();
    let state = world.oracle.keys.get(id).unwrap_or(&none);
    if !state.includes(found, &ledger) {
        return Some(format!(
            "it lacks what is durable there:\n  it has  {:?}\n  durable {:?}",
            normal(found),
            normal(&ledger)
        ));
    }
    let is_sent = state.includes_unexpired(&state.sent.clone().clip(slice), found);
    (!is_sent).then(|| format!("it has what nobody sent: {:?}", normal(found)))
}

fn judge_page(world: &World, question: &Question, page: &RangePage) -> Option<String> {
    if !page.rows.is_sorted_by(|(one, _), (other, _)| one < other) {
        return Some("its rows are out of order".into());
    }
    // A page has nothing of the wide partition at which it ends.
    let is_read = |key: &DecoratedKey, resume: &DecoratedKey| key < resume || (key == resume && page.rest.is_none());
    for (id, ledger) in &question.ledgers {
        let key = DecoratedKey::new(kula_placement::Partitioner::Murmur3.token(&id.1), id.1.clone());
        let is_within = key > question.after && page.resume.as_ref().is_none_or(|resume| is_read(&key, resume));
        if !is_within || ledger.is_empty() {
            continue;
        }
        let none = Partition::default();
        let found = page.rows.iter().find(|(of, _)| *of == key).map_or(&none, |(_, partition)| partition);
        if let Some(why) = judge_one(world, id, ledger.clone(), found, &Slice::all()) {
            return Some(why);
        }
    }
    None
}
