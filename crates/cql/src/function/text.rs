//! The text that `CAST(a AS text)` makes of a value. Applications compare and store these texts, so they are spelled as
//! Cassandra spells them, which is Java's way.

use kula_values::{Decimal, Native, Type, ValueError, from_text, to_text};
use num_bigint::Sign;

pub(super) fn cast_text(ty: &Type, value: &[u8]) -> Result<String, ValueError> {
    let text = to_text(ty, value)?;
    let spelled = match ty.thawed() {
        Type::Native(Native::Float | Native::Double) => text.parse().ok().map(|float| float_text(&text, float)),
        Type::Native(Native::Decimal) => text.parse().ok().map(|decimal| decimal_text(&decimal)),
        Type::Native(Native::Date) => {
            value.try_into().ok().map(|days| date_text(u32::from_be_bytes(days))).transpose()?
        }
        Type::Native(Native::Inet) if value.len() == 16 => {
            let group = |pair: &[u8]| format!("{:x}", u16::from_be_bytes([pair[0], pair[1]]));
            Some(value.chunks_exact(2).map(group).collect::<Vec<_>>().join(":"))
        }
        _ => None,
    };
    Ok(spelled.unwrap_or(text))
}

/// The stored form of 1970-01-01.
const EPOCH: u32 = 1 << 31;
/// Days of 400 years.
const CYCLE_DAYS: u32 = 146_097;

/// The stored form of a `date_text` whose year has a sign; None for any other text.
pub(super) fn far_date(text: &str) -> Option<u32> {
    let (year, rest) =
        text.split_at_checked(text.len().checked_sub("-01-01".len())?).filter(|_| text.starts_with(['+', '-']))?;
    let year = i64::from(year.parse::<i32>().ok()?);
    let near = from_text(&Native::Date.into(), &format!("{}{rest}", 2000 + year.rem_euclid(400))).ok()?;
    let near = u32::from_be_bytes(near.try_into().ok()?);
    u32::try_from(i64::from(near) + (year - 2000).div_euclid(400) * i64::from(CYCLE_DAYS)).ok()
}

/// A date of any year. The calendar repeats every 400 years, so month and day are those of a date near the epoch.
fn date_text(stored: u32) -> Result<String, ValueError> {
    let first = EPOCH % CYCLE_DAYS;
    let near = EPOCH + (stored % CYCLE_DAYS + CYCLE_DAYS - first) % CYCLE_DAYS;
    let text = to_text(&Native::Date.into(), &near.to_be_bytes())?;
    let (year, rest) = text.split_at(4);
    let cycles = (i64::from(stored) - i64::from(near)) / i64::from(CYCLE_DAYS);
    let year = year.parse::<i64>().unwrap_or_default() + 400 * cycles;
    Ok(if (0..10_000).contains(&year) { format!("{year:04}{rest}") } else { format!("{year:+05}{rest}") })
}

/// `plain` from 0.001 up to ten million, else a form such as `1.0E10`.
fn float_text(plain: &str, float: f64) -> String {
    let scientific = format!("{float:E}");
    match scientific.split_once('E') {
        Some((digits, exponent)) if float != 0.0 && !(1e-3..1e7).contains(&float.abs()) => {
            format!("{digits}{}E{exponent}", if digits.contains('.') { "" } else { ".0" })
        }
        _ => plain.into(),
    }
}

/// With an exponent, as in `1.5E+3`, if the scale is negative or the number is below 0.000001.
fn decimal_text(decimal: &Decimal) -> String {
    let digits = decimal.unscaled.magnitude().to_string();
    let (first, rest) = digits.split_at(1);
    let exponent = rest.len() as i64 - i64::from(decimal.scale);
    if decimal.scale >= 0 && exponent >= -6 {
        return decimal.to_string();
    }
    let sign = if decimal.unscaled.sign() == Sign::Minus { "-" } else { "" };
    format!("{sign}{first}{}{rest}E{exponent:+}", if rest.is_empty() { "" } else { "." })
}
