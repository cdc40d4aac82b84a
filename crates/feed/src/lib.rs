//! The change feed: a consumer follows the change logs of a table's replicas, and reads each row that they name at quorum.
//!
//! A cursor is a place in each log, so no client's timestamp can hide a write from it. A mark's time is proven by the logs
//! that were read to their end since then (`docs/mechanism/changes.md`).

mod actor;
mod archive;
mod ask;
mod cursor;
mod error;
mod follow;
mod handle;
pub mod limits;
mod machine;
mod memory;
mod node;
mod render;
mod roster;
mod serve;
#[cfg(test)]
mod tests;
mod verbs;

pub use actor::spawn;
pub use archive::{ArchiveBatch, ArchiveFeed};
pub use error::FeedError;
pub use follow::Feed;
pub use handle::{FeedOptions, Feeds, Form};
pub use machine::Shortfall;
pub use node::Node;
pub use render::write_event;
