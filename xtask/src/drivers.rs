//! Cassandra's own clients against three nodes: each goes through the scenario of `integration/drivers/README.md`.

use crate::cluster::{Cluster, Nodes};
use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use std::{fmt::Debug, path::Path, process::Command};

/// Longest time that one client may take, with its installation. The bound only ends a client that hangs.
const SECONDS_MAX: &str = "900";
/// Number of keys whose owner each client must find.
const PLACED_KEYS: u32 = 20;
/// The login of the clients in a secure cluster.
const ROLE: &str = "app";
/// The superuser of setup scripts, with the same password.
const ADMIN: &str = "setup";
const PASSWORD: &str = "only for this test";

#[derive(Args)]
pub struct Drivers {
    /// Only these [default: all]
    names: Vec<Driver>,
    /// With TLS, and as a role that logs in by its password
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Driver {
    Python,
    Cqlsh,
    Node,
    Gocql1,
    Gocql2,
    Java,
    Rust,
}

/// One of the clients that a chore runs against its nodes.
pub trait Client: ValueEnum + Copy + Debug {
    /// The script that installs and runs the client, from the chore's folder below `integration`.
    fn command(self) -> &'static [&'static str];

    /// The first program that the script needs and this machine lacks.
    fn missing_program(self) -> Option<&'static str>;

    /// The script with its time limit and the variables that every client reads.
    fn script(self, chore: &str, seconds_max: &str, root: &Path, cluster: &Cluster) -> Command {
        let mut script = Command::new("timeout");
        script
            .arg(seconds_max)
            .args(self.command())
            .current_dir(root.join("integration").join(chore))
            .env("INSTALLS", root.join("target").join(chore))
            .env("CONTACT", cluster.address(1).to_string());
        script
    }
}

/// Runs the script of each named client, or of all if none is named. A failure does not stop the later clients.
pub fn run_each<C: Client>(
    names: &[C],
    cluster: &Cluster,
    prepare: impl Fn(C) -> anyhow::Result<Command>,
) -> anyhow::Result<()> {
    let clients = if names.is_empty() { C::value_variants() } else { names };
    let mut failed = Vec::new();
    for &client in clients {
        println!("-- {client:?}");
        if let Some(program) = client.missing_program() {
            ensure!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "{client:?} needs {program}");
            println!("SKIPPED: {program} is not installed");
            continue;
        }
        if !prepare(client)?.status().context("timeout did not start")?.success() {
            failed.push(client);
        }
    }
    if !failed.is_empty() {
        bail!("failed: {failed:?}; the logs of the nodes are in {}", cluster.directory.display());
    }
    Ok(())
}

impl Client for Driver {
    fn command(self) -> &'static [&'static str] {
        match self {
            Driver::Python => &["python/run"],
            Driver::Cqlsh => &["cqlsh/run"],
            Driver::Node => &["node/run"],
            Driver::Gocql1 => &["go/run", "1"],
            Driver::Gocql2 => &["go/run", "2"],
            Driver::Java => &["java/run"],
            Driver::Rust => &["rust/run"],
        }
    }

    fn missing_program(self) -> Option<&'static str> {
        let programs: &[&str] = match self {
            Driver::Python | Driver::Cqlsh => &["python3"],
            Driver::Node => &["node", "npm"],
            Driver::Gocql1 | Driver::Gocql2 => &["go"],
            Driver::Java => &["javac", "mvn"],
            Driver::Rust if !has_openssl() => return Some("OpenSSL with its headers"),
            Driver::Rust => &["cargo"],
        };
        programs.iter().copied().find(|name| !is_installed(name))
    }
}

/// Whether a program of this name is on the PATH.
pub fn is_installed(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(name).is_file())
}

fn has_openssl() -> bool {
    Command::new("pkg-config").args(["--exists", "openssl"]).status().is_ok_and(|status| status.success())
}

impl Drivers {
    pub fn run(&self, root: &Path) -> anyhow::Result<()> {
        let cluster = self.nodes.start(root, root.join("target/drivers/cluster"), 3, self.secure)?;
        store_owners(&cluster)?;
        store_events(&cluster)?;
        if self.secure {
            make_role(&cluster)?;
        }
        run_each(&self.names, &cluster, |driver| {
            // The client before has killed a node.
            cluster.control(&["up"])?;
            Ok(scenario(driver, root, &cluster))
        })
    }
}

/// Makes the table `placed.owners` with one copy of each key. A key's value is the address of the node that stored it.
fn store_owners(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kula(&["keyspace", "create", "placed", "--rf", "1"])?;
    cluster.kula(&["table", "create", "placed.owners"])?;
    for key in 0..PLACED_KEYS {
        let put = |value: &str| cluster.kula(&["put", &format!("k{key}"), value, "-t", "placed.owners"]);
        let answer = put("")?;
        let owner = answer.split_whitespace().find_map(|word| word.strip_prefix('n')?.parse().ok());
        put(&cluster.address(owner.with_context(|| format!("no node is named in: {answer}"))?).to_string())?;
    }
    Ok(())
}

/// Makes the table `placed.events`, whose two rows of the kind `rare` lie 60,000 rows apart.
fn store_events(cluster: &Cluster) -> anyhow::Result<()> {
    let list = |first: usize| Vec::from_iter((first..first + 100).map(|it| it.to_string())).join(", ");
    let mut script = "CREATE TABLE placed.events (p int, a int, b int, kind text, PRIMARY KEY (p, a, b));".to_owned();
    script += "UPDATE placed.events SET kind = 'rare' WHERE p = 1 AND a IN (-1, 600) AND b = 0;";
    for first in (0..600).step_by(100) {
        script += &format!(
            "UPDATE placed.events SET kind = 'ok' WHERE p = 1 AND a IN ({}) AND b IN ({});",
            list(first),
            list(0)
        );
    }
    cluster.kula(&["cql", "-e", &script]).map(drop)
}

/// Makes the clients' role. It may write only in the keyspaces that it creates.
fn make_role(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kula(&["cql", "-e", &format!("CREATE ROLE {ROLE} WITH LOGIN = true AND PASSWORD = '{PASSWORD}'")])?;
    cluster.kula(&["cql", "-e", &format!("CREATE USER {ADMIN} WITH PASSWORD '{PASSWORD}' SUPERUSER")])?;
    cluster.kula(&["grant", "CREATE,DROP,SELECT", "on", "all", "keyspaces", "to", ROLE]).map(drop)
}

fn scenario(driver: Driver, root: &Path, cluster: &Cluster) -> Command {
    let mut script = driver.script("drivers", SECONDS_MAX, root, cluster);
    script
        .env("SURVIVOR", cluster.address(2).to_string())
        .env("KILL_NODE", r#""$KULA" cluster kill n1 --dir "$CLUSTER" >/dev/null"#)
        .env("KULA", &cluster.binary)
        .env("CLUSTER", &cluster.directory)
        .envs(cluster.certs.iter().map(|certs| ("CA", certs.join("ca.crt"))))
        .envs(cluster.certs.iter().map(|_| ("ADMIN", ADMIN)))
        .envs([("ROLE", ROLE), ("PASSWORD", PASSWORD)]);
    script
}
