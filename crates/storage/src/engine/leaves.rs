//! Sorted leaves under a map of their bounds, as in a B+ tree: a memtable's form for many rows, cells or range tombstones.
//!
//! Every write goes through `Leaves::change`, which splits a full leaf, removes an empty one, and counts the bytes. Copies
//! for readers share the leaves, and a write copies one that is shared. Few items are one leaf, and need no map.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, btree_map},
    ops::{Add, Bound, Sub},
    sync::Arc,
};

/// Neighbouring items. The default has none.
pub(super) trait Leaf: Clone + Default {
    type Key: Ord + ?Sized;
    /// A key that the map owns.
    type Bound: Borrow<Self::Key> + Ord + Clone;
    /// A sum over items, such as their number. Only an empty leaf has the default.
    type Weight: Copy + Default + PartialEq + Add<Output = Self::Weight> + Sub<Output = Self::Weight>;
    /// The place of a write in its leaf, for leaves whose split depends on it.
    type Cursor: Default;

    fn bound_bytes(bound: &Self::Bound) -> usize;
    fn heap_bytes(&self) -> usize;
    fn weight(&self) -> Self::Weight;
    fn is_full(&self) -> bool;
    /// Moves the lower items of a full leaf to new leaves, each with its bound. None of those is empty.
    fn split(&mut self, cursor: Self::Cursor) -> Lower<Self>;
}

/// The leaves that a split has made. Nearly every split makes one.
pub(super) type Lower<L> = smallvec::SmallVec<[(<L as Leaf>::Bound, L); 1]>;

type Bounds<'a, L> = (Bound<&'a <L as Leaf>::Key>, Bound<&'a <L as Leaf>::Key>);

#[derive(Clone)]
pub(super) struct Leaves<L: Leaf> {
    /// Invariant: no leaf is empty, and each has the items below its bound, from the bound before on.
    bounded: BTreeMap<L::Bound, Arc<L>>,
    /// The items from the highest bound on. There may be none.
    last: L,
    /// The sums over `bounded`. They leave out `last`, so that a write to it counts nothing here.
    bounded_bytes: usize,
    bounded_weight: L::Weight,
}

impl<L: Leaf> Default for Leaves<L> {
    fn default() -> Self {
        Leaves { bounded: BTreeMap::new(), last: L::default(), bounded_bytes: 0, bounded_weight: L::Weight::default() }
    }
}

/// Bytes of a leaf with its bound, and of its place in a tree whose nodes are half full.
fn bytes_of<L: Leaf>(bound: &L::Bound, leaf: &L) -> usize {
    2 * size_of::<(L::Bound, L)>() + L::bound_bytes(bound) + leaf.heap_bytes()
}

impl<L: Leaf> Leaves<L> {
    pub fn of(mut last: L) -> Self {
        let lower = if last.is_full() { last.split(L::Cursor::default()) } else { Lower::<L>::new() };
        let mut leaves = Leaves { last, ..Leaves::default() };
        leaves.insert(lower);
        leaves
    }

    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.bounded_bytes + self.last.heap_bytes()
    }

    #[inline]
    pub fn weight(&self) -> L::Weight {
        self.bounded_weight + self.last.weight()
    }

    /// Changes the leaf for a key. `change` also gets the leaf's bound, or None for the last leaf, and must keep below it.
    /// The keys of a leaf that becomes empty pass to the next one.
    #[inline]
    pub fn change(&mut self, key: &L::Key, change: impl FnOnce(&mut L, Option<&L::Bound>) -> L::Cursor) {
        // A time series writes to the last leaf, which needs no search.
        let is_bounded = self.bounded.last_key_value().is_some_and(|(bound, _)| key < bound.borrow());
        let above = (Bound::Excluded(key), Bound::Unbounded);
        let (leaf, bound) = match is_bounded.then(|| self.bounded.range_mut::<L::Key, _>(above).next()).flatten() {
            Some((bound, leaf)) => {
                // The count comes before the copy of a shared leaf, which has less spare room.
                self.bounded_bytes -= bytes_of::<L>(bound, leaf);
                self.bounded_weight = self.bounded_weight - leaf.weight();
                (Arc::make_mut(leaf), Some(bound))
            }
            None => (&mut self.last, None),
        };
        let cursor = change(leaf, bound);
        let lower = leaf.is_full().then(|| leaf.split(cursor));
        match bound {
            Some(bound) if leaf.weight() == L::Weight::default() => {
                let bound = bound.clone();
                self.bounded.remove::<L::Bound>(&bound);
            }
            Some(bound) => {
                self.bounded_bytes += bytes_of(bound, leaf);
                self.bounded_weight = self.bounded_weight + leaf.weight();
            }
            None => {}
        }
        if let Some(lower) = lower {
            self.insert(lower);
        }
    }

    fn insert(&mut self, leaves: Lower<L>) {
        for (bound, leaf) in leaves {
            self.bounded_bytes += bytes_of(&bound, &leaf);
            self.bounded_weight = self.bounded_weight + leaf.weight();
            self.bounded.insert(bound, Arc::new(leaf));
        }
    }

    /// The leaf, if there is only one.
    #[inline]
    pub fn only(&self) -> Option<&L> {
        self.bounded.is_empty().then_some(&self.last)
    }

    pub fn last(&self) -> &L {
        &self.last
    }

    pub fn before_last(&self) -> impl Iterator<Item = &L> {
        self.bounded.values().map(|leaf| &**leaf)
    }

    pub fn iter(&self) -> impl Iterator<Item = &L> {
        self.before_last().chain([&self.last])
    }

    pub fn into_leaves(self) -> impl Iterator<Item = L> {
        self.bounded.into_values().map(Arc::unwrap_or_clone).chain([self.last])
    }

    /// The leaves that may have items between two bounds, which must not descend.
    #[inline]
    pub fn within<'a>(&'a self, bounds: Bounds<'_, L>) -> impl DoubleEndedIterator<Item = &'a L> + Clone + use<'a, L> {
        let (bounded, has_last) = self.bounded_within(bounds);
        bounded.map(|(_, leaf)| &**leaf).chain(has_last.then_some(&self.last))
    }

    /// The leaves of `bounded` that may have items between two bounds, and whether `last` may.
    fn bounded_within(&self, (from, to): Bounds<'_, L>) -> (btree_map::Range<'_, L::Bound, Arc<L>>, bool) {
        let above = |bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Some(Bound::Excluded(key)),
            Bound::Unbounded => None,
        };
        let end = above(to).and_then(|to| self.bounded.range::<L::Key, _>((to, Bound::Unbounded)).next());
        let to = end.map_or(Bound::Unbounded, |(bound, _)| Bound::Included(bound.borrow()));
        (self.bounded.range::<L::Key, _>((above(from).unwrap_or(Bound::Unbounded), to)), end.is_none())
    }

    /// A copy for reads between two bounds. It keeps the weight of the leaves before the last, and counts only its own memory.
    pub fn share(&self, bounds: Bounds<'_, L>) -> Self {
        let (bounded, has_last) = self.bounded_within(bounds);
        let bounded = BTreeMap::from_iter(bounded.map(|(bound, leaf)| (bound.clone(), Arc::clone(leaf))));
        let bounded_bytes = bounded.len() * size_of::<(L::Bound, Arc<L>)>();
        let last = if has_last { self.last.clone() } else { L::default() };
        Leaves { bounded, last, bounded_bytes, bounded_weight: self.bounded_weight }
    }

    /// The part of the shared leaves' memory that falls to this holder, by a sample of them.
    pub fn shared_bytes(&self) -> usize {
        const SAMPLES: usize = 64;
        let step = 1 + self.bounded.len() / SAMPLES;
        self.bounded.values().step_by(step).map(|leaf| step * leaf.heap_bytes() / Arc::strong_count(leaf)).sum()
    }

    /// Whether the sums are those of the leaves.
    #[cfg(test)]
    pub fn is_exact(&self) -> bool {
        self.bounded_bytes == self.bounded.iter().map(|(bound, leaf)| bytes_of::<L>(bound, leaf)).sum::<usize>()
            && self.bounded_weight == self.before_last().fold(L::Weight::default(), |sum, leaf| sum + leaf.weight())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};
    use std::collections::BTreeSet;

    const ITEMS_MAX: usize = 4;

    impl Leaf for Vec<u8> {
        type Key = u8;
        type Bound = u8;
        type Weight = usize;
        type Cursor = ();

        fn bound_bytes(bound: &u8) -> usize {
            usize::from(*bound)
        }

        fn heap_bytes(&self) -> usize {
            self.capacity()
        }

        fn weight(&self) -> usize {
            self.len()
        }

        fn is_full(&self) -> bool {
            self.len() > ITEMS_MAX
        }

        fn split(&mut self, (): ()) -> Lower<Self> {
            let next = || self.is_full().then(|| (self[2], self.drain(..2).collect()));
            std::iter::from_fn(next).collect()
        }
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn the_leaves_are_a_sorted_set_whose_counts_stay_exact_and_whose_copies_never_change(
            first in 0..20_u8,
            steps in vec((0..80_u8, 0..20_u8, prop::bool::weighted(0.6), 0..100_u8, 0..30_u8), 1..30),
        ) {
            let (mut leaves, mut model) = (Leaves::of(Vec::from_iter(0..first)), BTreeSet::from_iter(0..first));
            for (start, count, is_added, from, width) in steps {
                let (read, end) = (from..=from + width, start + count);
                let bounds = (Bound::Included(read.start()), Bound::Included(read.end()));
                let found = |leaves: &Leaves<Vec<u8>>| {
                    Vec::from_iter(leaves.within(bounds).flatten().copied().filter(|key| read.contains(key)))
                };
                let (copy, before) = (leaves.share(bounds), found(&leaves));
                let mut next = start;
                while next < end {
                    leaves.change(&{ next }, |leaf, bound| {
                        let keys = next..bound.map_or(end, |bound| end.min(*bound));
                        leaf.retain(|key| !keys.contains(key));
                        leaf.extend(keys.clone().filter(|_| is_added));
                        leaf.sort_unstable();
                        next = keys.end;
                    });
                }
                model.retain(|key| !(start..end).contains(key));
                model.extend((start..end).filter(|_| is_added));
                prop_assert!(leaves.iter().flatten().eq(&model));
                prop_assert!(found(&leaves).iter().eq(model.range(read.clone())));
                prop_assert_eq!(found(&copy), before);
                prop_assert!(leaves.is_exact() && leaves.weight() == model.len());
                prop_assert!(leaves.iter().all(|leaf| !leaf.is_full()) && leaves.before_last().all(|leaf| !leaf.is_empty()));
            }
            prop_assert!(leaves.into_leaves().flatten().eq(model));
        }
    }
}
