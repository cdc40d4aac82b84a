//! Values of any type.

use crate::{
    dice::Dice,
    model::value::{Type, Value},
};

/// The number of different keys, elements and indexed values. It is small so that writes meet each other.
pub const FEW: usize = 4;

/// A value in which `number` stands first, so that different numbers give different values.
pub fn numbered(dice: &mut Dice, ty: &Type, number: i64) -> Value {
    match ty {
        Type::Int | Type::BigInt | Type::Counter => Value::Int(number),
        Type::Text => Value::Text(format!("v{number}")),
        Type::List(item) => {
            Value::Items((0..=dice.number(3)).map(|index| numbered(dice, item, number + index)).collect())
        }
        Type::Set(item) => Value::Items(elements(dice, item)),
        Type::Map(keys, values) => {
            let keys = elements(dice, keys).into_iter();
            Value::Pairs(keys.map(|key| (key, numbered(dice, values, number))).collect())
        }
        Type::Tuple(items) => Value::Items((number..).zip(items).map(|(it, ty)| numbered(dice, ty, it)).collect()),
        Type::User(user) => {
            let mut values = Vec::new();
            for (index, field) in (0..).zip(&user.fields) {
                let is_set = index == 0 || dice.percent(60);
                values.push(if is_set { numbered(dice, &field.ty, number + 10 * index) } else { Value::Null });
            }
            Value::fields(values)
        }
    }
}

pub fn common(dice: &mut Dice, ty: &Type) -> Value {
    let number = dice.number(FEW);
    numbered(dice, ty, number)
}

/// One to three different values in their order.
fn elements(dice: &mut Dice, ty: &Type) -> Vec<Value> {
    let mut elements = Vec::from_iter((0..dice.between(1, 3)).map(|_| common(dice, ty)));
    elements.sort();
    elements.dedup();
    elements
}
