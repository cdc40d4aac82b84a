//! Clusters under test: nodes that are started with the same arguments, each with its own loopback address and directory.

use crate::harness::{Client, HANG, Node, SMALL_STORE, Sandbox, pause};
use kula_cql::client::{Blocking, Config};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    collections::BTreeSet,
    process::{Command, ExitStatus},
    time::{Duration, Instant},
};

/// The sandboxes of the nodes n1, n2, .. of one test.
pub struct Sandboxes {
    pub home: Sandbox,
    pub members: Vec<Sandbox>,
}

impl Sandboxes {
    pub fn new(test: &str, nodes: usize) -> Self {
        let home = Sandbox::new(test);
        let members = (1..=nodes).map(|number| home.member(&name(number), &home.address_of(number))).collect();
        Sandboxes { home, members }
    }

    /// The sandbox of node `number`; n1 is 1.
    pub fn of(&self, number: usize) -> &Sandbox {
        &self.members[number - 1]
    }

    /// A CQL client of node `number`.
    pub fn cql(&self, number: usize, config: Config) -> Blocking {
        let config = Config { timeout: config.timeout.max(HANG), ..config };
        Blocking::connect(&format!("{}:9042", self.of(number).address), config).unwrap()
    }
}

pub fn name(number: usize) -> String {
    format!("n{number}")
}

/// The arguments of node `number`, apart from its address and directory.
pub fn arguments(number: usize, seeds: &[&Sandbox], further: &[&str]) -> Vec<String> {
    let mut arguments = vec!["--name".to_owned(), name(number), "--expect".to_owned(), seeds.len().to_string()];
    for seed in seeds {
        arguments.extend(["--seed".to_owned(), format!("{}:7000", seed.address)]);
    }
    arguments.extend(SMALL_STORE.iter().chain(further).map(|word| (*word).to_owned()));
    arguments
}

type Starting<'a> = Box<dyn Fn(usize) -> Command + 'a>;

/// Running nodes. Numbers begin with 1.
pub struct Cluster<'a> {
    sandboxes: &'a Sandboxes,
    nodes: Vec<Option<Node<'a>>>,
    command: Starting<'a>,
}

impl<'a> Cluster<'a> {
    /// Starts all nodes at once and waits until each of them sees all of them up.
    pub fn start(sandboxes: &'a Sandboxes) -> Self {
        Cluster::start_with(sandboxes, &[])
    }

    /// Starts all nodes with these further arguments, and waits until each sees all of them up.
    pub fn start_with(sandboxes: &'a Sandboxes, further: &'a [&'a str]) -> Self {
        Cluster::start_by(sandboxes, move |number| {
            let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
            let arguments = arguments(number, &seeds, further);
            sandboxes.of(number).command(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
        })
    }

    /// Starts each node by the command that `command` makes for it, and waits until each sees all of them up.
    pub fn start_by(sandboxes: &'a Sandboxes, command: impl Fn(usize) -> Command + 'a) -> Self {
        let began = Instant::now();
        let numbers = 1..=sandboxes.members.len();
        let nodes = numbers.map(|number| Some(Node::spawn(sandboxes.of(number), command(number)))).collect();
        let mut cluster = Cluster { sandboxes, nodes, command: Box::new(command) };
        cluster.nodes.iter_mut().flatten().for_each(Node::wait_ready);
        cluster.wait_linked();
        println!("{}: {} nodes whole after {:?}", sandboxes.home.directory.display(), cluster.size(), began.elapsed());
        cluster
    }

    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// The running node `number`; it panics if that node does not run.
    pub fn node(&self, number: usize) -> &Node<'a> {
        self.nodes[number - 1].as_ref().unwrap()
    }

    /// A client of each running node.
    pub fn clients(&self) -> Vec<Client> {
        self.nodes.iter().flatten().map(|node| (**node).clone()).collect()
    }

    /// SIGKILL, and the exit waited for.
    pub fn kill(&mut self, number: usize) {
        self.nodes[number - 1].take().unwrap().kill();
    }

    /// SIGTERM, and the exit waited for.
    pub fn stop(&mut self, number: usize) -> ExitStatus {
        self.nodes[number - 1].take().unwrap().stop()
    }

    /// SIGKILL to all of them before the first exit is waited for.
    pub fn kill_all(&mut self) {
        self.nodes.iter().flatten().for_each(|node| node.signal(Signal::KILL));
        self.nodes.iter_mut().for_each(|node| drop(node.take()));
    }

    /// Starts the node again and does not wait for it.
    pub fn spawn(&mut self, number: usize) {
        self.spawn_with(number, &[]);
    }

    /// Starts the node again, this time with further arguments, and does not wait for it.
    pub fn spawn_with(&mut self, number: usize, further: &[&str]) {
        assert!(self.nodes[number - 1].is_none(), "it runs");
        let mut command = (self.command)(number);
        command.args(further);
        self.nodes[number - 1] = Some(Node::spawn(self.sandboxes.of(number), command));
    }

    /// Starts the node again and waits until it is ready.
    pub fn restart(&mut self, number: usize) {
        self.spawn(number);
        self.wait_ready(number);
    }

    /// Waits until the node is ready; false if it refused to start.
    pub fn is_ready_in_the_end(&mut self, number: usize) -> bool {
        let node = &mut self.nodes[number - 1];
        let has_ended = node.as_mut().unwrap().ends_before_ready().is_some();
        if has_ended {
            *node = None;
        }
        !has_ended
    }

    pub fn wait_ready(&mut self, number: usize) {
        self.nodes[number - 1].as_mut().unwrap().wait_ready();
    }

    /// Waits until each node that runs sees all nodes up and has an answer from each. Gossip may report a node as up before
    /// the link to it is.
    pub fn wait_linked(&self) {
        for client in self.clients() {
            // A status waits half a second for each peer, so on a busy machine no single one may have all answers.
            let mut reached = BTreeSet::new();
            wait_for(&format!("{} to reach everybody", client.address), HANG, || {
                let status = client.try_ask("GET", "/v1/status", &[], b"").map_or(Value::Null, |answer| answer.json());
                let nodes = status["nodes"].as_array().into_iter().flatten();
                let up: Vec<_> = nodes.filter(|node| node["state"] == "up" || node["state"] == "slow").collect();
                reached.extend(up.iter().filter(|node| node["stage"].is_string()).map(|node| node["name"].to_string()));
                up.len() == self.size() && reached.len() == self.size()
            });
        }
    }

    /// For tests in which an owner must stay behind.
    pub fn turn_anti_entropy_off(&self, keyspace: &str) {
        let altered = self.node(1).kula(&["keyspace", "alter", keyspace, "--anti-entropy", "off"]);
        assert!(altered.status.success(), "{}", String::from_utf8_lossy(&altered.stderr));
    }

    /// Waits until every node that runs sees node `number` down.
    pub fn wait_down(&self, number: usize) {
        for asks in (1..=self.size()).filter(|asks| *asks != number && self.nodes[asks - 1].is_some()) {
            wait_for(&format!("n{asks} to see n{number} down"), HANG, || self.sees(asks, number, "down"));
        }
    }

    /// The first sentence of a node's status.
    pub fn sentence(&self, number: usize) -> String {
        self.node(number).get("/v1/status").json()["sentence"].as_str().unwrap_or_default().to_owned()
    }

    /// Waits until no range is incomplete or damaged on any node.
    pub fn wait_complete(&self) {
        wait_for("all ranges to be whole", HANG, || {
            (1..=self.size())
                .map(|number| self.sentence(number))
                .all(|said| !said.contains("incomplete") && !said.contains("damaged"))
        });
    }

    /// Whether node `asks` sees node `number` in this state.
    pub fn sees(&self, asks: usize, number: usize, state: &str) -> bool {
        let (name, states) = (name(number), states_of(self.node(asks)));
        states.iter().any(|(node, seen)| *node == name && seen == state)
    }

    /// Hints that the node holds, for all targets together.
    pub fn hints(&self, number: usize) -> u64 {
        hints_of(self.node(number))
    }

    /// Waits until no node that runs holds a hint.
    pub fn wait_drained(&self, within: Duration) {
        let began = Instant::now();
        wait_for("every hint to be delivered", within, || self.clients().iter().all(|client| hints_of(client) == 0));
        println!("hints drained {:?} after the return", began.elapsed());
    }

    /// No log has a panic, and each line of a log names its node once.
    pub fn assert_calm(&self) {
        for sandbox in &self.sandboxes.members {
            let log = sandbox.log();
            assert!(!log.contains("panicked"), "{}", sandbox.directory.display());
            let twice = log.lines().find(|line| line.matches("\"actor\":").count() > 1);
            assert_eq!(twice, None, "{}", sandbox.directory.display());
        }
    }
}

/// Names and states, as this node's status shows them; nothing if it does not answer. A slow node counts as up,
/// because the difference depends on the machine.
pub fn states_of(client: &Client) -> Vec<(String, String)> {
    let Ok(answer) = client.try_ask("GET", "/v1/status", &[], b"") else { return Vec::new() };
    if answer.status != 200 {
        return Vec::new();
    }
    let status = answer.json();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    status["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|node| (text(&node["name"]), text(&node["state"]).replace("slow", "up")))
        .collect()
}

pub fn hints_of(client: &Client) -> u64 {
    let answer = client.get("/v1/hints");
    assert_eq!(answer.status, 200, "{}", answer.text());
    let hints = answer.json();
    let sum: u64 = hints["hints"].as_array().unwrap().iter().map(|target| target["count"].as_u64().unwrap()).sum();
    assert_eq!(hints["total"].as_u64(), Some(sum), "{hints}");
    sum
}

/// Waits until the condition holds, and returns how long that took.
pub fn wait_for(what: &str, within: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            break;
        }
        let took = asked.elapsed();
        assert!(began.elapsed() < within, "waited {:?} in vain for {what}", began.elapsed());
        pause(began);
        // A costly condition, such as hundreds of reads, takes at most half of the time.
        std::thread::sleep(took.min(Duration::from_secs(1)));
    }
    began.elapsed()
}
