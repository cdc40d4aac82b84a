//! The arguments of `kula upgrade`.

use clap::{Args, Subcommand};
use kula_types::Secret;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum Upgrade {
    /// Show the format that the cluster writes, and the newest that each node knows
    Status,
    /// Let the cluster write the newest format; no node can go back to an older release afterwards
    Finalize,
    /// Convert the data directory of a stopped node whose cluster was never finalized under 0.5.0; there is no way back
    Convert(Convert),
}

#[derive(Args, Debug)]
pub struct Convert {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory [default: ./kula-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The master key of an encrypted directory: file:PATH or command:PROGRAM ARGUMENTS [default: the setting encryption.key]
    #[arg(long, value_name = "SOURCE")]
    pub encryption_key: Option<Secret>,
}
