//! Compression of the bodies of frames.

use super::Compression;
use super::{
    dense,
    error::DamageKind,
    limits::{COMPRESSION_GAIN_SHARE, FRAME_RATIO_MAX, ZSTD_HASH_LOG, ZSTD_LEVEL, ZSTD_MATCH_BYTES_MIN},
    narrow::{self, Narrower},
    varint::ReadVarint,
};
use bytes::Bytes;
use kula_lattice::codec::put_varint;
use kula_types::Cursor;
use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};
use std::{cell::RefCell, io};
use zstd::{
    bulk::{Compressor, Decompressor},
    compress_bound,
    zstd_safe::CParameter,
};

/// The codec of one frame, as its header names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Codec {
    Raw,
    Lz4,
    Zstd,
    DenseLz4,
    DenseZstd,
    NarrowLz4,
    DenseNarrowLz4,
}

impl Codec {
    pub const fn number(self) -> u8 {
        match self {
            Codec::Raw => 0,
            Codec::Lz4 => 1,
            Codec::Zstd => 2,
            Codec::DenseLz4 => 3,
            Codec::DenseZstd => 4,
            Codec::NarrowLz4 => 5,
            Codec::DenseNarrowLz4 => 6,
        }
    }

    pub const fn of_number(number: u8) -> Result<Self, DamageKind> {
        match number {
            0 => Ok(Codec::Raw),
            1 => Ok(Codec::Lz4),
            2 => Ok(Codec::Zstd),
            3 => Ok(Codec::DenseLz4),
            4 => Ok(Codec::DenseZstd),
            5 => Ok(Codec::NarrowLz4),
            6 => Ok(Codec::DenseNarrowLz4),
            _ => Err(DamageKind::Unsupported),
        }
    }

    /// The codec that most blocks have. A block that compression does not shrink by a sixteenth is stored raw.
    pub const fn of(compression: Compression) -> Self {
        match compression {
            Compression::None => Codec::Raw,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd => Codec::Zstd,
        }
    }

    /// Unpacks a frame's body, which must have exactly `plain_bytes`. The caller has checked that number.
    pub fn unpack(self, body: Bytes, plain_bytes: usize) -> Result<Bytes, DamageKind> {
        let plain = match self {
            Codec::Raw => return Ok(body),
            Codec::NarrowLz4 | Codec::DenseNarrowLz4 => {
                let inner = if self == Codec::NarrowLz4 { Codec::Lz4 } else { Codec::DenseLz4 };
                return inner.unpack(narrow::unpack(&body).ok_or(DamageKind::Decompression)?.into(), plain_bytes);
            }
            Codec::DenseLz4 | Codec::DenseZstd => {
                let mut fields = Cursor::new(&body);
                let streams_bytes = Some(fields.length()?).filter(|bytes| *bytes <= streams_bytes_max(plain_bytes));
                let inner = if self == Codec::DenseLz4 { Codec::Lz4 } else { Codec::Zstd };
                let streams =
                    inner.unpack(body.slice(fields.position()..), streams_bytes.ok_or(DamageKind::Decompression)?)?;
                dense::join(&streams, plain_bytes).ok_or(DamageKind::Decompression)?
            }
            Codec::Lz4 => {
                let mut plain = vec![0; plain_bytes];
                let length = decompress_into(&body, &mut plain).map_err(|_| DamageKind::Decompression)?;
                plain.truncate(length);
                plain
            }
            Codec::Zstd => {
                let mut plain = Vec::with_capacity(plain_bytes);
                unpack_zstd(&body, &mut plain).map_err(|_| DamageKind::Decompression)?;
                plain
            }
        };
        if plain.len() == plain_bytes { Ok(Bytes::from(plain)) } else { Err(DamageKind::Decompression) }
    }
}

thread_local! {
    /// One for each thread that reads, because its tables take 100 KB and longer to make than a block to unpack.
    static ZSTD: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// Fills at most the capacity of `plain`.
fn unpack_zstd(body: &[u8], plain: &mut Vec<u8>) -> io::Result<usize> {
    ZSTD.with_borrow_mut(|kept| {
        let decompressor = match kept {
            Some(decompressor) => decompressor,
            None => kept.insert(Decompressor::new()?),
        };
        decompressor.decompress_to_buffer(body, plain)
    })
}

fn zstd_compressor() -> io::Result<Compressor<'static>> {
    let mut zstd = Compressor::new(ZSTD_LEVEL)?;
    zstd.set_parameter(CParameter::HashLog(ZSTD_HASH_LOG))?;
    zstd.set_parameter(CParameter::MinMatch(ZSTD_MATCH_BYTES_MIN))?;
    Ok(zstd)
}

/// Compresses frames one after another with the same tables and buffer.
pub(super) struct Packer {
    lz4: Option<Box<CompressTable>>,
    zstd: Option<Compressor<'static>>,
    /// As long as the largest result so far could have been, so that it is not filled with zeros for each frame.
    packed: Vec<u8>,
    pub is_dense: bool,
    narrower: Box<Narrower>,
    /// Buffers of `dense::split`: each stream, and all of them together.
    streams: (Vec<Vec<u8>>, Vec<u8>),
}

impl Packer {
    pub fn new(compression: Compression) -> Self {
        let lz4 = (compression != Compression::None).then(|| Box::new(CompressTable::large()));
        // Without memory for zstd's tables blocks are stored as LZ4.
        let zstd = (compression == Compression::Zstd).then(|| zstd_compressor().ok()).flatten();
        Packer { lz4, zstd, packed: Vec::new(), is_dense: false, narrower: Box::default(), streams: Default::default() }
    }

    /// The codec and the body of a frame with these plain bytes.
    pub fn pack<'a>(&'a mut self, plain: &'a [u8]) -> (Codec, &'a [u8]) {
        let Some((codec, length)) = self.pack_dense(plain).or_else(|| self.compress(plain)) else {
            return (Codec::Raw, plain);
        };
        let mut best = (codec, &self.packed[..length]);
        if let Codec::Lz4 | Codec::DenseLz4 = codec
            && let Some(body) = self.narrower.pack(best.1).filter(|body| is_readable(plain, body.len()))
        {
            best = (if codec == Codec::Lz4 { Codec::NarrowLz4 } else { Codec::DenseNarrowLz4 }, body);
        }
        if best.1.len() + plain.len() / COMPRESSION_GAIN_SHARE < plain.len() { best } else { (Codec::Raw, plain) }
    }

    /// The codec, and the length of the result in `packed`.
    fn compress(&mut self, plain: &[u8]) -> Option<(Codec, usize)> {
        let zstd = self.pack_zstd(plain).map(|length| (Codec::Zstd, length));
        zstd.or_else(|| self.pack_lz4(plain).map(|length| (Codec::Lz4, length)))
    }

    /// As `compress`, for the streams of a data block.
    fn pack_dense(&mut self, plain: &[u8]) -> Option<(Codec, usize)> {
        if !self.is_dense || self.lz4.is_none() {
            return None;
        }
        let (mut buffers, mut streams) = std::mem::take(&mut self.streams);
        streams.clear();
        let split = dense::split(plain, &mut buffers, &mut streams);
        let compressed =
            split.filter(|()| streams.len() <= streams_bytes_max(plain.len())).and_then(|()| self.compress(&streams));
        let mut header = Vec::new();
        put_varint(streams.len() as u64, &mut header);
        self.streams = (buffers, streams);
        let (inner, length) = compressed.filter(|(_, length)| is_readable(plain, *length))?;
        make_room(&mut self.packed, header.len() + length);
        self.packed.copy_within(..length, header.len());
        self.packed[..header.len()].copy_from_slice(&header);
        Some((if inner == Codec::Lz4 { Codec::DenseLz4 } else { Codec::DenseZstd }, header.len() + length))
    }

    /// The length of the result in `packed`. None if a reader would refuse the ratio.
    fn pack_zstd(&mut self, plain: &[u8]) -> Option<usize> {
        let zstd = self.zstd.as_mut()?;
        make_room(&mut self.packed, compress_bound(plain.len()));
        let length = zstd.compress_to_buffer(plain, self.packed.as_mut_slice()).ok()?;
        is_readable(plain, length).then_some(length)
    }

    /// As `pack_zstd`.
    fn pack_lz4(&mut self, plain: &[u8]) -> Option<usize> {
        let lz4 = self.lz4.as_mut()?;
        make_room(&mut self.packed, get_maximum_output_size(plain.len()));
        let length = compress_into_with_table(plain, &mut self.packed, lz4).ok()?;
        is_readable(plain, length).then_some(length)
    }
}

const fn streams_bytes_max(plain_bytes: usize) -> usize {
    2 * plain_bytes + 256
}

fn make_room(buffer: &mut Vec<u8>, bytes: usize) {
    if buffer.len() < bytes {
        buffer.resize(bytes, 0);
    }
}

/// Whether a reader accepts a frame that was packed to `length` bytes.
fn is_readable(plain: &[u8], length: usize) -> bool {
    length > 0 && plain.len() <= length.saturating_mul(FRAME_RATIO_MAX)
}
