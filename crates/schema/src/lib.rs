//! The schema: the definitions of keyspaces and tables, as one joinable value (`docs/mechanism/schema.md`).
//!
//! Nodes may learn definitions in any order and more than once; joining gives the same schema on all of them.
//! Replication settings are in the ring, because all nodes must agree on quorums. The crate is pure.

mod alter;
mod archive;
mod audit;
mod batch_record;
mod canonical;
mod change;
#[cfg(test)]
mod columns_laws;
mod cql_options;
mod definition;
mod dependents;
mod derived;
mod dropped_columns;
mod eras;
#[cfg(test)]
mod eras_laws;
mod fact_map;
mod facts;
mod fill;
mod fit;
pub mod form;
mod guest_epochs;
mod ids;
mod indexes;
mod late_writes;
#[cfg(test)]
mod laws;
pub mod limits;
mod masks;
mod options;
mod patch;
mod prior_seal;
mod recreate;
mod restores;
mod retention;
pub mod scales;
mod schema;
#[cfg(test)]
mod seal_laws;
mod seal_state;
mod seals;
mod shown_name;
mod table;
mod table_eras;
mod truncation;
mod type_changes;
mod user_types;
mod views;

pub use alter::TableChange;
pub use archive::ArchiveScope;
pub use audit::Audit;
pub use batch_record::BatchOutline;
pub use change::ChangeError;
pub use cql_options::{AUDIT, CQL_OPTIONS, CqlOption, GRACE, TIMESTAMPS};
pub use definition::{ColumnError, NewColumn, NewColumns, TableDefinition};
pub use dropped_columns::ColumnDrop;
pub use eras::Eras;
pub use indexes::{IndexDefinition, IndexPart, IndexedColumn, SAI_OPTIONS, SEARCH_MODE};
pub use masks::Mask;
pub use options::{OptionError, OptionRegisters, TIME_TO_LIVE_SECONDS_MAX, TableOptions};
pub use patch::{Patch, Touched};
pub use restores::{RestoreRecord, RestoreSource};
pub use schema::{BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, Keyspace, KeyspaceId, ResolveError, Schema, SchemaDigest};
pub use shown_name::ShownName;
pub use table::{Column, ColumnKind, KeyColumn, ROW_MARKER, Table, TableKind, TableKindError};
pub use type_changes::{FieldClaim, TypeChange};
pub use views::{Partitioners, View, ViewCondition, ViewDefinition};
