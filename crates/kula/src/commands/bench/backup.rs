//! Backups into a local folder: of an idle cluster, a second one, and a full one beside a load. Then a restore.

use super::{
    cluster::OwnCluster,
    generator::{Load, Mix, Shape, make_table},
    own_node::{directory, remove},
    report::{Phase, count, page},
};
use crate::{
    cli::{BenchBackup, Global},
    client::{Client, Failure},
    cluster::Member,
    commands::{
        backup::{create, restore, verify},
        tasks::{is_over, list, tasks},
    },
    print,
};
use kula_backup::{Location, Repository, StoreUrl};
use kula_clock::{SystemEntropy, stopwatch::now};
use kula_tls::Credentials;
use kula_types::span::millis;
use serde_json::json;
use std::{path::Path, sync::Arc, thread::sleep, time::Duration};
use tokio::runtime::Runtime;

const VALUE_BYTES: usize = 1_024;
const WAIT: Duration = Duration::from_secs(60);
/// Without compression the figures do not depend on the load's values.
const UNCOMPRESSED: &str = "storage.compression=none";

struct Stage<'a> {
    own: OwnCluster,
    runtime: Runtime,
    global: &'a Global,
}

struct Timed<T> {
    value: T,
    seconds: f64,
}

pub fn run(wanted: &BenchBackup, global: &Global) -> anyhow::Result<()> {
    let folder = directory()?;
    let measured = measure(wanted, &folder, global);
    remove(&folder);
    measured
}

fn measure(wanted: &BenchBackup, folder: &Path, global: &Global) -> anyhow::Result<()> {
    let (stage, repository) = (Stage::new(wanted.nodes, global)?, store(&folder.join("idle"))?);
    stage.fill("saved.lww", wanted.keys, None)?;
    stage.compact()?;
    let first = timed(|| create(&stage.client(), &repository, WAIT))?;
    let second = timed(|| create(&stage.client(), &repository, WAIT))?;
    let [before, during] = stage.beside_load(wanted, store(&folder.join("busy"))?)?;
    remove(&folder.join("busy"));
    drop(stage);

    let (new, backup) = (Stage::new(wanted.nodes, global)?, &first.value);
    let verified = timed(|| verify(&repository, backup))?;
    let restored = timed(|| restore(&new.client(), &repository, &backup.name, WAIT))?;

    let megabytes = count(backup.bytes()) / 1e6;
    let row = |what: &str, seconds: f64, amount: f64, unit: &str| {
        vec![what.to_owned(), format!("{seconds:.2}"), format!("{:.0} {unit}", amount / seconds)]
    };
    let of_a_node = |what, seconds| row(what, seconds, megabytes / f64::from(wanted.nodes), "MB/s a node");
    let resent = print::bytes(second.value.manifest().sent_bytes);
    let rows = vec![
        of_a_node("backup", first.seconds),
        vec!["next backup".into(), format!("{:.2}", second.seconds), format!("{resent} sent")],
        of_a_node("backup beside the load", during.wall.as_secs_f64()),
        row("verify", verified.seconds, megabytes, "MB/s"),
        row("restore", restored.seconds, count(wanted.keys), "records/s"),
    ];
    outln!(
        "{} nodes, {} keys of {VALUE_BYTES} B, uncompressed; {megabytes:.0} MB in the backup",
        wanted.nodes,
        wanted.keys
    );
    outln!("{}", print::table(&["STEP", "SECONDS", "RATE"], rows));
    let p99 = |phase: &Phase| count(phase.latency.value_at_quantile(0.99));
    outln!("p99 beside the backup: {:.2} times that before", p99(&during) / p99(&before));
    outln!("{}", page(&[before, during]));
    Ok(())
}

fn store(folder: &Path) -> anyhow::Result<Repository> {
    let location = Location::new(StoreUrl::Folder(std::path::absolute(folder)?), millis(WAIT));
    Ok(Repository::create(location, b"bench", Arc::new(SystemEntropy))?)
}

fn timed<T>(step: impl FnOnce() -> Result<T, Failure>) -> anyhow::Result<Timed<T>> {
    let began = now();
    let value = step().map_err(|failure| anyhow::anyhow!("{failure}: {}", failure.why().unwrap_or_default()))?;
    Ok(Timed { value, seconds: began.elapsed().as_secs_f64() })
}

impl<'a> Stage<'a> {
    fn new(nodes: u32, global: &'a Global) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Stage { own: OwnCluster::start(nodes, &[UNCOMPRESSED.into()])?.0, runtime, global })
    }

    fn client(&self) -> Client {
        Client::with_timeout(&self.own.members()[0].url(), WAIT, Credentials::default())
    }

    fn fill(&self, table: &str, keys: u64, rate: Option<f64>) -> anyhow::Result<Load> {
        let nodes: Vec<String> = self.own.members().iter().map(Member::url).collect();
        make_table(&nodes[0], table, self.global)?;
        let (table, consistency, connections) = (table.into(), "quorum".into(), if rate.is_some() { 64 } else { 200 });
        let load = Load::new(&Shape { nodes, table, consistency, connections, keys, value_bytes: VALUE_BYTES, rate })?;
        self.runtime.block_on(load.fill())?;
        Ok(load)
    }

    /// Ends the merges that the filling has caused, which would be measured too.
    fn compact(&self) -> anyhow::Result<()> {
        let client = self.client();
        client.post_json("/v1/tasks", &json!({ "kind": "compact" }))?;
        loop {
            let all = tasks(&client)?;
            if list(&all["tasks"]).iter().all(is_over) {
                return Ok(());
            }
            sleep(Duration::from_millis(100));
        }
    }

    /// The load before and during a backup.
    fn beside_load(&self, wanted: &BenchBackup, repository: Repository) -> anyhow::Result<[Phase; 2]> {
        let load = self.fill("foreground.lww", wanted.keys.min(10_000), Some(wanted.rate))?;
        let before = self.runtime.block_on(load.phase(Mix::Mixed, wanted.span, &[]))?;
        let client = self.client();
        let backup = async {
            tokio::task::spawn_blocking(move || timed(|| create(&client, &repository, WAIT)).map(drop)).await?
        };
        let [during, _] = self.runtime.block_on(load.around(Mix::Mixed, Duration::ZERO, backup))?;
        Ok([
            Phase { name: "mixed, before".into(), ..before },
            Phase { name: "mixed, beside the backup".into(), ..during },
        ])
    }
}
