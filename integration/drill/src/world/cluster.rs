//! The members of one cluster, and the waits for their agreement.

use super::{items, node::Node, require, sandbox::Sandbox, text, wait_for};
use crate::{
    draw::layout::Layout,
    failure::{Failure, Outcome, wrong},
    model::{
        ring::{DATACENTRES, Member, Names, Place, Replication, Ring},
        schema::KEYSPACE,
    },
};
use serde_json::Value;
use std::collections::BTreeSet;

/// The number of started nodes from which on the addresses may not suffice for another transfer.
const STARTED_MAX: usize = 40;
/// A round costs three nodes about half a second of CPU.
const SEAL_EVERY: &str = "3s";

pub struct Cluster {
    /// Its place among the clusters of the seed, from 0. All have the same name, as successors do.
    pub number: usize,
    /// The members.
    pub nodes: Vec<Node>,
    /// The rings so far, oldest first. A transfer adds its own at its end.
    pub stages: Vec<Stage>,
    /// Nodes that have ever been started, which gives each a name of its own.
    started: usize,
    is_sealed: bool,
    /// Settings of all its nodes, which override the drill's usual ones.
    pub settings: Vec<String>,
}

pub struct Stage {
    pub ring: Ring,
    /// The nodes that were given up with their data on the way to this ring.
    pub lost: Names,
}

impl Cluster {
    pub fn start(sandbox: &Sandbox, number: usize, layout: &Layout, is_sealed: bool) -> Outcome<Cluster> {
        Cluster::start_with(sandbox, number, layout, is_sealed, Vec::new())
    }

    pub fn start_with(
        sandbox: &Sandbox,
        number: usize,
        layout: &Layout,
        is_sealed: bool,
        settings: Vec<String>,
    ) -> Outcome<Cluster> {
        let mut cluster = Cluster { number, nodes: Vec::new(), stages: Vec::new(), started: 0, is_sealed, settings };
        let mut flags = seed_flags((0..layout.places.len()).map(|index| sandbox.address(number, index + 1)));
        flags.extend(layout.partitions.map(|count| format!("--set=join.partitions={count}")));
        cluster.nodes = layout.places.iter().map(|place| cluster.new_node(sandbox, *place, flags.clone())).collect();
        cluster.nodes.iter_mut().for_each(|node| node.spawn(sandbox));
        cluster.nodes.iter_mut().try_for_each(Node::wait_ready)?;
        cluster.wait_agreed()?;
        cluster.stages.push(Stage { ring: cluster.read_ring()?, lost: Names::new() });
        Ok(cluster)
    }

    /// Starts an empty node that is no member yet. With `like` it has that dead node's name and address.
    pub fn spawn_newcomer(&mut self, sandbox: &Sandbox, place: Place, like: Option<&Node>) -> Node {
        let mut node = self.new_node(sandbox, place, seed_flags(self.nodes.iter().map(|node| node.address.clone())));
        if let Some(dead) = like {
            (node.name, node.address) = (dead.name.clone(), dead.address.clone());
        }
        node.spawn(sandbox);
        node
    }

    pub fn has_spare_addresses(&self) -> bool {
        self.started < STARTED_MAX
    }

    fn new_node(&mut self, sandbox: &Sandbox, place: Place, mut flags: Vec<String>) -> Node {
        self.started += 1;
        let (name, seal_every) = (format!("n{}", self.started), if self.is_sealed { SEAL_EVERY } else { "off" });
        flags.push(format!("--set=repair.seal_every={seal_every}"));
        // Each pass then sweeps a quarter of the ring, and compares only recent data in the rest.
        flags.push("--set=repair.sweep_every=40m".into());
        // The drill's tables are tiny, and would otherwise all move as rows.
        flags.push("--set=streaming.sstables_from=1".into());
        flags.extend(self.settings.iter().map(|setting| format!("--set={setting}")));
        let directory = sandbox.directory.join(format!("cluster-{}/{name}", self.number));
        Node::new(name, sandbox.address(self.number, self.started), place, directory, flags)
    }

    pub fn node_mut(&mut self, name: &str) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.name == name).unwrap()
    }

    /// Takes a node out of the members.
    pub fn take(&mut self, name: &str) -> Node {
        self.nodes.remove(self.nodes.iter().position(|node| node.name == name).unwrap())
    }

    pub fn up(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| node.is_up())
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    pub fn down(&self) -> BTreeSet<String> {
        self.nodes.iter().filter(|node| !node.is_up()).map(|node| node.name.clone()).collect()
    }

    pub fn is_whole(&self) -> bool {
        self.nodes.iter().all(Node::is_up)
    }

    pub fn ring(&self) -> &Ring {
        &self.stages.last().unwrap().ring
    }

    /// The ring as a node shows it. The members must agree, and no data may be moving.
    pub fn read_ring(&self) -> Outcome<Ring> {
        let shown = self.up().next().unwrap().get("/v1/ring").map_err(Failure::Stuck)?;
        let member = |shown: &Value| {
            let node = self.nodes.iter().find(|node| shown["name"] == node.name).unwrap();
            Member { id: text(&shown["id"]), name: node.name.clone(), place: node.place }
        };
        let owners = DATACENTRES.map(|dc| of_datacentre(&shown, dc, "owners").map(index).collect());
        Ok(Ring { members: items(&shown["nodes"]).map(member).collect(), owners })
    }

    /// Compares the keyspace's replicas by the model with those that a node shows.
    pub fn check_replicas(&self, replication: Replication) -> Outcome {
        let node = self.up().next().unwrap();
        let attempt = || {
            let shown = node.get(&format!("/v1/ring?keyspace={KEYSPACE}"))?;
            let names = |replicas| Names::from_iter(items(replicas).map(|it| text(&shown["nodes"][index(it)]["name"])));
            let is_same = |(dc, name)| {
                of_datacentre(&shown, name, "replicas").map(names).eq(self.ring().partitions(replication, dc))
            };
            require(DATACENTRES.into_iter().enumerate().all(is_same), &shown)
        };
        wait_for("the model's replicas", attempt).or_else(|failure| wrong(failure.to_string()))
    }

    /// Waits until each running node has an answer from each other one, with the same schema, and sees the rest down.
    pub fn wait_agreed(&self) -> Outcome {
        self.up().try_for_each(|asked| {
            wait_for(&format!("{} to agree with its peers", asked.name), || {
                let status = asked.get("/v1/status")?;
                let members = Vec::from_iter(items(&status["nodes"]).filter(|node| node["is_member"] == true));
                let is_seen = |node: &Node| {
                    members.iter().filter(|seen| seen["name"] == node.name).any(|seen| match node.is_up() {
                        true => seen["stage"] == "ready" && (seen["state"] == "up" || seen["state"] == "slow"),
                        // A data centre that is silent as a whole may only be cut off, so nobody declares its nodes down.
                        false if self.up().all(|up| up.place.dc != node.place.dc) => {
                            seen["state"] == "down" || seen["state"] == "suspect"
                        }
                        false => seen["state"] == "down",
                    })
                };
                let schemas = members.iter().filter(|node| node["stage"] == "ready").map(|node| text(&node["schema"]));
                let is_agreed = members.len() == self.nodes.len() && BTreeSet::from_iter(schemas).len() == 1;
                require(is_agreed && self.nodes.iter().all(is_seen), &status)
            })
        })
    }

    /// Waits until no node reports an incomplete range or an unfinished restore.
    pub fn wait_complete(&self) -> Outcome {
        self.up().try_for_each(|node| {
            wait_for(&format!("{} to have all its data", node.name), || {
                let sentence = text(&node.get("/v1/status")?["sentence"]);
                require(!sentence.contains("incomplete") && !sentence.contains("unfinished"), sentence)
            })
        })
    }

    pub fn wait_hints_delivered(&self) -> Outcome {
        self.up().try_for_each(|node| {
            wait_for("hints to be delivered", || {
                let hints = node.get("/v1/hints")?;
                require(
                    items(&hints["hints"]).all(|it| it["count"] == 0 || self.down().contains(&text(&it["target"]))),
                    &hints,
                )
            })
        })
    }

    pub fn wait_tasks_ended(&self) -> Outcome {
        wait_for("the tasks to end", || {
            let all = self.up().next().unwrap().get("/v1/tasks")?;
            let is_over = |state: String| ["done", "failed", "cancelled"].contains(&state.as_str());
            let has_all = items(&all["silent"]).all(|name| self.down().contains(&text(name)));
            require(has_all && items(&all["tasks"]).all(|task| is_over(text(&task["state"]))), &all)
        })
    }
}

fn seed_flags(addresses: impl ExactSizeIterator<Item = String>) -> Vec<String> {
    let expect = format!("--expect={}", addresses.len());
    addresses.map(|address| format!("--seed={address}:7000")).chain([expect]).collect()
}

fn of_datacentre<'a>(ring: &'a Value, name: &str, list: &str) -> impl Iterator<Item = &'a Value> {
    items(&items(&ring["datacentres"]).find(|dc| dc["name"] == name).unwrap_or(&Value::Null)[list])
}

fn index(number: &Value) -> usize {
    usize::try_from(number.as_u64().unwrap()).unwrap()
}
