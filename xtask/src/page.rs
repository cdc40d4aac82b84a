//! The operations page in Chromium, against real nodes: the tests of `integration/page/README.md`.

use crate::{
    cluster::{Cluster, Nodes},
    drivers::is_installed,
};
use anyhow::{Context, ensure};
use clap::Args;
use std::{path::Path, process::Command};

/// Longest time for one file of tests, with the installation. The bound only ends a browser that hangs.
const SECONDS_MAX: &str = "600";

#[derive(Args)]
pub struct Page {
    /// The browser: a name on the PATH, or an absolute path
    #[arg(long, value_name = "PROGRAM", default_value = "chromium")]
    chromium: String,
    #[command(flatten)]
    nodes: Nodes,
}

impl Page {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        if let Some(program) = ["node", "npm", &self.chromium].into_iter().find(|name| !is_installed(name)) {
            ensure!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "the tests of the page need {program}");
            println!("SKIPPED: {program} is not installed");
            return Ok(());
        }
        self.test("alone.test.js", root, &self.nodes.start(root, root.join("target/page/alone"), 1, false)?)?;
        self.test("cluster.test.js", root, &self.nodes.start(root, root.join("target/page/cluster"), 3, true)?)?;
        println!("the screenshots are in target/page/screenshots");
        Ok(())
    }

    fn test(&self, file: &str, root: &Path, cluster: &Cluster) -> anyhow::Result<()> {
        let status = Command::new("timeout")
            .args([SECONDS_MAX, "./run", file])
            .current_dir(root.join("integration/page"))
            .env("INSTALLS", root.join("target/page"))
            .env("CHROMIUM", &self.chromium)
            .env("CONTACT", cluster.address(1).to_string())
            .env("KULA", &cluster.binary)
            .env("CLUSTER", &cluster.directory)
            .env("CERTS", cluster.certs.clone().unwrap_or_default())
            .status()
            .context("timeout did not start")?;
        ensure!(status.success(), "{file} failed; the logs of the nodes are in {}", cluster.directory.display());
        Ok(())
    }
}
