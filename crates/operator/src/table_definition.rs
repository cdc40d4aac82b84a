//! A table with the options and masks that CQL gave it: the answer of `GET /v1/keyspaces/{keyspace}/tables/{table}`.

use crate::{IndexedTableView, Operator, OperatorError};
use serde::Serialize;
use std::collections::BTreeMap;

/// The parts of a definition that only the CQL front end can put into words.
#[derive(Debug, Default, Serialize)]
pub struct CqlOutline {
    /// CQL literals, by the option's name.
    pub cql_options: BTreeMap<&'static str, String>,
    /// The calls after `MASKED WITH`, by the column's name.
    pub masks: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
pub struct TableDefinition {
    #[serde(flatten)]
    table: IndexedTableView,
    #[serde(flatten)]
    cql: Option<CqlOutline>,
}

impl Operator {
    pub async fn table_definition(&self, keyspace: &str, name: &str) -> Result<TableDefinition, OperatorError> {
        let table = self.parts().schema.load().resolve(keyspace, name)?;
        Ok(TableDefinition { cql: self.sources.outline(&table), table: self.table_with_indexes(keyspace, name).await? })
    }
}
