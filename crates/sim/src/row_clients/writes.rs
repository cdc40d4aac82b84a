//! Writes of rows: each mutation is its request, an acknowledged one is durable, and comes after those before it, once.

use super::{
    CoordinatorAnswer, CoordinatorResult, EVENTS, Request, RowClients,
    changes::{Target, lifetime},
    failed, model, table,
};
use crate::{
    levels::Demands,
    oracle::{KeyId, SentMutation, is_strict_quorum},
    time::{WALL_START, stamp},
    world::World,
};
use kula_clock::Random;
use kula_coordinator::{Applied, Change, ClientDate, CoordinatorError, KeyWrite, WriteAnswer, machine::Event};
use kula_cql::{batch_log::Fixed, modify::PartitionWrite};
use kula_lattice::Partition;
use kula_types::Timestamp;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Microseconds by which the clocks of the clients' machines are off.
const CLOCKS_OFF: [i64; 5] = [0, -3_000_000, 2_000_000, -40_000, 0];
/// A client whose clock advances in steps of so many microseconds, so that its writes have equal timestamps.
const LOADER: usize = 0;
const LOADER_TICK: i64 = 4_000_000;
/// Timestamps that are no time of the run: tiny ones, milliseconds, the year 5000, nanoseconds, and both ends.
const ARBITRARY: [i64; 8] =
    [i64::MIN + 1, -1, 5, 6, WALL_START / 1_000, 95_617_584_000_000_000, WALL_START * 1_000, i64::MAX];
/// Acknowledged requests of drivers that may arrive once more: those of the last seconds.
const REPEATED_OF_LAST: usize = 8;

/// A write as its client makes it.
#[derive(Clone)]
pub(super) struct Wanted {
    pub write: PartitionWrite,
    pub date: Option<ClientDate>,
    pub ttl: Option<Duration>,
    pub of_batch: Option<Fixed>,
}

/// A write under way.
struct OperationState {
    request: Request,
    wanted: Wanted,
    kind: Try,
    /// Owners that must acknowledge it, and those of them that no fallback can stand in for.
    need: usize,
    owners_met: usize,
    /// Owners of the key when it began.
    owners: usize,
    /// Number of writes to the key that were acknowledged when it began.
    after: usize,
    demands: Option<Demands>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Try {
    First,
    /// A driver sends the request again, whether or not it was acknowledged.
    Retry,
}

/// A write that was acknowledged.
struct Acknowledged {
    operation: usize,
    delta: Partition,
    owners_met: usize,
    is_of_quorum: bool,
}

#[derive(Default)]
pub(super) struct Writes {
    going: BTreeMap<usize, OperationState>,
    acknowledged: BTreeMap<KeyId, Vec<Acknowledged>>,
    /// Drivers' requests, in the order of their answers.
    repeatable: Vec<(Request, Wanted)>,
    /// For each operation, whether values decided ties at its coordinators. Its tries may lie on both sides of the finalizing.
    ties_by_value: BTreeMap<usize, BTreeSet<bool>>,
    /// Operations that were answered "not applied".
    pub denied: BTreeSet<usize>,
}

impl Writes {
    fn note_ties(&mut self, world: &World, Request { number, machine, .. }: Request) {
        let known = world.machines[machine].process.as_ref().map(|process| process.ring.decides_ties_by_value());
        self.ties_by_value.entry(number).or_default().extend(known);
    }

    /// Owners have lost data, so nothing is certain of what was acknowledged.
    pub fn forget_acknowledged(&mut self) {
        self.acknowledged.clear();
        for going in self.going.values_mut() {
            going.after = 0;
            going.owners_met = 0;
        }
    }
}

impl Wanted {
    fn key(&self) -> KeyId {
        (self.write.table.id, self.write.key.clone())
    }

    fn is_of_driver(&self) -> bool {
        matches!(self.date, Some(ClientDate::OfRequest(_)))
    }

    fn given(&self) -> Option<Timestamp> {
        self.date.map(|(ClientDate::Fixed(given) | ClientDate::OfRequest(given) | ClientDate::OfReplay(given))| given)
    }

    fn has_own_dates(&self) -> bool {
        self.date.is_some() || self.write.changes.iter().any(|one| one.timestamp.is_some())
    }
}

impl RowClients {
    pub(super) fn write_some(&mut self, world: &mut World, request: Request, client: usize, random: &mut Random) {
        let wall = WALL_START + i64::try_from(world.now).unwrap_or(0) + CLOCKS_OFF[client % CLOCKS_OFF.len()];
        let wall = if client == LOADER { wall - wall % LOADER_TICK } else { wall };
        let target = Target::any(random).of(&world.plan);
        let changes = target.changes(&table(world, EVENTS), request.number, random.percent(10).then_some(wall), random);
        let date = match random.below(20) {
            0 => Some(ClientDate::Fixed(stamp(wall))),
            1..7 => None,
            _ => Some(ClientDate::OfRequest(stamp(wall))),
        };
        let write = PartitionWrite { table: table(world, EVENTS), key: target.key, changes };
        self.write(world, request, Wanted { write, date, ttl: lifetime(random), of_batch: None });
    }

    /// Writes to a narrow partition, because a delete far ahead would leave nothing to judge in a wide one.
    pub(super) fn write_arbitrary(&mut self, world: &mut World, request: Request, random: &mut Random) {
        let target = Target::first_narrow().of(&world.plan);
        let mut changes = target.changes(&table(world, EVENTS), request.number, None, random);
        let given = stamp(ARBITRARY[random.below(ARBITRARY.len())]);
        let date = random.percent(50).then_some(ClientDate::OfRequest(given));
        changes[0].timestamp = date.is_none().then_some(given);
        world.trace.count("writes with arbitrary timestamps");
        let write = PartitionWrite { table: table(world, EVENTS), key: target.key, changes };
        self.write(world, request, Wanted { write, date, ttl: lifetime(random), of_batch: None });
    }

    pub(super) fn repeat(&mut self, world: &mut World, machine: usize, random: &mut Random) {
        let earlier = self.writes.repeatable.iter().rev().nth(random.below(REPEATED_OF_LAST));
        let Some((request, wanted)) = earlier.cloned() else { return };
        if !self.writes.going.contains_key(&request.number) {
            world.trace.count("row writes repeated");
            self.send(world, Request { machine, ..request }, wanted, Try::Retry);
        }
    }

    pub(super) fn write(&mut self, world: &mut World, request: Request, wanted: Wanted) {
        self.send(world, request, wanted, Try::First);
    }

    fn send(&mut self, world: &mut World, request: Request, wanted: Wanted, kind: Try) {
        let Request { number, machine, level: consistency, .. } = request;
        let Wanted { write: PartitionWrite { table, key, changes }, date: timestamp, ttl, of_batch } = wanted.clone();
        world.trace.line(world.now, || {
            format!("op {number}: write {key:?} at n{}, {consistency:?}, {timestamp:?}: {changes:?}", machine + 1)
        });
        if wanted.has_own_dates() {
            crate::seals::dated_by_client(world, number, machine, &wanted.key());
        }
        let going = OperationState {
            request,
            kind,
            need: request.need(world),
            owners_met: request.owners_met(world),
            owners: world.owners(machine, table.id, &key).len(),
            after: self.writes.acknowledged.get(&wanted.key()).map_or(0, Vec::len),
            demands: world.demands(machine, &key, consistency).filter(|_| !table.is_internal()),
            wanted,
        };
        self.writes.going.insert(number, going);
        self.writes.note_ties(world, request);
        let (reply, change) = (self.reply(number, CoordinatorAnswer::Write), Change::Rows(changes));
        request.hand_over(world, Some(&key.clone()), |submitted, deadline| {
            let mut write = KeyWrite::new(table, key, change, consistency, deadline, reply);
            (write.timestamp, write.ttl) = (timestamp, ttl);
            (write.batch_timestamp, write.epoch) = of_batch.map_or((None, None), |it| (Some(it.date), it.epoch));
            Event::Write { write: Box::new(write), submitted }
        });
    }

    pub(super) fn written(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<WriteAnswer>) {
        let Some(going) = self.writes.going.remove(&number) else { return };
        self.writes.note_ties(world, going.request);
        if let Some(why) = wrong_mutation(world, &going, &self.writes.ties_by_value[&number]) {
            return world.oracle.violated(format!("write {number} {why}"));
        }
        match answer {
            Ok(_) => self.acknowledged(world, going),
            Err(Some(error @ CoordinatorError::BelowSeal { .. })) if !is_epoch_overtaken(world, &going) => {
                world.oracle.violated(format!("write {number}: {error}"))
            }
            Err(Some(error)) if error.applied() == Applied::No => {
                failed(world, number, "row writes refused", Some(&error));
                self.writes.denied.extend((going.kind == Try::First).then_some(number));
            }
            Err(error) => {
                failed(world, number, "row writes unknown", error.as_ref());
                let is_other = |machine: &usize| *machine != going.request.machine && world.serves(*machine);
                let other = (0..world.machines.len()).find(is_other);
                if let Some(machine) = other.filter(|_| going.kind == Try::First && going.wanted.is_of_driver()) {
                    self.send(world, Request { machine, ..going.request }, going.wanted, Try::Retry);
                }
            }
        }
    }

    fn acknowledged(&mut self, world: &mut World, going: OperationState) {
        let (Request { number, machine, level, .. }, key) = (going.request, going.wanted.key());
        world.trace.count("row writes acknowledged");
        world.trace.line(world.now, || format!("op {number}: ok"));
        let owners = world.owners(machine, key.0, &key.1);
        world.oracle.acked_at(number, &key, &owners, going.need, (world.plan.mode, level));
        if let Some(demands) = world.demands(machine, &key.1, level).filter(|now| going.demands.as_ref() == Some(now)) {
            demands.judge_write(&mut world.oracle, number, &key);
        }
        if mutations_of(world, &key, number).count() > 1 && going.kind == Try::First {
            world.trace.count("row writes raised");
        }
        let last = world.oracle.last_sent.get(&number);
        let last = mutations_of(world, &key, number).find(|sent| Some(&sent.mid) == last);
        let Some(delta) = last.map(|sent| sent.delta.clone()) else {
            return world.oracle.violated(format!("write {number} was acknowledged, and never sent"));
        };
        self.follow(world, going, delta);
    }

    /// A write with the cluster's timestamp takes effect over all that a replica of its own acknowledged before it began.
    fn follow(&mut self, world: &mut World, going: OperationState, delta: Partition) {
        let (operation, owners_met) = (going.request.number, going.owners_met);
        let is_of_quorum = owners_met > 0 && is_strict_quorum(world.plan.mode, going.request.level);
        let acknowledged = self.writes.acknowledged.entry(going.wanted.key()).or_default();
        let before = acknowledged.iter().take(going.after).filter(|_| !going.wanted.has_own_dates());
        let is_met =
            |it: &&Acknowledged| it.owners_met + owners_met > going.owners || (it.is_of_quorum && is_of_quorum);
        for earlier in before.filter(is_met) {
            let unpurged = world.oracle.keys[&going.wanted.key()].unpurged_of(&earlier.delta);
            if let Some(why) = model::lost_to(&delta, &unpurged) {
                let earlier = earlier.operation;
                world.oracle.violated(format!("write {operation} began after {earlier} was acknowledged, and {why}"));
            }
        }
        acknowledged.push(Acknowledged { operation, delta, owners_met, is_of_quorum });
        if going.wanted.is_of_driver() && going.kind == Try::First {
            self.writes.repeatable.push((going.request, going.wanted));
        }
    }
}

/// Whether a round has passed the epoch that a batch fixed for this write, as its coordinator knows. The batch then takes a later one.
fn is_epoch_overtaken(world: &World, OperationState { request, wanted, .. }: &OperationState) -> bool {
    let process = world.machines[request.machine].process.as_ref();
    let horizon = process.and_then(|process| {
        let seal = process.schema.table(wanted.write.table.id)?.seal_at(process.ring.token(&wanted.write.key));
        // Fallbacks refuse an old epoch before the fence.
        if request.owners_met(world) == 0 { seal.opened } else { seal.fenced }
    });
    wanted.of_batch.and_then(|it| it.epoch).zip(horizon).is_some_and(|(epoch, horizon)| epoch < horizon.epoch)
}

/// The mistake in the mutations that were sent for a write, if there is one.
fn wrong_mutation(world: &World, going: &OperationState, forms: &BTreeSet<bool>) -> Option<String> {
    let Wanted { write, ttl, of_batch, .. } = &going.wanted;
    let mut sent = mutations_of(world, &going.wanted.key(), going.request.number);
    let (given, of_batch, has_ttl) = (going.wanted.given(), of_batch.map(|it| it.date), ttl.is_some());
    let brings = |sent, has_ties_by_value| {
        model::brings(sent, &write.changes, model::Asked { given, of_batch, has_ttl, has_ties_by_value })
    };
    let wrong = sent.find(|sent| !forms.iter().any(|form| brings(sent, *form)))?;
    Some(format!("was sent with other changes than its client's: {:?} for {:?}", wrong.delta, write.changes))
}

fn mutations_of<'a>(world: &'a World, key: &KeyId, number: usize) -> impl Iterator<Item = &'a SentMutation> + use<'a> {
    let all = world.oracle.keys.get(key).into_iter().flat_map(|state| &state.mutations);
    all.filter(move |sent| sent.operation == number)
}
