//! Integers of variable length, as vectors and durations have them: the leading 1 bits of the first byte say how many
//! bytes follow, and the rest is the number, big-endian.

/// Takes a number from the front; none if the bytes end too early.
pub(crate) fn take(bytes: &mut &[u8]) -> Option<u64> {
    let (first, rest) = bytes.split_first()?;
    let more = usize::try_from(first.leading_ones()).ok()?;
    let (tail, rest) = rest.split_at_checked(more)?;
    *bytes = rest;
    let first = if more == 8 { 0 } else { u64::from(first & (0xFF >> more)) };
    Some(tail.iter().fold(first, |number, byte| number << 8 | u64::from(*byte)))
}

/// Appends a number in the fewest bytes.
pub(crate) fn put(number: u64, out: &mut Vec<u8>) {
    let bytes = number.to_be_bytes();
    // The first byte has room for 7 bits of the number, and for one less with each byte that follows.
    let more = (0..8).find(|more| number >> (7 + 7 * more) == 0).unwrap_or(8);
    let ones = !(0xFF_u16 >> more).to_be_bytes()[1];
    let head = if more == 8 { 0 } else { bytes[7 - more] };
    out.push(ones | head);
    out.extend_from_slice(&bytes[8 - more..]);
}

/// A signed number from one in which small negative numbers are small too.
pub(crate) fn from_zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

pub(crate) fn to_zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_number_comes_back(number in any::<u64>(), shift in 0u32..64) {
            let number = number >> shift;
            let mut bytes = Vec::new();
            put(number, &mut bytes);
            let mut rest = &bytes[..];
            prop_assert_eq!(take(&mut rest), Some(number));
            prop_assert!(rest.is_empty());
            prop_assert_eq!(to_zigzag(from_zigzag(number)), number);
        }
    }

    #[test]
    fn the_bytes_are_those_of_cassandra() {
        let bytes = |number| {
            let mut bytes = Vec::new();
            put(number, &mut bytes);
            bytes
        };
        assert_eq!(bytes(0x7F), [0x7F]);
        assert_eq!(bytes(0x80), [0x80, 0x80]);
        assert_eq!(bytes(256_000), [0xC3, 0xE8, 0x00]);
        assert_eq!(bytes(u64::MAX), [0xFF; 9]);
        assert_eq!(take(&mut &[0xC3, 0xE8][..]), None);
    }
}
