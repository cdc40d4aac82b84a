//! A map in a sorted vector, for few entries: compact, fast to iterate, and merged in one pass. Inserting in the middle
//! moves all later entries, so the memtable keeps wide partitions in trees.
//!
//! A map of rows may hold them encoded, and decodes them when it is first asked for an entry.

use crate::{EncodedRows, Join, Row, limits::INSERT_ONE_BY_ONE_MAX};
use kula_types::ClusteringKey;
use std::{cmp::Ordering, fmt, mem, ops::Bound, sync::OnceLock};

/// Invariant: keys strictly ascend.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    form: Form<K, V>,
}

#[derive(Clone)]
enum Form<K, V> {
    Decoded(Vec<(K, V)>),
    Encoded(Box<Lazy<K, V>>),
}

#[derive(Clone)]
struct Lazy<K, V> {
    rows: EncodedRows,
    decoded: OnceLock<Vec<(K, V)>>,
    decode: fn(&EncodedRows) -> Vec<(K, V)>,
}

impl From<EncodedRows> for SortedMap<ClusteringKey, Row> {
    fn from(rows: EncodedRows) -> Self {
        SortedMap {
            form: Form::Encoded(Box::new(Lazy { rows, decoded: OnceLock::new(), decode: EncodedRows::decode })),
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        match self.encoded().zip(other.encoded()) {
            // Every row has exactly one encoding.
            Some((mine, theirs)) => mine.bytes() == theirs.bytes(),
            None => self.len() == other.len() && self.as_slice() == other.as_slice(),
        }
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SortedMap").field("entries", &self.as_slice()).finish()
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap::new()
    }
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        SortedMap { form: Form::Decoded(Vec::new()) }
    }

    const fn of(entries: Vec<(K, V)>) -> Self {
        SortedMap { form: Form::Decoded(entries) }
    }

    pub fn encoded(&self) -> Option<&EncodedRows> {
        match &self.form {
            Form::Decoded(_) => None,
            Form::Encoded(lazy) => Some(&lazy.rows),
        }
    }

    /// The entries, or none if they are encoded. For callers that look for dots, which encoded rows lack.
    pub fn unless_encoded(&self) -> &[(K, V)] {
        match &self.form {
            Form::Decoded(entries) => entries,
            Form::Encoded(_) => &[],
        }
    }

    fn entries_mut(&mut self) -> &mut Vec<(K, V)> {
        if let Form::Encoded(lazy) = &mut self.form {
            self.form = Form::Decoded(lazy.decoded.take().unwrap_or_else(|| (lazy.decode)(&lazy.rows)));
        }
        match &mut self.form {
            Form::Decoded(entries) => entries,
            Form::Encoded(_) => unreachable!("the rows were just decoded"),
        }
    }

    /// A map of one entry, allocated exactly.
    pub fn one(key: K, value: V) -> Self {
        SortedMap::of(vec![(key, value)])
    }

    pub fn len(&self) -> usize {
        self.encoded().map_or(self.unless_encoded().len(), EncodedRows::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Entries the vector holds room for.
    pub fn capacity(&self) -> usize {
        match &self.form {
            Form::Decoded(entries) => entries.capacity(),
            Form::Encoded(lazy) => lazy.rows.len(),
        }
    }

    pub fn as_slice(&self) -> &[(K, V)] {
        match &self.form {
            Form::Decoded(entries) => entries,
            Form::Encoded(lazy) => lazy.decoded.get_or_init(|| (lazy.decode)(&lazy.rows)),
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + ExactSizeIterator {
        self.as_slice().iter().map(|(key, value)| (key, value))
    }

    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> + ExactSizeIterator {
        self.entries_mut().iter_mut().map(|(key, value)| (&*key, value))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator {
        self.as_slice().iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator {
        self.as_slice().iter().map(|(_, value)| value)
    }

    /// Keeps the entries for which `keep` returns true. `keep` may change the values.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.entries_mut().retain_mut(|(key, value)| keep(key, value));
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Returns None if the keys do not strictly ascend.
    pub fn from_sorted(entries: Vec<(K, V)>) -> Option<Self> {
        entries.is_sorted_by(|(left, _), (right, _)| left < right).then_some(SortedMap::of(entries))
    }

    fn find(&self, key: &K) -> Result<usize, usize> {
        self.as_slice().binary_search_by(|(mine, _)| mine.cmp(key))
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().and_then(|at| self.as_slice().get(at)).map(|(_, value)| value)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.find(key).ok()?;
        self.entries_mut().get_mut(at).map(|(_, value)| value)
    }

    pub fn contains(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// Inserts a value, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let mut before = None;
        self.merge_one(key, value, &mut |mine, theirs| before = Some(mem::replace(mine, theirs)));
        before
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.find(key).ok().map(|at| self.entries_mut().remove(at).1)
    }

    /// The value at `key`, which is first set to the default if it is missing.
    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        let at = match self.find(&key) {
            Ok(at) => at,
            Err(at) => {
                self.insert_at(at, key, V::default());
                at
            }
        };
        &mut self.entries_mut()[at].1
    }

    /// Removes the entries from `key` on and returns them.
    #[must_use]
    pub fn split_off(&mut self, key: &K) -> Self {
        let at = self.as_slice().partition_point(|(here, _)| here < key);
        // A merge splits the waiting rows of each input again and again before the first one, which needs no copy.
        if at == 0 { mem::take(self) } else { SortedMap::of(self.entries_mut().split_off(at)) }
    }

    /// The entries between two bounds.
    pub fn range(&self, from: Bound<&K>, to: Bound<&K>) -> &[(K, V)] {
        let start = match from {
            Bound::Unbounded => 0,
            Bound::Included(key) => self.as_slice().partition_point(|(mine, _)| mine < key),
            Bound::Excluded(key) => self.as_slice().partition_point(|(mine, _)| mine <= key),
        };
        let end = match to {
            Bound::Unbounded => self.len(),
            Bound::Included(key) => self.as_slice().partition_point(|(mine, _)| mine <= key),
            Bound::Excluded(key) => self.as_slice().partition_point(|(mine, _)| mine < key),
        };
        self.as_slice().get(start..end).unwrap_or_default()
    }

    /// Takes over the entries of `other`. If both maps have a key, `merge` combines the values.
    ///
    /// The key of `other` is kept where two are equal. Keys are slices of the message they arrived in, so the older
    /// message can be freed together with its last value.
    pub fn merge_with(&mut self, other: Self, mut merge: impl FnMut(&mut V, V)) {
        if self.is_empty() {
            *self = other;
        } else if other.len() <= INSERT_ONE_BY_ONE_MAX {
            for (key, value) in other {
                self.merge_one(key, value, &mut merge);
            }
        } else {
            self.merge_pass(other, &mut merge);
        }
        debug_assert!(self.unless_encoded().is_sorted_by(|(left, _), (right, _)| left < right));
    }

    fn merge_one(&mut self, key: K, value: V, merge: &mut impl FnMut(&mut V, V)) {
        if self.as_slice().last().is_some_and(|(last, _)| *last < key) {
            return self.insert_at(self.len(), key, value);
        }
        match self.find(&key) {
            Ok(at) => {
                let entry = &mut self.entries_mut()[at];
                entry.0 = key;
                merge(&mut entry.1, value);
            }
            Err(at) => self.insert_at(at, key, value),
        }
    }

    fn merge_pass(&mut self, other: Self, merge: &mut impl FnMut(&mut V, V)) {
        let mut merged = Vec::with_capacity(self.len().max(other.len()));
        let mut mine = mem::take(self).into_iter().peekable();
        let mut theirs = other.into_iter().peekable();
        loop {
            let order = match (mine.peek(), theirs.peek()) {
                (Some((left, _)), Some((right, _))) => left.cmp(right),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => break,
            };
            match order {
                Ordering::Less => merged.extend(mine.next()),
                Ordering::Greater => merged.extend(theirs.next()),
                Ordering::Equal => {
                    if let (Some((_, mut value)), Some((key, arriving))) = (mine.next(), theirs.next()) {
                        merge(&mut value, arriving);
                        merged.push((key, value));
                    }
                }
            }
        }
        *self = SortedMap::of(merged);
    }

    fn insert_at(&mut self, at: usize, key: K, value: V) {
        // The first few entries are allocated exactly: most rows have one cell, most partitions one row.
        if self.len() == self.capacity() && self.len() < 4 {
            self.entries_mut().reserve_exact(1);
        }
        self.entries_mut().insert(at, (key, value));
    }
}

/// Maps join key by key. A join of encoded rows may leave out what it hides, as compaction does.
impl<K: Ord, V: Join> Join for SortedMap<K, V> {
    fn join(&mut self, other: Self) {
        if let Form::Encoded(mine) = &mut self.form
            && let Some(rows) = other.encoded().and_then(|theirs| mine.rows.join(theirs))
        {
            (mine.rows, mine.decoded) = (rows, OnceLock::new());
        } else {
            self.merge_with(other, V::join);
        }
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(mut self) -> Self::IntoIter {
        mem::take(self.entries_mut()).into_iter()
    }
}

/// If two entries have the same key, the later one wins.
impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SortedMap::new();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(keys: impl IntoIterator<Item = u32>) -> SortedMap<u32, Vec<u32>> {
        keys.into_iter().map(|key| (key, vec![key])).collect()
    }

    #[test]
    fn a_merge_in_one_pass_equals_a_merge_one_by_one() {
        for (left, right) in [(0..0, 0..40), (0..40, 0..0), (0..40, 20..60), (30..60, 0..40), (0..10, 10..30)] {
            let mut passed = map(left.clone().step_by(2));
            passed.merge_with(map(right.clone().step_by(3)), |mine, theirs| mine.extend(theirs));
            let mut single = map(left.clone().step_by(2));
            for (key, value) in map(right.step_by(3)) {
                single.merge_with(SortedMap::one(key, value), |mine, theirs| mine.extend(theirs));
            }
            assert_eq!(passed, single, "{left:?}");
        }
    }

    #[test]
    fn ranges_keep_their_bounds() {
        let map = map([1, 3, 5, 7]);
        let keys = |from, to| map.range(from, to).iter().map(|(key, _)| *key).collect::<Vec<_>>();
        assert_eq!(keys(Bound::Included(&3), Bound::Excluded(&7)), [3, 5]);
        assert_eq!(keys(Bound::Excluded(&3), Bound::Included(&7)), [5, 7]);
        assert_eq!(keys(Bound::Unbounded, Bound::Included(&0)), [] as [u32; 0]);
        assert_eq!(keys(Bound::Included(&6), Bound::Excluded(&2)), [] as [u32; 0]);
        assert_eq!(keys(Bound::Unbounded, Bound::Unbounded), [1, 3, 5, 7]);
    }

    #[test]
    fn unsorted_or_doubled_entries_are_no_map() {
        assert!(SortedMap::from_sorted(vec![(1, ()), (2, ())]).is_some());
        assert!(SortedMap::from_sorted(vec![(2, ()), (1, ())]).is_none());
        assert!(SortedMap::from_sorted(vec![(1, ()), (1, ())]).is_none());
    }
}
