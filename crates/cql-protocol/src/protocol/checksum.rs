//! The checksums of segments (version 5): CRC-24 over the header, CRC-32 over the payload.

/// The polynomial with its leading bit.
const CRC24_POLYNOMIAL: u32 = 0x197_4f0b;
const CRC24_START: u32 = 0x87_5060;
/// Bytes that go into each CRC-32 first, so that a payload of zeros has a checksum other than zero.
const CRC32_PREFIX: [u8; 4] = [0xfa, 0x2d, 0x55, 0xca];

/// CRC-24 of the bytes in the order in which they are sent.
pub fn crc24(bytes: &[u8]) -> u32 {
    bytes.iter().fold(CRC24_START, |sum, byte| {
        (0..8).fold(sum ^ (u32::from(*byte) << 16), |sum, _| {
            let shifted = sum << 1;
            if shifted & (1 << 24) == 0 { shifted } else { shifted ^ CRC24_POLYNOMIAL }
        })
    })
}

/// CRC-32 of a payload that lies in pieces.
pub fn crc32<'a>(payload: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&CRC32_PREFIX);
    payload.into_iter().for_each(|piece| hasher.update(piece));
    hasher.finalize()
}
