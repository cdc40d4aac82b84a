//! Copies and compares keyspaces between two clusters that speak CQL (`docs/mechanism/migrate.md`).
//!
//! Every cell is written with the timestamp and the expiry that it has in the source. So a copy commutes with the writes
//! that an application sends to both clusters, and any part of it can be repeated.

mod checkpoint;
mod cluster;
mod copy;
mod error;
pub mod limits;
mod ranges;
pub mod rows;
mod run;
mod scan;
mod schema;
mod verify;

pub use cluster::{Cluster, Contact};
pub use error::MigrateError;
pub use run::{Migration, Observer, Outcome, Progress};
pub use schema::{Finding, KeyspaceReport, Severity, check};
pub use verify::Mend;
