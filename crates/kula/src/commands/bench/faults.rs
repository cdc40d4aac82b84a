//! The cost of faults: sloppy quorums beside strict ones, two of five nodes killed, one of three stopped.
//!
//! A ratio compares phases of one run that follow each other, so a busy machine shows on both sides; it is the median of
//! several turns. Failures are counted over all turns, and of waits the longest is reported. Clients use only nodes
//! that stay. Beside faults they keep to a schedule, so the latency of a delayed request counts from when it was due.

use super::{
    cluster::OwnCluster,
    generator::{EVENT_MAX, Load, Mix, Shape, make_table},
    report::{Phase, count, write},
};
use crate::{
    cli::{BenchFaults, Global, Output},
    client::Client,
    cluster::{Cluster, ClusterError, Member, client, state_of},
    print,
};
use anyhow::{Context, ensure};
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::{thread::sleep, time::Duration};
use tokio::runtime::Runtime;

/// Load beside faults, as a share of the puts that the healthy cluster took: the nodes that stay must carry it.
const RATE_SHARE: f64 = 0.25;
/// The longest that a fault may go unnoticed. The load beside it ends later.
const NOTICED_MAX: Duration = Duration::from_secs(30);
/// The longest that hints may take to reach a node that is back.
const HEALED_MAX: Duration = Duration::from_secs(60);
/// Between two looks at what nodes see.
const LOOK_EVERY: Duration = Duration::from_millis(20);

const _: () = assert!(NOTICED_MAX.as_secs() < EVENT_MAX.as_secs());

/// A fault of one node.
type InjectFault = fn(&Cluster, &Member) -> Result<(), ClusterError>;

/// A cluster under load.
struct Stage<'a> {
    own: OwnCluster,
    runtime: Runtime,
    wanted: &'a BenchFaults,
    global: &'a Global,
}

/// One figure: a value of the phase `measured`, divided by that of the phase `beside` if there is one.
struct Figure {
    key: &'static str,
    what: &'static str,
    goal: &'static str,
    value: fn(&Phase) -> f64,
    measured: &'static str,
    beside: Option<&'static str>,
    over: Aggregation,
}

/// The function that combines the values of all turns into one figure.
#[derive(Clone, Copy)]
enum Aggregation {
    Median,
    Longest,
    Sum,
    /// The mean, in which each request weighs the same.
    Share,
}

#[rustfmt::skip]
const FIGURES: [Figure; 13] = [
    ratio("sloppy_put_rate_ratio", "puts a second, sloppy / strict", "≥ 0.95", Phase::per_second, ["sloppy put", "strict put"]),
    ratio("sloppy_get_rate_ratio", "gets a second, sloppy / strict", "≥ 0.95", Phase::per_second, ["sloppy get", "strict get"]),
    ratio("sloppy_put_cpu_ratio", "CPU of a put, sloppy / strict", "-", cpu_us, ["sloppy put", "strict put"]),
    ratio("sloppy_get_cpu_ratio", "CPU of a get, sloppy / strict", "-", cpu_us, ["sloppy get", "strict get"]),
    plain("killed_unnoticed_failed_percent", "two of five killed: % of writes that fail until it is noticed", "< 0.5", failed_percent, "killed, unnoticed put", Aggregation::Share),
    plain("killed_unnoticed_count", "two of five killed: all writes until it is noticed", "-", requests, "killed, unnoticed put", Aggregation::Sum),
    plain("killed_noticed_failed_count", "two of five killed: writes that fail afterwards", "0", failed_count, "killed, noticed put", Aggregation::Sum),
    plain("killed_noticed_after_s", "two of five killed: seconds until all others have noticed", "-", wall_s, "killed, unnoticed put", Aggregation::Longest),
    ratio("stopped_unnoticed_put_p99_ratio", "p99 of puts, one of three stopped / healthy, until it is noticed", "≤ 2", p99_us, ["stopped, unnoticed put", "healthy put"]),
    ratio("stopped_noticed_put_p99_ratio", "p99 of puts, one of three stopped / healthy, afterwards", "≤ 2", p99_us, ["stopped, noticed put", "healthy put"]),
    ratio("stopped_unnoticed_get_p99_ratio", "p99 of gets, one of three stopped / healthy, until it is noticed", "≤ 2", p99_us, ["stopped, unnoticed get", "healthy get"]),
    ratio("stopped_noticed_get_p99_ratio", "p99 of gets, one of three stopped / healthy, afterwards", "≤ 2", p99_us, ["stopped, noticed get", "healthy get"]),
    plain("stopped_noticed_after_s", "one of three stopped: seconds until both others have noticed", "-", wall_s, "stopped, unnoticed put", Aggregation::Longest),
];

pub fn run(wanted: &BenchFaults, global: &Global) -> anyhow::Result<()> {
    ensure!(wanted.turns > 0, "--turns is at least 1");
    let three = Stage::start(3, wanted, global)?;
    let mut phases = three.strict_and_sloppy()?;
    let taken = median(&values(&phases, "strict put", Phase::per_second));
    let rate = wanted.rate.unwrap_or(taken * RATE_SHARE);
    phases.extend(three.one_stopped(rate)?);
    drop(three);
    phases.extend(Stage::start(5, wanted, global)?.two_killed(rate)?);

    let title = format!(
        "3 and 5 nodes, 3 copies, QUORUM, {} connections, {} B values, {} keys, median of {} turns; beside faults {rate:.0}/s",
        wanted.connections, wanted.value_bytes, wanted.keys, wanted.turns
    );
    let figures: serde_json::Map<String, Value> =
        FIGURES.iter().map(|figure| (figure.key.to_string(), json!(figure.of(&phases)))).collect();
    let json = json!({
        "title": title, "rate_per_second": rate, "figures": figures,
        "phases": phases.iter().map(Phase::json).collect::<Vec<_>>(),
    });
    if global.output == Output::Json {
        outln!("{json}");
    } else {
        outln!("{title}\n{}", page(&phases));
    }
    write(&json, wanted.json.as_deref())
}

impl<'a> Stage<'a> {
    fn start(nodes: u32, wanted: &'a BenchFaults, global: &'a Global) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Stage { own: OwnCluster::start(nodes, &[])?.0, runtime, wanted, global })
    }

    /// Load on a keyspace of this mode through all but the last `spared` nodes. Every key is there.
    fn load(&self, mode: &str, spared: usize, rate: Option<f64>) -> anyhow::Result<Load> {
        let mut nodes: Vec<String> = self.own.members().iter().map(Member::url).collect();
        nodes.truncate(nodes.len() - spared);
        let client = Client::new(&Global { at: nodes[0].clone(), ..self.global.clone() })?;
        let keyspace = json!({ "name": mode, "mode": mode }).to_string();
        let created =
            client.ask("POST", "/v1/keyspaces", &[("Content-Type", "application/json")], keyspace.as_bytes())?;
        ensure!(created.status < 300 || created.status == 409, "no keyspace: {}", client.problem(&created));
        let table = format!("{mode}.lww");
        make_table(&nodes[0], &table, self.global)?;
        let load = Load::new(&Shape {
            nodes,
            table,
            consistency: "quorum".into(),
            connections: self.wanted.connections,
            keys: self.wanted.keys,
            value_bytes: self.wanted.value_bytes,
            rate,
        })?;
        self.runtime.block_on(load.fill())?;
        Ok(load)
    }

    /// Closed loops on both keyspaces in turns; every other turn begins with the other one.
    fn strict_and_sloppy(&self) -> anyhow::Result<Vec<Phase>> {
        let (strict, sloppy) = (self.load("strict", 0, None)?, self.load("sloppy", 0, None)?);
        let (pids, mut phases) = (self.own.pids(), Vec::new());
        for turn in 0..self.wanted.turns {
            let mut order = [("strict", &strict), ("sloppy", &sloppy)];
            order.rotate_left(turn % 2);
            for (mix, (mode, load)) in [Mix::Put, Mix::Get].into_iter().flat_map(|mix| order.map(|load| (mix, load))) {
                phases.push(named(mode, self.runtime.block_on(load.measure(mix, self.wanted.span, &pids))?));
            }
        }
        Ok(phases)
    }

    /// Runs one load on the healthy cluster, and again while its last node stands still.
    fn one_stopped(&self, rate: f64) -> anyhow::Result<Vec<Phase>> {
        let load = self.load("strict", 1, Some(rate))?;
        let mut phases = Vec::new();
        for mix in (0..self.wanted.turns).flat_map(|_| [Mix::Put, Mix::Get]) {
            phases.push(named("healthy", self.runtime.block_on(load.measure(mix, self.wanted.span, &[]))?));
            let [unnoticed, noticed] = self.struck(&load, mix, 1, Cluster::pause)?;
            phases.extend([named("stopped, unnoticed", unnoticed), named("stopped, noticed", noticed)]);
            self.heal()?;
        }
        Ok(phases)
    }

    /// Puts through the other nodes while the last two are killed.
    fn two_killed(&self, rate: f64) -> anyhow::Result<Vec<Phase>> {
        let load = self.load("sloppy", 2, Some(rate))?;
        let mut phases = Vec::new();
        for _ in 0..self.wanted.turns {
            let kill: InjectFault = |cluster, member| cluster.kill(member).map(drop);
            let [unnoticed, noticed] = self.struck(&load, Mix::Put, 2, kill)?;
            phases.extend([named("killed, unnoticed", unnoticed), named("killed, noticed", noticed)]);
            self.heal()?;
        }
        Ok(phases)
    }

    /// Load while the last `gone` nodes are struck: until all others have noticed, and for a span after that.
    fn struck(&self, load: &Load, mix: Mix, gone: usize, strike: InjectFault) -> anyhow::Result<[Phase; 2]> {
        let cluster = self.own.cluster()?;
        let (others, gone) = cluster.members().split_at(cluster.members().len() - gone);
        std::thread::scope(|scope| {
            let (tell, told) = tokio::sync::oneshot::channel();
            scope.spawn(move || {
                let struck = gone.iter().try_for_each(|member| strike(cluster, member)).map_err(anyhow::Error::from);
                // The receiver is gone if the load has failed.
                tell.send(struck.and_then(|()| wait_noticed(others, gone))).ok();
            });
            let noticed = async { told.await.context("the watch broke off")? };
            self.runtime.block_on(load.around(mix, self.wanted.span, noticed))
        })
    }

    /// Brings all nodes back and waits until they have what they missed, so that every turn begins alike.
    fn heal(&self) -> anyhow::Result<()> {
        let cluster = self.own.cluster()?;
        cluster.up()?;
        let clients: Vec<Client> = cluster.members().iter().map(client).collect();
        wait_until(HEALED_MAX, "the hints are delivered", || clients.iter().all(owes_nothing))
    }
}

fn owes_nothing(node: &Client) -> bool {
    let hints = node.expect("GET", "/v1/hints", &[], b"").and_then(|answer| answer.json(&node.at));
    hints.is_ok_and(|hints| hints["total"] == 0)
}

/// Waits until each of `others` suspects these nodes or has them down: no request waits for them from then on.
fn wait_noticed(others: &[Member], gone: &[Member]) -> anyhow::Result<()> {
    let others: Vec<Client> = others.iter().map(client).collect();
    let is_out = |state: Option<String>| state.is_some_and(|state| ["suspect", "down"].contains(&state.as_str()));
    let has_noticed = |other: &Client| gone.iter().all(|member| is_out(state_of(other, &member.name)));
    wait_until(NOTICED_MAX, "the fault is noticed", || others.iter().all(has_noticed))
}

fn wait_until(most: Duration, what: &str, mut holds: impl FnMut() -> bool) -> anyhow::Result<()> {
    let began = now();
    while !holds() {
        ensure!(began.elapsed() < most, "waited {most:?} until {what}");
        sleep(LOOK_EVERY);
    }
    Ok(())
}

/// `strict put`.
fn named(whose: &str, phase: Phase) -> Phase {
    Phase { name: format!("{whose} {}", phase.name), ..phase }
}

const fn ratio(
    key: &'static str,
    what: &'static str,
    goal: &'static str,
    value: fn(&Phase) -> f64,
    [measured, beside]: [&'static str; 2],
) -> Figure {
    Figure { key, what, goal, value, measured, beside: Some(beside), over: Aggregation::Median }
}

const fn plain(
    key: &'static str,
    what: &'static str,
    goal: &'static str,
    value: fn(&Phase) -> f64,
    measured: &'static str,
    over: Aggregation,
) -> Figure {
    Figure { key, what, goal, value, measured, beside: None, over }
}

impl Figure {
    /// The figure of each turn.
    fn turns(&self, phases: &[Phase]) -> Vec<f64> {
        let measured = values(phases, self.measured, self.value);
        let Some(beside) = self.beside else { return measured };
        measured
            .into_iter()
            .zip(values(phases, beside, self.value))
            .map(|(measured, beside)| measured / beside)
            .collect()
    }

    fn of(&self, phases: &[Phase]) -> f64 {
        let turns = self.turns(phases);
        match self.over {
            Aggregation::Median => median(&turns),
            Aggregation::Longest => turns.into_iter().fold(0.0, f64::max),
            Aggregation::Sum => turns.iter().sum(),
            Aggregation::Share => {
                let weights = values(phases, self.measured, requests);
                let sum: f64 = turns.iter().zip(&weights).map(|(turn, weight)| turn * weight).sum();
                sum / weights.iter().sum::<f64>()
            }
        }
    }
}

fn page(phases: &[Phase]) -> String {
    let shown = |value: f64| format!("{value:.2}").trim_end_matches('0').trim_end_matches('.').to_string();
    let row = |figure: &Figure| {
        let turns: Vec<String> = figure.turns(phases).into_iter().map(shown).collect();
        vec![figure.what.into(), figure.goal.into(), shown(figure.of(phases)), turns.join("  ")]
    };
    let mut page = print::table(&["FIGURE", "GOAL", "MEASURED", "TURNS"], FIGURES.iter().map(row).collect());
    for phase in phases {
        for (kind, count) in &phase.errors {
            page.push_str(&format!("\n{}: {count} × {kind}", phase.name));
        }
    }
    page
}

/// The value of each phase of this name.
fn values(phases: &[Phase], name: &str, value: fn(&Phase) -> f64) -> Vec<f64> {
    phases.iter().filter(|phase| phase.name == name).map(value).collect()
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
    f64::midpoint(middle(sorted.len().saturating_sub(1) / 2), middle(sorted.len() / 2))
}

fn p99_us(phase: &Phase) -> f64 {
    count(phase.latency.value_at_quantile(0.99))
}

fn cpu_us(phase: &Phase) -> f64 {
    phase.node_cpu_us().unwrap_or(f64::NAN)
}

fn wall_s(phase: &Phase) -> f64 {
    phase.wall.as_secs_f64()
}

fn failed_count(phase: &Phase) -> f64 {
    count(phase.error_count())
}

fn requests(phase: &Phase) -> f64 {
    count(phase.operations + phase.error_count())
}

fn failed_percent(phase: &Phase) -> f64 {
    100.0 * failed_count(phase) / requests(phase).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::bench::report::histogram;
    use std::collections::BTreeMap;

    fn phase(name: &str, operations: u64, failed: u64, latency_us: u64) -> Phase {
        let mut latency = histogram().unwrap();
        latency.record_n(latency_us, operations).unwrap();
        let errors = if failed > 0 { BTreeMap::from([("504 K0302".to_string(), failed)]) } else { BTreeMap::new() };
        let wall = Duration::from_secs(2);
        Phase { name: name.into(), operations, errors, wall, latency, node: None, client: None }
    }

    fn measured(key: &str, phases: &[Phase]) -> f64 {
        let figure = FIGURES.iter().find(|figure| figure.key == key).unwrap();
        figure.of(phases)
    }

    #[test]
    fn a_ratio_is_the_median_of_its_turns_and_failures_count_over_all() {
        let phases = [
            phase("strict put", 1000, 0, 10),
            phase("sloppy put", 900, 0, 10),
            phase("sloppy put", 990, 0, 10),
            phase("strict put", 1000, 0, 10),
            phase("strict put", 100, 0, 10),
            phase("sloppy put", 200, 0, 10),
            phase("healthy get", 500, 0, 100),
            phase("stopped, noticed get", 500, 0, 150),
            phase("killed, unnoticed put", 396, 4, 10),
            phase("killed, unnoticed put", 1200, 0, 10),
            phase("killed, noticed put", 400, 1, 10),
            phase("killed, noticed put", 400, 0, 10),
        ];
        assert_eq!(measured("sloppy_put_rate_ratio", &phases), 0.99);
        assert_eq!(measured("stopped_noticed_get_p99_ratio", &phases), 1.5);
        assert_eq!(measured("killed_unnoticed_failed_percent", &phases), 0.25);
        assert_eq!(measured("killed_unnoticed_count", &phases), 1600.0);
        assert_eq!(measured("killed_noticed_failed_count", &phases), 1.0);
        assert_eq!(measured("killed_noticed_after_s", &phases), 2.0);
        let page = page(&phases);
        assert!(page.contains("≥ 0.95  0.99      0.9  0.99  2"), "{page}");
        assert!(page.ends_with("killed, noticed put: 1 × 504 K0302"), "{page}");
    }

    #[test]
    fn every_figure_has_its_own_key_and_a_unit_in_it() {
        let units = ["_ratio", "_percent", "_count", "_s"];
        for (index, figure) in FIGURES.iter().enumerate() {
            assert!(units.iter().any(|unit| figure.key.ends_with(unit)), "{}", figure.key);
            assert!(FIGURES[..index].iter().all(|other| other.key != figure.key), "{}", figure.key);
        }
    }
}
