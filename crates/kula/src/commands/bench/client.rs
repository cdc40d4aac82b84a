//! CPU of the nodes for a get that the Rust client sends to an owner, beside one that it sends to a random node.
//!
//! Both phases are the same client, one with the ring and one without, so that connections and headers are the same.

use super::{
    cluster::OwnCluster,
    generator::{Driver, Load, Shape, Turn, WARM_UP, make_table},
    http::nodes_word,
    report::{Phase, page, write},
};
use crate::{
    cli::{BenchClient, Global},
    cluster::Member,
};
use anyhow::Context;
use kula_client::{Client, Options, Table};
use serde_json::json;
use std::{fmt::Display, time::Duration};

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
    measure(name, (Driver { workers: wanted.connections, rate: None, pids }, wanted.span), get).await
}

/// A phase of requests in a closed loop, after a warm-up. `request` gets a random number.
pub(crate) async fn measure<E: Display>(
    name: &str,
    (driver, span): (Driver<'_>, Duration),
    request: impl AsyncFn(u64) -> Result<(), E>,
) -> anyhow::Result<Phase> {
    let ask = async |turn: Turn| Ok(request(turn.random()).await.map_err(|error| error.to_string()));
    driver.phase(name, [WARM_UP, span], ask).await
}
