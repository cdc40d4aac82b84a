//! The SSTables that a shard keeps readable for a node which copies them (`docs/mechanism/moving-sstables.md`).
//!
//! An offer has the SSTables of one moment, so each value comes with its tombstone, whatever merges do meanwhile.

use super::{
    TokenSet, layout,
    reading::highest_tombstone,
    sstable::{ClosedComponents, Component, Sstable, SstableMeta, TokenSpan},
};
use crate::StorageError;
use bytes::Bytes;
use kula_disk::Disk;
use kula_types::{Horizon, Timestamp};
use std::{ops::Range, sync::Arc};

/// One shard's SSTables of a table in some token spans.
#[derive(Debug, Default)]
pub struct Offer {
    pub sstables: Vec<Arc<OfferedSstable>>,
    /// Tokens that are damaged or incomplete here, or lie in an SSTable of format 1. `sstables` may lack their data.
    pub unavailable: TokenSet,
    /// A count that rises whenever a range of the shard may have become whole. Its rows are in the memtable until a flush.
    pub healings: u64,
}

#[derive(Debug)]
pub struct OfferedSstable {
    pub shard: u16,
    /// The blocks of `Data.db` for each span that overlaps the SSTable's tokens, in order.
    pub extents: Vec<Range<u64>>,
    sstable: Arc<Sstable>,
    closed: Option<ClosedComponents>,
}

/// The part of an offer that reads the SSTables' indexes, and so may wait for the device.
pub struct OfferRead {
    pub(super) shard: u16,
    pub(super) spans: Arc<[TokenSpan]>,
    pub(super) sstables: Vec<Arc<Sstable>>,
    pub(super) unavailable: TokenSet,
}

impl OfferRead {
    /// Also returns the first error, whose tokens the offer names as unavailable.
    pub(crate) fn run(self, disk: &dyn Disk) -> (Offer, Option<StorageError>) {
        let OfferRead { shard, spans, sstables, mut unavailable } = self;
        let (mut offered, mut failure) = (Vec::new(), None);
        for sstable in sstables {
            let SstableMeta { table, first, last, .. } = *sstable.meta();
            let (mut extents, mut is_within) = (Vec::new(), false);
            for span in spans.iter().filter(|span| span.overlaps(sstable.meta().tokens())) {
                is_within = span.first <= first && last <= span.last;
                match sstable.extent_of(*span) {
                    // Format 1 keeps all range tombstones of a partition in its first block.
                    Ok(extent) if sstable.statistics().contents().is_some() => extents.push(extent),
                    unusable => {
                        failure = failure.or(unusable.err().map(|error| StorageError::of_sstable(shard, table, error)));
                        unavailable = unavailable.union(&(*span).into());
                    }
                }
            }
            let closed = is_within.then(|| sstable.open_for_copy(disk, &layout::shard_dir(shard))).flatten();
            offered.push(Arc::new(OfferedSstable { shard, extents, sstable, closed }));
        }
        (Offer { sstables: offered, unavailable, healings: 0 }, failure)
    }
}

impl OfferedSstable {
    pub fn meta(&self) -> &SstableMeta {
        self.sstable.meta()
    }

    /// Whether the SSTable lies within one span, and all its components can be read.
    pub fn can_be_copied(&self) -> bool {
        self.closed.is_some()
    }

    pub fn highest_timestamp(&self) -> Option<Timestamp> {
        self.sstable.highest_timestamp()
    }

    /// An upper bound for the timestamps of the tombstones and of the values that expire.
    pub fn highest_tombstone(&self) -> Option<Timestamp> {
        highest_tombstone(&self.sstable)
    }

    /// The lowest horizon that has all data of the SSTable below it; None before format 3.
    pub fn ceiling(&self) -> Option<Horizon> {
        self.sstable.statistics().contents()?.ceiling
    }

    /// The bytes as they are stored; None if the SSTable has no such bytes to offer. Waits for the device.
    pub fn read(&self, component: Component, extent: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        let read = self.sstable.read_stored(self.closed.as_ref(), component, extent);
        read.map_err(|error| StorageError::of_sstable(self.shard, self.meta().table, error))
    }
}
