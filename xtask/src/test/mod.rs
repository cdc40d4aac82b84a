//! `cargo xtask test`: the tests of `cargo test --workspace`, two binaries at a time, with one summary (ADR 0025).

pub mod deferred;
mod level;
mod summary;

use crate::{cargo_command, figures, long, tidy};
use anyhow::{Context, ensure};
use deferred::Deferred;
use level::Level;
use serde_json::Value;
use std::{
    fs::File,
    path::Path,
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    time::Instant,
};
use summary::{Outcome, Summary};

/// Test binaries that run at once. The real-process tests mostly wait, and the other lane uses the cores meanwhile.
const LANES: usize = 2;
const PROCESSES: &str = "kula-processes";
/// The longest suites. They start first, so that no lane is left alone with one of them at the end.
const LONGEST: [&str; 6] = [PROCESSES, "sim-runs", "coordinator-lib", "cql-lib", "sim-actors-seeds", "repair-lib"];
/// The packages whose documentation has examples. CI asks rustdoc about all, which takes half a second for each.
const WITH_EXAMPLES: [&str; 3] = ["--package=kula-client", "--package=kula-cql-protocol", "--package=kula-sim-actors"];
/// Real-process tests that run at once. They keep two cores busy, and more would only make their nodes miss deadlines.
const PROCESS_THREADS: &str = "4";

/// A test binary, or all documentation tests.
struct Suite {
    name: String,
    command: Command,
    /// Number of its tests that are left to a higher level.
    deferred: usize,
}

pub fn run(root: &Path) -> anyhow::Result<()> {
    let level = Level::of_this_run().map_err(anyhow::Error::msg)?;
    let mut suites = build(root)?;
    let place = |suite: &Suite| LONGEST.iter().position(|name| *name == suite.name).unwrap_or(LONGEST.len());
    suites.sort_by_key(|suite| (place(suite), suite.name.clone()));
    let mut command = cargo_command(root);
    command.args(["test", "--locked", "--doc", "--no-fail-fast"]);
    if level > Level::Test {
        command.arg("--workspace");
    } else {
        command.args(WITH_EXAMPLES);
    }
    defer(&mut suites, &Deferred::parse(&deferred::read(root, &deferred::FILES[level as usize..])?))?;
    suites.push(Suite { name: "documentation".into(), command, deferred: 0 });

    let (queue, logs) = (Mutex::new(suites.into_iter()), long::target(root).join("test-logs"));
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let lane = || std::iter::from_fn(next).map(|suite| suite.run(&logs)).collect::<Vec<_>>();
    let outcomes: anyhow::Result<Vec<Outcome>> = std::thread::scope(|scope| {
        let lanes = [(); LANES].map(|()| scope.spawn(lane));
        lanes
            .into_iter()
            .flat_map(|lane| lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    let summary = Summary(outcomes?);
    println!("\n{summary}");
    ensure!(summary.has_passed(), "tests failed; the output of each suite is in {}", logs.display());
    Ok(())
}

fn defer(suites: &mut [Suite], deferred: &Deferred<'_>) -> anyhow::Result<()> {
    for name in deferred.suites() {
        ensure!(suites.iter().any(|suite| suite.name == name), "a list of slow tests names the unknown suite {name:?}");
    }
    for suite in suites {
        let tests = deferred.of_suite(&suite.name);
        suite.command.arg("--exact").args(tests.iter().flat_map(|test| ["--skip", test]));
        suite.deferred = tests.len();
    }
    Ok(())
}

/// Builds all test binaries. Cargo names them, so none of an earlier build is ever run.
fn build(root: &Path) -> anyhow::Result<Vec<Suite>> {
    let arguments =
        ["test", "--workspace", "--locked", "--tests", "--no-run", "--message-format=json-render-diagnostics"];
    let built = cargo_command(root).args(arguments).stderr(Stdio::inherit()).output().context("cargo did not start")?;
    ensure!(built.status.success(), "the tests do not build");
    let messages = serde_json::Deserializer::from_slice(&built.stdout).into_iter().collect::<Result<Vec<Value>, _>>();
    let suites: Vec<Suite> = messages.context("cargo's messages are not JSON")?.iter().filter_map(Suite::of).collect();
    ensure!(suites.iter().any(|suite| suite.name == PROCESSES), "cargo has not built {PROCESSES}");
    Ok(suites)
}

impl Suite {
    /// The test binary that a message of cargo announces; None for any other message.
    fn of(message: &Value) -> Option<Suite> {
        let executable = message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let package = Path::new(message["manifest_path"].as_str()?).parent()?;
        let target = &message["target"];
        let part = if target["kind"][0] == "test" { &target["name"] } else { &target["kind"][0] };
        let name = format!("{}-{}", package.file_name()?.display(), part.as_str()?);
        // Nodes have deadlines in real time, so the other suites get only the CPU that they leave.
        let mut command = Command::new("nice");
        command.args(["-n", if name == PROCESSES { "0" } else { "19" }, executable]);
        command.current_dir(package).env("CARGO_MANIFEST_DIR", package);
        if name == PROCESSES {
            command.args(["--test-threads", PROCESS_THREADS]);
        }
        Some(Suite { name, command, deferred: 0 })
    }

    /// Runs the suite with its output in a file below `logs`, and shows that output if it fails.
    #[allow(clippy::disallowed_methods, reason = "a chore keeps logs and reports real time")]
    fn run(mut self, logs: &Path) -> anyhow::Result<Outcome> {
        let (began, path) = (Instant::now(), logs.join(format!("{}.log", self.name)));
        figures::write(&path, "")?;
        let log = File::options().append(true).open(&path)?;
        let status = self.command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status();
        let status = status.with_context(|| format!("{} did not start", self.name))?;
        let printed = tidy::read(&path)?;
        if !status.success() {
            println!("{printed}");
        }
        let outcome = Outcome::read(self.name, &printed, status.success(), began.elapsed()).deferring(self.deferred);
        println!("{outcome}");
        Ok(outcome)
    }
}
