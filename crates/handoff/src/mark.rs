//! The mark by which an owner tells a guest from an ordinary hint (`docs/format/hint-log.md`).
//!
//! The mark stands in front of the mutation, so it goes wherever the hint is passed on. Only a coordinator sets it: a hint
//! that a leaving node hands over is stored like a guest, but is not the last copy of its write.

use bytes::Bytes;

/// No version of a mutation has this number.
const MARK: u8 = 0xff;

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
