//! The consumer's copy of a table, made from the events alone as `docs/changes.md` says. Pure.
//!
//! Keys and fields are kept by position, so a rename changes no row.

use super::stream::{Micros, time};
use crate::{
    model::{
        rows::Key,
        schema::{Column, Definition, KeyColumn},
        value::{Type, Value},
    },
    world::{definitions::parsed, items, text},
};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Seconds to which TTLs are rounded. It is much longer than any seed, and less than two drawn TTLs differ.
const TTL_STEP: i64 = 20_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    pub partition: Key,
    /// `None` for the static columns.
    pub clustering: Option<Key>,
}

/// The columns that are not null, each with its value and the `ttl_class` of a single cell.
pub type Values = BTreeMap<String, (Value, i64)>;

/// The part of a definition that a `schema` event tells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    key: Vec<KeyColumn>,
    partition_columns: usize,
    pub columns: BTreeMap<String, Column>,
}

#[derive(Debug)]
pub struct Row {
    pub values: Values,
    position: String,
    /// Whether a value was removed with its column since the row's last event.
    pub has_lost_column: bool,
}

#[derive(Default)]
pub struct Mirror {
    pub shape: Shape,
    pub rows: BTreeMap<RowKey, Row>,
    column_ids: BTreeMap<String, String>,
    is_replacing: bool,
}

pub fn ttl_class(seconds: i64) -> i64 {
    (seconds + TTL_STEP / 2) / TTL_STEP
}

impl Shape {
    pub fn of(definition: &Definition) -> Shape {
        let mut definition = definition.clone();
        definition.each_user_type(&mut |user| user.identity = 0);
        let columns = definition.columns.into_iter().map(|it| (it.name.clone(), Column { is_indexed: false, ..it }));
        Shape { key: definition.key, partition_columns: definition.partition_columns, columns: columns.collect() }
    }

    pub fn has(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }
}

impl Mirror {
    /// Returns `None` for an event that breaks the format, or does not fit the last `schema`.
    pub fn apply(&mut self, event: &Json, now: Micros) -> Option<()> {
        let op = event["op"].as_str()?;
        let is_in_place = if self.is_replacing { op == "upsert" || op == "replaced" } else { op != "replaced" };
        match Some(op).filter(|_| is_in_place)? {
            "schema" => self.take_schema(event),
            "reset" | "truncate" => self.rows.clear(),
            "upsert" | "static" => {
                let (key, values) = (self.key(&event["key"], op == "upsert")?, self.values(event, now)?);
                (self.key(&event["row"], op == "upsert")? == key).then_some(())?;
                self.rows.insert(key, Row { values, position: text(&event["position"]), has_lost_column: false });
            }
            "delete" => drop(self.rows.remove(&self.key(&event["key"], true)?)),
            "replace" => {
                let partition = self.key(&event["key"], false)?.partition;
                let [from, to] = ["from", "to"].map(|bound| event[bound]["position"].as_str());
                let covers = |it: &str| from.is_none_or(|from| from <= it) && to.is_none_or(|to| it < to);
                self.rows.retain(|key, row| {
                    key.partition != partition || key.clustering.is_none() || !covers(&row.position)
                });
                self.is_replacing = true;
            }
            "replaced" => self.is_replacing = false,
            _ => {}
        }
        self.rows.retain(|key, row| key.clustering.is_some() || !row.values.is_empty());
        Some(())
    }

    fn take_schema(&mut self, event: &Json) {
        let as_row = |(name, fields): (&String, &Json)| {
            let [names, types] = ["name", "type"].map(|member| Vec::from_iter(items(fields).map(|it| &it[member])));
            json!({ "type_name": name, "field_names": names, "field_types": types })
        };
        let types = Vec::from_iter(event["types"].as_object().into_iter().flatten().map(as_row));
        let (mut shape, mut ids) = (Shape::default(), BTreeMap::new());
        for column in items(&event["columns"]) {
            let [name, cql, kind] = ["name", "type", "kind"].map(|member| text(&column[member]));
            let ty = parsed(&cql, &types);
            if kind == "partition_key" || kind == "clustering" {
                shape.partition_columns += usize::from(kind == "partition_key");
                shape.key.push(KeyColumn { name, ty, is_descending: column["order"] == "desc" });
            } else {
                let (is_unfrozen, is_static) = (ty.can_be_unfrozen() && !cql.starts_with("frozen<"), kind == "static");
                ids.insert(name.clone(), text(&column["id"]));
                shape.columns.insert(name.clone(), Column { name, ty, is_unfrozen, is_static, is_indexed: false });
            }
        }
        for row in self.rows.values_mut() {
            let before = row.values.len();
            row.values.retain(|name, _| ids.get(name) == self.column_ids.get(name));
            row.has_lost_column |= row.values.len() < before;
        }
        (self.shape, self.column_ids) = (shape, ids);
    }

    fn key(&self, object: &Json, is_of_row: bool) -> Option<RowKey> {
        let (partition, clustering) = self.shape.key.split_at(self.shape.partition_columns);
        let values = |columns: &[KeyColumn]| -> Option<Key> {
            columns.iter().map(|column| value(&column.ty, object.get(&column.name)?)).collect()
        };
        Some(RowKey {
            partition: values(partition)?,
            clustering: if is_of_row { Some(values(clustering)?) } else { None },
        })
    }

    fn values(&self, event: &Json, now: Micros) -> Option<Values> {
        let members = event["row"].as_object()?.iter();
        let cell = |(name, json): (&String, &Json)| {
            let column = self.shape.columns.get(name)?;
            let expiry = time(&event["expiries"][name]).filter(|_| column.is_single());
            let ttl = expiry.map_or(0, |expiry| ttl_class((expiry - now) / 1_000_000));
            Some((name.clone(), (value(&column.ty, json)?, ttl)))
        };
        members.filter(|(name, _)| !self.shape.key.iter().any(|column| column.name == **name)).map(cell).collect()
    }
}

/// A value as `kula export` writes it (`docs/import.md`).
fn value(ty: &Type, json: &Json) -> Option<Value> {
    Some(match (ty, json) {
        (_, Json::Null) => Value::Null,
        (Type::Int | Type::BigInt | Type::Counter, Json::Number(number)) => Value::Int(number.as_i64()?),
        (Type::Text, Json::String(text)) => Value::Text(text.clone()),
        (Type::List(item), Json::Array(all)) | (Type::Set(item), Json::Array(all)) => {
            Value::Items(all.iter().map(|it| value(item, it)).collect::<Option<_>>()?)
        }
        (Type::Tuple(types), Json::Array(all)) if types.len() == all.len() => {
            Value::Items(types.iter().zip(all).map(|(ty, it)| value(ty, it)).collect::<Option<_>>()?)
        }
        (Type::Map(keys, values), Json::Object(members)) => {
            let pair = |(key, it): (&String, &Json)| Some((map_key(keys, key)?, value(values, it)?));
            let mut pairs = members.iter().map(pair).collect::<Option<Vec<_>>>()?;
            pairs.sort();
            Value::Pairs(pairs)
        }
        (Type::User(user), Json::Object(members)) => {
            members.keys().all(|name| user.fields.iter().any(|field| field.name == *name)).then_some(())?;
            Value::fields(user.fields.iter().map(|it| value(&it.ty, &json[&it.name])).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// The key of a map, which is a scalar's text or a user type's literal. Drawn names and texts are single words.
fn map_key(ty: &Type, key: &str) -> Option<Value> {
    let is_of_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    let quoted = |piece: &str| {
        let word = piece.trim_end_matches(|letter| !is_of_word(letter));
        let is_name = word.starts_with(char::is_alphabetic) && word != "null";
        if is_name { format!("\"{word}\"{}", &piece[word.len()..]) } else { piece.to_owned() }
    };
    let json = String::from_iter(key.replace('\'', "").split_inclusive(|letter| !is_of_word(letter)).map(quoted));
    value(ty, &serde_json::from_str(&json).ok()?)
}
