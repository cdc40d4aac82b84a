//! The schema in force: create, alter, drop, persist, agree (`docs/mechanism/schema.md`).
//!
//! `schema` defines keyspaces and tables, and the ring holds how each keyspace is replicated. This crate changes the
//! two together, one operation at a time; each change is durable before it is published. Nodes join the schemas of
//! their peers, so they agree in whatever order changes arrive. A change is answered when every live node has it.
//! Readers hold a `SchemaHandle` with the latest schema.

mod actor;
#[cfg(test)]
mod cluster_model;
#[cfg(test)]
mod durability;
mod error;
pub mod limits;
mod machine;
mod messages;
mod peer_messages;
#[cfg(test)]
mod scripts;
mod state;

pub use actor::{CatalogActor, Spawn, live, spawn};
pub use error::CatalogError;
pub use machine::{Change, Changed, Effect, Event, Live, Machine, Notice, OperationId, Peer, PeerMessage, StepContext};
pub use messages::{
    AdvanceSeals, AlterKeyspace, AlterTable, AlterType, BeforeStore, CreateKeyspace, CreateTable, CreateType,
    DropKeyspace, DropTable, DropType, Get, Pull, Restore, SchemaChanged, SchemaHandle, Subscribe,
};
pub use peer_messages::Unanswered;
pub use state::{FILE as STATE_FILE, load, load_in, open, store};
