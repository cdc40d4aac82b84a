//! The restore of one table into a running cluster, from a backup or from the snapshots of its drop (ADR 0032 and 0035).
//!
//! `find` locates the data, `admission` decides whether the table may take it, and `start` orders the members. Each notes
//! its progress in its `ledger`, and `ending` tells the members that were absent.

pub(crate) mod admission;
mod conversion;
pub(crate) mod ending;
mod find;
pub(crate) mod ledger;
mod request;
pub(crate) mod reservation;
mod rules;
mod start;

pub(crate) use conversion::Conversion;
pub use request::{TableRequest, TableRestore};
pub(crate) use rules::Rules;

use crate::{BackupError, Node, limits};
use kula_catalog::Command;
use kula_operator::OperatorError;
use kula_schema::RestoreSource;
use kula_wire::verbs::backup::TableRestoreId;

/// The key of a restore's record in the schema of its target.
pub(crate) const fn source_of(restore: TableRestoreId) -> RestoreSource {
    RestoreSource::new(restore.source, restore.backup)
}

/// A member that lacks the change is no error, because one that has just gone down still counts as live.
pub(crate) async fn change_schema(node: &Node, change: Command) -> Result<(), BackupError> {
    match node.operator.submit(change, limits::SCHEMA_TIMEOUT).await {
        Err(OperatorError::NotEverywhere { .. }) => Ok(()),
        changed => Ok(changed?),
    }
}
