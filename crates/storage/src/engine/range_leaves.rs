//! The range tombstones of a memtable's partition: leaves of neighbouring steps, under a map of their bounds.
//!
//! A range delete copies only the leaves that it overlaps. A partition with few of them has one leaf, and needs no map.

use crate::limits::LEAF_STEPS_MAX;
use kula_lattice::{Join, RangeFloors, Slice};
use kula_types::ClusteringKey;
use std::{collections::BTreeMap, mem, ops::Bound};

/// Bytes of a leaf's place in a tree whose nodes are half full.
const LEAF_BYTES: usize = 2 * size_of::<(ClusteringKey, RangeFloors)>();
/// Steps that a leaf may have only because it was cut out: its first and its last.
const CUT_STEPS: usize = 2;

#[derive(Clone, Default)]
pub(super) struct RangeLeaves {
    /// Invariant: each leaf has the floors before its key, from the key before on.
    bounded: BTreeMap<ClusteringKey, RangeFloors>,
    /// The floors from the highest key of `bounded` on.
    last: RangeFloors,
    heap_bytes: usize,
}

fn bytes_of(ranges: &RangeFloors) -> usize {
    ranges.iter().map(|(start, floor)| start.len() + size_of_val(start) + size_of_val(&floor)).sum()
}

/// The parts must ascend, or the join would take quadratic time.
fn joined(parts: impl Iterator<Item = RangeFloors>) -> RangeFloors {
    let mut whole = RangeFloors::new();
    parts.for_each(|part| whole.join(part));
    whole
}

impl RangeLeaves {
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    pub fn join(&mut self, new: RangeFloors) {
        let Some(span) = new.span() else { return };
        let (mut steps, end) = self.take(&span);
        steps.join(new);
        let mut rest = Slice::all();
        while steps.iter().len() > LEAF_STEPS_MAX
            && let covers = steps.covered(&rest, LEAF_STEPS_MAX / 2, false)
            && let Bound::Excluded(bound) = &covers.to
            && Some(bound) != end.as_ref()
        {
            self.put(Some(bound.clone()), steps.within(&covers));
            rest.from = Bound::Included(bound.clone());
        }
        self.put(end, steps.clip(&rest));
    }

    /// Removes the leaves that overlap a span. Returns their floors, and the bound of the highest unless that is `last`.
    fn take(&mut self, span: &Slice) -> (RangeFloors, Option<ClusteringKey>) {
        let (start, mut steps) = (span.start(), RangeFloors::new());
        loop {
            let next = self.bounded.range((Bound::Excluded(&start), Bound::Unbounded)).next();
            let bound = next.map(|(bound, _)| bound.clone());
            let leaf = bound.as_ref().and_then(|bound| self.bounded.remove(bound));
            let leaf = leaf.unwrap_or_else(|| mem::take(&mut self.last));
            self.heap_bytes -= bytes_of(&leaf) + if bound.is_some() { LEAF_BYTES } else { 0 };
            steps.join(leaf);
            if bound.as_ref().is_none_or(|bound| !span.contains(bound)) {
                return (steps, bound);
            }
        }
    }

    fn put(&mut self, bound: Option<ClusteringKey>, leaf: RangeFloors) {
        self.heap_bytes += bytes_of(&leaf) + if bound.is_some() { LEAF_BYTES } else { 0 };
        match bound {
            Some(bound) => drop(self.bounded.insert(bound, leaf)),
            None => self.last = leaf,
        }
    }

    /// The floors within a slice, leaf by leaf. The slice must not be void.
    fn parts<'a>(&'a self, slice: &'a Slice) -> impl DoubleEndedIterator<Item = RangeFloors> {
        let end = match &slice.to {
            Bound::Included(to) | Bound::Excluded(to) => {
                self.bounded.range((Bound::Excluded(to), Bound::Unbounded)).next().map(|(bound, _)| bound.clone())
            }
            Bound::Unbounded => None,
        };
        let last = end.is_none().then_some(&self.last);
        let leaves =
            self.bounded.range((Bound::Excluded(slice.start()), end.map_or(Bound::Unbounded, Bound::Included)));
        leaves.map(|(_, leaf)| leaf).chain(last).map(|leaf| leaf.within(slice))
    }

    /// As `RangeFloors::within`.
    pub fn within(&self, slice: &Slice) -> RangeFloors {
        if self.bounded.is_empty() || slice.is_void() { self.last.within(slice) } else { joined(self.parts(slice)) }
    }

    /// As `RangeFloors::covered`.
    pub fn covered(&self, slice: &Slice, steps_max: usize, is_reverse: bool) -> Slice {
        if self.bounded.is_empty() || slice.is_void() {
            return self.last.covered(slice, steps_max, is_reverse);
        }
        let (mut parts, mut read, mut steps) = (self.parts(slice), Vec::new(), 0);
        while steps <= steps_max
            && let Some(part) = if is_reverse { parts.next_back() } else { parts.next() }
        {
            steps += part.iter().len().saturating_sub(CUT_STEPS);
            read.push(part);
        }
        if is_reverse {
            read.reverse();
        }
        joined(read.into_iter()).covered(slice, steps_max, is_reverse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Key, Timestamp};
    use proptest::{collection::vec, prelude::*};

    fn key(number: u8) -> ClusteringKey {
        ClusteringKey::copy_from(&[number])
    }

    fn slice(width_max: u8) -> impl Strategy<Value = Slice> {
        let bound = |number, kind| match kind {
            0 => Bound::Unbounded,
            1..10 => Bound::Included(key(number)),
            _ => Bound::Excluded(key(number)),
        };
        (1..100_u8, 0..width_max, 0..20_u8, 0..20_u8).prop_map(move |(from, width, of_from, of_to)| Slice {
            from: bound(from, of_from),
            to: bound(from + width - 1, of_to),
        })
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn the_leaves_are_the_joined_floors(
            writes in vec((vec((slice(6), 1..40_i64), 1..4), slice(100), 2..12_usize, any::<bool>()), 1..40),
        ) {
            let (mut leaves, mut model) = (RangeLeaves::default(), RangeFloors::new());
            for (deletes, read, steps_max, is_reverse) in writes {
                let mut write = RangeFloors::new();
                for (Slice { from, to }, micros) in deletes {
                    write.cover(from, to, Key::delete_at(Timestamp::from_micros(micros).unwrap()));
                }
                leaves.join(write.clone());
                model.join(write);
                prop_assert_eq!(&leaves.within(&Slice::all()), &model);
                prop_assert_eq!(leaves.within(&read), model.within(&read));
                prop_assert_eq!(leaves.covered(&read, steps_max, is_reverse), model.covered(&read, steps_max, is_reverse));
                let all = || leaves.bounded.values().chain([&leaves.last]);
                prop_assert_eq!(leaves.heap_bytes(), all().map(bytes_of).sum::<usize>() + leaves.bounded.len() * LEAF_BYTES);
                prop_assert!(all().all(|leaf| leaf.iter().len() <= LEAF_STEPS_MAX + CUT_STEPS));
            }
        }
    }
}
