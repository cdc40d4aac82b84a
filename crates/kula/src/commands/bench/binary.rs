//! Puts and gets in the binary protocol, with a fixed number of requests in flight on each connection.
//!
//! Like those of `kula bench http`, the requests have no idempotency key and are neither routed nor repeated.

use super::{
    client::{Drive, measure},
    cluster::OwnCluster,
    http::nodes_word,
    load::{make_table, value},
    report::{Phase, show},
};
use crate::{
    cli::{BenchBinary, Global},
    cluster::operator,
};
use anyhow::{bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use kula_client::{Connection, limits::TIMEOUT_DEFAULT};
use kula_wire::{
    limits::{CLIENT_IN_FLIGHT_MAX, CLIENT_VALUE_BYTES_MAX},
    verbs::client::{Answer, Operation, Request, Value, WriteOptions},
};
use std::cell::RefCell;

const KEYSPACE: &str = "bench";
const TABLE: &str = "lww";

pub fn run(wanted: &BenchBinary, global: &Global) -> anyhow::Result<()> {
    let BenchBinary { nodes, connections, pipeline, keys, value_bytes, secure, .. } = *wanted;
    ensure!(connections > 0 && keys > 0, "--connections and --keys are more than 0");
    ensure!((1..=CLIENT_IN_FLIGHT_MAX).contains(&pipeline), "--pipeline is 1 to {CLIENT_IN_FLIGHT_MAX}");
    ensure!(value_bytes <= CLIENT_VALUE_BYTES_MAX, "--value-bytes is at most {CLIENT_VALUE_BYTES_MAX}");
    let level = wanted.consistency.parse::<kula_types::Consistency>()?.to_string().to_ascii_uppercase();
    let (own, _) = OwnCluster::start_with(nodes, &wanted.set, secure)?;
    let first = &own.members()[0];
    let global = Global { certs: first.certs.clone(), user: None, ..global.clone() };
    make_table(&first.url(), &format!("{KEYSPACE}.{TABLE}"), &global)?;
    let phases = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(phases(wanted, &own))?;
    let title = format!(
        "binary, {}{}, {connections} connections, pipeline {pipeline}, {value_bytes} B values, {keys} keys, {level}, closed loop",
        nodes_word(nodes),
        if secure { " with TLS and roles" } else { "" },
    );
    show(&title, &phases, wanted.json.as_deref())
}

async fn phases(wanted: &BenchBinary, own: &OwnCluster) -> anyhow::Result<Vec<Phase>> {
    // The list has each connection once for each further request that it may have in flight.
    let mut free = Vec::new();
    for member in own.members().iter().cycle().take(wanted.connections) {
        let connection = Connection::open(&member.peer.to_string(), &operator(member)).await?;
        free.extend(std::iter::repeat_n(connection, wanted.pipeline));
    }
    let drive = Drive { connections: free.len(), span: wanted.span, pids: &own.pids() };
    let free = RefCell::new(free);
    let value = Value { bytes: Bytes::from(value(wanted.value_bytes)).into(), content_type: None };
    let put = Operation::Put(value, WriteOptions::default());
    let fill = futures::stream::iter(0..wanted.keys).map(Ok);
    fill.try_for_each_concurrent(drive.connections, |number| ask(&free, wanted, number, &put)).await?;
    let mut phases = Vec::new();
    for (name, operation) in [("put", &put), ("get", &Operation::Get)] {
        phases.push(measure(name, drive, async |random| ask(&free, wanted, random, operation).await).await?);
    }
    Ok(phases)
}

async fn ask(
    free: &RefCell<Vec<Connection>>,
    wanted: &BenchBinary,
    number: u64,
    operation: &Operation,
) -> anyhow::Result<()> {
    let request = Request {
        keyspace: KEYSPACE.into(),
        table: TABLE.into(),
        key: Bytes::from(format!("key-{:010}", number % wanted.keys)).into(),
        consistency: wanted.consistency.clone(),
        context: None,
        operation: operation.clone(),
    };
    let Some(connection) = free.borrow_mut().pop() else { bail!("every pipeline is full") };
    let answer = connection.ask(&request, TIMEOUT_DEFAULT).await;
    free.borrow_mut().push(connection);
    match answer? {
        Answer::Served(served) if served.values.is_empty() && *operation == Operation::Get => bail!("not found"),
        Answer::Served(_) => Ok(()),
        Answer::Problem(problem) => bail!("status {}", problem.status),
        Answer::TooLarge => bail!("too large"),
    }
}
