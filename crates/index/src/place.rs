//! The places of rows and partitions as keys that sort in the order of a scan. Candidates travel as such keys, so the
//! pages of replicas are joined as those of any scan.
//!
//! A key is the partition key, a tag, and for a row its clustering key and another tag. Both keys have FF after each zero,
//! and end with two zeros.

use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, Token};

/// A candidate, or a position between candidates. The variants of one partition are in ascending order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    /// Before all partitions of a token.
    Token,
    Before(PartitionKey),
    Partition(PartitionKey),
    BeforeRow(PartitionKey, ClusteringKey),
    Row(PartitionKey, ClusteringKey),
    After(PartitionKey),
}

pub(crate) const BEFORE: u8 = 0;
pub(crate) const AT: u8 = 1;
pub(crate) const WITHIN: u8 = 2;
pub(crate) const AFTER: u8 = 3;

pub(crate) fn put(bytes: &[u8], tag: u8, out: &mut Vec<u8>) {
    out.reserve(bytes.len() + 3);
    for byte in bytes {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out.extend_from_slice(&[0, 0, tag]);
}

pub(crate) fn take(rest: &mut &[u8]) -> Option<(Vec<u8>, u8)> {
    let mut bytes = Vec::new();
    loop {
        let zero = rest.iter().position(|byte| *byte == 0)?;
        bytes.extend_from_slice(rest.split_off(..zero)?);
        match rest.split_off(..2)? {
            [0, 0] => return Some((bytes, *rest.split_off_first()?)),
            [0, 0xff] => bytes.push(0),
            _ => return None,
        }
    }
}

/// Appends the key of `Place::Row`, or without a row that of `Place::Partition`.
pub fn put_place(key: &[u8], row: Option<&[u8]>, out: &mut Vec<u8>) {
    put(key, if row.is_some() { WITHIN } else { AT }, out);
    row.into_iter().for_each(|row| put(row, AT, out));
}

impl Place {
    /// The key of this place in the partition with this token.
    pub fn at(&self, token: Token) -> DecoratedKey {
        let mut out = Vec::new();
        match self {
            Place::Token => {}
            Place::Before(key) => put(key.as_bytes(), BEFORE, &mut out),
            Place::Partition(key) => put_place(key.as_bytes(), None, &mut out),
            Place::BeforeRow(key, row) => {
                put(key.as_bytes(), WITHIN, &mut out);
                put(row.as_bytes(), BEFORE, &mut out);
            }
            Place::Row(key, row) => put_place(key.as_bytes(), Some(row.as_bytes()), &mut out),
            Place::After(key) => put(key.as_bytes(), AFTER, &mut out),
        }
        DecoratedKey::new(token, PartitionKey(out.into()))
    }

    /// The place with which a key begins; None if it begins with none.
    pub fn of(key: &DecoratedKey) -> Option<Place> {
        let rest = &mut key.key.as_bytes();
        if rest.is_empty() {
            return Some(Place::Token);
        }
        let (key, tag) = take(rest)?;
        let key = PartitionKey(key.into());
        Some(match tag {
            BEFORE => Place::Before(key),
            AT => Place::Partition(key),
            AFTER => Place::After(key),
            WITHIN => match take(rest)? {
                (row, BEFORE) => Place::BeforeRow(key, ClusteringKey(row.into())),
                (row, AT) => Place::Row(key, ClusteringKey(row.into())),
                _ => return None,
            },
            _ => return None,
        })
    }

    pub fn key(&self) -> Option<&PartitionKey> {
        match self {
            Place::Token => None,
            Place::Before(key) | Place::Partition(key) | Place::After(key) => Some(key),
            Place::BeforeRow(key, _) | Place::Row(key, _) => Some(key),
        }
    }
}
