//! Decides whether many candidates of one partition are read as one slice, with the rows between them. Pure.
//!
//! Keys do not tell how many rows lie between them. So the first slice is short, and a longer one follows only if it had enough
//! candidates to be cheaper than their single reads.

use crate::limits::{READ_BYTES_MAX, READ_ROWS_MAX, READS_AT_ONCE, SLICE_BYTES_PER_READ, SLICE_ROWS_PER_READ};
use kula_coordinator::RowSelection;
use kula_lattice::Slice;
use kula_types::ClusteringKey;
use std::ops::{Bound, RangeBounds};

pub(super) struct Together {
    /// The next slice may cost as much as so many reads of single rows. 0 once the candidates have proved too far apart.
    reads: usize,
}

impl Together {
    pub fn new() -> Together {
        Together { reads: READS_AT_ONCE / 2 }
    }

    /// The read that begins with the first of these ascending rows; None if they are better read one by one.
    pub fn selection(&self, rows: &[&ClusteringKey]) -> Option<RowSelection> {
        let (first, last) = rows.first().zip(rows.last()).filter(|_| self.reads > 0 && rows.len() >= READS_AT_ONCE)?;
        let reads = self.reads.min(rows.len());
        Some(RowSelection {
            slices: vec![Slice { from: Bound::Included((*first).clone()), to: Bound::Included((*last).clone()) }],
            is_reverse: false,
            from: None,
            rows_max: (reads * SLICE_ROWS_PER_READ).min(READ_ROWS_MAX),
            bytes_max: (reads * SLICE_BYTES_PER_READ).min(READ_BYTES_MAX / 4),
            has_statics: false,
        })
    }

    /// The number of these rows that a read has covered which stopped before `next`.
    pub fn covered(&mut self, rows: &[&ClusteringKey], next: Option<&Bound<ClusteringKey>>) -> usize {
        let Some(next) = next else { return rows.len() };
        let covered = rows.partition_point(|row| !(next.as_ref(), Bound::Unbounded).contains(*row));
        let has_paid = 2 * covered >= self.reads.min(rows.len());
        self.reads = if has_paid { (4 * self.reads).min(READ_ROWS_MAX / SLICE_ROWS_PER_READ) } else { 0 };
        covered
    }
}
