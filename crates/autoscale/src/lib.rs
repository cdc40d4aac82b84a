//! The autoscaler: adds, removes and replaces nodes as the load asks for it (`docs/mechanism/autoscale.md`).
//!
//! An added actor (`kula_extension`) on every node, of which one acts. `decide` is pure: the same minutes, ring and policy
//! give the same change at every node, and names of new nodes follow from the ring. So a member that takes over carries on
//! with the change of the one before it, and two that act at once make one change.

mod actor;
mod config;
mod decide;
pub mod limits;
mod machine;
mod messages;
pub mod provisioner;
pub mod rollout;
mod signals;
mod simulate;
mod size;

pub use actor::{AutoscaleActor, EXTENSION};
pub use config::{AutoscaleConfig, ConfigError, ProvisionerKind, Share, Targets};
pub use decide::{Change, Decision, DecisionReason, Member, Minute, NodeMinutes, RingView, Signals, decide};
pub use simulate::{Decided, TraceError, simulate};
