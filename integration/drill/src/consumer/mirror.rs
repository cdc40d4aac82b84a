//! The consumer's copy of a table, made from the events alone as `docs/reference/change-events.md` says. Pure.
//!
//! Keys and fields are kept by position, so a rename changes no row.

use super::{
    cells::{self, Cells},
    stream::{Form, Micros},
    writes::Tombstones,
};
use crate::{
    model::{
        rows::{Key, Partition, Place},
        schema::{Column, Definition, KeyColumn},
        value::{Type, Value},
    },
    world::{definitions::parsed, items, text},
};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    pub partition: Key,
    /// `None` for the static columns.
    pub clustering: Option<Key>,
}

/// The part of a definition that a `schema` event tells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    pub key: Vec<KeyColumn>,
    partition_columns: usize,
    pub columns: BTreeMap<String, Column>,
}

#[derive(Debug, Default)]
pub struct Row {
    pub cells: Cells,
    position: String,
}

#[derive(Default)]
pub struct Mirror {
    pub form: Form,
    pub shape: Shape,
    pub(super) rows: BTreeMap<RowKey, Row>,
    pub(super) tombstones: Tombstones,
    column_ids: BTreeMap<String, String>,
    is_replacing: bool,
}

impl Shape {
    pub fn of(definition: &Definition) -> Shape {
        let mut definition = definition.clone();
        definition.each_user_type(&mut |user| user.identity = 0);
        let columns = definition.columns.into_iter().map(|it| (it.name.clone(), Column { is_indexed: false, ..it }));
        Shape { key: definition.key, partition_columns: definition.partition_columns, columns: columns.collect() }
    }

    pub fn clustering(&self) -> &[KeyColumn] {
        &self.key[self.partition_columns..]
    }

    pub fn has(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }
}

impl Mirror {
    pub fn new(form: Form) -> Mirror {
        Mirror { form, ..Mirror::default() }
    }

    /// The consumer's prediction of some partitions at a time, if nothing more is written.
    pub fn at(&self, time: Micros, is_wanted: impl Fn(&Key) -> bool) -> BTreeMap<Key, Partition> {
        let mut partitions = BTreeMap::<Key, Partition>::new();
        for (key, row) in self.rows.iter().filter(|(key, _)| is_wanted(&key.partition)) {
            for ((column, path), held) in &row.cells {
                let is_deleted = self.tombstones.latest(&self.shape, key, column) >= Some(held.timestamp);
                let Some(cell) = held.at(time).filter(|_| !is_deleted) else { continue };
                let place = Place { clustering: key.clustering.clone(), column: column.clone() };
                partitions
                    .entry(key.partition.clone())
                    .or_default()
                    .entry(place)
                    .or_default()
                    .insert(path.clone(), cell);
            }
        }
        partitions
    }

    /// Returns `None` for an event that breaks the format, or does not fit the last `schema`.
    pub fn apply(&mut self, event: &Json) -> Option<()> {
        let op = event["op"].as_str()?;
        let is_in_place = if self.is_replacing { op == "upsert" || op == "replaced" } else { op != "replaced" };
        match Some(op).filter(|_| is_in_place)? {
            "schema" => self.take_schema(event),
            "reset" | "truncate" => (self.rows, self.tombstones) = Default::default(),
            "write" if self.form == Form::Writes => self.take_write(event)?,
            "write" => return None,
            "upsert" | "static" | "delete" | "replace" if self.form == Form::Writes => return None,
            "upsert" | "static" => {
                let (key, cells) = (self.key(&event["key"], op == "upsert")?, cells::of_event(&self.shape, event)?);
                (self.key(&event["row"], op == "upsert")? == key).then_some(())?;
                self.rows.insert(key, Row { cells, position: text(&event["position"]) });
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
            // A consumer need not know that a row ends with its last column.
            "mark"
                if self.form == Form::Rows
                    && self.rows.iter().any(|(key, row)| key.clustering.is_some() && row.cells.is_empty()) =>
            {
                return None;
            }
            _ => {}
        }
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
        let is_kept = |name: &String| ids.get(name) == self.column_ids.get(name);
        self.rows.values_mut().for_each(|row| row.cells.retain(|(name, _), _| is_kept(name)));
        self.tombstones.retain_columns(is_kept);
        (self.shape, self.column_ids) = (shape, ids);
    }

    pub(super) fn key(&self, object: &Json, is_of_row: bool) -> Option<RowKey> {
        let (partition, clustering) = self.shape.key.split_at(self.shape.partition_columns);
        let values = |columns: &[KeyColumn]| -> Option<Key> {
            columns.iter().map(|column| value(&column.ty, object.get(&column.name)?)).collect()
        };
        Some(RowKey {
            partition: values(partition)?,
            clustering: if is_of_row { Some(values(clustering)?) } else { None },
        })
    }
}

/// A value as `kula export` writes it (`docs/reference/file-formats.md`).
pub fn value(ty: &Type, json: &Json) -> Option<Value> {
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
pub fn map_key(ty: &Type, key: &str) -> Option<Value> {
    let is_of_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    let quoted = |piece: &str| {
        let word = piece.trim_end_matches(|letter| !is_of_word(letter));
        let is_name = word.starts_with(char::is_alphabetic) && word != "null";
        if is_name { format!("\"{word}\"{}", &piece[word.len()..]) } else { piece.to_owned() }
    };
    let json = String::from_iter(key.replace('\'', "").split_inclusive(|letter| !is_of_word(letter)).map(quoted));
    value(ty, &serde_json::from_str(&json).ok()?)
}
