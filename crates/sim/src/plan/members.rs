//! The parts of a plan that change the members: spare machines, operators' commands, a second data centre, lost disks.

use super::{Command, Fault, FaultKind, MemberCommand, Operation, Plan};
use crate::{
    process::Host,
    time::{Micros, SECOND},
};
use kula_clock::Random;
use kula_types::Consistency;

const SECOND_DATACENTRE: &str = "dc2";
/// Attempts of an operator to replace or remove a member. Each may fail, because a majority must be up.
const ATTEMPTS: u64 = 4;

/// Whether a seed of the series `Plan::with_members` has two data centres: a quarter of the odd and of the even seeds.
pub(super) fn has_two_datacentres(seed: u64) -> bool {
    seed % 8 < 2
}

/// Whether members stay down in a seed of that series: three in sixteen, one of them with two data centres.
pub(super) fn has_outage(seed: u64) -> bool {
    seed % 8 == 6 || seed % 16 == 9
}

/// Machines that start later, with the first nodes as their seeds.
pub(super) fn add_spares(hosts: &mut Vec<Host>, spares: usize) {
    let first = hosts[0].clone();
    let seeds: Vec<String> = hosts.iter().take(3).map(|host| host.address.clone()).collect();
    for index in (hosts.len()..).take(spares) {
        let (name, address) = (format!("n{}", index + 1), format!("n{}:7000", index + 1));
        let rack = format!("r{}", index % 3);
        hosts.push(Host { name, address, rack, seeds: seeds.clone(), expect: 1, ..first.clone() });
    }
}

/// Adds changes of members to the operations, sends some clients to the new ones, and lets those fail too.
pub(super) fn change_members(
    (nodes, spares, lasts): (usize, usize, Micros),
    operations: &mut Vec<Operation>,
    faults: &mut Vec<Fault>,
    random: &mut Random,
) {
    let all = nodes + spares;
    let commands = 2 + random.below(5);
    for number in 0..commands {
        let at = lasts * (number as u64) / (commands as u64) + random.next() % (lasts / commands as u64);
        let command = match random.below(8) {
            _ if number == 0 => MemberCommand::Join { machine: nodes },
            0..3 => MemberCommand::Join { machine: nodes + random.below(spares) },
            3..5 => MemberCommand::Leave { machine: random.below(all) },
            5 => MemberCommand::Weight {
                machine: random.below(all),
                weight: 1 + u32::try_from(random.below(3)).unwrap_or(0),
            },
            6 => MemberCommand::Partitions,
            _ => MemberCommand::Abort,
        };
        operations.push(command_at(at, random.below(nodes), command));
    }
    for operation in operations.iter_mut().filter(|operation| !matches!(operation.command, Command::Members(_))) {
        if random.percent(100 * spares as u64 / all as u64) {
            operation.machine = nodes + random.below(spares);
        }
    }
    operations.sort_by_key(|operation| operation.at);
    for fault in faults {
        let (is_newcomers, newcomer) = (random.percent(30), nodes + random.below(spares));
        if !is_newcomers {
            continue;
        }
        if let FaultKind::Kill { machine }
        | FaultKind::PowerLoss { machine, .. }
        | FaultKind::PowerLossAtAck { machine, .. }
        | FaultKind::Pause { machine }
        | FaultKind::Isolate { machine } = &mut fault.kind
        {
            *machine = newcomer;
        }
    }
}

fn command_at(at: Micros, machine: usize, command: MemberCommand) -> Operation {
    let (command, level) = (Command::Members(command), Consistency::Quorum);
    Operation { at, client: 0, machine, command, level, within: 5 * SECOND, bytes: 0 }
}

/// In most seeds with a lost disk, an operator gives its machine its place again.
pub(super) fn replace_lost(faults: &[Fault], operations: &mut Vec<Operation>, random: &mut Random) {
    let lost = faults.iter().find_map(|fault| match fault.kind {
        FaultKind::Wipe { machine } => Some((fault.at + fault.lasts, machine)),
        _ => None,
    });
    let Some((lost_at, machine)) = lost.filter(|_| random.percent(80)) else { return };
    for attempt in 1..=ATTEMPTS {
        let at = lost_at + attempt * (5 * SECOND + random.next() % (10 * SECOND));
        // A machine that did not lose its disk takes the command.
        operations.push(command_at(at, usize::from(machine == 0), MemberCommand::Replace { machine }));
    }
    operations.sort_by_key(|operation| operation.at);
}

impl Plan {
    pub fn has_two_datacentres(&self) -> bool {
        self.hosts.iter().any(|host| host.dc == SECOND_DATACENTRE)
    }

    /// Keeps one or both nodes of the third rack down, and lets a member of another one leave. Spares join the other racks.
    pub(super) fn keep_down(&mut self, random: &mut Random) {
        self.absent = if random.percent(50) { vec![5] } else { vec![2, 5] };
        self.operations.push(command_at(self.lasts * 2 / 3, 1, MemberCommand::Leave { machine: 0 }));
        for operation in self.operations.iter_mut().filter(|operation| self.absent.contains(&operation.machine)) {
            operation.machine -= 1;
        }
    }

    /// Kills each node that joins while it fetches, for so long that its partitions go back.
    pub(super) fn interrupt_joins(&mut self, random: &mut Random) {
        for operation in &self.operations {
            if let Command::Members(MemberCommand::Join { machine }) = operation.command {
                let at = operation.at + SECOND / 2 + random.next() % (2 * SECOND);
                self.faults.push(Fault { at, lasts: 40 * SECOND, kind: FaultKind::Kill { machine } });
            }
        }
    }

    /// Loses one disk. An operator replaces its member, or gives it up, often in the middle of a transfer.
    pub(super) fn lose_a_disk(&mut self, random: &mut Random) {
        let (nodes, machine) = (self.hosts.len() - self.spares, random.below(self.hosts.len()));
        let is_change = |operation: &&Operation| matches!(operation.command, Command::Members(_));
        let changes: Vec<Micros> = self.operations.iter().filter(is_change).map(|operation| operation.at).collect();
        let is_replaced = machine < nodes && random.percent(50);
        // A member can be replaced only between two transfers.
        let near = if is_replaced { 0 } else { changes[random.below(changes.len())].min(self.lasts - 3 * SECOND) };
        let at = near + random.next() % (2 * SECOND);
        self.faults.push(Fault { at, lasts: SECOND, kind: FaultKind::Wipe { machine } });
        for attempt in 1..=ATTEMPTS {
            let command = if is_replaced { MemberCommand::Replace { machine } } else { MemberCommand::GiveUp };
            let asked = (machine + 1 + random.below(nodes - 1)) % nodes;
            self.operations.push(command_at(at + attempt * 3 * SECOND, asked, command));
        }
    }

    /// Puts half of the machines into a second data centre, or only those that join. Clients use the levels of data
    /// centres, and the line between the two may be cut.
    pub(super) fn add_datacentre(&mut self, may_cut: bool, random: &mut Random) {
        let nodes = self.hosts.len() - self.spares;
        let far_from = if nodes == 3 { nodes } else { nodes.div_ceil(2) };
        for (index, host) in self.hosts.iter_mut().enumerate().skip(far_from) {
            if index <= far_from.max(nodes - 1) || random.percent(50) {
                host.dc = SECOND_DATACENTRE.into();
            }
        }
        for operation in &mut self.operations {
            operation.level = match random.below(10) {
                0..3 => Consistency::LocalQuorum,
                3..5 => Consistency::EachQuorum,
                5 => Consistency::LocalOne,
                _ => operation.level,
            };
        }
        if may_cut {
            let (at, lasts) = (random.next() % self.lasts, SECOND + random.next() % (15 * SECOND));
            let machines = 0..self.hosts.len();
            let ways = machines.clone().flat_map(|from| machines.clone().map(move |to| (from, to)));
            let crossing = ways.filter(|(from, to)| self.hosts[*from].dc != self.hosts[*to].dc);
            self.faults.extend(crossing.map(|(from, to)| Fault { at, lasts, kind: FaultKind::Cut { from, to } }));
        }
    }
}
