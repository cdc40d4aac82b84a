//! The oracle: what may, must and must not be read, from what really happened (`docs/mechanism/simulation.md`, "The oracle").
//!
//! The oracle's ground truth is a *ledger* a machine and key: the join of every delta that the machine's replica answered
//! as durable. A ledger's content must be found again after every crash (`recovered`); a client's ack needs ledgers of W
//! owners; a read of R owners must show at least what some R ledgers held when it began, and nothing that nobody sent.
//! Values name their operation, so one read proves where it comes from. Content that a fault destroyed is taken out of the
//! ledger.

mod decisions;
mod losses;
mod order;

pub use crate::sameness::{holds_the_same, normal};
use crate::{
    judge::{judge_context, judge_register, judge_siblings, sibling_of},
    late_writes::LateWrites,
    recalled::covers,
    seals::Seals,
    subsets::subsets,
    time::Micros,
};
use bytes::Bytes;
use kula_fault::inside;
use kula_kv::{Found, ScanAnswer};
use kula_lattice::{CellId, Join, Mutation, Partition, idempotency};
use kula_placement::Mode;
use kula_placement::Partitioner;
use kula_ring::Acceptor;
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Consistency, Dot, Horizon, Key, Name, PartitionKey, Seal, TableId, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub type KeyId = (TableId, PartitionKey);

/// Distance by which a clock that was never wrong may stamp ahead of itself: a microsecond for each of many stamps at
/// one time.
const STAMP_AHEAD_MAX: i64 = 1_000;
/// The largest difference between the times of nodes that hear each other. A write that begins this long after another
/// was acknowledged is dated later at every node.
const TIME_APART_MAX: Micros = 100 * crate::time::MILLISECOND;

/// Whether any two such requests share a replica, also across a change of owners or of replication.
pub fn is_strict_quorum(mode: Mode, level: Consistency) -> bool {
    mode == Mode::Strict && matches!(level, Consistency::Quorum | Consistency::All)
}

/// The oracle's knowledge of one key.
#[derive(Default)]
pub struct KeyState {
    /// For each machine: the state that its replica has reported as durable.
    pub ledgers: BTreeMap<usize, Partition>,
    /// The ledgers, including the data that a fault has destroyed since.
    pub(crate) ever: BTreeMap<usize, Partition>,
    /// The content that a quorum has acknowledged, or shown in a blocking read: no later read of a quorum may show less.
    promised: Partition,
    /// The content of acknowledged writes: the current owners must hold it.
    pub(crate) acknowledged: Partition,
    /// Everything that coordinators sent for clients' writes, joined, and one by one.
    pub sent: Partition,
    pub mutations: Vec<SentMutation>,
    /// Acknowledged writes that no seal has passed yet, with their epochs.
    pub(crate) unsealed: Vec<(u32, Partition)>,
    /// The key's highest seal at any member.
    pub seal: Seal,
    /// The key's highest purge horizon at any member.
    pub sealed: Option<Horizon>,
    /// The tombstones that an owner had when a seal passed them: no owner may show what they hide, purged or not.
    pub sealed_tombstones: Partition,
    /// The join of the announcements of writes with an Idempotency-Key, which have no value.
    pub announced: Partition,
    /// The announcements as they were sent, because the join keeps only the latest.
    pub(crate) announcements: Vec<Mutation>,
    pub late: LateWrites,
    /// Unacknowledged writes that no owner had when their epoch was sealed. Replicas refuse them from then on.
    pub(crate) never_stored: BTreeSet<Dot>,
    /// The writes of which a repair or a stream has left a replica with only a part.
    pub(crate) split: BTreeSet<Dot>,
}

pub struct SentMutation {
    pub operation: usize,
    pub mid: Dot,
    pub delta: Partition,
}

/// The content that one machine had said is durable there, at some moment.
pub struct Ledger(BTreeMap<KeyId, Partition>);

/// A read under way, with the contents of the owners' ledgers when it began.
#[derive(Clone)]
pub struct Expectation {
    pub key: KeyId,
    /// The ledger of each owner.
    pub ledgers: Vec<(usize, Partition)>,
    pub(crate) promised: Partition,
    /// As in `KeyState`.
    pub sealed_tombstones: Partition,
    pub began: Micros,
    pub wall: i64,
    /// An owner lost data while the read ran: nothing can be said.
    pub is_void: bool,
}

impl Expectation {
    /// The expectation of a quorum whose members are unknown, as that of one empty replica: only promises count.
    #[must_use]
    pub fn of_any_quorum(&self) -> Expectation {
        Expectation { ledgers: vec![(0, Partition::default())], ..self.clone() }
    }
}

/// A delta that was acknowledged lately, and may be lost with a power failure where the log is synced by periods.
struct Recent {
    machine: usize,
    key: KeyId,
    delta: Partition,
}

/// The date of a register's write, as it was asked for.
#[derive(Clone, Copy, Debug)]
pub struct Dated {
    pub began: Micros,
    /// Number of owners that must acknowledge the write, and number of all its owners.
    pub need: usize,
    pub owners: usize,
    /// As `is_strict_quorum`.
    pub is_of_quorum: bool,
    /// The cluster dated it, by a node that knew the time while most clocks were right.
    pub knows_time: bool,
    /// The longest time by which slow links can have set that node's time back (`Plan::time_lag_max`).
    pub lag: Micros,
}

struct Acknowledged {
    key: Key,
    operation: usize,
    at: Micros,
    by: Dated,
}

/// A table whose making was answered.
pub struct Made {
    pub table: TableId,
    pub name: Name,
    /// The machine that answered.
    pub machine: usize,
}

#[derive(Default)]
pub struct Oracle {
    pub keys: BTreeMap<KeyId, KeyState>,
    pub tables: BTreeMap<TableId, Arc<Table>>,
    /// Tables that are somewhere for certain.
    pub made: Vec<Made>,
    /// Keys that a machine acknowledged something for since it was last checked.
    dirty: BTreeMap<usize, Vec<KeyId>>,
    /// Records young enough to be lost, where the log is synced by periods.
    recent: Vec<Recent>,
    /// Hints that were said to be kept: by whom, for whom, of which key, what.
    hints: Vec<(usize, usize, KeyId, Partition)>,
    /// Writes that a machine said it keeps in the place of an owner.
    guests: BTreeSet<(TableId, PartitionKey, Dot, usize)>,
    /// For each machine: the last timestamp that its clock gave a sibling.
    stamps: BTreeMap<usize, Timestamp>,
    /// For each machine: its last promise and vote for the next ring.
    promised: BTreeMap<usize, Acceptor>,
    /// For each causal write: the operations whose values its client was shown.
    shown: BTreeMap<usize, Vec<usize>>,
    /// Registers of which a client dated a write itself.
    pub dated_by_clients: BTreeSet<KeyId>,
    /// The acknowledged writes of each register.
    acknowledged: BTreeMap<KeyId, Vec<Acknowledged>>,
    /// Operations that were sent before a machine last lost data. Their acknowledgements may arrive after that loss.
    sent_before_loss: BTreeSet<usize>,
    /// Those of them that were acknowledged after the loss, perhaps on the word of the lost disk.
    acknowledged_across_loss: BTreeSet<usize>,
    /// For each operation: the number of times that a coordinator sent a mutation for it.
    sends: BTreeMap<usize, u64>,
    /// For each operation: the id of the mutation that was sent last.
    pub last_sent: BTreeMap<usize, Dot>,
    /// Acknowledged writes with an idempotency key: they must not happen again.
    done_once: BTreeSet<usize>,
    pub seals: Seals,
    pub violations: Vec<String>,
    pub checks: u64,
}

impl Oracle {
    pub fn violated(&mut self, what: String) {
        self.violations.push(what);
    }

    /// `dated`: the machine whose clock dated it just now, and what that clock shows, if the node could not be mistaken.
    pub fn mutation_sent(&mut self, dated: Option<(usize, Option<i64>)>, operation: usize, mutation: &Mutation) {
        let is_of_register = self.tables.get(&mutation.table).is_some_and(|table| table.is_simple());
        if is_of_register && mutation.delta.announced().is_some() {
            let announcement = Partition { statics: mutation.delta.statics.clone(), ..Partition::default() };
            if announcement == mutation.delta {
                let state = self.keys.entry((mutation.table, mutation.key.clone())).or_default();
                state.announced.join(announcement.clone());
                state.announcements.push(mutation.clone());
                return state.sent.join(announcement);
            }
        }
        *self.sends.entry(operation).or_default() += 1;
        self.last_sent.insert(operation, mutation.mid);
        let state = self.keys.entry((mutation.table, mutation.key.clone())).or_default();
        // To another owner, or again; perhaps anew, to replace another try of its own request.
        let is_known = state.mutations.iter().any(|sent| sent.mid == mutation.mid);
        if state.mutations.iter().any(|sent| sent.mid == mutation.mid && sent.delta == mutation.delta) {
            return;
        }
        let mut whys = Vec::new();
        // A delete that found nothing wrote nothing, and may find something when it arrives again.
        let was_written = state.mutations.iter().any(|sent| sent.operation == operation);
        if was_written && self.done_once.contains(&operation) {
            whys.push(format!("operation {operation} was acknowledged, and is written anew as {:?}", mutation.mid));
        }
        if self.seals.must_refuse(operation, &mutation.delta) {
            whys.push(format!("operation {operation} is dated below the fence, and was sent to owners"));
        }
        // A write with an Idempotency-Key has a stamp from before its search.
        let stamped = sibling_of(mutation).filter(|live| live.op_id.is_none()).map(|live| live.hlc);
        if let (Some(stamp), Some((machine, wall))) = (stamped, dated) {
            let before = self.stamps.insert(machine, stamp);
            // A clock that was wrong may go back.
            if wall.is_some() && before.is_some_and(|before| before >= stamp) {
                whys.push(format!("n{} stamped {stamp:?} after {before:?}", machine + 1));
            }
            if wall.is_some_and(|wall| stamp.micros() > wall + STAMP_AHEAD_MAX) {
                whys.push(format!("n{} stamped {stamp:?}, which lies ahead of its clock", machine + 1));
            }
        }
        if let Some(shown) = self.shown.get(&operation) {
            whys.extend(judge_context(mutation, operation, shown, state));
        }
        state.late.sent(mutation.mid.epoch(), &mutation.delta);
        state.sent.join(mutation.delta.clone());
        state.mutations.push(SentMutation { operation, mid: mutation.mid, delta: mutation.delta.clone() });
        self.violations.extend(whys.into_iter().filter(|_| !is_known));
    }

    /// Notes a promise that a machine says is durable.
    pub fn promised(&mut self, machine: usize, acceptor: Acceptor) {
        self.promised.insert(machine, acceptor);
    }

    /// Checks the promises that a machine finds after a start with this ring: of a version that is decided nobody is
    /// promised anything.
    pub fn recalled(&mut self, machine: usize, decree: u64, found: &Acceptor) {
        let known = self.promised.get(&machine).filter(|known| known.version > decree);
        if let Some(known) = known.filter(|known| !covers(found, known)) {
            let what = format!("n{} promised {known:?}, and recalls {found:?}", machine + 1);
            self.violated(what);
        }
    }

    /// A causal write begins whose context stands for the values of these operations, and for nothing else.
    pub fn covers(&mut self, operation: usize, shown: Vec<usize>) {
        self.shown.insert(operation, shown);
    }

    /// A machine says that it holds this durably; where the log is synced by periods, only after the next sync.
    pub fn applied(&mut self, machine: usize, bytes: &Bytes, is_periodic: bool) {
        let Ok(Mutation { table, key, mid, delta, .. }) = Mutation::decode(bytes) else {
            return self.violated(format!("n{} applied what is no mutation", machine + 1));
        };
        // New owners get the records of operations too, which no client writes.
        if table == idempotency::TABLE {
            return;
        }
        let id = (table, key);
        let state = self.keys.entry(id.clone()).or_default();
        if !state.includes_unexpired(&state.sent, &delta) {
            let what = format!("n{} applied to {} what no client's write brought: {delta:?}", machine + 1, shown(&id));
            let what = format!("{what}\n  they brought {:?}", normal(&state.sent));
            return self.violated(what);
        }
        state.ever.entry(machine).or_default().join(delta.clone());
        if is_periodic {
            self.recent.push(Recent { machine, key: id.clone(), delta: delta.clone() });
        } else {
            state.ledgers.entry(machine).or_default().join(delta.clone());
        }
        if !state.mutations.iter().any(|sent| sent.mid == mid) {
            state.note_copy(machine, &delta);
        }
        self.dirty.entry(machine).or_default().push(id);
    }

    /// Notes content that a machine's disk was found to hold durably, however it came there.
    pub fn held_durably(&mut self, machine: usize, key: &KeyId, partition: &Partition) {
        let Some(state) = self.keys.get_mut(key) else { return };
        state.ever.entry(machine).or_default().join(partition.clone());
        state.ledgers.entry(machine).or_default().join(partition.clone());
        state.note_copy(machine, partition);
    }

    /// A power failure where the log is synced by periods: the young is gone, perhaps.
    pub fn lost_power(&mut self, machine: usize) {
        if self.recent.iter().any(|recent| recent.machine == machine) {
            self.done_once.clear();
        }
        self.recent.retain(|recent| recent.machine != machine);
    }

    /// Notes that a machine's log was synced, which makes its recent writes durable.
    pub fn synced(&mut self, machine: usize) {
        let (its, others): (Vec<Recent>, Vec<Recent>) =
            std::mem::take(&mut self.recent).into_iter().partition(|recent| recent.machine == machine);
        self.recent = others;
        for Recent { key, delta, .. } in its {
            self.keys.entry(key).or_default().ledgers.entry(machine).or_default().join(delta);
        }
    }

    pub fn sends(&self, operation: usize) -> u64 {
        self.sends.get(&operation).copied().unwrap_or_default()
    }

    /// A write with an idempotency key was acknowledged.
    pub fn done_once(&mut self, operation: usize) {
        self.done_once.insert(operation);
    }

    /// A blocking read of a quorum showed this: it stays.
    pub fn promise(&mut self, key: &KeyId, found: &Found, operations: &dyn Fn(&Bytes) -> Option<usize>) {
        let Some(state) = self.keys.get_mut(key) else { return };
        for operation in values_of(found).into_iter().filter_map(operations) {
            let twins = Vec::from_iter(state.mutations.iter().filter(|sent| sent.operation == operation));
            // A read does not tell which of an operation's mutations it showed. Of a register it showed at least the lowest.
            let lowest = twins.iter().min_by_key(|sent| {
                (sent.delta.date(), sent.delta.extent().expiry.map(|at| at.micros() / 1_000_000), sent.mid)
            });
            let is_register = self.tables.get(&key.0).is_some_and(|table| table.kind == TableKind::Lww);
            if let Some(sent) = lowest.filter(|_| is_register || twins.len() == 1) {
                state.promised.join(sent.delta.clone());
            }
        }
    }

    /// A blocking read of a quorum showed these rows: they stay.
    pub(crate) fn promise_rows(&mut self, key: &KeyId, shown: &Partition) {
        if let Some(state) = self.keys.get_mut(key) {
            state.promised.join(shown.clone());
        }
    }

    /// Notes that a hint is kept for an owner, durably.
    pub fn hinted(&mut self, keeper: usize, target: usize, bytes: &Bytes) {
        if let Ok(Mutation { table, key, delta, .. }) = Mutation::decode(bytes) {
            self.hints.push((keeper, target, (table, key), delta));
        }
    }

    /// Notes that a machine keeps a write in the place of an owner, durably.
    pub fn guest_kept(&mut self, keeper: usize, bytes: &Bytes) {
        if let Ok(Mutation { table, key, mid, .. }) = Mutation::decode(bytes) {
            self.guests.insert((table, key, mid, keeper));
        }
    }

    /// Notes a guest in a later epoch as a further mutation of its write. It must have kept its id and its timestamps.
    pub fn guest_renewed(&mut self, bytes: &Bytes) {
        let Ok(Mutation { table, key, mid, delta, .. }) = Mutation::decode(bytes) else { return };
        let state = self.keys.entry((table, key)).or_default();
        let identity = |mid: Dot, delta: &Partition| (mid.actor(), mid.seq(), delta.highest_timestamp());
        let renewed = identity(mid, &delta);
        let is_original = |sent: &Mutation| {
            identity(sent.mid, &sent.delta) == renewed
                && sent.clone().redated(Timestamp::MIN, Timestamp::MIN, mid, sent.previous).delta == delta
        };
        if state.announcements.iter().any(is_original) {
            state.announced.join(delta.clone());
            return state.sent.join(delta);
        }
        let is_first = |sent: &&SentMutation| identity(sent.mid, &sent.delta) == renewed;
        let Some(operation) = state.mutations.iter().find(is_first).map(|sent| sent.operation) else {
            return self.violated(format!("the renewed guest {mid:?} is no client's write: {delta:?}"));
        };
        state.late.sent(mid.epoch(), &delta);
        state.sent.join(delta.clone());
        state.mutations.push(SentMutation { operation, mid, delta });
    }

    /// A hint has met its target's fence, so only its renewal is owed. If its write was acknowledged, `end` demands it.
    pub fn hint_fenced(&mut self, target: usize, hint: &Bytes, renewed: Option<&Bytes>) {
        let Ok(Mutation { table, key, delta, .. }) = Mutation::decode(hint) else { return };
        let key = (table, key);
        let met =
            self.hints.extract_if(.., |(_, for_whom, of, kept)| *for_whom == target && *of == key && *kept == delta);
        let keepers = Vec::from_iter(met.map(|(keeper, ..)| keeper));
        if let Some(renewed) = renewed {
            keepers.into_iter().for_each(|keeper| self.hinted(keeper, target, renewed));
        }
    }

    /// The keeper's disk lost hints, and it said so.
    pub fn hints_lost(&mut self, keeper: usize) {
        self.hints.retain(|(by, ..)| *by != keeper);
    }

    /// Notes that hints which were delivered to this machine may be lost again.
    pub fn hints_unproved(&mut self, target: usize) {
        self.hints.retain(|(_, for_whom, ..)| *for_whom != target);
    }

    /// A leaving keeper is done with a hint. Its heir owes it now, unless that one had no room for it.
    pub fn bequeathed(&mut self, keeper: usize, target: usize, mutation: &Bytes) {
        let Ok(Mutation { table, key, delta, .. }) = Mutation::decode(mutation) else { return };
        let hint = (keeper, target, (table, key), delta);
        self.hints.retain(|other| *other != hint);
    }

    /// No hint is owed any more: each is where it belongs.
    pub fn hints_are_there(&mut self, target: usize, read: impl Fn(&KeyId) -> Result<Partition, String>) {
        let mut lacks = Vec::new();
        for (keeper, _, key, delta) in self.hints.iter().filter(|(_, for_whom, ..)| *for_whom == target) {
            let Ok(found) = read(key) else { continue };
            if !includes(&self.keys, key, &found, delta) {
                lacks.push(format!(
                    "n{} kept a hint of {} for n{}, which does not have it though none is owed",
                    keeper + 1,
                    shown(key),
                    target + 1
                ));
            }
        }
        self.violations.append(&mut lacks);
    }

    /// Notes that a machine's node has left the cluster. Its data no longer counts, because other nodes have it.
    pub fn left(&mut self, machine: usize) {
        self.recent.retain(|recent| recent.machine != machine);
        self.hints_unproved(machine);
        self.keys.values_mut().for_each(|state| drop(state.ledgers.remove(&machine)));
    }

    /// A machine may drop what it has of these keys.
    pub fn gave_up(&mut self, machine: usize, keys: &BTreeSet<KeyId>) {
        self.recent.retain(|recent| recent.machine != machine || !keys.contains(&recent.key));
        // The machine may get a key back from an owner that never had the hinted write (`--rows --types --seed 1001134`).
        self.hints.retain(|(_, target, key, _)| *target != machine || !keys.contains(key));
        if let Some(dirty) = self.dirty.get_mut(&machine) {
            dirty.retain(|key| !keys.contains(key));
        }
        for (_, state) in self.keys.iter_mut().filter(|(key, _)| keys.contains(*key)) {
            state.ledgers.remove(&machine);
        }
    }

    /// All that a machine held is gone.
    pub fn destroyed(&mut self, machine: usize) {
        self.recent.retain(|recent| recent.machine != machine);
        self.dirty.remove(&machine);
        self.stamps.remove(&machine);
        self.promised.remove(&machine);
        self.hints_lost(machine);
        self.hints_unproved(machine);
        self.keys.values_mut().for_each(|state| drop(state.ledgers.remove(&machine)));
    }

    /// The content that a machine said is durable there, as an image of its disk taken now must hold it.
    pub fn ledger_of(&self, machine: usize) -> Ledger {
        let its = |(key, state): (&KeyId, &KeyState)| Some((key.clone(), state.ledgers.get(&machine)?.clone()));
        Ledger(self.keys.iter().filter_map(its).collect())
    }

    /// A machine starts from an older image of its disk: it holds what it held then, and has to prove that.
    pub fn rolled_back(&mut self, machine: usize, Ledger(past): Ledger) {
        self.destroyed(machine);
        self.seals.has_older_disk = true;
        self.dirty.insert(machine, past.keys().cloned().collect());
        for (key, ledger) in past {
            self.keys.entry(key).or_default().ledgers.insert(machine, ledger);
        }
    }

    /// Two machines have each other's disks now.
    pub fn swapped(&mut self, one: usize, other: usize) {
        let turned = |machine: usize| match machine {
            machine if machine == one => other,
            machine if machine == other => one,
            machine => machine,
        };
        let promised = std::mem::take(&mut self.promised).into_iter();
        self.promised = promised.map(|(machine, acceptor)| (turned(machine), acceptor)).collect();
        for state in self.keys.values_mut() {
            for ledgers in [&mut state.ledgers, &mut state.ever] {
                *ledgers = std::mem::take(ledgers).into_iter().map(|(machine, held)| (turned(machine), held)).collect();
            }
        }
        self.dirty =
            std::mem::take(&mut self.dirty).into_iter().map(|(machine, keys)| (turned(machine), keys)).collect();
        self.recent.iter_mut().for_each(|recent| recent.machine = turned(recent.machine));
        self.hints.iter_mut().for_each(|(by, target, ..)| (*by, *target) = (turned(*by), turned(*target)));
    }

    /// Notes that a machine's content of a key cannot be read any more.
    pub fn damaged(&mut self, machine: usize, key: &KeyId) {
        if let Some(state) = self.keys.get_mut(key) {
            state.ledgers.remove(&machine);
        }
    }

    /// Checks that a machine found after its start all that it had said is durable. `all`: every key, not only those
    /// that changed since the last look.
    pub fn recovered(&mut self, machine: usize, all: bool, read: impl Fn(&KeyId) -> Result<Partition, String>) {
        let mut keys = self.dirty.remove(&machine).unwrap_or_default();
        if all {
            keys = self.keys.keys().cloned().collect();
        }
        keys.sort();
        keys.dedup();
        for key in keys {
            let Some(ledger) = self.keys.get(&key).and_then(|state| state.ledgers.get(&machine)) else { continue };
            self.checks += 1;
            // A disk that fails a read now is looked at again at the next start, and in the end.
            let Ok(found) = read(&key) else { continue };
            if !includes(&self.keys, &key, &found, ledger) {
                let what = format!(
                    "n{} said that it holds what it does not, of {}:\n  said  {:?}\n  holds {:?}",
                    machine + 1,
                    shown(&key),
                    normal(ledger),
                    normal(&found)
                );
                self.violations.push(what);
            }
        }
    }

    /// Checks the records that a machine had acknowledged and not yet synced, where the log is synced by periods: they
    /// are there after a kill. After a failure of its disk they may be gone, and are then expected nowhere. Returns
    /// whether anything is.
    pub fn young_recovered(
        &mut self,
        machine: usize,
        is_disk_at_fault: bool,
        read: impl Fn(&KeyId) -> Result<Partition, String>,
    ) -> bool {
        let mut lacks = Vec::new();
        let young = self.recent.len();
        self.recent.retain(|recent| {
            let is_kept = recent.machine != machine
                || read(&recent.key).map_or(true, |found| includes(&self.keys, &recent.key, &found, &recent.delta));
            if !is_kept && !is_disk_at_fault {
                lacks.push(format!(
                    "n{} lost of {} to a kill what it had acknowledged: {:?}",
                    machine + 1,
                    shown(&recent.key),
                    recent.delta
                ));
            }
            is_kept
        });
        self.violations.append(&mut lacks);
        self.recent.len() < young
    }

    /// A client was told that W owners have its write, or other nodes in their place if its level lets them count. A write at a
    /// strict quorum must also show in later quorums, whoever owns its key by then.
    pub fn acked_at(
        &mut self,
        operation: usize,
        key: &KeyId,
        owners: &[usize],
        need: usize,
        (mode, level): (Mode, Consistency),
    ) {
        let guests_count = mode == Mode::Sloppy || level == Consistency::Any;
        self.checks += 1;
        let Some(state) = self.keys.get(key) else { return };
        // A write that was tried twice has two ids, and either will do. A write that was dated anew, because something
        // else had a later date, counts only with its last date.
        let last = self.register_key(operation, key);
        let others = state.mutations.iter().filter(|sent| sent.operation != operation);
        let others: Vec<Key> = others.filter_map(|sent| self.key_of(key, sent)).collect();
        // Whether this date stands in the same place among other writes as the last one: then either hides the same.
        let ranks_alike = |date: Option<Key>| !others.iter().any(|other| Some(*other) > date && Some(*other) < last);
        let twins = state.mutations.iter().filter(|sent| sent.operation == operation);
        let adopted = self.adopted_below_other_attempt(operation, key);
        let twins =
            twins.filter(|sent| last.is_none() || Some(sent.mid) == adopted || ranks_alike(self.key_of(key, sent)));
        let held = twins.map(|sent| {
            let holders = owners.iter().copied().filter(|owner| self.said(*owner, key, &sent.delta));
            let from = (key.0, key.1.clone(), sent.mid, 0);
            let guests = self
                .guests
                .range(from..)
                .take_while(|(table, of, mid, _)| (*table, of, *mid) == (key.0, &key.1, sent.mid));
            let guests = guests.filter(|_| guests_count);
            (holders.chain(guests.map(|(.., keeper)| *keeper)).collect::<Vec<usize>>(), sent)
        });
        // A delete that found nothing writes nothing.
        let Some((holders, sent)) = held.max_by_key(|(holders, _)| holders.len().min(need)) else { return };
        if holders.len() < need {
            let what = format!(
                "operation {operation} was acknowledged at {need} owners, and only {holders:?} of {owners:?} ever had it durably"
            );
            return self.violated(what);
        }
        if self.sent_before_loss.contains(&operation) {
            self.acknowledged_across_loss.insert(operation);
        } else {
            let (epoch, delta) = (sent.mid.epoch(), sent.delta.clone());
            let state = self.keys.entry(key.clone()).or_default();
            // A guest of a strict keyspace may arrive after the seal.
            if mode == Mode::Sloppy || level != Consistency::Any {
                state.unsealed.push((epoch, delta.clone()));
            }
            if is_strict_quorum(mode, level) {
                state.promised.join(delta.clone());
            }
            state.acknowledged.join(delta);
        }
    }

    /// The id of a keyed write's last attempt, if that is the first to use an announcement below an earlier attempt's timestamp.
    pub(crate) fn adopted_below_other_attempt(&self, operation: usize, key: &KeyId) -> Option<Dot> {
        let state = self.keys.get(key).filter(|state| !state.announced.is_empty())?;
        let last = state.mutations.iter().rfind(|sent| sent.operation == operation)?;
        (self.key_of(key, last) < self.register_key(operation, key)).then_some(last.mid)
    }

    /// The content of a key that a machine said is durable there.
    pub fn ledger(&self, machine: usize, key: &KeyId) -> Partition {
        self.keys.get(key).and_then(|state| state.ledgers.get(&machine)).cloned().unwrap_or_default()
    }

    /// The rank of a register's write among others: the key of its value, or of its floor; the last if it was dated
    /// anew.
    pub fn register_key(&self, operation: usize, key: &KeyId) -> Option<Key> {
        let sent = self.keys.get(key)?.mutations.iter().filter(|sent| sent.operation == operation);
        sent.filter_map(|sent| self.key_of(key, sent)).max()
    }

    fn key_of(&self, key: &KeyId, sent: &SentMutation) -> Option<Key> {
        let table = self.tables.get(&key.0).filter(|table| table.kind == TableKind::Lww && table.is_simple())?;
        let value = sent.delta.cell(&ClusteringKey::default(), &CellId::simple(table.value_column()));
        value.and_then(|cell| cell.lww.as_ref()).map(|lww| lww.key).or(sent.delta.floor)
    }

    /// Whether the machine's replica ever said so.
    pub fn said(&self, machine: usize, key: &KeyId, delta: &Partition) -> bool {
        self.keys.get(key).is_some_and(|state| state.was_said(machine, delta))
    }

    /// The latest that a register's write must come after which begins now and lets the cluster date it.
    pub fn must_follow(&self, key: &KeyId, write: Dated) -> Option<(Key, usize)> {
        // A write that is dated anew lies above a client's date, which may be ahead.
        let is_by_time = !self.dated_by_clients.contains(key);
        let earlier = self.acknowledged.get(key)?.iter().filter(|earlier| {
            // An owner of both refuses a date that is too low. Else time decides, where it is known.
            let is_shared =
                earlier.by.need + write.need > write.owners || (earlier.by.is_of_quorum && write.is_of_quorum);
            let is_apart = earlier.at + TIME_APART_MAX + write.lag <= write.began;
            let is_past = is_by_time && earlier.by.knows_time && write.knows_time && is_apart;
            is_shared || is_past
        });
        earlier.map(|earlier| (earlier.key, earlier.operation)).max()
    }

    /// A register's write was acknowledged at `now`; `before` is what it had to come after. Answers what lies above it
    /// nevertheless, and by how many microseconds.
    pub fn acknowledged(
        &mut self,
        now: Micros,
        operation: usize,
        key: &KeyId,
        by: Dated,
        before: Option<(Key, usize)>,
    ) -> Option<(usize, i64)> {
        let mine = self.register_key(operation, key)?;
        self.acknowledged.entry(key.clone()).or_default().push(Acknowledged { key: mine, operation, at: now, by });
        let (earlier, above) = before.filter(|(earlier, _)| *earlier > mine && !self.keys[key].is_purged(*earlier))?;
        Some((above, earlier.ts().micros().saturating_sub(mine.ts().micros())))
    }

    /// A page behind `after` that R owners of each key were asked for: in order, and of each key that is expected within it
    /// what a read may show. Answers what is wrong with it.
    pub fn page(
        &mut self,
        after: Option<&PartitionKey>,
        listed: &[Expectation],
        need: usize,
        page: &ScanAnswer,
        walls: (i64, i64),
        operations: &dyn Fn(&Bytes) -> Option<usize>,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        let place = |key: &PartitionKey| (Partitioner::Murmur3.token(key), key.clone());
        let places: Vec<_> = page.entries.iter().map(|entry| (entry.token, entry.key.clone())).collect();
        let (after, next) = (after.map(place), page.next.as_ref().map(place));
        let goes_back = places.iter().any(|at| after.as_ref().is_some_and(|after| at <= after));
        if goes_back || !places.is_sorted_by(|one, other| one < other) {
            wrong.push("it is out of order or goes back".into());
        }
        for expectation in listed {
            let at = place(&expectation.key.1);
            let is_within =
                after.as_ref().is_none_or(|after| at > *after) && next.as_ref().is_none_or(|next| at <= *next);
            // A key that is not listed is not there.
            let found = places.binary_search(&at).map_or(&Found::Nothing, |place| &page.entries[place].found);
            // The key may have had fewer owners when the scan began.
            let need = need.min(expectation.ledgers.len());
            if is_within && let Err(why) = self.read(expectation, need, found, walls, operations) {
                wrong.push(format!("{}: {why}", shown(&expectation.key)));
            }
        }
        wrong
    }

    pub fn expect(&self, now: Micros, wall: i64, key: KeyId, owners: &[usize]) -> Expectation {
        let state = self.keys.get(&key);
        let ledger =
            |owner: &usize| (*owner, state.and_then(|state| state.ledgers.get(owner)).cloned().unwrap_or_default());
        let promised = state.map(|state| state.promised.clone()).unwrap_or_default();
        let sealed = state.filter(|_| !self.seals.has_older_disk);
        let sealed_tombstones = sealed.map(|state| state.sealed_tombstones.clone()).unwrap_or_default();
        let ledgers = owners.iter().map(ledger).collect();
        Expectation { ledgers, promised, sealed_tombstones, key, began: now, wall, is_void: false }
    }

    /// Whether a read of R owners may show this. `walls` are the lowest and the highest time that the coordinator's
    /// clock showed.
    pub fn read(
        &mut self,
        expectation: &Expectation,
        need: usize,
        found: &Found,
        walls: (i64, i64),
        operations: &dyn Fn(&Bytes) -> Option<usize>,
    ) -> Result<(), String> {
        self.checks += 1;
        if expectation.is_void {
            return Ok(());
        }
        let Some(table) = self.tables.get(&expectation.key.0) else { return Ok(()) };
        let none = KeyState::default();
        let state = self.keys.get(&expectation.key).unwrap_or(&none);
        let mut shown_mutations = Vec::new();
        for value in values_of(found) {
            let Some(operation) = operations(value) else {
                return Err(format!("it shows bytes that nobody wrote: {value:?}"));
            };
            if shown_mutations.iter().any(|shown: &&SentMutation| shown.operation == operation) {
                return Err(format!("it shows operation {operation} twice"));
            }
            let before = shown_mutations.len();
            let twins = state.mutations.iter().filter(|sent| sent.operation == operation);
            // One twin of a sibling stands for all; a register shows one of the dates that its write had.
            shown_mutations.extend(twins.take(if table.kind == TableKind::Lww { usize::MAX } else { 1 }));
            if shown_mutations.len() == before {
                return Err(format!("it shows the value of operation {operation}, which was not sent for this key"));
            }
        }
        // A late write may outlive a purged tombstone, but never a newer value.
        let keys = || shown_mutations.iter().filter_map(|sent| self.key_of(&expectation.key, sent));
        let is_replaced = |key| 2 * need > expectation.ledgers.len() && state.replaces_late(&expectation.promised, key);
        if keys().any(|key| state.late.keys.contains(&key)) && !keys().all(is_replaced) {
            return Ok(());
        }
        let mut why = Vec::new();
        for subset in subsets(expectation.ledgers.len(), need) {
            let mut least = expectation.sealed_tombstones.clone();
            subset.iter().for_each(|index| least.join(expectation.ledgers[*index].1.clone()));
            if 2 * need > expectation.ledgers.len() {
                least.join(expectation.promised.clone());
            }
            let judged = match table.kind {
                TableKind::Causal => judge_siblings(table, &least, state, (&shown_mutations, unshown_of(found)), walls),
                _ => judge_register(table, &least, state, found, &shown_mutations, walls),
            };
            match judged {
                Ok(()) => return Ok(()),
                Err(because) => {
                    let who: Vec<String> =
                        subset.iter().map(|index| format!("n{}", expectation.ledgers[*index].0 + 1)).collect();
                    why.push(format!("  not by {}: {because}", who.join(" and ")));
                }
            }
        }
        Err(format!("no {need} owners may have answered so:\n{}", why.join("\n")))
    }

    /// Checks after a blocking read that R owners hold the data that it showed, or newer data. `held` is the present
    /// state of the running owners.
    pub fn read_is_held(
        &self,
        key: &KeyId,
        (held, away): (&[Partition], usize),
        need: usize,
        found: &Found,
        operations: &dyn Fn(&Bytes) -> Option<usize>,
    ) -> Result<(), String> {
        let Some(state) = self.keys.get(key) else { return Ok(()) };
        for operation in values_of(found).into_iter().filter_map(operations) {
            let twins: Vec<&SentMutation> = state.mutations.iter().filter(|sent| sent.operation == operation).collect();
            let knows = |held: &&Partition| twins.iter().any(|sent| state.includes(held, &sent.delta));
            let holders = held.iter().filter(knows).count();
            if holders + away < need {
                return Err(format!(
                    "{holders} owners hold operation {operation}, which a blocking read of {need} showed"
                ));
            }
        }
        Ok(())
    }

    /// Checks at the end that each owner holds what was acknowledged or is durable at an owner, and nothing unsent.
    pub fn end(&mut self, key: &KeyId, held: &[(usize, Partition)]) {
        self.checks += 1;
        let Some(state) = self.keys.get(key) else { return };
        let mut violations = Vec::new();
        let mut all = Partition::default();
        for (machine, partition) in held {
            let mut must = partition.clone();
            // A write that only a former owner has was never acknowledged.
            let is_owner = |machine: &usize| held.iter().any(|(owner, _)| owner == machine);
            let ledgers = state.ledgers.iter().filter(|(machine, _)| is_owner(machine));
            ledgers.for_each(|(_, ledger)| must.join(ledger.clone()));
            must.join(state.acknowledged.clone());
            if !state.includes(partition, &must) {
                violations.push(format!(
                    "in the end n{} lacks of {} what was durable: it has {:?}, and should have {:?}",
                    machine + 1,
                    shown(key),
                    normal(partition),
                    normal(&must)
                ));
            }
            all.join(partition.clone());
        }
        if !state.includes_unexpired(&state.sent, &all) {
            violations.push(format!("in the end {} holds what nobody sent", shown(key)));
        }
        if let Some(((first, one), rest)) = held.split_first().map(|(first, rest)| ((first.0, &first.1), rest)) {
            for (machine, other) in rest {
                // Members learn of a seal one after the other.
                let (one, other) = (&state.purged(one), &state.purged(other));
                // The digest is the one that replicas use.
                let digest = |partition: &Partition| inside(|| partition.digest(None));
                if !holds_the_same(one, other) || digest(one) != digest(other) {
                    violations.push(format!(
                        "in the end n{} and n{} differ on {}:\n  {:?}\n  {:?}",
                        first + 1,
                        machine + 1,
                        shown(key),
                        normal(one),
                        normal(other)
                    ));
                }
            }
        }
        self.violations.append(&mut violations);
    }
}

/// `KeyState::includes`, also of a key that nobody has written.
pub fn includes(keys: &BTreeMap<KeyId, KeyState>, key: &KeyId, held: &Partition, part: &Partition) -> bool {
    keys.get(key).unwrap_or(&KeyState::default()).includes(held, part)
}

/// Siblings that an answer only counts, and the dot of the last one shown, behind which they lie.
fn unshown_of(found: &Found) -> Option<(usize, Dot)> {
    match found {
        Found::Nothing | Found::One(_) | Found::Siblings { more: 0, .. } => None,
        Found::Siblings { siblings, more } => {
            Some((usize::try_from(*more).unwrap_or(usize::MAX), siblings.last()?.dot))
        }
    }
}

fn values_of(found: &Found) -> Vec<&Bytes> {
    match found {
        Found::Nothing => Vec::new(),
        Found::One(value) => vec![&value.value],
        Found::Siblings { siblings, .. } => siblings.iter().map(|sibling| &sibling.value.value).collect(),
    }
}

fn shown((_, key): &KeyId) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}
