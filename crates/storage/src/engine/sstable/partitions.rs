//! Single partitions in the cache, for nodes whose data far exceeds it (ADR 0094).
//!
//! The other partitions of a block are no likelier to be read than any, so they would only displace hot ones. An entry is a
//! block with one partition of one SSTable. It never changes, and reads join it as they would join the stored block.

use super::{
    block::Block,
    frame::Extent,
    large::BlockTerms,
    limits::PARTED_BLOCK_BYTES_MAX,
    reader::{Sstable, page_of, read_header, take_rows},
};
use bytes::Bytes;
use kula_lattice::{RowsBuilder, Slice, SlicePage};
use kula_types::DecoratedKey;

impl Sstable {
    /// Only clients' reads use such entries.
    pub(super) fn caches_partitions(&self, terms: &BlockTerms) -> bool {
        terms.is_counted && self.cache.as_ref().is_some_and(|share| share.cache.is_far_exceeded())
    }

    /// The page of a cached partition. Damage gives None as a miss does, so that the read of the stored block names its place.
    pub(super) fn page_of_cached(&self, key: &DecoratedKey, slice: &Slice, rows_max: usize) -> Option<SlicePage> {
        let block = self.cache.as_ref()?.cache.partition(self.meta.file, key.token)?;
        let segment = Block::parse(&block).and_then(|block| block.find(key.token, key.key.as_bytes())).ok()??;
        let (header, mut rows) = (read_header(&block, &segment).ok()?, RowsBuilder::default());
        let rest = take_rows(&block, &segment, slice, rows_max, &mut rows).ok()?;
        page_of(header, rows, rest, slice.clone())
    }

    /// Caches a block, or the partition `only` if all of it lies in the block.
    pub(super) fn cache_for(&self, only: Option<&DecoratedKey>, extent: Extent, block: &Bytes) {
        let alone = |key: &DecoratedKey| {
            let parsed = Block::parse(block).ok().filter(|_| block.len() <= PARTED_BLOCK_BYTES_MAX)?;
            let segment = parsed.find(key.token, key.key.as_bytes()).ok()??;
            (segment.start && !segment.continues).then(|| (key.token, segment.alone()))
        };
        match self.cache.as_ref().zip(only.and_then(alone)) {
            Some((share, (token, alone))) => share.insert_partition(token, alone.into()),
            None => self.cache_block(extent, block),
        }
    }
}
