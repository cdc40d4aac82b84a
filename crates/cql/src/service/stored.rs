//! The system tables that are stored like any other: the log of batches, the fields that types have gained, and traces.
//! Each is created when it is first needed, with the default replication, so a cluster that does not use them has none.

use super::{failure, shared::Shared};
use crate::{
    protocol::{ErrorKind, ErrorMessage},
    system::{ColumnRole, SystemTable, TRACES, system_tables},
};
use kula_catalog::Command;
use kula_operator::{OperatorError, codes};
use kula_placement::KeyspaceSettings;
use kula_schema::{
    BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, NewColumn, NewColumns, Table, TableDefinition, TableKind, TableOptions,
};
use kula_types::Name;
use kula_values::Order;
use std::{fmt::Display, str::FromStr, sync::Arc};

pub const TYPE_FIELDS: &str = "type_fields";

pub(crate) async fn batch_log(shared: &Shared) -> Result<Arc<Table>, ErrorMessage> {
    table(shared, BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, || {
        TableDefinition::simple(name(BATCH_LOG_TABLE), TableKind::Lww, TableOptions::default())
    })
    .await
}

pub(crate) async fn type_fields(shared: &Shared) -> Result<Arc<Table>, ErrorMessage> {
    table(shared, BATCH_LOG_KEYSPACE, TYPE_FIELDS, || {
        TableDefinition::simple(name(TYPE_FIELDS), TableKind::Lww, TableOptions::default())
    })
    .await
}

pub(crate) async fn create_trace_tables(shared: &Shared) -> Result<(), ErrorMessage> {
    for system in system_tables().iter().filter(|table| table.keyspace == TRACES) {
        table(shared, TRACES, system.name, || definition(system)).await?;
    }
    Ok(())
}

/// Finds a table, or creates it. Nodes that do so at once define it alike, and so create one table.
async fn table(
    shared: &Shared,
    keyspace: &str,
    table: &str,
    definition: impl FnOnce() -> TableDefinition,
) -> Result<Arc<Table>, ErrorMessage> {
    let schema = || shared.parts.coordinators.schema().load();
    if let Ok(table) = schema().resolve(keyspace, table) {
        return Ok(table);
    }
    let failed = |why: &dyn Display| {
        let text = format_args!("the table {keyspace}.{table} is needed, and could not be created: {why}");
        failure::error(ErrorKind::Overloaded, text, &codes::SYSTEM_TABLE)
    };
    let timeout = shared.parts.coordinators.write_timeout();
    let create = async {
        let _creating = shared.creating.lock().await;
        let operator = &shared.parts.operator;
        if schema().keyspace(keyspace).is_none() {
            let (name, settings) = (name(keyspace), KeyspaceSettings::default());
            let created = operator.submit(Command::CreateKeyspace { name, settings }, timeout).await;
            if schema().keyspace(keyspace).is_none() {
                created?;
            }
        }
        if schema().resolve(keyspace, table).is_err() {
            let (keyspace, definition) = (name(keyspace), definition());
            operator.submit(Command::CreateTable { keyspace, definition, masks: Vec::new() }, timeout).await?;
        }
        Ok(())
    };
    let created = tokio::time::timeout(timeout, Box::pin(create)).await.unwrap_or(Err(OperatorError::TimedOut));
    // The table may be there in spite of an error: another node was first, or not every node has it yet.
    schema()
        .resolve(keyspace, table)
        .map_err(|unknown| created.err().map_or_else(|| failed(&unknown), |why| failed(&why)))
}

fn definition(table: &SystemTable) -> TableDefinition {
    let of_role = |role| {
        let columns = table.columns.iter().filter(move |column| column.role == role);
        columns.map(|column| NewColumn { name: name(column.name), ty: column.ty.clone() })
    };
    let columns = NewColumns {
        partition_key: of_role(ColumnRole::PartitionKey).collect(),
        clustering: of_role(ColumnRole::Clustering).map(|column| (column, Order::Ascending)).collect(),
        statics: Vec::new(),
        regular: of_role(ColumnRole::Regular).collect(),
    };
    let name: Name = name(table.name);
    TableDefinition { name, kind: TableKind::Lww, columns: Some(columns), options: TableOptions::default() }
}

fn name<N: FromStr>(text: &str) -> N {
    text.parse().unwrap_or_else(|_| unreachable!("{text} is a valid name"))
}
