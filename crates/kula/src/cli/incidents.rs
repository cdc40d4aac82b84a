//! The arguments of `kula config set`, `kula config unset` and `kula queries`.

use clap::{Args, Subcommand};
use kula_operator::queries::QueryId;
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

#[derive(Args, Debug)]
#[command(after_help = changeable())]
pub struct ConfigSet {
    /// Settings with their new values, such as coordinator.read_timeout=10s; either all are changed or none
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = assignment)]
    pub settings: Vec<(String, String)>,
    #[command(flatten)]
    pub on: OnNodes,
}

#[derive(Args, Debug)]
pub struct ConfigUnset {
    /// Settings, such as coordinator.read_timeout
    #[arg(required = true, value_name = "KEY")]
    pub keys: Vec<String>,
    #[command(flatten)]
    pub on: OnNodes,
}

#[derive(Args, Debug)]
pub struct OnNodes {
    /// Only on this member; may be repeated, or list several with commas
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    pub nodes: Vec<String>,
}

/// List the running CQL statements of all nodes, cancel a read, or close a client's connections
///
/// The list has the oldest statement first, and no values. The exit code is 3 if a node does not answer.
#[derive(Args, Debug)]
pub struct Queries {
    /// List only statements that began at least this long ago, such as 2s
    #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
    pub older_than: Option<Duration>,
    #[command(subcommand)]
    pub command: Option<QueriesCommand>,
}

#[derive(Subcommand, Debug)]
pub enum QueriesCommand {
    /// Stop a read on its replicas, and refuse its further pages
    Cancel {
        /// The statement's id, as `kula queries` shows it
        id: QueryId,
    },
    /// Close the CQL connections of a client on all nodes; the outcome of its open writes is unknown
    Disconnect {
        /// The client's IP address, or one connection as ADDRESS:PORT; not needed with --role
        #[arg(value_name = "ADDRESS", required_unless_present = "role", value_parser = client)]
        client: Option<(IpAddr, Option<u16>)>,
        /// Only connections of this role
        #[arg(long, value_name = "ROLE")]
        role: Option<String>,
    },
}

fn changeable() -> String {
    format!("These settings can be changed:\n  {}", Vec::from_iter(kula_node::config::changeable_keys()).join("\n  "))
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("a setting is given as KEY=VALUE, without spaces around the =")?;
    Ok((key.into(), value.into()))
}

fn client(text: &str) -> Result<(IpAddr, Option<u16>), &'static str> {
    let with_port = |_| text.parse().map(|address: SocketAddr| (address.ip(), Some(address.port())));
    let client = text.parse().map(|address| (address, None)).or_else(with_port);
    client.map_err(|_| "a client is an IP address, perhaps with a port, as `kula queries` shows it")
}
