//! The arguments of `kula encrypt`.

use clap::Args;
use kula_types::Secret;
use std::path::PathBuf;

/// Encrypt the data directory of a stopped node, or give it a new directory key
///
/// The command copies all files through the encrypting layer, and replaces the old ones once it has verified the copy.
/// It needs as much free room as the directory takes. After an interruption, run it again.
/// Freed blocks of the old volume stay readable.
#[derive(Args, Debug)]
pub struct Encrypt {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory [default: ./kula-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The master key: file:PATH or command:PROGRAM ARGUMENTS [default: the setting encryption.key]
    #[arg(long, value_name = "SOURCE")]
    pub encryption_key: Option<Secret>,
    /// The master key that the directory has now, if that is another [default: the setting encryption.previous_key]
    #[arg(long, value_name = "SOURCE")]
    pub previous_key: Option<Secret>,
    /// Move the node to this empty or new directory, which may be on another volume
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,
    /// Draw a new directory key although the directory has this master key already
    #[arg(long)]
    pub new_key: bool,
    /// Succeed if no node has run in the directory yet; for a step before each start
    #[arg(long)]
    pub allow_new: bool,
}
