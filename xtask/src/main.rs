//! `cargo xtask`: the project's own chores. Each subcommand is one file.

mod actors;
mod applications;
mod bench;
mod cluster;
mod deny;
mod differential;
mod drivers;
mod figures;
mod long;
mod page;
mod promises;
mod released;
mod sim;
mod test;
mod tidy;
mod walkthrough;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use std::{
    ffi::OsString,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// The project's own chores.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// Build and run all tests of the workspace, and print one summary
    Test,
    /// Check the house: layer order, purity of machines, forbidden calls, headers, READMEs, pages
    Tidy,
    /// Check licences, bans and sources of all dependencies, by deny.toml
    Dependencies,
    /// Look for known holes in all dependencies; fetches the advisory database
    Advisories {
        /// Only warn if the advisories cannot be read. One that is read and has neither a fix nor a reason still fails
        #[arg(long)]
        if_readable: bool,
    },
    /// Make a crate with an actor and add it to every node
    NewActor(actors::NewActor),
    /// Delete the crate of an added actor and the lines that connect it
    RemoveActor { name: String },
    /// Accept every snapshot that the tests now print; read the difference before you commit it
    Bless {
        /// Only this package
        #[arg(short, long)]
        package: Option<String>,
    },
    /// Crash the storage engine at every point of a recorded workload and recover it
    Crash {
        /// The full size, as in deploy/test --all: at least 50,000 distinct images
        #[arg(long = "full", alias = "ci")]
        ci: bool,
        /// How many distinct images
        #[arg(long, default_value_t = 10_000, conflicts_with = "ci")]
        images: u64,
    },
    /// Run whole simulated clusters from seeds, and judge what they did
    Sim(sim::Sim),
    /// Feed any bytes to every decoder
    Fuzz {
        /// The full size, as in deploy/test --all: 400,000 inputs a target
        #[arg(long = "full", alias = "ci")]
        ci: bool,
        /// How many inputs a target
        #[arg(long, default_value_t = 100_000, conflicts_with = "ci")]
        inputs: u64,
    },
    /// Build what crash, sim and fuzz run, so that they start at once
    BuildLong,
    /// Run Cassandra's drivers and cqlsh against three nodes
    Drivers(drivers::Drivers),
    /// Run Temporal, Spring Data, cqlengine, LangChain and Spark against three nodes
    Applications(applications::Applications),
    /// Test the operations page in Chromium, and keep screenshots
    Page(page::Page),
    /// Send the same random statements to Kula and to a running Cassandra, and compare the answers
    Differential(differential::Differential),
    /// Measure Kula beside other stores
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Compile each release's actor template, example actors and client examples against this checkout
    Released,
    /// Write docs/internals/promises.md from the marks in tests
    Promises,
    /// Run every command of a page as a newcomer would; what it prints must be what the page shows
    Walkthrough {
        /// The page, from the checkout's root
        page: PathBuf,
    },
}

/// Crash images of a run at full size.
const CRASH_IMAGES_CI: u64 = 50_000;
/// Inputs a fuzz target in a run at full size.
const FUZZ_INPUTS_CI: u64 = 400_000;

/// Prefixes of the variables in which `cargo run` describes the package that it runs.
const PACKAGE_VARIABLES: [&str; 2] = ["CARGO_MANIFEST_", "CARGO_PKG_"];

fn main() -> ExitCode {
    match drop_package_variables().and_then(|()| run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Starts this program again without [`PACKAGE_VARIABLES`], if any of them is set.
///
/// The build script of `ring` watches these variables. A cargo that inherits them rebuilds `ring` and every crate above
/// it, and the next cargo in a plain shell rebuilds all of that once more.
fn drop_package_variables() -> anyhow::Result<()> {
    let is_of_package = |name: &OsString| PACKAGE_VARIABLES.iter().any(|p| name.to_string_lossy().starts_with(p));
    let inherited: Vec<OsString> = std::env::vars_os().map(|(name, _)| name).filter(is_of_package).collect();
    if inherited.is_empty() {
        return Ok(());
    }
    let mut again = Command::new(std::env::current_exe().context("xtask cannot find its own binary")?);
    for name in inherited {
        again.env_remove(name);
    }
    Err(again.args(std::env::args_os().skip(1)).exec()).context("xtask could not start itself again")
}

fn run() -> anyhow::Result<()> {
    let root = root();
    match Arguments::parse().chore {
        Chore::Test => test::run(&root),
        Chore::Tidy => {
            let faults = tidy::faults(&root)?;
            for fault in &faults {
                println!("{fault}");
            }
            if !faults.is_empty() {
                bail!("{} things are not in order", faults.len());
            }
            println!("tidy: the house is in order");
            Ok(())
        }
        Chore::NewActor(new) => actors::add(&root, &new),
        Chore::RemoveActor { name } => actors::remove(&root, &name),
        Chore::Dependencies => deny::dependencies(&root),
        Chore::Advisories { if_readable } => deny::advisories(&root, if_readable),
        Chore::Bless { package } => {
            let scope = match &package {
                Some(package) => vec!["-p", package],
                None => vec!["--workspace"],
            };
            cargo(&root, &[&["test", "--quiet"], scope.as_slice()].concat(), &[("INSTA_UPDATE", "always".into())])
        }
        Chore::Crash { ci, images } => {
            let images = if ci { CRASH_IMAGES_CI } else { images };
            long::test(&root, "crash", &[("KULA_CRASH_IMAGES", images.to_string())])
        }
        Chore::Walkthrough { page } => walkthrough::run(&root, &page),
        Chore::BuildLong => long::build_all(&root),
        Chore::Drivers(drivers) => drivers.run(&root),
        Chore::Applications(applications) => applications.run(&root),
        Chore::Page(page) => page.run(&root),
        Chore::Differential(differential) => differential.run(&root),
        Chore::Released => released::run(&root),
        Chore::Promises => promises::run(&root),
        Chore::Bench(bench) => bench.run(&root),
        Chore::Sim(sim) => sim.run(&root),
        Chore::Fuzz { ci, inputs } => {
            let inputs = if ci { FUZZ_INPUTS_CI } else { inputs };
            long::test(&root, "decoders", &[("KULA_FUZZ_INPUTS", inputs.to_string())])
        }
    }
}

fn cargo_command(root: &Path) -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    command.current_dir(root);
    command
}

fn cargo(root: &Path, arguments: &[&str], environment: &[(&str, String)]) -> anyhow::Result<()> {
    let mut command = cargo_command(root);
    command.args(arguments);
    for (name, value) in environment {
        command.env(name, value);
    }
    let status = command.status().context("cargo did not start")?;
    if status.success() { Ok(()) } else { bail!("cargo {} ended with {status}", arguments.join(" ")) }
}

/// The checkout that this chore was built from.
fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().unwrap_or(manifest).to_path_buf()
}
