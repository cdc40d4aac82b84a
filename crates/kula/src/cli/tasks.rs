//! The arguments of commands that start long jobs on every node, and of `kula task`.

use clap::{Args, Subcommand};

/// Arguments of every command that starts a long job.
#[derive(Args, Debug)]
pub struct OnTable {
    /// Keyspace and table [default: all tables]
    #[arg(value_name = "KEYSPACE.TABLE")]
    pub table: Option<String>,
}

/// Keep what every node holds now, in a folder that any tool may copy
///
/// The folder is snapshots/ID in the data directory of each node: hard links, so it takes no space at first. `kula node
/// --data COPY` starts from a copy in that node's place; members that know of later writes ask for --accept-loss.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Snapshot {
    #[command(flatten)]
    pub on: OnTable,
    #[command(subcommand)]
    pub command: Option<Snapshots>,
}

/// Read every byte on disk, on every node, and mend what can be mended
///
/// Everything but the data itself is made again from the data. A damaged block of the data is restored from the other
/// replicas. If too few of them have it, the block is named, and its keys are unknown on that node.
#[derive(Args, Debug)]
pub struct Scrub {
    #[command(flatten)]
    pub on: OnTable,
    /// Give up what too few other replicas can restore: incomplete ranges, and the damaged blocks that the last scrub named.
    /// Reads of their keys then get what is left
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Subcommand, Debug)]
pub enum Snapshots {
    /// List the snapshots of all nodes, the latest first
    List,
    /// Remove a snapshot from every node
    Remove {
        #[arg(value_name = "ID")]
        snapshot: String,
    },
}

#[derive(Subcommand, Debug)]
pub enum Task {
    /// List the tasks of all nodes, the latest command first
    List,
    /// Show one task on each node
    Show {
        #[arg(value_name = "ID")]
        task: String,
    },
    /// Follow a task until it is over; the exit code says whether it succeeded
    Watch {
        #[arg(value_name = "ID")]
        task: String,
    },
    /// Let a task rest; what it has finished stays
    Pause {
        #[arg(value_name = "ID")]
        task: String,
    },
    /// Let a paused task go on
    Resume {
        #[arg(value_name = "ID")]
        task: String,
    },
    /// End a task; what it has finished stays
    Cancel {
        #[arg(value_name = "ID")]
        task: String,
    },
}
