//! CPU of the nodes for a get that the Rust client sends to an owner, beside one that it sends to a random node.
//!
//! Both phases are the same client, one with the ring and one without, so that connections and headers are the same.

use super::{
    cluster::OwnCluster,
    http::nodes_word,
    load::{Load, Shape, WARM_UP, accounts, make_table},
    meter::usage,
    report::{Phase, histogram, page, write},
};
use crate::{
    cli::{BenchClient, Global},
    cluster::Member,
};
use anyhow::Context;
use hdrhistogram::Histogram;
use kula_client::{Client, Options, Table};
use kula_clock::stopwatch::now;
use kula_types::span::micros;
use serde_json::json;
use std::{collections::BTreeMap, fmt::Display, time::Duration};

const TABLE: &str = "bench.lww";
const KEYSPACE: &str = "bench";

pub fn run(wanted: &BenchClient, global: &Global) -> anyhow::Result<()> {
    let (own, _) = OwnCluster::start(wanted.nodes, &[])?;
    let (pids, nodes) = (own.pids(), own.members().iter().map(Member::url).collect::<Vec<_>>());
    make_table(&nodes[0], TABLE, global)?;
    let client = Client::with_options(&nodes, Options { uses_binary: false, ..Options::default() })?;
    let blind = Client::without_ring(&nodes)?;
    let consistency = wanted.consistency.parse()?;
    let [with_ring, without] = [client.table(TABLE)?, blind.table(TABLE)?].map(|table| table.at(consistency));
    let load = Load::new(&Shape {
        nodes,
        table: TABLE.into(),
        consistency: wanted.consistency.clone(),
        connections: wanted.connections,
        keys: wanted.keys,
        value_bytes: wanted.value_bytes,
        rate: None,
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let phases = runtime.block_on(async {
        load.fill().await?;
        client.learn_ring(KEYSPACE).await?;
        let random = phase("random nodes", &without, wanted, &pids).await?;
        anyhow::Ok([random, phase("owners", &with_ring, wanted, &pids).await?])
    })?;
    let title = format!(
        "{}, gets at {}, {} at once, {} B values, {} keys, closed loop",
        nodes_word(wanted.nodes),
        wanted.consistency.to_ascii_uppercase(),
        wanted.connections,
        wanted.value_bytes,
        wanted.keys
    );
    let [random, owners] = &phases;
    let ratio = random.node_cpu_us().zip(owners.node_cpu_us()).map(|(random, owners)| owners / random);
    outln!("{title}\n{}", page(&phases));
    outln!("node CPU of a get, owners / random nodes: {:.2}", ratio.context("the nodes have accounts")?);
    let phases: Vec<_> = phases.iter().map(Phase::json).collect();
    write(&json!({ "title": title, "phases": phases, "node_cpu_ratio": ratio }), wanted.json.as_deref())
}

async fn phase(name: &str, table: &Table, wanted: &BenchClient, pids: &[u32]) -> anyhow::Result<Phase> {
    let get = async |random: u64| match table.get(format!("key-{:010}", random % wanted.keys)).await {
        Ok(read) if read.values.is_empty() => Err("not found".to_string()),
        read => read.map(drop).map_err(|error| error.to_string()),
    };
    measure(name, Drive { connections: wanted.connections, span: wanted.span, pids }, get).await
}

/// The requests that are under way at once in a phase, its length, and the nodes whose CPU it counts.
#[derive(Clone, Copy)]
pub struct Drive<'a> {
    pub connections: usize,
    pub span: Duration,
    pub pids: &'a [u32],
}

/// A phase of requests in a closed loop, after a warm-up. `request` gets a random number.
pub async fn measure<E: Display>(
    name: &str,
    Drive { connections, span, pids }: Drive<'_>,
    request: impl AsyncFn(u64) -> Result<(), E>,
) -> anyhow::Result<Phase> {
    drive(&request, connections, WARM_UP).await?;
    let (nodes_before, client_before) = (accounts(pids)?, usage(std::process::id())?);
    let started = now();
    let (latency, errors) = drive(&request, connections, span).await?;
    let wall = started.elapsed();
    let (nodes_after, client_after) = (accounts(pids)?, usage(std::process::id())?);
    Ok(Phase {
        name: name.into(),
        operations: latency.len(),
        errors,
        wall,
        latency,
        node: nodes_before.zip(nodes_after),
        client: Some((client_before, client_after)),
    })
}

/// Sends requests for this long. Returns their latencies and the errors by kind.
async fn drive<E: Display>(
    request: &impl AsyncFn(u64) -> Result<(), E>,
    connections: usize,
    span: Duration,
) -> anyhow::Result<(Histogram<u64>, BTreeMap<String, u64>)> {
    let (until, histogram) = (now() + span, histogram()?);
    let workers = (0..connections).map(|index| {
        let mut random = kula_clock::Random::new(u64::try_from(index).unwrap_or_default() ^ micros(span) << 32);
        let (mut latency, mut errors) = (histogram.clone(), BTreeMap::new());
        async move {
            while now() < until {
                let began = now();
                match request(random.next()).await {
                    Ok(()) => latency.saturating_record(micros(began.elapsed())),
                    Err(error) => *errors.entry(error.to_string()).or_insert(0) += 1,
                }
            }
            (latency, errors)
        }
    });
    let (mut latency, mut errors) = (histogram.clone(), BTreeMap::new());
    for (of_worker, failed) in futures::future::join_all(workers).await {
        latency.add(of_worker)?;
        failed.into_iter().for_each(|(kind, number)| *errors.entry(kind).or_insert(0) += number);
    }
    Ok((latency, errors))
}
