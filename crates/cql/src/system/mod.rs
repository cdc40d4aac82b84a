//! The tables in which drivers read what the cluster is made of: keyspaces `system`, `system_schema`,
//! `system_virtual_schema` and `system_traces`, with Cassandra's columns.
//!
//! Nothing of them is stored. Each row is computed from the ring and the schema when it is read. Pure.

mod definitions;
#[cfg(test)]
pub(crate) mod fixture;
mod node_tables;
mod row;
mod schema_tables;
mod view;

pub use definitions::{ColumnRole, SystemColumn, SystemTable, system_table, system_tables};
pub use node_tables::{CQL_VERSION, RELEASE_VERSION};
pub use row::SystemRow;
pub use view::{ClusterView, NodeAddress, NotReady};
