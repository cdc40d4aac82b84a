//! The cluster as the world sees it: hosts in turmoil, what is going to happen to them, and what became of them.

use crate::{
    certificates,
    clock::Wall,
    host::{Disks, Ended, Machine, Placed},
    ledger::{Image, Ledger},
    plan::{Plan, What},
    security::SecurityOracle,
    story::Story,
    stranger,
};
use kula_actor::Escalation;
use kula_clock::{ClusterClock, Random};
use kula_disk::{
    Disk, SimDisk, Survivors,
    sim::{Fault as DiskFault, Target},
};
use kula_fault::inside;
use kula_node::{StartError, config::Config};
use kula_placement::Ring;
use kula_sim::{
    disk_faults::DiskFaults,
    oracle::{KeyId, Oracle},
    plan::FaultKind,
    time::{MILLISECOND, Micros, SECOND, WallClock, micros},
};
use kula_types::{NodeId, PartitionKey, TableId};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

/// One step of turmoil.
const TICK: Duration = Duration::from_millis(1);
pub const PEER_PORT: u16 = 7000;
/// The message of an actor that was made to panic.
const PLANTED: &str = "a planted panic";
/// A plan is bounded by its own phases; this only keeps turmoil quiet.
const LONGEST: Duration = Duration::from_secs(24 * 3_600);

pub enum ScheduledEvent {
    Operation { index: usize },
    Fault { index: usize, begins: bool },
    Start { machine: usize },
    Finalize,
}

/// The world's knowledge of a machine, beside the machine's own.
#[derive(Default)]
pub struct Condition {
    faults: DiskFaults,
    /// The next failure of its disk is a power loss.
    crashes_inside: bool,
    /// The machine's data is gone: the others refuse it.
    pub is_outcast: bool,
    /// The machine's node has left the cluster, or is lost for good. It never starts again.
    pub has_left: bool,
    /// The last ring that the machine's node was seen with.
    pub ring: Option<Arc<Ring>>,
}

pub struct Cluster {
    sim: turmoil::Sim<'static>,
    pub machines: Vec<Rc<Machine>>,
    pub conditions: Vec<Condition>,
    pub disks: Disks,
    pub plan: Plan,
    pub oracle: Oracle,
    pub security: SecurityOracle,
    pub ledger: Ledger,
    pub story: Story,
    pub counts: BTreeMap<&'static str, u64>,
    pub random: Random,
    queue: BTreeMap<(Micros, u64), ScheduledEvent>,
    scheduled: u64,
    /// For each direction between two machines: the number of faults that cut it now.
    cuts: BTreeMap<(usize, usize), u32>,
    /// The index of each node's machine.
    pub by_node: BTreeMap<NodeId, usize>,
    /// The latest ring that any node was seen with.
    pub ring: Option<Arc<Ring>>,
    /// Number of times that data was lost of which somebody had been told.
    pub losses: u64,
}

impl Cluster {
    pub fn new(plan: Plan, keeps_lines: bool) -> Cluster {
        let mut random = Random::new(plan.seed ^ 0x006c_6576_656c_3200);
        let mut sim = turmoil::Builder::new()
            .rng_seed(random.next())
            .epoch(UNIX_EPOCH)
            .simulation_duration(LONGEST)
            .tick_duration(TICK)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(Duration::from_micros(plan.latency_max))
            .tcp_capacity(1 << 14)
            .enable_random_order()
            .build();
        let story = Story::new(keeps_lines);
        let disks = Disks::default();
        let addresses: Vec<IpAddr> = plan.hosts.iter().map(|host| sim.lookup(host.name.as_str())).collect();
        let mut machines = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            disks.push(SimDisk::new(random.next()));
            let machine = Rc::new(Machine {
                index,
                name: plan.hosts[index].name.clone(),
                config: config(&plan, index, *address, &addresses),
                tls: plan.security.filter(|it| it.has_tls).map(|_| certificates::of_node(&plan.hosts[index].name)),
                seed: random.next(),
                first_format: plan.hosts[index].first_format,
                wall: Wall::default(),
                disks: disks.clone(),
                story: story.clone(),
                boots: Cell::new(0),
                life: RefCell::new(None),
                ended: RefCell::new(None),
            });
            let first_after = Duration::from_micros(random.next() % SECOND);
            let of = Rc::clone(&machine);
            sim.host(machine.name.as_str(), move || {
                let machine = Rc::clone(&of);
                async move {
                    if machine.boots.get() == 0 {
                        tokio::time::sleep(first_after).await;
                    }
                    machine.live().await;
                    // The sockets close when the world takes the process away.
                    std::future::pending::<()>().await;
                    Ok(())
                }
            });
            if index >= addresses.len() - plan.spares {
                sim.crash(*address);
            }
            machines.push(machine);
        }
        let security = SecurityOracle::default();
        if let Some(settings) = plan.security {
            let stranger = security.stranger.clone();
            sim.host(stranger::NAME, move || stranger.clone().live(settings.has_tls));
        }
        Cluster {
            sim,
            security,
            conditions: machines.iter().map(|_| Condition::default()).collect(),
            ledger: Ledger::new(machines.len()),
            machines,
            disks,
            plan,
            oracle: Oracle::default(),
            story,
            counts: BTreeMap::new(),
            random,
            queue: BTreeMap::new(),
            scheduled: 0,
            cuts: BTreeMap::new(),
            by_node: BTreeMap::new(),
            ring: None,
            losses: 0,
        }
    }

    pub fn now(&self) -> Micros {
        micros(self.sim.elapsed())
    }

    /// The time that nodes may take for the right one now, at the least and at the most: they agree on it while most
    /// clocks are right.
    pub fn walls(&self) -> (i64, i64) {
        let right = WallClock::default().at(self.now());
        if self.plan.are_most_clocks_right() {
            return (right, right);
        }
        let shown = self.machines.iter().map(|machine| machine.wall.lock().at(self.now()));
        shown.fold((right, right), |(least, most), shown| (least.min(shown), most.max(shown)))
    }

    /// The clock that this machine's node dates writes by. Only the node's own thread may read it.
    pub fn clock_of(&self, machine: usize) -> Option<Arc<ClusterClock>> {
        self.machines[machine].life.borrow().as_ref().map(|life| Arc::clone(life.handles.operator.clock()))
    }

    /// Whether this machine's node knows the right time.
    pub fn knows_time(&self, machine: usize) -> bool {
        let life = self.machines[machine].life.borrow();
        self.plan.are_most_clocks_right() && life.as_ref().is_some_and(|life| life.handles.operator.clock().is_known())
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub fn line(&self, line: impl FnOnce() -> String) {
        self.story.line(self.sim.elapsed(), line);
    }

    pub fn schedule(&mut self, after: Micros, what: ScheduledEvent) {
        self.scheduled += 1;
        self.queue.insert((self.now() + after, self.scheduled), what);
    }

    /// The next thing that is due by now.
    pub fn due(&mut self) -> Option<ScheduledEvent> {
        let now = self.now();
        let first = self.queue.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// A millisecond passes for everybody.
    pub fn step(&mut self) {
        if let Err(error) = inside(|| self.sim.step()) {
            return self.oracle.violated(format!("a host ended: {error}"));
        }
        for machine in 0..self.machines.len() {
            let ended = self.machines[machine].ended.take();
            if let Some(ended) = ended {
                self.ended(machine, ended);
            }
            if self.plan.spares > 0 {
                self.follow_ring(machine);
            }
        }
        if self.plan.security.is_some() {
            self.judge_security();
        }
    }

    /// Tells the oracle the state that is durable now.
    pub fn look(&mut self, durable: &[Placed]) {
        for machine in &self.machines {
            // A running node's id is in its ring.
            if let Some(life) = &*machine.life.borrow() {
                let ring = life.handles.ring.peek();
                let mine = ring.nodes.iter().find(|node| node.name == machine.name);
                if let (Some(mine), false) = (mine, self.conditions[machine.index].is_outcast) {
                    self.by_node.insert(mine.id, machine.index);
                }
            }
        }
        self.ledger.look(&self.machines, durable, &mut self.oracle);
    }

    pub fn owners(&self, machine: usize, table: TableId, key: &PartitionKey) -> Vec<usize> {
        let Some(table) = self.oracle.tables.get(&table) else { return Vec::new() };
        let life = self.machines[machine].life.borrow();
        let Some(life) = &*life else { return Vec::new() };
        let ring = life.handles.ring.peek();
        let Some(settings) = ring.settings(&table.keyspace) else { return Vec::new() };
        let owners = ring.preference_list(settings, ring.token(key)).owners;
        owners.iter().filter_map(|owner| self.by_node.get(owner).copied()).collect()
    }

    /// Machines that belong and whose node takes requests.
    pub fn ready(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|machine| self.serves(*machine))
    }

    pub fn serves(&self, machine: usize) -> bool {
        !self.conditions[machine].is_outcast && self.machines[machine].is_ready()
    }

    fn ended(&mut self, machine: usize, ended: Ended) {
        let name = self.machines[machine].name.clone();
        match ended {
            Ended::Stopped => {
                self.count("stopped in order");
                self.line(|| format!("{name} has stopped"));
                self.end(machine, true);
            }
            Ended::NotStarted(error) => {
                self.count("starts refused");
                self.line(|| format!("{name} does not start: {error}"));
                self.end(machine, true);
                if self.conditions[machine].faults.may_refuse_a_start() {
                    self.power_after_failure(machine);
                    let condition = &mut self.conditions[machine];
                    condition.faults.refused_a_start();
                    let disk = self.disks.get(machine);
                    disk.clear_faults();
                    disk.set_space(None);
                    self.schedule(SECOND, ScheduledEvent::Start { machine });
                } else if !self.conditions[machine].is_outcast {
                    self.oracle.violated(format!("{name} does not start though its disk is sound: {error}"));
                }
            }
            Ended::Failed(StartError::Ended(Escalation::Intensity { cause, .. })) if cause.contains(PLANTED) => {
                self.count("gave up");
                self.line(|| format!("{name} gave up: {cause}"));
                self.end(machine, true);
                self.schedule(SECOND, ScheduledEvent::Start { machine });
            }
            Ended::Failed(error) => {
                self.count("fenced");
                self.line(|| format!("{name} ended itself: {error}"));
                self.end(machine, true);
                if !self.conditions[machine].faults.may_fence() {
                    self.oracle.violated(format!("{name} ended itself though its disk is sound: {error}"));
                }
                self.power_after_failure(machine);
                let after = SECOND + self.random.next() % (5 * SECOND);
                self.schedule(after, ScheduledEvent::Start { machine });
            }
        }
    }

    /// After a failure of the disk half of the machines lose their power too.
    fn power_after_failure(&mut self, machine: usize) {
        if std::mem::take(&mut self.conditions[machine].crashes_inside) || self.random.percent(50) {
            let survivors = Survivors::Seeded(self.random.next());
            self.lose_unsynced(machine, survivors);
        }
    }

    /// The process is gone. `said`: its system lives, and closes its connections.
    pub fn end(&mut self, machine: usize, said: bool) {
        let others: Vec<usize> = (0..self.machines.len()).filter(|other| *other != machine).collect();
        if !said {
            others.iter().for_each(|other| self.sim.partition_oneway(self.ip(machine), self.ip(*other)));
        }
        self.machines[machine].life.replace(None);
        self.sim.crash(self.ip(machine));
        self.machines[machine].life.replace(None);
        self.machines[machine].ended.replace(None);
        self.disks.get(machine).kill();
        if !said {
            let cut = |other: &&usize| self.cuts.get(&(machine, **other)).is_none_or(|cuts| *cuts == 0);
            others.iter().filter(cut).for_each(|other| self.sim.repair_oneway(self.ip(machine), self.ip(*other)));
        }
    }

    fn lose_unsynced(&mut self, machine: usize, survivors: Survivors) {
        self.disks.set(machine, self.disks.get(machine).crash(survivors));
    }

    pub fn start(&mut self, machine: usize) {
        if self.machines[machine].life.borrow().is_some() || self.conditions[machine].has_left {
            return;
        }
        let of = Rc::clone(&self.machines[machine]);
        if self.plan.is_judged && !self.conditions[machine].is_outcast && of.boots.get() > 0 {
            // The engine must find the records that were durable according to the log.
            let durable = self.disks.durable();
            self.look(&durable);
            self.check_image(machine, &durable[machine].disk, false);
        }
        self.conditions[machine].faults.started();
        self.line(|| format!("{} is started", of.name));
        self.count("starts");
        self.sim.bounce(self.ip(machine));
    }

    /// Whether the engine reads from a durable image all that is durable. Answers the image, if it can be opened.
    pub fn check_image(&mut self, machine: usize, durable: &SimDisk, all: bool) -> Option<Image> {
        match Image::of(&self.machines[machine], durable) {
            Ok(image) => {
                let given_up = self.keys_of_others(machine);
                self.oracle.recovered(machine, all, |key| match given_up.contains(key) {
                    true => Err("the node may have dropped it".into()),
                    false => image.holds(key).map_err(|error| error.to_string()),
                });
                Some(image)
            }
            Err(error) => {
                let name = &self.machines[machine].name;
                self.oracle.violated(format!("{name}'s durable image cannot be opened: {error}"));
                None
            }
        }
    }

    pub fn fault(&mut self, index: usize, begins: bool) {
        let (what, lasts) = (self.plan.faults[index].what.clone(), self.plan.faults[index].lasts);
        self.line(|| format!("nemesis: {what:?} {}", if begins { "begins" } else { "ends" }));
        if begins {
            self.schedule(lasts, ScheduledEvent::Fault { index, begins: false });
            self.count(what.name());
        }
        match what {
            What::Stop { machine } if begins => {
                if let Some(life) = &*self.machines[machine].life.borrow() {
                    life.stop.notify_one();
                }
            }
            What::Stop { machine } => self.start(machine),
            What::Revoke { machine, role } if begins => self.revoke(machine, role),
            What::Revoke { .. } => {}
            What::Stranger { machine, disguise } if begins => self.send_stranger(index, machine, disguise),
            What::Stranger { .. } => drop(self.security.stranger.targets.borrow_mut().remove(&index)),
            What::Level1(kind) if begins => self.begin(index, &kind),
            What::Level1(kind) => self.finish(index, &kind),
        }
    }

    /// Begins the fault `index` of the plan, or one that a test makes.
    pub fn begin(&mut self, index: usize, kind: &FaultKind) {
        match *kind {
            FaultKind::Kill { machine } => self.end(machine, true),
            FaultKind::PowerLoss { machine, survivors } => {
                self.end(machine, false);
                let survivors = if survivors % 2 == 0 { Survivors::None } else { Survivors::Seeded(survivors) };
                self.lose_unsynced(machine, survivors);
            }
            FaultKind::Cut { from, to } => self.cut(from, to),
            FaultKind::Isolate { machine } => {
                for other in (0..self.machines.len()).filter(|other| *other != machine) {
                    self.cut(machine, other);
                    self.cut(other, machine);
                }
            }
            FaultKind::Slow { from, to, by } => self.latency(from, to, by),
            FaultKind::ClockJump { machine, by } => self.machines[machine].wall.lock().offset += by,
            FaultKind::ClockDrift { machine, ppm } => self.machines[machine].wall.lock().drift_ppm = ppm,
            FaultKind::ClockFreeze { machine } => self.machines[machine].wall.lock().freeze(self.now()),
            FaultKind::DiskFull { machine, bytes_left } => {
                self.conditions[machine].faults.begin(index, DiskFault::Full);
                fill(&self.disks.get(machine), bytes_left);
            }
            FaultKind::DiskError { machine, target, calls_before, fault } => {
                self.conditions[machine].faults.begin(index, fault);
                self.disks.get(machine).inject(target, calls_before, fault);
            }
            FaultKind::CrashInside { machine, calls_before } => {
                let condition = &mut self.conditions[machine];
                condition.faults.begin(index, DiskFault::Io);
                condition.crashes_inside = true;
                self.disks.get(machine).inject(Target::Any, calls_before, DiskFault::Io);
            }
            FaultKind::Wipe { machine } => {
                self.end(machine, false);
                self.disks.replace(machine, SimDisk::new(self.random.next()));
                self.conditions[machine].is_outcast = true;
                self.conditions[machine].ring = None;
                // A spare may be no member, and its new node would then be welcome.
                self.conditions[machine].has_left |= machine >= self.machines.len() - self.plan.spares;
                self.oracle.destroyed(machine);
                self.ledger.forget(machine);
                self.losses += 1;
            }
            _ => unreachable!("the plan leaves {kind:?} to level 1"),
        }
    }

    fn finish(&mut self, index: usize, kind: &FaultKind) {
        match *kind {
            FaultKind::Kill { machine } | FaultKind::PowerLoss { machine, .. } | FaultKind::Wipe { machine } => {
                self.start(machine);
            }
            FaultKind::Cut { from, to } => self.open(from, to),
            FaultKind::Isolate { machine } => {
                for other in (0..self.machines.len()).filter(|other| *other != machine) {
                    self.open(machine, other);
                    self.open(other, machine);
                }
            }
            FaultKind::Slow { from, to, .. } => self.latency(from, to, self.plan.latency_max),
            // A time service mends it at last.
            FaultKind::ClockJump { machine, by } => self.machines[machine].wall.lock().offset -= by,
            FaultKind::ClockFreeze { machine } => self.machines[machine].wall.lock().thaw(self.now()),
            FaultKind::DiskFull { machine, .. } => {
                self.conditions[machine].faults.end(index);
                self.disks.get(machine).set_space(None);
            }
            FaultKind::DiskError { machine, .. } | FaultKind::CrashInside { machine, .. } => {
                self.conditions[machine].faults.end(index);
                self.disks.get(machine).clear_faults();
            }
            _ => {}
        }
    }

    fn cut(&mut self, from: usize, to: usize) {
        *self.cuts.entry((from, to)).or_default() += 1;
        self.sim.partition_oneway(self.ip(from), self.ip(to));
    }

    fn open(&mut self, from: usize, to: usize) {
        let cuts = self.cuts.entry((from, to)).or_default();
        *cuts = cuts.saturating_sub(1);
        if *cuts == 0 {
            self.sim.repair_oneway(self.ip(from), self.ip(to));
        }
    }

    fn latency(&self, from: usize, to: usize, most: Micros) {
        let most = Duration::from_micros(most.max(MILLISECOND));
        self.sim.set_link_max_message_latency(self.ip(from), self.ip(to), most);
    }

    fn ip(&self, machine: usize) -> IpAddr {
        self.machines[machine].config.listen.address
    }

    /// Ends every fault: ways open, disks sound, clocks right, everybody runs.
    pub fn heal(&mut self) {
        self.line(|| "nemesis: everything heals".into());
        self.queue.retain(|_, happening| !matches!(happening, ScheduledEvent::Fault { .. }));
        self.security.stranger.targets.borrow_mut().clear();
        let cut: Vec<(usize, usize)> = self.cuts.keys().copied().collect();
        for (from, to) in cut {
            self.cuts.remove(&(from, to));
            self.sim.repair_oneway(self.ip(from), self.ip(to));
        }
        for machine in 0..self.machines.len() {
            (machine + 1..self.machines.len()).for_each(|other| self.latency(machine, other, self.plan.latency_max));
            self.conditions[machine].faults.end_all();
            let disk = self.disks.get(machine);
            disk.clear_faults();
            disk.set_space(None);
            *self.machines[machine].wall.lock() = WallClock::default();
            if self.machines[machine].life.borrow().is_none() {
                self.schedule(SECOND, ScheduledEvent::Start { machine });
            }
        }
    }

    /// The content of a key on a machine that runs, from its durable image.
    pub fn held(
        &mut self,
        machines: &[usize],
        key: &KeyId,
        images: &BTreeMap<usize, Image>,
    ) -> Vec<(usize, kula_lattice::Partition)> {
        let mut held = Vec::new();
        for machine in machines {
            match images.get(machine).map(|image| image.holds(key)) {
                Some(Ok(partition)) => held.push((*machine, partition)),
                Some(Err(error)) => self.oracle.violated(format!("n{} cannot read in the end: {error}", machine + 1)),
                None => {}
            }
        }
        held
    }
}

fn config(plan: &Plan, index: usize, address: IpAddr, all: &[IpAddr]) -> Config {
    let host = &plan.hosts[index];
    let mut config = Config { cluster: "simulated".into(), storage: host.storage.clone(), ..Config::default() };
    config.node.name.clone_from(&host.name);
    config.node.dc.clone_from(&host.dc);
    config.node.rack.clone_from(&host.rack);
    config.listen.address = address;
    config.listen.peer = PEER_PORT;
    config.join.expect = Some(host.expect);
    let seeds = all.iter().take(host.seeds.len());
    config.join.seeds = seeds.map(|address| format!("{address}:{PEER_PORT}")).collect();
    config.actors.coordinator.instances = Some(host.coordinators);
    config.actors.coordinator.mailbox.cap = plan.mailbox;
    config.auth.roles = plan.security.is_some();
    config.auth.serve_when_cut_off = plan.security.is_some_and(|security| security.serves_when_cut_off);
    // The ground truth is what is synced.
    config.storage.sync = kula_storage::SyncMode::Group {};
    config
}

/// Fills a disk until `bytes_left` bytes are free.
fn fill(disk: &SimDisk, bytes_left: u64) {
    const PLENTY: u64 = 1 << 40;
    disk.set_space(Some(PLENTY));
    let used = PLENTY - disk.free_bytes().unwrap_or(PLENTY);
    disk.set_space(Some(used + bytes_left));
}
