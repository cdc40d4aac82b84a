//! The messages of earlier releases, which added actors send. Each converts to a `Command` and decides nothing.

use crate::{CatalogActor, CatalogError, Changed, Command, Submit};
use actix::Handler;
use kula_actor::{Lost, Message, Reply};
use kula_placement::KeyspaceSettings;
use kula_schema::{Keyspace, Schema, ShownName, Table, TableChange, TableDefinition, TypeChange};
use kula_types::{Name, Seal, TableId};
use kula_values::{Field, Identifier, UserType};
use std::sync::Arc;

/// An operation on the schema.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    CreateKeyspace { name: Name, settings: KeyspaceSettings },
    AlterKeyspace { name: Name, settings: KeyspaceSettings },
    DropKeyspace { name: Name },
    CreateTable { keyspace: Name, definition: TableDefinition },
    AlterTable { keyspace: Name, name: Name, change: TableChange },
    DropTable { keyspace: Name, name: ShownName },
    CreateType { keyspace: Name, name: Identifier, fields: Vec<Field> },
    AlterType { keyspace: Name, name: Identifier, change: TypeChange },
    DropType { keyspace: Name, name: Identifier },
    AdvanceSeals { tables: Vec<TableId>, seal: Seal },
    Restore { schema: Arc<Schema> },
}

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

impl From<Change> for Command {
    fn from(change: Change) -> Command {
        match change {
            Change::CreateKeyspace { name, settings } => Command::CreateKeyspace { name, settings },
            Change::AlterKeyspace { name, settings } => Command::AlterKeyspace { name, settings },
            Change::DropKeyspace { name } => Command::DropKeyspace { name },
            Change::CreateTable { keyspace, definition } => {
                Command::CreateTable { keyspace, definition, masks: Vec::new() }
            }
            Change::AlterTable { keyspace, name, change } => {
                Command::AlterTable { keyspace, name, change, masks: Vec::new() }
            }
            Change::DropTable { keyspace, name } => Command::DropTable { keyspace, name },
            Change::CreateType { keyspace, name, fields } => Command::CreateType { keyspace, name, fields },
            Change::AlterType { keyspace, name, change } => Command::AlterType { keyspace, name, change },
            Change::DropType { keyspace, name } => Command::DropType { keyspace, name },
            Change::AdvanceSeals { tables, seal } => Command::advance_seals(tables, seal),
            Change::Restore { schema } => Command::Join { schema },
        }
    }
}

/// Handles a message as the `Change` of its name, and answers with the part of `Changed` that the message expects.
macro_rules! convert {
    ($message:ident { $($field:ident),* }, $changed:pat => $answer:expr) => {
        impl Handler<$message> for CatalogActor {
            type Result = ();

            fn handle(&mut self, $message { $($field,)* reply }: $message, ctx: &mut Self::Context) {
                let reply = Reply::new(move |answer: Result<Result<Changed, CatalogError>, Lost>| match answer {
                    Ok(Ok($changed)) => reply.send(Ok($answer)),
                    Ok(Ok(other)) => unreachable!("an answer of another shape: {other:?}"),
                    Ok(Err(error)) => reply.send(Err(error)),
                    Err(Lost) => drop(reply),
                });
                self.handle(Submit { command: Change::$message { $($field),* }.into(), reply }, ctx);
            }
        }
    };
}

convert!(CreateKeyspace { name, settings }, Changed::Keyspace(it) => it);
convert!(AlterKeyspace { name, settings }, Changed::Keyspace(it) => it);
convert!(DropKeyspace { name }, Changed::Dropped => ());
convert!(CreateTable { keyspace, definition }, Changed::Table(it) => it);
convert!(AlterTable { keyspace, name, change }, Changed::Table(it) => it);
convert!(DropTable { keyspace, name }, Changed::Dropped => ());
convert!(CreateType { keyspace, name, fields }, Changed::Type(it) => it);
convert!(AlterType { keyspace, name, change }, Changed::Altered => ());
convert!(DropType { keyspace, name }, Changed::Dropped => ());
convert!(AdvanceSeals { tables, seal }, Changed::Seals => ());
convert!(Restore { schema }, Changed::Restored => ());
