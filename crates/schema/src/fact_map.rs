//! A map by 128-bit hashes whose clones share memory, so that a new version of a schema copies and compares only the
//! buckets that it changes.

use crate::{KeyspaceId, ids::TypeId};
use kula_types::TableId;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The id of a keyspace, a table or a type. Each kind has its own hash domain, so the bytes alone identify a fact.
pub(crate) type FactId = [u8; 16];

pub(crate) trait Key: Copy + Ord {
    fn bytes(self) -> FactId;
}

/// The buckets by the first byte of their keys. Invariant: each is sorted, and none is empty.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct FactMap<K, V>(Arc<BTreeMap<u8, Bucket<K, V>>>);

type Bucket<K, V> = Arc<Vec<(K, V)>>;

impl<K: Key, V: Clone + PartialEq> FactMap<K, V> {
    pub fn get(&self, key: &K) -> Option<&V> {
        self.at_or_before(*key).filter(|(found, _)| *found == key).map(|(_, value)| value)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The last entry up to `key` among those with the same first byte.
    pub fn at_or_before(&self, key: K) -> Option<(&K, &V)> {
        let bucket = self.0.get(&key.bytes()[0])?;
        bucket[..bucket.partition_point(|(found, _)| *found <= key)].last().map(|(key, value)| (key, value))
    }

    pub fn insert(&mut self, key: K, value: V) {
        if self.get(&key) == Some(&value) {
            return;
        }
        let bucket = Arc::make_mut(Arc::make_mut(&mut self.0).entry(key.bytes()[0]).or_default());
        match bucket.binary_search_by_key(&key, |(found, _)| *found) {
            Ok(position) => bucket[position].1 = value,
            Err(position) => {
                bucket.reserve_exact(1);
                bucket.insert(position, (key, value));
            }
        }
    }

    /// Inserts a value, or joins it into the one that is there.
    pub fn join(&mut self, key: K, theirs: &V, join: impl FnOnce(&mut V, V)) {
        let mut joined = self.get(&key).unwrap_or(theirs).clone();
        join(&mut joined, theirs.clone());
        self.insert(key, joined);
    }

    pub fn remove(&mut self, key: &K) {
        if self.contains_key(key) {
            let buckets = Arc::make_mut(&mut self.0);
            let bucket = Arc::make_mut(buckets.entry(key.bytes()[0]).or_default());
            bucket.retain(|(found, _)| found != key);
            if bucket.is_empty() {
                buckets.remove(&key.bytes()[0]);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.0.values().map(|bucket| bucket.len()).sum()
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.values().flat_map(|bucket| bucket.iter().map(|(key, value)| (key, value)))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys whose values differ, or that only one of the maps has.
    pub fn differences(&self, other: &Self) -> Vec<FactId> {
        let mut found = Vec::new();
        if Arc::ptr_eq(&self.0, &other.0) {
            return found;
        }
        for first in self.0.keys().chain(other.0.keys().filter(|first| !self.0.contains_key(first))) {
            let [mut own, mut theirs] = [self, other].map(|map| map.0.get(first).map_or(&[][..], |bucket| &bucket[..]));
            if std::ptr::eq(own, theirs) {
                continue;
            }
            while let Some(key) = own.first().into_iter().chain(theirs.first()).map(|(key, _)| *key).min() {
                if take_first(&mut own, key) != take_first(&mut theirs, key) {
                    found.push(key.bytes());
                }
            }
        }
        found
    }
}

/// Takes the first entry if it has this key.
fn take_first<'a, K: Key, V>(entries: &mut &'a [(K, V)], key: K) -> Option<&'a V> {
    let ((_, value), rest) = entries.split_first().filter(|((first, _), _)| *first == key)?;
    *entries = rest;
    Some(value)
}

impl<K, V> Default for FactMap<K, V> {
    fn default() -> Self {
        FactMap(Arc::default())
    }
}

impl<K: Key, V: Clone + PartialEq> FromIterator<(K, V)> for FactMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = FactMap::default();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: Key + fmt::Debug, V: Clone + PartialEq + fmt::Debug> fmt::Debug for FactMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Key for FactId {
    fn bytes(self) -> FactId {
        self
    }
}

impl Key for KeyspaceId {
    fn bytes(self) -> FactId {
        self.0
    }
}

impl Key for TableId {
    fn bytes(self) -> FactId {
        self.0
    }
}

impl Key for TypeId {
    fn bytes(self) -> FactId {
        self.0
    }
}
