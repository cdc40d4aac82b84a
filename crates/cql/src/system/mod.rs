//! The tables that describe the cluster to drivers: keyspaces `system`, `system_schema`, `system_virtual_schema` and
//! `system_traces`, with Cassandra's columns.
//!
//! Each row is computed from the ring and the schema when it is read. Only traces are stored, by `crate::service`. Pure.

mod contents;
mod definitions;
mod estimates;
#[cfg(test)]
pub(crate) mod fixture;
mod node_tables;
mod row;
mod schema_tables;
mod view;

pub use definitions::{ColumnRole, SystemColumn, SystemTable, TRACES, system_table, system_tables};
pub(crate) use node_tables::tokens_of;
pub use node_tables::{CQL_VERSION, RELEASE_VERSION};
pub(crate) use row::RowBuilder;
pub use row::SystemRow;
pub use view::{ClusterView, NodeAddress, NotReady};
