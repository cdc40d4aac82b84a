//! Agrees on the positions of new fields by a conditional write to `system_distributed.type_fields`.

use super::{
    cluster::Cluster,
    conditional, failure,
    statement::{BoundStatement, Statement},
    stored,
};
use crate::{
    define::Arbiter,
    markers::Datum,
    moment::Moment,
    protocol::{ErrorKind, ErrorMessage, QueryResult, WriteKind},
    refusal::{Reason, Refusal},
};
use kula_operator::codes;
use kula_schema::ChangeError;

pub struct ClusterArbiter<'a> {
    pub cluster: Cluster<'a>,
    pub moment: Moment,
}

impl Arbiter for ClusterArbiter<'_> {
    async fn agree(&self, key: Vec<u8>, value: Vec<u8>) -> Result<Vec<u8>, ErrorMessage> {
        if !self.cluster.coordinators().ring().peek().has_epochs() {
            let problem = ChangeError::FeatureNotFinalized { feature: "changes of user types" }.to_string();
            return Err(failure::of_refusal(&Refusal::from(Reason::Definition { problem }), ""));
        }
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
