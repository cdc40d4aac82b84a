//! Disk space that merges take beside their inputs.
//!
//! An input is deleted once all of it is merged, so until then part of its data is on disk twice. The shards of a node
//! share a bound for this: a tenth of the data and `base_bytes`. A merge that would exceed it gets fewer inputs. Two
//! inputs are always allowed, so that merges never wait for each other; after a flush these are small.

use super::plan::Candidate;
use crate::{engine::sstable::TokenSpan, limits};
use kula_types::Token;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Tokens and size of an input, without what an earlier merge has used up.
#[derive(Clone, Copy, Debug)]
pub struct InputSize {
    pub tokens: TokenSpan,
    pub bytes: u64,
}

impl From<&Candidate> for InputSize {
    fn from(candidate: &Candidate) -> Self {
        let tokens = TokenSpan { first: candidate.first, last: candidate.last };
        InputSize { tokens, bytes: candidate.bytes }
    }
}

impl InputSize {
    /// Estimated size of the data up to a token.
    pub fn bytes_through(self, token: Token) -> u64 {
        self.tokens.share(self.bytes, TokenSpan { first: Token::MIN, last: token })
    }
}

/// Upper bound for the disk space that the output needs while its inputs exist. An input is deleted once its last token
/// is merged, so the peak is at the last token of one of the inputs.
pub fn extra_bytes(inputs: impl IntoIterator<Item = InputSize>) -> u64 {
    let mut by_first: Vec<InputSize> = inputs.into_iter().collect();
    by_first.sort_by_key(|input| input.tokens.first);
    let mut ends: Vec<Token> = by_first.iter().map(|input| input.tokens.last).collect();
    ends.sort_unstable();
    let (mut waiting, mut merging) = (by_first.into_iter().peekable(), Vec::new());
    let mut peak_bytes = 0;
    for end in ends {
        merging.extend(std::iter::from_fn(|| waiting.next_if(|input| input.tokens.first <= end)));
        merging.retain(|input| input.tokens.last >= end);
        peak_bytes = peak_bytes.max(merging.iter().map(|input| input.bytes_through(end)).sum());
    }
    peak_bytes
}

/// The extra disk space of all merges of a node.
#[derive(Debug, Default)]
pub struct MergeSpace {
    data_bytes: AtomicU64,
    extra_bytes: AtomicU64,
}

impl MergeSpace {
    /// The size of the SSTables of all shards.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }
}

/// One shard's part in `MergeSpace`.
#[derive(Debug)]
pub struct MergeSpaceShare {
    space: Arc<MergeSpace>,
    data_bytes: u64,
    extra_bytes: u64,
}

impl MergeSpaceShare {
    pub fn new(space: &Arc<MergeSpace>) -> MergeSpaceShare {
        MergeSpaceShare { space: Arc::clone(space), data_bytes: 0, extra_bytes: 0 }
    }

    pub fn space(&self) -> &Arc<MergeSpace> {
        &self.space
    }

    /// Sets the size of the shard's SSTables.
    pub fn set_data(&mut self, bytes: u64) {
        replace(&self.space.data_bytes, &mut self.data_bytes, bytes);
    }

    /// Sets the extra space of the shard's merges.
    pub fn set_extra(&mut self, bytes: u64) {
        replace(&self.space.extra_bytes, &mut self.extra_bytes, bytes);
    }

    /// Extra space that another merge may take.
    pub fn left(&self, base_bytes: u64) -> u64 {
        let allowed = self.space.data_bytes.load(Ordering::Relaxed) / limits::MERGE_EXTRA_SHARE;
        allowed.saturating_add(base_bytes).saturating_sub(self.space.extra_bytes.load(Ordering::Relaxed))
    }
}

fn replace(total: &AtomicU64, mine: &mut u64, bytes: u64) {
    // The new number is added before the old one is subtracted, so that the sum never wraps.
    total.fetch_add(bytes, Ordering::Relaxed);
    total.fetch_sub(*mine, Ordering::Relaxed);
    *mine = bytes;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(first: i64, last: i64, bytes: u64) -> InputSize {
        InputSize { tokens: TokenSpan { first: Token(first), last: Token(last) }, bytes }
    }

    #[test]
    fn inputs_over_the_same_tokens_are_all_there_until_the_end_and_narrow_ones_are_not() {
        assert_eq!(extra_bytes([input(0, 99, 100); 4]), 400);
        assert_eq!(extra_bytes((0..4).map(|part| input(part * 25, part * 25 + 24, 100))), 100);
        // At token 49 half of the wide input and all of one narrow one are written.
        assert_eq!(extra_bytes([input(0, 99, 100), input(0, 49, 100), input(50, 99, 100)]), 200);
        assert_eq!(extra_bytes([]), 0);
    }

    #[test]
    fn shards_share_what_a_tenth_of_the_data_allows() {
        let space = Arc::default();
        let (mut one, mut other) = (MergeSpaceShare::new(&space), MergeSpaceShare::new(&space));
        one.set_data(1_000);
        other.set_data(500);
        assert_eq!(one.left(50), 200);
        other.set_extra(120);
        assert_eq!((one.left(50), other.left(50)), (80, 80));
        one.set_extra(100);
        assert_eq!(other.left(50), 0);
        other.set_extra(0);
        assert_eq!(other.left(50), 100);
    }
}
