//! A segment of vectors: one block with the numbers of its entries, and their packed vectors.

use super::{
    IndexError,
    file::{IndexFile, IndexWriter, Segment},
};
use kula_index::{Probe, Score};
use std::{cmp::Reverse, collections::BinaryHeap, ops::Range};

/// The vectors of the segment that is being built.
#[derive(Default)]
pub(super) struct VectorsBuilder {
    entries: Vec<u32>,
    vectors: Vec<u8>,
}

impl VectorsBuilder {
    pub fn add(&mut self, vector: &[u8], entry: u32) {
        self.entries.push(entry);
        self.vectors.extend_from_slice(vector);
    }

    pub fn bytes(&self) -> usize {
        self.vectors.len()
    }

    /// Writes the segment and begins the next. None if it has no vector.
    pub fn finish(&mut self, writer: &mut IndexWriter) -> Result<Option<Segment>, IndexError> {
        let Some((first, last)) = self.entries.first().zip(self.entries.last()) else { return Ok(None) };
        let entries = *first..last + 1;
        let numbers = Vec::from_iter(self.entries.drain(..).flat_map(u32::to_le_bytes));
        let at = writer.block(&[&numbers, &self.vectors])?;
        self.vectors.clear();
        Ok(Some(Segment { entries, blocks: vec![(Box::default(), at)] }))
    }
}

/// The `count_max` best among these entries, the best one first. The blocks bypass the cache, which they would flood.
pub(super) fn best(
    file: &IndexFile,
    segments: &[Segment],
    entries: &Range<u32>,
    probe: &Probe,
    count_max: usize,
    is_late: &dyn Fn() -> bool,
) -> Result<Vec<(Score, u32)>, IndexError> {
    let (mut best, mut buffer) = (BinaryHeap::new(), Vec::new());
    let segments = segments.iter().filter(|it| it.entries.start < entries.end && entries.start < it.entries.end);
    for (_, at) in segments.flat_map(|segment| &segment.blocks).take_while(|_| !is_late()) {
        let block = file.read(*at, &mut buffer)?;
        let (numbers, vectors) = block.split_at(block.len() / (4 + probe.bytes()) * 4);
        for (number, vector) in numbers.as_chunks().0.iter().zip(vectors.chunks_exact(probe.bytes())) {
            let entry = u32::from_le_bytes(*number);
            let Some(score) = entries.contains(&entry).then(|| probe.score(vector)) else { continue };
            if best.len() < count_max {
                best.push(Reverse((score, entry)));
            } else if let Some(mut worst) = best.peek_mut().filter(|worst| worst.0.0 < score) {
                *worst = Reverse((score, entry));
            }
        }
    }
    Ok(best.into_sorted_vec().into_iter().map(|Reverse(pair)| pair).collect())
}
