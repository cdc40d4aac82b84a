//! Real nodes for a chore: `kula cluster` in a directory below `target/`, removed when the chore ends.

use anyhow::{Context, ensure};
use clap::Args;
use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The binary that runs the nodes, and their addresses.
#[derive(Args)]
pub struct Nodes {
    /// The binary [default: target/release/kula, which is built first]
    #[arg(long, value_name = "FILE", env = "KULA_BINARY")]
    kula: Option<PathBuf>,
    /// Node i listens on this loopback address + i
    #[arg(long, value_name = "ADDRESS", default_value = "127.64.0.0")]
    pub base: Ipv4Addr,
}

/// Running nodes. Dropping the value stops them; their logs stay until the next run.
pub struct Cluster {
    pub binary: PathBuf,
    pub directory: PathBuf,
    base: Ipv4Addr,
    /// The directory of the operator's certificate; None without TLS and roles.
    pub certs: Option<PathBuf>,
}

impl Nodes {
    /// The binary's absolute path. Without `--kula` it is built first.
    pub fn binary(&self, root: &Path) -> anyhow::Result<PathBuf> {
        Ok(match &self.kula {
            Some(binary) => binary.canonicalize().with_context(|| format!("there is no {}", binary.display()))?,
            None => {
                let built = Command::new(root.join("deploy/build")).status().context("deploy/build did not start")?;
                anyhow::ensure!(built.success(), "deploy/build ended with {built}");
                root.join("target/release/kula")
            }
        })
    }

    /// Starts `count` empty nodes in `directory`; with TLS and roles if `is_secure`.
    pub fn start(&self, root: &Path, directory: PathBuf, count: u32, is_secure: bool) -> anyhow::Result<Cluster> {
        let binary = self.binary(root)?;
        let cluster = Cluster { binary, certs: is_secure.then(|| directory.join("certs")), directory, base: self.base };
        if cluster.directory.join("cluster.toml").exists() {
            cluster.control(&["down", "--wipe"])?;
        }
        // A busy machine must not turn into failed requests.
        let timeouts = ["--set", "coordinator.write_timeout=20s", "--set", "coordinator.read_timeout=20s"];
        let secure: &[&str] = if is_secure { &["--secure"] } else { &[] };
        cluster.control(
            &[&["up", &count.to_string(), "--base", &self.base.to_string()], &timeouts[..], secure].concat(),
        )?;
        Ok(cluster)
    }
}

impl Cluster {
    /// Address of the node `n{number}`.
    pub fn address(&self, number: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base.to_bits() + number)
    }

    /// Runs `kula cluster ARGUMENTS` for these nodes.
    pub fn control(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let directory = self.directory.to_string_lossy();
        run(&mut Command::new(&self.binary), &[&["cluster"], arguments, &["--dir", &directory]].concat()).map(drop)
    }

    /// Runs `kula ARGUMENTS` against the first node, and returns its standard output.
    pub fn kula(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let scheme = if self.certs.is_some() { "https" } else { "http" };
        let mut command = Command::new(&self.binary);
        command.env("KULA_AT", format!("{scheme}://{}:7080", self.address(1)));
        run(command.envs(self.certs.iter().map(|certs| ("KULA_CERTS", certs))), arguments)
    }
}

fn run(command: &mut Command, arguments: &[&str]) -> anyhow::Result<String> {
    command.args(arguments).stderr(Stdio::inherit());
    let output = command.output().context("kula did not start")?;
    ensure!(output.status.success(), "kula {} ended with {}", arguments.join(" "), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = self.control(&["down"]) {
            eprintln!("the nodes in {} may still run: {error:#}", self.directory.display());
        }
    }
}
