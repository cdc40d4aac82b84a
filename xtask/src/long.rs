//! The one optimised build that all long suites share: both simulators, the crash enumeration and the fuzz targets.
//!
//! Cargo chooses features by the packages that a command names, and builds a crate once for each choice. So every command
//! here names the same packages, and a test target, which brings in the features of dev-dependencies.

use std::{path::Path, process::Command};

const SELECTION: &str = "--profile ci -p kula-sim -p kula-sim-actors -p kula-storage -p kula-fuzz \
                         --features kula-sim/mutants,kula-sim-actors/mutants";

/// Builds everything that the long suites run.
pub fn build_all(root: &Path) -> anyhow::Result<()> {
    build(root, &["--bin", "kula-sim", "--bin", "kula-sim-actors", "--test", "all", "--test", "runs"])
}

fn build(root: &Path, targets: &[&str]) -> anyhow::Result<()> {
    let fixed = ["build", "--quiet", "--test", "crash"].into_iter().chain(SELECTION.split_whitespace());
    crate::cargo(root, &fixed.chain(targets.iter().copied()).collect::<Vec<_>>(), &[])
}

/// Builds `binary`, and returns the command that runs it.
pub fn binary(root: &Path, binary: &str) -> anyhow::Result<Command> {
    build(root, &["--bin", binary])?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |target| root.join(target));
    Ok(Command::new(target.join("ci").join(binary)))
}

/// The command that builds and runs a test target, and shows what it prints.
pub fn test(target: &str) -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    command.arg("test").args(SELECTION.split_whitespace()).args(["--test", target, "--", "--nocapture"]);
    command
}
