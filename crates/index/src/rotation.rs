//! A fixed pseudo-random rotation, which spreads the length of any vector evenly over its elements.
//!
//! Each round flips signs and applies a Walsh-Hadamard transform (Ailon and Chazelle's fast Johnson-Lindenstrauss transform).
//! Index files store rotated vectors, so a change here needs a new version of that format.

use std::f32::consts::FRAC_1_SQRT_2;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const ROUNDS: u64 = 4;

/// Rotates `N` vectors at once, of which `rows[i]` has the elements at `i`. The number of rows is even and not zero.
pub(crate) fn rotate<const N: usize>(rows: &mut [[f32; N]]) {
    let block = 1 << rows.len().ilog2();
    let shrink = (block as f32).sqrt().recip();
    for round in 0..ROUNDS {
        for (number, rows) in (0_u64..).zip(rows.chunks_mut(64)) {
            let signs = xxh3_64_with_seed(&number.to_le_bytes(), round);
            for (_, row) in rows.iter_mut().enumerate().filter(|(bit, _)| signs >> bit & 1 == 1) {
                scale(row, -1.0);
            }
        }
        // The transform needs a power of two, so the rounds take the first and the last rows in turn.
        let start = if round % 2 == 0 { 0 } else { rows.len() - block };
        let part = &mut rows[start..start + block];
        for width in (1..=block.ilog2()).map(|bits| 1 << bits) {
            part.chunks_exact_mut(width).for_each(butterfly);
        }
        scale(part.as_flattened_mut(), shrink);
        if block < rows.len() {
            butterfly(rows);
            scale(rows.as_flattened_mut(), FRAC_1_SQRT_2);
        }
    }
}

fn scale(elements: &mut [f32], factor: f32) {
    elements.iter_mut().for_each(|element| *element *= factor);
}

/// Replaces the two halves by their sum and their difference.
fn butterfly<const N: usize>(rows: &mut [[f32; N]]) {
    let (low, high) = rows.split_at_mut(rows.len() / 2);
    for (low, high) in low.as_flattened_mut().iter_mut().zip(high.as_flattened_mut()) {
        (*low, *high) = (*low + *high, *low - *high);
    }
}
