//! Anti-entropy on three nodes: with new hash trees, with nothing to mend, with a thousandth of the keys, with one row of a wide
//! partition, and with many keys beside a load.
//!
//! The keyspace has no hints, no read repair and no comparisons in the background, so a node that was killed differs by
//! exactly the keys that were written meanwhile.

use super::{
    cluster::{OwnCluster, counter_sum},
    load::{Load, Mix, Shape, accounts, make_table},
    report::{count, page},
};
use crate::{
    cli::{BenchRepair, Global},
    client::Client,
    cluster::{Member, client},
    commands::cql::PORT,
    print,
};
use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kula_clock::stopwatch::now;
use kula_cql::{
    client::{Client as CqlClient, Config, Options},
    protocol::{BatchKind, BoundValue, Values},
};
use serde_json::{Value, json};
use std::{thread::sleep, time::Duration};
use tokio::runtime::Runtime;

const TABLE: &str = "repaired.lww";
const WIDE_TABLE: &str = "repaired.wide";
/// Rows of the wide partition in one batch, and batches under way.
const BATCH_ROWS: u64 = 500;
const BATCHES_IN_FLIGHT: usize = 4;
const VALUE_BYTES: usize = 1_024;
/// The longest that one repair may take.
const REPAIR_MAX: Duration = Duration::from_secs(1_800);

struct Stage<'a> {
    own: OwnCluster,
    /// The members by rising id. The last one falls behind, which is the costly case: both others lead a comparison with it,
    /// and fetch its old rows before they send the new ones.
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
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let own = OwnCluster::start(3, &[])?.0;
    let stage = Stage { members: by_rising_id(own.members())?, own, runtime, global };
    let clients: Vec<Client> = stage.own.members().iter().map(client).collect();
    let keyspace = json!({ "name": "repaired", "hinted_handoff": false, "read_repair": "off", "anti_entropy": false });
    clients[0].post_json("/v1/keyspaces", &keyspace)?;
    stage.fill(TABLE, wanted.keys, None)?;
    let repair = |table| repair(&clients, &stage.own.pids(), table);
    let mut rows = vec![row("trees are built", &repair(TABLE)?, 0)];
    // The first repair may have mended writes that only a quorum took, and so marked their leaves.
    repair(TABLE)?;
    rows.push(row("nothing differs", &repair(TABLE)?, 0));
    let leaves = counter_sum(&clients[..1], "kula_repair_tree_leaves")?;
    let few = wanted.keys.div_ceil(1_000);
    stage.while_one_is_killed(|| stage.fill(TABLE, few, None).map(drop))?;
    rows.push(row("a thousandth differs", &repair(TABLE)?, few));

    stage.runtime.block_on(stage.write_rows(0..wanted.wide_rows, b"old"))?;
    repair(WIDE_TABLE)?;
    let middle = wanted.wide_rows / 2;
    stage.while_one_is_killed(|| stage.runtime.block_on(stage.write_rows(middle..middle + 1, b"new")))?;
    rows.push(row(&format!("one row of {} differs", wanted.wide_rows), &repair(WIDE_TABLE)?, 0));

    let behind = wanted.behind.unwrap_or(wanted.keys);
    stage.while_one_is_killed(|| stage.fill(TABLE, behind, None).map(drop))?;
    let load = stage.fill("foreground.lww", 10_000.min(wanted.keys), Some(wanted.rate))?;
    let mut before = stage.runtime.block_on(load.phase(Mix::Put, wanted.span, &[]))?;
    let (nodes, pids): (Vec<Client>, _) = (stage.own.members().iter().map(client).collect(), stage.own.pids());
    let repairing = async {
        let repaired = tokio::task::spawn_blocking(move || self::repair(&nodes, &pids, TABLE)).await??;
        rows.push(row(&format!("{behind} keys differ"), &repaired, behind));
        Ok(())
    };
    let [mut during, _] = stage.runtime.block_on(load.around(Mix::Put, Duration::ZERO, repairing))?;
    (before.name, during.name) = ("puts before".into(), "puts beside the last repair".into());
    outln!("3 nodes, 3 copies, {} keys of {VALUE_BYTES} B; one node is behind", wanted.keys);
    let titles = ["REPAIR", "SECONDS", "CPU SECONDS", "DIFFERENCES", "BYTES SENT", "SENT / DIFFERING"];
    outln!("{}", print::table(&titles, rows));
    outln!("leaves of one node's trees: {leaves}");
    outln!("{}", page(&[before, during]));
    Ok(())
}

fn by_rising_id(mut members: Vec<Member>) -> anyhow::Result<Vec<Member>> {
    let first = client(&members[0]);
    let status = first.expect("GET", "/v1/status", &[], b"")?.json(&first.at)?;
    let id_of = |name: &str| status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?["id"].as_str();
    members.sort_by_key(|member| id_of(&member.name));
    Ok(members)
}

impl Stage<'_> {
    /// Writes every key through the first two nodes.
    fn fill(&self, table: &str, keys: u64, rate: Option<f64>) -> anyhow::Result<Load> {
        let nodes: Vec<String> = self.members.iter().take(2).map(Member::url).collect();
        make_table(&nodes[0], table, self.global)?;
        // More connections share each sync, which shortens the filling.
        let (table, consistency, connections) = (table.into(), "quorum".into(), if rate.is_some() { 64 } else { 400 });
        let load = Load::new(&Shape { nodes, table, consistency, connections, keys, value_bytes: VALUE_BYTES, rate })?;
        self.runtime.block_on(load.fill())?;
        Ok(load)
    }

    /// Writes rows of one partition through the first node.
    async fn write_rows(&self, places: std::ops::Range<u64>, note: &[u8]) -> anyhow::Result<()> {
        let (address, options) = (format!("{}:{PORT}", self.members[0].http.ip()), Options::default());
        let client = CqlClient::connect(&address, Config::default()).await?;
        let columns = "id int, place bigint, note blob, PRIMARY KEY (id, place)";
        client.query(&format!("CREATE TABLE IF NOT EXISTS {WIDE_TABLE} ({columns})"), &options).await?;
        let insert = client.prepare(&format!("INSERT INTO {WIDE_TABLE} (id, place, note) VALUES (0, ?, ?)")).await?;
        let batch = async |first: u64| {
            let row = |place: u64| Values::of([BoundValue::Bytes(&place.to_be_bytes()), BoundValue::Bytes(note)]);
            let rows: Vec<_> = (first..places.end.min(first + BATCH_ROWS)).map(|place| (&insert, row(place))).collect();
            client.batch(BatchKind::Unlogged, &rows, &options).await.map(drop)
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

fn repair(nodes: &[Client], pids: &[u32], table: &str) -> anyhow::Result<Repaired> {
    let cpu = || anyhow::Ok(accounts(pids)?.unwrap_or_default().cpu);
    let sums = || {
        anyhow::Ok([
            counter_sum(nodes, "kula_repair_differences_total")?,
            counter_sum(nodes, "kula_repair_bytes_total{kind=\"traffic\"}")?,
        ])
    };
    let (before, cpu_before, began) = (sums()?, cpu()?, now());
    let started = nodes[0].post_json("/v1/tasks", &json!({ "kind": "repair", "table": table }))?;
    loop {
        let all = nodes[0].expect("GET", "/v1/tasks", &[], b"")?.json(&nodes[0].at)?;
        let tasks: Vec<&Value> =
            all["tasks"].as_array().into_iter().flatten().filter(|it| it["id"] == started["id"]).collect();
        if let Some(failed) = tasks.iter().find(|task| task["state"] == "failed") {
            bail!("the repair failed at {}: {}", failed["node"], failed["cause"]);
        }
        if tasks.len() == nodes.len() && tasks.iter().all(|task| task["state"] == "done") {
            let (took, cpu, after) = (began.elapsed(), cpu()? - cpu_before, sums()?);
            return Ok(Repaired { took, differences: after[0] - before[0], traffic_bytes: after[1] - before[1], cpu });
        }
        ensure!(began.elapsed() < REPAIR_MAX, "the repair has not ended within {REPAIR_MAX:?}");
        sleep(Duration::from_millis(50));
    }
}

fn row(what: &str, repaired: &Repaired, differing_keys: u64) -> Vec<String> {
    let Repaired { took, differences, traffic_bytes, cpu } = repaired;
    let ratio = count(*traffic_bytes) / count(differing_keys * VALUE_BYTES as u64);
    let ratio = if differing_keys == 0 { "-".into() } else { format!("{ratio:.2}") };
    let seconds = |span: &Duration| format!("{:.2}", span.as_secs_f64());
    vec![what.into(), seconds(took), seconds(cpu), differences.to_string(), traffic_bytes.to_string(), ratio]
}
