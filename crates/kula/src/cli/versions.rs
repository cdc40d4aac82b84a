//! The words of `kula history` and `kula resolve`.

use super::Keyed;
use clap::Args;

/// Show the versions of a key: which node wrote each, and what was replaced
///
/// COUNTER is the coordinator's count of its writes to all keys, from its start. A bucket remembers up to which counter each
/// coordinator's versions of the key were replaced, as Dynamo's vector clocks do; a table where the last writer wins forgets
/// them.
#[derive(Args, Debug)]
pub struct History {
    #[command(flatten)]
    pub keyed: Keyed,
}

/// Count the writes that were acknowledged and destroyed by a later one that had not seen them
///
/// Only tables where the last writer wins lose writes. OVERWRITTEN: the later writer had read an older version. BLIND: it had read
/// nothing, as a put without a context. OUTRANKED: never shown, because an earlier write had a higher timestamp.
#[derive(Args, Debug)]
pub struct Lost {
    /// One table alone
    #[arg(value_name = "KEYSPACE.TABLE")]
    pub table: Option<String>,
}

/// Merge the siblings of a key by hand: shows them, and writes what you choose over exactly those
///
/// On a terminal it asks. The new value does not expire.
#[derive(Args, Debug)]
pub struct Resolve {
    #[command(flatten)]
    pub keyed: Keyed,
    /// Keep this sibling; 1 is the oldest
    #[arg(long, value_name = "N", group = "choice")]
    pub pick: Option<usize>,
    /// Write this value in their place
    #[arg(long, value_name = "TEXT", group = "choice")]
    pub value: Option<String>,
    /// Keep every line that one of them has, each once
    #[arg(long, group = "choice")]
    pub join: bool,
}
