//! Blocks that hold one large row. Those of clients' reads count in `storage/reads` until the read has its page.
//! The next stage counts the page. A grant that went with it would let the rows that a query holds keep out its next ones.
//!
//! A read that needs only some columns gets a copy of the block without the others. That copy is cached, so only the first
//! such read pays for the size of the row.

use super::{
    block::{Block, BlockBuilder},
    error::{DamageKind, SstableError, TokenSpan},
    frame::{Extent, FRAME_HEADER_BYTES, claimed_bytes},
    limits::{FRAME_PLAIN_BYTES_MAX, LARGE_BLOCK_BYTES},
    name::Component,
    reader::Sstable,
};
use bytes::Bytes;
use kula_lattice::{Columns, codec};
use kula_resources::{Account, Grant, Size};
use std::{
    cell::OnceCell,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};
use xxhash_rust::xxh3::xxh3_64;

/// The terms of one read, for all SSTables that it visits. The default takes whole rows and counts in no account. It is for
/// merges and scans, which their threads bound, and which would keep clients' reads out for as long as they run.
#[derive(Clone, Default)]
pub struct BlockTerms {
    /// The columns to which large rows are narrowed.
    pub columns: Option<Columns>,
    is_counted: bool,
    /// One grant for all blocks, so that a read which goes alone gets every part of its row.
    grant: OnceCell<SharedGrant>,
}

type SharedGrant = Arc<Mutex<Option<Grant>>>;

impl BlockTerms {
    /// The terms of a client's read, which fails if the account has no room.
    pub fn counted(columns: Option<Columns>) -> Self {
        BlockTerms { columns, is_counted: true, grant: OnceCell::new() }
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
        if let Some(narrowed) = self.cached_narrowed(extent, terms) {
            return Ok(narrowed);
        }
        // A block whose headers make no sense is damaged, and the ordinary way says how.
        let Some((frames, plain_bytes)) = self.frames(extent, tokens)? else { return self.data.read(extent, tokens) };
        let account = self.cache.as_ref().filter(|_| terms.is_counted).and_then(|share| share.cache.reads());
        account.map_or(Ok(()), |account| terms.take(account, plain_bytes))?;
        kula_resources::freed::collect();
        let block = self.data.read_frames(&frames, plain_bytes, tokens)?;
        if let Some(columns) = &terms.columns {
            let name = narrowed_name(extent, columns);
            let narrowed = narrowed(&block, columns).map_err(|why| self.data.damaged(extent.offset, tokens, why))?;
            if let (Some(narrowed), Some(share)) = (narrowed, &self.cache) {
                let entry = Bytes::from([&name[..], &narrowed].concat());
                share.insert((self.meta.file, Component::Statistics, xxh3_64(&name)), entry.clone());
                return Ok(entry.slice(name.len()..));
            }
        }
        if is_kept {
            self.cache_block(extent, &block);
        }
        Ok(block)
    }

    /// The narrowed copy of a block, if the cache has it. No block of `Statistics.db` is ever cached, so its keys are free.
    pub(super) fn cached_narrowed(&self, extent: Extent, terms: &BlockTerms) -> Option<Bytes> {
        let name = narrowed_name(extent, terms.columns.as_ref()?);
        let entry = self.cache.as_ref()?.cache.get(&(self.meta.file, Component::Statistics, xxh3_64(&name)))?;
        entry.starts_with(&name).then(|| entry.slice(name.len()..))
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

/// The bytes that a narrowed copy begins with in the cache, so that two copies with one hash are never mistaken.
fn narrowed_name(extent: Extent, columns: &Columns) -> Vec<u8> {
    let numbers = [extent.offset, columns.whole_bytes_max() as u64, columns.ids().len() as u64];
    numbers.into_iter().chain(columns.ids().iter().map(|id| id.0)).flat_map(u64::to_le_bytes).collect()
}

/// The block with its rows narrowed; None if it would still be large.
fn narrowed(block: &Bytes, columns: &Columns) -> Result<Option<Vec<u8>>, DamageKind> {
    let (mut builder, mut encoded) = (BlockBuilder::default(), Vec::new());
    for segment in Block::parse(block)?.segments() {
        let segment = segment?;
        encoded.clear();
        if let Some(header) = segment.header.clone() {
            let mut head = decoded(block, header, codec::decode_partition)?;
            head.narrow(columns);
            if head.heap_bytes() > LARGE_BLOCK_BYTES {
                return Ok(None);
            }
            codec::encode_partition(&head, &mut encoded);
        }
        builder.begin(segment.token, segment.key, segment.start, segment.header.as_ref().map(|_| &encoded[..]));
        for stored in segment.rows() {
            let stored = stored?;
            let mut row = decoded(block, stored.row, codec::decode_row)?;
            row.narrow(columns);
            if builder.len() + row.heap_bytes() > LARGE_BLOCK_BYTES {
                return Ok(None);
            }
            encoded.clear();
            codec::encode_row(&row, &mut encoded);
            builder.row(stored.clustering, &encoded);
        }
        builder.end(segment.continues, segment.ranges.clone().map(|ranges| &block[ranges]));
    }
    Ok(Some(builder.finish().to_vec()))
}

/// A part of a block as structs, whose values are slices of the block.
fn decoded<T>(
    block: &Bytes,
    part: Range<usize>,
    decode: impl FnOnce(&mut codec::Input<'_>) -> Result<T, codec::DecodeError>,
) -> Result<T, DamageKind> {
    let bytes = block.slice(part);
    let mut input = codec::Input::new(&bytes);
    let value = decode(&mut input).map_err(|_| DamageKind::Entry)?;
    input.finish().map(|()| value).map_err(|_| DamageKind::Entry)
}
