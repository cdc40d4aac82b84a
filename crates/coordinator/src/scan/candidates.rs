//! The page that a search of an index is filling: the union of the owners' candidates.
//!
//! An owner reports a row if any version that it has matches one condition. An acknowledged cell is at one of the R owners,
//! so the union lacks no row, whichever parts of it the others lack.

use crate::{
    error::CoordinatorError,
    events::Effect,
    limits,
    messages::{SearchAnswer, Timing},
};
use kula_actor::Reply;
use kula_index::{IndexQuery, Leading, Nearest, Sought, limits::CANDIDATES_MAX};
use kula_types::DecoratedKey;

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
}

impl Candidates {
    pub fn new(
        reply: Reply<Result<SearchAnswer, CoordinatorError>>,
        query: IndexQuery,
        count_max: usize,
    ) -> Candidates {
        let count_max = count_max.clamp(1, CANDIDATES_MAX);
        let found = match query.sought {
            Sought::View { order, .. } => Found::OfView(Leading::new(count_max, order)),
            Sought::Terms(_) => Found::First { keys: Vec::new(), bytes: 0 },
            Sought::Nearest(_) => Found::Best(Nearest::new(count_max)),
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

    /// Memory of the nearest candidates, which only their number bounds. The other kinds end at the size of a page.
    pub fn counted_bytes(&self) -> usize {
        if let Found::Best(nearest) = &self.found { nearest.heap_bytes() } else { 0 }
    }

    /// Candidates to ask an owner for.
    pub fn wanted(&self) -> usize {
        match &self.found {
            Found::First { keys, .. } => self.count_max - keys.len(),
            Found::Best(_) | Found::OfView(_) => self.count_max,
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
            Found::OfView(leading) => leading.add(key.key.as_bytes()),
        }
    }

    pub fn answer(self, timing: Timing, next: Option<DecoratedKey>) -> Effect {
        let candidates = match self.found {
            Found::First { keys, .. } => keys,
            Found::Best(nearest) => nearest.into_keys(),
            Found::OfView(leading) => leading.into_keys(),
        };
        Effect::AnswerSearch { timing, reply: self.reply, answer: Ok(SearchAnswer { candidates, next, timing }) }
    }
}
