//! The first terms of a view in one direction, within bounds of count and bytes.

use crate::{limits::LEADING_BYTES_MAX, view::base_token};
use kula_types::{DecoratedKey, PartitionKey};
use kula_values::Order;
use std::collections::BTreeSet;

/// The first terms of a union are among the first of its parts. So one rule joins SSTables, shards, replicas and ranges, and
/// no term that is left out comes before the last one.
#[derive(Debug)]
pub struct Leading {
    count_max: usize,
    order: Order,
    terms: BTreeSet<Vec<u8>>,
    bytes: usize,
}

impl Leading {
    pub fn new(count_max: usize, order: Order) -> Leading {
        Leading { count_max, order, terms: BTreeSet::new(), bytes: 0 }
    }

    pub fn is_reverse(&self) -> bool {
        self.order == Order::Descending
    }

    /// Whether terms after the last one may have been left out.
    pub fn is_full(&self) -> bool {
        self.terms.len() >= self.count_max || self.bytes >= LEADING_BYTES_MAX
    }

    fn last(&self) -> Option<&[u8]> {
        if self.is_reverse() { self.terms.first() } else { self.terms.last() }.map(Vec::as_slice)
    }

    /// Whether this term would be kept. If not, no later one would.
    pub fn takes(&self, term: &[u8]) -> bool {
        !self.is_full() || self.last().is_some_and(|last| if self.is_reverse() { term > last } else { term < last })
    }

    pub fn has(&self, term: &[u8]) -> bool {
        self.terms.contains(term)
    }

    pub fn add(&mut self, term: &[u8]) {
        if !self.takes(term) || !self.terms.insert(term.to_vec()) {
            return;
        }
        self.bytes += term.len();
        while let Some(length) = self.last().map(<[u8]>::len)
            && (self.terms.len() > self.count_max || self.bytes - length >= LEADING_BYTES_MAX)
        {
            self.bytes -= length;
            drop(if self.is_reverse() { self.terms.pop_first() } else { self.terms.pop_last() });
        }
    }

    /// The terms as candidates travel: each under the token of its table's row, in ascending order of those.
    pub fn into_keys(self) -> Vec<DecoratedKey> {
        let key = |term: Vec<u8>| DecoratedKey::new(base_token(&term), PartitionKey(term.into()));
        let mut keys = Vec::from_iter(self.terms.into_iter().map(key));
        keys.sort_unstable();
        keys
    }

    /// The terms in the direction of the search.
    pub fn into_terms(self) -> Vec<Vec<u8>> {
        if self.is_reverse() { self.terms.into_iter().rev().collect() } else { self.terms.into_iter().collect() }
    }
}
