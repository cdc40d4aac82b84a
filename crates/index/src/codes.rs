//! Codes of one bit for each element of a vector, and the scores that they let a query expect (`docs/mechanism/indexes.md`).
//!
//! This is RaBitQ (Gao and Long, SIGMOD 2024): a code has the signs of a vector's rotated offset from the centroid of its block.
//! The paper proves that the estimate is unbiased, and bounds its error.

#![allow(clippy::cast_possible_truncation, reason = "sums are taken as doubles, and rounded to floats on purpose")]

use crate::{Probe, Score, Similarity, rotation::rotate};
use fearless_simd::{Level, dispatch, prelude::*, u8x32, u16x16};
use std::array;

/// Vectors whose codes are interleaved, so that one instruction looks up four bits of each.
pub const GROUP: usize = 32;
/// Rows of a group that hold its scales, and as many its biases.
const FACTOR_ROWS: usize = size_of::<f32>();
/// Largest entry of a lookup table before rounding, which adds up to 2. The sum of two entries must fit a byte.
const ENTRY_MAX: f32 = 125.0;
/// Rows of codes whose entries a 16-bit sum can take.
const SUMMED_ROWS: usize = 256;
/// A bound's distance above the estimate: 1.9 standard deviations, each of which is `sqrt(1 - 2/π)`.
const MARGIN: f64 = 1.9 * 0.603;

/// One byte for each vector of a group.
type Row = [u8; GROUP];

fn padded(elements: usize) -> usize {
    elements.next_multiple_of(8)
}

fn floats(bytes: &[u8]) -> impl Iterator<Item = f32> {
    bytes.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes))
}

fn dot(left: &[f32], right: &[f32]) -> f64 {
    let mut sums = [0.0; 8];
    for (left, right) in left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0) {
        (0..8).for_each(|lane| sums[lane] += f64::from(left[lane]) * f64::from(right[lane]));
    }
    sums.iter().sum()
}

/// The quotient, or 0 for a vector without length.
fn ratio(dividend: f64, divisor: f64) -> f64 {
    if divisor > 0.0 { dividend / divisor } else { 0.0 }
}

/// Bytes of the block for so many packed vectors of this size.
pub fn block_bytes(vectors: usize, vector_bytes: usize) -> usize {
    let elements = padded(vector_bytes / 4);
    4 * elements + vectors.div_ceil(GROUP) * (2 * FACTOR_ROWS + elements / 8) * GROUP
}

/// The block of codes for packed vectors, of which there is at least one.
pub fn encode(similarity: Similarity, vectors: &[u8], vector_bytes: usize) -> Vec<u8> {
    let (count, mut sums) = (vectors.len() / vector_bytes, vec![0.0; padded(vector_bytes / 4)]);
    for vector in vectors.chunks_exact(vector_bytes) {
        sums.iter_mut().zip(floats(vector)).for_each(|(sum, element)| *sum += f64::from(element));
    }
    let centroid = Vec::from_iter(sums.iter().map(|sum| (sum / count as f64) as f32));
    let mut rotated = centroid.clone();
    rotate::<1>(rotated.as_chunks_mut().0);

    let mut block = Vec::with_capacity(block_bytes(count, vector_bytes));
    block.extend(rotated.iter().flat_map(|element| element.to_le_bytes()));
    let mut offsets = vec![[0.0; GROUP]; centroid.len()];
    for group in vectors.chunks(GROUP * vector_bytes) {
        offsets.fill([0.0; GROUP]);
        for (lane, vector) in group.chunks_exact(vector_bytes).enumerate() {
            for ((row, element), middle) in offsets.iter_mut().zip(floats(vector)).zip(&centroid) {
                row[lane] = element - middle;
            }
        }
        rotate(&mut offsets);
        put_group(similarity, &offsets, &rotated, &mut block);
    }
    block
}

fn put_group(similarity: Similarity, offsets: &[[f32; GROUP]], centroid: &[f32], block: &mut Vec<u8>) {
    let (mut squares, mut magnitudes, mut products) = ([0.0; GROUP], [0.0; GROUP], [0.0; GROUP]);
    for (row, middle) in offsets.iter().zip(centroid) {
        for lane in 0..GROUP {
            let offset = f64::from(row[lane]);
            squares[lane] += offset * offset;
            magnitudes[lane] += offset.abs();
            products[lane] += offset * f64::from(*middle);
        }
    }
    let length = dot(centroid, centroid).sqrt();
    let scales = array::from_fn(|lane| ratio(squares[lane], magnitudes[lane]));
    let biases = match similarity {
        Similarity::Cosine | Similarity::DotProduct => products.map(|product| ratio(product, length)),
        Similarity::Euclidean => squares,
    };
    block.extend([scales, biases].as_flattened().iter().flat_map(|factor| (*factor as f32).to_le_bytes()));
    for rows in offsets.as_chunks::<8>().0 {
        let mut signs: Row = [0; GROUP];
        for (bit, row) in rows.iter().enumerate() {
            (0..GROUP).for_each(|lane| signs[lane] |= u8::from(row[lane] > 0.0) << bit);
        }
        block.extend(signs);
    }
}

/// A query, ready to be compared with blocks of codes.
pub struct Estimator {
    similarity: Similarity,
    level: Level,
    /// The query's vector, rotated.
    query: Vec<f32>,
    /// The block's centroid, and then the query's offset from it.
    offset: Vec<f32>,
    /// For each four elements, and each of the 16 codes for them: the magnitudes of `offset` whose signs the code shares.
    tables: Vec<[u8; 16]>,
    bounds: Vec<Score>,
}

/// The terms of a block's bounds: `constant + weight * bias + scale * (step * sum of table entries + shift)`.
#[derive(Clone, Copy)]
struct Terms {
    constant: f32,
    weight: f32,
    step: f32,
    shift: f32,
}

impl Estimator {
    pub fn new(probe: &Probe) -> Estimator {
        let mut query = probe.elements.clone();
        query.resize(padded(query.len()), 0.0);
        rotate::<1>(query.as_chunks_mut().0);
        let (offset, tables, bounds) = (Vec::new(), Vec::new(), Vec::new());
        Estimator { similarity: probe.similarity, level: Level::new(), query, offset, tables, bounds }
    }

    /// For each of a block's `count` vectors, a score that its true one seldom exceeds. None if the block has another size.
    pub fn bounds(&mut self, block: &[u8], count: usize) -> Option<&[Score]> {
        let vector_bytes = 4 * self.query.len();
        if block.len() != block_bytes(count, vector_bytes) {
            return None;
        }
        let (centroid, groups) = block.split_at(vector_bytes);
        let terms = self.prepare(centroid);
        self.bounds.clear();
        let (rows, tables, bounds) = (groups.as_chunks().0, self.tables.as_chunks().0, &mut self.bounds);
        dispatch!(self.level, simd => scan(simd, rows, tables, terms, bounds));
        Some(&self.bounds[..count])
    }

    /// Fills the tables for a block with this centroid.
    fn prepare(&mut self, centroid: &[u8]) -> Terms {
        let Estimator { similarity, query, offset, tables, .. } = self;
        offset.clear();
        offset.extend(floats(centroid));
        // A dot product may take away any multiple of the centroid. The shortest rest has the smallest error.
        let (along, length) = (dot(query, offset), dot(offset, offset).sqrt());
        let multiple = if *similarity == Similarity::Euclidean { 1.0 } else { ratio(along, length * length) };
        for (middle, element) in offset.iter_mut().zip(query.iter()) {
            *middle = (f64::from(*element) - multiple * f64::from(*middle)) as f32;
        }
        let square = dot(offset, offset);
        let (constant, weight, factor) = match similarity {
            Similarity::Cosine | Similarity::DotProduct => (along, ratio(along, length), 1.0),
            Similarity::Euclidean => (-square, -1.0, 2.0),
        };

        let fours = offset.as_chunks::<4>().0;
        let largest = fours.iter().map(|four| four.iter().map(|it| it.abs()).sum()).fold(f32::MIN_POSITIVE, f32::max);
        tables.clear();
        tables.extend(fours.iter().map(|four| table(four.map(|element| element / largest * ENTRY_MAX))));
        let total: u32 = tables.iter().map(|table| u32::from(table[0]) + u32::from(table[15])).sum();
        let unit = f64::from(largest) / f64::from(ENTRY_MAX);
        let shift = MARGIN * square.sqrt() - unit * f64::from(total);
        let (step, shift) = ((factor * 2.0 * unit) as f32, (factor * shift) as f32);
        Terms { constant: constant as f32, weight: weight as f32, step, shift }
    }
}

fn table(elements: [f32; 4]) -> [u8; 16] {
    /// For each bit of a code, all ones at the codes that have it.
    const HAVE: [u128; 4] = [
        0xff00_ff00_ff00_ff00_ff00_ff00_ff00_ff00,
        0xffff_0000_ffff_0000_ffff_0000_ffff_0000,
        0xffff_ffff_0000_0000_ffff_ffff_0000_0000,
        0xffff_ffff_ffff_ffff_0000_0000_0000_0000,
    ];
    let share = |(element, have): (f32, u128)| {
        u128::from_le_bytes([(element.abs() + 0.5) as u8; 16]) & if element > 0.0 { have } else { !have }
    };
    elements.into_iter().zip(HAVE).map(share).fold(0, u128::wrapping_add).to_le_bytes()
}

#[inline(always)]
fn scan<S: Simd>(simd: S, rows: &[Row], tables: &[[[u8; 16]; 2]], terms: Terms, bounds: &mut Vec<Score>) {
    for group in rows.chunks_exact(2 * FACTOR_ROWS + tables.len()) {
        let (factors, codes) = group.split_at(2 * FACTOR_ROWS);
        let mut sums = [0.0_f32; GROUP];
        for (codes, tables) in codes.chunks(SUMMED_ROWS).zip(tables.chunks(SUMMED_ROWS)) {
            let (mut first, mut second) = (u16x16::splat(simd, 0), u16x16::splat(simd, 0));
            for (row, [low, high]) in codes.iter().zip(tables) {
                let row = u8x32::from_slice(simd, row);
                let low = u8x32::block_splat((*low).simd_into(simd)).swizzle_dyn_within_blocks(row & 15);
                let high = u8x32::block_splat((*high).simd_into(simd)).swizzle_dyn_within_blocks(row >> 4);
                let halves = (low + high).widen();
                (first, second) = (first + halves.0, second + halves.1);
            }
            let parts: [[u16; GROUP / 2]; 2] = [first.into(), second.into()];
            for (sum, part) in sums.iter_mut().zip(parts.as_flattened()) {
                *sum += f32::from(*part);
            }
        }
        let (scales, biases) = factors.as_flattened().as_chunks::<4>().0.split_at(GROUP);
        let mut own = [Score::of(0.0); GROUP];
        for lane in 0..GROUP {
            let (scale, bias) = (f32::from_le_bytes(scales[lane]), f32::from_le_bytes(biases[lane]));
            own[lane] =
                Score::of(terms.constant + terms.weight * bias + scale * (terms.step * sums[lane] + terms.shift));
        }
        bounds.extend_from_slice(&own);
    }
}

#[cfg(test)]
mod tests;
