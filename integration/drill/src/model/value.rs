//! Types and values. A value's text names its fields, so that equal texts mean equal values under equal names.

use super::joined;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Int,
    BigInt,
    Text,
    Counter,
    List(Box<Type>),
    Set(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Tuple(Vec<Type>),
    User(UserType),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserType {
    pub name: String,
    /// The number of its `CREATE TYPE`, which `ALTER TYPE` keeps.
    pub identity: u64,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub ty: Type,
}

/// The derived order is CQL's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Null,
    Int(i64),
    Text(String),
    /// A list, a set in its order, or a tuple.
    Items(Vec<Value>),
    Pairs(Vec<(Value, Value)>),
    /// Invariant: the last field is not null, so a value stays the same when its type grows.
    Fields(Vec<Value>),
}

impl Type {
    pub fn can_be_unfrozen(&self) -> bool {
        matches!(self, Type::List(_) | Type::Set(_) | Type::Map(..) | Type::User(_))
    }

    pub fn cql(&self, is_frozen: bool) -> String {
        let text = match self {
            Type::Int => "int".into(),
            Type::BigInt => "bigint".into(),
            Type::Text => "text".into(),
            Type::Counter => "counter".into(),
            Type::List(item) => format!("list<{}>", item.cql(true)),
            Type::Set(item) => format!("set<{}>", item.cql(true)),
            Type::Map(key, value) => format!("map<{}, {}>", key.cql(true), value.cql(true)),
            Type::Tuple(items) => format!("tuple<{}>", joined(items.iter().map(|item| item.cql(true)), ", ")),
            Type::User(user) => user.name.clone(),
        };
        if is_frozen && self.can_be_unfrozen() { format!("frozen<{text}>") } else { text }
    }

    /// Visits the user types within, inner ones first.
    pub fn each_user_type(&mut self, visit: &mut impl FnMut(&mut UserType)) {
        match self {
            Type::Int | Type::BigInt | Type::Text | Type::Counter => {}
            Type::List(item) | Type::Set(item) => item.each_user_type(visit),
            Type::Map(key, value) => [key, value].into_iter().for_each(|ty| ty.each_user_type(visit)),
            Type::Tuple(items) => items.iter_mut().for_each(|ty| ty.each_user_type(visit)),
            Type::User(user) => {
                user.fields.iter_mut().for_each(|field| field.ty.each_user_type(visit));
                visit(user);
            }
        }
    }

    pub fn uses(&self, name: &str) -> bool {
        let mut is_used = false;
        self.clone().each_user_type(&mut |user| is_used |= user.name == name);
        is_used
    }

    /// The value as a statement has it.
    pub fn literal(&self, value: &Value) -> String {
        let all = |ty: &Type, items: &[Value]| joined(items.iter().map(|item| ty.literal(item)), ", ");
        match (self, value) {
            (_, Value::Null) => "null".into(),
            (_, Value::Int(number)) => number.to_string(),
            (_, Value::Text(text)) => format!("'{text}'"),
            (Type::List(item), Value::Items(items)) => format!("[{}]", all(item, items)),
            (Type::Set(item), Value::Items(items)) => format!("{{{}}}", all(item, items)),
            (Type::Tuple(types), Value::Items(items)) => {
                format!("({})", joined(types.iter().zip(items).map(|(ty, item)| ty.literal(item)), ", "))
            }
            (Type::Map(keys, values), Value::Pairs(pairs)) => {
                let pair = |(key, value): &(Value, Value)| format!("{}: {}", keys.literal(key), values.literal(value));
                format!("{{{}}}", joined(pairs.iter().map(pair), ", "))
            }
            (Type::User(user), Value::Fields(values)) => {
                let values = values.iter().chain(std::iter::repeat(&Value::Null));
                let field = |(field, value): (&Field, _)| format!("{}: {}", field.name, field.ty.literal(value));
                format!("{{{}}}", joined(user.fields.iter().zip(values).map(field), ", "))
            }
            _ => panic!("{value:?} is no {self:?}"),
        }
    }

    /// The value as `kula sstable dump` shows it.
    pub fn json(&self, value: &Value) -> serde_json::Value {
        match (self, value) {
            (_, Value::Null) => serde_json::Value::Null,
            (_, Value::Int(number)) => (*number).into(),
            (_, Value::Text(text)) => text.as_str().into(),
            (Type::List(item) | Type::Set(item), Value::Items(items)) => items.iter().map(|it| item.json(it)).collect(),
            (Type::Tuple(types), Value::Items(items)) => types.iter().zip(items).map(|(ty, it)| ty.json(it)).collect(),
            (Type::Map(keys, values), Value::Pairs(pairs)) => {
                pairs.iter().map(|(key, value)| (keys.shown(key), values.json(value))).collect()
            }
            (Type::User(user), Value::Fields(values)) => {
                let values = values.iter().chain(std::iter::repeat(&Value::Null));
                user.fields.iter().zip(values).map(|(field, value)| (&field.name, field.ty.json(value))).collect()
            }
            _ => panic!("{value:?} is no {self:?}"),
        }
    }

    /// The value as the client shows it.
    pub fn shown(&self, value: &Value) -> String {
        if let Value::Text(text) = value { text.clone() } else { self.literal(value) }
    }
}

impl Value {
    pub fn fields(mut values: Vec<Value>) -> Value {
        while values.pop_if(|last| *last == Value::Null).is_some() {}
        Value::Fields(values)
    }
}
