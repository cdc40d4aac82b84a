//! Clients of a map with counters, a set, a cart and flags, by `kula_crdt` itself: its futures are polled here, and their reads and
//! writes go to coordinators. `typed_oracle` judges what they read.

use super::{
    CoordinatorAnswer, CoordinatorResult, Request, RowClients, TYPED, table,
    typed_oracle::{CART, COLLECTIONS, COUNTERS, Change, ELEMENTS, History, Span},
};
use crate::{net::ProcessId, time::stamp, world::World};
use kula_clock::Random;
use kula_coordinator::{
    self as coordinator, Applied, CoordinatorError, Delta, DeltaKind, KeyRead, KeyWrite, ReadForm, RowSelection,
    RowsAnswer, WriteAnswer, machine::Event,
};
use kula_crdt::{Cluster, Context, CrdtError, FoldOutcome, Minter, Operation, Page, Target};
use kula_fault::inside;
use kula_lattice::{Mutation, entry::EntryCell};
use kula_placement::Mode;
use kula_schema::Table;
use kula_types::{Actor, Consistency, Dot, PartitionKey, Timestamp};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{self, Poll, Waker},
};

/// Operations whose outcome is open, from which no new one begins without an Idempotency-Key.
const OPEN_MAX: usize = 6;

type Slot<T> = Rc<RefCell<Option<CoordinatorResult<T>>>>;

enum Asked {
    Read(RowSelection, Slot<RowsAnswer>),
    Write(Delta, Slot<WriteAnswer>),
}

/// A process as one piece of work sees it.
struct Node {
    boot: u64,
    outbox: RefCell<Vec<(Asked, Consistency)>>,
    table: RefCell<Arc<Table>>,
    now: Cell<Timestamp>,
    minter: Rc<RefCell<Minter>>,
}

impl Node {
    fn ask<T, A: FnOnce(Slot<T>) -> Asked>(
        &self,
        level: Consistency,
        asked: A,
    ) -> impl Future<Output = Result<T, CoordinatorError>> + use<T, A> {
        let slot = Slot::default();
        self.outbox.borrow_mut().push((asked(Rc::clone(&slot)), level));
        let lost = || CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() };
        poll_fn(move |_| {
            slot.take().map_or(Poll::Pending, |answer| Poll::Ready(answer.map_err(|error| error.unwrap_or_else(lost))))
        })
    }
}

impl Cluster for Node {
    async fn read(
        &self,
        _: &Target,
        selection: RowSelection,
        level: Consistency,
    ) -> Result<RowsAnswer, CoordinatorError> {
        self.ask(level, |slot| Asked::Read(selection, slot)).await
    }

    async fn write(&self, _: &Target, delta: Delta, level: Consistency) -> Result<WriteAnswer, CoordinatorError> {
        self.ask(level, |slot| Asked::Write(delta, slot)).await
    }

    /// Any answer is safe, so one process in three always gives the wrong one, and its subtotals meet the others' folds.
    fn reaches_quorum(&self, _: &Target) -> bool {
        !self.boot.is_multiple_of(3)
    }

    fn current(&self, _: &Arc<Table>) -> Arc<Table> {
        self.table.borrow().clone()
    }

    fn token(&self, key: &PartitionKey) -> kula_types::Token {
        kula_placement::Partitioner::Murmur3.token(key)
    }

    fn now(&self) -> Timestamp {
        self.now.get()
    }

    fn with_minter<T>(&self, mint: impl FnOnce(&mut Minter) -> T) -> T {
        mint(&mut self.minter.borrow_mut())
    }
}

enum Ended {
    Applied(Result<(), CrdtError>),
    Folded(Result<FoldOutcome, CrdtError>),
    Read { began: u64, level: Consistency, page: Result<Page, CrdtError> },
}

struct Work {
    process: ProcessId,
    node: Rc<Node>,
    /// The number of the change in the history, if this is a try of one.
    change: Option<usize>,
    future: Pin<Box<dyn Future<Output = Ended>>>,
    is_due: bool,
}

#[derive(Default)]
pub(super) struct Typed {
    works: Vec<Work>,
    /// By the number of a request.
    reads: BTreeMap<usize, Slot<RowsAnswer>>,
    writes: BTreeMap<usize, Slot<WriteAnswer>>,
    /// By the boot id of a process.
    minters: BTreeMap<u64, Rc<RefCell<Minter>>>,
    history: History,
    /// The request of each change, by the change's number.
    requests: Vec<kula_crdt::Request>,
    /// Changes with an Idempotency-Key whose tries have failed.
    to_retry: VecDeque<usize>,
    /// The latest reads, whose contexts go with removals.
    contexts: VecDeque<(Span, Context)>,
    is_final_read_done: bool,
}

impl Typed {
    pub fn is_busy(&self) -> bool {
        !self.works.is_empty()
    }

    /// Takes the answer if it is for a piece of work, and hands it back otherwise.
    pub fn answered(&mut self, number: usize, answer: CoordinatorAnswer) -> Option<CoordinatorAnswer> {
        match (answer, self.reads.remove(&number), self.writes.remove(&number)) {
            (CoordinatorAnswer::Page(answer), Some(slot), _) => drop(slot.replace(Some(answer))),
            (CoordinatorAnswer::Write(answer), _, Some(slot)) => drop(slot.replace(Some(answer))),
            (answer, ..) => return Some(answer),
        }
        self.works.iter_mut().for_each(|work| work.is_due = true);
        None
    }

    fn start<F: Future<Output = Ended> + 'static>(
        &mut self,
        world: &World,
        machine: usize,
        change: Option<usize>,
        work: impl FnOnce(Rc<Node>) -> F,
    ) {
        let Some(process) = world.machines[machine].process.as_ref().map(|process| process.id) else { return };
        let minter =
            self.minters.entry(process.boot).or_insert_with(|| Rc::new(Minter::new(Actor(process.boot)).into()));
        let (table, now) = (table(world, TYPED).into(), Timestamp::MIN.into());
        let node =
            Rc::new(Node { boot: process.boot, outbox: RefCell::default(), table, now, minter: Rc::clone(minter) });
        self.works.push(Work { process, change, future: Box::pin(work(Rc::clone(&node))), node, is_due: true });
    }

    fn try_change(&mut self, world: &World, machine: usize, number: usize) {
        let request = self.requests[number].clone();
        self.start(world, machine, Some(number), async move |node| {
            Ended::Applied(kula_crdt::apply(&*node, request).await.map(drop))
        });
    }

    fn begin_change(
        &mut self,
        world: &mut World,
        machine: usize,
        change: Change,
        context: Option<Context>,
        random: &mut Random,
    ) {
        let (target, number) = (target(world), self.requests.len());
        // Two tries may meet no common owner in sloppy mode.
        let has_key = world.plan.mode == Mode::Strict && (self.history.open() >= OPEN_MAX || random.percent(70));
        let level = if has_key || random.percent(60) { Consistency::Quorum } else { Consistency::One };
        let operation = operation(&target.table, &change);
        let op_id = has_key.then(|| operation.id(&target.table, &number.to_be_bytes()));
        world
            .trace
            .line(world.now, || format!("change {number} at n{}, {level:?}, key {has_key}: {change:?}", machine + 1));
        self.history.begin(change, level, world.now);
        self.requests.push(kula_crdt::Request { target, operation, context, op_id, level });
        self.try_change(world, machine, number);
        // The client times out at once.
        if has_key && random.percent(15) {
            self.try_change(world, any_server(world, machine, random), number);
        }
    }

    fn begin_fold(&mut self, world: &World, machine: usize, addition: Change) {
        let target = target(world);
        let addition = operation(&target.table, &addition);
        let Some(at) = addition.added_cells().next().cloned() else { return };
        self.start(world, machine, None, async move |node| Ended::Folded(kula_crdt::fold(&*node, &target, &at).await));
    }

    fn begin_read(&mut self, world: &World, machine: usize, level: Consistency) {
        let (target, began) = (target(world), world.now);
        self.start(world, machine, None, async move |node| {
            let read = node.read(&target, kula_crdt::selection(None, 1_000), level).await.map_err(CrdtError::from);
            let page = read.and_then(|read| kula_crdt::page(&target.table, &read.partition, read.next.as_ref()));
            Ended::Read { began, level, page }
        });
    }

    fn ended(&mut self, world: &mut World, change: Option<usize>, ended: Ended) {
        match (ended, change) {
            (Ended::Applied(Ok(())), Some(number)) => {
                world.trace.count("typed changes acknowledged");
                world.trace.line(world.now, || format!("change {number}: ok"));
                self.history.acknowledged(number, world.now);
            }
            (Ended::Applied(Err(error)), Some(number)) => {
                world.trace.line(world.now, || format!("change {number}: {error}"));
                if self.requests[number].op_id.is_none() && error.applied() == Applied::No {
                    self.history.refused(number);
                } else if !matches!(error, CrdtError::RetryTooLate { .. }) {
                    self.retry_later(number);
                }
            }
            (Ended::Folded(outcome), _) => {
                world.trace.line(world.now, || format!("a fold: {outcome:?}"));
                match outcome {
                    Ok(FoldOutcome::Folded { .. }) => world.trace.count("counters folded"),
                    Ok(FoldOutcome::Yielded) => world.trace.count("folds yielded"),
                    Ok(FoldOutcome::NotNeeded | FoldOutcome::NoQuorum) | Err(_) => {}
                }
            }
            (Ended::Read { began, level, page: Ok(page) }, _) if page.next.is_none() => {
                self.judge(world, Span { began, ended: world.now }, level, page);
            }
            (Ended::Read { page: Err(error @ CrdtError::Stored(_)), .. }, _) => {
                world.oracle.violated(error.to_string())
            }
            (Ended::Read { .. } | Ended::Applied(_), _) => {}
        }
    }

    fn retry_later(&mut self, number: usize) {
        if self.requests[number].op_id.is_some() && !self.to_retry.contains(&number) {
            self.to_retry.push_back(number);
        }
    }

    fn judge(&mut self, world: &mut World, span: Span, level: Consistency, page: Page) {
        world.trace.line(world.now, || format!("a read at {level:?} from {}: {}", span.began, page.value));
        let is_final = level == Consistency::All;
        self.is_final_read_done |= is_final;
        // Lost disks and wrong clocks take acknowledged changes and records of tries with them.
        if !RowClients::are_batches_judged(world) || !world.plan.are_most_clocks_right_until(world.plan_time()) {
            world.trace.count("forgiven: typed reads after a loss or wrong time");
        } else if is_final || world.plan.mode == Mode::Strict {
            match self.history.judge(span, is_final, world.plan.mode == Mode::Strict, &page.value) {
                Ok(is_exact) => {
                    world.trace.count(if is_exact { "typed reads judged" } else { "typed reads judged in part" })
                }
                Err(why) => world.oracle.violated(format!("a read of the typed value {why}: {}", page.value)),
            }
        }
        self.contexts.truncate(3);
        self.contexts.push_front((span, page.context));
    }
}

impl RowClients {
    /// Retries what has failed, and begins something new.
    pub(super) fn change_typed(&mut self, world: &mut World, machine: usize, random: &mut Random) {
        self.retry_typed(world, machine);
        let typed = &mut self.typed;
        let (counter, collection, element) =
            (random.below(COUNTERS), random.below(COLLECTIONS), random.below(ELEMENTS));
        let count =
            |random: &mut Random| Change::Count { counter, amount: i64::try_from(random.next() >> 24).unwrap_or(0) };
        match random.below(20) {
            _ if typed.history.open() > 2 * OPEN_MAX => typed.begin_read(world, machine, Consistency::Quorum),
            0..7 => typed.begin_change(world, machine, count(random), None, random),
            // Additions and folds through several nodes at once, so that folds see different additions.
            7..10 => {
                for _ in 0..3 {
                    typed.begin_change(world, any_server(world, machine, random), count(random), None, random);
                    typed.begin_fold(world, any_server(world, machine, random), Change::Count { counter, amount: 0 });
                }
            }
            10..13 => {
                typed.begin_change(world, machine, Change::Add { collection, element }, None, random);
                if collection == CART {
                    typed.begin_fold(world, machine, Change::Add { collection, element });
                }
            }
            13..16 if !typed.contexts.is_empty() => {
                let (read, context) = typed.contexts[random.below(typed.contexts.len())].clone();
                typed.begin_change(world, machine, Change::Remove { collection, element, read }, Some(context), random);
            }
            _ => typed.begin_read(world, machine, Consistency::Quorum),
        }
    }

    /// Sends the changes again whose tries have failed. False if there are none.
    pub fn retry_typed(&mut self, world: &mut World, machine: usize) -> bool {
        let failed = std::mem::take(&mut self.typed.to_retry);
        for number in &failed {
            world.trace.count("typed changes retried");
            self.typed.try_change(world, machine, *number);
        }
        !failed.is_empty()
    }

    /// Reads the value from all owners, unless that is done already. Then it returns true.
    pub fn read_typed_finally(&mut self, world: &World, machine: usize) -> bool {
        if !self.typed.is_final_read_done {
            self.typed.begin_read(world, machine, Consistency::All);
        }
        self.typed.is_final_read_done
    }

    /// Polls the work whose requests were answered. Work ends with its process, and stands still with it.
    pub(super) fn advance_typed(&mut self, world: &mut World) {
        for mut work in std::mem::take(&mut self.typed.works) {
            let machine = &world.machines[work.process.machine];
            let Some(process) = machine.process.as_ref().filter(|process| process.id == work.process) else {
                work.change.into_iter().for_each(|number| self.typed.retry_later(number));
                continue;
            };
            if !work.is_due || machine.parked.is_some() {
                self.typed.works.push(work);
                continue;
            }
            work.is_due = false;
            let known = process.schema.table(work.node.table.borrow().id).cloned();
            known.into_iter().for_each(|table| drop(work.node.table.replace(table)));
            work.node.now.set(stamp(world.time_at(work.process.machine)));
            match inside(|| work.future.as_mut().poll(&mut task::Context::from_waker(Waker::noop()))) {
                Poll::Ready(ended) => self.typed.ended(world, work.change, ended),
                Poll::Pending => {
                    for (asked, level) in work.node.outbox.take() {
                        let request = self.own_request(work.process.machine, level);
                        self.hand_over_typed(world, request, asked);
                    }
                    self.typed.works.push(work);
                }
            }
        }
    }

    fn hand_over_typed(&mut self, world: &mut World, request: Request, asked: Asked) {
        let (Target { table, key }, Request { number, level: consistency, .. }) = (target(world), request);
        match asked {
            Asked::Read(selection, slot) => {
                self.typed.reads.insert(number, slot);
                let reply = self.page_reply(number, CoordinatorAnswer::Page);
                request.hand_over(world, Some(&key.clone()), |submitted, deadline| Event::Read {
                    read: Box::new(KeyRead::new(table, key, ReadForm::Rows(selection, reply), consistency, deadline)),
                    submitted,
                });
            }
            Asked::Write(delta, slot) => {
                let cells = delta.partition.rows.values().flat_map(|row| row.cells.iter());
                let summed = cells.filter(|(id, _)| EntryCell::of(id) != Some(EntryCell::Element));
                if summed.flat_map(|(_, cell)| &cell.dots).any(|dots| dots.seen.watermark().is_some()) {
                    world.trace.count("counters and carts written with a watermark");
                }
                if let (DeltaKind::WithState(_), Ok(mid)) = (delta.kind, Dot::new(Actor(0), 0, number as u64)) {
                    // Such a delta travels as a repair, of which the oracle would not know that a client has sent it.
                    let (token, delta) = (kula_types::Token::MIN, delta.partition.clone());
                    let mutation = Mutation { table: table.id, token, key: key.clone(), mid, previous: 0, delta };
                    world.oracle.mutation_sent(None, number, &mutation);
                }
                self.typed.writes.insert(number, slot);
                let (reply, change) =
                    (self.reply(number, CoordinatorAnswer::Write), coordinator::Change::Delta(delta.into()));
                request.hand_over(world, Some(&key.clone()), |submitted, deadline| {
                    let write = KeyWrite::new(table, key, change, consistency, deadline, reply);
                    Event::Write { write: Box::new(write), submitted }
                });
            }
        }
    }
}

fn target(world: &World) -> Target {
    Target { table: table(world, TYPED), key: PartitionKey::copy_from(b"typed") }
}

fn operation(table: &Table, change: &Change) -> Operation {
    Operation::parse(table, &change.json()).unwrap_or_else(|error| unreachable!("{change:?}: {error}"))
}

/// Some machine that serves; `otherwise` if the one that was drawn does not.
fn any_server(world: &World, otherwise: usize, random: &mut Random) -> usize {
    Some(random.below(world.machines.len())).filter(|machine| world.serves(*machine)).unwrap_or(otherwise)
}
