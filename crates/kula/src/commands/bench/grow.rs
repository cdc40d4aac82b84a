//! Nodes join and leave a cluster of three: first while it is idle, then at half of the load that it can take.

use super::{
    cluster::OwnCluster,
    load::{Load, Mix, Shape, make_table},
    report::{Phase, page, write},
};
use crate::{
    cli::{BenchGrow, Global},
    cluster::{Cluster, Member, client},
    print,
};
use anyhow::Context;
use kula_types::span::{micros, micros_text};
use serde_json::{Value, json};
use std::time::Duration;

/// The part of the measured load at which nodes join and leave.
const LOAD: f64 = 0.5;

pub fn run(wanted: &BenchGrow, global: &Global) -> anyhow::Result<()> {
    let (mut own, _) = OwnCluster::start(3, &wanted.set)?;
    let nodes: Vec<String> = own.members().iter().map(Member::url).collect();
    make_table(&nodes[0], &wanted.table, global)?;
    let load = |rate| {
        Load::new(&Shape {
            nodes: nodes.clone(),
            table: wanted.table.clone(),
            consistency: "quorum".into(),
            connections: wanted.connections,
            keys: wanted.keys,
            value_bytes: wanted.value_bytes,
            rate,
        })
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let full = load(None)?;
    runtime.block_on(full.fill())?;

    let joined = own.of_size(4)?;
    let idle_join = joined.up()?.took;
    let newcomer_bytes = load_of(joined.members().last().context("a cluster has nodes")?)?;
    own.replace(joined);
    own.replace(resized(own.of_size(3)?)?);

    let pids = own.pids();
    let peak = runtime.block_on(full.phase(Mix::Mixed, wanted.span, &pids))?;
    let half = load(Some(peak.per_second() * LOAD))?;
    let before = runtime.block_on(half.measure(Mix::Mixed, wanted.span, &pids))?;
    let mut phases = vec![named("peak", peak), named("half load", before)];
    for (size, name) in [(5, "3 to 5 nodes"), (3, "5 to 3 nodes")] {
        let cluster = own.of_size(size)?;
        let mut now_up = None;
        let change = async {
            now_up = Some(tokio::task::spawn_blocking(|| resized(cluster)).await??);
            Ok(())
        };
        let [during, after] = runtime.block_on(half.around(Mix::Mixed, wanted.span, change))?;
        own.replace(now_up.context("the cluster is up")?);
        phases.extend([named(name, during), named("afterwards", after)]);
    }

    let title = format!(
        "3 nodes, {} keys of {} B, half of the requests gets and half puts at QUORUM, {} connections",
        wanted.keys, wanted.value_bytes, wanted.connections
    );
    outln!("{title}\n{}", page(&phases));
    let rate = (u128::from(newcomer_bytes) * 1_000_000).checked_div(u128::from(micros(idle_join))).unwrap_or(0);
    outln!(
        "a fourth node joins the idle cluster: {} within {}, {}/s",
        print::bytes(newcomer_bytes),
        micros_text(micros(idle_join)),
        print::bytes(u64::try_from(rate).unwrap_or(u64::MAX))
    );
    let p99 = |phase: &Phase| Duration::from_micros(phase.latency.value_at_quantile(0.99)).as_secs_f64();
    let ratios = [2, 4].map(|at| p99(&phases[at]) / p99(&phases[1]));
    outln!("p99 while nodes join: {:.2} of before; while they leave: {:.2}", ratios[0], ratios[1]);
    let figures = json!({
        "title": title, "idle_join_us": micros(idle_join), "newcomer_bytes": newcomer_bytes, "p99_of_before": ratios,
        "phases": phases.iter().map(Phase::json).collect::<Vec<_>>(),
    });
    write(&figures, wanted.json.as_deref())
}

fn named(name: &str, phase: Phase) -> Phase {
    Phase { name: name.into(), ..phase }
}

/// The cluster, once it has its size and the data is where it belongs.
fn resized(cluster: Cluster) -> anyhow::Result<Cluster> {
    cluster.up()?;
    Ok(cluster)
}

/// Bytes of data that the node holds.
fn load_of(member: &Member) -> anyhow::Result<u64> {
    let client = client(member);
    let status: Value = client.expect("GET", "/v1/status", &[], b"")?.json(&client.at)?;
    let nodes = status["nodes"].as_array().context("a status lists nodes")?;
    let own = nodes.iter().find(|node| node["name"] == member.name.as_str()).context("a node knows itself")?;
    own["load_bytes"].as_u64().context("a node knows its load")
}
