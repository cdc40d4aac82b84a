//! The questions that people ask (`kula sim`) cost what the levels allow, and no more.

use kula_placement::{Mode, ReadRepair};
use kula_sim::{
    account::Account,
    run_with_records,
    scenario::{FaultChoice, Scenario, Workload},
    time::SECOND,
};
use kula_types::Consistency;

fn scenario(level: Consistency, workload: Workload, fault_choices: &[FaultChoice], seed: u64) -> Scenario {
    Scenario {
        nodes: 3,
        rf: 3,
        lasts: 20 * SECOND,
        clients: 4,
        rate: 10,
        keys: 4,
        workloads: vec![workload],
        read: vec![level],
        write: vec![level],
        mode: Mode::Strict,
        read_repair: ReadRepair::Blocking,
        synced_every: None,
        fault_choices: fault_choices.to_vec(),
        fault_every: 3 * SECOND,
        within: 5 * SECOND,
        seed,
    }
}

fn account(level: Consistency, workload: Workload, fault_choices: &[FaultChoice], seed: u64) -> Account {
    account_of(&scenario(level, workload, fault_choices, seed))
}

fn account_of(scenario: &Scenario) -> Account {
    let plan = scenario.plan().unwrap_or_else(|error| panic!("{error}"));
    let (report, told) = run_with_records(&plan, false);
    Account::of(&plan, &report, &told)
}

fn all(level: Consistency, workload: Workload, fault_choices: &[FaultChoice], seeds: u64) -> Account {
    let mut all = Account::default();
    (1..=seeds).for_each(|seed| all.add(account(level, workload, fault_choices, seed)));
    assert_eq!(all.violations, []);
    all
}

// Promise: P2, P3
#[test]
fn a_quorum_loses_nothing_and_reads_nothing_stale_while_no_disk_is_lost() {
    let fault_choices =
        [FaultChoice::Kill, FaultChoice::PowerLoss, FaultChoice::Pause, FaultChoice::Partition, FaultChoice::SlowNet];
    for workload in [Workload::Register, Workload::Set, Workload::Bucket] {
        let all = all(Consistency::Quorum, workload, &fault_choices, 7);
        assert_eq!(all.losses(), (0, 0), "{workload:?}: {:?} {:?}", all.lost, all.outranked);
        let reads = &all.reads["quorum"];
        assert!(reads.answered > 100 && all.writes["quorum"].answered > 100, "{all:?}");
        assert_eq!(reads.ages, [0; 0], "{workload:?}");
    }
}

#[test]
fn one_acknowledgement_loses_what_a_cut_off_disk_had_and_says_whose() {
    let all = all(Consistency::One, Workload::Set, &[FaultChoice::Partition, FaultChoice::LostDisk], 8);
    assert!(all.losses().0 > 0, "no seed lost anything: {all:?}");
    assert_eq!(all.losses().1, 0);
    for lost in &all.lost {
        let taken = lost.holders.iter().all(|(_, took)| took.is_some_and(|(fault, _)| fault == "lost disk"));
        assert!(taken && !lost.holders.is_empty(), "{lost:?}");
    }
}

#[test]
fn one_reads_what_is_old_while_nodes_are_cut_off() {
    let all = all(Consistency::One, Workload::Register, &[FaultChoice::Partition], 4);
    let reads = &all.reads["one"];
    assert!(!reads.ages.is_empty() && (reads.ages.len() as u64) < reads.answered / 2, "{all:?}");
}

#[test]
fn sloppy_quorums_refuse_fewer_writes_and_lose_none() {
    let [strict, sloppy] = [Mode::Strict, Mode::Sloppy].map(|mode| {
        let mut all = Account::default();
        for seed in 1..=3 {
            let fault_choices = [FaultChoice::Kill, FaultChoice::Partition];
            let base = scenario(Consistency::Quorum, Workload::Set, &fault_choices, seed);
            all.add(account_of(&Scenario { nodes: 5, mode, fault_every: SECOND, ..base }));
        }
        assert_eq!((&all.violations[..], all.losses()), (&[][..], (0, 0)), "{mode}");
        let writes = &all.writes["quorum"];
        writes.refused + writes.unknown
    });
    assert!(sloppy < strict, "{sloppy} writes failed in sloppy mode, {strict} in strict mode");
}

// Promise: P14
#[test]
fn bad_clocks_hide_no_later_write_of_a_quorum() {
    for workload in [Workload::Register, Workload::Bucket] {
        let quorum = all(Consistency::Quorum, workload, &[FaultChoice::Clock], 3);
        assert_eq!(quorum.losses(), (0, 0), "{workload:?}: {:?}", quorum.outranked);
    }
}

#[test]
fn one_scenario_and_seed_make_one_account() {
    let once = || account(Consistency::One, Workload::Bucket, &[FaultChoice::All], 5);
    assert_eq!(once(), once());
}
