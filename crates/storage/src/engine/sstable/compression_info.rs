//! The codec of a table, and where each block of `Data.db` lies.
#![doc = include_str!("../../../../../docs/format/sstable-compression-info.md")]

use super::{
    Compression,
    codec::Codec,
    error::DamageKind,
    frame::{Extent, FILE_HEADER_BYTES, FRAME_HEADER_BYTES},
    varint::ReadVarint,
};
use kula_lattice::codec::put_varint;
use kula_types::Cursor;

/// Collects the extents of the blocks: about five bytes for each.
#[derive(Default)]
pub(super) struct CompressionInfoBuilder {
    blocks: u64,
    extents: Vec<u8>,
}

impl CompressionInfoBuilder {
    pub fn add(&mut self, extent: Extent, plain_bytes: usize) {
        self.blocks += 1;
        put_varint(extent.bytes, &mut self.extents);
        put_varint(plain_bytes as u64, &mut self.extents);
    }

    pub fn finish(self, compression: Compression) -> Vec<u8> {
        let mut out = Vec::with_capacity(9 + self.extents.len());
        out.push(Codec::of(compression).number());
        out.extend_from_slice(&self.blocks.to_le_bytes());
        out.extend_from_slice(&self.extents);
        out
    }
}

/// The position of a block in `Data.db`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BlockExtent {
    pub extent: Extent,
    pub plain_bytes: u64,
}

/// Reads the extents of the blocks in order. Ends after the first error.
pub(super) struct BlockExtents<'a> {
    fields: Cursor<'a>,
    /// Blocks that follow.
    left: u64,
    end: u64,
    /// Plain bytes of the blocks so far.
    pub plain_bytes: u64,
}

impl<'a> BlockExtents<'a> {
    pub fn new(bytes: &'a [u8]) -> Result<Self, DamageKind> {
        let mut fields = Cursor::new(bytes);
        Codec::of_number(fields.u8()?)?;
        let left = fields.u64()?;
        if left == 0 {
            Err(DamageKind::Contradiction)
        } else {
            Ok(BlockExtents { fields, left, end: FILE_HEADER_BYTES as u64, plain_bytes: 0 })
        }
    }

    fn read(&mut self) -> Result<Option<BlockExtent>, DamageKind> {
        if self.left == 0 {
            return if self.fields.is_at_end() { Ok(None) } else { Err(DamageKind::LeftOver) };
        }
        let extent = Extent { offset: self.end, bytes: self.fields.varint()? };
        let end = extent.offset.checked_add(extent.bytes).filter(|_| extent.bytes > FRAME_HEADER_BYTES as u64);
        self.end = end.ok_or(DamageKind::Contradiction)?;
        self.left -= 1;
        let plain_bytes = self.fields.varint()?;
        self.plain_bytes = self.plain_bytes.checked_add(plain_bytes).ok_or(DamageKind::Contradiction)?;
        Ok(Some(BlockExtent { extent, plain_bytes }))
    }
}

impl Iterator for BlockExtents<'_> {
    type Item = Result<BlockExtent, DamageKind>;

    fn next(&mut self) -> Option<Self::Item> {
        let block = self.read();
        if block.is_err() {
            (self.left, self.fields) = (0, Cursor::new(&[]));
        }
        block.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    proptest! {
        #[test]
        fn extents_read_back_in_one_form(lengths in vec((17u64..1 << 40, 0usize..1 << 30), 1..50), at: usize, bits in 1u8..) {
            let mut builder = CompressionInfoBuilder::default();
            let (mut offset, mut extents) = (48, Vec::new());
            for (bytes, plain_bytes) in lengths {
                let extent = Extent { offset, bytes };
                builder.add(extent, plain_bytes);
                extents.push(BlockExtent { extent, plain_bytes: plain_bytes as u64 });
                offset = extent.end();
            }
            let encoded = builder.finish(Compression::Zstd);
            let read = |bytes: &[u8]| BlockExtents::new(bytes)?.collect::<Result<Vec<_>, _>>();
            prop_assert_eq!(read(&encoded), Ok(extents.clone()));
            prop_assert!(read(&encoded[..at % encoded.len()]).is_err());
            let mut flipped = encoded.clone();
            flipped[at % encoded.len()] ^= bits;
            // Only the codec is in none of the extents.
            prop_assert!(at % encoded.len() == 0 || read(&flipped) != Ok(extents));
        }

        #[test]
        fn any_bytes_end(bytes in vec(any::<u8>(), 0..200)) {
            if let Ok(extents) = BlockExtents::new(&bytes) {
                prop_assert!(extents.count() <= bytes.len());
            }
        }
    }

    #[test]
    fn more_plain_bytes_than_can_be_counted_are_refused() {
        let mut builder = CompressionInfoBuilder::default();
        for offset in [48, 148] {
            builder.add(Extent { offset, bytes: 100 }, usize::MAX);
        }
        let encoded = builder.finish(Compression::Lz4);
        let read: Vec<_> = BlockExtents::new(&encoded).unwrap().collect();
        assert!(matches!(read[..], [Ok(_), Err(DamageKind::Contradiction)]), "{read:?}");
    }
}
