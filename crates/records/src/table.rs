//! The table of an import or export.

use crate::{
    Columns, Nodes, Stored, TransferError,
    http::{RequestError, get_json},
};
use kula_types::Name;
use kula_values::Quoted;
use std::fmt;

/// A table by its names: `demo.packages`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName {
    pub keyspace: Name,
    pub table: Name,
}

/// A table that exists in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub name: TableName,
    /// Identifies the table. One that is dropped and created again gets another id.
    pub id: String,
    /// Whether the table is a bucket, which keeps concurrent writes as siblings.
    pub is_causal: bool,
    /// The type of the values, if they merge: `counter`, `set`, `flag`, `map` or `cart`.
    pub typed: Option<String>,
    /// The columns of a table whose records are rows; None for one with a value for each key.
    pub columns: Option<Columns>,
}

impl Table {
    pub fn find(nodes: &Nodes<'_>, name: TableName) -> Result<Self, RequestError> {
        let path = format!("/v1/keyspaces/{}/tables/{}", name.keyspace, name.table);
        let found = get_json(nodes.seed(), &path)?;
        let id = found["id"].as_str().unwrap_or_default().to_string();
        let columns = (found["holds"] == "rows").then(|| Columns::find(nodes, &name, &found)).transpose()?;
        let typed = found["kind"].as_str().filter(|kind| !["lww", "causal"].contains(kind)).map(str::to_string);
        Ok(Table { name, id, is_causal: found["kind"] == "causal", typed, columns })
    }

    /// A last-writer-wins table that does not exist yet.
    pub fn planned(name: TableName, columns: Option<Columns>) -> Table {
        Table { name, id: String::new(), is_causal: false, typed: None, columns }
    }

    /// Whether records can carry the timestamps of their cells: the table has columns, and none is called `_cells`.
    pub fn can_have_stamps(&self) -> bool {
        self.columns.as_ref().is_some_and(Columns::takes_stamps)
    }

    /// The hash of a record for digests, which leave out the stamps of a row and the scales in its keys.
    pub(crate) fn hash_of(&self, stored: Stored<'_>) -> u128 {
        let plain = self.columns.as_ref().and_then(|columns| columns.plain(stored.value));
        Stored { value: plain.as_deref().unwrap_or(stored.value), ..stored }.hash()
    }

    /// Refuses a field for the key that is not in the primary key of a table with columns.
    pub(crate) fn check_key(&self, field: Option<&str>) -> Result<(), TransferError> {
        match (&self.columns, field) {
            (Some(columns), Some(field)) if !columns.is_key(field) => Err(TransferError::OtherKey {
                table: self.name.to_string(),
                key: columns.key().join(", "),
                given: field.into(),
            }),
            _ => Ok(()),
        }
    }
}

impl TableName {
    /// The path of its keys.
    pub(crate) fn path(&self) -> String {
        format!("/kv/{}/{}", self.keyspace, self.table)
    }

    /// The name as CQL has it.
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", Quoted(self.keyspace.as_str()), Quoted(self.table.as_str()))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.keyspace, self.table)
    }
}
