//! An ordered map of partitions whose tree is searched by token alone.
//!
//! A node of a `BTreeMap` is searched from its first key on. Eleven tokens fill two cache lines where whole keys fill seven,
//! and a memtable is too large for the processor's cache. Keys that share a token have a tree of their own, so no choice of keys
//! makes a search linear. A value lies outside the tree, in one block with its key, so that the nodes are small and close together.

use kula_types::{DecoratedKey, PartitionKey, Token};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, btree_map},
    mem,
    ops::{Bound, RangeBounds},
};

/// Keys up to this length, such as a UUID, need no block of their own.
const SHORT_KEY_BYTES: usize = 23;

pub(super) struct TokenMap<V> {
    tokens: BTreeMap<Token, Box<OfToken<V>>>,
    len: usize,
}

/// The keys are copies, because the caller's may share a large buffer.
enum OfToken<V> {
    One(SmallVec<[u8; SHORT_KEY_BYTES]>, V),
    Many(BTreeMap<Box<[u8]>, V>),
}

impl<V> Default for TokenMap<V> {
    fn default() -> Self {
        TokenMap { tokens: BTreeMap::new(), len: 0 }
    }
}

impl<V> TokenMap<V> {
    /// Bytes that a partition with this key takes, if the nodes of the tree are half full.
    pub const fn entry_bytes(key: &[u8]) -> usize {
        let apart = if key.len() > SHORT_KEY_BYTES { key.len() } else { 0 };
        2 * size_of::<(Token, Box<V>)>() + size_of::<OfToken<V>>().next_multiple_of(16) + apart
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &DecoratedKey) -> Option<&V> {
        match &**self.tokens.get(&key.token)? {
            OfToken::One(held, value) => (**held == *key.key.as_bytes()).then_some(value),
            OfToken::Many(all) => all.get(key.key.as_bytes()),
        }
    }

    /// The value of a key, which is made if the key is new.
    pub fn get_or_insert_with(&mut self, token: Token, key: &[u8], make: impl FnOnce() -> V) -> &mut V {
        let make = || {
            self.len += 1;
            make()
        };
        let of_token = match self.tokens.entry(token) {
            btree_map::Entry::Vacant(place) => {
                let OfToken::One(_, value) =
                    &mut **place.insert(Box::new(OfToken::One(SmallVec::from_slice(key), make())))
                else {
                    unreachable!("just made")
                };
                return value;
            }
            btree_map::Entry::Occupied(place) => &mut **place.into_mut(),
        };
        if matches!(of_token, OfToken::One(held, _) if **held != *key)
            && let OfToken::One(held, value) = mem::replace(of_token, OfToken::Many(BTreeMap::new()))
        {
            *of_token = OfToken::Many(BTreeMap::from([(held.into_boxed_slice(), value)]));
        }
        match of_token {
            OfToken::One(_, value) => value,
            OfToken::Many(all) => all.entry(key.into()).or_insert_with(make),
        }
    }

    /// The partitions from a key on, in the order of tokens and keys.
    pub fn iter_from(&self, from: Bound<DecoratedKey>) -> impl Iterator<Item = (DecoratedKey, &V)> {
        self.entries(from).map(|(token, key, value)| (DecoratedKey::new(token, PartitionKey::copy_from(key)), value))
    }

    /// Frees the values one by one, and calls `pause` after each.
    pub fn free(self, mut pause: impl FnMut()) {
        for of_token in self.tokens {
            drop(of_token);
            pause();
        }
    }

    /// The token of each partition.
    pub fn tokens(&self) -> impl Iterator<Item = Token> {
        self.entries(Bound::Unbounded).map(|(token, ..)| token)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries(Bound::Unbounded).map(|(.., value)| value)
    }

    fn entries(&self, from: Bound<DecoratedKey>) -> impl Iterator<Item = (Token, &[u8], &V)> {
        let first = from.as_ref().map(|key| key.token);
        let first = if let Bound::Included(token) | Bound::Excluded(token) = first { token } else { Token::MIN };
        self.tokens.range(first..).flat_map(move |(token, of_token)| {
            let from = if *token == first { from.as_ref().map(|key| key.key.as_bytes()) } else { Bound::Unbounded };
            let wanted = (from, Bound::Unbounded);
            let (one, many) = match &**of_token {
                OfToken::One(key, value) => {
                    (RangeBounds::<[u8]>::contains(&wanted, &**key).then_some((&**key, value)), None)
                }
                OfToken::Many(all) => (None, Some(all.range::<[u8], _>(wanted))),
            };
            let many = many.into_iter().flatten().map(|(key, value)| (&**key, value));
            one.into_iter().chain(many).map(|(key, value)| (*token, key, value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*, sample::select};

    fn keys() -> impl Strategy<Value = DecoratedKey> {
        let tokens = select(vec![i64::MIN, -1, 0, 7, i64::MAX]);
        (tokens, prop_oneof![vec(0..3u8, 0..3), vec(Just(1), SHORT_KEY_BYTES..SHORT_KEY_BYTES + 3)])
            .prop_map(|(token, key)| DecoratedKey::new(Token(token), PartitionKey::copy_from(&key)))
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn it_is_an_ordered_map_also_of_keys_that_share_tokens(inserted in vec(keys(), 0..20), asked in keys()) {
            let (mut map, mut model) = (TokenMap::default(), BTreeMap::new());
            for key in inserted {
                *map.get_or_insert_with(key.token, key.key.as_bytes(), || 0) += 1;
                *model.entry(key).or_insert(0) += 1;
            }
            prop_assert_eq!((map.len(), map.get(&asked)), (model.len(), model.get(&asked)));
            for from in [Bound::Unbounded, Bound::Included(asked.clone()), Bound::Excluded(asked)] {
                prop_assert!(map.iter_from(from.clone()).eq(model.range((from, Bound::Unbounded)).map(|(key, value)| (key.clone(), value))));
            }
        }
    }
}
