//! Disks that are not what their machine left, one fault at a time, by hand: what each promises is met, and is not empty.

use kula_disk::sim::{Fault as DiskFault, SyncFault, Target};
use kula_sim::{
    Plan, Report,
    plan::{Command, Fault, FaultKind, Operation, Rot, RotOf},
    run, run_with_records,
    time::{MILLISECOND, Micros, SECOND},
};
use kula_types::Consistency;

/// Three nodes whose clients work for a minute and a half; of the seed's own faults none.
fn plan(faults: Vec<Fault>) -> Plan {
    plans(&faults).next().unwrap_or_else(|| unreachable!("a third of all seeds is so"))
}

/// As `plan`, of one seed after the other, for what only some of them lead to.
fn plans(faults: &[Fault]) -> impl Iterator<Item = Plan> {
    let fits = |plan: &Plan| plan.hosts.len() == 3 && plan.lasts > 100 * SECOND && plan.mailbox_max.is_none();
    (1..).map(Plan::of).filter(fits).map(|mut plan| {
        plan.lasts = 90 * SECOND;
        // An acceptor whose disk goes back forgets its votes.
        plan.operations
            .retain(|operation| operation.at < plan.lasts && !matches!(operation.command, Command::Alter { .. }));
        plan.faults = faults.to_vec();
        plan
    })
}

/// Seeds of which one leads to what is looked for.
const SEEDS_MAX: usize = 10;

fn fault(at: Micros, lasts: Micros, kind: FaultKind) -> Fault {
    Fault { at: at * SECOND, lasts: lasts * SECOND, kind }
}

fn holds(faults: Vec<Fault>, met: &[&'static str]) -> Report {
    let report = run(&plan(faults), true);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    for what in met {
        assert!(report.trace.counts().contains_key(what), "{what} was not met: {:?}", report.trace.counts());
    }
    report
}

#[test]
fn a_disk_that_went_back_loses_what_came_since_and_nothing_else() {
    let back = fault(20, 40, FaultKind::RollBack { machine: 1 });
    holds(vec![back], &["rolled-back disk", "disks gone back", "writes acknowledged"]);
}

// Promise: P2
#[test]
fn a_disk_that_went_back_is_refused_by_peers_that_started_again_since() {
    let back = fault(20, 40, FaultKind::RollBack { machine: 1 });
    let restart = |machine: usize| fault(62, 2, FaultKind::Kill { machine });
    holds(vec![back, restart(0), restart(2)], &["disks gone back", "older disks refused"]);
}

/// A node that is alone makes no table, and what a majority has decided survives the disk of any node.
#[test]
fn no_table_that_was_made_goes_with_the_disk_of_a_node_that_was_alone() {
    let back = fault(10, 50, FaultKind::RollBack { machine: 1 });
    let alone = fault(20, 45, FaultKind::Isolate { machine: 1 });
    let makes = |machine: usize| {
        let (command, level, within) = (Command::CreateTable { causal: false }, Consistency::Quorum, 5 * SECOND);
        Operation { at: 40 * SECOND, client: 0, machine, command, level, within, bytes: 10 }
    };
    let plan = Plan { operations: vec![makes(0), makes(1)], ..plan(vec![back, alone]) };
    let report = run(&plan, false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    let times = |what: &str| report.trace.counts().get(what).copied().unwrap_or_default();
    assert_eq!((times("tables made"), times("tables lost with their disks")), (1, 0));
}

/// The sync of what came last before all heals lied, and the disk says so when the sweep's own repairs are synced: what
/// it lost then is of keys that the sweep had already been over. Which sync is the one, the seed decides.
#[test]
fn what_a_disk_loses_in_the_middle_of_the_last_sweep_is_read_again() {
    let begun_anew = |plan: &Plan, calls_before: u64| {
        let lie = DiskFault::Sync(SyncFault::Late);
        let lie = FaultKind::DiskError { machine: 1, target: Target::Sync, calls_before, fault: lie };
        let mut plan = plan.clone();
        plan.faults.push(fault(88, 60, lie));
        // The repairs of anti-entropy would be synced before those of the sweep.
        plan.hosts.iter_mut().for_each(|host| host.repair = None);
        plan.operations.retain(|operation| match operation.command {
            // The younger ones are swept first.
            Command::Add { causal: false } => operation.at < 60 * SECOND,
            Command::Add { causal: true } => operation.at > 66 * SECOND,
            _ => false,
        });
        let report = run(&plan, false);
        assert!(report.violations.is_empty(), "{calls_before} calls before: {}", report.violations[0]);
        report.trace.counts().contains_key("sweeps begun anew")
    };
    let back = fault(10, 50, FaultKind::RollBack { machine: 1 });
    let is_found = |plan: Plan| (0..8).any(|calls_before| begun_anew(&plan, calls_before));
    assert!(plans(&[back]).take(SEEDS_MAX).any(is_found), "no lie was told as late as the sweep");
}

/// A hint is kept for a node that is slow and not away, so its delivery begins in the step that keeps it, and finds at
/// once that the disk never took it.
#[test]
fn a_hint_that_a_lying_disk_lost_in_the_step_that_kept_it_is_known_as_lost() {
    let slow = |from: usize| fault(20, 60, FaultKind::Slow { from, to: 1, by: 3 * SECOND / 2 });
    let kept = plans(&[slow(0), slow(2)]).take(SEEDS_MAX).find_map(|mut plan| {
        plan.operations.retain(|operation| {
            operation.level == Consistency::Quorum
                && matches!(operation.command, Command::Add { .. } | Command::Put { .. })
        });
        let (report, told) = run_with_records(&plan, true);
        let line = report.trace.lines().iter().find(|line| line.contains("n3 keeps a hint for n2"))?.clone();
        Some((plan, told.base, line))
    });
    let (plan, base, line) = kept.unwrap_or_else(|| panic!("no hint is kept"));
    let since_start: Vec<Micros> =
        line.split_whitespace().next().into_iter().flat_map(|time| time.split('.')).flat_map(str::parse).collect();
    let [seconds, micros] = since_start[..] else { panic!("no time: {line}") };
    let at = seconds * SECOND + micros - base - 1;
    let lost = |calls_before: u64| {
        let lie = FaultKind::DiskError { machine: 2, target: Target::Write, calls_before, fault: DiskFault::LostWrite };
        // Messages under way to it are lost too.
        let reset = FaultKind::Reset { one: 2, other: 1 };
        let faults =
            [Fault { at, lasts: SECOND, kind: lie }, Fault { at: at + MILLISECOND, lasts: SECOND, kind: reset }];
        let report = run(&Plan { faults: plan.faults.iter().cloned().chain(faults).collect(), ..plan.clone() }, false);
        assert!(report.violations.is_empty(), "{calls_before} calls before: {}", report.violations[0]);
        report.trace.counts().get("hints lost to the disk").copied().unwrap_or_default()
    };
    assert!((0..3).map(lost).sum::<u64>() > 0, "no hint was lost");
}

/// A member is found at any seed's address (ADR 0014).
#[test]
fn nodes_that_exchange_their_addresses_go_on_as_members_there_and_back_again() {
    let swap = fault(20, 30, FaultKind::Swap { one: 0, other: 2, survivors: 1 });
    let report = holds(vec![swap], &["swapped disks"]);
    let is_up = |line: &&String| line.contains("link up to");
    let seconds = |line: &String| line.trim_start().split('.').next().and_then(|at| at.parse().ok()).unwrap_or(0u64);
    let during = report.trace.lines().iter().filter(is_up).filter(|line| (21..51).contains(&seconds(line))).count();
    assert!(during >= 4, "{during} ends of links came up while the disks were swapped");
}

#[test]
fn damaged_blocks_are_unknown_and_never_absent() {
    let rot = |seed: u64| {
        let how = [Rot::Flip, Rot::Zeroes, Rot::Misdirected][usize::try_from(seed % 3).unwrap_or(0)];
        fault(30 + seed, 1, FaultKind::Rot { machine: 0, of: RotOf::Table, how, seed })
    };
    let report = holds((0..40).map(rot).collect(), &["rotten table", "replica: Damaged"]);
    assert!(report.trace.counts()["reads answered"] > 0, "its peers answer");
}

#[test]
fn a_damaged_log_refuses_the_start_until_its_loss_is_accepted() {
    let rot = |seed: u64| {
        fault(10 + 8 * seed, 2, FaultKind::Rot { machine: 2, of: RotOf::CommitLog, how: Rot::Zeroes, seed })
    };
    holds((0..9).map(rot).collect(), &["rotten log", "damaged logs refused", "start: storage LogDamaged"]);
}

#[test]
fn one_wrong_bit_in_a_file_that_a_start_needs_is_mended_and_nothing_is_lost() {
    let rot =
        |seed: u64| fault(10 + 5 * seed, 2, FaultKind::Rot { machine: 1, of: RotOf::StartFile, how: Rot::Flip, seed });
    let report = holds((0..14).map(rot).collect(), &["rotten start file", "damaged start files mended"]);
    assert_eq!(report.trace.counts()["rotten start file"], report.trace.counts()["damaged start files mended"]);
}
