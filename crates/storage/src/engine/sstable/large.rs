//! Blocks that hold one large row. Those of clients' reads count in `storage/reads` until the read has its page.
//! The next stage counts the page. A grant that went with it would let the rows that a query holds keep out its next ones.

use super::{
    error::{SstableError, TokenSpan},
    frame::{Extent, FRAME_HEADER_BYTES, claimed_bytes},
    limits::{FRAME_PLAIN_BYTES_MAX, LARGE_BLOCK_BYTES},
    reader::Sstable,
};
use bytes::Bytes;
use kula_lattice::{Columns, Slices};
use kula_resources::{Account, Grant, Size};
use std::{
    cell::OnceCell,
    sync::{Arc, Mutex, PoisonError},
};

/// The terms of one read, for all SSTables that it visits. The default takes whole rows and counts in no account. It is for
/// merges and scans, which their threads bound, and which would keep clients' reads out for as long as they run.
#[derive(Clone, Default)]
pub struct BlockTerms {
    /// The columns to which large rows are narrowed.
    pub columns: Option<Columns>,
    /// The parts of the read's slice that it wants; None for all of it.
    pub slices: Option<Slices>,
    pub(super) is_counted: bool,
    pub(super) fetches: super::fetch::Fetches,
    /// One grant for all blocks, so that a read which goes alone gets every part of its row.
    grant: OnceCell<SharedGrant>,
}

type SharedGrant = Arc<Mutex<Option<Grant>>>;

impl BlockTerms {
    /// The terms of a client's read, which fails if the account has no room.
    pub fn counted(columns: Option<Columns>) -> Self {
        BlockTerms { columns, is_counted: true, ..BlockTerms::default() }
    }

    /// The default terms, with large rows narrowed to these columns.
    pub(crate) fn of_columns(columns: Option<Columns>) -> Self {
        BlockTerms { columns, ..BlockTerms::default() }
    }

    /// As `counted`, for several reads of one request. Clones count as one read, so they never refuse each other.
    pub fn shared() -> Self {
        BlockTerms { grant: SharedGrant::default().into(), ..BlockTerms::counted(None) }
    }

    fn take(&self, account: &Account, bytes: usize) -> Result<(), SstableError> {
        let mut grant = self.grant.get_or_init(SharedGrant::default).lock().unwrap_or_else(PoisonError::into_inner);
        grant.get_or_insert_with(|| account.empty_grant(Size::Large)).grow(bytes).map_err(SstableError::NoMemory)
    }
}

/// Whether the block whose first frame begins `stored` is large once it is unpacked.
pub(super) fn unpacks_large(stored: &[u8]) -> bool {
    claimed_bytes(stored).is_some_and(|(_, plain)| plain > LARGE_BLOCK_BYTES)
}

impl Sstable {
    /// Reads a large block, which may wait for the device. With `is_kept` the cache is offered the block.
    pub(super) fn large_block(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        terms: &BlockTerms,
        is_kept: bool,
    ) -> Result<Bytes, SstableError> {
        // A block whose headers make no sense is damaged, and the ordinary way says how.
        let Some((frames, plain_bytes)) = self.frames(extent, tokens)? else { return self.data.read(extent, tokens) };
        let account = self.cache.as_ref().filter(|_| terms.is_counted).and_then(|share| share.cache.reads());
        account.map_or(Ok(()), |account| terms.take(account, plain_bytes))?;
        kula_resources::freed::collect();
        let block = self.data.read_frames(&frames, plain_bytes, tokens)?;
        if is_kept {
            self.cache_block(extent, &block);
        }
        Ok(block)
    }

    /// The frames of a block and its unpacked size, as their headers claim. None unless they fill the extent.
    fn frames(&self, extent: Extent, tokens: TokenSpan) -> Result<Option<(Vec<Extent>, usize)>, SstableError> {
        let (mut frames, mut offset, mut plain_bytes) = (Vec::new(), extent.offset, 0);
        while offset < extent.end() {
            let header = Extent { offset, bytes: (FRAME_HEADER_BYTES as u64).min(extent.end() - offset) };
            let Some((stored, plain)) = claimed_bytes(&self.data.raw(header, tokens)?) else { return Ok(None) };
            let frame = Extent { offset, bytes: (FRAME_HEADER_BYTES + stored) as u64 };
            // Only the last frame of a block is shorter than the longest.
            if plain > FRAME_PLAIN_BYTES_MAX || (plain < FRAME_PLAIN_BYTES_MAX && frame.end() < extent.end()) {
                return Ok(None);
            }
            frames.push(frame);
            (offset, plain_bytes) = (frame.end(), plain_bytes + plain);
        }
        Ok((offset == extent.end()).then_some((frames, plain_bytes)))
    }
}
