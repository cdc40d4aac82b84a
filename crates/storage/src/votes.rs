//! The tables in which a node keeps its Paxos state (`docs/format/votes.md`). No schema has them, so they are never
//! compared, streamed or backed up.

use kula_types::{TableId, TableSettings, Timestamp};

const PREFIX: &[u8; 5] = b"votes";

/// The table of votes for one generation of a table.
pub fn table_of(TableId(mut id): TableId) -> TableId {
    id[..PREFIX.len()].copy_from_slice(PREFIX);
    TableId(id)
}

pub fn is_table(table: TableId) -> bool {
    table.0.starts_with(PREFIX)
}

/// Whether an encoded mutation is for a table of votes. Its id follows the byte of the version.
pub(crate) fn is_mutation(encoded: &[u8]) -> bool {
    encoded.get(1..).is_some_and(|rest| rest.starts_with(PREFIX))
}

/// The timestamp of the cells of an epoch.
pub fn timestamp_of(epoch: u32) -> Timestamp {
    Timestamp::from_micros(epoch.into()).unwrap_or(Timestamp::MAX)
}

/// The settings under which compaction drops the cells of all epochs before this one.
pub fn settings_from(epoch: u32) -> TableSettings {
    TableSettings { truncated: epoch.checked_sub(1).map(timestamp_of), ..TableSettings::default() }
}
