//! Level 2 of the simulation: whole nodes - handles, mailboxes, supervisors, transport, what stands behind the handlers of
//! HTTP - in one thread from one seed, in turmoil (`docs/mechanism/simulation.md`).
//!
//! Below a node everything is simulated: disk, net, clock, chance, threads. Nothing of a node is repeated here, so a
//! violation points at its wiring, its mailboxes or its supervision. The generator and the oracle are those of
//! `kula-sim`; the ground truth is what a power loss would leave of each disk, at the moment of each answer.

mod certificates;
mod clients;
mod clock;
mod cluster;
pub mod fleet;
mod host;
mod ledger;
mod members;
mod net;
mod nodes;
pub mod plan;
mod run;
mod security;
mod story;
mod stranger;

pub use nodes::{Nodes, PutOptions};
pub use plan::Plan;
pub use run::{Report, run};
