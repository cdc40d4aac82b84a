//! A whole cluster in one thread from one seed: generator, nemesis, oracle, checker (Jepsen's nouns; FoundationDB's way).
//!
//! The machines of all crates and the real storage engine on simulated disks, joined by the shells in `process`, over a
//! simulated network and clock (`world`). A seed makes a plan (`plan`), a plan makes one history (`run`), the oracle judges
//! it from ground truth. How to add a fault, a workload, a check: `docs/mechanism/simulation.md`.

pub mod account;
pub mod client;
mod client_write;
pub mod corpus;
pub mod disk_faults;
pub mod history;
mod images;
mod judge;
pub mod late_writes;
pub mod levels;
pub mod members;
mod moves;
pub mod nemesis;
pub mod net;
pub mod oracle;
pub mod plan;
pub mod process;
mod recalled;
pub mod refused;
mod repairs;
pub mod row_clients;
pub mod rows;
pub mod run;
mod sameness;
pub mod scenario;
pub mod scheduler;
pub mod seals;
pub mod shrink;
mod snapshots;
mod subsets;
pub mod suite;
pub mod time;
mod tombstones;
pub mod trace;
pub mod upgrade;
pub mod value_tags;
pub mod world;

pub use plan::Plan;
pub use run::{Report, run, run_with_records};
