//! `exp`, `log` and `log10` of decimals, which have more digits than a `double`.
//!
//! Each is the sum of its power series in fixed point. Spare digits absorb the errors of the terms.

use super::Function;
use kula_values::Decimal;
use num_bigint::BigInt;
use std::sync::LazyLock;

/// Significant digits of a result: those of the argument, but at least Cassandra's 32. The upper bound limits the time.
const DIGITS_MIN: u32 = 32;
const DIGITS_MAX: u32 = 64;
/// Digits after the point. The logarithm of a number near 1 begins with as many zeros as that number has digits.
const PLACES: u32 = 2 * DIGITS_MAX + 20;
/// Digits before the point of an exponent. The scale of a larger power would not fit its 32 bits.
const EXPONENT_DIGITS_MAX: i64 = 10;

static FIXED: LazyLock<Fixed> = LazyLock::new(|| {
    let fixed = Fixed { one: ten_to(PLACES), ln_10: BigInt::ZERO };
    let ln_10 = fixed.ln_of_ratio(&2.into(), &1.into()) * 3 + fixed.ln_of_ratio(&5.into(), &4.into());
    Fixed { ln_10, ..fixed }
});

/// Returns None for the logarithm of a number that is not positive, and for a power that no decimal holds.
pub(super) fn of(function: Function, argument: &Decimal) -> Option<Decimal> {
    let digits = digits_of(&argument.unscaled).clamp(DIGITS_MIN, DIGITS_MAX);
    let (fixed, places) = (&*FIXED, i64::from(PLACES));
    match function {
        Function::Exponential if argument.unscaled == BigInt::ZERO => Some(Decimal { unscaled: 1.into(), scale: 0 }),
        Function::Exponential => {
            let (mantissa, exponent) = fixed.exp(argument)?;
            rounded(mantissa, places - exponent, digits)
        }
        _ if argument.unscaled <= BigInt::ZERO => None,
        Function::Logarithm10 => rounded(fixed.ln(argument) * &fixed.one / &fixed.ln_10, places, digits),
        _ => rounded(fixed.ln(argument), places, digits),
    }
}

/// Numbers are integers that count units of the last place.
struct Fixed {
    one: BigInt,
    ln_10: BigInt,
}

impl Fixed {
    /// The number `unscaled` with `scale` digits after the point. Callers bound its size.
    fn number(&self, unscaled: &BigInt, scale: i64) -> BigInt {
        let shift = i64::from(PLACES) - scale;
        match u32::try_from(shift.abs()) {
            Ok(digits) if shift >= 0 => unscaled * ten_to(digits),
            Ok(digits) if digits <= digits_of(unscaled) => unscaled / ten_to(digits),
            _ => BigInt::ZERO,
        }
    }

    /// The logarithm of `above / below` is 2 artanh((above - below) / (above + below)).
    fn ln_of_ratio(&self, above: &BigInt, below: &BigInt) -> BigInt {
        let mut power = (above - below) * &self.one / (above + below);
        let (square, mut sum, mut odd) = (&power * &power / &self.one, BigInt::ZERO, 1_u32);
        while power != BigInt::ZERO {
            sum += &power / odd;
            (power, odd) = (power * &square / &self.one, odd + 2);
        }
        sum * 2
    }

    /// The series converges fast for a mantissa of 0.3 to 3, and a number near 1 is its own mantissa.
    fn ln(&self, number: &Decimal) -> BigInt {
        let mut scale = i64::from(digits_of(&number.unscaled));
        if self.number(&number.unscaled, scale - 1) < &self.one * 3 {
            scale -= 1;
        }
        self.ln_of_ratio(&self.number(&number.unscaled, scale), &self.one)
            + &self.ln_10 * (scale - i64::from(number.scale))
    }

    /// The power of e, as a mantissa and an exponent of 10.
    fn exp(&self, number: &Decimal) -> Option<(BigInt, i64)> {
        if i64::from(digits_of(&number.unscaled)) - i64::from(number.scale) > EXPONENT_DIGITS_MAX {
            return None;
        }
        let (number, ln_10) = (self.number(&number.unscaled, number.scale.into()), &self.ln_10);
        let (rest, mut term, mut sum, mut count) = (&number % ln_10, self.one.clone(), BigInt::ZERO, 1_u32);
        while term != BigInt::ZERO {
            sum += &term;
            (term, count) = (term * &rest / &self.one / count, count + 1);
        }
        Some((sum, (number / ln_10).try_into().ok()?))
    }
}

fn ten_to(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

fn digits_of(number: &BigInt) -> u32 {
    u32::try_from(number.magnitude().to_string().len()).unwrap_or(u32::MAX)
}

/// The nearest decimal with so many significant digits.
fn rounded(unscaled: BigInt, scale: i64, digits: u32) -> Option<Decimal> {
    if unscaled == BigInt::ZERO {
        return Some(Decimal { unscaled, scale: 0 });
    }
    let dropped = digits_of(&unscaled).saturating_sub(digits);
    let halves: BigInt = unscaled * 2 / ten_to(dropped);
    Some(Decimal { unscaled: &halves / 2 + &halves % 2, scale: (scale - i64::from(dropped)).try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Function::{Exponential, Logarithm, Logarithm10};

    fn result(function: Function, argument: &str) -> Option<Decimal> {
        of(function, &argument.parse().unwrap())
    }

    /// The expected digits are those of Python's `decimal`.
    #[test]
    fn results_have_32_right_digits() {
        for (function, argument, expected) in [
            (Exponential, "1", "2.7182818284590452353602874713527"),
            (Exponential, "-2.5", "0.082084998623898795169528674467160"),
            (Exponential, "60", "114200738981568428366295718.31448"),
            (Exponential, "1e9", "8.0029817706609725330419093743650E+434294481"),
            (Exponential, "1e-2000000000", "1.0000000000000000000000000000000"),
            (Logarithm, "2", "0.69314718055994530941723212145818"),
            (Logarithm, "0.99999999999999999999", "-1.0000000000000000000050000000000E-20"),
            (Logarithm, "1e-2000000000", "-4605170185.9880913680359829093687"),
            (Logarithm, "1", "0"),
            (Logarithm10, "2", "0.30102999566398119521373889472449"),
            (Logarithm10, "999", "2.9995654882259823086935343993045"),
            (Logarithm10, "1000", "3.0000000000000000000000000000000"),
        ] {
            assert_eq!(result(function, argument), expected.parse().ok(), "{function:?}({argument})");
        }
    }

    #[test]
    fn what_has_no_result_is_refused_at_once() {
        for (function, argument) in
            [(Logarithm, "0"), (Logarithm10, "-1"), (Exponential, "9e9"), (Exponential, "-1e2000000000")]
        {
            assert_eq!(result(function, argument), None, "{function:?}({argument})");
        }
    }
}
