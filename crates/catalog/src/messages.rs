//! The messages that the catalogue actor accepts, and the event that it publishes. A change is answered when it is
//! durable and published here, and every live node has it. After `limits::AGREE_TIMEOUT` the answer is an error with
//! the names of the nodes that lack it.

use crate::{CatalogError, Changed, Command};
use kula_actor::{Message, Reply, Snapshot, Subscriber};
use kula_schema::Schema;
use kula_types::NodeId;
use std::sync::Arc;

/// The latest published schema, which is always durable.
pub type SchemaHandle = Snapshot<Schema>;

/// Changes the schema.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Submit {
    pub command: Command,
    pub reply: Reply<Result<Changed, CatalogError>>,
}

/// Says whether members have confirmed this node's schema. Changes wait until they have.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SetState(pub crate::SchemaState);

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
