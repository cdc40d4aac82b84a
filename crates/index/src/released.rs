//! The searches of earlier releases. Each converts to or from an `IndexQuery` and decides nothing.

use crate::{Index, IndexId, IndexQuery, Order, Sought, TermRange, ViewKey, encoded_ranges};
use std::ops::Bound;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Search {
    pub index: IndexId,
    pub wanted: Wanted,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// The first candidates with a term in one of the ranges. Each is the key of a `Place`.
    Terms(Vec<TermRange>),
    /// The candidates nearest to a vector, which has the bytes of CQL. Each is a key of `Nearest::into_keys`.
    Nearest(Vec<u8>),
}

impl From<Search> for IndexQuery {
    fn from(Search { index, wanted }: Search) -> IndexQuery {
        let sought = match wanted {
            Wanted::Terms(ranges) => encoded_ranges::decode(ranges),
            Wanted::Nearest(vector) => Sought::Nearest(vector),
        };
        IndexQuery::new(index, sought)
    }
}

impl From<IndexQuery> for Search {
    fn from(IndexQuery { index, sought, .. }: IndexQuery) -> Search {
        let wanted = match sought {
            Sought::Terms(ranges) | Sought::Fingerprints(ranges) => Wanted::Terms(ranges),
            Sought::View { ranges, order } => Wanted::Terms(encoded_ranges::encode(ranges, order)),
            Sought::Nearest(vector) => Wanted::Nearest(vector),
        };
        Search { index, wanted }
    }
}

impl Search {
    /// The order in which a view's terms are wanted; None for a search of an index.
    pub fn view_order(&self) -> Option<Order> {
        if let Sought::View { order, .. } = IndexQuery::from(self.clone()).sought { Some(order) } else { None }
    }
}

impl Index {
    /// The search for any of these values.
    pub fn one_of<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> Search {
        self.query_one_of(values).into()
    }

    /// The search for an entry of a map.
    pub fn entry(&self, key: &[u8], value: &[u8]) -> Search {
        self.query_entry(key, value).into()
    }

    /// The search for the values between two bounds. It is complete only without an analyzer, which changes their order.
    pub fn between(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Search {
        self.query_between(from, to).into()
    }

    /// The search for the texts with a prefix, which is not empty.
    pub fn with_prefix(&self, prefix: &[u8]) -> Search {
        self.query_prefix(prefix).into()
    }
}

impl ViewKey {
    /// The search for the first terms of these ranges, or for the last. The ranges ascend, and are not empty.
    pub fn search(&self, ranges: &[TermRange], is_reverse: bool) -> Search {
        self.query(ranges, if is_reverse { Order::Descending } else { Order::Ascending }).into()
    }
}
