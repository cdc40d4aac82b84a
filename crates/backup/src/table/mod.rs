//! The restore of one table into a running cluster, from a backup or from the snapshots of its drop (ADR 0032).

mod conversion;
pub(crate) mod ledger;
mod start;

pub(crate) use conversion::Conversion;
pub use start::{TableRequest, TableRestore};
