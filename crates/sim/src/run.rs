//! One seed, one history: the cluster forms, clients work while the nemesis does, everything heals, and then the
//! replicas must come to the same state within bounds. The oracle's findings are the verdict.

#[cfg(test)]
mod formats;
mod outage;
mod repair;
mod rows;
mod seal;
mod short;

use crate::{
    account::RunRecords,
    client::{ClientAnswer, Clients},
    members,
    oracle::KeyId,
    plan::Plan,
    process::{Message, Process},
    row_clients::{self, BATCH_LOG, RowClients},
    seals,
    snapshots::survives_power_loss,
    time::{MILLISECOND, Micros, SECOND},
    trace::Trace,
    world::{FORMS_WITHIN, ScheduledEvent, World, found},
};
use kula_actor::Reply;
use kula_catalog::{CatalogError, Changed, Command};
use kula_coordinator::ReplicaReport;
use kula_fault::inside;
use kula_lattice::Partition;
use kula_placement::{KeyspaceSettings, Mode, ReadRepair};
use kula_schema::{TableDefinition, TableKind, TableOptions};
use kula_storage::StorageError;
use kula_types::{Consistency, Name};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, PoisonError},
};

/// The result of one seed.
pub struct Report {
    pub seed: u64,
    pub violations: Vec<String>,
    pub hash: u64,
    pub events: u64,
    /// Virtual time from the first operation to the heal.
    pub loaded: Micros,
    pub virtual_time: Micros,
    pub trace: Trace,
    pub operations: usize,
    /// Sites that were unkind, and how often.
    pub fired: Vec<(&'static str, u64)>,
}

/// Longest time that the hints may take to drain once everything is well.
const DRAINS_WITHIN: Micros = 90 * SECOND;
/// Number of reads of a key in the end before its read counts as stuck, and the rest between: sites go on being unkind,
/// so one in three may fail, and an idle link be away.
const SWEEP_TRIES: Micros = 24;
const SWEEP_REST: Micros = 100 * MILLISECOND;
/// A disk that lied tells so when the file is next synced, which may be as late as the sweep, and each lie is told once.
const SWEEPS: usize = 10;
/// The keyspace of the simulated clients.
pub const KEYSPACE: &str = "app";
pub const REGISTERS: &str = "registers";
pub const BUCKET: &str = "bucket";
pub const ROWS: &str = "rows";

/// Runs a plan; a panic of any machine is a violation.
pub fn run(plan: &Plan, keeps_lines: bool) -> Report {
    run_with_records(plan, keeps_lines).0
}

/// The same, and what is needed to tell what it was like.
pub fn run_with_records(plan: &Plan, keeps_lines: bool) -> (Report, RunRecords) {
    let armed = kula_fault::arm(plan.mutant, plan.unkind_seed());
    let mut simulation = Simulation::new(plan.clone(), keeps_lines);
    let ran = catch_unwind(AssertUnwindSafe(|| simulation.run()));
    let mut violations = std::mem::take(&mut simulation.world.oracle.violations);
    if let Err(panic) = ran {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        violations.push(format!("a machine panicked: {}", text.unwrap_or("?")));
    }
    let world = simulation.world;
    let fired = armed.fired().filter(|(_, times)| *times > 0).map(|(site, times)| (site.name(), times));
    let report = Report {
        seed: plan.seed,
        violations,
        fired: fired.collect(),
        hash: world.trace.hash(),
        events: world.trace.events(),
        loaded: simulation.loaded,
        virtual_time: world.now,
        operations: plan.operations.len(),
        trace: world.trace,
    };
    (report, RunRecords { history: simulation.clients.history, oracle: world.oracle, base: world.load_began })
}

/// `None`: the catalogue is gone, or says nothing.
type SchemaAnswer = Result<Changed, Option<CatalogError>>;

struct Simulation {
    world: World,
    clients: Clients,
    row_clients: RowClients,
    loaded: Micros,
}

impl Simulation {
    fn new(plan: Plan, keeps_lines: bool) -> Simulation {
        let (clients, row_clients) = (Clients::new(&plan), RowClients::new(&plan));
        Simulation { world: World::new(plan, keeps_lines), clients, row_clients, loaded: 0 }
    }

    fn run(&mut self) {
        if !self.form() {
            return;
        }
        let base = self.world.now;
        self.world.load_began = base;
        self.begin_outage();
        for machine in self.world.machines.len() - self.world.plan.spares..self.world.machines.len() {
            self.world.schedule(0, ScheduledEvent::Start { machine });
        }
        (self.world.mailbox_max, self.world.scheduling) = (self.world.plan.mailbox_max, self.world.plan.scheduling);
        for index in 0..self.world.plan.operations.len() {
            let at = self.world.plan.operations[index].at;
            self.world.schedule(at, ScheduledEvent::Operation { index });
        }
        for index in 0..self.world.plan.faults.len() {
            let at = self.world.plan.faults[index].at;
            self.world.schedule(at, ScheduledEvent::Fault { index, begins: true });
        }
        if self.world.running().any(|(_, process)| process.ring.admits_last_release() && !process.ring.is_none()) {
            let at = crate::upgrade::finalizes_at(self.world.plan.seed, self.world.plan.lasts);
            self.world.schedule(at, ScheduledEvent::Finalize);
        }
        self.until(base + self.world.plan.lasts / 2);
        let images = self.take_images();
        if !self.is_violated() {
            self.until(base + self.world.plan.lasts);
        }
        self.loaded = self.world.now - base;
        self.world.heal();
        // Operations under way come to their end.
        self.rest(35 * SECOND);
        self.world.heal();
        self.end_outage();
        self.give_up_the_lost();
        self.make_whole();
        if !self.is_violated() && self.drain() {
            self.retry_typed();
            self.await_equal_owners();
            let has_batch_records = !self.empty_batch_log();
            self.await_seal(has_batch_records);
            self.sweep();
            self.compare();
            self.judge_batches();
            self.judge_typed();
            self.judge_conditions();
            self.snapshot();
            self.play_short_replica(&images);
        }
    }

    /// Lets time pass. The series with absences waits a tenth as long, because its rounds are slow to simulate and its
    /// faults end with the load.
    fn rest(&mut self, span: Micros) {
        self.until(self.world.now + if self.world.plan.grace_seconds.is_some() { span / 10 } else { span });
    }

    fn is_violated(&self) -> bool {
        !self.world.oracle.violations.is_empty()
    }

    fn until(&mut self, end: Micros) {
        while let Some(happening) = self.world.next(end) {
            match happening {
                ScheduledEvent::Message { process, message } => self.world.message(process, message, false),
                ScheduledEvent::Mail { process, message } => self.world.message(process, message, true),
                ScheduledEvent::Finalize => crate::upgrade::finalize(&mut self.world),
                ScheduledEvent::Net(event) => self.world.net_event(event),
                ScheduledEvent::Fault { index, begins } => {
                    self.world.fault(index, begins);
                }
                ScheduledEvent::Operation { index } => {
                    if !self.row_clients.begin(&mut self.world, index) {
                        self.clients.begin(&mut self.world, index);
                    }
                }
                ScheduledEvent::Start { machine } => self.world.start(machine),
                ScheduledEvent::PowerOff { machine, survivors } => self.world.power_off(machine, survivors),
            }
            self.clients.losses(&mut self.world);
            self.clients.end(&mut self.world);
            self.row_clients.end(&mut self.world);
            if self.is_violated() {
                return;
            }
        }
    }

    fn until_so(&mut self, within: Micros, mut so: impl FnMut(&World) -> bool) -> bool {
        let end = self.world.now + within;
        while self.world.now < end && !self.is_violated() {
            if so(&self.world) {
                return true;
            }
            self.until(self.world.now + 50 * MILLISECOND);
        }
        so(&self.world)
    }

    /// All nodes find each other, form a ring, and agree on the tables of the clients.
    fn form(&mut self) -> bool {
        let nodes = self.world.machines.len() - self.world.plan.spares;
        if !self.until_so(FORMS_WITHIN, |world| {
            world.running().filter(|(_, process)| process.ring.version > 0).count() == nodes
        }) {
            self.world.oracle.violated("the cluster does not form".into());
            return false;
        }
        let settings = KeyspaceSettings {
            rf: self.world.plan.rf,
            mode: self.world.plan.mode,
            read_repair: self.world.plan.read_repair,
            ..KeyspaceSettings::default()
        };
        let simple = |name: &str, kind| TableDefinition::simple(name_of(name), kind, TableOptions::default());
        let mut definitions =
            vec![simple(REGISTERS, TableKind::Lww), simple(BUCKET, TableKind::Causal), simple(ROWS, TableKind::Lww)];
        if self.world.plan.has_rows() {
            definitions.extend(row_clients::definitions(&self.world.plan));
        }
        if let Some(seconds) = self.world.plan.grace_seconds {
            definitions.retain(|definition| definition.name.as_str() != ROWS);
            for definition in
                definitions.iter_mut().filter(|it| it.kind == TableKind::Lww && it.name.as_str() != BATCH_LOG)
            {
                let set = definition.options.set_cql("gc_grace_seconds", &seconds.to_string());
                set.unwrap_or_else(|error| unreachable!("{error}"));
            }
        }
        let (keyspaces, log_keyspace) = (self.keyspaces(), self.log_keyspace());
        let keyspace_of = |table: &Name| if table.as_str() == BATCH_LOG { log_keyspace } else { KEYSPACE };
        let tables: Vec<Name> = definitions.iter().map(|definition| definition.name.clone()).collect();
        let keyspace = |name| Command::CreateKeyspace { name: name_of(name), settings: settings.clone() };
        let table = |definition: TableDefinition| Command::CreateTable {
            masks: Vec::new(),
            keyspace: name_of(keyspace_of(&definition.name)),
            definition,
        };
        for change in keyspaces.into_iter().map(keyspace).chain(definitions.into_iter().map(table)) {
            if let Err(error) = self.change(0, change) {
                self.world.oracle.violated(format!("a sound cluster does not change its schema: {error:?}"));
                return false;
            }
        }
        let resolve = |process: &Process, table: &Name| process.schema.resolve(keyspace_of(table), table.as_str()).ok();
        for table in &tables {
            let known = self.world.running().find_map(|(_, process)| resolve(process, table));
            if let Some(known) = known {
                self.world.oracle.tables.insert(known.id, known);
            }
        }
        // The coordinator's actor announces such tables, and the simulator has only its machine.
        let unprotected = self.world.oracle.tables.values().filter(|table| !table.outlasts_late_guests());
        let announce = Command::AwaitGuests { tables: unprotected.map(|table| table.id).collect(), is_for_good: true };
        if self.world.plan.has_writes_at_any() && self.change(0, announce).is_err() {
            self.world.oracle.violated("a sound cluster does not note writes at ANY".into());
            return false;
        }
        let agree = |world: &World| {
            tables.iter().all(|table| world.running().all(|(_, process)| resolve(process, table).is_some()))
        };
        let agreed = self.until_so(10 * SECOND, agree);
        if !agreed {
            self.world.oracle.violated("the schema does not spread in a sound cluster".into());
        }
        agreed
    }

    /// Asks a machine's catalogue, and waits.
    fn change(&mut self, machine: usize, change: Command) -> SchemaAnswer {
        let answered: Arc<Mutex<Option<SchemaAnswer>>> = Arc::default();
        let place = Arc::clone(&answered);
        let reply = Reply::new(move |answer: Result<Result<Changed, CatalogError>, kula_actor::Lost>| {
            let answer = answer.map_or(Err(None), |answer| answer.map_err(Some));
            *place.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
        });
        self.world.step(machine, |process, step| process.handle(Message::CatalogAsk { change, reply }, step));
        let take = |answered: &Mutex<Option<_>>| answered.lock().unwrap_or_else(PoisonError::into_inner).take();
        let end = self.world.now + 30 * SECOND;
        while self.world.now < end && !self.is_violated() {
            if let Some(answer) = take(&answered) {
                return answer;
            }
            self.until(self.world.now + 20 * MILLISECOND);
        }
        take(&answered).unwrap_or(Err(None))
    }

    /// Where members change, the operator removes those whose disks are gone, because a transfer may wait for them.
    fn give_up_the_lost(&mut self) {
        let end = self.world.now + DRAINS_WITHIN;
        while self.world.plan.spares > 0 && self.world.now < end && !self.is_violated() {
            let Some(ring) = self.world.moves.ring().cloned() else { return };
            if members::dead_member(&self.world, &ring).is_none() && ring.transfer.is_none() {
                return;
            }
            let member = self.world.running().find(|(_, process)| process.ring == ring).map(|(machine, _)| machine);
            member.into_iter().for_each(|machine| members::give_up(&mut self.world, machine));
            self.until(self.world.now + 5 * SECOND);
        }
    }

    /// Everybody runs and has had its hints.
    fn drain(&mut self) -> bool {
        let is_moved = |world: &World| world.running().all(|(_, process)| process.ring.transfer.is_none());
        let has_ended = self.until_so(DRAINS_WITHIN, is_moved)
            || (self.give_up_only_copies() && self.until_so(DRAINS_WITHIN, is_moved));
        if !has_ended && !self.is_violated() {
            let rings = self.world.running().map(|(machine, process)| (machine + 1, process.ring.version));
            let what = format!("a transfer does not end though all is well: {:?}", rings.collect::<Vec<_>>());
            self.world.oracle.violated(what);
        }
        let is_well = |machine: &&crate::world::Machine| {
            let is_none = machine.process.as_ref().is_none_or(|process| process.ring.is_none());
            !(machine.is_outcast || machine.is_spare && is_none)
        };
        let well = self.world.machines.iter().filter(is_well).count();
        let has_outcast = self.world.machines.iter().any(|machine| machine.is_outcast);
        let drained = |world: &World| {
            let runs = world.running().filter(|(machine, _)| world.serves(*machine)).count() == well;
            let is_for_outcast = |node: &kula_types::NodeId| {
                world.by_machine.get(node).is_some_and(|machine| world.machines[*machine].is_outcast)
            };
            let owed = |process: &crate::process::Process| {
                process
                    .handoff
                    .service
                    .dispatcher
                    .owed()
                    .filter(|(target, _)| !has_outcast || !is_for_outcast(target))
                    .map(|(_, owed)| owed.count)
                    .sum::<u64>()
            };
            runs && world.running().all(|(_, process)| owed(process) == 0)
        };
        let done = self.until_so(DRAINS_WITHIN, drained);
        if !done && !self.is_violated() {
            let left: Vec<String> = self
                .world
                .running()
                .map(|(machine, process)| format!("n{} owes {}", machine + 1, process.handoff.owed()))
                .collect();
            self.world.oracle.violated(format!(
                "hints do not drain though all is well: {} of {well} run; {}",
                left.len(),
                left.join(", ")
            ));
        }
        if done {
            for (machine, process) in self
                .world
                .machines
                .iter()
                .enumerate()
                .filter(|(_, machine)| !machine.is_outcast)
                .filter_map(|(index, machine)| Some((index, machine.process.as_ref()?)))
            {
                // A hint for a former owner went to those of now.
                let owned = |(table, key): &KeyId| {
                    let table = process.schema.table(*table);
                    let settings = table.and_then(|table| process.ring.settings(&table.keyspace));
                    settings.is_some_and(|settings| {
                        let owners = process.ring.preference_list(settings, process.ring.token(key)).owners;
                        owners.contains(&process.node)
                    })
                };
                let held =
                    |key: &KeyId| if owned(key) { found(process, key) } else { Err("it owns it no more".into()) };
                self.world.oracle.hints_are_there(machine, held);
            }
        }
        done && !self.is_violated()
    }

    /// Reads every key at all owners there are, with blocking repair: anew if a machine lost something meanwhile, for the
    /// keys that were read before that are not whole again. In strict mode, because in a sloppy one a fallback may answer in
    /// the place of an owner that is lost, and another owner would then not be asked.
    fn sweep(&mut self) {
        let Some(machine) = self.world.running().map(|(machine, _)| machine).next() else { return };
        for keyspace in self.keyspaces() {
            if !self.is_violated()
                && let Err(error) = self.make_strict(machine, keyspace)
            {
                return self.world.oracle.violated(format!("a healed cluster does not alter its keyspace: {error:?}"));
            }
        }
        for _ in 0..SWEEPS {
            let losses = self.world.losses;
            self.make_whole();
            self.read_all_keys(machine);
            // Background repairs of clients' own reads come to their end too.
            self.until(self.world.now + SECOND);
            if self.world.losses == losses || self.is_violated() {
                return;
            }
            self.world.trace.count("sweeps begun anew");
        }
        self.world.oracle.violated("the machines of a healed cluster go on losing what they hold".into());
    }

    fn make_strict(&mut self, machine: usize, keyspace: &str) -> SchemaAnswer {
        let settings = KeyspaceSettings {
            rf: self.world.plan.rf,
            mode: Mode::Strict,
            read_repair: ReadRepair::Blocking,
            ..KeyspaceSettings::default()
        };
        let mut altered = Err(None);
        for _ in 0..5 {
            altered =
                self.change(machine, Command::AlterKeyspace { name: name_of(keyspace), settings: settings.clone() });
            if altered.is_ok() || self.is_violated() {
                break;
            }
            // A clock that was set forward just now is past its lease until the next look at it.
            self.until(self.world.now + SECOND);
        }
        altered
    }

    fn read_all_keys(&mut self, machine: usize) {
        let (of_rows, keys): (Vec<KeyId>, Vec<KeyId>) =
            self.keys_in_the_end().into_iter().partition(|key| RowClients::owns(&self.world, key));
        let unread = of_rows.iter().chain(&keys).filter(|key| self.sweepers(machine, key).is_empty()).count();
        self.world.trace.add("forgiven: final reads without a quorum", unread as u64);
        self.read_all_rows(machine, &of_rows);
        for chunk in keys.chunks(16) {
            let mut left: Vec<KeyId> = chunk.to_vec();
            // Each owner may be unkind, and a key has up to twice as many in two data centres.
            for tries in 1..=SWEEP_TRIES * if self.world.plan.has_two_datacentres() { 2 } else { 1 } {
                let asked: Vec<(KeyId, usize)> = left.iter().flat_map(|key| self.sweep_one(machine, key)).collect();
                let end = self.world.now + 6 * SECOND;
                while self.world.now < end
                    && !self.is_violated()
                    && asked.iter().any(|(_, operation)| self.clients.answer(*operation).is_none())
                {
                    self.until(self.world.now + 5 * MILLISECOND);
                }
                let is_healed = |(_, operation): &(KeyId, usize)| match self.clients.answer(*operation) {
                    Some(ClientAnswer::Read(Ok(told))) => agree(&told.replicas),
                    _ => false,
                };
                left = asked.iter().filter(|one| !is_healed(one)).map(|(key, _)| key.clone()).collect();
                left.dedup();
                if left.is_empty() || self.is_violated() {
                    break;
                }
                self.until(self.world.now + tries * SWEEP_REST);
            }
            if let Some((_, key)) = left.first().filter(|_| !self.is_violated()) {
                let key = String::from_utf8_lossy(key.as_bytes()).into_owned();
                return self
                    .world
                    .oracle
                    .violated(format!("a healed cluster does not answer a read of {key} at all its owners"));
            }
        }
    }

    /// Of tables that were not dropped.
    fn keys_in_the_end(&self) -> Vec<KeyId> {
        let Some(schema) = self.world.running().map(|(_, process)| &process.schema).next() else { return Vec::new() };
        self.world.oracle.keys.keys().filter(|(table, _)| schema.table(*table).is_some()).cloned().collect()
    }

    /// Begins the last reads of a key.
    fn sweep_one(&mut self, machine: usize, key: &KeyId) -> Vec<(KeyId, usize)> {
        let (level, coordinators) = (self.sweep_level(machine, key), self.sweepers(machine, key));
        coordinators.into_iter().map(|at| (key.clone(), self.clients.sweep(&mut self.world, at, key, level))).collect()
    }

    /// The coordinators of a key's last reads. A quorum leaves owners out, so there each owner that is left coordinates a
    /// read: it asks itself, and the quorums overlap.
    fn sweepers(&self, machine: usize, key: &KeyId) -> Vec<usize> {
        let owners = self.world.owners(machine, key.0, &key.1);
        // With one or two replicas a lost disk leaves no quorum, and no second copy to repair. `compare` judges what is left.
        if owners.len() <= 2 && !owners.iter().all(|owner| self.can_read(*owner, key)) {
            return Vec::new();
        }
        let mut coordinators = vec![machine];
        if self.sweep_level(machine, key) != Consistency::All {
            coordinators.extend(owners.into_iter().filter(|owner| *owner != machine && self.can_read(*owner, key)));
        }
        coordinators
    }

    fn can_read(&self, machine: usize, key: &KeyId) -> bool {
        let of = &self.world.machines[machine];
        let is_readable = |process: &Process| process.holds(key.0, &key.1).is_ok();
        !of.is_outcast && (!of.wear.is_rotten || of.process.as_deref().is_some_and(is_readable))
    }

    /// All owners; where one is lost for good, or cannot read what it has, those that are left.
    fn sweep_level(&self, machine: usize, key: &KeyId) -> Consistency {
        let owners = self.world.owners(machine, key.0, &key.1);
        if owners.iter().all(|owner| self.can_read(*owner, key)) { Consistency::All } else { Consistency::Quorum }
    }

    /// Of one machine, whose disk was never at fault.
    fn snapshot(&mut self) {
        let machines = &self.world.machines;
        let mut sound =
            machines.iter().filter(|machine| !machine.wear.is_rotten && !machine.wear.lied && !machine.is_outcast);
        let Some(machine) = sound.next_back().filter(|_| !self.is_violated()) else { return };
        let Some(process) = &machine.process else { return };
        let survives = inside(|| survives_power_loss(&machine.disk, &machine.host.storage, process.clock_of()));
        let name = machine.host.name.clone();
        match survives {
            Ok(true) => self.world.trace.count("snapshots survive a power loss"),
            Ok(false) => self.world.oracle.violated(format!("a snapshot of {name} is gone after a power loss")),
            Err(error) => self.world.oracle.violated(format!("a snapshot of {name} is of no use: {error}")),
        }
    }

    fn compare(&mut self) {
        let has_one_schema = |world: &World| {
            let digests: Vec<_> = world.running().map(|(_, process)| process.schema.digest()).collect();
            digests.windows(2).all(|two| two[0] == two[1])
        };
        // Each step of a round changes the schema, and needs a moment to spread.
        let is_equal =
            has_one_schema(&self.world) || (self.world.plan.has_seals() && self.until_so(10 * SECOND, has_one_schema));
        if !is_equal && !self.is_violated() {
            self.world.oracle.violated("in the end the schemas differ".into());
        }
        if self.is_violated() {
            return;
        }
        (0..self.world.machines.len()).for_each(|machine| self.world.oracle.synced(machine));
        let keys = self.keys_in_the_end();
        let Some(first) = self.world.running().map(|(machine, _)| machine).next() else { return };
        for key in keys {
            let owners = self.world.owners(first, key.0, &key.1);
            let mut held: Vec<(usize, Partition)> = Vec::new();
            for owner in owners.into_iter().filter(|owner| !self.world.machines[*owner].is_outcast) {
                let Some(process) = &self.world.machines[owner].process else { continue };
                match process.holds(key.0, &key.1) {
                    Ok(partition) => held.push((owner, partition)),
                    // Unknown there, and never "not found": its peers have what was promised.
                    Err(StorageError::Damaged { .. }) if self.world.machines[owner].wear.is_rotten => {
                        self.world.trace.count("keys unknown in the end");
                        self.world.oracle.damaged(owner, &key);
                    }
                    Err(error) => self.world.oracle.violated(format!("n{} cannot read in the end: {error}", owner + 1)),
                }
            }
            held.iter().for_each(|(_, partition)| self.clients.history.holds(&key, partition));
            held.iter().for_each(|(owner, _)| seals::check_owner(&mut self.world, *owner, &key));
            self.world.oracle.end(&key, &held);
        }
        let rings: Vec<_> = self.world.running().map(|(_, process)| Arc::clone(&process.ring)).collect();
        if rings.windows(2).any(|two| two[0] != two[1]) {
            self.world.oracle.violated("in the end the rings differ".into());
        }
        self.clients.finish(&mut self.world);
    }
}

/// Whether the owners that a read asked held the same. If not, it repaired what it showed, and the rest of many siblings
/// may be left to the next read.
fn agree(replicas: &[ReplicaReport]) -> bool {
    let mut digests = replicas.iter().filter_map(|report| report.digest);
    let first = digests.next();
    digests.all(|digest| Some(digest) == first)
}

pub fn name_of(text: &str) -> Name {
    match text.parse() {
        Ok(name) => name,
        Err(error) => panic!("{text}: {error}"),
    }
}
