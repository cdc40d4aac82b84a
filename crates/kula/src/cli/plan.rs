//! The arguments of `kula plan`.

use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum Plan {
    /// Plan that a node joins, which is there and waits
    Join {
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Plan that a node leaves; it ends when its data is with others
    Leave {
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Plan that an empty node takes the place of one whose data is lost
    Replace {
        #[arg(value_name = "OLD")]
        node: String,
        /// The new node [default: the waiting node of the same name]
        #[arg(value_name = "NEW")]
        with: Option<String>,
    },
    /// Plan that a node which is down, and never returns, is given up; others get its part of the keys
    Remove {
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Plan another share of the keys for a node, relative to the others
    Weight {
        #[arg(value_name = "NODE")]
        node: String,
        #[arg(value_name = "N")]
        weight: u32,
    },
    /// Plan another place for a node
    Move {
        #[arg(value_name = "NODE")]
        node: String,
        /// Data centre [default: the node's]
        #[arg(long, value_name = "DC")]
        dc: Option<String>,
        #[arg(long, value_name = "RACK")]
        rack: String,
    },
    /// Plan more partitions: a power of two. Moves no data
    Partitions {
        #[arg(value_name = "N")]
        partitions: u32,
    },
    /// Drop what is planned
    Clear,
    /// Show what is planned, what it would move, and how far a transfer is
    Show,
    /// Carry out the plan as it was shown
    #[command(disable_version_flag = true)]
    Commit {
        /// The version that `kula plan show` printed
        #[arg(long = "version", value_name = "V")]
        ring: u64,
        /// Go on although quorum writes may be lost, or a keyspace with data gets fewer copies than its replication factor
        #[arg(long)]
        accept_loss: bool,
        /// Return only when all data has moved
        #[arg(long)]
        wait: bool,
    },
    /// Turn a transfer round: what has moved moves back
    Abort,
    /// Make a ring of the nodes that are up, when a majority of the members is lost for good
    ///
    /// Run it at one of the nodes that are left. Without --accept-loss it says what may be lost, and changes nothing.
    Recover {
        /// Give up the members that are down, with the writes that only they have
        #[arg(long)]
        accept_loss: bool,
    },
}
