//! The keyspace's definitions as `system_schema` shows them, in the model's terms.

use super::{items, node::Node, text};
use crate::{
    failure::{Failure, Outcome},
    model::{
        schema::{Column, Definition, KEYSPACE, KeyColumn},
        value::{Field, Type, UserType},
    },
};
use kula_cql_protocol::protocol::Consistency;
use serde_json::Value;
use std::collections::BTreeMap;

/// The identity of every user type is 0, because no client can see it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    pub has_keyspace: bool,
    pub types: BTreeMap<String, UserType>,
    pub tables: BTreeMap<String, Definition>,
}

impl Definitions {
    pub fn read(node: &Node) -> Outcome<Definitions> {
        let rows = |table: &str| -> Outcome<Vec<Value>> {
            let query = format!("SELECT JSON * FROM system_schema.{table} WHERE keyspace_name = '{KEYSPACE}'");
            let rows = node.query(&query, Consistency::One).map_err(|it| Failure::Stuck(format!("{query}: {it}")))?;
            Ok(rows.iter().map(|row| serde_json::from_str(&row[0]).unwrap()).collect())
        };
        let (types, columns, indexes) = (rows("types")?, rows("columns")?, rows("indexes")?);
        let table = |row: &Value| {
            let is_own = |it: &&Value| it["table_name"] == row["table_name"];
            let [columns, indexes] = [&columns, &indexes].map(|all| Vec::from_iter(all.iter().filter(is_own)));
            (text(&row["table_name"]), definition(row, &columns, &indexes, &types))
        };
        let names = types.iter().map(|row| text(&row["type_name"]));
        Ok(Definitions {
            has_keyspace: !rows("keyspaces")?.is_empty(),
            types: names.map(|name| (name.clone(), user_type(&name, &types))).collect(),
            tables: rows("tables")?.iter().map(table).collect(),
        })
    }
}

fn definition(table: &Value, columns: &[&Value], indexes: &[&Value], types: &[Value]) -> Definition {
    let mut key = Vec::from_iter(columns.iter().filter(|column| column["position"] != -1));
    key.sort_by_key(|column| (column["kind"] == "clustering", column["position"].as_i64()));
    let key_column = |column: &&&Value| KeyColumn {
        name: text(&column["column_name"]),
        ty: parsed(&text(&column["type"]), types),
        is_descending: column["clustering_order"] == "desc",
    };
    let column = |column: &&Value| {
        let ty = parsed(&text(&column["type"]), types);
        Column {
            name: text(&column["column_name"]),
            is_unfrozen: ty.can_be_unfrozen() && !text(&column["type"]).starts_with("frozen<"),
            ty,
            is_static: column["kind"] == "static",
            is_indexed: indexes.iter().any(|index| index["options"]["target"] == column["column_name"]),
        }
    };
    Definition {
        key: key.iter().map(key_column).collect(),
        partition_columns: key.iter().filter(|column| column["kind"] == "partition_key").count(),
        columns: columns.iter().filter(|column| column["position"] == -1).map(column).collect(),
        default_ttl: u32::try_from(table["default_time_to_live"].as_u64().unwrap()).unwrap(),
        short_grace: table["gc_grace_seconds"].as_u64().filter(|seconds| *seconds <= 1),
    }
}

fn user_type(name: &str, types: &[Value]) -> UserType {
    let row = types.iter().find(|row| row["type_name"] == name).unwrap_or(&Value::Null);
    let fields = items(&row["field_names"]).zip(items(&row["field_types"]));
    let fields = fields.map(|(name, ty)| Field { name: text(name), ty: parsed(&text(ty), types) });
    UserType { name: name.into(), identity: 0, fields: fields.collect() }
}

/// A type from its name in CQL. `types` are the rows of `system_schema.types`.
pub fn parsed(cql: &str, types: &[Value]) -> Type {
    let (name, within) = cql.trim().strip_suffix('>').and_then(|it| it.split_once('<')).unwrap_or((cql.trim(), ""));
    let mut depth = 0;
    let separates = |letter: char| {
        depth += i32::from(letter == '<') - i32::from(letter == '>');
        letter == ',' && depth == 0
    };
    let mut arguments = within.split(separates).map(|argument| parsed(argument, types));
    let mut next = || Box::new(arguments.next().unwrap());
    match name {
        "int" => Type::Int,
        "bigint" => Type::BigInt,
        "text" => Type::Text,
        "counter" => Type::Counter,
        "frozen" => *next(),
        "list" => Type::List(next()),
        "set" => Type::Set(next()),
        "map" => Type::Map(next(), next()),
        "tuple" => Type::Tuple(arguments.collect()),
        _ => Type::User(user_type(name.trim_matches('"'), types)),
    }
}
