//! The entries of an exchange's queues, and the rules by which an answer advances a queue.

use crate::{CompareError, local::Rows};
use std::collections::VecDeque;

/// Rows that are compared in chunks of this size.
pub(super) struct Chunked {
    pub rows: Rows,
    pub chunk_bytes: u32,
}

/// Replaces the first `done` entries of a queue by `next`.
pub(super) fn replace_front<T>(queue: &mut VecDeque<T>, done: usize, next: Vec<T>) {
    queue.drain(..done);
    next.into_iter().rev().for_each(|entry| queue.push_front(entry));
}

/// Refuses an answer that is empty or longer than its request.
pub(super) fn check_count(answered: usize, asked: usize) -> Result<(), CompareError> {
    if (1..=asked).contains(&answered) { Ok(()) } else { Err(CompareError::Invalid) }
}
