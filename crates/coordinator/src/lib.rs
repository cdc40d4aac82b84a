//! The life of a request (Dynamo §5, Cassandra's coordinator): plan, mint, send, count, join, repair, answer.
//!
//! Any node coordinates any request. The protocol is a pure machine (`machine`, `write/`, `read/`). The actor around it
//! loads the ring and the schema, draws the actor id for dots, and carries messages. Other crates decide about bytes on
//! disk (`replica`, `storage`), owners (`placement`), the merge of two versions (`lattice`), and the meaning of a
//! partition for a client (`kv`).

#[cfg(test)]
mod absent;
mod actor;
mod announcing;
mod answer_cost;
pub mod batch_record;
mod cancellation;
mod config;
#[cfg(test)]
mod equal_timestamps;
mod error;
mod events;
#[cfg(test)]
mod fixture;
mod forward;
mod holdings;
mod inbox;
mod isolation;
mod level;
pub mod limits;
#[cfg(test)]
mod local_levels;
pub mod machine;
mod messages;
mod metrics;
mod mint;
#[cfg(test)]
mod model;
mod nearest;
mod pauses;
mod peers;
mod plan;
mod read;
mod remote;
mod replicate;
mod report;
mod row_change;
mod rows;
mod scan;
#[cfg(test)]
mod scripts;
mod seal_mutant;
mod shortfall;
mod siblings;
mod speed;
#[cfg(test)]
mod standing_still;
mod submitted;
mod table_usage;
mod turn;
#[cfg(test)]
mod two_tries;
#[cfg(test)]
mod under_a_seal;
mod write;

pub use actor::{CoordinatorActor, Coordinators, Spawn, spawn};
pub use answer_cost::AnswerCost;
pub use cancellation::Cancellation;
pub use config::{ConfigError, CoordinatorConfig, RetryBudget};
pub use error::{Applied, CoordinatorError};
pub use events::Operation;
pub use isolation::{Isolation, Snapshot};
pub use messages::{
    Change, ClientDate, Counted, Delta, DeltaKind, IndexSearch, KeyRead, KeyWrite, KeysScan, ReadAnswer, ReadForm,
    RowSelection, RowsAnswer, RowsScan, ScanAnswer, ScanEntry, ScanPosition, ScanRowsAnswer, SearchAnswer, Timing,
    Tombstones, WriteAnswer,
};
pub use metrics::RequestCounts;
pub use peers::{NoPeers, PeerSender};
pub use plan::Monotonic;
pub use remote::{RemoteReplicas, reaches, suspect_of};
pub use report::{ReplicaOutcome, ReplicaReport};
pub use row_change::{CellChange, RowAction, RowChange};
pub use rows::Gathered;
pub use siblings::{ForeignKey, ShownSibling, ShownSiblings, context_of_register, shown_siblings};
pub use table_usage::TableUsage;
pub use write::{Stamper, Stamping, above_seal, above_truncates, check_rows, check_sizes, check_truncate};
