//! Durable puts through the coordinators of a node in this process: what the store costs without a front end.

use super::{
    meter::usage,
    no_net::NoNet,
    own_node::{directory, remove},
    report::{Phase, histogram, show},
};
use crate::cli::BenchProcess;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use kula_actor::Reply;
use kula_clock::stopwatch::now;
use kula_kv::{Change, KeyValues, Target, Write};
use kula_node::{
    StartError, StartOptions, World,
    config::{Config, Layers, load},
};
use kula_types::{Consistency, Mono, PartitionKey, span::micros};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

/// The longest a write may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Before the measured span.
const WARM_UP: Duration = Duration::from_secs(1);

pub fn run(wanted: &BenchProcess) -> anyhow::Result<()> {
    ensure!(wanted.writers > 0, "--writers is at least 1");
    let measured = beside_node(&[], World::system, async |node| {
        make_table(&node.operator).await?;
        load_for(&node.keys, &*node.clock, wanted, WARM_UP).await?;
        load_for(&node.keys, &*node.clock, wanted, wanted.span).await
    });
    let title = format!("in process, {} writers, {} B values, LWW, durable", wanted.writers, wanted.value_bytes);
    show(&title, &[measured?], wanted.json.as_deref())
}

/// The handles of a node in this process.
pub struct Handles {
    pub keys: KeyValues,
    pub backups: kula_backup::Backups,
    pub operator: kula_operator::Operator,
    pub access: Option<kula_access::Access>,
    pub clock: Arc<kula_clock::ClusterClock>,
}

/// Runs `work` beside a new node in this process. `set` has further keys of its configuration, with their values.
pub fn beside_node<T>(
    set: &[(&str, &str)],
    world: fn(&Config) -> Result<World, StartError>,
    work: impl AsyncFnOnce(Handles) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let directory = directory()?;
    let data = directory.display().to_string();
    let own = [("node.data", data.as_str()), ("listen.peer", "0"), ("listen.cql", "0"), ("log.mailbox_every", "0s")];
    let flags = own.iter().chain(set).map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let measured = actix_rt::System::new().block_on(async {
        let loaded = load(&Layers { flags, ..Layers::default() }).map_err(anyhow::Error::msg)?;
        let (world, log) = (world(&loaded.config)?, slog::Logger::root(slog::Discard, slog::o!()));
        let world = World { net: Arc::new(NoNet), ..world };
        let node = kula_node::assemble(&loaded, &StartOptions::default(), world, &log).await?;
        let (keys, operator) = (node.keys.clone(), node.operator.clone());
        let handles = Handles {
            keys,
            backups: node.backups.clone(),
            operator,
            access: node.access.clone(),
            clock: node.clock.clone(),
        };
        let mut measured = None;
        node.supervise(|| (), async { measured = Some(work(handles).await) }).await.context("the node ended")?;
        measured.context("the node ended before its work was done")?
    });
    remove(&directory);
    measured
}

async fn make_table(operator: &kula_operator::Operator) -> anyhow::Result<()> {
    let timeout = TIMEOUT;
    let keyspace = serde_json::from_value(serde_json::json!({ "name": "bench" }))?;
    operator.create_keyspace(keyspace, timeout).await.map_err(anyhow::Error::msg)?;
    let table = serde_json::from_value(serde_json::json!({ "name": "lww", "kind": "lww" }))?;
    operator.create_table("bench", table, timeout).await.map_err(anyhow::Error::msg)?;
    Ok(())
}

async fn load_for(
    keys: &KeyValues,
    clock: &dyn kula_clock::Clock,
    wanted: &BenchProcess,
    span: Duration,
) -> anyhow::Result<Phase> {
    let before = usage(std::process::id())?;
    let began = now();
    let value = Bytes::from(super::generator::value(wanted.value_bytes));
    let (next, latency, errors) = (Cell::new(0u64), RefCell::new(histogram()?), Cell::new(0u64));
    let writer = || async {
        while began.elapsed() < span {
            let number = next.get();
            next.set(number + 1);
            let sent = now();
            let (reply, pending) = Reply::pair();
            keys.write(Write {
                target: Target {
                    keyspace: "bench".into(),
                    table: "lww".into(),
                    key: PartitionKey::copy_from(format!("key-{number:010}").as_bytes()),
                },
                change: Change::Put { value: value.clone(), content_type: None },
                context: None,
                timestamp: None,
                ttl: None,
                idempotency_key: None,
                consistency: Consistency::Quorum,
                deadline: Mono(clock.mono().0 + TIMEOUT),
                reply,
            });
            match pending.await {
                Ok(Ok(_)) => latency.borrow_mut().saturating_record(micros(sent.elapsed())),
                Ok(Err(_)) | Err(_) => errors.set(errors.get() + 1),
            }
        }
    };
    futures::future::join_all((0..wanted.writers).map(|_| writer())).await;
    let wall = began.elapsed();
    if errors.get() > 0 {
        bail!("{} writes failed", errors.get());
    }
    let latency = latency.into_inner();
    Ok(Phase {
        name: "put".into(),
        operations: latency.len(),
        errors: BTreeMap::new(),
        wall,
        latency,
        node: Some((before, usage(std::process::id())?)),
        client: None,
    })
}
