//! The scales of the decimals within a value, which its key form lacks: 1.5 and 1.50 are one key.
//!
//! A list of scales has 4 bytes, big-endian, for each decimal that is neither null nor empty, in the order of `parts`.

use crate::{
    Decimal, Native, Type, assemble,
    key::{element_path, element_value},
    limits::NUMBER_BYTES_MAX,
    parts,
};
use num_bigint::BigInt;

/// Whether there is a decimal within the type.
pub fn has_scales(ty: &Type) -> bool {
    *ty == Native::Decimal.into() || ty.parts().any(has_scales)
}

/// The scales of a value that was checked.
pub fn scales_of(ty: &Type, value: &[u8]) -> Vec<u8> {
    if *ty == Native::Decimal.into() {
        return value.get(..4).unwrap_or_default().to_vec();
    }
    let parts = parts(ty, value).into_iter().flatten().map_while(Result::ok).filter(|part| has_scales(part.ty));
    parts.flat_map(|part| scales_of(part.ty, part.value.unwrap_or_default())).collect()
}

/// The value with these scales. None if one of them is missing or would change its number, so the result always compares
/// as equal to `value`.
pub fn with_scales(ty: &Type, value: &[u8], mut scales: &[u8]) -> Option<Vec<u8>> {
    rescaled(ty, value, &mut scales)
}

/// The value as a key without scales gives it back.
pub fn with_fewest_digits(ty: &Type, value: &[u8]) -> Option<Vec<u8>> {
    element_value(ty, &element_path(ty, value).ok()?).ok()
}

fn rescaled(ty: &Type, value: &[u8], scales: &mut &[u8]) -> Option<Vec<u8>> {
    if value.is_empty() || !has_scales(ty) {
        return Some(value.to_vec());
    }
    if *ty == Native::Decimal.into() {
        let scale = i32::from_be_bytes(scales.split_off(..4)?.try_into().ok()?);
        return with_scale(&Decimal::from_bytes(value)?, scale).map(|decimal| decimal.to_bytes());
    }
    let mut all = Vec::new();
    for part in parts(ty, value).ok()? {
        let part = part.ok()?;
        all.push(match part.value {
            Some(value) => Some(rescaled(part.ty, value, scales)?),
            None => None,
        });
    }
    assemble(ty, all).ok()
}

fn with_scale(decimal: &Decimal, scale: i32) -> Option<Decimal> {
    if decimal.unscaled == BigInt::ZERO {
        return Some(Decimal { unscaled: BigInt::ZERO, scale });
    }
    // No number has more digits than this, so a damaged scale cannot ask for a huge power.
    let zeros = Some(scale.abs_diff(decimal.scale)).filter(|zeros| *zeros as usize <= 3 * NUMBER_BYTES_MAX)?;
    let power = BigInt::from(10).pow(zeros);
    match scale >= decimal.scale {
        true => Some(Decimal { unscaled: &decimal.unscaled * power, scale }),
        false if &decimal.unscaled % &power == BigInt::ZERO => {
            Some(Decimal { unscaled: &decimal.unscaled / power, scale })
        }
        false => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compare, from_literal, generate, to_literal};
    use proptest::prelude::*;

    #[test]
    fn a_decimal_gets_back_the_digits_that_its_key_lacks() {
        for (ty, literal) in [
            ("decimal", "100"),
            ("decimal", "-2500.00"),
            ("decimal", "0.000"),
            ("decimal", "10e2"),
            ("tuple<decimal, int, decimal, decimal>", "(1.50, 7, null, 20)"),
            ("frozen<map<decimal, frozen<list<decimal>>>>", "{1.0: [10, 0.10], 2.00: []}"),
            ("vector<decimal, 2>", "[1.10, 300]"),
        ] {
            let ty = Type::parse_plain(ty).unwrap();
            let written = from_literal(&ty, literal).unwrap();
            let stored = with_fewest_digits(&ty, &written).unwrap();
            assert_ne!(stored, written, "{literal}");
            let again = with_scales(&ty, &stored, &scales_of(&ty, &written)).unwrap();
            assert_eq!(to_literal(&ty, &again).unwrap(), literal);
        }
    }

    proptest! {
        #[test]
        fn no_scales_change_a_value(
            (ty, value) in generate::types(true).prop_flat_map(|ty| (Just(ty.clone()), generate::values(&ty))),
            scales in prop::collection::vec(prop_oneof![-3..6_i32, any::<i32>()], 0..6),
        ) {
            let scales = Vec::from_iter(scales.iter().flat_map(|scale: &i32| scale.to_be_bytes()));
            let other = with_scales(&ty, &value, &scales);
            prop_assert!(other.is_none_or(|other| compare(&ty, &other, &value).is_eq()));
            prop_assert!(with_scales(&ty, &value, &scales_of(&ty, &value)).is_some());
        }
    }
}
