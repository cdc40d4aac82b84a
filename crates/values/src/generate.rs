//! Types and values for tests.

use crate::{Decimal, Duration, Field, Identifier, Native, Type, UserType, assemble, normal};
use proptest::{collection::vec, prelude::*, sample::select};
use std::sync::Arc;

/// Any type that can be a key, or any at all.
pub(crate) fn types(is_ordered: bool) -> impl Strategy<Value = Type> {
    let unordered = [Native::Counter, Native::Duration];
    let natives: Vec<_> = Native::ALL
        .into_iter()
        .filter(|native| *native != Native::Counter && (!is_ordered || !unordered.contains(native)))
        .map(Type::Native)
        .collect();
    select(natives).prop_recursive(3, 12, 3, |inner| {
        let frozen = inner.prop_map(Type::freeze);
        prop_oneof![
            frozen.clone().prop_map(|element| Type::list(element).unwrap()),
            frozen.clone().prop_filter_map("no order", |element| Type::set(element).ok()),
            (frozen.clone(), frozen.clone()).prop_filter_map("no order", |(key, value)| Type::map(key, value).ok()),
            vec(frozen.clone(), 1..4).prop_map(|fields| Type::tuple(fields).unwrap()),
            vec(frozen.clone(), 1..4).prop_map(user_type),
            (frozen, 1u16..4).prop_map(|(element, dimension)| Type::vector(element, dimension).unwrap()),
        ]
    })
}

fn user_type(types: Vec<Type>) -> Type {
    let field = |(index, ty)| Field::new(format!("Field {index}").parse().unwrap(), ty);
    let fields: Vec<_> = types.into_iter().enumerate().map(field).collect();
    // One name for one definition, so that the name finds it.
    let name: Identifier = format!("t{:?}", fields.iter().map(|field| field.ty.to_string()).collect::<String>())
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(200)
        .collect::<String>()
        .parse()
        .unwrap();
    Type::User(Arc::new(UserType { keyspace: "shop".parse().unwrap(), name, fields }))
}

/// Values of a type in their normal form, often alike.
pub(crate) fn values(ty: &Type) -> BoxedStrategy<Vec<u8>> {
    let ty = ty.thawed().clone();
    let parts = match &ty {
        Type::Native(native) => return native_values(*native),
        Type::List(element) | Type::Set(element) => vec(values(element).prop_map(Some), 0..4).boxed(),
        Type::Map(key, value) => vec((values(key), values(value)), 0..4)
            .prop_map(|entries| entries.into_iter().flat_map(|(key, value)| [Some(key), Some(value)]).collect())
            .boxed(),
        Type::Vector(element, dimension) => {
            let is_empty_allowed =
                crate::check(element, &[]).is_ok() && assemble(&ty, vec![Some([]); usize::from(*dimension)]).is_ok();
            let element = values(element).prop_filter("length", move |value| is_empty_allowed || !value.is_empty());
            vec(element.prop_map(Some), usize::from(*dimension)).boxed()
        }
        Type::Tuple(_) | Type::User(_) | Type::Frozen(_) => ty.parts().fold(Just(Vec::new()).boxed(), |parts, part| {
            (parts, prop::option::of(values(part)))
                .prop_map(|(mut parts, value)| {
                    parts.push(value);
                    parts
                })
                .boxed()
        }),
    };
    parts.prop_map(move |parts| normal(&ty, &assemble(&ty, parts).unwrap()).unwrap().into_owned()).boxed()
}

fn native_values(native: Native) -> BoxedStrategy<Vec<u8>> {
    let numbers = prop_oneof![-2i64..3, any::<i64>(), any::<i64>().prop_map(|number| number >> 40)];
    let ints = |len: usize| {
        let numbers = prop_oneof![-2i64..3, any::<i64>()];
        numbers.prop_map(move |number| number.to_be_bytes()[8 - len..].to_vec()).boxed()
    };
    let doubles = prop_oneof![select(vec![0.0, -0.0, 1.5, f64::NAN, f64::INFINITY, f64::MIN]), any::<f64>()];
    let floats = prop_oneof![select(vec![0.0, -0.0, f32::NAN, f32::NEG_INFINITY]), any::<f32>()];
    let full = match native {
        Native::Ascii | Native::Text => "[a\0]{0,3}".prop_map(String::into_bytes).boxed(),
        Native::Blob => vec(select(vec![0, 1, 0xFE, 0xFF]), 0..5).boxed(),
        Native::Boolean => any::<bool>().prop_map(|value| vec![u8::from(value)]).boxed(),
        Native::Tinyint => ints(1),
        Native::Smallint => ints(2),
        Native::Int | Native::Date => ints(4),
        Native::Bigint | Native::Counter | Native::Timestamp => ints(8),
        Native::Time => (0..crate::check::DAY_NS).prop_map(|nanos| nanos.to_be_bytes().to_vec()).boxed(),
        Native::Float => floats.prop_map(|value| value.to_be_bytes().to_vec()).boxed(),
        Native::Double => doubles.prop_map(|value| value.to_be_bytes().to_vec()).boxed(),
        Native::Varint => numbers.prop_map(|number| num_bigint::BigInt::from(number).to_signed_bytes_be()).boxed(),
        Native::Decimal => (numbers, prop_oneof![-3i32..4, any::<i32>()])
            .prop_map(|(unscaled, scale)| Decimal { unscaled: unscaled.into(), scale }.to_bytes())
            .boxed(),
        Native::Inet => select(vec![vec![127, 0, 0, 1], vec![10, 0, 0, 2], vec![0; 16], vec![7; 16]]).boxed(),
        Native::Duration => (0i32..9, 0i32..9, any::<u32>())
            .prop_map(|(months, days, nanos)| Duration { months, days, nanos: i64::from(nanos) }.to_bytes())
            .boxed(),
        Native::Uuid => (any::<u128>(), select(vec![1u128, 4, 7])).prop_map(versioned).boxed(),
        Native::Timeuuid => (any::<u128>(), Just(1)).prop_map(versioned).boxed(),
    };
    match crate::check(&native.into(), &[]) {
        Ok(()) => prop_oneof![1 => Just(Vec::new()), 9 => full].boxed(),
        Err(_) => full,
    }
}

fn versioned((bits, version): (u128, u128)) -> Vec<u8> {
    (bits & !(0xF << 76) | version << 76).to_be_bytes().to_vec()
}
