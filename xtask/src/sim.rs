//! `cargo xtask sim`: whole clusters from seeds (`crates/sim`, `docs/mechanism/simulation.md`).

use crate::long;
use anyhow::{Context, ensure};
use clap::Args;
use std::path::Path;

/// Number of seeds from which a run gets the optimised build.
const SOAK_SEEDS: u64 = 200;

#[derive(Args)]
pub struct Sim {
    /// How many seeds
    #[arg(long, conflicts_with_all = ["seed", "ci"])]
    seeds: Option<u64>,
    /// The first of them
    #[arg(long, conflicts_with = "seed")]
    first: Option<u64>,
    /// One seed: its story, as short as it still fails
    #[arg(long, conflicts_with = "ci")]
    seed: Option<u64>,
    /// With --seed: the whole story
    #[arg(long, requires = "seed")]
    whole: bool,
    /// As many seeds as fit so many minutes
    #[arg(long, conflicts_with_all = ["seed", "seeds", "ci"])]
    minutes: Option<u64>,
    /// Plant known mistakes, one at a time: each must be found
    #[arg(long, conflicts_with_all = ["seed", "minutes", "ci"])]
    mutants: bool,
    /// With --mutants: only those whose names hold this
    #[arg(long, requires = "mutants")]
    only: Option<String>,
    /// With --mutants: only every fifth one. Five numbers in a row cover all
    #[arg(long, requires = "mutants", conflicts_with = "actors")]
    fifth: Option<u64>,
    /// The full size of the series, as in deploy/test --all: for the main one 1,000 seeds and 100 loaded hours
    #[arg(long = "full", alias = "ci")]
    ci: bool,
    /// Whole nodes with all their actors, in place of the crates' machines
    #[arg(long, conflicts_with_all = ["whole", "minutes"])]
    actors: bool,
    /// The series of seeds whose clients have rows, pages and batches in place of keys and values
    #[arg(long, conflicts_with_all = ["actors", "mutants"])]
    rows: bool,
    /// The series of seeds whose clients have counters, sets and carts
    #[arg(long, conflicts_with_all = ["actors", "mutants"])]
    types: bool,
    /// The series of seeds whose members join, leave and are lost, a quarter of them in two data centres. Also with --actors
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types"])]
    members: bool,
    /// The series of seeds with rows whose clients search indexes, which are created and dropped meanwhile
    #[arg(long, conflicts_with_all = ["actors", "mutants", "rows", "types", "members"])]
    indexes: bool,
    /// The series of seeds with rows whose clients read some columns, read with a witness, and search views
    #[arg(long, conflicts_with_all = ["mutants", "rows", "types", "members", "indexes", "actors"])]
    reads: bool,
    /// The series of seeds with more nodes than copies, of which some stay away over many rounds of the seal
    #[arg(long, conflicts_with = "actors")]
    absence: bool,
    /// With --actors: the series of seeds with TLS and roles, strangers and revocations
    #[arg(long, requires = "actors", conflicts_with_all = ["mutants", "members"])]
    secure: bool,
    /// With --actors: the series of seeds with many nodes in racks, whose jobs must finish under rolling failures
    #[arg(long, requires = "actors")]
    rolling: bool,
    /// With --actors: count the messages and bytes between nodes, idle and for some jobs
    #[arg(long, requires = "actors")]
    traffic: bool,
    /// With --traffic: by verb, not by service
    #[arg(long, requires = "traffic")]
    verbs: bool,
    /// With --rolling or --traffic: the sizes of the clusters, such as 12,36
    #[arg(long, requires = "actors")]
    nodes: Option<String>,
    /// With rounds of the seal, so that tombstones are dropped. With --actors --rolling: only their job
    #[arg(long, conflicts_with = "mutants")]
    seals: bool,
    /// The simulator's own tests: chosen seeds, disk faults planned by hand, the scenarios of `kula sim`
    #[arg(long, exclusive = true)]
    tests: bool,
}

impl Sim {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        if self.tests {
            return long::test(root, "runs", &[]);
        }
        let numbers = [
            ("--seeds", self.seeds),
            ("--first", self.first),
            ("--seed", self.seed),
            ("--minutes", self.minutes),
            ("--fifth", self.fifth),
        ];
        let given = numbers.into_iter().filter_map(|(name, number)| Some([name.to_owned(), number?.to_string()]));
        let flags = [
            ("--whole", self.whole),
            ("--mutants", self.mutants),
            ("--ci", self.ci),
            ("--rows", self.rows),
            ("--types", self.types),
            ("--members", self.members),
            ("--indexes", self.indexes),
            ("--reads", self.reads),
            ("--absence", self.absence),
            ("--secure", self.secure),
            ("--rolling", self.rolling),
            ("--traffic", self.traffic),
            ("--verbs", self.verbs),
            ("--seals", self.seals),
        ];
        let only = self.only.iter().flat_map(|only| ["--only".to_owned(), only.clone()]);
        let nodes = self.nodes.iter().map(|nodes| format!("--nodes={nodes}"));
        let flags = flags.into_iter().filter(|(_, set)| *set).map(|(name, _)| name.to_owned());
        let given: Vec<String> = given.flatten().chain(only).chain(nodes).chain(flags).collect();
        let package = if self.actors { "kula-sim-actors" } else { "kula-sim" };
        let is_long = self.ci || self.minutes.is_some() || self.seeds.is_some_and(|seeds| seeds >= SOAK_SEEDS);
        let build = if is_long { long::soak_binary } else { long::binary };
        let status = build(root, package)?.args(&given).status().context("the simulator did not start")?;
        ensure!(status.success(), "{package} {} ended with {status}", given.join(" "));
        Ok(())
    }
}
