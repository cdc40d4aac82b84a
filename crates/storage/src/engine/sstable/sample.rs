//! Rows drawn by their offset in `Data.db`, so that each draw stands for the same share of the file.

use super::{
    block::Block,
    error::{DamageKind, SstableError},
    frame::FILE_HEADER_BYTES,
    index::IndexCursor,
    reader::{Sstable, decode_rows, read_header},
    walk::Walk,
};
use bytes::Bytes;
use kula_lattice::Row;
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey};
use xxhash_rust::xxh3::xxh3_64;

pub struct Sample {
    pub key: DecoratedKey,
    /// `None` for the static row, which is empty if the draw hit a tombstone of the partition or of a range.
    pub clustering: Option<ClusteringKey>,
    pub row: Row,
    /// Number of draws that hit the row.
    pub draws: u64,
    /// Uncompressed bytes that these draws stand for.
    pub plain_bytes: u64,
}

impl Sstable {
    /// Visits the rows under `draws` offsets, one from each equal part of the file.
    pub fn sample(
        &self,
        draws: u64,
        mut visit: impl FnMut(Sample) -> Result<(), SstableError>,
    ) -> Result<(), SstableError> {
        let header = FILE_HEADER_BYTES as u64;
        let step = ((self.meta.data_bytes - header) / draws).max(1);
        // Equal distances could hit the same position of every partition.
        let offsets = (0..draws).map(|draw| header + draw * step + xxh3_64(&draw.to_le_bytes()) % step);
        let mut offsets = offsets.filter(|offset| *offset < self.meta.data_bytes).peekable();
        let separators = self.top_separators().map_err(|why| self.top_damaged(why))?;
        while let Some(&first) = offsets.peek() {
            let walk = self.walk_to(first, &separators)?;
            let (extent, block) = (walk.extent(), walk.block_uncached()?);
            let plain = |stored: u64| stored.saturating_mul(block.len() as u64) / extent.bytes;
            let mut hits = Vec::new();
            while let Some(offset) = offsets.next_if(|offset| *offset < extent.end()) {
                let position = usize::try_from(plain(offset.saturating_sub(extent.offset))).unwrap_or(usize::MAX);
                hits.push(locate(&block, position).map_err(|why| walk.damaged(why))?);
            }
            for same in hits.chunk_by(Hit::eq) {
                let draws = same.len() as u64;
                visit(decode(&block, &same[0], draws, plain(draws * step)).map_err(|why| walk.damaged(why))?)?;
            }
        }
        Ok(())
    }

    fn top_separators(&self) -> Result<Vec<Vec<u8>>, DamageKind> {
        let mut top = IndexCursor::first(self.top.block.clone())?;
        let mut separators = vec![top.separator().to_vec()];
        while top.advance()? {
            separators.push(top.separator().to_vec());
        }
        Ok(separators)
    }

    /// A walk that stands at the data block with this offset.
    fn walk_to(&self, offset: u64, separators: &[Vec<u8>]) -> Result<Walk<'_>, SstableError> {
        let begins_before = |at: &Vec<u8>| Walk::seek(self, at, true).is_ok_and(|walk| walk.extent().offset <= offset);
        let mut walk =
            Walk::seek(self, &separators[separators.partition_point(begins_before).saturating_sub(1)], true)?;
        while walk.extent().end() <= offset {
            walk.advance_within_partition()?;
        }
        Ok(walk)
    }
}

/// The place of a draw in its block.
#[derive(PartialEq)]
struct Hit {
    segment: usize,
    /// The row's bytes; `None` for the partition's header.
    row: Option<std::ops::Range<usize>>,
}

fn locate(bytes: &Bytes, position: usize) -> Result<Hit, DamageKind> {
    let mut hit = Hit { segment: 0, row: None };
    for (number, segment) in Block::parse(bytes)?.segments().enumerate() {
        let segment = segment?;
        hit = Hit { segment: number, row: None };
        if segment.header.as_ref().is_some_and(|header| position < header.end) {
            break;
        }
        for row in segment.rows() {
            if position < hit.row.insert(row?.whole).end {
                return Ok(hit);
            }
        }
        if segment.ranges.is_some_and(|ranges| position < ranges.end) {
            return Ok(Hit { row: None, ..hit });
        }
    }
    Ok(hit)
}

fn decode(block: &Bytes, hit: &Hit, draws: u64, plain_bytes: u64) -> Result<Sample, DamageKind> {
    let segment = Block::parse(block)?.segment(hit.segment)?;
    let mut rows = Vec::new();
    decode_rows(&block.slice(hit.row.clone().unwrap_or_default()), &mut rows)?;
    let (clustering, row) = match rows.pop() {
        Some((clustering, row)) => (Some(ClusteringKey::copy_from(clustering.as_bytes())), row),
        None => (None, *read_header(block, &segment)?.statics.unwrap_or_default()),
    };
    let key = DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key));
    Ok(Sample { key, clustering, row, draws, plain_bytes })
}
