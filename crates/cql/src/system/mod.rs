//! The tables that describe the cluster to drivers and tools, with Cassandra's columns: keyspaces `system`, `system_auth`,
//! `system_schema`, `system_traces`, `system_views` and `system_virtual_schema`.
//!
//! Each row is computed when it is read. Only traces are stored, by `crate::service`. Pure.

mod auth_tables;
mod contents;
mod definitions;
mod elsewhere;
mod estimates;
mod figures;
#[cfg(test)]
pub(crate) mod fixture;
mod named;
mod node_tables;
mod row;
mod schema_tables;
mod view;

pub(crate) use auth_tables::of_roles;
pub use definitions::{
    AUTH, ColumnRole, SystemColumn, SystemTable, TRACES, VIEWS, system_table, system_tables, view_build_status,
};
pub(crate) use elsewhere::elsewhere;
pub(crate) use figures::{settings, table_figures};
pub use named::Named;
pub(crate) use node_tables::tokens_of;
pub use node_tables::{CQL_VERSION, RELEASE_VERSION};
pub(crate) use row::RowBuilder;
pub use row::SystemRow;
pub use view::{ClusterView, NodeAddress, NotReady};
