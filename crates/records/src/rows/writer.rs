//! Writes records as rows.
//!
//! A record is inserted, with a null for each column that it clears. One that replaces its row deletes the row a microsecond
//! earlier, in the same mutation. Both dates are given, so a record that is sent twice is one write.

use super::{
    Columns, Link,
    columns::{Column, Fields, Kind},
    link::level,
    stamps,
};
use crate::{Nodes, RequestError, TableName, TransferError};
use futures::future::join_all;
use kula_client::{Applied, ClientError as SendError};
use kula_cql_protocol::{
    client::{Client, ClientError, Options, Statement},
    protocol::{BoundValue, Values},
};
use kula_migrate::rows::{Row, Writer};
use kula_types::Consistency;

/// The prepared statements of one import.
pub struct RowWriter<'a> {
    columns: &'a Columns,
    nodes: &'a Nodes<'a>,
    /// The statement that replaces or updates a row; None for a table with counters.
    replace: Option<Statement>,
    is_partial: bool,
    /// The writer of counters, and of records with stamps.
    cells: Writer,
    /// For a partition without rows; None if the table has no static column.
    set_statics: Option<Statement>,
    options: Options,
}

/// A record to be written.
pub struct RowPut<'a> {
    /// As `Columns::normal` made it.
    pub json: &'a [u8],
    /// Date of the delete in µs; that of the insert is the next one.
    pub micros: i64,
}

impl<'a> RowWriter<'a> {
    pub fn prepare(
        table: &TableName,
        columns: &'a Columns,
        consistency: Consistency,
        nodes: &'a Nodes<'a>,
        is_partial: bool,
    ) -> Result<Self, TransferError> {
        let consistency = level(consistency).ok_or(TransferError::Level(consistency))?;
        let table = table.quoted();
        let insert = |is_named: fn(&&Column) -> bool| {
            let names: Vec<String> = columns.all.iter().filter(is_named).map(Column::quoted).collect();
            let markers = vec!["?"; names.len()].join(", ");
            format!("INSERT INTO {table} ({}) VALUES ({markers}) USING TIMESTAMP ?", names.join(", "))
        };
        let key = columns.all.iter().filter(|column| column.is_key()).map(|column| format!("{} = ?", column.quoted()));
        let delete = format!("DELETE FROM {table} USING TIMESTAMP ? WHERE {}", key.collect::<Vec<_>>().join(" AND "));
        let replace = format!("BEGIN UNLOGGED BATCH {delete}; {}; APPLY BATCH", insert(|_| true));
        let replace = if is_partial { insert(|_| true) } else { replace };
        let has_statics = columns.all.iter().any(|column| column.kind == Kind::Static);
        let set_statics = (has_statics && !columns.has_counters()).then(|| insert(|column| is_of_partition(column)));
        let mut link = nodes.link(0, nodes.cql_timeout());
        let shape = columns.shape(table.clone());
        let cells = link.ask_any(|cql| cql.run(async |client| Writer::prepare(client, shape.clone()).await))?;
        let mut prepare = |text: String| link.ask_any(|cql| cql.prepare(&text));
        Ok(RowWriter {
            columns,
            nodes,
            replace: (!columns.has_counters()).then(|| prepare(replace)).transpose()?,
            is_partial,
            cells,
            set_statics: set_statics.map(prepare).transpose()?,
            options: Options { consistency, ..Options::default() },
        })
    }

    /// The connection of the lane with this number. Lanes are spread over the nodes.
    pub fn link(&self, lane: usize) -> Link<'a> {
        self.nodes.link(lane, self.nodes.cql_timeout())
    }

    /// Sends all records at once, and returns the outcome of each.
    pub fn put_many(&self, link: &mut Link<'_>, puts: &[RowPut<'_>]) -> Vec<Result<(), SendError>> {
        let send = async |client: &Client| join_all(puts.iter().map(|put| self.put(client, put))).await;
        let outcomes: Vec<_> = match link.ask(|cql| Ok(cql.run(send))) {
            Ok(outcomes) => outcomes,
            Err(error) => return puts.iter().map(|_| Err(send_error(&error))).collect(),
        };
        let translate = |outcome: Result<(), _>| outcome.map_err(|error| send_error(&link.error(error)));
        let outcomes: Vec<_> = outcomes.into_iter().map(translate).collect();
        if outcomes.iter().any(Result::is_err) {
            link.move_on();
        }
        outcomes
    }

    async fn put(&self, client: &Client, put: &RowPut<'_>) -> Result<(), ClientError> {
        let Fields { row, stamps, nulls } =
            self.columns.row(0, put.json, None).map_err(|error| ClientError::Values { why: error.to_string() })?;
        let Some(replace) = self.replace.as_ref().filter(|_| stamps.is_none()) else {
            let stamps = stamps.unwrap_or_default();
            let cells = self.columns.cells(&row, &stamps, put.micros.saturating_add(1));
            let ((cells, marker), shape) = (cells.map_err(|why| ClientError::Values { why })?, self.cells.shape());
            let key = Vec::from_iter(row.iter().take(shape.key.len()).map(Option::as_deref));
            if self.replace.is_some() && !stamps::has_timestamps(&stamps) {
                // The writer of cells only adds to a collection.
                let is_cleared = |at: &usize| match (&row[at + key.len()], &shape.columns[*at]) {
                    (Some(_), column) => column.ty.is_multi_cell(),
                    (None, column) => nulls.contains(&(at + key.len())) || !(self.is_partial || column.is_static),
                };
                let cleared = Vec::from_iter((0..cells.len()).filter(is_cleared));
                self.cells.clear(client, &key, &cleared, put.micros, &self.options).await?;
            }
            for part in Row::split(shape, &key, cells, marker).iter().flatten() {
                match self.is_partial {
                    true => self.cells.update(client, part, &self.options).await?,
                    false => self.cells.write(client, part, &self.options).await?,
                }
            }
            return Ok(());
        };
        let (deleted, inserted) = (put.micros.to_be_bytes(), put.micros.saturating_add(1).to_be_bytes());
        let (row, nulls) = (&row, &nulls);
        let values = |is_named: fn(&Column) -> bool| {
            let named = (0..row.len()).filter(move |at| is_named(&self.columns.all[*at]));
            let absent = |at| if nulls.contains(&at) { BoundValue::Null } else { BoundValue::Unset };
            named.map(move |at| row[at].as_deref().map_or_else(|| absent(at), BoundValue::Bytes))
        };
        let (deleted, inserted) = ([BoundValue::Bytes(&deleted)], [BoundValue::Bytes(&inserted)]);
        let (statement, values) = match &self.set_statics {
            Some(set_statics) if self.columns.is_static_only(row) => {
                (set_statics, Values::of(values(is_of_partition).chain(inserted)))
            }
            _ => {
                let of_delete = deleted.into_iter().chain(values(Column::is_key)).filter(|_| !self.is_partial);
                (replace, Values::of(of_delete.chain(values(|_| true)).chain(inserted)))
            }
        };
        client.execute(statement, values, &self.options).await.map(drop)
    }
}

fn is_of_partition(column: &Column) -> bool {
    matches!(column.kind, Kind::PartitionKey | Kind::Static)
}

/// An error in the form in which lanes judge those of values.
fn send_error(error: &RequestError) -> SendError {
    let problem = match error {
        RequestError::Problem(problem) => serde_json::from_value(problem.clone()).ok(),
        RequestError::Unreachable { .. } | RequestError::Strange { .. } => None,
    };
    let unanswered = || SendError::Unanswered { why: error.to_string(), applied: Applied::Unknown };
    problem.map_or_else(unanswered, SendError::Problem)
}
