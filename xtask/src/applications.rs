//! Applications written for Cassandra against three nodes: the programs of `integration/applications/README.md`.

use crate::{
    cluster::Nodes,
    drivers::{Client, is_installed, run_each},
};
use clap::{Args, ValueEnum};
use std::path::Path;

/// Longest time that one application may take, with its installation. The bound only ends an application that hangs.
const SECONDS_MAX: &str = "3600";
/// Number of nodes, and of copies in each keyspace whose replication the application leaves to its user.
const NODE_COUNT: u32 = 3;

#[derive(Args)]
pub struct Applications {
    /// Only these [default: all]
    names: Vec<Application>,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Application {
    Cqlengine,
    Langchain,
    Express,
    Spring,
    Spark,
    Temporal,
}

impl Client for Application {
    fn command(self) -> &'static [&'static str] {
        match self {
            Application::Cqlengine => &["cqlengine/run"],
            Application::Langchain => &["langchain/run"],
            Application::Express => &["express/run"],
            Application::Spring => &["spring/run"],
            Application::Spark => &["spark/run"],
            Application::Temporal => &["temporal/run"],
        }
    }

    fn missing_program(self) -> Option<&'static str> {
        let programs: &[&str] = match self {
            Application::Cqlengine | Application::Langchain => &["python3"],
            Application::Express => &["node", "npm"],
            Application::Spring | Application::Spark => &["javac", "mvn"],
            Application::Temporal => &["go"],
        };
        programs.iter().copied().find(|name| !is_installed(name))
    }
}

impl Applications {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        let cluster = self.nodes.start(root, root.join("target/applications/cluster"), NODE_COUNT, false)?;
        run_each(&self.names, &cluster, |application| {
            let mut script = application.script("applications", SECONDS_MAX, root, &cluster);
            script.env("DATACENTER", "dc1").env("REPLICAS", NODE_COUNT.to_string());
            Ok(script)
        })
    }
}
