//! Reads a component of another node's SSTable from bytes that arrive in order. Pure.
//!
//! Each data block names its partitions, so a part of `Data.db` can be read without the index. No byte is used before the
//! checksum of its frame has been verified.

use super::{
    block::Block,
    error::{DamageKind, TokenSpan},
    frame::{Claim, FRAME_HEADER_BYTES, Seed, is_frame, open_one},
    limits::ENTRY_BYTES_MAX,
    name::Component,
    reader::{copy_rows, read_header},
    statistics::SstableMeta,
};
use bytes::{Bytes, BytesMut};
use kula_lattice::{Partition, RowsBuilder};
use kula_types::{DecoratedKey, PartitionKey};
use std::{mem, ops::Range};

/// Cuts a part of a file into its frames.
pub(super) struct ArrivingFrames {
    seed: Seed,
    /// The bytes of the file that are in no returned frame yet. `buffer` has their beginning.
    left: Range<u64>,
    buffer: BytesMut,
}

/// Reads the partitions of some tokens from the blocks that hold them.
pub(in crate::engine) struct ArrivingSegments {
    frames: ArrivingFrames,
    tokens: TokenSpan,
    /// The first frames of a block that has several.
    run: Vec<u8>,
    block: Bytes,
    /// Numbers of the segments of `block` that were not returned yet.
    segments: Range<usize>,
    /// The partition that goes on in the next segment.
    continued: Option<DecoratedKey>,
}

pub(in crate::engine) enum NextSegment {
    /// The part of a partition that lies in one block.
    Segment {
        key: DecoratedKey,
        part: Partition,
        continues: bool,
    },
    NeedsBytes,
    End,
}

impl ArrivingFrames {
    /// `extent` must begin and end at the borders of frames.
    pub fn new(meta: &SstableMeta, component: Component, extent: Range<u64>) -> Self {
        ArrivingFrames { seed: Seed::new(meta.file, meta.generation, component), left: extent, buffer: BytesMut::new() }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    pub fn is_at_end(&self) -> bool {
        self.left.is_empty()
    }

    pub fn offset(&self) -> u64 {
        self.left.start
    }

    /// The next frame with its header, whose checksum is right; None if it has not arrived in full.
    pub fn next_verified(&mut self) -> Result<Option<Bytes>, DamageKind> {
        let offset = self.offset();
        match self.next_unverified()? {
            Some((frame, _)) if !is_frame(&self.seed, offset, &frame) => Err(DamageKind::Checksum),
            next => Ok(next.map(|(frame, _)| frame)),
        }
    }

    /// The unpacked body of the next frame, and whether its block has more frames.
    fn next_plain(&mut self) -> Result<Option<(Bytes, bool)>, DamageKind> {
        let offset = self.offset();
        let Some((frame, claim)) = self.next_unverified()? else { return Ok(None) };
        Ok(Some((open_one(&self.seed, offset, &frame, !claim.more)?, claim.more)))
    }

    fn next_unverified(&mut self) -> Result<Option<(Bytes, Claim)>, DamageKind> {
        let claim = self.buffer.get(..FRAME_HEADER_BYTES).map(Claim::read).transpose()?;
        let needed = claim.map_or(FRAME_HEADER_BYTES, |claim| claim.bytes);
        if !self.is_at_end() && needed as u64 > self.left.end - self.left.start {
            return Err(DamageKind::Truncated);
        }
        let Some(claim) = claim.filter(|_| !self.is_at_end() && needed <= self.buffer.len()) else { return Ok(None) };
        self.left.start += needed as u64;
        Ok(Some((self.buffer.split_to(needed).freeze(), claim)))
    }
}

impl ArrivingSegments {
    /// `extent` are the blocks of `Data.db` that hold `tokens`. The part that a merge has used up is left out.
    pub fn new(meta: &SstableMeta, extent: Range<u64>, tokens: TokenSpan) -> Self {
        ArrivingSegments {
            frames: ArrivingFrames::new(meta, Component::Data, extent),
            tokens: TokenSpan { first: tokens.first.max(meta.first), ..tokens },
            run: Vec::new(),
            block: Bytes::new(),
            segments: 0..0,
            continued: None,
        }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.frames.push(bytes);
    }

    pub fn next(&mut self) -> Result<NextSegment, DamageKind> {
        loop {
            let Some(number) = self.segments.next() else {
                if self.frames.is_at_end() {
                    (self.block, self.frames.buffer) = Default::default();
                    let is_whole = self.continued.is_none() && self.run.is_empty();
                    return if is_whole { Ok(NextSegment::End) } else { Err(DamageKind::Truncated) };
                }
                if !self.enter_block()? {
                    return Ok(NextSegment::NeedsBytes);
                }
                continue;
            };
            let segment = Block::parse(&self.block)?.segment(number)?;
            let key = match self.continued.take() {
                Some(key) if (key.token, key.key.as_bytes(), false) == (segment.token, segment.key, segment.start) => {
                    key
                }
                None if !self.tokens.contains(segment.token) => continue,
                None if segment.start => DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key)),
                Some(_) | None => return Err(DamageKind::Order),
            };
            let (mut part, mut rows) = (read_header(&self.block, &segment)?, RowsBuilder::default());
            copy_rows(&self.block, segment.rows_extent(), Bytes::slice, &mut rows)?;
            part.rows = rows.finish().ok_or(DamageKind::Order)?;
            self.continued = segment.continues.then(|| key.clone());
            return Ok(NextSegment::Segment { key, part, continues: segment.continues });
        }
    }

    /// Unpacks the next block. Returns false if it has not arrived in full.
    fn enter_block(&mut self) -> Result<bool, DamageKind> {
        while let Some((plain, has_more)) = self.frames.next_plain()? {
            if has_more || !self.run.is_empty() {
                self.run.extend_from_slice(&plain);
            }
            if self.run.len() > 2 * ENTRY_BYTES_MAX {
                return Err(DamageKind::LeftOver);
            }
            if !has_more {
                self.block = if self.run.is_empty() { plain } else { mem::take(&mut self.run).into() };
                self.segments = 0..Block::parse(&self.block)?.count();
                return Ok(true);
            }
        }
        if self.frames.is_at_end() { Err(DamageKind::Truncated) } else { Ok(false) }
    }
}
