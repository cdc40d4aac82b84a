//! The range tombstones of a memtable's partition: `Leaves` of neighbouring steps.
//!
//! A range delete copies only the leaves that it overlaps.

use super::leaves::{Leaf, Leaves};
use crate::limits::LEAF_STEPS_MAX;
use kula_lattice::{Join, RangeFloors, Slice};
use kula_types::ClusteringKey;
use std::{mem, ops::Bound};

/// Steps that a leaf may have only because it was cut out: its first and its last.
const CUT_STEPS: usize = 2;

#[derive(Clone, Default)]
pub(super) struct RangeLeaves(Leaves<RangeFloors>);

impl Leaf for RangeFloors {
    type Key = ClusteringKey;
    type Bound = ClusteringKey;
    type Weight = usize;
    type Cursor = ();

    /// A bound shares the bytes of a step.
    fn bound_bytes(_: &ClusteringKey) -> usize {
        0
    }

    fn heap_bytes(&self) -> usize {
        self.iter().map(|(start, floor)| start.len() + size_of_val(start) + size_of_val(&floor)).sum()
    }

    fn weight(&self) -> usize {
        self.iter().len()
    }

    fn is_full(&self) -> bool {
        self.iter().len() > LEAF_STEPS_MAX
    }

    fn split(&mut self, (): ()) -> super::leaves::Lower<RangeFloors> {
        let (mut lower, mut rest) = (smallvec::SmallVec::new(), Slice::all());
        while let covers = self.covered(&rest, LEAF_STEPS_MAX / 2, false)
            && let Bound::Excluded(bound) = &covers.to
        {
            lower.push((bound.clone(), self.within(&covers)));
            rest.from = Bound::Included(bound.clone());
        }
        *self = mem::take(self).clip(&rest);
        lower
    }
}

/// The parts must ascend, or the join would take quadratic time.
fn joined(parts: impl Iterator<Item = RangeFloors>) -> RangeFloors {
    let mut whole = RangeFloors::new();
    parts.for_each(|part| whole.join(part));
    whole
}

impl RangeLeaves {
    pub fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    pub fn is_empty(&self) -> bool {
        self.0.weight() == 0
    }

    /// The leaves that a write overlaps become one, so that the next wide delete need not visit each of them again.
    pub fn join(&mut self, mut new: RangeFloors) {
        let Some(span) = new.span() else { return };
        let (start, mut held) = (span.start(), RangeFloors::new());
        while !new.is_empty() {
            self.0.change(&start, |leaf, bound| {
                held.join(mem::take(leaf));
                if bound.is_none_or(|bound| !span.contains(bound)) {
                    held.join(mem::take(&mut new));
                    *leaf = mem::take(&mut held);
                }
            });
        }
    }

    /// The floors within a slice, leaf by leaf. The slice must not be void.
    fn parts<'a>(&'a self, slice: &'a Slice) -> impl DoubleEndedIterator<Item = RangeFloors> {
        self.0.within((slice.from.as_ref(), slice.to.as_ref())).map(|leaf| leaf.within(slice))
    }

    /// As `RangeFloors::within`.
    pub fn within(&self, slice: &Slice) -> RangeFloors {
        if self.0.only().is_some() || slice.is_void() { self.0.last().within(slice) } else { joined(self.parts(slice)) }
    }

    /// As `RangeFloors::covered`.
    pub fn covered(&self, slice: &Slice, steps_max: usize, is_reverse: bool) -> Slice {
        if self.0.only().is_some() || slice.is_void() {
            return self.0.last().covered(slice, steps_max, is_reverse);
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
                prop_assert!(leaves.0.is_exact());
                prop_assert!(leaves.0.iter().all(|leaf| leaf.iter().len() <= LEAF_STEPS_MAX + CUT_STEPS));
            }
        }
    }
}
