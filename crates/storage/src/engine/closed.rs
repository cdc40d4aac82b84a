//! The SSTables that a seal round compares: those of one moment, which later writes and merges do not change
//! (`docs/mechanism/closed-set.md`).

use super::{reading::PageRead, sstable::Sstable};
use crate::{RangePage, StorageError};
use kula_types::{Horizon, TableId, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

/// The tables of a closed set, each with the horizon below which no read needs its data. The shards keep the set's
/// SSTables open for as long as this value lives.
#[doc(hidden)]
pub type ClosedTables = BTreeMap<TableId, Option<Horizon>>;

pub(super) struct Pinned {
    pub owner: Weak<ClosedTables>,
    /// The SSTables, newest first. A missing table is read as it is now, which only makes more ranges differ.
    pub sstables: BTreeMap<TableId, Vec<Arc<Sstable>>>,
}

/// A read of unsealed SSTables, which is repeated with the sealed ones if a tombstone there may hide what it finds.
///
/// The statistics alone would ask for that in most rounds of a table with deletes or lifetimes, because an unsealed SSTable
/// may begin with sealed writes.
pub struct UnsealedRead {
    pub(super) sealed: Horizon,
    pub(super) alone: PageRead,
    pub(super) with_tombstones: PageRead,
    pub(super) highest_tombstone: Timestamp,
}

impl UnsealedRead {
    pub(super) fn run(self) -> Result<RangePage, StorageError> {
        let page = self.alone.run()?;
        let may_be_hidden = page.rows.iter().any(|(_, partition)| {
            let mut unsealed = partition.clone();
            unsealed.keep_unsealed(self.sealed);
            unsealed.extent().lowest.is_some_and(|lowest| lowest <= self.highest_tombstone)
        });
        if may_be_hidden { self.with_tombstones.run() } else { Ok(page) }
    }
}
