//! `count`, `min`, `max`, `sum` and `avg` over the rows of a result. Each needs memory for one value.

use crate::{
    function::{Argument, Number, is_number},
    markers::Datum,
    refusal::{Reason, Refusal},
    syntax::ArithmeticOperator,
    term::{Context, Term},
};
use bytes::Bytes;
use kula_values::{Native, Type, compare};
use num_bigint::BigInt;
use std::cmp::Ordering;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Count,
    Min,
    Max,
    Sum,
    Average,
}

#[derive(Clone, Debug)]
pub(super) struct Aggregate {
    pub kind: Kind,
    /// The aggregated term; None for `count(*)`.
    pub argument: Option<Term>,
    /// Position of the result among the inputs of the selectors.
    pub position: usize,
}

/// An aggregate over the rows so far. Nulls do not count.
#[derive(Debug, Default)]
pub(super) struct Accumulator {
    count: i64,
    /// The least or the greatest value.
    extreme: Option<Bytes>,
    /// The sum of integers or decimals, which is exact.
    sum: Option<Number>,
    floats: FloatSum,
}

/// A sum that carries its rounding error along (Kahan's summation), as Cassandra's does.
#[derive(Debug, Default)]
struct FloatSum {
    sum: f64,
    error: f64,
    /// The sum of the values divided by `SHRINK`. It gives the average of values whose sum is too large for a `double`.
    shrunk: f64,
}

/// 2 to the power of 64: more than the number of rows, and an exact divisor.
const SHRINK: f64 = 18_446_744_073_709_551_616.0;

impl Kind {
    pub fn named(name: &str) -> Option<Kind> {
        Some(match name {
            "count" => Kind::Count,
            "min" => Kind::Min,
            "max" => Kind::Max,
            "sum" => Kind::Sum,
            "avg" => Kind::Average,
            _ => return None,
        })
    }

    /// The type of the result; None if the aggregate takes no values of this type.
    pub fn returns(self, argument: &Type) -> Option<Type> {
        let takes = match self {
            Kind::Count => return Some(Native::Bigint.into()),
            Kind::Min | Kind::Max => argument.is_ordered() || argument.is_counter(),
            Kind::Sum | Kind::Average => matches!(argument, Type::Native(native) if is_number(*native)),
        };
        takes.then(|| argument.clone())
    }
}

impl Aggregate {
    /// Adds the row whose inputs `context` has.
    pub fn add(&self, so_far: &mut Accumulator, context: Context) -> Result<(), Refusal> {
        let Some(argument) = &self.argument else {
            so_far.count += 1;
            return Ok(());
        };
        let (Datum::Value(value), ty) = (argument.evaluate(context)?, &argument.ty) else { return Ok(()) };
        match self.kind {
            Kind::Count => {}
            Kind::Min | Kind::Max => {
                let wanted = if self.kind == Kind::Min { Ordering::Less } else { Ordering::Greater };
                if so_far.extreme.as_ref().is_none_or(|extreme| compare(ty, &value, extreme) == wanted) {
                    so_far.extreme = Some(value);
                }
            }
            Kind::Sum | Kind::Average => match (Number::read(&Argument { ty, value }), &so_far.sum) {
                (None, _) => return Ok(()),
                (Some(Number::Float(float)), _) => so_far.floats.add(float),
                (Some(number), None) => so_far.sum = Some(number),
                (Some(number), Some(sum)) => so_far.sum = Some(sum.compute(ArithmeticOperator::Add, &number, ty)?),
            },
        }
        so_far.count += 1;
        Ok(())
    }

    /// The sum and the average of no values are 0, their least and greatest are null.
    pub fn result(&self, total: Accumulator) -> Result<Option<Bytes>, Refusal> {
        let ty = match (self.kind, &self.argument) {
            (Kind::Count, _) | (_, None) => return Ok(Some(Bytes::copy_from_slice(&total.count.to_be_bytes()))),
            (Kind::Min | Kind::Max, _) => return Ok(total.extreme),
            (Kind::Sum | Kind::Average, Some(argument)) => &argument.ty,
        };
        let has_overflow = self.kind == Kind::Average && !total.floats.sum.is_finite();
        let mut result = match total.count {
            0 => Number::Integer(BigInt::ZERO),
            _ if has_overflow => Number::Float(total.floats.shrunk),
            _ => total.sum.unwrap_or(Number::Float(total.floats.sum)),
        };
        if self.kind == Kind::Average && total.count > 0 {
            result = result.compute(ArithmeticOperator::Divide, &Number::Integer(total.count.into()), ty)?;
        }
        if has_overflow {
            result = result.compute(ArithmeticOperator::Multiply, &Number::Float(SHRINK), ty)?;
        }
        if matches!(result, Number::Decimal(_)) {
            // Cassandra's aggregates start from a zero, so their scale is never negative.
            result = result.compute(ArithmeticOperator::Add, &Number::Integer(BigInt::ZERO), ty)?;
        }
        let value: Result<_, Reason> = result.write(ty, "a sum of rows");
        Ok(Some(value?.into()))
    }
}

impl FloatSum {
    fn add(&mut self, float: f64) {
        let corrected = float - self.error;
        let sum = self.sum + corrected;
        // The difference of two infinities is no number, and would spoil an infinite sum.
        self.error = if sum.is_finite() { (sum - self.sum) - corrected } else { 0.0 };
        self.sum = sum;
        self.shrunk += float / SHRINK;
    }
}
