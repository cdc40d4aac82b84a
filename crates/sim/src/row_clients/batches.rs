//! Logged batches, by `kula_cql::batch_log` itself: its futures are polled here, and their writes go to coordinators.
//!
//! Each part of a batch inserts a row of its own. In the end a batch has all its rows or none, apart from those that were deleted.

use super::{
    BATCH_LOG, CoordinatorAnswer, CoordinatorResult, EVENTS, Request, RowClients,
    changes::{first_column, put},
    failed, table,
    writes::Wanted,
};
use crate::{net::ProcessId, time::stamp, world::World};
use kula_clock::Random;
use kula_coordinator::{RowAction, RowChange, RowsScan, ScanPosition, ScanRowsAnswer, above_truncates, machine::Event};
use kula_cql::{
    batch_log::{Cluster, Durability, Fixed, Slot, Slots, carry_out, carry_out_again, record_in},
    modify::PartitionWrite,
};
use kula_fault::inside;
use kula_placement::Mode;
use kula_schema::{BatchOutline, Table};
use kula_types::{ClusteringKey, Consistency, PartitionKey, Timestamp, Token};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::{Future, poll_fn},
    ops::RangeInclusive,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

/// Partitions that batches choose from.
const PARTITIONS: usize = 5;
/// The latest batches, of which a row may be deleted.
const DELETED_OF_LAST: usize = 3;

/// The answer to a request. A read has the date of the record that it found.
type Answer = Result<Option<Timestamp>, ()>;
/// A request's answer; None until it arrives.
type Outcome = Rc<Cell<Option<Answer>>>;

enum Asked {
    Read(PartitionKey),
    Write(PartitionWrite, Durability, Fixed),
}

#[derive(Clone, Default)]
struct Outbox {
    /// The requests of a batch that are not handed over yet.
    asked: Rc<RefCell<Vec<(Asked, Outcome)>>>,
    /// The process's knowledge when the batch was last polled.
    known: Rc<RefCell<Option<Known>>>,
}

type Known = (Arc<kula_placement::Ring>, Arc<kula_schema::Schema>);

impl Outbox {
    async fn ask(&self, asked: Asked) -> Answer {
        let outcome = Outcome::default();
        self.asked.borrow_mut().push((asked, Rc::clone(&outcome)));
        poll_fn(move |_| outcome.get().map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl Cluster for Outbox {
    type Error = ();

    fn epoch_at(&self, table: &Table, key: &PartitionKey) -> u32 {
        let Some((ring, schema)) = self.known.borrow().clone() else { return table.seal.epoch() };
        schema.current(table.id).map_or(table, |table| table).seal_at(ring.token(key)).epoch()
    }

    async fn read_slot(&self, _: &Arc<Table>, slot: &PartitionKey) -> Answer {
        self.ask(Asked::Read(slot.clone())).await
    }

    async fn write(&self, write: PartitionWrite, durability: Durability, fixed: Fixed) -> Result<(), ()> {
        self.ask(Asked::Write(write, durability, fixed)).await.map(drop)
    }
}

/// A fault at one write of a batch. The nemesis hardly ever strikes within those few milliseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteFault {
    /// The write is refused, as by a full mailbox.
    Refused,
    /// The work ends before the write, as if the process died.
    Abandoned,
}

enum Ended {
    Acknowledged { operation: usize, slot: Option<Slot> },
    Replayed,
    Failed,
}

/// A batch that is being carried out, for its client or from the log.
struct Work {
    process: ProcessId,
    level: Consistency,
    outbox: Outbox,
    future: Pin<Box<dyn Future<Output = Ended>>>,
    /// Whether something has happened since it was last polled.
    is_due: bool,
    writes: usize,
    /// By the number of the write, from 0.
    mishaps: BTreeMap<usize, WriteFault>,
}

/// A batch that a client has sent.
struct Sent {
    keys: BTreeSet<PartitionKey>,
    is_acknowledged: bool,
}

#[derive(Default)]
pub(super) struct Batches {
    works: Vec<Work>,
    /// By the number of a request.
    awaited: BTreeMap<usize, Outcome>,
    /// By the boot id of a process.
    slots: BTreeMap<u64, Slots>,
    /// By operation.
    sent: BTreeMap<usize, Sent>,
    /// Searches of the log under way.
    searches: usize,
    /// Whether the last search read all its tokens, and found no record.
    is_log_empty: bool,
}

impl Batches {
    pub fn is_busy(&self) -> bool {
        self.searches > 0 || !self.works.is_empty()
    }

    pub fn answered(&mut self, number: usize, answer: Answer) {
        if let Some(outcome) = self.awaited.remove(&number) {
            outcome.set(Some(answer));
            self.works.iter_mut().for_each(|work| work.is_due = true);
        }
    }
}

impl Work {
    fn new(
        process: ProcessId,
        level: Consistency,
        outbox: Outbox,
        future: impl Future<Output = Ended> + 'static,
    ) -> Work {
        Work { process, level, outbox, future: Box::pin(future), is_due: true, writes: 0, mishaps: BTreeMap::new() }
    }
}

impl RowClients {
    pub(super) fn batch(&mut self, world: &mut World, request: Request, random: &mut Random) {
        let (operation, machine) = (request.number, request.machine);
        let Some(process) = world.machines[machine].process.as_ref().map(|process| process.id) else { return };
        let key = |_| PartitionKey::copy_from(format!("batched{}", random.below(PARTITIONS)).as_bytes());
        let keys: BTreeSet<PartitionKey> = (0..4).map(key).collect();
        world.trace.line(world.now, || format!("op {operation}: batch of {keys:?} at n{}", machine + 1));
        let part = |key: &PartitionKey| {
            let action =
                RowAction::Insert { clustering: row_of(operation), cells: vec![put(first_column(), operation)] };
            PartitionWrite { table: table(world, EVENTS), key: key.clone(), changes: vec![RowChange::new(action)] }
        };
        let mut parts: Vec<PartitionWrite> = keys.iter().map(part).collect();
        let write_fault = [Some(WriteFault::Refused), Some(WriteFault::Abandoned), None, None][random.below(4)];
        // The record, the parts, and the clearing of the record.
        let mishaps = write_fault.map(|write_fault| (random.below(parts.len() + 2), write_fault)).into_iter().collect();
        let slots = self.batches.slots.entry(process.boot).or_insert_with(|| Slots::new(process.boot.into()));
        // As `service::write::logged`.
        let slot = slots.take(above_truncates(stamp(world.time_at(machine)), [&*known_events(world, machine)]));
        let (log, outbox) = (table(world, BATCH_LOG), Outbox::default());
        let date = if operation.is_multiple_of(3) { stamp(5) } else { slot.date() };
        parts.iter_mut().flat_map(|part| &mut part.changes).for_each(|change| change.timestamp = Some(date));
        let work = Work::new(process, request.level, outbox.clone(), async move {
            let done = carry_out(&outbox, &log, slot, parts).await;
            done.map_or(Ended::Failed, |slot| Ended::Acknowledged { operation, slot })
        });
        self.batches.works.push(Work { mishaps, ..work });
        self.batches.sent.insert(operation, Sent { keys, is_acknowledged: false });
    }

    /// Lets a node carry out the batches in these tokens of the log, however young: their age only saves work.
    pub fn search_log(&mut self, world: &mut World, machine: usize, tokens: RangeInclusive<Token>) {
        self.batches.is_log_empty = true;
        self.read_log_page(world, machine, ScanPosition::From(*tokens.start()), *tokens.end());
    }

    fn read_log_page(&mut self, world: &mut World, machine: usize, from: ScanPosition, through: Token) {
        let (request, table) = (self.own_request(machine, Consistency::Quorum), table(world, BATCH_LOG));
        let reply = self.page_reply(request.number, move |answer| CoordinatorAnswer::Log(machine, through, answer));
        self.batches.searches += 1;
        request.hand_over(world, None, |submitted, deadline| {
            let scan = RowsScan::new(table, from, through, request.level, deadline, reply);
            Event::ScanRows { scan, submitted }
        });
    }

    pub fn is_log_empty(&self) -> bool {
        self.batches.is_log_empty && self.batches.searches == 0
    }

    pub(super) fn log_searched(
        &mut self,
        world: &mut World,
        machine: usize,
        through: Token,
        answer: CoordinatorResult<ScanRowsAnswer>,
    ) {
        self.batches.searches -= 1;
        self.batches.is_log_empty &= answer.as_ref().is_ok_and(|page| page.entries.is_empty());
        let page = match answer {
            Ok(page) => page,
            Err(error) => return failed(world, 0, "scans of rows failed", error.as_ref()),
        };
        let Some(process) = world.machines[machine].process.as_ref().map(|process| process.id) else {
            self.batches.is_log_empty = false;
            return;
        };
        match page.next {
            Some(next) if world.machines[machine].parked.is_none() => self.read_log_page(world, machine, next, through),
            next => self.batches.is_log_empty &= next.is_none(),
        }
        for entry in page.entries {
            let (log, events, outbox) = (table(world, BATCH_LOG), known_events(world, machine), Outbox::default());
            let Some(Ok(record)) = record_in(&log, &entry.partition, page.visible_at) else {
                return world.oracle.violated(format!("the log of batches shows no record in {:?}", entry.key));
            };
            self.batches.works.push(Work::new(process, Consistency::Quorum, outbox.clone(), async move {
                let table = |id| Some(events.clone()).filter(|table| table.id == id);
                let done = carry_out_again(&outbox, &log, (&entry.key, record), table, Timestamp::MAX).await;
                if done == Ok(true) { Ended::Replayed } else { Ended::Failed }
            }));
        }
    }

    /// Polls the batches whose writes were answered. A batch ends with its process, and stands still with it.
    pub(super) fn advance_batches(&mut self, world: &mut World) {
        for mut work in std::mem::take(&mut self.batches.works) {
            let machine = &world.machines[work.process.machine];
            let is_alive = machine.process.as_ref().is_some_and(|process| process.id == work.process);
            let is_waiting = !work.is_due || machine.parked.is_some();
            if is_alive && (is_waiting || self.advance(world, &mut work)) {
                self.batches.works.push(work);
            }
        }
    }

    /// False once the work is over.
    fn advance(&mut self, world: &mut World, work: &mut Work) -> bool {
        work.is_due = false;
        let process = world.machines[work.process.machine].process.as_ref();
        work.outbox.known.replace(process.map(|process| (process.ring.clone(), process.schema.clone())));
        if let Poll::Ready(ended) = inside(|| work.future.as_mut().poll(&mut Context::from_waker(Waker::noop()))) {
            self.ended(world, work.process, ended);
            return false;
        }
        for (asked, outcome) in work.outbox.asked.take() {
            let (write, durability, fixed) = match asked {
                Asked::Write(write, durability, fixed) => (write, durability, fixed),
                Asked::Read(slot) => {
                    self.read_slot(world, work.process.machine, &slot, outcome);
                    continue;
                }
            };
            work.writes += 1;
            match work.mishaps.get(&(work.writes - 1)) {
                Some(WriteFault::Abandoned) => return false,
                Some(WriteFault::Refused) => {
                    outcome.set(Some(Err(())));
                    work.is_due = true;
                }
                None => {
                    let level = if durability == Durability::Quorum { Consistency::Quorum } else { work.level };
                    let request = self.own_request(work.process.machine, level);
                    self.batches.awaited.insert(request.number, outcome);
                    self.write(world, request, Wanted { write, date: None, ttl: None, of_batch: Some(fixed) });
                }
            }
        }
        true
    }

    fn read_slot(&mut self, world: &mut World, machine: usize, slot: &PartitionKey, outcome: Outcome) {
        let Some(token) = world.machines[machine].process.as_ref().map(|it| it.ring.token(slot)) else { return };
        let (request, log) = (self.own_request(machine, Consistency::Quorum), table(world, BATCH_LOG));
        let reply = self.page_reply(request.number, CoordinatorAnswer::Slot);
        self.batches.awaited.insert(request.number, outcome);
        request.hand_over(world, None, |submitted, deadline| {
            let scan = RowsScan::new(log, ScanPosition::From(token), token, request.level, deadline, reply);
            Event::ScanRows { scan, submitted }
        });
    }

    pub(super) fn slot_read(&mut self, world: &World, number: usize, answer: CoordinatorResult<ScanRowsAnswer>) {
        let log = table(world, BATCH_LOG);
        let date = |page: ScanRowsAnswer| Some(BatchOutline::in_slot(&log, &page.entries.first()?.partition)?.date);
        self.batches.answered(number, answer.map(date).map_err(drop));
    }

    fn ended(&mut self, world: &mut World, process: ProcessId, ended: Ended) {
        match ended {
            Ended::Acknowledged { operation, slot } => {
                world.trace.count("batches acknowledged");
                self.batches.sent.entry(operation).and_modify(|sent| sent.is_acknowledged = true);
                if let (Some(slots), Some(slot)) = (self.batches.slots.get_mut(&process.boot), slot) {
                    slots.give_back(slot);
                }
            }
            Ended::Replayed => world.trace.count("batches replayed"),
            Ended::Failed => world.trace.count("batches failed"),
        }
    }

    /// Whether the batches of this run must be whole in the end. A part that was acknowledged by one owner goes with that
    /// owner's data.
    pub fn are_batches_judged(world: &World) -> bool {
        let is_sound = |machine: &crate::world::Machine| !machine.wear.is_rotten && !machine.wear.lied;
        world.losses == world.swaps && world.machines.iter().all(is_sound)
    }

    /// Deletes a row that one of the last batches has sent. No replay may bring it back.
    pub(super) fn delete_batched(&mut self, world: &mut World, request: Request, random: &mut Random) {
        let (table, back) = (table(world, EVENTS), random.below(DELETED_OF_LAST));
        let Some((&operation, sent)) = self.batches.sent.iter_mut().nth_back(back) else { return };
        let (clustering, is_logged) =
            (row_of(operation), world.plan.mode == Mode::Strict && world.plan.keeps_all_data());
        let Some(key) = sent.keys.iter().nth(random.below(PARTITIONS) % sent.keys.len().max(1)).cloned() else {
            return;
        };
        let Some(state) = world.oracle.keys.get_mut(&(table.id, key.clone())) else { return };
        // A part is sent only once a quorum has the record.
        let Some(marker) = state.sent.rows.get(&clustering).and_then(|row| row.marker.as_ref()) else { return };
        let timestamp = Some(marker.key.ts());
        state.late.logged_rows.extend(is_logged.then(|| clustering.clone()));
        sent.keys.remove(&key);
        // The other rows must now come, as after an acknowledgement.
        sent.is_acknowledged |= is_logged;
        world.trace.count("rows of batches deleted");
        let changes = vec![RowChange { timestamp, ttl: None, action: RowAction::DeleteRow { clustering } }];
        self.write(
            world,
            request,
            Wanted { write: PartitionWrite { table, key, changes }, date: None, ttl: None, of_batch: None },
        );
    }

    /// Checks that each batch has all its rows or none, and all if it was acknowledged. The log must be empty and the
    /// replicas equal.
    pub fn judge_batches(&self, world: &mut World) {
        let Some((machine, _)) = world.running().next().filter(|_| RowClients::are_batches_judged(world)) else {
            return self.batches.sent.iter().for_each(|_| world.trace.count("forgiven: batches after a loss"));
        };
        let events = table(world, EVENTS).id;
        for (operation, Sent { keys, is_acknowledged }) in &self.batches.sent {
            let has_row = |key: &&PartitionKey| {
                let owners = world.owners(machine, events, key);
                let mut held =
                    owners.iter().filter_map(|owner| world.machines[*owner].process.as_ref()?.holds(events, key).ok());
                held.any(|partition| partition.rows.contains(&row_of(*operation)))
            };
            let (done, all) = (keys.iter().filter(has_row).count(), keys.len());
            if done < all && (done > 0 || *is_acknowledged) {
                world
                    .oracle
                    .violated(format!("in the end batch {operation} has changed {done} of its {all} partitions"));
            }
        }
    }
}

/// The table of the batches' changes, with the seal that a machine knows now.
fn known_events(world: &World, machine: usize) -> Arc<Table> {
    let created = table(world, EVENTS);
    let known = world.machines[machine].process.as_ref().and_then(|process| process.schema.table(created.id));
    known.cloned().unwrap_or(created)
}

fn row_of(operation: usize) -> ClusteringKey {
    ClusteringKey::copy_from(format!("{operation:06}").as_bytes())
}
