//! File headers and checksummed frames, which all components consist of.
#![doc = include_str!("../../../../../docs/format/sstable-frame.md")]

use super::{
    Compression,
    codec::{Codec, Packer},
    error::DamageKind,
    limits::{FRAME_PLAIN_BYTES_MAX, FRAME_RATIO_MAX},
    name::{Component, FileId},
};
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use kula_types::Cursor;

/// The format version that this program writes. It reads all earlier ones too.
pub const FORMAT_VERSION: u16 = 4;
pub(super) const FILE_HEADER_BYTES: usize = 48;
pub(super) const FRAME_HEADER_BYTES: usize = 16;

const MAGIC: [u8; 4] = *b"KSST";
const FLAG_MORE: u8 = 1;

/// Position of a run of frames in its file, in bytes. A run is one block, in one or more frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Extent {
    pub offset: u64,
    pub bytes: u64,
}

impl Extent {
    pub fn end(self) -> u64 {
        self.offset.saturating_add(self.bytes)
    }
}

/// The result of reading a file header.
pub(super) enum FileHeader {
    /// The file has a format that this program reads.
    Ours {
        version: u16,
    },
    TooNew {
        version: u16,
    },
}

/// The identity of a component, which is part of every checksum in it. A frame from another file, generation, component
/// or offset therefore fails its check, so stale and misdirected blocks are detected although their bytes are intact.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seed {
    file: FileId,
    generation: u64,
    component: Component,
    crc: u32,
}

impl Seed {
    pub fn new(file: FileId, generation: u64, component: Component) -> Self {
        let crc = crc32c_append(crc32c(&file.0), &generation.to_le_bytes());
        Seed { file, generation, component, crc: crc32c_append(crc, &[component.number()]) }
    }

    fn checksum(&self, offset: u64, covered: &[u8]) -> u32 {
        crc32c_append(crc32c_append(self.crc, &offset.to_le_bytes()), covered)
    }

    /// The header of a file of this format version.
    pub fn file_header(&self, version: u16) -> [u8; FILE_HEADER_BYTES] {
        let mut header = [0; FILE_HEADER_BYTES];
        header[..4].copy_from_slice(&MAGIC);
        header[4] = self.component.number();
        header[6..8].copy_from_slice(&version.to_le_bytes());
        header[8..24].copy_from_slice(&self.file.0);
        header[24..32].copy_from_slice(&self.generation.to_le_bytes());
        let crc = crc32c(&header[..44]);
        header[44..].copy_from_slice(&crc.to_le_bytes());
        header
    }

    pub fn check_file_header(&self, header: &[u8]) -> Result<FileHeader, DamageKind> {
        let mut fields = Cursor::new(header);
        if fields.array()? != MAGIC {
            return Err(DamageKind::Magic);
        }
        let (component, reserved, version) = (fields.u8()?, fields.u8()?, fields.u16()?);
        let (file, generation, zeros) = (fields.array::<16>()?, fields.u64()?, fields.array::<12>()?);
        if fields.u32()? != crc32c(header.get(..44).ok_or(DamageKind::Truncated)?) {
            return Err(DamageKind::Checksum);
        }
        if (component, file, generation) != (self.component.number(), self.file.0, self.generation) {
            return Err(DamageKind::Misplaced);
        }
        match version {
            0 => Err(DamageKind::Unsupported),
            1..=FORMAT_VERSION if reserved == 0 && zeros == [0; 12] => Ok(FileHeader::Ours { version }),
            1..=FORMAT_VERSION => Err(DamageKind::Unsupported),
            version => Ok(FileHeader::TooNew { version }),
        }
    }
}

/// Packs blocks into frames.
pub(super) struct FrameWriter {
    seed: Seed,
    packer: Packer,
}

impl FrameWriter {
    pub fn new(seed: Seed, compression: Compression) -> Self {
        FrameWriter { seed, packer: Packer::new(compression) }
    }

    /// Sets whether the next blocks are data blocks that are split into streams.
    pub fn set_dense(&mut self, is_dense: bool) {
        self.packer.is_dense = is_dense;
    }

    /// Appends `plain` to `out`, as several frames if it is longer than `FRAME_PLAIN_BYTES_MAX`. `offset` is the
    /// position of the first frame in the file. Returns the number of appended bytes.
    pub fn put(&mut self, offset: u64, plain: &[u8], out: &mut Vec<u8>) -> u64 {
        let begin = out.len();
        let mut rest = plain;
        loop {
            let (now, later) = rest.split_at(rest.len().min(FRAME_PLAIN_BYTES_MAX));
            self.put_frame(offset + (out.len() - begin) as u64, now, !later.is_empty(), out);
            if later.is_empty() {
                return (out.len() - begin) as u64;
            }
            rest = later;
        }
    }

    /// Appends a verified frame of another file, with the checksum that it needs at `offset` of this one.
    pub fn put_stored(&self, offset: u64, frame: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&self.seed.checksum(offset, &frame[4..]).to_le_bytes());
        out.extend_from_slice(&frame[4..]);
    }

    fn put_frame(&mut self, offset: u64, plain: &[u8], more: bool, out: &mut Vec<u8>) {
        let (codec, stored) = self.packer.pack(plain);
        let begin = out.len();
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&frame_length(stored).to_le_bytes());
        out.extend_from_slice(&frame_length(plain).to_le_bytes());
        out.extend_from_slice(&[codec.number(), if more { FLAG_MORE } else { 0 }, 0, 0]);
        out.extend_from_slice(stored);
        let crc = self.seed.checksum(offset, &out[begin + 4..]);
        out[begin..begin + 4].copy_from_slice(&crc.to_le_bytes());
    }
}

fn frame_length(bytes: &[u8]) -> u32 {
    // Own invariant: frames are cut at FRAME_PLAIN_BYTES_MAX and stored compressed only if shorter.
    u32::try_from(bytes.len()).unwrap_or_else(|_| unreachable!("a frame is at most {FRAME_PLAIN_BYTES_MAX} bytes"))
}

/// Unpacks a run of frames that was read from `offset`. `stored` must be exactly the run.
///
/// The checksum is verified before a length is used, and the bounds are checked before memory is allocated.
pub(super) fn open_run(seed: &Seed, offset: u64, stored: Bytes) -> Result<Bytes, DamageKind> {
    let (plain, end) = read_run(seed, offset, &stored, 0)?;
    if end == stored.len() { Ok(plain) } else { Err(DamageKind::LeftOver) }
}

/// Iterates over the successive runs in `stored`. Ends after the first error.
pub(super) struct Runs<'a> {
    seed: &'a Seed,
    offset: u64,
    stored: Bytes,
    at: usize,
}

impl<'a> Runs<'a> {
    pub fn new(seed: &'a Seed, offset: u64, stored: Bytes) -> Self {
        Runs { seed, offset, stored, at: 0 }
    }
}

impl Iterator for Runs<'_> {
    type Item = Result<Bytes, DamageKind>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.stored.len() {
            return None;
        }
        let run = read_run(self.seed, self.offset, &self.stored, self.at);
        self.at = run.as_ref().map_or(self.stored.len(), |(_, end)| *end);
        Some(run.map(|(plain, _)| plain))
    }
}

/// Unpacks the run at index `at` of `stored`, which was read from `offset`. Returns the plain bytes and the index of
/// the run's end.
pub(super) fn read_run(seed: &Seed, offset: u64, stored: &Bytes, at: usize) -> Result<(Bytes, usize), DamageKind> {
    let file_offset = |at: usize| offset.checked_add(at as u64).ok_or(DamageKind::Truncated);
    let mut frame = open_frame(seed, file_offset(at)?, stored, at)?;
    let first = frame.plain(stored)?;
    if !frame.more {
        return Ok((first, frame.end));
    }
    let mut plain = Vec::from(first);
    while frame.more {
        frame = open_frame(seed, file_offset(frame.end)?, stored, frame.end)?;
        plain.extend_from_slice(&frame.plain(stored)?);
    }
    Ok((Bytes::from(plain), frame.end))
}

/// A frame with a valid checksum and valid bounds.
struct Frame {
    codec: Codec,
    body: usize,
    end: usize,
    plain_bytes: usize,
    /// Whether another frame of the same run follows.
    more: bool,
}

/// Checks the frame at index `at` of `stored`, which is at `offset` of the file.
fn open_frame(seed: &Seed, offset: u64, stored: &[u8], at: usize) -> Result<Frame, DamageKind> {
    let header = stored.get(at..).ok_or(DamageKind::Truncated)?;
    let mut fields = Cursor::new(header);
    let (crc, stored_bytes, plain_bytes) = (fields.u32()?, fields.u32()?, fields.u32()?);
    let (codec, flags, reserved) = (fields.u8()?, fields.u8()?, fields.u16()?);
    let body = usize::try_from(stored_bytes).map_err(|_| DamageKind::Truncated)?;
    fields.take(body)?;
    let end = at + fields.position();
    if crc != seed.checksum(offset, &stored[at + 4..end]) {
        return Err(DamageKind::Checksum);
    }
    let codec = Codec::of_number(codec)?;
    if flags & !FLAG_MORE != 0 || reserved != 0 {
        return Err(DamageKind::Unsupported);
    }
    let plain = usize::try_from(plain_bytes).map_err(|_| DamageKind::Truncated)?;
    let honest = match codec {
        Codec::Raw => plain == body,
        Codec::Lz4 | Codec::Zstd | Codec::DenseLz4 | Codec::DenseZstd | Codec::NarrowLz4 | Codec::DenseNarrowLz4 => {
            plain <= body.saturating_mul(FRAME_RATIO_MAX)
        }
    };
    if !honest || plain > FRAME_PLAIN_BYTES_MAX {
        return Err(DamageKind::Bomb { stored: stored_bytes.into(), plain: plain_bytes.into() });
    }
    Ok(Frame { codec, body: at + FRAME_HEADER_BYTES, end, plain_bytes: plain, more: flags & FLAG_MORE != 0 })
}

/// Unpacks one frame of a run, which was read from `offset`.
pub(super) fn open_one(seed: &Seed, offset: u64, stored: &Bytes, is_last: bool) -> Result<Bytes, DamageKind> {
    let frame = open_frame(seed, offset, stored, 0)?;
    match (frame.more, is_last) {
        (true, true) => Err(DamageKind::Truncated),
        (false, false) => Err(DamageKind::LeftOver),
        (true, false) | (false, true) => frame.plain(stored),
    }
}

/// The stored and the plain bytes of a frame's body, as its header claims before any check.
pub(super) fn claimed_bytes(header: &[u8]) -> Option<(usize, usize)> {
    let length = |at: usize| usize::try_from(u32::from_le_bytes(*header.get(at..)?.first_chunk()?)).ok();
    length(4).zip(length(8))
}

/// Whether `stored` begins with a whole frame that belongs to `offset`.
pub(super) fn is_frame(seed: &Seed, offset: u64, stored: &[u8]) -> bool {
    open_frame(seed, offset, stored, 0).is_ok()
}

impl Frame {
    /// The plain bytes. For an uncompressed frame they are a slice of `stored`.
    fn plain(&self, stored: &Bytes) -> Result<Bytes, DamageKind> {
        self.codec.unpack(stored.slice(self.body..self.end), self.plain_bytes)
    }
}

/// The length of a frame with its header, as the header says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Claim {
    pub bytes: usize,
    /// Whether another frame of the same run follows.
    pub more: bool,
}

impl Claim {
    /// Reads a frame's header, whose checksum is not verified. Fails if no writer makes such a frame.
    pub fn read(header: &[u8]) -> Result<Self, DamageKind> {
        let mut fields = Cursor::new(header);
        let (_crc, stored_bytes, plain_bytes) = (fields.u32()?, fields.u32()?, fields.u32()?);
        Codec::of_number(fields.u8()?)?;
        let (flags, reserved) = (fields.u8()?, fields.u16()?);
        let lengths = [stored_bytes, plain_bytes].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        if flags & !FLAG_MORE != 0 || reserved != 0 || lengths.iter().any(|bytes| *bytes > FRAME_PLAIN_BYTES_MAX) {
            return Err(DamageKind::Unsupported);
        }
        Ok(Claim { bytes: FRAME_HEADER_BYTES + lengths[0], more: flags & FLAG_MORE != 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn seed() -> Seed {
        Seed::new(FileId([7; 16]), 3, Component::Data)
    }

    fn stored(compression: Compression, offset: u64, plain: &[u8]) -> Bytes {
        let mut out = Vec::new();
        FrameWriter::new(seed(), compression).put(offset, plain, &mut out);
        Bytes::from(out)
    }

    proptest! {
        #[test]
        fn a_run_reads_back(plain in vec(0u8..4, 0..2000), offset: u64) {
            for compression in [Compression::None, Compression::Lz4, Compression::Zstd] {
                let run = stored(compression, offset, &plain);
                prop_assert_eq!(open_run(&seed(), offset, run), Ok(Bytes::from(plain.clone())));
            }
        }

        #[test]
        fn any_flip_any_other_place_and_any_other_table_is_noticed(plain in vec(0u8..4, 0..300), at: usize, bits in 1u8.., offset in 0u64..1 << 40) {
            let run = stored(Compression::Lz4, offset, &plain);
            let mut flipped = run.to_vec();
            let at = at % flipped.len();
            flipped[at] ^= bits;
            prop_assert!(open_run(&seed(), offset, Bytes::from(flipped)).is_err());
            prop_assert!(open_run(&seed(), offset + 1, run.clone()).is_err());
            for other in [Seed::new(FileId([8; 16]), 3, Component::Data), Seed::new(FileId([7; 16]), 4, Component::Data), Seed::new(FileId([7; 16]), 3, Component::Index)] {
                prop_assert_eq!(open_run(&other, offset, run.clone()), Err(DamageKind::Checksum));
            }
        }

        #[test]
        fn any_bytes_with_a_right_checksum_do_not_panic(body in vec(any::<u8>(), 12..200), offset: u64) {
            let mut run = vec![0; 4];
            run.extend_from_slice(&body);
            let length = u32::try_from(run.len() - FRAME_HEADER_BYTES).unwrap();
            run[4..8].copy_from_slice(&length.to_le_bytes());
            run[12] %= 3;
            run[13] &= 1;
            run[14..16].fill(0);
            let crc = seed().checksum(offset, &run[4..]);
            run[..4].copy_from_slice(&crc.to_le_bytes());
            prop_assert_ne!(open_run(&seed(), offset, Bytes::from(run)), Err(DamageKind::Checksum));
        }
    }

    #[test]
    fn a_block_longer_than_a_frame_is_several_frames() {
        let mut plain = vec![0u8; FRAME_PLAIN_BYTES_MAX + 100_000];
        for (i, byte) in plain.iter_mut().enumerate().step_by(97) {
            *byte = i.to_le_bytes()[0] ^ i.to_le_bytes()[1];
        }
        let run = stored(Compression::Lz4, 48, &plain);
        assert_eq!(open_run(&seed(), 48, run.clone()).unwrap(), plain);
        assert!(open_run(&seed(), 48, run.slice(..run.len() - 1)).is_err());
    }

    #[test]
    fn what_zstd_packs_too_tight_for_the_bound_is_stored_otherwise_and_small() {
        let plain = vec![7; 100_000];
        let run = stored(Compression::Zstd, 48, &plain);
        assert!(run.len() < 500, "{}", run.len());
        assert_eq!(open_run(&seed(), 48, run).unwrap(), plain);
        let text = "words that come again, and other words. ".repeat(20);
        let [lz4, zstd] = [Compression::Lz4, Compression::Zstd].map(|how| stored(how, 48, text.as_bytes()));
        assert_eq!([lz4[12], zstd[12]], [Codec::Lz4.number(), Codec::Zstd.number()]);
    }

    // Promise: P23
    #[test]
    fn a_bomb_is_refused_before_it_is_unpacked() {
        let claims = [FRAME_PLAIN_BYTES_MAX + 1, 1 << 30, 300 * 40];
        for (claim, codec) in claims.into_iter().flat_map(|claim| [(claim, Codec::Lz4), (claim, Codec::Zstd)]) {
            let mut run = vec![0u8; FRAME_HEADER_BYTES + 40];
            run[4..8].copy_from_slice(&40u32.to_le_bytes());
            run[8..12].copy_from_slice(&u32::try_from(claim).unwrap().to_le_bytes());
            run[12] = codec.number();
            let crc = seed().checksum(0, &run[4..]);
            run[..4].copy_from_slice(&crc.to_le_bytes());
            assert!(matches!(open_run(&seed(), 0, Bytes::from(run)), Err(DamageKind::Bomb { .. })), "{claim}");
        }
    }

    #[test]
    fn a_file_header_names_its_table_and_its_version() {
        let header = seed().file_header(FORMAT_VERSION);
        assert!(matches!(seed().check_file_header(&header), Ok(FileHeader::Ours { version: FORMAT_VERSION })));
        let other = Seed::new(FileId([7; 16]), 4, Component::Data);
        assert!(matches!(other.check_file_header(&header), Err(DamageKind::Misplaced)));
        let mut newer = header;
        newer[6] = 5;
        assert!(matches!(seed().check_file_header(&newer), Err(DamageKind::Checksum)));
        let crc = crc32c(&newer[..44]);
        newer[44..].copy_from_slice(&crc.to_le_bytes());
        assert!(matches!(seed().check_file_header(&newer), Ok(FileHeader::TooNew { version: 5 })));
    }
}
