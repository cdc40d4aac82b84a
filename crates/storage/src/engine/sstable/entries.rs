//! The data blocks of a table as lists of *entries*: the beginning of each partition, and each row. A secondary index
//! names an entry by its number in the table.

use super::{
    block::{Block, Segment},
    cache::Caching,
    component::ReadAhead,
    error::{DamageKind, SstableError},
    frame::Extent,
    name::Component,
    position::{put_partition, put_row},
    reader::{Sstable, read_header},
    walk::Walk,
};
use bytes::Bytes;
use kula_index::{Cells, Entry, Place};
use kula_types::Token;
use std::ops::Range;

/// A data block, unpacked.
pub(in crate::engine) struct EntryBlock<'a> {
    table: &'a Sstable,
    extent: Extent,
    bytes: Bytes,
}

impl EntryBlock<'_> {
    /// The block's bytes in `Data.db`.
    pub fn stored(&self) -> Range<u64> {
        self.extent.offset..self.extent.end()
    }

    pub fn plain_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Visits the entries in order. Static cells are decoded only `with_statics`.
    pub fn for_each(&self, with_statics: bool, mut visit: impl FnMut(Token, Entry<'_>)) -> Result<(), SstableError> {
        let each = |segment: Result<Segment, DamageKind>| {
            let segment @ Segment { token, key, .. } = segment?;
            if segment.start {
                let has_statics = with_statics && segment.header.is_some();
                let statics = if has_statics { read_header(&self.bytes, &segment)?.statics } else { None };
                visit(token, Entry { key, row: None, cells: statics.as_deref().map_or(Cells::None, Cells::Decoded) });
            }
            for row in segment.rows() {
                let row = row?;
                visit(token, Entry { key, row: Some(row.clustering), cells: Cells::Encoded(&self.bytes[row.row]) });
            }
            Ok(())
        };
        let walked = Block::parse(&self.bytes).and_then(|block| block.segments().try_for_each(each));
        walked.map_err(|why| self.table.data.damaged(self.extent.offset, self.table.meta.tokens(), why))
    }
}

impl Sstable {
    /// Visits all data blocks in order, those that a merge has used up too.
    pub(in crate::engine) fn for_each_block<E: From<SstableError>>(
        &self,
        mut visit: impl FnMut(EntryBlock<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut walk, mut ahead) = (Walk::first(self)?, ReadAhead::default());
        loop {
            let bytes = walk.block_ahead(&mut ahead, Caching::Leaves)?;
            visit(EntryBlock { table: self, extent: walk.extent(), bytes })?;
            if !walk.advance()? {
                return Ok(());
            }
        }
    }

    /// The block with this `EntryBlock::stored`.
    pub(in crate::engine) fn entry_block(&self, stored: Range<u64>) -> Result<EntryBlock<'_>, SstableError> {
        let extent = Extent { offset: stored.start, bytes: stored.end - stored.start };
        Ok(EntryBlock {
            table: self,
            extent,
            bytes: self.data_block(extent, self.meta.tokens(), true, &super::BlockTerms::default())?,
        })
    }

    /// The offset of the first block that may have an entry at or after a place.
    pub(in crate::engine) fn block_offset(&self, token: Token, place: &Place) -> Result<u64, SstableError> {
        let mut position = Vec::new();
        put_partition(&mut position, token, place.key().map_or(&[], |key| key.as_bytes()));
        match place {
            Place::BeforeRow(_, row) | Place::Row(_, row) => put_row(&mut position, row.as_bytes()),
            // Rows have 01 here, so this is above all rows of the partition.
            Place::After(_) => position.push(2),
            Place::Token | Place::Before(_) | Place::Partition(_) => {}
        }
        Ok(Walk::seek(self, &position, true)?.extent().offset)
    }

    /// A block of the table's secondary indexes, from the cache or else from `read`.
    pub(in crate::engine) fn cached_secondary<E>(
        &self,
        id: u64,
        read: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let Some(share) = &self.cache else { return read() };
        // No block of `TOC.txt` is ever cached, so its keys are free.
        let key = (self.meta.file, Component::Toc, id);
        share.cache.get(&key).map_or_else(|| read().inspect(|block| share.insert(key, block.clone())), Ok)
    }
}
