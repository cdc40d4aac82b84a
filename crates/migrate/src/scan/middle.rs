//! A value between two others, at which a read that fails is cut. Pure.
//!
//! A poor choice costs only further cuts: the parts cover the whole, wherever the value lies between its bounds.

use kula_values::{
    Native, Type, assemble, compare, from_text,
    key::{element_path, element_value},
    parts, to_text,
};

const TOP_DIGITS_MAX: usize = 3;
const ASCII_END: u32 = 0x80;
/// UTF-8 has no surrogates, so the letters above them are numbered this much lower.
const SURROGATES: std::ops::Range<u32> = 0xD800..0xE000;

/// A value above `low` and below `high`, near their middle. None if there is none, and for sets, maps and vectors.
pub(super) fn between(ty: &Type, low: Option<&[u8]>, high: Option<&[u8]>) -> Option<Vec<u8>> {
    let middles = match ty.thawed() {
        Type::Native(native) => of_native(ty, *native, low, high)?,
        compound => [of_parts(compound, low.filter(|low| !low.is_empty()), high), None],
    };
    // These lie at the ends of the order, where no middle reaches them.
    let ends = ["NaN", "[]"].map(|text| from_text(ty, text).ok().filter(|_| !is_string(ty)));
    let empty = matches!(ty, Type::Native(_)).then(Vec::new);
    middles.into_iter().chain(ends).chain([empty]).flatten().find(|value| {
        low.is_none_or(|low| compare(ty, low, value).is_lt())
            && high.is_none_or(|high| compare(ty, value, high).is_lt())
    })
}

fn is_string(ty: &Type) -> bool {
    matches!(ty, Type::Native(Native::Ascii | Native::Text))
}

/// The candidates for a native value, the better one first.
fn of_native(ty: &Type, native: Native, low: Option<&[u8]>, high: Option<&[u8]>) -> Option<[Option<Vec<u8>>; 2]> {
    let (from, to) = (low.filter(|low| !low.is_empty()), high);
    Some(match native {
        Native::Inet => of_addresses(from, to),
        Native::Ascii | Native::Blob | Native::Text if low.is_none() => [Some(Vec::new()), None],
        Native::Ascii | Native::Blob | Native::Text => [of_strings(native, low?, high), None],
        Native::Varint => [of_varints(ty, from, to), None],
        Native::Decimal => [of_decimals(ty, from, to), None],
        _ => {
            let [least, most] = extremes(native)?.map(|text| from_text(ty, text).ok());
            let to = to.filter(|to| most.as_deref().is_some_and(|most| compare(ty, to, most).is_le()));
            [of_fixed(ty, from.or(least.as_deref())?, to.or(most.as_deref())?), most]
        }
    })
}

/// The shortest list, tuple or user type between two others. They are in the order of their parts, and a beginning comes first.
fn of_parts(ty: &Type, low: Option<&[u8]>, high: Option<&[u8]>) -> Option<Vec<u8>> {
    let parts_of = |value| parts(ty, value).ok()?.map_while(|part| part.ok()?.value).collect::<Vec<_>>().into();
    let (low, mut high): (Vec<_>, _) = (low.and_then(parts_of).unwrap_or_default(), high.and_then(parts_of));
    for at in 0..=low.len() {
        let part = match ty {
            Type::List(element) => element,
            Type::Tuple(fields) => fields.get(at)?,
            Type::User(user) => &user.fields.get(at)?.ty,
            _ => return None,
        };
        let (own, above) = (low.get(at).copied(), high.as_ref().and_then(|high: &Vec<_>| high.get(at).copied()));
        let start_of_high =
            above.filter(|above| own != Some(above) && high.as_ref().is_some_and(|high| high.len() > at + 1));
        if let Some(middle) = between(part, own, above).or(start_of_high.map(<[u8]>::to_vec)) {
            return assemble(ty, low[..at].iter().copied().chain([&middle[..]]).map(Some)).ok();
        }
        high = high.filter(|_| above == own);
    }
    None
}

/// Addresses of both versions are in the order of their bytes.
fn of_addresses(low: Option<&[u8]>, high: Option<&[u8]>) -> [Option<Vec<u8>>; 2] {
    let number = |address: &[u8]| {
        (0..16).fold(0_u128, |number, at| number << 8 | address.get(at).map_or(0, |it| u128::from(*it)))
    };
    let middle = low.map_or(0, number).midpoint(high.map_or(u128::MAX, number)).to_be_bytes();
    [Some(middle[..4].into()), Some(middle.into())]
}

fn extremes(native: Native) -> Option<[&'static str; 2]> {
    Some(match native {
        Native::Bigint | Native::Timestamp => ["-9223372036854775808", "9223372036854775807"],
        Native::Int => ["-2147483648", "2147483647"],
        Native::Smallint => ["-32768", "32767"],
        Native::Tinyint => ["-128", "127"],
        Native::Boolean => ["false", "true"],
        Native::Date => ["0", "4294967295"],
        Native::Time => ["00:00", "23:59:59.999999999"],
        Native::Double | Native::Float => ["-Infinity", "Infinity"],
        Native::Uuid => ["00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff"],
        Native::Timeuuid => ["00000000-0000-1000-8080-808080808080", "ffffffff-ffff-1fff-7f7f-7f7f7f7f7f7f"],
        _ => return None,
    })
}

/// The sortable form of a value of fixed length is a tag and a big-endian number.
fn of_fixed(ty: &Type, low: &[u8], high: &[u8]) -> Option<Vec<u8>> {
    let (low, high) = (element_path(ty, low).ok()?, element_path(ty, high).ok()?);
    let number = |path: &[u8]| path.iter().skip(1).fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
    let middle = number(&low).midpoint(number(&high)).to_be_bytes();
    element_value(ty, &[low.get(..1)?, middle.get((middle.len() + 1).checked_sub(low.len())?..)?].concat()).ok()
}

fn of_varints(ty: &Type, low: Option<&[u8]>, high: Option<&[u8]>) -> Option<Vec<u8>> {
    let number = |value: Option<&[u8]>| to_text(ty, value?).ok()?.parse::<i128>().ok();
    from_text(ty, &number(low).unwrap_or(i128::MIN).midpoint(number(high).unwrap_or(i128::MAX)).to_string()).ok()
}

fn of_decimals(ty: &Type, low: Option<&[u8]>, high: Option<&[u8]>) -> Option<Vec<u8>> {
    let double = Type::from(Native::Double);
    let convert = |from: &Type, to: &Type, value: Option<&[u8]>| from_text(to, &to_text(from, value?).ok()?).ok();
    let (low, high) = (convert(ty, &double, low), convert(ty, &double, high));
    convert(&double, ty, between(&double, low.as_deref(), high.as_deref()).as_deref())
}

fn of_strings(native: Native, low: &[u8], high: Option<&[u8]>) -> Option<Vec<u8>> {
    let gap = SURROGATES.end - SURROGATES.start;
    if native == Native::Text {
        let digit = |letter: char| u32::from(letter) - if u32::from(letter) < SURROGATES.end { 0 } else { gap };
        let digits = |text: &[u8]| Vec::from_iter(String::from_utf8_lossy(text).chars().map(digit));
        let middle = of_digits(&digits(low), high.map(digits).as_deref(), u32::from(char::MAX) + 1 - gap)?;
        let letter = |digit: u32| char::from_u32(digit + if digit < SURROGATES.start { 0 } else { gap });
        return middle.into_iter().map(letter).collect::<Option<String>>().map(String::into_bytes);
    }
    let digits = |bytes: &[u8]| Vec::from_iter(bytes.iter().copied().map(u32::from));
    let base = if native == Native::Ascii { ASCII_END } else { 0x100 };
    of_digits(&digits(low), high.map(digits).as_deref(), base)?.into_iter().map(|digit| digit.try_into().ok()).collect()
}

/// The shortest string between two others, so that the cuts reach each key letter by letter.
fn of_digits(low: &[u32], mut high: Option<&[u32]>, base: u32) -> Option<Vec<u32>> {
    for at in 0..=low.len() {
        let least = low.get(at).map_or(0, |digit| digit + 1);
        let end = match high {
            // The beginning of a longer string lies below it.
            Some(high) => high.get(at)? + u32::from(at + 1 < high.len()),
            None => base,
        };
        if least < end {
            // Most text is ASCII, which takes 7 cuts a letter in place of 21.
            let end = if base > 0x100 && least < ASCII_END { end.min(ASCII_END) } else { end };
            return Some([&low[..at], &[least.midpoint(end)]].concat());
        }
        // No string is the last below another, so cuts that approach one from below must be ended.
        let own = low.get(at).filter(|_| !low[..=at].ends_with(&[base - 1; TOP_DIGITS_MAX]))?;
        high = high.filter(|high| high[at] == *own);
    }
    None
}
