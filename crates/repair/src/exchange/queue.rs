//! The entries of an exchange's queues, and the rules by which an answer advances a queue.

use crate::{CompareError, local::Rows};
use kula_storage::engine::sstable::TokenSpan;
use kula_types::NodeId;
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Rows that are compared in chunks of this size.
#[derive(Debug)]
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

/// Sorts ranges into an order that depends on the two nodes. In one common order, two owners that compare with a third one
/// would soon be at the same place, and both send it every row that it lacks.
pub(super) fn in_order_of_pair(
    leader: NodeId,
    peer: NodeId,
    ranges: impl Iterator<Item = TokenSpan>,
) -> Vec<TokenSpan> {
    let pair = [leader.0.into_bytes(), peer.0.into_bytes()].concat();
    let mut ranges: Vec<TokenSpan> = ranges.collect();
    ranges.sort_by_cached_key(|tokens| xxh3_64_with_seed(&pair, tokens.first.to_unsigned()));
    ranges
}
