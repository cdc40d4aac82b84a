//! Promises P2 and P3 against a model: two coordinators and three replicas. The network loses, duplicates and reorders
//! messages; owners are slow, suspected, overloaded or short of room; nodes learn of rings at different times; hints
//! are kept late; coordinators restart. Each answer to a write is compared with what the replicas did.
//!
//! Values are unique, so the values that a read shows identify its writes. The checks use dots and timestamps only
//! where a client could.

use crate::{
    error::{Applied, CoordinatorError},
    fixture::{Coordinator, DEADLINE, Double, Sent, answered, delete, get, node, put, ring, shown, table},
    limits,
    machine::{Effect, Event, HintAnswer, ReplicaAnswer, Tag},
    messages::KeyWrite,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_lattice::{Context, Join, Mutation, Partition};
use kula_placement::ReadRepair;
use kula_replica::{Fence, Origin, ReplicaError, ReplicaOp};
use kula_types::{Consistency, Dot, Mono, Overload};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

type Values = BTreeSet<String>;

/// One client operation, by its number.
#[derive(Clone, Debug, Default)]
struct Done {
    /// The value of a put.
    value: Option<String>,
    is_write: bool,
    is_delete: bool,
    quorum: bool,
    began: usize,
    /// Step at which the client got a successful answer.
    succeeded: Option<usize>,
    /// Values that the client's context stood for.
    covers: Values,
    shown: Values,
    context: Option<Context>,
    /// The operation whose context a read carried.
    follows: Option<usize>,
    /// Date of the value that was written or shown.
    written: Option<i64>,
    /// The mutation that the owners were sent.
    mutation: Option<Mutation>,
    /// Owners that have applied the client's own write so far.
    applied_at: BTreeSet<usize>,
    /// Owners for which a hint is durable.
    hinted_for: BTreeSet<usize>,
    /// Time until which the coordinator sends its hints again to a busy hand-off.
    timeout: Mono,
    /// Whether the network delivered the write twice to some owner, whose first answer then does not say everything.
    doubled: bool,
    /// The coordinator, and the number of its restarts when it got the operation.
    life: (usize, u64),
}

/// A hint that hand-off was asked for.
struct Hinted {
    at: usize,
    life: u64,
    request: u64,
    target: usize,
    mutation: Bytes,
}

struct World {
    table: &'static str,
    coordinators: Vec<Coordinator>,
    lives: u64,
    replicas: BTreeMap<usize, Double>,
    network: Vec<(usize, u64, Sent)>,
    answers: Vec<(usize, u64, Tag, ReplicaAnswer)>,
    hints_asked: Vec<Hinted>,
    /// Durable, not delivered yet.
    hints_kept: Vec<(usize, Bytes)>,
    /// By coordinator: its life. Answers to an earlier life are dropped.
    life: Vec<u64>,
    /// The newest ring. Its owners are those of every other.
    version: u64,
    operations: Vec<Done>,
    by_request: BTreeMap<(usize, u64, u64), usize>,
    answered: Arc<Mutex<Option<usize>>>,
    step: usize,
}

impl World {
    fn new(table: &'static str) -> Self {
        let coordinator = |index: usize| Coordinator::new(index, index as u64, 0, ring(1, 3, 3, ReadRepair::Blocking));
        World {
            table,
            coordinators: vec![coordinator(1), coordinator(2)],
            lives: 2,
            replicas: (1..=3).map(|index| (index, Double { ring_version: Some(1), ..Double::default() })).collect(),
            network: Vec::new(),
            answers: Vec::new(),
            hints_asked: Vec::new(),
            hints_kept: Vec::new(),
            life: vec![1, 2],
            version: 1,
            operations: Vec::new(),
            by_request: BTreeMap::new(),
            answered: Arc::default(),
            step: 0,
        }
    }

    fn act(&mut self, action: u8, pick: usize) {
        self.step += 1;
        let at = pick % 2;
        match action {
            0..=1 => {
                let value = format!("v{}", self.step);
                self.begin_write(at, put(self.table, "k", &value), Some(value), pick);
            }
            2 => self.begin_write(at, delete(self.table, "k"), None, pick),
            3..=5 => self.begin_read(at, pick),
            6..=35 => self.deliver(pick, action == 6),
            36..=63 => self.answer(pick, action == 36),
            64..=66 if !self.network.is_empty() => drop(self.network.swap_remove(pick % self.network.len())),
            67 if !self.answers.is_empty() => drop(self.answers.swap_remove(pick % self.answers.len())),
            68 => self.pass(Duration::from_millis(1 + pick as u64 % 3_000)),
            69 => self.restart(at),
            70..=73 => {
                // At most one node is out of reach at a time, so that quorums stay possible, of other owners.
                let unreachable = &mut self.coordinators[at].unreachable;
                unreachable.clear();
                unreachable.extend((!(pick / 2).is_multiple_of(4)).then(|| node(pick / 2 % 4)));
            }
            74..=77 => self.answer_hint(pick, pick.is_multiple_of(5)),
            78 => {
                let effects = self.coordinators[at].step(Event::Suspected { node: node(1 + pick / 2 % 3) });
                self.run(at, effects);
            }
            79 => self.deliver_hint(pick),
            80 => {
                self.version += 1;
                self.replica(pick).ring_version = Some(self.version);
            }
            81 => self.replica(pick).ring_version = Some(self.version),
            82 => self.coordinators[at].ring = ring(self.version, 3, 3, ReadRepair::Blocking),
            83 => {
                let overloaded = ReplicaError::Overloaded(Overload::count(&"replica/0".into(), 8, 8));
                self.replica(pick).refuses = pick.is_multiple_of(2).then_some(overloaded);
            }
            // The replica's answers have room for few bodies, or for none.
            84..=85 => self.replica(pick).bodies_max = Some(pick / 6 % 12),
            _ => {}
        }
    }

    fn replica(&mut self, pick: usize) -> &mut Double {
        self.replicas.get_mut(&(1 + pick / 2 % 3)).unwrap()
    }

    fn reply<T: Send + 'static>(&self) -> Reply<T> {
        let (answered, operation) = (Arc::clone(&self.answered), self.operations.len());
        Reply::new(move |_| *answered.lock().unwrap() = Some(operation))
    }

    /// Two in three operations follow an answer that some client was given; it may be an old one.
    fn followed(&self, pick: usize) -> Option<usize> {
        let contexts: Vec<usize> =
            (0..self.operations.len()).filter(|done| self.operations[*done].context.is_some()).collect();
        contexts.get(pick / 3 % contexts.len().max(1)).copied().filter(|_| !pick.is_multiple_of(3))
    }

    fn begin_write(&mut self, at: usize, mut write: KeyWrite, value: Option<String>, pick: usize) {
        let quorum = !pick.is_multiple_of(5);
        write.consistency = if quorum { Consistency::Quorum } else { Consistency::One };
        let followed = self.followed(pick);
        let timeout = self.coordinators[at].now.after(DEADLINE + limits::HINT_TIMEOUT);
        let mut done = Done { is_write: true, quorum, began: self.step, timeout, ..Done::default() };
        if let Some(followed) = followed {
            write.context.clone_from(&self.operations[followed].context);
            let followed = &self.operations[followed];
            done.covers = followed.shown.union(&followed.value.iter().cloned().collect()).cloned().collect();
        }
        done.value = value;
        done.is_delete = write.change.is_delete();
        write.reply = self.reply();
        self.operations.push(done);
        let (request, effects) = self.coordinators[at].write(write);
        self.begun(at, request, effects);
    }

    fn begin_read(&mut self, at: usize, pick: usize) {
        let mut read = get(self.table, "k");
        let quorum = !pick.is_multiple_of(7);
        read.consistency = if quorum { Consistency::Quorum } else { Consistency::One };
        read.form = crate::ReadForm::Whole(self.reply());
        let follows = self.followed(pick);
        read.context = follows.and_then(|followed| self.operations[followed].context.clone());
        self.operations.push(Done { quorum, began: self.step, follows, ..Done::default() });
        let (request, effects) = self.coordinators[at].read(read);
        self.begun(at, request, effects);
    }

    fn begun(&mut self, at: usize, request: u64, effects: Vec<Effect>) {
        let operation = self.operations.len() - 1;
        self.operations[operation].life = (at, self.life[at]);
        self.by_request.insert((at, self.life[at], request), operation);
        self.run(at, effects);
    }

    fn run(&mut self, at: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { to, tag, fence, op, .. } => {
                    if let ReplicaOp::Apply { mutation, origin: Origin::Client { .. } } = &op {
                        let operation = self.by_request[&(at, self.life[at], tag.request)];
                        self.operations[operation].mutation = Some(Mutation::decode(mutation).unwrap());
                    }
                    self.network.push((at, self.life[at], Sent { to, tag, fence, op }));
                }
                Effect::AnswerWrite { answer, reply, .. } => {
                    drop(reply);
                    let operation = self.answered.lock().unwrap().take().unwrap();
                    let done = &mut self.operations[operation];
                    let refused = answer.as_ref().err().map(CoordinatorError::applied);
                    if refused == Some(Applied::No) && !done.doubled {
                        assert!(done.applied_at.is_empty(), "applied: no, and at {:?}", done.applied_at);
                    }
                    if let Ok(answer) = answer {
                        // A delete that found nothing sent nothing: its acks are those of its read.
                        if done.mutation.is_some() {
                            let (acked, hinted) = (answer.acked as usize, answer.hinted as usize);
                            assert!(acked >= if done.quorum { 2 } else { 1 }, "an ack below W");
                            assert!(done.applied_at.len() >= acked, "{acked} acks, applied at {:?}", done.applied_at);
                            assert!(done.hinted_for.len() >= hinted, "{hinted} hints that are not durable");
                            assert!(acked + hinted <= 3, "an owner counted twice");
                        }
                        done.succeeded = Some(self.step);
                        done.context = answer.context;
                        done.written = done
                            .mutation
                            .as_ref()
                            .and_then(|mutation| mutation.delta.highest_timestamp())
                            .map(|ts| ts.micros());
                    }
                }
                Effect::AnswerRead { answer, reply, .. } => {
                    drop(reply);
                    let operation = self.answered.lock().unwrap().take().unwrap();
                    let done = &mut self.operations[operation];
                    if let Ok(answer) = answer {
                        done.succeeded = Some(self.step);
                        let shown = shown(&answer.partition, &table(self.table), answer.visible_at, false);
                        assert_eq!(shown.more, 0);
                        done.written = shown.values.first().map(|value| value.written.micros());
                        done.shown.extend(shown.texts());
                        done.context = shown.context;
                    }
                }
                Effect::StoreHint { request, target, mutation, .. } => {
                    let target = (1..=3).find(|replica| node(*replica) == target).unwrap();
                    assert_ne!(target, at + 1, "a node has no link to itself");
                    let operation = self.by_request[&(at, self.life[at], request)];
                    assert!(!self.operations[operation].applied_at.is_empty(), "a hint of a write that nobody took");
                    self.hints_asked.push(Hinted { at, life: self.life[at], request, target, mutation });
                }
                Effect::AnswerRows { .. }
                | Effect::AnswerScan { .. }
                | Effect::AnswerScanRows { .. }
                | Effect::AnswerSearch { .. } => {
                    unreachable!("nobody scans")
                }
                Effect::ManySiblings { .. }
                | Effect::Hinted(_)
                | Effect::PullRing { .. }
                | Effect::PullSchema { .. }
                | Effect::OtherRing
                | Effect::Redated
                | Effect::Repeated
                | Effect::SiblingsGivenUp { .. }
                | Effect::Hedged
                | Effect::CrowdedOut
                | Effect::OwnerBehind { .. }
                | Effect::Repaired
                | Effect::BarrierPassed { .. }
                | Effect::Late => {}
            }
        }
    }

    /// Some send arrives; `twice`: and will again.
    fn deliver(&mut self, pick: usize, twice: bool) {
        if self.network.is_empty() {
            return;
        }
        let index = pick % self.network.len();
        let (at, life, sent) = &self.network[index];
        let (at, life) = (*at, *life);
        let replica = (1..=3).find(|replica| node(*replica) == sent.to).unwrap();
        let served = self.replicas.get_mut(&replica).unwrap().serve(sent.fence, &sent.op);
        if let ReplicaOp::Apply { origin: Origin::Client { .. }, .. } = &sent.op {
            let done = &mut self.operations[self.by_request[&(at, life, sent.tag.request)]];
            done.doubled |= twice;
            if served.is_ok() {
                done.applied_at.insert(replica);
            }
        }
        self.answers.push((at, life, sent.tag, answered(served)));
        if !twice {
            self.network.swap_remove(index);
        }
    }

    /// Some answer arrives; `lost`: only that it is lost is known.
    fn answer(&mut self, pick: usize, lost: bool) {
        if self.answers.is_empty() {
            return;
        }
        let (at, life, tag, answer) = self.answers.swap_remove(pick % self.answers.len());
        if life == self.life[at] {
            let answer = if lost { ReplicaAnswer::Lost } else { answer };
            let effects = self.coordinators[at].step(Event::Replied { tag, answer });
            self.run(at, effects);
        }
    }

    /// A hint is durable, or hand-off is `busy`: it says so at once, never after the coordinator's timeout.
    fn answer_hint(&mut self, pick: usize, busy: bool) {
        if self.hints_asked.is_empty() {
            return;
        }
        let Hinted { at, life, request, target, mutation } =
            self.hints_asked.swap_remove(pick % self.hints_asked.len());
        let done = &mut self.operations[self.by_request[&(at, life, request)]];
        let busy = busy && self.coordinators[at].now < done.timeout;
        if !busy {
            done.hinted_for.insert(target);
            self.hints_kept.push((target, mutation));
        }
        if life == self.life[at] {
            let answer = if busy { HintAnswer::Busy } else { HintAnswer::Kept };
            let effects = self.coordinators[at].step(Event::Hinted { request, target: node(target), answer });
            self.run(at, effects);
        }
    }

    fn deliver_hint(&mut self, pick: usize) {
        if !self.hints_kept.is_empty() {
            let (target, mutation) = self.hints_kept.swap_remove(pick % self.hints_kept.len());
            let replica = self.replicas.get_mut(&target).unwrap();
            let fence = Fence { ring_version: replica.ring_version.unwrap(), since: 0 };
            let hint = ReplicaOp::Apply { mutation: mutation.clone(), origin: Origin::Hint };
            if replica.serve(fence, &hint).is_err() {
                self.hints_kept.push((target, mutation));
            }
        }
    }

    /// Nothing that is on its way arrives any more; every deadline passes, and every hint is kept and delivered.
    fn end(&mut self) {
        self.network.clear();
        self.answers.clear();
        self.replicas.values_mut().for_each(|replica| replica.refuses = None);
        for span in [limits::DEADLINE_MAX, limits::HINT_RETRY, limits::HINT_TIMEOUT] {
            while !self.hints_asked.is_empty() {
                self.answer_hint(0, false);
            }
            self.pass(span);
            self.network.clear();
        }
        while !self.hints_kept.is_empty() {
            self.deliver_hint(0);
        }
        for coordinator in &self.coordinators {
            assert_eq!((coordinator.machine.in_flight(), coordinator.machine.straggling()), (0, 0));
        }
    }

    /// Owners that lack an acknowledged write whose coordinator did not restart. The coordinator's own node is left
    /// out, because it cannot miss a write without stopping.
    fn missed(&self) -> Vec<(usize, Dot)> {
        let holds = |replica: &Double, mutation: &Mutation| {
            let key = (mutation.table, mutation.key.clone());
            replica.partitions.get(&key).is_some_and(|held| {
                let mut joined = held.clone();
                joined.join(mutation.delta.clone());
                joined.normal(None) == held.clone().normal(None)
            })
        };
        let lived_on = |done: &&Done| done.succeeded.is_some() && self.life[done.life.0] == done.life.1;
        let mut missed = Vec::new();
        for done in self.operations.iter().filter(lived_on) {
            let Some(mutation) = &done.mutation else { continue };
            let others = self.replicas.iter().filter(|(replica, _)| **replica != done.life.0 + 1);
            let lacking = others.filter(|(_, replica)| !holds(replica, mutation));
            missed.extend(lacking.map(|(replica, _)| (*replica, mutation.mid)));
        }
        missed
    }

    fn pass(&mut self, span: Duration) {
        for at in 0..self.coordinators.len() {
            self.coordinators[at].advance(span);
            let effects = self.coordinators[at].wake();
            self.run(at, effects);
        }
    }

    /// A fresh actor; what was in hand is lost, and what was sent is still on its way.
    fn restart(&mut self, at: usize) {
        self.lives += 1;
        self.life[at] = self.lives;
        let old = &self.coordinators[at];
        let mut fresh = Coordinator::new(at + 1, self.lives, self.lives << 32, old.ring.clone());
        (fresh.now, fresh.wall) = (old.now, old.wall);
        // The clock's lease reaches past every stamp of the life before.
        fresh.advance(Duration::from_millis(1));
        self.coordinators[at] = fresh;
    }

    fn joined(&self) -> Partition {
        let mut joined = Partition::default();
        for partition in self.replicas.values().flat_map(|replica| replica.partitions.values()) {
            joined.join(partition.clone());
        }
        joined
    }

    fn shown_at_the_end(&self) -> Values {
        let now = kula_types::Timestamp::from_micros(self.coordinators[0].wall).unwrap();
        let shown = shown(&self.joined(), &table(self.table), now, false);
        assert_eq!(shown.more, 0);
        shown.texts().into_iter().collect()
    }

    /// The operations of which a read must show no less: those whose context it carried, and for a quorum read those of
    /// quorums that ended before it.
    fn known_to<'a>(&'a self, read: &'a Done) -> impl Iterator<Item = &'a Done> {
        let is_before = |done: &Done| done.quorum && done.succeeded.is_some_and(|step| step < read.began);
        let operations = self.operations.iter().enumerate();
        let known =
            operations.filter(move |(number, done)| read.follows == Some(*number) || (read.quorum && is_before(done)));
        known.map(|(_, done)| done)
    }

    /// Values that some write, sent by `step`, may rightly have made vanish.
    fn covered_by(&self, step: usize) -> Values {
        let dots: Vec<(Dot, String)> = (self.operations.iter())
            .filter_map(|done| Some((done.mutation.as_ref()?.mid, done.value.clone()?)))
            .collect();
        let mut covered = Values::new();
        for done in self.operations.iter().filter(|done| done.mutation.is_some() && done.began <= step) {
            covered.extend(done.covers.iter().cloned());
            if done.is_delete && done.covers.is_empty() {
                // The delete covered the values that its own read saw, of which no client was told.
                let mutation = done.mutation.as_ref().unwrap();
                let cells = mutation.delta.rows.iter().flat_map(|(_, row)| row.cells.iter());
                for (_, cell) in cells {
                    let seen = &cell.dots.as_ref().unwrap().seen;
                    covered.extend(dots.iter().filter(|(dot, _)| seen.contains(*dot)).map(|(_, value)| value.clone()));
                }
            }
        }
        covered
    }
}

/// Histories of one case. A hole in blocking repair shows in one of some hundred histories: with fewer the tests would
/// prove nothing.
const HISTORIES: usize = 4;

fn scripts() -> impl Strategy<Value = Vec<Vec<(u8, u16)>>> {
    prop::collection::vec(script(), HISTORIES)
}

fn script() -> impl Strategy<Value = Vec<(u8, u16)>> {
    prop::collection::vec((0u8..86, any::<u16>()), 50..300)
}

proptest! {
    // Promise: P2
    /// In the end every owner has every acknowledged write, by its ack or by a hint. An acknowledged causal write
    /// vanishes only if a context that saw it covered it, and what was covered stays gone. Quorum reads see
    /// acknowledged quorum writes, and never less than an earlier quorum read. A read with a context, at any level, shows
    /// no less than the answer from which the context comes.
    #[test]
    fn causal_writes_vanish_only_when_covered(scripts in scripts()) {
        scripts.into_iter().try_for_each(causal_history)?;
    }

    // Promise: P3
    /// R + W > N: a quorum read shows nothing older than any quorum write acknowledged, or quorum read answered, before
    /// it began. A read with a context, at any level, shows nothing older than the answer from which the context comes.
    #[test]
    fn quorum_reads_see_quorum_writes_and_never_go_back(scripts in scripts()) {
        scripts.into_iter().try_for_each(quorum_history)?;
    }
}

fn causal_history(steps: Vec<(u8, u16)>) -> Result<(), TestCaseError> {
    let mut world = World::new("default");
    for (action, pick) in steps {
        world.act(action, usize::from(pick));
    }
    world.end();
    prop_assert_eq!(world.missed(), []);
    let shown = world.shown_at_the_end();
    let covered = world.covered_by(usize::MAX);
    for done in world.operations.iter().filter(|done| done.is_write && done.succeeded.is_some()) {
        if let Some(value) = &done.value {
            prop_assert!(shown.contains(value) || covered.contains(value), "{value} vanished");
        }
        for value in &done.covers {
            prop_assert!(!shown.contains(value), "{value} was replaced and is back");
        }
    }
    for read in world.operations.iter().filter(|done| !done.is_write) {
        let Some(end) = read.succeeded else { continue };
        let covered = world.covered_by(end);
        for value in read.follows.iter().flat_map(|followed| &world.operations[*followed].covers) {
            prop_assert!(!read.shown.contains(value), "{value} was replaced by what the reader knows, and is shown");
        }
        for earlier in world.known_to(read) {
            for value in earlier.shown.iter().chain(&earlier.value) {
                prop_assert!(read.shown.contains(value) || covered.contains(value), "{value} was not seen");
            }
        }
    }
    Ok(())
}

fn quorum_history(steps: Vec<(u8, u16)>) -> Result<(), TestCaseError> {
    let mut world = World::new("lww");
    for (action, pick) in steps {
        world.act(action, usize::from(pick));
    }
    world.end();
    prop_assert_eq!(world.missed(), []);
    let deleted_at = |done: &Done| {
        done.mutation.as_ref().filter(|_| done.is_delete).and_then(|m| m.delta.floor).map(|f| f.ts().micros())
    };
    let last_delete = world.operations.iter().filter_map(deleted_at).max();
    for read in world.operations.iter().filter(|done| !done.is_write && done.succeeded.is_some()) {
        for earlier in world.known_to(read) {
            let Some(at_least) = earlier.written else { continue };
            match read.written {
                // A delete wins its tie.
                Some(written) if earlier.is_delete => prop_assert!(written > at_least),
                Some(written) => prop_assert!(written >= at_least),
                None => prop_assert!(last_delete >= Some(at_least), "a write of {at_least} was not seen"),
            }
        }
    }
    Ok(())
}
