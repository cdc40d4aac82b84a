//! The arguments of `kula sstable`.

use clap::{Args, Subcommand};
use kula_types::Secret;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum Sstable {
    /// Print the records of a table as jsonl, as kula import reads them
    Dump(Dump),
    /// Show what each SSTable holds
    Stats(OfFiles),
    /// Read every byte and compare checksums, order and counts; the exit code says whether all is well
    Verify(OfFiles),
}

#[derive(Args, Debug)]
pub struct OfFiles {
    /// A snapshot, a data directory, or any file of one SSTable
    pub path: PathBuf,
    /// The master key of encrypted files: file:PATH or command:PROGRAM ARGUMENTS
    #[arg(long, value_name = "SOURCE", env = "KULA_ENCRYPTION_KEY", hide_env_values = true)]
    pub encryption_key: Option<Secret>,
}

#[derive(Args, Debug)]
#[command(after_help = "Yesterday's table comes back under another name:\n  \
    kula sstable dump kula-data/snapshots/9f31c2d4 -t shop.orders > orders.jsonl\n  \
    kula table create shop.orders_yesterday\n  \
    kula import orders.jsonl -t shop.orders_yesterday")]
pub struct Dump {
    #[command(flatten)]
    pub files: OfFiles,
    /// Keyspace and table, or the table's id; needed where there are several
    #[arg(short, long, value_name = "KEYSPACE.TABLE")]
    pub table: Option<String>,
    /// Of several siblings, the newest
    #[arg(long)]
    pub newest: bool,
}
