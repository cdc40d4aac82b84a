//! The replica: serves the requests of local and remote coordinators from this node's storage.
//!
//! Each request is checked before it touches storage, because peers may be faulty and rings out of date: its fence, its
//! deadline, its bytes, its token, its table and its timestamp. A valid request becomes an ordinary write or read
//! of the shard on the same thread, and the answer returns through the request's `Reply`. No other crate writes to tables,
//! so no data bypasses these checks. The replica knows nothing of quorums and clients.

mod actor;
mod adoption;
mod copies;
mod error;
pub mod forward;
mod guest;
pub mod limits;
pub mod machine;
mod messages;
mod metrics;
pub mod range;
pub mod read_parts;
mod renewal;
mod restoring;
mod schema_commands;
#[cfg(test)]
mod scripts;
mod seal;
pub mod search;
pub mod verbs;
mod votes;

pub use actor::{ReplicaActor, Replicas, Spawn, spawn, spawn_with};
pub use adoption::{Adopt, AdoptionRefused, AdoptionTerms, adopt_all};
pub use copies::logs_changes;
pub use error::ReplicaError;
pub use guest::GuestWrite;
pub use kula_storage::{
    RangePage,
    engine::{AsOf, SearchSpan},
};
pub use messages::{
    Fence, Origin, ReplicaBatch, ReplicaOp, ReplicaRead, ReplicaRequest, Response, ResponseReply, Wanted,
};
pub use renewal::{LateWrite, Renewed, renewed_guest};
pub use restoring::{Restoring, Unfinished};
pub use schema_commands::{SchemaCommands, storage_settings};
pub use seal::SchemaState;
pub use votes::Votes;
