//! The entries of a table's indexes that searches have found overwritten or deleted in this shard (`docs/mechanism/indexes.md`).
//!
//! The join never shows a hidden version again, so such an entry stays stale until the shard drops a tombstone or loses data.
//! Forgetting an entry is always safe.

use crate::limits::{STALE_BYTES_MAX, STALE_SCOPES_MAX};
use kula_index::TermRange;
use roaring::RoaringBitmap;
use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

/// The identity of a run or a segment. What is known about one is freed after its last copy.
#[derive(Clone, Default, Debug)]
pub(super) struct PartId(Arc<()>);

impl PartId {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

/// An entry of a run or a segment.
#[derive(Debug)]
pub(super) struct Origin {
    pub part: PartId,
    pub number: u32,
    /// The numbers of a view's block. The one before them is stale once they all are, so that searches need not read the block.
    pub block: Option<Range<u32>>,
}

impl Origin {
    pub fn new(part: &PartId, number: u32) -> Origin {
        Origin { part: part.clone(), number, block: None }
    }
}

/// The stale entries of each part. The weak reference keeps a new part from getting the same address.
#[derive(Clone, Default, Debug)]
pub(super) struct Stale(BTreeMap<usize, (Weak<()>, Arc<RoaringBitmap>)>);

impl Stale {
    pub fn of(&self, part: &PartId) -> Option<&RoaringBitmap> {
        self.0.get(&part.address()).map(|(_, numbers)| &**numbers)
    }

    fn add(&mut self, Origin { part, number, block }: Origin) {
        let (_, numbers) = self.0.entry(part.address()).or_insert_with(|| (Arc::downgrade(&part.0), Arc::default()));
        let numbers = Arc::make_mut(numbers);
        numbers.insert(number);
        if let Some(block) = block.filter(|block| numbers.contains_range(block.clone())) {
            numbers.insert(block.start - 1);
        }
    }

    fn bytes(&self) -> usize {
        self.0.values().map(|(_, numbers)| numbers.serialized_size()).sum()
    }
}

/// The terms for which entries are stale. An entry with one term or vector is so for every search, and has the empty scope.
pub(super) type Scope = Vec<TermRange>;

/// The stale entries of one table by their scope, with the one that was used last at the end.
#[derive(Clone, Default, Debug)]
pub(in crate::engine) struct StaleEntries(Arc<Mutex<Scopes>>);

type Scopes = Vec<(Scope, Arc<Stale>)>;

impl StaleEntries {
    fn lock(&self) -> MutexGuard<'_, Scopes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is known now. A search takes this together with its runs, because a later finding may be due to a write that they lack.
    pub(super) fn known(&self, scope: &Scope) -> Option<Arc<Stale>> {
        let mut scopes = self.lock();
        let at = scopes.iter().position(|(own, _)| own == scope)?;
        scopes[at..].rotate_left(1);
        scopes.last().map(|(_, stale)| Arc::clone(stale))
    }

    pub(super) fn add(&self, scope: &Scope, origins: Vec<Origin>) {
        let mut scopes = self.lock();
        let known = scopes.extract_if(.., |(own, _)| own == scope).next();
        let (scope, mut stale) = known.unwrap_or_else(|| (scope.clone(), Arc::default()));
        origins.into_iter().for_each(|origin| Arc::make_mut(&mut stale).add(origin));
        scopes.push((scope, stale));
        while scopes.len() > STALE_SCOPES_MAX
            || scopes.iter().map(|(_, it)| it.bytes()).sum::<usize>() > STALE_BYTES_MAX
        {
            scopes.remove(0);
        }
    }

    /// Frees what is known about flushed memtables and replaced files.
    pub fn prune(&self) {
        self.lock().retain_mut(|(_, stale)| {
            Arc::make_mut(stale).0.retain(|_, (part, _)| part.strong_count() > 0);
            !stale.0.is_empty()
        });
    }
}

/// The numbers of a range that are not stale. Long stretches of stale ones cost little.
pub(super) fn fresh(numbers: Range<u32>, stale: &RoaringBitmap) -> impl DoubleEndedIterator<Item = u32> {
    const STRETCH: u32 = 64;
    let (end, is_clean) = (numbers.end, stale.is_empty());
    let start = if stale.contains_range(numbers.clone()) { end } else { numbers.start };
    let stretches = (start..end).step_by(STRETCH as usize).map(move |first| first..end.min(first + STRETCH));
    let mixed = stretches.filter(move |stretch| is_clean || !stale.contains_range(stretch.clone()));
    mixed.flatten().filter(move |number| is_clean || !stale.contains(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_bounded_reach_no_earlier_search_and_end_with_their_part() {
        let (entries, part, all) = (StaleEntries::default(), PartId::default(), Scope::new());
        entries.add(&all, vec![Origin::new(&part, 1)]);
        let earlier = entries.known(&all).unwrap();
        for term in 0..100 {
            entries.add(&vec![vec![term]..vec![term, 0]], vec![Origin::new(&part, 3)]);
            entries.add(&all, vec![Origin::new(&part, 2)]);
        }
        let left = |stale: &Stale| Vec::from_iter(fresh(0..4, stale.of(&part).unwrap()));
        assert_eq!((left(&earlier), left(&entries.known(&all).unwrap())), (vec![0, 2, 3], vec![0, 3]));
        assert_eq!(entries.lock().len(), STALE_SCOPES_MAX);
        drop(part);
        entries.prune();
        assert!(entries.lock().is_empty());
    }
}
