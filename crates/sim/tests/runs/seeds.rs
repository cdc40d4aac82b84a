//! A few chosen seeds; `cargo xtask sim` runs many.

use kula_sim::{
    Plan,
    plan::{Command, Fault, FaultKind, Operation},
    run,
    scheduler::Scheduling,
    shrink::shrink,
    suite::canary,
    time::SECOND,
};
use kula_types::Consistency;

/// The first seed of three nodes, without faults.
fn three() -> Plan {
    let mut seeds = (1..).map(Plan::of).filter(|plan| plan.hosts.len() == 3);
    let Some(plan) = seeds.next() else { unreachable!("most seeds have three nodes") };
    Plan { faults: Vec::new(), mailbox_max: None, scheduling: Scheduling::Even, ..plan }
}

// Promise: P1, P2, P3, P8, P14
#[test]
fn some_seeds_hold_every_promise() {
    for seed in 1..=6 {
        let report = run(&Plan::of(seed), false);
        assert!(report.violations.is_empty(), "cargo xtask sim --seed {seed}: {}", report.violations[0]);
        assert!(report.trace.counts().contains_key("writes acknowledged"), "seed {seed} does nothing");
    }
}

#[test]
fn searches_lack_no_row_that_matches() {
    for seed in 1..=3 {
        let report = run(&Plan::with_indexes(seed), false);
        assert!(report.violations.is_empty(), "cargo xtask sim --indexes --seed {seed}: {}", report.violations[0]);
        assert!(report.trace.counts().contains_key("searches that must find a row"), "seed {seed} does nothing");
    }
}

#[test]
fn reads_of_some_columns_or_with_a_witness_and_searches_of_views_lack_nothing() {
    let report = run(&Plan::with_reads(3), false);
    assert!(report.violations.is_empty(), "cargo xtask sim --reads --seed 3: {}", report.violations[0]);
    for what in ["pages with narrowed rows", "pages with a witness", "searches of views that must find a row"] {
        assert!(report.trace.counts().contains_key(what), "{what} was not met");
    }
}

/// One scan of the empty batch log asked so many replicas that one of them always refused.
#[test]
fn the_batch_log_is_emptied_though_replicas_go_on_refusing() {
    let report = run(&Plan::with_types(9045), false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
}

/// A retry from below the seal at ONE (1000039), a key that comes back to a former owner (1001134), a write that a read
/// repairs before its answer (1001301), and a retry from below the fence after a transfer (1400809).
#[test]
fn retries_and_hints_keep_their_timestamps() {
    for seed in [1_000_039, 1_001_134, 1_001_301, 1_400_809] {
        let plan = Plan::with_rows_and_types(seed);
        let report = run(&if plan.has_repair() { plan.with_seals() } else { plan }, false);
        assert!(report.violations.is_empty(), "seed {seed}: {}", report.violations[0]);
    }
}

/// A single node dated a batch and a horizon in the future (1300163). A clock's jump was taken back twice (1300215).
#[test]
fn a_run_ends_well_after_its_only_clock_was_ahead() {
    for seed in [1_300_163, 1_300_215] {
        let report = run(&Plan::with_rows_and_types(seed).with_seals(), false);
        assert!(report.violations.is_empty(), "seed {seed}: {}", report.violations[0]);
    }
}

/// A node left with a hint that it had made after its last report (450). After a change of a keyspace each wave of a
/// transfer waited for four seconds (676, 813).
#[test]
fn transfers_end_in_time_and_leave_no_hint_behind() {
    for seed in [450, 676, 813] {
        let report = run(&Plan::with_members(seed), false);
        assert!(report.violations.is_empty(), "cargo xtask sim --members --seed {seed}: {}", report.violations[0]);
    }
}

#[test]
fn order_is_waived_only_while_slow_links_and_wrong_clocks_can_move_a_nodes_median() {
    let fault = |kind| Fault { at: 10 * SECOND, lasts: 10 * SECOND, kind };
    let slow = |from, by| fault(FaultKind::Slow { from, to: 2, by });
    let frozen = |machine| fault(FaultKind::ClockFreeze { machine });
    let lag = |faults, machine, second| {
        Plan { faults, ..three() }.time_lag_max(machine, second * SECOND, |_| second * SECOND)
    };
    assert_eq!(lag(vec![slow(0, 300)], 2, 15), 0);
    assert_eq!(lag(vec![slow(0, 300), frozen(0)], 2, 15), 0);
    assert_eq!(lag(vec![slow(0, 300), slow(1, 400)], 2, 15), 400);
    let jump = |by| fault(FaultKind::ClockJump { machine: 1, by });
    assert_eq!([5, -5].map(|by| lag(vec![slow(0, 300), jump(by)], 2, 15)), [0, 300]);
    assert_eq!(lag(vec![slow(0, 300), Fault { at: 16 * SECOND, ..frozen(1) }], 2, 15), 0);
    for wrong in [1, 2] {
        let lags =
            [(2, 9), (2, 15), (2, 21), (0, 15)].map(|(at, second)| lag(vec![slow(0, 300), frozen(wrong)], at, second));
        assert_eq!(lags, [0, 300, 0, 0]);
    }
}

#[test]
fn a_clock_excuses_nothing_before_it_goes_wrong_and_no_lag_once_it_was_read_right_again() {
    let fault = |second, kind| Fault { at: second * SECOND, lasts: 10 * SECOND, kind };
    let jump = |second, machine, by| fault(second, FaultKind::ClockJump { machine, by });
    let drift = |second, ppm| fault(second, FaultKind::ClockDrift { machine: 1, ppm });
    let lag = |mut faults: Vec<Fault>, heard| {
        faults.push(fault(30, FaultKind::Slow { from: 0, to: 2, by: 300 }));
        Plan { faults, ..three() }.time_lag_max(2, 35 * SECOND, |_| heard * SECOND)
    };
    assert_eq!([19, 21].map(|heard| lag(vec![jump(10, 1, -5)], heard)), [300, 0]);
    assert_eq!(lag(vec![jump(10, 2, -5)], 0), 0, "a node always reads its own clock");
    assert_eq!([19, 21].map(|heard| lag(vec![drift(1, -5), drift(20, 5)], heard)), [300, 0]);
    let ahead = Plan { faults: vec![jump(10, 0, 1), jump(20, 1, 2), jump(30, 1, 4)], ..three() };
    assert_eq!([15, 25, 35].map(|second| ahead.time_ahead_max(second * SECOND)), [0, 3, 7]);
}

#[test]
fn one_seed_makes_one_history() {
    let story = || {
        let report = run(&Plan::of(7), true);
        (report.hash, report.events, report.trace.lines().to_vec())
    };
    assert!(story() == story());
}

#[test]
fn the_canary_is_found_out_and_made_short() {
    let failed = canary();
    assert!(!failed.violations.is_empty(), "a suite that finds nothing proves nothing");
    let plan = Plan { is_canary: true, ..Plan::of(failed.seed) };
    let (shrunk, report) = shrink(&plan, &failed);
    assert!(!report.violations.is_empty());
    assert_eq!((shrunk.operations.len(), shrunk.faults.len()), (1, 0), "one write is enough");
}

#[test]
fn full_mailboxes_and_starved_rooms_are_answered_and_lose_nothing() {
    let plan = Plan { mailbox_max: Some(1), scheduling: Scheduling::Starving, ..three() };
    let report = run(&plan, false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    for what in ["full mailboxes", "replica: Overloaded", "writes acknowledged"] {
        assert!(report.trace.counts().contains_key(what), "{what} was not met");
    }
}

#[test]
fn rounds_go_on_after_a_node_was_away_and_purge_what_nobody_misses() {
    let lasts = 30 * SECOND;
    let away = Fault { at: 10 * SECOND, lasts: 10 * SECOND, kind: FaultKind::Kill { machine: 2 } };
    let mut plan = Plan { lasts, faults: vec![away], ..three() }.with_seals();
    plan.operations.retain(|operation| operation.at < lasts && !matches!(operation.command, Command::Members(_)));
    let report = run(&plan, false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    for what in ["runs sealed to their end", "keys read without their tombstones"] {
        assert!(report.trace.counts().contains_key(what), "{what} was not met");
    }
}

#[test]
fn ranges_are_sealed_and_purged_while_a_node_stays_away() {
    let report = run(&Plan::with_absence(3), false);
    assert!(report.violations.is_empty(), "cargo xtask sim --absence --seed 3: {}", report.violations[0]);
    for what in ["ranges purged beside an absent member", "runs sealed beside absent members", "conditions decided"] {
        assert!(report.trace.counts().contains_key(what), "{what} was not met");
    }
}

#[test]
fn the_announcement_of_a_write_at_any_may_be_renewed() {
    let report = run(&Plan::with_absence(1_100_427), false);
    assert!(report.violations.is_empty(), "cargo xtask sim --absence --seed 1100427: {}", report.violations[0]);
}

#[test]
fn a_transfer_ends_once_a_damaged_only_copy_is_given_up() {
    let report = run(&Plan::with_absence(1_000_959), false);
    assert!(report.violations.is_empty(), "cargo xtask sim --absence --seed 1000959: {}", report.violations[0]);
}

#[test]
fn a_node_whose_disk_went_back_takes_writes_and_part_in_rounds_again() {
    let lasts = 30 * SECOND;
    let back = Fault { at: 2 * SECOND, lasts: 12 * SECOND, kind: FaultKind::RollBack { machine: 1 } };
    let mut plan = Plan { lasts, faults: vec![back], ..three() }.with_seals();
    let changes_ring = |command: &Command| matches!(command, Command::Members(_) | Command::Alter { .. });
    plan.operations.retain(|operation| operation.at < lasts && !changes_ring(&operation.command));
    let report = run(&plan, false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    for what in ["starts with incomplete ranges", "runs sealed to their end"] {
        assert!(report.trace.counts().contains_key(what), "{what} was not met");
    }
}

/// The hint was owed for ever: its target does not know the table any more, and refused it each time.
#[test]
fn a_hint_of_a_table_that_was_dropped_drains() {
    let commands = [
        Command::CreateTable { causal: false },
        Command::Made { name: 0, puts: true },
        Command::Get { key: 0 },
        Command::Get { key: 0 },
        Command::Get { key: 0 },
        Command::Get { key: 0 },
        Command::Get { key: 0 },
        // The eighth operation, so that the name is that of the first.
        Command::DropTable,
    ];
    let operation = |(at, command): (u64, Command)| {
        let (level, within, bytes) = (Consistency::Quorum, 5 * SECOND, 10);
        Operation { at: (5 + 5 * at) * SECOND, client: 0, machine: 0, command, level, within, bytes }
    };
    let away = Fault { at: 8 * SECOND, lasts: 60 * SECOND, kind: FaultKind::Isolate { machine: 2 } };
    let operations = (0..).zip(commands).map(operation).collect();
    let plan = Plan { lasts: 80 * SECOND, operations, faults: vec![away], ..three() };
    let report = run(&plan, false);
    assert!(report.violations.is_empty(), "{}", report.violations[0]);
    let counts = report.trace.counts();
    assert!(counts.contains_key("hints kept"), "{counts:?}");
    assert!(counts.contains_key("tables made") && counts.contains_key("hints delivered"), "{counts:?}");
}

#[test]
fn every_run_of_the_corpus_passes() {
    let failures =
        kula_sim::corpus::failures(include_str!("../../corpus/seeds.txt"), env!("CARGO_BIN_EXE_kula-sim"), false);
    assert!(failures.is_empty(), "{}", failures.concat());
}

#[test]
fn every_long_run_of_the_corpus_passes() {
    let failures =
        kula_sim::corpus::failures(include_str!("../../corpus/long.txt"), env!("CARGO_BIN_EXE_kula-sim"), false);
    assert!(failures.is_empty(), "{}", failures.concat());
}
