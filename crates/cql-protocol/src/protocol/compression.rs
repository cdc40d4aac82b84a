//! Compression of bodies (version 4) and of segments (version 5).
//!
//! A length that the sender claims is compared with the format's highest ratio before memory is reserved for it.

use super::{reader::BodyError, version::Version};
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Lz4,
    Snappy,
}

/// Bytes that one byte of LZ4 can stand for: a length grows by 255 with each further byte.
const LZ4_GAIN_MAX: usize = 255;
/// Bytes that one byte of Snappy can stand for: a copy of 3 bytes makes at most 64.
const SNAPPY_GAIN_MAX: usize = 22;
/// Bytes of the plain length in front of an LZ4 body.
const LENGTH_BYTES: usize = 4;

impl Compression {
    pub const ALL: [Compression; 2] = [Compression::Snappy, Compression::Lz4];

    /// As STARTUP and SUPPORTED name it.
    pub const fn name(self) -> &'static str {
        match self {
            Compression::Lz4 => "lz4",
            Compression::Snappy => "snappy",
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|compression| compression.name().eq_ignore_ascii_case(name))
    }

    /// Version 5 knows LZ4 alone.
    pub fn is_spoken_in(self, version: Version) -> bool {
        self == Compression::Lz4 || version < Version::V5
    }

    /// The body as it is sent, or `None` if that would not be shorter.
    pub fn compress_body(self, body: &[u8]) -> Option<Vec<u8>> {
        let packed = match self {
            Compression::Lz4 => {
                let length = u32::try_from(body.len()).ok()?;
                [&length.to_be_bytes()[..], &lz4_flex::block::compress(body)].concat()
            }
            Compression::Snappy => snap::raw::Encoder::new().compress_vec(body).ok()?,
        };
        (packed.len() < body.len()).then_some(packed)
    }

    /// The plain body, of at most `bytes_max` bytes.
    pub fn decompress_body(self, packed: &[u8], bytes_max: usize) -> Result<Bytes, BodyError> {
        let (block, bytes, gain_max) = match self {
            Compression::Lz4 => {
                let (length, block) = packed.split_first_chunk::<LENGTH_BYTES>().ok_or(BodyError::Compression)?;
                (block, u32::from_be_bytes(*length) as usize, LZ4_GAIN_MAX)
            }
            Compression::Snappy => {
                let bytes = snap::raw::decompress_len(packed).map_err(|_| BodyError::Compression)?;
                (packed, bytes, SNAPPY_GAIN_MAX)
            }
        };
        if bytes > bytes_max {
            return Err(BodyError::TooLarge { bytes, max: bytes_max });
        }
        if bytes > block.len().saturating_mul(gain_max) {
            return Err(BodyError::Compression);
        }
        let plain = match self {
            Compression::Lz4 => lz4_flex::block::decompress(block, bytes).ok(),
            Compression::Snappy => snap::raw::Decoder::new().decompress_vec(block).ok(),
        };
        plain.filter(|plain| plain.len() == bytes).map(Bytes::from).ok_or(BodyError::Compression)
    }
}
