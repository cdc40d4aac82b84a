//! The arguments of `kula upgrade`.

use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum Upgrade {
    /// Show the format that the cluster writes, and the newest that each node knows
    Status,
    /// Let the cluster write the newest format; no node can go back to an older release afterwards
    Finalize,
}
