//! Agrees on the positions of new fields by a conditional write to `system_distributed.type_fields`, and deletes the
//! claims of dropped types.

use super::{
    cluster::Cluster,
    conditional, failure,
    statement::{BoundStatement, Statement},
    stored,
};
use crate::{
    define::Arbiter,
    markers::Datum,
    modify::PartitionWrite,
    moment::Moment,
    protocol::{ErrorKind, ErrorMessage, QueryResult, WriteKind},
    select::{Reader, RowScan},
};
use kula_coordinator::{RowAction, RowChange, ScanPosition, limits::ROWS_ANSWER_BYTES_MAX};
use kula_operator::codes;
use kula_schema::{BATCH_LOG_KEYSPACE, Schema};
use kula_types::Token;

pub struct ClusterArbiter<'a> {
    pub cluster: Cluster<'a>,
    pub moment: Moment,
}

impl Arbiter for ClusterArbiter<'_> {
    async fn agree(&self, key: Vec<u8>, value: Vec<u8>) -> Result<Vec<u8>, ErrorMessage> {
        let shared = &self.cluster.connection.shared;
        let table = stored::type_fields(shared).await?;
        let text = format!("INSERT INTO {}.{} (key, value) VALUES (?, ?) IF NOT EXISTS", table.keyspace, table.name);
        let statement = Statement::new(text.into(), None, &shared.names())?.into();
        let claim = BoundStatement { statement, bound: [key, value.clone()].map(|it| Datum::Value(it.into())).into() };
        let answer =
            conditional::carry_out(self.cluster, vec![claim], WriteKind::Simple, None, self.moment.clone(), false)
                .await;
        let explained = |error: ErrorMessage| ErrorMessage {
            text: format!("a new field needs a quorum of {}: {}", table.keyspace, error.text),
            ..error
        };
        let answer = answer.map_err(explained)?;
        // The answer is `[applied]` alone, or else the row that came first, whose last column is its value.
        let QueryResult::Rows(rows) = answer else { unreachable!("a conditional write answers a row") };
        let agreed = match rows.iter().next().as_deref() {
            Some([_]) => Some(value),
            row => row.and_then(|row| *row.last()?).map(<[u8]>::to_vec),
        };
        agreed
            .ok_or_else(|| failure::error(ErrorKind::Server, "the claim of a field has no value", &codes::SYSTEM_TABLE))
    }
}

/// Deletes the claims of dropped types. A node that has missed the drop may then win a position a second time, which does no
/// harm: the drop wins over every change of the type.
pub(crate) async fn free_claims(cluster: Cluster<'_>, schema: &Schema) -> Result<(), ErrorMessage> {
    const CLAIMS_PER_PAGE: usize = 100;
    let Ok(table) = schema.resolve(BATCH_LOG_KEYSPACE, stored::TYPE_FIELDS) else { return Ok(()) };
    let mut next = Some(ScanPosition::From(Token::MIN));
    while let Some(from) = next {
        let scan = RowScan {
            from,
            through: Token::MAX,
            rows_max: CLAIMS_PER_PAGE,
            rows_of_partition_max: 1,
            bytes_max: ROWS_ANSWER_BYTES_MAX,
            has_statics: false,
        };
        let page = cluster.scan_rows(&table, scan, None, Default::default()).await?.page;
        for entry in
            page.entries.iter().filter(|it| it.partition.has_values() && schema.is_claim_of_dropped_type(&it.key.0))
        {
            let changes = vec![RowChange { timestamp: None, ttl: None, action: RowAction::DeletePartition }];
            let delete = PartitionWrite { table: table.clone(), key: entry.key.clone(), changes };
            let deleted = cluster.write_at(delete, cluster.level).await;
            deleted.map_err(|failure| failure.of_write(cluster.consistency, WriteKind::Simple))?;
        }
        next = page.next;
    }
    Ok(())
}
