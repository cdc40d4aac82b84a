//! The start of the next page of a `SELECT`. The bytes are docs/format/paging-state.md:
#![doc = include_str!("../../../../docs/format/paging-state.md")]

use crate::refusal::{Reason, Refusal};
use bytes::{Buf, BufMut};
use kula_coordinator::ScanPosition;
use kula_types::{ClusteringKey, PartitionKey, Token, limits::KEY_BYTES_MAX};
use std::ops::Bound;

/// All that a page must know of the pages before.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    /// Rows shown so far, for `LIMIT`. Like the next field it stops at `u32::MAX`, which is above every limit.
    pub rows: u32,
    /// Rows shown of the partition within which `next` lies, for `PER PARTITION LIMIT`.
    pub rows_of_partition: u32,
    /// In a statement that reads backwards, the bound within a partition is an upper one.
    pub next: ScanPosition,
    /// Whether a page has given up sorting a partition for a view, so that later ones do not try.
    pub is_too_wide: bool,
}

/// The bytes are no position, or one that the statement cannot have made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the bytes are no position of a page")]
pub struct NoPosition;

const VERSION: u8 = 1;
const VERSION_TOO_WIDE: u8 = 2;

mod kind {
    pub const AT_TOKEN: u8 = 0;
    pub const AFTER_PARTITION: u8 = 1;
    pub const AT_PARTITION: u8 = 2;
    pub const AT_ROW: u8 = 3;
    pub const AFTER_ROW: u8 = 4;
}

impl Position {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![if self.is_too_wide { VERSION_TOO_WIDE } else { VERSION }];
        out.put_u32(self.rows);
        out.put_u32(self.rows_of_partition);
        let (kind, key, row) = match &self.next {
            ScanPosition::From(token) => {
                out.put_u8(kind::AT_TOKEN);
                out.put_i64(token.0);
                return out;
            }
            ScanPosition::After(key) => (kind::AFTER_PARTITION, key, None),
            ScanPosition::Within { key, from: Bound::Unbounded } => (kind::AT_PARTITION, key, None),
            ScanPosition::Within { key, from: Bound::Included(row) } => (kind::AT_ROW, key, Some(row)),
            ScanPosition::Within { key, from: Bound::Excluded(row) } => (kind::AFTER_ROW, key, Some(row)),
        };
        out.put_u8(kind);
        for bytes in [key.as_bytes()].into_iter().chain(row.map(ClusteringKey::as_bytes)) {
            out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            out.put_slice(bytes);
        }
        out
    }

    /// Takes any bytes. Those that it accepts are exactly what `encode` gives.
    pub fn decode(mut bytes: &[u8]) -> Result<Position, NoPosition> {
        let rest = &mut bytes;
        let is_too_wide = match rest.try_get_u8()? {
            VERSION => false,
            VERSION_TOO_WIDE => true,
            _ => return Err(NoPosition),
        };
        let (rows, rows_of_partition) = (rest.try_get_u32()?, rest.try_get_u32()?);
        let next = match rest.try_get_u8()? {
            kind::AT_TOKEN => ScanPosition::From(Token(rest.try_get_i64()?)),
            kind::AFTER_PARTITION => ScanPosition::After(partition(rest)?),
            kind::AT_PARTITION => ScanPosition::Within { key: partition(rest)?, from: Bound::Unbounded },
            kind::AT_ROW => ScanPosition::Within { key: partition(rest)?, from: Bound::Included(row(rest)?) },
            kind::AFTER_ROW => ScanPosition::Within { key: partition(rest)?, from: Bound::Excluded(row(rest)?) },
            _ => return Err(NoPosition),
        };
        if rest.is_empty() { Ok(Position { rows, rows_of_partition, next, is_too_wide }) } else { Err(NoPosition) }
    }
}

fn partition(rest: &mut &[u8]) -> Result<PartitionKey, NoPosition> {
    key(rest).map(PartitionKey::copy_from)
}

fn row(rest: &mut &[u8]) -> Result<ClusteringKey, NoPosition> {
    key(rest).map(ClusteringKey::copy_from)
}

fn key<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], NoPosition> {
    let length = usize::try_from(rest.try_get_u32()?).unwrap_or(usize::MAX);
    rest.split_off(..length).filter(|_| length <= KEY_BYTES_MAX).ok_or(NoPosition)
}

impl From<bytes::TryGetError> for NoPosition {
    fn from(_: bytes::TryGetError) -> Self {
        NoPosition
    }
}

impl From<NoPosition> for Refusal {
    fn from(NoPosition: NoPosition) -> Self {
        Reason::rule("the paging state", "is not one of this statement; begin again with the first page").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn position() -> impl Strategy<Value = Position> {
        let key = || vec(any::<u8>(), 0..9).prop_map(|key| PartitionKey(key.into()));
        let row = || vec(any::<u8>(), 0..9).prop_map(|row| ClusteringKey(row.into()));
        let from =
            prop_oneof![Just(Bound::Unbounded), row().prop_map(Bound::Included), row().prop_map(Bound::Excluded)];
        let next = prop_oneof![
            any::<i64>().prop_map(|token| ScanPosition::From(Token(token))),
            key().prop_map(ScanPosition::After),
            (key(), from).prop_map(|(key, from)| ScanPosition::Within { key, from }),
        ];
        (any::<u32>(), any::<u32>(), next, any::<bool>()).prop_map(|(rows, rows_of_partition, next, is_too_wide)| {
            Position { is_too_wide, rows, rows_of_partition, next }
        })
    }

    #[test]
    fn golden_bytes() {
        let from = Bound::Excluded(ClusteringKey::copy_from(b"row"));
        let next = ScanPosition::Within { key: PartitionKey::copy_from(b"ada"), from };
        let position = Position { rows: 5_000, rows_of_partition: 7, next, is_too_wide: false };
        let bytes = position.encode();
        assert_eq!(Position { is_too_wide: true, ..position }.encode(), [&[2], &bytes[1..]].concat());
        assert_eq!(bytes, b"\x01\0\0\x13\x88\0\0\0\x07\x04\0\0\0\x03ada\0\0\0\x03row");
    }

    proptest! {
        #[test]
        fn a_position_reads_back_and_no_part_of_it_does(position in position()) {
            let bytes = position.encode();
            prop_assert_eq!(Position::decode(&bytes), Ok(position));
            prop_assert!((0..bytes.len()).all(|end| Position::decode(&bytes[..end]).is_err()));
            prop_assert_eq!(Position::decode(&[&bytes[..], &[0]].concat()), Err(NoPosition));
        }
    }
}
