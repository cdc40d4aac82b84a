//! The drill: seeded stories of writes and an operator's actions on real nodes, judged against a plain model of rows.
//!
//! The drill knows Kula only by the command line, HTTP, CQL and the names of files. A seed fixes the actions, not the races.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test of real processes, files and time")]

mod actions;
mod archive;
mod audit;
mod backlog;
mod check;
mod consumer;
mod dice;
mod draw;
mod drill;
mod epilogue;
mod excuse;
mod failure;
mod logs;
mod model;
mod mutants;
mod rack_outage;
mod short;
mod story;
mod views;
mod world;

use clap::{Parser, builder::PossibleValuesParser};
use drill::{MOVED_BYTES, Record, WHOLE_BYTES};
use failure::{Failure, stuck};
use mutants::{MUTANTS, TRIES};
use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    process::ExitCode,
    sync::Mutex,
};
use world::sandbox::{Sandbox, Subject};

/// The number of passed stories from which on a third of their moved bytes must have been whole SSTables.
const WHOLE_JUDGED_FROM: usize = 50;

/// Seeded stories of backups and restores on real nodes, judged against a model of rows
#[derive(Parser)]
struct Arguments {
    /// The binary under test
    #[arg(long, value_name = "PATH")]
    kula: PathBuf,
    /// Run this one seed
    #[arg(long, value_name = "S", conflicts_with_all = ["first", "seeds"])]
    seed: Option<u64>,
    /// The first seed; 1 by default
    #[arg(long, value_name = "S")]
    first: Option<u64>,
    /// The number of seeds
    #[arg(long, value_name = "N", default_value_t = 1)]
    seeds: u64,
    /// Seeds that run at once; two for each core, because a seed also waits
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: Option<u16>,
    /// Plant this mistake in a debug build, and succeed only if a seed finds it; without seeds, its stored one runs
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(MUTANTS.map(|(name, _)| name)))]
    mutant: Option<String>,
    /// Play the fixed story of twelve nodes that lose a rack, and print it
    #[arg(long, conflicts_with = "mutant")]
    rack_outage: bool,
    /// Play stories of wide partitions and slow consumers, which bound the number of the feed's events
    #[arg(long, conflicts_with_all = ["mutant", "rack_outage", "nodes_max"])]
    backlog: bool,
    /// Play only the episodes that can follow a story, all of them on one small cluster
    #[arg(long, conflicts_with_all = ["mutant", "rack_outage", "backlog", "nodes_max"])]
    epilogue: bool,
    /// Play only stories of a replica that is wrong without knowing it, as every fifth seed does anyway
    #[arg(long, conflicts_with_all = ["mutant", "rack_outage", "backlog", "epilogue"])]
    short: bool,
    /// The most members of a drawn cluster; fewer give other and cheaper stories
    #[arg(long, value_name = "N", default_value_t = 9, value_parser = clap::value_parser!(u8).range(4..=9), conflicts_with = "rack_outage")]
    nodes_max: u8,
    /// Print the stories of passing seeds too
    #[arg(long)]
    stories: bool,
}

/// The seeds that are left, and the results of the others.
struct Progress {
    seeds: Box<dyn Iterator<Item = u64> + Send>,
    tally: BTreeMap<&'static str, u64>,
    passed: usize,
    /// The seeds that failed, each with its failure.
    failed: Vec<(u64, String)>,
    is_mutant_found: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let Ok(binary) = arguments.kula.canonicalize() else {
        eprintln!("{} does not exist", arguments.kula.display());
        return ExitCode::from(2);
    };
    let subject = Subject { binary, mutant: arguments.mutant.clone(), nodes_max: arguments.nodes_max.into() };
    let known = MUTANTS.iter().find(|(name, _)| Some(*name) == subject.mutant.as_deref()).map(|(_, seed)| *seed);
    let (given, cores) =
        (arguments.seed.or(arguments.first), std::thread::available_parallelism().map_or(1, usize::from));
    let (first, jobs) = (given.unwrap_or(1), arguments.jobs.map_or((2 * cores).min(24), usize::from));
    let (seeds, jobs): (Box<dyn Iterator<Item = u64> + Send>, _) =
        match known.filter(|_| given.is_none() && arguments.seeds == 1) {
            Some(seed) => (Box::new(std::iter::repeat_n(seed, TRIES)), 1),
            None => (Box::new(first..first.saturating_add(arguments.seeds)), jobs),
        };
    let progress = Progress { seeds, tally: BTreeMap::new(), passed: 0, failed: Vec::new(), is_mutant_found: false };
    let progress = Mutex::new(progress);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| work(&subject, &progress, &arguments));
        }
    });
    let Progress { tally, passed, failed, is_mutant_found, .. } = progress.into_inner().unwrap();
    tally.iter().for_each(|(what, count)| println!("{count:>7} {what}"));
    // CI keeps only the end of the output.
    failed.iter().for_each(|(seed, failure)| println!("failed seed {seed}: {failure:.1500}"));
    if let Some(name) = &subject.mutant {
        println!("the mutant {name} {}", if is_mutant_found { "was found" } else { "SURVIVED" });
    }
    let [moved, whole] = [MOVED_BYTES, WHOLE_BYTES].map(|what| tally.get(what).copied().unwrap_or(0));
    if let Some(percent) = (100 * whole).checked_div(moved) {
        println!("{percent} % of the moved bytes were whole SSTables; a long run needs a third");
    }
    let is_drawn = !(arguments.rack_outage || arguments.backlog || arguments.epilogue);
    let has_few_whole = is_drawn && passed >= WHOLE_JUDGED_FROM && 3 * whole < moved;
    println!("{passed} passed, {} failed", failed.len());
    let is_good = if subject.mutant.is_some() { is_mutant_found } else { failed.is_empty() && !has_few_whole };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn work(subject: &Subject, progress: &Mutex<Progress>, arguments: &Arguments) {
    let story: story::Story = match arguments {
        Arguments { rack_outage: true, .. } => rack_outage::act,
        Arguments { backlog: true, .. } => backlog::act,
        Arguments { epilogue: true, .. } => epilogue::act,
        Arguments { mutant: Some(name), .. } if epilogue::finds(name) => epilogue::act,
        Arguments { short: true, .. } => short::act,
        Arguments { mutant: Some(name), .. } if name == short::MUTANT => short::act,
        Arguments { mutant: Some(_), .. } => story::act,
        _ => short::act_or_other,
    };
    let next = || Some(progress.lock().unwrap()).filter(|it| !it.is_mutant_found)?.seeds.next();
    while let Some(seed) = next() {
        let sandbox = Sandbox::new(subject, seed);
        let mut record = Record::new(&sandbox);
        let outcome = catch_unwind(AssertUnwindSafe(|| story::play(story, seed, &sandbox, &mut record)));
        let outcome = outcome.unwrap_or_else(|_| stuck("the drill itself panicked"));
        let mut progress = progress.lock().unwrap();
        record.tally.iter().for_each(|(what, count)| *progress.tally.entry(what).or_default() += count);
        *progress.tally.entry("seeds with encrypted nodes").or_default() += u64::from(sandbox.master_key.is_some());
        if outcome.is_err() || arguments.stories || arguments.rack_outage {
            println!("seed {seed}:");
            (1..).zip(&record.story).for_each(|(number, line)| println!("  {number:>3} {line}"));
        }
        let Err(failure) = outcome else {
            progress.passed += 1;
            std::fs::remove_dir_all(&sandbox.directory).ok();
            continue;
        };
        progress.failed.push((seed, failure.to_string()));
        progress.is_mutant_found |= subject.mutant.is_some() && matches!(failure, Failure::Wrong(_));
        let flag = match &subject.mutant {
            Some(name) => format!("--mutant {name}"),
            None if arguments.rack_outage => "--rack-outage".into(),
            None if arguments.backlog => "--backlog".into(),
            None if arguments.epilogue => "--epilogue".into(),
            None if arguments.short => format!("--short --nodes-max {}", subject.nodes_max),
            None => format!("--nodes-max {}", subject.nodes_max),
        };
        println!("seed {seed} {failure}");
        println!("  logs, data and the commands' output: {}", sandbox.directory.display());
        println!("  to repeat: cargo run -p kula-drill -- --kula {} --seed {seed} {flag}\n", subject.binary.display());
    }
}
