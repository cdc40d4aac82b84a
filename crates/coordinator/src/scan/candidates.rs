//! The page that a search of an index is filling: the union of the owners' candidates.
//!
//! An owner reports a row if any version that it has matches one condition. An acknowledged cell is at one of the R owners,
//! so the union lacks no row, whichever parts of it the others lack.

use super::layout::Layout;
use crate::{
    error::CoordinatorError,
    events::Effect,
    limits,
    messages::{SearchAnswer, Timing},
};
use kula_actor::Reply;
use kula_index::{IndexQuery, Leading, Nearest, RowList, RowSet, Sought, limits::CANDIDATES_MAX};
use kula_replica::SearchSpan;
use kula_types::{DecoratedKey, Token};

/// Largest cluster in which each node may send a full list of fingerprints. In a larger one all nodes together may send so
/// many lists, which is twice what three copies need.
const WHOLE_LIST_NODES: usize = 6;

pub(super) struct Candidates {
    pub reply: Reply<Result<SearchAnswer, CoordinatorError>>,
    pub query: IndexQuery,
    count_max: usize,
    found: Found,
}

enum Found {
    First { keys: Vec<DecoratedKey>, bytes: usize },
    Best(Nearest),
    OfView(Leading),
    Listed(RowList),
}

impl Candidates {
    pub fn new(
        reply: Reply<Result<SearchAnswer, CoordinatorError>>,
        query: IndexQuery,
        count_max: usize,
    ) -> Candidates {
        let count_max = query.sought.bounded(count_max);
        let found = match query.sought {
            Sought::View { order, .. } => Found::OfView(Leading::new(count_max, order)),
            Sought::Terms(_) => Found::First { keys: Vec::new(), bytes: 0 },
            Sought::Nearest(_) => Found::Best(Nearest::new(count_max)),
            Sought::Fingerprints(_) => Found::Listed(RowList::new(count_max)),
        };
        Candidates { reply, query, count_max, found }
    }

    /// Whether the page is worthless unless it covers the whole range.
    pub fn is_ranked(&self) -> bool {
        !matches!(self.found, Found::First { .. })
    }

    pub fn is_of_view(&self) -> bool {
        matches!(self.found, Found::OfView(_))
    }

    pub fn is_full(&self) -> bool {
        matches!(&self.found, Found::First { keys, bytes } if keys.len() >= self.count_max || *bytes >= limits::SCAN_BYTES_MAX)
    }

    /// Memory of the nearest candidates and of fingerprints. The other kinds end at the size of a page.
    pub fn counted_bytes(&self) -> usize {
        match &self.found {
            Found::Best(nearest) => nearest.heap_bytes() + self.query.among.as_ref().map_or(0, RowSet::heap_bytes),
            Found::Listed(list) => list.heap_bytes(),
            Found::First { .. } | Found::OfView(_) => 0,
        }
    }

    /// The request for one node. The fingerprints that all nodes send and get together do not grow with the cluster.
    pub fn request(&self, layout: &Layout, node: usize, mut span: SearchSpan) -> (IndexQuery, SearchSpan) {
        let (mut query, first, last) = (self.query.clone(), span.after.token, span.through);
        let nodes = layout.nodes.len().min(layout.count_runs(first, last));
        if nodes > WHOLE_LIST_NODES {
            if matches!(self.found, Found::Listed(_)) {
                span.count_max = (span.count_max * WHOLE_LIST_NODES).div_ceil(nodes);
            }
            if let Some(among) = query.among.as_mut().filter(|among| !among.has_at_most(CANDIDATES_MAX)) {
                *among = among.within(layout.owned_runs(node, first, last));
            }
        }
        (query, span)
    }

    /// Candidates to ask an owner for.
    pub fn wanted(&self) -> usize {
        match &self.found {
            Found::First { keys, .. } => self.count_max - keys.len(),
            Found::Best(_) | Found::OfView(_) | Found::Listed(_) => self.count_max,
        }
    }

    /// Adds a candidate to a page that is not full.
    pub fn add(&mut self, key: &DecoratedKey) {
        match &mut self.found {
            Found::First { keys, bytes } => {
                *bytes += key.key.as_bytes().len();
                keys.push(key.clone());
            }
            Found::Best(nearest) => nearest.add_key(key.clone()),
            Found::Listed(list) => list.add_key(key),
            Found::OfView(leading) => leading.add(key.key.as_bytes()),
        }
    }

    pub fn answer(self, timing: Timing, next: Option<DecoratedKey>) -> Effect {
        let candidates = match self.found {
            Found::First { keys, .. } => keys,
            Found::Best(nearest) => nearest.into_keys(),
            Found::Listed(list) => vec![list.into_key(Token::MAX)],
            Found::OfView(leading) => leading.into_keys(),
        };
        Effect::AnswerSearch { timing, reply: self.reply, answer: Ok(SearchAnswer { candidates, next, timing }) }
    }
}
