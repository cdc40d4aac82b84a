//! Typed values on three nodes, through the Rust client: additions beside puts, one busy counter, and a large set.
//!
//! At `quorum` the client sends an Idempotency-Key with every write; at `two` it asks as many owners and sends none.

use super::{
    client::measure,
    cluster::OwnCluster,
    generator::{Driver, make_table},
    report::{Phase, page, write},
};
use crate::{
    cli::{BenchTypes, Global},
    client::Client as Admin,
    cluster::Member,
};
use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kula_client::{Client, Consistency, Table, Write};
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::time::Duration;

/// Elements that one operation adds while the large set is filled.
const ELEMENTS_AT_ONCE: u64 = 5_000;
/// Reads of the busy counter, of which the median is shown.
const READS: usize = 101;
/// Longest wait for one round of the seal.
const SEAL_WAIT_MAX: Duration = Duration::from_secs(120);

pub fn run(wanted: &BenchTypes, global: &Global) -> anyhow::Result<()> {
    let phases: Vec<_> = rates(wanted, global)?.iter().map(Phase::json).collect();
    write(&json!({"phases": phases, "counter": busy_counter(wanted, global)?}), wanted.json.as_deref())
}

/// Three nodes with the tables of this bench.
struct Stage {
    own: OwnCluster,
    admin: Admin,
    client: Client,
}

impl Stage {
    fn start(set: &[String], global: &Global) -> anyhow::Result<Stage> {
        let (own, _) = OwnCluster::start(3, set)?;
        let nodes: Vec<_> = own.members().iter().map(Member::url).collect();
        make_table(&nodes[0], "bench.lww", global)?;
        let admin = Admin::with_timeout(&nodes[0], Duration::from_secs(30), Default::default());
        for kind in ["counter", "set"] {
            admin.post_json("/v1/keyspaces/bench/tables", &json!({"name": kind, "kind": kind}))?;
        }
        Ok(Stage { own, admin, client: Client::new(&nodes)? })
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.admin.expect("GET", path, &[], b"")?.json(&self.admin.at)?)
    }

    /// The size of the busy counter as it is stored. This read starts no fold.
    fn counter_bytes(&self) -> anyhow::Result<u64> {
        self.get("/v1/history/bench/counter/busy")?["bytes"].as_u64().context("the history has no size")
    }

    fn await_next_seal(&self) -> anyhow::Result<()> {
        let sealed_until = || anyhow::Ok(self.get("/v1/tombstone/bench/counter/busy")?["sealed_until"].take());
        let (before, began) = (sealed_until()?, now());
        while sealed_until()? == before {
            ensure!(began.elapsed() < SEAL_WAIT_MAX, "no round has ended within {SEAL_WAIT_MAX:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

fn rates(wanted: &BenchTypes, global: &Global) -> anyhow::Result<Vec<Phase>> {
    let Stage { own, client, .. } = Stage::start(&[], global)?;
    let pids = own.pids();
    let [values, counters, sets] =
        [client.table("bench.lww")?, client.table("bench.counter")?, client.table("bench.set")?];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(client.learn_ring("bench"))?;
    let (shape, key) =
        ((Driver { workers: wanted.connections, rate: None, pids: &pids }, wanted.span), |random: u64| {
            (random % wanted.keys).to_string()
        });
    let mut phases: Vec<Phase> = Vec::new();
    for (level, suffix) in [("two".parse()?, ""), (Consistency::Quorum, ", with key")] {
        let (values, counters) = (values.clone().at(level), counters.clone().at(level));
        let put = async |random| values.put(key(random), "12345678", Write::default()).await.map(drop);
        phases.push(runtime.block_on(measure(&format!("put{suffix}"), shape, put))?);
        let add = async |random| counters.counter(key(random)).add(1).await;
        phases.push(runtime.block_on(measure(&format!("add{suffix}"), shape, add))?);
    }
    runtime.block_on(fill(&sets, wanted.elements))?;
    for (name, is_large) in [("empty set", false), ("large set", true)] {
        let add = async |random: u64| {
            let element = format!("{random:016x}");
            sets.set(if is_large { name } else { &element }).add(&element).await
        };
        phases.push(runtime.block_on(measure(name, shape, add))?);
    }
    let rate = |add: usize| phases[add].operations as f64 / phases[add - 1].operations.max(1) as f64;
    let cpu = phases[5].node_cpu_us().zip(phases[4].node_cpu_us()).map_or(f64::NAN, |(large, empty)| large / empty);
    outln!("3 nodes, {} at once, {} keys, closed loop\n{}", wanted.connections, wanted.keys, page(&phases));
    outln!("additions / puts: {:.2}; with an Idempotency-Key: {:.2}", rate(1), rate(3));
    outln!("node CPU of adding to a set of {} / to an empty one: {cpu:.2}", wanted.elements);
    Ok(phases)
}

/// One counter gets all additions, in a cluster of its own whose rounds of the seal are short.
fn busy_counter(wanted: &BenchTypes, global: &Global) -> anyhow::Result<Value> {
    let stage = Stage::start(&["repair.seal_every=3s".into()], global)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let counters = stage.client.table("bench.counter")?.at("two".parse()?);
    let seconds = runtime.block_on(count(&counters, wanted))?;
    let bytes = stage.counter_bytes()?;
    let read_ms = runtime.block_on(median_read_ms(&counters, wanted.additions))?;
    stage.await_next_seal()?;
    stage.await_next_seal()?;
    let sealed_bytes = stage.counter_bytes()?;
    outln!(
        "one counter after {} additions in {seconds:.1} s: {bytes} B, read in {read_ms:.2} ms; two seals later {sealed_bytes} B",
        wanted.additions
    );
    Ok(json!({"bytes": bytes, "read_ms": read_ms, "sealed_bytes": sealed_bytes}))
}

async fn fill(sets: &Table, elements: u64) -> anyhow::Result<()> {
    let mut random = kula_clock::Random::new(u64::MAX);
    for first in (0..elements).step_by(usize::try_from(ELEMENTS_AT_ONCE)?) {
        let some: Vec<_> =
            (first..elements.min(first + ELEMENTS_AT_ONCE)).map(|_| format!("{:016x}", random.next())).collect();
        sets.set("large set").apply(&json!({"add": some}), Write::default()).await?;
    }
    Ok(())
}

/// Adds to one counter from all connections, and returns the seconds that it took.
async fn count(counters: &Table, wanted: &BenchTypes) -> anyhow::Result<f64> {
    let (counter, began) = (counters.counter("busy"), now());
    stream::iter(0..wanted.additions)
        .map(|_| counter.add(1))
        .buffer_unordered(wanted.connections)
        .try_collect::<()>()
        .await?;
    Ok(began.elapsed().as_secs_f64())
}

async fn median_read_ms(counters: &Table, additions: i64) -> anyhow::Result<f64> {
    let mut times = Vec::with_capacity(READS);
    for _ in 0..READS {
        let began = now();
        let sum = counters.counter("busy").get().await?;
        ensure!(sum == additions, "the counter shows {sum} after {additions} additions");
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[READS / 2].as_secs_f64() * 1e3)
}
