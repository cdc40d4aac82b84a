//! Iterates over a table's data blocks by its index, from any position.

use super::{
    cache::Caching,
    component::ReadAhead,
    error::{DamageKind, SstableError, TokenSpan},
    frame::Extent,
    index::{IndexBlock, IndexCursor},
    large::{BlockTerms, unpacks_large},
    meter,
    outline::Sought,
    position::highest_token_below,
    reader::Sstable,
    statistics::SstableMeta,
};
use bytes::Bytes;

/// A position in the table's sequence of data blocks.
pub(super) struct Walk<'a> {
    table: &'a Sstable,
    top: IndexCursor,
    bottom: IndexCursor,
    /// Whether blocks may be read from the device.
    may_wait: bool,
}

impl<'a> Walk<'a> {
    pub fn first(table: &'a Sstable) -> Result<Self, SstableError> {
        let top = IndexCursor::first(table.top.block.clone()).map_err(|why| table.top_damaged(why))?;
        Walk::descend(table, top, IndexCursor::first, true)
    }

    /// Starts at the only block that may have `position`.
    pub fn seek(table: &'a Sstable, position: &[u8], may_wait: bool) -> Result<Self, SstableError> {
        let top = IndexCursor::seek(table.top.block.clone(), position).map_err(|why| table.top_damaged(why))?;
        Walk::descend(table, top, |block| IndexCursor::seek(block, position), may_wait)
    }

    /// Starts at the last block that may have a position below `end`.
    pub fn seek_below(table: &'a Sstable, end: &[u8], may_wait: bool) -> Result<Self, SstableError> {
        let top = IndexCursor::seek_below(table.top.block.clone(), end).map_err(|why| table.top_damaged(why))?;
        Walk::descend(table, top, |block| IndexCursor::seek_below(block, end), may_wait)
    }

    /// As `seek`, or as `seek_below` if `is_below`. The current index block is not read again.
    pub fn seek_on(&mut self, position: &[u8], is_below: bool) -> Result<(), SstableError> {
        let seek = if is_below { IndexCursor::seek_below } else { IndexCursor::seek };
        let top = seek(self.table.top.block.clone(), position).map_err(|why| self.table.top_damaged(why))?;
        if top.extent().offset == self.top.extent().offset {
            let damaged = |why| self.table.index.damaged(top.extent().offset, top.tokens(self.table.meta.last), why);
            self.bottom = seek(self.bottom.block().clone(), position).map_err(damaged)?;
        } else {
            *self = Walk::descend(self.table, top, |block| seek(block, position), self.may_wait)?;
        }
        Ok(())
    }

    fn descend(
        table: &'a Sstable,
        top: IndexCursor,
        bottom: impl FnOnce(IndexBlock) -> Result<IndexCursor, DamageKind>,
        may_wait: bool,
    ) -> Result<Self, SstableError> {
        let tokens = top.tokens(table.meta.last);
        let block = table.index_block(top.extent(), tokens, may_wait)?;
        let bottom = bottom(block).map_err(|why| table.index.damaged(top.extent().offset, tokens, why))?;
        Ok(Walk { table, top, bottom, may_wait })
    }

    /// Goes to the next data block. False: there is none.
    pub fn advance(&mut self) -> Result<bool, SstableError> {
        // Scrubs, and merges that skip given-up ranges, read many blocks between two results.
        kula_resources::courtesy::offer();
        let within = self.bottom.advance();
        if within.map_err(|why| self.table.index.damaged(self.top.extent().offset, self.tokens(), why))? {
            return Ok(true);
        }
        if !self.top.advance().map_err(|why| self.table.top_damaged(why))? {
            return Ok(false);
        }
        let end = self.bottom.extent().end();
        let tokens = self.top.tokens(self.table.meta.last);
        let block = self.table.index_block(self.top.extent(), tokens, self.may_wait)?;
        let damaged = |why| self.table.index.damaged(self.top.extent().offset, tokens, why);
        // No data block may be left out between two index blocks.
        if block.covers().offset != end {
            return Err(damaged(DamageKind::Contradiction));
        }
        self.bottom = IndexCursor::first(block).map_err(damaged)?;
        Ok(true)
    }

    /// Goes to the next data block, which must exist: a partition goes on there.
    pub fn advance_within_partition(&mut self) -> Result<(), SstableError> {
        if self.advance()? { Ok(()) } else { Err(self.damaged(DamageKind::Truncated)) }
    }

    pub fn block(&self, terms: &BlockTerms) -> Result<Bytes, SstableError> {
        meter::count(self.bottom.extent().bytes);
        self.table.data_block(self.bottom.extent(), self.tokens(), self.may_wait, terms)
    }

    /// As `block`, or a smaller block that has all that is sought.
    pub fn block_for(&self, sought: Sought<'_>) -> Result<Bytes, SstableError> {
        meter::count(self.extent().bytes);
        self.table.block_for(self.extent(), self.tokens(), self.may_wait, sought)
    }

    /// As `block`, for a scan, which goes on to the blocks behind it.
    pub fn block_ahead(&self, ahead: &mut ReadAhead, caching: Caching) -> Result<Bytes, SstableError> {
        let extent = self.bottom.extent();
        if let Some(block) = self.table.cached_block(extent) {
            return Ok(block);
        }
        let is_short = extent.bytes <= super::limits::LARGE_BLOCK_BYTES as u64;
        let stored = is_short.then(|| self.table.data.stored_next(extent, self.tokens(), ahead)).transpose()?;
        let Some(stored) = stored.filter(|stored| !unpacks_large(stored)) else {
            return self.table.large_block(extent, self.tokens(), &BlockTerms::default(), caching == Caching::Fills);
        };
        let block = self.table.data.unpack(extent, self.tokens(), stored)?;
        if caching == Caching::Leaves {
            return Ok(block);
        }
        // An uncompressed block is a part of what was read ahead, all of which the cache would keep in memory.
        let block = if ahead.holds(&block) { Bytes::copy_from_slice(&block) } else { block };
        self.table.cache_block(extent, &block);
        Ok(block)
    }

    /// The block as it is on disk.
    pub fn block_uncached(&self) -> Result<Bytes, SstableError> {
        self.table.data.read(self.bottom.extent(), self.tokens())
    }

    pub fn extent(&self) -> Extent {
        self.bottom.extent()
    }

    pub fn separator(&self) -> &[u8] {
        self.bottom.separator()
    }

    /// Everything in the current block is below.
    pub fn below(&self) -> Option<&[u8]> {
        self.bottom.below().or_else(|| self.top.below())
    }

    /// Tokens that the current block may hold.
    pub fn tokens(&self) -> TokenSpan {
        let SstableMeta { first, last, .. } = self.table.meta;
        let tokens = self.bottom.tokens(self.top.below().map_or(last, highest_token_below));
        TokenSpan { first: tokens.first.max(first), last: tokens.last.min(last) }
    }

    pub fn damaged(&self, why: DamageKind) -> SstableError {
        self.table.data.damaged(self.bottom.extent().offset, self.tokens(), why)
    }
}
