//! The entries of a table's indexes that are known to be overwritten, deleted or expired in this shard (`docs/mechanism/indexes.md`).
//!
//! The join never shows a hidden version again, so such an entry stays stale until the shard drops a tombstone or loses data.
//! Forgetting an entry is always safe.

use crate::limits::{STALE_BYTES_MAX, STALE_SCOPES_MAX};
use kula_index::TermRange;
use kula_types::Timestamp;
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
    /// The numbers of all terms in the same block of a view. Once all are stale, `start - 1` is set too, and searches skip the block.
    pub block: Option<Range<u32>>,
}

impl Origin {
    pub fn new(part: &PartId, number: u32) -> Origin {
        Origin { part: part.clone(), number, block: None }
    }
}

#[derive(Clone, Default, Debug)]
pub(super) struct Stale {
    /// The stale entries of each part. The weak reference keeps a new part from getting the same address.
    parts: BTreeMap<usize, (Weak<()>, Arc<RoaringBitmap>)>,
    /// The latest expiry that has made an entry stale.
    expired: Option<Timestamp>,
}

impl Stale {
    pub fn of(&self, part: &PartId) -> Option<&RoaringBitmap> {
        self.parts.get(&part.address()).map(|(_, numbers)| &**numbers)
    }

    fn add(&mut self, Origin { part, number, block }: Origin) {
        let (_, numbers) =
            self.parts.entry(part.address()).or_insert_with(|| (Arc::downgrade(&part.0), Arc::default()));
        let numbers = Arc::make_mut(numbers);
        numbers.insert(number);
        if let Some(block) = block.filter(|block| numbers.contains_range(block.clone())) {
            numbers.insert(block.start - 1);
        }
    }

    fn bytes(&self) -> usize {
        self.parts.values().map(|(_, numbers)| numbers.serialized_size()).sum()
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

    /// The stale entries known so far. A search takes them with its runs, because a later finding may be due to a write that those lack.
    pub(super) fn known(&self, scope: &Scope, now: Option<Timestamp>) -> Option<Arc<Stale>> {
        let mut scopes = self.lock();
        let at = scopes.iter().position(|(own, _)| own == scope)?;
        scopes[at..].rotate_left(1);
        // A coordinator with a slower clock still sees values that have expired for another.
        if scopes.pop_if(|(_, stale)| stale.expired > now).is_some() {
            return None;
        }
        scopes.last().map(|(_, stale)| Arc::clone(stale))
    }

    pub(super) fn add(&self, scope: &Scope, origins: Vec<Origin>, expired: Option<Timestamp>) {
        let mut scopes = self.lock();
        let known = scopes.extract_if(.., |(own, _)| own == scope).next();
        let (scope, mut stale) = known.unwrap_or_else(|| (scope.clone(), Arc::default()));
        let own = Arc::make_mut(&mut stale);
        origins.into_iter().for_each(|origin| own.add(origin));
        own.expired = own.expired.max(expired);
        while own.bytes() > STALE_BYTES_MAX {
            let largest = own.parts.values().map(|(_, numbers)| numbers.serialized_size()).max();
            own.parts.retain(|_, (_, numbers)| Some(numbers.serialized_size()) < largest);
        }
        scopes.push((scope, stale));
        while scopes.len() > STALE_SCOPES_MAX
            || scopes.iter().map(|(_, it)| it.bytes()).sum::<usize>() > STALE_BYTES_MAX
        {
            scopes.remove(0);
        }
    }

    /// Adds an entry that a write has overwritten. The memtable bounds the number of those.
    pub(super) fn add_overwritten(&self, origin: Origin) {
        self.change_unscoped(|stale| stale.add(origin));
    }

    /// Moves the stale entries of a run to the positions that they have after it was sorted.
    pub(super) fn renumber(&self, old: &PartId, new: &PartId, positions: &[u32]) {
        self.change_unscoped(|stale| {
            if let Some((_, numbers)) = stale.parts.remove(&old.address()) {
                numbers.iter().for_each(|number| stale.add(Origin::new(new, positions[number as usize])));
            }
        });
    }

    fn change_unscoped(&self, change: impl FnOnce(&mut Stale)) {
        let mut scopes = self.lock();
        let mut own = scopes.extract_if(.., |(scope, _)| scope.is_empty()).next().unwrap_or_default();
        change(Arc::make_mut(&mut own.1));
        scopes.push(own);
    }

    /// Frees what is known about flushed memtables and replaced files.
    pub fn prune(&self) {
        self.lock().retain_mut(|(_, stale)| {
            Arc::make_mut(stale).parts.retain(|_, (part, _)| part.strong_count() > 0);
            !stale.parts.is_empty()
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
        entries.add(&all, vec![Origin::new(&part, 1)], None);
        let earlier = entries.known(&all, None).unwrap();
        for term in 0..100 {
            entries.add(&vec![vec![term]..vec![term, 0]], vec![Origin::new(&part, 3)], None);
            entries.add(&all, vec![Origin::new(&part, 2)], None);
        }
        let left = |stale: &Stale| Vec::from_iter(fresh(0..4, stale.of(&part).unwrap()));
        assert_eq!((left(&earlier), left(&entries.known(&all, None).unwrap())), (vec![0, 2, 3], vec![0, 3]));
        assert_eq!(entries.lock().len(), STALE_SCOPES_MAX);
        drop(part);
        entries.prune();
        assert!(entries.lock().is_empty());
    }
}
