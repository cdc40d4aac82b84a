//! Segments: how version 5 carries envelopes, with checksums (section 2.2 of the specification).
//!
//! | bytes | plain | with LZ4 |
//! |---|---|---|
//! | header | 3: 17 bits length of the payload, 1 bit self-contained | 5: 17 bits length as stored, 17 bits length when unpacked, 1 bit self-contained |
//! | 3 | CRC-24 of the header | the same |
//! | | payload | payload; an unpacked length of 0 says that it is stored as it is |
//! | 4 | CRC-32 of the payload as stored | the same |
//!
//! All numbers are little-endian. A self-contained segment holds whole envelopes; a larger envelope fills several
//! segments that hold nothing else.

use super::{
    checksum::{crc24, crc32},
    limits::SEGMENT_BYTES_MAX,
};
use bytes::{BufMut, Bytes, BytesMut};

const LENGTH_BITS: u32 = 17;
const LENGTH_MASK: u64 = (1 << LENGTH_BITS) - 1;
const CRC24_BYTES: usize = 3;
const CRC32_BYTES: usize = 4;

/// A received segment, checked and unpacked.
#[derive(Debug, PartialEq, Eq)]
pub struct Segment {
    pub is_self_contained: bool,
    pub payload: Bytes,
}

/// Damage, after which the rest of the stream cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    #[error("the checksum of a segment's header is wrong")]
    Header,
    #[error("the checksum of a segment's payload is wrong")]
    Payload,
    #[error("a segment cannot be unpacked")]
    Compression,
}

const fn length_bytes(is_compressed: bool) -> usize {
    if is_compressed { 5 } else { 3 }
}

/// Takes the next segment out of `received`; `None` if it is not complete.
pub fn take_segment(received: &mut BytesMut, is_compressed: bool) -> Result<Option<Segment>, SegmentError> {
    let length_bytes = length_bytes(is_compressed);
    let header_bytes = length_bytes + CRC24_BYTES;
    let Some(header) = received.get(..header_bytes) else { return Ok(None) };
    let (lengths, sum) = header.split_at(length_bytes);
    if little_endian(sum) != u64::from(crc24(lengths)) {
        return Err(SegmentError::Header);
    }
    let lengths = little_endian(lengths);
    let stored_bytes = (lengths & LENGTH_MASK) as usize;
    let (plain_bytes, flags) = match is_compressed {
        true => (((lengths >> LENGTH_BITS) & LENGTH_MASK) as usize, lengths >> (2 * LENGTH_BITS)),
        false => (0, lengths >> LENGTH_BITS),
    };
    if received.len() < header_bytes + stored_bytes + CRC32_BYTES {
        return Ok(None);
    }
    let mut segment = received.split_to(header_bytes + stored_bytes + CRC32_BYTES).freeze();
    let sum = segment.split_off(header_bytes + stored_bytes);
    let stored = segment.split_off(header_bytes);
    if little_endian(&sum) != u64::from(crc32([&stored[..]])) {
        return Err(SegmentError::Payload);
    }
    let payload = if plain_bytes == 0 { stored } else { unpacked(&stored, plain_bytes)? };
    Ok(Some(Segment { is_self_contained: flags & 1 != 0, payload }))
}

fn unpacked(stored: &[u8], plain_bytes: usize) -> Result<Bytes, SegmentError> {
    let plain = lz4_flex::block::decompress(stored, plain_bytes).map_err(|_| SegmentError::Compression)?;
    if plain.len() == plain_bytes { Ok(plain.into()) } else { Err(SegmentError::Compression) }
}

/// Begins a segment with room for its header. The caller appends the payload.
pub fn open_segment(out: &mut BytesMut, is_compressed: bool) {
    out.put_bytes(0, length_bytes(is_compressed) + CRC24_BYTES);
}

/// Ends the segment whose payload begins at `payload_at`, and has at most `SEGMENT_BYTES_MAX` bytes. An empty one is removed.
pub fn close_segment(out: &mut BytesMut, payload_at: usize, is_self_contained: bool, is_compressed: bool) {
    let (header_at, plain_bytes) = (payload_at - length_bytes(is_compressed) - CRC24_BYTES, out.len() - payload_at);
    if plain_bytes == 0 {
        return out.truncate(header_at);
    }
    let packed = is_compressed.then(|| lz4_flex::block::compress(&out[payload_at..]));
    let packed = packed.filter(|packed| packed.len() < plain_bytes);
    if let Some(packed) = &packed {
        out.truncate(payload_at);
        out.put_slice(packed);
    }
    let (stored_bytes, sum) = (out.len() - payload_at, crc32([&out[payload_at..]]));
    let plain_bytes = is_compressed.then_some(packed.map_or(0, |_| plain_bytes));
    put_header(&mut &mut out[header_at..payload_at], stored_bytes, plain_bytes, is_self_contained);
    out.put_u32_le(sum);
}

/// `plain_bytes` is None on a connection without compression.
pub fn put_header(out: &mut impl BufMut, stored_bytes: usize, plain_bytes: Option<usize>, is_self_contained: bool) {
    assert!((1..=SEGMENT_BYTES_MAX).contains(&stored_bytes.max(plain_bytes.unwrap_or(0))));
    let (stored_bytes, flag) = (stored_bytes as u64, u64::from(is_self_contained));
    let lengths = match plain_bytes {
        Some(plain_bytes) => stored_bytes | (plain_bytes as u64) << LENGTH_BITS | flag << (2 * LENGTH_BITS),
        None => stored_bytes | flag << LENGTH_BITS,
    };
    let lengths = &lengths.to_le_bytes()[..length_bytes(plain_bytes.is_some())];
    out.put_slice(lengths);
    out.put_slice(&crc24(lengths).to_le_bytes()[..CRC24_BYTES]);
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
