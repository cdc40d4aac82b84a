//! Numbers of any length: varint and decimal.

use crate::{Native, Type, ValueError, limits};
use num_bigint::{BigInt, Sign};
use std::{cmp::Ordering, fmt, str::FromStr};

/// The fewest bytes of the same two's complement number.
pub(crate) fn shortest(mut value: &[u8]) -> &[u8] {
    while let [first, second, ..] = value
        && (*first == 0 && *second < 0x80 || *first == 0xFF && *second >= 0x80)
    {
        value = &value[1..];
    }
    value
}

/// The order of two varints that are not empty.
pub(crate) fn compare_varints(a: &[u8], b: &[u8]) -> Ordering {
    let (a, b) = (shortest(a), shortest(b));
    let is_negative = |value: &[u8]| value.first().is_some_and(|first| *first >= 0x80);
    match (is_negative(a), is_negative(b)) {
        (false, false) => a.len().cmp(&b.len()).then_with(|| a.cmp(b)),
        (true, true) => b.len().cmp(&a.len()).then_with(|| a.cmp(b)),
        (a, b) => b.cmp(&a),
    }
}

/// A decimal number: `unscaled` × 10^−`scale`. 1.0 and 1.00 are different decimals of the same value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decimal {
    pub unscaled: BigInt,
    pub scale: i32,
}

/// The value of a decimal, in one form: sign × 0.`digits` × 10^`exponent`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Magnitude {
    pub sign: Sign,
    pub exponent: i64,
    /// The digits as ASCII, without zeros at either end. Empty for 0.
    pub digits: Vec<u8>,
}

impl Decimal {
    /// From the bytes of a value that was checked; none if they are too few.
    pub(crate) fn from_bytes(value: &[u8]) -> Option<Decimal> {
        let (scale, unscaled) = value.split_first_chunk()?;
        Some(Decimal { scale: i32::from_be_bytes(*scale), unscaled: BigInt::from_signed_bytes_be(unscaled) })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.scale.to_be_bytes().to_vec();
        bytes.extend_from_slice(&self.unscaled.to_signed_bytes_be());
        bytes
    }

    pub(crate) fn magnitude(&self) -> Magnitude {
        let mut digits = self.unscaled.magnitude().to_string().into_bytes();
        let exponent = digits.len() as i64 - i64::from(self.scale);
        let len = digits.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1);
        digits.truncate(len);
        match self.unscaled.sign() {
            Sign::NoSign => Magnitude { sign: Sign::NoSign, exponent: 0, digits },
            sign => Magnitude { sign, exponent, digits },
        }
    }
}

impl Magnitude {
    /// Trailing zeros that a decimal of this value needs, because no scale is low enough; none past their bound.
    pub(crate) fn missing_zeros(&self) -> Option<usize> {
        let scale = self.digits.len() as i64 - self.exponent;
        let missing = i64::from(i32::MIN).saturating_sub(scale).max(0);
        usize::try_from(missing).ok().filter(|zeros| *zeros <= limits::KEY_DECIMAL_ZEROS_MAX)
    }

    /// The decimal with the lowest scale that has this value; none if no scale fits, or only with more trailing zeros than a
    /// key may stand for.
    pub(crate) fn decimal(&self) -> Option<Decimal> {
        let zeros = self.missing_zeros()?;
        let scale = i32::try_from((self.digits.len() + zeros) as i64 - self.exponent).ok()?;
        let mut digits = self.digits.clone();
        digits.resize(digits.len() + zeros, b'0');
        let unscaled = match self.sign {
            Sign::NoSign => BigInt::ZERO,
            Sign::Plus => BigInt::parse_bytes(&digits, 10)?,
            Sign::Minus => -BigInt::parse_bytes(&digits, 10)?,
        };
        Some(Decimal { unscaled, scale })
    }
}

impl PartialOrd for Magnitude {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Magnitude {
    fn cmp(&self, other: &Self) -> Ordering {
        let larger = || self.exponent.cmp(&other.exponent).then_with(|| self.digits.cmp(&other.digits));
        self.sign.cmp(&other.sign).then_with(|| match self.sign {
            Sign::Minus => larger().reverse(),
            Sign::NoSign | Sign::Plus => larger(),
        })
    }
}

const EXPECTED: &str = "a decimal such as 1.5 or 2e-3";

impl FromStr for Decimal {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Decimal, ValueError> {
        let error = || ValueError::text(&Type::Native(Native::Decimal), EXPECTED, text);
        let (number, exponent) = match text.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i64>().map_err(|_| error())?),
            None => (text, 0),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if fraction.starts_with(['+', '-']) || fraction.contains('_') {
            return Err(error());
        }
        let unscaled = integer(&format!("{whole}{fraction}")).ok_or_else(error)?;
        let scale = (fraction.len() as i64).checked_sub(exponent).and_then(|scale| i32::try_from(scale).ok());
        Ok(Decimal { unscaled, scale: scale.ok_or_else(error)? })
    }
}

/// As a plain number, or with an exponent if that would take many zeros.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.unscaled.magnitude().to_string();
        let sign = if self.unscaled.sign() == Sign::Minus { "-" } else { "" };
        let scale = i64::from(self.scale);
        let zeros = scale - digits.len() as i64;
        if scale < 0 || zeros > limits::DECIMAL_ZEROS_MAX {
            return write!(f, "{sign}{digits}e{}", -scale);
        }
        match usize::try_from(scale) {
            Ok(0) | Err(_) => write!(f, "{sign}{digits}"),
            Ok(scale) => {
                let digits = format!("{digits:0>width$}", width = scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                write!(f, "{sign}{whole}.{fraction}")
            }
        }
    }
}

/// An integer of bounded length from its decimal digits.
pub(crate) fn integer(text: &str) -> Option<BigInt> {
    // 2.4 digits a byte, with room for leading zeros.
    let is_short = text.len() <= 3 * limits::NUMBER_BYTES_MAX && !text.contains('_');
    let number: BigInt = is_short.then(|| text.parse().ok())??;
    (number.bits() < 8 * limits::NUMBER_BYTES_MAX as u64).then_some(number)
}
