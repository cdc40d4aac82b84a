//! Anti-entropy: owners compare their data by hash trees and send each other what differs (Dynamo §4.7).
//!
//! Each pair of owners compares all that it shares in the background. The same comparison makes a range whole again that
//! is *incomplete* on this node, after damage or an accepted loss. See `docs/mechanism/repair.md`.

mod actor;
mod closed;
mod config;
mod copies;
mod coverage;
mod effect;
mod exchange;
mod heal;
mod heal_sstables;
pub mod incomplete;
mod leaves;
pub mod limits;
mod local;
pub mod machine;
mod messages;
mod metrics;
mod node;
mod owners;
mod pass;
mod pull;
mod restoring;
mod schedule;
mod scope;
mod seal;
mod serve;
mod spending;
#[cfg(test)]
mod tests;
mod void;

pub use actor::{GetHealing, GetLag, GetOverdue, Repair, RepairActor, Spawn, spawn};
pub use config::{ConfigError, RepairConfig};
pub use messages::{
    CompareError, EndRound, GetHolds, Heal, HealError, Healed, MarkIncomplete, RepairEnd, RunRepair, SetRestoring,
    SteerRepair, Totals,
};
pub use seal::{
    age::{SealAge, Watch, is_routine},
    describe, describe_hold,
    gauges::percent,
    is_in_rounds, progress,
};
