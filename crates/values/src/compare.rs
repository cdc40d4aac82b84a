//! The order of values: that of the rows of a partition, of the elements of a set and of the keys of a map.

use crate::{Native, Part, Type, number, parts};
use std::cmp::Ordering;

/// Compares two values of one type, which must be in their [`crate::normal`] form. An empty value comes first, and null
/// before it. The types without an order (`duration`, `counter`) are compared by their bytes, which tells whether they
/// are equal.
pub fn compare(ty: &Type, a: &[u8], b: &[u8]) -> Ordering {
    if a.is_empty() || b.is_empty() {
        return a.len().cmp(&b.len());
    }
    match ty.thawed() {
        Type::Native(native) => compare_native(*native, a, b),
        compound => {
            let (Ok(mut a_parts), Ok(mut b_parts)) = (parts(compound, a), parts(compound, b)) else { return a.cmp(b) };
            loop {
                let order = match (a_parts.next(), b_parts.next()) {
                    (Some(Ok(a)), Some(Ok(b))) => compare_parts(a, b),
                    (Some(Err(_)), _) | (_, Some(Err(_))) => return a.cmp(b),
                    (None, None) => return Ordering::Equal,
                    (a, b) => a.is_some().cmp(&b.is_some()),
                };
                if order.is_ne() {
                    return order;
                }
            }
        }
    }
}

fn compare_parts(a: Part, b: Part) -> Ordering {
    match (a.value, b.value) {
        (Some(a_value), Some(b_value)) => compare(a.ty, a_value, b_value),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

fn compare_native(native: Native, a: &[u8], b: &[u8]) -> Ordering {
    match native {
        Native::Ascii | Native::Blob | Native::Date | Native::Duration | Native::Inet | Native::Text => a.cmp(b),
        Native::Boolean => (a[0] != 0).cmp(&(b[0] != 0)),
        Native::Bigint | Native::Counter | Native::Int | Native::Smallint | Native::Time => compare_signed(a, b),
        Native::Timestamp | Native::Tinyint => compare_signed(a, b),
        Native::Decimal => match (number::Decimal::from_bytes(a), number::Decimal::from_bytes(b)) {
            (Some(a), Some(b)) => a.magnitude().cmp(&b.magnitude()),
            _ => a.cmp(b),
        },
        Native::Double | Native::Float => float_key(a).cmp(&float_key(b)),
        Native::Timeuuid => timeuuid_key(a).cmp(&timeuuid_key(b)),
        Native::Uuid => uuid_key(a).cmp(&uuid_key(b)),
        Native::Varint => number::compare_varints(a, b),
    }
}

fn compare_signed(a: &[u8], b: &[u8]) -> Ordering {
    (a[0] ^ 0x80).cmp(&(b[0] ^ 0x80)).then_with(|| a[1..].cmp(&b[1..]))
}

/// A number whose order is that of a float or double: −0 before 0, NaN last. All NaN are one.
pub(crate) fn float_key(value: &[u8]) -> u64 {
    let order = |bits: u64, sign: u64| if bits & sign == 0 { bits | sign } else { !bits & (sign | (sign - 1)) };
    match *value {
        [a, b, c, d] => {
            let number = f32::from_be_bytes([a, b, c, d]);
            order(u64::from(if number.is_nan() { f32::NAN.abs() } else { number }.to_bits()), 1 << 31)
        }
        [a, b, c, d, e, f, g, h] => {
            let number = f64::from_be_bytes([a, b, c, d, e, f, g, h]);
            order(if number.is_nan() { f64::NAN.abs() } else { number }.to_bits(), 1 << 63)
        }
        _ => 0,
    }
}

/// The first half of a UUID of version 1 as a number in the order of its time: the high, the middle and the low bits.
/// The highest 4 bits are the version.
fn in_order_of_time(half: u64) -> u64 {
    half << 48 | (half >> 16 & 0xFFFF) << 32 | half >> 32
}

fn halves(uuid: &[u8]) -> (u64, u64) {
    let (first, second) = uuid.split_at(uuid.len().min(8));
    let number = |half: &[u8]| half.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    (number(first), number(second))
}

const VERSION: u64 = 0xF000;

/// A sort key: the version, then the time for version 1 and the bytes for other versions. `uuid_of_key` is the inverse.
pub(crate) fn uuid_key(uuid: &[u8]) -> (u64, u64) {
    let (first, second) = halves(uuid);
    let key = match (first & VERSION) >> 12 {
        1 => in_order_of_time(first),
        version => version << 60 | (first >> 16) << 12 | first & 0xFFF,
    };
    (key, second)
}

pub(crate) fn uuid_of_key((key, second): (u64, u64)) -> [u8; 16] {
    let first = match key >> 60 {
        1 => in_order_of_time_back(key),
        version => (key << 4 >> 16) << 16 | version << 12 | key & 0xFFF,
    };
    (u128::from(first) << 64 | u128::from(second)).to_be_bytes()
}

fn in_order_of_time_back(key: u64) -> u64 {
    key << 32 | (key >> 32 & 0xFFFF) << 16 | key >> 48
}

/// Cassandra compares the second half of a timeuuid as signed bytes.
const SIGNS: u64 = 0x8080_8080_8080_8080;

/// A sort key: the time, then the other bytes. `timeuuid_of_key` is the inverse.
pub(crate) fn timeuuid_key(uuid: &[u8]) -> (u64, u64) {
    let (first, second) = halves(uuid);
    (in_order_of_time(first), second ^ SIGNS)
}

pub(crate) fn timeuuid_of_key((key, second): (u64, u64)) -> [u8; 16] {
    (u128::from(in_order_of_time_back(key)) << 64 | u128::from(second ^ SIGNS)).to_be_bytes()
}
