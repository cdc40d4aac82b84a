//! Anti-entropy on three nodes: with new hash trees, with nothing to mend, with a thousandth of the keys, and with all of them.
//!
//! The keyspace has no hints, no read repair and no comparisons in the background, so a node that was killed differs by
//! exactly the keys that were written meanwhile.

use super::{
    cluster::{OwnCluster, counter_sum},
    load::{Load, Mix, Shape, make_table},
    report::{count, page},
};
use crate::{
    cli::{BenchRepair, Global},
    client::Client,
    cluster::{Member, client},
    print,
};
use anyhow::{Context, anyhow, bail, ensure};
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::{thread::sleep, time::Duration};
use tokio::runtime::Runtime;

const TABLE: &str = "repaired.lww";
const VALUE_BYTES: usize = 1_024;
/// The longest that one repair may take.
const REPAIR_MAX: Duration = Duration::from_secs(1_800);

struct Stage<'a> {
    own: OwnCluster,
    runtime: Runtime,
    global: &'a Global,
}

/// The cost of one `kula repair`.
struct Repaired {
    took: Duration,
    differences: u64,
    traffic_bytes: u64,
}

pub fn run(wanted: &BenchRepair, global: &Global) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stage = Stage { own: OwnCluster::start(3, &[])?.0, runtime, global };
    let clients: Vec<Client> = stage.own.members().iter().map(client).collect();
    let keyspace = json!({ "name": "repaired", "hinted_handoff": false, "read_repair": "off", "anti_entropy": false });
    clients[0].post_json("/v1/keyspaces", &keyspace)?;
    stage.fill(TABLE, wanted.keys, None)?;
    let mut rows = vec![row("trees are built", &repair(&clients)?, 0)];
    // The first repair may have mended writes that only a quorum took, and so marked their leaves.
    repair(&clients)?;
    rows.push(row("nothing differs", &repair(&clients)?, 0));
    let few = wanted.keys.div_ceil(1_000);
    stage.write_while_one_is_killed(few)?;
    rows.push(row("a thousandth differs", &repair(&clients)?, few));

    stage.write_while_one_is_killed(wanted.keys)?;
    let load = stage.fill("foreground.lww", 10_000.min(wanted.keys), Some(wanted.rate))?;
    let mut before = stage.runtime.block_on(load.measure(Mix::Put, wanted.span, &[]))?;
    let (all, mut during) = std::thread::scope(|scope| {
        let repairing = scope.spawn(|| repair(&clients));
        let during = stage.runtime.block_on(load.phase(Mix::Put, wanted.span, &[]));
        anyhow::Ok((repairing.join().map_err(|_| anyhow!("the watch broke off"))??, during?))
    })?;
    rows.push(row("everything differs", &all, wanted.keys));
    (before.name, during.name) = ("puts before".into(), "puts beside the last repair".into());
    outln!("3 nodes, 3 copies, {} keys of {VALUE_BYTES} B; one node is behind", wanted.keys);
    outln!("{}", print::table(&["REPAIR", "SECONDS", "DIFFERENCES", "BYTES SENT", "SENT / DIFFERING"], rows));
    outln!("{}", page(&[before, during]));
    Ok(())
}

impl Stage<'_> {
    /// Writes every key through the first two nodes.
    fn fill(&self, table: &str, keys: u64, rate: Option<f64>) -> anyhow::Result<Load> {
        let nodes: Vec<String> = self.own.members().iter().take(2).map(Member::url).collect();
        make_table(&nodes[0], table, self.global)?;
        let (table, consistency) = (table.into(), "quorum".into());
        let load =
            Load::new(&Shape { nodes, table, consistency, connections: 64, keys, value_bytes: VALUE_BYTES, rate })?;
        self.runtime.block_on(load.fill())?;
        Ok(load)
    }

    fn write_while_one_is_killed(&self, keys: u64) -> anyhow::Result<()> {
        let cluster = self.own.cluster()?;
        cluster.kill(cluster.members().last().context("a cluster without members")?)?;
        self.fill(TABLE, keys, None)?;
        cluster.up()?;
        Ok(())
    }
}

fn repair(nodes: &[Client]) -> anyhow::Result<Repaired> {
    let sums = || {
        anyhow::Ok([
            counter_sum(nodes, "kula_repair_differences_total")?,
            counter_sum(nodes, "kula_repair_bytes_total{kind=\"traffic\"}")?,
        ])
    };
    let (before, began) = (sums()?, now());
    let started = nodes[0].post_json("/v1/tasks", &json!({ "kind": "repair", "table": TABLE }))?;
    loop {
        let all = nodes[0].expect("GET", "/v1/tasks", &[], b"")?.json(&nodes[0].at)?;
        let tasks: Vec<&Value> =
            all["tasks"].as_array().into_iter().flatten().filter(|it| it["id"] == started["id"]).collect();
        if let Some(failed) = tasks.iter().find(|task| task["state"] == "failed") {
            bail!("the repair failed at {}: {}", failed["node"], failed["cause"]);
        }
        if tasks.len() == nodes.len() && tasks.iter().all(|task| task["state"] == "done") {
            let (took, after) = (began.elapsed(), sums()?);
            return Ok(Repaired { took, differences: after[0] - before[0], traffic_bytes: after[1] - before[1] });
        }
        ensure!(began.elapsed() < REPAIR_MAX, "the repair has not ended within {REPAIR_MAX:?}");
        sleep(Duration::from_millis(50));
    }
}

fn row(what: &str, repaired: &Repaired, differing_keys: u64) -> Vec<String> {
    let Repaired { took, differences, traffic_bytes } = repaired;
    let ratio = count(*traffic_bytes) / count(differing_keys * VALUE_BYTES as u64);
    let ratio = if differing_keys == 0 { "-".into() } else { format!("{ratio:.2}") };
    vec![what.into(), format!("{:.2}", took.as_secs_f64()), differences.to_string(), traffic_bytes.to_string(), ratio]
}
