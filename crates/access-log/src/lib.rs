//! The audit of data access (`docs/operate/audit.md`).
//!
//! A request takes its place in a bounded queue before it runs, and is refused if there is none. So every answered request
//! has its line, and no request waits for the disk. A refusal or a failure has a line of another form, within its role's budget.

mod actor;
mod budget;
mod echo;
mod files;
mod handle;
pub mod limits;
mod outcome;
mod queue;
mod receipt;
mod request;
mod search;
#[cfg(test)]
mod tests;

pub use actor::{Spawn, spawn};
pub use files::Place;
pub use handle::{AccessLog, is_on};
pub use outcome::{Applied, Attempt};
pub use receipt::{Receipt, Recorded};
pub use request::{Client, Protocol, Use};
pub use search::{Cursor, Filter, Page, Search};
