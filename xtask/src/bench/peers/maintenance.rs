//! Latency at one fixed rate while three nodes of Kula are maintained, or one of them stalls.
//!
//! Each side has a new cluster in each round, and runs alone. One load lasts through all phases of a story.

use super::{
    Run,
    comparison::{Comparison, Measured},
    process::{Process, command},
    side::{Contender, Event, Operation, Side, Work},
    store::{Protocol, Store},
    table::{self, Series},
};
use crate::tidy::read;
use anyhow::{Context, ensure};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs::File,
    io::Write,
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

const CALM: &str = "calm";
/// The calm after a join, which tells what the fourth node itself adds on the same cores and disk.
const CALM_OF_FOUR: &str = "calm with four nodes";
/// The phase that does not count.
const BETWEEN: &str = "";
/// The time before a calm phase, in which the last work ebbs away.
const REST: Duration = Duration::from_secs(2);
const STEP_MAX: Duration = Duration::from_secs(900);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A cleanup begins 4 s after a transfer at the earliest, and `plan commit --wait` returns up to 0.5 s late.
const CLEANUP_AFTER: Duration = Duration::from_millis(3_500);
const STALL: Duration = Duration::from_millis(200);
const STALL_EVERY: Duration = Duration::from_secs(1);

/// A story gets the work of a full load, and returns the figures of its phases by name.
type Story = fn(&mut Side, Work) -> anyhow::Result<Value>;

impl Run<'_> {
    pub fn maintenance(&self) {
        self.story("gets and puts", &["repair", "backup", "join", "cleanup", CALM_OF_FOUR, "leave"], maintain);
    }

    pub fn stalls(&self) {
        self.story("gets", &["stalls"], stall);
    }

    fn story(&self, requests: &str, phases: &[&str], story: Story) {
        let work = self.driver_work(3);
        let title =
            format!("{} values of 1 KiB, {} {requests} a second through gocql", work.keys, self.moderate_rate());
        let table = Comparison::start(self, &title, table::TAIL, Vec::new(), 3);
        let mut sides: Vec<_> = self.driver_sides().filter(Contender::is_kula).map(Measured::new).collect();
        for _ in 0..self.flags.rounds {
            sides.retain_mut(|Measured { contender, series }| {
                let told = Side::start(self, with_events(contender.clone()), 1, 3).and_then(|mut side| {
                    side.patient_turn(Work { operation: Operation::Create, ..work })?;
                    story(&mut side, work)
                });
                told.map(|phases| series.turns.push(phases)).map_err(|error| self.fail(&series.label, &error)).is_ok()
            });
        }
        let phase = |name: &str| {
            Vec::from_iter(sides.iter().map(|Measured { contender, series }| {
                let turns = series.turns.iter().map(|phases| phases[name].clone()).collect();
                Measured { contender: contender.clone(), series: Series { label: series.label.clone(), turns } }
            }))
        };
        let calm = phase(CALM);
        table.print(CALM, &calm);
        for name in phases {
            let during = phase(name);
            table.rows_beside(name, &during, CALM, &calm);
            if sides.iter().any(|side| side.contender.is_peer) {
                table.print(name, &during);
            }
        }
    }
}

/// Only the log tells when a cleanup has ended.
fn with_events(mut contender: Contender) -> Contender {
    if let Store::Kula { set, .. } = &mut contender.store {
        set.extend(["log.level=info", "log.format=json", "log.mailbox_every=0s"].map(String::from));
    }
    contender
}

/// A running generator, which is told when a phase begins.
struct Load {
    generator: Process,
    calm_span: Duration,
}

impl Load {
    fn start(side: &Side, work: Work) -> anyhow::Result<Load> {
        let mut generator = side.generator(Work { is_open: true, span: STEP_MAX * 8, ..work }, 1);
        generator.arg("--phases").stdin(std::process::Stdio::piped());
        Ok(Load { generator: Process::piped(&mut generator)?, calm_span: work.span * 2 })
    }

    fn during(&mut self, name: &str, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let input = self.generator.0.stdin.as_mut().context("the input is no pipe")?;
        writeln!(input, "{name}").context("the generator has ended")?;
        step().with_context(|| name.to_string())?;
        writeln!(input, "{BETWEEN}").context("the generator has ended")
    }

    fn calm(&mut self) -> anyhow::Result<()> {
        self.without_work(CALM, self.calm_span)
    }

    fn without_work(&mut self, name: &str, span: Duration) -> anyhow::Result<()> {
        sleep(REST);
        self.during(name, || {
            sleep(span);
            Ok(())
        })
    }

    fn end(mut self) -> anyhow::Result<Value> {
        self.generator.0.stdin = None;
        let phases: Value = serde_json::from_str(&self.generator.output()?).context("the generator printed no JSON")?;
        for (name, phase) in phases.as_object().into_iter().flatten().filter(|(_, phase)| phase["errors"] != 0) {
            eprintln!("errors during {name}: {}", phase["errors_by_kind"]);
        }
        Ok(phases)
    }
}

fn stall(side: &mut Side, work: Work) -> anyhow::Result<Value> {
    side.patient_turn(Work { operation: Operation::Load, ..work })?;
    let mut load = Load::start(side, Work { operation: Operation::Get, event: Some(Event::Nothing), ..work })?;
    load.calm()?;
    let last = &mut side.last()?.process;
    load.during("stalls", || {
        for _ in 0..(work.span * 4).as_secs().max(1) {
            last.signal("STOP")?;
            sleep(STALL);
            last.signal("CONT")?;
            sleep(STALL_EVERY - STALL);
        }
        Ok(())
    })?;
    load.end()
}

fn maintain(side: &mut Side, work: Work) -> anyhow::Result<Value> {
    // The load keeps to the keys that all nodes have, or its reads and writes would do the repair's work.
    let busy = Work { keys: work.keys / 4, ..work };
    let missed = Work { first_key: busy.keys, keys: work.keys - busy.keys, ..work };
    side.patient_turn(Work { operation: Operation::Load, ..busy })?;
    load_without_last(side, missed)?;
    task(side, "flush")?;

    let mut load = Load::start(side, Work { operation: Operation::Mixed, ..busy })?;
    load.calm()?;
    let before = differences(side)?;
    load.during("repair", || task(side, "repair"))?;
    let found = differences(side)? - before;
    ensure!(found >= missed.keys, "the repair has found only {found} of {} differences", missed.keys);
    load.calm()?;
    let to = format!("--to=file://{}", side.directory.path.join("backup").display());
    load.during("backup", || operate(side, &["backup", "create", &to]).map(drop))?;
    load.calm()?;

    let _newcomer = side.start_newcomer()?;
    let joining = plan(side, "join")?;
    load.during("join", || commit(side, &joining))?;
    sleep(CLEANUP_AFTER);
    load.during("cleanup", || {
        side.servers.iter().try_for_each(|server| {
            wait(|| {
                let silence = server.log.metadata()?.modified()?.elapsed().unwrap_or_default();
                Ok(is_cleaned_up(&read(&server.log)?, silence).then_some(()))
            })
        })
    })?;
    load.without_work(CALM_OF_FOUR, load.calm_span * 3)?;
    let leaving = plan(side, "leave")?;
    load.during("leave", || commit(side, &leaving))?;
    load.end()
}

/// Writes keys that only a repair brings to the last node.
fn load_without_last(side: &mut Side, work: Work) -> anyhow::Result<()> {
    operate(side, &["keyspace", "alter", "kula_load", "--hinted-handoff=off", "--anti-entropy=off"])?;
    side.last()?.process.kill();
    let at_others = Work { operation: Operation::Load, event: Some(Event::Nothing), ..work };
    Process::piped(&mut side.generator(at_others, 0))?.output()?;
    side.last()?.restart()?;
    side.wait_until_ready()
}

/// Runs `kula ARGUMENTS` against the first node, and returns its output.
fn operate(side: &Side, arguments: &[&str]) -> anyhow::Result<String> {
    let [output, errors] = ["output", "errors"].map(|name| side.directory.path.join(name));
    // An operator's command, such as the hashing of a passphrase, would not run on the nodes' cores.
    let mut kula = command("chrt", None, None);
    kula.args(["--idle", "0"]).arg(side.contender.store.program()).args(arguments);
    kula.args(["--yes", "--output=json", "--timeout=60s"]).env("KULA_BACKUP_PASSPHRASE", "of a benchmark run");
    kula.arg(format!("--at=http://{}:{}", side.servers[0].address, Protocol::Http.port()));
    let mut process = Process::start(kula.stdout(File::create(&output)?).stderr(File::create(&errors)?))?;
    let status = wait(|| Ok(process.0.try_wait()?))?;
    let printed = read(&output)?;
    ensure!(status.success(), "kula {} ended with {status}: {} {printed}", arguments.join(" "), read(&errors)?);
    Ok(printed)
}

fn task(side: &Side, kind: &str) -> anyhow::Result<()> {
    let started: Value = serde_json::from_str(&operate(side, &[kind])?)?;
    operate(side, &["task", "watch", started["id"].as_str().context("the task has no id")?]).map(drop)
}

/// Plans a change of the fourth node as soon as the cluster knows it, and returns the plan's version.
fn plan(side: &Side, change: &str) -> anyhow::Result<String> {
    let mut planned = operate(side, &["plan", change, "n4"]);
    for _ in 0..30 {
        planned = planned.or_else(|_| {
            sleep(REST);
            operate(side, &["plan", change, "n4"])
        });
    }
    Ok(serde_json::from_str::<Value>(&planned?)?["version"].to_string())
}

fn commit(side: &Side, version: &str) -> anyhow::Result<()> {
    operate(side, &["plan", "commit", "--version", version, "--wait"]).map(drop)
}

/// The differences that the repairs of all nodes have found.
fn differences(side: &Side) -> anyhow::Result<u64> {
    let mut sum = 0;
    for server in &side.servers {
        let mut socket = TcpStream::connect((server.address, Protocol::Http.port()))?;
        socket.set_read_timeout(Some(STEP_MAX))?;
        socket.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", server.address).as_bytes())?;
        let metrics = std::io::read_to_string(socket)?;
        let count = metrics.lines().find_map(|line| line.strip_prefix("kula_repair_differences_total "));
        sum += count.context("a node has no metric of differences")?.parse::<u64>()?;
    }
    Ok(sum)
}

/// Whether each shard that has data has ended a cleanup. One with nothing to drop logs nothing, so after some `silence` of
/// the log only those count that have begun.
fn is_cleaned_up(log: &str, silence: Duration) -> bool {
    let shards = |event: &str| -> BTreeSet<String> {
        let lines = log.lines().filter(|line| line.contains(event));
        let entries = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok());
        entries.filter(|entry| entry["event"] == event).map(|entry| entry["actor"].to_string()).collect()
    };
    let ended = shards("cleanup_ended");
    !ended.is_empty() && ended.is_superset(&shards(if silence < REST { "flushed" } else { "cleanup_begun" }))
}

fn wait<T>(mut look: impl FnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        if let Some(found) = look()? {
            return Ok(found);
        }
        ensure!(began.elapsed() < STEP_MAX, "no end after {STEP_MAX:?}");
        sleep(LOOK_EVERY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cleanup_lasts_until_its_last_shard_has_ended() {
        let mut log = String::new();
        for (event, shard) in
            [("flushed", 0), ("flushed", 1), ("cleanup_ended", 1), ("cleanup_begun", 0), ("cleanup_ended", 0)]
        {
            assert!(!is_cleaned_up(&log, Duration::ZERO), "{log}");
            assert_eq!(is_cleaned_up(&log, REST), event == "cleanup_begun", "{log}");
            log += &format!("{{\"actor\":\"storage/shard/{shard}\",\"event\":\"{event}\"}}\n");
        }
        assert!(is_cleaned_up(&(log + "{\"event\":\"flushed\",\"act"), Duration::ZERO));
    }
}
