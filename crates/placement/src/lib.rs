//! The owners of keys: partitioners, tokens, the ring value, preference lists and placement (Dynamo §4.2, §4.3, and
//! strategy 3 of §6.2).
//!
//! Pure functions of a versioned value: the same ring gives the same owners on every node. The crate `ring` decides
//! which ring is in force.

mod arrival;
mod awaited;
mod coverage;
pub mod form;
mod former;
mod history;
pub mod limits;
mod lost;
mod md5;
mod murmur3;
mod next;
mod partitioner;
mod partitions;
mod place;
mod replace;
mod ring;
#[cfg(test)]
mod ring_tests;
mod secret;
mod settings;
mod statements;
mod stranded;
mod transfer;
#[cfg(test)]
mod transfer_tests;
mod voters;
mod walk;

pub use arrival::{Arrival, Quorum};
pub use awaited::{Awaited, PartitionMove};
pub use coverage::{Holders, Level, RangeGroup, ReplicaSets};
pub use former::Pool;
pub use history::{History, Turnover};
pub use next::{is_runnable, restores_later_access};
pub use partitioner::{Partitioner, PartitionerError};
pub use partitions::{Partitions, PartitionsError, TokenRange};
pub use place::{OldPlacement, PlacementError, place};
pub use replace::Replacements;
pub use ring::{Datacentre, PreferenceList, Ring, RingContextKey, RingFacts, RingNode, RingValueError};
pub use secret::Secret;
pub use settings::{KeyspaceSettings, Mode, ReadRepair, Replication, SettingsError, SettingsWordError, Strategy};
pub use statements::{ProposalId, Statements};
pub use transfer::{OwnerSets, Phase, PhaseStep, StagedChange, Transfer, TransferError};
