//! The audit of data access (`docs/operate/audit.md`).
//!
//! A request takes its place in a bounded queue before it runs, and is refused if there is none. So every answered request
//! has its line, and no request waits for the disk.

mod actor;
mod files;
mod handle;
pub mod limits;
mod queue;
mod request;
#[cfg(test)]
mod tests;

pub use actor::{Spawn, spawn};
pub use files::Place;
pub use handle::{AccessLog, is_on};
pub use request::{Client, Protocol, Use};
