//! The words of `kula demo`, `kula dev`, `kula doctor`, `kula health` and `kula top`.

use super::{Node, Watch};
use crate::commands::demo::limits::{LOAD_PER_SECOND_MAX, NODES_MAX};
use clap::{Args, value_parser};
use std::path::PathBuf;

/// Try Kula in this terminal: real nodes under load, to kill, cut off, heal and add
///
/// The nodes have loopback addresses of their own and a temporary directory. At the end all of it is gone.
#[derive(Args, Debug)]
#[command(
    after_help = "Keys: up and down select a node, k kills it, c cuts it off, h heals all, a adds a node, q quits.\n\n\
    More: docs/operate/tools.md"
)]
pub struct Demo {
    /// How many nodes to begin with, 1 to 9
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub nodes: u8,
    /// Requests a second, half of them writes; 0 to 5000
    #[arg(long, value_name = "RATE", default_value = "500/s", value_parser = rate)]
    pub load: u32,
    /// Keep data and logs at the end, for `kula cluster up --dir`
    #[arg(long)]
    pub keep: bool,
}

fn rate(text: &str) -> Result<u32, String> {
    let rate = text.strip_suffix("/s").unwrap_or(text).parse().ok().filter(|rate| *rate <= LOAD_PER_SECOND_MAX);
    rate.ok_or_else(|| format!("a rate from 0/s to {LOAD_PER_SECOND_MAX}/s"))
}

/// Run one throw-away node on free ports, for development and tests
///
/// Prints its addresses once it answers, and runs until Ctrl-C or SIGTERM. Its data is removed then. It listens on
/// 127.0.0.1 without TLS or roles, and ignores the settings of the environment.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  kula dev\n  kula dev --cql-port 9042 --dc datacenter1\n  kula dev --output json\n\n\
    More: docs/develop/containers.md"
)]
pub struct Dev {
    /// The port for CQL drivers [default: a free one]
    #[arg(long, value_name = "PORT")]
    pub cql_port: Option<u16>,
    /// The HTTP port [default: a free one]
    #[arg(long, value_name = "PORT")]
    pub http_port: Option<u16>,
    /// The data centre that drivers are told
    #[arg(long, value_name = "DC", default_value = "dc1")]
    pub dc: String,
    /// Set a configuration key, as in --set log.slow_statement=10ms
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Also end when standard input is closed, so that a test run that is killed leaves no node
    #[arg(long)]
    pub watch_stdin: bool,
}

/// Say whether the node on this machine is ready; for a container's health check
///
/// Unless --at names another node, it finds the HTTP port in the settings of the environment and of --config. It needs no certificate and no login,
/// and like Kubernetes' probes it does not verify the node's certificate.
#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 ready, 1 not ready or no answer.\n\nMore: docs/develop/containers.md")]
pub struct Health {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// Check this machine before a node starts; takes the options of `kula node` and changes nothing
///
/// Checks the configuration, ports, limits, certificates, the data directory, free disk space, the seeds and the clock.
/// Run it as the user that the node runs as.
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 no finding, 1 errors, 3 only warnings. With --bundle: 0 all nodes are in the file, 3 some are missing.\n\nMore: docs/operate/tools.md"
)]
pub struct Doctor {
    /// Instead of checking, write all nodes' status, settings, metrics, mailboxes and recent logs to a JSON file for a
    /// bug report, without secrets, keys or values; asks the cluster of --at; - is standard output
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Node", "watch"])]
    pub bundle: Option<PathBuf>,
    #[command(flatten)]
    pub node: Node,
    #[command(flatten)]
    pub watch: Watch,
}

/// Watch all nodes: requests, latencies, mailboxes, hints and tasks
///
/// Without a terminal it prints one page, and the exit code is the health.
#[derive(Args, Debug)]
#[command(
    after_help = "Keys: tab goes to the next table, s sorts by the next column, r reverses, / filters, space pauses, \
    q quits.\n\nMore: docs/operate/tools.md"
)]
pub struct Top {
    /// Also write a sample a second to this new file, until the command is ended
    #[arg(long, value_name = "FILE")]
    pub record: Option<PathBuf>,
    /// Show a recording in place of a cluster
    #[arg(long, value_name = "FILE", conflicts_with = "record")]
    pub replay: Option<PathBuf>,
    /// Without a terminal, or with --json: repeat every second
    #[arg(long)]
    pub watch: bool,
    /// The same as --output json
    #[arg(long)]
    pub json: bool,
}
