//! Puts and gets in the binary protocol, with a fixed number of requests in flight on each connection.
//!
//! Like those of `kula bench http`, the requests have no idempotency key and are neither routed nor repeated.

use super::{
    cluster::OwnCluster,
    generator::{Load, Mix, Shape, make_table},
    http::nodes_word,
    report::{Phase, show},
};
use crate::{
    cli::{BenchBinary, Global, LoadProtocol},
    cluster::operator,
};
use anyhow::ensure;
use kula_wire::limits::{CLIENT_IN_FLIGHT_MAX, CLIENT_VALUE_BYTES_MAX};

const TABLE: &str = "bench.lww";

pub fn run(wanted: &BenchBinary, global: &Global) -> anyhow::Result<()> {
    let BenchBinary { nodes, connections, pipeline, keys, value_bytes, secure, .. } = *wanted;
    ensure!(connections > 0 && keys > 0, "--connections and --keys are more than 0");
    ensure!((1..=CLIENT_IN_FLIGHT_MAX).contains(&pipeline), "--pipeline is 1 to {CLIENT_IN_FLIGHT_MAX}");
    ensure!(value_bytes <= CLIENT_VALUE_BYTES_MAX, "--value-bytes is at most {CLIENT_VALUE_BYTES_MAX}");
    let level = wanted.consistency.parse::<kula_types::Consistency>()?.to_string().to_ascii_uppercase();
    let (own, _) = OwnCluster::start_with(nodes, &wanted.set, secure)?;
    let first = &own.members()[0];
    let global = Global { certs: first.certs.clone(), user: None, ..global.clone() };
    make_table(&first.url(), TABLE, &global)?;
    let phases = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(phases(wanted, &own))?;
    let title = format!(
        "binary, {}{}, {connections} connections, pipeline {pipeline}, {value_bytes} B values, {keys} keys, {level}, closed loop",
        nodes_word(nodes),
        if secure { " with TLS and roles" } else { "" },
    );
    show(&title, &phases, wanted.json.as_deref())
}

async fn phases(wanted: &BenchBinary, own: &OwnCluster) -> anyhow::Result<Vec<Phase>> {
    let BenchBinary { connections, pipeline, keys, value_bytes, span, .. } = *wanted;
    let nodes = own.members().iter().map(|member| member.peer.to_string()).collect();
    let (table, consistency) = (TABLE.into(), wanted.consistency.clone());
    let shape = Shape { nodes, table, consistency, connections, keys, value_bytes, rate: None };
    let mut load = Load { pipeline, ..Load::new(&shape)? }.with_credentials(operator(&own.members()[0]));
    load.target.protocol = LoadProtocol::Binary;
    load.fill().await?;
    Ok(vec![load.phase(Mix::Put, span, &own.pids()).await?, load.phase(Mix::Get, span, &own.pids()).await?])
}
