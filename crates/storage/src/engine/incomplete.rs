//! The ranges in which this node may lack acknowledged writes. Such a range takes writes and counts for no read, until
//! other owners have sent their data (`docs/mechanism/repair.md`).

use super::{owned::TokenSet, sstable::TokenSpan};
use kula_lattice::idempotency;
use kula_types::TableId;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incomplete {
    /// All tokens of all tables: the node's ring and schema may be out of date too, so it cannot tell what it owns.
    Everything,
    /// Invariant: no set is empty.
    Tables(BTreeMap<TableId, TokenSet>),
}

/// Treatment of a read that meets an incomplete or damaged range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncompleteReads {
    Refused,
    /// The read gets the data that is here. Repair reads so to find what is missing, and streaming to find leftovers.
    Served,
}

impl Default for Incomplete {
    fn default() -> Self {
        Incomplete::Tables(BTreeMap::new())
    }
}

impl Incomplete {
    pub fn is_empty(&self) -> bool {
        matches!(self, Incomplete::Tables(tables) if tables.is_empty())
    }

    /// The incomplete tokens of a table.
    pub fn of(&self, table: TableId) -> TokenSet {
        match self {
            Incomplete::Everything => TokenSpan::ALL.into(),
            Incomplete::Tables(tables) => tables.get(&table).cloned().unwrap_or_default(),
        }
    }

    /// The lowest incomplete span within these tokens.
    pub(super) fn first_within(&self, table: TableId, tokens: TokenSpan) -> Option<TokenSpan> {
        match self {
            // The records of operations follow from the data, so repair brings them along and never compares them.
            Incomplete::Everything => (table != idempotency::TABLE).then_some(tokens),
            Incomplete::Tables(tables) => tables.get(&table)?.within(tokens).next(),
        }
    }
}
