//! The simulator's command line; `cargo xtask sim` builds and runs it.

use clap::Parser;
use kula_fault::Mutant;
use kula_sim::{
    Plan, Report, members,
    plan::FaultKind,
    row_clients, run, seals,
    shrink::shrink,
    suite::{Goal, Outcome, Suite, canary, hunts, never_met},
    time::SECOND,
};
use std::{
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

/// With the system's allocator an eighth of a run is spent on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Whole clusters in one thread each, from seeds
#[derive(Parser)]
#[command(name = "cargo xtask sim", bin_name = "cargo xtask sim")]
struct Arguments {
    /// How many seeds
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// One seed: its story, made as short as it still fails
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: the whole story, nothing left out
    #[arg(long, requires = "seed")]
    whole: bool,
    /// The full size of the series, at which no expected event may be missed
    #[arg(long, conflicts_with_all = ["seed", "minutes"])]
    ci: bool,
    /// End after so many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Plant mistakes, and see that each is found
    #[arg(long, conflicts_with_all = ["seed", "ci", "minutes"])]
    mutants: bool,
    /// With --mutants: only those whose names hold this
    #[arg(long, requires = "mutants")]
    only: Option<String>,
    /// With --mutants: only every fifth one. Five numbers in a row cover all
    #[arg(long, requires = "mutants")]
    fifth: Option<usize>,
    /// The series of seeds whose clients have rows, pages and batches in place of keys and values
    #[arg(long, conflicts_with = "mutants")]
    rows: bool,
    /// The series of seeds whose clients change counters, a set, a cart and flags; with --rows, half of each
    #[arg(long, conflicts_with = "mutants")]
    types: bool,
    /// The series of seeds whose members join, leave and are lost, a quarter of them in two data centres
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types"])]
    members: bool,
    /// The series of seeds with rows whose clients search indexes, which are created and dropped meanwhile
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types", "members"])]
    indexes: bool,
    /// The series of seeds with rows whose clients read some columns, read with a witness, and search views
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types", "members", "indexes"])]
    reads: bool,
    /// The series of seeds with more nodes than copies, of which some stay away over many rounds of the seal
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types", "members", "indexes", "reads", "seals"])]
    absence: bool,
    /// Every seed runs anti-entropy and rounds of the seal. Without this, half of the seeds of --rows, --types and --members do
    #[arg(long, conflicts_with = "mutants")]
    seals: bool,
    /// Seeds at a time
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

impl Arguments {
    fn plan(&self, seed: u64) -> Plan {
        let plan = self.series().map_or(Plan::of as fn(u64) -> Plan, |series| series.plan)(seed);
        if self.seals || (self.has_rounds_in_half() && plan.has_repair()) { plan.with_seals() } else { plan }
    }

    /// Whether the seeds with anti-entropy run rounds too. The long seeds of the main series would take twice the time with them.
    fn has_rounds_in_half(&self) -> bool {
        self.series().is_some() && !self.absence
    }

    /// The chosen series; None for the main one.
    fn series(&self) -> Option<&'static Series> {
        [
            (self.rows && self.types, &ROWS_AND_TYPES),
            (self.rows, &ROWS),
            (self.types, &TYPES),
            (self.members, &MEMBERS),
            (self.indexes, &INDEXES),
            (self.reads, &READS),
            (self.absence, &ABSENCE),
        ]
        .into_iter()
        .find_map(|(is_chosen, series)| is_chosen.then_some(series))
    }

    /// The command that runs a seed of this series again.
    fn command(&self) -> String {
        let seals = if self.seals { " --seals" } else { "" };
        format!("cargo xtask sim{}{seals}", self.series().map_or("", |series| series.flag))
    }

    /// The events of the seal that a run lacks, if it was long enough to meet them.
    fn unmet_of_seals(&self, outcome: &Outcome) -> Vec<&'static str> {
        let half = if self.has_rounds_in_half() { outcome.seeds / 2 } else { 0 };
        let seeds_with_rounds = if self.seals || self.absence { outcome.seeds } else { half };
        outcome.lacks(seals::MET.into_iter().filter(|_| seeds_with_rounds >= SEAL_SEEDS_MIN), |_| false)
    }
}

/// A series of seeds beside the main one.
struct Series {
    flag: &'static str,
    plan: fn(u64) -> Plan,
    /// Number of seeds in the bounded form. These are enough to meet all of `events`.
    ci_seeds: u64,
    events: &'static [&'static str],
}

static ROWS: Series = Series { flag: " --rows", plan: Plan::with_rows, ci_seeds: 40, events: &row_clients::MET };
static TYPES: Series =
    Series { flag: " --types", plan: Plan::with_types, ci_seeds: 40, events: &row_clients::MET_WITH_TYPES };
static ROWS_AND_TYPES: Series =
    Series { flag: " --rows --types", plan: Plan::with_rows_and_types, ci_seeds: 80, events: &row_clients::MET };
static INDEXES: Series =
    Series { flag: " --indexes", plan: Plan::with_indexes, ci_seeds: 40, events: &row_clients::MET_WITH_INDEXES };
static READS: Series =
    Series { flag: " --reads", plan: Plan::with_reads, ci_seeds: 40, events: &row_clients::MET_WITH_READS };
static ABSENCE: Series =
    Series { flag: " --absence", plan: Plan::with_absence, ci_seeds: 200, events: &seals::MET_WITH_ABSENCE };
static MEMBERS: Series = Series { flag: " --members", plan: Plan::with_members, ci_seeds: 300, events: &members::MET };

/// The full size of the main series.
const CI_GOAL: Goal = Goal { seeds: 1_000, loaded_hours: 100 };
/// Seeds with rounds that meet everything in `seals::MET`.
const SEAL_SEEDS_MIN: u64 = 40;
/// Interval between the seeds that are run twice. Both runs must make the same history.
const TWICE_ONE_IN: u64 = 20;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.mutants {
        return mutants(&arguments);
    }
    match (arguments.seed, arguments.series()) {
        (Some(seed), _) => one(arguments.plan(seed), arguments.whole),
        (None, Some(series)) => many_of(series, &arguments),
        (None, None) => many(&arguments),
    }
}

fn many(arguments: &Arguments) -> ExitCode {
    // A panic is a violation of its seed, and is told with it.
    std::panic::set_hook(Box::new(|_| ()));
    if canary().violations.is_empty() {
        println!("the canary lives: this simulator finds nothing");
        return ExitCode::FAILURE;
    }
    let within = if arguments.ci {
        Some(Duration::ZERO)
    } else {
        arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes))
    };
    let seeds = if within.is_some() { u64::MAX / 2 } else { arguments.seeds };
    let goal = arguments.ci.then_some((CI_GOAL, Duration::MAX));
    let (first, threads) = (arguments.first, arguments.threads);
    let suite = Suite { first, seeds, within, goal, twice_one_in: TWICE_ONE_IN, threads };
    let outcome = suite.run(|seed| run(&arguments.plan(seed), false).into());
    let never = [never_met(&outcome), arguments.unmet_of_seals(&outcome)].concat();
    outcome.print(&FaultKind::NAMES, &never, &arguments.command());
    if outcome.is_good() && never.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn many_of(series: &Series, arguments: &Arguments) -> ExitCode {
    std::panic::set_hook(Box::new(|_| ()));
    let within = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let seeds = match within {
        Some(_) => u64::MAX / 2,
        None if arguments.ci => series.ci_seeds,
        None => arguments.seeds,
    };
    let (first, threads) = (arguments.first, arguments.threads);
    let suite = Suite { first, seeds, within, goal: None, twice_one_in: TWICE_ONE_IN, threads };
    let outcome = suite.run(|seed| run(&arguments.plan(seed), false).into());
    let wanted = series.events.iter().copied().filter(|_| outcome.seeds >= series.ci_seeds);
    let never = [outcome.lacks(wanted, |_| false), arguments.unmet_of_seals(&outcome)].concat();
    outcome.print(&FaultKind::NAMES, &never, &arguments.command());
    if outcome.is_good() && never.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Seeds that a planted mistake may live through.
const MUTANT_SEEDS: u64 = 120;
/// Letters of the first violation that are shown.
const FOUND_SHOWN: usize = 100;

/// The seed that kills a mutant, as `corpus/mutants.txt` stores it.
fn stored_seed(mutant: Mutant) -> Option<u64> {
    let name = format!("{mutant:?} ");
    include_str!("../corpus/mutants.txt").lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

/// The seed of an attempt, counted from 1. The stored seed changes places with the first, so the others run only if a
/// change of the code has let the mutant survive it.
fn seed_of(mutant: Mutant, attempt: u64) -> u64 {
    match stored_seed(mutant) {
        Some(stored) if attempt == 1 => stored,
        Some(stored) if attempt == stored => 1,
        Some(_) | None => attempt,
    }
}

fn mutants(arguments: &Arguments) -> ExitCode {
    if !kula_fault::IS_BUILT_IN {
        println!("nothing can be planted in this build: `cargo xtask sim --mutants` makes one with mutants");
        return ExitCode::FAILURE;
    }
    std::panic::set_hook(Box::new(|_| ()));
    let wanted = |mutant: &Mutant| arguments.only.as_ref().is_none_or(|only| format!("{mutant:?}").contains(only));
    let (first, step) = arguments.fifth.map_or((0, 1), |number| (number % 5, 5));
    let mutants: Vec<Mutant> = Mutant::ALL.iter().copied().skip(first).step_by(step).filter(wanted).collect();
    let living = AtomicUsize::new(0);
    let run_one = |mutant, attempt| run(&Plan::with_mutant(seed_of(mutant, attempt), mutant), false).violations;
    hunts(&mutants, MUTANT_SEEDS, arguments.threads, run_one, |mutant, found| match found {
        Some((attempt, found)) => {
            let seed = seed_of(mutant, attempt);
            if stored_seed(mutant) != Some(seed) {
                println!("store in crates/sim/corpus/mutants.txt: {mutant:?} {seed}");
            }
            let found: String = found.chars().take(FOUND_SHOWN).collect();
            println!("{:<24} dies at seed {seed}: {found}", format!("{mutant:?}"));
        }
        None => {
            living.fetch_add(1, Ordering::Relaxed);
            println!("{:<24} LIVES through {MUTANT_SEEDS} seeds", format!("{mutant:?}"));
        }
    });
    let living = living.into_inner();
    println!("{} of {} mutants died", mutants.len() - living, mutants.len());
    if living == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn one(plan: Plan, whole: bool) -> ExitCode {
    let report = run(&plan, true);
    if report.violations.is_empty() || whole {
        return tell(&plan, &report);
    }
    std::panic::set_hook(Box::new(|_| ()));
    let (plan, report) = shrink(&plan, &report);
    tell(&plan, &report)
}

fn tell(plan: &Plan, report: &Report) -> ExitCode {
    for line in report.trace.lines() {
        println!("{line}");
    }
    println!(
        "seed {}: {} nodes, {} operations, {} faults, {} s, {:?}",
        plan.seed,
        plan.hosts.len(),
        plan.operations.len(),
        plan.faults.len(),
        report.virtual_time / SECOND,
        report.trace
    );
    for violation in &report.violations {
        println!("violated: {violation}");
    }
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
