//! A cluster of real processes, from nothing: how soon it is ready, what it weighs, what it does, and how soon a node that
//! was killed is seen down by the others.

use super::{
    generator::{Load, Mix, Shape, make_table},
    http::nodes_word,
    meter::usage,
    own_node::directory,
    report::{Phase, page, write},
};
use crate::{
    cli::{BenchCluster, Global, Launched},
    client::Client,
    cluster::{Cluster, ClusterError, ClusterOptions, Member, Up, client, operator, state_of},
    print,
};
use anyhow::{Context, ensure};
use kula_clock::stopwatch::now;
use kula_types::span::{micros, micros_text};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, path::PathBuf, time::Duration};

/// After a start, before the memory is read: what start-up needed has been given back.
const SETTLE: Duration = Duration::from_secs(2);
/// The longest that a dead node may go unseen before the bench gives up.
const SEEN_DOWN_MAX: Duration = Duration::from_secs(120);
/// Between two looks at what a node sees.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// The phases of a run, in their order.
const MIXES: [Mix; 3] = [Mix::Put, Mix::Get, Mix::Mixed];

pub fn run(wanted: &BenchCluster, global: &Global) -> anyhow::Result<()> {
    let mut figures = measure(wanted, false, global)?;
    if wanted.secure {
        outln!("");
        figures["secure"] = measure(wanted, true, global)?;
        let mut ratios = Vec::new();
        for (index, mix) in MIXES.into_iter().enumerate() {
            let rate = |figures: &Value| figures["phases"][index]["per_second"].as_f64().unwrap_or_default();
            let ratio = rate(&figures["secure"]) / rate(&figures);
            figures["secure_to_plain"][mix.name()] = json!(ratio);
            ratios.push(format!("{} {ratio:.2}", mix.name()));
        }
        outln!("\nrequests a second with TLS and roles, relative to plain: {}", ratios.join(", "));
    }
    write(&figures, wanted.json.as_deref())
}

/// Starts a cluster, measures it, and prints and returns the figures. In a secure one the client is the operator.
fn measure(wanted: &BenchCluster, secure: bool, global: &Global) -> anyhow::Result<Value> {
    let (own, up) = OwnCluster::start_with(wanted.nodes, &wanted.set, secure)?;
    let ready = up.took;
    std::thread::sleep(SETTLE);
    let pids = own.pids();
    let idle = pids.iter().map(|&pid| Ok(usage(pid)?.resident_bytes)).collect::<anyhow::Result<Vec<u64>>>()?;
    let members = own.members();
    let nodes: Vec<String> = members.iter().map(Member::url).collect();
    make_table(&nodes[0], &wanted.table, &Global { certs: members[0].certs.clone(), user: None, ..global.clone() })?;
    let load = Load::new(&Shape {
        nodes,
        table: wanted.table.clone(),
        consistency: wanted.consistency.clone(),
        connections: wanted.connections,
        keys: wanted.keys,
        value_bytes: wanted.value_bytes,
        rate: None,
    })?
    .with_credentials(operator(&members[0]));
    let phases = phases(&load, wanted.span, &pids)?;
    let resident = pids.iter().map(|&pid| Ok(usage(pid)?.resident_bytes)).collect::<anyhow::Result<Vec<u64>>>()?;
    let seen_down = if members.len() > 1 { Some(own.kill_the_last()?) } else { None };

    let title = format!(
        "{}{}, {} connections, {} B values, {} keys in {}, {}, closed loop",
        nodes_word(wanted.nodes),
        if secure { " with TLS and roles" } else { "" },
        wanted.connections,
        wanted.value_bytes,
        wanted.keys,
        wanted.table,
        wanted.consistency.to_ascii_uppercase()
    );
    outln!("{title}\n{}", page(&phases));
    outln!("ready, every node seen up by every other: {}", micros_text(micros(ready)));
    outln!("memory of a node, idle: {}", bytes(&idle));
    outln!("memory of a node, after the load: {}", bytes(&resident));
    if let Some(seen) = seen_down {
        outln!(
            "after kill -9: not up for the first other node after {}, down for every other node after {}",
            micros_text(micros(seen.first_not_up)),
            micros_text(micros(seen.down))
        );
    }
    Ok(json!({
        "title": title, "nodes": wanted.nodes, "ready_us": micros(ready),
        "idle_resident_bytes": idle, "resident_bytes": resident,
        "phases": phases.iter().map(Phase::json).collect::<Vec<_>>(),
        "killed_not_up_us": seen_down.map(|seen| micros(seen.first_not_up)),
        "killed_down_us": seen_down.map(|seen| micros(seen.down)),
    }))
}

fn phases(load: &Load, span: Duration, pids: &[u32]) -> anyhow::Result<Vec<Phase>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut phases = Vec::new();
        for mix in MIXES {
            if mix == Mix::Get {
                load.fill().await?;
            }
            phases.push(load.phase(mix, span, pids).await?);
        }
        Ok(phases)
    })
}

fn bytes(each: &[u64]) -> String {
    each.iter().map(|&count| print::bytes(count)).collect::<Vec<_>>().join(", ")
}

/// A counter of all nodes together.
pub fn counter_sum(nodes: &[Client], counter: &str) -> anyhow::Result<u64> {
    let of = |node: &Client| {
        let metrics = node.expect("GET", "/metrics", &[], b"")?;
        let metrics = String::from_utf8_lossy(&metrics.body);
        let value = metrics.lines().find_map(|line| line.strip_prefix(counter)?.trim().parse::<u64>().ok());
        value.with_context(|| format!("no metric {counter}"))
    };
    nodes.iter().map(of).sum()
}

/// Times from a node's death until the death was detected.
#[derive(Clone, Copy)]
struct SeenDown {
    first_not_up: Duration,
    down: Duration,
}

/// A cluster that goes with the bench, whatever becomes of it.
pub struct OwnCluster {
    /// `None` only while it is taken away.
    cluster: Option<Cluster>,
    directory: PathBuf,
}

impl OwnCluster {
    /// `set`: configuration of every node.
    pub fn start(nodes: u32, set: &[String]) -> anyhow::Result<(Self, Up)> {
        OwnCluster::start_with(nodes, set, false)
    }

    pub fn start_with(nodes: u32, set: &[String], secure: bool) -> anyhow::Result<(Self, Up)> {
        let first = u8::try_from(std::process::id() % 250).unwrap_or(0);
        let mut refused = None;
        // Other clusters of a bench, or anything else, may stand on some of these addresses.
        for step in 0..8u8 {
            let base = Ipv4Addr::new(127, 9, first.wrapping_add(step.wrapping_mul(31)), 0);
            let own = OwnCluster::at(directory()?, base, nodes, set, secure)?;
            match own.cluster()?.up() {
                Ok(up) => return Ok((own, up)),
                Err(error @ ClusterError::PortInUse { .. }) => refused = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        Err(refused.map_or_else(|| anyhow::anyhow!("no address is free"), anyhow::Error::from))
    }

    fn at(
        directory: PathBuf,
        base: Ipv4Addr,
        nodes: u32,
        further: &[String],
        secure: bool,
    ) -> Result<Self, ClusterError> {
        let mut set = vec!["log.level=warning".to_string(), "log.mailbox_every=0s".to_string()];
        set.extend(further.iter().cloned());
        let options = ClusterOptions { nodes: Some(nodes), base: Some(base), dcs: None, racks: None, secure, set };
        let cluster = Cluster::make(&directory, &options)?.launched(Launched::WithParent);
        Ok(OwnCluster { cluster: Some(cluster), directory })
    }

    /// This cluster, to be brought up with `nodes` nodes.
    pub fn of_size(&self, nodes: u32) -> Result<Cluster, ClusterError> {
        let options = ClusterOptions { nodes: Some(nodes), ..ClusterOptions::default() };
        Ok(Cluster::make(&self.directory, &options)?.launched(Launched::WithParent))
    }

    /// Takes the place of the cluster that was there, which had another size.
    pub fn replace(&mut self, cluster: Cluster) {
        self.cluster = Some(cluster);
    }

    pub fn cluster(&self) -> anyhow::Result<&Cluster> {
        self.cluster.as_ref().context("the cluster was taken away")
    }

    pub fn members(&self) -> Vec<Member> {
        self.cluster.as_ref().map_or(Vec::new(), |cluster| cluster.members().to_vec())
    }

    pub fn pids(&self) -> Vec<u32> {
        let listed = self.cluster.as_ref().map_or(Vec::new(), Cluster::list);
        listed.iter().filter_map(|listed| u32::try_from(listed.pid?).ok()).collect()
    }

    /// Kills the last node and watches the others until each sees it down.
    fn kill_the_last(&self) -> anyhow::Result<SeenDown> {
        let members = self.members();
        let (last, others) = members.split_last().context("a cluster has nodes")?;
        let clients: Vec<Client> = others.iter().map(client).collect();
        self.cluster()?.kill(last)?;
        let began = now();
        let (mut first_not_up, mut down) = (None, vec![None; clients.len()]);
        while down.contains(&None) {
            for (seen, client) in down.iter_mut().zip(&clients).filter(|(seen, _)| seen.is_none()) {
                let state = state_of(client, &last.name);
                if state.as_deref().is_some_and(|state| state != "up") {
                    first_not_up.get_or_insert_with(|| began.elapsed());
                }
                *seen = (state.as_deref() == Some("down")).then(|| began.elapsed());
            }
            ensure!(began.elapsed() < SEEN_DOWN_MAX, "{} is dead, and not all others saw it down", last.name);
            std::thread::sleep(LOOK_EVERY);
        }
        let down = down.into_iter().flatten().max().unwrap_or_default();
        Ok(SeenDown { first_not_up: first_not_up.unwrap_or(down), down })
    }
}

impl Drop for OwnCluster {
    fn drop(&mut self) {
        let Some(cluster) = self.cluster.take() else { return };
        // The directory goes too, so nothing is owed to the nodes: SIGKILL. It may fail only if they are gone already.
        for member in cluster.members() {
            cluster.kill(member).ok();
        }
        cluster.wipe().ok();
    }
}
