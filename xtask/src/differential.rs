//! Sends the same random statements to Kula and to a running Cassandra (`integration/differential/README.md`).

use crate::cluster::Nodes;
use anyhow::{Context, ensure};
use clap::Args;
use std::{path::Path, process::Command};

#[derive(Args)]
pub struct Differential {
    /// A node of Cassandra 5.0. Its keyspace `differential` is dropped and made anew
    #[arg(long, value_name = "HOST:PORT")]
    beside: String,
    /// The seed of the first table; the next tables take the next numbers
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many statements, 250 to a table; a table ends early where its rows may differ
    #[arg(long, default_value_t = 10_000)]
    statements: u64,
    /// How many nodes of Kula
    #[arg(long = "nodes", default_value_t = 3)]
    node_count: u32,
    #[command(flatten)]
    nodes: Nodes,
}

impl Differential {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        let folder = root.join("target/differential");
        let cluster = self.nodes.start(root, folder.join("cluster"), self.node_count, false)?;
        let status = Command::new("python3")
            .arg("-B")
            .arg(root.join("integration/differential/main.py"))
            .args(["--kula", &format!("{}:9042", cluster.address(1)), "--beside", &self.beside])
            .args(["--seed", &self.seed.to_string(), "--statements", &self.statements.to_string()])
            .arg("--transcripts")
            .arg(folder.join("transcripts"))
            .status()
            .context("python3 did not start")?;
        ensure!(status.success(), "the run was not clean; --seed SEED --statements 1 repeats one table");
        Ok(())
    }
}
