//! A segment of vectors. That of an exact index is one block with the numbers of its entries, and their packed vectors.
//! Otherwise one block has the numbers and the codes, and each vector is a block of its own.

use super::{
    IndexError,
    file::{BlockAt, IndexFile, IndexWriter, Segment},
};
use crate::{engine::sstable::Sstable, limits};
use bytes::Bytes;
use kula_index::{Secondary, Similarity, codes};

/// The vectors of the segment that is being built.
pub(super) struct VectorsBuilder {
    entries: Vec<u32>,
    vectors: Vec<u8>,
    vector_bytes: usize,
    codes: Option<Similarity>,
}

impl VectorsBuilder {
    pub fn new(index: &Secondary) -> VectorsBuilder {
        let (vector_bytes, codes) = (index.vector_bytes().unwrap_or_default(), index.codes());
        VectorsBuilder { entries: Vec::new(), vectors: Vec::new(), vector_bytes, codes }
    }

    pub fn add(&mut self, vector: &[u8], entry: u32) {
        self.entries.push(entry);
        self.vectors.extend_from_slice(vector);
    }

    /// `bytes_max` is the index's share of the build's memory.
    pub fn is_full(&self, bytes_max: usize) -> bool {
        let own = if self.codes.is_some() { limits::CODED_SEGMENT_BYTES } else { limits::VECTOR_BLOCK_BYTES };
        self.vectors.len() >= own.min(bytes_max) || self.entries.len() >= limits::CODED_SEGMENT_VECTORS
    }

    /// Writes the segment and begins the next. None if it has no vector.
    pub fn finish(&mut self, writer: &mut IndexWriter) -> Result<Option<Segment>, IndexError> {
        let Some((first, last)) = self.entries.first().zip(self.entries.last()) else { return Ok(None) };
        let entries = *first..last + 1;
        let numbers = Vec::from_iter(self.entries.drain(..).flat_map(u32::to_le_bytes));
        let blocks = match self.codes {
            None => vec![writer.block(&[&numbers, &self.vectors])?],
            Some(similarity) => vec![
                writer.block(&[&numbers, &codes::encode(similarity, &self.vectors, self.vector_bytes)])?,
                writer.array(&self.vectors, self.vector_bytes)?,
            ],
        };
        self.vectors.clear();
        Ok(Some(Segment::new(entries, blocks.into_iter().map(|at| (Box::default(), at)).collect())))
    }
}

/// A segment with codes.
#[derive(Clone, Copy)]
pub(super) struct Coded {
    codes: BlockAt,
    vectors: BlockAt,
    vector_bytes: usize,
}

impl Coded {
    /// The places of a segment's codes and vectors; None for a segment of an exact index.
    pub fn of(segment: &Segment, vector_bytes: usize) -> Option<Coded> {
        let [(_, codes), (_, vectors)] = segment.blocks[..] else { return None };
        Some(Coded { codes, vectors, vector_bytes })
    }

    pub fn len(self) -> usize {
        self.vectors.array_len(self.vector_bytes)
    }

    /// The numbers of the entries, and the codes. Both stay in the block cache.
    pub fn codes(self, (sstable, file): (&Sstable, &IndexFile)) -> Result<(Bytes, Bytes), IndexError> {
        let mut block = file.cached(sstable, self.codes)?;
        let numbers = (4 * self.len() <= block.len()).then(|| block.split_to(4 * self.len()));
        Ok((numbers.ok_or(IndexError::Damaged)?, block))
    }

    /// Visits the vectors at these ascending positions. They bypass the cache, which they would flood.
    pub fn for_each(
        self,
        file: &IndexFile,
        positions: &[usize],
        buffer: &mut Vec<u8>,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> Result<(), IndexError> {
        let at_once = limits::VECTOR_BLOCK_BYTES.div_ceil(self.vector_bytes);
        let is_one_read = |one: &usize, next: &usize| {
            (next - one - 1) * self.vector_bytes <= limits::VECTOR_GAP_BYTES && one / at_once == next / at_once
        };
        for near in positions.chunk_by(is_one_read) {
            for (position, vector) in
                near.iter().zip(file.read_array((self.vectors, self.vector_bytes), near, buffer)?)
            {
                visit(*position, vector?);
            }
        }
        Ok(())
    }
}

/// The number of the entry at a position of a segment.
pub(super) fn entry(numbers: &[u8], position: usize) -> u32 {
    u32::from_le_bytes(numbers.as_chunks().0[position])
}

/// Visits each vector of an exact index's segment with its entry.
pub(super) fn for_each_exact(
    file: &IndexFile,
    (segment, vector_bytes): (&Segment, usize),
    buffer: &mut Vec<u8>,
    mut visit: impl FnMut(u32, &[u8]),
) -> Result<(), IndexError> {
    let block = file.read(segment.blocks.first().ok_or(IndexError::Damaged)?.1, buffer)?;
    let (numbers, vectors) = block.split_at(block.len() / (4 + vector_bytes) * 4);
    (0..numbers.len() / 4)
        .zip(vectors.chunks_exact(vector_bytes))
        .for_each(|(at, vector)| visit(entry(numbers, at), vector));
    Ok(())
}
