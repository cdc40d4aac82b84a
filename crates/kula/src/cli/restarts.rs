//! The arguments of `kula ok-to-stop` and `kula rollout`.

use clap::Args;
use std::time::Duration;

/// Say whether every range keeps its quorum without these nodes
///
/// The exit code is 0 if it does, and 3 if not. A keyspace with fewer than three copies gives only a warning. The answer reserves
/// nothing, so name all nodes that will be stopped together.
#[derive(Args, Debug)]
pub struct OkToStop {
    /// Names of nodes, as in `kula status`
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Say instead whether these nodes serve now, which shows that their restart is over
    #[arg(long)]
    pub serving: bool,
}

/// Restart the outdated pods of a StatefulSet whenever the cluster can spare them
///
/// The Helm chart runs this in a pod of its own. --at is the StatefulSet's headless service, such as https://db:7080, below
/// which each pod has its name.
#[derive(Args, Debug)]
pub struct Rollout {
    /// The StatefulSet, in this pod's namespace
    pub statefulset: String,
    /// How long a restarted pod serves before the next one stops; it should exceed the time of DNS caches
    #[arg(long, value_name = "SPAN", default_value = "45s", value_parser = humantime::parse_duration)]
    pub pause: Duration,
    /// Only remove updateStrategy.rollingUpdate, so that the strategy can become OnDelete
    #[arg(long)]
    pub prepare: bool,
    /// Only check that all pods are updated and ready; the exit code is 3 if not
    #[arg(long, conflicts_with = "prepare")]
    pub check: bool,
}
