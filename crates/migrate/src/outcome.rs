//! The result of a copy or of a verification.

use crate::{Counts, Unread};
use serde::Serialize;
use std::path::PathBuf;

#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    pub tables: usize,
    /// Rows, with the static columns of a partition as one more.
    pub rows: u64,
    /// Rows that were left out or differ, and the first of them in words.
    pub faulty: u64,
    pub named: Vec<String>,
    pub mended: u64,
    /// Rows that are equal but for later timestamps in the target.
    pub later: u64,
    pub seconds: f64,
    /// Whether all of the chosen tables was read, and no row was left out.
    pub complete: bool,
    pub by_table: Vec<TableOutcome>,
    /// The things of the keyspace that were not copied or not compared, in words.
    pub not_covered: Vec<String>,
    /// The file with the keys of all `faulty` rows, and with all that is unread; None if there is nothing to name.
    pub left_out_file: Option<PathBuf>,
}

/// The rows of a table, or its static columns, which count as one row for each partition.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct TableOutcome {
    pub table: String,
    #[serde(rename = "static")]
    pub is_static: bool,
    #[serde(flatten)]
    pub counts: Counts,
    pub unread: Vec<Unread>,
    /// The error that has ended the work on this table.
    pub failure: Option<String>,
}

impl TableOutcome {
    /// Whether the counts cover all rows of the table.
    pub fn is_read(&self) -> bool {
        self.unread.is_empty() && self.failure.is_none()
    }
}
