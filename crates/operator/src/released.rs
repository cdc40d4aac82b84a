//! The methods of earlier releases, which added actors call. Each converts to the inner request and decides nothing.

use crate::{Operator, OperatorError, TombstoneView, views::Status};
use kula_catalog::Change;
use kula_kv::Target;
use kula_types::Mono;
use std::time::Duration;

impl Operator {
    /// The status of the cluster: this node asks all others for their views and compares them.
    pub async fn status(&self) -> Status {
        self.status_for(|_, _| true).await.status
    }

    /// Says what keeps the tombstones of a key from being dropped.
    pub async fn tombstone(&self, target: Target, deadline: Mono) -> Result<TombstoneView, OperatorError> {
        Ok(self.tombstone_with_seal(target, deadline).await?.tombstone)
    }

    /// Drops a keyspace with its tables. Answers as `create_keyspace`.
    pub async fn drop_keyspace(&self, keyspace: &str, timeout: Duration) -> Result<(), OperatorError> {
        Ok(self.remove_keyspace(keyspace, timeout).await.map(drop)?)
    }

    /// Drops a table. Answers as `create_table`.
    pub async fn drop_table(&self, keyspace: &str, table: &str, timeout: Duration) -> Result<(), OperatorError> {
        Ok(self.remove_table(keyspace, table, timeout).await.map(drop)?)
    }

    /// Makes a change. Answers when it is durable here and every live node has it.
    ///
    /// A replication that gives keys to other owners is planned and committed at once; its data moves after the answer.
    /// That is refused with `PlanConflict` while data moves, or while other changes are planned.
    /// Before format 4 a truncate gets its `newest` here, from all members that are up.
    pub async fn change_schema(&self, change: Change, timeout: Duration) -> Result<(), OperatorError> {
        self.submit(change.into(), timeout).await
    }
}
