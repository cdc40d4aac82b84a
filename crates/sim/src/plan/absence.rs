//! The series in which nodes stay away over many rounds of the seal, in a cluster with more nodes than copies
//! (`docs/mechanism/simulation.md`, "Absence").

use super::{Command, FOR_GOOD, Fault, FaultKind, Mix, Operation, Plan, Rot, RotOf, Shape, hosts, members};
use crate::{
    row_clients::{SEGMENT_BYTES_MIN, TableCommand},
    scheduler::Scheduling,
    time::{MILLISECOND, Micros, SECOND},
};
use kula_clock::Random;
use kula_placement::{Mode, ReadRepair};
use kula_repair::RepairConfig;
use kula_storage::SyncMode;
use kula_types::Consistency;
use std::time::Duration;

/// Registers and buckets that clients write: enough to lie in several ranges, and few enough to be deleted again.
const KEYS: usize = 5;
/// A small ring, because comparisons and scans pay for each range.
const PARTITIONS: u32 = 16;

impl Plan {
    pub fn with_absence(seed: u64) -> Plan {
        let random = &mut Random::new(seed ^ 0x0061_6273_656e_6365);
        let has_two_datacentres = seed % 8 == 5;
        let (nodes, rf) = match random.below(10) {
            _ if has_two_datacentres => (6, 2),
            0 => (4, 1),
            1 => (4, 2),
            2..5 => (6, 3),
            _ => (5, 3),
        };
        let lasts = (30 + random.next() % 15) * SECOND;
        let mut plan = Plan {
            seed,
            hosts: hosts::hosts(nodes, Shape::Common, random),
            read_repair: [ReadRepair::Blocking, ReadRepair::Background, ReadRepair::Off][random.below(4) % 3],
            mode: if random.percent(15) { Mode::Sloppy } else { Mode::Strict },
            rf,
            spares: 0,
            absent: Vec::new(),
            grace_seconds: Some([0, 1, 1, 1, 2, 4][random.below(6)]),
            lasts,
            clients: 3,
            operations: Vec::new(),
            faults: Vec::new(),
            mailbox_max: random.percent(10).then_some(3),
            scheduling: if random.percent(25) { Scheduling::Uneven } else { Scheduling::Even },
            is_canary: false,
            mutant: None,
        };
        plan.add_load(random);
        plan.add_lesser_faults(random);
        plan.configure(Duration::from_secs(2 + random.next() % 2));
        plan.set_sstables(seed % 4 >= 2);
        if random.percent(35) {
            plan.spares = 1;
            members::add_spares(&mut plan.hosts, 1);
            members::change_members((nodes, 1, lasts), &mut plan.operations, &mut plan.faults, random);
        }
        if has_two_datacentres {
            plan.add_datacentre(true, random);
        }
        plan.add_absences(random);
        plan.faults.iter_mut().filter(|it| it.lasts != FOR_GOOD).for_each(|it| it.lasts = it.lasts.min(lasts - it.at));
        if seed.is_multiple_of(3) {
            // Unfinished batches then outlast the grace of the deletes over their rows.
            plan.operations.retain(|it| !matches!(it.command, Command::Table { command: TableCommand::Replay, .. }));
        }
        plan.operations.sort_by_key(|operation| operation.at);
        plan.with_drawn_format()
    }

    fn configure(&mut self, seal_every: Duration) {
        // The catch-up after a loss of votes is in an actor, and so is not simulated.
        let has_paxos = !self.faults.iter().any(|fault| fault.kind.may_lose_data());
        for host in &mut self.hosts {
            (host.has_paxos, host.partitions) = (has_paxos, PARTITIONS);
            // Anti-entropy keeps its long interval, so that it hides no mistake of a round.
            host.repair = Some(RepairConfig { seal_every: Some(seal_every), ..RepairConfig::default() });
            host.storage.sync = if has_paxos { SyncMode::Group {} } else { host.storage.sync };
            host.storage.commitlog_segment = SEGMENT_BYTES_MIN;
            host.storage.commitlog_total = 8 * SEGMENT_BYTES_MIN;
        }
    }

    pub fn has_writes_at_any(&self) -> bool {
        self.operations.iter().any(|operation| operation.level == Consistency::Any)
    }

    fn add_load(&mut self, random: &mut Random) {
        for _ in 0..6 * self.lasts / SECOND {
            let (at, machine) = (random.next() % self.lasts, random.below(self.hosts.len()));
            self.add_operation(at, machine, command(random), random);
        }
    }

    fn add_operation(&mut self, at: Micros, machine: usize, command: Command, random: &mut Random) {
        let level = match random.below(10) {
            0 | 1 if is_plain_write(&command) => Consistency::Any,
            0..4 => Consistency::One,
            _ => Consistency::Quorum,
        };
        let client = random.below(self.clients);
        self.operations.push(Operation { at, client, machine, command, level, within: 5 * SECOND, bytes: 8 });
    }

    /// Adds short faults of processes and links, or damage on one machine.
    fn add_lesser_faults(&mut self, random: &mut Random) {
        let (nodes, machine) = (self.hosts.len(), random.below(self.hosts.len()));
        match random.below(10) {
            0..3 => {
                self.faults =
                    super::faults(nodes, Mix { process: true, net: true, ..Mix::default() }, 4 * self.lasts, random);
                self.faults.iter_mut().for_each(|fault| (fault.at, fault.lasts) = (fault.at / 4, fault.lasts / 4));
            }
            3 | 4 => {
                for of in [RotOf::Table, RotOf::Table, [RotOf::Table, RotOf::CommitLog][random.below(2)]] {
                    let kind = FaultKind::Rot { machine, of, how: Rot::Flip, seed: random.next() };
                    self.faults.push(Fault { at: random.next() % self.lasts, lasts: SECOND, kind });
                }
            }
            _ => {}
        }
    }

    /// Takes the founders away in turn. Most absences overlap, and the last one outlasts the load.
    fn add_absences(&mut self, random: &mut Random) {
        let nodes = self.hosts.len() - self.spares;
        let (mut at, mut machine) = (SECOND + random.next() % (8 * SECOND), random.below(nodes));
        while at < self.lasts {
            let lasts = if random.percent(40) { 4 * SECOND } else { 14 * SECOND } + random.next() % (8 * SECOND);
            let kind = match random.below(6) {
                0 | 1 => FaultKind::Kill { machine },
                2 => FaultKind::PowerLoss { machine, survivors: random.next() },
                3 => FaultKind::Pause { machine },
                _ => FaultKind::Isolate { machine },
            };
            // The node leaves with work in hand.
            let batch = Command::Table { command: TableCommand::Batch, seed: random.next() };
            for command in [batch, command(random), command(random), command(random)] {
                self.add_operation(at - random.next() % (6 * MILLISECOND), machine, command, random);
            }
            // The node returns to requests that it plans under its old seal.
            let requests = if at + lasts + SECOND < self.lasts { 3 } else { 0 };
            for _ in 0..requests {
                self.add_operation(
                    at + lasts + random.next() % (SECOND >> random.below(10)),
                    machine,
                    command(random),
                    random,
                );
            }
            self.faults.push(Fault { at, lasts: if at + lasts < self.lasts { lasts } else { FOR_GOOD }, kind });
            at = at + lasts + SECOND - random.next() % (4 * SECOND);
            machine = (machine + 1 + random.below(nodes - 1)) % nodes;
        }
    }
}

fn is_plain_write(command: &Command) -> bool {
    matches!(
        command,
        Command::Put { .. }
            | Command::Delete { .. }
            | Command::CausalPut { .. }
            | Command::Table { command: TableCommand::Write, .. }
    )
}

fn command(random: &mut Random) -> Command {
    let (key, with_context, retries) = (random.below(KEYS), random.percent(75), random.percent(20));
    let command = match random.below(100) {
        0..9 => return Command::Put { key, timestamp: None, ttl: None, retries },
        9..15 => return Command::Delete { key, retries },
        15..19 => return Command::Get { key },
        19..28 => return Command::CausalPut { key, with_context, ttl: None, retries },
        28..31 => return Command::CausalDelete { key, with_context, retries },
        31..39 => return Command::CausalGet { key },
        39..41 => return Command::Scan { causal: with_context, limit: 10 },
        41..56 => TableCommand::Write,
        56 => TableCommand::Repeat,
        57..63 => TableCommand::Page,
        63..66 => TableCommand::Scan,
        66..70 => TableCommand::Batch,
        70..76 => TableCommand::DeleteBatched,
        76..79 => TableCommand::Replay,
        79..89 => TableCommand::Typed,
        _ => TableCommand::Conditional,
    };
    Command::Table { command, seed: random.next() }
}
