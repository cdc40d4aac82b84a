//! The event that describes a table, and the hash by which nodes tell whether they define it alike.

use super::{Object, Renderer};
use crate::verbs::Definition;
use kula_schema::{ColumnKind, KeyColumn, Table};
use kula_values::{Order, Type};
use serde_json::{Map, Value, json};

/// The definition of a table whose changes are logged.
pub fn definition(table: &Table) -> Option<Definition> {
    let since = table.options.cdc_since()?;
    Some(Definition {
        id: table.id,
        since,
        revision: table.columns_revision(),
        columns: xxhash_rust::xxh3::xxh3_64(&described(table).into_json()),
    })
}

impl Renderer {
    pub fn schema(&self, out: &mut Vec<u8>) {
        described(&self.table).end_line(out);
    }
}

/// The hash of these bytes is in cursors and messages, so a change of them needs a new version of both.
fn described(table: &Table) -> Object {
    let of_key = |column: &KeyColumn, kind: &str| json!({ "name": column.name.as_str(), "type": column.ty.to_string(), "kind": kind });
    let mut columns: Vec<Value> = table.partition_key.iter().map(|column| of_key(column, "partition_key")).collect();
    for column in &table.clustering {
        let mut described = of_key(column, "clustering");
        described["order"] = if column.order == Order::Ascending { "asc" } else { "desc" }.into();
        columns.push(described);
    }
    for (name, column) in table.shown_columns() {
        let kind = if column.kind == ColumnKind::Static { "static" } else { "regular" };
        let id = format!("{:016x}", column.id.0);
        columns.push(json!({ "name": name.as_str(), "type": column.ty.to_string(), "kind": kind, "id": id }));
    }
    let mut types = Map::new();
    let of_key = table.partition_key.iter().chain(&table.clustering).map(|column| &column.ty);
    of_key.chain(table.columns.iter().map(|column| &column.ty)).for_each(|ty| add_user_types(ty, &mut types));
    let event = Object::event("schema").with("keyspace", table.keyspace.as_str()).with("table", table.name.as_str());
    event.with("kind", table.kind.as_str()).with("columns", columns).with("types", types)
}

fn add_user_types(ty: &Type, types: &mut Map<String, Value>) {
    match ty {
        Type::Native(_) => {}
        Type::List(inner) | Type::Set(inner) | Type::Vector(inner, _) | Type::Frozen(inner) => {
            add_user_types(inner, types)
        }
        Type::Map(key, value) => [key, value].into_iter().for_each(|inner| add_user_types(inner, types)),
        Type::Tuple(parts) => parts.iter().for_each(|inner| add_user_types(inner, types)),
        Type::User(user) if types.contains_key(user.name.as_str()) => {}
        Type::User(user) => {
            let fields =
                user.fields.iter().map(|field| json!({ "name": field.name.as_str(), "type": field.ty.to_string() }));
            types.insert(user.name.as_str().into(), fields.collect());
            user.fields.iter().for_each(|field| add_user_types(&field.ty, types));
        }
    }
}
