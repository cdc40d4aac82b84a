//! Several slices of one partition that are read together, as those of an `IN`.

use crate::{Join, Partition, RangeFloors, Slice};
use std::{ops::Bound, sync::Arc};

/// Invariant: there is at least one slice, none is void, and each ends before the next begins. Clones are cheap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slices(Arc<[Slice]>);

impl Slices {
    /// The slices as one read; None unless they keep the invariant.
    pub fn new(slices: Vec<Slice>) -> Option<Slices> {
        let are_valid =
            !slices.is_empty() && !slices.iter().any(Slice::is_void) && slices.is_sorted_by(Slice::is_before);
        are_valid.then(|| Slices(slices.into()))
    }

    pub fn as_slice(&self) -> &[Slice] {
        &self.0
    }

    /// The rows from the first slice through the last.
    pub fn hull(&self) -> Slice {
        Slice { from: self.0[0].from.clone(), to: self.0[self.0.len() - 1].to.clone() }
    }

    /// The parts of the slices that lie within another, in ascending order.
    pub fn within(&self, outer: &Slice) -> impl DoubleEndedIterator<Item = Slice> {
        let rest = &self.0[self.0.partition_point(|slice| slice.is_before(outer))..];
        let met = &rest[..rest.partition_point(|slice| !outer.is_before(slice))];
        met.iter().map(|slice| slice.common(outer)).filter(|slice| !slice.is_void())
    }

    /// The range tombstones over the slices, within another.
    pub fn ranges_of(&self, ranges: &RangeFloors, outer: &Slice) -> RangeFloors {
        let mut named = RangeFloors::new();
        if !ranges.is_empty() {
            self.within(outer).for_each(|slice| named.join(ranges.within(&slice)));
        }
        named
    }

    /// As `Partition::clip`.
    pub fn clip(&self, mut partition: Partition) -> Partition {
        partition.rows.retain(|clustering, _| self.within(&Slice::row(clustering.clone())).next().is_some());
        partition.ranges = self.ranges_of(&partition.ranges, &Slice::all());
        partition
    }
}

impl Slice {
    /// Whether this slice ends before the other begins.
    pub fn is_before(&self, other: &Slice) -> bool {
        match (&self.to, &other.from) {
            (Bound::Included(to), Bound::Included(from)) => to < from,
            (Bound::Included(to) | Bound::Excluded(to), Bound::Included(from) | Bound::Excluded(from)) => to <= from,
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        }
    }

    /// The part of this slice that a reader has passed once it has read `part`.
    #[must_use]
    pub fn through(&self, part: &Slice, is_reverse: bool) -> Slice {
        self.common(&match is_reverse {
            true => Slice { from: part.from.clone(), to: Bound::Unbounded },
            false => Slice { from: Bound::Unbounded, to: part.to.clone() },
        })
    }
}
