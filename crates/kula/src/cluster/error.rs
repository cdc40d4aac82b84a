//! The errors of `kula cluster`, each with the next step.

use super::limits::MISSING_SHOWN_MAX;
use crate::exit::Verdict;
use kula_node::{
    StartError,
    config::{ConfigError, quoting},
};
use kula_operator::codes::{self, Code};
use std::{io, net::SocketAddr, time::Duration};

/// Errors of a command on a development cluster. Each variant says which state the cluster is left in.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// Nothing was changed.
    #[error("there is no cluster in {directory}")]
    NoCluster { directory: String },
    /// Nothing was changed.
    #[error("{directory} holds files and no cluster.toml: it is not a cluster's directory")]
    NotOurs { directory: String },
    /// Nothing was started, nothing was stopped.
    #[error("{file} is not a cluster's file: {why}")]
    Unreadable { file: String, why: String },
    #[error("cannot {what}: {source}")]
    File { what: String, source: io::Error },
    /// Nothing was changed.
    #[error("this cluster's nodes are in {have} data centres, not in {asked}")]
    OtherDatacentres { have: u32, asked: u32 },
    /// The cluster was made with another number of racks. Nothing was changed.
    #[error("this cluster was made with --racks {have}, not {asked}")]
    OtherRacks { have: u32, asked: u32 },
    /// The number of racks is out of range. Nothing was changed.
    #[error("a data centre has 1 to {most} racks, not {asked}")]
    Racks { asked: u32, most: u32 },
    /// All nodes run on, and a transfer that has begun goes on.
    #[error("the cluster cannot be one of {nodes} nodes now: {why}")]
    NotResized { nodes: u32, why: String },
    /// Nothing was changed.
    #[error("this cluster's addresses begin after {have}, not after {asked}")]
    OtherBase { have: String, asked: String },
    /// Nothing was changed.
    #[error("this cluster was made without --secure")]
    NotSecure,
    /// No node was started.
    #[error(transparent)]
    Certificate(#[from] kula_tls::CertificateError),
    /// The node runs on, and gets the member's place once that is planned.
    #[error("{node} runs with a new directory, and the other nodes wait for the data of the old one")]
    NewDirectory { node: String },
    /// Nothing was changed.
    #[error("a cluster on one machine has 1 to {most} nodes, not {asked}")]
    Size { asked: u32, most: u32 },
    /// Nothing was changed.
    #[error("{nodes} nodes stand in 1 to {nodes} data centres, not in {asked}")]
    Datacentres { nodes: u32, asked: u32 },
    /// Nothing was changed.
    #[error("{nodes} nodes after {base} do not all stand on this machine's loopback, 127.0.0.1 to 127.255.255.254")]
    Base { base: String, nodes: u32 },
    /// Nothing was changed.
    #[error("{key} is not for --set here: {why}")]
    Reserved { key: String, why: &'static str },
    /// Nothing was changed.
    #[error("--set takes SECTION.KEY=VALUE, not {:?}", quoting::name(.0))]
    NotAPair(String),
    /// Nothing was changed.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Nothing was changed.
    #[error("there is no node {name:?}: the last of this cluster is n{nodes}")]
    NoSuchNode { name: String, nodes: u32 },
    /// No node is in that rack or data centre. Nothing was changed.
    #[error("there is no node in {asked}: this cluster has {}", few(.have))]
    NoSuchPlace { asked: String, have: Vec<String> },
    /// No node was started.
    #[error("{address}, which {node} needs, is in use by {}", .holder.as_deref().unwrap_or("a process that this user may not see"))]
    PortInUse { node: String, address: SocketAddr, holder: Option<String> },
    #[error("{node} cannot be started: {source}")]
    Spawn { node: String, source: io::Error },
    /// The other nodes run on.
    #[error("{node} ended while it started{}", said(.last.as_deref()))]
    Ended { node: String, last: Option<String> },
    /// All nodes run on.
    #[error("after {} s: {}{}", .waited.as_secs(), few(.missing), said(.last.as_deref()))]
    NotReady { waited: Duration, missing: Vec<String>, last: Option<String> },
    /// Nothing was changed.
    #[error("{node} is not running")]
    NotRunning { node: String },
    /// Nothing was changed.
    #[error("{node} is paused")]
    Paused { node: String },
    #[error("{node} is running, and only a node that starts can accept a loss")]
    Running { node: String },
    #[error("{} did not end within {} s", .nodes.join(", "), .waited.as_secs())]
    StillRunning { nodes: Vec<String>, waited: Duration },
    #[error("{node} cannot be signalled: {source}")]
    Signal { node: String, source: io::Error },
}

/// The first of what is missing: among many nodes that do not see each other it is the same sentence many times.
fn few(missing: &[String]) -> String {
    let first = missing.iter().take(MISSING_SHOWN_MAX).cloned().collect::<Vec<_>>().join("; ");
    match missing.len().saturating_sub(MISSING_SHOWN_MAX) {
        0 => first,
        more => format!("{first}; and {more} more"),
    }
}

fn said(line: Option<&str>) -> String {
    line.map(|line| format!("\n  log: {line}")).unwrap_or_default()
}

impl ClusterError {
    /// A file that could not be used.
    pub fn file(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| ClusterError::File { what, source }
    }

    /// The page behind it.
    pub fn page(&self) -> Code {
        match self {
            ClusterError::NoCluster { .. } => codes::NO_CLUSTER,
            ClusterError::NotOurs { .. } | ClusterError::Unreadable { .. } => codes::FOREIGN_DIRECTORY,
            ClusterError::File { .. } => codes::FILE_UNUSABLE,
            ClusterError::OtherDatacentres { .. } | ClusterError::OtherRacks { .. } | ClusterError::Racks { .. } => {
                codes::CLUSTER_BOUNDS
            }
            ClusterError::NotResized { .. } => codes::PLAN_CONFLICT,
            ClusterError::NewDirectory { .. } => codes::REFUSED_BY_CLUSTER,
            ClusterError::NotSecure => codes::KEY_RESERVED,
            ClusterError::Certificate(error) => StartError::from(error.clone()).page(),
            ClusterError::OtherBase { .. } => codes::CLUSTER_BASE,
            ClusterError::Size { .. } | ClusterError::Datacentres { .. } | ClusterError::Base { .. } => {
                codes::CLUSTER_BOUNDS
            }
            ClusterError::Reserved { .. } => codes::KEY_RESERVED,
            ClusterError::NotAPair(_) => codes::CONFIG_BAD_VALUE,
            ClusterError::Config(error) => StartError::from(error.clone()).page(),
            ClusterError::NoSuchNode { .. } | ClusterError::NoSuchPlace { .. } => codes::NO_SUCH_NODE,
            ClusterError::PortInUse { .. } => codes::PORT_IN_USE,
            ClusterError::Spawn { .. } | ClusterError::Signal { .. } => codes::NODE_PROCESS,
            ClusterError::Ended { .. } => codes::NODE_ENDED,
            ClusterError::NotReady { .. } => codes::NOT_READY,
            ClusterError::NotRunning { .. } | ClusterError::Paused { .. } => codes::NODE_NOT_RUNNING,
            ClusterError::Running { .. } | ClusterError::StillRunning { .. } => codes::NODE_STILL_RUNNING,
        }
    }

    pub fn why(&self) -> String {
        self.page().why()
    }

    /// The next command.
    pub fn next(&self) -> String {
        match self {
            ClusterError::NoCluster { .. } => {
                "kula cluster up 3: starts one; or --dir names the directory of another".into()
            }
            ClusterError::NotOurs { .. } => "choose a directory that is empty or not there: --dir DIR".into(),
            ClusterError::Unreadable { file, .. } => format!("restore {file}, or remove the directory that holds it"),
            ClusterError::File { .. } => "check that the directory may be written by this user, and df -h".into(),
            ClusterError::OtherDatacentres { have, .. } => {
                format!("leave --dcs out, or say --dcs {have}; kula plan move gives a node another data centre")
            }
            ClusterError::OtherRacks { have, .. } => {
                format!("leave --racks out, or say --racks {have}; kula plan move gives a node another rack")
            }
            ClusterError::Racks { .. } => "kula cluster up 6 --racks 3: two nodes in each of three".into(),
            ClusterError::NewDirectory { node } => {
                format!(
                    "kula plan replace {node}; kula plan show: what the others would send it; then commit that. If no majority is left: kula plan recover"
                )
            }
            ClusterError::NotResized { nodes, .. } => {
                format!("kula plan show: what is under way; then kula cluster up {nodes}: goes on")
            }
            ClusterError::NotSecure => {
                "kula cluster down; set secure = true in its cluster.toml; kula cluster up: keeps the data".into()
            }
            ClusterError::Certificate(error) => error.next(),
            ClusterError::OtherBase { have, .. } => {
                format!("leave --base out, or say --base {have}; a second cluster needs its own --dir")
            }
            ClusterError::Datacentres { .. } => "kula cluster up 6 --dcs 2: three nodes in each of two".into(),
            ClusterError::Size { .. } | ClusterError::Base { .. } => {
                "kula cluster up 3 --base 127.0.0.0: makes 127.0.0.1 to 127.0.0.3".into()
            }
            ClusterError::Reserved { .. } => "leave it out; kula cluster up --help: what can be chosen".into(),
            ClusterError::NotAPair(_) => {
                "say it as in --set storage.sync.mode=periodic; kula config show: every key".into()
            }
            ClusterError::Config(error) => StartError::from(error.clone()).next(),
            ClusterError::NoSuchNode { .. } | ClusterError::NoSuchPlace { .. } => "kula cluster list".into(),
            ClusterError::PortInUse { .. } => {
                "stop that process, or take other addresses: --base 127.1.0.0 --dir ANOTHER".into()
            }
            ClusterError::Spawn { .. } => "check the limits of this user: ulimit -u, ulimit -n, free memory".into(),
            ClusterError::Ended { node, .. } => format!("kula cluster logs {node}; then kula cluster start {node}"),
            ClusterError::NotReady { .. } => {
                "kula cluster list: which node is missing; then its log, as in kula cluster logs n1".into()
            }
            ClusterError::NotRunning { node } => format!("kula cluster start {node}"),
            ClusterError::Running { node } => {
                format!("kula cluster kill {node}; kula cluster start {node} --accept-loss")
            }
            ClusterError::Paused { node } => format!("kula cluster resume {node}"),
            ClusterError::StillRunning { nodes, .. } => format!("kula cluster kill {}", nodes.join(" ")),
            ClusterError::Signal { .. } => "kula cluster list: the process, which may be another user's".into(),
        }
    }

    pub fn verdict(&self) -> Verdict {
        match self {
            ClusterError::OtherDatacentres { .. }
            | ClusterError::OtherRacks { .. }
            | ClusterError::Racks { .. }
            | ClusterError::OtherBase { .. }
            | ClusterError::NotSecure
            | ClusterError::Size { .. }
            | ClusterError::Datacentres { .. }
            | ClusterError::Base { .. }
            | ClusterError::Reserved { .. }
            | ClusterError::NotAPair(_)
            | ClusterError::Config(_)
            | ClusterError::NoSuchNode { .. }
            | ClusterError::NoSuchPlace { .. } => Verdict::Usage,
            ClusterError::Ended { .. }
            | ClusterError::NotReady { .. }
            | ClusterError::NotResized { .. }
            | ClusterError::NewDirectory { .. } => Verdict::Unavailable,
            ClusterError::NoCluster { .. }
            | ClusterError::NotOurs { .. }
            | ClusterError::Unreadable { .. }
            | ClusterError::File { .. }
            | ClusterError::Certificate(_)
            | ClusterError::PortInUse { .. }
            | ClusterError::Spawn { .. }
            | ClusterError::NotRunning { .. }
            | ClusterError::Paused { .. }
            | ClusterError::Running { .. }
            | ClusterError::StillRunning { .. }
            | ClusterError::Signal { .. } => Verdict::Error,
        }
    }
}
