//! The work that an exchange has left, and the order in which it is done. Pure.

use crate::{
    CompareError, leaves, limits,
    local::{Keys, Rows},
};
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{DecoratedKey, NodeId, Token};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A queue for each stage. A step takes entries from one, and adds those that differ to a later one.
#[derive(Debug, Default)]
pub(super) struct Walk {
    pub roots: VecDeque<TokenSpan>,
    pub children: VecDeque<TokenSpan>,
    pub listings: VecDeque<Keys>,
    pub chunks: VecDeque<Chunked>,
    pub transfers: VecDeque<Rows>,
    /// The first so many transfers need whole rows, because their unsealed parts are not enough.
    pub whole_transfers: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Stage {
    Roots,
    Children,
    Listings,
    Chunks,
    Transfers,
}

/// Rows that are compared in chunks of this size.
#[derive(Debug)]
pub(super) struct Chunked {
    pub rows: Rows,
    pub chunk_bytes: u32,
}

impl Walk {
    /// The stage of the next step: the latest one that has work, unless an earlier one can fill its request first.
    pub fn stage(&self) -> Option<Stage> {
        let is_due = |waiting: usize, can_grow: bool| waiting >= limits::RANGES_MAX || (waiting > 0 && !can_grow);
        let (has_children, has_chunks) = (!self.children.is_empty(), !self.chunks.is_empty());
        let stages = [
            (Stage::Transfers, is_due(self.transfers.len(), has_chunks)),
            (Stage::Chunks, has_chunks),
            (Stage::Listings, is_due(self.listings.len(), has_children)),
            (Stage::Children, has_children),
            (Stage::Roots, !self.roots.is_empty()),
        ];
        stages.into_iter().find(|(_, is_due)| *is_due).map(|(stage, _)| stage)
    }

    pub fn is_done(&self) -> bool {
        self.stage().is_none()
    }

    /// The tokens that are neither compared nor skipped yet.
    pub fn left(&self) -> TokenSet {
        let listings = self.listings.iter().map(|keys| TokenSpan { first: keys.after.token, last: keys.last });
        let rows = self.chunks.iter().map(|chunked| &chunked.rows).chain(&self.transfers);
        let ranges = self.roots.iter().chain(&self.children).copied();
        ranges.chain(listings).chain(rows.map(|rows| single(rows.key.token))).collect()
    }

    /// The partition with which a step of this stage begins.
    pub fn partition_of(&self, stage: Stage) -> Option<DecoratedKey> {
        let rows = match stage {
            Stage::Chunks => self.chunks.front().map(|chunked| &chunked.rows),
            Stage::Transfers => self.transfers.front(),
            Stage::Roots | Stage::Children | Stage::Listings => None,
        };
        rows.map(|rows| rows.key.clone())
    }

    /// Replaces the first range of a stage by its children. Returns false if it is too narrow for that.
    pub fn divide_first(&mut self, stage: Stage) -> bool {
        let is_wide = |tokens: &mut TokenSpan| !leaves::is_narrow(*tokens);
        let wide = match stage {
            Stage::Roots => self.roots.pop_front_if(is_wide),
            Stage::Children => self.children.pop_front_if(is_wide),
            Stage::Listings | Stage::Chunks | Stage::Transfers => None,
        };
        let Some(tokens) = wide else { return false };
        replace_front(&mut self.children, 0, leaves::children(tokens, limits::HALVINGS));
        true
    }

    /// Removes the first entry of a stage, and returns its tokens.
    pub fn take_first(&mut self, stage: Stage) -> Option<TokenSpan> {
        match stage {
            Stage::Roots => self.roots.pop_front(),
            Stage::Children => self.children.pop_front(),
            Stage::Listings => self.listings.pop_front().map(|it| TokenSpan { first: it.after.token, last: it.last }),
            Stage::Chunks => self.chunks.pop_front().map(|chunked| single(chunked.rows.key.token)),
            Stage::Transfers => {
                self.whole_transfers = self.whole_transfers.saturating_sub(1);
                self.transfers.pop_front().map(|rows| single(rows.key.token))
            }
        }
    }

    pub fn take_partition(&mut self, key: &DecoratedKey) -> Walk {
        let (chunks, transfers);
        (chunks, self.chunks) = std::mem::take(&mut self.chunks).into_iter().partition(|it| it.rows.key == *key);
        (transfers, self.transfers) = std::mem::take(&mut self.transfers).into_iter().partition(|it| it.key == *key);
        let whole_transfers = std::mem::take(&mut self.whole_transfers).min(transfers.len());
        Walk { chunks, transfers, whole_transfers, ..Walk::default() }
    }

    /// Takes about half of the work of the earliest stage, or nothing if it cannot be shared.
    pub fn take_half(&mut self) -> Walk {
        if !self.roots.is_empty() {
            return Walk { roots: share(&mut self.roots, halves), ..Walk::default() };
        }
        if !self.children.is_empty() {
            return Walk { children: share(&mut self.children, halves), ..Walk::default() };
        }
        let listings = share(&mut self.listings, |keys| {
            let [lower, upper] = halves(&TokenSpan { first: keys.after.token, last: keys.last })?;
            let upper = Keys { after: DecoratedKey::before(upper.first), last: upper.last };
            Some([Keys { last: lower.last, ..keys.clone() }, upper])
        });
        Walk { listings, ..Walk::default() }
    }
}

pub const fn single(token: Token) -> TokenSpan {
    TokenSpan { first: token, last: token }
}

/// Takes the later half of a queue. A single entry is halved first, if it can be.
fn share<T>(queue: &mut VecDeque<T>, halve: impl Fn(&T) -> Option<[T; 2]>) -> VecDeque<T> {
    if let Some(both) = queue.front().filter(|_| queue.len() == 1).and_then(halve) {
        *queue = both.into();
    }
    queue.split_off(queue.len().div_ceil(2))
}

fn halves(tokens: &TokenSpan) -> Option<[TokenSpan; 2]> {
    let is_wide = tokens.last.0.abs_diff(tokens.first.0) >= limits::LANE_TOKENS_MIN;
    is_wide.then(|| leaves::children(*tokens, 1))?.try_into().ok()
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
