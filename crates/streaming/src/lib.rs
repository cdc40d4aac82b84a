//! Moves ranges of keys to new owners, and the ring from phase to phase (Dynamo §4.9).
//!
//! A new owner fetches the data of its partitions from those that have it: large tables as SSTables, and the rest as rows.
//! The first member that is up asks the others for their progress, and gets the next phase decided. After the transfer
//! the former owners drop the data. See `docs/mechanism/streaming.md`.

mod actor;
mod apply;
pub mod arrived;
pub mod bulk;
pub mod clean_up;
pub mod conductor;
#[cfg(test)]
mod fixture;
mod inbound;
pub mod intake;
pub mod leftovers;
pub mod limits;
pub mod machine;
mod metrics;
#[cfg(test)]
mod model;
mod moving_seals;
mod pace;
pub mod parts;
mod restraint;
pub mod source;
pub mod sstables;
#[cfg(test)]
mod stories;

pub use actor::{
    CleanUpExactly, DrainRequests, Spawn, StreamingActor, TransferHandle, TransferStart, TransferView, spawn,
};
pub use apply::{own_request, requests};
pub use arrived::FILE as STATE_FILE;
pub use bulk::MutationIds;
pub use inbound::event_of;
pub use pace::Pace;
