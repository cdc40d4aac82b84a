//! Numbers of all types, converted into each other and computed with.
//!
//! Integers and decimals are exact. A result that its type cannot hold is refused and never wraps around.

use super::{Argument, Function, logarithm};
use crate::{refusal::Reason, syntax::ArithmeticOperator};
use kula_types::limits::VALUE_BYTES_MAX;
use kula_values::{Decimal, Native, Type, check, limits::NUMBER_BYTES_MAX};
use num_bigint::BigInt;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Number {
    Integer(BigInt),
    Decimal(Decimal),
    Float(f64),
}

/// Cassandra's least number of significant digits, and of digits after the point, in a quotient of decimals.
const QUOTIENT_DIGITS: i32 = 32;
/// Cassandra's greatest number of digits after the point in such a quotient.
const QUOTIENT_SCALE_MAX: i32 = 1_000;

/// The cause for which an operation has no result.
#[derive(Clone, Copy)]
enum NoResult {
    TooLong,
    DivisionByZero,
    InfiniteDecimal,
}

impl NoResult {
    fn reason(self, operation: &'static str) -> Reason {
        match self {
            NoResult::TooLong => Reason::Arithmetic { operation, problem: "the result would have too many digits" },
            NoResult::DivisionByZero => Reason::Undefined { operation, problem: "a number cannot be divided by zero" },
            NoResult::InfiniteDecimal => Reason::Undefined { operation, problem: "infinity is no decimal" },
        }
    }
}

pub(crate) fn is_number(native: Native) -> bool {
    use Native::{Bigint, Counter, Decimal, Double, Float, Int, Smallint, Tinyint, Varint};
    matches!(native, Bigint | Counter | Decimal | Double | Float | Int | Smallint | Tinyint | Varint)
}

/// The type of a sum: one that holds the numbers of both.
pub(super) fn common(a: Native, b: Native) -> Native {
    use Native::{Bigint, Decimal, Double, Float, Int, Smallint, Tinyint, Varint};
    let rank = |native| match native {
        Tinyint => (false, 1),
        Smallint => (false, 2),
        Int => (false, 4),
        Varint => (false, 16),
        Float => (true, 4),
        Double => (true, 8),
        Decimal => (true, 16),
        // `bigint` and `counter`.
        _ => (false, 8),
    };
    let ((a_is_fraction, a), (b_is_fraction, b)) = (rank(a), rank(b));
    match (a_is_fraction || b_is_fraction, a.max(b)) {
        (true, ..=4) => Float,
        (true, 5..=8) => Double,
        (true, _) => Decimal,
        (false, 1) => Tinyint,
        (false, 2) => Smallint,
        (false, 4) => Int,
        (false, 16) => Varint,
        (false, _) => Bigint,
    }
}

impl Number {
    /// Returns None if the value is empty or not numeric.
    pub(crate) fn read(argument: &Argument) -> Option<Number> {
        let Type::Native(native) = argument.ty.thawed() else { return None };
        let value = &argument.value[..];
        match native {
            _ if value.is_empty() => None,
            Native::Float => Some(Number::Float(f32::from_be_bytes(value.try_into().ok()?).into())),
            Native::Double => Some(Number::Float(f64::from_be_bytes(value.try_into().ok()?))),
            Native::Decimal => {
                let (scale, unscaled) = value.split_first_chunk()?;
                let unscaled = BigInt::from_signed_bytes_be(unscaled);
                Some(Number::Decimal(Decimal { scale: i32::from_be_bytes(*scale), unscaled }))
            }
            native if is_number(*native) => Some(Number::Integer(BigInt::from_signed_bytes_be(value))),
            _ => None,
        }
    }

    /// The bytes of the number as a value of this type. Fractions are cut off where the type has none.
    pub(crate) fn write(&self, ty: &Type, operation: &'static str) -> Result<Vec<u8>, Reason> {
        let Type::Native(native) = ty.thawed() else { unreachable!("{ty} is no type of numbers") };
        let error = |problem| Reason::Arithmetic { operation, problem };
        let value = match native {
            Native::Double => self.float().to_be_bytes().to_vec(),
            Native::Float => single(self.float()).to_be_bytes().to_vec(),
            Native::Decimal => self.decimal().ok_or_else(|| error("the result is no number"))?.to_bytes(),
            native => {
                let integer = self.integer().ok_or_else(|| error("the result is no number"))?.to_signed_bytes_be();
                match native.value_len() {
                    None => integer,
                    Some(len) if integer.len() <= len => {
                        let sign = if integer[0] >= 0x80 { 0xFF } else { 0 };
                        let mut value = vec![sign; len - integer.len()];
                        value.extend(integer);
                        value
                    }
                    Some(_) => return Err(error("the result does not fit its type")),
                }
            }
        };
        check(ty, &value).map_err(|_| NoResult::TooLong.reason(operation))?;
        Ok(value)
    }

    /// By way of the text, which is rounded as numbers in statements are.
    fn float(&self) -> f64 {
        match self {
            Number::Float(float) => *float,
            Number::Integer(integer) => integer.to_string().parse().unwrap_or(f64::NAN),
            Number::Decimal(decimal) => decimal.to_string().parse().unwrap_or(f64::NAN),
        }
    }

    /// Returns None for NaN and the infinities.
    fn decimal(&self) -> Option<Decimal> {
        match self {
            Number::Float(float) => format!("{float:?}").parse().ok(),
            Number::Integer(integer) => Some(Decimal { unscaled: integer.clone(), scale: 0 }),
            Number::Decimal(decimal) => Some(decimal.clone()),
        }
    }

    /// The integer part. None for NaN, the infinities, and numbers with too many digits.
    fn integer(&self) -> Option<BigInt> {
        match self {
            Number::Float(float) => format!("{:.0}", float.trunc()).parse().ok(),
            Number::Integer(integer) => Some(integer.clone()),
            Number::Decimal(Decimal { unscaled, scale }) => match scale {
                ..0 => Some(unscaled * power_of_ten(scale.unsigned_abs())?),
                // Each number of so many digits is less than the power.
                _ => Some(power_of_ten(scale.unsigned_abs()).map_or(BigInt::ZERO, |power| unscaled / power)),
            },
        }
    }

    pub(crate) fn compute(&self, operator: ArithmeticOperator, other: &Number, ty: &Type) -> Result<Number, Reason> {
        use ArithmeticOperator::{Add, Divide, Multiply, Remainder, Subtract};
        let error = |cause: NoResult| cause.reason(name(operator));
        match ty.thawed() {
            Type::Native(Native::Double | Native::Float) => {
                let (a, b) = (self.float(), other.float());
                Ok(Number::Float(match operator {
                    Add => a + b,
                    Subtract => a - b,
                    Multiply => a * b,
                    Divide => a / b,
                    Remainder => a % b,
                }))
            }
            Type::Native(Native::Decimal) => {
                let (a, b) = (self.decimal(), other.decimal());
                let (Some(a), Some(b)) = (a, b) else { return Err(error(NoResult::InfiniteDecimal)) };
                of_decimals(&a, operator, &b).map(Number::Decimal).map_err(error)
            }
            _ => {
                let (Some(a), Some(b)) = (self.integer(), other.integer()) else {
                    return Err(error(NoResult::TooLong));
                };
                Ok(Number::Integer(match operator {
                    Divide | Remainder if b == BigInt::ZERO => return Err(error(NoResult::DivisionByZero)),
                    Add => a + b,
                    Subtract => a - b,
                    Multiply => a * b,
                    Divide => a / b,
                    Remainder => a % b,
                }))
            }
        }
    }
}

/// Returns None if the power exceeds the longest allowed number.
fn power_of_ten(exponent: u32) -> Option<BigInt> {
    // 10 has more than 3 bits.
    (u64::from(exponent) * 3 <= 8 * NUMBER_BYTES_MAX as u64).then(|| BigInt::from(10).pow(exponent))
}

fn of_decimals(a: &Decimal, operator: ArithmeticOperator, b: &Decimal) -> Result<Decimal, NoResult> {
    use ArithmeticOperator::{Add, Divide, Multiply, Remainder, Subtract};
    if matches!(operator, Divide | Remainder) && b.unscaled == BigInt::ZERO {
        return Err(NoResult::DivisionByZero);
    }
    if operator == Multiply {
        let scale = a.scale.checked_add(b.scale).ok_or(NoResult::TooLong)?;
        return Ok(Decimal { unscaled: &a.unscaled * &b.unscaled, scale });
    }
    let scale = a.scale.max(b.scale);
    let at_scale = |decimal: &Decimal| {
        let power = power_of_ten(scale.abs_diff(decimal.scale)).ok_or(NoResult::TooLong)?;
        Ok::<_, NoResult>(&decimal.unscaled * power)
    };
    let (left, right) = (at_scale(a)?, at_scale(b)?);
    Ok(match operator {
        Add => Decimal { unscaled: left + right, scale },
        Subtract => Decimal { unscaled: left - right, scale },
        Remainder => {
            // Java's remainder drops a digit for each trailing zero of the whole quotient, down to the dividend's scale.
            let zeros = trailing_zeros(&(&left / &right)).min(scale.abs_diff(a.scale));
            let unscaled = left % right / power_of_ten(zeros).ok_or(NoResult::TooLong)?;
            Decimal { unscaled, scale: scale.saturating_sub_unsigned(zeros) }
        }
        Divide | Multiply => quotient(&left, &right, scale),
    })
}

/// The quotient of two numbers that both have this scale: rounded half up, without trailing zeros.
fn quotient(left: &BigInt, right: &BigInt, scale: i32) -> Decimal {
    let digits = |number: &BigInt| i32::try_from(number.magnitude().to_string().len()).unwrap_or(i32::MAX);
    let scale = (QUOTIENT_DIGITS + digits(right) - digits(left)).max(scale).clamp(QUOTIENT_DIGITS, QUOTIENT_SCALE_MAX);
    let halves: BigInt = left * BigInt::from(10).pow(scale.unsigned_abs()) * 2 / right;
    let rounded: BigInt = &halves / 2 + &halves % 2;
    if rounded == BigInt::ZERO {
        return Decimal { unscaled: rounded, scale: 0 };
    }
    let zeros = trailing_zeros(&rounded);
    Decimal { unscaled: rounded / BigInt::from(10).pow(zeros), scale: scale.saturating_sub_unsigned(zeros) }
}

/// Number of decimal zeros at the end; unbounded for zero itself.
fn trailing_zeros(number: &BigInt) -> u32 {
    let zeros = number.to_string().bytes().rev().position(|digit| digit != b'0');
    zeros.and_then(|zeros| u32::try_from(zeros).ok()).unwrap_or(u32::MAX)
}

#[allow(clippy::cast_possible_truncation, reason = "a double is rounded to the nearest float")]
fn single(double: f64) -> f32 {
    double as f32
}

fn name(operator: ArithmeticOperator) -> &'static str {
    match operator {
        ArithmeticOperator::Add => "a sum",
        ArithmeticOperator::Subtract => "a difference",
        ArithmeticOperator::Multiply => "a product",
        ArithmeticOperator::Divide => "a quotient",
        ArithmeticOperator::Remainder => "a remainder",
    }
}

/// Two numbers, or two texts one after the other.
pub(super) fn arithmetic(
    operator: ArithmeticOperator,
    left: &Argument,
    right: &Argument,
    returns: &Type,
) -> Result<Option<Vec<u8>>, Reason> {
    if matches!(returns, Type::Native(Native::Ascii | Native::Text)) {
        let found = left.value.len() + right.value.len();
        if found > VALUE_BYTES_MAX {
            return Err(Reason::TooMany { what: "bytes of a value", max: VALUE_BYTES_MAX, found });
        }
        return Ok(Some([&left.value[..], &right.value[..]].concat()));
    }
    match (Number::read(left), Number::read(right)) {
        (Some(a), Some(b)) => a.compute(operator, &b, returns)?.write(returns, name(operator)).map(Some),
        _ => Ok(None),
    }
}

/// The functions of one number. An integer argument gives an integer.
pub(super) fn of_one(function: Function, argument: &Argument, returns: &Type) -> Result<Option<Vec<u8>>, Reason> {
    let Some(number) = Number::read(argument) else { return Ok(None) };
    let zero = Number::Integer(BigInt::ZERO);
    let is_negative = match &number {
        Number::Float(float) => float.is_sign_negative(),
        Number::Integer(integer) => *integer < BigInt::ZERO,
        Number::Decimal(decimal) => decimal.unscaled < BigInt::ZERO,
    };
    let result = match function {
        Function::Absolute if !is_negative => number,
        Function::Absolute | Function::Negate if matches!(number, Number::Float(_)) => Number::Float(-number.float()),
        Function::Absolute | Function::Negate if let Number::Decimal(Decimal { unscaled, scale }) = &number => {
            Number::Decimal(Decimal { unscaled: -unscaled, scale: *scale })
        }
        Function::Absolute | Function::Negate => zero.compute(ArithmeticOperator::Subtract, &number, returns)?,
        Function::Exponential | Function::Logarithm | Function::Logarithm10
            if let (Some(decimal), Type::Native(Native::Decimal | Native::Varint)) = (number.decimal(), returns) =>
        {
            let no_result = Reason::Arithmetic { operation: "a function", problem: "the result is no number" };
            Number::Decimal(logarithm::of(function, &decimal).ok_or(no_result)?)
        }
        Function::Exponential => Number::Float(number.float().exp()),
        Function::Logarithm => Number::Float(number.float().ln()),
        Function::Logarithm10 => Number::Float(number.float().log10()),
        Function::Round => rounded(number),
        _ => return Ok(None),
    };
    result.write(returns, "a function").map(Some)
}

/// The nearest integer. A tie goes up for floats, and away from zero for decimals, as in Cassandra.
fn rounded(number: Number) -> Number {
    match number {
        // Adding zero turns -0 into 0.
        Number::Float(float) => Number::Float(if float.fract() == -0.5 { float.ceil() } else { float.round() } + 0.0),
        Number::Decimal(Decimal { unscaled, scale }) if scale > 0 => {
            let power = power_of_ten(scale.unsigned_abs());
            let sign = if unscaled < BigInt::ZERO { -1 } else { 1 };
            let half = |power: &BigInt| -> BigInt { power / 2 * sign };
            let rounded = power.map_or(BigInt::ZERO, |power| (&unscaled + half(&power)) / power);
            Number::Decimal(Decimal { unscaled: rounded, scale: 0 })
        }
        other => other,
    }
}
