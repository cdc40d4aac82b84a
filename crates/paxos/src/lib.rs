//! Conditional writes and serial reads of one partition, which its replicas decide by Paxos (`docs/mechanism/paxos.md`).
//!
//! `machine` is the protocol. It reaches time, disks and peers only through `Host`, which the actors and the simulation
//! implement. The meaning of a condition belongs to the front ends.

mod actor;
mod handle;
pub mod limits;
pub mod lost_votes;
mod machine;
mod messages;
mod metrics;
mod mutant;
#[cfg(test)]
mod tests;

pub use actor::{Spawn, spawn};
pub use handle::Paxos;
pub use messages::{Asked, Condition, Decide, Decided, Phase, Report, Rows, Serial, State, Update};

/// The machines without their actors, for the simulator.
pub mod hosted {
    pub use crate::{
        actor::host::served,
        machine::{
            acceptor::{Acceptor, Message},
            host::{Count, Host, Later, Replicate},
            proposer::Proposer,
            sweep::{Goal, sweep, unswept},
        },
    };
}
