//! Reads the blocks of `Data.db` one after another without an index, in pieces, past damaged places.

use super::{
    error::{DamageKind, SstableError},
    frame::{Claim, Extent, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, Seed, is_frame, open_run},
    limits::{FRAME_PLAIN_BYTES_MAX, FRAME_RATIO_MAX, READ_BYTES, SEARCH_BYTES_MAX, SECTOR_BYTES},
    name::Component,
    statistics::SstableMeta,
};
use bytes::Bytes;
use kula_disk::File;

/// A frame that other frames of its block follow takes at least this much of the file.
const CONTINUED_FRAME_BYTES_MIN: u64 = (FRAME_PLAIN_BYTES_MAX / FRAME_RATIO_MAX) as u64;

/// The file and the part of it that was read last.
pub(super) struct BlockSequence<'a> {
    file: &'a dyn File,
    seed: Seed,
    /// Length of the file, or what the manifest says if that is less.
    end: u64,
    window: Bytes,
    /// Offset of the window.
    begin: u64,
    /// Bytes whose checksums were computed in search of a block, and of reads that failed.
    searched_bytes: u64,
}

/// Errors of reading a block.
pub(super) enum Unread {
    Damaged(DamageKind),
    /// The disk failed otherwise than in a read of the bytes, so nothing is known about them.
    Failed(SstableError),
}

impl From<DamageKind> for Unread {
    fn from(why: DamageKind) -> Self {
        Unread::Damaged(why)
    }
}

/// The value that was read; None if it is damaged.
fn readable<T>(read: Result<T, Unread>) -> Result<Option<T>, SstableError> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(Unread::Damaged(_)) => Ok(None),
        Err(Unread::Failed(error)) => Err(error),
    }
}

impl<'a> BlockSequence<'a> {
    /// Checks of the header only the version: the manifest has its other fields. So a damaged header does no harm.
    pub fn open(file: &'a dyn File, meta: &SstableMeta) -> Result<Self, SstableError> {
        let seed = Seed::new(meta.file, meta.generation, Component::Data);
        let end = file.len()?.min(meta.data_bytes);
        let mut sequence = BlockSequence { file, seed, end, window: Bytes::new(), begin: 0, searched_bytes: 0 };
        let header = readable(sequence.bytes(Extent { offset: 0, bytes: FILE_HEADER_BYTES as u64 }))?;
        match header.map(|header| seed.check_file_header(&header)) {
            Some(Ok(FileHeader::TooNew { version })) => Err(SstableError::TooNew { file: meta.file, version }),
            Some(Ok(FileHeader::Ours { .. }) | Err(_)) | None => Ok(sequence),
        }
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    /// The plain block at `offset`, and where the next one begins.
    pub fn block(&mut self, offset: u64) -> Result<(Bytes, u64), Unread> {
        let mut extent = Extent { offset, bytes: 0 };
        loop {
            let claim = self.claim(extent.end())?;
            extent.bytes += claim.bytes as u64;
            if !claim.more {
                break;
            }
        }
        let stored = self.bytes(extent)?;
        Ok((open_run(&self.seed, offset, stored)?, extent.end()))
    }

    /// Offset of the next block at `from` or later, if the bytes from `damaged` to there are damaged. None if there is
    /// none.
    pub fn find(&mut self, damaged: u64, mut from: u64) -> Result<Option<u64>, SstableError> {
        while let Some(mut at) = self.find_frame(from)? {
            if at - damaged < CONTINUED_FRAME_BYTES_MIN {
                return Ok(Some(at));
            }
            // The frame may be the rest of a block whose first frames are damaged. Its bytes would then be a part of a
            // value, which a client chose and which could pass for a block. So the next block is the one after it.
            loop {
                let Some(claim) = self.frame(at)? else {
                    from = at + 1;
                    break;
                };
                at += claim.bytes as u64;
                if !claim.more {
                    return Ok(Some(at).filter(|at| *at < self.end));
                }
            }
        }
        Ok(None)
    }

    /// The first whole frame that begins at `from` or later.
    fn find_frame(&mut self, mut from: u64) -> Result<Option<u64>, SstableError> {
        // Behind an unreadable place the steps grow, so that one of any size takes few reads.
        let mut step = SECTOR_BYTES as u64;
        while from + (FRAME_HEADER_BYTES as u64) < self.end {
            let piece = self.readable_from(from, (READ_BYTES as u64).min(self.end - from))?;
            if piece.len() < FRAME_HEADER_BYTES {
                if self.searched_bytes > SEARCH_BYTES_MAX {
                    return Ok(None);
                }
                from = (from + piece.len() as u64 + step) / SECTOR_BYTES as u64 * SECTOR_BYTES as u64;
                step = (2 * step).min(READ_BYTES as u64);
                continue;
            }
            step = SECTOR_BYTES as u64;
            for (offset, header) in (from..).zip(piece.windows(FRAME_HEADER_BYTES)) {
                if Claim::read(header).is_ok() && self.frame(offset)?.is_some() {
                    return Ok(Some(offset));
                }
                if self.searched_bytes > SEARCH_BYTES_MAX {
                    return Ok(None);
                }
            }
            from += (piece.len() - FRAME_HEADER_BYTES + 1) as u64;
        }
        Ok(None)
    }

    /// The length of the frame at `offset`. None if there is no whole frame.
    fn frame(&mut self, offset: u64) -> Result<Option<Claim>, SstableError> {
        let Some(claim) = readable(self.claim(offset))? else { return Ok(None) };
        let Some(stored) = readable(self.bytes(Extent { offset, bytes: claim.bytes as u64 }))? else { return Ok(None) };
        self.searched_bytes += claim.bytes as u64;
        Ok(is_frame(&self.seed, offset, &stored).then_some(claim))
    }

    fn claim(&mut self, offset: u64) -> Result<Claim, Unread> {
        let header = self.bytes(Extent { offset, bytes: FRAME_HEADER_BYTES as u64 })?;
        Ok(Claim::read(&header)?)
    }

    /// Bytes of the file, which must lie within it.
    fn bytes(&mut self, extent: Extent) -> Result<Bytes, Unread> {
        if extent.end() > self.end {
            return Err(Unread::Damaged(DamageKind::Truncated));
        }
        let found = self.readable_from(extent.offset, extent.bytes).map_err(Unread::Failed)?;
        if found.len() as u64 == extent.bytes { Ok(found) } else { Err(Unread::Damaged(DamageKind::Unreadable)) }
    }

    /// At most `bytes` from `offset` on, which must lie within the file: those before the first that the disk cannot read.
    fn readable_from(&mut self, offset: u64, bytes: u64) -> Result<Bytes, SstableError> {
        if offset < self.begin || offset + bytes > self.begin + self.window.len() as u64 {
            let wanted = bytes.max(READ_BYTES as u64).min(self.end - offset);
            (self.window, self.begin) = (self.read_up_to_damage(offset, wanted)?, offset);
        }
        let from = usize::try_from(offset - self.begin).unwrap_or(usize::MAX).min(self.window.len());
        let to = usize::try_from(bytes).map_or(usize::MAX, |bytes| from.saturating_add(bytes)).min(self.window.len());
        Ok(self.window.slice(from..to))
    }

    /// One read of the disk if it succeeds. Otherwise sector by sector.
    fn read_up_to_damage(&mut self, offset: u64, bytes: u64) -> Result<Bytes, SstableError> {
        let mut window = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
        match self.file.read_exact_at(&mut window, offset) {
            Err(error) if error.is_unreadable() => {}
            read => return Ok(read.map(|()| window.into())?),
        }
        self.searched_bytes += bytes;
        let mut length = 0;
        while length < window.len() {
            let within_sector = usize::try_from((offset + length as u64) % SECTOR_BYTES as u64).unwrap_or(0);
            let end = (length + SECTOR_BYTES - within_sector).min(window.len());
            match self.file.read_exact_at(&mut window[length..end], offset + length as u64) {
                Err(error) if error.is_unreadable() => break,
                read => read?,
            }
            length = end;
        }
        window.truncate(length);
        Ok(window.into())
    }
}
