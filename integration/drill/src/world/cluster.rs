//! The members of one cluster, and the waits for their agreement.

use super::{items, node::Node, require, sandbox::Sandbox, text, wait_for};
use crate::failure::Outcome;
use std::collections::BTreeSet;

/// The last number that fits into a node's address.
const NODE_NUMBER_MAX: usize = 9;
/// A round costs three nodes about half a second of CPU.
const SEAL_EVERY: &str = "3s";

pub struct Cluster {
    /// Its place among the clusters of the seed, from 0. All have the same name, as successors do.
    pub number: usize,
    /// The members. At most one is down.
    pub nodes: Vec<Node>,
    /// Nodes that have ever been started, which gives each a name of its own.
    started: usize,
    is_sealed: bool,
}

impl Cluster {
    pub fn start(sandbox: &Sandbox, number: usize, size: usize, is_sealed: bool) -> Outcome<Cluster> {
        let mut cluster = Cluster { number, nodes: Vec::new(), started: 0, is_sealed };
        let seeds = Vec::from_iter((1..=size).map(|node| sandbox.address(number, node)));
        (0..size).for_each(|_| cluster.spawn_node(sandbox, &seeds));
        cluster.nodes.iter_mut().try_for_each(Node::wait_ready)?;
        cluster.wait_agreed()?;
        Ok(cluster)
    }

    /// Starts a node that waits to be joined, as the last of `nodes`.
    pub fn spawn_newcomer(&mut self, sandbox: &Sandbox) {
        self.spawn_node(sandbox, &Vec::from_iter(self.nodes.iter().map(|node| node.address.clone())));
    }

    pub fn has_spare_address(&self) -> bool {
        self.started < NODE_NUMBER_MAX
    }

    fn spawn_node(&mut self, sandbox: &Sandbox, seeds: &[String]) {
        self.started += 1;
        let (name, seal_every) = (format!("n{}", self.started), if self.is_sealed { SEAL_EVERY } else { "off" });
        let mut arguments = vec![format!("--expect={}", seeds.len()), format!("--set=repair.seal_every={seal_every}")];
        arguments.extend(seeds.iter().map(|seed| format!("--seed={seed}:7000")));
        let directory = sandbox.directory.join(format!("cluster-{}/{name}", self.number));
        let mut node = Node::new(name, sandbox.address(self.number, self.started), directory, arguments);
        node.spawn(sandbox);
        self.nodes.push(node);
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

    /// Whether every range of a keyspace with this replication factor has a quorum up.
    pub fn has_quorum(&self, replication_factor: usize) -> bool {
        self.is_whole() || replication_factor.min(self.nodes.len()) >= 3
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
                        false => seen["state"] == "down",
                    })
                };
                let schemas = members.iter().filter(|node| node["state"] != "down").map(|node| text(&node["schema"]));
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
            wait_for("hints to be delivered", || node.get("/v1/hints").and_then(|it| require(it["total"] == 0, it)))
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
