//! The mark by which an owner tells a guest from an ordinary hint (`docs/format/hint-log.md`). Cluster format 6.
//!
//! The mark stands in front of the mutation, so it goes wherever the hint is passed on. Only a coordinator sets it: a hint
//! that a leaving node hands over is stored like a guest, but is not the last copy of its write.

use bytes::Bytes;
use kula_placement::Ring;
use kula_schema::{Schema, Table};

/// No version of a mutation has this number.
const MARK: u8 = 0xff;

/// Whether the guests of a table get the mark. A node may learn of the format by its ring or by its schema first.
pub fn applies(ring: &Ring, schema: &Schema, table: &Table) -> bool {
    ring.compares_recent() || (table.takes_timestamps() && (ring.forgets_history() || schema.eras().is_some()))
}

pub fn with(mutation: &[u8]) -> Bytes {
    [&[MARK], mutation].concat().into()
}

#[inline]
pub fn is_on(hint: &[u8]) -> bool {
    hint.first() == Some(&MARK)
}

/// The mutation of a hint, whether or not it has the mark.
pub fn without(hint: &Bytes) -> Bytes {
    hint.slice(usize::from(is_on(hint))..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_is_one_byte_in_front() {
        let mutation = Bytes::from_static(&[1, 7]);
        assert_eq!(with(&mutation)[..], [0xff, 1, 7]);
        assert_eq!([without(&with(&mutation)), without(&mutation)], [&mutation; 2]);
        assert!(without(&Bytes::new()).is_empty());
    }
}
