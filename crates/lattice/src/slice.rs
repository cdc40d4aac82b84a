//! A slice of a partition: a range of rows in clustering order.

use kula_types::ClusteringKey;
use std::ops::Bound;

/// Rows between two bounds. The static row and the partition's own floor always belong to a slice.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slice {
    pub from: Bound<ClusteringKey>,
    pub to: Bound<ClusteringKey>,
}

impl Slice {
    /// The whole partition.
    pub const fn all() -> Self {
        Slice { from: Bound::Unbounded, to: Bound::Unbounded }
    }

    /// One row.
    pub fn row(clustering: ClusteringKey) -> Self {
        Slice { from: Bound::Included(clustering.clone()), to: Bound::Included(clustering) }
    }

    /// No row: a read of it finds the static row and the partition's floor.
    pub fn void() -> Self {
        Slice { from: Bound::Excluded(ClusteringKey::default()), to: Bound::Excluded(ClusteringKey::default()) }
    }

    /// The rows of both slices, and those between them. Neither slice may be void.
    #[must_use]
    pub fn hull(&self, other: &Slice) -> Slice {
        let common = self.common(other);
        let outer = |mine: &Bound<ClusteringKey>, theirs: &Bound<ClusteringKey>, inner| {
            if *mine == inner { theirs.clone() } else { mine.clone() }
        };
        Slice { from: outer(&self.from, &other.from, common.from), to: outer(&self.to, &other.to, common.to) }
    }

    /// The lowest position that a row of the slice may have.
    pub fn start(&self) -> ClusteringKey {
        ClusteringKey(crate::ranges::start_of(&self.from))
    }

    pub fn is_all(&self) -> bool {
        matches!((&self.from, &self.to), (Bound::Unbounded, Bound::Unbounded))
    }

    /// Whether the slice is one position, so that it has at most one row.
    pub fn is_row(&self) -> bool {
        matches!((&self.from, &self.to), (Bound::Included(from), Bound::Included(to)) if from == to)
    }

    /// The rows that are in both slices.
    #[must_use]
    pub fn common(&self, other: &Slice) -> Slice {
        // The key of a bound, and whether the bound lies above it.
        let lower = |bound| match bound {
            Bound::Included(key) => Some((key, false)),
            Bound::Excluded(key) => Some((key, true)),
            Bound::Unbounded => None,
        };
        let upper = |bound| match bound {
            Bound::Included(key) => Some((key, true)),
            Bound::Excluded(key) => Some((key, false)),
            Bound::Unbounded => None,
        };
        let from = if lower(self.from.as_ref()) < lower(other.from.as_ref()) { &other.from } else { &self.from };
        let to = match (upper(self.to.as_ref()), upper(other.to.as_ref())) {
            (Some(mine), Some(theirs)) if theirs < mine => &other.to,
            (None, Some(_)) => &other.to,
            (Some(_) | None, _) => &self.to,
        };
        Slice { from: from.clone(), to: to.clone() }
    }

    /// Whether the slice ends before it begins. Clients may send one, and a tree would panic.
    pub fn is_void(&self) -> bool {
        match (&self.from, &self.to) {
            (Bound::Included(from), Bound::Included(to)) => from > to,
            (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => from >= to,
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        }
    }

    pub fn contains(&self, clustering: &ClusteringKey) -> bool {
        let after_start = match &self.from {
            Bound::Unbounded => true,
            Bound::Included(from) => from <= clustering,
            Bound::Excluded(from) => from < clustering,
        };
        let before_end = match &self.to {
            Bound::Unbounded => true,
            Bound::Included(to) => clustering <= to,
            Bound::Excluded(to) => clustering < to,
        };
        after_start && before_end
    }
}
