//! The flags.

use crate::engines::EngineName;
use clap::{Args, Parser, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Measure Kula's storage engine beside other embedded stores
#[derive(Parser)]
#[command(name = "cargo xtask bench storage", args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub compare: Compare,
}

#[derive(Subcommand)]
pub enum Command {
    /// One engine alone in this process, for profilers; prints a line of JSON for each phase
    Measure(Measure),
}

#[derive(Args)]
pub struct Compare {
    /// Engines, with commas between them; the default is all that are built in
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    pub engines: Vec<EngineName>,
    /// How many records; without this and --value-bytes 500,000 of 1,000 B, and then 2,000,000 of 100 B
    #[arg(long, requires = "value_bytes", value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    pub records: Option<u64>,
    /// Bytes of a value
    #[arg(long, requires = "records", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub value_bytes: Option<u32>,
    /// A tenth of the data
    #[arg(long)]
    pub quick: bool,
    /// How often each engine runs, in turns; the figures are medians
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=99))]
    pub rounds: u8,
    /// Write all figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    #[command(flatten)]
    pub run: Run,
}

#[derive(Args)]
pub struct Measure {
    #[arg(long)]
    pub engine: EngineName,
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    pub records: u64,
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub value_bytes: u32,
    #[command(flatten)]
    pub run: Run,
}

#[derive(Args, Clone)]
pub struct Run {
    /// Seconds of each phase that has no end of its own
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,
    /// Size of the cache of blocks, in MiB
    #[arg(long, default_value_t = 256, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    pub cache_mebibytes: u32,
    /// Phases, with commas between them, in the order in which they run
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', default_values_t = PHASES)]
    pub phases: Vec<Phase>,
    /// Directory of the data during the run; the default is beside the program
    #[arg(long, value_name = "DIR")]
    pub directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Write each record once, in random order
    Load,
    /// Flush, and wait until nothing is merged any more
    Settle,
    /// Get any record
    GetUniform,
    /// Get some records far more often than others
    GetZipf,
    /// Get keys that are not there
    GetAbsent,
    /// Read 50 records in the order of their keys
    Scan,
    /// Write half as many records again
    Overwrite,
    /// Close the store with writes in its log, open it and get a record
    Reopen,
    /// 64 writers, each of which waits until its write is on stable storage
    SyncedWriters,
}

const PHASES: [Phase; 11] = [
    Phase::Load,
    Phase::Settle,
    Phase::GetUniform,
    Phase::GetZipf,
    Phase::GetAbsent,
    Phase::Scan,
    Phase::Overwrite,
    Phase::Settle,
    Phase::GetUniform,
    Phase::SyncedWriters,
    Phase::Reopen,
];

impl Phase {
    /// Whether it changes what lies on the disk.
    pub fn writes(self) -> bool {
        match self {
            Phase::Load | Phase::Settle | Phase::Overwrite | Phase::SyncedWriters => true,
            Phase::GetUniform | Phase::GetZipf | Phase::GetAbsent | Phase::Scan | Phase::Reopen => false,
        }
    }
}

impl std::fmt::Display for Phase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
