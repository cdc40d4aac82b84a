//! Runs whole simulated nodes from seeds; `cargo xtask sim --actors` builds and runs it.

use clap::Parser;
use kula_fault::Mutant;
use kula_sim::{
    suite::{Suite, hunts},
    time::SECOND,
};
use kula_sim_actors::{Plan, Report, plan::What, run};
use std::{
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Whole nodes with all their actors, in one thread each cluster, from seeds
#[derive(Parser)]
#[command(name = "cargo xtask sim --actors", bin_name = "cargo xtask sim --actors")]
struct Arguments {
    /// How many seeds
    #[arg(long, default_value_t = 30)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// One seed: its story
    #[arg(long)]
    seed: Option<u64>,
    /// The full size of the series, at which no expected event may be missed
    #[arg(long, conflicts_with = "seed")]
    ci: bool,
    /// Plant mistakes, and see which so many seeds find: many need level 1's faults
    #[arg(long, conflicts_with_all = ["seed", "ci"])]
    mutants: bool,
    /// The series of seeds whose members join, leave and are lost, a quarter of them in two data centres
    #[arg(long, conflicts_with = "mutants")]
    members: bool,
    /// The series of seeds with TLS and roles, strangers and revocations
    #[arg(long, conflicts_with_all = ["mutants", "members"])]
    secure: bool,
    /// Seeds at a time
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

/// A kind of plans.
struct Series {
    flag: &'static str,
    plan: fn(u64) -> Plan,
    /// Seeds of a run in CI, and the events that they must have met.
    ci_seeds: u64,
    events: &'static [&'static str],
}

impl Arguments {
    fn series(&self) -> Series {
        if self.members {
            return Series { flag: " --members", plan: Plan::with_members, ci_seeds: 40, events: &WITH_MEMBERS };
        }
        if self.secure {
            return Series { flag: " --secure", plan: Plan::secure, ci_seeds: 24, events: &SECURE };
        }
        Series { flag: "", plan: Plan::of, ci_seeds: 120, events: &SOMETIMES }
    }
}

/// The events that the seeds with TLS and roles must have met.
const SECURE: [&str; 4] = [
    "strangers turned away",
    "non-members refused",
    "revocations confirmed",
    "nodes that stopped trusting their roles",
];
/// The events that those seeds with changes of members must have met.
const WITH_MEMBERS: [&str; 6] = [
    "members joined",
    "nodes that left",
    "members given up",
    "rings with two data centres",
    "levels judged in both sets of owners",
    "levels judged by data centre",
];
/// Interval between the seeds that are run twice. Both runs must make the same history.
const TWICE_ONE_IN: u64 = 10;
/// The events that a run must have met besides every kind of fault.
const SOMETIMES: [&str; 12] = [
    "fenced",
    "starts refused",
    "stopped in order",
    "operations",
    "writes acknowledged",
    "writes refused",
    "writes unknown",
    "reads answered",
    "reads failed",
    "pages",
    "tables made",
    "schema not changed",
];
/// Mistakes that few seeds of whole nodes must find.
const DEAD_MIN: usize = 15;
/// Letters of the first violation that are shown.
const FOUND_SHOWN: usize = 100;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match arguments.seed {
        _ if arguments.mutants => mutants(&arguments),
        Some(seed) => {
            let report = run((arguments.series().plan)(seed), true);
            report.story.print();
            tell(&report);
            if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        None => many(&arguments),
    }
}

fn mutants(arguments: &Arguments) -> ExitCode {
    std::panic::set_hook(Box::new(|_| ()));
    let dead = AtomicUsize::new(0);
    let run_one = |mutant, seed| run(Plan { mutant: Some(mutant), ..Plan::of(seed) }, false).violations;
    hunts(Mutant::ALL, arguments.seeds, arguments.threads, run_one, |mutant, found| match found {
        Some((seed, found)) => {
            dead.fetch_add(1, Ordering::Relaxed);
            let found: String = found.chars().take(FOUND_SHOWN).collect();
            println!("{:<24} dies at seed {seed}: {found}", format!("{mutant:?}"));
        }
        None => println!("{:<24} lives", format!("{mutant:?}")),
    });
    let dead = dead.into_inner();
    println!("{dead} die; the rest is found by level 1");
    if dead >= DEAD_MIN { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn many(arguments: &Arguments) -> ExitCode {
    // A panic is a violation of its seed, and is told with it.
    std::panic::set_hook(Box::new(|_| ()));
    if run(Plan { is_canary: true, ..Plan::of(1) }, false).violations.is_empty() {
        println!("the canary lives: this simulator finds nothing");
        return ExitCode::FAILURE;
    }
    let Series { flag, plan, ci_seeds, events } = arguments.series();
    let seeds = if arguments.ci { ci_seeds } else { arguments.seeds };
    let (first, threads) = (arguments.first, arguments.threads);
    let suite = Suite { first, seeds, within: None, goal: None, twice_one_in: TWICE_ONE_IN, threads };
    let outcome = suite.run(|seed| run(plan(seed), false).into());
    // Only the main series has enough seeds to meet every fault and every unkind moment.
    let is_main = flag.is_empty();
    let wanted = events.iter().chain(What::NAMES.iter().filter(|_| is_main)).copied();
    let never = if arguments.ci { outcome.lacks(wanted, |site| is_main && site.is_in_an_actor()) } else { Vec::new() };
    outcome.print(&What::NAMES, &never, &format!("cargo xtask sim --actors{flag}"));
    if outcome.is_good() && never.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn tell(report: &Report) {
    println!("seed {}: {} s, hash {:016x}", report.seed, report.virtual_time / SECOND, report.hash);
    for violation in &report.violations {
        println!("violated: {violation}");
    }
}
