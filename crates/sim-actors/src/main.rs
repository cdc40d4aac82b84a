//! Runs whole simulated nodes from seeds; `cargo xtask sim --actors` builds and runs it.

use clap::{Parser, builder::RangedU64ValueParser};
use kula_fault::Mutant;
use kula_sim::{
    suite::{Suite, hunts},
    time::SECOND,
};
use kula_sim_actors::{
    Plan, Report,
    fleet::{self, Job},
    plan::What,
    run,
};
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
    /// The series of seeds with many nodes in racks, whose jobs must finish under rolling failures
    #[arg(long, group = "fleet", conflicts_with_all = ["mutants", "members", "secure"])]
    rolling: bool,
    /// With --rolling: only the job in which ranges must be sealed although the nodes are never all up
    #[arg(long, requires = "rolling")]
    seals: bool,
    /// Count the messages and bytes between nodes, idle and for some jobs
    #[arg(long, group = "fleet", conflicts_with_all = ["mutants", "members", "secure", "seed"])]
    traffic: bool,
    /// The sizes of the clusters [default: 30 for --rolling; 12,30,100 for --traffic]
    #[arg(long, requires = "fleet", value_delimiter = ',', value_parser = RangedU64ValueParser::<usize>::new().range(9..=254))]
    nodes: Vec<usize>,
    /// With --traffic: by verb, not by service
    #[arg(long, requires = "traffic")]
    verbs: bool,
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
    /// A seed of the rolling series. Several sizes take turns.
    fn roll(&self, seed: u64, keeps_lines: bool) -> Report {
        let turn = usize::try_from(seed).ok().and_then(|seed| seed.checked_rem(self.nodes.len()));
        let jobs: &[Job] = if self.seals { &[Job::Seals] } else { &Job::ALL };
        fleet::rolling(turn.map_or(ROLLING_NODES, |turn| self.nodes[turn]), seed, jobs, keeps_lines)
    }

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
const ROLLING_NODES: usize = 30;
const TRAFFIC_NODES: [usize; 3] = [12, 30, 100];
/// The most that an idle node of a larger cluster may send, as a multiple of what one of the first cluster sends.
const IDLE_GROWTH_MAX: f64 = 3.0;
/// Mistakes that few seeds of whole nodes must find.
const DEAD_MIN: usize = 15;
/// Letters of the first violation that are shown.
const FOUND_SHOWN: usize = 100;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match arguments.seed {
        _ if arguments.mutants => mutants(&arguments),
        _ if arguments.traffic => traffic(&arguments),
        None if arguments.rolling => many_rolling(&arguments),
        Some(seed) => {
            let report =
                if arguments.rolling { arguments.roll(seed, true) } else { run((arguments.series().plan)(seed), true) };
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

fn many_rolling(arguments: &Arguments) -> ExitCode {
    let Arguments { first, seeds, threads, .. } = *arguments;
    let suite = Suite { first, seeds, within: None, goal: None, twice_one_in: TWICE_ONE_IN, threads };
    let outcome = suite.run(|seed| arguments.roll(seed, false).into());
    let sizes = Vec::from_iter(arguments.nodes.iter().map(|nodes| format!(" --nodes {nodes}"))).concat();
    let seals = if arguments.seals { " --seals" } else { "" };
    outcome.print(
        &["kill", "power loss", "racks down"],
        &[],
        &format!("cargo xtask sim --actors --rolling{seals}{sizes}"),
    );
    if outcome.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn traffic(arguments: &Arguments) -> ExitCode {
    let (mut first, mut code) = (None, ExitCode::SUCCESS);
    for nodes in if arguments.nodes.is_empty() { &TRAFFIC_NODES[..] } else { &arguments.nodes } {
        let costs = match fleet::costs(*nodes) {
            Ok(costs) => costs,
            Err(violation) => {
                println!("violated with {nodes} nodes: {violation}");
                return ExitCode::FAILURE;
            }
        };
        print!("{}", if arguments.verbs { format!("{costs:#}") } else { costs.to_string() });
        let idle = costs.idle.total();
        let (size, base) = *first.get_or_insert((nodes, idle));
        let (messages, bytes) = (idle.messages / base.messages, idle.bytes / base.bytes);
        println!(
            "an idle node sends {messages:.2} times the messages and {bytes:.2} times the bytes of one among {size}\n"
        );
        if messages.max(bytes) > IDLE_GROWTH_MAX {
            println!("violated: that is more than {IDLE_GROWTH_MAX} times");
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn tell(report: &Report) {
    println!("seed {}: {} s, hash {:016x}", report.seed, report.virtual_time / SECOND, report.hash);
    for violation in &report.violations {
        println!("violated: {violation}");
    }
}
