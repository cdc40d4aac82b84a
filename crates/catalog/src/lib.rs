//! The schema in force: create, alter, drop, persist, agree (`docs/mechanism/schema.md`).
//!
//! `schema` defines keyspaces and tables, and the ring holds how each keyspace is replicated. This crate changes the
//! two together, one operation at a time; each change is durable before it is published. A majority puts
//! statements in one order. Nodes join the schemas of
//! their peers, so they agree in whatever order changes arrive. A change is answered when every live node has it.
//! Readers hold a `SchemaHandle` with the latest schema.

mod actor;
#[cfg(test)]
mod ageing;
mod changed_tables;
#[cfg(test)]
mod cluster_model;
mod command;
#[cfg(test)]
mod durability;
mod error;
pub mod limits;
mod machine;
mod messages;
#[cfg(test)]
mod order_model;
mod peer_messages;
#[cfg(test)]
mod scripts;
mod state;

pub use actor::{CatalogActor, Spawn, live, spawn};
pub use command::{Command, NewMask, RestoreAttempt};
pub use error::CatalogError;
pub use machine::{
    Changed, Effect, Event, Forced, Live, Machine, Notice, OperationId, Peer, PeerMessage, SchemaState, StepContext,
};
pub use messages::{BeforeStore, Get, Pull, SchemaChanged, SchemaHandle, SetState, Submit, Subscribe};
pub use peer_messages::Unanswered;
pub use state::{FILE as STATE_FILE, StateFile, load, load_in, open, store, store_in};
