//! Copies and compares keyspaces between two clusters that speak CQL (`docs/mechanism/migrate.md`).
//!
//! Every cell is written with the timestamp and the expiry that it has in the source. So a copy commutes with the writes
//! that an application sends to both clusters, and any part of it can be repeated.

mod checkpoint;
mod cluster;
mod copy;
mod counts;
mod error;
mod journal;
pub mod limits;
mod outcome;
mod ranges;
mod roles;
pub mod rows;
mod run;
mod scan;
mod schema;
mod verify;

pub use cluster::{Cluster, Contact};
pub use counts::{Cause, Counts};
pub use error::MigrateError;
pub use outcome::{Outcome, TableOutcome};
pub use roles::{RoleChoice, Roles, RolesOutcome};
pub use run::{Migration, Observer, Progress, StatedTtl};
pub use scan::Unread;
pub use schema::{Choice, Finding, KeyspaceReport, Severity, check, check_choice};
pub use verify::Mend;
