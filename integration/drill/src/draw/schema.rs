//! New definitions, and near misses of earlier ones.

use crate::{
    dice::Dice,
    model::{
        schema::{Column, Definition, KeyColumn},
        value::{Field, Type, UserType},
    },
};

const DEFAULT_TTL: u32 = 200_000;

/// Most are `int`, because only values of one type can be swapped unnoticed.
pub fn scalar(dice: &mut Dice) -> Type {
    dice.pick(&[Type::Int, Type::Int, Type::Int, Type::Text, Type::Text, Type::BigInt])
}

fn element(dice: &mut Dice, user_types: &[Type], user_percent: usize) -> Type {
    let user = dice.any(user_types).filter(|_| dice.percent(user_percent));
    user.cloned().unwrap_or_else(|| scalar(dice))
}

pub fn user_type(dice: &mut Dice, name: &str, identity: u64, inner: &[Type]) -> UserType {
    let field = |index| Field { name: format!("{name}{index}"), ty: element(dice, inner, 40) };
    let mut fields = Vec::from_iter((0..3).map(field));
    fields.truncate(dice.between(1, 3));
    UserType { name: name.into(), identity, fields }
}

pub fn column(dice: &mut Dice, name: String, table: &Definition, user_types: &[Type]) -> Column {
    let is_static = !table.clustering().is_empty() && dice.percent(20);
    if table.has_counters() {
        return Column { name, ty: Type::Counter, is_unfrozen: false, is_static, is_indexed: false };
    }
    let [first, second] = [60, 30].map(|percent| Box::new(element(dice, user_types, percent)));
    let ty = match dice.below(10) {
        0..3 => scalar(dice),
        3..5 => *first,
        5 => Type::List(first),
        6..8 => Type::Set(first),
        8 => Type::Map(first, second),
        _ => Type::Tuple(vec![*second, *first]),
    };
    let is_indexed = matches!(ty, Type::Int | Type::Text) && !is_static && dice.percent(35);
    Column { name, is_unfrozen: ty.can_be_unfrozen() && dice.percent(70), ty, is_static, is_indexed }
}

pub fn table(dice: &mut Dice, user_types: &[Type], short_grace: Option<u64>) -> Definition {
    let (partition_columns, clustering_columns) = (dice.pick(&[1, 1, 2]), dice.pick(&[0, 1, 1, 2]));
    let key = (0..partition_columns + clustering_columns).map(|index| {
        let is_clustering = index >= partition_columns;
        let ty = element(dice, user_types, if is_clustering { 35 } else { 10 });
        KeyColumn { name: format!("k{index}"), ty, is_descending: is_clustering && dice.percent(30) }
    });
    let key = key.collect();
    let has_counters = dice.percent(28);
    let mut definition = Definition {
        key,
        partition_columns,
        columns: Vec::new(),
        default_ttl: if !has_counters && dice.percent(15) { DEFAULT_TTL } else { 0 },
        short_grace: short_grace.filter(|_| dice.percent(70)),
    };
    let (ty, is_indexed) = if has_counters { (Type::Counter, false) } else { (Type::Int, dice.percent(25)) };
    definition.columns.push(Column { name: "c0".into(), ty, is_unfrozen: false, is_static: false, is_indexed });
    for index in 1..dice.between(1, if has_counters { 2 } else { 5 }) {
        let column = column(dice, format!("c{index}"), &definition, user_types);
        definition.columns.push(column);
    }
    definition
}

/// Changes one thing of a definition, or nothing.
pub fn vary_table(dice: &mut Dice, table: &mut Definition, fresh_name: String) {
    let (has_clustering, any) = (!table.clustering().is_empty(), dice.below(table.columns.len()));
    match dice.below(16) {
        0..4 if table.key.len() > 1 => {
            let (first, second) = dice.two(table.key.len());
            table.key.swap(first, second);
            let orders = (table.key[second].is_descending, table.key[first].is_descending);
            (table.key[first].is_descending, table.key[second].is_descending) = orders;
        }
        4 if has_clustering => table.key.last_mut().unwrap().is_descending ^= true,
        5 => table.columns.insert(0, column(dice, fresh_name, table, &[])),
        6 if table.columns.len() > 1 => drop(table.columns.remove(any)),
        7 if !table.has_counters() => {
            let column = &mut table.columns[any];
            if column.ty.can_be_unfrozen() {
                column.is_unfrozen ^= true;
            } else {
                column.ty = other_scalar(&column.ty);
            }
        }
        8 if has_clustering && !table.columns[any].is_indexed => table.columns[any].is_static ^= true,
        9 => table.key[0].name = fresh_name,
        10 => table.key[0].ty = other_scalar(&table.key[0].ty),
        _ => {}
    }
}

/// Changes one thing of a user type, or nothing.
pub fn vary_type(dice: &mut Dice, user: &mut UserType, fresh_name: String) {
    let any = dice.below(user.fields.len());
    match dice.below(12) {
        0..3 if user.fields.len() > 1 => {
            let (first, second) = dice.two(user.fields.len());
            user.fields.swap(first, second);
        }
        3..5 => user.fields.push(Field { name: fresh_name, ty: scalar(dice) }),
        5 if user.fields.len() > 1 => drop(user.fields.pop()),
        6 => user.fields[any].name = fresh_name,
        7 => user.fields[any].ty = other_scalar(&user.fields[any].ty),
        _ => {}
    }
}

fn other_scalar(ty: &Type) -> Type {
    if *ty == Type::Int { Type::Text } else { Type::Int }
}
