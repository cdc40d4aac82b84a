//! Hinted hand-off: a write that a replica missed is kept durably until that replica acknowledges it (Dynamo §4.6).
//!
//! A hint is the mutation itself, and delivery is an ordinary apply. Apply is a join, so delivering twice is harmless.
//! Hints do not expire; `HandoffConfig::max_bytes` bounds them for each target, and further ones are refused and
//! counted. In strict mode a hint is never the last copy of an acknowledged write. See `docs/mechanism/hints.md`.

mod actor;
mod config;
pub mod dispatcher;
#[cfg(test)]
mod durability;
mod error;
mod event_log;
mod extent;
mod guests;
mod handle;
pub mod limits;
pub mod machine;
pub mod mark;
mod messages;
mod metrics;
#[cfg(test)]
mod model;
mod not_kept;
pub mod outcome;
pub mod record;
pub mod request;
pub mod route;
#[cfg(test)]
mod scripts;
pub mod service;
mod shares;
pub mod step;
pub mod store;
mod target_log;

pub use actor::{HandoffActor, Spawn, spawn};
pub use config::{ConfigError, HandoffConfig};
pub use error::HandoffError;
pub use extent::Hinted;
pub use guests::{Epoch, Epochs, GuestEpochs, forget_dropped_guests, tables_of_epochs};
pub use handle::{Handoff, refuse};
pub use messages::{HintCounts, Kept, StoreHint, TargetHints};
pub use target_log::{LogFailure, Sizes};
