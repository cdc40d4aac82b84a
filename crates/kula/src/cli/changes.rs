//! The arguments of `kula changes`.

use clap::Args;
use std::path::PathBuf;

/// Print the changes of a table with cdc = true, as lines of JSON
///
/// Each event has a whole row or its deletion. A mark follows every second or 500 events, with a cursor from which the feed resumes.
/// The command goes on through other nodes if its own fails. docs/develop/changes.md describes the events.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  kula changes shop.orders --snapshot --cursor-file orders.cursor >> orders.jsonl\n  \
    kula changes --status"
)]
pub struct Changes {
    /// The table, as KEYSPACE.TABLE
    #[arg(value_name = "TABLE", required_unless_present = "status")]
    pub table: Option<String>,
    /// Begin with all rows of the table, unless there is a cursor
    #[arg(long)]
    pub snapshot: bool,
    /// Resume after the mark that had this cursor
    #[arg(long, value_name = "CURSOR", conflicts_with = "cursor_file")]
    pub cursor: Option<String>,
    /// Resume from the cursor in this file. It is saved there at each mark if the output is a file or a terminal; the
    /// reader of a pipe saves it itself, once it has stored the events
    #[arg(long, value_name = "FILE")]
    pub cursor_file: Option<PathBuf>,
    /// Print the writes themselves with their timestamps, not rows
    #[arg(long)]
    pub writes: bool,
    /// Print only the Kth of N equal token ranges, as in 2/4
    #[arg(long, value_name = "K/N", value_parser = part)]
    pub part: Option<(u32, u32)>,
    /// Ask only the nodes in the data centre of --at
    #[arg(long)]
    pub local: bool,
    /// End once every write from before the start is printed
    #[arg(long)]
    pub once: bool,
    /// Print an `unreadable` event for a row that cannot be shown, and go on; without this flag such a row is an error
    #[arg(long, conflicts_with = "status")]
    pub skip_unreadable: bool,
    /// Show how much time the nodes' change logs cover
    #[arg(long, conflicts_with_all = ["table", "snapshot", "cursor", "cursor_file", "writes", "part", "local", "once"])]
    pub status: bool,
}

fn part(text: &str) -> Result<(u32, u32), &'static str> {
    let numbers = text.split_once('/').and_then(|(part, parts)| Some((part.parse().ok()?, parts.parse().ok()?)));
    numbers.filter(|(part, parts)| (1..=*parts).contains(part)).ok_or("it is K/N, with K from 1 to N")
}
