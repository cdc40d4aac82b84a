//! The methods of earlier releases, which added actors call. Each converts to the inner request and decides nothing.

use crate::{Operator, OperatorError};
use kula_catalog::Change;
use std::time::Duration;

impl Operator {
    /// Makes a change. Answers when it is durable here and every live node has it.
    ///
    /// A replication that gives keys to other owners is planned and committed at once; its data moves after the answer.
    /// That is refused with `PlanConflict` while data moves, or while other changes are planned.
    /// Before format 4 a truncate gets its `newest` here, from all members that are up.
    pub async fn change_schema(&self, change: Change, timeout: Duration) -> Result<(), OperatorError> {
        self.submit(change.into(), timeout).await
    }
}
