//! The plan of one seed at this level: the same generator's cluster, operations and faults, as far as they can be done
//! to whole nodes, and shorter; besides that orderly stops and small mailboxes, which only whole nodes have.

use kula_clock::Random;
use kula_disk::sim::{Fault as DiskFault, SyncFault};
use kula_fault::Mutant;
use kula_placement::ReadRepair;
use kula_sim::{
    plan::{Command, Fault, FaultKind, Operation, Plan as Machines},
    process::Host,
    time::{Micros, SECOND},
};
use std::collections::BTreeSet;

pub struct Plan {
    pub seed: u64,
    pub hosts: Vec<Host>,
    pub read_repair: ReadRepair,
    pub rf: u32,
    /// The last machines, which start later and are no members at first.
    pub spares: usize,
    pub lasts: Micros,
    pub operations: Vec<Operation>,
    pub faults: Vec<Planned>,
    /// Messages a coordinator's mailbox holds.
    pub mailbox: usize,
    /// The longest that a segment of TCP is on its way.
    pub latency_max: Micros,
    /// The oracle knows every write, and judges what is on the disks.
    pub is_judged: bool,
    /// A violation is planted: the suite must find it.
    pub is_canary: bool,
    /// A mistake that all nodes make.
    pub mutant: Option<Mutant>,
    /// The security part of the plan; None if the nodes have neither TLS nor roles.
    pub security: Option<Security>,
}

/// The settings of nodes with roles. Tests change them to see that the oracle notices.
#[derive(Clone, Copy)]
pub struct Security {
    pub has_tls: bool,
    pub serves_when_cut_off: bool,
}

/// The credentials with which a stranger comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disguise {
    NoCertificate,
    /// A valid certificate of a node that is not in the ring.
    NonMember,
    /// That certificate, with the id of a member.
    Impostor,
}

pub struct Planned {
    pub at: Micros,
    pub lasts: Micros,
    pub what: What,
}

#[derive(Clone, Debug)]
pub enum What {
    Level1(FaultKind),
    /// The node finishes its open work and ends, as after SIGTERM.
    Stop {
        machine: usize,
    },
    /// An operator shuts a role out, through this machine.
    Revoke {
        machine: usize,
        role: usize,
    },
    /// A stranger visits this machine's peer port.
    Stranger {
        machine: usize,
        disguise: Disguise,
    },
}

impl What {
    pub fn name(&self) -> &'static str {
        match self {
            What::Level1(kind) => kind.name(),
            What::Stop { .. } => "orderly stop",
            What::Revoke { .. } => "revoked role",
            What::Stranger { .. } => "stranger",
        }
    }

    /// The events that a run of many seeds must have met.
    pub const NAMES: [&'static str; 16] = [
        "kill",
        "power loss",
        "one-way cut",
        "isolation",
        "slow way",
        "clock jump",
        "clock drift",
        "clock freeze",
        "full disk",
        "disk EIO",
        "disk ENOSPC once",
        "disk EMFILE",
        "failed sync",
        "crash inside a call",
        "lost disk",
        "orderly stop",
    ];
}

/// Whole nodes are slower to simulate.
const LASTS_MAX: Micros = 40 * SECOND;
/// Average time between two orderly stops.
const STOP_EVERY: Micros = 16 * SECOND;
/// Roles that a secure plan revokes.
pub(crate) const REVOKED_ROLES: usize = 6;

impl Plan {
    pub fn of(seed: u64) -> Plan {
        Plan::of_level_1(Machines::with_fixed_members(seed))
    }

    /// The plan of a seed in the series whose members always change.
    pub fn with_members(seed: u64) -> Plan {
        Plan::of_level_1(Machines::with_members(seed))
    }

    /// The plan of a seed in the series with TLS and roles, which adds strangers and revocations to the faults. In every
    /// third seed one node is cut off throughout, and so outlasts the time that a revocation may take.
    pub fn secure(seed: u64) -> Plan {
        let (mut plan, mut random) = (Plan::of(seed), Random::new(seed ^ 0x7365_6375_7265));
        let nodes = plan.hosts.len();
        (plan.lasts, plan.security) = (LASTS_MAX, Some(Security { has_tls: true, serves_when_cut_off: false }));
        if seed.is_multiple_of(3) {
            let what = What::Level1(FaultKind::Isolate { machine: random.below(nodes) });
            plan.faults.push(Planned { at: 0, lasts: LASTS_MAX, what });
        }
        for role in 0..REVOKED_ROLES {
            let within = if role < REVOKED_ROLES / 2 { 3 * SECOND } else { LASTS_MAX };
            let what = What::Revoke { machine: random.below(nodes), role };
            plan.faults.push(Planned { at: random.next() % within, lasts: 0, what });
        }
        for disguise in [Disguise::NoCertificate, Disguise::NonMember, Disguise::NonMember, Disguise::Impostor] {
            let what = What::Stranger { machine: random.below(nodes), disguise };
            plan.faults.push(Planned { at: random.next() % (LASTS_MAX / 2), lasts: LASTS_MAX / 2, what });
        }
        plan.faults.sort_by_key(|fault| fault.at);
        plan
    }

    fn of_level_1(plan: Machines) -> Plan {
        let seed = plan.seed;
        let mut random = Random::new(seed ^ 0x6163_746f_7273);
        let lasts = plan.lasts.min(LASTS_MAX);
        let nodes = plan.hosts.len();
        let is_done = |command: &Command| {
            !matches!(
                command,
                Command::Rows { .. }
                    | Command::Made { .. }
                    | Command::DropTable
                    | Command::Alter { .. }
                    | Command::Repeat { .. }
            )
        };
        let operations = plan
            .operations
            .into_iter()
            .filter(|operation| operation.at < lasts && is_done(&operation.command))
            .collect();
        // Level 1's are spread over a longer time.
        let squeeze = (plan.lasts / lasts).max(1);
        let mut faults: Vec<Planned> = plan
            .faults
            .into_iter()
            .filter(|fault| is_possible(&fault.kind))
            .map(|Fault { at, lasts, kind }| Planned {
                at: at / squeeze,
                lasts: lasts.min(lasts / 2 + 4 * SECOND),
                what: What::Level1(kind),
            })
            .collect();
        let mut at = random.next() % STOP_EVERY;
        while at < lasts && !faults.is_empty() {
            faults.push(Planned {
                at,
                lasts: SECOND + random.next() % (6 * SECOND),
                what: What::Stop { machine: random.below(nodes) },
            });
            at += random.next() % (2 * STOP_EVERY);
        }
        faults.sort_by_key(|fault| fault.at);
        Plan {
            seed,
            hosts: plan.hosts,
            read_repair: plan.read_repair,
            rf: plan.rf,
            spares: plan.spares,
            lasts,
            operations,
            faults,
            mailbox: if random.percent(25) { 2 } else { 1_024 },
            latency_max: [2_000, 10_000, 60_000][random.below(3)],
            is_judged: true,
            is_canary: false,
            mutant: None,
            security: None,
        }
    }

    /// A plan of `nodes` nodes without faults, in which only the test acts.
    pub fn quiet(nodes: usize, seed: u64) -> Plan {
        let first = Plan::of(seed);
        let host = |number: usize| Host {
            name: format!("n{number}"),
            rack: format!("r{number}"),
            seeds: (1..=nodes.min(3)).filter(|_| nodes > 1).map(|seed| format!("n{seed}")).collect(),
            expect: u32::try_from(nodes).unwrap_or(u32::MAX),
            ..first.hosts[0].clone()
        };
        let hosts = (1..=nodes).map(host).collect();
        Plan {
            hosts,
            operations: Vec::new(),
            faults: Vec::new(),
            mailbox: 1_024,
            latency_max: 2_000,
            is_judged: false,
            ..first
        }
    }

    /// Whether fewer than half of the clocks are ever wrong.
    pub fn are_most_clocks_right(&self) -> bool {
        let wrong = self.faults.iter().filter_map(|fault| match &fault.what {
            What::Level1(kind) => kind.wrong_clock(),
            What::Stop { .. } | What::Revoke { .. } | What::Stranger { .. } => None,
        });
        2 * wrong.collect::<BTreeSet<usize>>().len() < self.hosts.len() - self.spares
    }
}

/// Whether the network, the disk and the clock under whole nodes can do this.
fn is_possible(kind: &FaultKind) -> bool {
    // The ground truth is what the disk says, so it must not lie.
    let is_reported = |fault: &DiskFault| !matches!(fault, DiskFault::LostWrite | DiskFault::Sync(SyncFault::Late));
    if let FaultKind::DiskError { fault, .. } = kind {
        return is_reported(fault);
    }
    matches!(
        kind,
        FaultKind::Kill { .. }
            | FaultKind::PowerLoss { .. }
            | FaultKind::Cut { .. }
            | FaultKind::Isolate { .. }
            | FaultKind::Slow { .. }
            | FaultKind::ClockJump { .. }
            | FaultKind::ClockDrift { .. }
            | FaultKind::ClockFreeze { .. }
            | FaultKind::DiskFull { .. }
            | FaultKind::CrashInside { .. }
            | FaultKind::Wipe { .. }
    )
}
