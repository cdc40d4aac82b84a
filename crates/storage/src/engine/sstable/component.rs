//! Reads the file of one component: header, length and runs of frames. Errors name the tokens that damage affects.

use super::{
    error::{DamageKind, SstableError, TokenSpan},
    frame::{Extent, FILE_HEADER_BYTES, FileHeader, Runs, Seed, open_one, open_run},
    index::IndexBlock,
    limits::{READ_AHEAD_BYTES_MAX, READ_AHEAD_BYTES_MIN, READ_BYTES},
    name::{Component, FileId},
    one_file::ComponentFiles,
    statistics::{ComponentDigest, SstableMeta},
};
use bytes::Bytes;
use kula_disk::{DiskError, File};

/// The open file of one component.
#[derive(Debug)]
pub(super) struct ComponentReader {
    file: Box<dyn File>,
    id: FileId,
    pub component: Component,
    seed: Seed,
    /// Format version of the file.
    pub version: u16,
    pub bytes: u64,
    /// All tokens of the table.
    pub tokens: TokenSpan,
}

impl ComponentReader {
    /// Checks the file's length and header.
    pub fn open(
        files: &ComponentFiles<'_>,
        meta: &SstableMeta,
        component: Component,
        bytes: u64,
    ) -> Result<Self, SstableError> {
        let mut reader = Self::open_unchecked(files, meta, component, bytes)?;
        let actual = reader.file.len()?;
        // The version is checked before the length, which may differ in a later version.
        if actual >= FILE_HEADER_BYTES as u64 {
            reader.version = reader.read_version()?;
        }
        reader.check_length(actual)?;
        Ok(reader)
    }

    /// Opens `Data.db` also if its header cannot be read, and returns that damage. The manifest and the statistics, which
    /// have the same `version`, know everything that the header says.
    pub fn open_data(
        files: &ComponentFiles<'_>,
        meta: &SstableMeta,
        version: u16,
    ) -> Result<(Self, Option<SstableError>), SstableError> {
        let mut reader = Self::open_unchecked(files, meta, Component::Data, meta.data_bytes)?;
        reader.version = version;
        let damage = match reader.read_version() {
            Ok(_) => None,
            // The file of another table has a whole header.
            Err(error @ SstableError::Damaged { why: DamageKind::Magic | DamageKind::Checksum, .. }) => Some(error),
            Err(SstableError::Disk(error)) if error.is_unreadable() => Some(SstableError::Disk(error)),
            Err(error) => return Err(error),
        };
        reader.check_length(reader.file.len()?)?;
        Ok((reader, damage))
    }

    fn open_unchecked(
        files: &ComponentFiles<'_>,
        meta: &SstableMeta,
        component: Component,
        bytes: u64,
    ) -> Result<Self, SstableError> {
        let tokens = meta.tokens();
        let file = match files.open(component) {
            Ok(file) => file,
            Err(error) if error.is_not_found() => {
                return Err(SstableError::Damaged {
                    file: meta.file,
                    component,
                    block: 0,
                    tokens,
                    why: DamageKind::Missing,
                });
            }
            Err(error) => return Err(SstableError::Disk(error)),
        };
        let seed = Seed::new(meta.file, meta.generation, component);
        Ok(ComponentReader { file, id: meta.file, component, seed, version: 0, bytes, tokens })
    }

    fn read_version(&self) -> Result<u16, SstableError> {
        let mut header = [0; FILE_HEADER_BYTES];
        self.fill(&mut header, 0, self.tokens)?;
        match self.seed.check_file_header(&header).map_err(|why| self.damaged(0, self.tokens, why))? {
            FileHeader::Ours { version } => Ok(version),
            FileHeader::TooNew { version } => Err(SstableError::TooNew { file: self.id, version }),
        }
    }

    fn check_length(&self, actual: u64) -> Result<(), SstableError> {
        if actual == self.bytes && actual >= FILE_HEADER_BYTES as u64 {
            return Ok(());
        }
        Err(self.damaged(0, self.tokens, DamageKind::FileLength { expected: self.bytes, actual }))
    }

    /// The header that the file was written with.
    pub fn file_header(&self) -> [u8; FILE_HEADER_BYTES] {
        self.seed.file_header(self.version)
    }

    pub fn damaged(&self, block: u64, tokens: TokenSpan, why: DamageKind) -> SstableError {
        SstableError::Damaged { file: self.id, component: self.component, block, tokens, why }
    }

    fn fill(&self, buffer: &mut [u8], offset: u64, tokens: TokenSpan) -> Result<(), SstableError> {
        match self.file.read_exact_at(buffer, offset) {
            Err(DiskError::UnexpectedEnd { .. }) => Err(self.damaged(offset, tokens, DamageKind::Truncated)),
            filled => Ok(filled?),
        }
    }

    /// Raw bytes of the file. The extent must lie within the file.
    pub fn raw(&self, extent: Extent, tokens: TokenSpan) -> Result<Vec<u8>, SstableError> {
        let mut stored = self.buffer_for(extent, tokens)?;
        self.fill(&mut stored, extent.offset, tokens)?;
        Ok(stored)
    }

    fn buffer_for(&self, extent: Extent, tokens: TokenSpan) -> Result<Vec<u8>, SstableError> {
        let length = usize::try_from(extent.bytes).ok().filter(|_| extent.end() <= self.bytes);
        Ok(vec![0; length.ok_or_else(|| self.damaged(extent.offset, tokens, DamageKind::Truncated))?])
    }

    /// Unpacks a run that was read from `offset`.
    pub fn open_run(&self, offset: u64, stored: Bytes) -> Result<Bytes, DamageKind> {
        open_run(&self.seed, offset, stored)
    }

    /// Unpacks all runs in bytes that were read from `offset`.
    pub fn runs(&self, offset: u64, stored: Bytes) -> Runs<'_> {
        Runs::new(&self.seed, offset, stored)
    }

    /// Reads and unpacks a run of frames. `tokens` are reported as unknown if it is damaged.
    pub fn read(&self, extent: Extent, tokens: TokenSpan) -> Result<Bytes, SstableError> {
        let stored = Bytes::from(self.raw(extent, tokens)?);
        self.open_run(extent.offset, stored).map_err(|why| self.damaged(extent.offset, tokens, why))
    }

    /// As `read`, for a block of these frames. It holds one stored frame at a time.
    pub fn read_frames(&self, frames: &[Extent], plain_bytes: usize, tokens: TokenSpan) -> Result<Bytes, SstableError> {
        let open = |at: usize| {
            let stored = Bytes::from(self.raw(frames[at], tokens)?);
            let plain = open_one(&self.seed, frames[at].offset, &stored, at + 1 == frames.len());
            plain.map_err(|why| self.damaged(frames[0].offset, tokens, why))
        };
        let first = open(0)?;
        if frames.len() == 1 {
            return Ok(first);
        }
        let mut plain = Vec::with_capacity(plain_bytes);
        plain.extend_from_slice(&first);
        drop(first);
        (1..frames.len()).try_for_each(|at| open(at).map(|part| plain.extend_from_slice(&part)))?;
        Ok(plain.into())
    }

    /// As `stored`, for blocks that are read one after another: a read of the disk fetches several of them.
    pub fn stored_next(&self, extent: Extent, tokens: TokenSpan, ahead: &mut ReadAhead) -> Result<Bytes, SstableError> {
        if ahead.stored_of(extent).is_none() {
            let wanted = Extent { bytes: extent.bytes.max(ahead.next_bytes), ..extent };
            let wanted = Extent { bytes: wanted.bytes.min(self.bytes.saturating_sub(extent.offset)), ..extent };
            match self.raw(wanted, tokens) {
                Ok(stored) => *ahead = ahead.refilled(extent.offset, stored),
                Err(_) => {
                    // The damage may lie behind the block. Blocks before it are read alone, for a disk may try for seconds.
                    ahead.next_bytes = 0;
                    return self.stored(extent, tokens, true);
                }
            }
        }
        ahead.stored_of(extent).ok_or_else(|| self.damaged(extent.offset, tokens, DamageKind::Truncated))
    }

    /// The frames of a run as they are on disk. Unless it `may_wait`, fails with `WouldWait` rather than wait for the device.
    pub fn stored(&self, extent: Extent, tokens: TokenSpan, may_wait: bool) -> Result<Bytes, SstableError> {
        if may_wait {
            return self.raw(extent, tokens).map(Bytes::from);
        }
        let mut stored = self.buffer_for(extent, tokens)?;
        match self.file.read_cached_at(&mut stored, extent.offset)? {
            Some(read) if read == stored.len() => Ok(stored.into()),
            Some(_) => Err(self.damaged(extent.offset, tokens, DamageKind::Truncated)),
            None => Err(SstableError::WouldWait),
        }
    }

    /// As `stored`, for a thread that goes on while the device works.
    pub fn stored_later(&self, extent: Extent) -> Option<kula_disk::LaterRead> {
        self.file.read_later(extent.offset, usize::try_from(extent.bytes).ok()?)
    }

    /// Unpacks the result of `stored`.
    pub fn unpack(&self, extent: Extent, tokens: TokenSpan, stored: Bytes) -> Result<Bytes, SstableError> {
        self.open_run(extent.offset, stored).map_err(|why| self.damaged(extent.offset, tokens, why))
    }

    pub fn read_index(&self, extent: Extent, tokens: TokenSpan) -> Result<IndexBlock, SstableError> {
        IndexBlock::parse(self.read(extent, tokens)?).map_err(|why| self.damaged(extent.offset, tokens, why))
    }

    /// Checks the length and the checksum of the whole file.
    pub fn check_digest(&self, expected: ComponentDigest) -> Result<(), SstableError> {
        let (mut checksum, mut offset) = (FileChecksum::new(self.component, self.version), 0);
        while offset < self.bytes {
            let extent = Extent { offset, bytes: (READ_BYTES as u64).min(self.bytes - offset) };
            checksum.update(&self.raw(extent, self.tokens)?);
            offset = extent.end();
        }
        if (checksum.finish(), offset) == (expected.crc, expected.bytes) {
            Ok(())
        } else {
            Err(self.damaged(0, self.tokens, DamageKind::Checksum))
        }
    }

    /// Everything after the file header.
    pub fn body(&self) -> Extent {
        Extent { offset: FILE_HEADER_BYTES as u64, bytes: self.bytes - FILE_HEADER_BYTES as u64 }
    }
}

/// The bytes of a file that the last read of the disk fetched. Each one fetches twice as many as the one before, so a
/// short scan reads little that it does not need, and a long one makes few system calls. After a failed read: one block
/// at a time.
#[derive(Debug)]
pub(super) struct ReadAhead {
    offset: u64,
    stored: Bytes,
    next_bytes: u64,
}

impl Default for ReadAhead {
    fn default() -> Self {
        ReadAhead { offset: 0, stored: Bytes::new(), next_bytes: READ_AHEAD_BYTES_MIN }
    }
}

impl ReadAhead {
    /// The bytes of an extent, if all of them were read.
    fn stored_of(&self, extent: Extent) -> Option<Bytes> {
        let from = usize::try_from(extent.offset.checked_sub(self.offset)?).ok()?;
        let end = from.checked_add(usize::try_from(extent.bytes).ok()?)?;
        (end <= self.stored.len()).then(|| self.stored.slice(from..end))
    }

    /// Whether these bytes are a part of the buffer.
    pub fn holds(&self, bytes: &Bytes) -> bool {
        self.stored.as_ptr_range().contains(&bytes.as_ptr())
    }

    fn refilled(&self, offset: u64, stored: Vec<u8>) -> Self {
        let next_bytes = (2 * self.next_bytes).min(READ_AHEAD_BYTES_MAX);
        ReadAhead { offset, stored: stored.into(), next_bytes }
    }
}

/// The checksum of a whole file: CRC-32C, and since format 2 for `Data.db` CRC-32, which ordinary tools compute.
pub(super) enum FileChecksum {
    Crc32c(u32),
    Crc32(crc32fast::Hasher),
}

impl FileChecksum {
    pub fn new(component: Component, version: u16) -> Self {
        if component == Component::Data && version > 1 {
            FileChecksum::Crc32(crc32fast::Hasher::new())
        } else {
            FileChecksum::Crc32c(0)
        }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            FileChecksum::Crc32c(crc) => *crc = crc32c::crc32c_append(*crc, bytes),
            FileChecksum::Crc32(hasher) => hasher.update(bytes),
        }
    }

    pub fn finish(self) -> u32 {
        match self {
            FileChecksum::Crc32c(crc) => crc,
            FileChecksum::Crc32(hasher) => hasher.finalize(),
        }
    }
}
