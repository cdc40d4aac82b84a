//! The tokens that this node owns, by which merges drop the data of ranges that it gave up.
//!
//! The node may own such a range again later. So a merge drops data only from SSTables of before, which hold no write of
//! that time: their generation is at most `through` (`docs/mechanism/storage.md`, "A range that was given up").

use super::sstable::SstableMeta;
use kula_types::TableId;
pub use kula_types::TokenSet;
use std::{collections::BTreeMap, sync::Arc};

/// The tokens that merges keep from a shard's older SSTables. The default keeps everything.
#[derive(Clone, Debug, Default)]
pub struct OwnedTokens {
    /// Highest generation of the SSTables from which data may be dropped. They hold no write from a time when this node
    /// owns a token outside of `by_table` again.
    pub through: u64,
    /// The data of a table that is missing is kept: guests for other owners, and records of Idempotency-Keys.
    pub by_table: Arc<BTreeMap<TableId, Arc<TokenSet>>>,
    /// Whether a clean-up rewrites an SSTable for a single key outside of `by_table`, and not only where that pays.
    pub is_exact: bool,
}

impl OwnedTokens {
    /// The tokens that a merge keeps of this SSTable; None if it keeps all.
    pub fn of(&self, sstable: &SstableMeta) -> Option<&Arc<TokenSet>> {
        if sstable.generation <= self.through { self.by_table.get(&sstable.table) } else { None }
    }
}
