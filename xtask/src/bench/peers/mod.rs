//! `cargo xtask bench peers`: the same work on Kula and on other stores, in turns, as Markdown (`bench/README.md`).
//!
//! This program starts servers and prints tables. All requests and their timing come from `kula bench load` or
//! `bench/gocql`, which are optimised code.

#![allow(clippy::disallowed_methods, reason = "a bench reads the clock and has files of its own")]

mod application;
mod comparison;
mod maintenance;
mod on_disk;
mod parts;
mod process;
mod side;
mod store;
mod table;

use crate::{
    cluster::Nodes,
    figures::{commit, cores, date, said},
    tidy::read,
};
use anyhow::{Context, ensure};
use clap::{Args, ValueEnum, builder::PossibleValuesParser, value_parser};
use parts::{KEYS_MIN, Part, THROUGH_GOCQL};
use process::{Process, Scratch, command, own_cgroup, proc_field};
use side::{Contender, Operation};
use std::{
    cell::Cell,
    fmt::Debug,
    path::{Path, PathBuf},
    time::Duration,
};
use store::{CommitLogSync, Found, Limits, Protocol, Store};

/// The name of the sides that run `--kula`.
const OURS: &str = "Kula";

#[derive(Args)]
pub struct Peers {
    /// Parts, with commas between them [default: all, which takes hours]
    #[arg(long, value_name = "PART,..", value_delimiter = ',')]
    only: Vec<Part>,
    /// Sizes of the clusters, 1 to 3; each node has all keys
    #[arg(long, value_name = "N,..", value_delimiter = ',', default_value = "1,3", value_parser = value_parser!(u32).range(1..=3))]
    nodes: Vec<u32>,
    /// Kula's protocols; Cassandra needs cql
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', default_value = "cql,http,binary")]
    protocols: Vec<Protocol>,
    /// Operations of each part; mixed is half puts and half gets
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', default_value = "put,get,mixed")]
    operations: Vec<Operation>,
    /// Shapes of the part statements [default: all]
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', value_parser = PossibleValuesParser::new(application::shapes()))]
    shapes: Vec<String>,
    #[command(flatten)]
    kula: Nodes,
    /// A configuration key for every node of Kula, also of --before
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// The binary of Kula that generates the load for all sides [default: that of --kula]
    #[arg(long, value_name = "FILE")]
    generator: Option<PathBuf>,
    /// The program of bench/gocql [default: it is built first, with Go]
    #[arg(long, value_name = "FILE", env = "KULA_GOCQL")]
    gocql: Option<PathBuf>,
    /// A profile-guided build of Kula, which gets rows of its own beside each peer
    #[arg(long, value_name = "FILE")]
    guided: Option<PathBuf>,
    /// Another binary of Kula as a peer
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// The protocols that --before has; it is measured in those that are among --protocols
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', default_value = "cql,http")]
    before_protocols: Vec<Protocol>,
    /// Redis's server
    #[arg(long, value_name = "FILE", default_value = "redis-server")]
    redis: PathBuf,
    /// A directory whose lib/ has the jars of Cassandra 5; Java 17 is taken from JAVA_HOME or PATH
    #[arg(long, value_name = "DIR", env = "CASSANDRA_HOME")]
    cassandra: Option<PathBuf>,
    /// Cassandra's modes, each of which is a peer
    #[arg(long, value_name = "MODE,..", value_delimiter = ',', default_value = "batch")]
    cassandra_sync: Vec<CommitLogSync>,
    /// Compile RocksDB for the part engines, if ROCKSDB_LIB_DIR names no installed one
    #[arg(long)]
    rocksdb: bool,
    /// Turns of each side in a row of a table
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=99))]
    rounds: u8,
    /// Length of a turn; those of moderate, stalls, faults and idle are four times as long
    #[arg(long, default_value = "5", value_parser = seconds)]
    seconds: Duration,
    /// Load before Cassandra is measured, in which Java compiles it
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    warm_up: Duration,
    /// Longest further load before a row, until Cassandra's CPU for a request is level
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = seconds)]
    level_max: Duration,
    /// Longest wait after a turn for flushes and merges
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    settle: Duration,
    /// Keys of a table
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(KEYS_MIN..=1_000_000_000))]
    keys: u64,
    /// Keys of the part large
    #[arg(long, default_value_t = 2_000_000, value_parser = value_parser!(u64).range(KEYS_MIN..=1_000_000_000))]
    large_keys: u64,
    /// Requests a second of open loops, the same for all sides [default: 1500 through gocql, else half of each side's peak]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Length of the part hour
    #[arg(long, value_name = "SECONDS", default_value = "3600", value_parser = seconds)]
    hour: Duration,
    /// Sizes of the clusters of the part idle, 1 to 64
    #[arg(long, value_name = "N,..", value_delimiter = ',', default_value = "3,64", value_parser = value_parser!(u32).range(1..=64))]
    idle_nodes: Vec<u32>,
    /// Limit of a node in the parts memory and ondisk [default: 2048 and 4096]
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u32).range(1..))]
    memory_mebibytes: Option<u32>,
    /// Count the servers' system calls in the part ondisk; needs perf, and the right to use its tracepoints
    #[arg(long)]
    system_calls: bool,
    /// The cgroup in which those parts create their own [default: that of this process]
    #[arg(long, value_name = "DIR")]
    cgroup: Option<PathBuf>,
    /// A directory on the disk that is measured [default: target/tmp]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

/// The state that all tables share.
pub struct Run<'a> {
    flags: &'a Peers,
    root: &'a Path,
    generator: PathBuf,
    gocql: PathBuf,
    /// The wanted parts that can run.
    parts: Vec<Part>,
    contenders: Vec<Contender>,
    directory: Scratch,
    /// The kernel's counters of the block device below `directory`.
    device_stat: PathBuf,
    failure_count: Cell<u32>,
}

impl Peers {
    /// Prints the page. Fails at the end if a side has failed; a peer that is not installed is no failure.
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        let binary = self.kula.binary(root)?;
        let generator = self.generator.clone().unwrap_or_else(|| binary.clone());
        let help = Process::piped(command(&generator, None, None).args(["bench", "load", "--help"]))?.output();
        help.with_context(|| {
            format!("{} has no `bench load`; name a newer one with --generator", generator.display())
        })?;
        let parent = std::path::absolute(self.directory.clone().unwrap_or_else(|| root.join("target/tmp")))?;
        std::fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
        let directory = Scratch::directory(parent.join(format!("kula-peers-{}", std::process::id())))?;
        let mount = |column| said(&parent, "findmnt", &["-nf", "-o", column, "-T", "."]).unwrap_or_default();
        self.print_head(root, &mount("FSTYPE"));
        let contenders = self.contenders(&binary)?;
        let device_stat = format!("/sys/dev/block/{}/stat", mount("MAJ:MIN")).into();
        let parts = self.parts(root)?;
        let gocql = std::path::absolute(self.gocql.clone().unwrap_or_else(|| root.join("target/gocql/load")))?;
        let run = Run {
            flags: self,
            root,
            generator,
            gocql,
            parts,
            contenders,
            directory,
            device_stat,
            failure_count: Cell::new(0),
        };
        run.tables()?;
        ensure!(run.failure_count.get() == 0, "sides that failed: {}; the tables name them", run.failure_count.get());
        Ok(())
    }

    /// Builds `bench/gocql` if a wanted part needs it. A part that cannot run is an error only if it was named.
    fn parts(&self, root: &Path) -> anyhow::Result<Vec<Part>> {
        let mut parts = if self.only.is_empty() { Part::value_variants().to_vec() } else { self.only.clone() };
        let prepare = || -> anyhow::Result<()> {
            ensure!(self.protocols.contains(&Protocol::Cql), "gocql needs cql among --protocols");
            if self.gocql.is_none() {
                let built = Process::piped(&mut command(root.join("bench/gocql/build"), None, None))?.output();
                built.context("bench/gocql/build has failed")?;
            }
            Ok(())
        };
        if parts.iter().any(|part| THROUGH_GOCQL.contains(part))
            && let Err(error) = prepare()
        {
            ensure!(self.only.is_empty(), "{error:#}");
            println!("- The parts {} are skipped: {error:#}", commas(THROUGH_GOCQL.map(word)));
            parts.retain(|part| !THROUGH_GOCQL.contains(part));
        }
        Ok(parts)
    }

    fn print_head(&self, root: &Path, file_system: &str) {
        let cpu = proc_field("cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.into());
        let kibibytes = proc_field("meminfo", "MemTotal").and_then(|total| total.strip_suffix(" kB")?.parse().ok());
        let gibibytes = kibibytes.unwrap_or(f64::NAN) / f64::from(1 << 20);
        let kernel = said(root, "uname", &["-sr"]).unwrap_or_default();
        let Peers { rounds, seconds, warm_up, settle, .. } = self;
        println!("## Beside peers, {}, commit `{}`\n", date(root), commit(root));
        println!("{} cores ({cpu}) for servers and generator, {gibibytes:.0} GiB, {kernel}, {file_system}.", cores());
        println!("Rounds: {rounds}; a turn: {seconds:?}; settling: at most {settle:?}; Java's warm-up: {warm_up:?}.");
        println!("QUORUM, uniform keys and a closed loop, unless a row says otherwise; see bench/README.md.");
        println!("A cell has the medians of A / B, **the median of A ÷ B**, and that ratio's range over the rounds.\n");
    }

    /// Looks for each store and prints a line about it. The order is that of the turns: Kula, then its peers in that protocol.
    fn contenders(&self, binary: &Path) -> anyhow::Result<Vec<Contender>> {
        let mut all = Vec::new();
        let mut add = |name, is_peer, protocols: &[Protocol], found: anyhow::Result<Found>| match found {
            Ok(Found { store, description }) => {
                println!("- {name}: {description}");
                let side =
                    |&protocol| Contender { name, is_peer, store: store.clone(), protocol, limits: Limits::default() };
                all.extend(protocols.iter().map(side));
            }
            Err(error) => println!("- {name} is skipped: {error:#}"),
        };
        add(OURS, false, &self.protocols, Ok(Store::kula(binary, &self.set)?));
        if let Some(guided) = &self.guided {
            add("guided", false, &self.protocols, Ok(Store::kula(guided, &self.set)?));
        }
        let before = self.before.as_deref().context("no --before is given");
        let shared: Vec<_> = self.protocols.iter().copied().filter(|one| self.before_protocols.contains(one)).collect();
        add("before", true, &shared, before.and_then(|before| Store::kula(before, &self.set)));
        add("Redis", true, &[Protocol::Resp], Store::redis(&self.redis));
        let home = self.cassandra.as_deref().filter(|_| self.protocols.contains(&Protocol::Cql));
        for &sync in &self.cassandra_sync {
            let name = if sync == CommitLogSync::Batch { "Cassandra" } else { "Cassandra, periodic" };
            let home = home.context("it needs --cassandra, and cql among --protocols");
            add(name, true, &[Protocol::Cql], home.and_then(|home| Store::cassandra(home, sync)));
        }
        all.sort_by_key(|side| self.protocols.iter().take_while(|&&protocol| protocol != side.protocol).count());
        all.dedup_by_key(|side| side.label());
        Ok(all)
    }
}

impl Run<'_> {
    /// Prints the failure of a side as a row.
    fn fail(&self, label: &str, error: &anyhow::Error) {
        println!("| **failed** | {label}: {} |", format!("{error:#}").replace(['|', '\n'], " "));
        self.failure_count.set(self.failure_count.get() + 1);
    }

    fn cgroup(&self, name: &str, mebibytes: u32) -> anyhow::Result<Scratch> {
        let parent = std::path::absolute(self.flags.cgroup.clone().map_or_else(own_cgroup, Ok)?)?;
        Scratch::cgroup(parent.join(format!("kula-peers-{}-{name}", std::process::id())), mebibytes)
    }

    /// Reads that the device has completed for any process; `None` where the file system has no single device.
    fn device_reads(&self) -> Option<f64> {
        read(&self.device_stat).ok()?.split_whitespace().next()?.parse().ok()
    }
}

fn seconds(text: &str) -> anyhow::Result<Duration> {
    let seconds = text.parse()?;
    ensure!((0.01..=1e6).contains(&seconds), "seconds are between 0.01 and 1000000");
    Ok(Duration::from_secs_f64(seconds))
}

/// A variant's name on a command line.
fn word(variant: impl Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn commas(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
