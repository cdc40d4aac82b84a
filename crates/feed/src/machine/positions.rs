//! The parts of a partition as intervals of positions, which compare as bytes.

use super::{Part, Span};
use kula_lattice::Slice;
use kula_types::ClusteringKey;
use std::ops::Bound;

/// The first position that a lower bound includes, in memory of its own.
pub fn first_position(bound: Bound<&ClusteringKey>) -> ClusteringKey {
    ClusteringKey::copy_from(Slice { from: bound.cloned(), to: Bound::Unbounded }.start().as_bytes())
}

impl Span {
    pub fn ends_after(&self, position: &ClusteringKey) -> bool {
        self.to.as_ref().is_none_or(|to| position < to)
    }

    /// The parts of this span before and after another.
    fn around(self, other: &Span) -> impl Iterator<Item = Span> + use<> {
        let after = other.to.clone().map(|end| Span { from: end.max(self.from.clone()), to: self.to.clone() });
        let to = if self.ends_after(&other.from) { Some(other.from.clone()) } else { self.to };
        [Span { from: self.from, to }].into_iter().chain(after).filter(|span| span.ends_after(&span.from))
    }
}

impl Part {
    /// The first position; None for the static columns, which come before all rows.
    pub fn start(&self) -> Option<&ClusteringKey> {
        match self {
            Part::Statics => None,
            Part::Row(row) => Some(row),
            Part::Range(span) => Some(&span.from),
        }
    }

    /// The first position after this part; None at the end of the partition.
    pub fn end(&self) -> Option<ClusteringKey> {
        match self {
            Part::Statics => Some(ClusteringKey::default()),
            Part::Row(row) => Some(first_position(Bound::Excluded(row))),
            Part::Range(span) => span.to.clone(),
        }
    }

    /// The pieces of this part that the others leave, in order. A single row does not divide a range.
    pub fn without<'a>(&self, others: impl Iterator<Item = &'a Part>) -> Vec<Part> {
        let mut spans = Vec::from_iter(if let Part::Range(span) = self { Some(span.clone()) } else { None });
        for other in others {
            match (self, other) {
                (Part::Range(_), Part::Range(other)) => {
                    spans = spans.into_iter().flat_map(|span| span.around(other)).collect();
                }
                (Part::Row(row), Part::Range(span)) if span.from <= *row && span.ends_after(row) => return Vec::new(),
                _ if self == other => return Vec::new(),
                _ => {}
            }
        }
        if matches!(self, Part::Range(_)) { spans.into_iter().map(Part::Range).collect() } else { vec![self.clone()] }
    }
}
