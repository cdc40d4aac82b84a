//! The generator: from a seed, a cluster, what its clients want and when, and what goes wrong when.
//!
//! A plan is plain data made before the run, so that a failing one can be shrunk: leave out operations and faults, and see
//! whether it still fails.

mod absence;
mod clocks;
mod hosts;
mod members;

use crate::{
    process::Host,
    row_clients::{TableCommand, plan_for},
    rows::RowCommand,
    scheduler::Scheduling,
    time::{MILLISECOND, Micros, SECOND},
};
use kula_clock::Random;
use kula_disk::sim::{Fault as DiskFault, SyncFault, Target};
use kula_fault::Mutant;
use kula_placement::{Mode, ReadRepair};
use kula_types::Consistency;
use std::ops::Range;

/// The request that a client or an operator makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A put of a key that nobody else writes.
    Add {
        causal: bool,
    },
    /// A read of one of the latest keys that were added.
    ReadAdded {
        back: usize,
    },
    /// `retries`: with an idempotency key, again through another node if its fate is unknown.
    Put {
        key: usize,
        timestamp: Option<i64>,
        ttl: Option<Micros>,
        retries: bool,
    },
    Delete {
        key: usize,
        retries: bool,
    },
    /// One of the last answered writes with an idempotency key arrives once more, through another node.
    Repeat {
        back: usize,
    },
    Get {
        key: usize,
    },
    /// With the context of the client's last read of the key, or without.
    CausalPut {
        key: usize,
        with_context: bool,
        ttl: Option<Micros>,
        retries: bool,
    },
    CausalDelete {
        key: usize,
        with_context: bool,
        retries: bool,
    },
    CausalGet {
        key: usize,
    },
    Scan {
        causal: bool,
        limit: u32,
    },
    CreateTable {
        causal: bool,
    },
    /// Rows and ranges at the replicas' own interface.
    Rows {
        command: RowCommand,
        seed: u64,
    },
    /// Rows, pages and batches through a coordinator.
    Table {
        command: TableCommand,
        seed: u64,
    },
    /// A put or a get of one key in a table of this name, if there is one.
    Made {
        name: usize,
        puts: bool,
    },
    DropTable,
    /// Another way of read repair for the clients' keyspace: a new version of the ring.
    Alter {
        read_repair: u8,
    },
    /// A change of the cluster's members, planned and committed at once.
    Members(MemberCommand),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCommand {
    Join {
        machine: usize,
    },
    Leave {
        machine: usize,
    },
    Weight {
        machine: usize,
        weight: u32,
    },
    /// The machine's disk was lost, and the new one gets its place.
    Replace {
        machine: usize,
    },
    /// The members whose disks were lost are removed, and their machines stay off.
    GiveUp,
    /// Twice as many partitions.
    Partitions,
    Abort,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub at: Micros,
    pub client: usize,
    pub machine: usize,
    pub command: Command,
    pub level: Consistency,
    pub within: Micros,
    pub bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// As `kill -9`.
    Kill {
        machine: usize,
    },
    /// Some of what was not synced is gone.
    PowerLoss {
        machine: usize,
        survivors: u64,
    },
    /// The same, just as it acknowledges something.
    PowerLossAtAck {
        machine: usize,
        survivors: u64,
    },
    /// As SIGSTOP and SIGCONT.
    Pause {
        machine: usize,
    },
    /// No byte goes from one to the other.
    Cut {
        from: usize,
        to: usize,
    },
    Isolate {
        machine: usize,
    },
    Slow {
        from: usize,
        to: usize,
        by: Micros,
    },
    Reset {
        one: usize,
        other: usize,
    },
    Flips {
        from: usize,
        to: usize,
        per_mille: u64,
    },
    ClockJump {
        machine: usize,
        by: i64,
    },
    ClockDrift {
        machine: usize,
        ppm: i64,
    },
    ClockFreeze {
        machine: usize,
    },
    DiskFull {
        machine: usize,
        bytes_left: u64,
    },
    DiskStall {
        machine: usize,
    },
    /// One call fails; what becomes of the process is its own decision.
    DiskError {
        machine: usize,
        target: Target,
        calls_before: u64,
        fault: DiskFault,
    },
    /// The process dies and comes back at once, to a disk that fails one of the reads of its start.
    ErrorAtStart {
        machine: usize,
        /// `calls` counts back from the last read of opening storage. Otherwise it counts from the first one.
        is_late: bool,
        calls: u64,
    },
    /// Power is lost inside an operation on the disk, this one of those to come.
    CrashInside {
        machine: usize,
        calls_before: u64,
    },
    /// The directory is gone; an empty one is in its place.
    Wipe {
        machine: usize,
    },
    /// A copy of the directory runs at another address.
    Clone {
        machine: usize,
    },
    /// An image of the directory is taken; when the fault ends the machine starts again from it.
    RollBack {
        machine: usize,
    },
    /// Two machines lose power and start with each other's disk; when the fault ends they are changed back.
    Swap {
        one: usize,
        other: usize,
        survivors: u64,
    },
    /// Bytes at rest are damaged.
    Rot {
        machine: usize,
        of: RotOf,
        how: Rot,
        seed: u64,
    },
}

/// The file that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotOf {
    /// A table's data or its filter, while the process runs.
    Table,
    /// The commit log, while the machine is off: its operator accepts the loss.
    CommitLog,
    /// A log of hints, while the process runs.
    Hints,
    /// One bit of a file that a start needs, while the machine is off: it starts, and nothing is lost.
    StartFile,
}

/// The kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rot {
    Flip,
    /// Zeroes, up to a page of them.
    Zeroes,
    /// Bytes of another place of the same file, or of another file of the kind.
    Misdirected,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub at: Micros,
    pub lasts: Micros,
    pub kind: FaultKind,
}

/// The length of an absence that outlasts the heal. The run ends it once the other members have done their work without it.
pub const FOR_GOOD: Micros = 86_400 * SECOND;

/// Parts of a run between which `Plan::with_mutant` puts faults.
const MUTANT_FAULTS: u64 = 12;

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub hosts: Vec<Host>,
    pub read_repair: ReadRepair,
    pub mode: Mode,
    pub rf: u32,
    /// The last machines, which start later and are no members at first.
    pub spares: usize,
    /// Machines that are down from the first operation until the transfers have ended, or wait for them.
    pub absent: Vec<usize>,
    /// The grace of all tables that take timestamps. With None only the table of rows has one, in half of the seeds.
    pub grace_seconds: Option<u64>,
    /// Time that clients and nemesis are at work, from the forming of the cluster on.
    pub lasts: Micros,
    pub clients: usize,
    pub operations: Vec<Operation>,
    pub faults: Vec<Fault>,
    /// Bound of a crate's mailbox; `None`: as in production, which no simulated client fills.
    pub mailbox_max: Option<usize>,
    pub scheduling: Scheduling,
    /// A violation is planted: the suite must find it.
    pub is_canary: bool,
    /// A mistake that all nodes make.
    pub mutant: Option<Mutant>,
}

/// Tables that clients make have one of so many names: two nodes make the same one.
pub const TABLE_NAMES: usize = 7;

impl FaultKind {
    /// The machine whose clock this makes wrong.
    pub fn wrong_clock(&self) -> Option<usize> {
        match self {
            FaultKind::ClockJump { machine, .. }
            | FaultKind::ClockDrift { machine, .. }
            | FaultKind::ClockFreeze { machine } => Some(*machine),
            _ => None,
        }
    }

    /// The machine that this takes out of every other's reach.
    pub fn absentee(&self) -> Option<usize> {
        match self {
            FaultKind::Kill { machine }
            | FaultKind::PowerLoss { machine, .. }
            | FaultKind::Pause { machine }
            | FaultKind::Isolate { machine } => Some(*machine),
            _ => None,
        }
    }

    fn may_lose_data(&self) -> bool {
        matches!(self, FaultKind::Wipe { .. } | FaultKind::Rot { .. }) || self.may_lose_unnoticed()
    }

    fn may_lose_unnoticed(&self) -> bool {
        let is_lie = |fault: &DiskFault| matches!(fault, DiskFault::LostWrite | DiskFault::Sync(SyncFault::Late));
        matches!(self, FaultKind::RollBack { .. })
            || matches!(self, FaultKind::DiskError { fault, .. } if is_lie(fault))
    }

    pub fn name(&self) -> &'static str {
        match self {
            FaultKind::Kill { .. } => "kill",
            FaultKind::PowerLoss { .. } => "power loss",
            FaultKind::PowerLossAtAck { .. } => "power loss at ack",
            FaultKind::Pause { .. } => "pause",
            FaultKind::Cut { .. } => "one-way cut",
            FaultKind::Isolate { .. } => "isolation",
            FaultKind::Slow { .. } => "slow way",
            FaultKind::Reset { .. } => "reset",
            FaultKind::Flips { .. } => "bit flips",
            FaultKind::ClockJump { .. } => "clock jump",
            FaultKind::ClockDrift { .. } => "clock drift",
            FaultKind::ClockFreeze { .. } => "clock freeze",
            FaultKind::DiskFull { .. } => "full disk",
            FaultKind::DiskStall { .. } => "disk stall",
            FaultKind::DiskError { fault: DiskFault::Io, .. } => "disk EIO",
            FaultKind::DiskError { fault: DiskFault::Full, .. } => "disk ENOSPC once",
            FaultKind::DiskError { fault: DiskFault::TooManyFiles, .. } => "disk EMFILE",
            FaultKind::DiskError { fault: DiskFault::LostWrite, .. } => "lost write",
            FaultKind::DiskError { fault: DiskFault::Sync(SyncFault::Late), .. } => "late sync",
            FaultKind::DiskError { fault: DiskFault::Sync(_), .. } => "failed sync",
            FaultKind::ErrorAtStart { .. } => "disk EIO at start",
            FaultKind::CrashInside { .. } => "crash inside a call",
            FaultKind::Wipe { .. } => "lost disk",
            FaultKind::Clone { .. } => "cloned disk",
            FaultKind::RollBack { .. } => "rolled-back disk",
            FaultKind::Swap { .. } => "swapped disks",
            FaultKind::Rot { of: RotOf::Table, .. } => "rotten table",
            FaultKind::Rot { of: RotOf::CommitLog, .. } => "rotten log",
            FaultKind::Rot { of: RotOf::Hints, .. } => "rotten hints",
            FaultKind::Rot { of: RotOf::StartFile, .. } => "rotten start file",
        }
    }

    /// Every kind that a run of many seeds must have met.
    pub const NAMES: [&'static str; 30] = [
        "kill",
        "power loss",
        "power loss at ack",
        "pause",
        "one-way cut",
        "isolation",
        "slow way",
        "reset",
        "bit flips",
        "clock jump",
        "clock drift",
        "clock freeze",
        "full disk",
        "disk stall",
        "disk EIO",
        "disk ENOSPC once",
        "disk EMFILE",
        "failed sync",
        "lost write",
        "late sync",
        "disk EIO at start",
        "crash inside a call",
        "lost disk",
        "cloned disk",
        "rolled-back disk",
        "swapped disks",
        "rotten table",
        "rotten log",
        "rotten hints",
        "rotten start file",
    ];
}

/// The kind of a seed's limits and clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Common,
    /// Small values, and a log whose segments hold few of them.
    Tiny,
    /// Clients write without the context of what they read: siblings pile up to where they are refused.
    Blind,
}

/// The kinds of faults in a seed: all of them in few seeds, so that each is met alone too.
#[derive(Clone, Copy, Default)]
struct Mix {
    process: bool,
    net: bool,
    clock: bool,
    disk: bool,
    /// A disk is lost for good.
    loss: bool,
    /// A copy of a directory runs. Only where everybody is there: a copy of a node that is away is taken for it.
    copies: bool,
    /// A machine starts from an older image of its disk, or from another's disk.
    images: bool,
    /// Bytes at rest are damaged.
    rot: bool,
}

impl Mix {
    /// Changes of members are not combined with copied or rolled-back disks: members must be sure of each other's
    /// identity.
    fn allows_members_to_change(self) -> bool {
        !self.copies && !self.images && !self.loss && !self.rot
    }
}

/// The seeds of a series that have changes of members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberChanges {
    Never,
    /// One in `MEMBERS_CHANGE_IN`, if its faults lose no data.
    Sometimes,
    /// All, also among lost disks and damage, and in two data centres.
    Always,
}

const MEMBERS_CHANGE_IN: u64 = 3;
/// Seconds under load.
const SECONDS: Range<u64> = 60..360;
/// The same with `MemberChanges::Always`. A transfer takes a few seconds, and the time between two adds little.
const SECONDS_WITH_MEMBERS: Range<u64> = 20..40;
/// Factor by which the faults of those short runs are more frequent.
const FAULTS_DENSER: u64 = 4;

impl Plan {
    pub fn of(seed: u64) -> Plan {
        Plan::drawn(seed, MemberChanges::Sometimes, SECONDS)
    }

    /// The plan of a seed without changes of members.
    pub fn with_fixed_members(seed: u64) -> Plan {
        Plan::drawn(seed, MemberChanges::Never, SECONDS)
    }

    /// The plan of a seed in the series whose members always change.
    pub fn with_members(seed: u64) -> Plan {
        Plan::drawn(seed, MemberChanges::Always, SECONDS_WITH_MEMBERS)
    }

    pub(crate) fn drawn(seed: u64, changes: MemberChanges, seconds: Range<u64>) -> Plan {
        let mut random = Random::new(seed ^ 0x6b75_6c61_5f73_696d);
        let is_always = changes == MemberChanges::Always;
        let has_two_datacentres = is_always && members::has_two_datacentres(seed);
        let has_outage = is_always && members::has_outage(seed);
        let nodes = match random.below(20) {
            _ if has_outage => 6,
            number if has_two_datacentres => 3 + number % 4,
            0 => 1,
            1..4 => 5,
            _ => 3,
        };
        let lasts = (seconds.start + random.next() % (seconds.end - seconds.start)) * SECOND;
        let shape = match random.below(12) {
            0 | 1 => Shape::Tiny,
            2 => Shape::Blind,
            _ => Shape::Common,
        };
        let hosts = hosts::hosts(nodes, shape, &mut random);
        let none = Mix::default();
        let mix = match random.below(20) {
            0 => none,
            1 => Mix { copies: true, ..none },
            2 | 3 => Mix { process: true, ..none },
            4 | 5 => Mix { net: true, ..none },
            6 | 7 => Mix { process: true, net: true, ..none },
            8 | 9 => Mix { process: true, disk: true, ..none },
            10 | 11 => Mix { process: true, clock: true, loss: true, ..none },
            12 => Mix { images: true, ..none },
            13 => Mix { images: true, process: true, net: true, ..none },
            14 => Mix { rot: true, ..none },
            15 => Mix { rot: true, process: true, net: true, disk: true, ..none },
            _ => Mix { process: true, net: true, clock: true, disk: true, loss: true, ..none },
        };
        // Copies and older images of disks vote twice on the ring. `Plan::lose_a_disk` chooses the moment of a loss.
        let mix = if is_always { Mix { copies: false, images: false, loss: false, ..mix } } else { mix };
        // A source that has lost data rightly waits for the absent replicas.
        let mix = if has_outage { Mix { disk: false, rot: false, ..mix } } else { mix };
        let read_repair = match random.below(5) {
            0 => ReadRepair::Off,
            1 => ReadRepair::Background,
            2 => ReadRepair::All,
            _ => ReadRepair::Blocking,
        };
        let clients = 2 + random.below(4);
        let mut operations = operations((nodes, clients, lasts), shape, &mut random);
        if mix.images {
            // An acceptor that forgets its vote may help to decide twice: a ring changes only where no disk goes back.
            operations.retain(|operation| !matches!(operation.command, Command::Alter { .. }));
        }
        let denser = if is_always { FAULTS_DENSER } else { 1 };
        let mut faults = faults(nodes, mix, lasts * denser, &mut random);
        faults.iter_mut().for_each(|fault| (fault.at, fault.lasts) = (fault.at / denser, fault.lasts / denser.min(2)));
        // Random numbers of its own, so that the other seeds stay what they are.
        let mut of_members = Random::new(seed ^ 0x6d65_6d62_6572_7321);
        let mut hosts = hosts;
        let do_members_change = match changes {
            MemberChanges::Never => false,
            MemberChanges::Sometimes => seed % MEMBERS_CHANGE_IN == 1 && mix.allows_members_to_change(),
            MemberChanges::Always => true,
        };
        let spares = if do_members_change {
            let spares = 1 + of_members.below(2);
            members::add_spares(&mut hosts, spares);
            members::change_members((nodes, spares, lasts), &mut operations, &mut faults, &mut of_members);
            spares
        } else {
            0
        };
        if changes == MemberChanges::Sometimes {
            members::replace_lost(&faults, &mut operations, &mut of_members);
        }
        // Only with more nodes than copies has a key fallbacks.
        let is_sloppy = if is_always { seed.is_multiple_of(5) } else { nodes > 3 && !seed.is_multiple_of(3) };
        let mut plan = Plan {
            seed,
            read_repair,
            mode: if is_sloppy { Mode::Sloppy } else { Mode::Strict },
            rf: replication_factor(seed),
            lasts,
            clients,
            operations,
            mailbox_max: random.percent(20).then(|| 1 + random.below(3)),
            scheduling: [Scheduling::Even, Scheduling::Even, Scheduling::Uneven, Scheduling::Starving][random.below(4)],
            faults,
            hosts,
            spares,
            absent: Vec::new(),
            grace_seconds: None,
            is_canary: false,
            mutant: None,
        };
        plan.set_repair(seed % 2 == 1);
        plan.set_sstables(seed % 4 >= 2);
        if has_two_datacentres {
            plan.add_datacentre(mix.net, &mut of_members);
        }
        if has_outage {
            plan.keep_down(&mut of_members);
        }
        // Only one machine may lose data.
        if !has_outage && is_always && nodes >= 3 && !mix.rot && of_members.percent(30) {
            plan.lose_a_disk(&mut of_members);
        }
        plan.with_drawn_format()
    }

    /// Lets even the smallest table move and heal as SSTables, or none.
    pub(crate) fn set_sstables(&mut self, is_on: bool) {
        self.hosts.iter_mut().for_each(|host| host.sstables_from = is_on.then_some(1));
    }

    /// The plan of a seed with a planted mistake, and with more of the faults without which the mistake rarely shows.
    pub fn with_mutant(seed: u64, mutant: Mutant) -> Plan {
        if crate::seals::is_hunted_with_absence(mutant) {
            let mut plan = Plan { mutant: Some(mutant), ..Plan::with_absence(seed) };
            plan.set_sstables(false);
            if mutant == Mutant::BatchesNotListed {
                // An absent owner would keep the tombstones that this mistake purges.
                plan.faults.clear();
            }
            return plan;
        }
        if crate::seals::is_hunted_with_short_replicas(mutant) {
            let mut plan = Plan { mutant: Some(mutant), faults: Vec::new(), ..Plan::with_absence(seed) };
            plan.set_sstables(true);
            return plan;
        }
        let mut plan = Plan { mutant: Some(mutant), ..plan_for(mutant, seed) };
        plan.set_repair(crate::repairs::is_hunted_with_repair(mutant));
        plan.set_sstables(false);
        if crate::seals::is_hunted_with_seals(mutant) {
            return plan.with_seals();
        }
        let (mut random, machine) = (Random::new(seed), plan.hosts.len() - 1);
        match mutant {
            Mutant::ArrivalNotDurable => plan.mailbox_max = Some(1),
            Mutant::FirstAttemptBelieved => plan.interrupt_joins(&mut random),
            _ => {}
        }
        for part in 1..MUTANT_FAULTS {
            let kind = match mutant {
                // Damage on one machine only, because a quorum must stay whole.
                Mutant::DamageMergedAway if machine >= 2 => {
                    FaultKind::Rot { machine, of: RotOf::Table, how: Rot::Flip, seed: random.next() }
                }
                Mutant::InputsDeletedFirst => FaultKind::Kill { machine },
                // Years ahead.
                Mutant::OwnClockExpires if machine >= 2 => FaultKind::ClockJump { machine, by: 100_000_000_000_000 },
                _ => return plan,
            };
            plan.faults.push(Fault { at: plan.lasts * part / MUTANT_FAULTS, lasts: SECOND, kind });
        }
        plan.faults.sort_by_key(|fault| fault.at);
        plan
    }

    /// Without the operations and faults for which `keeps` says no (operations first, then faults).
    pub fn without(&self, keeps: impl Fn(usize) -> bool) -> Plan {
        let operations = self.operations.len();
        let mut plan = self.clone();
        plan.operations = kept(&self.operations, &keeps);
        plan.faults = kept(&self.faults, |index| keeps(operations + index));
        plan
    }

    /// The seed of the moments at which production code is unkind. Beside copies it is kind: one gets in while the node
    /// itself is away, and a link that is cut for no reason lets it.
    pub fn unkind_seed(&self) -> Option<u64> {
        let has_copies = self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Clone { .. }));
        (!has_copies && !self.is_calm()).then_some(self.seed)
    }

    /// Whether each replica keeps all that it has acknowledged.
    pub fn keeps_all_data(&self) -> bool {
        self.hosts.iter().all(|host| matches!(host.storage.sync, kula_storage::SyncMode::Group {}))
            && !self.faults.iter().any(|fault| fault.kind.may_lose_data())
    }

    /// Whether a replica may lose synced data without its node noticing.
    pub fn may_lose_unnoticed(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind.may_lose_unnoticed())
    }

    pub fn has_paxos(&self) -> bool {
        self.hosts.iter().any(|host| host.has_paxos)
    }

    pub fn size(&self) -> usize {
        self.operations.len() + self.faults.len()
    }
}

fn kept<T: Clone>(all: &[T], keeps: impl Fn(usize) -> bool) -> Vec<T> {
    all.iter().enumerate().filter(|(index, _)| keeps(*index)).map(|(_, one)| one.clone()).collect()
}

fn operations((nodes, clients, lasts): (usize, usize, Micros), shape: Shape, random: &mut Random) -> Vec<Operation> {
    let mut all = Vec::new();
    let mean = (SECOND / 12) + random.next() % (SECOND / 3);
    let is_blind = shape == Shape::Blind;
    let keys = if is_blind { 1 } else { 2 + random.below(6) };
    let has_ttl = random.percent(40);
    let has_timestamps = random.percent(20);
    let mixed_levels = random.percent(35);
    let mut at = 0;
    while at < lasts {
        at += 1 + random.next() % (2 * mean);
        if at >= lasts {
            break;
        }
        let ttl = (has_ttl && random.percent(25)).then(|| SECOND + random.next() % ((2 * SECOND) << random.below(9)));
        let key = random.below(keys);
        let with_context = !is_blind && random.percent(75);
        let command = match random.below(100) {
            0..16 => Command::Add { causal: random.percent(50) },
            16..24 => Command::Rows {
                command: [RowCommand::Write, RowCommand::Write, RowCommand::Read, RowCommand::Pages][random.below(4)],
                seed: random.next(),
            },
            24..34 => Command::ReadAdded { back: random.below(60) },
            34..37 => Command::Made { name: random.below(TABLE_NAMES), puts: random.percent(60) },
            37..44 => {
                // Some clients' clocks are wrong; none so far ahead that owners refuse it, but for one in eight.
                let ahead = if random.percent(12) { 90_000_000 } else { 20_000_000 };
                let timestamp = (has_timestamps && random.percent(50))
                    .then(|| i64::try_from(random.next() % 40_000_000).unwrap_or(0) + ahead - 40_000_000);
                Command::Put { key, timestamp, ttl, retries: timestamp.is_none() && random.percent(30) }
            }
            44..48 => Command::Delete { key, retries: random.percent(30) },
            48..51 => Command::Repeat { back: random.below(4) },
            51..62 => Command::Get { key },
            62..76 => Command::CausalPut { key, with_context, ttl, retries: random.percent(30) },
            // A delete without context reads, and covers what it finds.
            76..80 if is_blind => Command::CausalGet { key },
            76..80 => Command::CausalDelete { key, with_context, retries: random.percent(30) },
            80..94 => Command::CausalGet { key },
            94..98 => {
                Command::Scan { causal: random.percent(50), limit: 1 + u32::try_from(random.below(40)).unwrap_or(0) }
            }
            _ => match random.below(8) {
                0 | 1 => Command::DropTable,
                2..4 => Command::Alter { read_repair: random.next().to_le_bytes()[0] % 4 },
                _ => Command::CreateTable { causal: random.percent(50) },
            },
        };
        let level = if mixed_levels {
            match random.below(40) {
                // More than there are owners, and one that is not there yet: refused.
                0 => Consistency::Exactly(4),
                1 if at % 4 == 0 => Consistency::LocalOne,
                1 => Consistency::Any,
                2..5 => Consistency::Three,
                _ => {
                    let levels = [Consistency::One, Consistency::Quorum, Consistency::All, Consistency::Exactly(2)];
                    levels[random.below(4)]
                }
            }
        } else {
            Consistency::Quorum
        };
        let bytes = match random.below(40) {
            _ if shape != Shape::Common => random.below(40),
            0 => 500 + random.below(1_000),
            1..6 => 200 + random.below(300),
            _ => random.below(60),
        };
        let within = if random.percent(15) { 50 * MILLISECOND + random.next() % SECOND } else { 5 * SECOND };
        all.push(Operation {
            at,
            client: random.below(clients),
            machine: random.below(nodes),
            command,
            level,
            within,
            bytes,
        });
    }
    all
}

fn faults(nodes: usize, mix: Mix, lasts: Micros, random: &mut Random) -> Vec<Fault> {
    let mut all = Vec::new();
    // Wide apart in some seeds, on top of each other in others.
    let mean = (2 + random.next() % 40) * SECOND;
    // Only this machine may lose data, so every record that a quorum acknowledged keeps a good copy.
    let fragile = random.below(nodes);
    // In most seeds one clock alone is ever wrong.
    let wrong_clock = random.percent(60).then(|| random.below(nodes));
    let mut wiped = false;
    let mut at = 0;
    while at < lasts {
        at += SECOND / 10 + random.next() % (2 * mean);
        if at >= lasts {
            break;
        }
        let machine = random.below(nodes);
        let other = (machine + 1 + random.below(nodes.max(2) - 1)) % nodes.max(2);
        let long = random.percent(20);
        let seconds = if long { 20 + random.next() % 60 } else { 1 + random.next() % 12 };
        let lasts_for = seconds * SECOND - random.next() % SECOND;
        let mut choices: Vec<FaultKind> = Vec::new();
        if mix.process {
            choices.push(FaultKind::Kill { machine });
            choices.push(FaultKind::PowerLoss { machine, survivors: random.next() });
            choices.push(FaultKind::PowerLossAtAck { machine, survivors: random.next() });
            choices.push(FaultKind::Pause { machine });
        }
        if mix.net && nodes > 1 {
            choices.push(FaultKind::Cut { from: machine, to: other });
            choices.push(FaultKind::Isolate { machine });
            choices.push(FaultKind::Slow {
                from: machine,
                to: other,
                by: 10 * MILLISECOND + random.next() % (2 * SECOND),
            });
            choices.push(FaultKind::Reset { one: machine, other });
            choices.push(FaultKind::Flips { from: machine, to: other, per_mille: 1 + random.next() % 50 });
        }
        if mix.clock {
            let machine = wrong_clock.unwrap_or(machine);
            let sign = if random.percent(50) { 1 } else { -1 };
            // Up to ten years.
            let span = [2_000, 400_000, 3_000_000, 70_000_000, 4_000_000_000, 315_000_000_000_000][random.below(6)];
            choices.push(FaultKind::ClockJump {
                machine,
                by: sign * (1 + i64::try_from(random.next() % span).unwrap_or(0)),
            });
            choices
                .push(FaultKind::ClockDrift { machine, ppm: i64::try_from(random.next() % 1_000).unwrap_or(0) - 500 });
            choices.push(FaultKind::ClockFreeze { machine });
        }
        if mix.disk {
            choices.push(FaultKind::DiskFull { machine, bytes_left: random.next() % (16 << 10) });
            choices.push(FaultKind::DiskStall { machine });
            choices.push(FaultKind::CrashInside { machine, calls_before: random.next() % 400 });
            let (is_late, calls) = (random.percent(60), random.next() % 20);
            choices.push(FaultKind::ErrorAtStart { machine, is_late, calls });
            let (target, fault) = match random.below(8) {
                0..4 => {
                    let targets =
                        [Target::Any, Target::Write, Target::Sync, Target::SyncDir, Target::Space, Target::Read];
                    (targets[random.below(6)], DiskFault::Io)
                }
                4 => ([Target::Space, Target::SyncDir][random.below(2)], DiskFault::Full),
                5 => (Target::Open, DiskFault::TooManyFiles),
                6 => (Target::Sync, DiskFault::Sync(SyncFault::Kept)),
                _ => (Target::Sync, DiskFault::Sync(SyncFault::Reverted)),
            };
            choices.push(FaultKind::DiskError { machine, target, calls_before: random.next() % 20, fault });
        }
        if mix.copies && nodes > 1 {
            choices.push(FaultKind::Clone { machine });
        }
        if mix.images && nodes >= 3 {
            choices.push(FaultKind::RollBack { machine: fragile });
            choices.push(FaultKind::Swap { one: machine, other, survivors: random.next() });
        }
        if mix.rot && nodes >= 3 {
            let of = [RotOf::Table, RotOf::Table, RotOf::CommitLog, RotOf::Hints, RotOf::StartFile][random.below(5)];
            let how = [Rot::Flip, Rot::Zeroes, Rot::Misdirected][random.below(3)];
            choices.push(FaultKind::Rot { machine: fragile, of, how, seed: random.next() });
            let (target, fault) = match random.below(2) {
                0 => (Target::Write, DiskFault::LostWrite),
                _ => (Target::Sync, DiskFault::Sync(SyncFault::Late)),
            };
            choices.push(FaultKind::DiskError { machine: fragile, target, calls_before: random.next() % 20, fault });
        }
        if mix.loss && !wiped && nodes >= 3 && random.percent(3) {
            wiped = true;
            choices = vec![FaultKind::Wipe { machine: fragile }];
        }
        if choices.is_empty() {
            return all;
        }
        let kind = choices.swap_remove(random.below(choices.len()));
        // A log has a spare segment: it takes a while to notice.
        let lasts_for = match kind {
            FaultKind::DiskFull { .. } => 5 * lasts_for,
            // A supervisor is quicker than the lease of a clock.
            FaultKind::Kill { .. } if random.percent(30) => lasts_for % SECOND,
            _ => lasts_for,
        };
        if let FaultKind::RollBack { machine: back } = kind
            && at % 2 == 0
        {
            // The peers' knowledge of a disk must outlive their processes: they start again before it is back.
            let peers = (0..nodes).filter(|peer| *peer != back);
            let restart =
                |machine| Fault { at: at + lasts_for + SECOND, lasts: SECOND, kind: FaultKind::Kill { machine } };
            all.extend(peers.map(restart));
        }
        all.push(Fault { at, lasts: lasts_for, kind });
    }
    all
}

/// Seeds below two million keep three replicas, so that the stored ones go on showing what they were stored for.
fn replication_factor(seed: u64) -> u32 {
    match seed % 7 {
        _ if seed < 2_000_000 => 3,
        0 => 1,
        1 => 2,
        2 => 5,
        _ => 3,
    }
}
