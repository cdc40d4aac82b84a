//! A set of column ids as ranges, because a schema that has forgotten its dropped columns can no longer list them.

use kula_types::ColumnId;
use std::{ops::RangeInclusive, sync::Arc};

/// Invariant: the ranges are sorted and apart, and none is empty. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnSet(Option<Arc<[RangeInclusive<u64>]>>);

impl ColumnSet {
    pub fn of(columns: &[ColumnId]) -> ColumnSet {
        ColumnSet::of_ranges(columns.iter().map(|id| id.0..=id.0).collect())
    }

    pub fn of_ranges(mut ranges: Vec<RangeInclusive<u64>>) -> ColumnSet {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable_by_key(|range| *range.start());
        ranges.dedup_by(|next, last| {
            let overlaps = next.start() <= last.end();
            if overlaps {
                *last = *last.start()..=*last.end().max(next.end());
            }
            overlaps
        });
        ColumnSet((!ranges.is_empty()).then(|| ranges.into()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Number of ids in the set.
    pub fn count(&self) -> u64 {
        self.ranges().iter().map(|range| range.end() - range.start() + 1).sum()
    }

    pub fn contains(&self, ColumnId(id): ColumnId) -> bool {
        let ranges = self.ranges();
        ranges.get(ranges.partition_point(|range| *range.end() < id)).is_some_and(|range| range.contains(&id))
    }

    fn ranges(&self) -> &[RangeInclusive<u64>] {
        self.0.as_deref().unwrap_or_default()
    }
}
