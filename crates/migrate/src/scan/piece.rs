//! A part of a table that one `SELECT` reads, and the ways to cut it. Pure.
//!
//! A row's *path* is its token, followed by its clustering values. A piece fixes the first steps of the path, and bounds the
//! next one. So token ranges, partitions and their slices are cut by one rule.

use super::middle::between;
use crate::{
    limits::CUTS_MAX,
    rows::{Key, Shape, literal},
};
use kula_values::{Quoted, Type, key::partition_key};
use serde::{Deserialize, Serialize};
use std::ops::Bound::{self, Excluded, Included, Unbounded};

/// The steps of the paths in one table.
pub(crate) struct Layout {
    pub shape: Shape,
    steps: Vec<Step>,
    /// Whether the static columns of each partition are read, and not its rows.
    pub is_static: bool,
}

struct Step {
    /// The token's function or the column's name, as CQL has it.
    name: String,
    ty: Type,
    is_descending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(super) equal: Vec<Vec<u8>>,
    pub(super) low: Bound<Vec<u8>>,
    pub(super) high: Bound<Vec<u8>>,
    /// The partition key, once a row has shown it. It then takes the token's place, and answers do not repeat it.
    pub(super) partition: Option<Key>,
    /// A row or partition that was read already, and that no condition can exclude.
    past: Option<Key>,
    pub(super) kind: Kind,
    /// The number of cuts that have led to these bounds.
    cuts: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Data,
    /// Only the partition keys are read, and each then gets a piece of its own.
    Listing,
    /// The static columns of a partition in whose slices no row was found. CQL has no smaller read for them.
    LastResort,
}

/// A row's token and key. A partition without rows, and some rows of a compact table, have only the start of a key.
#[derive(Clone, Debug)]
pub(super) struct Position {
    pub token: Vec<u8>,
    pub key: Key,
}

impl Layout {
    pub fn new(shape: &Shape, descending: &[bool], token: Type, is_static: bool) -> Layout {
        let clustering = shape.key[shape.partition_columns..].iter().zip(descending).map(|(column, is_descending)| {
            Step { name: Quoted(&column.name).to_string(), ty: column.ty.clone(), is_descending: *is_descending }
        });
        let token = Step { name: shape.token(), ty: token, is_descending: false };
        Layout { shape: shape.clone(), steps: [token].into_iter().chain(clustering).collect(), is_static }
    }

    pub fn has_wide_partitions(&self) -> bool {
        self.steps.len() > 1 && !self.is_static
    }
}

impl Piece {
    /// The tokens above `after`, up to and including `through`.
    pub fn of_tokens(after: Vec<u8>, through: Option<Vec<u8>>) -> Piece {
        Piece { low: Excluded(after), high: through.map_or(Unbounded, Included), ..Piece::of_path(Vec::new()) }
    }

    pub(super) fn of_path(equal: Vec<Vec<u8>>) -> Piece {
        Piece { equal, low: Unbounded, high: Unbounded, partition: None, past: None, kind: Kind::Data, cuts: 0 }
    }

    /// The part of this piece that lies in one partition.
    pub(super) fn within(&self, Position { token, key }: Position) -> Piece {
        let of_token = if self.equal.is_empty() { Piece::of_path(vec![token]) } else { self.clone() };
        Piece { partition: Some(key), past: None, kind: Kind::Data, ..of_token }
    }

    /// Whether a clustering column is restricted.
    pub(super) fn is_slice(&self) -> bool {
        self.equal.len() > 1 || (self.equal.len() == 1 && (&self.low, &self.high) != (&Unbounded, &Unbounded))
    }

    /// Whether the row or partition with this key was read before. Partitions with one token are in the order of their bytes.
    pub(super) fn has_passed(&self, layout: &Layout, key: &[Vec<u8>]) -> bool {
        self.past.as_deref().is_some_and(|past| match past.len() == layout.shape.partition_columns {
            true => partition_key(&key[..past.len().min(key.len())]).ok() <= partition_key(past).ok(),
            false => key == past,
        })
    }

    /// Each restriction as its left side and operator, its type, and its value.
    pub(super) fn restrictions<'a>(&'a self, layout: &'a Layout) -> Vec<(String, &'a Type, &'a [u8])> {
        let by_key = layout.shape.key.iter().zip(self.partition.iter().flatten());
        let by_key = by_key.map(|(column, value)| (format!("{} =", Quoted(&column.name)), &column.ty, &value[..]));
        let equal = layout.steps.iter().zip(&self.equal).skip(usize::from(self.partition.is_some()));
        let equal = equal.map(|(step, value)| (format!("{} =", step.name), &step.ty, &value[..]));
        let bounds = [(&self.low, ">"), (&self.high, "<")].into_iter().filter_map(|(bound, operator)| {
            let (step, or_equal) =
                (layout.steps.get(self.equal.len())?, if let Included(_) = bound { "=" } else { "" });
            Some((format!("{} {operator}{or_equal}", step.name), &step.ty, value(bound)?))
        });
        by_key.chain(equal).chain(bounds).collect()
    }

    /// The piece as the condition of a `SELECT`, for people. The token is named too, as the source's log has it.
    pub(super) fn text(&self, layout: &Layout) -> String {
        let (token, restrictions) = (&layout.steps[0], self.restrictions(layout));
        let token = self.partition.as_ref().map(|_| (format!("{} =", token.name), &token.ty, &self.equal[0][..]));
        let texts =
            token.into_iter().chain(restrictions).map(|(left, ty, value)| format!("{left} {}", literal(ty, value)));
        Vec::from_iter(texts).join(" AND ")
    }

    /// Smaller pieces that together cover this one, in the order of a scan; None if there are none.
    pub(super) fn cut(&self, layout: &Layout) -> Option<Vec<Piece>> {
        match self.kind {
            Kind::Data => {}
            Kind::Listing => return Some(vec![Piece { kind: Kind::Data, ..self.clone() }]),
            Kind::LastResort => return None,
        }
        let step = layout.steps.get(self.equal.len()).filter(|_| self.cuts < CUTS_MAX)?;
        let cuts = self.cuts + 1;
        let middle = match &self.high {
            Included(last) => last.clone(),
            Excluded(_) | Unbounded => between(&step.ty, value(&self.low), value(&self.high))?,
        };
        let equal = [&self.equal[..], std::slice::from_ref(&middle)].concat();
        let mut parts = vec![
            Piece { high: Excluded(middle.clone()), cuts, ..self.clone() },
            Piece { equal, low: Unbounded, high: Unbounded, cuts: 0, ..self.clone() },
        ];
        if !matches!(self.high, Included(_)) {
            parts.push(Piece { low: Excluded(middle), cuts, ..self.clone() });
        }
        if step.is_descending {
            parts.reverse();
        }
        if layout.is_static && self.equal.len() == 1 && !self.is_slice() {
            parts.push(Piece { kind: Kind::LastResort, ..self.clone() });
        }
        Some(parts)
    }

    /// The pieces that cover what follows a row in this one, in the order of a scan.
    pub(super) fn after(&self, layout: &Layout, Position { token, key }: &Position) -> Vec<Piece> {
        let (partition, clustering) = key.split_at(layout.shape.partition_columns.min(key.len()));
        let path = [std::slice::from_ref(token), clustering].concat();
        let at = |depth: usize| {
            let (low, high) = match depth == self.equal.len() {
                true => (self.low.clone(), self.high.clone()),
                false => (Unbounded, Unbounded),
            };
            Piece {
                low,
                high,
                partition: (depth > 0).then(|| partition.to_vec()),
                ..Piece::of_path(path[..depth].into())
            }
        };
        let beyond = |depth: usize| match layout.steps[depth].is_descending {
            true => Piece { high: Excluded(path[depth].clone()), ..at(depth) },
            false => Piece { low: Excluded(path[depth].clone()), ..at(depth) },
        };
        // A row with only the start of a key comes before all rows that begin with it.
        let is_short = path.len() > 1 && path.len() < layout.steps.len();
        let mut rest = Vec::from_iter(is_short.then(|| Piece { past: Some(key.clone()), ..at(path.len()) }));
        rest.extend((self.equal.len().max(1)..path.len()).rev().map(beyond));
        if self.partition.is_none() {
            // Further partitions may have the same token.
            let kind = if layout.has_wide_partitions() { Kind::Listing } else { Kind::Data };
            let of_token = if self.equal.is_empty() { Piece::of_path(vec![token.clone()]) } else { self.clone() };
            rest.push(Piece { past: Some(partition.to_vec()), kind, ..of_token });
        }
        rest.extend(self.equal.is_empty().then(|| Piece { kind: self.kind, ..beyond(0) }));
        rest
    }
}

fn value(bound: &Bound<Vec<u8>>) -> Option<&[u8]> {
    match bound {
        Included(value) | Excluded(value) => Some(value),
        Unbounded => None,
    }
}
