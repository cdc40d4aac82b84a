//! A model of the seal (`docs/mechanism/seal.md`), and a breadth-first search of all its states.
//!
//! The model is one key on four nodes. Its state is a [`World`], and all that can happen to it is an [`Action`]. Each file
//! has the actions of one part of the protocol. An action returns `None` where it cannot happen. Each step and each rule of
//! the protocol is a [`Rule`], which a search can take away to show what the rule prevents.
//!
//! A second model, [`epochs`], builds on these results and checks tables whose timestamps come from clients. A third,
//! [`restore`], checks the restore of a table that already has a seal. [`ranges`] and [`horizons`] check the seal by token.
//! [`batches`] and [`guests`] check the writes that an absent node keeps out of a round's sight, and [`sstables`] data that
//! moves as files. [`short`] has a replica that is wrong without knowing it.
//!
//! The model shares no code with the store. It checks the design; the simulation checks the code.

mod action;
pub mod batches;
mod cell;
mod disk;
pub mod epochs;
pub mod guests;
mod hint;
pub mod horizons;
mod invariants;
mod node;
pub mod ranges;
mod read;
mod replica;
pub mod restore;
mod round;
mod rule;
mod scenario;
mod seal;
mod search;
mod setup;
pub mod short;
pub mod sstables;
mod transfer;
mod world;
mod write;

pub use action::Action;
pub use disk::Fault;
pub use invariants::Violation;
pub use node::NodeId;
pub use replica::Message;
pub use rule::Rule;
pub use scenario::{Change, Level, Scenario, WritePlan};
pub use search::{Counterexample, Outcome, search};
pub use world::World;
