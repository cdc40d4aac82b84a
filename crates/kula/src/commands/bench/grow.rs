//! Nodes join and leave a cluster of three: first while it is idle, then at a part of the load that it can take.

use super::{
    cluster::OwnCluster,
    generator::{Load, Mix, Shape, make_table},
    moves,
    report::{Phase, count, page, write},
};
use crate::{
    cli::{BenchGrow, Global, GrowPart},
    cluster::{Cluster, Member},
};
use anyhow::Context;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::runtime::Runtime;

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
    // The kernel ends a node together with the thread that started it, so the threads of `resized` must stay.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(Duration::from_secs(86_400))
        .build()?;
    runtime.block_on(load(None)?.fill())?;

    let title = format!("3 nodes, {} keys of {} B", wanted.keys, wanted.value_bytes);
    outln!("{title}");
    let mut figures = json!({ "title": title });
    if wanted.only != Some(GrowPart::Loaded) {
        figures["idle"] = moves::measure(&mut own)?;
    }
    if wanted.only != Some(GrowPart::Idle) {
        figures["loaded"] = under_load(&mut own, wanted, &runtime, load)?;
    }
    figures["doubling"] = moves::double_partitions(&own)?;
    write(&figures, wanted.json.as_deref())
}

/// Two nodes join and leave again at a part of the peak. `load` makes a load of a rate, or without one a closed loop.
fn under_load(
    own: &mut OwnCluster,
    wanted: &BenchGrow,
    runtime: &Runtime,
    load: impl Fn(Option<f64>) -> anyhow::Result<Load>,
) -> anyhow::Result<Value> {
    let pids = own.pids();
    let peak = runtime.block_on(load(None)?.phase(Mix::Mixed, wanted.span, &pids))?;
    let steady = load(Some(peak.per_second() * f64::from(wanted.load) / 100.0))?;
    let before = runtime.block_on(steady.measure(Mix::Mixed, wanted.span, &pids))?;
    let mut phases = vec![named("peak", peak), named("before", before)];
    for (size, name) in [(5, "3 to 5 nodes"), (3, "5 to 3 nodes")] {
        let cluster = own.of_size(size)?;
        let mut now_up = None;
        let change = async {
            now_up = Some(tokio::task::spawn_blocking(|| resized(cluster)).await??);
            Ok(())
        };
        let [during, after] = runtime.block_on(steady.around(Mix::Mixed, wanted.span, change))?;
        own.replace(now_up.context("the cluster is up")?);
        phases.extend([named(name, during), named("afterwards", after)]);
    }

    outln!("half gets and half puts at QUORUM, {} connections\n{}", wanted.connections, page(&phases));
    let cores = count(std::thread::available_parallelism()?.get() as u64);
    let cpu_share = phases[1].node_cpu_us().map_or(f64::NAN, |micros| micros * phases[1].per_second() / 1e6 / cores);
    outln!("before, the nodes took {:.0} % of all cores", cpu_share * 100.0);
    let p99 = |at: usize| Duration::from_micros(phases[at].latency.value_at_quantile(0.99)).as_secs_f64();
    let [joining, five, leaving] = [2, 3, 4].map(|at| p99(at) / p99(1));
    outln!("p99 relative to before: {joining:.2} while nodes join, {five:.2} with five, {leaving:.2} while they leave");
    Ok(json!({
        "cpu_share_before": cpu_share,
        "p99_of_before": { "joining": joining, "five_nodes": five, "leaving": leaving },
        "phases": phases.iter().map(Phase::json).collect::<Vec<_>>(),
    }))
}

fn named(name: &str, phase: Phase) -> Phase {
    Phase { name: name.into(), ..phase }
}

/// The cluster, once it has its size and the data is where it belongs.
fn resized(cluster: Cluster) -> anyhow::Result<Cluster> {
    cluster.up()?;
    Ok(cluster)
}
