//! Throughput of small nodes that are asked for several times as much as they can serve.
//!
//! Each node gets a share of one core: the bench stops its process (SIGSTOP) whenever it has used more. So the generator always has more
//! CPU than the nodes, and the figures compare them with themselves.

use super::{
    cluster::OwnCluster,
    generator::{Load, Mix, Shape, make_table},
    http::nodes_word,
    meter::usage,
    report::{Phase, page, write},
};
use crate::{
    cli::{BenchOverload, Global},
    cluster::Member,
    print,
};
use anyhow::{Context, ensure};
use kula_clock::stopwatch::now;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle, sleep},
    time::Duration,
};

/// Interval at which the node's CPU time is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// CPU time that an idle node saves up, so that single requests are not delayed.
const SAVED_MAX: Duration = Duration::from_millis(50);

/// Holds a process to a share of one core.
struct CpuLimit {
    is_over: Arc<AtomicBool>,
    /// The most memory that the process had, in bytes.
    resident_max: Arc<AtomicU64>,
    limiter: Option<JoinHandle<()>>,
}

impl CpuLimit {
    fn new(process: u32, share: f64) -> anyhow::Result<Self> {
        let pid = i32::try_from(process).ok().and_then(Pid::from_raw).context("the node has no process id")?;
        let (is_over, resident_max) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (ends, most) = (Arc::clone(&is_over), Arc::clone(&resident_max));
        let mut used_before = usage(process)?.cpu;
        let limiter = thread::Builder::new().name("cpu limit".into()).spawn(move || {
            let (mut looked_at, mut saved) = (now(), Duration::ZERO);
            while !ends.load(Ordering::Relaxed) {
                sleep(LOOK_EVERY);
                // A process that ended needs no limit.
                let Ok(used) = usage(process) else { return };
                most.fetch_max(used.resident_bytes, Ordering::Relaxed);
                saved = (saved + looked_at.elapsed().mul_f64(share)).min(SAVED_MAX);
                looked_at = now();
                let spent = used.cpu.saturating_sub(used_before);
                used_before = used.cpu;
                if spent <= saved {
                    saved -= spent;
                    continue;
                }
                let owed = spent - saved;
                saved = Duration::ZERO;
                if kill_process(pid, Signal::STOP).is_ok() {
                    sleep(owed.div_f64(share));
                    // SIGCONT fails only if the process has ended.
                    kill_process(pid, Signal::CONT).ok();
                }
                looked_at = now();
            }
        })?;
        Ok(CpuLimit { is_over, resident_max, limiter: Some(limiter) })
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(limiter) = self.limiter.take() {
            drop(limiter.join());
        }
    }
}

pub fn run(wanted: &BenchOverload, global: &Global) -> anyhow::Result<()> {
    ensure!(wanted.cpu > 0.0 && wanted.cpu <= 1.0, "--cpu is a share of one core, such as 0.2");
    let most = if wanted.storm { 5_000 } else { 1_024 };
    ensure!((1..=most).contains(&wanted.overload_connections), "--overload-connections is 1 to {most}");
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).context("cannot allow more open files")?;
    // All load comes from one address. In a storm it keeps the connections of the peak, and some for the bench's own requests.
    let per_client = if wanted.storm { wanted.connections / wanted.nodes as usize + 8 } else { 0 };
    let (own, _) = OwnCluster::start(wanted.nodes, &[format!("listen.connections_per_client={per_client}")])?;
    let nodes: Vec<String> = own.members().iter().map(Member::url).collect();
    make_table(&nodes[0], &wanted.table, global)?;
    let load = |connections, rate| {
        Load::new(&Shape {
            nodes: nodes.clone(),
            table: wanted.table.clone(),
            consistency: "quorum".into(),
            connections,
            keys: wanted.keys,
            value_bytes: wanted.value_bytes,
            rate,
        })
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (ordinary, pids) = (load(wanted.connections, None)?, own.pids());
    runtime.block_on(ordinary.fill())?;
    let limits = pids.iter().map(|pid| CpuLimit::new(*pid, wanted.cpu)).collect::<anyhow::Result<Vec<_>>>()?;
    let named = |name: &str, phase: Phase| Phase { name: name.into(), ..phase };

    let peak = named("peak", runtime.block_on(ordinary.phase(Mix::Put, wanted.peak_span, &pids))?);
    let connections = wanted.overload_connections.saturating_mul(nodes.len());
    let (overload, excess) = if wanted.storm {
        let storm = Load { redial_after: Some(Duration::ZERO), ..load(connections, None)? };
        let lasts = async {
            tokio::time::sleep(wanted.span).await;
            Ok(())
        };
        // The wait for the last refusals, during which nothing is sent, is no part of the phase.
        let [during, _] = runtime.block_on(storm.around(Mix::Put, Duration::ZERO, lasts))?;
        (named("storm", during), "retries at once".to_string())
    } else {
        let much = load(connections, Some(peak.per_second() * f64::from(wanted.factor)))?;
        let phase = runtime.block_on(much.measure(Mix::Put, wanted.span, &pids))?;
        (named("overload", phase), format!("{} times the peak", wanted.factor))
    };
    // A backlog must drain beside the ordinary load.
    runtime.block_on(ordinary.measure(Mix::Put, wanted.recovery, &[]))?;
    let after = named("after", runtime.block_on(ordinary.measure(Mix::Put, wanted.peak_span, &pids))?);

    let resident_max = limits.iter().map(|limit| limit.resident_max.load(Ordering::Relaxed)).max().unwrap_or(0);
    let share = |phase: &Phase| phase.per_second() / peak.per_second();
    let (served, recovered) = (share(&overload), share(&after));
    let title = format!(
        "{} at {:.0} % of a core, puts of {} B; {excess} over {} connections a node for {}",
        nodes_word(wanted.nodes),
        wanted.cpu * 100.0,
        wanted.value_bytes,
        wanted.overload_connections,
        humantime::format_duration(wanted.span),
    );
    let json = json!({
        "title": title, "served_of_peak": served, "recovered_of_peak": recovered, "resident_max_bytes": resident_max,
        "phases": [peak.json(), overload.json(), after.json()],
    });
    outln!("{title}\n{}", page(&[peak, overload, after]));
    outln!(
        "served under overload, of the peak: {served:.2}; {}s afterwards: {recovered:.2}",
        wanted.recovery.as_secs()
    );
    outln!("most memory: {}", print::bytes(resident_max));
    write(&json, wanted.json.as_deref())
}
