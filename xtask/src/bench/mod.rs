//! `cargo xtask bench`: Kula beside other stores, which neither tests nor CI build or start.

mod digits;
mod peers;

use clap::Subcommand;
use std::path::Path;

#[derive(Subcommand)]
pub enum Bench {
    /// Kula beside Redis, Cassandra, another Kula and embedded engines, in turns (bench/README.md)
    Peers(Box<peers::Peers>),
    /// Kula's storage engine beside fjall and RocksDB (bench/peers/README.md); --engines kula,fjall,rocksdb builds in RocksDB
    #[command(disable_help_flag = true)]
    Storage {
        /// Passed on to the bench; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

impl Bench {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        match self {
            Bench::Peers(peers) => peers.run(root),
            Bench::Storage { arguments } => storage(root, arguments),
        }
    }
}

/// Builds and runs the workspace `bench/peers`.
fn storage(root: &Path, arguments: &[String]) -> anyhow::Result<()> {
    let mut run = vec!["run", "--quiet", "--release", "--manifest-path", "bench/peers/Cargo.toml"];
    if arguments.iter().any(|argument| argument.contains("rocksdb")) {
        run.extend(["--features", "rocksdb"]);
    }
    run.push("--");
    run.extend(arguments.iter().map(String::as_str));
    super::cargo(root, &run, &[])
}
