//! The messages that the catalogue actor accepts, and the event that it publishes. A change is answered when it is
//! durable and published here, and every live node has it. After `limits::AGREE_TIMEOUT` the answer is an error with
//! the names of the nodes that lack it.

use crate::CatalogError;
use kula_actor::{Message, Reply, Snapshot, Subscriber};
use kula_placement::KeyspaceSettings;
use kula_schema::{Keyspace, Schema, ShownName, Table, TableChange, TableDefinition, TypeChange};
use kula_types::{Name, NodeId, Seal, TableId};
use kula_values::{Field, Identifier, UserType};
use std::sync::Arc;

/// The latest published schema, which is always durable.
pub type SchemaHandle = Snapshot<Schema>;

#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CreateKeyspace {
    pub name: Name,
    pub settings: KeyspaceSettings,
    pub reply: Reply<Result<Keyspace, CatalogError>>,
}

/// Replaces a keyspace's settings. Succeeds at once if they are the same.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AlterKeyspace {
    pub name: Name,
    pub settings: KeyspaceSettings,
    pub reply: Reply<Result<Keyspace, CatalogError>>,
}

/// Drops a keyspace with its tables. Their ids are never used again.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DropKeyspace {
    pub name: Name,
    pub reply: Reply<Result<(), CatalogError>>,
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CreateTable {
    pub keyspace: Name,
    pub definition: TableDefinition,
    pub reply: Reply<Result<Arc<Table>, CatalogError>>,
}

/// Changes a table that exists: all of the change is made or nothing.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AlterTable {
    pub keyspace: Name,
    pub name: Name,
    pub change: TableChange,
    pub reply: Reply<Result<Arc<Table>, CatalogError>>,
}

/// Drops a table. Its id is never used again.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DropTable {
    pub keyspace: Name,
    pub name: ShownName,
    pub reply: Reply<Result<(), CatalogError>>,
}

/// Creates a user type.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CreateType {
    pub keyspace: Name,
    pub name: Identifier,
    pub fields: Vec<Field>,
    pub reply: Reply<Result<Arc<UserType>, CatalogError>>,
}

/// Adds a field to a user type, or renames its fields.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AlterType {
    pub keyspace: Name,
    pub name: Identifier,
    pub change: TypeChange,
    pub reply: Reply<Result<(), CatalogError>>,
}

/// Drops a user type that nothing uses.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DropType {
    pub keyspace: Name,
    pub name: Identifier,
    pub reply: Reply<Result<(), CatalogError>>,
}

/// Joins `seal` into the seal of each table (`docs/mechanism/seal.md`).
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AdvanceSeals {
    pub tables: Vec<TableId>,
    pub seal: Seal,
    pub reply: Reply<Result<(), CatalogError>>,
}

/// Joins the schema of a backup. The ring must have the settings of its keyspaces.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Restore {
    pub schema: Arc<Schema>,
    pub reply: Reply<Result<(), CatalogError>>,
}

/// Pulls the schema of a node that uses an unknown table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Message)]
#[rtype(result = "()")]
pub struct Pull {
    pub from: NodeId,
}

/// Returns the current schema.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Get {
    pub reply: Reply<Arc<Schema>>,
}

/// Sends every new schema to a subscriber, beginning with the current one.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Subscribe(pub Subscriber<SchemaChanged>);

/// Calls a function with the schema in force and the next one, before the next one is stored. The definition of a dropped
/// table is gone afterwards, so this is the last moment to record it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct BeforeStore(pub StoreHook);

pub type StoreHook = Box<dyn Fn(&Schema, &Schema) + Send>;

/// A new schema is in force.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct SchemaChanged(pub Arc<Schema>);
