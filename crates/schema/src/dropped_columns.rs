//! The type and time of a dropped column, which the schema records from cluster format 4 on.

use crate::{ChangeError, ColumnKind, Schema, Table, TableChange};
use kula_types::{Name, TableId, Timestamp};
use kula_values::{Identifier, Type};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The drop of a column. Of two concurrent ones the later counts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnDrop {
    pub at: Timestamp,
    pub kind: ColumnKind,
    /// The type as CQL text. User types are spelt as tuples, because they may be dropped too.
    #[serde(rename = "type")]
    pub ty: String,
}

impl Schema {
    /// As `TableChange::DropColumns`, with a record of each drop.
    pub fn drop_columns(
        &self,
        keyspace: &Name,
        name: &Name,
        columns: Vec<Identifier>,
        now: Timestamp,
    ) -> Result<(Schema, Arc<Table>), ChangeError> {
        let (_, mut table) = self.alter_table(keyspace, name, &TableChange::DropColumns(columns), now)?;
        let dropped = &mut Arc::make_mut(&mut table).dropped_columns;
        for column in &self.existing_table(keyspace, &name.clone().into())?.columns {
            if let Some(dropped) = dropped.get_mut(&column.id) {
                dropped.record = Some(ColumnDrop { at: now, kind: column.kind, ty: expanded(&column.ty) });
            }
        }
        Ok((Schema::of_tables([table.clone()]), table))
    }

    /// The dropped columns whose cells storage may forget, with those that the schema no longer lists.
    pub fn dropped_columns(&self) -> BTreeMap<TableId, kula_lattice::ColumnSet> {
        self.tables().filter(|table| table.has_dropped_columns()).map(|table| (table.id, table.dropped_ids())).collect()
    }
}

impl Table {
    /// The latest recorded drop of each column name.
    pub fn column_drops(&self) -> BTreeMap<&Identifier, &ColumnDrop> {
        let mut dropped = Vec::from_iter(self.dropped_columns.values());
        dropped.sort_by_key(|column| column.generation);
        dropped.into_iter().filter_map(|column| Some((&column.name, column.record.as_ref()?))).collect()
    }
}

fn expanded(ty: &Type) -> String {
    let tuple = |fields: Vec<String>| format!("frozen<tuple<{}>>", fields.join(", "));
    match ty {
        Type::Native(_) => ty.to_string(),
        Type::User(user) => tuple(user.fields.iter().map(|field| expanded(&field.ty)).collect()),
        Type::Tuple(fields) => tuple(fields.iter().map(expanded).collect()),
        Type::List(element) => format!("list<{}>", expanded(element)),
        Type::Set(element) => format!("set<{}>", expanded(element)),
        Type::Map(key, value) => format!("map<{}, {}>", expanded(key), expanded(value)),
        Type::Vector(element, dimension) => format!("vector<{}, {dimension}>", expanded(element)),
        Type::Frozen(inner) if matches!(**inner, Type::User(_) | Type::Tuple(_)) => expanded(inner),
        Type::Frozen(inner) => format!("frozen<{}>", expanded(inner)),
    }
}
