//! The commands of the long suites: both simulators, the crash enumeration and the fuzz targets.
//!
//! Cargo chooses features by the packages that a command names, and builds a crate once for each choice. So the commands
//! of short runs name the workspace and a test target, and reuse the build of `cargo test --workspace`.

use crate::cargo;
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Builds everything that the long suites run.
pub fn build_all(root: &Path) -> anyhow::Result<()> {
    build(
        root,
        &["--bin", "kula-sim", "--bin", "kula-sim-actors", "--test", "crash", "--test", "decoders", "--test", "runs"],
    )
}

fn build(root: &Path, targets: &[&str]) -> anyhow::Result<()> {
    cargo(root, &[&["build", "--quiet", "--workspace", "--test", "builds"], targets].concat(), &[])
}

/// Builds `binary`, and returns the command that runs it.
pub fn binary(root: &Path, binary: &str) -> anyhow::Result<Command> {
    build(root, &["--bin", binary])?;
    Ok(Command::new(target(root).join("debug").join(binary)))
}

/// As `binary`, in the optimised profile `soak`. That is a further build of the workspace, which pays off in a long run.
pub fn soak_binary(root: &Path, binary: &str) -> anyhow::Result<Command> {
    cargo(root, &["build", "--profile", "soak", "-p", "kula-sim", "-p", "kula-sim-actors", "--bin", binary], &[])?;
    Ok(Command::new(target(root).join("soak").join(binary)))
}

/// Builds and runs a test target, and shows what it prints.
pub fn test(root: &Path, target: &str, environment: &[(&str, String)]) -> anyhow::Result<()> {
    cargo(root, &["test", "--workspace", "--test", target, "--", "--nocapture"], environment)
}

/// The directory in which cargo builds.
pub fn target(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
