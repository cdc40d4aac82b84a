//! A coordinator that no round waits for, against a model: one request meets the rounds of two ranges, which advance apart.
//!
//! The owners make the checks of the real replica, learn each phase when they will, and purge without grace. Before the
//! request, a quorum has acknowledged the delete of each key.

use crate::{
    Applied, ClientDate, CoordinatorError, KeyRead, KeyWrite, ReadForm, RowSelection, WriteAnswer,
    fixture::{self, Coordinator, Double, Sent, WALL_START, answered, delete, get, key, list, node, put, shown, table},
    machine::{Effect, Event},
    seal_mutant::{self, SealMutant},
};
use kula_actor::Reply;
use kula_clock::Random;
use kula_lattice::{Context, Join, Mutation, OpId, Partition, Slice};
use kula_placement::{ReadRepair, Ring};
use kula_replica::{
    ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRead, ReplicaRequest, Response, SchemaState, machine as replica,
};
use kula_schema::{Schema, Table};
use kula_types::{Horizon, Mono, Seal, TableRanges, Timestamp, Token, TokenSpan};
use std::{sync::Arc, time::Duration};

const KEYS: [&str; 2] = ["a", "b"];
const SEEDS: u64 = 400;

struct World {
    random: Random,
    ring: Ring,
    table: Arc<Table>,
    /// The schema of the rounds' leader.
    latest: Schema,
    owners: [(Double, Schema); 3],
    coordinator: Coordinator,
    sent: Vec<Sent>,
    replies: Vec<Event>,
    /// The schema that the coordinator is fetching.
    pulled: Option<Schema>,
    /// An owner whose requests never arrive.
    silent: Option<usize>,
    /// The epochs of the mutations that owners have stored for the request.
    epochs: Vec<u32>,
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(WALL_START + micros).unwrap()
}

fn index(of: kula_types::NodeId) -> usize {
    (0..3).find(|index| node(index + 1) == of).unwrap()
}

fn copy(op: &ReplicaOp) -> ReplicaOp {
    match *op {
        ReplicaOp::Apply { ref mutation, origin } => ReplicaOp::Apply { mutation: mutation.clone(), origin },
        ReplicaOp::Read(ref read) => {
            let mut copy = ReplicaRead::new(read.table, read.key.clone(), Slice::all(), read.wanted.clone(), read.now);
            copy.sealed = read.sealed;
            ReplicaOp::Read(copy)
        }
        ReplicaOp::ReadRange { table, ref after, through, partitions_max, bytes_max, ref seals } => {
            ReplicaOp::ReadRange {
                table,
                after: after.clone(),
                through,
                partitions_max,
                bytes_max,
                seals: seals.clone(),
            }
        }
        ReplicaOp::KeepGuest { .. } | ReplicaOp::Search(_) => unreachable!("{op:?}"),
    }
}

impl World {
    /// The world after some rounds, and the context of the first key's delete.
    fn new(seed: u64, name: &str, read_repair: ReadRepair) -> (World, Option<Context>) {
        let (ring, schema) = (fixture::ring(1, 3, 3, read_repair), fixture::schema());
        let mut world = World {
            random: Random::new(seed),
            table: table(name),
            owners: [(); 3].map(|()| (Double::default(), schema.clone())),
            coordinator: Coordinator::new(4, 1, 0, ring.clone()),
            ring,
            latest: schema,
            sent: Vec::new(),
            replies: Vec::new(),
            pulled: None,
            silent: None,
            epochs: Vec::new(),
        };
        let [deleted, _] = KEYS.map(|key| {
            let context = world.write(put(name, key, "old"), 0).unwrap().context;
            world.silent = Some(world.random.below(3));
            let deleted = world.write(KeyWrite { context, ..delete(name, key) }, 0).unwrap().context;
            world.silent = None;
            deleted
        });
        for _ in 0..world.random.below(12) {
            world.advance_a_round();
            if world.random.percent(15) {
                world.coordinator.schema = world.latest.clone();
            }
        }
        world.coordinator.advance(Duration::from_secs(1));
        world.epochs.clear();
        (world, deleted)
    }

    fn token(&self, name: &str) -> Token {
        self.ring.token(&key(name))
    }

    fn seal(&self, name: &str) -> Seal {
        self.latest.table(self.table.id).unwrap().seal_at(self.token(name))
    }

    fn learn(&mut self, owner: usize) {
        self.owners[owner].1 = self.latest.clone();
        for name in KEYS {
            let sealed = self.seal(name).sealed;
            let stored = self.owners[owner].0.partitions.entry((self.table.id, key(name))).or_default();
            sealed.into_iter().for_each(|sealed| stored.purge(None, sealed));
        }
    }

    fn joined(&self, name: &str) -> Partition {
        let mut joined = Partition::default();
        self.owners.iter().for_each(|(owner, _)| joined.join(owner.partitions[&(self.table.id, key(name))].clone()));
        joined
    }

    /// Publishes the next phase of one range, once all owners have the last.
    fn advance_a_round(&mut self) {
        (0..3).for_each(|owner| self.learn(owner));
        let name = *self.random.pick(&KEYS);
        let (seal, token) = (self.seal(name), self.token(name));
        let next = if seal.sealed == seal.opened {
            let epoch = self.latest.table(self.table.id).unwrap().highest_seal().epoch().max(1) + 1;
            Seal { opened: Some(Horizon { epoch, date: at(-1) }), ..Seal::default() }
        } else if seal.fenced < seal.opened {
            Seal { fenced: seal.opened, ..Seal::default() }
        } else {
            let (place, joined) = ((self.table.id, key(name)), self.joined(name));
            self.owners.iter_mut().for_each(|(owner, _)| owner.partitions.extend([(place.clone(), joined.clone())]));
            Seal { sealed: seal.opened, ..Seal::default() }
        };
        let range = TableRanges { tables: vec![self.table.id], tokens: TokenSpan { first: token, last: token }.into() };
        self.latest.join(self.latest.advance_ranges(&[range], next, None, at(0)));
    }

    fn serve(&mut self, Sent { to, fence, op, .. }: Sent) -> Result<Response, ReplicaError> {
        let ((owner, schema), mut effects) = (&mut self.owners[index(to)], replica::Effects::default());
        let (schema_state, guests, restoring) = (SchemaState::Confirmed, &Default::default(), &Default::default());
        let view = replica::View { now: Mono::default(), ring: &self.ring, schema, schema_state, guests, restoring };
        let requests = vec![ReplicaRequest::new(fence, Mono::from_millis(1), copy(&op), Reply::ignored())];
        replica::Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(
            view,
            ReplicaBatch { requests },
            &mut effects,
        );
        self.epochs.extend(effects.apply.iter().map(|write| Mutation::decode(&write.encoded).unwrap().mid.epoch()));
        match (effects.refused.pop(), effects.told.pop()) {
            (Some((_, refusal)), _) => Err(refusal),
            (None, Some((_, seal))) => Ok(seal),
            (None, None) => owner.serve(fence, &op),
        }
    }

    /// Runs a request beside so many phases of rounds, until it is answered and its messages have arrived.
    fn run(&mut self, mut effects: Vec<Effect>, mut phases: usize) -> Effect {
        let mut answer = None;
        loop {
            for effect in std::mem::take(&mut effects) {
                match effect {
                    Effect::Send { to, tag, fence, op, .. } if Some(index(to)) != self.silent => {
                        self.sent.push(Sent { to, tag, fence, op });
                    }
                    Effect::PullSchema { from } => self.pulled = Some(self.owners[index(from)].1.clone()),
                    Effect::AnswerWrite { .. }
                    | Effect::AnswerRead { .. }
                    | Effect::AnswerRows { .. }
                    | Effect::AnswerScan { .. }
                    | Effect::AnswerScanRows { .. } => answer = Some(effect),
                    _ => {}
                }
            }
            let is_quiet = self.sent.is_empty() && self.replies.is_empty();
            if let Some(answer) = answer.take_if(|_| is_quiet) {
                return answer;
            }
            match self.random.below(9) {
                0 if !self.sent.is_empty() => {
                    let sent = self.sent.swap_remove(self.random.below(self.sent.len()));
                    let reply = Event::Replied { tag: sent.tag, answer: answered(self.serve(sent)) };
                    self.replies.push(reply);
                }
                1 if !self.replies.is_empty() => {
                    effects = self.coordinator.step(self.replies.swap_remove(self.random.below(self.replies.len())));
                }
                2 => self.pulled.take().into_iter().for_each(|schema| self.coordinator.schema.join(schema)),
                3 => {
                    self.coordinator.advance(Duration::from_millis(if is_quiet { 25 } else { 2 }));
                    effects = self.coordinator.wake();
                }
                4 | 5 if phases > 0 => {
                    phases -= 1;
                    self.advance_a_round();
                }
                owner @ 6.. if phases > 0 => self.learn(owner - 6),
                _ => {}
            }
        }
    }

    fn write(&mut self, write: KeyWrite, phases: usize) -> Result<WriteAnswer, CoordinatorError> {
        let (_, effects) = self.coordinator.write(write);
        let Effect::AnswerWrite { answer, .. } = self.run(effects, phases) else { unreachable!() };
        answer
    }

    fn values(&self, partition: &Partition) -> Vec<String> {
        shown(partition, &self.table, at(0), false).texts()
    }
}

fn a_read(seed: u64) {
    let mut choice = Random::new(!seed);
    let (form, read_repair) = (choice.below(5), *choice.pick(&[ReadRepair::Off, ReadRepair::Blocking]));
    let name = if form < 3 { *choice.pick(&["lww", "default"]) } else { "lww" };
    let (mut world, context) = World::new(seed, name, read_repair);
    let slices = vec![Slice::all()];
    let rows = RowSelection { slices, is_reverse: false, from: None, rows_max: 9, bytes_max: 999, has_statics: false };
    let (_, effects) = match form {
        0 => world.coordinator.read(get(name, "a")),
        1 => world.coordinator.read(KeyRead { context, ..get(name, "a") }),
        2 => world.coordinator.scan(list(name, 9)),
        3 => world.coordinator.scan_rows(table(name)),
        _ => {
            let form = ReadForm::Rows(rows, Reply::ignored());
            world.coordinator.read(KeyRead { table: fixture::wide_table(), form, ..get(name, "a") })
        }
    };
    let partitions = |entries: Vec<crate::ScanEntry>| Vec::from_iter(entries.into_iter().map(|it| it.partition));
    let found = match world.run(effects, 9) {
        Effect::AnswerRead { answer: Ok(read), .. } => vec![read.partition],
        Effect::AnswerRows { answer: Ok(read), .. } => vec![read.page.partition],
        Effect::AnswerScan { answer: Ok(page), .. } => partitions(page.entries),
        Effect::AnswerScanRows { answer: Ok(read), .. } => partitions(read.page.entries),
        failed => panic!("seed {seed}: {failed:?}"),
    };
    for partition in found.into_iter().chain(KEYS.map(|name| world.joined(name))) {
        assert_eq!(world.values(&partition), [""; 0], "seed {seed}");
    }
}

fn a_write(seed: u64) {
    let mut choice = Random::new(!seed);
    let (form, phases) = (choice.below(8), *choice.pick(&[0, 6]));
    let name = if form < 3 { "default" } else { "lww" };
    let (mut world, mut context) = World::new(seed, name, ReadRepair::Blocking);
    (0..3).filter(|_| phases == 0).for_each(|owner| world.learn(owner));
    world.silent = choice.percent(25).then_some(2);
    // The client's context may come from a node that knows the seal.
    if let Some((context, sealed)) = context.as_mut().zip(world.seal("a").sealed).filter(|_| form < 3) {
        context.shorten(&Default::default(), sealed);
    }
    let (plain, given) = (put(name, "a", "new"), at(900_000));
    let write = match form {
        0 => KeyWrite { context, ..plain },
        1 | 3 => plain,
        2 | 4 => KeyWrite { op_id: Some(OpId([1; 16])), ..plain },
        5 => KeyWrite { timestamp: Some(ClientDate::OfRequest(given)), ..plain },
        6 => KeyWrite { timestamp: Some(ClientDate::OfRequest(given)), epoch: Some(1), ..plain },
        _ => KeyWrite { timestamp: Some(ClientDate::OfReplay(given)), epoch: Some(1), ..plain },
    };
    let (fixed, was_fenced) = (write.epoch, world.seal("a").fenced.is_some());
    let answer = world.write(write, phases);
    let (stored, why) = (world.joined("a"), format!("seed {seed}, form {form}: {answer:?}"));
    let copies = world.values(&stored).len();
    match answer.as_ref().map_err(CoordinatorError::applied) {
        Ok(_) => assert_eq!(world.values(&stored), ["new"], "{why}"),
        Err(Applied::No) => assert_eq!(copies, 0, "{why}"),
        Err(Applied::Unknown) => assert!(copies <= 1, "{why}"),
    }
    assert!(form < 5 || copies == 0 || stored.highest_timestamp() == Some(given), "{why}");
    assert!(world.epochs.iter().all(|epoch| *epoch <= fixed.unwrap_or(world.seal("a").epoch().max(1))), "{why}");
    // A returning coordinator's write stays unknown only if it is a sibling that a silent owner may have stored.
    if phases == 0 && !(form < 2 && world.silent.is_some()) {
        assert_eq!(answer.is_ok(), fixed.is_none() || !was_fenced, "{why}");
    }
}

// Promise: P7
#[test]
fn a_read_that_rounds_overtake_is_answered_and_shows_nothing_deleted() {
    (0..SEEDS).for_each(a_read);
}

#[test]
fn a_write_with_an_old_epoch_succeeds_and_counts_once() {
    (0..SEEDS).for_each(a_write);
}

#[test]
fn each_mutant_fails_a_seed() {
    use SealMutant::*;
    for &mutant in seal_mutant::ALL {
        seal_mutant::plant(&[mutant]);
        let request = if matches!(mutant, ReadIsNotTold | ScanIsNotTold) { a_read } else { a_write };
        assert!(std::panic::catch_unwind(|| (0..SEEDS).for_each(request)).is_err(), "{mutant:?}");
    }
}
