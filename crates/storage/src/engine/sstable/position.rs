//! Positions in a table as byte strings, which sort bytewise in the table's order, and the short separators between
//! them.
//!
//! A position consists of the token (eight bytes, in an order-preserving form), the partition key with each 00 escaped
//! as 00 FF, a closing 00, and for a row 01 and the clustering key. Where a range of rows begins or ends is a position
//! like that of a row. The position of a partition's header ends after the closing 00. Because no FF follows a closing
//! 00, a key sorts before its extensions, and a header before its rows.
//!
//! The *separator* of two successive blocks is the shortest byte string that is above all positions of the first and
//! not above any of the second. Between partitions it usually has two to four bytes, because tokens are random.

use kula_types::{ClusteringKey, DecoratedKey, Token};
use std::ops::Bound;

/// Appends the position of a partition's header, which is the partition's lowest.
pub(super) fn put_partition(out: &mut Vec<u8>, token: Token, key: &[u8]) {
    out.extend_from_slice(&token.to_ordered_bytes());
    for part in key.split_inclusive(|byte| *byte == 0) {
        out.extend_from_slice(part);
        if part.last() == Some(&0) {
            out.push(0xff);
        }
    }
    out.push(0);
}

/// Extends a partition's position to that of a row, or of the beginning or end of a range.
pub(super) fn put_row(out: &mut Vec<u8>, clustering: &[u8]) {
    out.push(1);
    out.extend_from_slice(clustering);
}

/// The clustering key of a position among the rows of a partition. `partition` is the position of its header.
pub(super) fn clustering_at(position: &[u8], partition: &[u8]) -> Option<ClusteringKey> {
    position.strip_prefix(partition)?.strip_prefix(&[1]).map(ClusteringKey::copy_from)
}

/// Appends the lowest position that a slice of a partition can have. `partition` is the position of its header.
pub(super) fn put_slice_start(out: &mut Vec<u8>, partition: &[u8], from: &Bound<ClusteringKey>) {
    out.clear();
    out.extend_from_slice(partition);
    match from {
        Bound::Included(key) | Bound::Excluded(key) => put_row(out, key.as_bytes()),
        Bound::Unbounded => {}
    }
}

/// Makes the lowest position above a slice of a partition. `partition` is the position of its header.
pub(super) fn put_slice_end(out: &mut Vec<u8>, partition: &[u8], to: &Bound<ClusteringKey>) {
    out.clear();
    out.extend_from_slice(partition);
    match to {
        Bound::Included(key) => {
            put_row(out, key.as_bytes());
            out.push(0);
        }
        Bound::Excluded(key) => put_row(out, key.as_bytes()),
        // Rows have 01 here, so this is above all rows of the partition and below the next partition.
        Bound::Unbounded => out.push(2),
    }
}

/// The lowest position that a scan can reach. None stands for the beginning of the table.
pub(super) fn scan_start(from: &Bound<DecoratedKey>) -> Option<Vec<u8>> {
    let (Bound::Included(DecoratedKey { token, key }) | Bound::Excluded(DecoratedKey { token, key })) = from else {
        return None;
    };
    let mut position = Vec::with_capacity(key.as_bytes().len() + 10);
    put_partition(&mut position, *token, key.as_bytes());
    if matches!(from, Bound::Excluded(_)) {
        // Rows have 01 here, so this is above all rows of the partition and below the next partition.
        position.push(2);
    }
    Some(position)
}

/// The shortest prefix of `first` that is above `before`.
pub(super) fn separator<'a>(before: &[u8], first: &'a [u8]) -> &'a [u8] {
    assert!(before < first, "positions are added in ascending order");
    let shared = before.iter().zip(first).take_while(|(a, b)| a == b).count();
    &first[..=shared]
}

/// The lowest token of any position at or above `separator`.
pub(super) fn lowest_token(separator: &[u8]) -> Token {
    Token::from_ordered_bytes(padded_token(separator))
}

/// The highest token of any position below `separator`.
pub(super) fn highest_token_below(separator: &[u8]) -> Token {
    let token = lowest_token(separator);
    // Only a separator longer than a token can have positions of that same token below it.
    if separator.len() > 8 { token } else { Token(token.0.saturating_sub(1)) }
}

fn padded_token(separator: &[u8]) -> [u8; 8] {
    let mut token = [0; 8];
    for (to, from) in token.iter_mut().zip(separator) {
        *to = *from;
    }
    token
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    type KeyParts = (i64, Vec<u8>, Option<Vec<u8>>);

    fn position((token, key, clustering): &KeyParts) -> Vec<u8> {
        let mut out = Vec::new();
        put_partition(&mut out, Token(*token), key);
        if let Some(clustering) = clustering {
            put_row(&mut out, clustering);
        }
        out
    }

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![Just(0u8), Just(1), Just(0xff), any::<u8>()], 0..4)
    }

    fn key_parts() -> impl Strategy<Value = KeyParts> {
        (prop_oneof![any::<i64>(), -2i64..2], bytes(), proptest::option::of(bytes()))
    }

    proptest! {
        #[test]
        fn byte_order_is_table_order(a in key_parts(), b in key_parts()) {
            prop_assert_eq!(position(&a).cmp(&position(&b)), a.cmp(&b));
        }

        #[test]
        fn a_separator_separates_and_bounds_tokens(a in key_parts(), b in key_parts()) {
            prop_assume!(a != b);
            let (low, high) = if a < b { (a, b) } else { (b, a) };
            let (before, first) = (position(&low), position(&high));
            let separator = separator(&before, &first);
            prop_assert!(before.as_slice() < separator && separator <= first.as_slice());
            prop_assert!(lowest_token(separator) <= Token(high.0));
            prop_assert!(highest_token_below(separator) >= Token(low.0));
        }
    }
}
