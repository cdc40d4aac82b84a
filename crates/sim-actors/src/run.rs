//! One seed, one history, as at level 1: the cluster forms, clients work while the nemesis does, everything heals, and the
//! replicas must come to the same state within bounds.

use crate::{
    clients::{Clients, Outcome},
    cluster::{Cluster, ScheduledEvent},
    host::{Handles, Request},
    plan::Plan,
    security,
    story::Story,
};
use futures::future::LocalBoxFuture;
use kula_clock::Clock;
use kula_kv::Target;
use kula_operator::{AlterKeyspace, CreateKeyspace, CreateTable, OperatorError};
use kula_placement::ReadRepair;
use kula_placement::form::FORMAT_NEWEST;
use kula_sim::{
    oracle::KeyId,
    plan::MemberCommand,
    run::{BUCKET, KEYSPACE, REGISTERS},
    suite::SeedResult,
    time::{Micros, SECOND, mono},
    upgrade,
};
use kula_types::Consistency;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    thread,
    time::Duration,
};

/// The result of one seed.
pub struct Report {
    pub seed: u64,
    pub violations: Vec<String>,
    pub hash: u64,
    /// Virtual time from the first operation to the heal, and in all.
    pub loaded: Micros,
    pub virtual_time: Micros,
    pub counts: BTreeMap<&'static str, u64>,
    /// Sites at which production code was unkind.
    pub fired: BTreeMap<&'static str, u64>,
    pub story: Story,
}

impl From<Report> for SeedResult {
    fn from(report: Report) -> SeedResult {
        let Report { seed, violations, hash, loaded, virtual_time, counts, fired, .. } = report;
        SeedResult { seed, violations, history: (hash, virtual_time), loaded, virtual_time, counts, fired }
    }
}

const FORMS_WITHIN: Micros = 60 * SECOND;
const DRAINS_WITHIN: Micros = 90 * SECOND;
/// Longest time until an answer of the operator in a sound cluster.
const ANSWERS_WITHIN: Micros = 30 * SECOND;
/// Number of final reads of a key before the read counts as stuck, and the pause between them. One read is not enough,
/// because injected delays and refusals go on to the end.
const SWEEP_TRIES: Micros = 16;
const LET_BE: Micros = SECOND / 5;

/// Runs a plan. A panic that no supervisor caught is a violation. The run has its own thread, because the meters of
/// handles sample by thread-local counters, which an earlier run would have advanced.
pub fn run(plan: Plan, keeps_lines: bool) -> Report {
    let seed = plan.seed;
    let ran = thread::scope(|scope| scope.spawn(|| run_here(plan, keeps_lines)).join());
    ran.unwrap_or_else(|_| unreachable!("seed {seed}: what panics is caught"))
}

fn run_here(plan: Plan, keeps_lines: bool) -> Report {
    let seed = plan.seed;
    let armed = kula_fault::arm(plan.mutant, Some(seed));
    let mut stage = Stage { cluster: Cluster::new(plan, keeps_lines), clients: Clients::default(), loaded: 0 };
    let ran = catch_unwind(AssertUnwindSafe(|| stage.run()));
    let mut violations = std::mem::take(&mut stage.cluster.oracle.violations);
    if let Err(panic) = ran {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        violations.push(format!("a panic that nobody took: {}", text.unwrap_or("?")));
    }
    let cluster = &stage.cluster;
    cluster.story.mix(&cluster.now().to_le_bytes());
    Report {
        seed,
        violations,
        hash: cluster.story.hash(),
        loaded: stage.loaded,
        virtual_time: cluster.now(),
        counts: cluster.counts.clone(),
        fired: armed.fired().filter(|(_, times)| *times > 0).map(|(site, times)| (site.name(), times)).collect(),
        story: cluster.story.clone(),
    }
}

struct Stage {
    cluster: Cluster,
    clients: Clients,
    loaded: Micros,
}

impl Stage {
    fn run(&mut self) {
        if !self.form() {
            return;
        }
        for machine in self.cluster.machines.len() - self.cluster.plan.spares..self.cluster.machines.len() {
            self.cluster.schedule(0, ScheduledEvent::Start { machine });
        }
        for index in 0..self.cluster.plan.operations.len() {
            let at = self.cluster.plan.operations[index].at;
            self.cluster.schedule(at, ScheduledEvent::Operation { index });
        }
        for index in 0..self.cluster.plan.faults.len() {
            let at = self.cluster.plan.faults[index].at;
            self.cluster.schedule(at, ScheduledEvent::Fault { index, begins: true });
        }
        if self.cluster.plan.hosts.iter().any(|host| host.first_format < FORMAT_NEWEST) {
            let at = upgrade::finalizes_at(self.cluster.plan.seed, self.cluster.plan.lasts);
            self.cluster.schedule(at, ScheduledEvent::Finalize);
        }
        let began = self.cluster.now();
        self.until(began + self.cluster.plan.lasts);
        self.loaded = self.cluster.now() - began;
        self.cluster.heal();
        // Operations under way come to their end.
        self.until(self.cluster.now() + 10 * SECOND);
        self.cluster.heal();
        self.end_transfers();
        if !self.is_violated() && self.drain() {
            self.sweep();
            self.compare();
            self.await_roles();
        }
    }

    /// Runs `kula upgrade finalize` at a node that is ready, and again later unless one has the newest format.
    fn finalize(&mut self) {
        let is_final = |machine: usize| {
            self.cluster.machines[machine]
                .life
                .borrow()
                .as_ref()
                .is_some_and(|it| it.handles.operator.upgrade().format == FORMAT_NEWEST)
        };
        if self.cluster.ready().any(is_final) {
            return *self.cluster.counts.entry("finalized upgrades").or_default() += 1;
        }
        if let Some(machine) = self.cluster.ready().next() {
            let timeout = Duration::from_secs(10);
            // A node that is down or cut off makes the command fail.
            self.cluster.machines[machine].ask(Box::new(move |handles: Handles| {
                Box::pin(async move { drop(handles.operator.finalize_upgrade(timeout).await) })
            }));
        }
        self.cluster.schedule(upgrade::FINALIZE_AGAIN, ScheduledEvent::Finalize);
    }

    /// After the heal every node trusts its roles again, unless lost disks have left too few members.
    fn await_roles(&mut self) {
        let is_due = self.cluster.plan.security.is_some() && !self.has_outcast();
        if is_due && !self.until_so(security::REVOKED_WITHIN, Cluster::all_trust_their_roles) && !self.is_violated() {
            self.cluster.oracle.violated("a healed cluster refuses a role that was never revoked".into());
        }
    }

    fn is_violated(&self) -> bool {
        !self.cluster.oracle.violations.is_empty()
    }

    fn until(&mut self, end: Micros) {
        while self.cluster.now() < end && !self.is_violated() {
            while let Some(happening) = self.cluster.due() {
                match happening {
                    ScheduledEvent::Operation { index } => self.clients.begin(&mut self.cluster, index),
                    ScheduledEvent::Fault { index, begins } => self.cluster.fault(index, begins),
                    ScheduledEvent::Finalize => self.finalize(),
                    ScheduledEvent::Start { machine } => self.cluster.start(machine),
                }
                self.clients.losses(&mut self.cluster);
                self.clients.end(&mut self.cluster);
            }
            self.cluster.step();
            self.clients.losses(&mut self.cluster);
            self.clients.end(&mut self.cluster);
        }
    }

    fn until_so(&mut self, within: Micros, mut so: impl FnMut(&Cluster) -> bool) -> bool {
        let end = self.cluster.now() + within;
        while self.cluster.now() < end && !self.is_violated() {
            if so(&self.cluster) {
                return true;
            }
            self.until(self.cluster.now() + SECOND / 20);
        }
        so(&self.cluster)
    }

    /// Asks a node, in its own time, and waits for the answer. `None`: it has gone, or says nothing.
    fn ask<T: 'static>(
        &mut self,
        machine: usize,
        question: impl FnOnce(Handles) -> LocalBoxFuture<'static, T> + 'static,
    ) -> Option<T> {
        let answered: Rc<RefCell<Option<T>>> = Rc::default();
        let place = Rc::clone(&answered);
        let request: Request = Box::new(move |handles: Handles| {
            Box::pin(async move {
                let answer = question(handles).await;
                place.replace(Some(answer));
            })
        });
        if !self.cluster.machines[machine].ask(request) {
            return None;
        }
        let end = self.cluster.now() + ANSWERS_WITHIN;
        while self.cluster.now() < end && !self.is_violated() && answered.borrow().is_none() {
            self.until(self.cluster.now() + 5_000);
        }
        answered.take()
    }

    /// All nodes find each other, form a ring, and agree on the tables of the clients.
    fn form(&mut self) -> bool {
        let nodes = self.cluster.machines.len() - self.cluster.plan.spares;
        if !self.until_so(FORMS_WITHIN, |cluster| cluster.ready().count() == nodes) {
            self.cluster.oracle.violated("the cluster does not form".into());
            return false;
        }
        let (rf, read_repair) = (self.cluster.plan.rf, self.cluster.plan.read_repair);
        let made = self.ask(0, move |handles| Box::pin(async move { make(&handles, rf, read_repair).await }));
        if !matches!(made, Some(Ok(()))) {
            self.cluster.oracle.violated(format!("a sound cluster does not make tables: {made:?}"));
            return false;
        }
        if self.cluster.plan.security.is_some() {
            let made = self.ask(0, |handles| Box::pin(async move { security::make_roles(&handles).await }));
            if !matches!(made, Some(Ok(()))) {
                self.cluster.oracle.violated(format!("a sound cluster does not make roles: {made:?}"));
                return false;
            }
            // Impostors need the members' ids.
            self.cluster.look(&self.cluster.disks.durable());
        }
        let life = self.cluster.machines[0].life.borrow();
        let schema = life.as_ref().map(|life| life.handles.schema.load());
        let tables = schema.iter().flat_map(|schema| {
            [REGISTERS, BUCKET].into_iter().filter_map(|table| schema.resolve(KEYSPACE, table).ok())
        });
        self.cluster.oracle.tables.extend(tables.map(|table| (table.id, table)));
        true
    }

    /// Waits until no data moves, and nodes that left have ended. The operator gives up members whose disks are gone.
    fn end_transfers(&mut self) {
        let is_over = |cluster: &Cluster| {
            let has_left = |machine: &usize| cluster.conditions[*machine].has_left;
            let mut left = (0..cluster.machines.len()).filter(has_left);
            cluster.dead_member().is_none()
                && cluster.ring.as_ref().is_none_or(|ring| ring.transfer.is_none())
                && left.all(|machine| cluster.machines[machine].life.borrow().is_none())
        };
        let end = self.cluster.now() + DRAINS_WITHIN;
        while !is_over(&self.cluster) && !self.is_violated() {
            if self.cluster.now() >= end {
                let transfer = self.cluster.ring.as_ref().and_then(|ring| ring.transfer.as_ref()).map(|it| it.begun);
                let what = format!("a change of members does not end though all is well; transfer: {transfer:?}");
                return self.cluster.oracle.violated(what);
            }
            let member = self.cluster.ready().next();
            member.into_iter().for_each(|machine| self.cluster.change_members(machine, MemberCommand::GiveUp));
            self.until_so(5 * SECOND, is_over);
        }
    }

    /// Every member serves, and owes nobody a hint.
    fn drain(&mut self) -> bool {
        let is_well =
            |machine: &usize| !self.cluster.conditions[*machine].is_outcast && self.cluster.is_member(*machine);
        let well = (0..self.cluster.machines.len()).filter(is_well).count();
        let outcast: Vec<String> = self
            .cluster
            .machines
            .iter()
            .filter(|machine| self.cluster.conditions[machine.index].is_outcast)
            .map(|machine| machine.name.clone())
            .collect();
        let owed = move |cluster: &Cluster, machine: usize| -> u64 {
            let life = cluster.machines[machine].life.borrow();
            let hints = life.as_ref().map(|life| life.handles.operator.hints());
            let owed = hints.iter().flat_map(|hints| &hints.hints).filter(|hints| !outcast.contains(&hints.target));
            owed.map(|hints| hints.count).sum()
        };
        let drained = self.until_so(DRAINS_WITHIN, |cluster| {
            let is_done =
                |machine: usize| owed(cluster, machine) == 0 && cluster.conditions[machine].ring == cluster.ring;
            cluster.ready().count() == well && cluster.ready().all(is_done)
        });
        if !drained && !self.is_violated() {
            let left: Vec<String> = self
                .cluster
                .ready()
                .map(|machine| format!("n{} owes {}", machine + 1, owed(&self.cluster, machine)))
                .collect();
            let what =
                format!("hints do not drain though all is well: {} of {well} serve; {}", left.len(), left.join(", "));
            self.cluster.oracle.violated(what);
        }
        drained && !self.is_violated()
    }

    /// Reads every key at all owners there are, with blocking repair.
    fn sweep(&mut self) {
        let Some(machine) = self.cluster.ready().next() else { return };
        let altered = self.ask(machine, |handles| {
            Box::pin(async move {
                let command = AlterKeyspace { read_repair: Some("blocking".into()), ..AlterKeyspace::default() };
                handles.operator.alter_keyspace(KEYSPACE, command, Duration::from_secs(20)).await
            })
        });
        if !matches!(altered, Some(Ok(_))) && !self.has_outcast() {
            return self.cluster.oracle.violated(format!("a healed cluster does not alter its keyspace: {altered:?}"));
        }
        let keys: Vec<KeyId> = self.cluster.oracle.keys.keys().cloned().collect();
        for key in keys {
            for attempt in 0..SWEEP_TRIES {
                let owners = self.cluster.owners(machine, key.0, &key.1);
                // A node whose disk was lost owns the key still, and no machine has its id any more.
                let is_whole =
                    !self.has_outcast() && owners.iter().all(|owner| !self.cluster.conditions[*owner].is_outcast);
                let left = owners.iter().filter(|owner| !self.cluster.conditions[**owner].is_outcast).count();
                // With one or two replicas a lost disk leaves no quorum, and no second copy to repair.
                if !is_whole && self.cluster.plan.rf <= 2 && left < self.cluster.plan.rf as usize {
                    self.cluster.count("forgiven: final reads without a quorum");
                    break;
                }
                let level = if is_whole { Consistency::All } else { Consistency::Quorum };
                let operation = self.clients.sweep(&mut self.cluster, machine, &key, level);
                let end = self.cluster.now() + 6 * SECOND;
                while self.cluster.now() < end && !self.is_violated() && self.clients.outcome(operation).is_none() {
                    self.until(self.cluster.now() + 1_000);
                }
                if self.clients.outcome(operation) == Some(Outcome::Good) || self.is_violated() {
                    break;
                }
                self.until(self.cluster.now() + (attempt + 1) * LET_BE);
                if attempt + 1 == SWEEP_TRIES {
                    let key = String::from_utf8_lossy(key.1.as_bytes()).into_owned();
                    return self
                        .cluster
                        .oracle
                        .violated(format!("a healed cluster does not answer a read of {key} at all its owners"));
                }
            }
        }
        // Background repairs of clients' own reads come to their end too.
        self.until(self.cluster.now() + SECOND);
    }

    fn has_outcast(&self) -> bool {
        self.cluster.conditions.iter().any(|condition| condition.is_outcast && !condition.has_left)
    }

    fn compare(&mut self) {
        if self.is_violated() {
            return;
        }
        let durable = self.cluster.disks.durable();
        self.cluster.look(&durable);
        let mut images = BTreeMap::new();
        let belonging: Vec<usize> = self.cluster.ready().collect();
        for machine in &belonging {
            if let Some(image) = self.cluster.check_image(*machine, &durable[*machine].disk, true) {
                images.insert(*machine, image);
            }
        }
        let Some(first) = belonging.first().copied() else { return };
        let keys: Vec<KeyId> = self.cluster.oracle.keys.keys().cloned().collect();
        for key in keys {
            let owners: Vec<usize> = self
                .cluster
                .owners(first, key.0, &key.1)
                .into_iter()
                .filter(|owner| !self.cluster.conditions[*owner].is_outcast)
                .collect();
            let held = self.cluster.held(&owners, &key, &images);
            self.cluster.oracle.end(&key, &held);
            self.compare_cells(&owners, &key);
            if self.is_violated() {
                return;
            }
        }
        self.compare_views(&belonging);
    }

    /// Cell by cell, through the code of `/v1/replica`.
    fn compare_cells(&mut self, owners: &[usize], (table, key): &KeyId) {
        let Some(table) = self.cluster.oracle.tables.get(table).map(|table| table.name.to_string()) else { return };
        let mut shown = Vec::new();
        for owner in owners {
            let mut cell = None;
            for _ in 0..SWEEP_TRIES {
                let target = Target { keyspace: KEYSPACE.into(), table: table.clone(), key: key.clone() };
                cell = self.ask(*owner, move |handles| {
                    Box::pin(async move {
                        let deadline = mono(kula_sim::time::micros(handles.operator.clock().mono().0) + 5 * SECOND);
                        handles.operator.replica_cell(target, false, deadline).await
                    })
                });
                if matches!(cell, Some(Ok(_))) || self.is_violated() {
                    break;
                }
                self.until(self.cluster.now() + LET_BE);
            }
            match cell {
                Some(Ok(cell)) => shown.push((cell.digest, cell.found)),
                other => {
                    return self
                        .cluster
                        .oracle
                        .violated(format!("n{} does not show its own cell: {other:?}", owner + 1));
                }
            }
        }
        if shown.windows(2).any(|two| two[0] != two[1]) {
            let key = String::from_utf8_lossy(key.as_bytes()).into_owned();
            self.cluster.oracle.violated(format!("in the end {owners:?} show different cells of {key}: {shown:?}"));
        }
    }

    /// One ring, one schema.
    fn compare_views(&mut self, belonging: &[usize]) {
        let mut views = Vec::new();
        for machine in belonging {
            if let Some(life) = &*self.cluster.machines[*machine].life.borrow() {
                views.push((life.handles.ring.load(), life.handles.schema.load().digest()));
            }
        }
        if views.windows(2).any(|two| two[0] != two[1]) && !self.has_outcast() {
            self.cluster.oracle.violated("in the end the rings or the schemas differ".into());
        }
    }
}

async fn make(handles: &Handles, rf: u32, read_repair: ReadRepair) -> Result<(), OperatorError> {
    let timeout = Duration::from_secs(20);
    let keyspace = CreateKeyspace {
        name: KEYSPACE.into(),
        rf: Some(rf.into()),
        mode: None,
        read_repair: Some(read_repair.to_string()),
        hinted_handoff: None,
        anti_entropy: None,
    };
    handles.operator.create_keyspace(keyspace, timeout).await?;
    for (name, kind) in [(REGISTERS, "lww"), (BUCKET, "causal")] {
        // Without a grace, tombstones are purged within a run.
        let options = (kind == "lww").then(|| [("gc_grace_seconds".to_owned(), 0.into())].into());
        let command = CreateTable { name: name.into(), kind: Some(kind.into()), options };
        handles.operator.create_table(KEYSPACE, command, timeout).await?;
    }
    Ok(())
}
