//! Anti-entropy on three nodes: with one row of a wide partition to mend, with all keys beside a load, with nothing, and with a
//! thousandth of the keys.
//!
//! The keyspace has no hints, no read repair and no comparisons in the background, so a node that was killed differs by
//! exactly the keys that were written meanwhile.

use super::{
    cluster::{OwnCluster, counter_sum},
    generator::{Load, Mix, REFILL_AFTER, REFILL_FOR, Shape, make_table},
    meter::accounts,
    report::{Phase, count, page},
};
use crate::{
    cli::{BenchRepair, Global, RepairPart},
    client::Client,
    cluster::{Member, client},
    commands::cql::PORT,
};
use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, future::maybe_done, stream};
use kula_clock::stopwatch::now;
use kula_cql::{
    client::{Client as CqlClient, Config, Options},
    protocol::{BatchKind, BoundValue, Consistency, Values},
};
use serde_json::{Value, json};
use std::{pin::Pin, thread::sleep, time::Duration};
use tokio::runtime::Runtime;

const TABLE: &str = "repaired.lww";
const FOREGROUND_TABLE: &str = "foreground.lww";
const WIDE_TABLE: &str = "repaired.wide";
/// Rows of the wide partition in one batch, and batches under way.
const BATCH_ROWS: u64 = 500;
const BATCHES_IN_FLIGHT: usize = 4;
const VALUE_BYTES: usize = 1_024;
/// The longest that one repair may take.
const REPAIR_MAX: Duration = Duration::from_secs(1_800);
/// The budget for the parts with many keys. At the default, each reading of a million keys would take 45 s. A budget changes
/// no byte that these parts send, and a higher one spares clients less.
const BUDGET: &str = "repair.budget=536870912";
/// Interval at which a repair is asked whether it has ended. Each question costs all nodes some work.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The longest wait for the flushes and merges that follow the filling.
const SETTLE_MAX: Duration = Duration::from_secs(60);

struct Stage<'a> {
    own: OwnCluster,
    /// The members by rising id. The last one falls behind, which is the costly case: both others lead a comparison with it.
    members: Vec<Member>,
    runtime: Runtime,
    global: &'a Global,
}

/// The cost of one `kula repair`.
struct Repaired {
    took: Duration,
    differences: u64,
    traffic_bytes: u64,
    /// CPU time of all nodes.
    cpu: Duration,
}

pub fn run(wanted: &BenchRepair, global: &Global) -> anyhow::Result<()> {
    let has = |part| wanted.only.is_empty() || wanted.only.contains(&part);
    if has(RepairPart::Wide) {
        outln!("3 nodes, 3 copies, a partition of {} rows", wanted.wide_rows);
        wide(&Stage::start(&wanted.set, global)?, wanted.wide_rows)?;
    }
    if !has(RepairPart::Loaded) && !has(RepairPart::Sparse) {
        return Ok(());
    }
    let set = [&[BUDGET.to_string()], wanted.set.as_slice()].concat();
    outln!("3 nodes, 3 copies, {} keys of {VALUE_BYTES} B; {}", wanted.keys, set.join(", "));
    let (stage, began) = (Stage::start(&set, global)?, now());
    make_table(&stage.members[0].url(), TABLE, global)?;
    stage.while_one_is_killed(|| {
        stage.fill(TABLE, wanted.keys, None)?;
        outln!("two nodes have all keys after {:.1} s", began.elapsed().as_secs_f64());
        // With comparisons in the background, the two would have built their trees meanwhile.
        run_task(&client(&stage.members[0]), TABLE, 2).map(drop)
    })?;
    let all = if has(RepairPart::Loaded) { loaded(&stage, wanted)? } else { stage.repair(TABLE)? };
    all.show("one node lacks all keys", wanted.keys);
    if has(RepairPart::Sparse) {
        sparse(&stage, wanted.keys.div_ceil(1_000))?;
    }
    Ok(())
}

fn wide(stage: &Stage, rows: u64) -> anyhow::Result<()> {
    stage.runtime.block_on(stage.write_rows(0..rows, b"old", Consistency::All))?;
    let middle = rows / 2..rows / 2 + 1;
    stage.while_one_is_killed(|| stage.runtime.block_on(stage.write_rows(middle, b"new", Consistency::Quorum)))?;
    stage.repair(WIDE_TABLE)?.show("one row differs", 0);
    Ok(())
}

fn sparse(stage: &Stage, differing_keys: u64) -> anyhow::Result<()> {
    stage.repair(TABLE)?.show("its tree is built", 0);
    stage.repair(TABLE)?.show("nothing differs", 0);
    outln!("leaves of one node's trees: {}", counter_sum(&stage.clients()[..1], "kula_repair_tree_leaves")?);
    stage.while_one_is_killed(|| stage.fill(TABLE, differing_keys, None).map(drop))?;
    stage.repair(TABLE)?.show("a thousandth differs", differing_keys);
    Ok(())
}

/// Repairs beside puts, and prints their latencies.
fn loaded(stage: &Stage, wanted: &BenchRepair) -> anyhow::Result<Repaired> {
    make_table(&stage.members[0].url(), FOREGROUND_TABLE, stage.global)?;
    let load = stage.fill(FOREGROUND_TABLE, 10_000.min(wanted.keys), Some(wanted.rate))?;
    stage.settle()?;
    let mut before = stage.runtime.block_on(load.measure(Mix::Put, wanted.span, &[]))?;
    let (nodes, pids) = (stage.clients(), stage.own.pids());
    let mut repairing = maybe_done(stage.runtime.spawn_blocking(move || repair(&nodes, &pids, TABLE)));
    let mut is_cut_short = false;
    let beside = async {
        is_cut_short = tokio::time::timeout(wanted.load_max, &mut repairing).await.is_err();
        Ok(())
    };
    let [mut during, _] = stage.runtime.block_on(load.around(Mix::Put, Duration::ZERO, beside))?;
    (before.name, during.name) = ("puts before".into(), "puts beside the repair".into());
    let p99 = |phase: &Phase| count(phase.latency.value_at_quantile(0.99));
    let (ratio, seconds) = (p99(&during) / p99(&before), during.wall.as_secs_f64());
    let part = if is_cut_short { "only the first" } else { "all" };
    outln!("{}", page(&[before, during]));
    outln!("p99 relative to before: {ratio:.2}, over {part} {seconds:.1} s of the repair");
    stage.runtime.block_on(&mut repairing);
    Pin::new(&mut repairing).take_output().context("the repair has no result")??
}

fn by_rising_id(mut members: Vec<Member>) -> anyhow::Result<Vec<Member>> {
    let first = client(&members[0]);
    let status = first.expect("GET", "/v1/status", &[], b"")?.json(&first.at)?;
    let id_of = |name: &str| status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?["id"].as_str();
    members.sort_by_key(|member| id_of(&member.name));
    Ok(members)
}

impl<'a> Stage<'a> {
    fn start(set: &[String], global: &'a Global) -> anyhow::Result<Stage<'a>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let own = OwnCluster::start(3, set)?.0;
        let members = by_rising_id(own.members())?;
        let keyspace =
            json!({ "name": "repaired", "hinted_handoff": false, "read_repair": "off", "anti_entropy": false });
        client(&members[0]).post_json("/v1/keyspaces", &keyspace)?;
        Ok(Stage { own, members, runtime, global })
    }

    fn clients(&self) -> Vec<Client> {
        self.members.iter().map(client).collect()
    }

    fn repair(&self, table: &str) -> anyhow::Result<Repaired> {
        repair(&self.clients(), &self.own.pids(), table)
    }

    /// Waits until the nodes use less than a fifth of a core. Their merges would raise the latency that is the measure.
    fn settle(&self) -> anyhow::Result<()> {
        let (pids, began, span) = (self.own.pids(), now(), Duration::from_secs(1));
        while began.elapsed() < SETTLE_MAX {
            let before = cpu_of(&pids)?;
            sleep(span);
            if cpu_of(&pids)? - before < span / 5 {
                return Ok(());
            }
        }
        outln!("the nodes are still busy, so the latency before the repair is too high");
        Ok(())
    }

    /// Writes every key through the first two nodes.
    fn fill(&self, table: &str, keys: u64, rate: Option<f64>) -> anyhow::Result<Load> {
        let nodes: Vec<String> = self.members.iter().take(2).map(Member::url).collect();
        // More connections share each sync, which shortens the filling.
        let (table, consistency, connections) = (table.into(), "quorum".into(), if rate.is_some() { 64 } else { 400 });
        let load = Load::new(&Shape { nodes, table, consistency, connections, keys, value_bytes: VALUE_BYTES, rate })?;
        self.runtime.block_on(load.fill())?;
        Ok(load)
    }

    /// Writes rows of one partition through the first node.
    async fn write_rows(
        &self,
        places: std::ops::Range<u64>,
        note: &[u8],
        consistency: Consistency,
    ) -> anyhow::Result<()> {
        let (address, options) =
            (format!("{}:{PORT}", self.members[0].http.ip()), Options { consistency, ..Options::default() });
        let client = CqlClient::connect(&address, Config::default()).await?;
        let columns = "id int, place bigint, note blob, PRIMARY KEY (id, place)";
        client.query(&format!("CREATE TABLE IF NOT EXISTS {WIDE_TABLE} ({columns})"), &options).await?;
        let insert = client.prepare(&format!("INSERT INTO {WIDE_TABLE} (id, place, note) VALUES (0, ?, ?)")).await?;
        let batch = async |first: u64| {
            let row = |place: u64| Values::of([BoundValue::Bytes(&place.to_be_bytes()), BoundValue::Bytes(note)]);
            let rows: Vec<_> = (first..places.end.min(first + BATCH_ROWS)).map(|place| (&insert, row(place))).collect();
            let began = now();
            loop {
                match client.batch(BatchKind::Unlogged, &rows, &options).await {
                    Err(_) if began.elapsed() < REFILL_FOR => tokio::time::sleep(REFILL_AFTER).await,
                    outcome => return outcome.map(drop),
                }
            }
        };
        let firsts = places.clone().step_by(usize::try_from(BATCH_ROWS)?);
        Ok(stream::iter(firsts).map(batch).buffer_unordered(BATCHES_IN_FLIGHT).try_collect().await?)
    }

    fn while_one_is_killed(&self, write: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let cluster = self.own.cluster()?;
        cluster.kill(self.members.last().context("a cluster without members")?)?;
        write()?;
        cluster.up()?;
        Ok(())
    }
}

fn cpu_of(pids: &[u32]) -> anyhow::Result<Duration> {
    Ok(accounts(pids)?.unwrap_or_default().cpu)
}

fn repair(nodes: &[Client], pids: &[u32], table: &str) -> anyhow::Result<Repaired> {
    let sums = || {
        anyhow::Ok([
            counter_sum(nodes, "kula_repair_differences_total")?,
            counter_sum(nodes, "kula_repair_bytes_total{kind=\"traffic\"}")?,
        ])
    };
    let (before, cpu_before, began) = (sums()?, cpu_of(pids)?, now());
    if let Some(failed) = run_task(&nodes[0], table, nodes.len())? {
        bail!("the repair failed at {}: {}", failed["node"], failed["cause"]);
    }
    let (took, cpu, after) = (began.elapsed(), cpu_of(pids)? - cpu_before, sums()?);
    Ok(Repaired { took, differences: after[0] - before[0], traffic_bytes: after[1] - before[1], cpu })
}

/// Runs `kula repair` until it has ended at so many nodes. Returns the task of one at which it failed.
fn run_task(node: &Client, table: &str, nodes_up: usize) -> anyhow::Result<Option<Value>> {
    let (began, started) = (now(), node.post_json("/v1/tasks", &json!({ "kind": "repair", "table": table }))?);
    let has_ended =
        |task: &&Value| task["id"] == started["id"] && (task["state"] == "done" || task["state"] == "failed");
    loop {
        let all = node.expect("GET", "/v1/tasks", &[], b"")?.json(&node.at)?;
        let ended: Vec<&Value> = all["tasks"].as_array().into_iter().flatten().filter(has_ended).collect();
        if ended.len() >= nodes_up {
            return Ok(ended.into_iter().find(|task| task["state"] == "failed").cloned());
        }
        ensure!(began.elapsed() < REPAIR_MAX, "the repair has not ended within {REPAIR_MAX:?}");
        sleep(LOOK_EVERY.min(began.elapsed()));
    }
}

impl Repaired {
    fn show(&self, what: &str, differing_keys: u64) {
        let Repaired { took, differences, traffic_bytes, cpu } = self;
        let ratio = count(*traffic_bytes) / count(differing_keys * VALUE_BYTES as u64);
        let ratio = if differing_keys == 0 { String::new() } else { format!(", {ratio:.2} times those that differ") };
        let (took, cpu) = (took.as_secs_f64(), cpu.as_secs_f64());
        outln!("{what}: {took:.2} s, {cpu:.2} s of CPU, {differences} differences, {traffic_bytes} bytes sent{ratio}");
    }
}
