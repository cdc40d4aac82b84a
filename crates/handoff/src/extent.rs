//! The tokens for which hints are kept, as rounds of the seal ask for them.

use crate::mark;
use kula_lattice::Mutation;
use kula_types::{NodeId, TableId, Token, TokenSet, TokenSpan};
use std::collections::{BTreeMap, BTreeSet};

/// The number of low bits in which the tokens of one smallest ring partition differ.
const PARTITION_BITS: u32 = 64 - kula_placement::limits::PARTITIONS_MAX.ilog2();

/// A summary of the hints and guests that this node keeps for one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hinted {
    pub target: NodeId,
    /// A superset of the tables and tokens of the undelivered hints.
    pub tables: BTreeSet<TableId>,
    pub tokens: TokenSet,
    /// Whether guests are shown to reads. Their hints may be delivered or lost.
    pub has_guests: bool,
}

#[derive(Default)]
pub(crate) struct Extent {
    pub tables: BTreeSet<TableId>,
    /// The lowest and highest token within each of the smallest ring partitions, which bounds the memory.
    pub spans: BTreeMap<i64, TokenSpan>,
}

impl Extent {
    pub fn add(&mut self, token: Token, hint: &[u8]) {
        self.tables.extend(Mutation::address_of(&hint[usize::from(mark::is_on(hint))..]).map(|(table, _)| table));
        let span = self.spans.entry(token.0 >> PARTITION_BITS).or_insert(TokenSpan { first: token, last: token });
        *span = TokenSpan { first: span.first.min(token), last: span.last.max(token) };
    }
}
